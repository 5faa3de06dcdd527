//! Exports the node's assessment as metrics: its findings, and the three answers of `status`.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use proto::operator::v1::{AnswerState, Assessment, HealthAnswer, StepKind, Verdict};

use crate::edge::Edge;

/// Assesses the cluster from the peers' last reports, without I/O and without a quorum. The
/// assessment is made in a later layer, so the node passes the function in.
pub(crate) type Assess = fn(&Edge) -> Assessment;

type Gauges<const LABELS: usize> = Family<[(&'static str, String); LABELS], Gauge>;

/// Registers the metrics of one assessment. Its sentences are left out, because they can name
/// operators and participants.
pub(super) fn register(metrics: &mut Registry, assessment: &Assessment) {
    let findings: Gauges<2> = Family::default();
    for finding in &assessment.findings {
        let severity = severity(finding.status_verdict()).to_owned();
        let labels = [("code", finding.code.clone()), ("severity", severity)];
        findings.get_or_create(&labels).set(1);
    }
    let help = "1 for each finding that this node's status reports";
    metrics.register("finding", help, findings);

    let help = "Can people log in? 1 for this node's answer, and 0 for the others";
    metrics.register("login_state", help, states(assessment.login.as_ref()));
    let help = "Is the data protected? 1 for this node's answer, and 0 for the others";
    let protection = states(assessment.protection.as_ref());
    metrics.register("protection_state", help, protection);

    let kind = match assessment.next.as_ref().map(|step| step.kind()) {
        None | Some(StepKind::Unspecified) => "none",
        Some(StepKind::Wait) => "wait",
        Some(StepKind::Physical) => "physical",
        Some(StepKind::Command) => "command",
    };
    let next: Gauges<1> = Family::default();
    next.get_or_create(&[("kind", kind.to_owned())]).set(1);
    metrics.register("next_step", "The kind of the operator's next step", next);
}

/// Names a verdict as the alert rules name their severities.
fn severity(verdict: Verdict) -> &'static str {
    if verdict <= Verdict::Ok {
        "note"
    } else if verdict == Verdict::Warning {
        "warning"
    } else {
        "critical"
    }
}

/// Every state has a series, so that a rule can require all nodes to agree.
fn states(answer: Option<&HealthAnswer>) -> Gauges<1> {
    let current = answer.map_or(AnswerState::Unknown, HealthAnswer::state);
    let family: Gauges<1> = Family::default();
    for (state, name) in [
        (AnswerState::Yes, "yes"),
        (AnswerState::No, "no"),
        (AnswerState::NoAsPlanned, "no_as_planned"),
        (AnswerState::Unknown, "unknown"),
    ] {
        let label = [("state", name.to_owned())];
        family
            .get_or_create(&label)
            .set(i64::from(state == current));
    }
    family
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use prometheus_client::encoding::text;
    use proto::health::Code;
    use proto::operator::v1::{FindingImpact, HealthFinding, NextStep};

    use super::*;

    #[test]
    fn metrics_show_each_finding_with_its_severity_and_none_of_its_text() {
        let finding = |code: Code, impact: FindingImpact| HealthFinding {
            code: code.to_string(),
            impact: impact.into(),
            observed: "alice asked".to_owned(),
            ..HealthFinding::default()
        };
        let assessment = Assessment {
            login: Some(HealthAnswer {
                state: AnswerState::No.into(),
                ..HealthAnswer::default()
            }),
            next: Some(NextStep {
                kind: StepKind::Physical.into(),
                ..NextStep::default()
            }),
            findings: vec![
                finding(Code::ReplicasDiverged, FindingImpact::Diverged),
                finding(Code::ServiceDown, FindingImpact::Service),
                finding(Code::NodeUnreachable, FindingImpact::Redundancy),
                finding(Code::DiskLow, FindingImpact::Attention),
                finding(Code::ApprovalPending, FindingImpact::Note),
            ],
            ..Assessment::default()
        };
        let (mut metrics, mut page) = (Registry::default(), String::new());
        register(&mut metrics, &assessment);
        text::encode(&mut page, &metrics).unwrap();
        for sample in [
            r#"finding{code="REPLICAS_DIVERGED",severity="critical"} 1"#,
            r#"finding{code="SERVICE_DOWN",severity="critical"} 1"#,
            r#"finding{code="NODE_UNREACHABLE",severity="warning"} 1"#,
            r#"finding{code="DISK_LOW",severity="warning"} 1"#,
            r#"finding{code="APPROVAL_PENDING",severity="note"} 1"#,
            r#"login_state{state="no"} 1"#,
            r#"login_state{state="yes"} 0"#,
            r#"protection_state{state="unknown"} 1"#,
            r#"next_step{kind="physical"} 1"#,
        ] {
            assert!(page.lines().any(|line| line == sample), "{sample}: {page}");
        }
        assert!(!page.contains("alice"), "{page}");
    }

    #[test]
    fn alert_rules_name_only_codes_of_the_catalogue() {
        let alerts = include_str!("../../../../deploy/monitoring/alerts.yml");
        for marker in [", code: ", "tidemark_finding{code=\""] {
            assert!(alerts.contains(marker), "{marker}");
            for rest in alerts.split(marker).skip(1) {
                let name = rest.split(['}', '"']).next().unwrap();
                assert!(Code::parse(name).is_some(), "{name}");
            }
        }
    }
}
