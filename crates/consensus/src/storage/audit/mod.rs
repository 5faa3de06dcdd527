//! A line's audit trail: a hash chain of rows in append-only segment files.
//!
//! `apply` produces the rows, also during a log replay; stored rows are not written twice. The
//! line's state records the end of the chain, called its head. Installing a snapshot can leave a
//! gap before that head. The gap is filled from peers and verified against the head. Copies of
//! another line's trail use the same file format.
//!
//! A node opens a trail from the summaries of its closed segments (`summary`). A background task
//! (`upkeep`) then verifies those segments, and maintains the search index (`index`).

mod backlog;
pub(crate) mod history;
mod import;
mod index;
pub(crate) mod prune;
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
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use domain::audit::{EncodedRow, Head, Row};
use domain::{LineRef, UnixMs};
use tokio::sync::Notify;

pub use self::history::{EpochSpan, MainHistory};
pub use self::registry::Trails;
pub use self::search::{Candidates, Selector, is_cluster_event};

use self::backlog::Backlog;
use self::index::Index;
use self::segment::Segment;
use self::summary::{Inventory, Summaries, Verification};
use crate::runtime::locks::lock;
use crate::storage::files::File;
use crate::storage::frame::NewerVersion;
use crate::storage::layout;

/// A segment is closed when it reaches this size.
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
/// It is also closed at this age, because retention deletes only whole segments.
const SEGMENT_AGE_MS_MAX: u64 = 7 * 86_400_000;
const EXTENSION: &str = "audit";

/// An error from reading or writing an audit trail.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A stored row is corrupt.
    #[error(
        "audit row {sequence} in {file} is damaged: {why}; to copy the trail from another node, \
         stop this node, move the trail's folder out of data/audit, and start it"
    )]
    Damaged {
        /// The segment file.
        file: PathBuf,
        /// The row's sequence number.
        sequence: u64,
        /// A description of the damage.
        why: String,
    },
    /// A newer tidemark version wrote the row.
    #[error("audit row {sequence} in {file}: {source}")]
    NewerVersion {
        /// The segment file.
        file: PathBuf,
        /// The row's sequence number.
        sequence: u64,
        /// The part that this version cannot read.
        source: NewerVersion,
    },
    /// The rows do not fit the trail's hash chain: they diverge from it, or leave a gap.
    #[error("audit row {sequence} does not belong to this trail: {why}")]
    ChainMismatch {
        /// The row's sequence number.
        sequence: u64,
        /// A description of the mismatch.
        why: &'static str,
    },
    /// A file system operation failed.
    #[error("{file}: {source}")]
    File {
        /// The file or folder.
        file: PathBuf,
        /// The cause.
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
            Error::Damaged { .. } | Error::NewerVersion { .. } | Error::ChainMismatch { .. } => {
                io::ErrorKind::InvalidData
            }
            Error::File { source, .. } => source.kind(),
        };
        Self::new(kind, error)
    }
}

/// The times in a trail that show how old the last backup is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupTimes {
    /// The time of the trail's first row. `None` if the trail is empty.
    pub began: Option<UnixMs>,
    /// The time of the last backup, if any.
    pub last: Option<UnixMs>,
}

/// A line's audit trail. Clones share the same trail.
#[derive(Debug, Clone)]
pub struct Trail(Arc<TrailShared>);

#[derive(Debug)]
struct TrailShared {
    folder: PathBuf,
    line: String,
    inner: Mutex<TrailState>,
    /// The search index. `None` for a trail that is never searched.
    index: Option<Arc<Index>>,
    /// Closed segments that have not been read and verified yet. Only their stored summaries were
    /// loaded.
    unverified: Backlog,
    /// Closed segments that the background task has not indexed yet. Searches must read them in
    /// full.
    unindexed: Backlog,
    damage: OnceLock<Error>,
    bookmarks: search::Bookmarks,
}

#[derive(Debug)]
struct TrailState {
    /// The segments, keyed by their first sequence number.
    segments: BTreeMap<u64, Segment>,
    /// The position in the hash chain just before the first row. For a branch, that is its
    /// boundary.
    origin: Head,
    /// The end of the archived rows. Earlier rows need not be stored.
    floor: Head,
    /// The end of the hash chain, as recorded in the line's state. The next row must continue from
    /// it.
    next: Head,
    /// The file of the segment that receives appends.
    open: Option<Arc<File>>,
    /// All stored rows before this sequence number are durable.
    synced: u64,
    /// The size at which the newest segment is closed. Tests lower it.
    full_at: u64,
}

