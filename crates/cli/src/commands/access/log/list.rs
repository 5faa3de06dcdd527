//! `log list`: prints the entries of an exported log, offline and without keys.

use std::collections::BTreeMap;

use consensus::storage::{export, image};
use domain::auth::login::Subject;
use domain::auth::token::TokenId;
use domain::auth::{change, initiation, login, migration, token};
use domain::directory::{account, change_request, participant};
use domain::primitives::id::{ChangeRequestId, LoginId, ProcedureId};
use domain::{Command, Envelope, LogId};
use serde::Serialize;

use crate::commands::access::log::args::List;
use crate::exit::Failure;
use crate::render::{LongList, Output, Table};

/// An entry; the engine's own have nothing but their place.
#[derive(Debug, Serialize)]
struct Entry {
    entry: String,
    time: Option<String>,
    kind: Option<&'static str>,
    /// The account, or the firm where it is about a whole one.
    about: Option<String>,
    by: Option<String>,
}

impl Entry {
    fn of(id: LogId, envelope: Option<&Envelope>, people: &mut People) -> Self {
        Self {
            entry: id.to_string(),
            time: envelope.map(|envelope| envelope.at.to_string()),
            kind: envelope.map(|envelope| envelope.command.method()),
            about: envelope.and_then(|envelope| people.of(&envelope.command)),
            by: envelope.map(|envelope| envelope.actor.to_string()),
        }
    }
}

pub(super) fn run(flags: &List, output: Output) -> Result<(), Failure> {
    let damaged = |error: image::Error| Failure::mismatch(error.to_string());
    let log = export::read_log(&flags.file).map_err(damaged)?;
    let header = log.header().clone();
    let mut people = People::default();
    let mut entries = LongList::new(output, &table(&[]))?;
    for read in log {
        let (id, envelope) = read.map_err(damaged)?;
        // Those before `--from` too: they say whose a token is.
        let entry = Entry::of(id, envelope.as_deref(), &mut people);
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

/// Whose logins, tokens and the like are, as far as the entries before have said it. One that began
/// before the log does is nobody's here; the audit trail of the same entries has it.
#[derive(Debug, Default)]
struct People {
    logins: BTreeMap<LoginId, String>,
    tokens: BTreeMap<TokenId, String>,
    procedures: BTreeMap<ProcedureId, String>,
    requests: BTreeMap<ChangeRequestId, String>,
}

impl People {
    /// Whom the command is about.
    fn of(&mut self, command: &Command) -> Option<String> {
        match command {
            Command::Signed(signed) => self.of(&signed.command),
            Command::Account(command) => of_account(command),
            Command::Login(command) => self.of_login(command),
            Command::Initiation(command) => self.of_initiation(command),
            Command::ChangeRequest(command) => self.of_request(command),
            Command::Change(
                change::Command::Password { token, .. }
                | change::Command::BeginStepUp { token, .. }
                | change::Command::VerifyStepUp { token, .. }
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
            Command::Migration(migration::Command::Say { .. })
            | Command::Cluster(_)
            | Command::Session(_)
            | Command::SetCalendar(_)
            | Command::SetPolicy { .. }
            | Command::SetRevocationList(_)
            | Command::Notice(_)
            | Command::Registration(_)
            | Command::Script(_)
            | Command::Keys(_)
            | Command::Protection(_)
            | Command::Centre(_)
            | Command::Promote(_) => None,
        }
    }

    fn of_login(&mut self, command: &login::Command) -> Option<String> {
        match command {
            login::Command::Begin { login, subject, .. } => {
                let of = named(subject);
                self.logins.extend(of.clone().map(|of| (*login, of)));
                of
            }
            login::Command::Resend { login, .. } => self.logins.get(login).cloned(),
            login::Command::Verify { login, token, .. } => {
                let of = self.logins.get(login).cloned();
                self.tokens.extend(of.clone().map(|of| (*token, of)));
                of
            }
            login::Command::Rehash { account, .. } => Some(account.to_string()),
            login::Command::Unheard { .. } => None,
        }
    }

    fn of_initiation(&mut self, command: &initiation::Command) -> Option<String> {
        match command {
            initiation::Command::Request { subject, .. } => named(subject),
            initiation::Command::Begin {
                procedure, subject, ..
            } => {
                let of = named(subject);
                self.procedures
                    .extend(of.clone().map(|of| (*procedure, of)));
                of
            }
            initiation::Command::Confirm { procedure, .. } => {
                self.procedures.get(procedure).cloned()
            }
        }
    }

    fn of_request(&mut self, command: &change_request::Command) -> Option<String> {
        match command {
            change_request::Command::Make { id, account, .. } => {
                self.requests.insert(*id, account.to_string());
                Some(account.to_string())
            }
            change_request::Command::Approve { id, .. }
            | change_request::Command::Reject { id, .. }
            | change_request::Command::Withdraw { id, .. } => self.requests.get(id).cloned(),
        }
    }
}

fn of_account(command: &account::Command) -> Option<String> {
    match command {
        account::Command::Suspend { account, .. }
        | account::Command::RevokeOtp { account, .. }
        | account::Command::RevokeCard { account, .. }
        | account::Command::DisableMethod { account, .. }
        | account::Command::SetTitle { account, .. }
        | account::Command::IssueActivationCode { account, .. }
        | account::Command::EndTokens { account, .. } => Some(account.to_string()),
        account::Command::SetParticipant { participant, .. } => Some(participant.id.to_string()),
        account::Command::ApproveImport { .. }
        | account::Command::Import { .. }
        | account::Command::Review { .. } => None,
    }
}

/// An id that no account has is in the log as a digest alone.
fn named(subject: &Subject) -> Option<String> {
    match subject {
        Subject::Known(account) => Some(account.to_string()),
        Subject::Unknown(_) => None,
    }
}
