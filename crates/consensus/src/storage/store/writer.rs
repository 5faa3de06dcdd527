//! The single thread that writes the log for all lines of a node.
//!
//! It takes the queued tasks, writes and fsyncs one record per line, and acknowledges the tasks in
//! order. After the first error it acknowledges nothing: the disk's state after a failed fsync is
//! unknown, and a successful retry would prove nothing.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use domain::apply::planted::{self, Fault};
use futures::FutureExt as _;

use super::acknowledged::AcknowledgedFile;
use super::error::Error;
use super::line::LineStore;
use super::queue::{Completion, Queue, QueuedTask, Task};
use super::wal::{Change, Item, RECORD_BYTES, Wal};

pub(super) struct Writer {
    pub(super) wal: Wal,
    pub(super) acknowledged: AcknowledgedFile,
    pub(super) queue: Arc<Queue>,
    pub(super) syncs: Arc<AtomicU64>,
}

/// One line's writes, merged from a batch of tasks.
struct LineWrites {
    line: Arc<LineStore>,
    items: Vec<Item>,
    /// The serial number that `Index::append` gave the last append in `items`.
    ticket: u64,
}

/// The running writer thread. A simulation has only one thread, so there the writer is a task.
pub(super) struct WriterHandle(
    #[cfg(not(feature = "simulation"))] std::thread::JoinHandle<()>,
    #[cfg(feature = "simulation")] tokio::task::JoinHandle<()>,
);

impl WriterHandle {
    /// Waits until the writer has drained the closed queue. In a simulation, it returns at once and
    /// the writer finishes on its own.
    pub(super) fn finish(self) {
        #[cfg(not(feature = "simulation"))]
        drop(self.0.join());
        #[cfg(feature = "simulation")]
        drop(self.0);
    }
}

/// The first failure. Every later task fails with it too.
#[derive(Default)]
struct Failure(Option<String>);

impl Failure {
    /// Runs the work unless the store has failed. A panic counts as a failure.
    async fn guard<T>(&mut self, work: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        if let Some(first) = &self.0 {
            return Err(io::Error::other(format!(
                "the store failed before: {first}"
            )));
        }
        let result = match AssertUnwindSafe(work).catch_unwind().await {
            Ok(result) => result.map_err(io::Error::from),
            Err(_) => Err(io::Error::other("the store panicked")),
        };
        result.inspect_err(|error| {
            tracing::error!(%error, "the log store failed; no more writes will be acknowledged");
            self.0 = Some(error.to_string());
        })
    }
}

impl Writer {
    /// Starts the writer thread, which runs until the queue is closed.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn start(self) -> io::Result<WriterHandle> {
        let thread = std::thread::Builder::new().name("tidemark-disk".to_owned());
        let run = move || futures::executor::block_on(self.run());
        Ok(WriterHandle(thread.spawn(run)?))
    }

    /// Starts the writer task, which runs until the queue is closed.
    #[cfg(feature = "simulation")]
    pub(super) fn start(self) -> io::Result<WriterHandle> {
        Ok(WriterHandle(tokio::spawn(self.run())))
    }

    async fn run(mut self) {
        let mut failure = Failure::default();
        let queue = Arc::clone(&self.queue);
        loop {
            let removal = queue.timed(async { self.wal.remove_unneeded_segment() });
            if failure.guard(removal).await.unwrap_or(false) && !self.queue.is_ready() {
                continue;
            }
            #[cfg(not(feature = "simulation"))]
            let batch = self.queue.take();
            #[cfg(feature = "simulation")]
            let batch = self.queue.take().await;
            if batch.is_empty() {
                return;
            }
            let batch = batch
                .into_iter()
                .map(|QueuedTask { task, done }| (task, done));
            let (tasks, mut completions): (Vec<Task>, Vec<Completion>) = batch.unzip();
            if planted::is(Fault::EarlyAcknowledgement) {
                completions.drain(..).for_each(|done| done.notify(&Ok(())));
            }
            let result = failure.guard(queue.timed(self.execute(tasks))).await;
            completions
                .into_iter()
                .for_each(|done| done.notify(&result));
        }
    }

    async fn execute(&mut self, tasks: Vec<Task>) -> Result<(), Error> {
        let mut pending: Vec<LineWrites> = Vec::new();
        for task in tasks {
            let (line, items, ticket) = match task {
                Task::Write {
                    line,
                    items,
                    ticket,
                } => (line, items, ticket),
                // Flush earlier writes first, so that the entry that caused a line to be added or
                // removed is durable before that happens.
                Task::Create { line } => {
                    self.flush(&mut pending).await?;
                    self.wal.add_line(Arc::clone(&line.wal))?;
                    continue;
                }
                Task::RemoveLine { name } => {
                    self.flush(&mut pending).await?;
                    self.wal.remove_line(&name)?;
                    continue;
                }
                Task::Barrier => continue,
            };
            match pending
                .iter_mut()
                .find(|other| Arc::ptr_eq(&other.line, &line))
            {
                Some(writes) => {
                    writes.items.extend(items);
                    writes.ticket = ticket.max(writes.ticket);
                }
                None => pending.push(LineWrites {
                    line,
                    items,
                    ticket,
                }),
            }
        }
        self.flush(&mut pending).await
    }

    async fn flush(&mut self, pending: &mut Vec<LineWrites>) -> Result<(), Error> {
        for mut writes in pending.drain(..) {
            let line = writes.line;
            // The line was removed after this write was queued, so skip the write.
            if !self.wal.contains(&line.wal) {
                continue;
            }
            // The commit index goes after the entries, so that it cannot be durable without them.
            let committed = line.take_committed(writes.ticket).map(Change::Committed);
            writes.items.extend(committed.map(Item::Change));
            let (mut record, mut bytes) = (Vec::new(), 0);
            for item in writes.items {
                if bytes >= RECORD_BYTES {
                    self.commit(&line, std::mem::take(&mut record)).await?;
                    bytes = 0;
                }
                bytes += item.bytes();
                record.push(item);
            }
            if !record.is_empty() {
                self.commit(&line, record).await?;
            }
            line.written(writes.ticket);
        }
        Ok(())
    }

    /// Writes and syncs one batch.
    async fn commit(&mut self, line: &LineStore, items: Vec<Item>) -> Result<(), Error> {
        let batch = self.wal.batches() + 1;
        let record = self.wal.write(&line.wal.name, batch, items)?;
        // Let simulated time pass before the fsync, so that a power cut can happen here.
        #[cfg(feature = "simulation")]
        crate::simulated::files::sync_delay(&line.wal.path()).await;
        while planted::is(Fault::HungDisk)
            && line
                .wal
                .path()
                .ancestors()
                .any(|at| at.join("hang").exists())
        {
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        self.wal.sync(record)?;
        self.acknowledged.write(batch)?;
        self.syncs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}
