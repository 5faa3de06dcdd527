//! Operators' signed approvals: each operation's arguments, and when an approval is valid (S34).
//!
//! Arguments are defined only here, in readable form, so that operators sign exactly what they are
//! shown. The server verifies signatures; this module counts approvals and keeps them for audits.

mod collect;
mod effect;
mod waiting;
mod withdrawal;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::collect::{Target, require_enough};
pub use self::effect::{AccessChange, access_changes};
pub use self::waiting::{ApprovedAct, ID_DIGITS, approved_acts, tally};
pub use self::withdrawal::Withdrawal;
use crate::access::policy::Policy;
use crate::access::registration::{self, CallerId, RegistrationTerms};
use crate::access::script;
use crate::apply::Context;
use crate::apply::envelope::{Actor, Command};
use crate::apply::outcome::Rejection;
use crate::audit::{Kind, Row, retention};
use crate::auth::migration;
use crate::directory::account::{self, import};
use crate::directory::change_request;
use crate::directory::participant;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{ChangeRequestId, ClusterId, OperatorId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::recovery;
use crate::removal;
use crate::schedule::session;
use crate::sso;
use crate::state::State;
use crate::topology::centre::{self, nodes};
use crate::topology::cluster;
use crate::topology::cluster::KeyPin;
use crate::topology::{promotion, witness};

/// Maximum lifetime of an approval: 30 minutes (accounts.md, "Approvals").
pub const TTL_MS_MAX: u64 = 30 * 60 * 1_000;
/// Maximum size of the X.509 certificate in an approval.
pub const CERTIFICATE_BYTES_MAX: usize = 4 * 1_024;
/// Maximum size of a signature, enough for 4,096-bit RSA.
pub const SIGNATURE_BYTES_MAX: usize = 512;
/// Maximum size of a signature on a line below rules version 3 (see `apply::rules`).
const SIGNATURE_BYTES_MAX_V1: usize = 128;
/// Maximum number of operations that are waiting for more approvals.
pub const PENDING_MAX: usize = 1_000;

/// The data that an operator signs to approve an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The cluster for which the approval is valid.
    pub cluster: ClusterId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The operation's stable name, such as `policy.set`.
    pub act: String,
    /// The digest of the operation's arguments.
    pub arguments: Digest,
    /// The log index of the state that the operator saw when signing.
    pub index: u64,
    /// When the approval expires.
    pub expires_at: UnixMs,
}

/// A signed statement, with the X.509 certificate needed to verify it again later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    /// The signed statement.
    pub statement: Statement,
    /// The fingerprint of the certificate's key.
    pub key: KeyPin,
    /// The operator's certificate as DER.
    #[serde(with = "serde_bytes")]
    pub certificate: Vec<u8>,
    /// The signature: ECDSA in ASN.1, or RSA PKCS #1 v1.5, depending on the certificate's key type.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

/// A command with an operator's approval, whose signature the server has verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    /// The operator's approval.
    pub approval: Approval,
    /// The approved command.
    pub command: Command,
}

/// An operation that needs two operators' approval, with the arguments that they sign.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Opens or abandons a session. The digest is the hash of the session's settings.
    Session(session::Act, Digest),
    /// Changes the date on which smartcard logins end (go-live), or switches a login method on or
    /// off.
    Migration(migration::Change),
    /// Lifts a participant's suspension, or deletes the participant.
    Participant(participant::Act),
    /// Approves a change request. The first digest covers the request's content. If the request
    /// registers a smartcard, the second covers the card's password hash.
    ChangeRequest(ChangeRequestId, Digest, Option<Digest>),
    /// Replaces the policy. The optional digest identifies the policy to be replaced.
    Policy(Box<Policy>, Option<Digest>),
    /// Imports participants and accounts from files, identified by the digests of their rows.
    Import(Box<import::Terms>),
    /// Registers a caller and its key.
    Register(RegistrationTerms),
    /// Deletes a retired caller, so that its id can never be used again.
    DeleteCaller(CallerId),
    /// Authorises a script to run certain operations.
    Grant(Box<script::Terms>),
    /// Promotes a centre, which starts a new main line.
    Promotion(Box<promotion::Terms>),
    /// Changes a centre's set of nodes.
    Nodes(Box<nodes::Change>),
    /// Registers an application's settings. The flag replaces its client's secret.
    Application(Box<sso::application::Settings>, bool),
    /// Grants a client a temporary exception.
    Client(sso::exception::ClientException),
    /// Sets, removes or overrides the witness.
    Witness(witness::Change),
    /// Waiving must-repeat items, or accepting a gap.
    Waiver(Box<removal::Waiver>),
    /// Recovers a deleted participant or account from a backup.
    Recovery(Box<recovery::Terms>),
    /// Sets the retention of audit records, or lifts a legal hold.
    Retention(retention::Change),
}

