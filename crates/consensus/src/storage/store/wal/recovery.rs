//! Reads the log at start-up, and distinguishes a partly written (torn) last record from damage.
//!
//! A record is written only after the one before it was synced, across all lines. So only the very
//! last record can be torn. An unreadable record is therefore damaged if anything shows that it had
//! been synced: a later record in its segment, a later segment, another line, or the `acknowledged`
//! file.
//!
//! Nothing is changed before all checks have passed, so a failed start can be repeated.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use domain::LineRef;

use super::contents::LineWal;
use super::segment::RECORD_HEAD_BYTES;
use super::{LineWriter, Manifest, Wal};
use crate::storage::frame::Unreadable;
use crate::storage::store::error::{Error, at};
use crate::storage::{files, layout};

/// A log that has been read and checked, and is not yet open for writing.
pub(crate) struct RecoveredWal {
    wal: Wal,
    lines: Vec<RecoveredLine>,
}

struct RecoveredLine {
    log: Arc<LineWal>,
    oldest: u64,
    newest: u64,
    /// The valid records of the newest segment.
    records: Vec<u8>,
    /// Why the record after the valid records is unreadable, if part of it is present.
    torn: Option<String>,
    batch: u64,
}

/// For each line, the latest batch that is known to have been synced.
type SyncedBatches = BTreeMap<String, u64>;

impl RecoveredWal {
    /// Reads the log in `folder`, which must hold at least `acknowledged` batches.
    pub(crate) fn read(folder: &Path, acknowledged: u64) -> Result<Self, Error> {
        let manifest = Manifest::read(folder)?;
        let mut synced = SyncedBatches::new();
        let mut lines = Vec::new();
        for (reference, batch) in &manifest.lines {
            note_synced(&mut synced, layout::line_name(reference), *batch);
            lines.push(RecoveredLine::read(folder, reference, &mut synced)?);
        }
        for line in &lines {
            if synced.get(&line.log.name) > Some(&line.batch) {
                return Err(line.damaged_end("later writes show that it had been synced"));
            }
        }
        let batches = lines.iter().map(|line| line.batch);
        let batches = batches.fold(manifest.batches, u64::max);
        if batches < acknowledged {
            return Err(match lines.iter().find(|line| line.torn.is_some()) {
                Some(line) => line.damaged_end("it had been acknowledged"),
                None => Error::Lost {
                    file: folder.to_owned(),
                    acknowledged,
                    there: batches,
                },
            });
        }
        let wal = Wal::new(folder, batches);
        Ok(Self { wal, lines })
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = &Arc<LineWal>> {
        self.lines.iter().map(|line| &line.log)
    }

    /// Makes everything that was read durable, and opens the log for writing.
    ///
    /// After a failed fsync, Linux keeps the pages in its cache and marks them clean. They can be
    /// read, and another fsync succeeds without writing them. So each line's newest segment is
    /// copied to a new file. The copy also omits a partly written record, and fsyncs any record
    /// that a killed process had written but not synced.
    pub(crate) fn resume(self) -> Result<Wal, Error> {
        let Self { mut wal, lines } = self;
        at(&wal.folder, layout::create_folder(&wal.folder))?;
        for line in lines {
            let folder = &line.log.folder;
            let path = folder.file(line.newest);
            if line.torn.is_some() {
                let (file, offset) = (path.display(), line.records.len());
                tracing::warn!(%file, offset, "dropped a partly written log record");
            }
            let writer = LineWriter {
                active: at(&path, folder.create(line.newest, &line.records))?,
                oldest: line.oldest,
                batch: line.batch,
                log: line.log,
            };
            wal.lines.insert(writer.log.name.clone(), writer);
        }
        wal.write_manifest()?;
        // Delete any folder that the manifest does not list: a crash interrupted its creation or
        // removal.
        for entry in at(&wal.folder, files::read_dir(&wal.folder))? {
            let path = at(&wal.folder, entry)?.path();
            let is_listed = wal.lines.values().any(|line| line.log.path() == path);
            if files::is_dir(&path) && !is_listed {
                at(&path, layout::remove_folder(&path))?;
            }
        }
        Ok(wal)
    }
}

fn note_synced(synced: &mut SyncedBatches, line: String, batch: u64) {
    let known = synced.entry(line).or_default();
    *known = batch.max(*known);
}

impl RecoveredLine {
    fn read(wal: &Path, reference: &LineRef, synced: &mut SyncedBatches) -> Result<Self, Error> {
        let log = Arc::new(LineWal::new(wal, reference));
        let missing = |path: &Path| {
            let why = Unreadable::Damaged("it is missing".to_owned());
            Error::unreadable(&log.name, None, path, why)
        };
        let numbers = match files::is_dir(log.folder.path()) {
            true => at(log.folder.path(), log.folder.list())?,
            false => Vec::new(),
        };
        let oldest = *numbers.first().ok_or_else(|| missing(log.folder.path()))?;
        let mut line = Self {
            log: Arc::clone(&log),
            oldest,
            newest: oldest,
            records: Vec::new(),
            torn: None,
            batch: 0,
        };
        for (expected, number) in (oldest..).zip(numbers) {
            if number != expected {
                return Err(missing(&log.folder.file(expected)));
            }
            line.replay_segment(number, synced)?;
        }
        Ok(line)
    }

    fn replay_segment(&mut self, number: u64, synced: &mut SyncedBatches) -> Result<(), Error> {
        let (log, path) = (Arc::clone(&self.log), self.log.folder.file(number));
        let mut bytes = at(&path, log.folder.load(number))?;
        let mut end = 0;
        let why = loop {
            let next_index = log.last_index().map(|last| last.saturating_add(1));
            let unreadable = |why| Error::unreadable(&log.name, next_index, &path, why);
            let payload = match log.folder.record_at(number, &bytes, end) {
                Ok(payload) => payload,
                Err(Unreadable::Damaged(why)) => break why,
                Err(later @ Unreadable::NewerVersion(_)) => return Err(unreadable(later)),
            };
            let links = log.apply(number, end, payload).map_err(unreadable)?;
            let previous_end = links.follows.filter(|_| number > self.oldest);
            if previous_end.is_some_and(|end| end != self.records.len() as u64) {
                return Err(self.damaged_end("the next segment shows that it had been synced"));
            }
            self.batch = links.batch;
            for (line, batch) in links.synced {
                note_synced(synced, line, batch);
            }
            end += RECORD_HEAD_BYTES + payload.len();
        };
        let has_remains = bytes.iter().skip(end).any(|byte| *byte != 0);
        let later = has_remains.then(|| log.folder.record_after(number, &bytes, end));
        bytes.truncate(end);
        (self.newest, self.records, self.torn) = (number, bytes, has_remains.then_some(why));
        match later.flatten() {
            Some(later) => Err(self.damaged_end(&format!(
                "a valid record at byte {later} shows that it had been synced"
            ))),
            None if end == 0 => Err(self.damaged_end("it starts the segment")),
            None => Ok(()),
        }
    }

    /// Reports the record after the last valid one as damaged.
    fn damaged_end(&self, proof: &str) -> Error {
        let state = self.torn.as_deref().unwrap_or("it is missing");
        let offset = self.records.len();
        Error::Damaged {
            line: self.log.name.clone(),
            index: self.log.last_index().map(|last| last.saturating_add(1)),
            file: self.log.folder.file(self.newest),
            why: format!("the record at byte {offset} is unreadable ({state}), and {proof}"),
        }
    }
}
