//! Checks that the reachable nodes apply entries: none is frozen or stalled.

use std::collections::BTreeMap;

use domain::{CentreName, NodeId};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::outage::release;
use crate::edge::monitor::progress::Lag;
use crate::edge::monitor::views::{NodeView, listed};

/// Reports the reachable nodes that are frozen or stalled, as node `own` sees them.
pub(super) fn check(own: NodeId, views: &[NodeView], findings: &mut Findings) {
    let nodes: Vec<&NodeView> = views.iter().filter(|node| node.is_reachable()).collect();
    let mut frozen: BTreeMap<&CentreName, Vec<NodeId>> = BTreeMap::new();
    for node in &nodes {
        if node.is_frozen() {
            frozen.entry(&node.centre).or_default().push(node.id);
        }
        // A binary that is too old has its own finding, and a restart would not help.
        for lag in node.stalls.iter().filter(|_| !node.is_too_old) {
            let mut finding = stalled(node, lag, &nodes);
            if node.id == own {
                finding.impact = Impact::Service;
            }
            findings.add(finding.about(&[node.id]));
        }
    }
    for (centre, ids) in frozen {
        let (noun, verb) = if ids.len() == 1 {
            ("node", "is")
        } else {
            ("nodes", "are")
        };
        let observed = format!(
            "{noun} {} of {centre} {verb} frozen for a promotion, so the main line does not \
             replicate there",
            listed(&ids)
        );
        let finding = Finding::new(Code::NodeFrozen, Impact::Service, observed);
        findings.add(finding.step(release(centre)).about(&ids));
    }
    findings.otherwise(Code::NodeStalled, "no node is stalled or frozen");
}

/// A node that has stopped applying entries affects the service if it leads the line, or if the
/// line has no quorum without it.
fn stalled(node: &NodeView, lag: &Lag, nodes: &[&NodeView]) -> Finding {
    let (id, centre, name) = (node.id, &node.centre, &lag.line.line);
    let (entries, seconds) = (lag.entries, lag.duration().as_secs());
    let mut leaders = nodes.iter().filter_map(|other| {
        let line = other.line(&lag.line);
        line.filter(|line| line.leader == Some(other.id))
    });
    if node
        .line(&lag.line)
        .is_some_and(|line| line.leader == Some(id))
    {
        let observed = format!(
            "node {id} leads {name} but has applied nothing for {seconds} s, with {entries} entries \
             waiting"
        );
        let step = Step::physical(format!("check the logs and disks of the nodes of {centre}"));
        return Finding::new(Code::NodeStalled, Impact::Service, observed).step(step);
    }
    let voters = leaders
        .next()
        .map_or(&[][..], |line| line.voters.as_slice());
    let working = nodes.iter().filter(|other| {
        voters.contains(&other.id) && other.stalls.iter().all(|stall| stall.line != lag.line)
    });
    let observed = format!(
        "node {id} of {centre} is {entries} entries behind on {name} and has made no progress for \
         {seconds} s"
    );
    let is_leader = |other: &NodeView| {
        other
            .line(&lag.line)
            .is_some_and(|line| line.leader == Some(other.id))
    };
    let step = match nodes
        .iter()
        .find(|other| is_leader(other) && other.cannot_reach(id))
    {
        Some(leader) => Step::physical(format!(
            "repair the network from {} to {centre}, because the leader cannot reach the node",
            leader.centre
        )),
        None => Step::physical(
            "check its log and disk, and restart it; if it stalls again, follow the runbook",
        ),
    };
    if voters.contains(&id) && working.count() <= voters.len() / 2 {
        let observed = format!("{observed}; no quorum is left");
        return Finding::new(Code::NodeStalled, Impact::Service, observed).step(step);
    }
    Finding::new(Code::NodeStalled, Impact::Redundancy, observed).step(step)
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::super::nodes::tests::assert_only;
    use super::*;
    use crate::edge::monitor::progress::ProgressTracker;

    fn cluster(applied: [u64; 3]) -> Vec<NodeView> {
        let nodes = (1..).zip(applied);
        let mut nodes: Vec<NodeView> = nodes.map(|(id, at)| NodeView::example(id, at)).collect();
        let (tracker, start) = (ProgressTracker::default(), Instant::now());
        tracker.record(&nodes, None, start);
        tracker.record(&nodes, None, start + Duration::from_secs(7));
        for node in &mut nodes {
            node.stalls = tracker.stalls(node);
        }
        nodes
    }

    fn progress(own: u64, nodes: &[NodeView]) -> Vec<Finding> {
        let mut findings = Findings::default();
        check(NodeId(own), nodes, &mut findings);
        findings.all
    }

    #[test]
    fn stalled_voter_affects_the_service_once_quorum_is_lost() {
        assert!(progress(1, &cluster([9, 9, 9])).is_empty());
        let mut nodes = cluster([9, 9, 6]);
        let words = [
            "NODE_STALLED: node 3 of east is 3 entries behind",
            "restart it",
        ];
        assert_only(&progress(1, &nodes), Impact::Redundancy, &words);
        assert_only(&progress(3, &nodes), Impact::Service, &words);
        nodes[1].last_contact_ms = None;
        assert_only(
            &progress(1, &nodes),
            Impact::Service,
            &["no quorum is left"],
        );
    }

    #[test]
    fn node_that_its_leader_cannot_reach_needs_the_network_repaired() {
        let mut nodes = cluster([9, 9, 6]);
        nodes[0].contacts.unreached_nodes = vec![3];
        assert_only(
            &progress(2, &nodes),
            Impact::Redundancy,
            &["repair the network"],
        );
    }

    #[test]
    fn frozen_nodes_of_a_centre_are_one_finding() {
        let mut nodes = cluster([9, 9, 9]);
        (nodes[1].frozen, nodes[2].frozen) = (true, true);
        let words = [
            "nodes 2, 3 of east",
            "tidemark centre release --centre east",
        ];
        assert_only(&progress(1, &nodes), Impact::Service, &words);
    }
}
