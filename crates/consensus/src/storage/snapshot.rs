//! Snapshot files of a line: the current snapshot, and older ones from which a genesis may have to
//! be rebuilt.
//!
//! Snapshots are streamed to and from files, and never buffered whole in memory.

use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use domain::state::State;
use domain::{LineRef, LogId};

use crate::runtime::locks::lock;
use crate::storage::files::{self, FileExt as _};
use crate::storage::image::{self, Error, Header, Image, Kind, at};
use crate::storage::layout;
use crate::storage::raft::{self, Members, Membership, SnapshotMeta, StoredMembership};

/// An open snapshot file. It stays readable even after a newer snapshot replaces it.
#[derive(Debug, Clone)]
pub struct File(Arc<OpenSnapshot>);

#[derive(Debug)]
struct OpenSnapshot {
    file: files::File,
    path: PathBuf,
    bytes: u64,
    /// Whether to delete the file on drop, because it was received but not installed.
    temporary: AtomicBool,
}

impl Drop for OpenSnapshot {
    fn drop(&mut self) {
        if self.temporary.load(Ordering::SeqCst) {
            // If this fails, `Folder::open` removes the file later.
            drop(files::remove_file(&self.path));
        }
    }
}

impl File {
    fn open(path: &Path) -> io::Result<Self> {
        Self::from_file(files::File::open(path)?, path, false)
    }

    fn from_file(file: files::File, path: &Path, temporary: bool) -> io::Result<Self> {
        Ok(Self(Arc::new(OpenSnapshot {
            bytes: file.metadata()?.len(),
            file,
            path: path.to_owned(),
            temporary: AtomicBool::new(temporary),
        })))
    }

    /// The file's length.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// The file's path when it was opened.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Reads into `buffer` from `offset`. Returns the number of bytes read, or 0 at the end.
    ///
    /// # Errors
    /// If the read fails.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.file.read_at(buffer, offset)
    }

    /// Returns a reader that starts at offset 0, independently of other readers.
    #[must_use]
    pub fn reader(&self) -> Reader<'_> {
        Reader {
            file: self,
            offset: 0,
        }
    }

    /// Reads and fully verifies the snapshot. Blocks.
    ///
    /// # Errors
    /// `Damaged`, with the position.
    pub fn load(&self) -> Result<Image, Error> {
        image::read_from(
            &self.0.path,
            BufReader::with_capacity(1 << 18, self.reader()),
        )
    }
}

/// A snapshot file reader with its own offset.
#[derive(Debug)]
pub struct Reader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(self.offset, buffer)?;
        self.offset = self
            .offset
            .saturating_add(u64::try_from(count).unwrap_or(u64::MAX));
        Ok(count)
    }
}

/// Builds openraft's snapshot metadata from the file's header.
///
/// # Errors
/// `Damaged` if the header's membership is invalid.
fn meta(path: &Path, header: &Header) -> Result<SnapshotMeta, Error> {
    let membership =
        Membership::try_from(header.members.clone()).map_err(|why| Error::Damaged {
            file: path.to_owned(),
            record: 0,
            why,
        })?;
    Ok(SnapshotMeta {
        last_log_id: header.last.map(raft::raft_log_id),
        last_membership: StoredMembership::new(
            header.members_at.map(raft::raft_log_id),
            membership,
        ),
    })
}

/// The folder of a line's snapshots. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Folder(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    reference: LineRef,
    /// The stored snapshots, oldest first. The last is the current snapshot.
    snapshots: Mutex<Vec<(Option<LogId>, PathBuf)>>,
    received: AtomicU64,
}

const EXTENSION: &str = "snapshot";

