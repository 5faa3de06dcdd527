//! Dropped removals of nodes. Their items block nothing, because a quorum may need the node.

use std::collections::BTreeSet;

use super::{AccessTarget, MustRepeat, Removal, RemovedAccess};
use crate::audit::{Facts, RepeatReason, Row, Verdict};
use crate::{NodeId, State};

/// Adds the slots that the record emptied to `removed`, and takes out those that it filled.
pub fn track(removed: &mut BTreeSet<NodeId>, row: &Row) {
    if row.verdict == Verdict::Done
        && let Some(change) = row.read_facts().and_then(Facts::into_node_change)
    {
        removed.extend(change.removed.iter().map(|node| node.slot()));
        for node in change.added {
            removed.remove(&node.slot());
        }
    }
}

pub(super) fn classify(row: &Row) -> Option<(RepeatReason, RemovedAccess)> {
    let mut slots = BTreeSet::new();
    track(&mut slots, row);
    let removed = RemovedAccess {
        of: AccessTarget::Service,
        removals: slots.iter().copied().map(Removal::Node).collect(),
        at: None,
    };
    (!slots.is_empty()).then_some((RepeatReason::NodeRemoval, removed))
}

/// Iterates over the slots whose nodes the item removed.
pub fn slots(item: &MustRepeat) -> impl Iterator<Item = NodeId> {
    item.removals.iter().filter_map(|one| {
        let Removal::Node(slot) = one else {
            return None;
        };
        Some(*slot)
    })
}

/// Returns a current member that the item removed, if there is one.
#[must_use]
pub fn remaining(state: &State, item: &MustRepeat) -> Option<NodeId> {
    slots(item).find_map(|slot| Some(state.centres()?.node_in_slot(slot)?.id))
}
