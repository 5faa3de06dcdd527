//! Replays a line from this node's disk, to check the state in memory against the log (I4).

use std::sync::Arc;

use domain::{Digests, LogId};
use tokio::sync::Semaphore;

use crate::cluster::{Error, blocking};
use crate::replication::Line;

/// A replay holds a second copy of the state, so a process runs one at a time.
static REPLAYS: Semaphore = Semaphore::const_new(1);

/// The result of a replay.
#[derive(Debug, Clone, Copy)]
pub struct DiskReplay {
    /// The snapshot from which the replay started. `None` if it started at the line's first entry.
    pub snapshot: Option<LogId>,
    /// The digests of the replayed state.
    pub digests: Digests,
}

/// Rebuilds the state as it was after `entry`. It loads the last earlier snapshot and replays the
/// log.
///
/// # Errors
/// If the needed snapshot has been replaced by a newer one, or if it or the log is damaged.
#[crate::boxed]
pub async fn from_disk(line: &Line, entry: LogId) -> Result<DiskReplay, Error> {
    let permit = REPLAYS.acquire().await;
    let shared = Arc::clone(&line.inner.shared);
    shared.log().barrier().await?;
    blocking(move || {
        // The replay continues even if the caller is cancelled, so this closure must hold the
        // permit.
        let _permit = permit;
        Ok(DiskReplay {
            snapshot: shared.snapshots().at_or_before(entry),
            digests: shared.rebuild(entry)?.digests(),
        })
    })
    .await
}