impl Act {
    /// Returns the operation's stable name, such as `policy.set`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Session(session::Act::Open(_), _) => "session.open",
            Self::Session(session::Act::Abandon(_), _) => "session.abandon",
            Self::Session(session::Act::Resume(_), _) => "session.resume",
            Self::Migration(change) => match change {
                migration::Change::Schedule { .. } => "go-live.schedule",
                migration::Change::Approve { .. } => "go-live.approve",
                migration::Change::Postpone { .. } => "go-live.postpone",
                migration::Change::Withdraw => "go-live.withdraw",
                migration::Change::Switch { .. } => "method.set",
            },
            Self::Participant(act) => act.name(),
            Self::ChangeRequest(..) => "change-request.approve",
            Self::Policy(..) => "policy.set",
            Self::Import(_) => "account.import",
            Self::Register(_) => "registration.register",
            Self::DeleteCaller(_) => "registration.delete",
            Self::Grant(_) => "script.grant",
            Self::Promotion(_) => "centre.promote",
            Self::Nodes(_) => "centre.nodes",
            Self::Application(..) => "application.register",
            Self::Client(exception) => exception.name(),
            Self::Witness(change) => change.name(),
            Self::Waiver(_) => "holds.waive",
            Self::Recovery(_) => "backup.recover",
            Self::Retention(change) => change.name(),
        }
    }

    /// Returns the arguments as ordered name-value pairs. Operators see and sign exactly these.
    #[must_use]
    pub fn arguments(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Session(session::Act::Open(id) | session::Act::Abandon(id), plan) => {
                vec![("session", id.to_string()), ("plan", plan.to_string())]
            }
            Self::Session(session::Act::Resume(id), plan) => vec![
                ("session", id.to_string()),
                ("plan", plan.to_string()),
                ("split brain", "accepted".to_owned()),
            ],
            Self::Migration(change) => migration_arguments(change),
            Self::Participant(act) => act.arguments(),
            Self::ChangeRequest(id, content, verifier) => {
                let mut arguments = vec![
                    ("request", id.to_string()),
                    ("content", content.to_string()),
                ];
                arguments.extend(verifier.map(|digest| ("card verifier", digest.to_string())));
                arguments
            }
            Self::Policy(policy, seen) => vec![
                ("policy", policy.digest().to_string()),
                (
                    "in place of",
                    seen.map(|digest| digest.to_string()).unwrap_or_default(),
                ),
            ],
            Self::Import(terms) => terms.arguments(),
            Self::Register(registering) => registering.arguments(),
            Self::DeleteCaller(holder) => vec![("caller", holder.to_string())],
            Self::Grant(terms) => terms.arguments(),
            Self::Promotion(terms) => terms.arguments(),
            Self::Nodes(change) => change.arguments(),
            Self::Client(exception) => exception.arguments(),
            Self::Witness(change) => change.arguments(),
            Self::Waiver(waiver) => waiver.arguments(),
            Self::Recovery(terms) => terms.arguments(),
            Self::Retention(change) => change.arguments(),
            Self::Application(settings, new_secret) => {
                let mut arguments = settings.arguments();
                arguments.push(("new secret", new_secret.to_string()));
                arguments
            }
        }
    }

    /// Hashes `tidemark approval arguments v1`, the operation's name, and each argument's name and
    /// value with BLAKE3. Each part is prefixed with its length as a little-endian `u64`.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let arguments = self.arguments();
        let mut parts: Vec<&[u8]> = vec![self.name().as_bytes()];
        for (name, value) in &arguments {
            parts.push(name.as_bytes());
            parts.push(value.as_bytes());
        }
        Digest::of("tidemark approval arguments v1", &parts)
    }

    /// Builds the statement that an operator signs to approve this operation.
    #[must_use]
    pub fn statement(
        &self,
        (cluster, epoch): (ClusterId, u64),
        index: u64,
        expires_at: UnixMs,
    ) -> Statement {
        Statement {
            cluster,
            epoch,
            act: self.name().to_owned(),
            arguments: self.digest(),
            index,
            expires_at,
        }
    }

    /// Returns the operation that `command` approves, or `None` if it is not an approval.
    #[must_use]
    pub fn from_command(state: &State, command: &Command) -> Option<Self> {
        match command {
            Command::Session(session::Command::Approve { act, plan }) => {
                Some(Self::Session(act.clone(), *plan))
            }
            Command::Migration(migration::Command::Say { change, .. }) => {
                Some(Self::Migration(change.clone()))
            }
            Command::Participant(participant::Command::Say { act, .. }) => {
                Some(Self::Participant(act.clone()))
            }
            Command::ChangeRequest(change_request::Command::Approve { id, token: None }) => {
                let found = state.change_requests().get(id, state.header().clock);
                let nothing = Self::ChangeRequest(*id, Digest::ZERO, None);
                Some(found.map_or(nothing, change_request::ChangeRequest::approved_as))
            }
            Command::SetPolicy { policy, seen } => {
                Some(Self::Policy(Box::new(policy.clone()), *seen))
            }
            Command::Account(account::Command::ApproveImport { terms }) => Some(terms.act()),
            Command::Registration(registration::Command::Register { registering, .. }) => {
                Some(Self::Register(registering.clone()))
            }
            Command::Registration(registration::Command::Delete { holder, .. }) => {
                Some(Self::DeleteCaller(holder.clone()))
            }
            Command::Script(script::Command::Grant { terms, .. }) => {
                Some(Self::Grant(Box::new(terms.clone())))
            }
            Command::Centre(centre::Command::ChangeNodes { change, .. }) => {
                Some(Self::Nodes(change.clone()))
            }
            Command::Sso(command) => command.act(),
            Command::Witness(command) => match &**command {
                witness::Command::Change { change, .. } => Some(Self::Witness(change.clone())),
                witness::Command::Record(..)
                | witness::Command::OrderKnown(_)
                | witness::Command::LossFound
                | witness::Command::Reinstate(_)
                | witness::Command::PauseReinstatement(_)
                | witness::Command::WouldHavePromoted { .. } => None,
            },
            Command::Removal(removal::Command::Waive { waiver, .. }) => {
                Some(Self::Waiver(waiver.clone()))
            }
            Command::Cluster(cluster::Command::ApproveRecovery { terms, .. }) => {
                Some(Self::Recovery(terms.clone()))
            }
            Command::Cluster(cluster::Command::Retention(retention::Command::Approve(
                change,
                _,
            ))) => Some(Self::Retention(*change)),
            Command::Signed(signed) => Self::from_command(state, &signed.command),
            Command::Partial(update) => Self::from_command(state, &update.command),
            Command::Cluster(_)
            | Command::Session(_)
            | Command::SetCalendar(_)
            | Command::Account(_)
            | Command::Participant(_)
            | Command::ChangeRequest(_)
            | Command::Migration(_)
            | Command::SetRevocationList(_)
            | Command::Login(_)
            | Command::Token(_)
            | Command::Initiation(_)
            | Command::Change(_)
            | Command::Notice(_)
            | Command::Keys(_)
            | Command::Protection(_)
            | Command::Centre(_)
            | Command::Promote(_)
            | Command::Registration(_)
            | Command::Removal(_)
            | Command::WithdrawApproval(_)
            | Command::RecordOutage(_)
            | Command::Script(_) => None,
        }
    }
}

