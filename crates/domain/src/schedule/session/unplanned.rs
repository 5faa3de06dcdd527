//! Opens a session at the secondary while the primary is unreachable (R41).
//!
//! The branch forks at the last entry of the secondary's most advanced node, committed or not. It
//! starts with the operator's order, which the main line adopts when it returns. The nodes agree on
//! the order with Paxos, outside this crate.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::agreed::{approved_at, operator_or_node};
use super::plan::{Moved, make_room, moved, planned, primary};
use super::rollover::{DROPPED, end_without_evidence};
use super::{Act, Boundary, Phase, Plan, REASON_BYTES_MAX};
use crate::access::approval;
use crate::access::script::{self, Deed};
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

/// Most entries beyond what is known to be committed that an order names one by one.
pub const USED_MAX: usize = 200;

/// A session at the secondary that is opened without the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The session as it stands in the calendar at the boundary.
    pub session: calendar::Session,
    /// The last entry of the main line that is used.
    pub boundary: LogId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The full digest of the state there, which the branch starts from.
    pub genesis: Digest,
    /// The main line's clock there: what it has done since is not in the branch.
    pub clock: UnixMs,
    /// The last entry that the secondary knows to be committed.
    pub committed: LogId,
    /// What was used beyond it, the oldest first: at most `USED_MAX`.
    pub used: Vec<Used>,
    /// How many there were.
    pub used_count: u64,
    /// Since when the main line had given the secondary up by then, if it had: what it answered
    /// since is missing here.
    pub degraded_since: Option<UnixMs>,
    /// Who approved that the session opens, each with the signed statement.
    pub approved_by: approval::By,
    /// Who ordered it: an operator, or a script to which it was granted.
    pub by: Actor,
    /// Why.
    pub reason: String,
    /// When.
    pub at: UnixMs,
}

/// What an entry did that is used and not known to be committed. No secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Used {
    /// The entry.
    pub at: LogId,
    /// What happened.
    pub kind: audit::Kind,
    /// The account that was acted on.
    pub account: Option<AccountId>,
    /// Its firm.
    pub participant: Option<ParticipantId>,
    /// When, by the line's clock.
    pub time: UnixMs,
    /// The person or operator who acted.
    pub by: String,
}

impl From<&audit::Row> for Used {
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
    /// The order as a plan: what the nodes of the secondary follow before the main line knows.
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
    /// What the audit says of it.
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

/// What became on the main line of the entries that an order used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BoundaryOutcome {
    /// All of them are there, and the state was the same.
    OnMainLine,
    /// The boundary is not on the main line: what was used from this entry on is not.
    NotOnMainLine {
        /// The first index.
        from: u64,
    },
}

/// That a plan was opened without the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unplanned {
    /// The order.
    pub order: Order,
    /// What the main line found as it took the plan over; none before, and on the branch.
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

    /// What was used and is not on the main line, as far as the order names it.
    pub fn lost(&self) -> impl Iterator<Item = &Used> {
        let from = match self.found {
            Some(BoundaryOutcome::NotOnMainLine { from }) => Some(from),
            Some(BoundaryOutcome::OnMainLine) | None => None,
        };
        let used = self.order.used.iter();
        used.filter(move |used| from.is_some_and(|from| from <= used.at.index))
    }
}

impl Plan {
    /// Whether the plan stands and was opened without the primary: it is followed to its rollover
    /// even where it does not fence the main line.
    #[must_use]
    pub fn is_unplanned_and_stands(&self) -> bool {
        self.unplanned.is_some()
            && match self.phase {
                Phase::Opening | Phase::Open | Phase::Closed => true,
                Phase::RolledOver | Phase::Abandoned => false,
            }
    }

    /// Whether an order can take this plan over: the primary had begun to open the session, and no
    /// majority of the secondary was heard to have its genesis.
    #[must_use]
    pub fn gives_way(&self) -> bool {
        self.unplanned.is_none()
            && self
                .boundary
                .is_some_and(|boundary| boundary.digest.is_none())
    }
}

/// The session, and who approved it, if it could be opened now from this state without the
/// primary. Approvals count that counted when the main line was last heard: nobody can give it
/// new ones.
///
/// # Errors
/// Why not.
pub fn may_open_unplanned(
    state: &State,
    now: UnixMs,
    by: &Actor,
    id: &SessionId,
) -> Result<(calendar::Session, approval::By), Rejection> {
    may_open_from(state, state.header.clock, now, by, id)
}

