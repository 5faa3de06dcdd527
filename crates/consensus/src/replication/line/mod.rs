//! One line on this node: its Raft member, its applied state and the clock for its proposals.
//!
//! This file starts and stops the member. See `propose` for writes, `read` for reads and `group`
//! for membership.

mod branch_lease;
mod degrade;
pub(crate) mod forward;
pub mod group;
pub mod lease;
pub(crate) mod proposal;
pub mod propose;
pub(crate) mod protection;
mod quorum;
pub(crate) mod read;
pub(crate) mod snapshot_policy;
mod submit;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::audit::Head;
use domain::state::{Digests, State};
use domain::{Digest, LineId, LineRef, LogId, NodeId};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{Fatal, RaftError};
use openraft::{ServerState, SnapshotPolicy};
use tokio::sync::{Semaphore, mpsc, watch};

use self::forward::Forwarder;
use self::group::Group;
use self::lease::LeaderContact;
use self::submit::Submitter;
use crate::replication::line::protection::Persisted;
use crate::replication::machine::{Machine, Raft, Shared};
use crate::replication::transport::heartbeat::Pacing;
use crate::replication::transport::network::Network;
use crate::replication::transport::peers::Peers;
use crate::replication::transport::piggyback::LastForwards;
use crate::replication::transport::wire;
use crate::runtime::clock::{Clock, LastGoodReading, Stamp};
use crate::runtime::tasks::TaskSet;
use crate::storage::raft::TypeConfig;
use crate::storage::store::Log;

/// The largest encoded log entry payload (`Envelope`), in bytes. An append takes no more entries
/// once it exceeds one mebibyte, so it always fits into `peers::MESSAGE_BYTES_MAX`.
pub const ENVELOPE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum number of entries in one append.
pub const ENTRIES_PER_APPEND: u64 = 300;
/// The maximum number of this node's proposals in flight on one line.
pub const PROPOSALS_MAX: usize = 4096;

/// How often a leader sends heartbeats.
const HEARTBEAT_MS: u64 = 100;
// A follower first waits out the leader's lease (`ELECTION_MAX_MS`), and then a random time between
// these two values. So it starts an election about 0.9 s after the last heartbeat. A vote times out
// after the smaller one, which must allow for a round trip between the centres: both vote during a
// switchover.
const ELECTION_MIN_MS: u64 = 400;
const ELECTION_MAX_MS: u64 = 450;
/// The timeout for one snapshot segment. `network` has the timeout for a whole snapshot.
const SNAPSHOT_TIMEOUT_MS: u64 = 60_000;
/// The number of entries that are kept although a snapshot covers them, so that a briefly absent
/// node can catch up from the log.
const ENTRIES_KEPT: u64 = 5_000;
/// A follower this far behind is sent a snapshot.
const LAG_MAX: u64 = 20_000;
/// The number of entries that are purged at once.
const PURGE_BATCH: u64 = 256;

/// The reason why a line returned no result. A rejected command is an `Outcome`, not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No leader was found in time; nothing was executed.
    #[error("no leader is reachable; nothing was executed, try again")]
    NoLeader,
    /// A read failed because the secondary centre has not acknowledged the state it depends on.
    #[error("the secondary centre is not acknowledging writes; nothing was executed, try again")]
    SecondaryUnreachable,
    /// The command may have been executed, or may still be. Retry with the same request id.
    #[error("the outcome is unknown; repeat with the same request id")]
    OutcomeUnknown,
    /// The request is for a different line from the one on this node.
    #[error("wrong line: {detail}")]
    WrongLine {
        /// The requested line and the local line.
        detail: String,
    },
    /// This node's clock differs from its peers' or is unchecked, so it must not lead or propose.
    #[error(
        "this node's clock differs from its peers' or has not been checked yet; run \
             tidemark status"
    )]
    ClockOff,
    /// The line was stopped on this node; nothing was executed.
    #[error("the line is stopped on this node")]
    Stopped,
    /// The disk failed; the line stops here until the node is restarted.
    #[error("storage failed: {0}")]
    Storage(String),
    /// The encoded log entry exceeds `ENVELOPE_BYTES_MAX`; nothing was executed.
    #[error("the command has {bytes} bytes, but the limit is {ENVELOPE_BYTES_MAX}; split it")]
    TooLarge {
        /// The encoded size of the entry's payload.
        bytes: usize,
    },
}

