//! The write-ahead log: the only durable copy of Raft's entries and votes, and of the ranges that
//! must not be purged (pins).
//!
//! Each line has a folder of append-only segments, and a manifest lists the lines. A purge deletes
//! a line's oldest segments, and discarding a branch deletes its folder. No record is ever moved or
//! overwritten, so neither deletion can harm a record that is still needed (docs/decisions/003).

mod contents;
mod format;
mod recovery;
mod segment;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use domain::LineRef;
use domain::apply::planted::{self, Fault};
use serde::{Deserialize, Serialize};

pub(super) use self::contents::LineWal;
#[cfg(not(feature = "simulation"))]
pub(super) use self::contents::Metadata;
pub(super) use self::format::{Change, Item};
pub(super) use self::recovery::RecoveredWal;

use self::segment::{ActiveSegment, GROWTH_BYTES, SEGMENT_BYTES};
use super::error::{Error, at};
use crate::storage::{files, identity, layout};

/// Once a record reaches this size, no more entries are added. Even if its last entry has the
/// largest allowed size, the record stays within `frame::FRAME_BYTES_MAX`.
pub(super) const RECORD_BYTES: usize = 4 << 20;

const MANIFEST: &str = "manifest";

/// The `manifest` file: the lines that have a log, each with its last fsynced batch at the time of
/// writing.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Manifest {
    /// The number of the latest batch of any line. It is stored so that the store's batch count
    /// does not fall when that line is removed.
    batches: u64,
    lines: Vec<(LineRef, u64)>,
}

impl Manifest {
    fn read(folder: &Path) -> Result<Self, Error> {
        let file = folder.join(MANIFEST);
        if let Some(manifest) = identity::read_record(&file, MANIFEST.as_bytes())? {
            return Ok(manifest);
        }
        // The manifest is written before any line's folder. So if a folder exists, the manifest was
        // lost.
        let mut entries = files::read_dir(folder).into_iter().flatten().flatten();
        if entries.any(|entry| files::is_dir(&entry.path())) {
            let why = "it is missing".to_owned();
            return Err(identity::Error::Damaged { file, why }.into());
        }
        Ok(Self::default())
    }
}

/// The writing end of the log. After any error, it must not be used again.
pub(super) struct Wal {
    folder: PathBuf,
    /// The number of the latest synced batch.
    batches: u64,
    lines: BTreeMap<String, LineWriter>,
}

struct LineWriter {
    log: Arc<LineWal>,
    active: ActiveSegment,
    oldest: u64,
    /// The batch number of the line's last record.
    batch: u64,
}

/// A record that has been written and must be passed to `Wal::sync` before the next one.
#[must_use]
pub(super) struct UnsyncedRecord {
    line: String,
    start: u64,
    payload: Vec<u8>,
}

impl Wal {
    fn new(folder: &Path, batches: u64) -> Self {
        Self {
            folder: folder.to_owned(),
            batches,
            lines: BTreeMap::new(),
        }
    }

