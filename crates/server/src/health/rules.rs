//! The health rules that several outputs share: `status`, `doctor`, the probes, the metrics and the
//! checks before a switchover.
//!
//! Rules about nodes read the status message, so `doctor` can apply them to nodes of any version.

use std::collections::{BTreeMap, BTreeSet};

use consensus::cluster::session::reconcile::rollover_due;
use consensus::runtime::clock::AHEAD_MS_MAX;
use domain::schedule::session::{Phase, Plan};
use domain::{Digest, State, UnixMs};
use proto::line::v1::LineReference;
use proto::operator::v1::{LineRole, LineStall, LineStatus, NodeStatus, Verdict};

/// A node that is more entries behind than this is still catching up.
pub const LAG_MAX: u64 = 1_000;
/// A notice that has waited this long to be mailed is late.
pub const MAIL_LATE_MS: u64 = 10 * 60_000;
pub(crate) const CERTIFICATE_SOON_MS: u64 = 30 * 86_400_000;

fn grade(is_error: bool, is_warning: bool) -> Verdict {
    match (is_error, is_warning) {
        (true, _) => Verdict::Error,
        (false, true) => Verdict::Warning,
        (false, false) => Verdict::Ok,
    }
}

/// Grades the time until a certificate expires.
pub fn certificate(left_ms: u64) -> Verdict {
    grade(left_ms <= 2 * 86_400_000, left_ms <= CERTIFICATE_SOON_MS)
}

/// Grades the offset between two machines' clocks.
pub fn clock_offset(ms: u64) -> Verdict {
    grade(ms > AHEAD_MS_MAX, ms > 500)
}

/// Grades a disk's free space, in bytes and as a share of its size.
pub fn disk(free: u64, total: u64) -> Verdict {
    let share = disk_share(free.saturating_mul(100) / total.max(1));
    share.max(grade(free < 512 << 20, free < 2 << 30))
}

pub(crate) fn disk_share(percent: u64) -> Verdict {
    grade(percent < 2, percent < 10)
}

/// How many entries `line` is behind the furthest of `nodes` on the same line and epoch. `None` if
/// no node has applied an entry there.
pub fn lag(nodes: &[NodeStatus], line: &LineStatus) -> Option<u64> {
    let applied = |line: &LineStatus| Some(line.applied_log_id?.index);
    let lines = nodes.iter().flat_map(|node| &node.lines);
    let same = lines.filter(|other| other.line == line.line);
    let furthest = same.filter_map(applied).max()?;
    Some(furthest.saturating_sub(applied(line).unwrap_or(0)))
}

/// Whether a closed branch is past the time of its automatic rollover.
pub(crate) fn is_rollover_overdue(plan: &Plan, state: &State, now: UnixMs) -> bool {
    plan.phase == Phase::Closed && rollover_due(plan, state).is_some_and(|due| due <= now)
}

/// A fault of a node that still responds: its verdict, its description and the next step.
pub type NodeFault = (Verdict, String, String);

/// One fault per centre with frozen nodes. A node may be listed more than once.
pub fn frozen(nodes: &[&NodeStatus]) -> Vec<NodeFault> {
    let mut by_centre: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.reachable && node.frozen) {
        let ids = by_centre.entry(&node.centre).or_default();
        ids.insert(node.node_id);
    }
    let fault = |(centre, ids): (&str, BTreeSet<u64>)| {
        let (noun, verb) = match ids.len() {
            1 => ("node", "is"),
            _ => ("nodes", "are"),
        };
        let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
        let found = format!(
            "NODE_FROZEN: {noun} {} of {centre} {verb} frozen for a promotion, so the main line \
             does not replicate there",
            ids.join(", ")
        );
        let next = format!(
            "finish with tidemark centre promote, or undo it with tidemark centre release \
             --centre {centre}"
        );
        (Verdict::Error, found, next)
    };
    by_centre.into_iter().map(fault).collect()
}

