//! State images: a `State` as a file of framed records (header, rows, footer).
//!
//! Snapshots, genesis files, a restored cluster's initial state and the content of backups all use
//! this format. Reading verifies every frame and the row count, and recomputes the digests.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use domain::primitives::encoding;
use domain::state::{Damaged, Digests, Row, State};
use domain::{LineRef, LogId};
use serde::{Deserialize, Serialize};

use crate::storage::files::{self, File};
use crate::storage::frame::{self, NewerVersion, Next, Unreadable};
use crate::storage::layout;
use crate::storage::raft::Members;

/// The version of the image format.
pub const FORMAT: u32 = 1;
/// The number of rows per batch sent to the thread that builds the state.
const BATCH_ROWS: usize = 256;
/// The maximum number of batches queued for that thread.
const BATCHES: usize = 4;

/// The purpose for which a state was written to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A Raft snapshot, from which a node restarts or a peer catches up.
    Snapshot,
    /// The initial state of a branch.
    Genesis,
    /// The initial state of a restored cluster's main line.
    Base,
    /// The state inside an encrypted backup.
    Backup,
}

impl Kind {
    /// A description of the kind, for error messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Snapshot => "a snapshot",
            Self::Genesis => "a genesis",
            Self::Base => "the beginning of a restored line",
            Self::Backup => "a backup",
        }
    }
}

/// The first record of a state file (an image).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the format.
    pub format: u32,
    /// The image's purpose.
    pub kind: Kind,
    /// The line that the state belongs to.
    pub reference: LineRef,
    /// The last log entry that the state includes.
    pub last: Option<LogId>,
    /// The Raft membership at that entry. Empty in a genesis, because a branch has its own members.
    pub members: Members,
    /// The log entry that set this membership.
    pub members_at: Option<LogId>,
}

impl Header {
    /// Creates a header in the current format, without a Raft membership.
    #[must_use]
    pub fn new(kind: Kind, reference: LineRef, last: Option<LogId>) -> Self {
        Self {
            format: FORMAT,
            kind,
            reference,
            last,
            members: Members::default(),
            members_at: None,
        }
    }
}

/// The last record of a state file (an image).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Footer {
    rows: u64,
    digests: Digests,
}

#[derive(Serialize)]
enum PieceRef<'a> {
    Header(&'a Header),
    Row(&'a Row),
    Footer(Footer),
}

#[derive(Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly all pieces are rows")]
enum Piece {
    Header(Header),
    Row(Row),
    Footer(Footer),
}

/// The contents of a state file that has been read and verified.
#[derive(Debug, Clone)]
pub struct Image {
    /// The image's header.
    pub header: Header,
    /// The decoded state.
    pub state: State,
    /// The state's digests.
    pub digests: Digests,
}

/// Why a state file (an image) cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A record is corrupt.
    #[error("{file} is damaged at record {record}: {why}")]
    Damaged {
        /// The file's path.
        file: PathBuf,
        /// The record's number in the file; the header is 0.
        record: u64,
        /// A description of the damage.
        why: String,
    },
    /// The records are intact, but a newer tidemark version wrote them.
    #[error("{file}: {source}")]
    NewerVersion {
        /// The file's path.
        file: PathBuf,
        /// The part that this version cannot read.
        source: NewerVersion,
    },
    /// The image is intact, but it is not the expected image.
    #[error("{file} is not what was asked for: {why}")]
    Mismatch {
        /// The file's path.
        file: PathBuf,
        /// How the image differs from the expected image.
        why: String,
    },
    /// A file system operation failed.
    #[error("{file}: {source}")]
    File {
        /// The file's path.
        file: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    /// Builds the error for an intact `file` that is not the expected one.
    pub(crate) fn mismatch(file: &Path, why: String) -> Self {
        let file = file.to_owned();
        Self::Mismatch { file, why }
    }

    /// Builds the error for an unreadable record of `file`.
    pub(crate) fn unreadable(file: &Path, record: u64, why: Unreadable) -> Self {
        let file = file.to_owned();
        match why {
            Unreadable::Damaged(why) => Self::Damaged { file, record, why },
            Unreadable::NewerVersion(source) => Self::NewerVersion { file, source },
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Damaged { .. } | Error::NewerVersion { .. } | Error::Mismatch { .. } => {
                io::ErrorKind::InvalidData
            }
            Error::File { source, .. } => source.kind(),
        };
        Self::new(kind, error)
    }
}

pub(crate) fn at<T>(file: &Path, result: io::Result<T>) -> Result<T, Error> {
    result.map_err(|source| Error::File {
        file: file.to_owned(),
        source,
    })
}

/// The extension of a file while it is being written.
pub(crate) const UNFINISHED: &str = "unfinished";

/// Whether a file that begins with these bytes is a state file.
#[must_use]
pub fn is_image(beginning: &[u8]) -> bool {
    frame::begins(beginning, &context(0))
}

fn context(record: u64) -> [u8; 14] {
    let mut context = *b"image\0\0\0\0\0\0\0\0\0";
    if let Some((_, suffix)) = context.split_last_chunk_mut::<8>() {
        suffix.copy_from_slice(&record.to_be_bytes());
    }
    context
}

/// Writes an image to a temporary file, fsyncs it, and renames it to `path`.
///
/// # Errors
/// If a file system operation fails. No partial image is left at `path`.
pub fn write(path: &Path, header: &Header, state: &State) -> Result<Digests, Error> {
    if let Some(folder) = path.parent() {
        at(folder, layout::create_folder(folder))?;
    }
    let unfinished = path.with_extension(UNFINISHED);
    let digests = state.digests();
    let written = File::create(&unfinished).and_then(|file| {
        let mut to = BufWriter::with_capacity(1 << 18, file);
        write_to(&mut to, header, state, digests)?;
        to.into_inner()
            .map_err(io::IntoInnerError::into_error)?
            .sync_all()
    });
    if let Err(source) = written {
        // Remove the partial file: it may be the reason why the disk is full.
        drop(files::remove_file(&unfinished));
        return at(&unfinished, Err(source));
    }
    at(path, layout::rename(&unfinished, path))?;
    Ok(digests)
}

/// Writes an image to any writer, for example to encrypt or send it.
///
/// # Errors
/// If the writer fails.
pub fn write_to(
    to: &mut impl Write,
    header: &Header,
    state: &State,
    digests: Digests,
) -> io::Result<()> {
    let mut record = 0;
    let mut put = |piece: PieceRef<'_>| {
        encoding::with_encoded(&piece, |bytes| frame::write(to, &context(record), bytes))?;
        record += 1;
        io::Result::Ok(())
    };
    put(PieceRef::Header(header))?;
    let mut rows = 0;
    for row in state.rows() {
        put(PieceRef::Row(&row))?;
        rows += 1;
    }
    put(PieceRef::Footer(Footer { rows, digests }))
}

