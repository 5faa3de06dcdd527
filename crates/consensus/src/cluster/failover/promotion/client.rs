//! Sends a promotion's requests to other nodes: to freeze, to unfreeze, or to accept the promotion
//! order that two operators signed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::primitives::encoding;
use domain::topology::promotion::{FreezeId, PromotionOrder};
use domain::topology::witness::SignedRecord;
use domain::{Digest, NodeId};
use failover_rules::freeze::exclude_unusable_report;
use futures::future::join_all;
use proto::peer::v1 as peer;

use super::{FreezeReport, OrderAcceptance, OrderResponse, refused};
use crate::cluster::{
    Error, Failover, LocalNode, Node, PeerMonitor, await_response, decode_response,
};
use crate::replication::Line;
use crate::replication::transport::peers::Client;
use crate::runtime::locks::lock;

/// The timeout for a node to freeze, or to accept a promotion order. The node may first have to
/// replay many log entries.
pub const PROMOTION_RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of the status call that precedes a freeze request. That call finds a dead node
/// sooner than the freeze request's longer timeout would.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Replaces `PROBE_TIMEOUT` for a node that has not responded recently. It is short, because users
/// are waiting for the failover.
pub const SILENT_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Awaits a peer's response to a promotion request, for at most `PROMOTION_RPC_TIMEOUT`.
pub(crate) fn await_promotion_response<T>(
    node: NodeId,
    response: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> impl Future<Output = Result<T, Error>> {
    await_response(node, PROMOTION_RPC_TIMEOUT, response, Error::Promotion)
}

/// Sends the requests of a promotion to other nodes, or to this one.
pub struct FailoverClient {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    failover: Failover,
    /// The nodes that responded when this node sent them a promotion order, each with that order's
    /// epoch.
    accepted: Mutex<BTreeSet<(NodeId, u64)>>,
}

impl FailoverClient {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        failover: &Failover,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            failover: failover.clone(),
            accepted: Mutex::default(),
        }
    }

    /// Freezes the nodes for the promotion to `epoch`, and returns each node's report of its log. A
    /// node that is already frozen keeps its freeze id. A node that is being replaced is unfrozen
    /// again, and its result is an error.
    #[crate::boxed]
    pub async fn freeze_nodes(
        &self,
        nodes: Vec<NodeId>,
        epoch: u64,
        id: FreezeId,
        claim: Option<&SignedRecord>,
    ) -> Vec<(NodeId, Result<FreezeReport, Error>)> {
        let line = self.local.main_line_digest();
        let requests = nodes.into_iter().map(|node| async move {
            (
                node,
                self.request_freeze(node, epoch, id, line, claim).await,
            )
        });
        let mut reports = join_all(requests).await;
        // Exclude one report at a time, because that can make another one the best.
        while let Some((node, freeze)) = exclude_unusable_report(&mut reports, Error::Promotion) {
            if let Err(error) = self.request_release(node, freeze).await {
                tracing::warn!(%node, %error, "cannot unfreeze a node that is excluded from the promotion");
            }
        }
        reports
    }

    pub(crate) async fn request_freeze(
        &self,
        node: NodeId,
        epoch: u64,
        id: FreezeId,
        line: Option<Digest>,
        claim: Option<&SignedRecord>,
    ) -> Result<FreezeReport, Error> {
        if node == self.local.id() {
            return self.failover.freeze(epoch, id, line, claim.cloned()).await;
        }
        let request = peer::SealRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            epoch,
            seal: id.0.to_vec().into(),
            beginning: line.map(|line| line.0.to_vec().into()).unwrap_or_default(),
            claim: claim.map(encoding::encode).unwrap_or_default().into(),
        };
        let mut client = self.peer_client(node)?;
        let probe = peer::GetNodeStatusRequest {
            cluster: self.local.cluster().0.to_vec().into(),
        };
        let limit = match self.monitor.is_reachable(node) {
            true => PROBE_TIMEOUT,
            false => SILENT_PROBE_TIMEOUT,
        };
        await_response(node, limit, client.get_node_status(probe), Error::Promotion).await?;
        let response = await_promotion_response(node, client.seal(request)).await?;
        decode_response(node, &response.report, Error::Promotion)
    }

    /// Unfreezes a node that was frozen for a promotion under this id.
    ///
    /// # Errors
    /// `Promotion` when the node cannot be reached, or has no such freeze.
    #[crate::boxed]
    pub async fn request_release(&self, node: NodeId, id: FreezeId) -> Result<(), Error> {
        if node == self.local.id() {
            return self.failover.release(id).await;
        }
        self.send_release(node, id.0.to_vec(), Vec::new()).await?;
        Ok(())
    }

    /// Unfreezes a node, whatever the id of its freeze, unless it has already accepted the
    /// promotion order. Returns whether the node was unfrozen.
    ///
    /// # Errors
    /// `Promotion` when the node cannot be reached.
    #[crate::boxed]
    pub async fn request_release_any(&self, node: NodeId) -> Result<bool, Error> {
        if node == self.local.id() {
            return self.failover.release_if_frozen(None).await;
        }
        self.send_release(node, Vec::new(), Vec::new()).await
    }

    /// Makes a node promise to accept no order that uses the claim.
    pub(crate) async fn request_spend(
        &self,
        node: NodeId,
        claim: &SignedRecord,
    ) -> Result<(), Error> {
        if node == self.local.id() {
            return self.failover.spend(claim.clone()).await;
        }
        let spent = self.send_release(node, Vec::new(), encoding::encode(claim));
        spent.await.map(drop)
    }

    async fn send_release(
        &self,
        node: NodeId,
        freeze: Vec<u8>,
        claim: Vec<u8>,
    ) -> Result<bool, Error> {
        let request = peer::ReleaseSealRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            seal: freeze.into(),
            claim: claim.into(),
        };
        let mut client = self.peer_client(node)?;
        let response = await_promotion_response(node, client.release_seal(request)).await?;
        Ok(response.released)
    }

    /// Sends a promotion order to a node, which may be this node.
    ///
    /// # Errors
    /// `Promotion` when the node cannot be reached, or rejects the order. `ConflictingOrder` when
    /// it has accepted another order for the epoch.
    #[crate::boxed]
    pub async fn send_order(
        &self,
        node: NodeId,
        order: &PromotionOrder,
    ) -> Result<OrderAcceptance, Error> {
        self.send_order_if_frozen(node, order, None).await
    }

    /// Like `send_order`, but the node accepts only if it is still frozen under the id
    /// `assessed_freeze`. That proves that its log has not grown since the data loss was assessed.
    ///
    /// # Errors
    /// As `send_order`.
    #[crate::boxed]
    pub async fn send_order_if_frozen(
        &self,
        node: NodeId,
        order: &PromotionOrder,
        assessed_freeze: Option<FreezeId>,
    ) -> Result<OrderAcceptance, Error> {
        let response = self
            .deliver_order(node, order, false, assessed_freeze)
            .await?;
        response.accepted(node, order.terms.epoch)
    }

    /// Like `send_order_if_frozen`. `has_begun` is true if the promotion's new main line has
    /// started.
    pub(crate) async fn deliver_order(
        &self,
        node: NodeId,
        order: &PromotionOrder,
        has_begun: bool,
        assessed_freeze: Option<FreezeId>,
    ) -> Result<OrderResponse, Error> {
        if node == self.local.id() {
            return self
                .failover
                .receive_order(order.clone(), has_begun, assessed_freeze)
                .await;
        }
        let request = peer::ShowCertificateRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            certificate: encoding::encode(order).into(),
            has_begun,
            read_seal: assessed_freeze
                .map(|freeze| freeze.0.to_vec().into())
                .unwrap_or_default(),
        };
        let mut client = self.peer_client(node)?;
        let response = await_promotion_response(node, client.show_certificate(request)).await?;
        if response.another.is_empty() {
            return Ok(OrderResponse::Accepted(OrderAcceptance {
                fenced: response.fenced,
                degraded: response.degraded,
            }));
        }
        let another = decode_response(node, &response.another, Error::Promotion)?;
        Ok(OrderResponse::Conflict(Box::new(another)))
    }

    /// Returns a client for a node's peer service.
    ///
    /// # Errors
    /// `Promotion` when the node is not in the peer directory.
    pub(crate) fn peer_client(&self, node: NodeId) -> Result<Client, Error> {
        let client = self.local.peers().client(node);
        client.ok_or_else(|| refused(format!("the address of node {node} is unknown")))
    }

    pub(super) fn has_accepted(&self, node: NodeId, epoch: u64) -> bool {
        lock(&self.accepted).contains(&(node, epoch))
    }

    pub(super) fn note_accepted(&self, node: NodeId, epoch: u64) {
        lock(&self.accepted).insert((node, epoch));
    }
}