/// A stall is an error, because no planned operation should start.
pub fn stalled(node: &NodeStatus, stall: &LineStall) -> NodeFault {
    let (id, centre, line) = (node.node_id, &node.centre, line_name(stall.line.as_ref()));
    let (entries, seconds) = (stall.behind_count, stall.duration_ms / 1_000);
    let leads = |line: &LineStatus| line.line == stall.line && line.leader_node_id == id;
    if node.lines.iter().any(leads) {
        let found = format!(
            "NODE_STALLED: node {id} leads {line} but has applied nothing for {seconds} s, with \
             {entries} entries waiting"
        );
        let next = format!("check the logs and disks of the nodes of {centre}");
        return (Verdict::Error, found, next);
    }
    let found = format!(
        "NODE_STALLED: node {id} of {centre} is {entries} entries behind on {line} and has made no \
         progress for {seconds} s"
    );
    let next = format!(
        "check its log and disk; unless it is receiving a snapshot, restart it or run tidemark \
         node replace {id}"
    );
    (Verdict::Error, found, next)
}

/// The clock faults that comparing machines cannot find: one per line that is ahead, and one per
/// node that holds a step. A node may be listed more than once.
pub fn clock_faults(nodes: &[&NodeStatus]) -> Vec<NodeFault> {
    let (mut ahead, mut held) = (BTreeMap::<String, u64>::new(), BTreeMap::new());
    for node in nodes.iter().filter(|node| node.reachable) {
        // A line that has stopped has no role, and serves nobody.
        let lines = node.lines.iter();
        for line in lines.filter(|line| line.role() != LineRole::Unspecified) {
            if let Some(ms) = line.clock_ahead_ms {
                let most = ahead.entry(line_name(line.line.as_ref())).or_default();
                *most = ms.max(*most);
            }
        }
        held.extend(node.clock_step_held_ms.map(|ms| (node.node_id, ms)));
    }
    let ahead = ahead.into_iter().map(|(line, ms)| {
        let found = format!(
            "CLOCK_AHEAD: the clock of {line} is {} s ahead of the machines' clocks, so logins fail",
            ms.div_ceil(1_000)
        );
        let next = "check that the machines' time is right, then run tidemark clock repair";
        (Verdict::Error, found, next.to_owned())
    });
    let held = held.into_iter().map(|(id, ms): (u64, u64)| {
        let found = format!(
            "CLOCK_STEP_HELD: the machine clock of node {id} stepped {} s ahead, and the node \
             ignores the step for up to five minutes",
            ms.div_ceil(1_000)
        );
        let next = "if the new time is wrong, correct it now";
        (Verdict::Warning, found, next.to_owned())
    });
    ahead.chain(held).collect()
}

/// Names a line as `LineId` displays it.
fn line_name(line: Option<&LineReference>) -> String {
    let name = line.map_or("-", |line| &line.line);
    let branch = || {
        let (session, genesis) = name.strip_prefix("branch/")?.rsplit_once('/')?;
        let genesis = genesis.parse::<Digest>().ok()?.short();
        Some(format!("branch {session} ({genesis})"))
    };
    branch().unwrap_or_else(|| name.to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::{LineId, SessionId};

    use super::*;

    #[test]
    fn the_alerts_on_the_metrics_fire_where_the_verdict_changes() {
        const DAY_MS: u64 = 86_400_000;
        let alerts = include_str!("../../../../deploy/monitoring/alerts.yml");
        let expiry = |days| [days * DAY_MS + 1, days * DAY_MS].map(certificate);
        let share = |percent| [percent, percent - 1].map(disk_share);
        let bytes = |free| [free, free - 1].map(|free| disk(free, free));
        let warning = [Verdict::Ok, Verdict::Warning];
        let error = [Verdict::Warning, Verdict::Error];
        for (condition, found, expected) in [
            ("milliseconds) > 500", [500, 501].map(clock_offset), warning),
            ("time() < 30 * 86400", expiry(30), warning),
            ("time() < 2 * 86400", expiry(2), error),
            ("free_bytes < 0.1 * ", share(10), warning),
            ("free_bytes < 0.02 * ", share(2), error),
            ("free_bytes < 2 * 2^30", bytes(2 << 30), warning),
            ("free_bytes < 512 * 2^20", bytes(512 << 20), error),
        ] {
            assert!(alerts.contains(condition), "{condition}");
            assert_eq!(found, expected, "{condition}");
        }
    }

    #[test]
    fn a_line_has_the_same_name_as_in_the_other_status_reasons() {
        let branch = LineId::Branch {
            session: SessionId::parse("S2").unwrap(),
            genesis: Digest([7; 32]),
        };
        for line in [LineId::Main, branch] {
            let reference = LineReference {
                line: crate::convert::line_name(&line),
                ..LineReference::default()
            };
            assert_eq!(line_name(Some(&reference)), line.to_string());
        }
    }
}
