//! The audit trail of a line: append-only files of framed rows, a hash chain. Never wiped.
//!
//! Rows come from `apply`, again at each replay: what is there already is not written twice. What
//! the trail misses (a snapshot was installed past it) is known by the state's head, and is filled
//! from peers, checked against that head. The same files hold another line's rows, copied.
//!
//! A node opens a trail from the summaries of its closed segments (`summary`). A background task
//! (`upkeep`) then verifies those segments, and keeps the index that searches use (`index`).

mod backlog;
pub(crate) mod history;
mod import;
mod index;
mod registry;
mod search;
mod segment;
mod summary;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod upkeep;
#[cfg(test)]
mod upkeep_tests;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use domain::audit::{Head, Row};
use domain::{LineRef, UnixMs};
use tokio::sync::Notify;

pub use self::history::{EpochSpan, MainHistory};
pub use self::registry::Trails;
pub use self::search::{Candidates, Selector};

use self::backlog::Backlog;
use self::index::Index;
use self::segment::Segment;
use self::summary::{Inventory, Summaries, Verification};
use crate::storage::files::File;
use crate::storage::frame::Later;
use crate::storage::layout;

/// A segment of this size is closed.
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
const EXTENSION: &str = "audit";

/// What is wrong with a trail, or with rows for it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A row on the disk is not what was written.
    #[error(
        "audit row {sequence} in {file} is damaged: {why}; to copy the trail from another node, \
         stop this node, move the trail's folder out of data/audit, and start it"
    )]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The row.
        sequence: u64,
        /// What is wrong.
        why: String,
    },
    /// A later program ran here.
    #[error("audit row {sequence} in {file}: {source}")]
    Later {
        /// The file.
        file: PathBuf,
        /// The row.
        sequence: u64,
        /// What this one does not know.
        source: Later,
    },
    /// Rows do not belong where they were to go: another history, or a gap.
    #[error("audit row {sequence} does not belong to this trail: {why}")]
    Foreign {
        /// The row.
        sequence: u64,
        /// What is wrong.
        why: &'static str,
    },
    /// The file system.
    #[error("{file}: {source}")]
    File {
        /// The file.
        file: PathBuf,
        /// What went wrong.
        source: Arc<io::Error>,
    },
}

impl Error {
    fn file(file: &Path, source: io::Error) -> Self {
        Self::File {
            file: file.to_owned(),
            source: Arc::new(source),
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Damaged { .. } | Error::Later { .. } | Error::Foreign { .. } => {
                io::ErrorKind::InvalidData
            }
            Error::File { source, .. } => source.kind(),
        };
        Self::new(kind, error)
    }
}

/// What a trail knows of backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backups {
    /// When its first row was made; none without rows.
    pub began: Option<UnixMs>,
    /// When the last backup was taken, if one was.
    pub last: Option<UnixMs>,
}

/// A line's trail. Clones are the same trail.
#[derive(Debug, Clone)]
pub struct Trail(Arc<Held>);

#[derive(Debug)]
struct Held {
    folder: PathBuf,
    line: String,
    inner: Mutex<Inner>,
    /// None for a trail that is not searched.
    index: Option<Arc<Index>>,
    /// Closed segments that are known only from their summaries.
    unverified: Backlog,
    /// Closed segments that searches must scan, until the upkeep has found or written their entries.
    unindexed: Backlog,
    damage: OnceLock<Error>,
}

#[derive(Debug)]
struct Inner {
    /// By the sequence number of the first row.
    segments: BTreeMap<u64, Segment>,
    /// What the first row follows: the parent's chain, on a branch.
    origin: Head,
    /// The end of the chain as the state has it: what the next row follows.
    next: Head,
    /// The segment that is appended to.
    open: Option<Arc<File>>,
    /// Rows before this one are durable, where there are rows.
    synced: u64,
    /// The size at which the newest segment is closed. Tests lower it.
    full_at: u64,
}

impl Trail {
    /// Opens the trail in a node's data folder, and checks all of it. An unfinished row at its very
    /// end is cut off, so that nobody else may have the trail open: see `Trails`.
    ///
    /// # Errors
    /// `Damaged` or `Later`, naming file and row.
    pub fn open(data: &Path, line: &LineRef) -> Result<Self, Error> {
        Self::open_in(layout::audit(data, line), layout::line_name(line))
    }

