//! A write-ahead journal for log appends, in front of sled.
//!
//! Syncing sled wakes its thread pool, waits for the disk twice and grows its file. The journal is
//! one small file that is overwritten in place, so an append costs one write and one `fdatasync`.
//! A checkpoint moves the journal's entries into sled, and the journal then starts over.
//!
//! Each record is one write batch, and its checksum covers the batch's number. Recovery reads on
//! while the numbers continue sled's count, so records of earlier rounds are never replayed.

use std::io::{self, BufReader};
use std::path::Path;

use domain::LogId;
use domain::primitives::encoding;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::line;
use super::record::{self, Encoded};
use super::rows::{Batch, Rows, Tree};
use crate::storage::files::{File, FileExt as _};
use crate::storage::frame::{self, Next, Unreadable};

/// The size from which the next batch causes a checkpoint, and the largest batch that is journaled.
/// A simulation writes little, and must reach it too.
pub(super) const BYTES_MAX: u64 = if cfg!(feature = "simulation") {
    16 << 10
} else {
    1 << 20
};

/// Entries that were appended to one line.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Appends {
    pub(super) line: String,
    pub(super) entries: Vec<(u64, ByteBuf)>,
    pub(super) committed: Option<LogId>,
}

impl Appends {
    /// Adds later appends to the same line.
    pub(super) fn extend(&mut self, later: Self) {
        self.entries.extend(later.entries);
        self.committed = later.committed.or(self.committed);
    }

    /// Writes the entries into the line's trees. Repeating this after a crash writes the same rows.
    pub(super) fn store(self, log: &Tree, meta: &Tree) -> io::Result<()> {
        let entries = self.entries.into_iter();
        let entries: Vec<Encoded> = entries.map(|(at, bytes)| (at, bytes.into_vec())).collect();
        let mut batch = Batch::default();
        for (key, value) in record::rows(&self.line, &entries)? {
            batch.insert(&key, value);
        }
        // Entries first: the commit mark must not survive them.
        log.apply_batch(batch)?;
        if let Some(committed) = self.committed {
            let value = record::seal_fact(&self.line, line::COMMITTED, &committed);
            meta.insert(line::COMMITTED, value)?;
        }
        Ok(())
    }
}

/// The journal's file.
pub(super) struct Journal {
    file: File,
    /// The end of the records since the last checkpoint.
    end: u64,
}

fn context(batch: u64) -> Vec<u8> {
    [b"journal".as_slice(), &batch.to_be_bytes()].concat()
}

