//! Builds a frozen node's report from its replayed log.

use std::collections::BTreeSet;

use domain::state::State;
use domain::topology::promotion::FencedPrimaryReport;
use domain::topology::protection::Mode;
use domain::topology::witness;
use domain::{Digest, LogId, NodeId, UnixMs};
use failover_rules::report::{FreezeReport, WitnessReport};

use super::ReplayedLog;
use crate::cluster::failover::standing::Freeze;

/// Works out how much a promotion loses, by comparing the old primary's logs with the new
/// primary's. `old` holds the reports of a stopped majority of the old primary, and `best` is the
/// one with the greatest last log id.
#[must_use]
pub fn stopped(
    old: &[&FreezeReport],
    best: &FreezeReport,
    new: &FreezeReport,
) -> FencedPrimaryReport {
    let has_degraded =
        |one: &&FreezeReport| one.degraded || one.degraded_count != new.degraded_count;
    // During a switchover, other voters may have committed entries, so the lost ones cannot be
    // counted.
    let is_settled = !new.switching && !best.switching;
    FencedPrimaryReport {
        had_degraded: old.iter().any(has_degraded),
        extra_entries: is_settled.then(|| {
            let from = common_index(best.last, new);
            best.last.index.saturating_sub(from)
        }),
    }
}

/// The index up to which a log that ends at `last` matches the new primary's log. If one leader
/// wrote the last entry of both logs, that is the new log's last index. Otherwise it is the new
/// log's last committed index.
fn common_index(last: LogId, new: &FreezeReport) -> u64 {
    let one_leader = (last.term, last.node) == (new.last.term, new.last.node);
    match one_leader {
        true => new.last.index,
        false => new.applied.index,
    }
}

/// Builds the report from a frozen node's replayed log.
pub(super) fn from_log(node: NodeId, seal: Freeze, tail: &ReplayedLog) -> FreezeReport {
    FreezeReport {
        node,
        seal,
        last: tail.last,
        applied: tail.applied,
        nodes: centre_members(&tail.state, node),
        digest: tail.digest,
        clock: tail.state.header().clock,
        mode: tail.mode,
        degraded: tail.state.header().protection.degraded_since.is_some(),
        degraded_count: tail.state.header().protection.degraded_count,
        switching: tail.state.centres().is_some_and(|one| one.switch.is_some()),
        uncommitted: tail.uncommitted_changes(),
        uncommitted_count: tail.rows.len() as u64,
        witness: witness_report(node, tail).map(Box::new),
        may_miss_override: false,
    }
}

fn witness_report(node: NodeId, tail: &ReplayedLog) -> Option<WitnessReport> {
    let state = &tail.state;
    let centre = &state.centres()?.of_node(node)?.name;
    let is_in_sync = state.header().protection.degraded_since.is_none();
    (tail.may_claim.contains(centre) && is_in_sync).then_some(WitnessReport {
        settings: state.witness()?.settings().clone(),
        tenure: witness::tenure_to_claim(state, centre)?,
        standing_order: witness::standing_order(state)
            .filter(|_| witness::blocker(state).is_none()),
    })
}

/// The members of the centre that node `id` belongs to.
fn centre_members(state: &State, id: NodeId) -> BTreeSet<NodeId> {
    let centre = state.centres().and_then(|centres| centres.of_node(id));
    let nodes = centre.into_iter().flat_map(|centre| &centre.nodes);
    nodes.map(|node| node.id).collect()
}

/// The result of accepting a promotion order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrderAcceptance {
    /// Whether the node is fenced, instead of continuing with the new main line.
    pub fenced: bool,
    /// Whether a fenced node's log ends with replication degraded, or cannot be replayed.
    pub degraded: bool,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::cluster::failover::standing::Freeze;
    use domain::topology::promotion::FreezeId;
    use domain::topology::protection::Mode;
    use domain::{Digest, LogId, NodeId, UnixMs};

    use failover_rules::report::best;

    use super::{FreezeReport, common_index, stopped};

    fn at(term: u64, node: u64, index: u64) -> LogId {
        LogId { term, node, index }
    }

    fn report(node: u64, last: LogId, applied: LogId) -> FreezeReport {
        FreezeReport {
            node: NodeId(node),
            seal: Freeze {
                epoch: 2,
                id: FreezeId([1; 16]),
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
            witness: None,
            may_miss_override: false,
        }
    }

    #[test]
    fn promotion_picks_the_node_whose_log_has_the_latest_term_rather_than_the_longest_log() {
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
    fn data_loss_is_at_most_the_entries_of_the_old_primary_beyond_the_common_log_prefix() {
        let new = report(4, at(2, 1, 30), at(2, 1, 20));
        // One leader wrote both last entries, so the new log is a prefix of the old one.
        assert_eq!(common_index(at(2, 1, 35), &new), 30);
        // Another leader may have overwritten the entries that are not known to be committed.
        assert_eq!(common_index(at(3, 2, 35), &new), 20);
        let old = report(1, at(3, 2, 35), at(3, 2, 33));
        assert_eq!(stopped(&[&old], &old, &new).extra_entries, Some(15));
        let behind = report(1, at(2, 1, 28), at(2, 1, 28));
        assert_eq!(stopped(&[&behind], &behind, &new).extra_entries, Some(0));
        let moving = FreezeReport {
            switching: true,
            ..old
        };
        assert_eq!(stopped(&[&moving], &moving, &new).extra_entries, None);
    }

    #[test]
    fn promotion_detects_that_the_old_primary_degraded_earlier_even_if_it_recovered_since() {
        let new = report(4, at(2, 1, 30), at(2, 1, 30));
        let old = report(1, at(2, 1, 35), at(2, 1, 35));
        assert!(!stopped(&[&old], &old, &new).had_degraded);
        // Replication degraded, then a stricter policy cleared the flag. The count still shows it.
        let strict = FreezeReport {
            mode: Mode::Strict,
            degraded_count: 2,
            ..report(2, at(2, 1, 34), at(2, 1, 34))
        };
        assert!(stopped(&[&old, &strict], &old, &new).had_degraded);
        let degraded = FreezeReport {
            degraded: true,
            ..report(2, at(2, 1, 34), at(2, 1, 34))
        };
        assert!(stopped(&[&old, &degraded], &old, &new).had_degraded);
    }
}
