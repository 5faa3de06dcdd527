//! Answers an operator's first questions in plain words, and gathers the facts for the predictions.

use domain::CentreName;
use domain::schedule::calendar::Session;
use domain::schedule::session::{Phase, withdrawn};
use domain::topology::protection::Mode;
use domain::topology::witness::{self, WitnessMode};
use proto::operator::v1::{AnswerState, HealthAnswer, LossPrediction};

use super::finding::Finding;
use super::protection::{OldPrimary, returning};
use super::sessions::codes_paused_until;
use super::survey::Survey;
use crate::edge::monitor::service::{OutageCause, Service};
use crate::edge::monitor::views::current_branch_plan;
use crate::health::prediction::{self, DrillState, LossFacts, SecondaryState, WitnessState};

fn answer(state: AnswerState, text: impl Into<String>) -> HealthAnswer {
    HealthAnswer {
        state: state.into(),
        text: text.into(),
    }
}

/// Summarises the status in one sentence. `worst` is the first finding that is no note.
pub(super) fn summary(survey: &Survey<'_>, worst: Option<&Finding>) -> String {
    if let Some(promoted) = &survey.superseded {
        return if survey.is_here(promoted) {
            format!("{promoted} was promoted without this node: use another of its nodes")
        } else if survey.edge.router().superseded().is_none() {
            format!("{promoted} was promoted, according to the witness: use a node of {promoted}")
        } else {
            format!("{promoted} was promoted, and this node has stopped: use a node of {promoted}")
        };
    }
    let (plan, effect) = match worst {
        None => (", on plan", String::new()),
        Some(finding) => ("", format!("; {}", finding.effect)),
    };
    let name = |session: &Session| {
        let role = if session.centre == *survey.primary() {
            "primary"
        } else {
            "secondary"
        };
        match session.id.as_str() {
            // The id of an always-open service's first session would read as a state.
            "open" => format!("{role} session"),
            id => format!("{role} session {id}"),
        }
    };
    let waits = current_branch_plan(survey.state).filter(|plan| plan.phase == Phase::Closed);
    match (&survey.service, waits) {
        (Service::Served(session), _) => format!("{} is open{plan}{effect}", name(session)),
        (Service::Changing(session), _) => format!("changing over to {}", name(session)),
        (Service::Down(session, OutageCause::Unopened), _) => {
            format!("{} is due, but nobody has opened it", name(session))
        }
        (Service::Down(session, OutageCause::Withdrawn), _) => {
            format!(
                "the primary is paused for the old window of {}",
                name(session)
            )
        }
        (Service::Down(_, OutageCause::AwaitsRollover(id)), _) => {
            format!("nobody can log in; session {id} awaits rollover")
        }
        (Service::Down(session, _), _) => {
            format!(
                "{} should be open, but no reachable node serves it",
                name(session)
            )
        }
        (Service::Closed(_), Some(waits)) => {
            format!(
                "closed{plan}; session {} awaits rollover{effect}",
                waits.session.id
            )
        }
        (Service::Closed(Some(next)), None) => {
            format!("closed{plan}; next is session {}{effect}", next.id)
        }
        (Service::Closed(None), None) => format!("closed{plan}; no session is planned{effect}"),
    }
}

/// The answer to every question, if this node's state is no basis for one.
fn cannot_know(survey: &Survey<'_>) -> Option<HealthAnswer> {
    let why = if let Some(promoted) = &survey.superseded {
        format!("{promoted} was promoted without it")
    } else if survey.state.primary().is_none() {
        "it has not joined the cluster yet".to_owned()
    } else if survey.edge.router().is_removed() {
        "it was removed or replaced".to_owned()
    } else {
        return None;
    };
    Some(answer(
        AnswerState::Unknown,
        format!("This node cannot know: {why}."),
    ))
}

fn unreachable_since(survey: &Survey<'_>, centre: &CentreName) -> String {
    match survey.last_contact(centre) {
        Some(at) => format!(
            "{centre} has been unreachable since {}",
            survey.short_time(at)
        ),
        None => format!("{centre} has been unreachable since this node started"),
    }
}