    /// Creates an empty log that continues an earlier store's batch count.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn create(folder: &Path, batches: u64) -> Result<Self, Error> {
        let wal = Self::new(folder, batches);
        wal.write_manifest()?;
        Ok(wal)
    }

    pub(super) fn batches(&self) -> u64 {
        self.batches
    }

    /// Whether the line has been added and not removed.
    pub(super) fn contains(&self, log: &Arc<LineWal>) -> bool {
        let line = self.lines.get(&log.name);
        line.is_some_and(|line| Arc::ptr_eq(&line.log, log))
    }

    fn write_manifest(&self) -> Result<(), Error> {
        let lines = self.lines.values();
        let lines = lines.map(|line| (line.log.reference.clone(), line.batch));
        let manifest = Manifest {
            batches: self.batches,
            lines: lines.collect(),
        };
        let file = self.folder.join(MANIFEST);
        Ok(identity::write_record(
            &file,
            MANIFEST.as_bytes(),
            &manifest,
        )?)
    }

    /// Durably adds an empty line.
    pub(super) fn add_line(&mut self, log: Arc<LineWal>) -> Result<(), Error> {
        at(log.folder.path(), layout::create_folder(log.folder.path()))?;
        let line = LineWriter {
            active: self.start_segment(&log, 1, 0)?,
            oldest: 1,
            batch: self.batches,
            log,
        };
        self.lines.insert(line.log.name.clone(), line);
        self.write_manifest()
    }

    /// Durably removes a line and its files, if it exists.
    pub(super) fn remove_line(&mut self, name: &str) -> Result<(), Error> {
        let Some(line) = self.lines.remove(name) else {
            return Ok(());
        };
        self.write_manifest()?;
        line.log.clear();
        let folder = line.log.folder.path();
        at(folder, layout::remove_folder(folder))?;
        at(&self.folder, layout::sync_folder(&self.folder))
    }

    /// Returns a `Synced` change for each other line whose last batch is at least `since`.
    fn synced_by_others(&self, name: &str, since: u64) -> Vec<Item> {
        let others = self.lines.values();
        let others = others.filter(|other| other.log.name != name && other.batch >= since);
        let synced = others.map(|other| Change::Synced {
            line: other.log.name.clone(),
            batch: other.batch,
        });
        synced.map(Item::Change).collect()
    }

    fn start_segment(
        &self,
        log: &LineWal,
        number: u64,
        previous_end: u64,
    ) -> Result<ActiveSegment, Error> {
        let mut items = vec![Item::Change(Change::Follows { end: previous_end })];
        items.extend(log.metadata().changes().map(Item::Change));
        items.extend(self.synced_by_others(&log.name, 0));
        let payload = format::encode(self.batches, &items);
        let record = log.folder.frame(number, 0, &payload);
        let segment = record.and_then(|record| log.folder.create(number, &record));
        at(&log.folder.file(number), segment)
    }

    fn line(&mut self, name: &str) -> Result<&mut LineWriter, Error> {
        self.lines.get_mut(name).ok_or_else(|| Error::File {
            path: self.folder.join(name),
            source: io::ErrorKind::NotFound.into(),
        })
    }

    /// Writes the items as one record of this batch. They take effect together or not at all.
    pub(super) fn write(
        &mut self,
        name: &str,
        batch: u64,
        mut items: Vec<Item>,
    ) -> Result<UnsyncedRecord, Error> {
        let line = self.line(name)?;
        let (log, since) = (Arc::clone(&line.log), line.batch);
        let (number, end) = (line.active.number, line.active.end);
        // A quiet line takes months to fill a segment. Closing it lets the next purge delete it.
        let purges_active = |item: &Item| matches!(item, Item::Change(Change::Purged(id)) if log.segment_of(id.index) == Some(number));
        if end >= SEGMENT_BYTES || (end >= GROWTH_BYTES && items.iter().any(purges_active)) {
            self.line(name)?.active = self.start_segment(&log, number + 1, end)?;
        }
        items.extend(self.synced_by_others(name, since));
        let payload = format::encode(batch, &items);
        let active = &mut self.line(name)?.active;
        let start = active.end;
        let record = log.folder.frame(active.number, start, &payload);
        let written = record.and_then(|record| active.append(&record));
        written.map_err(|source| Error::file(&log.folder.file(active.number), source))?;
        Ok(UnsyncedRecord {
            line: name.to_owned(),
            start,
            payload,
        })
    }

    /// Makes the record durable, and then visible to readers.
    pub(super) fn sync(&mut self, record: UnsyncedRecord) -> Result<(), Error> {
        let line = self.line(&record.line)?;
        let (log, number) = (&line.log, line.active.number);
        if !planted::is(Fault::SkipSync) {
            let synced = line.active.sync();
            synced.map_err(|source| Error::file(&log.folder.file(number), source))?;
        }
        let start = usize::try_from(record.start).unwrap_or(usize::MAX);
        let links = log.apply(number, start, &record.payload);
        let unreadable = |why| Error::unreadable(&log.name, None, &log.folder.file(number), why);
        line.batch = links.map_err(unreadable)?.batch;
        self.batches = line.batch;
        Ok(())
    }

    /// Removes one segment that a purge has emptied, and returns whether it found any. It removes
    /// only one, because writes are held up while it runs.
    pub(super) fn remove_unneeded_segment(&mut self) -> Result<bool, Error> {
        for line in self.lines.values_mut() {
            if line.remove_unneeded_segment()? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl LineWriter {
    /// Removes the oldest segment if it is no longer needed. Segments are removed oldest first,
    /// because a later one may record a truncation. Losing that record would bring the truncated
    /// entries back.
    fn remove_unneeded_segment(&mut self) -> Result<bool, Error> {
        if self.oldest >= self.log.oldest_needed().unwrap_or(self.active.number) {
            return Ok(false);
        }
        let folder = &self.log.folder;
        at(&folder.file(self.oldest), folder.remove(self.oldest))?;
        self.oldest += 1;
        Ok(true)
    }
}