impl Folder {
    /// Opens or creates the folder, and removes unfinished files.
    ///
    /// # Errors
    /// `Damaged` if a snapshot's header is corrupt, `Mismatch` if the snapshot belongs to another
    /// line, or a file system error.
    pub fn open(data: &Path, reference: &LineRef) -> Result<Self, Error> {
        let path = layout::snapshots(data, reference);
        at(&path, layout::create_folder(&path))?;
        let mut snapshots = Vec::new();
        for entry in at(&path, files::read_dir(&path))? {
            let file = at(&path, entry)?.path();
            if file.extension().is_some_and(|found| found == EXTENSION) {
                let header = image::read_header(&file)?;
                check(&file, &header, reference)?;
                snapshots.push((header.last, file));
            } else {
                at(&file, files::remove_file(&file))?;
            }
        }
        snapshots.sort();
        Ok(Self(Arc::new(Inner {
            path,
            reference: reference.clone(),
            snapshots: Mutex::new(snapshots),
            received: AtomicU64::new(0),
        })))
    }

    fn file_name(&self, last: Option<LogId>) -> PathBuf {
        let name = last.map_or_else(
            || "empty".to_owned(),
            |id| format!("{:020}-{}-{}", id.index, id.term, id.node),
        );
        self.0.path.join(format!("{name}.{EXTENSION}"))
    }

    /// Opens the current snapshot, if any.
    ///
    /// # Errors
    /// `Damaged` if its header is corrupt.
    pub fn current(&self) -> Result<Option<(SnapshotMeta, File)>, Error> {
        let snapshots = lock(&self.0.snapshots);
        let Some((_, path)) = snapshots.last() else {
            return Ok(None);
        };
        // Open the file under the lock: once a newer snapshot exists, `sweep` may remove it.
        let file = at(path, File::open(path))?;
        let meta = meta(path, &image::read_header(path)?)?;
        Ok(Some((meta, file)))
    }

    /// The newest snapshot at or before the entry.
    #[must_use]
    pub fn at_or_before(&self, boundary: LogId) -> Option<LogId> {
        let snapshots = lock(&self.0.snapshots);
        let before = |(last, _): &&(Option<LogId>, PathBuf)| last.is_some_and(|l| l <= boundary);
        snapshots
            .iter()
            .rev()
            .find(before)
            .and_then(|(last, _)| *last)
    }

    /// Reads the snapshot that ends with this entry. Blocks.
    ///
    /// # Errors
    /// `Damaged` with the position, or a file system error if there is no such snapshot.
    pub fn load(&self, last: LogId) -> Result<Image, Error> {
        image::read(&self.file_name(Some(last)))
    }

    /// Durably writes a snapshot of the state. Blocks.
    ///
    /// # Errors
    /// If a file system operation fails.
    pub fn write(
        &self,
        state: &State,
        last: Option<LogId>,
        membership: &StoredMembership,
    ) -> Result<(SnapshotMeta, File), Error> {
        let header = Header {
            format: image::FORMAT,
            kind: Kind::Snapshot,
            reference: self.0.reference.clone(),
            last,
            members: Members::from(membership.membership()),
            members_at: membership.log_id().as_ref().map(raft::log_id),
        };
        let path = self.file_name(last);
        image::write(&path, &header, state)?;
        let file = at(&path, File::open(&path))?;
        self.add(last, &path);
        Ok((meta(&path, &header)?, file))
    }

    fn add(&self, last: Option<LogId>, path: &Path) {
        let mut snapshots = lock(&self.0.snapshots);
        snapshots.retain(|(found, _)| *found != last);
        snapshots.push((last, path.to_owned()));
        snapshots.sort();
    }

