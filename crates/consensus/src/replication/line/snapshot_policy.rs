//! Decides when to build snapshots: less often for large states, and staggered across nodes and lines.

use std::sync::Arc;
use std::time::Duration;

use domain::LineId;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::Semaphore;

use crate::replication::line::Line;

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

/// Builds snapshots of the line for as long as it runs.
pub(crate) async fn snapshots(line: Line, builders: Arc<Semaphore>) {
    let mut clock = tokio::time::interval(CHECK_EVERY);
    clock.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut previous = 0;
    loop {
        clock.tick().await;
        let applied = line.applied().borrow().map_or(0, |log_id| log_id.index);
        let since = applied.saturating_sub(line.snapshot_index().unwrap_or(0));
        let is_busy = applied.saturating_sub(previous) >= BUSY_ENTRIES;
        previous = applied;
        if since < due_after(&line, is_busy) {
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
    }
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
