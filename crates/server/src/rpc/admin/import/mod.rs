//! `ImportService`: imports participants, accounts and roles atomically, and reports invalid rows.

use std::collections::{BTreeMap, BTreeSet};

use credential::keys::associated::AssociatedData;
use credential::password::Verifier;
use domain::auth::factor::Method;
use domain::directory::account::import::{Part, Terms};
use domain::directory::account::roles::new_account_problem;
use domain::directory::account::transfer::{Transfer, TransferCheck, TransferDetails};
use domain::directory::account::{Account, Class, IMPORT_ROWS_MAX, Imported, TITLE_BYTES_MAX};
use domain::directory::participant::Participant;
use domain::primitives::id::{AccountId, CardNumber, ParticipantId};
use domain::removal::{Removal, lasting};
use domain::sso::role::Role;
use domain::{Answer, Digest, State};
use proto::ErrorReason;
use proto::account::v1::AccountClass;
use proto::admin::v1 as admin;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::factor;
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge};
use crate::rpc::service;
use import_terms::{IN_ANOTHER_FIRM, ParsedTransfer, verifiers};

mod roles;

service! {
    unary: [approve, import, roles::import],
}

/// Stands in for a missing password. Nobody knows a password whose hash is all zeros.
const NO_PASSWORD: &[u8] = b"$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$\
    AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The parsed rows of an import, and the problems found in them.
#[derive(Default)]
struct ParsedRows {
    participants: Vec<ParsedParticipant>,
    accounts: Vec<ParsedAccount>,
    problems: Vec<admin::RowProblem>,
    firms: BTreeSet<ParticipantId>,
    ids: BTreeSet<AccountId>,
    cards: BTreeSet<CardNumber>,
}

struct ParsedParticipant {
    line: u32,
    row: Participant,
}

struct ParsedAccount {
    line: u32,
    id: AccountId,
    participant: ParticipantId,
    class: Class,
    title: String,
    email: Option<String>,
    card: Option<(CardNumber, Verifier)>,
    roles: BTreeSet<Role>,
    transfer: Option<ParsedTransfer>,
}

impl ParsedAccount {
    /// Whether the existing account matches this row. Ignores the password hash, because a login
    /// may have replaced it with a stronger one.
    fn matches(&self, existing: &Account) -> bool {
        let card = existing.card.as_ref().map(|card| &card.number);
        // An import that withheld removed access could not create the whole row.
        let is_reduced = existing.import.is_some_and(|mark| mark.is_reduced);
        let email = existing.email.as_ref().map(|email| &email.address);
        let has_access = email == self.email.as_ref()
            && card == self.card.as_ref().map(|(number, _)| number)
            && self.roles.is_subset(&existing.roles);
        !existing.deleted()
            && existing.participant == self.participant
            && existing.class == self.class
            && existing.title == self.title
            && (has_access || is_reduced)
            && self.details().is_none_or(|details| {
                let imported_at = existing
                    .transfer
                    .as_ref()
                    .and_then(|record| record.credentials_at);
                details.name.as_ref().map(|name| name.as_str()) == existing.login_name()
                    && details
                        .subject
                        .is_none_or(|sub| existing.subject == Some(sub))
                    && self.missing_removal(existing).is_none()
                    && (imported_at.is_some() || is_reduced || !details.has_credentials())
            })
    }

    /// Returns the remedy if the active account has more access than this row.
    fn missing_removal(&self, existing: &Account) -> Option<&'static str> {
        let details = self.details().filter(|_| existing.active())?;
        if details.is_suspended {
            return Some("run tidemark account suspend");
        }
        let day = details.leaves_on?;
        let stays_longer = existing.leaving.as_ref().is_none_or(|own| own.day > day);
        stays_longer.then_some("have its firm's administrators set the leaving date")
    }

    /// Describes the account that has this row's id. Another firm's is somebody else, so this row is
    /// no reason to suspend it.
    fn describe_clash(&self, existing: &Account) -> String {
        let (id, firm) = (&self.id, &existing.participant);
        if *firm != self.participant {
            return format!("{id} exists already {IN_ANOTHER_FIRM}, {firm}");
        }
        match self.missing_removal(existing) {
            Some(remedy) => format!("{id} exists already and is active; {remedy}"),
            None => format!("{id} exists already"),
        }
    }

    /// Whether the row has a second login name that the existing account lacks, and can never get.
    fn adds_second_name(&self, existing: &Account) -> bool {
        let name = self.details().and_then(|one| one.second_name.as_ref());
        name.is_some_and(|name| Some(name.as_str()) != existing.second_login_name())
    }

    /// Returns the access that an import of this row would leave out, if any.
    fn withheld(&self, state: &State) -> Option<admin::WithheldAccess> {
        let credentials = (self.card.is_some(), self.details());
        let removed = lasting::import::withheld(state, &self.without_card(), credentials);
        let is_withheld = !removed.is_empty() && state.account(&self.id).is_none();
        is_withheld.then(|| withheld_access(self.line, &self.id, &removed))
    }

    fn details(&self) -> Option<&TransferDetails> {
        self.transfer.as_ref().map(|one| &one.details)
    }

    fn without_card(&self) -> Imported {
        Imported {
            id: self.id.clone(),
            participant: self.participant.clone(),
            class: self.class,
            title: self.title.clone(),
            email: self.email.clone(),
            card: None,
            roles: self.roles.clone(),
            leaves_on: None,
            transfer: None,
            key: None,
        }
    }
}