/// Reads and verifies an image file.
///
/// # Errors
/// `Damaged` or `NewerVersion` with details, or a file system error.
pub fn read(path: &Path) -> Result<Image, Error> {
    let file = at(path, File::open(path))?;
    read_from(path, BufReader::with_capacity(1 << 18, file))
}

/// Reads only the header of an image file.
///
/// # Errors
/// `Damaged` or `NewerVersion` if the header is unreadable, or a file system error.
pub fn read_header(path: &Path) -> Result<Header, Error> {
    let file = at(path, File::open(path))?;
    RecordReader::new(path, BufReader::new(file)).header()
}

/// Reads and verifies an image from a reader. `path` is used only in error messages.
///
/// # Errors
/// As `read`.
pub fn read_from(path: &Path, mut from: impl Read) -> Result<Image, Error> {
    read_image(path, &mut from)
}

/// Reads and verifies an image. It is not generic, so that the large state decoder is compiled
/// once.
fn read_image(path: &Path, from: &mut dyn Read) -> Result<Image, Error> {
    let mut pieces = RecordReader::new(path, from);
    let header = pieces.header()?;
    let state = build_state(&mut pieces);
    if let Some(error) = pieces.error.take() {
        return Err(error);
    }
    let state = state.map_err(|why| match why {
        Damaged::NoHeader => pieces.damaged(why.to_string()),
        Damaged::NewerRules { .. } => pieces.newer_version(why.to_string()),
    })?;
    let Some(footer) = pieces.footer else {
        return Err(pieces.damaged("the file has no footer".to_owned()));
    };
    if footer.rows != pieces.rows {
        let why = format!("{} rows, the footer says {}", pieces.rows, footer.rows);
        return Err(pieces.damaged(why));
    }
    match frame::read(&mut pieces.from, &context(pieces.record)) {
        Ok(Next::End) => {}
        Ok(Next::Payload(_) | Next::Torn | Next::Unreadable(_)) => {
            return Err(pieces.damaged("there is data after the footer".to_owned()));
        }
        Err(source) => return at(path, Err(source)),
    }
    let digests = state.digests();
    if digests != footer.digests {
        let why = format!(
            "the state's digest is {}, the footer says {}",
            digests.full, footer.digests.full
        );
        return Err(pieces.damaged(why));
    }
    Ok(Image {
        header,
        state,
        digests,
    })
}

