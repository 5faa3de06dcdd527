//! Registered callers (operators, front ends, back ends and scripts), each with the fingerprint of
//! its client certificate's key.
//!
//! Registering takes two operators. One operator can retire a caller (remove its access) at once,
//! even while the main line is paused. A retired operator can be registered again only with the
//! same key. Nodes are not registered here: a separate certificate authority authenticates them.

use std::fmt;
use std::str::FromStr;

mod branch;
mod deletion;
mod pending;
pub mod restore;
mod terms;

pub(crate) use branch::check_line_retires;
pub use branch::{check_operators_remain, is_registered_before, is_retired_on_branch};
pub use deletion::{Deleted, pending_key as deletion_of};
pub(crate) use pending::{check_script_known, set_retired};
pub use terms::{RegistrationTerms, Restriction};

use serde::{Deserialize, Serialize};

use crate::access::approval::{self, Act};
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::apply::envelope::{Actor, Command as AnyCommand};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, outage, retention};
use crate::auth::portal::Portal;
use crate::directory::account::{By, review};
use crate::primitives::id::{BackEndId, FrontEndId, OperatorId, ScriptId};
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::removal::hold;
use crate::schedule::session::{self, REASON_BYTES_MAX};
use crate::state::State;
use crate::topology::centre;
use crate::topology::cluster;
use crate::topology::cluster::{Founding, KeyPin, may_set};

/// Maximum number of registered callers, including retired ones.
pub const REGISTRATIONS_MAX: usize = 1_000;
/// Minimum number of operators. Approvals take two, so a lone operator could not even register a
/// second one.
pub const OPERATORS_MIN: u32 = 2;

/// A caller's identity: its role and id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CallerId {
    /// Staff of the clearing house.
    Operator(OperatorId),
    /// A web server that logs people in.
    FrontEnd(FrontEndId),
    /// A service that checks tokens.
    BackEnd(BackEndId),
    /// A program that runs operations such as drills unattended, with two operators' prior
    /// approval.
    Script(ScriptId),
}

impl fmt::Display for CallerId {
    /// Uses the same form as client certificates: `operator/alice`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator(id) => write!(f, "operator/{id}"),
            Self::FrontEnd(id) => write!(f, "front-end/{id}"),
            Self::BackEnd(id) => write!(f, "back-end/{id}"),
            Self::Script(id) => write!(f, "script/{id}"),
        }
    }
}

/// The error for text that is not a valid caller id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write a caller as operator/ID, front-end/ID, back-end/ID or script/ID")]
pub struct ParseCallerIdError;

impl FromStr for CallerId {
    type Err = ParseCallerIdError;

    fn from_str(text: &str) -> Result<Self, ParseCallerIdError> {
        let (role, id) = text.split_once('/').ok_or(ParseCallerIdError)?;
        match role {
            "operator" => id
                .parse()
                .map(Self::Operator)
                .map_err(|_| ParseCallerIdError),
            "front-end" => id
                .parse()
                .map(Self::FrontEnd)
                .map_err(|_| ParseCallerIdError),
            "back-end" => id
                .parse()
                .map(Self::BackEnd)
                .map_err(|_| ParseCallerIdError),
            "script" => id.parse().map(Self::Script).map_err(|_| ParseCallerIdError),
            _ => Err(ParseCallerIdError),
        }
    }
}

impl CallerId {
    /// Returns the actor's caller id, or `None` for a node.
    #[must_use]
    pub fn from_actor(actor: &Actor) -> Option<Self> {
        match actor {
            Actor::Operator(id) => Some(Self::Operator(id.clone())),
            Actor::FrontEnd(id) => Some(Self::FrontEnd(id.clone())),
            Actor::BackEnd(id) => Some(Self::BackEnd(id.clone())),
            Actor::Script(id) => Some(Self::Script(id.clone())),
            Actor::Node(_) => None,
        }
    }
}

/// The record of a caller's retirement, which removes its access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retired {
    /// When the caller was retired.
    pub at: UnixMs,
    /// The operator who retired the caller.
    pub by: OperatorId,
    /// The reason that the operator gave.
    pub reason: String,
}