impl Journal {
    /// Opens or creates the journal. The caller syncs its folder.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(path)?;
        Ok(Self { file, end: 0 })
    }

    /// Writes the batches after number `stored` into the rows, and returns the last one's number.
    ///
    /// A damaged record ends the replay like a torn one. The witness tells the two apart.
    pub(super) fn replay(&self, rows: &Rows, stored: u64) -> io::Result<u64> {
        let invalid = |why: Unreadable| io::Error::new(io::ErrorKind::InvalidData, why);
        let mut from = BufReader::new(&self.file);
        let mut lines: Vec<Appends> = Vec::new();
        let mut last = stored;
        loop {
            let payload = match frame::read(&mut from, &context(last + 1))? {
                Next::Payload(payload) => payload,
                Next::End | Next::Torn | Next::Unreadable(Unreadable::Damaged(_)) => break,
                Next::Unreadable(later @ Unreadable::Later(_)) => return Err(invalid(later)),
            };
            for appends in frame::decode::<Vec<Appends>>(&payload).map_err(invalid)? {
                match lines.iter_mut().find(|known| known.line == appends.line) {
                    Some(known) => known.extend(appends),
                    None => lines.push(appends),
                }
            }
            last += 1;
        }
        for appends in lines {
            let log = rows.tree(line::log_tree(&appends.line))?;
            let meta = rows.tree(line::meta_tree(&appends.line))?;
            appends.store(&log, &meta)?;
        }
        Ok(last)
    }

    /// Whether a checkpoint is due.
    pub(super) fn is_full(&self) -> bool {
        self.end >= BYTES_MAX
    }

    /// Writes a batch. It is durable after `sync`.
    pub(super) fn write(&mut self, number: u64, batch: &[Appends]) -> io::Result<()> {
        let mut framed = Vec::new();
        let length = frame::write(&mut framed, &context(number), &encoding::encode(batch))?;
        self.file.write_all_at(&framed, self.end)?;
        self.end += length;
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Starts over. Call it only once sled holds all records durably.
    pub(super) fn rewind(&mut self) {
        self.end = 0;
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use std::fs;

    use openraft::RaftLogReader as _;
    use openraft::storage::RaftLogStorage as _;
    use tempfile::TempDir;

    use super::super::tests::{append, copy_folder, open, rows};
    use super::super::{Disk, Error, Log};
    use super::BYTES_MAX;
    use crate::storage::raft::{Entry, raft_log_id};
    use crate::storage::{layout, sample};

    /// A running store with these entries. All but the first went to the journal, one per record.
    async fn store_with(entries: &[Entry]) -> (TempDir, Log) {
        let folder = tempfile::tempdir().unwrap();
        let mut log = open(folder.path());
        for entry in entries {
            append(&mut log, vec![entry.clone()]).await.unwrap();
        }
        (folder, log)
    }

    /// The files as SIGKILL leaves them.
    fn killed(folder: &TempDir) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_folder(folder.path(), copy.path());
        copy
    }

    async fn recovered(folder: &TempDir) -> Vec<Entry> {
        open(folder.path()).try_get_log_entries(..).await.unwrap()
    }

    fn damage_last_record(folder: &TempDir) {
        let path = layout::journal(folder.path());
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
    }

    #[tokio::test]
    async fn journaled_entries_survive_a_kill_and_move_into_sled() {
        let history = sample::history(10);
        let (folder, _log) = store_with(&history).await;
        let copy = killed(&folder);
        assert_eq!(recovered(&copy).await, history);
        assert_eq!(recovered(&copy).await, history, "replayed twice");
        fs::remove_file(layout::journal(copy.path())).unwrap();
        assert_eq!(recovered(&copy).await, history);
    }

    #[tokio::test]
    async fn missing_or_damaged_journal_stops_the_open() {
        let (folder, _log) = store_with(&sample::history(10)).await;
        let (missing, damaged) = (killed(&folder), killed(&folder));
        fs::remove_file(layout::journal(missing.path())).unwrap();
        damage_last_record(&damaged);
        for copy in [&missing, &damaged, &damaged] {
            let error = Disk::open(copy.path()).unwrap_err();
            assert!(matches!(error, Error::Lost { .. }), "{error}");
        }
    }

    #[tokio::test]
    async fn torn_record_that_was_not_acknowledged_is_dropped() {
        let history = sample::history(10);
        let (folder, mut log) = store_with(&history[..9]).await;
        let witness = fs::read(layout::witness(folder.path())).unwrap();
        append(&mut log, history[9..].to_vec()).await.unwrap();
        let copy = killed(&folder);
        fs::write(layout::witness(copy.path()), witness).unwrap();
        damage_last_record(&copy);
        assert_eq!(recovered(&copy).await, history[..9]);
    }

    #[tokio::test]
    async fn old_records_are_not_replayed_over_a_truncation() {
        let mut history = sample::history(10);
        let (folder, mut log) = store_with(&history).await;
        let last_kept = Some(raft_log_id(sample::at(4)));
        log.truncate_after(last_kept).await.unwrap();
        log.barrier().await.unwrap();
        history.truncate(5);
        assert_eq!(recovered(&killed(&folder)).await, history);
        history.push(sample::blank(5));
        append(&mut log, history[5..].to_vec()).await.unwrap();
        assert_eq!(recovered(&killed(&folder)).await, history);
    }

    /// Earlier versions report a batch count of another length than 8 as a newer version's.
    #[tokio::test]
    async fn earlier_versions_open_the_store_only_after_a_clean_stop() {
        let count_bytes = |folder: &TempDir| {
            let count = rows(folder.path()).get("batches").unwrap().unwrap();
            count.len() - crate::storage::frame::HEAD_BYTES
        };
        let history = sample::history(10);
        let (folder, log) = store_with(&history).await;
        assert_ne!(count_bytes(&killed(&folder)), 8);
        drop(log);
        assert_eq!(count_bytes(&folder), 8);
        fs::remove_file(layout::journal(folder.path())).unwrap();
        assert_eq!(recovered(&folder).await, history);
    }

    #[tokio::test]
    async fn full_journal_starts_over() {
        let entries: Vec<Entry> = (0..80).map(|index| sample::enter(index, 50_000)).collect();
        let (folder, _log) = store_with(&entries).await;
        let length = fs::metadata(layout::journal(folder.path())).unwrap().len();
        assert!((BYTES_MAX..2 * BYTES_MAX).contains(&length), "{length}");
        assert_eq!(recovered(&killed(&folder)).await, entries);
    }
}
