//! Decides what a node promises for a promotion: when it freezes, and when it is fenced.
//!
//! A function that changes the node's `EpochStanding` gets a copy. The caller stores the copy
//! before it responds, and discards it after an error.

use domain::topology::promotion::Terms;
use domain::{CentreName, Digest, NodeId};

use crate::standing::EpochStanding;

/// The node that decides, and its main line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFacts {
    /// The node's id.
    pub id: NodeId,
    /// Its centre, according to the entries that it has applied.
    pub centre: Option<CentreName>,
    /// The epoch of its main line.
    pub epoch: u64,
    /// The digest that identifies that line. The first epoch has none.
    pub line: Option<Digest>,
}

impl NodeFacts {
    /// Whether a promotion with these signed terms fences this node.
    #[must_use]
    pub fn is_fenced_by(&self, terms: &Terms, standing: &EpochStanding) -> bool {
        // Check the promotion's node list too: a lagging node's own state may not list it yet.
        let is_elsewhere = !terms.names(self.id) && self.centre.as_ref() != Some(&terms.centre);
        standing.joined < terms.epoch && (is_elsewhere || standing.apart >= terms.epoch)
    }

    /// Whether the accepted promotion to `epoch` has fenced this node, whose main line is older.
    #[must_use]
    pub fn is_fenced_for_epoch(&self, epoch: u64, standing: &EpochStanding) -> bool {
        let accepted = standing.accepted.as_ref();
        let stopped = accepted.is_some_and(|accepted| {
            accepted.terms.epoch == epoch && self.is_fenced_by(&accepted.terms, standing)
        });
        stopped && self.epoch < epoch && !standing.is_contested(epoch)
    }

    /// Whether the promotion order that the node accepted last has fenced it.
    #[must_use]
    pub fn is_fenced(&self, standing: &EpochStanding) -> bool {
        let accepted = standing.accepted.as_ref();
        accepted.is_some_and(|order| self.is_fenced_for_epoch(order.terms.epoch, standing))
    }
}
