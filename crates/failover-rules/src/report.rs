//! A frozen node's report of its log, and the comparison of such reports.

use std::collections::BTreeSet;

use domain::apply::planted::{self, Fault};
use domain::schedule::session::unplanned::UncommittedChange;
use domain::topology::promotion::FencedPrimaryReport;
use domain::topology::protection::Mode;
use domain::topology::witness::{Appointment, Settings, SignedRecord, Tenure};
use domain::{Digest, LogId, NodeId, UnixMs};
use serde::{Deserialize, Serialize};

use crate::membership::Voters;
use crate::standing::Freeze;

/// A frozen node's report of its main-line log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreezeReport {
    /// The reporting node.
    pub node: NodeId,
    /// The epoch and the id under which the node is frozen.
    #[serde(rename = "seal")]
    pub freeze: Freeze,
    /// The last entry in the node's log.
    pub last: LogId,
    /// The last entry that the node knows to be committed.
    pub applied: LogId,
    /// The members of the node's centre, once every entry up to `last` is applied.
    pub nodes: BTreeSet<NodeId>,
    /// That centre's Raft voters at `last`.
    pub voters: Voters,
    /// The digest of the whole state, once every entry up to `last` is applied.
    pub digest: Digest,
    /// The line's clock (its latest entry timestamp), once every entry up to `last` is applied.
    pub clock: UnixMs,
    /// The weakest replication mode between `applied` and `last`. The primary may have overwritten
    /// the entries after `applied`, so a stronger mode there cannot be trusted.
    pub mode: Mode,
    /// Whether replication is degraded, once every entry up to `last` is applied.
    pub degraded: bool,
    /// How many times replication has degraded in total.
    pub degraded_count: u64,
    /// Whether a switchover is in progress, once every entry up to `last` is applied.
    pub switching: bool,
    /// Summaries of the changes that are not known to be committed, oldest first and at most
    /// `UNCOMMITTED_LISTED_MAX`. They contain no secrets.
    pub uncommitted: Vec<UncommittedChange>,
    /// The total number of changes that are not known to be committed, listed or not.
    pub uncommitted_count: u64,
    /// Set if a grant of this witness proves that the primary has acknowledged no more than this
    /// log holds, given that it is the best of a majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Box<WitnessReport>>,
    /// Whether the node may have been fenced for an override, and has not caught up since.
    pub may_miss_override: bool,
}

impl FreezeReport {
    /// Whether the grant proves that the primary has acknowledged no more than this log holds, given
    /// that it is the best of a majority.
    #[must_use]
    pub fn is_covered_by(&self, grant: &SignedRecord) -> bool {
        self.witness.as_deref().is_some_and(|witness| {
            !self.may_miss_override
                && witness.settings.key == grant.witness
                && grant.record.tenure.as_ref() == Some(&witness.tenure)
        })
    }
}

/// The witness according to a frozen node's whole log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessReport {
    /// Its settings.
    pub settings: Settings,
    /// The old primary's tenure.
    pub tenure: Tenure,
    /// The standing order, if it is valid and nothing in the log suspends it.
    pub standing_order: Option<Appointment>,
}

/// Returns the report whose log the new main line should continue; `None` if there are no reports.
/// It picks the greatest last log id, comparing term and leader before index, because a longer log
/// may end in a deposed leader's entries.
#[must_use]
pub fn best<'a>(reports: impl IntoIterator<Item = &'a FreezeReport>) -> Option<&'a FreezeReport> {
    let longest = planted::is(Fault::LongestLog);
    let length = |report: &FreezeReport| report.last.index * u64::from(longest);
    reports
        .into_iter()
        .max_by_key(|report| (length(report), report.last))
}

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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use domain::topology::promotion::FreezeId;
    use domain::topology::protection::Mode;
    use domain::{Digest, LogId, NodeId, UnixMs};

    use super::{Freeze, FreezeReport, Voters, best, common_index, stopped};

    fn at(term: u64, node: u64, index: u64) -> LogId {
        LogId { term, node, index }
    }

    fn report(node: u64, last: LogId, applied: LogId) -> FreezeReport {
        FreezeReport {
            node: NodeId(node),
            freeze: Freeze {
                epoch: 2,
                id: FreezeId([1; 16]),
            },
            last,
            applied,
            nodes: BTreeSet::new(),
            voters: Voters::default(),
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
