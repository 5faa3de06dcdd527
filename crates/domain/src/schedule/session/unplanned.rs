//! Opens a session at the secondary while the primary is unreachable (R41).
//!
//! The branch forks at the last log entry of the secondary's most up-to-date node, committed or
//! not. The branch's first entry is the operator's order to open the session. When the primary
//! returns, the main line records that order too. The secondary's nodes agree on the order with
//! Paxos, outside this crate.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::agreed::{approved_at, operator_or_node};
use super::plan::{TransitionResult, evict_finished_plans, plan_answer, planned, primary};
use super::rollover::{DROPPED, end_without_evidence};
use super::{Act, Boundary, Phase, Plan, REASON_BYTES_MAX, withdrawn};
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
use crate::removal::mirror;
use crate::schedule::calendar;
use crate::state::State;

/// Maximum changes in `Order::used`, the list of changes that may not have been committed.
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
    /// The digest of the whole state at the boundary, from which the branch starts.
    pub genesis: Digest,
    /// The main line's clock at the boundary. Later changes are not in the branch.
    pub clock: UnixMs,
    /// The last entry that the secondary knows to be committed.
    pub committed: LogId,
    /// The changes that the branch includes but that come after `committed`, oldest first. At most
    /// `UNCOMMITTED_LISTED_MAX` are listed.
    pub used: Vec<UncommittedChange>,
    /// The number of changes that the branch includes after `committed`, whether listed or not.
    pub used_count: u64,
    /// When replication degraded, or `None` if it was not degraded. Writes acknowledged after that
    /// time may be missing from the branch.
    pub degraded_since: Option<UnixMs>,
    /// The operators who approved the opening, and their signed statements.
    pub approved_by: approval::ApprovalMap,
    /// The operator or authorised script that gave the order.
    pub by: Actor,
    /// The stated reason.
    pub reason: String,
    /// The time of the order.
    pub at: UnixMs,
    /// The session's revision at the boundary (see `withdrawn`).
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub revision: u64,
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
    /// Returns the session record that the secondary's nodes use until the main line has recorded
    /// this order.
    #[must_use]
    pub fn plan(&self) -> Plan {
        Plan {
            approved_by: self.approved_by.clone(),
            boundary: Some(Boundary {
                at: self.boundary,
                epoch: self.epoch,
                digest: Some(self.genesis),
            }),
            unplanned: Some(Box::new(Unplanned {
                order: self.clone(),
                found: None,
            })),
            ..Plan::opening(self.session.clone(), self.at)
        }
    }
}

impl fmt::Display for Order {
    /// Formats the order as the detail text of an audit record.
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
    /// The main line has all those entries, and its state at the boundary matches the genesis.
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
    /// The order with which an operator or script opened the session.
    pub order: Order,
    /// Whether the branch's boundary turned out to be on the main line. `None` until the main line
    /// records the session, and always `None` on the branch.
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

    /// Returns the changes that the branch started with but that the main line never committed, as
    /// far as the order lists them.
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
    /// Whether the session was opened without the primary and is unfinished. Such a session needs a
    /// rollover even if it has not paused the main line.
    #[must_use]
    pub fn is_unplanned_and_unfinished(&self) -> bool {
        self.unplanned.is_some()
            && match self.phase {
                Phase::Opening | Phase::Open | Phase::Closed => true,
                Phase::RolledOver | Phase::Abandoned => false,
            }
    }

    /// Whether an order to open the session without the primary may replace this record. It may if
    /// the primary began the opening but the secondary never confirmed the genesis. It also may if
    /// the primary ended the session without opening it.
    #[must_use]
    pub fn is_replaceable_by_order(&self) -> bool {
        let is_unconfirmed = self
            .boundary
            .is_some_and(|boundary| boundary.digest.is_none());
        self.unplanned.is_none() && (is_unconfirmed || self.was_never_opened())
    }
}

/// Checks that the session can be opened without the primary, and returns it with its approvals. No
/// new approvals can be given without the primary, so an approval counts if it was valid at the
/// main line's last known time.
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
        // The operators who authorised the script thereby approved this exact session.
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

/// Applies the first entry of a branch opened without the primary. The main line never opened the
/// session, so this does the same work: it records the session, and ends tokens and single-use
/// codes.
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
    // I1: the branch's id must name this session and the digest of the state it really started
    // from.
    let own = LineId::Branch {
        session: id.clone(),
        genesis: order.genesis,
    };
    if *line != own || context.genesis != Some(order.genesis) || order.epoch != state.header.epoch {
        return Err(Rejection::EvidenceDiffers);
    }
    check_reason_length(&order.reason)?;
    let (session, _) = may_open_from(state, order.clock, order.at, &order.by, id)?;
    if session != order.session || withdrawn::revision(state, id) != order.revision {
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
    line::end_with_floor(state, context.now);
    mirror::open_gap(state, order.clock);
    plan_answer(id, Phase::Opening)
}

/// Makes the main line record a session that was opened without the primary. None of the branch's
/// state is copied. If a script opened the session, this also counts that against the script's
/// allowed runs, which the unreachable main line could not do earlier.
pub(super) fn adopt(
    state: &mut State,
    context: &Context<'_>,
    order: &Order,
    found: BoundaryOutcome,
) -> TransitionResult {
    let moved = take_over(state, context, order, found)?;
    crate::drill::forget_missed(state, &order.session);
    withdrawn::note_opening(state, order);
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
            // The session stays abandoned. Record the order so that evidence can still be added.
            state.plans.set(Plan {
                phase: known.phase,
                started_at: known.started_at,
                closed_at: known.closed_at,
                final_record: known.final_record,
                ..plan
            });
            return plan_answer(&id, Phase::Abandoned);
        }
        Some(known) if known.is_replaceable_by_order() => {}
        // The session's centre became the primary, and started the session on schedule before it
        // learnt of the order.
        Some(known) if known.boundary.is_none() => {
            plan.started_at = known.started_at;
            plan.closed_at = known.closed_at;
        }
        Some(known) => return Err(Rejection::WrongPhase { phase: known.phase }),
    }
    state.approvals.remove(&Act::Open(id.clone()));
    evict_finished_plans(state);
    if let Some(why) = dropped {
        if state.calendar.displaced.contains(&id) {
            plan.closed_at = plan.closed_at.or(Some(context.now));
        }
        end_without_evidence(state, context, plan, why);
        return plan_answer(&id, Phase::Abandoned);
    }
    // If the main line is serving its own session, that session continues and is not paused.
    let main_line_is_idle = state.header.current.is_none() && state.header.paused_for.is_none();
    if main_line_is_idle {
        state.header.paused_for = Some(id.clone());
        state.header.line_since = context.now;
        line::end_service(state, context.now);
    }
    plan.phase = Phase::Open;
    state.plans.set(plan);
    plan_answer(&id, Phase::Open)
}

/// Returns the reason to drop a branch that was opened without the primary, if there is one: a
/// promotion or switchover began before the main line learnt of the branch.
fn why_dropped(state: &State, order: &Order) -> Option<&'static str> {
    if order.epoch < state.header.epoch {
        return Some(DROPPED);
    }
    let centres = state.centres()?;
    // If the session ran on the main line, its centre was the primary for a time, even if a second
    // switchover has undone that.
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
