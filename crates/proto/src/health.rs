//! The health rules that need only a status message. `status`, `doctor` and the status page all
//! apply them, so they find the same faults and describe them in the same words.

use std::collections::{BTreeMap, BTreeSet};

use crate::line::v1::LineReference;
use crate::operator::v1::{LineRole, LineStall, LineStatus, MailStatus, NodeStatus, Verdict};

/// A node that is more entries behind than this is still catching up.
pub const LAG_MAX: u64 = 1_000;
/// The reason that a node with a hung disk gives its peers and its probes.
pub const DISK_HUNG: &str = "the node's disk has not finished a write for 5 s; check its storage";
/// A notice that has waited this long to be mailed is late.
const MAIL_LATE_MS: u64 = 10 * 60_000;
/// This many queued notices need attention, even if none is late.
const MAIL_MANY: u64 = 1_000;

/// The effect of a fault. Every output derives its verdict from this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// Nothing is affected yet.
    Attention,
    /// People are served, but one node is not available as a spare.
    Redundancy,
    /// People or writes are affected.
    Service,
}

impl Impact {
    /// The verdict on the running service, as `status` and the status page show it.
    #[must_use]
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Attention | Self::Redundancy => Verdict::Warning,
            Self::Service => Verdict::Error,
        }
    }

    /// The verdict on starting a planned operation, as `doctor` shows it.
    #[must_use]
    pub fn before_operation(self) -> Verdict {
        match self {
            Self::Attention => Verdict::Warning,
            Self::Redundancy | Self::Service => Verdict::Error,
        }
    }
}

/// A fault, with the operator's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Its effect.
    pub impact: Impact,
    /// Its description.
    pub found: String,
    /// The next step.
    pub next: String,
}

fn fault(impact: Impact, found: String, next: impl Into<String>) -> Fault {
    let next = next.into();
    Fault {
        impact,
        found,
        next,
    }
}

/// Whether a majority of the centre's nodes is reachable.
#[must_use]
pub fn has_quorum(nodes: &[NodeStatus], centre: &str) -> bool {
    let members = nodes.iter().filter(|node| node.centre == centre);
    members.clone().filter(|node| node.reachable).count() > members.count() / 2
}

/// How many entries `line` is behind the furthest of `nodes` on the same line and epoch. `None` if
/// no node has applied an entry there.
#[must_use]
pub fn lag(nodes: &[NodeStatus], line: &LineStatus) -> Option<u64> {
    let applied = |line: &LineStatus| Some(line.applied_log_id?.index);
    let lines = nodes.iter().flat_map(|node| &node.lines);
    let same = lines.filter(|other| other.line == line.line);
    let furthest = same.filter_map(applied).max()?;
    Some(furthest.saturating_sub(applied(line).unwrap_or(0)))
}

/// One fault per centre with frozen nodes. A node may be listed more than once.
#[must_use]
pub fn frozen(nodes: &[&NodeStatus]) -> Vec<Fault> {
    let mut by_centre: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.reachable && node.frozen) {
        let ids = by_centre.entry(&node.centre).or_default();
        ids.insert(node.node_id);
    }
    let describe = |(centre, ids): (&str, BTreeSet<u64>)| {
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
        fault(Impact::Service, found, next)
    };
    by_centre.into_iter().map(describe).collect()
}

/// Describes a node that is behind on a line and makes no progress.
#[must_use]
pub fn stalled(node: &NodeStatus, stall: &LineStall) -> Fault {
    let (id, centre, line) = (node.node_id, &node.centre, line_name(stall.line.as_ref()));
    let (entries, seconds) = (stall.behind_count, stall.duration_ms / 1_000);
    let leads = |line: &LineStatus| line.line == stall.line && line.leader_node_id == id;
    if node.lines.iter().any(leads) {
        let found = format!(
            "NODE_STALLED: node {id} leads {line} but has applied nothing for {seconds} s, with \
             {entries} entries waiting"
        );
        let next = format!("check the logs and disks of the nodes of {centre}");
        return fault(Impact::Service, found, next);
    }
    let found = format!(
        "NODE_STALLED: node {id} of {centre} is {entries} entries behind on {line} and has made no \
         progress for {seconds} s"
    );
    let next = format!(
        "check its log and disk; unless it is receiving a snapshot, restart it or run tidemark \
         node replace {id}"
    );
    fault(Impact::Redundancy, found, next)
}

