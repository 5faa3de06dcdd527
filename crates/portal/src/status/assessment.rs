//! The node's answers, findings and predictions, as the status page shows them. They are in English.

use proto::health::{Code, reader};
use proto::operator::v1::{GetStatusResponse, HealthFinding, LossPrediction, NextStep, Verdict};

use crate::web::Tone;

pub(super) struct AssessmentView {
    pub(super) login: String,
    pub(super) protection: String,
    /// The step of the most urgent problem, if there is one.
    pub(super) next: Option<StepView>,
    /// That problem.
    pub(super) cause: Option<FindingView>,
    /// The other problems, and the notes.
    pub(super) others: Vec<FindingView>,
    pub(super) predictions: Vec<LossPrediction>,
    findings: Vec<HealthFinding>,
}

pub(super) struct StepView {
    pub(super) text: String,
    pub(super) check_first: String,
    pub(super) command: String,
    pub(super) operator_count: u32,
}

pub(super) struct FindingView {
    pub(super) code: String,
    pub(super) text: String,
    /// Its step in one sentence; empty if it has none.
    pub(super) step: String,
    pub(super) runbook: String,
}

impl AssessmentView {
    pub(super) fn new(status: &GetStatusResponse) -> Self {
        let assessment = reader::assessment(status).into_owned();
        let mut others: Vec<_> = assessment.findings.iter().map(FindingView::new).collect();
        let mut findings = assessment.findings.iter();
        let urgent = findings.position(|finding| finding.status_verdict() != Verdict::Ok);
        let cause = urgent.map(|index| others.remove(index));
        Self {
            login: assessment.login.unwrap_or_default().text,
            protection: assessment.protection.unwrap_or_default().text,
            next: assessment.next.as_ref().map(StepView::new),
            cause,
            others,
            predictions: assessment.predictions,
            findings: assessment.findings,
        }
    }

    pub(super) fn has(&self, code: Code) -> bool {
        self.findings.iter().any(|finding| finding.is(code))
    }

    /// The tone of a stalled node: bad if its stall affects the service.
    pub(super) fn stall_tone(&self, node_id: u64) -> Tone {
        let is_error = self.findings.iter().any(|finding| {
            finding.is(Code::NodeStalled)
                && finding.node_ids.contains(&node_id)
                && finding.status_verdict() == Verdict::Error
        });
        if is_error { Tone::Bad } else { Tone::Warning }
    }
}

impl StepView {
    fn new(step: &NextStep) -> Self {
        Self {
            text: step.text.clone(),
            check_first: step.check_first.clone(),
            command: step.command_line(),
            operator_count: step.operator_count.max(1),
        }
    }
}

impl FindingView {
    fn new(finding: &HealthFinding) -> Self {
        let mut parts = vec![finding.observed.as_str(), finding.effect.as_str()];
        parts.retain(|part| !part.is_empty());
        let step = finding.next.as_ref().map(NextStep::sentence);
        Self {
            code: finding.code.clone(),
            text: parts.join("; "),
            step: step.unwrap_or_default(),
            runbook: finding.runbook.clone(),
        }
    }
}
