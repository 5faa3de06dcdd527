//! A line's state machine: applies entries to an in-memory state with `domain::apply`, and
//! publishes the result. It stores only snapshots and audit rows on disk.

pub(crate) mod digests;

use std::io;
use std::sync::{Arc, Mutex, RwLock};

use domain::apply::planted::{self, Fault};
use domain::state::{Digests, RULES_VERSION, State};
use domain::topology::cluster;
use domain::{Applied, Command, Envelope, LogId, Outcome, audit};
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use crate::replication::machine::digests::DigestRing;
use crate::runtime::locks::{lock, read_lock, write_lock};
use crate::storage::audit::Trail;
use crate::storage::image;
use crate::storage::raft::{
    self, ApplyResult, Entry, Proposed, RaftLogId, Snapshot, SnapshotMeta, StoredMembership,
    TypeConfig,
};
use crate::storage::snapshot::{File, Folder};
use crate::storage::store::{Durable, Log, Pin};

/// The maximum number of entries that are applied before their outcomes are published.
const ENTRIES_MAX: usize = 64;

/// Called after each command is applied, before its outcome is published. It gets the state right
/// after that entry, so it can take a genesis as an O(1) clone.
pub type Hook = Arc<dyn Fn(LogId, &Envelope, &Outcome, &State) + Send + Sync>;

/// The reason why a state machine cannot be opened, or a state cannot be rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A snapshot cannot be used.
    #[error(transparent)]
    Snapshot(#[from] image::Error),
    /// The audit trail cannot be used.
    #[error(transparent)]
    Audit(#[from] crate::storage::audit::Error),
    /// The log cannot be read.
    #[error("log error: {0}")]
    Log(#[from] io::Error),
    /// The log on disk no longer covers the range from the snapshot to the boundary.
    #[error("the state at {boundary} cannot be rebuilt: log entry {index} is not on the disk")]
    NotKept {
        /// The entry whose state was requested.
        boundary: LogId,
        /// The first entry that is missing.
        index: u64,
    },
}

/// An entry switched the line to a newer version of the rules for applying entries than this binary
/// supports.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry {at} raises the rules version to {rules}, but this binary supports up \
             to {known}: it needs the newer tidemark version; restart with that version"
)]
pub struct UnsupportedRules {
    at: LogId,
    rules: u32,
    known: u32,
}

/// The state machine of a line, as openraft drives it.
pub struct Machine {
    shared: Arc<Shared>,
    hook: Hook,
    state: State,
    last: Option<LogId>,
    membership: StoredMembership,
    rules: u32,
}

/// The part of a line's state machine that other components can use.
pub struct Shared {
    log: Log,
    base: State,
    snapshots: Folder,
    trail: Trail,
    state: RwLock<Arc<State>>,
    applied: watch::Sender<Option<LogId>>,
    digests: Mutex<DigestRing>,
}

impl Machine {
    /// Opens the state machine of the log's line. `base` is the state before the first entry, such
    /// as a branch's genesis. openraft then installs the current snapshot and replays the log.
    /// Blocks.
    ///
    /// # Errors
    /// When a snapshot's header is damaged, or the audit trail does not continue the hash chain
    /// that `base` records.
    pub fn open(log: Log, trail: Trail, base: State, hook: Hook) -> Result<Self, Error> {
        let snapshots = Folder::open(log.disk().data(), log.reference())?;
        trail.begin_at(base.header().audit)?;
        let shared = Arc::new(Shared {
            log,
            snapshots,
            trail,
            state: RwLock::new(Arc::new(base.clone())),
            base: base.clone(),
            applied: watch::Sender::new(None),
            digests: Mutex::default(),
        });
        Ok(Self {
            shared,
            hook,
            state: base,
            last: None,
            membership: StoredMembership::default(),
            rules: RULES_VERSION,
        })
    }

    /// Sets the highest supported version of the rules for applying entries. An entry that switches
    /// to a higher version stops the state machine.
    #[must_use]
    pub fn with_rules_version(mut self, rules: u32) -> Self {
        self.rules = rules;
        self
    }

