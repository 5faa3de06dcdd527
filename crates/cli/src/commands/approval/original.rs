//! Runs the command that approves an operation, as if the second operator had typed it.
//!
//! That command prints its warnings, asks for its confirmation, and does the work that follows the
//! last approval. Its words come from the operation's arguments and the operator's flags. It builds
//! the operation again, and `approval::restrict_to` refuses a result with another digest.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Parser;
use domain::ParticipantId;
use domain::access::approval::Act;
use domain::audit::retention::{self, RetentionSettings};
use domain::auth::factor::Method;
use domain::auth::migration::{self, Subject, Switch};
use domain::auth::portal::Portal;
use domain::directory::participant::ParticipantChange;
use domain::recovery::Scope;
use domain::schedule::session::Act as SessionAct;
use domain::sso::exception::ClientException;
use domain::topology::centre::nodes;
use domain::topology::promotion::Loss;
use domain::topology::witness::Change as WitnessChange;

use crate::commands::access::{application, audit, caller, canary, policy, script};
use crate::commands::cluster::{backup, centre, node, witness};
use crate::commands::directory::{account, method, participant, request};
use crate::commands::sessions::session;
use crate::commands::signing::args::Sign;
use crate::commands::signing::flags::typed;
use crate::exit::Failure;
use crate::render::{Output, local_time};

/// The commands that take two operators.
#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub(super) enum Original {
    #[command(subcommand)]
    Account(account::args::Account),
    #[command(subcommand)]
    Application(application::args::Application),
    #[command(subcommand)]
    Audit(audit::args::Audit),
    #[command(subcommand)]
    Backup(backup::args::Backup),
    #[command(subcommand)]
    Caller(caller::args::Caller),
    #[command(subcommand)]
    Canary(canary::Canary),
    #[command(subcommand)]
    Centre(centre::args::Centre),
    #[command(subcommand)]
    Method(method::args::Method),
    #[command(subcommand)]
    Node(node::args::Node),
    #[command(subcommand)]
    Participant(participant::args::Participant),
    #[command(subcommand)]
    Policy(policy::args::Policy),
    #[command(subcommand)]
    Request(request::args::Request),
    #[command(subcommand)]
    Script(script::args::Script),
    #[command(subcommand)]
    Session(session::args::Session),
    Witness(witness::args::Witness),
}

impl Original {
    pub(super) async fn run(self, output: Output) -> Result<(), Failure> {
        match self {
            Self::Account(flags) => Box::pin(account::run(&flags, output)).await,
            Self::Application(flags) => Box::pin(application::run(&flags, output)).await,
            Self::Audit(flags) => Box::pin(audit::run(&flags, output)).await,
            Self::Backup(flags) => Box::pin(backup::run(&flags, output)).await,
            Self::Caller(flags) => Box::pin(caller::run(&flags, output)).await,
            Self::Canary(flags) => Box::pin(canary::run(&flags, output)).await,
            Self::Centre(flags) => Box::pin(centre::run(&flags, output)).await,
            Self::Method(flags) => Box::pin(method::run(&flags, output)).await,
            Self::Node(flags) => Box::pin(node::run(&flags, output)).await,
            Self::Participant(flags) => Box::pin(participant::run(&flags, output)).await,
            Self::Policy(flags) => Box::pin(policy::run(&flags, output)).await,
            Self::Request(flags) => Box::pin(request::run(&flags, output)).await,
            Self::Script(flags) => Box::pin(script::run(&flags, output)).await,
            Self::Session(flags) => Box::pin(session::run(&flags, output)).await,
            Self::Witness(flags) => Box::pin(witness::run(flags, output)).await,
        }
    }
}

/// The facts, beside the operation and the flags, that decide a command's words.
#[derive(Debug, Clone, Copy)]
pub(super) struct Circumstances<'a> {
    /// The file that the command reads: the first `--file`, or the policy.
    pub(super) file: &'a Path,
    /// Whether that file holds an import of roles.
    pub(super) has_roles: bool,
    /// Whether the cluster has a witness.
    pub(super) has_witness: bool,
}

