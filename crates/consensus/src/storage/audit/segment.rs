//! An audit segment: a file of consecutive, checksummed rows. Only a trail's newest segment grows.

use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use domain::audit::{EncodedRow, Head, Kind, Row, Verdict};
use domain::primitives::encoding;
use domain::{Digest, UnixMs};
use serde::{Deserialize, Serialize};

use super::{EXTENSION, Error};
use crate::storage::files::{self, File};
use crate::storage::frame::{self, NewerVersion, Next, Unreadable};

/// The summary of a segment. Its field names are stored on disk, so do not rename them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    #[serde(skip)]
    pub(super) path: PathBuf,
    /// The sequence number of its first row.
    pub(super) first: u64,
    /// The hash of the row just before this segment.
    pub(super) previous: Digest,
    /// The end of its hash chain: the next sequence number and the last row's hash.
    pub(super) head: Head,
    pub(super) bytes: u64,
    /// The time of its first row.
    pub(super) began: UnixMs,
    /// The time of the last backup that it records, if any.
    pub(super) backup: Option<UnixMs>,
}

impl Segment {
    /// Whether the segment has any rows. It has none only if the first write to its file has not
    /// succeeded.
    pub(super) fn has_rows(&self) -> bool {
        self.first < self.head.sequence
    }
}

/// The segment files in a folder with their first sequence numbers, in order.
pub(super) fn list(folder: &Path) -> Result<Vec<(u64, PathBuf)>, Error> {
    let failed = |source| Error::file(folder, source);
    let mut found = Vec::new();
    for entry in files::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let first = path
            .file_stem()
            .filter(|_| path.extension().is_some_and(|found| found == EXTENSION))
            .and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        found.extend(first.map(|first| (first, path)));
    }
    found.sort();
    Ok(found)
}

/// Returns the time of the last successful backup that these rows record.
pub(super) fn last_backup_time(rows: &[Row]) -> Option<UnixMs> {
    let taken = |row: &&Row| row.kind == Kind::BackupTaken && row.verdict == Verdict::Done;
    rows.iter().rfind(taken).map(|row| row.at)
}

/// Whether a segment may end in the middle of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tail {
    /// A power cut may have interrupted the last write. Log replay writes the lost rows again.
    MayBeTorn,
    /// The segment is closed, so a partial row is damage.
    Whole,
}

pub(super) fn context(line: &str, sequence: u64) -> Vec<u8> {
    [
        b"audit\0".as_slice(),
        line.as_bytes(),
        &[0],
        &sequence.to_be_bytes(),
    ]
    .concat()
}

/// Encodes rows for appending, each with its length and checksum.
pub(super) fn encode(line: &str, rows: &[Row]) -> io::Result<Vec<u8>> {
    frame_all(line, &Vec::from_iter(rows.iter().map(Row::encode)))
}

/// Adds each encoded row's length and checksum.
pub(super) fn frame_all(line: &str, rows: &[EncodedRow]) -> io::Result<Vec<u8>> {
    let sizes = rows
        .iter()
        .map(|row| row.bytes.len() + frame::HEAD_BYTES + 4);
    let mut bytes = Vec::with_capacity(sizes.sum());
    for row in rows {
        frame::write(
            &mut bytes,
            &context(line, row.head.sequence - 1),
            &row.bytes,
        )?;
    }
    Ok(bytes)
}

/// The unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;

/// Reads the rows of a file one by one.
pub(super) struct RowReader<'a> {
    line: &'a str,
    path: &'a Path,
    from: BufReader<File>,
    sequence: u64,
    /// The file offset after the last complete row that was read.
    valid_bytes: u64,
    /// The encoded payload of the last complete row that was read, as stored.
    last_payload: Vec<u8>,
}

pub(super) enum NextRow {
    Row(Box<Row>),
    End,
    /// The file ends within a row.
    Torn,
}

