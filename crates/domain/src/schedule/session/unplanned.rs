//! Opens a session at the secondary while the primary is unreachable (R41).
//!
//! The branch forks at the last entry of the secondary's most advanced node, committed or not. It
//! starts with the operator's order, which the main line adopts when it returns. The nodes agree on
//! the order with Paxos, outside this crate.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::agreed::{approved_at, operator_or_node};
use super::plan::{TransitionResult, evict_finished_plans, plan_answer, planned, primary};
use super::rollover::{DROPPED, end_without_evidence};
use super::{Act, Boundary, Phase, Plan, REASON_BYTES_MAX};
use crate::access::approval;
use crate::access::script::{self, ScriptOperation};
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::Rejection;
use crate::audit;
use crate::line::{self, LineId, LogId};
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, ParticipantId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::state::State;

/// Maximum possibly uncommitted changes that an order lists individually.
pub const UNCOMMITTED_LISTED_MAX: usize = 200;

/// An order to open a session at the secondary without the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The session's calendar entry at the boundary.
    pub session: calendar::Session,
    /// The last main-line entry that the branch includes.
    pub boundary: LogId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The full digest of the state at the boundary, from which the branch starts.
    pub genesis: Digest,
    /// The main line's clock at the boundary. Later changes are not in the branch.
    pub clock: UnixMs,
    /// The last entry that the secondary knows to be committed.
    pub committed: LogId,
    /// The included changes after `committed`, oldest first. At most `UNCOMMITTED_LISTED_MAX`.
    pub used: Vec<UncommittedChange>,
    /// The total number of included changes after `committed`.
    pub used_count: u64,
    /// The time at which replication had degraded, if it had. Writes acknowledged after that may be
    /// missing from the branch.
    pub degraded_since: Option<UnixMs>,
    /// The operators who approved the opening, and their signed statements.
    pub approved_by: approval::ApprovalMap,
    /// The operator or authorised script that gave the order.
    pub by: Actor,
    /// The stated reason.
    pub reason: String,
    /// The time of the order.
    pub at: UnixMs,
}

/// A change that the branch includes but that may not be committed. Contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncommittedChange {
    /// The log entry.
    pub at: LogId,
    /// The kind of change.
    pub kind: audit::Kind,
    /// The affected account.
    pub account: Option<AccountId>,
    /// The affected participant.
    pub participant: Option<ParticipantId>,
    /// The time of the change, by the line's clock.
    pub time: UnixMs,
    /// The person or operator who made the change.
    pub by: String,
}

impl From<&audit::Row> for UncommittedChange {
    fn from(row: &audit::Row) -> Self {
        Self {
            at: row.log,
            kind: row.kind,
            account: row.account.clone(),
            participant: row.participant.clone(),
            time: row.at,
            by: row.by.clone(),
        }
    }
}

impl Order {
    /// Returns the plan that the secondary's nodes follow until the main line adopts the order.
    #[must_use]
    pub fn plan(&self) -> Plan {
        Plan {
            session: self.session.clone(),
            phase: Phase::Opening,
            opened_at: self.at,
            started_at: None,
            closed_at: None,
            approved_by: self.approved_by.clone(),
            boundary: Some(Boundary {
                at: self.boundary,
                epoch: self.epoch,
                digest: Some(self.genesis),
            }),
            sealed: None,
            unplanned: Some(Box::new(Unplanned {
                order: self.clone(),
                found: None,
            })),
        }
    }
}

impl fmt::Display for Order {
    /// Writes the order's audit detail.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            session,
            boundary,
            committed,
            used_count,
            by,
            reason,
            ..
        } = self;
        write!(
            f,
            "{} without the primary, from entry {boundary}; known to be committed up to \
             {committed}, {used_count} changes used beyond; ordered by {by}: {reason}",
            session.id
        )
    }
}

/// Whether the entries that a branch started from turned out to be on the main line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BoundaryOutcome {
    /// All are on the main line, and the state at the boundary matches.
    OnMainLine,
    /// The boundary is not on the main line.
    NotOnMainLine {
        /// The index of the first entry that is not on the main line.
        from: u64,
    },
}

/// The record of a session that was opened without the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unplanned {
    /// The order.
    pub order: Order,
    /// The outcome when the main line adopted the plan. `None` before that, and on the branch.
    pub found: Option<BoundaryOutcome>,
}

impl Unplanned {
    /// Whether the boundary was found not to be on the main line.
    #[must_use]
    pub fn is_off_main_line(&self) -> bool {
        match self.found {
            Some(BoundaryOutcome::NotOnMainLine { .. }) => true,
            Some(BoundaryOutcome::OnMainLine) | None => false,
        }
    }