/// The operations whose approvals are audited under their own `Kind`. Approvals of all other
/// operations are audited as `Kind::ActApproved`.
const RECORDED_AS: [(Kind, &[&str]); 4] = [
    (
        Kind::MigrationProposed,
        &[
            "go-live.schedule",
            "go-live.approve",
            "go-live.postpone",
            "go-live.withdraw",
            "method.set",
        ],
    ),
    (Kind::ChangeApproved, &["change-request.approve"]),
    (
        Kind::RegistrationApproved,
        &["registration.register", "registration.delete"],
    ),
    (Kind::ScriptGrantApproved, &["script.grant"]),
];

/// Whether approvals of the operation named `act` are audited as `kind`. Returns `None` if `kind`
/// is not used for operators' approvals.
#[must_use]
pub fn is_recorded_as(kind: Kind, act: &str) -> Option<bool> {
    let mut own = RECORDED_AS.iter();
    if kind == Kind::ActApproved {
        return Some(own.all(|(_, acts)| !acts.contains(&act)));
    }
    own.find(|(listed, _)| *listed == kind)
        .map(|(_, acts)| acts.contains(&act))
}

/// For each kind of audit record that reports an executed operation, the names of the approvals
/// that can authorise it (S34).
const EXECUTED_AS: [(Kind, &[&str]); 22] = [
    (Kind::RetentionSet, &["retention.set"]),
    (Kind::LegalHoldLifted, &["retention.lift-hold"]),
    (Kind::BackupRecoveryBegun, &["backup.recover"]),
    (Kind::RemovalsWaived, &["holds.waive"]),
    (Kind::ApplicationRegistered, &["application.register"]),
    (Kind::ClientAdmitted, &["application.admit"]),
    (Kind::PolicySet, &["policy.set"]),
    (Kind::AccountsImported, &["account.import"]),
    (Kind::CallerRegistered, &["registration.register"]),
    (Kind::CallerDeleted, &["registration.delete"]),
    (Kind::ScriptGranted, &["script.grant"]),
    (Kind::NodesChanged, &["centre.nodes"]),
    (
        Kind::ParticipantResumed,
        &["participant.resume", "canary.enable"],
    ),
    (Kind::ParticipantDeleted, &["participant.delete"]),
    (
        Kind::GoLiveSet,
        &[
            "go-live.schedule",
            "go-live.approve",
            "go-live.postpone",
            "go-live.withdraw",
        ],
    ),
    (Kind::MethodsSet, &["method.set"]),
    // A script opens a session under the authorisation that operators signed for it, so
    // `script.grant` counts too.
    (Kind::SessionOpened, &["session.open", "script.grant"]),
    (Kind::BranchStarted, &["session.open", "script.grant"]),
    (Kind::SessionAdopted, &["session.open", "script.grant"]),
    (
        Kind::SessionAbandoned,
        &["session.abandon", "session.resume"],
    ),
    // An automatic promotion runs under the standing order.
    (Kind::Promoted, &["centre.promote", "witness.set"]),
    (
        Kind::WitnessChanged,
        &["witness.set", "witness.remove", "witness.override"],
    ),
];