/// Builds the state from `rows` on a second thread, while this thread reads the next rows.
fn build_state(rows: impl Iterator<Item = Row>) -> Result<State, Damaged> {
    let (sender, receiver) = mpsc::sync_channel::<Vec<Row>>(BATCHES);
    thread::scope(|scope| {
        let state = scope.spawn(|| State::from_rows(receiver.into_iter().flatten()));
        let mut rows = rows.fuse();
        loop {
            let batch: Vec<Row> = rows.by_ref().take(BATCH_ROWS).collect();
            if batch.is_empty() || sender.send(batch).is_err() {
                break;
            }
        }
        drop(sender);
        state.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Reads an image's records. As an iterator, it yields rows until the footer or an error.
struct RecordReader<'a, R> {
    path: &'a Path,
    from: R,
    record: u64,
    rows: u64,
    footer: Option<Footer>,
    error: Option<Error>,
}

impl<'a, R: Read> RecordReader<'a, R> {
    fn new(path: &'a Path, from: R) -> Self {
        Self {
            path,
            from,
            record: 0,
            rows: 0,
            footer: None,
            error: None,
        }
    }

    fn unreadable(&self, why: Unreadable) -> Error {
        Error::unreadable(self.path, self.record, why)
    }

    fn damaged(&self, why: String) -> Error {
        self.unreadable(Unreadable::Damaged(why))
    }

    fn newer_version(&self, why: String) -> Error {
        self.unreadable(NewerVersion(why).into())
    }

    fn piece(&mut self) -> Result<Piece, Error> {
        let next = frame::read(&mut self.from, &context(self.record));
        let payload = at(self.path, next)?.into_payload();
        let payload = payload.map_err(|why| self.unreadable(why))?;
        let piece = frame::decode(&payload).map_err(|why| self.unreadable(why))?;
        self.record += 1;
        Ok(piece)
    }

    fn header(&mut self) -> Result<Header, Error> {
        match self.piece()? {
            Piece::Header(header) if header.format == FORMAT => Ok(header),
            Piece::Header(header) => {
                let why = format!("format {}, but this version reads {FORMAT}", header.format);
                Err(self.newer_version(why))
            }
            Piece::Row(_) | Piece::Footer(_) => {
                Err(self.damaged("the file does not begin with a header".to_owned()))
            }
        }
    }
}

impl<R: Read> Iterator for &mut RecordReader<'_, R> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        if self.footer.is_some() || self.error.is_some() {
            return None;
        }
        match self.piece() {
            Ok(Piece::Row(row)) => {
                self.rows += 1;
                Some(row)
            }
            Ok(Piece::Footer(footer)) => {
                self.footer = Some(footer);
                None
            }
            Ok(Piece::Header(_)) => {
                self.error = Some(self.damaged("a second header".to_owned()));
                None
            }
            Err(error) => {
                self.error = Some(error);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sample;

    fn written(format: u32, state: &State) -> Vec<u8> {
        let mut header = Header::new(Kind::Snapshot, sample::main_line(), Some(sample::at(1)));
        header.format = format;
        let mut bytes = Vec::new();
        write_to(&mut bytes, &header, state, state.digests()).unwrap();
        bytes
    }

    /// Returns a copy of the image in which `rewrite` has replaced record number `changed`.
    fn replace_record(
        whole: &[u8],
        changed: u64,
        rewrite: impl Fn(&[u8], &[u8]) -> Vec<u8>,
    ) -> Vec<u8> {
        let (mut from, mut to, mut record) = (whole, Vec::new(), 0);
        while let Next::Payload(payload) = frame::read(&mut from, &context(record)).unwrap() {
            if record == changed {
                to.extend(rewrite(&context(record), &payload));
            } else {
                frame::write(&mut to, &context(record), &payload).unwrap();
            }
            record += 1;
        }
        to
    }

    #[test]
    fn state_snapshot_from_a_newer_version_is_reported_as_newer_and_not_as_damaged() {
        let state = State::unfounded();
        let whole = written(FORMAT, &state);
        read_from(Path::new("whole"), whole.as_slice()).unwrap();
        // Record 0 is the image's header, record 1 the state's header, and record 2 the policy.
        let unknown_row = replace_record(&whole, 2, |context, row| {
            let mut framed = Vec::new();
            frame::write(&mut framed, context, &sample::with_unknown(row, "Policy")).unwrap();
            framed
        });
        let raised = sample::state_after(vec![sample::bootstrap(0), sample::raise_rules(1)]);
        for newer_version in [
            written(FORMAT + 1, &state),
            written(FORMAT, &raised),
            replace_record(&whole, 0, sample::newer_version_frame),
            unknown_row,
        ] {
            let error = read_from(Path::new("later"), newer_version.as_slice()).unwrap_err();
            assert!(matches!(error, Error::NewerVersion { .. }), "{error}");
            assert!(sample::reports_newer_version(&error.to_string()));
        }
    }
}
