//! The node's answers, findings and predictions, as the status page shows them. They are in English.

use proto::health::Code;
use proto::operator::v1::{
    AnswerState, Assessment, HealthAnswer, HealthFinding, LossPrediction, NextStep, Verdict,
};

use super::runbooks::{LinkedText, RunbookLink};
use crate::i18n::StatusTexts;
use crate::web::Tone;

pub(super) struct AssessmentView {
    pub(super) login: AnswerView,
    pub(super) protection: AnswerView,
    /// Whether people cannot log in although they should, for whatever cause.
    pub(super) is_outage: bool,
    /// The step of the most urgent problem, if there is one.
    pub(super) next: Option<StepView>,
    /// That problem.
    pub(super) cause: Option<FindingView>,
    /// The other problems, and the notes.
    pub(super) others: Vec<FindingView>,
    pub(super) predictions: Vec<LossPrediction>,
    findings: Vec<HealthFinding>,
}

pub(super) struct AnswerView {
    pub(super) class: &'static str,
    pub(super) text: String,
}

#[derive(PartialEq, Eq)]
pub(super) struct StepView {
    pub(super) text: LinkedText,
    pub(super) check_first: String,
    pub(super) command: String,
    pub(super) operator_count: u32,
}

pub(super) struct FindingView {
    pub(super) class: &'static str,
    pub(super) severity: &'static str,
    pub(super) code: String,
    pub(super) text: String,
    pub(super) step: Option<StepView>,
    pub(super) runbook: RunbookLink,
}

impl AssessmentView {
    pub(super) fn new(t: &StatusTexts, assessment: Assessment) -> Self {
        let findings = assessment.findings;
        let mut others: Vec<_> = findings.iter().map(|it| FindingView::new(t, it)).collect();
        let urgent = findings
            .iter()
            .position(|finding| finding.status_verdict() != Verdict::Ok);
        let cause = urgent.map(|index| others.remove(index));
        let next = assessment.next.as_ref().map(StepView::new);
        // One step often resolves several findings. It is shown once.
        for finding in &mut others {
            finding.step.take_if(|step| Some(&*step) == next.as_ref());
        }
        let login = assessment.login.unwrap_or_default();
        // A node that cannot see the other centre leaves its answer open, but reports the outage.
        let is_down = findings.iter().any(|finding| finding.is(Code::ServiceDown));
        Self {
            is_outage: is_down || login.state() == AnswerState::No,
            login: AnswerView::new(login, Tone::Bad),
            protection: AnswerView::new(assessment.protection.unwrap_or_default(), Tone::Warning),
            next,
            cause,
            others,
            predictions: assessment.predictions,
            findings,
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

impl AnswerView {
    /// `fault` is the tone of an unplanned "No".
    fn new(answer: HealthAnswer, fault: Tone) -> Self {
        let tone = match answer.state() {
            AnswerState::Yes => Tone::Good,
            AnswerState::No => fault,
            AnswerState::Unknown => Tone::Warning,
            AnswerState::NoAsPlanned | AnswerState::Unspecified => Tone::Neutral,
        };
        Self {
            class: tone.class(),
            text: answer.text,
        }
    }
}

impl StepView {
    fn new(step: &NextStep) -> Self {
        Self {
            text: LinkedText::new(&step.text),
            check_first: step.check_first.clone(),
            command: step.command_line(),
            operator_count: step.operator_count.max(1),
        }
    }
}

impl FindingView {
    fn new(t: &StatusTexts, finding: &HealthFinding) -> Self {
        let mut parts = vec![finding.observed.as_str(), finding.effect.as_str()];
        parts.retain(|part| !part.is_empty());
        let (tone, severity) = match finding.status_verdict() {
            Verdict::Ok => (Tone::Neutral, t.note),
            Verdict::Warning => (Tone::Warning, t.warning),
            Verdict::Error | Verdict::Unspecified => (Tone::Bad, t.error),
        };
        Self {
            class: tone.class(),
            severity,
            code: finding.code.clone(),
            text: parts.join("; "),
            step: finding.next.as_ref().map(StepView::new),
            runbook: RunbookLink::new(&finding.runbook),
        }
    }
}
