//! Checks the sessions and the timetable: rollovers, unplanned openings, drills and paused codes.

use domain::UnixMs;
use domain::auth::used_steps;
use domain::schedule::calendar::{self, Session, Severity};
use domain::schedule::session::unplanned::{BoundaryOutcome, Unplanned};
use domain::schedule::session::{Plan, shadow};
use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, RolloverStatus};

use super::finding::{Finding, Findings, Step};
use super::outage::{roll_over, start_nodes};
use super::survey::Survey;
use crate::edge::monitor::service::Service;
use crate::edge::monitor::views::current_branch_plan;
use crate::health::rules;

/// Operators can force the primary to resume without knowing whether the secondary opened its
/// session. If the secondary stays unreachable, the status warns of a possible branch for this long
/// after the session's end.
const UNRECORDED_BRANCH_MS: u64 = 24 * 3_600_000;
const WEEK_MS: u64 = 7 * 24 * 3_600_000;
/// The calendar cannot know whether the secondary has opened a session without the primary, and a
/// session's `source` is optional.
const IGNORED_LINTS: [&str; 2] = ["SESSION_NOT_OPENED", "NO_SOURCE"];
pub(super) const CLOSED: &str = "CLOSED_BY_OPERATOR";

pub(super) fn check(survey: &Survey<'_>, counts: Option<&RolloverStatus>, findings: &mut Findings) {
    let (edge, state, now) = (survey.edge, survey.state, survey.now);
    if let Some(plan) = current_branch_plan(state) {
        rollover(survey, plan, counts, findings);
    }
    findings.all.extend(paused_codes(survey));
    findings.all.extend(forced_without_evidence(survey));
    let orders = edge.node().order_store().orders().into_iter();
    for order in orders.filter(|order| state.plan(&order.session.id).is_none()) {
        findings.add(unplanned(&Unplanned { order, found: None }));
    }
    let known = state
        .unplanned()
        .filter_map(|plan| plan.unplanned.as_deref());
    findings.all.extend(known.map(unplanned));
    if let Some(plan) = shadow::plan(state) {
        let stage = if plan.closed_at.is_none() {
            "is running"
        } else {
            "is ending"
        };
        let Session { id, centre, .. } = &plan.session;
        let observed =
            format!("shadow drill {id} {stage} at {centre}; it does not affect production");
        findings.add(Finding::new(
            Code::ShadowDrillRunning,
            Impact::Note,
            observed,
        ));
    }
    let problems = calendar::lint_for_cluster(state, state.calendar(), now).into_iter();
    // A node that has missed entries may not know that the service was reopened.
    let is_closed = survey.superseded.is_none() && matches!(survey.service, Service::Closed(_));
    let problems = problems.filter(|one| {
        (is_closed || one.code != CLOSED)
            && !IGNORED_LINTS.contains(&one.code.as_str())
            && !one.is_distant(state.calendar(), now)
    });
    findings
        .all
        .extend(problems.map(|one| timetable(survey, &one)));
}

fn timetable(survey: &Survey<'_>, problem: &calendar::Finding) -> Finding {
    if problem.code == CLOSED {
        let step = Step::command("reopen the service", "calendar set --reopen")
            .reason("resume the service")
            .check_first("the cause of the closing has ended");
        let observed = "an operator closed the service, which is meant to be always open";
        return Finding::new(Code::ServiceDown, Impact::Service, observed)
            .precheck(Impact::Attention)
            .effect("nobody can log in")
            .step(step);
    }
    let impact = match problem.severity {
        Severity::Warning => Impact::Attention,
        Severity::Error => Impact::Service,
    };
    let step = match (problem.code.as_str(), survey.secondary()) {
        ("CENTRE_WITHOUT_NODES", Some(from)) => Step::command(
            format!("move the sessions of {from}, unless it returns in time"),
            &format!("calendar move --from {from} --to {}", survey.primary()),
        )
        .reason(format!("{from} has no nodes")),
        ("SECONDARY_MISSING", Some(centre)) => Step::wait(format!("wait until {centre} is back")),
        (_, _) => Step::physical(
            "correct the timetable file as the finding says, and load it with tidemark calendar set",
        ),
    };
    let observed = format!("calendar: {}", problem.what);
    // A drill that is months away must not keep anybody up after a takeover.
    let can_wait = (problem.first_opens).is_some_and(|at| at.since(survey.now) > WEEK_MS);
    let finding = if can_wait {
        Finding::new(Code::TimetableProblem, Impact::Note, observed).precheck(impact)
    } else {
        Finding::new(Code::TimetableProblem, impact, observed)
    };
    finding
        .effect("a session may not open as planned")
        .step(step)
}

