//! Checks that a fence stopped the old primary, whose members may have changed in dropped entries.

use std::collections::BTreeSet;

use domain::topology::promotion::FreezeId;
use domain::{CentreName, LogId, NodeId};
use futures::future::join_all;

use super::DroppedTails;

/// A centre's members at the end of one fenced node's log.
struct LastMembers {
    node: NodeId,
    /// The log's epoch and last entry.
    end: (u64, LogId),
    /// Empty if the node cannot report them.
    members: BTreeSet<NodeId>,
}

impl DroppedTails {
    /// Whether a quorum of the centre may still run, after the promotion to `epoch` fenced these of
    /// its `known` members.
    #[crate::boxed]
    pub async fn leaves_quorum(
        &self,
        centre: &CentreName,
        known: &BTreeSet<NodeId>,
        fenced: &[NodeId],
        epoch: u64,
    ) -> bool {
        let requests = fenced
            .iter()
            .map(|node| self.last_members(*node, centre, epoch));
        let logs: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        may_have_quorum(known, &logs)
    }

    async fn last_members(
        &self,
        node: NodeId,
        centre: &CentreName,
        epoch: u64,
    ) -> Option<LastMembers> {
        let read = self.request_tail(node).await.ok().map(|mut tail| {
            tail.nodes.retain(|_, name| name == centre.as_str());
            LastMembers {
                node,
                end: (tail.epoch, tail.last),
                members: tail.nodes.into_keys().collect(),
            }
        });
        if read.as_ref().is_some_and(|one| !one.members.is_empty()) {
            return read;
        }
        // Release 0.3.0 lists them only in a freeze report, and only if the node is one of them.
        // A fenced node sends that report without storing the freeze.
        let request = self
            .client
            .request_freeze(node, epoch, FreezeId([0; 16]), None, None);
        let Ok(report) = request.await else {
            return read;
        };
        Some(LastMembers {
            node,
            end: (epoch.saturating_sub(1), report.last),
            members: report.nodes,
        })
    }
}

/// A fenced node counts only if it was read, because its log could hold a later change of members.
fn may_have_quorum(known: &BTreeSet<NodeId>, logs: &[LastMembers]) -> bool {
    let is_unread = |id: &&NodeId| logs.iter().all(|one| one.node.slot() != id.slot());
    let has_quorum = |all: &BTreeSet<NodeId>| all.iter().filter(is_unread).count() > all.len() / 2;
    let best = logs.iter().max_by_key(|one| (one.end, one.members.len()));
    has_quorum(known) || best.is_none_or(|one| one.members.is_empty() || has_quorum(&one.members))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(node: u64, index: u64, members: &[u64]) -> LastMembers {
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