/// Whether the centre could be serving beyond a broken link. A primary cannot if it needs the
/// secondary for every response.
fn may_serve_unseen(survey: &Survey<'_>, centre: &CentreName) -> bool {
    let is_strict = survey.state.policy().protection == Mode::Strict;
    let needs_secondary = centre == survey.primary()
        && (survey.would_grant() || (is_strict && survey.degraded_since().is_none()));
    survey.node_at(centre).is_none() && !needs_secondary
}

/// Can people log in?
pub(super) fn login(survey: &Survey<'_>) -> HealthAnswer {
    if let Some(unknown) = cannot_know(survey) {
        return unknown;
    }
    let (session, cause) = match &survey.service {
        Service::Served(session) => {
            let mut text = format!("Yes, at {}.", session.centre);
            if let Some(until) = codes_paused_until(survey) {
                let seconds = until.since(survey.now).div_ceil(1_000);
                text += &format!(" Authenticator codes are refused for another {seconds} s.");
            }
            return answer(AnswerState::Yes, text);
        }
        Service::Changing(session) => {
            let text = format!(
                "In a moment: the service is changing over to {}.",
                session.centre
            );
            return answer(AnswerState::NoAsPlanned, text);
        }
        Service::Closed(Some(next)) => {
            let opens = survey.short_time(next.opens);
            let text = format!(
                "No, as planned: the next session opens at {opens}, at {}.",
                next.centre
            );
            return answer(AnswerState::NoAsPlanned, text);
        }
        Service::Closed(None) => {
            return answer(AnswerState::NoAsPlanned, "No: no session is planned.");
        }
        Service::Down(session, cause) => (session, cause),
    };
    let (id, centre) = (&session.id, &session.centre);
    let why = match cause {
        OutageCause::NoLeader if may_serve_unseen(survey, centre) => {
            let lost = unreachable_since(survey, centre);
            let text = format!(
                "Not here. {lost}; this node cannot know whether it is off or only cut off."
            );
            return answer(AnswerState::Unknown, text);
        }
        OutageCause::NoLease if !survey.reaches(survey.primary()) => {
            let text = format!(
                "Not here. The branch has lost its lease; this node cannot know whether {} has resumed.",
                survey.primary()
            );
            return answer(AnswerState::Unknown, text);
        }
        OutageCause::Withdrawn if !survey.reaches(centre) => {
            let text = format!(
                "Not here. {} stays out of the old window of {id}; this node cannot know whether \
                 {centre} serves in it.",
                survey.primary()
            );
            return answer(AnswerState::Unknown, text);
        }
        OutageCause::Unopened
            if !survey.reaches(centre) && withdrawn::was_openable(survey.state, session) =>
        {
            let text = format!(
                "Not here. {id} was due at {}; this node cannot know whether {centre} has opened it.",
                survey.short_time(session.opens)
            );
            return answer(AnswerState::Unknown, text);
        }
        OutageCause::Withdrawn => format!("{centre} has not given up the old window of {id}"),
        OutageCause::NoLease => format!("the branch at {centre} has lost its lease"),
        OutageCause::NoLeader if !survey.reaches(centre) => unreachable_since(survey, centre),
        OutageCause::NoLeader => format!("{centre} has no working leader"),
        OutageCause::Unopened => {
            format!(
                "nobody has opened {id}, which was due at {}",
                survey.short_time(session.opens)
            )
        }
        OutageCause::AwaitsRollover(closed) => {
            format!("{centre} waits for the rollover of {closed}")
        }
        OutageCause::Switchover => "a switchover has not finished".to_owned(),
        OutageCause::NotStarted => format!("{centre} has not started {id}"),
        OutageCause::NoSecondary | OutageCause::Halted(_) => {
            format!("{centre} has lost the secondary, and may not continue alone")
        }
    };
    answer(AnswerState::No, format!("No: {why}."))
}

