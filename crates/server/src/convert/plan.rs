//! Converts sessions and their plans to messages.

use consensus::Line;
use domain::schedule::calendar::Session;
use domain::schedule::session::{Boundary, Phase, Plan};
use domain::{Digests, LineRef, State, UnixMs};
use proto::line::v1 as line;
use proto::operator::v1 as operator;

use crate::convert;

pub(crate) fn stage(phase: Phase) -> operator::PlanStage {
    match phase {
        Phase::Opening => operator::PlanStage::Opening,
        Phase::Open => operator::PlanStage::Open,
        Phase::Closed => operator::PlanStage::Closed,
        Phase::RolledOver => operator::PlanStage::RolledOver,
        Phase::Abandoned => operator::PlanStage::Abandoned,
    }
}

/// Converts a session to a message, using the main line's state and the local branch's, if any.
pub(crate) fn session(
    session: &Session,
    main: &Line,
    state: &State,
    branch: Option<&State>,
    now: UnixMs,
) -> operator::Session {
    let plan = state.plan(&session.id);
    let primary = state.primary().map(|primary| &primary.name);
    // An open session of the main line moves with the primary. Its plan keeps the centre that
    // opened it.
    let follows_primary = plan.is_some_and(|plan| {
        plan.phase == Phase::Open && plan.boundary.is_none() && plan.unplanned.is_none()
    });
    let centre = primary
        .filter(|_| follows_primary)
        .unwrap_or(&session.centre);
    let is_primary = primary == Some(centre);
    let on_branch = branch.and_then(|branch| branch.plan(&session.id));
    // A close reaches the branch's state before the main line's.
    let phase = match (
        plan.map(|plan| plan.phase),
        on_branch.map(|plan| plan.phase),
    ) {
        (Some(Phase::Opening | Phase::Open), Some(Phase::Closed)) => Some(Phase::Closed),
        // An unplanned session that the main line has not recorded yet.
        (None, on_branch) => on_branch,
        (phase, _) => phase,
    };
    let serving = [Some(state), branch].into_iter().flatten().any(|state| {
        state
            .open_session(now)
            .is_ok_and(|plan| plan.session.id == session.id)
    });
    let role = if is_primary {
        operator::CentreRole::Primary
    } else {
        operator::CentreRole::Secondary
    };
    // The real start time of a continuous session is only in its plan.
    let started = plan.filter(|_| state.calendar().is_continuous(&session.id));
    let started = started.map_or(session, |plan| &plan.session);
    operator::Session {
        session: session.id.to_string(),
        centre: centre.to_string(),
        centre_role: role.into(),
        open_time: Some(convert::time(started.opens)),
        close_time: Some(convert::time(session.closes.max(started.opens))),
        business_day: started.day.to_string(),
        purpose: session.purpose.keyword().to_owned(),
        source: session.source.clone().unwrap_or_default(),
        stage: phase.map_or(operator::PlanStage::Unspecified, stage).into(),
        boundary: plan.and_then(|plan| boundary_of(plan, main)),
        serving,
        unplanned: None,
    }
}

/// Converts a plan's boundary to a message, with the digests at that entry if this node has them.
pub(crate) fn boundary_of(plan: &Plan, main: &Line) -> Option<line::Boundary> {
    let boundary = plan.boundary?;
    let reference = main.reference();
    let is_current_epoch = boundary.epoch == reference.epoch;
    let digests = is_current_epoch
        .then(|| main.digests_at(boundary.at))
        .flatten();
    Some(boundary_message(&reference, &boundary, digests))
}

fn boundary_message(
    reference: &LineRef,
    boundary: &Boundary,
    digests: Option<Digests>,
) -> line::Boundary {
    let known = digests.as_ref().map(convert::digests).or_else(|| {
        boundary.digest.map(|full| line::Digests {
            account: String::new(),
            full: full.to_string(),
        })
    });
    line::Boundary {
        line: Some(line::LineReference {
            epoch: boundary.epoch,
            ..convert::line_reference(reference)
        }),
        log_id: Some(convert::log_id(boundary.at)),
        digests: known,
    }
}