impl<'a> RowReader<'a> {
    pub(super) fn open(line: &'a str, path: &'a Path, first: u64) -> Result<Self, Error> {
        let file = File::open(path).map_err(|source| Error::file(path, source))?;
        Ok(Self {
            line,
            path,
            from: BufReader::new(file),
            sequence: first,
            valid_bytes: 0,
            last_payload: Vec::new(),
        })
    }

    fn unreadable(&self, why: Unreadable) -> Error {
        let (file, sequence) = (self.path.to_owned(), self.sequence);
        match why {
            Unreadable::Damaged(why) => Error::Damaged {
                file,
                sequence,
                why,
            },
            Unreadable::NewerVersion(source) => Error::NewerVersion {
                file,
                sequence,
                source,
            },
        }
    }

    fn damaged(&self, why: String) -> Error {
        self.unreadable(Unreadable::Damaged(why))
    }

    pub(super) fn next(&mut self) -> Result<NextRow, Error> {
        let context = context(self.line, self.sequence);
        let next = frame::read(&mut self.from, &context)
            .map_err(|source| Error::file(self.path, source))?;
        match next {
            Next::Payload(payload) => {
                let row: Row = frame::decode(&payload).map_err(|why| self.unreadable(why))?;
                if row.sequence != self.sequence {
                    return Err(
                        self.damaged(format!("the record has sequence number {}", row.sequence))
                    );
                }
                self.sequence += 1;
                let length = payload.len() + frame::HEAD_BYTES + 4;
                self.valid_bytes += u64::try_from(length).unwrap_or(u64::MAX);
                self.last_payload = payload;
                Ok(NextRow::Row(Box::new(row)))
            }
            Next::End => Ok(NextRow::End),
            Next::Torn => Ok(NextRow::Torn),
            Next::Unreadable(Unreadable::Damaged(why)) => match self.has_zeroed_tail() {
                Ok(true) => Ok(NextRow::Torn),
                Ok(false) => Err(self.damaged(why)),
                Err(source) => Err(Error::file(self.path, source)),
            },
            Next::Unreadable(later @ Unreadable::NewerVersion(_)) => Err(self.unreadable(later)),
        }
    }

    /// Moves the reader to row `sequence`, which starts at `offset` in the file.
    pub(super) fn seek(&mut self, sequence: u64, offset: u64) -> Result<(), Error> {
        let sought = self.from.seek(SeekFrom::Start(offset));
        self.valid_bytes = sought.map_err(|source| Error::file(self.path, source))?;
        self.sequence = sequence;
        Ok(())
    }

    /// The file offset of the next row.
    pub(super) fn offset(&self) -> u64 {
        self.valid_bytes
    }

    /// Skips to the row with this sequence number, without decoding the rows before it.
    pub(super) fn skip_to(&mut self, sequence: u64) -> Result<(), Error> {
        while self.sequence < sequence {
            let passed = frame::skip(&mut self.from);
            self.valid_bytes += passed.map_err(|source| {
                if source.kind() == io::ErrorKind::UnexpectedEof {
                    self.cut_short()
                } else {
                    Error::file(self.path, source)
                }
            })?;
            self.sequence += 1;
        }
        Ok(())
    }

    /// The error for a file that ends before the next expected row.
    pub(super) fn cut_short(&self) -> Error {
        self.damaged("the file is cut short".to_owned())
    }

    /// Whether the rest of the file is all zeros, starting at the unreadable row or at a disk
    /// sector inside it. A file can grow before its data is written, so a power cut or a full disk
    /// can leave such zeros.
    fn has_zeroed_tail(&mut self) -> io::Result<bool> {
        let row_end = self.from.stream_position()?;
        let mut at = self.from.seek(SeekFrom::Start(self.valid_bytes))?;
        let mut last_non_zero = None;
        let mut buffer = [0_u8; 4096];
        loop {
            let count = self.from.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            let read = buffer.iter().take(count);
            for (byte, at) in read.zip(at..) {
                if *byte != 0 {
                    last_non_zero = Some(at);
                }
            }
            at += u64::try_from(count).unwrap_or(u64::MAX);
        }
        Ok(last_non_zero.is_none_or(|last| (last + 1).next_multiple_of(SECTOR_BYTES) < row_end))
    }
}