/// Whether an audit record of `kind` can report that the operation named `act` was executed.
#[must_use]
pub fn is_executed_as(kind: Kind, act: &str) -> bool {
    let mut own = EXECUTED_AS.iter();
    own.any(|(listed, acts)| *listed == kind && acts.contains(&act))
}

/// Whether the audit record reports an operation that needs several operators' approval. Three
/// cases need none: changing one account's login method (one person or a change request decides),
/// starting a planned branch (opening its session was already approved), and abandoning a session
/// as part of a promotion.
#[must_use]
pub fn requires_approvals(row: &Row) -> bool {
    let listed = EXECUTED_AS.iter().any(|(kind, _)| *kind == row.kind);
    let excepted = (row.kind == Kind::MethodsSet && row.account.is_some())
        || row.kind == Kind::BranchStarted
        || (row.kind == Kind::SessionAbandoned && !row.actor.starts_with("operator/"));
    listed && !excepted
}

fn migration_arguments(change: &migration::Change) -> Vec<(&'static str, String)> {
    use migration::{Change, Subject, Switch};
    match change {
        Change::Schedule { date } | Change::Postpone { date } => vec![("date", date.to_string())],
        Change::Approve { date, reference } => {
            vec![("date", date.to_string()), ("reference", reference.clone())]
        }
        Change::Withdraw => Vec::new(),
        Change::Switch {
            of: subject,
            method,
            switch,
        } => {
            let subject = match subject {
                Subject::Service => "service".to_owned(),
                Subject::Participant(id) => format!("participant/{id}"),
            };
            let method = match method {
                crate::auth::factor::Method::Smartcard => "smartcard",
                crate::auth::factor::Method::Otp => "otp",
            };
            let switch = match switch {
                Switch::On => "on".to_owned(),
                Switch::Off => "off".to_owned(),
                Switch::OffFrom(UnixMs(at)) => format!("off from {at}"),
                Switch::OnFrom(UnixMs(at)) => format!("on from {at}"),
            };
            vec![
                ("of", subject),
                ("method", method.to_owned()),
                ("switch", switch),
            ]
        }
    }
}

