//! A frozen node's report of its log, and its response to a promotion order.

use std::collections::BTreeSet;

use domain::apply::planted::{self, Fault};
use domain::schedule::session::unplanned::{USED_MAX, Used};
use domain::state::State;
use domain::topology::promotion::Stopped;
use domain::topology::protection::Mode;
use domain::{Digest, LogId, NodeId, UnixMs};
use serde::{Deserialize, Serialize};

use super::Tail;
use crate::cluster::failover::standing::Freeze;

/// What a sealed node has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The node.
    pub node: NodeId,
    /// Its promise.
    pub seal: Freeze,
    /// The last entry in its log.
    pub last: LogId,
    /// The last one that it knows to be committed.
    pub applied: LogId,
    /// The nodes that its centre has after the last entry.
    pub nodes: BTreeSet<NodeId>,
    /// The full digest of the state after the last entry.
    pub digest: Digest,
    /// The line's clock there.
    pub clock: UnixMs,
    /// The weakest protection that policy asked for from there to the last entry known to be
    /// committed: what comes after that may not be what the primary went on with.
    pub mode: Mode,
    /// Whether the secondary was given up there.
    pub degraded: bool,
    /// How often it was given up in all.
    #[serde(default)]
    pub degraded_count: u64,
    /// Whether the role is on its way to another centre there.
    #[serde(default)]
    pub switching: bool,
    /// What the last entries did that it does not know to be committed, the oldest first: at most
    /// `USED_MAX`. No secrets.
    #[serde(default)]
    pub uncommitted: Vec<Used>,
    /// How many there are.
    #[serde(default)]
    pub uncommitted_count: u64,
}

/// The node to go on from: the greatest last log id, by leader before index, never simply the
/// longest log. None of none.
#[must_use]
pub fn best<'a>(sealed: impl IntoIterator<Item = &'a Report>) -> Option<&'a Report> {
    let longest = planted::is(Fault::LongestLog);
    let length = |report: &Report| report.last.index * u64::from(longest);
    sealed
        .into_iter()
        .max_by_key(|report| (length(report), report.last))
}

/// What nodes of the old primary say after they have stopped, a majority of them, against what the
/// new one has. `best` is the one of them with the greatest last log id.
#[must_use]
pub fn stopped(old: &[&Report], best: &Report, new: &Report) -> Stopped {
    let gave_up = |one: &&Report| one.degraded || one.degraded_count != new.degraded_count;
    // While the role moves, others may have decided what is committed.
    let is_settled = !new.switching && !best.switching;
    Stopped {
        gave_up: old.iter().any(gave_up),
        beyond: is_settled.then(|| {
            let from = common(best.last, new);
            best.last.index.saturating_sub(from)
        }),
    }
}

/// The index up to which a log that ends with `last` has what the new primary has: all of it where
/// one leader wrote the last of both, else what is known to be committed.
fn common(last: LogId, new: &Report) -> u64 {
    let one_leader = (last.term, last.node) == (new.last.term, new.last.node);
    match one_leader {
        true => new.last.index,
        false => new.applied.index,
    }
}

impl Report {
    /// What is in the log of a node that has made this promise.
    pub(super) fn of(node: NodeId, seal: Freeze, tail: &Tail) -> Self {
        Self {
            node,
            seal,
            last: tail.last,
            applied: tail.applied,
            nodes: nodes_beside(&tail.state, node),
            digest: tail.digest,
            clock: tail.state.header().clock,
            mode: tail.mode,
            degraded: tail.state.header().protection.degraded_since.is_some(),
            degraded_count: tail.state.header().protection.degraded_count,
            switching: tail.state.centres().is_some_and(|one| one.switch.is_some()),
            uncommitted: tail.rows.iter().take(USED_MAX).map(Used::from).collect(),
            uncommitted_count: tail.rows.len() as u64,
        }
    }
}

/// The nodes of this node's centre.
fn nodes_beside(state: &State, id: NodeId) -> BTreeSet<NodeId> {
    let centre = state.centres().and_then(|centres| centres.of_node(id));
    let nodes = centre.into_iter().flat_map(|centre| &centre.nodes);
    nodes.map(|node| node.id).collect()
}

/// What became of a certificate at a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// Whether the node's old main line has stopped for good, rather than goes on as the new one.
    pub fenced: bool,
    /// Of a node that has stopped for good: whether the secondary had been given up in what is in
    /// its log, or it cannot say.
    pub degraded: bool,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::cluster::failover::standing::Freeze;
    use domain::topology::promotion::SealId;
    use domain::topology::protection::Mode;
    use domain::{Digest, LogId, NodeId, UnixMs};

    use super::{Report, best, common, stopped};

    fn at(term: u64, node: u64, index: u64) -> LogId {
        LogId { term, node, index }
    }

    fn report(node: u64, last: LogId, applied: LogId) -> Report {
        Report {
            node: NodeId(node),
            seal: Freeze {
                epoch: 2,
                id: SealId([1; 16]),
            },
            last,
            applied,
            nodes: BTreeSet::new(),
            digest: Digest::ZERO,
            clock: UnixMs(0),
            mode: Mode::Sync,
            degraded: false,
            degraded_count: 1,
            switching: false,
            uncommitted: Vec::new(),
            uncommitted_count: 0,
        }
    }

    #[test]
    fn the_best_node_has_the_latest_leader_s_entry_and_not_the_longest_log() {
        let long = report(4, at(2, 1, 90), at(2, 1, 20));
        let short = report(5, at(3, 2, 30), at(3, 2, 30));
        let shorter = report(6, at(3, 2, 29), at(3, 2, 29));
        for reports in [[&long, &short, &shorter], [&shorter, &short, &long]] {
            let found = best(reports).map(|found| found.node);
            assert_eq!(found, Some(NodeId(5)));
        }
        assert!(best([]).is_none());
    }

    #[test]
    fn the_loss_is_bounded_by_what_the_old_log_has_beyond_the_common_part() {
        let new = report(4, at(2, 1, 30), at(2, 1, 20));
        // One leader wrote the last of both: what the new one has is a part of the other.
        assert_eq!(common(at(2, 1, 35), &new), 30);
        // Another leader may have written over what is not known to be committed.
        assert_eq!(common(at(3, 2, 35), &new), 20);
        let old = report(1, at(3, 2, 35), at(3, 2, 33));
        assert_eq!(stopped(&[&old], &old, &new).beyond, Some(15));
        let behind = report(1, at(2, 1, 28), at(2, 1, 28));
        assert_eq!(stopped(&[&behind], &behind, &new).beyond, Some(0));
        let moving = Report {
            switching: true,
            ..old
        };
        assert_eq!(stopped(&[&moving], &moving, &new).beyond, None);
    }

    #[test]
    fn who_gave_the_secondary_up_and_forgot_it_since_is_told_by_the_count() {
        let new = report(4, at(2, 1, 30), at(2, 1, 30));
        let old = report(1, at(2, 1, 35), at(2, 1, 35));
        assert!(!stopped(&[&old], &old, &new).gave_up);
        // Given up, and then a stricter policy: not degraded any more, and answered alone before.
        let strict = Report {
            mode: Mode::Strict,
            degraded_count: 2,
            ..report(2, at(2, 1, 34), at(2, 1, 34))
        };
        assert!(stopped(&[&old, &strict], &old, &new).gave_up);
        let degraded = Report {
            degraded: true,
            ..report(2, at(2, 1, 34), at(2, 1, 34))
        };
        assert!(stopped(&[&old, &degraded], &old, &new).gave_up);
    }
}
