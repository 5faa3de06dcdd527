//! The one thread that writes to a node's store, for all its lines: it takes a batch, applies it,
//! syncs once and then tells everybody who waits, in order.
//!
//! A batch of appends goes to the journal. Any other batch, a full journal or an idle moment causes
//! a checkpoint, which moves the journaled entries into sled. sled is written only right before a
//! sync, because it reuses space as soon as it believes the new copy to be durable.
//!
//! sled's `flush` does not sync the file on Linux (docs/decisions/003), so the thread does, through a
//! handle of its own. After the first error nothing is acknowledged any more: what a failed sync
//! left on the disk is unknown, and a retry that succeeds would prove nothing.

use std::io;
#[cfg(not(feature = "simulation"))]
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use domain::LogId;
use domain::apply::planted::{self, Fault};

use super::journal::{self, Appends, Journal};
use super::line::{self, LineStore};
use super::pin::Kept;
use super::queue::{Done, Queue, Task, Work};
use super::record;
use super::rows::{self, Batch, Rows};
use super::witness::Witness;

/// How much of what was purged is removed at once, in bytes: whoever writes or reads waits meanwhile.
const STEP_BYTES: usize = 1 << 20;

pub(super) struct Writer {
    pub(super) rows: Rows,
    pub(super) sync: rows::Sync,
    pub(super) witness: Witness,
    pub(super) journal: Journal,
    /// Journaled appends that the next checkpoint moves into sled.
    pub(super) journaled: Vec<Pending>,
    pub(super) queue: Arc<Queue>,
    pub(super) syncs: Arc<AtomicU64>,
    /// What was purged and is still on the disk.
    pub(super) leftovers: Vec<Leftover>,
}

/// Entries of a line that a purge has let go of. They are removed step by step, when nobody waits or
/// between those who do: a million accounts that were brought in leave half a gigabyte.
pub(super) struct Leftover {
    line: Arc<LineStore>,
    next: u64,
    purged: LogId,
    kept: Kept,
}

/// What is to be applied to a line's trees in one go.
pub(super) struct Pending {
    line: Arc<LineStore>,
    appends: Appends,
    meta: Batch,
    ticket: u64,
}

/// Where a batch was written.
#[derive(Clone, Copy)]
enum Destination {
    Journal,
    Sled,
}

/// A writer at work.
pub(super) struct Running(Worker);

#[cfg(not(feature = "simulation"))]
type Worker = std::thread::JoinHandle<()>;
#[cfg(feature = "simulation")]
type Worker = tokio::task::JoinHandle<()>;

#[cfg(not(feature = "simulation"))]
impl Running {
    /// Waits until the closed queue is worked off.
    pub(super) fn end(self) {
        // It catches its own panics, and has told those who waited.
        drop(self.0.join());
    }
}

#[cfg(feature = "simulation")]
impl Running {
    /// Lets it work the closed queue off.
    pub(super) fn end(self) {
        drop(self.0);
    }
}

/// Why nothing is acknowledged any more, once something failed.
#[derive(Default)]
struct Failed(Option<String>);

impl Failed {
    /// Tells everybody who waits, in order.
    fn tell(&mut self, result: io::Result<()>, dones: Vec<Done>) {
        if let (Err(error), None) = (&result, &self.0) {
            tracing::error!(%error, "the log store failed; no more writes will be acknowledged");
            self.0 = Some(format!("the store failed before: {error}"));
        }
        for done in dones {
            done.tell(&result);
        }
    }

    fn before(&self) -> io::Result<()> {
        self.0
            .as_ref()
            .map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }
}

fn split(batch: Vec<Work>) -> (Vec<Task>, Vec<Done>) {
    let works = batch.into_iter().map(|Work { task, done }| (task, done));
    works.unzip()
}

