//! Checks of each node: reachability, clock, disk, version, key file and fence hook.

use std::collections::BTreeMap;

use proto::operator::v1::{GetStatusResponse, NodeStatus};
use server::health::rules;

use super::{Check, Level, NodeProbe, certificates, faults, witness};
use crate::commands::cluster::round_trip;
use bytesize::ByteSize;

/// A longer round trip between the centres is a warning. It leaves room for jitter above the
/// supported 300 ms; switchovers stall from about 390 ms.
const ROUND_TRIP_MS_MAX: f64 = 350.0;

/// Whether operators reach each node.
pub(super) fn reached(found: &[NodeProbe<'_>]) -> Vec<Check> {
    let check = |found: &NodeProbe<'_>| {
        let id = found.itself().map_or(found.node.id, |node| node.node_id);
        let who = format!("node {id} of {}", found.node.centre);
        match &found.answer {
            Ok(_) => {
                let took = format!("{who} responded in {} ms", found.took.as_millis());
                Check::ok("reached", took)
            }
            Err(failure) => Check::problem(
                Level::Error,
                "reached",
                format!(
                    "{who} is unreachable at {}: {}",
                    found.node.operator, failure.what
                ),
                crate::operator::tls::next_step(&failure.what).unwrap_or(
                    "start the node, or check the network path to its operator port; if it runs, \
                     look for \"a TLS handshake failed\" or a lost data folder in its log. If it \
                     was removed, delete it from the profile instead",
                ),
            ),
        }
    };
    found.iter().map(check).collect()
}

