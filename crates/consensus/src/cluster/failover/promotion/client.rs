//! Sends freeze, release and promotion order requests to other nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use domain::NodeId;
use domain::primitives::encoding;
use domain::topology::promotion::{Certificate, SealId};
use futures::future::join_all;
use proto::peer::v1 as peer;

use super::{Accepted, Answer, Report, best, refused};
use crate::cluster::monitor::clock_check::WORD_AGE_MAX;
use crate::cluster::{Error, Failover, LocalNode, Node, PeerMonitor, answered};
use crate::replication::Line;
use crate::replication::transport::peers::Client;

/// The timeout for a node to freeze, or to accept an order. It may first replay a long log tail.
pub const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The timeout of the probe before a freeze request. Without the probe, every request to a dead
/// node would wait for the longer timeout.
const REACHED_MAX: Duration = Duration::from_secs(2);
/// The probe timeout for a node with no recent contact. Short, because users wait for the failover.
pub const SILENT_MAX: Duration = Duration::from_secs(1);

/// Sends the requests of a promotion to other nodes, or to this one.
pub struct FailoverClient {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    failover: Failover,
    /// The nodes that have responded to this node's promotion order, each with the order's epoch.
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

    /// Freezes the nodes for `epoch`, and returns each node's report. A node that is already frozen
    /// keeps its freeze id. A node that is being replaced is released and reported as an error.
    #[crate::boxed]
    pub async fn collect_seals(
        &self,
        nodes: Vec<NodeId>,
        epoch: u64,
        id: SealId,
    ) -> Vec<(NodeId, Result<Report, Error>)> {
        let asked = nodes
            .into_iter()
            .map(|node| async move { (node, self.ask_to_seal(node, epoch, id).await) });
        let mut said = join_all(asked).await;
        while let Some((node, seal)) = leave_one_out(&mut said) {
            if let Err(error) = self.ask_to_release(node, seal).await {
                tracing::warn!(%node, %error, "cannot unfreeze a node that is excluded from the promotion");
            }
        }
        said
    }