fn unchained(path: &Path, row: &Row) -> Error {
    Error::Damaged {
        file: path.to_owned(),
        sequence: row.sequence,
        why: "the record does not chain to the previous one".to_owned(),
    }
}

fn replaced(segment: &Segment) -> Error {
    Error::Damaged {
        file: segment.path.clone(),
        sequence: segment.head.sequence.saturating_sub(1),
        why: "the file has changed since it was closed".to_owned(),
    }
}

/// Checks a closed segment in full, and compares it with its summary.
pub(super) fn verify(line: &str, summary: &Segment) -> Result<(), Error> {
    let found = check(line, &summary.path, summary.first, Tail::Whole)?;
    match found.as_ref() == Some(summary) {
        true => Ok(()),
        false => Err(replaced(summary)),
    }
}

/// Calls `each` with every row of a closed segment, and the row's offset. Fails unless the rows
/// form a hash chain that ends at `summary.head`.
pub(super) fn visit(
    line: &str,
    summary: &Segment,
    mut each: impl FnMut(&Row, u64),
) -> Result<(), Error> {
    let mut rows = RowReader::open(line, &summary.path, summary.first)?;
    let mut head = Head {
        sequence: summary.first,
        hash: summary.previous,
    };
    while head.sequence < summary.head.sequence {
        let offset = rows.valid_bytes;
        let NextRow::Row(row) = rows.next()? else {
            return Err(rows.cut_short());
        };
        if !row.follows(&head) {
            return Err(unchained(&summary.path, &row));
        }
        head = row.head_from_encoding(&rows.last_payload);
        each(&row, offset);
    }
    match head == summary.head {
        true => Ok(()),
        false => Err(replaced(summary)),
    }
}

/// Verifies a whole segment, and returns its summary; `None` if it has no rows. A partly written
/// last row is truncated if `tail` allows that.
pub(super) fn check(
    line: &str,
    path: &Path,
    first: u64,
    tail: Tail,
) -> Result<Option<Segment>, Error> {
    let mut rows = RowReader::open(line, path, first)?;
    let mut segment: Option<Segment> = None;
    loop {
        match rows.next()? {
            NextRow::Row(row) => {
                if encoding::encode(&row) != rows.last_payload {
                    // The row has fields that this version would drop. They are part of its hash,
                    // so dropping them would break the chain.
                    return Err(Error::NewerVersion {
                        file: path.to_owned(),
                        sequence: row.sequence,
                        source: NewerVersion(
                            "it has fields that this version does not know".to_owned(),
                        ),
                    });
                }
                let known = segment.get_or_insert_with(|| Segment {
                    path: path.to_owned(),
                    first,
                    previous: row.previous,
                    head: Head {
                        sequence: first,
                        hash: row.previous,
                    },
                    bytes: 0,
                    began: row.at,
                    backup: None,
                });
                if !row.follows(&known.head) {
                    return Err(unchained(path, &row));
                }
                known.head = row.head_from_encoding(&rows.last_payload);
                known.bytes = rows.valid_bytes;
                known.backup = last_backup_time(std::slice::from_ref(&*row)).or(known.backup);
            }
            NextRow::End => return Ok(segment),
            NextRow::Torn => match tail {
                Tail::MayBeTorn => {
                    let cut = File::options().write(true).open(path).and_then(|file| {
                        file.set_len(rows.valid_bytes)?;
                        file.sync_all()
                    });
                    cut.map_err(|source| Error::file(path, source))?;
                    tracing::warn!(
                        path = %path.display(),
                        sequence = rows.sequence,
                        "truncated a partly written audit record"
                    );
                    return Ok(segment);
                }
                Tail::Whole => return Err(rows.cut_short()),
            },
        }
    }
}