/// Forwards an accepted promotion order to the other new voters, until the new main line has begun.
/// The node that coordinates the promotion may fail first, and the signed order must not be lost.
pub(super) async fn forward_order(node: &Node, order: &PromotionOrder) {
    let terms = &order.terms;
    let begun = node.main().state().header().epoch >= terms.epoch;
    if begun || !terms.voters.contains_key(&node.id()) {
        return;
    }
    let others = terms.voters.keys().filter(|voter| **voter != node.id());
    let waiting = others.filter(|voter| old_epoch_line(node, **voter, terms.epoch).is_some());
    let delivery = waiting.map(|voter| async move {
        match node
            .failover_client()
            .send_order(*voter, order)
            .await
        {
            Ok(_) => tracing::info!(node = %voter, "delivered the promotion order to a new voter"),
            Err(error) => tracing::debug!(node = %voter, %error, "the node has not accepted the promotion order yet"),
        }
    });
    join_all(delivery).await;
}

/// The leader sends its promotion order to every node that is still in an older epoch. That may be
/// a node of this centre that missed the promotion, frozen or not, or a node of the old primary.
pub(crate) async fn send_order_to_late_nodes(node: &Node, main: &Line) {
    let epoch = main.reference().epoch;
    let order = node.failover().standing().accepted;
    let Some(order) = order.filter(|order| order.terms.epoch == epoch) else {
        return;
    };
    for peer in node.peers().others() {
        let is_due = old_epoch_line(node, peer.node, epoch).is_some_and(|line| match line {
            OldEpochLine::Running => true,
            // A fenced node stays in its old epoch even after it accepts, so send the order only
            // once.
            OldEpochLine::Stopped => !node.failover_client().has_accepted(peer.node, epoch),
        });
        if !is_due && !has_conflicting_line(node, peer.node, main) {
            continue;
        }
        // The order is sent as begun: a late node need not be frozen, and only has to stop or to
        // join.
        let delivery = node
            .failover_client()
            .deliver_order(peer.node, &order, true, None)
            .await;
        let error = delivery.as_ref().err().map(tracing::field::display);
        tracing::warn!(node = %peer.node, delivered = delivery.is_ok(), error, "sent the promotion order to a node that is behind");
        let Ok(delivery) = delivery else { continue };
        node.failover_client().note_accepted(peer.node, epoch);
        // The peer has a rival order. Verify it here too, because this line may have to stop (I12).
        if let OrderResponse::Conflict(other) = delivery
            && let Err(error) = node.failover().receive_order(*other, false, None).await
        {
            tracing::error!(%error, "a conflicting promotion order for this epoch is invalid");
        }
    }
}

/// The state of the main line on a node that is in an older epoch.
enum OldEpochLine {
    Running,
    Stopped,
}

/// Returns `Some` if the peer recently reported a main line older than `epoch`.
fn old_epoch_line(node: &Node, peer: NodeId, epoch: u64) -> Option<OldEpochLine> {
    let old_line = node
        .monitor()
        .main_lines(peer)
        .find(|status| status.epoch < epoch)?;
    Some(match old_line.runs {
        true => OldEpochLine::Running,
        false => OldEpochLine::Stopped,
    })
}

/// Whether the peer has a different main line in the same epoch, and has not been sent this line's
/// promotion order. A stopped peer counts too, because this node may not know why it stopped.
fn has_conflicting_line(node: &Node, peer: NodeId, main: &Line) -> bool {
    let epoch = main.reference().epoch;
    let mut status = node.monitor().main_lines(peer);
    let other =
        status.any(|status| status.epoch == epoch && status.beginning != main.inner.beginning);
    other && !node.failover_client().has_accepted(peer, epoch)
}