impl Trail {
    /// Opens and fully verifies a line's trail in a data folder. It truncates a partly written last
    /// row, so the trail must not be open elsewhere: see `Trails`.
    ///
    /// # Errors
    /// `Damaged` or `NewerVersion`, naming the file and row.
    pub fn open(data: &Path, line: &LineRef) -> Result<Self, Error> {
        Self::open_in(layout::audit(data, line), layout::line_name(line))
    }

    /// Like `open`, for a trail that belongs to no line, such as a node's audit trail of read
    /// requests.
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
        Ok(Self(Arc::new(TrailShared {
            folder,
            line: name,
            index,
            unverified: Backlog::new(unverified, wake),
            unindexed: Backlog::new(closed, wake),
            damage: OnceLock::new(),
            bookmarks: search::Bookmarks::default(),
            inner: Mutex::new(TrailState {
                full_at: SEGMENT_BYTES_MAX,
                // An earlier process wrote the newest segment, and may not have fsynced it.
                synced: segments.last_key_value().map_or(0, |(first, _)| *first),
                segments,
                origin: Head::default(),
                floor: Head::default(),
                next,
                open: None,
            }),
        })))
    }

    fn inner(&self) -> MutexGuard<'_, TrailState> {
        lock(&self.0.inner)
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

    /// Adds a segment. Normally this closes the newest existing segment. A segment that fills a gap
    /// is older than that one, and is itself closed. The segment that is closed must already be
    /// durable.
    fn add_segment(&self, inner: &mut TrailState, segment: Segment) {
        if let Some((_, newest)) = inner.segments.last_key_value() {
            let closed = std::cmp::min_by_key(newest, &segment, |segment| segment.first);
            if closed.has_rows() {
                self.summaries().append(closed);
                self.0.unindexed.add(closed.first);
            }
        }
        inner.segments.insert(segment.first, segment);
    }

    /// Queues all closed segments to be indexed again, after the search index was lost.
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

    /// Records damage, and deletes the segment summaries. The next start then reads every segment,
    /// and finds the damage before it serves requests.
    fn mark_damaged(&self, error: Error) {
        self.summaries().discard();
        self.0.damage.get_or_init(|| error);
    }

    /// The end of the hash chain. That is after the last stored row, unless a snapshot has moved
    /// the line's state further ahead.
    #[must_use]
    pub fn head(&self) -> Head {
        self.inner().next
    }

    /// Returns the times of the first stored row and of the last recorded backup.
    #[must_use]
    pub fn backups(&self) -> BackupTimes {
        let inner = self.inner();
        let first = inner.segments.values().next();
        let began = first.map(|segment| segment.began);
        let mut latest_first = inner.segments.values().rev();
        let last = latest_first.find_map(|segment| segment.backup);
        BackupTimes { began, last }
    }

    /// Sets the position in the hash chain at which this trail starts: for a branch, its boundary.
    /// By default, a trail starts at row 0.
    ///
    /// # Errors
    /// `ChainMismatch` if the stored rows do not continue the hash chain from `origin`.
    pub fn begin_at(&self, origin: Head) -> Result<(), Error> {
        let mut inner = self.inner();
        if let Some((first, segment)) = inner.segments.first_key_value() {
            let breaks = *first == origin.sequence && segment.previous != origin.hash;
            if *first < origin.sequence || breaks {
                return Err(Error::ChainMismatch {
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

    /// Notes that the rows before `floor` are archived, so that their absence is no gap.
    pub(crate) fn set_floor(&self, floor: Head) {
        self.inner().floor = floor;
    }

    /// Moves the end of the hash chain to `head` after a snapshot was installed. The skipped rows
    /// become a gap.
    pub fn skip_to(&self, head: Head) {
        let mut inner = self.inner();
        if head.sequence > inner.next.sequence {
            inner.next = head;
            inner.open = None;
        }
    }

    /// Appends rows, skipping those that a log replay repeats. They are durable after the next
    /// `sync`.
    ///
    /// # Errors
    /// `ChainMismatch` if the rows do not continue the trail; otherwise a file system error.
    pub fn append(&self, rows: &[Row]) -> Result<(), Error> {
        self.append_encoded(rows, &Vec::from_iter(rows.iter().map(Row::encode)))
    }

    /// Like `append`, for rows that `apply` has already encoded.
    pub(crate) fn append_encoded(&self, rows: &[Row], encoded: &[EncodedRow]) -> Result<(), Error> {
        let mut inner = self.inner();
        let new = self.new_rows(&inner, rows)?;
        let (Some(first), Some(last)) = (new.first(), new.last()) else {
            return Ok(());
        };
        let (_, encoded) = encoded.split_at(rows.len() - new.len());
        let head = verify_links(new, encoded.iter().map(|row| row.head), inner.next)?;
        let file = self.open_segment(&mut inner, first)?;
        let bytes = segment::frame_all(&self.0.line, encoded)
            .map_err(|source| Error::file(&self.0.folder, source))?;
        let path = self.path(first.sequence);
        if let Err(source) = (&*file).write_all(&bytes) {
            // The file may now end in a partial row. Close it, so that the next append truncates
            // that row.
            inner.open = None;
            return Err(Error::file(&path, source));
        }
        debug_assert_eq!(last.sequence + 1, head.sequence);
        inner.next = head;
        if let Some(mut segment) = inner.segments.last_entry() {
            let segment = segment.get_mut();
            segment.head = head;
            segment.bytes += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            segment.backup = segment::last_backup_time(new).or(segment.backup);
        }
        Ok(())
    }

    /// Returns the rows that are new to the trail. Fails if `rows` repeats the trail's last row
    /// with a different hash.
    fn new_rows<'a>(&self, inner: &TrailState, rows: &'a [Row]) -> Result<&'a [Row], Error> {
        let known = rows.partition_point(|row| row.sequence < inner.next.sequence);
        let (old, new) = rows.split_at(known);
        if let Some(row) = old.last()
            && row.sequence + 1 == inner.next.sequence
            && row.hash() != inner.next.hash
        {
            return Err(Error::ChainMismatch {
                sequence: row.sequence,
                why: "a different record has the same sequence number",
            });
        }
        Ok(new)
    }

    /// Makes the next row start a new segment, as if the current segment were full.
    #[cfg(test)]
    fn close_segment(&self) {
        self.inner().full_at = 0;
    }

    /// Returns the file to append `row` to: the newest segment, or a new segment.
    fn open_segment(&self, inner: &mut TrailState, row: &Row) -> Result<Arc<File>, Error> {
        let last = inner.segments.last_key_value().map(|(_, last)| last);
        let fits =
            last.filter(|last| last.head.sequence == row.sequence && last.bytes < inner.full_at);
        let fits =
            fits.filter(|last| !last.has_rows() || row.at.since(last.began) < SEGMENT_AGE_MS_MAX);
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
            // Fsync the closed segment before creating the next segment.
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

    /// Fsyncs all rows appended so far. Blocks.
    ///
    /// # Errors
    /// If the fsync fails.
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
        // Fsync without the lock, so that applying entries can continue.
        let synced = match file {
            Some(file) => file.sync_data(),
            None => resync(&path),
        };
        synced.map_err(|source| Error::file(&path, source))?;
        let mut inner = self.inner();
        inner.synced = inner.synced.max(upto);
        Ok(())
    }

    /// Returns the sequence number before which every row is stored and durable.
    #[must_use]
    pub fn durable_up_to(&self) -> u64 {
        let inner = self.inner();
        let first_gap = inner.gaps().first().map_or(u64::MAX, |gap| gap.start);
        inner.synced.min(first_gap)
    }

    /// Whether all rows from `from` are stored and durable, and the trail ends at `head`.
    #[must_use]
    pub fn holds(&self, from: u64, head: &Head) -> bool {
        let inner = self.inner();
        let whole = inner.gaps().iter().all(|gap| gap.end <= from);
        whole && inner.next == *head && inner.synced >= head.sequence
    }

    /// Returns the gaps: the sequence numbers that the line has used, but whose rows are not stored
    /// here.
    #[must_use]
    pub fn missing(&self) -> Vec<Range<u64>> {
        self.inner().gaps()
    }

    /// Returns each contiguous run of stored rows, in order, as its start and end in the hash
    /// chain.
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

    /// Finds the contiguous run of stored rows that leads to `head`, and returns where it starts.
    /// `None` if the row just before `head` is missing or has a different hash. Blocks.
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

impl TrailState {
    fn gaps(&self) -> Vec<Range<u64>> {
        let mut gaps = Vec::new();
        let mut at = self.origin.sequence.max(self.floor.sequence);
        for segment in self.segments.values() {
            if segment.first > at {
                gaps.push(at..segment.first);
            }
            at = at.max(segment.head.sequence);
        }
        if self.next.sequence > at {
            gaps.push(at..self.next.sequence);
        }
        gaps
    }
}

/// Verifies that the rows continue the chain from `head`, and returns the new head.
fn verify_chain(rows: &[Row], head: Head) -> Result<Head, Error> {
    verify_links(rows, rows.iter().map(Row::head), head)
}

/// Like `verify_chain`, given the head after each row.
fn verify_links(
    rows: &[Row],
    heads: impl Iterator<Item = Head>,
    mut head: Head,
) -> Result<Head, Error> {
    for (row, after) in rows.iter().zip(heads) {
        if !row.follows(&head) {
            return Err(Error::ChainMismatch {
                sequence: row.sequence,
                why: "it does not chain to the previous record",
            });
        }
        head = after;
    }
    Ok(head)
}
