//! Validates one person of an import, from any format, and lists the things that they lose.

use std::collections::BTreeSet;
use std::fmt;

use credential::password::Verifier;
use credential::typed;
use domain::directory::account::login_name::{self, LoginName};
use domain::sso::subject::SubjectId;
use domain::{AccountId, CardNumber, Digest, ParticipantId};
use proto::admin::v1::AccountRow;
use serde::Serialize;

use super::{parse_id, parse_unique_id};

/// The kinds of finding, in the order of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// The person must, or may have to, set up a factor.
    Enrol,
    /// The account starts suspended.
    Suspended,
    /// Something in the file is not imported.
    Dropped,
    /// The time of a password check reveals the account.
    CostlyHash,
    /// The owner cannot be notified.
    NoNotice,
}

/// A consequence of the import that operators should know. It never holds a secret.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    /// The kind.
    pub kind: FindingKind,
    /// The login name or user id, or `realm`.
    pub about: String,
    /// The cause and the remedy.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            FindingKind::Enrol => "enrol again",
            FindingKind::Dropped => "dropped",
            FindingKind::Suspended => "suspended",
            FindingKind::CostlyHash => "costly hash",
            FindingKind::NoNotice => "no notice",
        };
        write!(f, "{kind}: {}: {}", self.about, self.text)
    }
}

/// A person as a reader found them.
#[derive(Default)]
pub(super) struct Person {
    pub(super) row: AccountRow,
    pub(super) problems: Vec<String>,
    pub(super) findings: Vec<(FindingKind, String)>,
    /// Whether the row's values cannot be trusted, so that `problems` is complete.
    pub(super) is_unreadable: bool,
    /// Whether the file comes from another login service, whose people expect to keep their factors.
    pub(super) is_moving: bool,
    /// Whether the table has a column of secrets, which a slip may have put into another.
    pub(super) has_secrets: bool,
}

impl Person {
    pub(super) fn drops(&mut self, text: impl Into<String>) {
        self.findings.push((FindingKind::Dropped, text.into()));
    }

    fn check_hashes(&mut self) {
        let row = &self.row;
        let hashes = [
            ("card_password_phc", &row.card_verifier),
            ("password_hash", &row.password_hash),
        ];
        for (column, hash) in hashes.into_iter().filter(|(_, hash)| !hash.is_empty()) {
            match Verifier::parse(hash) {
                Ok(verifier) if verifier.is_costly() => {
                    let text = format!(
                        "until the first login, the slow check of {column} reveals that the account exists"
                    );
                    self.findings.push((FindingKind::CostlyHash, text));
                }
                Ok(_) => {}
                Err(error) => self.problems.push(format!("{column}: {error}")),
            }
        }
    }

    fn check_factors(&mut self) {
        let row = &self.row;
        let has_password = !row.password_hash.is_empty();
        let has_device = !row.totp_secret.is_empty() || !row.passkeys.is_empty();
        if row.email.is_empty() && (has_password || has_device) {
            self.findings.push((
                FindingKind::NoNotice,
                "has no e-mail address; notify the owner yourself".to_owned(),
            ));
        }
        let proof = match row.card_number.is_empty() {
            true => "an administrator's code (account issue-code)",
            false => "the card",
        };
        let mut text = match (has_password, has_device) {
            (true, true) => return,
            (true, false) => {
                "has no second factor; initiates with a mailed code and the password".to_owned()
            }
            (false, true) => format!(
                "has no password; sets one with a mailed code, {proof} and the app or passkey"
            ),
            (false, false) => format!(
                "has no password or second factor; initiates with a mailed code and {proof}"
            ),
        };
        if row.email.is_empty() {
            text.push_str("; register an e-mail address first");
        }
        self.findings.push((FindingKind::Enrol, text));
    }
}

/// Validates people, and remembers their unique values to find duplicates.
#[derive(Default)]
pub(super) struct AccountValidator {
    /// User ids and login names.
    names: BTreeSet<Digest>,
    cards: BTreeSet<CardNumber>,
    subjects: BTreeSet<SubjectId>,
    passkeys: BTreeSet<Vec<u8>>,
}

