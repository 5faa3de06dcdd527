//! Dropped removals of nodes. Their items block nothing, because a quorum may need the node.

use std::collections::BTreeSet;

use super::{AccessTarget, MustRepeat, Removal, RemovedAccess};
use crate::audit::{Kind, RepeatReason, Row, Verdict};
use crate::{NodeId, State};

/// Adds the slots that the record emptied to `removed`, and takes out those that it filled.
pub fn track(removed: &mut BTreeSet<NodeId>, row: &Row) {
    if row.kind == Kind::NodesChanged && row.verdict == Verdict::Done {
        track_detail(removed, row.detail.as_deref().unwrap_or_default());
    }
}

/// The detail is hashed, so its format is fixed: `CENTRE: add ID at ADDRESS, …; remove ID, …: REASON`.
fn track_detail(removed: &mut BTreeSet<NodeId>, detail: &str) {
    let change = detail.split(": ").nth(1).unwrap_or_default();
    let slots = |verb: &'static str| {
        let lists = change
            .split("; ")
            .filter_map(move |part| part.strip_prefix(verb));
        let items = lists.flat_map(|list| list.split(", "));
        items.filter_map(|item| Some(NodeId(item.split(' ').next()?.parse().ok()?).slot()))
    };
    removed.extend(slots("remove "));
    for slot in slots("add ") {
        removed.remove(&slot);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_moves_and_reasons_are_no_removals() {
        let mut removed = BTreeSet::new();
        for detail in [
            "east: remove 1, 1002: old; remove 4: later",
            "east: add 1003 at [::1]:7446; remove 3: disk",
            "west: move 5 to host:7446: remove 5",
            "east: add 7 at a:1, 1001 at b:1: back",
        ] {
            track_detail(&mut removed, detail);
        }
        assert_eq!(removed, BTreeSet::from([NodeId(2)]));
    }
}
