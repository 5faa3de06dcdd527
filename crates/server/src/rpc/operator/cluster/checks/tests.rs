//! Tests that each pre-check can refuse a switchover by itself.

use consensus::cluster::monitor::facts::{CertificateExpiry, DiskSpace, HostFacts};
use domain::{Digest, Digests, LineRef, LogId, NodeId};
use proto::operator::v1::LineRole;

use super::*;
use crate::config::certificates::CERTIFICATE_SOON_MS;
use crate::edge::monitor::views::{LineView, digest_mismatches_with};

fn node(id: u64, facts: HostFacts, version: &str) -> NodeView {
    NodeView {
        version: version.to_owned(),
        facts,
        ..NodeView::without_report(NodeId(id), &CentreName::parse("west").unwrap())
    }
}

fn certificate(ends: u64) -> HostFacts {
    HostFacts {
        certificates: vec![CertificateExpiry {
            name: "node".to_owned(),
            not_before: UnixMs(0),
            not_after: UnixMs(ends),
        }],
        ..HostFacts::default()
    }
}

fn room(free_bytes: u64) -> HostFacts {
    HostFacts {
        disk: Some(DiskSpace {
            free_bytes,
            total_bytes: 100,
            growth_bytes_per_day: None,
        }),
        ..HostFacts::default()
    }
}

fn verdict(check: &Check) -> Verdict {
    check.verdict()
}

#[test]
fn switchover_checks_report_certificate_disk_key_and_version_problems() {
    let now = UnixMs(1_000);
    let soon = CERTIFICATE_SOON_MS;
    for (ends, expected) in [
        (1_000, Verdict::Error),
        (1_001, Verdict::Warning),
        (1_000 + soon, Verdict::Warning),
        (1_001 + soon, Verdict::Ok),
    ] {
        let (good, bad) = (
            node(4, certificate(u64::MAX), "1"),
            node(5, certificate(ends), "1"),
        );
        let found = certificates(now, &[&good, &bad]);
        assert_eq!(verdict(&found), expected, "{found:?}");
    }
    for (free, expected) in [
        (1, Verdict::Error),
        (2, Verdict::Warning),
        (9, Verdict::Warning),
        (10, Verdict::Ok),
    ] {
        let (good, bad) = (node(4, room(90), "1"), node(5, room(free), "1"));
        let found = disks(&[&good, &bad]);
        assert_eq!(verdict(&found), expected, "{found:?}");
    }
    let missing = HostFacts {
        key_problem: Some("key 3 is missing".to_owned()),
        ..HostFacts::default()
    };
    let (good, bad) = (node(4, HostFacts::default(), "1"), node(5, missing, "2"));
    assert_eq!(verdict(&keys(&[&good])), Verdict::Ok);
    assert_eq!(verdict(&keys(&[&good, &bad])), Verdict::Error);
    let unplugged = HostFacts {
        key_wrapping: Some(proto::operator::v1::KeyWrapping {
            problem: "no token".to_owned(),
            ..Default::default()
        }),
        ..HostFacts::default()
    };
    let unplugged = node(6, unplugged, "1");
    assert_eq!(verdict(&keys(&[&good, &unplugged])), Verdict::Warning);
    assert_eq!(verdict(&versions(&[good, bad])), Verdict::Warning);
}

/// A reachable node whose main line has applied entry `index`, with a digest built from `full`.
fn following(id: u64, index: u64, full: u8) -> NodeView {
    let reference = LineRef {
        cluster: domain::ClusterId([7; 16]),
        line: LineId::Main,
        epoch: 1,
    };
    let line = LineView {
        reference,
        applied: Some(LogId {
            index,
            ..LogId::default()
        }),
        digests: Some(Digests {
            account: Digest([1; 32]),
            full: Digest([full; 32]),
        }),
        leader: None,
        role: LineRole::Learner,
        running: true,
        last_index: index,
        has_lost_lease: false,
        is_shadow: false,
        voters: Vec::new(),
        clock_ahead_ms: None,
    };
    NodeView {
        last_contact_ms: Some(10),
        lines: vec![line],
        ..node(id, HostFacts::default(), "1")
    }
}

#[test]
fn lag_check_fails_if_a_node_is_far_behind_or_not_replicating() {
    let last = 5_000;
    for (at, expected) in [
        (last, Verdict::Ok),
        (last - LAG_MAX, Verdict::Ok),
        (last - LAG_MAX - 1, Verdict::Error),
    ] {
        let (good, bad) = (following(4, last, 2), following(5, at, 2));
        let found = lag(last, &[&good, &bad]);
        assert_eq!(verdict(&found), expected, "{found:?}");
        assert_eq!(found.check, "LAG");
    }
    let mut stopped = following(5, last, 2);
    for line in &mut stopped.lines {
        line.running = false;
    }
    let mut without = following(5, last, 2);
    without.lines.clear();
    for bad in [stopped, without] {
        let found = lag(last, &[&following(4, last, 2), &bad]);
        assert_eq!(verdict(&found), Verdict::Error, "{found:?}");
    }
    // The LAG check ignores an unreachable node's stale position. The NODES check reports that
    // node.
    let mut unreachable = following(5, 0, 2);
    unreachable.last_contact_ms = None;
    assert_eq!(verdict(&lag(last, &[&unreachable])), Verdict::Ok);
}

