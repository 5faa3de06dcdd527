//! Decides which nodes of an old primary are read and return, and whether their logs hold every
//! write that it acknowledged (I12, I13).

use std::collections::BTreeSet;

use domain::topology::centre::Centres;
use domain::topology::cluster::Node;
use domain::{CentreName, NodeId, State};

use crate::membership::was_removed_before;

/// An old primary, as the new main line knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerCentre {
    /// Its members at the promotion's boundary.
    pub members: BTreeSet<NodeId>,
    /// The nodes to read: those members, and the nodes that were added in dropped entries.
    pub nodes: Vec<Node>,
}

impl FormerCentre {
    /// Finds the centre's nodes among the retired ones. `genesis` is the state from which the
    /// promotion continued, if the caller has it.
    #[must_use]
    pub fn find(
        centres: &Centres,
        name: &CentreName,
        genesis: Option<&State>,
        added: impl IntoIterator<Item = Node>,
    ) -> Self {
        // A replacement node gets a new id but keeps the slot. Keep only the latest id of each.
        let mut slots = BTreeSet::new();
        let retired = centres.retired.iter().rev();
        let latest = retired.filter(|(id, was)| was.centre == *name && slots.insert(id.slot()));
        // A node that operators had removed does not return with its centre.
        let mut nodes: Vec<Node> = latest
            .filter(|(id, _)| !genesis.is_some_and(|state| was_removed_before(state, **id)))
            .map(|(id, was)| Node {
                id: *id,
                address: was.address.clone(),
            })
            .collect();
        nodes.reverse();
        let members = nodes.iter().map(|node| node.id).collect();
        nodes.extend(added);
        // Skip slots that are in use again. Their new machines do not have the old primary's log.
        nodes.retain(|node| centres.node_in_slot(node.id).is_none());
        Self { members, nodes }
    }
}
