//! Handles two competing promotions to one epoch: notifies other nodes, so that both new main lines
//! stop.
//!
//! A main line that has started continues only if its rival can never start (`Terms::excludes`).
//! Otherwise two operators choose one of them, by signing a promotion order for the next epoch.

use domain::state::State;
use domain::topology::promotion::PromotionOrder;
use domain::{Digest, NodeId};
use futures::future::join_all;

use super::OrderAcceptance;
use crate::cluster::failover::standing::EpochStanding;
use crate::cluster::{Error, Node};

/// A node's response to a valid promotion order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OrderResponse {
    /// The node accepted the order.
    Accepted(OrderAcceptance),
    /// The node had already accepted this other order for the same epoch.
    Conflict(Box<PromotionOrder>),
}

impl OrderResponse {
    /// Returns the acceptance, or a `ConflictingOrder` error.
    pub(super) fn accepted(self, node: NodeId, epoch: u64) -> Result<OrderAcceptance, Error> {
        match self {
            Self::Accepted(accepted) => Ok(accepted),
            Self::Conflict(_) => Err(Error::ConflictingOrder { node, epoch }),
        }
    }
}

/// Returns the digest that distinguishes this node's main line from others of the same epoch. It
/// hashes the signed terms of the promotion that started the line, so the first epoch has none.
pub(crate) fn main_line_digest(
    state: &State,
    standing: &EpochStanding,
    epoch: u64,
) -> Option<Digest> {
    let is_of_epoch = |one: &&PromotionOrder| one.terms.epoch == epoch;
    let begun = state.promotion_order().filter(is_of_epoch);
    let order = begun.or(standing.accepted.as_ref().filter(is_of_epoch));
    order.map(|order| order.terms.line())
}

/// Two promotion orders compete for one epoch. This sends each peer that runs a main line of that
/// epoch the order that the peer lacks.
pub(super) async fn notify_peers(node: &Node, accepted: &PromotionOrder, other: &PromotionOrder) {
    let epoch = accepted.terms.epoch;
    let began = node.main().state().header().epoch == epoch;
    let own = Some(accepted.terms.line());
    let peers = node.peers().others().into_iter();
    let delivery = peers.filter_map(|peer| {
        let mut status = node.monitor().main_lines(peer.node);
        let status = status.find(|status| status.epoch == epoch && status.runs)?;
        if node.failover_client().has_accepted(peer.node, epoch) {
            return None;
        }
        // A peer on this node's line lacks the rival's order. Any other lacks this node's.
        let (order, has_begun) = match status.beginning == own {
            true => (other, false),
            false => (accepted, began),
        };
        Some(async move {
            let delivery = node
                .failover_client()
                .deliver_order(peer.node, order, has_begun, None)
                .await;
            tracing::warn!(node = %peer.node, delivered = delivery.is_ok(), "notified a node of conflicting promotion orders");
            if delivery.is_ok() {
                node.failover_client().note_accepted(peer.node, epoch);
            }
        })
    });
    join_all(delivery).await;
}
