//! The log entry payload: a command with its sender, timestamp and line.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::access::{approval, policy};
use crate::access::{keys, registration, script, update};
use crate::apply::descriptor::{Descriptor, Removes, declare};
use crate::apply::request;
use crate::audit::Kind;
use crate::audit::outage::Outage;
use crate::auth::{change, initiation, login, token};
use crate::auth::{migration, revocation};
use crate::directory::participant;
use crate::directory::{account, change_request, notice};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{BackEndId, FrontEndId, NodeId, OperatorId, ScriptId};
use crate::primitives::time::UnixMs;
use crate::schedule::{calendar, session};
use crate::topology::{centre, cluster};
use crate::topology::{promotion, protection, witness};

/// The sender of a command.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Actor {
    /// A registered front end, acting for a person who may not be authenticated yet.
    FrontEnd(FrontEndId),
    /// A registered back end.
    BackEnd(BackEndId),
    /// An operator.
    Operator(OperatorId),
    /// A node acting on its own, for example to follow the timetable.
    Node(NodeId),
    /// A script, limited to the operations that two operators granted it.
    Script(ScriptId),
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FrontEnd(id) => write!(f, "front-end/{id}"),
            Self::BackEnd(id) => write!(f, "back-end/{id}"),
            Self::Operator(id) => write!(f, "operator/{id}"),
            Self::Node(id) => write!(f, "node/{id}"),
            Self::Script(id) => write!(f, "script/{id}"),
        }
    }
}

/// A request to change the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Cluster-wide commands: bootstrap, clock changes, backups, and raising the rules version
    /// after an upgrade.
    Cluster(cluster::Command),
    /// A step in a session's life cycle.
    Session(session::Command),
    /// Replaces the calendar.
    SetCalendar(Box<calendar::Calendar>),
    /// Replaces the policy.
    SetPolicy {
        /// The new policy.
        policy: policy::Policy,
        /// If set, the command succeeds only if the current policy has this digest.
        seen: Option<Digest>,
    },
    /// Account administration.
    Account(account::Command),
    /// Operators' commands on a whole participant.
    Participant(participant::Command),
    /// A maker's request to change an account, or the decision on it.
    ChangeRequest(change_request::Command),
    /// The move from smartcards to 2FA: its date, login method settings, and sign-up for sessions.
    Migration(migration::Command),
    /// Sets a newer revocation list for a smartcard authority.
    SetRevocationList(Box<revocation::List>),
    /// A step in a login.
    Login(login::Command),
    /// Logout and token activity.
    Token(token::Command),
    /// A step in setting up 2FA.
    Initiation(initiation::Command),
    /// A person's changes to their own factors.
    Change(change::Command),
    /// Commands for the e-mail notices that are sent to people.
    Notice(notice::Command),
    /// Caller registration.
    Registration(registration::Command),
    /// Authorising scripts, and recording the operations that they run.
    Script(script::Command),
    /// Another command, together with an operator's signed approval.
    Signed(Box<approval::Signed>),
    /// Key rotation, and nodes' signing keys.
    Keys(keys::Command),
    /// The leader degrades or restores synchronous replication.
    Protection(protection::Command),
    /// Switchover and changes to a centre's nodes.
    Centre(centre::Command),
    /// Promotes a centre: starts a new main line, as two operators approved.
    Promote(Box<promotion::Begin>),
    /// Applications and OpenID Connect.
    Sso(crate::sso::Command),
    /// The witness's settings and records.
    Witness(Box<witness::Command>),
    /// The must-repeat items of dropped records.
    Removal(crate::removal::Command),
    /// An update that keeps the fields which its client does not know.
    Partial(Box<update::PartialUpdate>),
    /// An operator takes back their own approval.
    WithdrawApproval(approval::Withdrawal),
    /// The leader records an outage that has ended.
    RecordOutage(Box<Outage>),
}

impl Command {
    /// Whether the response waits for the secondary, where the replication mode requires that.
    #[must_use]
    pub fn waits_for_secondary(&self) -> bool {
        if let Self::Signed(signed) = self {
            return signed.command.waits_for_secondary();
        }
        if let Self::Witness(command) = self {
            return command.waits_for_secondary();
        }
        // The task that proposes `Confirm` must stay free to degrade.
        !matches!(self, Self::Protection(protection::Command::Confirm(_)))
    }

    /// The command's name in request deduplication records.
    #[must_use]
    pub fn method(&self) -> &'static str {
        self.descriptor().method
    }

    /// Whether the command can take access away.
    #[must_use]
    pub fn may_remove_access(&self) -> bool {
        !matches!(self.descriptor().removes, Removes::Nothing)
    }

    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::SetCalendar(_) => {
                declare("SetCalendar", Kind::CalendarSet, Removes::Nothing).plain()
            }
            Self::SetPolicy { .. } => {
                declare("SetPolicy", Kind::PolicySet, Removes::Policy).plain()
            }
            Self::SetRevocationList(list) => declare(
                "SetRevocationList",
                Kind::RevocationListSet,
                Removes::Cards(list),
            )
            .plain(),
            Self::Promote(_) => declare("Promote", Kind::Promoted, Removes::Nothing).plain(),
            Self::Signed(signed) => signed.command.descriptor(),
            Self::Partial(update) => update.command.descriptor(),
            Self::WithdrawApproval(_) => approval::Withdrawal::descriptor(),
            Self::RecordOutage(_) => Outage::descriptor(),
            Self::Cluster(command) => command.descriptor(),
            Self::Session(command) => command.descriptor(),
            Self::Account(command) => command.descriptor(),
            Self::Participant(command) => command.descriptor(),
            Self::ChangeRequest(command) => command.descriptor(),
            Self::Migration(command) => command.descriptor(),
            Self::Login(command) => command.descriptor(),
            Self::Token(command) => command.descriptor(),
            Self::Initiation(command) => command.descriptor(),
            Self::Change(command) => command.descriptor(),
            Self::Notice(command) => command.descriptor(),
            Self::Registration(command) => command.descriptor(),
            Self::Script(command) => command.descriptor(),
            Self::Keys(command) => command.descriptor(),
            Self::Protection(command) => command.descriptor(),
            Self::Centre(command) => command.descriptor(),
            Self::Sso(command) => command.descriptor(),
            Self::Witness(command) => command.descriptor(),
            Self::Removal(command) => command.descriptor(),
        }
    }
}

/// An entry of a line's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The time of the entry, by the leader's clock.
    pub at: UnixMs,
    /// The sender of the command.
    pub actor: Actor,
    /// The line that the entry was proposed to.
    pub line: LineId,
    /// The deduplication key, if the caller may retry the request.
    pub request: Option<request::Key>,
    /// The command to apply.
    pub command: Command,
    /// The IP address of the person for whom a front end sent the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}
