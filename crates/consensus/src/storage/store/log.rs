//! Implements openraft's log storage traits for one line.

use std::fmt;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use domain::apply::planted::{self, Fault};
use domain::{LineRef, LogId};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use super::Disk;
use super::QUEUE_BYTES_MAX;
use super::line::LineStore;
use super::pin::Pin;
use super::queue::{Completion, Durable, Task, writer_stopped};
use super::record::{self, StoredVote};
use super::wal::{Change, Item};
use crate::storage::raft::{self, Entry, RaftLogId, TypeConfig, Vote};

/// Once a replication message to a follower reaches this size, no more entries are added.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Each entry counts as at least this size, so that the write queue's byte limit also limits its
/// length.
const ENTRY_BYTES_MIN: usize = 256;

/// A line's Raft log and vote, and the ranges that must not be purged (pins). Clones share the log.
#[derive(Clone)]
pub struct Log {
    disk: Disk,
    line: Arc<LineStore>,
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Log({})", self.line.wal.name)
    }
}

impl Log {
    pub(super) fn new(disk: Disk, line: Arc<LineStore>) -> Self {
        Self { disk, line }
    }

    /// The line that this log belongs to.
    #[must_use]
    pub fn reference(&self) -> &LineRef {
        &self.line.wal.reference
    }

    /// The store that the log is in.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// See `Disk::is_hung`.
    pub(crate) fn is_hung(&self) -> bool {
        self.disk.is_hung()
    }

    /// The term and the node of the stored vote.
    pub(crate) fn voted_for(&self) -> Option<(u64, u64)> {
        let leader = self.line.index().vote?.leader_id;
        Some((leader.term, leader.node_id))
    }

    /// The last entry that is known to be committed.
    #[must_use]
    pub fn committed(&self) -> Option<LogId> {
        self.line.index().committed
    }

    /// The ids of the last purged entry and of the last entry.
    #[must_use]
    pub fn bounds(&self) -> (Option<LogId>, Option<LogId>) {
        let index = self.line.index();
        (index.purged, index.last)
    }

    /// Whether the log has no entries and no vote, so that its Raft group can be initialised.
    #[must_use]
    pub fn is_pristine(&self) -> bool {
        let index = self.line.index();
        index.last.is_none() && index.vote.is_none()
    }

    /// The ranges of this log that are currently protected from purges.
    #[must_use]
    pub fn pins(&self) -> Vec<Pin> {
        self.line.index().pins.values().copied().collect()
    }

    /// Protects a range of entries from purges, with immediate effect. This pin is durable once the
    /// returned future resolves, and it reaches the disk before any later write.
    pub fn pin(&self, pin: Pin) -> Durable {
        let mut index = self.line.index();
        index.pins.insert(pin.boundary, pin);
        // Queue under the lock, so that the writer sees purges and pins in the same order.
        self.disk.submit(self.change(Change::Pinned(pin)))
    }

    fn change(&self, change: Change) -> Task {
        Task::change(&self.line, Some(change))
    }

    /// Stops protecting this boundary's entries from purges. Those that openraft has already purged
    /// are removed, unless another boundary needs them.
    pub fn release(&self, boundary: LogId) -> Durable {
        let mut index = self.line.index();
        index.pins.remove(&boundary);
        self.disk.submit(self.change(Change::Unpinned(boundary)))
    }

    /// Resolves when all earlier writes are durable.
    pub fn barrier(&self) -> Durable {
        self.disk.submit(Task::Barrier)
    }

    /// Returns the stored entries in `from..=to`. This includes entries that openraft has purged,
    /// but that are kept to rebuild a genesis.
    ///
    /// # Errors
    /// If a read fails, or an entry is damaged.
    pub fn entries(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let (purged, kept) = {
            let index = self.line.index();
            (
                index.purged.map_or(0, |id| id.index + 1),
                index.pinned_ranges(),
            )
        };
        let end = to.saturating_add(1);
        let old = self.line.wal.read(from, end.min(purged), usize::MAX)?;
        let old = old.into_iter().map(|(entry, _)| entry);
        // The files may still hold other purged entries, so return only those that are kept for a
        // genesis.
        let pinned = old.filter(|entry| kept.contains(entry.log_id.index));
        let mut entries: Vec<Entry> = pinned.collect();
        entries.extend(self.line.read(from.max(purged), end, None)?);
        Ok(entries)
    }

    /// Returns the index of the first unpurged entry, and the index just after the last entry.
    #[must_use]
    pub fn range(&self) -> (u64, u64) {
        let (purged, last) = self.bounds();
        let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        (next(purged), next(last))
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        self.line.read(from, to, None)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.line.read(start, end, Some(MESSAGE_BYTES_MAX))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.line.index().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let (purged, last) = self.bounds();
        Ok(LogState {
            last_purged_log_id: purged.map(raft::raft_log_id),
            last_log_id: last.map(raft::raft_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if planted::is(Fault::VoteNotPersisted) {
            self.line.index().vote = Some(*vote);
            return Ok(());
        }
        let (sender, receiver) = oneshot::channel();
        self.disk.push(
            self.change(Change::Vote(StoredVote::from(vote))),
            Completion::Voted(Arc::clone(&self.line), *vote, sender),
        );
        receiver.await.unwrap_or_else(|_| Err(writer_stopped()))
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        let committed = committed.map(|id| raft::log_id(&id));
        if self.line.index().commit(committed) {
            self.disk.0.queue.commit_later(&self.line);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        Ok(self.committed().map(raft::raft_log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut stored = Vec::new();
        let mut sized = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            let encoded = record::encode_entry(&entry)?;
            bytes += encoded.len().max(ENTRY_BYTES_MIN);
            let index = entry.log_id.index;
            sized.push((entry, encoded.len()));
            stored.push(Item::Entry((index, encoded)));
        }
        let room = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(QUEUE_BYTES_MAX);
        let permit = Arc::clone(&self.disk.0.room)
            .acquire_many_owned(room)
            .await
            .map_err(io::Error::other)?;
        let mut index = self.line.index();
        let ticket = index.append(sized);
        let task = Task::Write {
            line: Arc::clone(&self.line),
            items: stored,
            ticket,
        };
        self.disk.push(task, Completion::Flushed(callback, permit));
        drop(index);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        let mut index = self.line.index();
        if let Some(from) = index.truncate(last.map(|id| raft::log_id(&id))) {
            let task = self.change(Change::Truncated { from });
            // Any replacement entries are queued after this truncation.
            self.disk.push(task, Completion::Silent);
        }
        drop(index);
        Ok(())
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        let mut index = self.line.index();
        let purged = raft::log_id(&upto);
        index.purge(purged);
        let task = self.change(Change::Purged(purged));
        self.disk.push(task, Completion::Silent);
        drop(index);
        Ok(())
    }
}
