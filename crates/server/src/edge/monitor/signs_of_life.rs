//! Finds the nodes that run, although this node cannot reach them.
//!
//! A stopped centre and a cut link look the same from one side, and need opposite steps.

use std::collections::BTreeSet;

use consensus::cluster::monitor::contacts::SIGN_OF_LIFE_MAX;
use domain::NodeId;
use proto::operator::v1::NodeStatus;

use super::views::NodeView;
use crate::edge::Edge;

/// The slots of the nodes that somebody has just heard from.
#[derive(Debug, Default)]
pub(crate) struct SignsOfLife {
    /// Those that call this node.
    pub(crate) calling: BTreeSet<NodeId>,
    all: BTreeSet<NodeId>,
}

impl SignsOfLife {
    /// Joins this node's calls, its peers' contacts, the witness's, and the nodes that have
    /// responded to the status's caller.
    pub(crate) fn gather(edge: &Edge, views: &[NodeView], responding: &[NodeStatus]) -> Self {
        let calling = BTreeSet::from_iter(edge.node().monitor().node_calls().recent());
        let is_fresh = |ms: u64| u128::from(ms) <= SIGN_OF_LIFE_MAX.as_millis();
        let fresh = views
            .iter()
            .filter(|node| node.last_contact_ms.is_some_and(is_fresh));
        let reached = fresh.flat_map(|node| node.contacts.reached_nodes.iter().copied());
        let ids = reached.chain(responding.iter().map(|node| node.node_id));
        let mut all = calling.clone();
        all.extend(ids.map(|id| NodeId(id).slot()));
        all.extend(edge.node().witness().heard_nodes());
        Self { calling, all }
    }

    pub(crate) fn runs(&self, node: NodeId) -> bool {
        self.all.contains(&node.slot())
    }

    /// Marks the unreachable nodes that run, and updates their contact with the witness.
    pub(crate) fn mark(&self, edge: &Edge, views: &mut [NodeView], responding: &[NodeStatus]) {
        let at_witness = edge.node().witness().heard_nodes();
        for node in views.iter_mut().filter(|node| !node.is_reachable()) {
            // A node without its data calls its peers too, but no link is at fault.
            let has_data = !edge.node().monitor().statuses().has_lost_disk(node.id);
            node.is_cut_off = has_data && node.refusal.is_none() && self.runs(node.id);
            if node.is_cut_off {
                let own = responding.iter().find(|own| own.node_id == node.id.0);
                let heard = at_witness.contains(&node.id.slot()).then(String::new);
                node.witness_problem = own.and_then(|own| own.witness_problem.clone()).or(heard);
            }
        }
    }
}
