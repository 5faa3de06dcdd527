//! Promotion on this node: freeze, report the log, accept the order, start the new main line.
//!
//! Each step is durable before it is acknowledged, and can be repeated after a crash. The server
//! crate coordinates the nodes.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::state::State;
use domain::topology::promotion::{Begin, Certificate, Terms};
use domain::{Command, LineRef, LogId, NodeId};
use tokio::sync::{MutexGuard, watch};
use tokio::time::Instant;

use crate::cluster::failover::standing::{Freeze, Standing};
use crate::cluster::session::genesis_transfer::receive_beginning;
use crate::cluster::{Error, LocalNode, Node, PeerMonitor, blocking};
use crate::replication::line::{self, propose};
use crate::replication::{Line, PATIENCE, Proposal};
use crate::storage::image::{self, Header, Kind};
use crate::storage::raft::Members;
use crate::storage::{FIRST_EPOCH, layout};
use client::spread;
use tail::write_rows;

pub(crate) mod client;
pub(crate) mod conflict;
mod promise;
mod report;
mod tail;

pub(crate) use client::inform;
pub use client::{ANSWER_MAX, FailoverClient, SILENT_MAX};
pub(crate) use conflict::{Answer, named};
pub use report::{Accepted, Report, best, stopped};
pub(crate) use tail::{Tail, replay};

/// How often a node checks whether it must start a new epoch's main line.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Verifies a promotion order's signatures against a state.
pub type OrderVerifier = Arc<dyn Fn(&State, &Certificate) -> Result<(), String> + Send + Sync>;

fn refused(why: impl Into<String>) -> Error {
    Error::Promotion(why.into())
}

/// This node's side of a promotion: it freezes, accepts an order and starts the next epoch.
#[derive(Clone)]
pub struct Failover {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    standing: watch::Sender<Standing>,
    tail: Arc<Mutex<Option<Tail>>>,
    /// Serialises changes. True once the node has stopped.
    change: Arc<tokio::sync::Mutex<bool>>,
    judge: OrderVerifier,
}

