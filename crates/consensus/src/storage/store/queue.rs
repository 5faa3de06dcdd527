//! The queue of the store's writer thread. The writer drains it in batches, with one fsync for each
//! batch (group commit).

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
#[cfg(not(feature = "simulation"))]
use std::sync::PoisonError;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use openraft::storage::IOFlushed;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::line::LineStore;
use super::wal::{Change, Item};
use crate::runtime::locks::lock;
use crate::storage::raft::{TypeConfig, Vote};

/// Once a batch's entries reach this size, no more tasks are added to it.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// The maximum number of tasks in a batch.
const BATCH_TASKS_MAX: usize = 4096;
/// A new commit index is normally saved with the next write. If the writer is idle for this long,
/// it saves the index on its own.
const IDLE: Duration = Duration::from_millis(100);

/// A disk that takes this long for one batch counts as hung. Every caller has timed out by then.
const HUNG_AFTER: Duration = Duration::from_secs(5);

/// A request to the writer.
pub(super) enum Task {
    /// Writes the items, and the line's commit index if that has changed.
    Write {
        line: Arc<LineStore>,
        items: Vec<Item>,
        /// The number that `Index::append` gave these entries; 0 if the items have no entries.
        ticket: u64,
    },
    /// Adds an empty line.
    Create { line: Arc<LineStore> },
    /// Removes a line and all its files.
    RemoveLine { name: String },
    /// Writes nothing, and completes once all earlier tasks are durable.
    Barrier,
}

impl Task {
    /// A task that writes `change`, or only the commit index if `change` is `None`.
    pub(super) fn change(line: &Arc<LineStore>, change: Option<Change>) -> Self {
        Self::Write {
            line: Arc::clone(line),
            items: change.map(Item::Change).into_iter().collect(),
            ticket: 0,
        }
    }

    /// The total size of the log entries that this task writes.
    fn bytes(&self) -> usize {
        match self {
            Self::Write { items, .. } => items.iter().map(Item::bytes).sum(),
            Self::Create { .. } | Self::RemoveLine { .. } | Self::Barrier => 0,
        }
    }
}

/// The notification to send when a task is durable or has failed.
pub(super) enum Completion {
    /// Notifies openraft that entries are flushed, and releases their queue space.
    Flushed(IOFlushed<TypeConfig>, OwnedSemaphorePermit),
    /// Resolves a `Durable` future.
    Durable(oneshot::Sender<io::Result<()>>),
    /// Updates the in-memory vote on success, then notifies the caller.
    Voted(Arc<LineStore>, Vote, oneshot::Sender<io::Result<()>>),
    /// Sends no notification.
    Silent,
}

/// A task and its completion notification.
pub(super) struct QueuedTask {
    pub(super) task: Task,
    pub(super) done: Completion,
}

/// Resolves when a queued write is durable. Dropping the future does not cancel the write.
#[derive(Debug)]
#[must_use = "the write is durable only once this future has resolved"]
pub struct Durable(oneshot::Receiver<io::Result<()>>);

impl Durable {
    pub(super) fn new() -> (oneshot::Sender<io::Result<()>>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self(receiver))
    }
}

impl Future for Durable {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or_else(|_| Err(writer_stopped())))
    }
}

pub(super) fn writer_stopped() -> io::Error {
    io::Error::other("the store's writer thread has stopped")
}

#[cfg(not(feature = "simulation"))]
type Arrived = std::sync::Condvar;
#[cfg(feature = "simulation")]
type Arrived = tokio::sync::Notify;

#[derive(Default)]
struct QueueState {
    tasks: VecDeque<QueuedTask>,
    /// Lines whose commit index is written once the writer has been idle for `IDLE`.
    pending_commits: Vec<Arc<LineStore>>,
    closed: bool,
}

/// The writer's queue. It needs no limit of its own: an append must first get semaphore permits for
/// its size, and other tasks are either awaited or rare.
#[derive(Default)]
pub(super) struct Queue {
    waiting: Mutex<QueueState>,
    arrived: Arrived,
    /// When the writer began its current disk operation.
    busy_since: Mutex<Option<Instant>>,
}

