//! Renders the nodes' assessment: the three answers, the findings and the predictions.

use std::path::Path;

use proto::health::Code;
use proto::operator::v1::{
    AnswerState, Assessment, DataAtRisk, FindingImpact, HealthAnswer, HealthFinding,
    LossPrediction, LostPart, NextStep, PartStatus, StepKind, Verdict,
};

use super::screen::{step_lines, wrapped};
use crate::exit::Failure;
use crate::render::wire;

const LOGIN: &str = "Can people log in?      ";
const PROTECTION: &str = "Is the data protected?  ";
const NEXT: &str = "What must I do?         ";

/// The assessment when no node responds. The fault may be on the operator's side.
pub(super) fn without_node(failure: &Failure, only: Option<u64>) -> Assessment {
    let (who, step) = match only {
        Some(node) => (
            format!("node {node} does not respond"),
            "run tidemark status without --node",
        ),
        None => (
            "no node responds".to_owned(),
            "check this machine's network, and start the nodes' machines. If the data of both \
             centres is destroyed, follow docs/runbooks/restore.md",
        ),
    };
    let unknown = HealthAnswer {
        state: AnswerState::Unknown.into(),
        text: format!("Cannot know: {who} to this machine."),
    };
    let text = crate::operator::tls::next_step(&failure.what).unwrap_or(step);
    Assessment {
        login: Some(unknown.clone()),
        protection: Some(unknown),
        next: Some(NextStep {
            kind: StepKind::Physical.into(),
            text: text.to_owned(),
            ..NextStep::default()
        }),
        ..Assessment::default()
    }
}

/// The three answers, then the finding that the step resolves, then the other findings.
pub(super) fn text(assessment: &Assessment, profile: Option<&Path>) -> String {
    let answer = |label: &str, answer: Option<&HealthAnswer>| {
        wrapped(label, answer.map_or("Cannot know.", |it| it.text.as_str()))
    };
    let mut lines = vec![
        answer(LOGIN, assessment.login.as_ref()),
        answer(PROTECTION, assessment.protection.as_ref()),
    ];
    match &assessment.next {
        Some(step) => lines.extend(step_lines(NEXT, step, profile)),
        None => lines.push(format!("{NEXT}Nothing.")),
    }
    // The waiting approvals have a line of their own.
    let findings = assessment.findings.iter();
    let (advice, faults): (Vec<&HealthFinding>, Vec<&HealthFinding>) = findings
        .filter(|finding| finding.check != Code::ApprovalPending.check())
        .partition(|it| it.status_verdict() == Verdict::Ok && it.doctor_verdict() == Verdict::Ok);
    for finding in &faults {
        lines.push(String::new());
        let observed = format!("{}: {}", finding.code, finding.observed);
        lines.push(wrapped(&label(finding), &observed));
        if !finding.effect.is_empty() {
            lines.push(wrapped("  Effect: ", &finding.effect));
        }
        // Several findings may share the step that is already on the screen.
        let own_step = finding.next.as_ref();
        if let Some(step) = own_step.filter(|step| Some(*step) != assessment.next.as_ref()) {
            lines.extend(step_lines("  Later: ", step, profile));
        }
        if !finding.runbook.is_empty() {
            lines.push(format!("  Runbook: {}", finding.runbook));
        }
    }
    if !faults.is_empty() && !advice.is_empty() {
        lines.push(String::new());
    }
    lines.extend(advice.iter().map(|it| note(it)));
    lines.join("\n")
}

/// A note about a healthy cluster asks for nothing now, so it has at most a harmless command.
fn note(finding: &HealthFinding) -> String {
    let step = finding.next.as_ref();
    let step = step.filter(|step| step.kind() == StepKind::Command && step.check_first.is_empty());
    let command = step.map(|step| format!(": {}", step.command_line()));
    let text = format!("{}{}", finding.observed, command.unwrap_or_default());
    wrapped(&label(finding), &text)
}

fn label(finding: &HealthFinding) -> String {
    let word = match finding.status_verdict() {
        Verdict::Ok => "NOTE",
        Verdict::Warning => "WARNING",
        Verdict::Error | Verdict::Unspecified => "ERROR",
    };
    format!("{word:<9}")
}

/// One line for each single loss; `None` if the node cannot know.
pub(super) fn predictions_text(predictions: &[LossPrediction]) -> Option<String> {
    let names = predictions.iter().map(|it| it.name.chars().count());
    let width = names.max()?;
    let mut lines = vec!["If one part were lost now:".to_owned()];
    for prediction in predictions {
        let label = format!("  {:<width$}  ", prediction.name);
        lines.push(wrapped(&label, &prediction.text));
    }
    Some(lines.join("\n"))
}

pub(super) fn document(assessment: &Assessment) -> serde_json::Value {
    serde_json::json!({
        "login": assessment.login.as_ref().map(answer_document),
        "protection": assessment.protection.as_ref().map(answer_document),
        "next": assessment.next.as_ref().map(step_document),
    })
}