#[test]
fn lag_check_fails_for_a_stalled_node_one_entry_behind() {
    let nodes = [NodeView::example(1, 9), NodeView::example(2, 8)];
    let tracker = crate::edge::monitor::progress::ProgressTracker::default();
    let start = tokio::time::Instant::now();
    tracker.record(&nodes, None, start);
    tracker.record(&nodes, None, start + std::time::Duration::from_secs(7));
    let [_, mut behind] = nodes;
    assert_eq!(verdict(&lag(9, &[&behind])), Verdict::Ok);
    behind.stalls = tracker.stalls(&behind);
    assert_eq!(verdict(&lag(9, &[&behind])), Verdict::Error);
}

#[test]
fn digest_check_fails_if_digests_differ_at_the_same_entry() {
    let nothing = |_: &LineRef, _: LogId| None;
    let own = NodeId(1);
    let alike = [following(4, 100, 2), following(5, 100, 2)];
    let apart = [following(4, 100, 2), following(5, 101, 3)];
    for known in [alike, apart] {
        let found = digests(&digest_mismatches_with(own, &known, nothing));
        assert_eq!(verdict(&found), Verdict::Ok, "{found:?}");
    }
    let two = [following(4, 100, 2), following(5, 100, 3)];
    let found = digests(&digest_mismatches_with(own, &two, nothing));
    assert_eq!(verdict(&found), Verdict::Error, "{found:?}");
    assert!(found.text.contains("entry"), "{found:?}");
    // If a peer is behind, its digest must match the one that this node had at the same entry.
    let here = |_: &LineRef, at: LogId| (at.index == 100).then_some(Digest([9; 32]));
    let found = digests(&digest_mismatches_with(own, &[following(4, 100, 2)], here));
    assert_eq!(verdict(&found), Verdict::Error, "{found:?}");
    assert_eq!(found.check, "DIGESTS");
}

#[test]
fn clock_check_fails_if_a_reachable_node_reports_a_wrong_clock() {
    let good = following(4, 1, 2);
    let mut off = following(5, 1, 2);
    off.clock_is_off = true;
    let found = clocks(&[good, off]);
    assert_eq!(verdict(&found), Verdict::Error, "{found:?}");
    assert_eq!(found.check, "CLOCKS");
    assert!(found.text.contains('5'), "{found:?}");
    let mut unreachable = following(5, 1, 2);
    (unreachable.clock_is_off, unreachable.last_contact_ms) = (true, None);
    let found = clocks(&[following(4, 1, 2), unreachable]);
    assert_eq!(verdict(&found), Verdict::Ok, "{found:?}");
}

#[test]
fn clock_check_fails_on_a_large_measured_offset_even_if_the_node_reports_no_problem() {
    for (ahead_ms, expected) in [
        (-2_000, Verdict::Ok),
        (30_000, Verdict::Error),
        (-30_000, Verdict::Error),
    ] {
        let mut other = following(5, 1, 2);
        other.ahead_ms = Some(ahead_ms);
        let found = clocks(&[following(4, 1, 2), other]);
        assert_eq!(verdict(&found), expected, "{found:?}");
    }
}

#[test]
fn switchover_check_fails_unless_a_majority_of_the_target_nodes_is_reachable() {
    let west = CentreName::parse("west").unwrap();
    let unreachable = |id| node(id, HostFacts::default(), "1");
    let here = |id| following(id, 1, 2);
    for (targets, expected) in [
        ([here(4), here(5), here(6)], Verdict::Ok),
        ([here(4), here(5), unreachable(6)], Verdict::Warning),
        ([here(4), unreachable(5), unreachable(6)], Verdict::Error),
    ] {
        let targets: Vec<&NodeView> = targets.iter().collect();
        let found = nodes(&targets, &west);
        assert_eq!(verdict(&found), expected, "{found:?}");
    }
}

#[test]
fn unusable_witness_is_a_warning_before_a_switchover() {
    for (problem, expected) in [("", Verdict::Ok), ("timed out", Verdict::Warning)] {
        let mut target = following(4, 1, 2);
        target.witness_problem = Some(problem.to_owned());
        assert_eq!(verdict(&witness(&[target])), expected);
    }
}

#[test]
fn fresh_short_lived_certificate_passes_and_does_not_hide_an_overdue_one() {
    let now = UnixMs(1_000);
    let mut facts = certificate(61_000);
    facts.certificates.first_mut().unwrap().not_before = now;
    let (fresh, overdue) = (node(4, facts, "1"), node(5, certificate(99_000), "1"));
    assert_eq!(verdict(&certificates(now, &[&fresh])), Verdict::Ok);
    assert_eq!(
        verdict(&certificates(now, &[&fresh, &overdue])),
        Verdict::Warning
    );
}
