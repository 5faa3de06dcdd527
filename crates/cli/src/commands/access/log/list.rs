//! `log list`: prints the entries of an exported log, offline and without keys.

use std::collections::BTreeMap;

use consensus::storage::export;
use domain::auth::initiation::forgotten::{self, ResetProof};
use domain::auth::login::Subject;
use domain::auth::token::TokenId;
use domain::auth::{change, initiation, login, migration, token};
use domain::directory::{change_request, participant};
use domain::primitives::id::{ChangeRequestId, LoginId, ProcedureId};
use domain::topology::witness;
use domain::{Command, Envelope, LogId};
use serde::Serialize;

use crate::commands::access::log::args::List;
use crate::exit::Failure;
use crate::render::{LongList, Output, Table, local_time};

/// A log entry. Raft's own entries have only a log id.
#[derive(Debug, Serialize)]
struct Entry {
    entry: String,
    time: Option<String>,
    kind: Option<&'static str>,
    /// The account, participant or other subject that the command is about.
    about: Option<String>,
    by: Option<String>,
}

impl Entry {
    fn new(id: LogId, envelope: Option<&Envelope>, people: &mut People) -> Self {
        Self {
            entry: id.to_string(),
            time: envelope.map(|envelope| local_time::format(envelope.at)),
            kind: envelope.map(|envelope| envelope.command.method()),
            about: envelope.and_then(|envelope| people.subject(&envelope.command)),
            by: envelope.map(|envelope| envelope.actor.to_string()),
        }
    }
}

pub(super) fn run(flags: &List, output: Output) -> Result<(), Failure> {
    super::check_input(&flags.file)?;
    let log = export::read_log(&flags.file).map_err(super::unreadable)?;
    let header = log.header().clone();
    local_time::use_utc();
    let mut people = People::default();
    let mut entries = LongList::new(output, &table(&[]))?;
    for read in log {
        let (id, envelope) = read.map_err(super::unreadable)?;
        // Entries before `--from` are read too, because they link tokens to accounts.
        let entry = Entry::new(id, envelope.as_deref(), &mut people);
        if id.index < flags.from {
            continue;
        }
        if entries.len() >= flags.limit {
            output.note(&format!(
                "more entries follow: use --from {}, or raise --limit",
                id.index
            ));
            break;
        }
        let page = [entry];
        entries.extend(page.iter(), || table(&page))?;
    }
    let document = serde_json::json!({
        "line": header.reference.line.to_string(),
        "epoch": header.reference.epoch,
        "first": header.first,
        "last": header.last.to_string(),
    });
    entries.print("entries", document)
}

fn table(entries: &[Entry]) -> Table {
    let mut table = Table::new(&["ENTRY", "TIME", "WHAT", "BY", "ABOUT"]);
    let or_none = |text: Option<&str>| text.unwrap_or("-").to_owned();
    for entry in entries {
        table.row([
            entry.entry.clone(),
            or_none(entry.time.as_deref()),
            or_none(entry.kind),
            or_none(entry.by.as_deref()),
            or_none(entry.about.as_deref()),
        ]);
    }
    table
}

/// The account of each login, token, procedure and request in the entries so far. Those that began
/// before the log are unknown here; the audit trail has their accounts.
#[derive(Debug, Default)]
struct People {
    logins: BTreeMap<LoginId, String>,
    tokens: BTreeMap<TokenId, String>,
    procedures: BTreeMap<ProcedureId, String>,
    requests: BTreeMap<ChangeRequestId, String>,
}

impl People {
    /// The account or participant that the command is about.
    fn subject(&mut self, command: &Command) -> Option<String> {
        match command {
            Command::Signed(signed) => self.subject(&signed.command),
            Command::Partial(update) => self.subject(&update.command),
            Command::Account(command) => command.subject(),
            Command::Login(command) => self.login_subject(command),
            Command::Initiation(command) => self.initiation_subject(command),
            Command::Witness(command) => witness_subject(command),
            Command::Removal(_) => None,
            Command::ChangeRequest(command) => self.request_subject(command),
            Command::Change(
                change::Command::Password { token, .. }
                | change::Command::BeginStepUp { token, .. }
                | change::Command::VerifyStepUp { token, .. }
                | change::Command::Authenticators { token, .. }
                | change::Command::BeginReplacement { token, .. }
                | change::Command::ConfirmReplacement { token, .. },
            )
            | Command::Token(token::Command::End { token, .. } | token::Command::Touch { token }) => {
                self.tokens.get(token).cloned()
            }
            Command::Participant(participant::Command::Suspend { participant, .. })
            | Command::Migration(migration::Command::Enrol { participant, .. }) => {
                Some(participant.to_string())
            }
            Command::Participant(participant::Command::Say { act, .. }) => {
                Some(act.participant.to_string())
            }
            Command::Sso(domain::sso::Command::Authorize(new)) => {
                self.tokens.get(&new.login).cloned()
            }
            Command::Migration(migration::Command::Say { .. })
            | Command::Sso(_)
            | Command::Cluster(_)
            | Command::Session(_)
            | Command::SetCalendar(_)
            | Command::SetPolicy { .. }
            | Command::SetRevocationList(_)
            | Command::Notice(_)
            | Command::Registration(_)
            | Command::WithdrawApproval(_)
            | Command::RecordOutage(_)
            | Command::Script(_)
            | Command::Keys(_)
            | Command::Protection(_)
            | Command::Centre(_)
            | Command::Promote(_) => None,
        }
    }