    async fn ask_to_seal(&self, node: NodeId, epoch: u64, id: SealId) -> Result<Report, Error> {
        let line = self.local.main_named();
        if node == self.local.id() {
            return self.failover.seal(epoch, id, line).await;
        }
        let request = peer::SealRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            epoch,
            seal: id.0.to_vec().into(),
            beginning: line.map(|line| line.0.to_vec().into()).unwrap_or_default(),
        };
        let mut client = self.promising(node)?;
        let at_all = peer::GetNodeStatusRequest {
            cluster: self.local.cluster().0.to_vec().into(),
        };
        let heard = self.monitor.heard().from(node);
        let limit = match heard.is_some_and(|(ago, _)| ago <= WORD_AGE_MAX) {
            true => REACHED_MAX,
            false => SILENT_MAX,
        };
        answered(
            node,
            limit,
            client.get_node_status(at_all),
            Error::Promotion,
        )
        .await?;
        let answer = answered(node, ANSWER_MAX, client.seal(request), Error::Promotion).await?;
        encoding::decode(&answer.report).map_err(|error| {
            refused(format!(
                "cannot decode the response of node {node}: {error}"
            ))
        })
    }

    /// Releases a node's freeze with this id.
    ///
    /// # Errors
    /// `Promotion` when the node cannot be reached, or has no such freeze.
    #[crate::boxed]
    pub async fn ask_to_release(&self, node: NodeId, id: SealId) -> Result<(), Error> {
        if node == self.local.id() {
            return self.failover.release(id).await;
        }
        self.ask_to_let_go(node, id.0.to_vec()).await?;
        Ok(())
    }

    /// Releases a node's freeze, whatever its id, unless a promotion order has followed it. Returns
    /// whether there was such a freeze.
    ///
    /// # Errors
    /// `Promotion` when the node cannot be reached.
    #[crate::boxed]
    pub async fn ask_to_release_any(&self, node: NodeId) -> Result<bool, Error> {
        if node == self.local.id() {
            return self.failover.let_go(None).await;
        }
        self.ask_to_let_go(node, Vec::new()).await
    }

    async fn ask_to_let_go(&self, node: NodeId, seal: Vec<u8>) -> Result<bool, Error> {
        let request = peer::ReleaseSealRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            seal: seal.into(),
        };
        let mut client = self.promising(node)?;
        let answer = answered(
            node,
            ANSWER_MAX,
            client.release_seal(request),
            Error::Promotion,
        )
        .await?;
        Ok(answer.released)
    }

    /// Sends a promotion order to a node, which may be this node.
    ///
    /// # Errors
    /// `Promotion` when the node cannot be reached, or rejects the order. `ConflictingOrder` when
    /// it has accepted another order for the epoch.
    #[crate::boxed]
    pub async fn show_certificate(
        &self,
        node: NodeId,
        certificate: &Certificate,
    ) -> Result<Accepted, Error> {
        self.show_unless_released(node, certificate, None).await
    }

    /// Like `send_order`, but the node accepts only if it still holds `assessed_freeze`. This
    /// proves that its log has not grown since it was assessed.
    ///
    /// # Errors
    /// As `send_order`.
    #[crate::boxed]
    pub async fn show_unless_released(
        &self,
        node: NodeId,
        certificate: &Certificate,
        read: Option<SealId>,
    ) -> Result<Accepted, Error> {
        let answer = self.show(node, certificate, false, read).await?;
        answer.accepted(node, certificate.terms.epoch)
    }

    /// Like `send_order_if_frozen`. `has_begun` states whether a line has started from the order.
    pub(crate) async fn show(
        &self,
        node: NodeId,
        certificate: &Certificate,
        has_begun: bool,
        read: Option<SealId>,
    ) -> Result<Answer, Error> {
        if node == self.local.id() {
            return self
                .failover
                .be_shown(certificate.clone(), has_begun, read)
                .await;
        }
        let request = peer::ShowCertificateRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            certificate: encoding::encode(certificate).into(),
            has_begun,
            read_seal: read.map(|seal| seal.0.to_vec().into()).unwrap_or_default(),
        };
        let mut client = self.promising(node)?;
        let answer = answered(
            node,
            ANSWER_MAX,
            client.show_certificate(request),
            Error::Promotion,
        )
        .await?;
        if answer.another.is_empty() {
            return Ok(Answer::Accepted(Accepted {
                fenced: answer.fenced,
                degraded: answer.degraded,
            }));
        }
        let another = encoding::decode(&answer.another);
        let another = another.map_err(|error| {
            refused(format!(
                "cannot decode the response of node {node}: {error}"
            ))
        })?;
        Ok(Answer::Another(Box::new(another)))
    }

    /// Returns a client for a node's peer service.
    ///
    /// # Errors
    /// `Promotion` when the node is not in the peer directory.
    pub(crate) fn promising(&self, node: NodeId) -> Result<Client, Error> {
        let client = self.local.peers().client(node);
        client.ok_or_else(|| refused(format!("the address of node {node} is unknown")))
    }

    fn accepted(&self) -> std::sync::MutexGuard<'_, BTreeSet<(NodeId, u64)>> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_accepted(&self, node: NodeId, epoch: u64) -> bool {
        self.accepted().contains(&(node, epoch))
    }

    pub(super) fn note_accepted(&self, node: NodeId, epoch: u64) {
        self.accepted().insert((node, epoch));
    }
}