    /// The handle through which other components use this state machine.
    #[must_use]
    pub fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    fn apply_entry(
        &mut self,
        entry: Entry,
        rows: &mut (Vec<audit::Row>, Vec<audit::EncodedRow>),
    ) -> io::Result<ApplyResult> {
        let at = raft::log_id(&entry.log_id);
        if let EntryPayload::Normal(Proposed(envelope)) = &entry.payload
            && let Command::Cluster(cluster::Command::RaiseRules { to }) = &envelope.command
            && *to > self.rules
        {
            return Err(io::Error::other(UnsupportedRules {
                at,
                rules: *to,
                known: self.rules,
            }));
        }
        self.last = Some(at);
        Ok(match entry.payload {
            EntryPayload::Blank => ApplyResult(None),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                ApplyResult(None)
            }
            EntryPayload::Normal(Proposed(envelope)) => {
                let line = &self.shared.log.reference().line;
                let Applied {
                    outcome,
                    audit,
                    encoded,
                } = domain::apply(&mut self.state, line, at, &envelope);
                planted::alter_after(&envelope.command, &mut self.state);
                rows.extend(audit.into_iter().zip(encoded));
                (self.hook)(at, &envelope, &outcome, &self.state);
                ApplyResult(Some(outcome))
            }
        })
    }

    fn publish(&self) {
        if let Some(floor) = audit::retention::Retention::from_state(&self.state).floor() {
            self.shared.trail.set_floor(floor);
        }
        *write_lock(&self.shared.state) = Arc::new(self.state.clone());
        self.shared.applied.send_replace(self.last);
    }
}