impl From<Fatal<TypeConfig>> for Error {
    fn from(fatal: Fatal<TypeConfig>) -> Self {
        match fatal {
            Fatal::StorageError(error) => Self::Storage(error.to_string()),
            Fatal::Panicked => {
                Self::Storage("the Raft engine stopped after an internal error".to_owned())
            }
            Fatal::Stopped => Self::Stopped,
        }
    }
}

/// This node's role in a line's Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Receives the log and has no vote.
    Learner,
    /// A voter that follows a leader.
    Follower,
    /// A voter that stands for election.
    Candidate,
    /// The group's leader.
    Leader,
    /// The Raft engine has shut down.
    Stopped,
}

/// The settings with which a line is started.
pub struct LineConfig {
    /// The line's identity.
    pub reference: LineRef,
    /// The directory of nodes; this node is `peers.me()`.
    pub peers: Peers,
    /// The clock that timestamps this node's proposals.
    pub clock: Arc<dyn Clock>,
    /// Whether this node's clock agreed with its peers' at the last check.
    pub clock_is_ok: bool,
    /// The last clock reading that agreed with the peers'. It reveals whether the clock jumps
    /// later.
    pub last_good: LastGoodReading,
    /// The line's log on this node's disk.
    pub log: Log,
    /// The line's state machine.
    pub machine: Machine,
    /// Limits the node to building one snapshot at a time.
    pub builders: Arc<Semaphore>,
}

/// A line on this node. Clones are handles to the same line.
#[derive(Clone)]
pub struct Line {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) reference: LineRef,
    /// Identifies the promotion that started this main line, in case two promotions compete for one
    /// epoch (`Terms::line`).
    pub(crate) beginning: Option<Digest>,
    pub(crate) raft: Raft,
    group: Group,
    pub(crate) shared: Arc<Shared>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) peers: Peers,
    pub(crate) proposals: Semaphore,
    forwarder: Forwarder,
    pub(crate) last_forwards: LastForwards,
    submitter: Submitter,
    pub(crate) reads: mpsc::Sender<read::ReadReply>,
    pub(crate) rounds: mpsc::Sender<read::ReadRound>,
    pub(crate) recent: Mutex<Option<read::CachedRead>>,
    pub(crate) persisted: watch::Sender<Persisted>,
    /// On the leader of a witnessed line: the change of replication status that is due.
    pub(crate) due: watch::Sender<Option<domain::topology::protection::Command>>,
    pub(crate) contact: LeaderContact,
    /// On a leased branch: when this node requested its last renewal.
    lease: watch::Sender<Option<Stamp>>,
    /// Whether this leader acts as if it had no quorum, so that the secondary takes over.
    pub(crate) steps_aside: AtomicBool,
    pacing: Pacing,
    clock_is_ok: AtomicBool,
    last_good: LastGoodReading,
    /// See `group::watch_changes`.
    changes: watch::Sender<()>,
    stopped: watch::Sender<bool>,
    tasks: TaskSet,
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Line")
            .field("reference", &self.inner.reference)
            .finish_non_exhaustive()
    }
}

