//! Checks that every node holds the cluster's keys, that a rotation ends, and how the key files are
//! wrapped.

use std::collections::{BTreeMap, BTreeSet};

use domain::NodeId;
use domain::access::keys::Stage;
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;
use crate::edge::monitor::views::{NodeView, listed};
use crate::rpc::operator::keys::missing_holders;

const WRAPS: &str = "key wraps";

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    holders(survey, findings);
    let reachable = survey.views.iter().filter(|node| node.is_reachable());
    wraps(&Vec::from_iter(reachable), findings);
}

fn holders(survey: &Survey<'_>, findings: &mut Findings) {
    let (edge, state, own) = (survey.edge, survey.state, survey.own_id());
    let code = Code::KeyRotationPending;
    for key in state.keys() {
        let is_held =
            || edge.keyring().proof(edge.node().cluster(), key.id) == Some(key.reference());
        match key.stage {
            Stage::InUse | Stage::Old if !is_held() => {
                let observed = format!("key {} is missing on node {own}", key.id);
                let step = "copy a complete keys.toml to the node; it cannot restart without one";
                let finding = Finding::upkeep(Code::KeyFileInvalid, Impact::Redundancy, observed);
                findings.add(finding.under(code.check()).step(Step::physical(step)));
            }
            Stage::Announced => {
                let missing = listed(&missing_holders(edge, state, key));
                if missing.is_empty() {
                    continue;
                }
                let observed = format!("key {} is missing on node {missing}", key.id);
                let step = "add the key to the node's keys.toml; until then it cannot be activated";
                let finding = Finding::upkeep(code, Impact::Attention, observed);
                findings.add(finding.step(Step::physical(step)));
            }
            Stage::InUse | Stage::Old | Stage::Retired => {}
        }
    }
    let waiting = edge.keys().values_to_reencrypt(state);
    if waiting > 0 {
        let observed = format!("{waiting} values still need re-encryption");
        let step = "the leader re-encrypts them automatically; watch with tidemark key reseal";
        findings.add(Finding::upkeep(code, Impact::Attention, observed).step(Step::wait(step)));
    }
    let count = state.keys().count();
    findings.otherwise(code, format!("{count} keys, present on every node"));
}

/// Checks the arrangement of the wraps. A failed unwrap has a finding of its own.
fn wraps(nodes: &[&NodeView], findings: &mut Findings) {
    let mut working: BTreeMap<(&str, &str), Vec<NodeId>> = BTreeMap::new();
    let (mut plain, mut without_recovery) = (Vec::new(), Vec::new());
    for node in nodes {
        match &node.facts.key_wrapping {
            None => plain.push(node.id),
            Some(found) if found.problem.is_empty() => {
                let group = (node.centre.as_str(), found.wrap.as_str());
                working.entry(group).or_default().push(node.id);
                without_recovery.extend((!found.has_recovery_wrap).then_some(node.id));
            }
            Some(_) => {}
        }
    }
    for ((centre, wrap), ids) in &working {
        let observed = format!("{centre}: wrap {wrap} opens at node {}", listed(ids));
        findings.pass(WRAPS, observed, "");
    }
    let mut add = |observed: String, step: &str| {
        let finding = Finding::upkeep(Code::SettingUnsafe, Impact::Attention, observed);
        let finding = finding.under(WRAPS).runbook("docs/rules/key-custody.md");
        findings.add(finding.step(Step::physical(step)));
    };
    if !plain.is_empty() && plain.len() < nodes.len() {
        let observed = format!("node {}: the key file is not wrapped", listed(&plain));
        add(observed, "copy the wrapped key file from another node");
    }
    if !without_recovery.is_empty() {
        let ids = listed(&without_recovery);
        add(
            format!("node {ids}: the key file has no wrap for offline recovery"),
            "add one with tidemark key wrap --with file:PATH, and copy the file to every node",
        );
    }
    let (centres, wraps): (BTreeSet<&str>, BTreeSet<&str>) = working.into_keys().unzip();
    if let Some(wrap) = wraps.first()
        && centres.len() > 1
        && wraps.len() == 1
    {
        add(
            format!("both centres depend on wrap {wrap}"),
            "add a wrap for each centre with tidemark key wrap, under the centre's name",
        );
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::{CentreName, State};
    use proto::operator::v1::KeyWrapping;

    use super::*;

    /// Node 1 is in the east. An empty `wrap` means a plain file.
    fn node(id: u64, wrap: &str, has_recovery_wrap: bool) -> NodeView {
        let mut node = NodeView::example(id, 9);
        node.centre = CentreName::parse(if id == 1 { "east" } else { "west" }).unwrap();
        node.facts.key_wrapping = (!wrap.is_empty()).then(|| KeyWrapping {
            wrap: wrap.to_owned(),
            has_recovery_wrap,
            ..KeyWrapping::default()
        });
        node
    }

    /// The observations of the findings, and those of the passed checks.
    fn observed(nodes: &[NodeView]) -> (Vec<String>, Vec<String>) {
        let mut findings = Findings::default();
        wraps(&Vec::from_iter(nodes), &mut findings);
        let passed = findings.passed(&State::default()).into_iter();
        (
            findings.all.into_iter().map(|one| one.observed).collect(),
            passed.map(|one| one.observed).collect(),
        )
    }

    #[test]
    fn plain_files_add_no_check_and_wrapped_ones_are_reported_by_centre() {
        let plain = observed(&[node(1, "", true), node(2, "", true)]);
        assert_eq!(plain, (Vec::new(), Vec::new()));
        let nodes = [(1, "a"), (2, "b"), (3, "b")].map(|(id, wrap)| node(id, wrap, true));
        let (problems, passed) = observed(&nodes);
        assert!(problems.is_empty(), "{problems:?}");
        let expected = [
            "east: wrap a opens at node 1",
            "west: wrap b opens at node 2, 3",
        ];
        assert_eq!(passed, expected);
    }

    #[test]
    fn each_weak_arrangement_of_wraps_is_one_finding() {
        let unrecoverable = "node 2: the key file has no wrap for offline recovery";
        for (west, expected) in [
            (node(2, "b", false), unrecoverable),
            (node(2, "", true), "node 2: the key file is not wrapped"),
            (node(2, "a", true), "both centres depend on wrap a"),
        ] {
            assert_eq!(observed(&[node(1, "a", true), west]).0, [expected]);
        }
    }
}