impl Shared {
    /// The state after the last applied entry. Readers share one `Arc`, because cloning the state
    /// itself updates about a hundred reference counts.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        read_lock(&self.state).clone()
    }

    /// Watches the log id of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    pub(crate) fn has_applied(&self, index: u64) -> bool {
        self.applied.borrow().is_some_and(|at| at.index >= index)
    }

    /// The digests after the entry, if it is recent or was passed to `keep_digests`.
    #[must_use]
    pub fn digests_at(&self, at: LogId) -> Option<Digests> {
        self.ring().find(at)
    }

    /// Remembers the state's digests as of this entry, and never evicts them. The `Hook` calls this
    /// for session commands.
    pub fn keep_digests(&self, at: LogId) {
        self.ring().keep(at);
    }

    fn ring(&self) -> std::sync::MutexGuard<'_, DigestRing> {
        lock(&self.digests)
    }

    /// The line's audit trail.
    #[must_use]
    pub fn audit(&self) -> &Trail {
        &self.trail
    }

    /// The line's snapshots.
    #[must_use]
    pub fn snapshots(&self) -> &Folder {
        &self.snapshots
    }

    /// The line's log.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The state before the first entry.
    #[must_use]
    pub fn base(&self) -> &State {
        &self.base
    }

    /// Pins a boundary: keeps the snapshot and log entries that can rebuild its state. The `Hook`
    /// calls this. The pin is durable once the result resolves; purges and newer snapshots wait
    /// until then.
    pub fn pin(&self, boundary: LogId) -> Durable {
        if planted::is(Fault::SkipGenesisPin) {
            return self.log.barrier();
        }
        let from = self.snapshots.at_or_before(boundary);
        self.log.pin(Pin { boundary, from })
    }

    /// Stops keeping the snapshot and log entries for this boundary. Call it once the genesis is
    /// durable.
    pub fn release(&self, boundary: LogId) -> Durable {
        self.log.release(boundary)
    }

    /// Rebuilds the state right after the boundary, from an earlier snapshot and the log. Blocks.
    /// Call `Log::barrier` first, because appended entries may not be on disk yet.
    ///
    /// # Errors
    /// `NotKept` when the log no longer has the entries. Otherwise, a damaged snapshot or log.
    pub fn rebuild(&self, boundary: LogId) -> Result<State, Error> {
        let mut pins = self.log.pins().into_iter();
        let from = match pins.find(|pin| pin.boundary == boundary) {
            Some(pin) => pin.from,
            None => self.snapshots.at_or_before(boundary),
        };
        let mut state = match from {
            Some(from) => self.snapshots.load(from)?.state,
            None => self.base.clone(),
        };
        let mut next = from.map_or(0, |from| from.index + 1);
        while next <= boundary.index {
            let upto = next.saturating_add(255).min(boundary.index);
            let entries = self.log.entries(next, upto)?;
            for entry in &entries {
                let at = raft::log_id(&entry.log_id);
                let is_boundary = at == boundary;
                if at.index != next || (at.index == boundary.index && !is_boundary) {
                    break;
                }
                if let EntryPayload::Normal(Proposed(envelope)) = &entry.payload {
                    let line = &self.log.reference().line;
                    let _applied = domain::apply(&mut state, line, at, envelope);
                }
                next += 1;
            }
            if next <= upto {
                return Err(Error::NotKept {
                    boundary,
                    index: next,
                });
            }
        }
        Ok(state)
    }

    /// Waits for pending log writes, and then removes the old snapshots that no genesis still
    /// needs.
    async fn sweep(self: Arc<Self>) -> io::Result<()> {
        self.log.barrier().await?;
        let pinned: Vec<_> = self.log.pins().into_iter().map(|pin| pin.from).collect();
        blocking(move || Ok(self.snapshots.sweep(&pinned)?)).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    crate::runtime::blocking::run(work).await?
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = File;
    type SnapshotBuilder = SnapshotWriter;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        let last = self.last.map(raft::raft_log_id);
        Ok((last, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut ready = entries.ready_chunks(ENTRIES_MAX);
        while let Some(chunk) = ready.next().await {
            let mut responses: Vec<(Option<ApplyResponder<TypeConfig>>, ApplyResult)> =
                Vec::with_capacity(chunk.len());
            let mut rows = (
                Vec::with_capacity(chunk.len()),
                Vec::with_capacity(chunk.len()),
            );
            for item in chunk {
                let (entry, responder) = item?;
                let at = raft::log_id(&entry.log_id);
                let response = self.apply_entry(entry, &mut rows)?;
                self.shared.ring().record(at, &self.state);
                responses.push((responder, response));
            }
            self.shared.trail.append_encoded(&rows.0, &rows.1)?;
            self.publish();
            for (responder, response) in responses {
                if let Some(responder) = responder {
                    responder.send(response);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriter {
        SnapshotWriter {
            shared: self.shared(),
            state: self.state.clone(),
            last: self.last,
            membership: self.membership.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: File,
    ) -> Result<(), io::Error> {
        // openraft queues a truncation first. A snapshot that survived a power cut without it would
        // be followed by the entries of a deposed leader.
        if !planted::is(Fault::SnapshotBeforeTruncation) {
            self.shared.log.barrier().await?;
        }
        let shared = self.shared();
        let announced = meta.clone();
        let image = blocking(move || {
            let image = shared.snapshots.install(&announced, &snapshot)?;
            shared.trail.skip_to(image.state.header().audit);
            Ok(image)
        })
        .await?;
        self.last = image.header.last;
        self.membership = meta.last_membership.clone();
        self.state = image.state;
        if let Some(last) = self.last {
            self.shared.ring().record(last, &self.state);
        }
        self.publish();
        self.shared().sweep().await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let shared = self.shared();
        let current = blocking(move || Ok(shared.snapshots.current()?)).await?;
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot of the state as it was when the builder was made.
pub struct SnapshotWriter {
    shared: Arc<Shared>,
    state: State,
    last: Option<LogId>,
    membership: StoredMembership,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotWriter {
    type SnapshotData = File;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        // This snapshot allows the log to be purged. So first fsync the pins, which protect the
        // entries that a genesis needs.
        self.shared.log.barrier().await?;
        let shared = Arc::clone(&self.shared);
        let (state, last) = (self.state.clone(), self.last);
        let membership = self.membership.clone();
        let (meta, snapshot) = blocking(move || {
            // Fsync the trail, because a replay restores only the audit rows after the snapshot.
            shared.trail.sync()?;
            Ok(shared.snapshots.write(&state, last, &membership)?)
        })
        .await?;
        Arc::clone(&self.shared).sweep().await?;
        Ok(Snapshot { meta, snapshot })
    }
}

#[cfg(test)]
mod tests;

/// A running member of a line's group.
pub type Raft = openraft::Raft<TypeConfig, Machine>;