/// A caller, registered or retired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The caller's role and id.
    pub holder: CallerId,
    /// The fingerprint of the key in the caller's certificate.
    pub key: KeyPin,
    /// The portals that a front end serves.
    pub portals: Vec<Portal>,
    /// Whether the caller is limited to shadow drills, in which a branch runs while the primary
    /// keeps serving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// Whether the script may call only what its grants need.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limited: bool,
    /// When the caller was registered, by the clock in the replicated state.
    pub since: UnixMs,
    /// The operators' signed approvals; empty for callers registered at bootstrap.
    pub approvals: approval::ApprovalMap,
    /// Set if the caller is retired.
    pub retired: Option<Retired>,
    /// Set if the caller is permanently deleted. A deleted caller is also retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Deleted>,
}

impl Record for Registration {
    type Key = CallerId;
    const TABLE: &'static str = "registration";
    fn key(&self) -> CallerId {
        self.holder.clone()
    }
}

/// Commands that manage registered callers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Approves registering a caller or replacing its key. Takes effect once enough operators have
    /// approved the same arguments.
    Register {
        /// The caller, its key and its portals.
        registering: RegistrationTerms,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Removes a caller's access immediately.
    Retire {
        /// The caller to retire.
        holder: CallerId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Approves the permanent deletion of a retired caller. Takes effect with enough approvals.
    Delete {
        /// The caller to delete.
        holder: CallerId,
        /// The reason, for the audit trail.
        reason: String,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Register { registering, .. } => declare(
                "Register",
                Kind::RegistrationApproved,
                Removes::Caller(&registering.holder),
            )
            .plain(),
            Self::Retire { holder, .. } => {
                declare("Retire", Kind::CallerRetired, Removes::Caller(holder)).plain()
            }
            // A caller must be retired before it is deleted.
            Self::Delete { .. } => {
                declare("DeleteCaller", Kind::RegistrationApproved, Nothing).plain()
            }
        }
    }
}

/// Registers the callers listed in the bootstrap configuration.
pub(crate) fn register_initial_callers(state: &mut State, founding: &Founding, now: UnixMs) {
    let operators = founding.operators.iter().map(|operator| {
        let holder = CallerId::Operator(operator.id.clone());
        (holder, operator.key, Vec::new())
    });
    let front_ends = founding.front_ends.iter().map(|front_end| {
        let holder = CallerId::FrontEnd(front_end.id.clone());
        (holder, front_end.key, front_end.portals.clone())
    });
    let back_ends = founding.back_ends.iter().map(|back_end| {
        let holder = CallerId::BackEnd(back_end.id.clone());
        (holder, back_end.key, Vec::new())
    });
    for (holder, key, portals) in operators.chain(front_ends).chain(back_ends) {
        state.registrations.set(Registration {
            holder,
            key,
            portals,
            drill: false,
            limited: false,
            since: now,
            approvals: approval::ApprovalMap::new(),
            retired: None,
            deleted: None,
        });
    }
}

/// Returns a caller that the bootstrap configuration lists, although the restored backup records it
/// as permanently deleted.
pub(crate) fn find_deleted_caller(state: &State, founding: &Founding) -> Option<CallerId> {
    let operators = founding
        .operators
        .iter()
        .map(|one| CallerId::Operator(one.id.clone()));
    let front_ends = founding
        .front_ends
        .iter()
        .map(|one| CallerId::FrontEnd(one.id.clone()));
    let back_ends = founding
        .back_ends
        .iter()
        .map(|one| CallerId::BackEnd(one.id.clone()));
    operators.chain(front_ends).chain(back_ends).find(|holder| {
        let known = state.registrations.get(holder);
        known.is_some_and(|known| known.deleted.is_some())
    })
}

/// Removes all registrations except deleted ones, whose ids must stay reserved.
pub(crate) fn retain_only_deleted(state: &mut State) {
    let known = std::mem::take(&mut state.registrations);
    for gone in known.iter().filter(|known| known.deleted.is_some()) {
        state.registrations.set(gone.clone());
    }
}

/// Checks that the sender may use this kind of command. A retired caller may send nothing. A script
/// may send only commands that operators can authorise for scripts.
pub(crate) fn check_caller_allowed(
    state: &State,
    actor: &Actor,
    command: &AnyCommand,
) -> Result<(), Rejection> {
    let Some(holder) = CallerId::from_actor(actor) else {
        return Ok(());
    };
    if hold::blocks_caller(state, &holder) {
        return Err(Rejection::CallerRetired);
    }
    let known = state.registrations.get(&holder);
    match actor {
        Actor::Script(script) => {
            let live = known.is_some_and(|known| known.retired.is_none());
            live.then_some(()).ok_or(Rejection::CallerRetired)?;
            if super::canary::covers(command) {
                return super::canary::authorise(state, script);
            }
            is_grantable(command)
                .then_some(())
                .ok_or(Rejection::ScriptMayNot)
        }
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            let retired = known.is_some_and(|known| known.retired.is_some());
            (!retired).then_some(()).ok_or(Rejection::CallerRetired)?;
            let is_drill_caller = known.is_some_and(|known| known.drill);
            session::shadow::check_caller(state, actor, is_drill_caller, command)
        }
    }
}