    fn login_subject(&mut self, command: &login::Command) -> Option<String> {
        match command {
            login::Command::Begin { login, subject, .. } => {
                let owner = named(subject);
                self.logins
                    .extend(owner.clone().map(|owner| (*login, owner)));
                owner
            }
            login::Command::Resend { login, .. } => self.logins.get(login).cloned(),
            login::Command::Verify { login, token, .. } => {
                let owner = self.logins.get(login).cloned();
                self.tokens
                    .extend(owner.clone().map(|owner| (*token, owner)));
                owner
            }
            login::Command::Passkey(login) => {
                let owner = login.proof.as_ref()?.0.to_string();
                self.tokens.insert(login.token, owner.clone());
                Some(owner)
            }
            login::Command::Rehash { account, .. } => Some(account.to_string()),
            login::Command::Report(report) => Some(report.account.to_string()),
            login::Command::LookUp(look_up) => look_up.account.as_ref().map(ToString::to_string),
            login::Command::Unheard { .. } => None,
        }
    }

    fn initiation_subject(&mut self, command: &initiation::Command) -> Option<String> {
        match command {
            initiation::Command::Request { subject, .. } => named(subject),
            initiation::Command::Begin {
                procedure, subject, ..
            } => self.begin_procedure(*procedure, subject),
            initiation::Command::Forgotten(step) => match &**step {
                forgotten::Command::Request { subject, .. } => named(subject),
                forgotten::Command::Begin { procedure, proof } => {
                    let subject = match proof {
                        ResetProof::Mailed { subject, .. } => subject.clone(),
                        ResetProof::Passkey { signed, .. } => Subject::Known(signed.clone()?.0),
                    };
                    self.begin_procedure(*procedure, &subject)
                }
                forgotten::Command::Confirm { procedure, .. } => {
                    self.procedures.get(procedure).cloned()
                }
            },
            initiation::Command::Recover(recovery) => {
                self.begin_procedure(recovery.procedure, &recovery.subject)
            }
            initiation::Command::Confirm { procedure, .. }
            | initiation::Command::ConfirmWith { procedure, .. } => {
                self.procedures.get(procedure).cloned()
            }
        }
    }

    fn begin_procedure(&mut self, procedure: ProcedureId, subject: &Subject) -> Option<String> {
        let owner = named(subject)?;
        self.procedures.insert(procedure, owner.clone());
        Some(owner)
    }

    fn request_subject(&mut self, command: &change_request::Command) -> Option<String> {
        match command {
            change_request::Command::Make { id, account, .. } => {
                self.requests.insert(*id, account.to_string());
                Some(account.to_string())
            }
            change_request::Command::Approve { id, .. }
            | change_request::Command::Reject { id, .. }
            | change_request::Command::Withdraw { id, .. } => self.requests.get(id).cloned(),
            change_request::Command::MakeAddresses { addresses, .. } => {
                let made = addresses.iter().map(|it| (it.id, it.account.to_string()));
                self.requests.extend(made);
                Some(format!("{} requests", addresses.len()))
            }
            change_request::Command::MakeGrants { grants, .. } => {
                let made = grants.iter().map(|it| (it.id, it.account.to_string()));
                self.requests.extend(made);
                Some(format!("{} requests", grants.len()))
            }
            change_request::Command::MakeStaffChanges { changes, .. } => {
                let made = changes.iter().map(change_request::StaffChange::change);
                self.requests
                    .extend(made.map(|it| (it.id, it.account.to_string())));
                Some(format!("{} requests", changes.len()))
            }
            change_request::Command::MakeConfirmations { accounts, .. } => {
                let made = accounts.iter().map(|it| (it.id, it.account.to_string()));
                self.requests.extend(made);
                Some(format!("{} requests", accounts.len()))
            }
            change_request::Command::DecideMany { ids, .. } => {
                Some(format!("{} requests", ids.len()))
            }
        }
    }
}

/// The operation that an operator approves, or the witness's record that the leader uses.
fn witness_subject(command: &witness::Command) -> Option<String> {
    match command {
        witness::Command::Change { change, .. } => Some(change.name().to_owned()),
        witness::Command::Record(usage, signed) => {
            let usage = match usage {
                witness::RecordUse::Note => "stored",
                witness::RecordUse::Degrade => "used to degrade",
                witness::RecordUse::Settle => "given up",
            };
            Some(format!("record {} {usage}", signed.record.sequence))
        }
        witness::Command::Reinstate(change) => Some(change.centre.to_string()),
        witness::Command::WouldHavePromoted { .. }
        | witness::Command::OrderKnown(_)
        | witness::Command::LossFound
        | witness::Command::PauseReinstatement(_) => None,
    }
}

/// The account's id. For an unknown user id, the log holds only a digest.
fn named(subject: &Subject) -> Option<String> {
    match subject {
        Subject::Known(account) | Subject::Named(account) | Subject::SecondNamed(account) => {
            Some(account.to_string())
        }
        Subject::Unknown(_) => None,
    }
}
