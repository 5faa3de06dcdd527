//! Decides who counts as a member while a centre's nodes change.

use std::collections::BTreeSet;

use domain::topology::centre::Centres;
use domain::topology::centre::nodes::Change;
use domain::{CentreName, NodeId, State};
use serde::{Deserialize, Serialize};

/// The Raft voters at the end of a log: one set, or two during joint consensus.
///
/// They lag behind the centre's members. An added node votes only once every added node has caught
/// up, and a removed node votes until then. So a majority of the members can miss a quorum. There
/// is no set if a centre does not vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters(pub Vec<BTreeSet<NodeId>>);

impl Voters {
    /// Keeps the sets of the centre that `node` belongs to, or was removed from. During a
    /// switchover, the other centre has a set too. A log that ends before the node was added does not
    /// show its centre, and keeps every set.
    #[must_use]
    pub fn at_centre_of(mut self, node: NodeId, centres: &Centres) -> Self {
        let centre_of = |id: NodeId| {
            let current = centres.of_node(id).map(|centre| &centre.name);
            current.or_else(|| Some(&centres.retired.get(&id)?.centre))
        };
        if let Some(own) = centre_of(node) {
            self.0
                .retain(|set| set.iter().any(|id| centre_of(*id) == Some(own)));
        }
        self
    }

    /// Returns a set that has a majority without the nodes that `count`. Such a majority can commit
    /// entries, and none of those nodes learns of them.
    #[must_use]
    pub fn quorum_without(&self, count: impl Fn(NodeId) -> bool) -> Option<&BTreeSet<NodeId>> {
        let mut sets = self.0.iter();
        sets.find(|set| set.iter().filter(|id| !count(**id)).count() > set.len() / 2)
    }
}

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

/// Whether the promoted main line (`state`) believes a node that claims to have been added to
/// `centre` in dropped entries. The node is only read, and counts towards no majority of members.
#[must_use]
pub fn may_introduce(state: &State, node: NodeId, centre: &CentreName) -> bool {
    let (Some(centres), Some(order)) = (state.centres(), state.promotion_order()) else {
        return false;
    };
    order.terms.centre != *centre && centres.named(centre).is_some() && is_unlisted(centres, node)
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
