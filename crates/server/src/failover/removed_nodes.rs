//! Finds the nodes that operators removed in entries that a promotion dropped. Their keys may be in
//! other hands, and their own logs need not show the removal.

use std::collections::BTreeSet;

use consensus::Node;
use consensus::cluster::audit::TrailCatalog;
use consensus::cluster::node::Error;
use domain::NodeId;
use domain::removal::{self, Reply, ledger};

use super::membership::PAGE;

/// Returns their slots, according to this node's longest archive of that epoch's dropped records,
/// and to the must-repeat items after its end, which may come from a file.
pub(super) async fn slots(node: &Node, epoch: u64) -> Result<BTreeSet<NodeId>, Error> {
    let (catalog, mut slots, mut end) = (TrailCatalog::new(node.audit()), BTreeSet::new(), 0);
    if let Some(trail) = catalog.longest_dropped(epoch).await? {
        for range in trail.ranges {
            end = range.end;
            for from in range.step_by(PAGE) {
                for row in catalog.stored_rows(&trail.name, from, PAGE).await? {
                    removal::node::track(&mut slots, &row);
                }
            }
        }
    }
    let state = node.main().state();
    let items = ledger::histories(&state)
        .filter(|one| one.cause == ledger::Cause::Promotion { epoch })
        .filter(|one| one.cluster == state.cluster())
        .flat_map(|one| ledger::items(&state, &one.id, end))
        .filter(|item| !matches!(item.reply, Some(Reply::Waived { .. })));
    slots.extend(items.flat_map(|item| removal::node::slots(&item.change)));
    Ok(slots)
}
