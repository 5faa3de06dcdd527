//! The background task that verifies and indexes closed audit segments.
//!
//! Each step handles one segment on a short-lived thread of the lowest priority. The task has no
//! thread and no timer while it has nothing to do.

use std::io;
use std::time::Duration;

use tokio::sync::oneshot;

use super::index::{Entry, IndexError};
use super::{Error, Trail, Trails, segment};

/// The pause after a pass over the trails, so that the next pass handles several new segments at
/// once. It doubles after each failure, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// sled can loop for ever on a damaged tree. A step that takes this long is abandoned.
const STEP_MAX: Duration = Duration::from_secs(300);
/// While it verifies a long trail, the task pauses after this many segments to update the index.
const VERIFY_BATCH: usize = 64;
const LOWEST_PRIORITY: i32 = 19;

/// Verifies and indexes the node's trails for as long as it runs.
pub(crate) async fn run(trails: Trails) {
    if cfg!(feature = "simulation") {
        // Threads and sled would make a simulation non-deterministic. Searches there work without
        // an index.
        return std::future::pending().await;
    }
    let mut upkeep = Upkeep::new(trails);
    // Log the end of the first pass even if it had no work, because operators wait for that
    // message.
    let (mut pause, mut catching_up) = (PAUSE_MIN, true);
    // Give the node time to open its remaining trails.
    tokio::time::sleep(pause).await;
    loop {
        let pass = upkeep.pass().await;
        catching_up |= pass.verified > 0;
        if pass.complete {
            if std::mem::take(&mut catching_up) {
                tracing::info!("finished verifying and indexing older audit segments");
            }
            pause = PAUSE_MIN;
            tokio::time::sleep(pause).await;
            upkeep.trails.wake().notified().await;
        } else {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// The result of one pass over all open trails.
#[derive(Debug, Default)]
pub(super) struct PassReport {
    /// Segments that were verified against their summaries.
    pub(super) verified: usize,
    /// Segments whose index entries were written.
    pub(super) indexed: usize,
    /// False if a segment could not be read or the index was discarded.
    pub(super) complete: bool,
}

/// Processes the verification and indexing backlogs of a node's trails.
pub(super) struct Upkeep {
    trails: Trails,
    report: PassReport,
}

impl Upkeep {
    pub(super) fn new(trails: Trails) -> Self {
        let report = PassReport::default();
        Self { trails, report }
    }

    /// Indexes and verifies the queued segments. Indexing comes first, because searches must read
    /// unindexed segments in full. Verification goes ahead even if the index fails.
    pub(super) async fn pass(&mut self) -> PassReport {
        self.report.complete = true;
        // A damaged index is rebuilt at once. If that fails too, the next pass tries again.
        let mut index_works = self.update_index().await;
        if !index_works {
            index_works = self.update_index().await;
        }
        for trail in self.trails.intact() {
            for batch in trail.0.unverified.list().chunks(VERIFY_BATCH) {
                for first in batch {
                    self.verify(&trail, *first).await;
                }
                index_works = index_works && self.update_index().await;
            }
        }
        self.report.complete &= index_works;
        std::mem::take(&mut self.report)
    }

    async fn verify(&mut self, trail: &Trail, first: u64) {
        let segment = trail.inner().segments.get(&first).cloned();
        let Some(segment) = segment.filter(|_| trail.damage().is_none()) else {
            return;
        };
        let (line, path) = (trail.0.line.clone(), segment.path.clone());
        let result = step(move || segment::verify(&line, &segment)).await;
        match result.unwrap_or_else(|source| Err(Error::file(&path, source))) {
            Ok(()) => {
                trail.0.unverified.remove(first);
                self.report.verified += 1;
            }
            Err(error) => self.note_unreadable(trail, error),
        }
    }

    fn note_unreadable(&mut self, trail: &Trail, error: Error) {
        self.report.complete = false;
        if let Error::File { .. } = error {
            tracing::error!(%error, "cannot read an audit segment; check the data disk; retrying");
        } else {
            tracing::error!(%error, "an audit trail failed verification");
            trail.mark_damaged(error);
        }
    }

    /// Indexes the queued segments. If the index fails, this deletes it, queues all segments again,
    /// and returns false.
    async fn update_index(&mut self) -> bool {
        let Err(error) = self.index_backlog().await else {
            return true;
        };
        let index = self.trails.index();
        tracing::warn!(folder = %index.folder().display(), %error, "the audit index is unusable; rebuilding it, and scanning the trails meanwhile");
        for trail in self.trails.intact() {
            trail.queue_for_indexing();
        }
        if let Err(error) = index_step(move || index.discard()).await {
            tracing::warn!(%error, "cannot delete the audit index");
        }
        false
    }

    async fn index_backlog(&mut self) -> Result<(), IndexError> {
        let indexed_before = self.report.indexed;
        for trail in self.trails.intact() {
            if trail.0.index.is_some() {
                self.unindex_pruned(&trail).await?;
                for first in trail.0.unindexed.list() {
                    self.index_segment(&trail, first).await?;
                }
            }
        }
        if self.report.indexed > indexed_before {
            let index = self.trails.index();
            index_step(move || index.flush()).await?;
        }
        Ok(())
    }

    async fn unindex_pruned(&self, trail: &Trail) -> Result<(), IndexError> {
        let floor = trail.inner().floor.sequence;
        let first = trail
            .segment_from(0)
            .map_or(floor, |oldest| oldest.first.min(floor));
        if first == 0 {
            return Ok(());
        }
        let (index, line) = (self.trails.index(), trail.0.line.clone());
        index_step(move || index.remove_before(&line, first)).await
    }

    async fn index_segment(&mut self, trail: &Trail, first: u64) -> Result<(), IndexError> {
        let segment = trail.inner().segments.get(&first).cloned();
        let Some(segment) = segment.filter(|_| trail.damage().is_none()) else {
            return Ok(());
        };
        let (index, line) = (self.trails.index(), trail.0.line.clone());
        let written = index_step(move || {
            index.open()?;
            if index.covers(&line, &segment)? {
                return Ok(Ok(false));
            }
            match Entry::build(&line, &segment) {
                Ok(entry) => index.insert(&line, &segment, entry).map(|()| Ok(true)),
                Err(unreadable) => Ok(Err(unreadable)),
            }
        });
        match written.await? {
            Ok(written) => {
                trail.0.unindexed.remove(first);
                self.report.indexed += usize::from(written);
            }
            Err(error) => self.note_unreadable(trail, error),
        }
        Ok(())
    }
}

async fn index_step<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, IndexError> + Send + 'static,
) -> Result<T, IndexError> {
    step(work).await?
}

/// Runs blocking work on a new thread at the lowest priority. A pool thread would stay at that
/// priority, because an unprivileged process cannot raise it again.
async fn step<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("audit-upkeep".to_owned());
    thread.spawn(move || {
        // Only Linux lowers the priority of just this thread, instead of the whole process.
        if cfg!(target_os = "linux") {
            let _best_effort = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
        }
        let _abandoned = done.send(work());
    })?;
    let result = tokio::time::timeout(STEP_MAX, result).await?;
    result.map_err(|_| io::Error::other("the thread panicked"))
}