/// Replaces one unusable report with an error, and returns its node and freeze id. A report is
/// unusable if it comes from another incarnation of the slot, or if it is the best report but its
/// log does not list its own node.
fn leave_one_out(said: &mut [(NodeId, Result<Report, Error>)]) -> Option<(NodeId, SealId)> {
    let best = best(said.iter().flat_map(|(_, report)| report))?.node;
    said.iter_mut().find_map(|(asked, answer)| {
        let report = answer.as_ref().ok()?;
        let (node, seal, last) = (report.node, report.seal.id, report.last);
        let why = if node != *asked {
            format!("its host is running as node {node}")
        } else if node == best && !report.nodes.contains(&node) {
            "its own log does not list it in any centre".to_owned()
        } else {
            return None;
        };
        *answer = Err(refused(format!(
            "node {asked}: {why}, with entries to {last}"
        )));
        Some((*asked, seal))
    })
}

/// Forwards an accepted order to its other voters until the new main line has begun. The
/// coordinating node may fail before it reaches them, and the signed order must not be lost.
pub(super) async fn spread(node: &Node, certificate: &Certificate) {
    let terms = &certificate.terms;
    let begun = node.main().state().header().epoch >= terms.epoch;
    if begun || !terms.voters.contains_key(&node.id()) {
        return;
    }
    let others = terms.voters.keys().filter(|voter| **voter != node.id());
    let waiting = others.filter(|voter| late(node, **voter, terms.epoch).is_some());
    let shown = waiting.map(|voter| async move {
        match node
            .failover_client()
            .show_certificate(*voter, certificate)
            .await
        {
            Ok(_) => tracing::info!(node = %voter, "delivered the promotion order to a new voter"),
            Err(error) => tracing::debug!(node = %voter, %error, "the node has not accepted the promotion order yet"),
        }
    });
    join_all(shown).await;
}

/// Sends the leader's promotion order to every node that is still in an older epoch: a late node of
/// this centre, frozen or not, or a returning node of the old primary.
pub(crate) async fn inform(node: &Node, main: &Line) {
    let epoch = main.reference().epoch;
    let certificate = node.failover().standing().accepted;
    let Some(certificate) = certificate.filter(|one| one.terms.epoch == epoch) else {
        return;
    };
    for peer in node.peers().others() {
        let is_due = late(node, peer.node, epoch).is_some_and(|late| match late {
            Late::Runs => true,
            // A fenced node stays in its old epoch after accepting, so do not resend.
            Late::StandsStill => !node.failover_client().has_accepted(peer.node, epoch),
        });
        if !is_due && !began_otherwise(node, peer.node, main) {
            continue;
        }
        let shown = node
            .failover_client()
            .show(peer.node, &certificate, true, None)
            .await;
        tracing::warn!(node = %peer.node, delivered = shown.is_ok(), "sent the promotion order to a node that is behind");
        let Ok(shown) = shown else { continue };
        node.failover_client().note_accepted(peer.node, epoch);
        if let Answer::Another(other) = shown
            && let Err(error) = node.failover().be_shown(*other, false, None).await
        {
            tracing::error!(%error, "a conflicting promotion order for this epoch is invalid");
        }
    }
}

/// The state of the main line on a node that is in an older epoch.
enum Late {
    Runs,
    StandsStill,
}

/// Returns `Some` if the peer recently reported a main line older than `epoch`.
fn late(node: &Node, peer: NodeId, epoch: u64) -> Option<Late> {
    let of = node
        .monitor()
        .main_lines(peer)
        .find(|said| said.epoch < epoch)?;
    Some(match of.runs {
        true => Late::Runs,
        false => Late::StandsStill,
    })
}

/// Whether the peer has a different main line in the same epoch, and lacks this line's order. This
/// includes a stopped peer, because the reason for its stop may be unknown here.
fn began_otherwise(node: &Node, peer: NodeId, main: &Line) -> bool {
    let epoch = main.reference().epoch;
    let mut said = node.monitor().main_lines(peer);
    let other = said.any(|said| said.epoch == epoch && said.beginning != main.inner.beginning);
    other && !node.failover_client().has_accepted(peer, epoch)
}
