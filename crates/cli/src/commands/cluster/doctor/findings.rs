//! Turns the nodes' assessments into checks. The nodes have validated them; nothing is decided here.

use proto::health::Code;
use proto::operator::v1::{FindingImpact, GetStatusResponse, HealthFinding, NextStep};

use super::{Check, Level};
use crate::operator::is_outside;

/// Returns the checks of `current`, the most current status, with the findings that only another of
/// the nodes in `all` can report.
pub(super) fn checks(current: &GetStatusResponse, all: &[&GetStatusResponse]) -> Vec<Check> {
    let assessment = current.assessment.clone().unwrap_or_default();
    let (mut findings, mut passed) = (assessment.findings, assessment.passed_checks);
    // The other side of a cut link would advise to start the centre that `current` belongs to.
    let is_cut_off = |id: u64| {
        current
            .nodes
            .iter()
            .any(|node| node.node_id == id && node.cut_off)
    };
    for status in all.iter().filter(|status| !is_outside(status)) {
        for finding in status.assessment.iter().flat_map(|own| &own.findings) {
            let is_known = findings.iter().any(|known| covers(known, finding));
            let is_mirror = finding.is(Code::CentreUnreachable) && is_cut_off(status.node_id);
            if !is_known && !is_mirror && is_first_hand(finding, status.node_id) {
                passed.retain(|check| check.check != finding.check);
                findings.push(finding.clone());
            }
        }
    }
    let mut checks: Vec<Check> = findings.iter().flat_map(from_finding).collect();
    checks.extend(passed.into_iter().map(|check| Check {
        next: Some(check.advice).filter(|advice| !advice.is_empty()),
        ..Check::ok(&check.check, check.observed)
    }));
    checks
}

/// Whether the finding is about the reporting node, or about its own contact with its peers.
fn is_first_hand(finding: &HealthFinding, node_id: u64) -> bool {
    finding.node_ids.contains(&node_id)
        || finding.check == Code::NodeUnreachable.check()
        || finding.is(Code::ReplicasDiverged)
}

fn covers(known: &HealthFinding, other: &HealthFinding) -> bool {
    (&known.code, &known.check) == (&other.code, &other.check)
        && other.node_ids.iter().all(|id| known.node_ids.contains(id))
}

pub(super) fn from_finding(finding: &HealthFinding) -> Vec<Check> {
    let level = if finding.impact() == FindingImpact::Diverged {
        Level::Mismatch
    } else {
        finding.doctor_verdict().into()
    };
    let names = [&finding.check, &finding.second_check].into_iter();
    let check = |name: &String| Check {
        level,
        name: name.clone(),
        found: finding.observed.clone(),
        next: finding.next.as_ref().map(NextStep::sentence),
        finding: Some(finding.clone()),
    };
    names.filter(|name| !name.is_empty()).map(check).collect()
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::{Assessment, PassedCheck};

    use super::*;

    fn status(node_id: u64, findings: &[(Code, FindingImpact, u64)]) -> GetStatusResponse {
        let findings = findings.iter().map(|&(code, impact, about)| HealthFinding {
            code: code.to_string(),
            check: code.check().to_owned(),
            impact: impact.into(),
            node_ids: vec![about],
            ..HealthFinding::default()
        });
        GetStatusResponse {
            node_id,
            node_centre: "east".to_owned(),
            assessment: Some(Assessment {
                findings: findings.collect(),
                passed_checks: vec![PassedCheck {
                    check: "peers".to_owned(),
                    ..PassedCheck::default()
                }],
                ..Assessment::default()
            }),
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn a_one_way_gap_fails_the_check_once_and_hearsay_is_left_out() {
        let gap = (Code::NodeUnreachable, FindingImpact::Redundancy, 4);
        let hearsay = (Code::NodeBehind, FindingImpact::Attention, 1);
        let all = [
            status(1, &[]),
            status(2, &[gap, hearsay]),
            status(3, &[gap]),
        ];
        let found = checks(&all[0], &all.each_ref());
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].name, "peers");
        assert_eq!(found[0].level, Level::Error);
    }

    #[test]
    fn a_note_passes_and_diverged_replicas_are_a_mismatch() {
        for (impact, level) in [
            (FindingImpact::Note, Level::Ok),
            (FindingImpact::Diverged, Level::Mismatch),
        ] {
            let status = status(1, &[(Code::ReplicasDiverged, impact, 1)]);
            assert_eq!(checks(&status, &[])[0].level, level);
        }
    }
}