/// Signed approvals, keyed by the operator who gave them.
pub type ApprovalMap = BTreeMap<OperatorId, Approval>;

/// An operation that is waiting for more approvals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingApproval {
    /// The name of the thing that the operation changes. Only one operation can be pending per
    /// name.
    pub about: String,
    /// The operation being approved.
    pub act: Act,
    /// The approvals so far.
    pub by: ApprovalMap,
    /// When the pending operation expires.
    pub ends_at: UnixMs,
}

impl Record for PendingApproval {
    type Key = String;
    const TABLE: &'static str = "pending act";
    fn key(&self) -> String {
        self.about.clone()
    }
}

impl Expires for PendingApproval {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// Returns the calling operator and their approval, if it matches `act` and is valid now.
pub(crate) fn current_approval(
    state: &State,
    context: &Context<'_>,
    act: &Act,
) -> Result<(OperatorId, Approval), Rejection> {
    let operator = match context.actor {
        Actor::Operator(operator) => operator,
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) | Actor::Script(_) => {
            return Err(Rejection::NotAllowed);
        }
    };
    let approval = context.approval.ok_or(Rejection::ApprovalUnsigned)?;
    let statement = &approval.statement;
    if context.now >= statement.expires_at {
        return Err(Rejection::ApprovalExpired);
    }
    if statement.expires_at.since(context.now) > TTL_MS_MAX {
        return Err(Rejection::ApprovalTooLong);
    }
    check_matches(state, operator, approval, act, state.header.epoch)?;
    if !was_seen(state, context, statement.index) {
        return Err(Rejection::ApprovalDiffers);
    }
    Ok((operator.clone(), approval.clone()))
}

/// Checks that this operator signed `approval` for `act`, in this cluster and `epoch`. Does not
/// check expiry.
pub(crate) fn check_matches(
    state: &State,
    operator: &OperatorId,
    approval: &Approval,
    act: &Act,
    epoch: u64,
) -> Result<(), Rejection> {
    let statement = &approval.statement;
    if !is_key_of(state, operator, approval) {
        return Err(Rejection::ApprovalOtherKey);
    }
    let signature_bytes_max = match state.rules().takes_large_signatures() {
        true => SIGNATURE_BYTES_MAX,
        false => SIGNATURE_BYTES_MAX_V1,
    };
    let bounded = approval.certificate.len() <= CERTIFICATE_BYTES_MAX
        && approval.signature.len() <= signature_bytes_max;
    let is_match = bounded
        && Some(statement.cluster) == state.cluster()
        && statement.epoch == epoch
        && statement.act == act.name()
        && statement.arguments == act.digest();
    is_match.then_some(()).ok_or(Rejection::ApprovalDiffers)
}

/// Whether log entry `index` already exists, so that the operator could have seen it when signing.
/// The entry need not hold a command. Always true on a branch: `index` refers to the main line's
/// log, which only the server can check.
fn was_seen(state: &State, context: &Context<'_>, index: u64) -> bool {
    match state.header.line {
        LineId::Main => index < context.at.index,
        LineId::Branch { .. } => true,
    }
}

fn is_key_of(state: &State, operator: &OperatorId, approval: &Approval) -> bool {
    state
        .registered(&CallerId::Operator(operator.clone()))
        .is_some_and(|registered| registered.key == approval.key)
}

/// Returns the approvals that are still valid: not expired, from this epoch, and signed with the
/// operator's currently registered key.
pub(crate) fn still_valid(state: &State, now: UnixMs, by: &ApprovalMap) -> ApprovalMap {
    by.iter()
        .filter(|(operator, approval)| {
            now < approval.statement.expires_at
                && approval.statement.epoch == state.header.epoch
                && is_key_of(state, operator, approval)
        })
        .map(|(operator, approval)| (operator.clone(), approval.clone()))
        .collect()
}
