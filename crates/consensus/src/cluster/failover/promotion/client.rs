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

/// How long a node may take to promise, or to accept. One with a long tail replays it first.
pub const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a node may take to answer at all. One whose messages nobody answers any more would be
/// waited for as long as for a long tail, each time that it is asked.
const REACHED_MAX: Duration = Duration::from_secs(2);
/// The same of a node that was not heard lately, which is asked all the same: people wait for the new
/// primary.
pub const SILENT_MAX: Duration = Duration::from_secs(1);

/// Sends the requests of a promotion to other nodes, or to this one.
pub struct FailoverClient {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    failover: Failover,
    /// The nodes that have accepted the order of an epoch from this node.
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

    /// Seals these nodes for the epoch, each under this name or the one that its promise has, and
    /// gives what each of them said. A machine that is being replaced is let go again, and counts as a
    /// node that is away.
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

    /// Takes a node's promise back.
    ///
    /// # Errors
    /// `Promotion` when it cannot be reached, or has no such promise.
    #[crate::boxed]
    pub async fn ask_to_release(&self, node: NodeId, id: SealId) -> Result<(), Error> {
        if node == self.local.id() {
            return self.failover.release(id).await;
        }
        self.ask_to_let_go(node, id.0.to_vec()).await?;
        Ok(())
    }

    /// Takes back whichever promise a node has that no certificate followed; whether there was one.
    /// A node without one is not touched.
    ///
    /// # Errors
    /// `Promotion` when it cannot be reached.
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

    /// Shows a certificate to a node, this one included.
    ///
    /// # Errors
    /// `Promotion` when it cannot be reached, or does not accept; `OtherCertificate` when that is
    /// because it has accepted another one for the epoch.
    #[crate::boxed]
    pub async fn show_certificate(
        &self,
        node: NodeId,
        certificate: &Certificate,
    ) -> Result<Accepted, Error> {
        self.show_unless_released(node, certificate, None).await
    }

    /// The same to a node that was read under this promise: it accepts only if it has stood still
    /// since, so that what it had then is all that it has.
    ///
    /// # Errors
    /// As `show_certificate`.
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

    /// As `show_unless_released`, and says whether a line has begun with it.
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

    /// A client of a node's peer service.
    ///
    /// # Errors
    /// `Promotion` when it is not in the directory.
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

/// Turns one report that no line can go on with into a refusal, and gives whose promise it was: that of
/// another life at the place that was asked, or the best one if its own log does not have its node.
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

/// Shows a certificate that this node has accepted to the others that it names, until the new main
/// line has begun: who decided may be lost before it told them, and the operators' word with it.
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

/// Shows the certificate of the line that this node leads to every node that still is in an older
/// epoch: a late one of the centre, sealed or not, or one of the old primary's that comes back.
pub(crate) async fn inform(node: &Node, main: &Line) {
    let epoch = main.reference().epoch;
    let certificate = node.failover().standing().accepted;
    let Some(certificate) = certificate.filter(|one| one.terms.epoch == epoch) else {
        return;
    };
    for peer in node.peers().others() {
        let is_due = late(node, peer.node, epoch).is_some_and(|late| match late {
            Late::Runs => true,
            // Who has accepted it, and is not of the centre, stays where it is.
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

/// A node in an older epoch.
enum Late {
    Runs,
    StandsStill,
}

/// Whether a node said lately that its main line is of an epoch before this one.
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

/// Whether a node has another main line of this line's epoch, and does not know yet of this one. One
/// that has stopped is asked too: it may not have been heard to say why.
fn began_otherwise(node: &Node, peer: NodeId, main: &Line) -> bool {
    let epoch = main.reference().epoch;
    let mut said = node.monitor().main_lines(peer);
    let other = said.any(|said| said.epoch == epoch && said.beginning != main.inner.beginning);
    other && !node.failover_client().has_accepted(peer, epoch)
}
