//! Freezes a centre's nodes before a promotion, and collects a report on each node's log. A frozen
//! node accepts no new entries until it is released.

use std::collections::BTreeSet;

use consensus::Node;
use credential::Entropy;
use domain::NodeId;
use domain::topology::promotion::FreezeId;
use domain::topology::witness::SignedRecord;
use failover_rules::freeze::{FreezeReports, ROUNDS_MAX};

/// Freezes `members` and reads their logs; nodes that are already frozen are only read. If the
/// most up-to-date log lists other members, repeats with those, because this node may have
/// missed a membership change.
pub(super) async fn collect(
    node: &Node,
    entropy: &dyn Entropy,
    mut members: BTreeSet<NodeId>,
    claim: Option<&SignedRecord>,
) -> FreezeReports {
    let mut reports = FreezeReports::default();
    for _ in 0..ROUNDS_MAX {
        let epoch = node.main().reference().epoch.saturating_add(1);
        // The id must be new. If a released node could be frozen under its old id again, terms that
        // were signed for its earlier log would become valid again.
        let mut id = FreezeId([0; 16]);
        entropy.fill(&mut id.0);
        let targets = members.iter().copied().collect();
        let replies = node
            .failover_client()
            .freeze_nodes(targets, epoch, id, claim)
            .await
            .into_iter();
        reports.0 = replies
            .map(|(member, reply)| (member, reply.map_err(|error| error.to_string())))
            .collect();
        match reports.other_members() {
            Some(listed) => members = listed,
            None => break,
        }
    }
    reports
}
