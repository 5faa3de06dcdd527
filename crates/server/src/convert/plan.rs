//! Converts sessions to protobuf messages. A session's plan is the stored record of its progress.

use consensus::Line;
use domain::schedule::calendar::Session;
use domain::schedule::session::{Boundary, Ending, Fencing, Phase, Plan};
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

pub(crate) fn ending(ending: Ending) -> &'static str {
    match ending {
        Ending::Missed => "missed",
        Ending::Lost => "lost",
        Ending::Cancelled => "cancelled",
        Ending::Forced(Fencing::Hook) => "fenced",
        Ending::Forced(Fencing::SplitBrainAccepted) => "split-brain",
    }
}

/// Converts a session to a message. It reads the main line's state, and the branch's if this node
/// runs one.
pub(crate) fn session(
    session: &Session,
    main: &Line,
    state: &State,
    branch: Option<&State>,
    now: UnixMs,
) -> operator::Session {
    let plan = state.plan(&session.id);
    let primary = state.primary().map(|primary| &primary.name);
    // If the primary changes while a main-line session is open, the new primary serves that
    // session. The stored session still names the original centre, so report the current primary
    // instead.
    let follows_primary = plan.is_some_and(|plan| {
        plan.phase == Phase::Open && plan.boundary.is_none() && plan.unplanned.is_none()
    });
    // The timetable's copy of a past session may name a centre that only became the primary later.
    let ran_at = plan.map_or(&session.centre, |plan| &plan.session.centre);
    let centre = primary.filter(|_| follows_primary).unwrap_or(ran_at);
    let shadow = plan.is_some_and(|plan| plan.shadow.is_some());
    // The roles may have changed since, so the plan decides if there is one.
    let is_primary = plan.map_or(primary == Some(centre), Plan::served_on_main_line);
    let abandoned = plan.filter(|plan| plan.phase == Phase::Abandoned);
    let ending_reason = abandoned.and_then(|plan| plan.final_record.as_ref()?.gap_accepted.clone());
    let on_branch = branch.and_then(|branch| branch.plan(&session.id));
    // The branch records that it has closed before the main line does, so trust the branch's
    // `Closed`.
    let phase = match (
        plan.map(|plan| plan.phase),
        on_branch.map(|plan| plan.phase),
    ) {
        (Some(Phase::Opening | Phase::Open), Some(Phase::Closed)) => Some(Phase::Closed),
        // The session was opened while the primary was unreachable, and the main line has not
        // recorded it yet.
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
    // An always-open service fills gaps in the timetable with generated sessions. Only the stored
    // plan has the time at which such a session really started.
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
        shadow,
        ending: convert::text_or_empty(abandoned.and_then(Plan::ending).map(ending)),
        ending_reason: ending_reason.unwrap_or_default(),
    }
}

/// Converts the old window of a changed session to a message.
pub(crate) fn withdrawn(old: &Session, main: &Line, now: UnixMs) -> operator::Session {
    operator::Session {
        centre: old.centre.to_string(),
        centre_role: operator::CentreRole::Secondary.into(),
        stage: operator::PlanStage::Unspecified.into(),
        boundary: None,
        serving: false,
        ending: "withdrawn".to_owned(),
        ending_reason: String::new(),
        ..session(old, main, &main.state(), None, now)
    }
}

/// Converts a session's boundary to a message. Includes the state's digests at that entry, if this
/// node has them.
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
