//! Checks that a fence stopped the old primary, whose members may have changed in dropped entries.

use std::collections::BTreeSet;

use domain::topology::promotion::FreezeId;
use domain::{CentreName, NodeId};
use failover_rules::fence::{LastMembers, may_have_quorum};
use futures::future::join_all;

use super::DroppedTails;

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
                voters: tail.voters,
            }
        });
        if read.as_ref().is_some_and(|one| !one.members.is_empty()) {
            return read;
        }
        // That request also writes the audit trail, and so can fail where a freeze report does not.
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
            voters: report.voters,
        })
    }
}
