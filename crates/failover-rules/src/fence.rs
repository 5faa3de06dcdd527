//! Decides which nodes a promotion must fence, and when their replies prove that it has (I12).

use std::collections::{BTreeMap, BTreeSet};

use domain::topology::centre::Centres;
use domain::topology::promotion::{FencedPrimaryReport, FreezeId, PromotionOrder};
use domain::{CentreName, LogId, NodeId};

use crate::freeze::FreezeReports;
use crate::membership::Voters;
use crate::report::{self, FreezeReport};

/// The nodes that a promotion must fence, because they could still run the old main line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceTarget {
    /// Their centre.
    pub name: CentreName,
    /// The nodes, as far as the coordinator knows them.
    pub members: BTreeSet<NodeId>,
    /// Whether these nodes belong to a conflicting promotion, which started a second main line in
    /// the same epoch.
    pub is_rival: bool,
    /// The Raft voters, once the nodes' logs have been read.
    voters: Voters,
}

impl FenceTarget {
    /// Finds the nodes to fence. These are normally the centre other than `promoted`. If a `rival`
    /// order started a second main line, they are that line's voters.
    #[must_use]
    pub fn find(
        centres: &Centres,
        promoted: &CentreName,
        rival: Option<PromotionOrder>,
    ) -> Option<Self> {
        if let Some(order) = rival {
            return Some(Self {
                name: order.terms.centre,
                members: order.terms.voters.into_keys().collect(),
                is_rival: true,
                voters: Voters::default(),
            });
        }
        let old = centres.all().find(|centre| centre.name != *promoted)?;
        Some(Self {
            name: old.name.clone(),
            members: old.nodes.iter().map(|member| member.id).collect(),
            is_rival: false,
            voters: Voters::default(),
        })
    }

    /// Whether this many nodes are a majority of the members.
    #[must_use]
    pub fn is_majority(&self, count: usize) -> bool {
        count > self.members.len() / 2
    }

    /// Compares the frozen nodes' logs with the promoted centre's best log (`new`), and takes the members
    /// from the best of them. Returns `None` if the other nodes may hold more committed entries.
    pub fn read_logs(
        &mut self,
        reports: &FreezeReports,
        new: &FreezeReport,
    ) -> Option<FencedPrimaryReport> {
        let best = reports.best().ok()?;
        // Every committed entry is on a quorum of the voters. The best log bounds the loss only if
        // the frozen nodes overlap every such quorum, under the membership that this log ends with.
        let is_unread = reports.other_members().is_some() || reports.leaves_voting_quorum();
        if !reports.has_majority() || is_unread {
            return None;
        }
        // Fence the members that the old primary really has: the promoted centre may have missed a
        // change.
        (self.members, self.voters) = (best.nodes.clone(), best.voters.clone());
        Some(report::stopped(&reports.frozen(), best, new))
    }

    /// Whether the logs that were read bound the data loss: a majority stayed `frozen` until it was
    /// `fenced`. Otherwise more entries could have been committed after the reading. A node that an
    /// operator has unfrozen in between refuses the order.
    #[must_use]
    pub fn is_reading_valid(&self, frozen: &BTreeMap<NodeId, FreezeId>, fenced: &[NodeId]) -> bool {
        let stayed = fenced.iter().filter(|id| frozen.contains_key(id));
        let stayed: Vec<NodeId> = stayed.copied().collect();
        let resumed = self.voters.quorum_without(|id| stayed.contains(&id));
        self.is_majority(stayed.len()) && resumed.is_none()
    }

    /// Whether a fenced majority is not enough, because no reading of the logs holds: the old primary
    /// may have changed its nodes unnoticed. `may_have_quorum` then decides.
    #[must_use]
    pub fn needs_last_members(
        &self,
        frozen: &BTreeMap<NodeId, FreezeId>,
        fenced: &[NodeId],
    ) -> bool {
        !self.is_rival && !self.is_reading_valid(frozen, fenced)
    }
}

/// A centre's members at the end of one fenced node's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastMembers {
    /// The fenced node.
    pub node: NodeId,
    /// The log's epoch and last entry.
    pub end: (u64, LogId),
    /// The members. Empty if the node cannot report them.
    pub members: BTreeSet<NodeId>,
    /// The Raft voters there.
    pub voters: Voters,
}

/// Whether a quorum of the centre may still run. `known` are its members according to the promoted
/// centre, and `logs` are those of the fenced nodes.
///
/// A fenced node counts only if it was read, because its log could hold a later change of members.
#[must_use]
pub fn may_have_quorum(known: &BTreeSet<NodeId>, logs: &[LastMembers]) -> bool {
    // A slot has one machine, so a fenced replacement also stops the node that it replaced.
    let is_read = |id: NodeId| logs.iter().any(|one| one.node.slot() == id.slot());
    let has_quorum =
        |all: &BTreeSet<NodeId>| all.iter().filter(|id| !is_read(**id)).count() > all.len() / 2;
    let best = logs
        .iter()
        .max_by_key(|one| (one.end, one.members.len(), one.voters.0.len()));
    // Either membership may be the one in force, so neither may have a quorum left. If no log
    // states its members, assume the worst.
    has_quorum(known)
        || best.is_none_or(|one| {
            one.members.is_empty()
                || has_quorum(&one.members)
                || one.voters.quorum_without(is_read).is_some()
        })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn log(node: u64, index: u64, members: &[u64]) -> LastMembers {
        LastMembers {
            node: NodeId(node),
            end: (
                1,
                LogId {
                    term: 1,
                    node: 1,
                    index,
                },
            ),
            members: members.iter().copied().map(NodeId).collect(),
            voters: Voters::default(),
        }
    }

    #[test]
    fn only_read_members_of_the_best_log_count_as_fenced_i12() {
        let may_run = |logs: &[_]| may_have_quorum(&[1, 2, 3].map(NodeId).into(), logs);
        assert!(may_run(&[]));
        assert!(may_run(&[log(2, 5, &[1, 2])]));
        assert!(may_run(&[log(2, 5, &[1, 2, 3]), log(3, 6, &[1])]));
        assert!(may_run(&[log(2, 5, &[1, 2, 3]), log(3, 6, &[])]));
        assert!(!may_run(&[log(2, 6, &[1, 2]), log(3, 6, &[])]));
        assert!(!may_run(&[log(2, 6, &[1, 2, 1003]), log(3, 5, &[1, 2, 3])]));
    }
}