    /// As `open`, a trail that is no line's, such as a node's own of what was read there.
    ///
    /// # Errors
    /// As `open`.
    pub fn open_in(folder: PathBuf, name: String) -> Result<Self, Error> {
        Self::open_with(folder, name, Verification::Immediate, None, &Arc::default())
    }

    fn open_with(
        folder: PathBuf,
        name: String,
        verification: Verification,
        index: Option<Arc<Index>>,
        wake: &Arc<Notify>,
    ) -> Result<Self, Error> {
        layout::create_folder(&folder).map_err(|source| Error::file(&folder, source))?;
        let summaries = Summaries {
            folder: &folder,
            line: &name,
        };
        let Inventory {
            segments,
            unverified,
        } = summaries.inventory(verification)?;
        let closed = segments.keys().rev().skip(1).copied().collect();
        let next = segments
            .last_key_value()
            .map_or_else(Head::default, |(_, segment)| segment.head);
        Ok(Self(Arc::new(Held {
            folder,
            line: name,
            index,
            unverified: Backlog::new(unverified, wake),
            unindexed: Backlog::new(closed, wake),
            damage: OnceLock::new(),
            inner: Mutex::new(Inner {
                full_at: SEGMENT_BYTES_MAX,
                // Written by an earlier process: perhaps not on the disk yet.
                synced: segments.last_key_value().map_or(0, |(first, _)| *first),
                segments,
                origin: Head::default(),
                next,
                open: None,
            }),
        })))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, first: u64) -> PathBuf {
        self.0.folder.join(format!("{first:020}.{EXTENSION}"))
    }

