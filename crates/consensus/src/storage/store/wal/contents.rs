//! The durable contents of one line's log: its vote, commit and purge positions, the ranges that
//! must not be purged (pins), and where each entry is.
//!
//! The writer and recovery apply records with the same code, so a restart rebuilds the same view.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use domain::{LineRef, LogId};

use super::format::{self, Change, ParsedItem};
use super::segment::{RECORD_HEAD_BYTES, SegmentFolder};
use crate::runtime::locks::lock;
use crate::storage::files::{File, FileExt as _};
use crate::storage::frame::Unreadable;
use crate::storage::layout;
use crate::storage::raft::Entry;
use crate::storage::store::error::{Error, at};
use crate::storage::store::pin::{Pin, PinnedRanges};
use crate::storage::store::record::{self, StoredVote};

/// Everything in a line's log but its entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct Metadata {
    pub(crate) vote: Option<StoredVote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) pins: BTreeMap<LogId, Pin>,
}

impl Metadata {
    /// Converts this metadata to a list of changes. Each new segment starts with that list, so that
    /// older segments can be deleted.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change> {
        let pins = self.pins.values().copied().map(Change::Pinned);
        pins.chain(self.vote.map(Change::Vote))
            .chain(self.committed.map(Change::Committed))
            .chain(self.purged.map(Change::Purged))
    }
}

/// The position of an entry on disk. The checksum lets a later read detect damage that occurred
/// after the entry's record was verified.
#[derive(Debug, Clone, Copy)]
struct Location {
    segment: u64,
    offset: usize,
    length: u32,
    checksum: u32,
}

impl Location {
    fn end(&self) -> usize {
        self.offset + self.length as usize
    }
}

#[derive(Debug, Default)]
struct Contents {
    metadata: Metadata,
    entries: BTreeMap<u64, Location>,
}

impl Contents {
    fn drop_purged(&mut self) {
        let Some(purged) = self.metadata.purged else {
            return;
        };
        let kept = PinnedRanges::from_pins(self.metadata.pins.values());
        let live = self.entries.split_off(&purged.index.saturating_add(1));
        let old = std::mem::replace(&mut self.entries, live);
        let pinned = old.into_iter().filter(|(index, _)| kept.contains(*index));
        self.entries.extend(pinned);
    }
}

/// The parts of a record that recovery checks against other records.
#[derive(Debug, Default)]
pub(super) struct RecordLinks {
    pub(super) batch: u64,
    pub(super) follows: Option<u64>,
    pub(super) synced: Vec<(String, u64)>,
}

/// One line's log on disk, shared by the writer and the readers.
#[derive(Debug)]
pub(crate) struct LineWal {
    pub(crate) reference: LineRef,
    pub(crate) name: String,
    pub(super) folder: SegmentFolder,
    contents: Mutex<Contents>,
}

impl LineWal {
    /// Creates an empty log that belongs in the folder `wal`. This does not touch the disk.
    pub(crate) fn new(wal: &Path, reference: &LineRef) -> Self {
        Self {
            reference: reference.clone(),
            name: layout::line_name(reference),
            folder: SegmentFolder::new(wal, reference),
            contents: Mutex::default(),
        }
    }

    pub(crate) fn metadata(&self) -> Metadata {
        lock(&self.contents).metadata.clone()
    }

    pub(super) fn last_index(&self) -> Option<u64> {
        lock(&self.contents).entries.keys().next_back().copied()
    }

    /// The oldest segment that holds a needed entry.
    pub(super) fn oldest_needed(&self) -> Option<u64> {
        Some(lock(&self.contents).entries.values().next()?.segment)
    }

    /// The segment that holds this entry.
    pub(super) fn segment_of(&self, index: u64) -> Option<u64> {
        Some(lock(&self.contents).entries.get(&index)?.segment)
    }

    /// Forgets all entries, before the files are removed.
    pub(super) fn clear(&self) {
        lock(&self.contents).entries.clear();
    }