impl AccountValidator {
    pub(super) fn validate(
        &mut self,
        mut person: Person,
    ) -> Result<(AccountRow, Vec<Finding>), Vec<String>> {
        if person.is_unreadable {
            return Err(person.problems);
        }
        if person.row.sub.contains(|c: char| c.is_ascii_uppercase()) {
            person.row.sub.make_ascii_lowercase();
            person.drops("the upper case of the sub; applications get it in lower case");
        }
        let Person { row, problems, .. } = &mut person;
        row.title = typed::name(&row.title);
        match parse_id::<ParticipantId>(&row.participant_id) {
            Ok(participant) => row.participant_id = participant.to_string(),
            Err(error) => problems.push(format!("participant: {error}")),
        }
        problems.extend(self.check_names(row).err());
        problems.extend(input::email::validate_cell(&row.email).err());
        if row.card_number.is_empty() != row.card_verifier.is_empty() {
            problems.push("card and card_password_phc go together".to_owned());
        }
        if !row.card_number.is_empty() {
            match parse_unique_id(&row.card_number, &mut self.cards) {
                Ok(card) => row.card_number = card.to_string(),
                Err(error) => problems.push(format!("card: {error}")),
            }
        }
        match SubjectId::parse(&row.sub) {
            Some(sub) if !self.subjects.insert(sub) => {
                problems.push(format!("sub: {sub} is there twice"))
            }
            None if !row.sub.is_empty() => {
                problems.push("sub: must be a UUID; leave it empty for a new one".to_owned())
            }
            Some(_) | None => {}
        }
        if !row
            .passkeys
            .iter()
            .all(|key| self.passkeys.insert(key.credential_id.clone()))
        {
            problems.push("passkeys: a passkey is there twice".to_owned());
        }
        person.check_hashes();
        if person.row.suspended {
            person.findings.push((
                FindingKind::Suspended,
                "cannot log in until it is resumed".to_owned(),
            ));
        }
        if person.is_moving {
            person.check_factors();
        }
        let Person {
            row,
            mut problems,
            findings,
            has_secrets,
            ..
        } = person;
        if !problems.is_empty() {
            for text in problems.iter_mut().filter(|_| !row.login_name.is_empty()) {
                text.push_str(&format!(" ({})", printable(&row.login_name)));
            }
            for text in problems.iter_mut().filter(|_| has_secrets) {
                *text = without_secrets(text);
            }
            return Err(problems);
        }
        let about = if row.login_name.is_empty() {
            &row.user_id
        } else {
            &row.login_name
        };
        let findings = findings
            .into_iter()
            .map(|(kind, text)| Finding {
                kind,
                about: about.clone(),
                text,
            })
            .collect();
        Ok((row, findings))
    }

    fn check_names(&mut self, row: &mut AccountRow) -> Result<(), String> {
        row.login_name = typed::identifier(&row.login_name);
        let name = (!row.login_name.is_empty()).then(|| login_name::digest(&row.login_name));
        if let Some(name) = name {
            LoginName::parse(&row.login_name).map_err(|error| format!("login_name: {error}"))?;
            if !self.names.insert(name) {
                return Err("login_name: it is there twice, as a name or an id".to_owned());
            }
            if row.user_id.is_empty() {
                row.user_id = derived_id(&row.login_name);
            }
        }
        let id: AccountId = parse_id(&row.user_id).map_err(|error| format!("id: {error}"))?;
        let key = login_name::digest(id.as_str());
        if name != Some(key) && !self.names.insert(key) {
            return Err(format!("id: {id} is there twice"));
        }
        row.user_id = id.to_string();
        Ok(())
    }
}

/// The user id of a row that has only a login name. Both operators must get the same one. It
/// outlives the account, so it holds no address.
pub fn derived_id(name: &str) -> String {
    match AccountId::parse(name) {
        Ok(id) => id.to_string(),
        Err(_) => format!("U{:.14}", login_name::digest(name).to_string()),
    }
}

/// Leaves out every word that is long enough to be a seed or a hash.
fn without_secrets(text: &str) -> String {
    const SECRET_CHARS_MIN: usize = 16;
    let is_part = |c: char| c.is_ascii_alphanumeric() || "+/$=".contains(c);
    text.split_inclusive(|c| !is_part(c))
        .map(|word| {
            let end = word.trim_start_matches(is_part);
            match word.len() - end.len() >= SECRET_CHARS_MIN {
                true => format!("…{end}"),
                false => word.to_owned(),
            }
        })
        .collect()
}

/// Shortens a text from the file, and replaces characters that could control a terminal.
pub(super) fn printable(text: &str) -> String {
    let shown = text.chars().take(login_name::BYTES_MAX);
    shown
        .map(|c| {
            if domain::primitives::text::is_misleading(c) {
                '?'
            } else {
                c
            }
        })
        .collect()
}