/// Whether operators can ever authorise a script to send this command.
fn is_grantable(command: &AnyCommand) -> bool {
    match command {
        AnyCommand::Session(command) => match command {
            session::Command::Open { .. }
            | session::Command::Close { .. }
            | session::Command::OpenShadow { .. }
            | session::Command::CancelShadow { .. }
            | session::Command::AnnouncePrimaryOff { .. }
            | session::Command::DeferResume { .. } => true,
            // Only a person may resolve must-repeat items or accept a gap in the audit trail.
            session::Command::RollOver {
                replies,
                gap_accepted,
                ..
            } => replies.is_empty() && gap_accepted.is_none(),
            session::Command::Approve { .. }
            | session::Command::ConfirmOpen { .. }
            | session::Command::BranchStart { .. }
            | session::Command::BeginUnplanned { .. }
            | session::Command::Adopt { .. }
            | session::Command::ReleaseWindow { .. }
            | session::Command::Start { .. }
            | session::Command::Abandon { .. }
            | session::Command::Miss { .. }
            | session::Command::Skip { .. }
            | session::Command::AbandonLost { .. }
            | session::Command::EndLease { .. }
            | session::Command::Resume { .. }
            | session::Command::AnswerHolds { .. } => false,
        },
        AnyCommand::Script(command) => command.is_run(),
        AnyCommand::Cluster(
            cluster::Command::BackUp { .. }
            | cluster::Command::BackupVerified { .. }
            | cluster::Command::Retention(retention::Command::Prune(_)),
        ) => true,
        AnyCommand::Centre(command) => match command {
            centre::Command::SwitchStart { .. } => true,
            centre::Command::SwitchDone { .. }
            | centre::Command::SwitchGivenUp { .. }
            | centre::Command::ChangeNodes { .. }
            | centre::Command::NodesSettled { .. } => false,
        },
        AnyCommand::Cluster(_)
        | AnyCommand::SetCalendar(_)
        | AnyCommand::SetPolicy { .. }
        | AnyCommand::Account(_)
        | AnyCommand::Participant(_)
        | AnyCommand::ChangeRequest(_)
        | AnyCommand::Migration(_)
        | AnyCommand::SetRevocationList(_)
        | AnyCommand::Login(_)
        | AnyCommand::Token(_)
        | AnyCommand::Initiation(_)
        | AnyCommand::Change(_)
        | AnyCommand::Notice(_)
        | AnyCommand::Keys(_)
        | AnyCommand::Protection(_)
        | AnyCommand::Witness(_)
        | AnyCommand::Removal(_)
        | AnyCommand::Promote(_)
        | AnyCommand::Registration(_)
        | AnyCommand::Sso(_)
        | AnyCommand::WithdrawApproval(_)
        | AnyCommand::RecordOutage(_)
        | AnyCommand::Partial(_)
        | AnyCommand::Signed(_) => false,
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::Register {
            registering,
            reason,
        } => register(state, context, registering, reason),
        Command::Retire { holder, reason } => retire(state, context, holder, reason),
        Command::Delete { holder, reason } => deletion::delete(state, context, holder, reason),
    }
}

pub(crate) fn validate_reason(reason: &str) -> Result<(), Rejection> {
    if (1..=REASON_BYTES_MAX).contains(&reason.len()) {
        return Ok(());
    }
    let problem = format!("a reason has 1 to {REASON_BYTES_MAX} bytes");
    Err(Rejection::BadValues(vec![problem]))
}