    /// Applies the record that starts at this position.
    pub(super) fn apply(
        &self,
        segment: u64,
        start: usize,
        payload: &[u8],
    ) -> Result<RecordLinks, Unreadable> {
        let (batch, items) = format::parse(payload)?;
        let mut links = RecordLinks {
            batch,
            ..RecordLinks::default()
        };
        let mut contents = lock(&self.contents);
        for item in items {
            let change = match item {
                ParsedItem::Change(change) => change,
                ParsedItem::Entry {
                    index,
                    offset,
                    bytes,
                } => {
                    let location = Location {
                        segment,
                        offset: start + RECORD_HEAD_BYTES + offset,
                        length: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
                        checksum: crc32c::crc32c(bytes),
                    };
                    contents.entries.insert(index, location);
                    continue;
                }
            };
            let metadata = &mut contents.metadata;
            match change {
                Change::Vote(vote) => metadata.vote = Some(vote),
                Change::Committed(id) => metadata.committed = Some(id),
                Change::Pinned(pin) => drop(metadata.pins.insert(pin.boundary, pin)),
                Change::Unpinned(boundary) => {
                    metadata.pins.remove(&boundary);
                    contents.drop_purged();
                }
                Change::Purged(id) => {
                    metadata.purged = metadata.purged.max(Some(id));
                    contents.drop_purged();
                }
                Change::Truncated { from } => drop(contents.entries.split_off(&from)),
                Change::Follows { end } => links.follows = Some(end),
                Change::Synced { line, batch } => links.synced.push((line, batch)),
            }
        }
        Ok(links)
    }

    /// Reads the stored entries in `from..to`, each with its size, including purged ones that are
    /// kept for a genesis. It stops once their total size reaches `bytes_max`. Blocks.
    pub(crate) fn read(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<(Entry, usize)>, Error> {
        let (mut entries, mut next, mut bytes) = (Vec::new(), from, 0);
        while next < to && bytes < bytes_max {
            let contents = lock(&self.contents);
            let mut run: Vec<(u64, Location)> = Vec::new();
            for (index, location) in contents.entries.range(next..to) {
                let follows = |(_, last): &(u64, Location)| {
                    last.segment == location.segment && last.end() <= location.offset
                };
                if bytes >= bytes_max || !run.last().is_none_or(follows) {
                    break;
                }
                bytes += location.length as usize;
                run.push((*index, *location));
            }
            let (Some((_, first)), Some((last_index, last))) = (run.first(), run.last()) else {
                break;
            };
            // Open the file under the lock. A segment is deleted only after its entries have left
            // `contents`, so the file still exists.
            let path = self.folder.file(first.segment);
            let file = at(&path, File::open(&path))?;
            drop(contents);
            let mut span = vec![0; last.end() - first.offset];
            at(&path, file.read_exact_at(&mut span, first.offset as u64))?;
            for (index, location) in &run {
                let range = location.offset - first.offset..location.end() - first.offset;
                let encoded = span.get(range).unwrap_or_default();
                let entry = decode(*index, location, encoded)
                    .map_err(|why| Error::unreadable(&self.name, Some(*index), &path, why))?;
                entries.push((entry, encoded.len()));
            }
            next = last_index.saturating_add(1);
        }
        Ok(entries)
    }

    /// The folder of the segments, for error messages.
    pub(crate) fn path(&self) -> PathBuf {
        self.folder.path().to_owned()
    }
}

fn decode(index: u64, location: &Location, encoded: &[u8]) -> Result<Entry, Unreadable> {
    if crc32c::crc32c(encoded) != location.checksum {
        let why = format!("the entry at byte {} has changed", location.offset);
        return Err(Unreadable::Damaged(why));
    }
    let entry = record::decode_entry(encoded)?;
    if entry.log_id.index != index {
        let why = format!("the entry has index {}", entry.log_id.index);
        return Err(Unreadable::Damaged(why));
    }
    Ok(entry)
}
