//! The sled database that indexes closed audit segments by account, participant and time.
//!
//! The index is a cache, and a missing key never means that no row matches. Each indexed segment
//! has a fixed set of values, and each value holds a checksum and the hash of the segment's last
//! row. A missing, damaged or stale value is therefore detected, and the caller reads the segment
//! instead.

mod entry;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

pub(super) use self::entry::{Block, Entry};

use self::entry::Slot;
use super::Selector;
use super::segment::Segment;
use crate::runtime::locks::lock;
use crate::storage::{frame, layout};

/// The size of sled's cache. It holds all the values that one search of ten million records reads.
const CACHE_BYTES: u64 = 4 << 20;

/// Why the database cannot be used any more.
#[derive(Debug, thiserror::Error)]
pub(super) enum IndexError {
    #[error("it is not open")]
    Closed,
    #[error(transparent)]
    Sled(#[from] sled::Error),
    #[error("sled panicked")]
    Panicked,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Runs a call into sled, which can panic on damaged files.
fn catch_panic<T>(call: impl FnOnce() -> sled::Result<T>) -> Result<T, IndexError> {
    Ok(catch_unwind(AssertUnwindSafe(call)).map_err(|_| IndexError::Panicked)??)
}

/// An open database. Dropping it catches panics, because sled panics if it cannot fsync while it
/// closes.
struct Database(Option<sled::Db>);

impl Drop for Database {
    fn drop(&mut self) {
        let db = self.0.take();
        let _closed = catch_unwind(AssertUnwindSafe(|| drop(db)));
    }
}

/// The search index of all audit trails of a node. Its database is not opened until some trail has
/// a closed segment.
pub(super) struct Index {
    folder: PathBuf,
    database: Mutex<Option<Arc<Database>>>,
}

impl std::fmt::Debug for Index {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Index({})", self.folder.display())
    }
}

impl Index {
    pub(super) fn new(data: &Path) -> Self {
        Self {
            folder: layout::audit_index(data),
            database: Mutex::default(),
        }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    fn call<T>(&self, call: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, IndexError> {
        let database = lock(&self.database).clone();
        let db = database.as_ref().and_then(|database| database.0.as_ref());
        let db = db.ok_or(IndexError::Closed)?;
        catch_panic(|| call(db))
    }

    /// Opens or creates the database, unless it is open. Blocks.
    pub(super) fn open(&self) -> Result<(), IndexError> {
        if lock(&self.database).is_none() {
            let config = sled::Config::new()
                .path(&self.folder)
                .flush_every_ms(None)
                .cache_capacity(CACHE_BYTES);
            let database = Arc::new(Database(Some(catch_panic(|| config.open())?)));
            lock(&self.database).get_or_insert(database);
        }
        Ok(())
    }

    /// Closes the database and deletes its folder. Blocks.
    pub(super) fn discard(&self) -> Result<(), IndexError> {
        // Delete the folder before this handle is dropped, because closing a damaged database may
        // hang.
        let _database = lock(&self.database).take();
        layout::remove_folder(&self.folder).or_else(|_| layout::remove_file(&self.folder))?;
        Ok(())
    }

    /// Hands buffered writes to the operating system, so that they survive the process. Blocks.
    pub(super) fn flush(&self) -> Result<(), IndexError> {
        self.call(|db| db.flush().map(drop))
    }

    /// Stores a segment's index entry. Blocks the thread.
    pub(super) fn insert(
        &self,
        line: &str,
        segment: &Segment,
        entry: Entry,
    ) -> Result<(), IndexError> {
        self.call(|db| {
            for (slot, value) in entry.into_values() {
                let key = key(line, segment.first, slot);
                let value = frame::wrap(&key, &[stamp(segment), value.as_slice()].concat());
                db.insert(key, value)?;
            }
            Ok(())
        })
    }

    /// Removes the entries of the segments that start before `first`. Blocks the thread.
    pub(super) fn remove_before(&self, line: &str, first: u64) -> Result<(), IndexError> {
        self.open()?;
        self.call(|db| {
            for slot in Slot::all() {
                for found in db.range(key(line, 0, slot)..key(line, first, slot)).keys() {
                    db.remove(found?)?;
                }
            }
            Ok(())
        })
    }

    /// Whether every value of the segment's index entry is stored and valid. Blocks the thread.
    pub(super) fn covers(&self, line: &str, segment: &Segment) -> Result<bool, IndexError> {
        for slot in Slot::all() {
            if self.get(line, segment, slot)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the row ranges of the segment that may match `selector`, or `None` if the segment is
    /// not indexed. Blocks the thread.
    pub(super) fn blocks(
        &self,
        line: &str,
        segment: &Segment,
        selector: &Selector,
    ) -> Option<Vec<Block>> {
        entry::select(segment, selector, |slot| {
            self.get(line, segment, slot).ok().flatten()
        })
    }

    fn get(
        &self,
        line: &str,
        segment: &Segment,
        slot: Slot,
    ) -> Result<Option<Vec<u8>>, IndexError> {
        let key = key(line, segment.first, slot);
        let stored = self.call(|db| db.get(&key))?;
        Ok(stored.and_then(|stored| {
            let payload = frame::open(&key, &stored).ok()?;
            payload.strip_prefix(stamp(segment)).map(<[u8]>::to_vec)
        }))
    }
}

/// Builds a value's key. Keys sort by `Slot` before segment, because one search reads the same
/// `Slot` of many segments.
fn key(line: &str, first: u64, slot: Slot) -> Vec<u8> {
    let first = first.to_be_bytes();
    [line.as_bytes(), &[0, entry::FORMAT, slot.0], &first].concat()
}

/// The hash that is stored with each value, to tie it to the segment's content. It is the last
/// row's hash, which covers all earlier rows.
fn stamp(segment: &Segment) -> &[u8] {
    &segment.head.hash.0
}
