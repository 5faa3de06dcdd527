//! Decides who counts as a member while a centre's nodes change.

use std::collections::BTreeSet;

use domain::topology::centre::Centres;
use domain::topology::centre::nodes::Change;
use domain::{NodeId, State};

/// Whether the main line keeps its quorum during a membership change. Replaced and removed nodes
/// may stop at once, but remain voters until the new nodes catch up. So if any new voter must catch
/// up, more than half of the current voters must stay and be reachable.
#[must_use]
pub fn keeps_quorum_during(
    centres: &Centres,
    voters: &BTreeSet<NodeId>,
    change: &Change,
    is_reachable: impl Fn(NodeId) -> bool,
) -> bool {
    let voting = centres.voting();
    let leaves = |node: &NodeId| change.remove.contains(node) || centres.of_node(*node).is_none();
    let joins = |node: &NodeId| !leaves(node) && !voters.contains(node);
    let is_waited_for = (change.centre == voting.name && !change.add.is_empty())
        || voting.nodes.iter().any(|node| joins(&node.id));
    let stay = voters
        .iter()
        .filter(|voter| !leaves(voter) && is_reachable(**voter));
    let stay = stay.count();
    !is_waited_for || 2 * stay > voters.len()
}

/// Whether a replacement node's log ends while the node that it replaced still belongs or votes.
/// The log may then lack entries that its machine acknowledged before it was wiped. `registered`
/// are the members that `node` reports, and `voters` those of each of its lines.
#[must_use]
pub fn is_behind_predecessor(
    node: NodeId,
    registered: &BTreeSet<NodeId>,
    voters: &[BTreeSet<NodeId>],
) -> bool {
    let is_predecessor = |id: &NodeId| *id < node && id.slot() == node.slot();
    let is_waiting =
        |all: &BTreeSet<NodeId>| all.iter().any(is_predecessor) && !all.contains(&node);
    registered.iter().any(is_predecessor) || voters.iter().any(is_waiting)
}

/// Whether no current or retired node has this slot, as when a promotion dropped its addition.
#[must_use]
pub fn is_unlisted(centres: &Centres, id: NodeId) -> bool {
    let mut retired = centres.retired.keys();
    centres.node_in_slot(id).is_none() && !retired.any(|old| old.slot() == id.slot())
}

/// Whether the node had left the cluster in `genesis`, the state from which a promotion continued.
#[must_use]
pub fn was_removed_before(genesis: &State, node: NodeId) -> bool {
    genesis.centres().is_some_and(|old| {
        // In a conflict between two promotions, the other line's nodes are retired on this one.
        let mut order = genesis.promotion_order().into_iter();
        let was_rival = order.any(|order| order.terms.left_out.contains(&node));
        let has_nodes = |name| old.named(name).is_some_and(|one| !one.nodes.is_empty());
        !was_rival
            && old
                .retired
                .get(&node)
                .is_some_and(|was| has_nodes(&was.centre))
    })
}