impl Line {
    /// Starts this node's Raft member from its files on disk. For a main line that a promotion
    /// started, `beginning` is the digest that identifies that promotion.
    ///
    /// # Errors
    /// `Storage` when the disk cannot be read.
    #[crate::boxed]
    pub async fn start(start: LineConfig, beginning: Option<Digest>) -> Result<Self, Error> {
        let config = config(&start.reference, start.clock_is_ok)?;
        let shared = start.machine.shared();
        let lacks_quorum = Arc::new(AtomicBool::new(false));
        let (line, lacks) = (&start.reference.line, Arc::clone(&lacks_quorum));
        let pacing = protection::heartbeat_pacing(
            line,
            Arc::clone(&shared),
            lacks,
            Arc::clone(&start.last_good.base),
        );
        let last_forwards = LastForwards::default();
        let network = Network {
            peers: start.peers.clone(),
            line: wire::line_ref_with_digest(&start.reference, beginning),
            log: start.log.clone(),
            pacing: pacing.clone(),
            last_forwards: last_forwards.clone(),
        };
        let raft = Box::pin(Raft::new(
            start.peers.me().0,
            Arc::new(config),
            network,
            start.log,
            start.machine,
        ))
        .await
        .map_err(|error| match error {
            RaftError::Fatal(fatal) => fatal.into(),
            RaftError::APIError(config) => Error::Storage(config.to_string()),
        })?;
        let (forwards, to_forward) = mpsc::channel(PROPOSALS_MAX);
        let (submits, to_submit) = mpsc::channel(PROPOSALS_MAX);
        let submitting = submit::run(raft.clone(), to_submit);
        let (reads, waiting) = mpsc::channel(read::READS_QUEUED_MAX);
        let (rounds, to_confirm) = mpsc::channel(read::CONFIRMATIONS_QUEUED_MAX);
        let persisted = watch::Sender::default();
        let line = Self {
            inner: Arc::new(Inner {
                group: Group::new(
                    raft.clone(),
                    start.peers.clone(),
                    start.reference.line.clone(),
                ),
                reference: start.reference,
                beginning,
                raft,
                shared,
                clock: start.clock,
                peers: start.peers,
                proposals: Semaphore::new(PROPOSALS_MAX),
                forwarder: Forwarder::new(forwards),
                last_forwards,
                submitter: Submitter::new(submits),
                reads,
                rounds,
                recent: Mutex::new(None),
                persisted: persisted.clone(),
                due: watch::Sender::default(),
                contact: LeaderContact::new(),
                lease: watch::Sender::default(),
                steps_aside: AtomicBool::new(false),
                pacing,
                clock_is_ok: AtomicBool::new(start.clock_is_ok),
                last_good: start.last_good,
                changes: watch::Sender::default(),
                stopped: watch::Sender::new(false),
                tasks: TaskSet::default(),
            }),
        };
        let tasks = line.tasks();
        tasks.spawn("forwarding", forward::run(line.clone(), to_forward));
        tasks.spawn("submitting", submitting);
        tasks.spawn("read rounds", read::rounds(line.clone(), waiting));
        tasks.spawn("read index", read::confirmations(line.clone(), to_confirm));
        let snapshots = snapshot_policy::snapshots(line.clone(), start.builders);
        tasks.spawn("snapshots", snapshots);
        if line.inner.reference.line == LineId::Main {
            let watched = protection::watch_secondary(line.clone(), persisted);
            tasks.spawn("replication progress", watched);
            tasks.spawn("protection", degrade::guard(line.clone()));
        }
        tasks.spawn("quorum", quorum::watch(line.clone(), lacks_quorum));
        tasks.spawn("group changes", group::watch_changes(line.clone()));
        Ok(line)
    }

    /// The line's background tasks.
    #[must_use]
    pub fn tasks(&self) -> &TaskSet {
        &self.inner.tasks
    }