/// A command line. Every value is joined to its flag or follows `--`, so none can pass for a flag.
#[derive(Debug)]
struct Words {
    flags: Vec<OsString>,
    values: Vec<OsString>,
}

impl Words {
    fn new(command: &str) -> Self {
        Self {
            flags: command.split(' ').map(OsString::from).collect(),
            values: Vec::new(),
        }
    }

    fn switch(mut self, name: &str, is_set: bool) -> Self {
        self.flags.extend(is_set.then(|| OsString::from(name)));
        self
    }

    fn raw(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        let mut word = OsString::from(format!("{name}="));
        word.push(value);
        self.flags.push(word);
        self
    }

    fn flag(self, name: &str, value: impl std::fmt::Display) -> Self {
        self.raw(name, value.to_string())
    }

    /// Adds the flag once for each value.
    fn each<T: std::fmt::Display>(self, name: &str, values: impl IntoIterator<Item = T>) -> Self {
        let values = values.into_iter();
        values.fold(self, |words, value| words.flag(name, value))
    }

    fn value(mut self, value: impl std::fmt::Display) -> Self {
        self.values.push(value.to_string().into());
        self
    }

    /// Adds the file as the command's value, and the further `--file`s under the flag `name`.
    fn files(mut self, file: &Path, name: &str, flags: &Sign) -> Self {
        self.values.push(file.into());
        let further = flags.file.iter().skip(1);
        further.fold(self, |words, path| words.raw(name, path))
    }
}

/// Builds the command that approves `act`. An application's settings have none, because its flags
/// cannot name a client's keys without their file; `application::sign` sends those.
pub(super) fn command(
    act: &Act,
    flags: &Sign,
    circumstances: Circumstances<'_>,
) -> Result<Original, Failure> {
    let words = words(act, flags, circumstances);
    let words = words.ok_or_else(|| Failure::internal("this operation has no command"))?;
    let (connection, change) = (&flags.connection, &flags.change);
    let timeout = format!("{}ms", connection.timeout.as_millis());
    let Words {
        flags: mut line,
        values,
    } = words
        .raw("--profile", &connection.profile)
        .each("--as", &connection.operator)
        .each("--node", connection.node)
        .flag("--timeout", timeout)
        .switch("--dry-run", change.dry_run)
        .switch("--ok-if-done", change.ok_if_done)
        .each("--request-id", change.request_id)
        .each("--reason", &change.reason)
        .each("--confirm", &flags.confirm.confirm);
    line.extend(typed(flags).into_iter().map(OsString::from));
    if !values.is_empty() {
        line.push("--".into());
        line.extend(values);
    }
    Original::try_parse_from(line).map_err(|error| {
        let error = error.to_string();
        let cause = error.lines().next().unwrap_or_default();
        let cause = cause.trim_start_matches("error: ");
        Failure::usage(format!("{cause}; nothing was signed"))
    })
}