impl ParsedRows {
    fn add_problem(&mut self, line: u32, column: &str, text: impl ToString) {
        self.problems.push(admin::RowProblem {
            line,
            column: column.to_owned(),
            text: text.to_string(),
            imported: false,
        });
    }

    fn title(&mut self, line: u32, title: &str) -> String {
        let title = title.trim();
        if title.is_empty() || title.len() > TITLE_BYTES_MAX {
            self.add_problem(
                line,
                "title",
                format!("must have 1 to {TITLE_BYTES_MAX} bytes"),
            );
        }
        if title.contains(domain::primitives::text::is_misleading) {
            let text = "must be one line, without control characters or text direction marks";
            self.add_problem(line, "title", text);
        }
        title.to_owned()
    }

    fn participant(&mut self, row: &admin::ParticipantRow) {
        let title = self.title(row.line, &row.title);
        match ParticipantId::parse(&row.participant_id) {
            Err(error) => self.add_problem(row.line, "participant_id", error),
            Ok(id) if self.firms.insert(id.clone()) => {
                self.participants.push(ParsedParticipant {
                    line: row.line,
                    row: Participant::new(id, title),
                });
            }
            Ok(id) => self.add_problem(
                row.line,
                "participant_id",
                format!("{id} is in the file twice"),
            ),
        }
    }

    fn account(&mut self, row: &admin::AccountRow) {
        let before = self.problems.len();
        let title = self.title(row.line, &row.title);
        let id = AccountId::parse(&row.user_id);
        let participant = ParticipantId::parse(&row.participant_id);
        let class = match AccountClass::try_from(row.account_class) {
            Ok(AccountClass::User) => Some(Class::User),
            Ok(AccountClass::DelegatedAdmin) => Some(Class::DelegatedAdmin),
            // Only a firm's maker and checker create a machine.
            Ok(AccountClass::Unspecified | AccountClass::Machine) | Err(_) => None,
        };
        if let Err(error) = &id {
            self.add_problem(row.line, "user_id", error);
        }
        if let Err(error) = &participant {
            self.add_problem(row.line, "participant_id", error);
        }
        if class.is_none() {
            self.add_problem(
                row.line,
                "account_class",
                "must be a user or a delegated administrator",
            );
        }
        let email = self.email(row);
        let card = self.card(row);
        let transfer = ParsedTransfer::read(row).unwrap_or_else(|(column, text)| {
            self.add_problem(row.line, column, text);
            None
        });
        let roles = row.roles.iter();
        let roles = roles.filter_map(|text| self.role(row.line, "roles", text));
        let roles: BTreeSet<Role> = roles.collect();
        if let Ok(id) = &id
            && !self.ids.insert(id.clone())
        {
            self.add_problem(row.line, "user_id", format!("{id} is in the file twice"));
        }
        if let (Ok(id), Ok(participant), Some(class)) = (id, participant, class)
            && self.problems.len() == before
        {
            self.accounts.push(ParsedAccount {
                line: row.line,
                id,
                participant,
                class,
                title,
                email,
                card,
                roles,
                transfer,
            });
        }
    }

    fn role(&mut self, line: u32, column: &str, text: &str) -> Option<Role> {
        let role = text.trim().parse::<Role>();
        if let Err(error) = &role {
            self.add_problem(line, column, error);
        }
        role.ok()
    }

    fn email(&mut self, row: &admin::AccountRow) -> Option<String> {
        let address = row.email.trim();
        if address.is_empty() {
            return None;
        }
        if let Err(error) = input::email::validate(address) {
            let text = format!("is not an e-mail address that can receive mail: {error}");
            self.add_problem(row.line, "email", text);
            return None;
        }
        Some(address.to_owned())
    }