/// The clock faults that nodes report: one per line that is ahead, one per node that holds a step,
/// and one per node whose clock differs from its peers'. A node may be listed more than once.
#[must_use]
pub fn clock_faults(nodes: &[&NodeStatus]) -> Vec<Fault> {
    let (mut ahead, mut held) = (BTreeMap::<String, u64>::new(), BTreeMap::new());
    let mut off = BTreeSet::new();
    for node in nodes.iter().filter(|node| node.reachable) {
        // A shadow branch does not serve production. A stopped line has no role, and serves nobody.
        let lines = node.lines.iter().filter(|line| !line.shadow);
        for line in lines.filter(|line| line.role() != LineRole::Unspecified) {
            if let Some(ms) = line.clock_ahead_ms {
                let most = ahead.entry(line_name(line.line.as_ref())).or_default();
                *most = ms.max(*most);
            }
        }
        held.extend(node.clock_step_held_ms.map(|ms| (node.node_id, ms)));
        off.extend(node.clock_off.then_some(node.node_id));
    }
    let ahead = ahead.into_iter().map(|(line, ms)| {
        let found = format!(
            "CLOCK_AHEAD: the clock of {line} is {} s ahead of the machines' clocks, so logins fail",
            ms.div_ceil(1_000)
        );
        let next = "check that the machines' time is right, then run tidemark clock repair";
        fault(Impact::Service, found, next)
    });
    let held = held.into_iter().map(|(id, ms): (u64, u64)| {
        let found = format!(
            "CLOCK_STEP_HELD: the machine clock of node {id} stepped {} s ahead, and the node \
             ignores the step for up to five minutes",
            ms.div_ceil(1_000)
        );
        let next = "if the new time is wrong, correct it now";
        fault(Impact::Attention, found, next)
    });
    let off = off.into_iter().map(|id| {
        let found = format!("node {id}: its clock differs from its peers', so it does not serve");
        fault(Impact::Redundancy, found, "check time synchronisation")
    });
    ahead.chain(held).chain(off).collect()
}

/// Describes a problem with the node's key file, if it has one.
#[must_use]
pub fn key_file(node: &NodeStatus) -> Option<Fault> {
    (node.reachable && !node.key_problem.is_empty()).then(|| {
        let found = format!("node {}: {}", node.node_id, node.key_problem);
        let next = "copy keys.toml from another node; this node cannot restart until then";
        fault(Impact::Redundancy, found, next)
    })
}

/// Reports a node that cannot unwrap its key file, or unwraps it with a recovery key.
#[must_use]
pub fn key_wrapping(node: &NodeStatus) -> Option<Fault> {
    let wrapping = node.key_wrapping.as_ref().filter(|_| node.reachable)?;
    let (id, centre, problem) = (node.node_id, &node.centre, &wrapping.problem);
    if !problem.is_empty() {
        let found = format!(
            "KEY_UNWRAP_FAILING: node {id} of {centre} cannot unwrap its key file ({problem}); \
             logins continue, but this node cannot restart or take a new key"
        );
        let next = "keep it running, and see docs/runbooks/alerts.md#keys-cannot-be-unwrapped";
        return Some(fault(Impact::Redundancy, found, next));
    }
    wrapping.uses_recovery_key.then(|| {
        let found = format!("RECOVERY_KEY_IN_USE: node {id} of {centre} runs on a recovery key");
        let next = "return it to its centre's key source; see docs/runbooks/lost-hsm.md";
        fault(Impact::Attention, found, next)
    })
}

/// One fault for each reason why reachable nodes cannot use the witness.
#[must_use]
pub fn witness_faults<'a>(nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Vec<Fault> {
    let mut by_problem: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in nodes {
        if node.reachable && !node.witness_problem().is_empty() {
            let ids = by_problem.entry(node.witness_problem()).or_default();
            ids.push(node.node_id.to_string());
        }
    }
    let describe = |(problem, ids): (&str, Vec<String>)| {
        let ids = ids.join(", ");
        let found = format!("WITNESS_UNUSABLE: node {ids} cannot use the witness ({problem})");
        let next = match problem.contains("old copy") {
            true => {
                "two operators run tidemark witness replace; see \
                 docs/runbooks/witness.md#replace-the-witness"
            }
            false => {
                "check the witness and the network path to it; see \
                 docs/runbooks/witness.md#the-witness-is-unreachable"
            }
        };
        fault(Impact::Attention, found, next)
    };
    by_problem.into_iter().map(describe).collect()
}

/// Reports a mail queue that is late or long. `now_seconds` is the cluster's Unix time.
#[must_use]
pub fn mail_queue(mail: &MailStatus, now_seconds: i64) -> Option<Fault> {
    let oldest = mail.oldest_time.map_or(now_seconds, |at| at.seconds);
    let seconds = u64::try_from(now_seconds.saturating_sub(oldest)).unwrap_or(0);
    (seconds >= MAIL_LATE_MS / 1_000 || mail.waiting_count >= MAIL_MANY).then(|| {
        let dropped = match mail.dropped_count {
            0 => String::new(),
            dropped => format!("; {dropped} were dropped because the queue was full"),
        };
        let found = format!(
            "{} notices are waiting to be mailed, the oldest for {} min{dropped}",
            mail.waiting_count,
            seconds / 60
        );
        let next = "check the mail server and the leader's log";
        fault(Impact::Attention, found, next)
    })
}

/// Names a line as the nodes' logs do: `main`, or the branch with its shortened genesis digest.
#[must_use]
pub fn line_name(line: Option<&LineReference>) -> String {
    let name = line.map_or("-", |line| &line.line);
    let branch = || {
        let (session, genesis) = name.strip_prefix("branch/")?.rsplit_once('/')?;
        let (start, end) = (genesis.get(..4)?, genesis.get(62..)?);
        Some(format!("branch {session} ({start}…{end})"))
    };
    branch().unwrap_or_else(|| name.to_owned())
}
