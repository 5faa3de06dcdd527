//! Answers an operator's first questions in plain words.

use domain::CentreName;
use domain::schedule::calendar::Session;
use domain::schedule::session::{Phase, withdrawn};
use domain::topology::protection::Mode;
use proto::health::Code;
use proto::operator::v1::{AnswerState, FindingImpact as Impact, HealthAnswer};

use super::callers::refused_front_ends;
use super::finding::{Finding, Findings};
use super::protection::{OldPrimary, returning};
use super::sessions::codes_paused_until;
use super::survey::Survey;
use crate::edge::monitor::service::{OutageCause, Service};
use crate::edge::monitor::views::current_branch_plan;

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
        (Service::Closed(_), _) if worst.is_some_and(|one| one.code == Code::ServiceDown) => {
            "nobody can log in, because an operator closed the service".to_owned()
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
pub(super) fn cannot_know(survey: &Survey<'_>) -> Option<HealthAnswer> {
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
        at if survey.is_cut_off(centre) => {
            let since = at.map(|at| format!(" since {}", survey.short_time(at)));
            format!(
                "{centre} runs, but is cut off from {}{}",
                survey.own_centre(),
                since.unwrap_or_default()
            )
        }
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

/// The answer while `centre` serves, which depends on the front ends and back ends.
fn served(survey: &Survey<'_>, centre: &CentreName, findings: &Findings) -> HealthAnswer {
    let with = |code| findings.all.iter().filter(move |one| one.code == code);
    let blocks = |one: &&Finding| one.impact == Impact::Service;
    let front: Vec<&Finding> = with(Code::FrontEndMissing).collect();
    let blocked = front.iter().copied().find(blocks);
    let others = with(Code::BackEndMissing).chain(with(Code::LoginsBlocked));
    if let Some(finding) = blocked.into_iter().chain(others).find(blocks) {
        let why = match finding.observed.split_once(", because ") {
            Some((_, cause)) if front.len() > 1 => format!("no front end works, because {cause}"),
            Some(_) | None => finding.observed.clone(),
        };
        return answer(AnswerState::No, format!("No: {centre} serves, but {why}."));
    }
    if front.len() > 1 {
        let text = format!("Not yet: {centre} serves, but no front end is set up.");
        return answer(AnswerState::NoAsPlanned, text);
    }
    let mut text = format!("Yes, at {centre}.");
    let refused = refused_front_ends(survey, centre);
    for (is_cut_off, how) in [(true, "not"), (false, "not always")] {
        let callers = refused.iter().filter(|one| one.is_cut_off == is_cut_off);
        let names = Vec::from_iter(callers.map(|one| one.id.to_string()));
        if !names.is_empty() {
            text += &format!(" But {how} through {}.", names.join(" or "));
        }
    }
    if with(Code::SettingUnsafe).any(|one| blocks(&one)) {
        text += " But a value in the policy makes logins or set-ups fail.";
    }
    if let Some(until) = codes_paused_until(survey) {
        let seconds = until.since(survey.now).div_ceil(1_000);
        text += &format!(" Authenticator codes are refused for another {seconds} s.");
    }
    answer(AnswerState::Yes, text)
}

/// Can people log in?
pub(super) fn login(survey: &Survey<'_>, findings: &Findings) -> HealthAnswer {
    if let Some(unknown) = cannot_know(survey) {
        return unknown;
    }
    let (session, cause) = match &survey.service {
        Service::Served(session) => return served(survey, &session.centre, findings),
        Service::Closed(_) if findings.has(Code::ServiceDown) => {
            return answer(AnswerState::No, "No: an operator has closed the service.");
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
            let doubt = if survey.is_cut_off(centre) {
                "it serves"
            } else {
                "it is off or only cut off"
            };
            let text = format!("Not here. {lost}; this node cannot know whether {doubt}.");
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
        OutageCause::OldRules => format!("{centre} has the rules of an earlier release"),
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
            OldPrimary::CutOff => format!("runs, but is cut off from {primary}"),
            OldPrimary::Calling => "runs, but is not back yet".to_owned(),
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