/// As `may_open_unplanned`, with the main line's clock at the boundary.
fn may_open_from(
    state: &State,
    clock: UnixMs,
    now: UnixMs,
    by: &Actor,
    id: &SessionId,
) -> Result<(calendar::Session, approval::By), Rejection> {
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    let (session, approved_by) = match state.plan(id) {
        // An opening that the secondary never heard to be committed.
        Some(plan) if plan.phase == Phase::Opening && plan.gives_way() => {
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
    if let Some(pending) = state.standing_branch().filter(|standing| *standing != id) {
        return Err(Rejection::RolloverPending {
            session: pending.clone(),
        });
    }
    if let Some(switch) = state.centres().and_then(|centres| centres.switch.as_ref()) {
        return Err(Rejection::CentreSwitching {
            to: switch.to.clone(),
        });
    }
    // One that the timetable has ended is over, whether its close was heard of or not.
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
        // Those who granted it approved this very plan.
        (Actor::Script(script), known) => {
            let grant = script::granted(state, now, script, Some(id), Deed::OpenUnplanned)?;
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

/// The branch's first entry. It is not in the genesis that the session is open, so this says it:
/// the plan, and the end of everything short-lived, as an opening on the main line does.
pub(super) fn begin(
    state: &mut State,
    line: &LineId,
    context: &Context<'_>,
    order: &Order,
) -> Moved {
    operator_or_node(context)?;
    let id = &order.session.id;
    if state.header.line != LineId::Main {
        return Err(Rejection::AlreadySo);
    }
    // I1: the branch is what its name says, and starts from what its name says.
    let own = LineId::Branch {
        session: id.clone(),
        genesis: order.genesis,
    };
    if *line != own || context.genesis != Some(order.genesis) || order.epoch != state.header.epoch {
        return Err(Rejection::EvidenceDiffers);
    }
    reason_fits(&order.reason)?;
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
    make_room(state);
    state.plans.set(order.plan());
    state.header.line_since = context.now;
    line::end_short_lived(state, context.now);
    moved(id, Phase::Opening)
}

/// The main line takes the plan over. Nothing of the branch's state comes with it. What a script
/// did is counted here, for the main line could not be asked when it was done.
pub(super) fn adopt(
    state: &mut State,
    context: &Context<'_>,
    order: &Order,
    found: BoundaryOutcome,
) -> Moved {
    let moved = take_over(state, context, order, found)?;
    let session = Some(&order.session.id);
    script::count(state, &order.by, order.at, session, Deed::OpenUnplanned);
    Ok(moved)
}

fn take_over(
    state: &mut State,
    context: &Context<'_>,
    order: &Order,
    found: BoundaryOutcome,
) -> Moved {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    reason_fits(&order.reason)?;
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
        Some(known) if known.gives_way() && known.phase == Phase::Abandoned => {
            // What the branch did can still be attached.
            state.plans.set(Plan {
                phase: known.phase,
                started_at: known.started_at,
                closed_at: known.closed_at,
                sealed: known.sealed,
                ..plan
            });
            return moved(&id, Phase::Abandoned);
        }
        Some(known) if known.gives_way() => {}
        // The new primary had begun it by the timetable before it heard of the order.
        Some(known) if known.boundary.is_none() => {
            plan.started_at = known.started_at;
            plan.closed_at = known.closed_at;
        }
        Some(known) => return Err(Rejection::WrongPhase { phase: known.phase }),
    }
    state.approvals.remove(&Act::Open(id.clone()));
    make_room(state);
    if let Some(why) = dropped {
        end_without_evidence(state, context, plan, why);
        return moved(&id, Phase::Abandoned);
    }
    // The main line's own session is history as good as any: it goes on, and is not fenced.
    let stands_alone = state.header.current.is_none() && state.header.fence.is_none();
    if stands_alone {
        state.header.fence = Some(id.clone());
        state.header.line_since = context.now;
        line::end_short_lived(state, context.now);
    }
    plan.phase = Phase::Open;
    state.plans.set(plan);
    moved(&id, Phase::Open)
}

/// Why the order's branch cannot go on: the primary's role moved, or began to, before the main line
/// heard of it.
fn why_dropped(state: &State, order: &Order) -> Option<&'static str> {
    if order.epoch < state.header.epoch {
        return Some(DROPPED);
    }
    let centres = state.centres()?;
    // The role may have come back since.
    let was_held_on_main = state
        .plan(&order.session.id)
        .is_some_and(|plan| plan.boundary.is_none());
    let moves = centres.switch.is_some() || centres.primary.name == order.session.centre;
    (moves || was_held_on_main).then_some("dropped by a switchover")
}

fn reason_fits(reason: &str) -> Result<(), Rejection> {
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        let problem = format!("a reason of 1 to {REASON_BYTES_MAX} bytes is needed");
        return Err(Rejection::BadValues(vec![problem]));
    }
    Ok(())
}
