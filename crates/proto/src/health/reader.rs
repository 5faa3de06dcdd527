//! Reads the assessment from a status response of any release.
//!
//! Nodes before release 0.5.0 send only a verdict and its `reasons`. This is the one place that
//! parses their text.

use std::borrow::Cow;

use super::Code;
use crate::operator::v1::{
    AnswerState, Assessment, FindingImpact, GetStatusResponse, HealthAnswer, HealthFinding,
    NextStep, PassedCheck, ProtectionMode, StepKind, Verdict,
};

/// The check under which `doctor` has always listed the reasons.
const CHECK: &str = "status";

/// Returns the node's assessment, or derives one from an older node's verdict and reasons.
#[must_use]
pub fn assessment(status: &GetStatusResponse) -> Cow<'_, Assessment> {
    match &status.assessment {
        Some(assessment) => Cow::Borrowed(assessment),
        None => Cow::Owned(from_reasons(status)),
    }
}

fn from_reasons(status: &GetStatusResponse) -> Assessment {
    // The verdict is the first reason's. Of the others, it is only known that they are no worse.
    let (first, later) = match status.verdict() {
        _ if status.digests_differ => (FindingImpact::Diverged, FindingImpact::Attention),
        Verdict::Ok => (FindingImpact::Note, FindingImpact::Note),
        Verdict::Warning => (FindingImpact::Attention, FindingImpact::Attention),
        Verdict::Error | Verdict::Unspecified => (FindingImpact::Service, FindingImpact::Attention),
    };
    let reasons = status.reasons.iter();
    let mut findings: Vec<HealthFinding> = reasons.map(|text| finding(text, later)).collect();
    let mut next = None;
    if let Some(worst) = findings.first_mut() {
        worst.set_impact(first);
        if first == FindingImpact::Service && status.verdict_before_opening() == Verdict::Warning {
            worst.set_precheck_impact(FindingImpact::Attention);
        }
        next = worst.next.clone();
    }
    let passed = (first == FindingImpact::Note).then(|| PassedCheck {
        check: CHECK.to_owned(),
        observed: status.summary.clone(),
        advice: String::new(),
    });
    Assessment {
        login: Some(login(status, &findings)),
        protection: Some(protection(status)),
        next,
        findings,
        passed_checks: passed.into_iter().collect(),
        predictions: Vec::new(),
        parts: Vec::new(),
    }
}

/// Splits `CODE: TEXT`, and an outage's `CAUSE: STEP; see RUNBOOK`. Other reasons have their advice
/// inside the text.
fn finding(reason: &str, impact: FindingImpact) -> HealthFinding {
    let coded = reason.split_once(": ");
    let coded = coded.and_then(|(name, text)| Some((Code::parse(name)?, text)));
    let code = coded.map(|(code, _)| code);
    let mut observed = coded.map_or(reason, |(_, text)| text);
    let mut runbook = code.map_or("", Code::runbook);
    let mut step = "follow the advice in the finding";
    if code == Some(Code::ServiceDown) {
        (observed, runbook) = observed
            .rsplit_once("; see ")
            .unwrap_or((observed, runbook));
        (observed, step) = observed.split_once(": ").unwrap_or((observed, step));
    }
    HealthFinding {
        code: code.map_or("", Code::as_str).to_owned(),
        impact: impact.into(),
        observed: observed.to_owned(),
        next: (impact != FindingImpact::Note).then(|| NextStep {
            kind: StepKind::Physical.into(),
            text: step.to_owned(),
            ..NextStep::default()
        }),
        runbook: runbook.to_owned(),
        check: code.map_or(CHECK, Code::check).to_owned(),
        ..HealthFinding::default()
    }
}

fn answer(state: AnswerState, text: impl Into<String>) -> HealthAnswer {
    HealthAnswer {
        state: state.into(),
        text: text.into(),
    }
}

fn login(status: &GetStatusResponse, findings: &[HealthFinding]) -> HealthAnswer {
    let has = |code| findings.iter().any(|finding| finding.is(code));
    if has(Code::ServiceDown) || has(Code::ClockAhead) {
        return answer(AnswerState::No, "No.");
    }
    match status.centres.iter().find(|centre| centre.serving) {
        Some(serving) => answer(AnswerState::Yes, format!("Yes, at {}.", serving.centre)),
        None if status.verdict() == Verdict::Error => {
            answer(AnswerState::Unknown, "This node cannot know.")
        }
        None => answer(AnswerState::NoAsPlanned, "No: no session is open."),
    }
}

fn protection(status: &GetStatusResponse) -> HealthAnswer {
    match &status.protection {
        Some(found) if found.degraded_time.is_some() => {
            answer(AnswerState::No, "No: replication is degraded.")
        }
        _ if status.verdict() == Verdict::Error => {
            answer(AnswerState::Unknown, "This node cannot know.")
        }
        None => answer(AnswerState::NoAsPlanned, "No: there is only one centre."),
        Some(found) if found.mode() == ProtectionMode::Async => {
            answer(AnswerState::NoAsPlanned, "No: replication is asynchronous.")
        }
        Some(_) => answer(AnswerState::Yes, "Yes: replication is synchronous."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn older(verdict: Verdict, reasons: &[&str]) -> GetStatusResponse {
        GetStatusResponse {
            verdict: verdict.into(),
            reasons: reasons.iter().map(|text| (*text).to_owned()).collect(),
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn an_older_nodes_outage_has_its_cause_step_and_runbook() {
        let outage = "SERVICE_DOWN: no leader: restore its nodes; see docs/runbooks/nodes.md";
        let mut status = older(Verdict::Error, &[outage, "node 2: it is behind"]);
        let read = assessment(&status).into_owned();
        assert_eq!(read.login.unwrap().state(), AnswerState::No);
        assert_eq!(read.next.unwrap().text, "restore its nodes");
        let (first, second) = (&read.findings[0], &read.findings[1]);
        assert!(first.is(Code::ServiceDown));
        assert_eq!(first.observed, "no leader");
        assert_eq!(first.runbook, "docs/runbooks/nodes.md");
        assert_eq!(first.doctor_verdict(), Verdict::Error);
        assert_eq!(second.observed, "node 2: it is behind");
        assert_eq!(second.status_verdict(), Verdict::Warning);

        // A due session must not stop the drill that will open it.
        status.set_verdict_before_opening(Verdict::Warning);
        let read = assessment(&status);
        assert_eq!(read.findings[0].doctor_verdict(), Verdict::Warning);
    }

    #[test]
    fn the_reasons_of_a_healthy_older_node_are_notes() {
        let status = older(Verdict::Ok, &["a shadow drill is running"]);
        let read = assessment(&status);
        assert_eq!(read.findings[0].impact(), FindingImpact::Note);
        assert_eq!(read.next, None);
        assert_eq!(read.passed_checks.len(), 1);
    }
}