    fn card(&mut self, row: &admin::AccountRow) -> Option<(CardNumber, Verifier)> {
        match (row.card_number.trim(), row.card_verifier.as_str()) {
            ("", "") => None,
            ("", _) => {
                self.add_problem(
                    row.line,
                    "card_number",
                    "is required when card_verifier is set",
                );
                None
            }
            (_, "") => {
                self.add_problem(
                    row.line,
                    "card_verifier",
                    "is required when card_number is set",
                );
                None
            }
            (number, verifier) => {
                let number = CardNumber::parse(number);
                let verifier = Verifier::parse(verifier);
                match &number {
                    Err(error) => self.add_problem(row.line, "card_number", error),
                    Ok(number) if !self.cards.insert(number.clone()) => self.add_problem(
                        row.line,
                        "card_number",
                        format!("{number} is in the file twice"),
                    ),
                    Ok(_) => {}
                }
                if let Err(error) = &verifier {
                    self.add_problem(row.line, "card_verifier", error);
                }
                Some((number.ok()?, verifier.ok()?))
            }
        }
    }

    /// For a dry run, reports every row that conflicts with the stored data. In a real import, the
    /// state machine checks for conflicts.
    fn compare(&mut self, state: &State) {
        let mut conflicts = Vec::new();
        let mut imported = Vec::new();
        let mut transfers = TransferCheck::default();
        for firm in &self.participants {
            let existing = state.participant(&firm.row.id);
            if existing.is_some_and(Participant::deleted) {
                let text = format!("{} was deleted, and its id cannot be reused", firm.row.id);
                conflicts.push((firm.line, "participant_id", text));
            }
        }
        for row in &self.accounts {
            let existing = state.account(&row.id);
            if existing.is_some_and(|existing| row.matches(existing) && !state.is_deleted(existing))
            {
                if existing.is_some_and(|existing| row.adds_second_name(existing)) {
                    let text = format!("{} exists already without this name", row.id);
                    conflicts.push((row.line, "second_login_name", text));
                    continue;
                }
                imported.push(admin::RowProblem {
                    line: row.line,
                    column: "user_id".to_owned(),
                    text: format!("{} exists already and matches this row", row.id),
                    imported: true,
                });
                continue;
            }
            let firm = &row.participant;
            if state.firm(firm).is_none() && !self.firms.contains(firm) {
                conflicts.push((
                    row.line,
                    "participant_id",
                    format!("there is no participant {firm}"),
                ));
            }
            if let Some(existing) = existing {
                conflicts.push((row.line, "user_id", row.describe_clash(existing)));
            } else {
                let found =
                    transfers.conflicts(state, (&row.id, row.card.is_some()), row.details());
                conflicts.extend(
                    found
                        .into_iter()
                        .map(|(column, text)| (row.line, column, text)),
                );
            }
            if let Some(problem) = new_account_problem(state, &row.without_card()) {
                conflicts.push((row.line, "roles", problem));
            }
            if let Some((card, _)) = &row.card
                && state.account_of_card(card).is_some()
            {
                conflicts.push((
                    row.line,
                    "card_number",
                    format!("{card} belongs to another account"),
                ));
            }
        }
        for (line, column, text) in conflicts {
            self.add_problem(line, column, text);
        }
        self.problems.append(&mut imported);
        self.problems.sort_by_key(|problem| problem.line);
    }
}

async fn approve(
    edge: &Edge,
    call: RpcCall<admin::ApproveImportRequest>,
) -> Result<admin::ApproveImportResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let digest = |bytes: &Vec<u8>| bytes.as_slice().try_into().map(Digest);
    let parts: Result<Vec<Digest>, _> = body.part_digests.iter().map(digest).collect();
    let terms = Terms {
        participants: body.participant_count,
        accounts: body.account_count,
        parts: parts
            .map_err(|_| Refusal::malformed(Field::Other("part_digests"), "32 bytes each"))?,
    };
    let import = terms.id();
    let command = domain::directory::account::Command::ApproveImport { terms };
    let command = domain::Command::Account(command);
    let (have, need) = approvals::approve(edge, &call, approval_request, command).await?;
    Ok(admin::ApproveImportResponse {
        import_digest: import.to_string(),
        approval_count: have,
        needed_count: need,
    })
}