fn rollover(
    survey: &Survey<'_>,
    plan: &Plan,
    counts: Option<&RolloverStatus>,
    findings: &mut Findings,
) {
    let (state, id) = (survey.state, &plan.session.id);
    let blocked = |observed: String, session: &Session| {
        Finding::new(Code::RolloverPending, Impact::Service, observed)
            .effect("the next session cannot begin")
            .step(roll_over(survey, session))
    };
    let first = state.active_branch().filter(|first| *first != id);
    if let Some(first) = first.and_then(|first| state.plan(first)) {
        let observed = format!("{id} cannot begin before {} has ended", first.session.id);
        findings.add(blocked(observed, &first.session));
    } else if rules::is_rollover_overdue(plan, state, survey.now) {
        findings.add(blocked(
            format!("the rollover of {id} is overdue"),
            &plan.session,
        ));
    }
    let Some(counts) = counts else { return };
    let due = consensus::cluster::session::reconcile::rollover_due(plan, state);
    let closes = plan.closed_at.unwrap_or(plan.session.closes);
    let due = due.map_or_else(
        || "the rollover".to_owned(),
        |due| due.max(closes).to_string(),
    );
    let (observed, step) = match counts.must_repeat_count {
        Some(0) => {
            findings.otherwise(
                Code::RolloverPending,
                format!("{id}: nothing to repeat; due before {due}"),
            );
            return;
        }
        Some(items) => {
            let step = match plan.closed_at {
                Some(_) => roll_over(survey, &plan.session),
                None => Step::wait("wait until the session has closed"),
            };
            (
                format!("{id}: {items} changes must be repeated or waived before {due}"),
                step,
            )
        }
        None => (
            format!("{id}: no node of its branch is reachable"),
            Step::physical(start_nodes(survey, &plan.session.centre)),
        ),
    };
    findings.add(Finding::upkeep(Code::RolloverPending, Impact::Attention, observed).step(step));
}

/// The end of the serving line's pause of codes, if it has one in an open session.
pub(super) fn codes_paused_until(survey: &Survey<'_>) -> Option<UnixMs> {
    let serving = survey.edge.router().serving_line().state();
    let now = survey.edge.now(&serving);
    serving.open_session(now).ok()?;
    used_steps::paused_until(&serving, now)
}

fn paused_codes(survey: &Survey<'_>) -> Option<Finding> {
    let until = codes_paused_until(survey)?;
    let observed =
        format!("codes are refused until {until}, because another line may have accepted them");
    let finding = Finding::new(Code::CodesPaused, Impact::Attention, observed);
    Some(
        finding
            .effect("people with an app must wait for its next code")
            .step(Step::wait(format!(
                "wait until {until}, when the pause of codes ends by itself"
            ))),
    )
}

/// Reports the last session that paused the main line, if operators ended it by force and the
/// evidence from its branch may still arrive.
fn forced_without_evidence(survey: &Survey<'_>) -> Option<Finding> {
    let (state, is_forced) = (survey.state, Plan::ended_without_secondary);
    let pausing = state
        .plans()
        .filter(|plan| plan.shadow.is_none() && (plan.boundary.is_some() || is_forced(plan)));
    let last = pausing.max_by_key(|plan| plan.opened_at)?;
    let Session {
        id, centre, closes, ..
    } = &last.session;
    // Only the secondary knows whether it opened the session without the primary.
    let may_be_unrecorded = last.was_never_opened()
        && survey.now.since(*closes) < UNRECORDED_BRANCH_MS
        && survey.node_at(centre).is_none();
    (is_forced(last) && (last.awaits_evidence(state) || may_be_unrecorded)).then(|| {
        let observed = format!(
            "the primary was resumed without the evidence of {id}, so suspensions on its branch \
             are unknown"
        );
        let step = format!("restore the nodes of {centre}, and the evidence is attached");
        Finding::new(Code::RemovalGap, Impact::Attention, observed)
            .effect("access that the session removed may work")
            .step(Step::physical(step))
    })
}

fn unplanned(unplanned: &Unplanned) -> Finding {
    let (order, id) = (&unplanned.order, &unplanned.order.session.id);
    let missing = order
        .degraded_since
        .map(|since| format!("; it lacks the writes that the primary acknowledged since {since}"));
    let (found, step) = match unplanned.found {
        None => (
            "the main line does not know of it yet".to_owned(),
            Step::physical("start the primary before the rollover is due"),
        ),
        Some(BoundaryOutcome::OnMainLine) => (
            "boundary on the main line".to_owned(),
            Step::wait("this ends with the session's rollover"),
        ),
        Some(BoundaryOutcome::NotOnMainLine { from }) => (
            format!("boundary not on the main line from entry {from} on"),
            Step::wait(
                "this ends with the session's rollover, whose report lists the lost changes",
            ),
        ),
    };
    let observed = format!(
        "{id} was opened without the primary by {} at {}: it starts from entry {}; entries up to {} \
         are known to be committed, and it includes {} later changes{}; {found}",
        order.by,
        order.at,
        order.boundary.index,
        order.committed.index,
        order.used_count,
        missing.unwrap_or_default(),
    );
    Finding::new(Code::SessionUnplanned, Impact::Attention, observed).step(step)
}
