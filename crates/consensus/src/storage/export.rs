//! Exports a line's log to a file that another process can replay (I4). The file alone reproduces
//! the state. If the log was purged, the replay also needs a snapshot.

use std::io::{self, BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use domain::primitives::encoding;
use domain::state::State;
use domain::topology::cluster;
use domain::{Command, Envelope, LineRef, LogId};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::storage::files::File;
use crate::storage::frame::{self, NewerVersion, Next, Unreadable};
use crate::storage::image::{self, Error, Kind, at};
use crate::storage::raft::{self, Proposed};
use crate::storage::store::{Log, record};
use crate::storage::{base, layout};

/// The version of the export format.
pub const FORMAT: u32 = 1;

/// The header of an exported log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the format.
    pub format: u32,
    /// The line that the log belongs to.
    pub reference: LineRef,
    /// The index of the first entry; 0 if nothing was purged.
    pub first: u64,
    /// The id of the last entry.
    pub last: LogId,
}

fn context(record: u64) -> [u8; 15] {
    let mut context = *b"export\0\0\0\0\0\0\0\0\0";
    if let Some((_, suffix)) = context.split_last_chunk_mut::<8>() {
        suffix.copy_from_slice(&record.to_be_bytes());
    }
    context
}

/// Whether a file that begins with these bytes is an exported log.
#[must_use]
pub fn is_log(beginning: &[u8]) -> bool {
    frame::begins(beginning, &context(0))
}

/// Exports the log from its first unpurged entry through `last`, which must be committed. Blocks.
///
/// # Errors
/// If the log does not hold `last`, or a file system operation fails.
pub fn write_log(log: &Log, last: LogId, path: &Path) -> Result<Header, Error> {
    let (first, end) = log.range();
    let mismatch = |why: String| Error::mismatch(path, why);
    if last.index < first || last.index >= end {
        return Err(mismatch(format!(
            "entry {last} was requested, but the log covers {first} up to {end}"
        )));
    }
    let header = Header {
        format: FORMAT,
        reference: log.reference().clone(),
        first,
        last,
    };
    let written = Writer::begin(path, &header).and_then(|mut to| {
        let mut found = None;
        let mut next = first;
        while next <= last.index {
            let upto = next.saturating_add(255).min(last.index);
            for entry in log.entries(next, upto)? {
                to.add(&record::encode_entry(&entry)?)?;
                found = Some(raft::log_id(&entry.log_id));
            }
            next = upto + 1;
        }
        if found != Some(last) {
            let found = found.unwrap_or_default();
            return Err(io::Error::other(format!(
                "the log holds {found}, not {last}"
            )));
        }
        to.finish()
    });
    at(path, written)?;
    Ok(header)
}

/// Writes an exported log. The file gets its final name only when it is complete and durable.
#[derive(Debug)]
pub(crate) struct Writer {
    to: BufWriter<File>,
    path: PathBuf,
    record: u64,
}

impl Writer {
    pub(crate) fn begin(path: &Path, header: &Header) -> io::Result<Self> {
        let mut to = BufWriter::new(File::create(path.with_extension(image::UNFINISHED))?);
        frame::write(&mut to, &context(0), &encoding::encode(header))?;
        Ok(Self {
            to,
            path: path.to_owned(),
            record: 0,
        })
    }

    /// Appends an entry in the store's encoding.
    pub(crate) fn add(&mut self, entry: &[u8]) -> io::Result<()> {
        self.record += 1;
        frame::write(&mut self.to, &context(self.record), entry)?;
        Ok(())
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        let file = self.to.into_inner();
        file.map_err(io::IntoInnerError::into_error)?.sync_all()?;
        layout::rename(&self.path.with_extension(image::UNFINISHED), &self.path)
    }
}

/// An exported entry: its id, and the command with its time and actor. Raft's blank and membership
/// entries have no command.
pub type ExportedEntry = (LogId, Option<Arc<Envelope>>);

/// The entries of an exported log, in order.
#[derive(Debug)]
pub struct Reader {
    path: PathBuf,
    from: BufReader<File>,
    header: Header,
    record: u64,
    failed: bool,
}

/// Opens an exported log.
///
/// # Errors
/// `Damaged` if the header is invalid, `NewerVersion` if a newer version wrote the file, or a file
/// system error.
pub fn read_log(path: &Path) -> Result<Reader, Error> {
    let mut from = BufReader::new(at(path, File::open(path))?);
    let unreadable = |why: Unreadable| Error::unreadable(path, 0, why);
    let next = at(path, frame::read(&mut from, &context(0)))?;
    let payload = next.into_payload().map_err(unreadable)?;
    let header: Header = frame::decode(&payload).map_err(unreadable)?;
    if header.format != FORMAT {
        let why = format!("format {}, but this version reads {FORMAT}", header.format);
        return Err(unreadable(NewerVersion(why).into()));
    }
    Ok(Reader {
        path: path.to_owned(),
        from,
        header,
        record: 1,
        failed: false,
    })
}