    /// Returns the order's listed changes that are not on the main line.
    pub fn lost(&self) -> impl Iterator<Item = &UncommittedChange> {
        let from = match self.found {
            Some(BoundaryOutcome::NotOnMainLine { from }) => Some(from),
            Some(BoundaryOutcome::OnMainLine) | None => None,
        };
        let used = self.order.used.iter();
        used.filter(move |used| from.is_some_and(|from| from <= used.at.index))
    }
}

impl Plan {
    /// Whether the session was opened without the primary and is unfinished. Such a plan must reach
    /// rollover even if it has not paused the main line.
    #[must_use]
    pub fn is_unplanned_and_unfinished(&self) -> bool {
        self.unplanned.is_some()
            && match self.phase {
                Phase::Opening | Phase::Open | Phase::Closed => true,
                Phase::RolledOver | Phase::Abandoned => false,
            }
    }

    /// Whether an order may replace this plan: the primary began to open the session, but has no
    /// confirmation that a majority of the secondary has the genesis.
    #[must_use]
    pub fn is_replaceable_by_order(&self) -> bool {
        self.unplanned.is_none()
            && self
                .boundary
                .is_some_and(|boundary| boundary.digest.is_none())
    }
}

/// Checks that the session can be opened without the primary, and returns it with its approvals.
/// These count if they were valid at the main line's last known time, since no new ones can be
/// given.
///
/// # Errors
/// The reason why the session cannot be opened.
pub fn may_open_unplanned(
    state: &State,
    now: UnixMs,
    by: &Actor,
    id: &SessionId,
) -> Result<(calendar::Session, approval::ApprovalMap), Rejection> {
    may_open_from(state, state.header.clock, now, by, id)
}

/// Like `may_open_unplanned`, with `clock` as the main line's clock at the boundary.
fn may_open_from(
    state: &State,
    clock: UnixMs,
    now: UnixMs,
    by: &Actor,
    id: &SessionId,
) -> Result<(calendar::Session, approval::ApprovalMap), Rejection> {
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    let (session, approved_by) = match state.plan(id) {
        // The primary began this opening, but the secondary never learnt that it was committed.
        Some(plan) if plan.phase == Phase::Opening && plan.is_replaceable_by_order() => {
            (plan.session.clone(), Some(plan.approved_by.clone()))
        }
        Some(plan) => {
            return Err(match plan.phase {
                Phase::Opening | Phase::Open => Rejection::AlreadySo,
                Phase::Closed | Phase::RolledOver | Phase::Abandoned => {
                    Rejection::WrongPhase { phase: plan.phase }
                }
            });
        }
        None => (planned(state, id)?, None),
    };
    if session.centre == *primary(state)? {
        return Err(Rejection::NotAtSecondary);
    }
    if session.closes <= now {
        return Err(Rejection::OutsideSession {
            opens: session.opens,
            closes: session.closes,
        });
    }
    if let Some(pending) = state.active_branch().filter(|active| *active != id) {
        return Err(Rejection::RolloverPending {
            session: pending.clone(),
        });
    }
    if let Some(switch) = state.centres().and_then(|centres| centres.switch.as_ref()) {
        return Err(Rejection::CentreSwitching {
            to: switch.to.clone(),
        });
    }
    // A session past its closing time is over, even if its `Close` entry never arrived.
    let earlier = [
        state
            .header
            .current
            .as_ref()
            .and_then(|current| state.plan(current).map(|plan| plan.session.clone())),
        state
            .calendar
            .previous_session(session.opens, primary(state)?)
            .filter(|earlier| !has_closed_plan(state, &earlier.id)),
    ];
    if let Some(earlier) = earlier
        .into_iter()
        .flatten()
        .find(|earlier| now < earlier.closes)
    {
        return Err(Rejection::EarlierSessionOpen {
            session: earlier.id,
        });
    }
    let approvals = match (by, approved_by) {
        // The operators who signed the grant approved this exact plan.
        (Actor::Script(script), known) => {
            let grant =
                script::granted(state, now, script, Some(id), ScriptOperation::OpenUnplanned)?;
            known.unwrap_or_else(|| grant.approvals.clone())
        }
        (Actor::Operator(_), Some(by)) => by,
        (Actor::Operator(_), None) => approved_at(state, clock, &Act::Open(id.clone()), &session)?,
        (Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_), _) => {
            return Err(Rejection::NotAllowed);
        }
    };
    Ok((session, approvals))
}

fn has_closed_plan(state: &State, id: &SessionId) -> bool {
    state.plan(id).is_some_and(|plan| match plan.phase {
        Phase::Closed | Phase::RolledOver | Phase::Abandoned => true,
        Phase::Opening | Phase::Open => false,
    })
}