impl Writer {
    /// Works until the queue is closed, in a thread of its own.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn start(self) -> io::Result<Running> {
        let thread = std::thread::Builder::new().name("tidemark-disk".to_owned());
        Ok(Running(thread.spawn(move || self.run())?))
    }

    /// Works until the queue is closed, as a task: a simulation has one thread.
    #[cfg(feature = "simulation")]
    pub(super) fn start(self) -> io::Result<Running> {
        Ok(Running(tokio::spawn(self.run())))
    }

    #[cfg(not(feature = "simulation"))]
    fn run(mut self) {
        let mut failed = Failed::default();
        loop {
            if self.tidy(&mut failed) && !self.queue.is_ready() {
                continue;
            }
            let batch = self.queue.take();
            if batch.is_empty() {
                if failed.before().is_ok() {
                    failed.tell(guarded(|| self.close()), Vec::new());
                }
                return;
            }
            let (tasks, dones) = split(batch);
            let result = failed
                .before()
                .and_then(|()| guarded(|| self.carry_out(tasks)));
            failed.tell(result, dones);
        }
    }

    #[cfg(not(feature = "simulation"))]
    fn carry_out(&mut self, tasks: Vec<Task>) -> io::Result<()> {
        self.put(tasks)?
            .map_or(Ok(()), |written| self.sync(written))
    }

    /// Leaves everything in sled, where a version without a journal can open it.
    #[cfg(not(feature = "simulation"))]
    fn close(&mut self) -> io::Result<()> {
        if self.syncs.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        self.checkpoint()?;
        self.witness.advance();
        self.witness.store_final(self.rows.nameless())?;
        self.sync.sync()?;
        self.witness.note()
    }

    /// Between what is put and what is synced, time passes: the power may go.
    #[cfg(feature = "simulation")]
    async fn run(mut self) {
        let mut failed = Failed::default();
        loop {
            if self.tidy(&mut failed) && !self.queue.is_ready() {
                continue;
            }
            let batch = self.queue.take().await;
            if batch.is_empty() {
                return;
            }
            let (tasks, mut dones) = split(batch);
            if planted::is(Fault::EarlyAcknowledgement) {
                failed.tell(Ok(()), std::mem::take(&mut dones));
            }
            let mut result = failed.before().and_then(|()| self.put(tasks));
            if let Ok(Some(written)) = result {
                self.sync.takes().await;
                result = self.sync(written).map(|()| None);
            }
            failed.tell(result.map(drop), dones);
        }
    }

    /// Removes some of what was purged, and says whether there was any. Nobody waits for that: what a
    /// crash leaves goes when the log is opened.
    fn tidy(&mut self, failed: &mut Failed) -> bool {
        let Some(mut leftover) = self.leftovers.pop() else {
            return false;
        };
        match guarded(|| leftover.step()) {
            Ok(true) => self.leftovers.push(leftover),
            Ok(false) => {}
            Err(error) => failed.tell(Err(error), Vec::new()),
        }
        true
    }

    /// Writes the batch, and returns what must be synced.
    fn put(&mut self, tasks: Vec<Task>) -> io::Result<Option<Destination>> {
        // A line's first append goes to sled, whose sync makes the new line itself durable.
        let is_plain = |task: &Task| match task {
            Task::Append { line, .. } => line.has_written(),
            Task::Barrier => true,
            Task::Fact { .. }
            | Task::Truncate { .. }
            | Task::Purge { .. }
            | Task::Forget { .. }
            | Task::Commit { .. } => false,
        };
        let is_small = tasks.iter().map(Task::bytes).sum::<usize>() as u64 <= journal::BYTES_MAX;
        if is_small && !self.journal.is_full() && tasks.iter().all(is_plain) {
            return Ok(self.put_in_journal(tasks)?.then_some(Destination::Journal));
        }
        let moved = self.checkpoint()?;
        let changed = self.put_in_sled(tasks)?;
        Ok((moved || changed).then_some(Destination::Sled))
    }

    /// Journals the appends, and returns whether there were any.
    fn put_in_journal(&mut self, tasks: Vec<Task>) -> io::Result<bool> {
        let mut pendings = Vec::new();
        for task in tasks {
            if let Task::Append {
                line,
                entries,
                ticket,
            } = task
            {
                pending(&mut pendings, &line).append(entries, ticket);
            }
        }
        if pendings.is_empty() {
            return Ok(false);
        }
        let batch: Vec<Appends> = pendings.iter_mut().map(Pending::take_appends).collect();
        self.journal.write(self.witness.advance(), &batch)?;
        for (new, appends) in pendings.into_iter().zip(batch) {
            let journaled = pending(&mut self.journaled, &new.line);
            journaled.appends.extend(appends);
            journaled.ticket = new.ticket;
        }
        Ok(true)
    }

    /// Moves the journaled entries into sled, and returns whether there were any. Their number
    /// follows at once, so that a recovery never replays them over a later truncation.
    fn checkpoint(&mut self) -> io::Result<bool> {
        if self.journaled.is_empty() {
            return Ok(false);
        }
        self.journaled.drain(..).try_for_each(apply)?;
        self.witness.store(self.rows.nameless())?;
        Ok(true)
    }

    /// Puts the batch into the rows, and returns whether it changed any.
    fn put_in_sled(&mut self, tasks: Vec<Task>) -> io::Result<bool> {
        let mut pendings: Vec<Pending> = Vec::new();
        let mut changed = false;
        for task in tasks {
            changed |= task.changes();
            match task {
                Task::Append {
                    line,
                    entries,
                    ticket,
                } => pending(&mut pendings, &line).append(entries, ticket),
                Task::Fact { line, key, value } => {
                    let pending = pending(&mut pendings, &line);
                    match value {
                        Some(value) => pending.meta.insert(key, value),
                        None => pending.meta.remove(key),
                    }
                }
                Task::Truncate { line, from } => {
                    settle(&mut pendings, &line)?;
                    truncate(&line, from)?;
                }
                Task::Purge { line, purged, kept } => {
                    settle(&mut pendings, &line)?;
                    // Noted first: a power cut leaves rows too many then, never a hole.
                    let value = record::seal_fact(&line.name, line::PURGED, &purged);
                    line.meta.insert(line::PURGED, value)?;
                    self.leftovers
                        .retain(|other| !Arc::ptr_eq(&other.line, &line));
                    self.leftovers.push(Leftover::of(line, purged, kept));
                }
                Task::Forget { name } => {
                    pendings.retain(|pending| pending.line.name != name);
                    self.leftovers.retain(|other| other.line.name != name);
                    self.rows.drop_tree(line::log_tree(&name))?;
                    self.rows.drop_tree(line::meta_tree(&name))?;
                }
                Task::Commit { line } => {
                    if line.committed_waits() {
                        let _with_the_rest = pending(&mut pendings, &line);
                    }
                }
                Task::Barrier => {}
            }
        }
        for pending in pendings {
            apply(pending)?;
        }
        Ok(changed)
    }

    fn sync(&mut self, written: Destination) -> io::Result<()> {
        let syncs = !planted::is(Fault::SkipSync);
        match written {
            Destination::Journal if syncs => self.journal.sync()?,
            Destination::Journal => {}
            Destination::Sled => {
                self.witness.advance();
                self.witness.store(self.rows.nameless())?;
                if syncs {
                    self.sync.sync()?;
                }
                self.journal.rewind();
            }
        }
        self.witness.note()?;
        self.syncs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// sled may panic on a broken disk; those who wait must hear of it all the same.
#[cfg(not(feature = "simulation"))]
fn guarded<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(io::Error::other("the store panicked")))
}

