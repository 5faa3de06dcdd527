//! The witness, as the main line records it: its identity, its mode and its last signed record.
//!
//! The `witness-rules` crate has the protocol's rules. `change` has the operators' commands, and `ledger`
//! the leader's.

mod change;
mod ledger;
pub mod reinstatement;
mod roster;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
pub use witness_rules::{
    BRANCH_LEASE_MS, BRANCH_SILENCE_MS, BRANCH_WAIT_MS, Error as RecordError, Grant,
    LEADER_SILENCE_MS, Opening, Operation, Position, Refusal, Replication, release_request,
};

pub use self::change::{Change, check_change};
pub use self::ledger::RecordUse;
pub use self::roster::{KeyReader, NodeCertificate, Roster};
use crate::access::approval::{self, Act, ApprovalMap};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::outcome::Rejection;
use crate::apply::{Context, Effect};
use crate::audit::Kind;
use crate::line::LogId;
use crate::primitives::digest::Digest;
use crate::primitives::id::CentreName;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::schedule::session::unattended::is_announced;
use crate::state::State;
use crate::topology::centre::{PendingSwitchover, nodes};

/// The state machine of the witness itself.
pub type Arbiter = witness_rules::Witness<CentreName>;
/// A log entry that uses a record.
pub type Entry = witness_rules::Entry<CentreName>;
/// The main line's memory of the witness's record.
pub type Ledger = witness_rules::Ledger<CentreName>;
/// The witness's decision.
pub type Record = witness_rules::Record<CentreName>;
/// A request to the witness.
pub type Request = witness_rules::Request<CentreName>;
/// The leader's next action.
pub type Step = witness_rules::Step<CentreName>;
/// A period in which one centre is the primary.
pub type Tenure = witness_rules::Tenure<CentreName>;
/// A node's promises about a claim.
pub type Voter = witness_rules::Voter<CentreName>;

/// A witness's identity: its Ed25519 public key, written in hexadecimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessKey(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl fmt::Display for WitnessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Digest(self.0).fmt(f)
    }
}

impl std::str::FromStr for WitnessKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digest = text.trim().parse::<Digest>();
        let digest = digest.map_err(|_| "a witness's key is 64 hexadecimal digits")?;
        Ok(Self(digest.0))
    }
}

/// Who promotes the secondary. The modes are in order of strength.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WitnessMode {
    /// Two operators.
    Manual,
    /// Two operators. The secondary records when it would have promoted itself.
    Observe,
    /// The secondary, under a standing order.
    Automatic,
}

impl WitnessMode {
    /// Returns the name that operators type and sign.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Observe => "observe",
            Self::Automatic => "automatic",
        }
    }
}

/// A witness and its mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The witness's identity.
    pub key: WitnessKey,
    /// Its host and port.
    pub address: String,
    /// Who promotes.
    pub mode: WitnessMode,
    /// Whether the standing order also lets nodes skip or end a drill, take over in a drill or a
    /// switchover, and reinstate an old primary. Orders of release 0.3.0 do not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unattended: bool,
    /// Whether it also lets the primary skip a drill that nobody has approved, and end the lease of a
    /// silent branch. Orders of release 0.4.0 do not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protects_drills: bool,
}

impl Settings {
    /// Returns these settings with every power that their mode allows.
    #[must_use]
    pub fn with_all_powers(self) -> Self {
        let is_automatic = self.mode == WitnessMode::Automatic;
        Self {
            unattended: is_automatic,
            protects_drills: is_automatic,
            ..self
        }
    }

    /// Returns the operation that operators sign. In automatic mode, it is the standing order.
    #[must_use]
    pub fn act(&self) -> Act {
        Act::Witness(Change::Set(self.clone()))
    }
}

/// A witness's settings, with the approvals that make them a standing order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appointment {
    /// The settings.
    pub settings: Settings,
    /// The approvals of `Settings::act`. Only automatic mode keeps them.
    pub by: ApprovalMap,
}

/// A record with the witness's signature, which also covers the cluster's id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRecord {
    /// The signer.
    pub witness: WitnessKey,
    /// The record.
    pub record: Record,
    /// The Ed25519 signature.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

/// The part of a promotion order that shows that the old primary had not degraded, and cannot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The witness's grant to promote.
    pub grant: SignedRecord,
    /// Set for an automatic promotion. The order's approvals are then of these settings.
    pub standing_order: Option<Settings>,
    /// The last time at which the coordinating node heard from the primary's leader, or ran a
    /// serving branch. Recorded from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_until: Option<UnixMs>,
}

impl Claim {
    /// Whether the grant lets `centre` start the main line of `epoch`. Verifies no signature.
    #[must_use]
    pub fn allows(&self, centre: &CentreName, epoch: u64) -> bool {
        let record = &self.grant.record;
        let is_next = |old: &Tenure| old.epoch.saturating_add(1) == epoch && old.primary != *centre;
        record.grant == Some(Grant::Promote)
            && record.tenure.as_ref().is_some_and(is_next)
            && self.standing_order.as_ref().is_none_or(|order| {
                order.mode == WitnessMode::Automatic && order.key == self.grant.witness
            })
    }
}

