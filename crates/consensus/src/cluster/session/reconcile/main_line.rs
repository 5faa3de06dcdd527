//! The main line's leader runs sessions from here: it starts and closes them, records that the
//! secondary has verified a genesis, and runs the automatic rollover.

use std::collections::{BTreeMap, BTreeSet};

use domain::schedule::calendar::Session;
use domain::schedule::session::{Command, Phase, Plan, resume, rival, shadow, withdrawn};
use domain::topology::witness;
use domain::{Digest, NodeId, SessionId, State, UnixMs};

use super::plans::{awaiting_evidence, current_plan, is_below_floor, verified_by, voters};
use super::step::step;
use crate::cluster::session::unplanned;
use crate::cluster::{Error, Node};
use crate::replication::Line;

/// How long business waits for the holds of a branch that a takeover has dropped.
pub(super) const HOLDS_WAIT_MS: u64 = 8_000;

/// Returns the current time, if this node leads the main line and may propose session commands.
pub(super) fn leading_at(node: &Node, main: &Line, state: &State) -> Option<UnixMs> {
    let now = node.time().max(state.header().clock);
    // Check the clock after reading it, so that a clock jump cannot start or close a session.
    let leads = main.is_leader() && main.clock_is_ok();
    // Until a new epoch's first entry is applied, the state is still the old line's.
    let is_current = state.header().epoch == main.reference().epoch;
    (leads && is_current && state.centres()?.switch.is_none()).then_some(now)
}

/// Advances a shadow drill, during which the primary goes on serving. Without one, it records the
/// late evidence of a branch that operators abandoned while the secondary was unreachable.
pub(super) async fn round_beside_service(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    let Some(now) = leading_at(node, &main, &state) else {
        return Ok(());
    };
    if let Some(plan) = shadow::plan(&state) {
        if plan.session.closes.plus(shadow::CANCEL_AFTER_MS) <= now {
            let session = plan.session.id.clone();
            let reason = "the secondary did not finish the drill".to_owned();
            return step(node, &main, Command::CancelShadow { session, reason }).await;
        }
        return advance_secondary_session(node, &main, plan, &state, now).await;
    }
    // The branch may have suspended accounts. Recording its evidence puts them on hold on the main
    // line.
    let is_forced = Plan::ended_without_secondary;
    match awaiting_evidence(&state).filter(is_forced) {
        Some(plan) if node.evidence().copied().get(&plan.session.id).is_some() => {
            roll_over(node, &main, &plan.session.id).await
        }
        Some(_) | None => Ok(()),
    }
}

pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    let Some(now) = leading_at(node, &main, &state) else {
        return Ok(());
    };
    let adopted = adopt_or_confirm(node, &main, &state).await;
    // Follow the timetable even if that step failed, so that the next business day still opens.
    if !matches!(adopted, Ok(true)) {
        follow_timetable(node, &main, &state, now).await?;
    }
    adopted.map(drop)
}

/// Records on the main line a session that was opened without the primary, or the genesis digest of
/// a branch that ended before that digest was recorded. Returns whether it proposed either.
async fn adopt_or_confirm(node: &Node, main: &Line, state: &State) -> Result<bool, Error> {
    if unplanned::adopt(node, main, state).await? {
        return Ok(true);
    }
    match current_plan(node, state) {
        Some(plan) if plan.branch_is_over() && plan.is_replaceable_by_order() => {
            confirm(node, main, &plan).await
        }
        Some(_) | None => Ok(false),
    }
}

async fn follow_timetable(
    node: &Node,
    main: &Line,
    state: &State,
    now: UnixMs,
) -> Result<(), Error> {
    // A session that was opened without the primary may not have paused the main line. Advance it
    // separately from the timetable.
    for plan in state.unplanned() {
        if state.header().paused_for.as_ref() != Some(&plan.session.id)
            && let Err(error) = advance_secondary_session(node, main, plan, state, now).await
        {
            tracing::debug!(session = %plan.session.id, %error, "background step failed; retrying");
        }
    }
    if let Some(paused_for) = &state.header().paused_for {
        return match state.plan(paused_for) {
            Some(plan) => advance_secondary_session(node, main, plan, state, now).await,
            None => Ok(()),
        };
    }
    match &state.header().current {
        Some(current) => close_due_session(node, main, current, state, now).await,
        None => start_due_session(node, main, state, now).await,
    }
}

async fn start_due_session(
    node: &Node,
    main: &Line,
    state: &State,
    now: UnixMs,
) -> Result<(), Error> {
    if let Some(session) = resume::overdue(state, now) {
        return miss(node, main, state, &session).await;
    }
    let due = state.primary().and_then(|primary| {
        let session = domain::schedule::calendar::due_session(state, now)?;
        let plan = state.plan(&session.id);
        let is_due = plan.is_none_or(Plan::continues_without_branch)
            && !state.calendar().displaced.contains(&session.id)
            && !awaits_holds(state, now)
            && withdrawn::pausing(state, now).is_none();
        (session.centre == primary.name && is_due).then_some(session)
    });
    match due {
        Some(session) => {
            let session = session.id;
            step(node, main, Command::Start { session }).await
        }
        None => Ok(()),
    }
}

/// Records a session that nobody has opened as missed, once the secondary has promised not to open
/// it.
async fn miss(node: &Node, main: &Line, state: &State, due: &Session) -> Result<(), Error> {
    let session = due.id.clone();
    // The secondary cannot withdraw its promise not to open the session. So first check the latest
    // state, in case the session was opened after all.
    if resume::overdue(&*main.read_state().await?, node.time()).as_ref() != Some(due) {
        return Ok(());
    }
    let refused = node.evidence().collect_refusals(&session).await;
    if !resume::has_promises(state, due, &refused) {
        return Err(Error::TooFewNodes(format!(
            "cannot resume: too few nodes of {} have promised not to open {session}",
            due.centre
        )));
    }
    step(node, main, Command::Miss { session, refused }).await
}