#[cfg(feature = "simulation")]
fn guarded<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    work()
}

fn pending<'a>(pendings: &'a mut Vec<Pending>, line: &Arc<LineStore>) -> &'a mut Pending {
    let at = pendings
        .iter()
        .position(|pending| Arc::ptr_eq(&pending.line, line))
        .unwrap_or_else(|| {
            pendings.push(Pending {
                line: Arc::clone(line),
                appends: Appends {
                    line: line.name.clone(),
                    ..Appends::default()
                },
                meta: Batch::default(),
                ticket: 0,
            });
            pendings.len() - 1
        });
    #[allow(
        clippy::indexing_slicing,
        reason = "the position was found, or pushed, just above"
    )]
    &mut pendings[at]
}

/// Applies what is pending for the line, before something that must see it in the trees.
fn settle(pendings: &mut Vec<Pending>, line: &Arc<LineStore>) -> io::Result<()> {
    match pendings
        .iter()
        .position(|pending| Arc::ptr_eq(&pending.line, line))
    {
        Some(at) => apply(pendings.swap_remove(at)),
        None => Ok(()),
    }
}

fn apply(mut pending: Pending) -> io::Result<()> {
    let appends = pending.take_appends();
    let line = pending.line;
    appends.store(&line.log, &line.meta)?;
    line.meta.apply_batch(pending.meta)?;
    line.written(pending.ticket);
    Ok(())
}

impl Pending {
    fn append(&mut self, entries: Vec<record::Encoded>, ticket: u64) {
        let entries = entries.into_iter().map(|(at, bytes)| (at, bytes.into()));
        self.appends.entries.extend(entries);
        self.ticket = ticket;
    }

    /// Takes the entries, with the latest commit mark that they cover.
    fn take_appends(&mut self) -> Appends {
        let mut appends = std::mem::take(&mut self.appends);
        appends.committed = self.line.take_committed(self.ticket).or(appends.committed);
        appends
    }
}

impl Leftover {
    pub(super) fn of(line: Arc<LineStore>, purged: LogId, kept: Kept) -> Self {
        Self {
            line,
            next: 0,
            purged,
            kept,
        }
    }

    /// Removes some whole entries, and says whether there are more: of one that is half there a log
    /// could not be opened.
    pub(super) fn step(&mut self) -> io::Result<bool> {
        let range = record::key(self.next, 0)..=record::key(self.purged.index, u16::MAX);
        let mut batch = Batch::default();
        let mut bytes = 0;
        for row in self.line.log.range(range) {
            let (key, value) = row?;
            let Some(span) = record::span(&key, &value) else {
                continue;
            };
            if bytes >= STEP_BYTES && span.0 > self.next {
                self.next = span.0;
                self.line.log.apply_batch(batch)?;
                return Ok(true);
            }
            self.next = span.0;
            bytes += value.len();
            if span.1 <= self.purged.index && !self.kept.overlaps(span) {
                batch.remove(key);
            }
        }
        self.line.log.apply_batch(batch)?;
        Ok(false)
    }
}

/// Removes the entries from `from` on, in one batch: half a truncation could leave a hole.
fn truncate(line: &LineStore, from: u64) -> io::Result<()> {
    let mut batch = Batch::default();
    for row in line.log.range(record::key(from, 0)..) {
        let (key, _) = row?;
        batch.remove(key);
    }
    if let Some((key, value)) = line.row_across(from)? {
        let (key, value) = record::shortened(&line.name, &key, &value, from)?;
        batch.insert(&key, value);
    }
    line.log.apply_batch(batch)?;
    Ok(())
}
