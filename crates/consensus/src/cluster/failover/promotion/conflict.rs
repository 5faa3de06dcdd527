//! Detects two promotion orders for one epoch, and notifies other nodes so that both lines stop.
//!
//! A line that has begun continues only if the other can never begin (`Terms::excludes`). Otherwise
//! two operators choose one, with an order for the next epoch.

use domain::state::State;
use domain::topology::promotion::Certificate;
use domain::{Digest, NodeId};
use futures::future::join_all;

use super::Accepted;
use crate::cluster::failover::standing::Standing;
use crate::cluster::{Error, Node};

/// A node's response to a valid promotion order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The node accepted the order.
    Accepted(Accepted),
    /// The node had already accepted this other order for the same epoch.
    Another(Box<Certificate>),
}

impl Answer {
    /// Returns the acceptance, or a `ConflictingOrder` error.
    pub(super) fn accepted(self, node: NodeId, epoch: u64) -> Result<Accepted, Error> {
        match self {
            Self::Accepted(accepted) => Ok(accepted),
            Self::Another(_) => Err(Error::OtherCertificate { node, epoch }),
        }
    }
}

/// Returns the digest that distinguishes this node's main line from others of the same epoch. It is
/// the digest of the promotion terms, so the first epoch has none.
pub(crate) fn named(state: &State, standing: &Standing, epoch: u64) -> Option<Digest> {
    let is_of_epoch = |one: &&Certificate| one.terms.epoch == epoch;
    let begun = state.certificate().filter(is_of_epoch);
    let certificate = begun.or(standing.accepted.as_ref().filter(is_of_epoch));
    certificate.map(|certificate| certificate.terms.line())
}

/// Sends each peer that runs a line of the contested epoch the order that it lacks.
pub(super) async fn tell(node: &Node, accepted: &Certificate, other: &Certificate) {
    let epoch = accepted.terms.epoch;
    let began = node.main().state().header().epoch == epoch;
    let own = Some(accepted.terms.line());
    let peers = node.peers().others().into_iter();
    let shown = peers.filter_map(|peer| {
        let mut said = node.monitor().main_lines(peer.node);
        let said = said.find(|said| said.epoch == epoch && said.runs)?;
        if node.failover_client().has_accepted(peer.node, epoch) {
            return None;
        }
        let (certificate, has_begun) = match said.beginning == own {
            true => (other, false),
            false => (accepted, began),
        };
        Some(async move {
            let shown = node
                .failover_client()
                .show(peer.node, certificate, has_begun, None)
                .await;
            tracing::warn!(node = %peer.node, delivered = shown.is_ok(), "notified a node of conflicting promotion orders");
            if shown.is_ok() {
                node.failover_client().note_accepted(peer.node, epoch);
            }
        })
    });
    join_all(shown).await;
}