/// The main line's state about its witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnessing {
    /// The witness, and any standing order.
    pub appointment: Appointment,
    /// The rules for using its records.
    pub ledger: Ledger,
    /// The ledger's record, as the witness signed it.
    pub last: Option<SignedRecord>,
    /// The log index of the entry that last gave a grant up.
    pub settled_at: u64,
    /// Whether operators have degraded replication without a grant, and the witness has not given
    /// one since.
    pub is_overridden: bool,
    /// In observe mode, when the secondary would last have promoted itself.
    pub would_have_promoted: Option<UnixMs>,
    /// The log index of an unattended order that the secondary is not known to have, or 0.
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub order_pending_at: u64,
    /// Since when the secondary is known to have that order; `None` if it has had it from the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_known_since: Option<UnixMs>,
}

impl Witnessing {
    pub(crate) fn new(appointment: Appointment) -> Self {
        Self {
            appointment,
            ledger: Ledger::default(),
            last: None,
            settled_at: 0,
            is_overridden: false,
            would_have_promoted: None,
            order_pending_at: 0,
            order_known_since: None,
        }
    }

    /// Returns the witness's settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.appointment.settings
    }
}

/// A reason why the secondary does not promote itself, whatever the witness would grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Blocker {
    /// After a promotion, the old primary has no nodes.
    #[error("the old primary has not been reinstated")]
    NotReinstated,
    /// See `Witnessing::is_overridden`.
    #[error("operators have overridden the witness, and it or the secondary does not know yet")]
    Overridden,
    /// The secondary may lack acknowledged writes.
    #[error("replication is degraded")]
    Degraded,
    /// Both centres vote.
    #[error("a switchover is in progress")]
    Switchover,
    /// The primary may be switched off on purpose.
    #[error(
        "a session at the secondary is next, due or not yet rolled over, and the primary may be off for it"
    )]
    Drill,
}

/// Returns the obstacle to an automatic promotion that the state shows, apart from the timetable.
#[must_use]
pub fn blocker(state: &State) -> Option<Blocker> {
    if state.secondary_nodes().next().is_none() {
        Some(Blocker::NotReinstated)
    } else if state.witness().is_some_and(|witness| witness.is_overridden) {
        Some(Blocker::Overridden)
    } else if state.header.protection.degraded_since.is_some() {
        Some(Blocker::Degraded)
    } else if is_unattended(state) {
        None
    } else if state.centres().is_some_and(|all| all.switch.is_some()) {
        Some(Blocker::Switchover)
    } else {
        state.active_branch().map(|_| Blocker::Drill)
    }
}

/// Like `blocker`, with the timetable. A drill may switch the primary off once the last session
/// before it has closed. Under an unattended order, only an announced drill may.
#[must_use]
pub fn blocker_at(state: &State, now: UnixMs) -> Option<Blocker> {
    blocker(state).or_else(|| {
        let primary = &state.primary()?.name;
        let due = calendar::due_session(state, now);
        let next = due.or_else(|| state.calendar().next_session(now, primary));
        let next = next.filter(|one| one.centre != *primary && state.plan(&one.id).is_none());
        let next = next.filter(|one| !is_unattended(state) || is_announced(state, one));
        let running = state.active_branch().and_then(|id| state.plan(id));
        let running = running.filter(|plan| {
            now < plan.session.closes.plus(state.policy.clock_skew_ms)
                && (plan.unplanned.is_some() || is_announced(state, &plan.session))
        });
        (next.is_some() || running.is_some()).then_some(Blocker::Drill)
    })
}

/// Returns the standing order, if the mode is automatic and enough of its signers are still
/// registered with the same keys. It does not expire.
#[must_use]
pub fn standing_order(state: &State) -> Option<Appointment> {
    let mut order = state.witness()?.appointment.clone();
    let act = order.settings.act();
    order.by.retain(|operator, one| {
        approval::check_matches(state, operator, one, &act, one.statement.epoch).is_ok()
    });
    let is_valid = order.settings.mode == WitnessMode::Automatic
        && approval::require_enough(state, &order.by).is_ok();
    is_valid.then_some(order)
}

/// Whether the witness's settings have `Settings::unattended`.
#[must_use]
pub fn is_unattended(state: &State) -> bool {
    state
        .witness()
        .is_some_and(|witness| witness.settings().unattended)
}

/// Returns the standing order, if it is an unattended one that the secondary has.
#[must_use]
pub fn unattended_order(state: &State) -> Option<Appointment> {
    (is_unattended(state) && state.witness()?.order_pending_at == 0)
        .then(|| standing_order(state))?
}

/// Whether that order has `Settings::protects_drills`.
#[must_use]
pub fn protects_drills(state: &State) -> bool {
    unattended_order(state).is_some_and(|order| order.settings.protects_drills)
}

/// Returns the main line's tenure, or `None` before bootstrap.
#[must_use]
pub fn tenure(state: &State) -> Option<Tenure> {
    Some(Tenure {
        epoch: state.header.epoch,
        generation: state.header.tenure_generation,
        primary: state.primary()?.name.clone(),
    })
}