fn words(act: &Act, flags: &Sign, circumstances: Circumstances<'_>) -> Option<Words> {
    let file = circumstances.file;
    Some(match act {
        Act::Session(SessionAct::Open(id), _) => Words::new("session approve").value(id),
        Act::Session(SessionAct::Abandon(id) | SessionAct::Resume(id), _) => {
            Words::new("session abandon --approve").value(id)
        }
        Act::Migration(change) => migration_words(change),
        Act::Participant(act) => match act.wanted {
            ParticipantChange::Resume if act.participant == ParticipantId::canary() => {
                Words::new("canary enable")
            }
            ParticipantChange::Resume => Words::new("participant resume").value(&act.participant),
            ParticipantChange::Delete => Words::new("participant delete").value(&act.participant),
        },
        Act::ChangeRequest(id, _, None) => Words::new("request approve").value(id),
        Act::ChangeRequest(id, _, Some(_)) => Words::new("request approve")
            .raw("--card-verifier-file", file)
            .value(id),
        Act::Policy(_, replaced) => Words::new("policy set")
            .each("--etag", replaced)
            .files(file, "--file", flags),
        Act::Import(terms) if circumstances.has_roles && terms.participants == 0 => {
            Words::new("account import-roles").files(file, "--file", flags)
        }
        Act::Import(_) => Words::new("account import").files(file, "--participants", flags),
        Act::Register(terms) => {
            let portals = terms.portals.iter().map(|portal| match portal {
                Portal::Ccms => "ccms",
                Portal::Dms => "dms",
            });
            Words::new("caller register")
                .each("--portal", portals)
                .switch("--drill", terms.drill)
                .switch("--limited", terms.limited)
                .each("--lift", terms.lifts.iter().map(|one| one.name()))
                .files(file, "--file", flags)
        }
        Act::DeleteCaller(holder) => Words::new("caller delete").value(holder),
        Act::Grant(terms) => Words::new("script approve").value(terms.id()),
        Act::Promotion(terms) => {
            let is_lossless = terms.accepted_loss == Loss::None && flags.accept_loss.is_none();
            Words::new("centre promote")
                .flag("--to", &terms.centre)
                .switch("--accept-loss=0", is_lossless)
        }
        Act::Nodes(change) => node_words(change),
        Act::Client(ClientException::Admission(id, session)) => Words::new("application admit")
            .flag("--session", session)
            .value(id),
        Act::Application(..) | Act::Client(ClientException::Overlap(..)) => return None,
        Act::Witness(WitnessChange::Set(settings)) => {
            let command = if circumstances.has_witness {
                "witness replace"
            } else {
                "witness add"
            };
            Words::new(command)
                .flag("--key", settings.key)
                .flag("--address", &settings.address)
                .flag("--mode", settings.mode.name())
        }
        Act::Witness(WitnessChange::Remove(_)) => Words::new("witness remove"),
        Act::Witness(WitnessChange::Override(_)) => Words::new("witness override"),
        Act::Waiver(waiver) => Words::new("session answer-holds").value(&waiver.history),
        Act::Recovery(terms) => {
            let words = Words::new("backup recover").files(file, "--audit", flags);
            match &terms.scope {
                Scope::Participant(id) => words.flag("--participant", id),
                Scope::Account(id) => words.flag("--account", id),
            }
        }
        Act::Retention(retention::Change::Set(RetentionSettings { days, backups })) => {
            Words::new("audit retention")
                .each("--days", days)
                .switch("--unlimited", days.is_none())
                .flag("--backups", backups)
        }
        Act::Retention(retention::Change::LiftHold(hold)) => {
            Words::new("audit retention --lift-hold").flag("--matter", hold)
        }
    })
}

fn migration_words(change: &migration::Change) -> Words {
    use migration::Change;
    match change {
        Change::Schedule { date } => Words::new("method go-live schedule").value(date),
        Change::Approve { date, reference } => Words::new("method go-live approve")
            .flag("--reference", reference)
            .value(date),
        Change::Postpone { date } => Words::new("method go-live postpone").value(date),
        Change::Withdraw => Words::new("method go-live withdraw"),
        Change::Switch { of, method, switch } => {
            let (state, from) = match *switch {
                Switch::On => ("on", None),
                Switch::Off => ("off", None),
                Switch::OnFrom(at) => ("on", Some(at)),
                Switch::OffFrom(at) => ("off", Some(at)),
            };
            let method = match method {
                Method::Smartcard => "smartcard",
                Method::Otp => "otp",
            };
            let words = Words::new("method set").value(method).value(state);
            let words = words.each("--from", from.map(local_time::format));
            match of {
                Subject::Service => words.switch("--service", true),
                Subject::Participant(id) => words.flag("--participant", id),
            }
        }
    }
}

fn node_words(change: &nodes::Change) -> Words {
    if let Some(moved) = &change.moved {
        let words = Words::new("node move").flag("--address", &moved.address);
        return words.value(moved.id.0);
    }
    if change.tail.is_some() {
        return Words::new("centre reinstate").flag("--centre", &change.centre);
    }
    let added = change.add.first();
    let address = added.map(|node| &node.address);
    match (added, change.remove.first()) {
        (Some(_), Some(old)) => Words::new("node replace")
            .each("--address", address)
            .value(old.0),
        (None, Some(old)) => Words::new("node remove").value(old.0),
        (_, None) => Words::new("node add")
            .flag("--centre", &change.centre)
            .each("--address", address)
            .value(added.map_or(0, |node| node.id.0)),
    }
}
