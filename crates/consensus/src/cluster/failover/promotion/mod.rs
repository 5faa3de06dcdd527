//! This node's steps in a promotion: it stops its main line (a freeze), reports its log, accepts
//! the promotion order that two operators signed, and starts the new main line.
//!
//! Each step is durable before it is acknowledged, and can be repeated after a crash. The server
//! crate coordinates the nodes.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::state::State;
use domain::topology::promotion::{Begin, PromotionOrder, Terms};
use domain::{Command, LineRef, NodeId};
use tokio::sync::{MutexGuard, watch};
use tokio::time::Instant;

use crate::cluster::failover::standing::EpochStanding;
use crate::cluster::session::genesis_transfer::receive_initial_state;
use crate::cluster::{Error, LocalNode, Node, PeerMonitor, blocking};
use crate::replication::line::{self, propose};
use crate::replication::{DEFAULT_TIMEOUT, Line, Proposal};
use crate::storage::image::{self, Header, Kind};
use crate::storage::{FIRST_EPOCH, layout};
use client::forward_order;
use tail::write_rows;

pub(crate) mod client;
pub(crate) mod conflict;
mod overlap;
mod promise;
mod report;
mod tail;

pub(crate) use client::send_order_to_late_nodes;
pub use client::{FailoverClient, PROMOTION_RPC_TIMEOUT, SILENT_PROBE_TIMEOUT};
pub(crate) use conflict::{OrderResponse, main_line_digest};
pub use failover_rules::report::{FreezeReport, WitnessReport, best};
pub use report::OrderAcceptance;
pub(crate) use tail::{ReplayedLog, replay};

/// How often a node checks whether it must start a new epoch's main line.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// Verifies the operators' signatures on a promotion order, using the keys in the given state.
pub type OrderVerifier = Arc<dyn Fn(&State, &PromotionOrder) -> Result<(), String> + Send + Sync>;

fn refused(why: impl Into<String>) -> Error {
    Error::Promotion(why.into())
}

/// This node's side of a promotion: it freezes, accepts the signed order, and starts the next
/// epoch.
#[derive(Clone)]
pub struct Failover {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    standing: watch::Sender<EpochStanding>,
    tail: Arc<Mutex<Option<ReplayedLog>>>,
    /// Lets one promotion step run at a time. The value becomes true when the node stops.
    change: Arc<tokio::sync::Mutex<bool>>,
    verifier: OrderVerifier,
}