async fn import(
    edge: &Edge,
    call: RpcCall<admin::ImportAccountsRequest>,
) -> Result<admin::ImportAccountsResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let mut rows = ParsedRows::default();
    let count = body.participants.len().saturating_add(body.accounts.len());
    if count > IMPORT_ROWS_MAX {
        let text = format!("{count} rows; send at most {IMPORT_ROWS_MAX} per call");
        rows.add_problem(0, "", text);
        return Err(refusal(rows.problems));
    }
    for row in &body.participants {
        rows.participant(row);
    }
    for row in &body.accounts {
        rows.account(row);
    }
    let (line, state) = edge.router().read_latest(&call).await?;
    if body.dry_run {
        rows.compare(&state);
        let new = |id: &ParticipantId| state.participant(id).is_none();
        let participants = rows.participants.iter().filter(|firm| new(&firm.row.id));
        let participants = participants.count();
        // The response reveals which rows already exist, so record it as a read.
        let looked_up = rows.participants.len().saturating_add(rows.accounts.len());
        edge.reads().record(&call, &state, "dry run", looked_up)?;
        return Ok(admin::ImportAccountsResponse {
            participant_count: u32::try_from(participants).unwrap_or(u32::MAX),
            account_count: u32::try_from(rows.accounts.len()).unwrap_or(u32::MAX),
            withheld: rows
                .accounts
                .iter()
                .filter_map(|row| row.withheld(&state))
                .collect(),
            problems: rows.problems,
        });
    }
    let part = match body.import_digest.as_str() {
        "" => None,
        import => Some(Part {
            import: convert::read_digest(import, "import_digest")?,
            index: body.part,
            verifiers: verifiers(&body.accounts),
        }),
    };
    // Leave conflicts with stored data to the state machine, which recognises a retry. Checked
    // here, a retry would conflict with the rows that its first attempt imported.
    if !rows.problems.is_empty() {
        return Err(refusal(rows.problems));
    }
    let mut accounts = Vec::with_capacity(rows.accounts.len());
    let mut lines = BTreeMap::new();
    for row in rows.accounts {
        lines.insert(row.id.clone(), row.line);
        accounts.push(encrypt_row(edge, row)?);
    }
    let command = domain::directory::account::Command::Import {
        participants: rows.participants.into_iter().map(|firm| firm.row).collect(),
        accounts,
        part,
    };
    let command = domain::Command::Account(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::Imported {
        participants,
        accounts,
        withheld,
    } = applied.answer
    else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(admin::ImportAccountsResponse {
        participant_count: participants,
        account_count: accounts,
        problems: Vec::new(),
        withheld: withheld
            .iter()
            .map(|(id, removed)| withheld_access(lines.get(id).copied().unwrap_or(0), id, removed))
            .collect(),
    })
}

fn withheld_access(line: u32, id: &AccountId, removed: &[Removal]) -> admin::WithheldAccess {
    admin::WithheldAccess {
        line,
        user_id: id.to_string(),
        access: removed.iter().map(Removal::to_string).collect(),
    }
}

fn refusal(problems: Vec<admin::RowProblem>) -> Refusal {
    Refusal::Problems {
        reason: ErrorReason::BadRows,
        problems: problems
            .into_iter()
            .map(|problem| {
                let at = format!("line {} {}", problem.line, problem.column);
                (at.trim_end().to_owned(), problem.text)
            })
            .collect(),
    }
}

fn encrypt_row(edge: &Edge, row: ParsedAccount) -> Result<Imported, Refusal> {
    let card = match row.card {
        None => None,
        Some((number, verifier)) => {
            let associated = AssociatedData::verifier(&row.id, Method::Smartcard);
            let encrypted = factor::encrypt(edge, verifier.as_bytes(), &associated)?;
            Some((number, encrypted))
        }
    };
    let transfer = row.transfer.map(|one| encrypt_transfer(edge, &row.id, one));
    Ok(Imported {
        id: row.id,
        participant: row.participant,
        class: row.class,
        title: row.title,
        email: row.email,
        card,
        roles: row.roles,
        leaves_on: None,
        transfer: transfer.transpose()?.map(Box::new),
        key: None,
    })
}

fn encrypt_transfer(
    edge: &Edge,
    id: &AccountId,
    parsed: ParsedTransfer,
) -> Result<Transfer, Refusal> {
    let hash = parsed
        .verifier
        .as_ref()
        .map_or(NO_PASSWORD, Verifier::as_bytes);
    let verifier = parsed
        .details
        .has_credentials()
        .then(|| factor::encrypt(edge, hash, &AssociatedData::verifier(id, Method::Otp)));
    let seeds = parsed
        .apps
        .iter()
        .map(|app| factor::encrypt(edge, &app.to_bytes(), &AssociatedData::seed(id)));
    Ok(Transfer {
        verifier: verifier.transpose()?,
        seeds: seeds.collect::<Result<_, _>>()?,
        details: parsed.details,
    })
}