/// The name of an answer's state in JSON.
pub(crate) fn state_name(answer: &HealthAnswer) -> &'static str {
    match answer.state() {
        AnswerState::Yes => "yes",
        AnswerState::No => "no",
        AnswerState::NoAsPlanned => "no-as-planned",
        AnswerState::Unknown | AnswerState::Unspecified => "unknown",
    }
}

/// The name of a finding's impact in JSON.
pub(crate) fn impact_name(finding: &HealthFinding) -> &'static str {
    match finding.impact() {
        FindingImpact::Note => "note",
        FindingImpact::Attention => "attention",
        FindingImpact::Redundancy => "redundancy",
        FindingImpact::Service => "service",
        FindingImpact::Diverged => "diverged",
        FindingImpact::Unspecified => "unknown",
    }
}

fn answer_document(answer: &HealthAnswer) -> serde_json::Value {
    serde_json::json!({ "state": state_name(answer), "text": answer.text })
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

fn step_document(step: &NextStep) -> serde_json::Value {
    let kind = match step.kind() {
        StepKind::Wait => "wait",
        StepKind::Physical => "physical",
        StepKind::Command => "command",
        StepKind::Unspecified => "unknown",
    };
    serde_json::json!({
        "kind": kind,
        "text": step.text,
        "check_first": non_empty(&step.check_first),
        "command": step.command,
        "operators": step.operator_count,
    })
}

pub(super) fn finding_document(finding: &HealthFinding) -> serde_json::Value {
    serde_json::json!({
        "code": non_empty(&finding.code),
        "impact": impact_name(finding),
        "effect": finding.effect,
        "observed": finding.observed,
        "next": finding.next.as_ref().map(step_document),
        "runbook": non_empty(&finding.runbook),
        "check": finding.check,
        "since": finding.since_time.as_ref().map(|at| wire::local(Some(at))),
        "nodes": finding.node_ids,
    })
}

pub(super) fn prediction_document(prediction: &LossPrediction) -> serde_json::Value {
    let part = match prediction.part() {
        LostPart::Primary => "primary",
        LostPart::Secondary => "secondary",
        LostPart::Witness => "witness",
        LostPart::Link => "link",
        LostPart::Unspecified => "unknown",
    };
    let data_at_risk = match prediction.data_at_risk() {
        DataAtRisk::None => "none",
        DataAtRisk::Recent => "recent",
        DataAtRisk::SinceBackup => "since-backup",
        DataAtRisk::Unspecified => "unknown",
    };
    serde_json::json!({
        "part": part,
        "name": prediction.name,
        "serving_centre": non_empty(&prediction.serving_centre),
        "data_at_risk": data_at_risk,
        "operators": prediction.operator_count,
        "outage_seconds": prediction.outage_seconds,
        "text": prediction.text,
    })
}

pub(super) fn part_document(part: &PartStatus) -> serde_json::Value {
    let name = |wire: &str, prefix| {
        let name = wire
            .trim_start_matches(prefix)
            .replace("UNSPECIFIED", "unknown");
        name.to_lowercase().replace('_', "-")
    };
    serde_json::json!({
        "kind": name(part.kind().as_str_name(), "PART_KIND_"),
        "name": part.name,
        "state": name(part.state().as_str_name(), "PART_STATE_"),
        "text": part.text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(code: &str, impact: FindingImpact, command: &[&str]) -> HealthFinding {
        HealthFinding {
            code: code.to_owned(),
            impact: impact.into(),
            observed: "Something was observed.".to_owned(),
            next: Some(NextStep {
                text: "Do it.".to_owned(),
                command: command.iter().map(|word| (*word).to_owned()).collect(),
                ..NextStep::default()
            }),
            ..HealthFinding::default()
        }
    }

    #[test]
    fn the_first_step_is_printed_once_and_later_steps_follow_their_findings() {
        let findings = vec![
            finding("FIRST", FindingImpact::Service, &["tidemark", "one"]),
            finding("SECOND", FindingImpact::Attention, &["tidemark", "two"]),
            finding("THIRD", FindingImpact::Note, &["tidemark", "three"]),
        ];
        let assessment = Assessment {
            next: findings[0].next.clone(),
            findings,
            ..Assessment::default()
        };
        let shown = text(&assessment, None);
        let order = [
            "What must I do?",
            "\n    tidemark one\n",
            "ERROR    FIRST",
            "WARNING  SECOND",
            "\n    tidemark two\n",
            "NOTE     Something",
        ];
        let places = order.map(|part| shown.find(part).expect(&shown));
        assert!(places.is_sorted(), "{shown}");
        assert_eq!(shown.matches("tidemark").count(), 2, "{shown}");
    }

    #[test]
    fn without_a_node_the_answers_are_unknown_and_there_is_a_step() {
        let assessment = without_node(&Failure::pre_check("no node answers"), None);
        let shown = text(&assessment, None);
        assert_eq!(shown.matches("Cannot know").count(), 2, "{shown}");
        assert!(shown.contains("start the nodes' machines"), "{shown}");
        assert_eq!(document(&assessment)["login"]["state"], "unknown");
    }
}
