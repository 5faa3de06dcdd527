//! A line's log as Raft sees it: the durable entries, and those still queued for the writer.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use domain::LogId;

use super::Error;
use super::pin::{Pin, PinnedRanges};
use super::wal::LineWal;
use crate::runtime::locks::lock;
use crate::storage::frame::Unreadable;
use crate::storage::raft::{self, Entry, Vote};

/// How many bytes of entries are verified at a time during start-up.
const VERIFY_BYTES: usize = 1 << 20;
/// The maximum size of the cache of entries that are already written.
const TAIL_BYTES_MAX: usize = 16 << 20;
/// Its maximum number of entries. A longer cache makes the allocator reuse memory that the CPU no
/// longer caches.
const TAIL_ENTRIES_MAX: usize = 4096;

/// A line's log files, and the in-memory view of them.
pub(super) struct LineStore {
    pub(super) wal: Arc<LineWal>,
    index: Mutex<Index>,
}

/// The in-memory view of a log: its bounds, its vote, its latest entries, and the ranges that must
/// not be purged (pins).
#[derive(Default)]
pub(super) struct Index {
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// The index of the first entry, if nothing has been purged.
    first: u64,
    /// The vote that is durable on disk.
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Whether `committed` has changed and has yet to be written to disk.
    commit_pending: bool,
    pub(super) pins: BTreeMap<LogId, Pin>,
    /// The latest entries: all unwritten entries, and some written entries as a cache.
    tail: BTreeMap<u64, CachedEntry>,
    tail_bytes: usize,
    ticket: u64,
    written: u64,
    /// Increases at each truncation or purge, so that a concurrent reader can detect it.
    pub(super) generation: u64,
}

struct CachedEntry {
    entry: Entry,
    bytes: usize,
    ticket: u64,
}

impl LineStore {
    /// Builds the index, and checks that every entry can be decoded and that none is missing.
    pub(super) fn open(wal: Arc<LineWal>) -> Result<Self, Error> {
        let stored = wal.metadata();
        let mut index = Index {
            purged: stored.purged,
            last: stored.purged,
            vote: stored.vote.map(Vote::from),
            // The loop below raises this if the log has the committed entry. A low value is safe,
            // because the leader sends its commit index again.
            committed: stored.purged,
            pins: stored.pins,
            ..Index::default()
        };
        loop {
            let next = index.last.map_or(0, |last| last.index.saturating_add(1));
            let entries = wal.read(next, u64::MAX, VERIFY_BYTES)?;
            if entries.is_empty() {
                let index = Mutex::new(index);
                return Ok(Self { wal, index });
            }
            for (expected, (entry, _)) in (next..).zip(entries) {
                let id = raft::log_id(&entry.log_id);
                if id.index != expected {
                    let why = format!("the log continues at {} instead of {expected}", id.index);
                    let why = Unreadable::Damaged(why);
                    let path = wal.path();
                    return Err(Error::unreadable(&wal.name, Some(expected), &path, why));
                }
                index.last = Some(id);
                if stored.committed == Some(id) {
                    index.committed = Some(id);
                }
            }
        }
    }

    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        lock(&self.index)
    }

    /// Returns the log's entries in `from..to`. If `bytes_max` is given, it stops after the entry
    /// that brings their total size up to that limit.
    pub(super) fn read(
        &self,
        from: u64,
        to: u64,
        bytes_max: Option<usize>,
    ) -> io::Result<Vec<Entry>> {
        let bytes_max = bytes_max.unwrap_or(usize::MAX);
        loop {
            let index = self.index();
            let generation = index.generation;
            let start = from
                .max(index.purged.map_or(0, |id| id.index + 1))
                .max(index.first);
            let end = to.min(index.last.map_or(0, |id| id.index + 1));
            if start >= end {
                return Ok(Vec::new());
            }
            let hot: Vec<(Entry, usize)> = index
                .tail
                .range(start..end)
                .map(|(_, cached)| (cached.entry.clone(), cached.bytes))
                .collect();
            drop(index);
            let cold_end = hot.first().map_or(end, |(entry, _)| entry.log_id.index);
            let cold = self.wal.read(start, cold_end, bytes_max);
            // A concurrent truncation or purge can cause false gaps and errors, so retry.
            if self.index().generation != generation {
                continue;
            }
            return join_entries(cold?, hot, start, end, bytes_max);
        }
    }

    /// Takes the last committed log id, if it has yet to be written. Returns `None` if that entry
    /// is itself still queued, in an append with a higher number than `ticket`.
    pub(super) fn take_committed(&self, ticket: u64) -> Option<LogId> {
        let mut index = self.index();
        let written = index.written.max(ticket);
        let committed = index.committed.filter(|_| index.commit_pending)?;
        let cached = index.tail.get(&committed.index);
        if cached.is_some_and(|cached| cached.ticket > written) {
            return None;
        }
        index.commit_pending = false;
        Some(committed)
    }

    /// Records that all appends up to number `ticket` are durable, and evicts old entries from the
    /// cache.
    pub(super) fn written(&self, ticket: u64) {
        let mut index = self.index();
        index.written = index.written.max(ticket);
        while index.tail_bytes > TAIL_BYTES_MAX || index.tail.len() > TAIL_ENTRIES_MAX {
            let written = index.written;
            let Some(first) = index.tail.first_entry() else {
                break;
            };
            if first.get().ticket > written {
                break;
            }
            let cached = first.remove();
            index.tail_bytes = index.tail_bytes.saturating_sub(cached.bytes);
        }
    }
}