    /// Creates a temporary file for receiving a snapshot.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn incoming(&self) -> io::Result<Incoming> {
        let number = self.0.received.fetch_add(1, Ordering::Relaxed);
        let path = self.0.path.join(format!("{number}.received"));
        let file = files::File::options()
            .create(true)
            .truncate(true)
            .read(true)
            .write(true)
            .open(&path)?;
        Ok(Incoming {
            file: File::from_file(file, &path, true)?,
            reference: self.0.reference.clone(),
        })
    }

    /// Fully verifies a snapshot, and stores it durably unless it is already in place. Blocks.
    ///
    /// # Errors
    /// `Damaged` with the position, or `Mismatch` if its line or metadata is not as announced.
    pub fn install(&self, announced: &SnapshotMeta, file: &File) -> Result<Image, Error> {
        let image = file.load()?;
        check(file.path(), &image.header, &self.0.reference)?;
        if meta(file.path(), &image.header)? != *announced {
            let why = format!("it was announced as {announced}");
            return Err(Error::mismatch(file.path(), why));
        }
        let path = self.file_name(image.header.last);
        if file.path() != path {
            let ours = file.path().parent() == Some(self.0.path.as_path());
            if ours && file.0.temporary.swap(false, Ordering::SeqCst) {
                at(file.path(), file.0.file.sync_all())?;
                at(&path, layout::rename(file.path(), &path))?;
            } else {
                let unfinished = path.with_extension(image::UNFINISHED);
                let copied = files::File::create(&unfinished).and_then(|mut to| {
                    io::copy(&mut file.reader(), &mut to)?;
                    to.sync_all()
                });
                at(&unfinished, copied)?;
                at(&path, layout::rename(&unfinished, &path))?;
            }
        }
        self.add(image.header.last, &path);
        Ok(image)
    }

    /// Removes all snapshots except the current one and those in `pinned`, which a genesis still
    /// needs.
    ///
    /// # Errors
    /// Never: a failed removal is logged, and retried by the next call.
    pub fn sweep(&self, pinned: &[Option<LogId>]) -> Result<(), Error> {
        let mut snapshots = lock(&self.0.snapshots);
        let Some(current) = snapshots.last().map(|(last, _)| *last) else {
            return Ok(());
        };
        let mut left = Vec::new();
        for (last, path) in std::mem::take(&mut *snapshots) {
            if last == current || pinned.contains(&last) {
                left.push((last, path));
            } else if let Err(error) = layout::remove_file(&path) {
                // The file only wastes space. The next sweep retries.
                tracing::warn!(path = %path.display(), %error, "cannot remove an old snapshot");
                left.push((last, path));
            }
        }
        *snapshots = left;
        Ok(())
    }
}

fn check(file: &Path, header: &Header, reference: &LineRef) -> Result<(), Error> {
    let why = match header.kind {
        kind @ (Kind::Genesis | Kind::Base | Kind::Backup) => format!("it is {}", kind.name()),
        Kind::Snapshot if header.reference != *reference => {
            format!("it is of {:?}", header.reference)
        }
        Kind::Snapshot => return Ok(()),
    };
    Err(Error::mismatch(file, why))
}

/// A snapshot that is being received. Dropping it deletes the file.
#[derive(Debug)]
pub struct Incoming {
    file: File,
    reference: LineRef,
}

impl Incoming {
    /// Appends the next chunk.
    ///
    /// # Errors
    /// If the write fails.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        (&self.file.0.file).write_all(bytes)
    }

    /// Completes the transfer, and reads the metadata from the header. `Folder::install` verifies
    /// the rest; dropping the file before that deletes it. Blocks.
    ///
    /// # Errors
    /// `Damaged` or `Mismatch` if the header is unreadable or not this line's.
    pub fn finish(self) -> Result<(SnapshotMeta, File), Error> {
        let path = self.file.path().to_owned();
        let header = image::read_header(&path)?;
        check(&path, &header, &self.reference)?;
        let held = &self.file.0;
        let whole = OpenSnapshot {
            file: at(&path, held.file.try_clone())?,
            path: path.clone(),
            bytes: at(&path, held.file.metadata())?.len(),
            temporary: AtomicBool::new(true),
        };
        // The new handle takes over deleting the file.
        held.temporary.store(false, Ordering::SeqCst);
        Ok((meta(&path, &header)?, File(Arc::new(whole))))
    }
}
