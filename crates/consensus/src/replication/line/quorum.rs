//! Notices that a leader has lost its quorum. openraft's leader never steps down by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::replication::line::{HEARTBEAT_MS, Line};

/// A leader lacks a quorum once none has responded for this long. It outlasts an election timeout.
const QUORUM_SILENCE: Duration = Duration::from_secs(1);

/// Keeps `lacks_quorum` up to date while this node leads, for as long as the line runs.
pub(super) async fn watch(line: Line, lacks_quorum: Arc<AtomicBool>) {
    loop {
        line.until_leader().await;
        lacks_quorum.store(
            has_lost_quorum(&line) || line.steps_aside(),
            Ordering::SeqCst,
        );
        tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
    }
}

fn has_lost_quorum(line: &Line) -> bool {
    let metrics = line.inner.raft.metrics();
    let acknowledged = metrics.borrow_watched().last_quorum_acked;
    // A sole voter's time advances only when a learner responds.
    acknowledged.is_some_and(|sent| sent.elapsed() >= QUORUM_SILENCE)
        && line.group().membership().voters.len() > 1
}