impl Failover {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        standing: Standing,
        judge: OrderVerifier,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            standing: watch::Sender::new(standing),
            tail: Arc::default(),
            change: Arc::default(),
            judge,
        }
    }

    /// This node's current promises about epochs.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    /// Whether the main line is stopped on purpose: by a freeze or an order, or because such a
    /// change is in progress.
    #[must_use]
    pub fn stands_still(&self) -> bool {
        let epoch = self.local.main().reference().epoch;
        self.standing().stops(epoch) || self.change.try_lock().is_err()
    }

    /// Starts the new epoch's main line that an accepted promotion order describes.
    pub(crate) async fn go_on(&self, certificate: &Certificate) -> Result<(), Error> {
        let _one_at_a_time = self.change().await?;
        let old = self.local.main();
        let terms = &certificate.terms;
        let reference = LineRef {
            epoch: terms.epoch,
            ..old.reference()
        };
        // Another order may have arrived while this call waited for the lock (I12).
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
        let own = tail.filter(|tail| tail.last == terms.boundary && tail.digest == terms.genesis);
        let genesis = if let Some(tail) = own {
            write_rows(&old, tail.rows.clone()).await?;
            let path = layout::beginning(self.local.data(), &reference);
            let (header, state) = (header(&old.reference(), terms.boundary), tail.state.clone());
            blocking(move || {
                layout::create_parent(&path)?;
                image::write(&path, &header, &state)?;
                Ok(())
            })
            .await?;
            tail.state
        } else {
            self.fetch_beginning(&reference, terms).await?
        };
        drop(old);
        self.local
            .replace_main(reference.clone(), genesis, || self.standing())
            .await?;
        *self.tails() = None;
        tracing::info!(
            epoch = reference.epoch,
            "promotion: started the new epoch's main line"
        );
        Ok(())
    }

    /// Fetches the new main line's initial state from one of its voters, or from a peer that
    /// recently reported its epoch. Other peers are skipped: an isolated old primary would time
    /// out.
    async fn fetch_beginning(&self, reference: &LineRef, terms: &Terms) -> Result<State, Error> {
        let mut last = refused("no node of the new main line is reachable");
        let others = self
            .local
            .peers()
            .others()
            .into_iter()
            .map(|peer| peer.node);
        let others = others.filter(|other| {
            let has_it = self
                .monitor
                .main_lines(*other)
                .any(|said| said.epoch >= terms.epoch);
            has_it && !terms.voters.contains_key(other)
        });
        let from = terms.voters.keys().copied().chain(others);
        for from in from.filter(|from| *from != self.local.id()) {
            match receive_beginning(&self.local, reference, terms, from).await {
                Ok(state) => return Ok(state),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Subscribes to changes of this node's promises.
    pub(crate) fn promised(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Locks out concurrent freezes, releases and orders. Fails once the node has stopped.
    async fn change(&self) -> Result<MutexGuard<'_, bool>, line::Error> {
        let change = self.change.lock().await;
        match *change {
            true => Err(line::Error::Stopped),
            false => Ok(change),
        }
    }

    /// Waits for the change in progress, and prevents further changes.
    pub(crate) async fn end(&self) {
        *self.change.lock().await = true;
    }
}

impl Standing {
    /// The freeze that can still be released. There is none after a promotion order was accepted,
    /// because the old main line must then never resume.
    #[must_use]
    pub fn releasable(&self) -> Option<Freeze> {
        let sealed = self.sealed;
        sealed.filter(|seal| self.accepted_epoch() < seal.epoch)
    }

    fn accepted_epoch(&self) -> u64 {
        let accepted = self.accepted.as_ref();
        accepted.map_or(0, |certificate| certificate.terms.epoch)
    }
}

fn header(of: &LineRef, last: LogId) -> Header {
    Header {
        format: image::FORMAT,
        kind: Kind::Base,
        reference: of.clone(),
        last: Some(last),
        members: Members::default(),
        members_at: None,
    }
}

/// Returns a main line's initial state: `founded` in the first epoch, otherwise the state that was
/// saved for the promotion.
pub(crate) async fn base(data: &Path, reference: &LineRef, founded: State) -> Result<State, Error> {
    if reference.epoch == FIRST_EPOCH {
        return Ok(founded);
    }
    let path = layout::beginning(data, reference);
    blocking(move || Ok(image::read(&path)?.state)).await
}

/// Background task that carries out and forwards the accepted promotion order.
pub(crate) async fn follow(node: Node) {
    let mut standing = node.failover().promised();
    loop {
        let now = standing.borrow_and_update().clone();
        if let (Some(accepted), Some(other)) = (&now.accepted, &now.conflicting) {
            conflict::tell(&node, accepted, other).await;
        } else if let Some(certificate) = &now.accepted {
            let is_next = certificate.terms.epoch > node.main().reference().epoch;
            if is_next
                && !node.failover().is_fenced_by(&certificate.terms, &now)
                && let Err(error) = Box::pin(node.failover().go_on(certificate)).await
            {
                tracing::warn!(%error, "cannot start the new epoch's main line yet; retrying");
            }
            spread(&node, certificate).await;
        }
        let _elapsed = tokio::time::timeout(LOOK_EVERY, standing.changed()).await;
    }
}

/// The initial voters of a promoted main line. `None` if this node is not one of them.
pub(crate) fn founders(node: &Node, main: &Line) -> Option<BTreeSet<NodeId>> {
    let certificate = node.failover().standing().accepted?;
    let terms = certificate.terms;
    (terms.epoch == main.reference().epoch && terms.voters.contains_key(&node.id()))
        .then(|| terms.voters.into_keys().collect())
}

/// Proposes the first entry of a new epoch. The line's first leader does this.
pub(crate) async fn begin(node: &Node, main: &Line) -> Result<(), line::Error> {
    let reference = main.reference();
    if main.state().header().epoch == reference.epoch {
        return Ok(());
    }
    // Apply the whole log first: it may already contain that entry.
    main.lead_and_apply(Instant::now() + PATIENCE).await?;
    let certificate = node.failover().standing().accepted;
    let certificate = certificate.filter(|one| one.terms.epoch == reference.epoch);
    let (Some(certificate), true) = (certificate, main.state().header().epoch != reference.epoch)
    else {
        return Ok(());
    };
    let proposal = Proposal::by_node(node.id(), Command::Promote(Box::new(Begin { certificate })));
    let attempt = main.write(proposal, Instant::now() + PATIENCE).await;
    let (at, outcome) = attempt.into_result()?;
    tracing::debug!(%at, epoch = reference.epoch, result = %propose::outcome_name(&outcome), "proposed the first entry of the epoch");
    Ok(())
}
