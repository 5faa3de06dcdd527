//! Checks for faults of nodes that still respond: stalled or frozen replication, and clock faults
//! that all machines share. `views` holds each node as every other node reports it.

use std::collections::{BTreeMap, BTreeSet};

use proto::line::v1::LineReference;
use proto::operator::v1::{LineRole, NodeStatus};

use super::{Check, Level};
use crate::commands::cluster::format::listed;

fn reachable<'v>(views: &'v [&'v NodeStatus]) -> impl Iterator<Item = &'v NodeStatus> {
    views.iter().copied().filter(|node| node.reachable)
}

fn line_name(line: Option<&LineReference>) -> &str {
    line.map_or("-", |line| &line.line)
}

/// Whether every reachable node replicates.
pub(super) fn progress(views: &[&NodeStatus]) -> Vec<Check> {
    const NAME: &str = "progress";
    let mut stalls = BTreeMap::new();
    let mut frozen: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for node in reachable(views) {
        for stall in &node.stalls {
            stalls.insert((node.node_id, line_name(stall.line.as_ref())), stall);
        }
        if node.frozen {
            frozen.entry(&node.centre).or_default().insert(node.node_id);
        }
    }
    let stalls = stalls.into_iter().map(|((id, line), stall)| {
        let found = format!(
            "node {id} is stalled: {} entries behind on {line}, no progress for {} s",
            stall.behind_count,
            stall.duration_ms / 1_000
        );
        let next = format!(
            "check its log and disk; unless it is receiving a snapshot, restart it or run tidemark \
             node replace {id}"
        );
        Check::problem(Level::Error, NAME, found, next)
    });
    let frozen = frozen.into_iter().map(|(centre, ids)| {
        let found = format!("frozen for a promotion: node {}", listed(ids));
        let next =
            format!("finish the promotion, or run tidemark centre release --centre {centre}");
        Check::problem(Level::Error, NAME, found, next)
    });
    let mut checks: Vec<Check> = stalls.chain(frozen).collect();
    if checks.is_empty() {
        checks.push(Check::ok(NAME, "no node is stalled or frozen"));
    }
    checks
}

/// Adds the faults that `compared`, the comparison of the machines' clocks, cannot find. Clocks that
/// agree are not reported as fine beside such a fault.
pub(super) fn with_clock_faults(compared: Check, views: &[&NodeStatus]) -> Vec<Check> {
    let mut ahead = BTreeMap::new();
    let mut held = BTreeMap::new();
    for node in reachable(views) {
        // A line that has stopped has no role, and serves nobody.
        let lines = node.lines.iter();
        for line in lines.filter(|line| line.role() != LineRole::Unspecified) {
            let name = line_name(line.line.as_ref());
            ahead.extend(line.clock_ahead_ms.map(|ms| (name, ms.div_ceil(1_000))));
        }
        let step = node.clock_step_held_ms;
        held.extend(step.map(|ms| (node.node_id, ms.div_ceil(1_000))));
    }
    let name = compared.name;
    let ahead = ahead.into_iter().map(|(line, seconds)| {
        let found = format!(
            "CLOCK_AHEAD: the clock of {line} is {seconds} s ahead of the machines', so logins fail"
        );
        let next = "check that the machines' time is right, then run tidemark clock repair";
        Check::problem(Level::Error, name, found, next)
    });
    let held = held.into_iter().map(|(id, seconds)| {
        let found = format!(
            "CLOCK_STEP_HELD: the machine clock of node {id} stepped {seconds} s ahead, which the \
             node ignores for up to five minutes"
        );
        let next = "if the new time is wrong, correct it now";
        Check::problem(Level::Warning, name, found, next)
    });
    let mut checks: Vec<Check> = ahead.chain(held).collect();
    if checks.is_empty() || compared.level != Level::Ok {
        checks.push(compared);
    }
    checks
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::{LineStall, LineStatus};

    use super::*;

    fn healthy() -> NodeStatus {
        NodeStatus {
            node_id: 3,
            reachable: true,
            ..NodeStatus::default()
        }
    }

    fn levels(checks: &[Check]) -> Vec<Level> {
        checks.iter().map(|check| check.level).collect()
    }

    #[test]
    fn a_stalled_or_frozen_node_is_one_error_however_many_nodes_report_it() {
        assert_eq!(levels(&progress(&[&healthy()])), [Level::Ok]);
        let stalled = NodeStatus {
            stalls: vec![LineStall::default()],
            ..healthy()
        };
        let frozen = NodeStatus {
            frozen: true,
            ..healthy()
        };
        for node in [stalled, frozen] {
            let checks = progress(&[&healthy(), &node, &node]);
            assert_eq!(levels(&checks), [Level::Error]);
        }
    }

    #[test]
    fn clocks_that_agree_are_not_fine_if_the_line_is_ahead_or_a_step_is_held() {
        let check =
            |node: NodeStatus| levels(&with_clock_faults(Check::ok("clocks", "agree"), &[&node]));
        assert_eq!(check(healthy()), [Level::Ok]);
        let line = LineStatus {
            role: LineRole::Leader.into(),
            clock_ahead_ms: Some(28_800_000),
            ..LineStatus::default()
        };
        let ahead = NodeStatus {
            lines: vec![line],
            ..healthy()
        };
        assert_eq!(check(ahead), [Level::Error]);
        let held = NodeStatus {
            clock_step_held_ms: Some(28_800_000),
            ..healthy()
        };
        assert_eq!(check(held), [Level::Warning]);
    }
}
