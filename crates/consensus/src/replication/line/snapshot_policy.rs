//! Decides when to build snapshots: less often for large states, and staggered across nodes and lines.
//!
//! A quiet line takes months to reach the number of entries for a snapshot. So each audit archive
//! also purges the old entries.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use domain::audit::retention::{self, Retention};
use domain::{LineId, UnixMs};
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::Semaphore;

use crate::replication::line::Line;
use crate::runtime::blocking;
use crate::storage::raft::Proposed;
use crate::storage::store::Log;

/// The base number of entries between two snapshots.
const ENTRIES_BASE: u64 = 10_000;
/// Each node adds a different multiple of this, to stagger the snapshots.
const ENTRIES_STEP: u64 = 1_700;
const STEPS: u64 = 7;
/// A larger state makes snapshots more costly. So for every this many rows in the state, one more
/// entry must be applied before the next snapshot.
const ROWS_PER_ENTRY: u64 = 16;
/// Replaces `ROWS_PER_ENTRY` under heavy load, where throughput matters more than replay time.
const ROWS_PER_ENTRY_BUSY: u64 = 2;
/// The load is heavy if at least this many entries are applied between two checks.
const BUSY_ENTRIES: u64 = 1_000;
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long one line's snapshot build may keep this node's other line from starting its own.
const BUILD_MAX: Duration = Duration::from_secs(120);
/// An archive purges older entries. A node that was off for a weekend still catches up from the log.
const ENTRY_AGE_MS_MAX: u64 = 3 * 86_400_000;
/// The number of entries that are read from the disk at once.
const PAGE: usize = 64;

/// Builds snapshots of the line for as long as it runs.
pub(crate) async fn snapshots(line: Line, builders: Arc<Semaphore>) {
    let mut clock = tokio::time::interval(CHECK_EVERY);
    clock.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut previous = 0;
    let mut floor = retention::floor_sequence(&line.state());
    loop {
        clock.tick().await;
        let old_floor = std::mem::replace(&mut floor, retention::floor_sequence(&line.state()));
        let expired = match floor > old_floor {
            true => last_expired(&line).await,
            false => None,
        };
        let applied = line.applied().borrow().map_or(0, |log_id| log_id.index);
        let since = applied.saturating_sub(line.snapshot_index().unwrap_or(0));
        let is_busy = applied.saturating_sub(previous) >= BUSY_ENTRIES;
        previous = applied;
        if since < due_after(&line, is_busy) && expired.is_none() {
            continue;
        }
        let Ok(_permit) = builders.acquire().await else {
            return;
        };
        if let Err(error) = line.trigger_snapshot().await {
            tracing::debug!(%error, "stopped building snapshots");
            return;
        }
        wait_until_built(&line, applied).await;
        if let Some(index) = expired
            && let Err(error) = line.trigger_purge(index).await
        {
            tracing::debug!(%error, "cannot purge old log entries");
        }
    }
}

/// The index of the last entry that is old enough to purge. `None` under a legal hold.
async fn last_expired(line: &Line) -> Option<u64> {
    let (state, log) = (line.state(), line.inner.shared.log().clone());
    if Retention::from_state(&state).hold.is_some() {
        return None;
    }
    let before = state.header().clock.minus(ENTRY_AGE_MS_MAX);
    let found = blocking::run(move || last_before(&log, before))
        .await
        .ok()?;
    found
        .inspect_err(|error| tracing::warn!(%error, "cannot look for old log entries"))
        .ok()?
}

/// Reads the log up to its first command at or after `time`, and returns the index of the command
/// before that one. Blocks.
fn last_before(log: &Log, time: UnixMs) -> io::Result<Option<u64>> {
    let ((first, end), mut last) = (log.range(), None);
    for from in (first..end).step_by(PAGE) {
        for entry in log.entries(from, end.min(from + PAGE as u64) - 1)? {
            if let EntryPayload::Normal(Proposed(envelope)) = &entry.payload {
                if envelope.at >= time {
                    return Ok(last);
                }
                last = Some(entry.log_id.index);
            }
        }
    }
    Ok(last)
}

async fn wait_until_built(line: &Line, at_least: u64) {
    let mut metrics = line.inner.raft.data_metrics();
    let finished = async {
        while line.snapshot_index() < Some(at_least) && metrics.changed().await.is_ok() {}
    };
    if tokio::time::timeout(BUILD_MAX, finished).await.is_err() {
        tracing::warn!(line = %line.reference().line, "building a snapshot is taking unusually long");
    }
}

fn due_after(line: &Line, is_busy: bool) -> u64 {
    let line_shift = match line.reference().line {
        LineId::Main => 0,
        LineId::Branch { .. } => ENTRIES_STEP / 2,
    };
    let step = line.inner.peers.me().0 % STEPS;
    let rows = u64::try_from(line.state().bulk_rows()).unwrap_or(u64::MAX);
    let rows_per_entry = match is_busy {
        true => ROWS_PER_ENTRY_BUSY,
        false => ROWS_PER_ENTRY,
    };
    ENTRIES_BASE
        .saturating_add(rows / rows_per_entry)
        .saturating_add(step.saturating_mul(ENTRIES_STEP))
        .saturating_add(line_shift)
}