    /// The line's Raft group.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.inner.group
    }

    /// Whether this node knows that the Raft group was initialised, by itself or by another node.
    ///
    /// # Errors
    /// `Stopped` and `Storage`.
    #[crate::boxed]
    pub async fn is_initialized(&self) -> Result<bool, Error> {
        self.running()?;
        // Avoid calling openraft if possible. This method runs often, and openraft logs an error
        // when a caller is cancelled, as happens at shutdown.
        if !self.group().membership().voters.is_empty() {
            return Ok(true);
        }
        Ok(self.inner.raft.is_initialized().await?)
    }

    /// The last index that the secondary has persisted. `None` unless this node is the leader.
    #[must_use]
    pub fn persisted_by_secondary(&self) -> Option<u64> {
        let known = *self.inner.persisted.borrow();
        (self.is_leader() && known.term == self.term()).then_some(known.index)
    }

    fn steps_aside(&self) -> bool {
        self.inner
            .steps_aside
            .load(std::sync::atomic::Ordering::SeqCst)
    }

    /// Call this before the Raft engine gets a message that could renew a leader's read lease.
    pub(crate) fn note_leader_contact(&self) {
        if !*self.inner.stopped.borrow() {
            self.inner.contact.note();
        }
    }

    /// Resolves once this node leads.
    async fn until_leader(&self) {
        let mut changes = self.inner.changes.subscribe();
        while !self.is_leader() {
            let _never_closed = changes.changed().await;
        }
    }

    /// Whether both handles refer to the same running instance of a line.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// The line's identity in its wire form.
    pub(crate) fn wire_ref(&self) -> proto::peer::v1::LineRef {
        wire::line_ref_with_digest(&self.inner.reference, self.inner.beginning)
    }

    /// The line's identity.
    #[must_use]
    pub fn reference(&self) -> LineRef {
        self.inner.reference.clone()
    }

    /// The point of the audit hash chain at which this line starts. The earlier records belong to
    /// another line, or to a backup.
    #[must_use]
    pub fn initial_audit_head(&self) -> Head {
        self.inner.shared.base().header().audit
    }

    /// The state that this node has applied, which may be stale. See `read_state` for a current
    /// one.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.inner.shared.state()
    }

    /// Watches the log id of the last entry that this node has applied.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.inner.shared.applied()
    }

    /// The digests of the state right after an entry, if that is recent enough to be kept.
    #[must_use]
    pub fn digests_at(&self, log_id: LogId) -> Option<Digests> {
        self.inner.shared.digests_at(log_id)
    }

    /// Whether this node considers itself the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let metrics = self.inner.raft.server_metrics();
        let leader = metrics.borrow_watched().current_leader;
        leader.map(NodeId)
    }

    /// This node's role in the Raft group.
    #[must_use]
    pub fn role(&self) -> Role {
        let metrics = self.inner.raft.server_metrics();
        let state = metrics.borrow_watched().state;
        match state {
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        }
    }

    /// This node's current Raft term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.inner.raft.metrics().borrow_watched().current_term
    }

    /// The index of the last entry in this node's log, committed or not.
    #[must_use]
    pub fn last_log_index(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow_watched().last_log_index
    }

    /// Resolves at the next change of the leader, this node's role or the membership.
    #[crate::boxed]
    pub async fn changed(&self) {
        let _never_closed = self.inner.changes.subscribe().changed().await;
    }

    /// Resolves with the error when the Raft engine fails. The process must then be restarted.
    #[crate::boxed]
    pub async fn failed(&self) -> Error {
        let mut metrics = self.inner.raft.metrics();
        loop {
            match metrics.borrow_and_update().running_state.clone() {
                Ok(()) | Err(Fatal::Stopped) => {}
                Err(fault) => return fault.into(),
            }
            if metrics.changed().await.is_err() {
                return self.running().err().unwrap_or(Error::Stopped);
            }
        }
    }

    /// Sets whether this node's clock agrees with its peers' (replication.md, Time). While it does
    /// not, the node starts no election and rejects proposals. Each call with `false` makes a
    /// leader try to hand over.
    pub fn set_clock_ok(&self, ok: bool) {
        self.inner.clock_is_ok.store(ok, Ordering::SeqCst);
        self.inner.raft.runtime_config().elect(ok);
        if !ok && self.is_leader() {
            let line = self.clone();
            tokio::spawn(async move { line.group().hand_over().await });
        }
    }

    /// Whether this node's clock agreed with its peers' at the last check, and has not jumped since
    /// that check.
    #[must_use]
    pub fn clock_is_ok(&self) -> bool {
        self.clock_was_ok() && self.inner.last_good.is_steady()
    }

    /// Whether this node's clock agreed with its peers' at the last check.
    pub(crate) fn clock_was_ok(&self) -> bool {
        self.inner.clock_is_ok.load(Ordering::SeqCst)
    }

    /// Starts building a snapshot of the applied state.
    ///
    /// # Errors
    /// `Stopped` and `Storage`.
    #[crate::boxed]
    pub async fn trigger_snapshot(&self) -> Result<(), Error> {
        Ok(self.inner.raft.trigger().snapshot().await?)
    }

    /// Starts an election immediately.
    ///
    /// # Errors
    /// `Stopped` and `Storage`.
    pub(crate) async fn trigger_election(&self) -> Result<(), Error> {
        Ok(self.inner.raft.trigger().elect(true).await?)
    }

    /// Purges the log up to an index. Entries stay if no snapshot covers them, or a genesis needs
    /// them.
    ///
    /// # Errors
    /// `Stopped` and `Storage`.
    #[crate::boxed]
    pub async fn trigger_purge(&self, up_to: u64) -> Result<(), Error> {
        Ok(self.inner.raft.trigger().purge_log(up_to).await?)
    }

    /// Index of the last entry in the newest snapshot.
    #[must_use]
    pub fn snapshot_index(&self) -> Option<u64> {
        let metrics = self.inner.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics.snapshot.as_ref().map(|log_id| log_id.index)
    }

    /// Index of the last entry that was purged from the log.
    #[must_use]
    pub fn purged_index(&self) -> Option<u64> {
        let metrics = self.inner.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics.purged.as_ref().map(|log_id| log_id.index)
    }

    /// Stops this node's Raft member. Its files are kept.
    #[crate::boxed]
    pub async fn stop(&self) {
        self.inner.stopped.send_replace(true);
        self.tasks().abort();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(line = %self.inner.reference.line, %error, "the Raft engine stopped after an internal error");
        }
        self.inner.changes.send_replace(());
    }

    /// Resolves once the line is stopped on this node. A task that waits for messages must also
    /// wait for this, or it keeps the data folder in use.
    #[crate::boxed]
    pub async fn stopped(self) {
        let mut stopped = self.inner.stopped.subscribe();
        // Cannot fail, because `self` owns the sender.
        let _closed = stopped.wait_for(|stopped| *stopped).await;
    }

    /// Runs a call into openraft, and abandons it once the line is stopped. Otherwise openraft
    /// would log an error for every call that is still pending after its shutdown.
    pub(crate) async fn unless_stopped<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut stopped = self.inner.stopped.subscribe();
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => None,
            result = call => Some(result),
        }
    }

    /// Waits until this node has applied the entry at `index`; false if the deadline came first.
    #[crate::boxed]
    pub async fn wait_applied(&self, index: u64, deadline: tokio::time::Instant) -> bool {
        let mut applied = self.applied();
        let reached = applied.wait_for(|applied| applied.is_some_and(|at| at.index >= index));
        matches!(tokio::time::timeout_at(deadline, reached).await, Ok(Ok(_)))
    }
}

fn config(reference: &LineRef, clock_is_ok: bool) -> Result<openraft::Config, Error> {
    openraft::Config {
        cluster_name: format!("{} {}", reference.cluster, reference.line),
        heartbeat_interval: HEARTBEAT_MS,
        // The default grows to a second, which would delay a restarted node.
        backoff: Some(format!("{HEARTBEAT_MS}ms ...{HEARTBEAT_MS}ms")),
        election_timeout_min: ELECTION_MIN_MS,
        election_timeout_max: ELECTION_MAX_MS,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
        max_payload_entries: ENTRIES_PER_APPEND,
        replication_lag_threshold: LAG_MAX,
        // openraft would snapshot at the same index on every node; `snapshot_policy` staggers them.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        purge_batch_size: PURGE_BATCH,
        api_channel_size: Some(8192),
        notification_channel_size: Some(8192),
        enable_elect: clock_is_ok,
        enable_pre_vote: Some(true),
        // A restarted node must not resume leading without an election: its clock has not been
        // checked yet.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| Error::Storage(error.to_string()))
}

/// The default timeout, for operations that have no specific one.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
