//! Status messages about nodes that are reachable but cannot do their work: they are stalled, are
//! frozen for a promotion, or have an expired certificate or a clock fault. Every node reports
//! these for all nodes.

use domain::{NodeId, UnixMs};
use proto::health::{self, Fault, Impact};
use proto::operator::v1::Verdict;

use super::reasons::Reason;
use crate::config::certificates;
use crate::edge::monitor::progress::Lag;
use crate::edge::monitor::views::NodeView;

/// Lists the faults of all reachable nodes, as seen by node `own`. `machine_time` is the real time,
/// against which TLS checks certificate expiry.
pub(super) fn reasons(own: NodeId, views: &[NodeView], machine_time: UnixMs) -> Vec<Reason> {
    let nodes: Vec<&NodeView> = views.iter().filter(|node| node.is_reachable()).collect();
    let messages: Vec<_> = nodes.iter().map(|node| node.message()).collect();
    let messages: Vec<_> = messages.iter().collect();
    let faults = [health::frozen(&messages), health::clock_faults(&messages)];
    let mut reasons: Vec<Reason> = faults.into_iter().flatten().map(reason).collect();
    for node in &nodes {
        let stalls = node.stalls.iter();
        reasons.extend(stalls.map(|lag| stalled(own, node, lag, &nodes)));
        reasons.extend(health::key_file(&node.message()).map(reason));
        reasons.extend(health::key_wrapping(&node.message()).map(reason));
        reasons.extend(expired_certificates(node, machine_time));
    }
    reasons
}

pub(super) fn reason(fault: Fault) -> Reason {
    let text = format!("{}: {}", fault.found, fault.next);
    (fault.impact.verdict(), text)
}

/// Describes a node that has stopped applying entries. That affects the service if the line has no
/// quorum without it, or if it is the node that is answering this call.
fn stalled(own: NodeId, node: &NodeView, lag: &Lag, nodes: &[&NodeView]) -> Reason {
    let leads = |other: &NodeView| {
        let line = other.line(&lag.line);
        line.is_some_and(|line| line.leader == Some(other.id))
    };
    let leader = nodes.iter().find(|other| leads(other));
    let voters = leader.and_then(|leader| leader.line(&lag.line));
    let voters = voters.map_or(&[][..], |line| line.voters.as_slice());
    let working = nodes.iter().filter(|other| {
        voters.contains(&other.id) && other.stalls.iter().all(|stall| stall.line != lag.line)
    });
    let has_quorum = !voters.contains(&node.id) || working.count() > voters.len() / 2;
    let mut fault = health::stalled(&node.message(), &lag.message());
    if !has_quorum && !leads(node) {
        fault.found.push_str("; no quorum is left");
    }
    if !has_quorum || node.id == own {
        fault.impact = Impact::Service;
    }
    reason(fault)
}

fn expired_certificates(node: &NodeView, now: UnixMs) -> Vec<Reason> {
    let (id, all) = (node.id, &node.facts.certificates);
    let own = certificates::chain_expired_at(all, now).map(|at| {
        let text = format!(
            "CERTIFICATE_EXPIRED: a certificate in the chain of node {id} expired at {at}, so new \
             TLS connections fail: replace the node's certificate file"
        );
        (Verdict::Error, text)
    });
    let anchors = certificates::expired_anchors(all, now).map(|(name, at)| {
        let text = format!(
            "CERTIFICATE_EXPIRED: {name} of node {id} expired at {at}: add a valid trust anchor to \
             that file"
        );
        (Verdict::Warning, text)
    });
    own.into_iter().chain(anchors).collect()
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use std::time::Duration;

    use consensus::cluster::monitor::facts::CertificateExpiry;
    use tokio::time::Instant;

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

    #[track_caller]
    fn assert_only_reason(own: u64, nodes: &[NodeView], verdict: Verdict, words: &[&str]) {
        let found = reasons(NodeId(own), nodes, UnixMs(5_000));
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].0, verdict, "{found:?}");
        for word in words {
            assert!(found[0].1.contains(word), "{found:?}");
        }
    }

    #[test]
    fn stalled_voter_is_reported_as_a_warning_and_as_an_error_once_quorum_is_lost() {
        assert!(reasons(NodeId(1), &cluster([9, 9, 9]), UnixMs(0)).is_empty());
        let mut nodes = cluster([9, 9, 6]);
        let words = ["node 3 of east is 3 entries behind", "node replace 3"];
        assert_only_reason(1, &nodes, Verdict::Warning, &words);
        assert_only_reason(3, &nodes, Verdict::Error, &words);
        nodes[1].last_contact_ms = None;
        assert_only_reason(1, &nodes, Verdict::Error, &["no quorum is left"]);
    }

    #[test]
    fn status_lists_frozen_peers_together_with_the_command_that_unfreezes_them() {
        let mut nodes = cluster([9, 9, 9]);
        (nodes[1].frozen, nodes[2].frozen) = (Some(true), Some(true));
        let words = ["nodes 2, 3 of east", "centre release --centre east"];
        assert_only_reason(1, &nodes, Verdict::Error, &words);
    }

    #[test]
    fn cluster_clock_that_is_ahead_is_reported_as_one_error_and_not_once_per_node() {
        let mut nodes = cluster([9, 9, 9]);
        for node in &mut nodes[1..] {
            node.lines[0].clock_ahead_ms = Some(28_800_000);
        }
        let words = ["CLOCK_AHEAD", "28800 s", "tidemark clock repair"];
        assert_only_reason(1, &nodes, Verdict::Error, &words);
        let mut nodes = cluster([9, 9, 9]);
        nodes[1].clock_step_held_ms = Some(60_000);
        assert_only_reason(1, &nodes, Verdict::Warning, &["CLOCK_STEP_HELD", "node 2"]);
    }

    #[test]
    fn status_and_the_doctor_command_report_the_same_node_faults() {
        let mut nodes = cluster([9, 9, 6]);
        (nodes[1].frozen, nodes[1].clock_step_held_ms) = (Some(true), Some(60_000));
        nodes[1].lines[0].clock_ahead_ms = Some(28_800_000);
        let (faulty, behind) = (nodes[1].message(), nodes[2].message());
        let mut faults = health::frozen(&[&faulty]);
        faults.extend(health::clock_faults(&[&faulty]));
        faults.push(Fault {
            impact: Impact::Service,
            ..health::stalled(&behind, &behind.stalls[0])
        });
        let expected: Vec<Reason> = faults.into_iter().map(reason).collect();
        assert_eq!(expected.len(), 4, "{expected:?}");
        assert_eq!(reasons(NodeId(3), &nodes, UnixMs(0)), expected);
    }

    #[test]
    fn expired_node_certificate_is_an_error_but_an_expired_trust_anchor_is_a_warning() {
        for (name, verdict) in [("node", Verdict::Error), ("anchor/front", Verdict::Warning)] {
            let mut nodes = cluster([9, 9, 9]);
            nodes[1].facts.certificates.push(CertificateExpiry {
                name: name.to_owned(),
                not_before: UnixMs(0),
                not_after: UnixMs(1_000),
            });
            assert_only_reason(1, &nodes, verdict, &["CERTIFICATE_EXPIRED", "node 2"]);
        }
    }
}
