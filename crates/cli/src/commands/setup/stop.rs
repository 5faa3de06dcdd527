//! Stops nodes, and waits until their stores are closed.
//!
//! A store closes when its last user is gone, which can be a task that outlives the node's stop.
//! Only a closed store has emptied its journal, and only then may its folder be removed.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::storage::layout;
use server::node::Node;
use tokio::time::Instant;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Stops one node of a running cluster.
pub(super) async fn node(node: Node) {
    let data = node.lines().data().to_owned();
    node.stop().await;
    wait_until_closed(&[data]).await;
}

/// Stops all nodes of a cluster that runs in this process.
pub(crate) async fn cluster(nodes: Vec<Node>) {
    let data = |node: &Node| node.lines().data().to_owned();
    let folders: Vec<PathBuf> = nodes.iter().map(data).collect();
    Node::stop_cluster(nodes).await;
    wait_until_closed(&folders).await;
}

/// Waits for a limited time until no store in these data folders is open.
pub(crate) async fn wait_until_closed(folders: &[PathBuf]) {
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    while let Some(open) = folders.iter().find(|data| is_open(data)) {
        if Instant::now() >= deadline {
            let folder = open.display();
            tracing::warn!(%folder, "the store is still open; the next start replays its journal");
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An open store holds its folder's lock.
fn is_open(data: &Path) -> bool {
    let lock = File::open(layout::lock(data));
    lock.is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use consensus::storage::store::Disk;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_with_the_last_user_of_the_store_or_at_its_limit() {
        let folder = tempfile::tempdir().unwrap();
        let folders = [folder.path().to_owned()];
        let disk = Disk::open(folder.path()).unwrap();

        let began = Instant::now();
        wait_until_closed(&folders).await;
        assert_eq!(began.elapsed(), CLOSE_TIMEOUT);

        let held = Duration::from_secs(1);
        tokio::spawn(async move {
            tokio::time::sleep(held).await;
            drop(disk);
        });
        let began = Instant::now();
        wait_until_closed(&folders).await;
        assert!((held..held * 2).contains(&began.elapsed()));
    }
}