impl Queue {
    /// Runs a disk operation of the writer, and times it for `is_hung`.
    pub(super) async fn timed<T>(&self, work: impl Future<Output = T>) -> T {
        *lock(&self.busy_since) = Some(Instant::now());
        let result = work.await;
        *lock(&self.busy_since) = None;
        result
    }

    pub(super) fn is_hung(&self) -> bool {
        lock(&self.busy_since).is_some_and(|since| since.elapsed() >= HUNG_AFTER)
    }

    pub(super) fn push(&self, work: QueuedTask) {
        let mut waiting = lock(&self.waiting);
        if waiting.closed {
            drop(waiting);
            work.done.notify(&Err(writer_stopped()));
            return;
        }
        waiting.tasks.push_back(work);
        drop(waiting);
        self.arrived.notify_one();
    }

    /// Asks the writer to save the line's commit index once it is idle. A busy writer may never be
    /// idle.
    pub(super) fn commit_later(&self, line: &Arc<LineStore>) {
        let mut waiting = lock(&self.waiting);
        if waiting
            .pending_commits
            .iter()
            .any(|other| Arc::ptr_eq(other, line))
        {
            return;
        }
        waiting.pending_commits.push(Arc::clone(line));
        drop(waiting);
        self.arrived.notify_one();
    }

    pub(super) fn close(&self) {
        lock(&self.waiting).closed = true;
        self.arrived.notify_one();
    }

    /// Whether a task is queued, or the queue is closed.
    pub(super) fn is_ready(&self) -> bool {
        lock(&self.waiting).is_ready()
    }

    /// Waits for the next batch, which is empty once the queue is closed and drained. Only the
    /// writer may call this.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn take(&self) -> Vec<QueuedTask> {
        let mut waiting = lock(&self.waiting);
        loop {
            if waiting.is_ready() {
                return waiting.batch();
            }
            if waiting.pending_commits.is_empty() {
                let woken = self.arrived.wait(waiting);
                waiting = woken.unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            let idle = |waiting: &mut QueueState| !waiting.is_ready();
            let woken = self.arrived.wait_timeout_while(waiting, IDLE, idle);
            let (now, waited) = woken.unwrap_or_else(PoisonError::into_inner);
            waiting = now;
            if waited.timed_out() && !waiting.is_ready() {
                return waiting.commits();
            }
        }
    }

    /// Waits for the next batch, which is empty once the queue is closed and drained. Only the
    /// writer may call this.
    #[cfg(feature = "simulation")]
    pub(super) async fn take(&self) -> Vec<QueuedTask> {
        loop {
            let has_pending_commits = {
                let mut waiting = lock(&self.waiting);
                if waiting.is_ready() {
                    return waiting.batch();
                }
                !waiting.pending_commits.is_empty()
            };
            let arrived = self.arrived.notified();
            if !has_pending_commits {
                arrived.await;
            } else if tokio::time::timeout(IDLE, arrived).await.is_err() {
                let mut waiting = lock(&self.waiting);
                return waiting.commits();
            }
        }
    }
}

impl QueueState {
    fn is_ready(&self) -> bool {
        self.closed || !self.tasks.is_empty()
    }

    fn commits(&mut self) -> Vec<QueuedTask> {
        let lines = std::mem::take(&mut self.pending_commits).into_iter();
        let tasks = lines.map(|line| QueuedTask {
            task: Task::change(&line, None),
            done: Completion::Silent,
        });
        tasks.collect()
    }

    fn batch(&mut self) -> Vec<QueuedTask> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES_MAX && batch.len() < BATCH_TASKS_MAX {
            let Some(work) = self.tasks.pop_front() else {
                break;
            };
            bytes += work.task.bytes();
            batch.push(work);
        }
        batch
    }
}

impl Completion {
    pub(super) fn notify(self, result: &io::Result<()>) {
        let result = match result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        match self {
            Self::Flushed(callback, permit) => {
                callback.io_completed(result);
                drop(permit);
            }
            // The caller may have dropped the receiver. The write has happened regardless.
            Self::Durable(sender) => drop(sender.send(result)),
            Self::Voted(line, vote, sender) => {
                if result.is_ok() {
                    line.index().vote = Some(vote);
                }
                drop(sender.send(result));
            }
            Self::Silent => {}
        }
    }
}
