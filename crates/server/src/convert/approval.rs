//! Describes, in plain words, the operations that take two operators.

use domain::access::approval::Act;
use domain::audit::retention::{self, RetentionSettings};
use domain::auth::factor::Method;
use domain::auth::migration::{self, Subject, Switch};
use domain::directory::participant::ParticipantChange;
use domain::recovery::Scope;
use domain::schedule::session::{self, Fencing};
use domain::sso::exception::ClientException;
use domain::topology::centre::nodes;
use domain::topology::witness;
use domain::{NodeId, ParticipantId};

/// Returns the operation's effect. The status carries this text to limited scripts, so it names no
/// account, and quotes no text that a person wrote.
#[must_use]
pub fn describe(act: &Act) -> String {
    match act {
        Act::Session(session::Act::Open(id), _) => format!("allow session {id} to be opened"),
        Act::Session(session::Act::Abandon(id), _) => {
            format!("abandon session {id}, and discard its changes")
        }
        Act::Session(session::Act::Resume(id), _) => {
            format!("abandon session {id}, although its centre may still be serving")
        }
        Act::Migration(change) => describe_migration(change),
        Act::Participant(act) => match act.wanted {
            ParticipantChange::Resume if act.participant == ParticipantId::canary() => {
                "enable the canary accounts".to_owned()
            }
            ParticipantChange::Resume => {
                format!("let participant {} log in again", act.participant)
            }
            ParticipantChange::Delete => {
                format!(
                    "delete participant {} and all its accounts",
                    act.participant
                )
            }
        },
        Act::ChangeRequest(id, ..) => format!("change an account, as request {id} asks"),
        Act::Policy(..) => "replace the policy".to_owned(),
        Act::Import(terms) if terms.participants == 0 => {
            format!("import {} accounts or roles from a file", terms.accounts)
        }
        Act::Import(terms) => format!(
            "import {} participants and {} accounts from files",
            terms.participants, terms.accounts
        ),
        Act::Register(terms) => format!("register a key for {}", terms.holder),
        Act::DeleteCaller(caller) => format!("delete {caller} for good"),
        Act::Grant(terms) if terms.is_standing() => {
            format!("give script {} a standing grant", terms.script)
        }
        Act::Grant(terms) => format!(
            "let script {} run operations of session {}",
            terms.script, terms.session
        ),
        Act::Promotion(terms) => format!(
            "make {} the primary; accepted loss: {}",
            terms.centre, terms.accepted_loss
        ),
        Act::Nodes(change) => describe_nodes(change),
        Act::Application(settings, false) => {
            format!("register or change application {}", settings.id)
        }
        Act::Application(settings, true) => format!(
            "change application {}, and end its secret for a new one",
            settings.id
        ),
        Act::Client(ClientException::Overlap(settings, seconds)) => format!(
            "change application {}, give it a new secret, and keep the old one for {seconds} s",
            settings.id
        ),
        Act::Client(ClientException::Admission(id, session)) => {
            format!("let application {id} work in session {session}")
        }
        Act::Witness(witness::Change::Set(settings)) => {
            format!("set the witness, in {} mode", settings.mode.name())
        }
        Act::Witness(witness::Change::Remove(_)) => {
            "remove the witness, which ends automatic failover".to_owned()
        }
        Act::Witness(witness::Change::Override(_)) => {
            "let the primary serve without the secondary and the witness".to_owned()
        }
        Act::Waiver(waiver) => format!(
            "waive {} removals of access from {}{}",
            waiver.count,
            waiver.history,
            waiver.gap.map_or("", |_| ", and accept its gap")
        ),
        Act::Recovery(terms) => match &terms.scope {
            Scope::Participant(id) => format!("recover deleted participant {id} from a backup"),
            Scope::Account(_) => "recover a deleted account from a backup".to_owned(),
        },
        Act::Retention(retention::Change::Set(RetentionSettings { days, .. })) => match days {
            Some(days) => format!("keep audit records for {days} days"),
            None => "keep audit records without a limit".to_owned(),
        },
        Act::Retention(retention::Change::LiftHold(hold)) => format!("lift legal hold {hold}"),
    }
}

fn describe_migration(change: &migration::Change) -> String {
    use migration::Change;
    match change {
        Change::Schedule { date } => format!("plan the end of smartcard logins for {date}"),
        Change::Approve { date, .. } => {
            format!("end smartcard logins on {date}, as the regulator approved")
        }
        Change::Postpone { date } => format!("move the end of smartcard logins to {date}"),
        Change::Withdraw => "cancel the end of smartcard logins".to_owned(),
        Change::Switch { of, method, switch } => {
            let method = match method {
                Method::Smartcard => "smartcard",
                Method::Otp => "OTP",
            };
            let whom = match of {
                Subject::Service => "everybody".to_owned(),
                Subject::Participant(id) => format!("participant {id}"),
            };
            match switch {
                Switch::On => format!("turn {method} logins on for {whom}"),
                Switch::Off => format!("turn {method} logins off for {whom}"),
                Switch::OnFrom(at) => format!("turn {method} logins on for {whom}, from {at}"),
                Switch::OffFrom(at) => format!("turn {method} logins off for {whom}, from {at}"),
            }
        }
    }
}

fn describe_nodes(change: &nodes::Change) -> String {
    let centre = &change.centre;
    if let Some(moved) = &change.moved {
        return format!("move node {} of {centre} to another address", moved.id);
    }
    if change.tail.is_some() {
        return format!("wipe the nodes of {centre}, and add them back as the secondary");
    }
    let added = listed(change.add.iter().map(|node| node.id));
    let removed = listed(change.remove.iter().copied());
    match (added.is_empty(), removed.is_empty()) {
        (false, true) => format!("add node {added} to {centre}"),
        (true, _) => format!("remove node {removed} from {centre} for good"),
        (false, false) => format!("wipe node {removed} of {centre}, and add it as node {added}"),
    }
}

fn listed(nodes: impl Iterator<Item = NodeId>) -> String {
    Vec::from_iter(nodes.map(|node| node.0.to_string())).join(", ")
}

/// Returns the complete command that abandons a session whose centre is lost. `fencing` is `None`
/// once the session's scheduled end has passed.
#[must_use]
pub fn abandon_command(session: &str, centre: &str, fencing: Option<Fencing>) -> String {
    let flag = match fencing {
        None => "",
        Some(Fencing::Hook) => " --fence",
        Some(Fencing::SplitBrainAccepted) => " --accept-split-brain",
    };
    format!(
        "tidemark session abandon {session} --approve{flag} --reason \"{centre} is lost\" \
         --confirm {session}"
    )
}

/// Returns that command as a next step, after the fact that the operators must check first.
#[must_use]
pub fn abandon_step(session: &str, centre: &str, fencing: Option<Fencing>) -> String {
    let step = format!(
        "two operators each run: {}",
        abandon_command(session, centre, fencing)
    );
    if fencing == Some(Fencing::SplitBrainAccepted) {
        return format!("make sure that {centre}'s nodes are off, not merely cut off; then {step}");
    }
    step
}
