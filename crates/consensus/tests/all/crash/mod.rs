//! A node crashes at each step of each operation, and restarts from its disk. The operation must
//! end up complete or not done at all, never half done (I9).

mod fork;
mod nodes;
mod opening;
mod promotion;
mod rollover;
mod switchover;

use crate::failover::promotion::has_mark;
use crate::failover::switchover::has_primary;
use crate::harness::{Cluster, mark_proposal, until};

/// Asserts that all nodes agree on the primary and its voters, exactly one of those voters leads,
/// writes succeed, and no acknowledged mark is lost.
pub(crate) async fn assert_converges(
    cluster: &Cluster,
    primary: &str,
    voters: &[u64],
    acknowledged: &[u64],
) {
    until("all nodes know the same primary", async || {
        let mut nodes = cluster.running.values();
        nodes.all(|running| has_primary(&running.node.main(), primary, voters))
    })
    .await;
    until("a write is acknowledged", async || {
        let last = *cluster.running.keys().next_back().unwrap();
        cluster
            .main(last)
            .propose(mark_proposal(9_000))
            .await
            .is_ok()
    })
    .await;
    cluster.assert_nodes_agree().await;
    for id in cluster.running.keys() {
        for mark in acknowledged {
            assert!(has_mark(cluster, *id, *mark), "mark {mark} at node {id}");
        }
    }
    until("exactly one node of the primary leads", async || {
        let leading = cluster.running.values().map(|running| &running.node);
        let leading: Vec<u64> = leading
            .filter(|node| node.main().is_leader())
            .map(|node| node.id().0)
            .collect();
        matches!(leading.as_slice(), [leader] if voters.contains(leader))
    })
    .await;
}

/// Stops a node abruptly, clears its RPC faults, and restarts it from its disk.
async fn crash(cluster: &mut Cluster, id: u64) {
    cluster.stop(id).await;
    cluster.clear_faults(id);
    cluster.start(id).await;
}