/// Checks the facts that each node reports about itself.
pub(super) fn facts(found: &[NodeProbe<'_>], status: &GetStatusResponse) -> Vec<Check> {
    let nodes: Vec<&NodeStatus> = found.iter().filter_map(NodeProbe::itself).collect();
    let mut checks = vec![peers(found, status)];
    checks.extend(round_trip::between_centres_ms(status).map(link));
    // Nodes of version 0.1.0 report none of these faults, so every node's view is used.
    let answers = found.iter().filter_map(|found| found.answer.as_ref().ok());
    let current = answers.filter(|answer| answer.promoted_centre.is_empty());
    let views: Vec<&NodeStatus> = current.flat_map(|answer| &answer.nodes).collect();
    // One node's status has the clock offsets of all nodes.
    checks.extend(faults::with_clock_faults(clocks(&status.nodes), &views));
    checks.extend(faults::progress(&views));
    checks.push(versions(&nodes));
    checks.extend(disks(&nodes));
    checks.extend(certificates::of_nodes(found, status));
    checks.extend(key_files(&nodes));
    checks.extend(fence(&nodes));
    checks.extend(witness::check(status, &nodes));
    checks
}

/// Whether the nodes reach each other.
fn peers(found: &[NodeProbe<'_>], status: &GetStatusResponse) -> Check {
    let mut gaps = Vec::new();
    for answer in found.iter().filter_map(|found| found.answer.as_ref().ok()) {
        let away = answer.nodes.iter().filter(|node| !node.reachable);
        gaps.extend(away.map(|node| format!("{} from node {}", node.node_id, answer.node_id)));
    }
    if gaps.is_empty() {
        let found = format!("all {} nodes can reach each other", status.nodes.len());
        return Check::ok("peers", found);
    }
    Check::problem(
        Level::Error,
        "peers",
        format!("unreachable: node {}", gaps.join(", node ")),
        "start any stopped nodes, or check the network between their peer ports",
    )
}

/// Whether the round trip between the centres is within the supported range.
fn link(round_trip_ms: f64) -> Check {
    const NAME: &str = "round trip";
    let found = format!("{round_trip_ms:.1} ms between the centres");
    if round_trip_ms <= ROUND_TRIP_MS_MAX {
        return Check::ok(NAME, found);
    }
    let found = format!("{found}, but at most 300 ms is supported");
    let next = "check the link between the centres, and do not start a switchover until then";
    Check::problem(Level::Warning, NAME, found, next)
}

fn clocks(nodes: &[NodeStatus]) -> Check {
    const NAME: &str = "clocks";
    let offset = |node: &NodeStatus| node.clock_ahead_ms.map(i64::unsigned_abs);
    let known = nodes.iter().filter(|node| node.reachable);
    let furthest = known
        .filter_map(|node| Some((offset(node)?, node)))
        .max_by_key(|(ms, _)| *ms);
    let next = "check NTP on that machine";
    match furthest {
        Some((ms, node)) => match Level::from(rules::clock_offset(ms)) {
            Level::Ok => Check::ok(NAME, format!("at most {ms} ms apart")),
            level @ (Level::Warning | Level::Error | Level::Mismatch) => {
                let found = format!("the clock of node {} is {ms} ms off", node.node_id);
                Check::problem(level, NAME, found, next)
            }
        },
        None => Check::problem(Level::Warning, NAME, "not compared yet", next),
    }
}

fn versions(nodes: &[&NodeStatus]) -> Check {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in nodes {
        let of = versions.entry(&node.version).or_default();
        of.push(node.node_id.to_string());
    }
    let groups: Vec<String> = versions
        .iter()
        .map(|(version, nodes)| format!("{version} at node {}", nodes.join(", ")))
        .collect();
    match versions.len() {
        0 | 1 => Check::ok("versions", groups.join("; ")),
        _ => Check::problem(
            Level::Warning,
            "versions",
            groups.join("; "),
            "finish the rolling upgrade",
        ),
    }
}

fn room(free: u64, total: u64) -> Level {
    rules::disk(free, total).into()
}

/// The days until the node's disk is full, and a description; `None` unless its use grows.
fn forecast(node: &NodeStatus) -> Option<(u64, String)> {
    let growth = node.disk_growth_bytes_per_day?;
    let days = node.disk_free_bytes?.checked_div(growth)?;
    let within = evidence::counted(days.saturating_add(1), "day");
    let (id, rate) = (node.node_id, ByteSize(growth));
    Some((
        days,
        format!("node {id} will be full within {within}, at {rate} a day"),
    ))
}

fn disks(nodes: &[&NodeStatus]) -> Vec<Check> {
    const NAME: &str = "disks";
    let next = "free space on the file system of the data directory; see tidemark audit retention";
    let mut least: Option<u64> = None;
    let mut checks = Vec::new();
    for node in nodes {
        let id = node.node_id;
        match (node.disk_free_bytes, node.disk_total_bytes) {
            (Some(free), Some(total)) => {
                least = least.into_iter().chain([free]).min();
                let level = room(free, total);
                if level != Level::Ok {
                    let found =
                        format!("node {id}: {} of {} free", ByteSize(free), ByteSize(total));
                    checks.push(Check::problem(level, NAME, found, next));
                }
            }
            (_, _) => {
                let found = format!("node {id}: free space unknown");
                checks.push(Check::problem(Level::Warning, NAME, found, next));
            }
        }
    }
    let forecasts = nodes.iter().filter_map(|node| forecast(node));
    for (days, found) in forecasts.clone() {
        let level = Level::from(rules::disk_days_left(days));
        if level != Level::Ok {
            checks.push(Check::problem(level, NAME, found, next));
        }
    }
    let soonest = forecasts
        .min()
        .map(|(_, found)| format!("; {found}"))
        .unwrap_or_default();
    match (checks.is_empty(), least) {
        (true, Some(least)) => vec![Check::ok(
            NAME,
            format!("at least {} free on each node{soonest}", ByteSize(least)),
        )],
        (_, _) => checks,
    }
}

fn key_files(nodes: &[&NodeStatus]) -> Vec<Check> {
    let faults = nodes
        .iter()
        .filter_map(|node| proto::health::key_file(node));
    let wrong: Vec<Check> = faults
        .map(|fault| Check::from_fault("key files", fault))
        .collect();
    if wrong.is_empty() {
        return vec![Check::ok("key files", "readable on every reachable node")];
    }
    wrong
}

/// Whether every node can run the fence hook, since any of them may coordinate a promotion.
fn fence(nodes: &[&NodeStatus]) -> Vec<Check> {
    const NAME: &str = "fence";
    let promotion = match nodes.iter().any(|node| node.witness_problem.is_some()) {
        true => "a promotion without the witness's grant",
        false => "a promotion",
    };
    let broken = nodes
        .iter()
        .filter(|node| !node.fence_hook_problem.is_empty());
    let mut checks: Vec<Check> = broken
        .map(|node| {
            let found = format!("node {}: {}", node.node_id, node.fence_hook_problem);
            let next = format!("fix the hook on that node; {promotion} through it needs the hook");
            Check::problem(Level::Error, NAME, found, next)
        })
        .collect();
    let without = nodes.iter().filter(|node| !node.fence_hook);
    let without: Vec<String> = without.map(|node| node.node_id.to_string()).collect();
    match without.len() {
        0 if checks.is_empty() => checks.push(Check::ok(NAME, "every node can run its fence hook")),
        0 => {}
        all if all == nodes.len() => checks.push(Check::ok(
            NAME,
            format!(
                "no fence hook is set: before {promotion}, stop an unreachable primary by hand"
            ),
        )),
        _ => {
            let found = format!(
                "node {}: no fence hook, but other nodes have one",
                without.join(", ")
            );
            let next = "set fence_hook in that node's node.toml, and restart it";
            checks.push(Check::problem(Level::Warning, NAME, found, next));
        }
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn node(node_id: u64) -> NodeStatus {
        NodeStatus {
            node_id,
            reachable: true,
            version: "1.0.0".to_owned(),
            clock_ahead_ms: Some(3),
            disk_free_bytes: Some(50 * GIB),
            disk_total_bytes: Some(100 * GIB),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn a_half_empty_disk_is_a_warning_if_it_fills_within_a_month() {
        for (growth, level, text) in [
            (0, Level::Ok, "free on each node"),
            (GIB, Level::Ok, "node 2 will be full within 51 days"),
            (
                4 * GIB,
                Level::Warning,
                "node 2 will be full within 13 days",
            ),
        ] {
            let growing = NodeStatus {
                disk_growth_bytes_per_day: Some(growth),
                ..node(2)
            };
            let check = disks(&[&node(1), &growing]).remove(0);
            assert_eq!(check.level, level);
            assert!(check.found.contains(text), "{}", check.found);
        }
    }

    #[test]
    fn a_disk_is_reported_before_it_is_full() {
        assert_eq!(room(50 * GIB, 100 * GIB), Level::Ok);
        assert_eq!(room(9 * GIB, 100 * GIB), Level::Warning);
        assert_eq!(room(GIB, 5 * GIB), Level::Warning);
        assert_eq!(room(GIB, 100 * GIB), Level::Error);
        assert_eq!(room(GIB / 4, GIB), Level::Error);
        let unknown = NodeStatus {
            disk_free_bytes: None,
            ..node(2)
        };
        let found = disks(&[&node(1), &unknown]);
        let levels: Vec<Level> = found.iter().map(|check| check.level).collect();
        assert_eq!(levels, [Level::Warning]);
    }

    #[test]
    fn a_clock_offset_is_reported_before_it_stops_the_node() {
        let with = |ahead: i64| {
            let other = NodeStatus {
                clock_ahead_ms: Some(ahead),
                ..node(2)
            };
            clocks(&[node(1), other]).level
        };
        assert_eq!(with(-400), Level::Ok);
        assert_eq!(with(-600), Level::Warning);
        assert_eq!(with(2_100), Level::Error);
    }

    #[test]
    fn a_round_trip_beyond_the_supported_range_is_a_warning() {
        assert_eq!(
            link(302.5),
            Check::ok("round trip", "302.5 ms between the centres")
        );
        assert_eq!(link(400.0).level, Level::Warning);
    }

    #[test]
    fn nodes_of_two_versions_are_named() {
        let newer = NodeStatus {
            version: "1.1.0".to_owned(),
            ..node(3)
        };
        assert_eq!(versions(&[&node(1), &node(2)]).level, Level::Ok);
        let check = versions(&[&node(1), &node(2), &newer]);
        assert_eq!(check.level, Level::Warning);
        assert_eq!(check.found, "1.0.0 at node 1, 2; 1.1.0 at node 3");
    }

    #[test]
    fn a_broken_fence_hook_is_reported_before_it_is_needed() {
        let hooked = |node_id, problem: &str| NodeStatus {
            fence_hook: true,
            fence_hook_problem: problem.to_owned(),
            ..node(node_id)
        };
        let (well, broken) = (hooked(4, ""), hooked(5, "the fence hook /x is not there"));
        let levels = |nodes: &[&NodeStatus]| -> Vec<Level> {
            fence(nodes).iter().map(|check| check.level).collect()
        };
        assert_eq!(levels(&[&node(1), &node(2)]), [Level::Ok]);
        assert_eq!(levels(&[&well]), [Level::Ok]);
        assert_eq!(levels(&[&well, &broken]), [Level::Error]);
        assert_eq!(
            levels(&[&node(1), &well, &broken]),
            [Level::Error, Level::Warning]
        );
        let found = fence(&[&node(1), &well]).into_iter();
        let found: Vec<String> = found.map(|check| check.found).collect();
        assert_eq!(found, ["node 1: no fence hook, but other nodes have one"]);
    }
}
