//! Replays a stopped main line's log, including uncommitted entries, on a copy of the state.

use std::sync::{Arc, PoisonError};

use domain::apply::planted::{self, Fault};
use domain::state::State;
use domain::topology::protection::Mode;
use domain::{Digest, LineId, LineRef, LogId, audit};
use openraft::EntryPayload;

use super::refused;
use crate::cluster::{Error, Failover, blocking};
use crate::replication::{Line, Shared};
use crate::storage::raft::{self, Proposed};
use crate::storage::{image, layout};

/// Entries that are replayed between two looks at the disk.
const PAGE: u64 = 256;

/// The state after all that is in the log of a line, committed or not.
#[derive(Debug, Clone)]
pub(crate) struct Tail {
    pub(crate) last: LogId,
    pub(crate) applied: LogId,
    pub(crate) state: State,
    pub(crate) digest: Digest,
    pub(crate) rows: Vec<audit::Row>,
    /// The weakest protection that policy asked for from the last entry known to be committed on.
    pub(crate) mode: Mode,
}

/// What a main line left in the log when it stopped for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stopped {
    /// The last entry known to be committed.
    pub(crate) applied: LogId,
    /// The last entry.
    pub(crate) last: LogId,
    /// The end of the audit chain after it.
    pub(crate) head: audit::Head,
    /// Audit records from this one on are of entries not known to be committed.
    pub(crate) uncommitted_from: u64,
}

impl Failover {
    pub(super) fn tails(&self) -> std::sync::MutexGuard<'_, Option<Tail>> {
        let tail = &self.tail;
        tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state after all that is in the stopped line's log.
    pub(super) async fn tail(&self, main: &Line) -> Result<Tail, Error> {
        if let Some(tail) = self.tails().clone() {
            return Ok(tail);
        }
        let shared = Arc::clone(&main.inner.shared);
        let epoch = main.reference().epoch;
        shared.log().barrier().await?;
        let tail = blocking(move || replay(&shared, epoch)).await?;
        *self.tails() = Some(tail.clone());
        Ok(tail)
    }

    /// The state to judge terms and signatures by. A sealed node goes on from its whole log; one that
    /// was restarted has its log before it has applied it.
    pub(super) async fn judging(&self, main: &Line) -> Result<Arc<State>, Error> {
        let epoch = main.reference().epoch;
        if self
            .standing()
            .sealed
            .is_some_and(|seal| seal.epoch > epoch)
        {
            return Ok(Arc::new(self.tail(main).await?.state));
        }
        let state = main.state();
        if has_begun(&state, epoch) {
            return Ok(state);
        }
        let shared = Arc::clone(&main.inner.shared);
        shared.log().barrier().await?;
        let tail = blocking(move || replay(&shared, epoch)).await?;
        Ok(Arc::new(tail.state))
    }

    /// Whether nothing of the main line has come here yet, as to a node that joined it a moment ago:
    /// there is nothing to judge by, nothing to go on from, and nothing that could be lost.
    pub(super) async fn is_blank(&self, main: &Line) -> Result<bool, Error> {
        let epoch = main.reference().epoch;
        if has_begun(&main.state(), epoch) {
            return Ok(false);
        }
        let shared = Arc::clone(&main.inner.shared);
        shared.log().barrier().await?;
        let tail = blocking(move || replay_any(&shared)).await?;
        Ok(!has_begun(&tail.state, epoch))
    }

    /// The state by which this node judges the terms of a promotion, and who signed them.
    ///
    /// # Errors
    /// `Promotion` when the main line has not begun here; else the disk's.
    #[crate::boxed]
    pub async fn promoted_from(&self) -> Result<Arc<State>, Error> {
        let _one_at_a_time = self.change().await?;
        self.judging(&self.local.main()).await
    }

    /// What is in the log of a main line that has stopped for good; its audit trail holds all of it
    /// when this returns.
    pub(crate) async fn stopped_tail(&self, main: &Line) -> Result<Stopped, Error> {
        let _one_at_a_time = self.change().await?;
        let tail = self.tail(main).await?;
        let uncommitted_from = tail.rows.first().map(|row| row.sequence);
        let head = write_rows(main, tail.rows).await?;
        Ok(Stopped {
            applied: tail.applied,
            last: tail.last,
            head,
            uncommitted_from: uncommitted_from.unwrap_or(head.sequence),
        })
    }

    /// The end of the audit chain that the main line of this epoch began with.
    pub(crate) async fn began_with(&self, epoch: u64) -> Result<audit::Head, Error> {
        let main = self.local.main();
        let reference = main.reference();
        if reference.epoch == epoch {
            return Ok(main.began_with());
        }
        let path = layout::beginning(self.local.data(), &LineRef { epoch, ..reference });
        blocking(move || Ok(image::read(&path)?.state.header().audit)).await
    }
}

/// Whether the main line of this epoch has begun in this state.
fn has_begun(state: &State, epoch: u64) -> bool {
    state.founding().is_some() && state.header().epoch == epoch
}

/// Puts rows that were replayed at the end of a stopped line's trail, durably; gives its end.
pub(super) async fn write_rows(main: &Line, rows: Vec<audit::Row>) -> Result<audit::Head, Error> {
    let trail = main.inner.shared.audit().clone();
    blocking(move || {
        trail
            .append(&rows)
            .map_err(crate::replication::machine::Error::from)?;
        trail
            .sync()
            .map_err(crate::replication::machine::Error::from)?;
        Ok(trail.head())
    })
    .await
}

/// Replays what the line has in its log beyond what it knows to be committed. What was appended may
/// still be on its way to the disk: `Log::barrier` comes first. Blocks.
pub(crate) fn replay(shared: &Shared, epoch: u64) -> Result<Tail, Error> {
    let tail = replay_any(shared)?;
    // Only now: a node that was restarted may have all in its log and have applied none of it.
    if !has_begun(&tail.state, epoch) {
        return Err(refused(
            "the main line has not begun here, so this node has no state to continue from",
        ));
    }
    Ok(tail)
}

/// As `replay`, of a line that may not have begun.
fn replay_any(shared: &Shared) -> Result<Tail, Error> {
    let applied = shared.applied().borrow().unwrap_or_default();
    // A line that goes on may have applied more by now.
    let mut state = State::clone(&shared.state());
    let applied = applied.max(state.header().applied);
    let (_, last) = shared.log().bounds();
    let last = last.unwrap_or(applied).max(applied);
    let last = match planted::is(Fault::PromotionWithoutTail) {
        true => applied,
        false => last,
    };
    let line = LineId::Main;
    let mut rows = Vec::new();
    // A later leader may have overwritten what follows, and a stronger promise with it.
    let mut mode = state.policy().protection;
    let mut next = applied.index.saturating_add(1);
    while next <= last.index {
        let upto = next.saturating_add(PAGE).min(last.index);
        let entries = shared.log().entries(next, upto)?;
        for entry in &entries {
            let at = raft::log_id(&entry.log_id);
            if at.index != next {
                return Err(refused(format!(
                    "log entry {next} is missing from the disk"
                )));
            }
            if let EntryPayload::Normal(Proposed(envelope)) = &entry.payload {
                rows.extend(domain::apply(&mut state, &line, at, envelope).audit);
                mode = mode.min(state.policy().protection);
            }
            next = next.saturating_add(1);
        }
        if next <= upto {
            return Err(refused(format!(
                "log entry {next} is missing from the disk"
            )));
        }
    }
    Ok(Tail {
        last,
        applied,
        digest: state.digests().full,
        state,
        rows,
        mode,
    })
}
