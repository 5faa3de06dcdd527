//! Checks for faults of nodes that still respond: stalled or frozen replication, and clock faults
//! that all machines share. `views` holds each node as every other node reports it.

use std::collections::BTreeMap;

use proto::health::{self, Fault};
use proto::operator::v1::NodeStatus;

use super::{Check, Level};

fn render(name: &'static str, faults: Vec<Fault>) -> Vec<Check> {
    let check = |fault| Check::from_fault(name, fault);
    faults.into_iter().map(check).collect()
}

/// Whether every reachable node replicates.
pub(super) fn progress(views: &[&NodeStatus]) -> Vec<Check> {
    const NAME: &str = "progress";
    let mut stalls = BTreeMap::new();
    for node in views.iter().filter(|node| node.reachable) {
        for stall in &node.stalls {
            let line = stall.line.as_ref().map(|line| &line.line);
            stalls.insert((node.node_id, line), health::stalled(node, stall));
        }
    }
    let faults = stalls.into_values().chain(health::frozen(views));
    let mut checks = render(NAME, faults.collect());
    if checks.is_empty() {
        checks.push(Check::ok(NAME, "no node is stalled or frozen"));
    }
    checks
}

/// Adds the faults that `compared`, the comparison of the machines' clocks, cannot find. Clocks that
/// agree are not reported as fine beside such a fault.
pub(super) fn with_clock_faults(compared: Check, views: &[&NodeStatus]) -> Vec<Check> {
    let mut checks = render(compared.name, health::clock_faults(views));
    if checks.is_empty() || compared.level != Level::Ok {
        checks.push(compared);
    }
    checks
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::{LineRole, LineStall, LineStatus};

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
    fn doctor_shows_the_faults_of_the_status_unchanged() {
        let stall = LineStall::default();
        let node = NodeStatus {
            stalls: vec![stall.clone()],
            frozen: true,
            clock_step_held_ms: Some(60_000),
            ..healthy()
        };
        let views = [&node];
        let mut faults = vec![health::stalled(&node, &stall)];
        faults.extend(health::frozen(&views));
        assert_eq!(progress(&views), render("progress", faults));
        let clocks = with_clock_faults(Check::ok("clocks", "agree"), &views);
        assert_eq!(clocks, render("clocks", health::clock_faults(&views)));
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
        let off = NodeStatus {
            clock_off: true,
            ..healthy()
        };
        assert_eq!(check(off), [Level::Error]);
    }
}
