//! Assesses the cluster. The status, `doctor`, the status page and the metrics all show the result.
//!
//! Each check reads the `Survey` and adds findings. The verdict, the summary, the reasons and the
//! three answers derive from those. Nothing here polls a peer or needs a quorum.

use std::cmp::Reverse;

use proto::health::Code;
use proto::operator::v1::{
    Assessment, FindingImpact as Impact, PassedCheck, RemovalCheck, RolloverStatus, Verdict,
};

use self::finding::{Finding, Findings, Step};
use crate::edge::Edge;
use crate::edge::monitor::views;
use crate::health::probes;

mod admission;
mod answers;
mod backlog;
mod callers;
mod certificates;
mod finding;
mod grants;
mod hosts;
mod keys;
mod mail;
mod nodes;
mod openings;
mod outage;
mod parts;
mod predictions;
mod progress;
mod protection;
mod removals;
mod revocations;
mod sessions;
mod settings;
mod survey;
mod timetable;
mod unused;
mod upkeep;
mod withdrawals;

pub(super) use nodes::is_contested;
pub(super) use survey::Survey;

/// The assessment, and the fields of the status that derive from it.
pub(super) struct Judgement {
    pub(super) assessment: Assessment,
    pub(super) verdict: Verdict,
    pub(super) verdict_before_opening: Verdict,
    pub(super) summary: String,
    pub(super) reasons: Vec<String>,
    pub(super) removal_checks: Vec<RemovalCheck>,
}

/// Assesses the cluster from the peers' latest reports.
pub(crate) fn assess(edge: &Edge) -> Assessment {
    let (state, mut views) = (edge.node().main().state(), views::nodes(edge));
    judge(&Survey::new(edge, &state, &mut views, &[]), None).assessment
}

/// Describes the first reason why reachable nodes cannot use the witness.
pub(super) fn witness_problem(views: &[views::NodeView]) -> Option<String> {
    protection::unusable_witness(views)
        .first()
        .map(Finding::reason)
}

/// Runs every check. `rollover` has the branch's counts, if the caller has polled them.
pub(super) fn judge(survey: &Survey<'_>, rollover: Option<&RolloverStatus>) -> Judgement {
    let (state, mut findings) = (survey.state, Findings::default());
    nodes::check(survey, &mut findings);
    hosts::check(survey, &mut findings);
    let mut caller_parts = Vec::new();
    certificates::check(survey, &mut findings);
    if state.primary().is_some() {
        caller_parts = callers::check(survey, &mut findings);
        admission::check(survey, &mut findings);
        protection::check(survey, &mut findings);
        sessions::check(survey, rollover, &mut findings);
        openings::check(survey, &mut findings);
        withdrawals::check(survey, &mut findings);
        removals::check(survey, &mut findings);
        upkeep::check(survey, &mut findings);
        grants::check(survey, &mut findings);
        keys::check(survey, &mut findings);
        revocations::check(survey, &mut findings);
        mail::check(survey, &mut findings);
        timetable::check(survey, &mut findings);
        settings::check(survey, &mut findings);
        unused::check(survey, &mut findings);
        backlog::check(survey, &mut findings);
        // This comes last, because an outage takes its step from the finding that causes it.
        outage::check(survey, &mut findings);
    }
    let mut parts = parts::of_cluster(survey, findings.has(Code::ServiceDown));
    parts.extend(caller_parts);
    // Never report OK while this node's readiness probe fails.
    if findings.all.iter().all(|one| one.impact == Impact::Note)
        && let Err(why) = probes::readiness(survey.edge)
    {
        let step = Step::wait("wait a few seconds; if it lasts, read this node's log");
        findings
            .add(Finding::new(Code::NodeNotReady, Impact::Attention, why.to_string()).step(step));
    }
    let all = &mut findings.all;
    all.sort_by_key(|one| (Reverse(one.impact.verdict()), one.code));

    let messages: Vec<_> = findings.all.iter().map(|one| one.message(state)).collect();
    let worst = findings
        .all
        .first()
        .filter(|one| one.impact != Impact::Note);
    let verdict = worst.map_or(Verdict::Ok, |one| one.impact.verdict());
    let before_opening =
        (messages.iter()).map(|one| one.status_verdict().min(one.doctor_verdict()));
    let summary = answers::summary(survey, worst);
    let mut passed_checks = findings.passed(state);
    let general = Code::ServiceDown.check();
    if (messages.iter()).all(|one| one.check != general || one.impact() == Impact::Note) {
        passed_checks.push(PassedCheck {
            check: general.to_owned(),
            observed: summary.clone(),
            advice: String::new(),
        });
    }
    let text = |finding: &Finding| state.calendar().zone.localise(&finding.reason());
    let removal_check = |finding: &Finding| {
        (finding.code == Code::RemovalGap).then(|| RemovalCheck {
            check: "GAP".to_owned(),
            verdict: finding.message(state).doctor_verdict().into(),
            text: text(finding),
        })
    };
    Judgement {
        verdict,
        verdict_before_opening: before_opening.max().unwrap_or(Verdict::Ok),
        summary,
        reasons: findings.all.iter().map(text).collect(),
        removal_checks: findings.all.iter().filter_map(removal_check).collect(),
        assessment: Assessment {
            login: Some(answers::login(survey, &findings)),
            protection: Some(answers::protection(survey)),
            next: worst.and_then(|one| one.message(state).next),
            findings: messages,
            passed_checks,
            predictions: predictions::predict(survey, &findings),
            parts,
        },
    }
}