/// Applies the branch's first entry. The genesis does not contain the opening, so this adds the
/// plan and ends tokens and short-lived codes, as an opening on the main line does.
pub(super) fn begin(
    state: &mut State,
    line: &LineId,
    context: &Context<'_>,
    order: &Order,
) -> TransitionResult {
    operator_or_node(context)?;
    let id = &order.session.id;
    if state.header.line != LineId::Main {
        return Err(Rejection::AlreadySo);
    }
    // I1: the line's id must match both the session and the actual genesis digest.
    let own = LineId::Branch {
        session: id.clone(),
        genesis: order.genesis,
    };
    if *line != own || context.genesis != Some(order.genesis) || order.epoch != state.header.epoch {
        return Err(Rejection::EvidenceDiffers);
    }
    check_reason_length(&order.reason)?;
    let (session, _) = may_open_from(state, order.clock, order.at, &order.by, id)?;
    if session != order.session {
        return Err(Rejection::PlanDiffers);
    }
    line::start_branch(state, id.clone(), order.genesis);
    if let Some(current) = state.header.current.take() {
        state.plans.change(&current, |plan| {
            plan.phase = Phase::Closed;
            plan.closed_at = Some(context.now);
        });
    }
    state.approvals.remove(&Act::Open(id.clone()));
    evict_finished_plans(state);
    state.plans.set(order.plan());
    state.header.line_since = context.now;
    line::end_short_lived(state, context.now);
    plan_answer(id, Phase::Opening)
}

/// Records the plan on the main line, without any of the branch's state. A script's use of its
/// grant is counted here, because the main line was unreachable at the time.
pub(super) fn adopt(
    state: &mut State,
    context: &Context<'_>,
    order: &Order,
    found: BoundaryOutcome,
) -> TransitionResult {
    let moved = take_over(state, context, order, found)?;
    let session = Some(&order.session.id);
    script::use_run(
        state,
        &order.by,
        order.at,
        session,
        ScriptOperation::OpenUnplanned,
    );
    Ok(moved)
}

fn take_over(
    state: &mut State,
    context: &Context<'_>,
    order: &Order,
    found: BoundaryOutcome,
) -> TransitionResult {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    check_reason_length(&order.reason)?;
    let id = order.session.id.clone();
    if order.epoch > state.header.epoch {
        return Err(Rejection::EvidenceDiffers);
    }
    let known = state.plan(&id).cloned();
    let dropped = why_dropped(state, order);
    let mut plan = order.plan();
    plan.unplanned = Some(Box::new(Unplanned {
        order: order.clone(),
        found: Some(found),
    }));
    match known {
        None => {}
        Some(known) if known.unplanned.is_some() => return Err(Rejection::AlreadySo),
        Some(known) if known.is_replaceable_by_order() && known.phase == Phase::Abandoned => {
            // Stay abandoned, but record the order so that evidence can still be attached.
            state.plans.set(Plan {
                phase: known.phase,
                started_at: known.started_at,
                closed_at: known.closed_at,
                sealed: known.sealed,
                ..plan
            });
            return plan_answer(&id, Phase::Abandoned);
        }
        Some(known) if known.is_replaceable_by_order() => {}
        // The new primary started the session by the timetable before it learnt of the order.
        Some(known) if known.boundary.is_none() => {
            plan.started_at = known.started_at;
            plan.closed_at = known.closed_at;
        }
        Some(known) => return Err(Rejection::WrongPhase { phase: known.phase }),
    }
    state.approvals.remove(&Act::Open(id.clone()));
    evict_finished_plans(state);
    if let Some(why) = dropped {
        end_without_evidence(state, context, plan, why);
        return plan_answer(&id, Phase::Abandoned);
    }
    // If the main line is serving its own session, that session continues and is not paused.
    let main_line_is_idle = state.header.current.is_none() && state.header.fence.is_none();
    if main_line_is_idle {
        state.header.fence = Some(id.clone());
        state.header.line_since = context.now;
        line::end_short_lived(state, context.now);
    }
    plan.phase = Phase::Open;
    state.plans.set(plan);
    plan_answer(&id, Phase::Open)
}

/// Returns the reason to drop the order's branch, if the primary role moved, or began to move,
/// before the main line learnt of the order.
fn why_dropped(state: &State, order: &Order) -> Option<&'static str> {
    if order.epoch < state.header.epoch {
        return Some(DROPPED);
    }
    let centres = state.centres()?;
    // The primary role may have moved there and back since.
    let was_held_on_main = state
        .plan(&order.session.id)
        .is_some_and(|plan| plan.boundary.is_none());
    let moves = centres.switch.is_some() || centres.primary.name == order.session.centre;
    (moves || was_held_on_main).then_some("dropped by a switchover")
}

fn check_reason_length(reason: &str) -> Result<(), Rejection> {
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        let problem = format!("a reason of 1 to {REASON_BYTES_MAX} bytes is needed");
        return Err(Rejection::BadValues(vec![problem]));
    }
    Ok(())
}