impl Failover {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        standing: EpochStanding,
        verifier: OrderVerifier,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            standing: watch::Sender::new(standing),
            tail: Arc::default(),
            change: Arc::default(),
            verifier,
        }
    }

    /// This node's stored promotion state: whether it is frozen, and which order it has accepted.
    #[must_use]
    pub fn standing(&self) -> EpochStanding {
        self.standing.borrow().clone()
    }

    /// Whether the main line is stopped on purpose, because a promotion has frozen or ended it.
    /// Also true while a promotion step is running on this node.
    #[must_use]
    pub fn is_stopped_for_promotion(&self) -> bool {
        let epoch = self.local.main().reference().epoch;
        self.standing().stops(epoch) || self.change.try_lock().is_err()
    }

    /// Starts the main line of the new epoch, as described by the accepted promotion order.
    pub(crate) async fn start_new_epoch(&self, order: &PromotionOrder) -> Result<(), Error> {
        let _one_at_a_time = self.change().await?;
        let old = self.local.main();
        let terms = &order.terms;
        let reference = LineRef {
            epoch: terms.epoch,
            ..old.reference()
        };
        // Another promotion order may have arrived while this call waited for the lock (I12).
        if old.reference().epoch >= terms.epoch || self.standing().stops(terms.epoch) {
            return Ok(());
        }
        // A node that joined in this epoch or later has no old log to replay.
        let is_new = self.standing().joined >= terms.epoch;
        let tail = match is_new {
            true => None,
            false => self
                .tail(&old)
                .await
                .inspect_err(|error| tracing::warn!(%error, "cannot replay the local log; fetching the new epoch's initial state from a peer"))
                .ok(),
        };
        // Every node must start from the same state. The local log serves only if both its last
        // entry and its digest are the order's; a shorter, longer or diverged one is replaced by a
        // peer's state.
        let own = tail.filter(|tail| tail.last == terms.boundary && tail.digest == terms.genesis);
        let genesis = if let Some(tail) = own {
            // The genesis includes entries that this node never applied. Write their audit records
            // first: the state holds only the chain's head, and the new line continues from there
            // (I7).
            write_rows(&old, tail.rows.clone()).await?;
            let path = layout::epoch_genesis(self.local.data(), &reference);
            let header = Header::new(Kind::Base, old.reference(), Some(terms.boundary));
            let state = tail.state.clone();
            blocking(move || {
                layout::create_parent(&path)?;
                image::write(&path, &header, &state)?;
                Ok(())
            })
            .await?;
            tail.state
        } else {
            self.fetch_initial_state(&reference, terms).await?
        };
        // The genesis is on disk by now. A restart in the new epoch reads it from there (`base`).
        drop(old);
        Box::pin(
            self.local
                .replace_main(reference.clone(), genesis, || self.standing()),
        )
        .await?;
        *self.cached_tail() = None;
        tracing::info!(
            epoch = reference.epoch,
            "promotion: started the new epoch's main line"
        );
        Ok(())
    }

    /// Fetches the new main line's initial state from one of its voters, or from a peer that
    /// recently reported the new epoch. Other peers are skipped, because calls to an isolated old
    /// primary would only time out.
    async fn fetch_initial_state(
        &self,
        reference: &LineRef,
        terms: &Terms,
    ) -> Result<State, Error> {
        let mut last = refused("no node of the new main line is reachable");
        let others = self.local.peers().other_and_removed_ids().filter(|other| {
            let mut lines = self.monitor.main_lines(*other);
            let has_it = lines.any(|status| status.epoch >= terms.epoch);
            has_it && !terms.voters.contains_key(other)
        });
        let from = terms.voters.keys().copied().chain(others);
        for from in from.filter(|from| *from != self.local.id()) {
            match receive_initial_state(&self.local, reference, terms, from).await {
                Ok(state) => return Ok(state),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Returns a receiver that is notified when this node's stored promotion state changes.
    pub(crate) fn watch_standing(&self) -> watch::Receiver<EpochStanding> {
        self.standing.subscribe()
    }

    /// Takes the lock that lets one promotion step run at a time. Fails once the node has stopped.
    async fn change(&self) -> Result<MutexGuard<'_, bool>, line::Error> {
        let change = self.change.lock().await;
        match *change {
            true => Err(line::Error::Stopped),
            false => Ok(change),
        }
    }

    /// Waits for the promotion step in progress, and prevents any further steps.
    pub(crate) async fn end(&self) {
        *self.change.lock().await = true;
    }
}

/// Returns a main line's initial state: `initial` in the first epoch, otherwise the state that was
/// saved for the promotion.
pub(crate) async fn base(data: &Path, reference: &LineRef, initial: State) -> Result<State, Error> {
    if reference.epoch == FIRST_EPOCH {
        return Ok(initial);
    }
    let path = layout::epoch_genesis(data, reference);
    blocking(move || Ok(image::read(&path)?.state)).await
}

/// Background task that acts on the accepted promotion order: it starts the new main line, and
/// forwards the order to the other voters.
pub(crate) async fn follow(node: Node) {
    let mut standing = node.failover().watch_standing();
    loop {
        let now = standing.borrow_and_update().clone();
        if let (Some(accepted), Some(other)) = (&now.accepted, &now.conflicting) {
            conflict::notify_peers(&node, accepted, other).await;
        } else if let Some(order) = &now.accepted {
            let is_next = order.terms.epoch > node.main().reference().epoch;
            // A stored order is acted on until its line runs, so a crash or the loss of the
            // coordinator only delays the promotion. A fenced node keeps the order, but starts
            // nothing.
            if is_next
                && !node.failover().facts().is_fenced_by(&order.terms, &now)
                && let Err(error) = Box::pin(node.failover().start_new_epoch(order)).await
            {
                tracing::warn!(%error, "cannot start the new epoch's main line yet; retrying");
            }
            forward_order(&node, order).await;
            Box::pin(overlap::complete(&node, order)).await;
        }
        let _elapsed = tokio::time::timeout(POLL_EVERY, standing.changed()).await;
    }
}

/// The initial voters of a promoted main line. `None` if this node is not one of them, or if too
/// few nodes have accepted the order.
pub(crate) fn initial_voters(node: &Node, main: &Line) -> Option<BTreeSet<NodeId>> {
    let order = node.failover().standing().accepted?;
    let terms = order.terms;
    // Raft would start with a majority of the voters, which may be too few to rule out a loss
    // (I11).
    (terms.epoch == main.reference().epoch
        && terms.voters.contains_key(&node.id())
        && overlap::is_complete(node, &terms))
    .then(|| terms.voters.into_keys().collect())
}

/// Proposes the first entry of a new epoch. The line's first leader does this.
pub(crate) async fn propose_first_entry(node: &Node, main: &Line) -> Result<(), line::Error> {
    let reference = main.reference();
    if main.state().header().epoch == reference.epoch {
        return Ok(());
    }
    // Apply the whole log before proposing, because it may already contain the epoch's first entry.
    main.lead_and_apply(Instant::now() + DEFAULT_TIMEOUT)
        .await?;
    // Check the epoch again, now that the log is applied: an earlier leader may have done this.
    let order = node.failover().standing().accepted;
    let order = order.filter(|order| order.terms.epoch == reference.epoch);
    let (Some(order), true) = (order, main.state().header().epoch != reference.epoch) else {
        return Ok(());
    };
    let proposal = Proposal::by_node(
        node.id(),
        Command::Promote(Box::new(Begin { certificate: order })),
    );
    let attempt = main
        .write(proposal.into(), Instant::now() + DEFAULT_TIMEOUT)
        .await;
    let (at, outcome) = attempt.into_result()?;
    tracing::debug!(%at, epoch = reference.epoch, result = %propose::outcome_name(&outcome), "proposed the first entry of the epoch");
    Ok(())
}
