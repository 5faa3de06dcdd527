//! The lease under which a drill's branch serves, so that the primary can resume before the window
//! ends (I14). The `witness-rules` crate has the protocol.

use serde::{Deserialize, Serialize};

use super::plan::{TransitionResult, plan_answer};
use super::{Ending, Plan, unattended};
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::Rejection;
use crate::line::LineId;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Session, interrupts_business};
use crate::state::State;
use crate::topology::protection::Mode;
use crate::topology::witness::{self, Opening, WitnessKey};

/// Business may begin inside a window, so the window is sampled at this interval.
const SAMPLE_MS: u64 = 30 * 60_000;
const SAMPLES_MAX: u64 = 96;

/// The terms on which a branch serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The only witness that may renew or end it. A branch that is cut off would not learn of another.
    pub witness: WitnessKey,
    /// Whether that witness and the primary have stopped renewing it for good.
    pub is_ended: bool,
}

impl Plan {
    /// Returns the name by which the witness knows the branch.
    #[must_use]
    pub fn opening_entry(&self) -> Option<Opening> {
        self.boundary.map(|boundary| Opening {
            epoch: boundary.epoch,
            index: boundary.at.index,
        })
    }

    /// Returns the latest time at which the branch may have served, for a session that ends `now`.
    pub(crate) fn may_have_served_until(&self, now: UnixMs) -> UnixMs {
        let has_run_out =
            self.ending() == Some(Ending::Lost) && self.lease.is_some_and(|lease| lease.is_ended);
        match has_run_out {
            true => self.session.closes.min(now),
            false => self.session.closes,
        }
    }
}

/// Returns the lease for a session that opens now. There is none if the secondary could also open the
/// session alone without the witness, because that branch would need no lease.
pub(super) fn for_opening(state: &State, session: &Session) -> Option<Lease> {
    let last = session.closes.minus(1);
    let samples = (0..SAMPLES_MAX).map(|count| session.opens.plus(count * SAMPLE_MS));
    let mut samples = samples.take_while(|at| *at < last).chain([last]);
    let is_leased = witness::protects_drills(state)
        && state.policy.protection != Mode::Strict
        && unattended::may_skip(state, session)
        && samples.any(|at| interrupts_business(state, session, at));
    is_leased.then_some(Lease {
        witness: state.witness()?.settings().key,
        is_ended: false,
    })
}

/// Returns the session for which the main line is paused, if its branch is leased.
#[must_use]
pub fn leased(main: &State) -> Option<(&Plan, Lease)> {
    let plan = main.plan(main.header.paused_for.as_ref()?)?;
    Some((plan, plan.lease?))
}

/// Returns that session, if the standing order lets the primary end its lease now.
#[must_use]
pub fn endable(main: &State, now: UnixMs) -> Option<&Plan> {
    let (plan, lease) = leased(main)?;
    let is_endable = !lease.is_ended
        && witness::protects_drills(main)
        && interrupts_business(main, &plan.session, now);
    is_endable.then_some(plan)
}

/// Returns the plan of a leased branch, from the branch's own state.
#[must_use]
pub fn of_branch<'a>(branch: &'a State, line: &LineId) -> Option<&'a Plan> {
    let LineId::Branch { session, .. } = line else {
        return None;
    };
    branch.plan(session).filter(|plan| plan.lease.is_some())
}

/// The main line's view of a branch's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The primary renews it, if a quorum confirms this state.
    Renewable,
    /// Nobody can end it any more, so the branch needs no renewal.
    Released,
    /// The primary does not renew it.
    Refused,
}

/// Returns the standing of the branch that has this plan.
#[must_use]
pub fn standing(main: &State, branch: &Plan) -> Standing {
    let known = main.plan(&branch.session.id);
    // Another opening of the same session is another branch, which this plan's lease does not
    // cover.
    let known = known.filter(|plan| plan.opening_entry() == branch.opening_entry());
    match known.filter(|plan| !plan.branch_is_over()) {
        Some(Plan { lease: None, .. }) => Standing::Released,
        Some(Plan {
            lease: Some(lease), ..
        }) if !lease.is_ended => Standing::Renewable,
        Some(_) | None => Standing::Refused,
    }
}

/// Gives up the right to end the running branch's lease, because its witness or the power is gone.
pub(crate) fn release(state: &mut State) {
    // An ended lease stays ended: the primary may already be waiting to resume.
    let held = leased(state).filter(|(_, lease)| !lease.is_ended);
    if let Some(id) = held.map(|(plan, _)| plan.session.id.clone()) {
        state.plans.change(&id, |plan| plan.lease = None);
    }
}

/// Logs that the primary renews no more. `granted_by` has already stopped its own renewals.
pub(super) fn end(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    granted_by: WitnessKey,
) -> TransitionResult {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    // Check again at this log position: the lease may have been released since the leader called
    // the witness, and the branch would then serve without renewals.
    let plan = endable(state, context.now).filter(|plan| plan.session.id == *id);
    let mut plan = plan.ok_or(Rejection::ChangedSince)?.clone();
    let lease = plan.lease.as_mut();
    // Only the lease's own witness renews it, so another's promise to stop is worth nothing.
    let lease = lease.filter(|lease| lease.witness == granted_by);
    lease.ok_or(Rejection::EvidenceDiffers)?.is_ended = true;
    let phase = plan.phase;
    state.plans.set(plan);
    plan_answer(id, phase)
}