    fn summaries(&self) -> Summaries<'_> {
        Summaries {
            folder: &self.0.folder,
            line: &self.0.line,
        }
    }

    /// Adds a segment. That closes the newest one, or the added one if it fills a gap. The segment
    /// that is closed must be durable.
    fn add_segment(&self, inner: &mut Inner, segment: Segment) {
        if let Some((_, newest)) = inner.segments.last_key_value() {
            let closed = std::cmp::min_by_key(newest, &segment, |segment| segment.first);
            if closed.has_rows() {
                self.summaries().append(closed);
                self.0.unindexed.add(closed.first);
            }
        }
        inner.segments.insert(segment.first, segment);
    }

    /// Queues all closed segments, because the index was lost.
    fn queue_for_indexing(&self) {
        let closed: Vec<u64> = self.inner().segments.keys().copied().collect();
        for first in closed.into_iter().rev().skip(1) {
            self.0.unindexed.add(first);
        }
    }

    /// The damage that the background verification found in a closed segment, if any.
    #[must_use]
    pub fn damage(&self) -> Option<Error> {
        self.0.damage.get().cloned()
    }

    /// Records damage. Without the summaries, the next start finds it before the node serves.
    fn mark_damaged(&self, error: Error) {
        self.summaries().discard();
        self.0.damage.get_or_init(|| error);
    }

    /// The end of the chain: of the rows here, or of the state if that is further.
    #[must_use]
    pub fn head(&self) -> Head {
        self.inner().next
    }

    /// What is known here of backups.
    #[must_use]
    pub fn backups(&self) -> Backups {
        let inner = self.inner();
        let first = inner.segments.values().next();
        let began = first.map(|segment| segment.began);
        let mut latest_first = inner.segments.values().rev();
        let last = latest_first.find_map(|segment| segment.backup);
        Backups { began, last }
    }

    /// Notes what the first row of this trail follows: on a branch, the chain at its boundary.
    /// Without this, a trail begins with row 0.
    ///
    /// # Errors
    /// `Foreign` when the rows here do not.
    pub fn begin_at(&self, origin: Head) -> Result<(), Error> {
        let mut inner = self.inner();
        if let Some((first, segment)) = inner.segments.first_key_value() {
            let breaks = *first == origin.sequence && segment.previous != origin.hash;
            if *first < origin.sequence || breaks {
                return Err(Error::Foreign {
                    sequence: *first,
                    why: "the trail starts at a different record",
                });
            }
        } else {
            inner.synced = origin.sequence;
        }
        inner.origin = origin;
        if inner.next.sequence < origin.sequence {
            inner.next = origin;
        }
        Ok(())
    }

    /// Notes that the state's chain ends here now: a snapshot was installed.
    pub fn skip_to(&self, head: Head) {
        let mut inner = self.inner();
        if head.sequence > inner.next.sequence {
            inner.next = head;
            inner.open = None;
        }
    }

    /// Appends rows; those that are here already, since a log is replayed, are not written again.
    /// They are durable after the next `sync`.
    ///
    /// # Errors
    /// `Foreign` when they do not follow on the trail; else the file system's.
    pub fn append(&self, rows: &[Row]) -> Result<(), Error> {
        let mut inner = self.inner();
        let new = self.new_rows(&inner, rows)?;
        let (Some(first), Some(last)) = (new.first(), new.last()) else {
            return Ok(());
        };
        let head = chained(new, inner.next)?;
        let file = self.open_segment(&mut inner, first)?;
        let bytes = segment::encode(&self.0.line, new)
            .map_err(|source| Error::file(&self.0.folder, source))?;
        let path = self.path(first.sequence);
        if let Err(source) = (&*file).write_all(&bytes) {
            // Part of a row may be there: it is cut off when the file is opened again.
            inner.open = None;
            return Err(Error::file(&path, source));
        }
        debug_assert_eq!(last.sequence + 1, head.sequence);
        inner.next = head;
        if let Some(mut segment) = inner.segments.last_entry() {
            let segment = segment.get_mut();
            segment.head = head;
            segment.bytes += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            segment.backup = segment::backed_up(new).or(segment.backup);
        }
        Ok(())
    }

    /// The rows of these that are not here yet; the last of the others must be the one here.
    fn new_rows<'a>(&self, inner: &Inner, rows: &'a [Row]) -> Result<&'a [Row], Error> {
        let known = rows.partition_point(|row| row.sequence < inner.next.sequence);
        let (old, new) = rows.split_at(known);
        if let Some(row) = old.last()
            && row.sequence + 1 == inner.next.sequence
            && row.hash() != inner.next.hash
        {
            return Err(Error::Foreign {
                sequence: row.sequence,
                why: "a different record has the same sequence number",
            });
        }
        Ok(new)
    }

    /// Lets the next row begin a new segment, as if this one were full.
    #[cfg(test)]
    fn close_segment(&self) {
        self.inner().full_at = 0;
    }

    /// The file that takes the row: the newest segment, or a new one.
    fn open_segment(&self, inner: &mut Inner, row: &Row) -> Result<Arc<File>, Error> {
        let last = inner.segments.last_key_value().map(|(_, last)| last);
        let fits =
            last.filter(|last| last.head.sequence == row.sequence && last.bytes < inner.full_at);
        if let Some(segment) = fits {
            if let Some(file) = &inner.open {
                return Ok(Arc::clone(file));
            }
            let path = segment.path.clone();
            let file = resync(&path)
                .and_then(|()| File::options().append(true).open(&path))
                .and_then(|file| file.set_len(segment.bytes).map(|()| file))
                .map_err(|source| Error::file(&path, source))?;
            let file = Arc::new(file);
            inner.open = Some(Arc::clone(&file));
            return Ok(file);
        }
        let path = self.path(row.sequence);
        let created = (|| {
            // A closed segment is durable before another one follows it.
            match (&inner.open, last) {
                (Some(file), _) => file.sync_data()?,
                (None, Some(last)) => resync(&last.path)?,
                (None, None) => {}
            }
            let file = File::options()
                .create(true)
                .append(true)
                .open(&path)
                .and_then(|file| file.set_len(0).map(|()| file))?;
            layout::sync_folder(&self.0.folder)?;
            Ok(Arc::new(file))
        })();
        let file = created.map_err(|source| Error::file(&path, source))?;
        inner.synced = row.sequence;
        inner.full_at = SEGMENT_BYTES_MAX;
        inner.open = Some(Arc::clone(&file));
        let head = Head {
            sequence: row.sequence,
            hash: row.previous,
        };
        self.add_segment(
            inner,
            Segment {
                path,
                first: row.sequence,
                previous: row.previous,
                head,
                bytes: 0,
                began: row.at,
                backup: None,
            },
        );
        Ok(file)
    }

    /// Makes all rows appended so far durable. Blocks.
    ///
    /// # Errors
    /// The file system's.
    pub fn sync(&self) -> Result<(), Error> {
        let inner = self.inner();
        let Some((_, last)) = inner.segments.last_key_value() else {
            return Ok(());
        };
        let path = last.path.clone();
        let upto = last.head.sequence;
        if inner.synced >= upto {
            return Ok(());
        }
        let file = inner.open.clone();
        drop(inner);
        // Not under the lock: entries are applied meanwhile.
        let synced = match file {
            Some(file) => file.sync_data(),
            None => resync(&path),
        };
        synced.map_err(|source| Error::file(&path, source))?;
        let mut inner = self.inner();
        inner.synced = inner.synced.max(upto);
        Ok(())
    }

    /// All rows before this one are here and durable: none is missing and none can be lost.
    #[must_use]
    pub fn durable_up_to(&self) -> u64 {
        let inner = self.inner();
        let first_gap = inner.gaps().first().map_or(u64::MAX, |gap| gap.start);
        inner.synced.min(first_gap)
    }

    /// Whether the rows from `from` up to `head` are all here, durably, and lead there.
    #[must_use]
    pub fn holds(&self, from: u64, head: &Head) -> bool {
        let inner = self.inner();
        let whole = inner.gaps().iter().all(|gap| gap.end <= from);
        whole && inner.next == *head && inner.synced >= head.sequence
    }

    /// What is missing, by the state's head: first and one past the last row of each gap.
    #[must_use]
    pub fn missing(&self) -> Vec<Range<u64>> {
        self.inner().gaps()
    }

    /// The unbroken runs of rows that are stored here, in order: the head before each run, and the
    /// head after it.
    #[must_use]
    pub fn runs(&self) -> Vec<(Head, Head)> {
        let mut runs: Vec<(Head, Head)> = Vec::new();
        for segment in self.inner().segments.values() {
            let start = Head {
                sequence: segment.first,
                hash: segment.previous,
            };
            match runs.last_mut() {
                Some((_, end)) if *end == start => *end = segment.head,
                Some(_) | None => runs.push((start, segment.head)),
            }
        }
        runs
    }

    /// The head before the unbroken run of rows that leads to `head`. None if the row that ends in
    /// `head` is not here, or another row has its number. Blocks.
    ///
    /// # Errors
    /// As `rows`.
    pub fn run_leading_to(&self, head: &Head) -> Result<Option<Head>, Error> {
        let mut runs = self.runs().into_iter();
        let run = runs
            .find(|(start, end)| start.sequence < head.sequence && head.sequence <= end.sequence);
        let Some((start, end)) = run else {
            return Ok(None);
        };
        let found = if end.sequence == head.sequence {
            Some(end)
        } else {
            let last = self.rows(head.sequence.saturating_sub(1)..head.sequence, 1)?;
            last.first().map(Row::head)
        };
        Ok((found == Some(*head)).then_some(start))
    }

    /// Releases the file descriptor. The next append opens the file again.
    pub(crate) fn close_file(&self) {
        self.inner().open = None;
    }
}

/// Syncs a segment that this process has not opened for writing.
fn resync(segment: &Path) -> io::Result<()> {
    layout::resync_tail(segment, 2 * SEGMENT_BYTES_MAX)
}

impl Inner {
    fn gaps(&self) -> Vec<Range<u64>> {
        let mut gaps = Vec::new();
        let mut at = self.origin.sequence;
        for segment in self.segments.values() {
            if segment.first > at {
                gaps.push(at..segment.first);
            }
            at = segment.head.sequence;
        }
        if self.next.sequence > at {
            gaps.push(at..self.next.sequence);
        }
        gaps
    }
}

/// The end of the chain after the rows, each of which must follow on the one before.
fn chained(rows: &[Row], mut head: Head) -> Result<Head, Error> {
    for row in rows {
        if !row.follows(&head) {
            return Err(Error::Foreign {
                sequence: row.sequence,
                why: "it does not chain to the previous record",
            });
        }
        head = row.head();
    }
    Ok(head)
}
