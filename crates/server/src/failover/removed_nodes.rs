//! Finds the nodes that operators removed in entries that a promotion dropped. Their keys may be in
//! other hands, and their own logs need not show the removal.

use std::collections::BTreeSet;

use consensus::Node;
use consensus::cluster::audit::TrailCatalog;
use consensus::cluster::node::Error;
use domain::NodeId;
use domain::audit::{Kind, Verdict};

use super::membership::PAGE;

/// Returns their slots, according to this node's longest archive of that epoch's dropped records.
pub(super) async fn slots(node: &Node, epoch: u64) -> Result<BTreeSet<NodeId>, Error> {
    let (catalog, mut slots) = (TrailCatalog::new(node.audit()), BTreeSet::new());
    let Some(trail) = catalog.longest_dropped(epoch).await? else {
        return Ok(slots);
    };
    for range in trail.ranges {
        for from in range.step_by(PAGE) {
            for row in catalog.stored_rows(&trail.name, from, PAGE).await? {
                if row.kind == Kind::NodesChanged && row.verdict == Verdict::Done {
                    apply(&mut slots, row.detail.as_deref().unwrap_or_default());
                }
            }
        }
    }
    Ok(slots)
}

/// Applies a record's detail: `CENTRE: add ID at ADDRESS, …; remove ID, …: REASON`.
fn apply(removed: &mut BTreeSet<NodeId>, detail: &str) {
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
            apply(&mut removed, detail);
        }
        assert_eq!(removed, BTreeSet::from([NodeId(2)]));
    }
}