/// Joins the entries from disk and from memory, and checks that none is missing.
fn join_entries(
    cold: Vec<(Entry, usize)>,
    hot: Vec<(Entry, usize)>,
    start: u64,
    end: u64,
    bytes_max: usize,
) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::with_capacity(cold.len() + hot.len());
    let mut bytes = 0;
    for ((entry, size), expected) in cold.into_iter().chain(hot).zip(start..) {
        if entry.log_id.index != expected {
            return Err(hole(expected));
        }
        entries.push(entry);
        bytes += size;
        if bytes >= bytes_max {
            return Ok(entries);
        }
    }
    let read = u64::try_from(entries.len()).unwrap_or(u64::MAX);
    if start.saturating_add(read) == end {
        Ok(entries)
    } else {
        Err(hole(start.saturating_add(read)))
    }
}

pub(super) fn hole(index: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("log entry {index} is missing"),
    )
}

impl Index {
    /// Caches new entries with their sizes. Returns this append's serial number (its ticket).
    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = (Entry, usize)>) -> u64 {
        self.ticket += 1;
        for (entry, bytes) in entries {
            let id = raft::log_id(&entry.log_id);
            if self.last.is_none() {
                self.first = id.index;
            }
            self.last = Some(id);
            self.tail_bytes += bytes;
            let ticket = self.ticket;
            let cached = CachedEntry {
                entry,
                bytes,
                ticket,
            };
            if let Some(former) = self.tail.insert(id.index, cached) {
                self.tail_bytes = self.tail_bytes.saturating_sub(former.bytes);
            }
        }
        self.ticket
    }

    /// Drops the entries after `after`. Returns the first dropped index, if any.
    pub(super) fn truncate(&mut self, after: Option<LogId>) -> Option<u64> {
        let from = after.map_or(0, |id| id.index + 1);
        if self.last.is_none_or(|last| last.index < from) {
            return None;
        }
        self.generation += 1;
        let removed = self.tail.split_off(&from);
        let bytes: usize = removed.values().map(|cached| cached.bytes).sum();
        self.tail_bytes = self.tail_bytes.saturating_sub(bytes);
        self.last = after.max(self.purged);
        Some(from)
    }

    /// Drops the entries up to and including `upto`, and marks them as purged.
    pub(super) fn purge(&mut self, upto: LogId) {
        self.generation += 1;
        self.purged = self.purged.max(Some(upto));
        if self.last.is_none_or(|last| last.index <= upto.index) {
            self.last = Some(upto);
        }
        let rest = self.tail.split_off(&upto.index.saturating_add(1));
        let removed = std::mem::replace(&mut self.tail, rest);
        let bytes: usize = removed.values().map(|cached| cached.bytes).sum();
        self.tail_bytes = self.tail_bytes.saturating_sub(bytes);
    }

    /// Sets the last committed log id, which the next batch writes to disk. Returns true if the
    /// caller must schedule that write, because none is pending yet.
    pub(super) fn commit(&mut self, committed: Option<LogId>) -> bool {
        if self.committed == committed {
            return false;
        }
        self.committed = committed;
        let was_pending = std::mem::replace(&mut self.commit_pending, committed.is_some());
        self.commit_pending && !was_pending
    }

    /// The index ranges that must not be purged, because a genesis may have to be rebuilt from
    /// them.
    pub(super) fn pinned_ranges(&self) -> PinnedRanges {
        PinnedRanges::from_pins(self.pins.values())
    }
}