/// Returns the switchover in progress, if its source may take over again when the target is lost.
/// Responses then wait for both centres.
#[must_use]
pub fn reversible_switchover(state: &State) -> Option<&PendingSwitchover> {
    state
        .centres()?
        .switch
        .as_ref()
        .filter(|_| is_unattended(state))
}

/// Returns the tenure that a promotion of `centre` would end. For the source of a switchover, that
/// is the target's, which may already have begun.
#[must_use]
pub fn tenure_to_claim(state: &State, centre: &CentreName) -> Option<Tenure> {
    let mut tenure = tenure(state)?;
    if let Some(switch) = reversible_switchover(state).filter(|switch| switch.to != *centre) {
        tenure.generation = tenure.generation.saturating_add(1);
        tenure.primary = switch.to.clone();
    }
    Some(tenure)
}

/// Returns an entry of the main line of `epoch`, as the witness compares it.
#[must_use]
pub fn position(epoch: u64, at: LogId) -> Position {
    Position {
        epoch,
        leader: (at.term, at.node),
        index: at.index,
    }
}

/// Ends the tenure, and with it the witness's grants. Call this only where the secondary cannot be
/// using a claim.
pub(crate) fn end_tenure(state: &mut State) {
    if state.header.witness.is_some() {
        state.header.tenure_generation = state.header.tenure_generation.saturating_add(1);
    }
}

/// Updates the witness's state for the first entry of a new epoch, whose log restarts at 0.
pub(crate) fn begin_epoch(state: &mut State) {
    state.header.reinstatement_paused = None;
    if let Some(witness) = state.header.witness.as_mut().map(Arc::make_mut) {
        witness.settled_at = 0;
        witness.order_pending_at = witness.order_pending_at.min(1);
        witness.is_overridden = false;
    }
}

/// A command about the witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Records an operator's approval of a change. Two must approve.
    Change {
        /// The change.
        change: Change,
        /// The operator's reason.
        reason: String,
        /// Whether the node has just stopped the secondary with the fence hook.
        is_fenced: bool,
    },
    /// The leader acts on a record of the witness.
    Record(RecordUse, SignedRecord),
    /// In observe mode, a node of the secondary reports that it would have promoted its centre.
    WouldHavePromoted {
        /// The time at which the witness would have granted the claim.
        at: UnixMs,
    },
    /// The leader reports that the secondary has the log up to this index, and so the standing order.
    OrderKnown(u64),
    /// The leader reinstates the old primary under the standing order.
    Reinstate(Box<nodes::Change>),
    /// An operator leaves this epoch's reinstatement to two operators, for this reason.
    PauseReinstatement(String),
    /// A node has found acknowledged writes at the old primary that this epoch's promotion lost.
    LossFound,
}

impl Command {
    /// Whether the response waits for the secondary. An override exists to end that wait, and no
    /// caller sees the response to a record.
    #[must_use]
    pub fn waits_for_secondary(&self) -> bool {
        match self {
            Self::Change { change, .. } => change.fencing().is_none(),
            Self::Record(..) | Self::OrderKnown(_) | Self::Reinstate(_) | Self::LossFound => false,
            Self::WouldHavePromoted { .. } | Self::PauseReinstatement(_) => true,
        }
    }

    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Change { .. } => declare("ChangeWitness", Kind::ActApproved, Nothing).plain(),
            Self::OrderKnown(_) => {
                declare("ConfirmOrder", Kind::ProtectionConfirmed, Nothing).plain()
            }
            Self::LossFound => declare("RecordLoss", Kind::LossFound, Nothing).plain(),
            Self::Reinstate(_) => declare("Reinstate", Kind::NodesChanged, Nothing).plain(),
            Self::PauseReinstatement(_) => {
                declare("PauseReinstatement", Kind::ReinstatementPaused, Nothing).plain()
            }
            Self::Record(usage, _) => {
                let kind = match usage {
                    RecordUse::Degrade => Kind::ProtectionDegraded,
                    RecordUse::Note | RecordUse::Settle => Kind::WitnessRecorded,
                };
                declare("UseWitnessRecord", kind, Nothing).plain()
            }
            Self::WouldHavePromoted { .. } => {
                declare("WouldHavePromoted", Kind::PromotionObserved, Nothing).plain()
            }
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let applied = match command {
        Command::Change {
            change,
            reason,
            is_fenced,
        } => change::approve(state, context, change, reason, *is_fenced),
        Command::Record(usage, signed) => ledger::record(state, context, *usage, signed),
        Command::WouldHavePromoted { at } => ledger::observe(state, context, *at),
        Command::OrderKnown(index) => ledger::confirm_order(state, context, *index),
        Command::LossFound => reinstatement::record_loss(state, context),
        Command::Reinstate(change) => reinstatement::reinstate(state, context, change),
        Command::PauseReinstatement(reason) => reinstatement::pause(state, context, reason),
    };
    applied.unwrap_or_else(|rejection| {
        Effect::rejected(
            rejection,
            crate::audit::Event::new(command.descriptor().kind),
        )
    })
}

fn invalid(problem: impl ToString) -> Rejection {
    Rejection::BadValues(vec![problem.to_string()])
}