/// Is the data protected?
pub(super) fn protection(survey: &Survey<'_>) -> HealthAnswer {
    if let Some(unknown) = cannot_know(survey) {
        return unknown;
    }
    let primary = survey.primary();
    let Some(secondary) = survey.secondary() else {
        let text = format!("Only by backups: {primary} is the only centre.");
        return answer(AnswerState::NoAsPlanned, text);
    };
    let since = survey.degraded_since().map(|at| survey.short_time(at));
    let why = if let Some((old, stage)) = returning(survey) {
        let news = match stage {
            OldPrimary::Away => "has not returned".to_owned(),
            OldPrimary::Rejoining(0) => "is rejoining now".to_owned(),
            OldPrimary::Rejoining(seconds) => format!("is back; it rejoins in {seconds} s"),
            OldPrimary::AwaitsOperators(_) => "is back; operators must reinstate it".to_owned(),
            OldPrimary::Unfit(_) => "is back, but cannot rejoin yet".to_owned(),
        };
        let when = since.map(|at| format!(" at {at}")).unwrap_or_default();
        format!("{old} was lost{when}, and {news}")
    } else if survey.members(secondary).is_empty() {
        format!("{secondary} has no nodes")
    } else if !survey.reaches(secondary) {
        unreachable_since(survey, secondary)
    } else if let Some(at) = since {
        format!("{secondary} has been behind since {at}")
    } else if survey.is_overridden() {
        "the witness has not learnt of the operators' override".to_owned()
    } else if !survey.hears_primary && may_serve_unseen(survey, primary) {
        let text = format!(
            "This node cannot know: {primary} may have taken writes that {secondary} lacks."
        );
        return answer(AnswerState::Unknown, text);
    } else if !survey.hears_primary && !survey.reaches(primary) {
        format!(
            "{}, so {secondary} is the only centre",
            unreachable_since(survey, primary)
        )
    } else if survey.state.policy().protection == Mode::Async {
        let text = format!("Not fully, as planned: writes reach {secondary} a moment later.");
        return answer(AnswerState::NoAsPlanned, text);
    } else {
        return answer(
            AnswerState::Yes,
            format!("Yes: {secondary} has every acknowledged write."),
        );
    };
    answer(AnswerState::No, format!("No: {why}."))
}

/// Predicts each single loss. There is none during an outage, or while the roles are changing or
/// unknown.
pub(super) fn predictions(survey: &Survey<'_>) -> Vec<LossPrediction> {
    let is_unsettled =
        survey.centres.switch.is_some() || matches!(survey.service, Service::Down(..));
    if cannot_know(survey).is_some() || is_unsettled || !survey.has_leader() {
        return Vec::new();
    }
    let secondary_state = match survey.secondary() {
        Some(centre) if survey.reaches(centre) && survey.degraded_since().is_none() => {
            SecondaryState::InSync
        }
        Some(centre) if survey.reaches(centre) => SecondaryState::Behind,
        Some(_) | None => SecondaryState::Missing,
    };
    let leader = survey.edge.node().main().leader();
    let mut nodes = survey.views.iter();
    let leader_lacks_witness = nodes.any(|node| Some(node.id) == leader && node.lacks_witness());
    let witness = match &survey.witness {
        None => WitnessState::Absent,
        Some(_) if leader_lacks_witness => WitnessState::Unusable,
        Some(view) if view.mode == WitnessMode::Automatic && view.obstacle().is_none() => {
            WitnessState::PromotesSecondary
        }
        Some(view) if view.would_grant() => WitnessState::GrantsPromotion,
        Some(_) => WitnessState::GrantsDegrade,
    };
    // A branch in a kept window stops the primary as well, although the main line is not paused for it.
    let pausing = withdrawn::pausing(survey.state, survey.now);
    let in_window = pausing.and_then(|window| survey.state.plan(&window.session.id));
    let branch = current_branch_plan(survey.state).or(in_window);
    prediction::predict(&LossFacts {
        primary: survey.primary().as_str(),
        secondary: survey.secondary().map_or("", CentreName::as_str),
        secondary_state,
        mode: survey.state.policy().protection,
        witness,
        drill: match branch.filter(|plan| plan.phase != Phase::Closed) {
            None => DrillState::None,
            Some(plan) if plan.lease.is_some() => DrillState::Leased,
            Some(_) => DrillState::Unleased,
        },
        ends_lost_drills: witness::unattended_order(survey.state).is_some(),
        operators: survey.operators(),
    })
}
