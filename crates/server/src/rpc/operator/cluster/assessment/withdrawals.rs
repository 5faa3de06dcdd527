//! Checks the old windows of changed sessions, and whether both centres have served at once.

use consensus::cluster::monitor::facts::FenceHook;
use domain::removal::ledger;
use domain::schedule::calendar::Session;
use domain::schedule::session::withdrawn::{self, WithdrawnWindow};
use domain::schedule::session::{Plan, rival};
use domain::topology::protection::Mode;
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::outage::start_nodes;
use super::survey::Survey;

const RUNBOOK: &str = "docs/runbooks/abandon.md#a-withdrawn-session";
/// A healthy secondary gives a window up well within this time.
const SETTLING_MS: u64 = 3_000;
/// The finding that both centres served lasts at least this long, so that its alert reaches somebody.
const BOTH_SERVED_MS: u64 = 3_600_000;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let is_waiting = |window: &&WithdrawnWindow| {
        !window.is_settled
            && survey.now < window.session.opens
            && survey.now.since(window.at) >= SETTLING_MS
    };
    let waiting = withdrawn::kept(survey.state).filter(is_waiting);
    findings
        .all
        .extend(waiting.map(|window| kept(survey, &window.session)));
    let plans = survey.state.plans();
    findings
        .all
        .extend(plans.filter_map(|plan| both_served(survey, plan)));
}

fn describe(survey: &Survey<'_>, session: &Session) -> String {
    format!(
        "{} has not given up the old window of {}, from {} to {}",
        session.centre,
        session.id,
        survey.short_time(session.opens),
        survey.short_time(session.closes),
    )
}

fn kept(survey: &Survey<'_>, session: &Session) -> Finding {
    Finding::new(
        Code::WindowKept,
        Impact::Attention,
        describe(survey, session),
    )
    .effect("the primary will serve nobody in that window")
    .step(step(survey, session))
}

/// Reports a primary that is paused for a withdrawn window.
pub(super) fn pause(survey: &Survey<'_>, session: &Session) -> Finding {
    let observed = format!(
        "the primary is paused, because {}",
        describe(survey, session)
    );
    Finding::new(Code::ServiceDown, Impact::Service, observed)
        .since(Some(session.opens))
        .step(step(survey, session))
        .runbook(RUNBOOK)
}

fn step(survey: &Survey<'_>, session: &Session) -> Step {
    let (id, centre) = (&session.id, &session.centre);
    if let Some(plan) = survey
        .state
        .plan(id)
        .filter(|plan| plan.is_unplanned_and_unfinished())
    {
        return super::outage::roll_over(survey, &plan.session);
    }
    if !survey.has_leader() {
        return Step::physical(start_nodes(survey, survey.primary()));
    }
    if survey.reaches(centre) {
        return Step::wait(format!(
            "wait until {centre} has given it up; if a node there has voted to open it, that is when the window ends"
        ));
    }
    let start = start_nodes(survey, centre);
    let can_commit = survey.state.policy().protection != Mode::Strict;
    let Some(node) = survey.node_at(survey.primary()).filter(|_| can_commit) else {
        return Step::physical(start);
    };
    let command = format!(
        "session abandon {id} --approve --node {} --confirm {id}",
        node.id
    );
    let step = Step::physical(format!("{start}; if {centre} is lost, abandon the window"));
    // A fence holds only for now.
    let step = if session.opens <= survey.now && node.facts.fence_hook == FenceHook::Ok {
        step.or_run(&format!("{command} --fence"))
            .check_first(format!("{centre} will not return in time"))
    } else {
        let until = survey.short_time(session.closes);
        step.or_run(&format!("{command} --accept-split-brain"))
            .check_first(format!(
                "every node of {centre} is powered off, and stays off until {until}"
            ))
    };
    step.reason(format!("{centre} is lost"))
        .by_operators(survey.operators())
}

fn both_served(survey: &Survey<'_>, plan: &Plan) -> Option<Finding> {
    let (state, id) = (survey.state, &plan.session.id);
    let is_unanswered = ledger::history(state, id).is_some_and(|history| history.unanswered > 0);
    let ends = (plan.final_record.as_ref()).map(|record| record.at.plus(BOTH_SERVED_MS));
    if !is_unanswered && ends.is_some_and(|ends| ends <= survey.now) {
        return None;
    }
    let (from, until) = rival::overlap(state, plan, survey.now)?;
    let observed = format!(
        "both centres were open for logins from {} to {}: {} opened {id} while the primary served",
        survey.short_time(from),
        survey.short_time(until),
        plan.session.centre,
    );
    let step = match ends {
        None => {
            Step::wait("wait: the leader closes the branch, and holds the access that it removed")
        }
        Some(ends) => Step::physical(format!(
            "review that period with tidemark audit list, and with --line {id}; this ends at {}, \
             once the session's items are answered",
            survey.short_time(ends)
        )),
    };
    let finding = Finding::new(Code::BothCentresServed, Impact::Service, observed);
    Some(
        finding
            .effect("access that one centre removed may have worked at the other")
            .step(step),
    )
}
