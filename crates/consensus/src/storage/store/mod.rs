//! The store: a write-ahead log that holds the Raft logs and votes of all lines of a node, and the
//! ranges that must not be purged (pins).
//!
//! Snapshots and audit trails are separate files.

mod acknowledged;
mod error;
mod line;
mod log;
#[cfg(not(feature = "simulation"))]
mod migration;
mod pin;
mod queue;
pub(crate) mod record;
#[cfg(test)]
mod tests;
mod wal;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use domain::LineRef;
use tokio::sync::Semaphore;

pub use self::error::Error;
pub use self::log::Log;
pub use self::pin::Pin;
pub use self::queue::Durable;
pub use self::record::ENTRY_BYTES_MAX;

use self::acknowledged::AcknowledgedFile;
use self::error::at;
use self::line::LineStore;
use self::queue::{Completion, Queue, QueuedTask, Task};
use self::wal::{LineWal, RecoveredWal};
use self::writer::{Writer, WriterHandle};
use crate::runtime::locks::lock;
use crate::storage::files::{File, TryLockError};
use crate::storage::layout;

/// The maximum size of the entries queued for the disk. Further appends wait for space.
const QUEUE_BYTES_MAX: u32 = 64 << 20;

/// A node's log store. Clones share the store, which closes when the last clone is dropped.
#[derive(Clone)]
pub struct Disk(Arc<Inner>);

struct Inner {
    data: PathBuf,
    lines: Mutex<BTreeMap<String, Arc<LineStore>>>,
    queue: Arc<Queue>,
    room: Arc<Semaphore>,
    syncs: Arc<AtomicU64>,
    batches_at_open: u64,
    writer: Option<WriterHandle>,
    /// Locked for as long as the store is open.
    _lock: File,
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Disk({})", self.0.data.display())
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let lines = self.lines.get_mut().unwrap_or_else(PoisonError::into_inner);
        for line in std::mem::take(lines).into_values() {
            // Try to save each line's commit index, so that the next start need not learn it from
            // the leader.
            let task = Task::change(&line, None);
            let done = Completion::Silent;
            self.queue.push(QueuedTask { task, done });
        }
        self.queue.close();
        if let Some(writer) = self.writer.take() {
            writer.finish();
        }
    }
}

impl Disk {
    /// Opens the store in a node's data folder, and verifies every record. It creates a missing
    /// folder, and migrates the store of an earlier release. Blocks.
    ///
    /// # Errors
    /// `InUse` if another process has the folder; otherwise damage, or the disk's error.
    pub fn open(data: &Path) -> Result<Self, Error> {
        at(data, layout::create_folder(data))?;
        let lock = take_lock(data)?;
        #[cfg(not(feature = "simulation"))]
        migration::run(data)?;
        let recovered = RecoveredWal::read(&layout::wal(data), AcknowledgedFile::read(data)?)?;
        let mut lines = BTreeMap::new();
        for wal in recovered.lines() {
            let line = LineStore::open(Arc::clone(wal))?;
            lines.insert(wal.name.clone(), Arc::new(line));
        }
        let writer = Writer {
            wal: recovered.resume()?,
            acknowledged: AcknowledgedFile::open(data)?,
            queue: Arc::default(),
            syncs: Arc::default(),
        };
        Ok(Self(Arc::new(Inner {
            data: data.to_owned(),
            lines: Mutex::new(lines),
            queue: Arc::clone(&writer.queue),
            room: Arc::new(Semaphore::new(
                usize::try_from(QUEUE_BYTES_MAX).unwrap_or(usize::MAX),
            )),
            syncs: Arc::clone(&writer.syncs),
            batches_at_open: writer.wal.batches(),
            writer: Some(at(data, writer.start())?),
            _lock: lock,
        })))
    }

    /// The node's data folder.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.0.data
    }

    /// The number of fsyncs since the store was opened. Shows how well group commit works.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.0.syncs.load(Ordering::Relaxed)
    }

    /// The number of write batches since the store was created. Each fsync adds one.
    pub(crate) fn batches(&self) -> u64 {
        self.0.batches_at_open.saturating_add(self.syncs())
    }

    /// Whether a write has been in progress for so long that the node cannot do its job.
    pub(crate) fn is_hung(&self) -> bool {
        self.0.queue.is_hung()
    }

    /// Whether the store held nothing when it was opened.
    pub(crate) fn opened_empty(&self) -> bool {
        self.0.batches_at_open == 0
    }

    fn open_lines(&self) -> MutexGuard<'_, BTreeMap<String, Arc<LineStore>>> {
        lock(&self.0.lines)
    }

    /// The lines that have a log in this store.
    #[must_use]
    pub fn lines(&self) -> Vec<LineRef> {
        let lines = self.open_lines();
        let references = lines.values().map(|line| line.wal.reference.clone());
        references.collect()
    }

    /// Returns a line's log, and creates it if needed. A new log reaches the disk before any later
    /// write.
    ///
    /// # Errors
    /// `OtherLine` if the folder belongs to another cluster.
    pub fn log(&self, reference: &LineRef) -> Result<Log, Error> {
        let mut lines = self.open_lines();
        let name = layout::line_name(reference);
        if let Some(line) = lines.get(&name) {
            if line.wal.reference != *reference {
                return Err(Error::OtherLine {
                    requested: Box::new(reference.clone()),
                    found: Box::new(line.wal.reference.clone()),
                });
            }
            return Ok(Log::new(self.clone(), Arc::clone(line)));
        }
        let wal = LineWal::new(&layout::wal(&self.0.data), reference);
        let line = Arc::new(LineStore::open(Arc::new(wal))?);
        lines.insert(name, Arc::clone(&line));
        let create = Task::Create {
            line: Arc::clone(&line),
        };
        self.push(create, Completion::Silent);
        Ok(Log::new(self.clone(), line))
    }

    /// Removes a line's log and snapshots, if they exist. Its audit trail is always kept. The
    /// line's Raft group must be shut down first.
    ///
    /// # Errors
    /// If a file system operation fails.
    #[crate::boxed]
    pub async fn remove_line(&self, reference: &LineRef) -> io::Result<()> {
        let name = layout::line_name(reference);
        let removed = {
            // Queue the removal under the lock, so that a new line of this name is created only
            // after it.
            let mut lines = self.open_lines();
            lines.remove(&name);
            // Save the other lines' commit indexes first. A restart must replay the entry that
            // ended the branch, or the node would start the branch again.
            for line in lines.values() {
                self.push(Task::change(line, None), Completion::Silent);
            }
            self.submit(Task::RemoveLine { name })
        };
        removed.await?;
        let snapshots = layout::snapshots(&self.0.data, reference);
        crate::runtime::blocking::run(move || layout::remove_folder(&snapshots)).await?
    }

    fn push(&self, task: Task, done: Completion) {
        self.0.queue.push(QueuedTask { task, done });
    }

    fn submit(&self, task: Task) -> Durable {
        let (sender, durable) = Durable::new();
        self.push(task, Completion::Durable(sender));
        durable
    }
}

pub(crate) fn take_lock(data: &Path) -> Result<File, Error> {
    let path = layout::lock(data);
    let open = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let lock = at(&path, open)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(Error::InUse {
            folder: data.to_owned(),
        }),
        Err(TryLockError::Error(source)) => Err(Error::File { path, source }),
    }
}
