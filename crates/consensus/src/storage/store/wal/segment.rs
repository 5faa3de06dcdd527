//! The files of one line's log: numbered segments of checksummed records.
//!
//! A record's checksum covers its line, segment and offset, so it is valid in one place only.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use domain::LineRef;
use domain::primitives::encoding;

use crate::storage::files::{self, File, FileExt as _};
use crate::storage::frame::{self, Unreadable};
use crate::storage::layout;

/// Once a segment reaches this size, the next record starts a new one. Simulations use a small
/// size, so that they reach it.
pub(crate) const SEGMENT_BYTES: u64 = if cfg!(feature = "simulation") {
    16 << 10
} else {
    4 << 20
};
/// A segment is extended with zeros in steps of this size, ahead of its records. Overwriting zeros
/// does not change the file's size or extents, which halves the cost of an `fdatasync`.
pub(super) const GROWTH_BYTES: u64 = SEGMENT_BYTES / 16;
/// The most bytes that are read from one file at start-up. No undamaged segment is this large.
const FILE_BYTES_MAX: u64 = 2 * SEGMENT_BYTES + frame::FRAME_BYTES_MAX as u64;
/// The bytes of a record before its payload: its length, format version and checksum.
pub(super) const RECORD_HEAD_BYTES: usize = 4 + frame::HEAD_BYTES;

const EXTENSION: &str = "wal";
const UNFINISHED: &str = "unfinished";

/// The folder of a line's segments.
#[derive(Debug)]
pub(super) struct SegmentFolder {
    path: PathBuf,
    encoded_line: Vec<u8>,
}

/// The segment that a line's records are appended to.
pub(super) struct ActiveSegment {
    file: File,
    pub(super) number: u64,
    /// The end of the records.
    pub(super) end: u64,
    /// The end of the preallocated zeros after the records.
    allocated: u64,
}

impl SegmentFolder {
    pub(super) fn new(wal: &Path, line: &LineRef) -> Self {
        Self {
            path: wal.join(layout::line_name(line)),
            encoded_line: encoding::encode(line),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file(&self, segment: u64) -> PathBuf {
        self.path.join(format!("{segment:012}.{EXTENSION}"))
    }

    /// The numbers of the segments, in order.
    pub(super) fn list(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in files::read_dir(&self.path)? {
            let path = entry?.path();
            let number = path
                .file_stem()
                .and_then(|stem| stem.to_str()?.parse().ok());
            numbers.extend(number.filter(|number| self.file(*number) == path));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(super) fn load(&self, segment: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let file = File::open(self.file(segment))?;
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn context(&self, segment: u64, offset: u64) -> Vec<u8> {
        let position = [segment.to_be_bytes(), offset.to_be_bytes()];
        [&self.encoded_line, position.as_flattened()].concat()
    }

    /// Builds a record whose checksum is valid only in this segment and at this offset.
    pub(super) fn frame(&self, segment: u64, offset: u64, payload: &[u8]) -> io::Result<Vec<u8>> {
        let mut record = Vec::with_capacity(RECORD_HEAD_BYTES + payload.len());
        frame::write(&mut record, &self.context(segment, offset), payload)?;
        Ok(record)
    }

    /// Returns the payload of the record at `offset` in a loaded segment.
    pub(super) fn record_at<'a>(
        &self,
        segment: u64,
        bytes: &'a [u8],
        offset: usize,
    ) -> Result<&'a [u8], Unreadable> {
        let framed = frame::at(bytes, offset)
            .ok_or_else(|| Unreadable::Damaged("it is missing or cut short".to_owned()))?;
        frame::open(&self.context(segment, offset as u64), framed)
    }

    /// Searches for a valid record after `offset`. It tries every byte, because the damaged
    /// record's length cannot be trusted.
    pub(super) fn record_after(&self, segment: u64, bytes: &[u8], offset: usize) -> Option<usize> {
        (offset + 1..bytes.len()).find(|start| {
            bytes.get(start + 4) == Some(&frame::VERSION)
                && self.record_at(segment, bytes, *start).is_ok()
        })
    }

    /// Durably creates or replaces a segment with these records. It appears whole or not at all.
    pub(super) fn create(&self, number: u64, records: &[u8]) -> io::Result<ActiveSegment> {
        let unfinished = self.path.join(UNFINISHED);
        let mut segment = ActiveSegment {
            file: File::create(&unfinished)?,
            number,
            end: 0,
            allocated: 0,
        };
        segment.append(records)?;
        segment.file.sync_all()?;
        layout::rename(&unfinished, &self.file(number))?;
        Ok(segment)
    }

    /// Removes the oldest segment and fsyncs the folder. Otherwise a power cut could undo only some
    /// removals, and leave a gap in the segment numbers.
    pub(super) fn remove(&self, segment: u64) -> io::Result<()> {
        layout::remove_file(&self.file(segment))?;
        layout::sync_folder(&self.path)
    }
}

impl ActiveSegment {
    /// Writes records. They are durable after `sync`.
    pub(super) fn append(&mut self, records: &[u8]) -> io::Result<()> {
        self.file.write_all_at(records, self.end)?;
        self.end += records.len() as u64;
        if self.end > self.allocated {
            self.allocated = self.end.next_multiple_of(GROWTH_BYTES);
            let zeros = usize::try_from(self.allocated - self.end).map_err(io::Error::other)?;
            self.file.write_all_at(&vec![0; zeros], self.end)?;
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