fn register(
    state: &mut State,
    context: &Context<'_>,
    registering: &RegistrationTerms,
    reason: &str,
) -> Effect {
    let holder = &registering.holder;
    let mut detail = format!("{holder}, key {}: {reason}", registering.key);
    if registering.limited {
        detail.push_str("; limited to its grants");
    }
    if let Some(names) = registering.lifted() {
        detail.push_str(&format!("; lifts {names}"));
    }
    let event = Event::new(Kind::RegistrationApproved)
        .detail(detail.clone())
        .reason(reason);
    let validated = may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| validate_registration(state, registering));
    if let Err(rejection) = validated {
        return Effect::rejected(rejection, event);
    }
    let about = pending::key(holder);
    let target = approval::Target::Named(about, Act::Register(registering.clone()));
    let counted = match target.record(state, context) {
        Ok(counted) => counted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let approved = Answer::Approved {
        have: counted.have,
        need: counted.need,
    };
    let mut effect = Effect::done(approved, event);
    if counted.have >= counted.need {
        let registration = Registration {
            holder: holder.clone(),
            key: registering.key,
            portals: registering.portals.clone(),
            drill: registering.drill,
            limited: registering.limited,
            since: context.now,
            approvals: counted.by,
            retired: None,
            deleted: None,
        };
        let outages = outage::ended_by(state, &registration);
        state.registrations.set(registration);
        let done = Event::new(Kind::CallerRegistered)
            .facts(Facts::Registration {
                holder: holder.to_string(),
                key: Some(registering.key),
            })
            .detail(detail)
            .reason(reason)
            .approved(counted.act);
        effect.events.push(done);
        effect.events.extend(outages);
    }
    effect
}

fn validate_registration(state: &State, registering: &RegistrationTerms) -> Result<(), Rejection> {
    let problems = registering.problems();
    if !problems.is_empty() {
        return Err(Rejection::BadValues(problems));
    }
    let holder = &registering.holder;
    // Reject a key that another id has, even a retired one. Otherwise one person could hold two
    // operator ids and give both approvals of an operation.
    let mut others = state.registrations.iter();
    let taken = others.find(|other| other.key == registering.key && other.holder != *holder);
    if let Some(other) = taken {
        return Err(Rejection::KeyPinned {
            holder: other.holder.to_string(),
        });
    }
    match state.registrations.get(holder) {
        Some(known) if known.deleted.is_some() => Err(Rejection::CallerIdUsed),
        // A retired operator can be registered again only with the same key, because nobody could
        // verify later that a new key belongs to the same person. Servers and scripts may change
        // their keys.
        Some(known)
            if matches!(holder, CallerId::Operator(_))
                && known.retired.is_some()
                && known.key != registering.key =>
        {
            Err(Rejection::RetiredWithAnotherKey)
        }
        Some(known)
            if known.retired.is_none()
                && known.key == registering.key
                && known.drill == registering.drill
                && known.limited == registering.limited
                && known.portals == registering.portals =>
        {
            Err(Rejection::AlreadySo)
        }
        Some(_) => Ok(()),
        None if state.registrations.len() >= REGISTRATIONS_MAX => Err(Rejection::TooMany),
        None => Ok(()),
    }
}

/// Removes a caller's access. A paused main line and a branch accept this command too.
fn retire(state: &mut State, context: &Context<'_>, holder: &CallerId, reason: &str) -> Effect {
    let event = Event::new(Kind::CallerRetired)
        .facts(Facts::CallerRetirement {
            holder: holder.to_string(),
        })
        .detail(format!("{holder}: {reason}"))
        .reason(reason);
    let by = match may_retire(state, context, holder, reason) {
        Ok(by) => by,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let retired = Retired {
        at: context.now,
        by: by.clone(),
        reason: reason.to_owned(),
    };
    set_retired(state, holder, retired);
    let count = match holder {
        CallerId::FrontEnd(front_end) => state.short_lived.tokens.end_for_front_end(front_end),
        CallerId::Operator(_) | CallerId::BackEnd(_) | CallerId::Script(_) => 0,
    };
    let effect = Effect::done(Answer::TokensEnded { count }, event);
    review::add_for_review(state, context, &By::Operator(by), effect)
}

fn may_retire(
    state: &State,
    context: &Context<'_>,
    holder: &CallerId,
    reason: &str,
) -> Result<OperatorId, Rejection> {
    let operator = session::operator(context)?;
    check_line_retires(state)?;
    validate_reason(reason)?;
    let known = state.registrations.get(holder);
    match known {
        None => return Err(Rejection::NoSuchCaller),
        Some(known) if known.retired.is_some() => return Err(Rejection::AlreadySo),
        Some(_) => {}
    }
    if matches!(holder, CallerId::Operator(_)) && !hold::blocks_caller(state, holder) {
        let need = state.policy.approvals.max(OPERATORS_MIN);
        let left = u32::try_from(state.operators().count()).unwrap_or(u32::MAX);
        if left <= need {
            return Err(Rejection::LastOperators { need });
        }
    }
    Ok(operator.clone())
}