impl Reader {
    /// The file's header.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    fn read(&mut self) -> Result<Option<ExportedEntry>, Error> {
        let index = self.header.first + self.record - 1;
        let unreadable = |why: Unreadable| Error::unreadable(&self.path, self.record, why);
        let next = frame::read(&mut self.from, &context(self.record));
        let next = at(&self.path, next)?;
        if matches!(next, Next::End) && index > self.header.last.index {
            return Ok(None);
        }
        let payload = next.into_payload().map_err(unreadable)?;
        let entry = record::decode_entry(&payload).map_err(unreadable)?;
        let id = raft::log_id(&entry.log_id);
        let is_last = index == self.header.last.index;
        if id.index != index || index > self.header.last.index || is_last && id != self.header.last
        {
            let why = format!("entry {id} does not belong here");
            return Err(unreadable(Unreadable::Damaged(why)));
        }
        self.record += 1;
        Ok(Some(match entry.payload {
            EntryPayload::Normal(Proposed(envelope)) => (id, Some(envelope)),
            EntryPayload::Blank | EntryPayload::Membership(_) => (id, None),
        }))
    }
}

impl Iterator for Reader {
    type Item = Result<ExportedEntry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let next = self.read();
        self.failed = next.is_err();
        next.transpose()
    }
}

/// The starting point of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// The replay applies the whole log to an empty state.
    FirstEntry,
    /// The replay starts from a verified snapshot that ends with this entry.
    Snapshot(LogId),
    /// The replay applies the whole log to the state that the cluster was restored from.
    Restored,
}

/// The result of a replay.
#[derive(Debug, Clone)]
pub struct ReplayResult {
    /// The state after the last entry.
    pub state: State,
    /// The state from which the replay started.
    pub start: Start,
    /// The id of the last entry.
    pub last: LogId,
    /// The number of entries applied.
    pub entries: u64,
}

/// Replays an exported main line, from an empty state or from the state in the file `snapshot`.
/// Blocks.
///
/// # Errors
/// `Damaged` with the position, or `Mismatch` if the log and that file do not belong together.
pub fn replay(log: &Path, snapshot: Option<&Path>) -> Result<ReplayResult, Error> {
    let reader = read_log(log)?;
    let header = reader.header().clone();
    let mismatch = |why: String| Error::mismatch(log, why);
    let (mut state, start) = match snapshot {
        None => (State::unfounded(), Start::FirstEntry),
        Some(path) => {
            let image = image::read(path)?;
            if image.header.reference != header.reference {
                return Err(mismatch(
                    "the log and the snapshot belong to different lines".to_owned(),
                ));
            }
            let start = match (image.header.kind, image.header.last) {
                (Kind::Base, None) => Start::Restored,
                (Kind::Snapshot, Some(last)) => Start::Snapshot(last),
                (kind, _) => {
                    return Err(mismatch(format!(
                        "a replay cannot start from this kind of image: {}",
                        kind.name()
                    )));
                }
            };
            (image.state, start)
        }
    };
    let next = match start {
        Start::FirstEntry | Start::Restored => 0,
        Start::Snapshot(last) => last.index + 1,
    };
    if header.first > next {
        return Err(mismatch(format!(
            "it begins at entry {}, but entry {next} is needed. A node cuts its log by size and at \
             each audit archive. Pass --restored-from with the exporting node's newest file in \
             data/snapshots/main.e{}",
            header.first, header.reference.epoch
        )));
    }
    if next > header.last.index.saturating_add(1) {
        return Err(mismatch(
            "it ends before the snapshot; export the log again".to_owned(),
        ));
    }
    let mut entries = 0;
    for entry in reader {
        let (id, envelope) = entry?;
        if id.index < next {
            continue;
        }
        if let Some(envelope) = envelope {
            if lacks_restored_state(&envelope.command, start) {
                return Err(mismatch(format!(
                    "this cluster began with a backup: the replay needs {} of a node's folder too",
                    base::FILE
                )));
            }
            let _applied = domain::apply(&mut state, &header.reference.line, id, &envelope);
        }
        entries += 1;
    }
    Ok(ReplayResult {
        state,
        start,
        last: header.last,
        entries,
    })
}

/// Whether `command` bootstraps a restored cluster although the replay began with an empty state.
fn lacks_restored_state(command: &Command, start: Start) -> bool {
    match start {
        Start::FirstEntry => matches!(
            command,
            Command::Cluster(cluster::Command::Found(founding)) if founding.restored.is_some()
        ),
        Start::Snapshot(_) | Start::Restored => false,
    }
}
