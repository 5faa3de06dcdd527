//! Session steps of the main line's leader: starts and closes sessions, confirms branches, and runs
//! the automatic rollover.

use std::collections::{BTreeMap, BTreeSet};

use domain::schedule::session::{Command, Phase, Plan};
use domain::{Digest, NodeId, SessionId, State, UnixMs};

use super::plans::{current_plan, verified_by, voters};
use super::step::step;
use crate::cluster::session::unplanned;
use crate::cluster::{Error, Node};
use crate::replication::Line;

pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    let now = node.time().max(state.header().clock);
    // Check after reading the time, so that a stepped clock cannot trigger a step.
    if !main.is_leader() || !main.clock_is_ok() || state.founding().is_none() {
        return Ok(());
    }
    // Until a new epoch's first entry is applied, the state is still the old line's.
    if state.header().epoch != main.reference().epoch {
        return Ok(());
    }
    if state
        .centres()
        .is_some_and(|centres| centres.switch.is_some())
    {
        return Ok(());
    }
    let adopted = adopt_or_confirm(node, &main, &state).await;
    // A failed adoption must not keep the next business day from opening.
    if !matches!(adopted, Ok(true)) {
        follow_timetable(node, &main, &state, now).await?;
    }
    adopted.map(drop)
}

/// Adopts an unplanned session, or confirms a branch that ended before its confirmation. Returns
/// whether it proposed either step.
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
    // An unplanned session that does not pause the main line runs alongside the timetable.
    for plan in state.unplanned() {
        if state.header().fence.as_ref() != Some(&plan.session.id)
            && let Err(error) = advance_secondary_session(node, main, plan, state, now).await
        {
            tracing::debug!(session = %plan.session.id, %error, "background step failed; retrying");
        }
    }
    if let Some(fence) = &state.header().fence {
        return match state.plan(fence) {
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
    let due = state.primary().and_then(|primary| {
        let session = domain::schedule::calendar::due_session(state, now)?;
        let plan = state.plan(&session.id);
        let is_due = plan.is_none_or(Plan::continues_without_branch);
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
    // Confirm first, even after the session's end, because the rollover needs the confirmation.
    let unconfirmed = plan
        .boundary
        .is_some_and(|boundary| boundary.digest.is_none());
    if unconfirmed && confirm(node, main, plan).await? {
        return Ok(());
    }
    match plan.phase {
        Phase::Opening | Phase::Open if plan.session.closes <= now => {
            step(node, main, Command::Close { session }).await
        }
        Phase::Closed if rollover_due(plan, state).is_some_and(|due| due <= now) => {
            roll_over(node, main, &session).await
        }
        Phase::Opening | Phase::Open | Phase::Closed | Phase::RolledOver | Phase::Abandoned => {
            Ok(())
        }
    }
}

/// The time of the automatic rollover: the policy's lead time before business resumes, on the same
/// day or the next business day.
#[must_use]
pub fn rollover_due(plan: &Plan, state: &State) -> Option<UnixMs> {
    let primary = &state.primary()?.name;
    let calendar = state.calendar();
    let opens = match calendar.business_after(&plan.session, primary) {
        Some(same_day) => same_day.opens,
        None => calendar.opening_of(calendar.next_business_day(plan.session.day)?, primary)?,
    };
    Some(opens.minus(state.policy().rollover_lead_ms))
}

/// Confirms the opening once a majority of the centre has verified the same genesis, and it matches
/// this line's state at the boundary. Returns whether it did.
async fn confirm(node: &Node, main: &Line, plan: &Plan) -> Result<bool, Error> {
    let Some(boundary) = plan.boundary else {
        return Ok(false);
    };
    let is_of_main = boundary.epoch == main.reference().epoch;
    // An unplanned session has a different boundary, and is adopted instead.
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

/// The voters that report a verified genesis for the plan's boundary, grouped by its digest.
fn verified(node: &Node, plan: &Plan) -> BTreeMap<Digest, BTreeSet<NodeId>> {
    let mut verified: BTreeMap<Digest, BTreeSet<NodeId>> = BTreeMap::new();
    for voter in voters(node, plan) {
        if let Some(digest) = verified_by(node, plan, voter) {
            verified.entry(digest).or_default().insert(voter);
        }
    }
    verified
}

/// Rolls over without an operator. Accounts with unanswered must-repeat items are held.
pub(super) async fn roll_over(node: &Node, main: &Line, session: &SessionId) -> Result<(), Error> {
    let gathered = node.evidence().gather(session).await?;
    if !gathered.in_both_centres {
        return Err(Error::Branch(format!(
            "cannot roll over {session} yet: too few nodes of the primary have stored the \
             branch's audit records"
        )));
    }
    let command = Command::RollOver {
        session: session.clone(),
        evidence: Box::new(gathered.evidence),
        replies: BTreeMap::new(),
        gap_accepted: None,
    };
    step(node, main, command).await
}