async fn close_due_session(
    node: &Node,
    main: &Line,
    current: &SessionId,
    state: &State,
    now: UnixMs,
) -> Result<(), Error> {
    let over = state
        .plan(current)
        .is_some_and(|plan| plan.session.closes <= now);
    if over {
        let session = current.clone();
        step(node, main, Command::Close { session }).await?;
    }
    Ok(())
}

async fn advance_secondary_session(
    node: &Node,
    main: &Line,
    plan: &Plan,
    state: &State,
    now: UnixMs,
) -> Result<(), Error> {
    let session = plan.session.id.clone();
    // Record the genesis digest first, even if the session has ended, because rollover needs it.
    let unconfirmed = plan
        .boundary
        .is_some_and(|boundary| boundary.digest.is_none());
    if unconfirmed && confirm(node, main, plan).await? {
        return Ok(());
    }
    let is_too_old = is_below_floor(node, plan);
    match plan.phase {
        Phase::Opening | Phase::Open
            if is_too_old || plan.session.closes <= now || rival::must_close(state, plan) =>
        {
            step(node, main, Command::Close { session }).await
        }
        Phase::Closed if is_too_old || rollover_due(plan, state).is_some_and(|due| due <= now) => {
            roll_over(node, main, &session).await
        }
        Phase::Opening | Phase::Open | Phase::Closed | Phase::RolledOver | Phase::Abandoned => {
            Ok(())
        }
    }
}

/// The time of the automatic rollover: `rollover_lead_ms` before the primary next opens for
/// business, on the same day or the next business day. A shadow drill, during which the primary
/// goes on serving, is rolled over soon after it closes.
#[must_use]
pub fn rollover_due(plan: &Plan, state: &State) -> Option<UnixMs> {
    if plan.shadow.is_some() {
        let closed = plan.closed_at.unwrap_or(plan.session.closes);
        return Some(closed.plus(shadow::ROLLOVER_AFTER_MS));
    }
    if rival::is_changed(state, plan) {
        return Some(plan.closed_at.unwrap_or(plan.session.closes));
    }
    let primary = &state.primary()?.name;
    let calendar = state.calendar();
    let opens = match calendar.business_after(&plan.session, primary) {
        Some(same_day) => same_day.opens,
        None => calendar.opening_of(calendar.next_business_day(plan.session.day)?, primary)?,
    };
    Some(opens.minus(state.policy().rollover_lead_ms))
}

/// Records the genesis digest on the main line, once a majority of the session's centre has
/// verified that digest and it matches this line's state at the boundary. Returns whether it did.
async fn confirm(node: &Node, main: &Line, plan: &Plan) -> Result<bool, Error> {
    let Some(boundary) = plan.boundary else {
        return Ok(false);
    };
    let is_of_main = boundary.epoch == main.reference().epoch;
    // A session opened without the primary has a different boundary. `unplanned::adopt` records it.
    if !is_of_main && node.unplanned().is_ordered(&plan.session.id) {
        return Ok(false);
    }
    let own = is_of_main.then(|| main.digests_at(boundary.at)).flatten();
    let own = own.map(|digests| digests.full);
    let confirmed = verified(node, plan).into_iter().find(|(digest, nodes)| {
        let fits = own.is_none_or(|own| own == *digest);
        fits && nodes.len() > voters(node, plan).len() / 2
    });
    let Some((digest, nodes)) = confirmed else {
        return Ok(false);
    };
    let command = Command::ConfirmOpen {
        session: plan.session.id.clone(),
        digest,
        verified: nodes.into_iter().collect(),
    };
    step(node, main, command).await?;
    Ok(true)
}

/// The voters that report a verified genesis for the session's boundary, grouped by genesis digest.
fn verified(node: &Node, plan: &Plan) -> BTreeMap<Digest, BTreeSet<NodeId>> {
    let mut verified: BTreeMap<Digest, BTreeSet<NodeId>> = BTreeMap::new();
    for voter in voters(node, plan) {
        if let Some(digest) = verified_by(node, plan, voter) {
            verified.entry(digest).or_default().insert(voter);
        }
    }
    verified
}

/// Rolls over without an operator. Accounts with unanswered must-repeat items are put on hold.
pub(super) async fn roll_over(node: &Node, main: &Line, session: &SessionId) -> Result<(), Error> {
    let gathered = node.evidence().gather(session).await?;
    if !gathered.in_both_centres {
        return Err(Error::TooFewNodes(format!(
            "cannot roll over {session} yet: too few nodes of the primary have stored the \
             branch's audit records"
        )));
    }
    node.evidence().hold_unlisted(&gathered.evidence).await?;
    let command = Command::RollOver {
        session: session.clone(),
        evidence: Box::new(gathered.evidence),
        replies: BTreeMap::new(),
        gap_accepted: None,
    };
    step(node, main, command).await
}

/// Whether a takeover has just dropped a branch whose removals of access are not on hold yet (I13).
fn awaits_holds(state: &State, now: UnixMs) -> bool {
    witness::is_unattended(state)
        && awaiting_evidence(state).is_some_and(|plan| {
            let dropped = plan
                .final_record
                .as_ref()
                .map(|record| record.at.plus(HOLDS_WAIT_MS));
            plan.awaits_evidence_of_dropped(state) && Some(now) < dropped
        })
}
