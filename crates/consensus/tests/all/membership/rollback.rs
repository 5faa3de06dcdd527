//! Nodes that start on an older copy of their data folder.

use std::path::Path;

use consensus::Node;
use consensus::cluster::node::Error;
use domain::NodeId;
use domain::topology::protection::Mode;
use tempfile::TempDir;

use crate::failover::promotion::{has_mark, six};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, mark_proposal, until};
use crate::membership::nodes::{address_of, change, submit_change, wait_for_members};

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Stops a node, and waits until it has unlocked its data folder.
async fn stop(cluster: &mut Cluster, id: u64) {
    cluster.stop(id).await;
    until("the folder is unlocked", async || {
        consensus::storage::store::Disk::open(cluster.data(id)).is_ok()
    })
    .await;
}

/// Copies a node's folder, and then has the node acknowledge the marks 1 to 20.
async fn snapshot_then_write(cluster: &mut Cluster, id: u64) -> TempDir {
    let snapshot = tempfile::tempdir().unwrap();
    stop(cluster, id).await;
    copy_folder(cluster.data(id), snapshot.path());
    cluster.start(id).await;
    for mark in 1..=20 {
        until("the mark is written", async || {
            cluster.main(id).propose(mark_proposal(mark)).await.is_ok()
        })
        .await;
        until("the node has the mark", async || {
            has_mark(cluster, id, mark)
        })
        .await;
    }
    snapshot
}

async fn start_on(cluster: &mut Cluster, id: u64, snapshot: &TempDir) {
    cluster.lose_disk(id);
    copy_folder(snapshot.path(), cluster.data(id));
    cluster.start(id).await;
}

async fn wait_for_rollback_stop(cluster: &Cluster, id: u64) {
    until("the node stops its line", async || {
        cluster.node(id).rolled_back().is_some() && cluster.main(id).running().is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_restored_from_an_outdated_disk_copy_stops_until_it_is_replaced() {
    let mut cluster = six(Mode::Sync).await;
    for (id, centre) in [(2, "east"), (5, "west")] {
        let snapshot = snapshot_then_write(&mut cluster, id).await;
        stop(&mut cluster, id).await;
        start_on(&mut cluster, id, &snapshot).await;
        wait_for_rollback_stop(&cluster, id).await;
        stop(&mut cluster, id).await;
        let refused = Node::open(cluster.config(id)).await.unwrap_err();
        assert!(matches!(refused, Error::RolledBack(_)), "{refused}");
        let advice = format!("tidemark node replace {id}");
        assert!(refused.to_string().contains(&advice), "{refused}");

        let address = address_of(&cluster, 1, id);
        submit_change(
            &cluster,
            1,
            &change(centre, &[(id + 1_000, address)], &[id]),
        )
        .await;
        cluster.start(id).await;
        assert_eq!(cluster.node(id).id(), NodeId(id + 1_000));
        until("the node catches up", async || has_mark(&cluster, id, 20)).await;
        let learners = [4, if id == 5 { 1_005 } else { 5 }, 6];
        wait_for_members(&cluster, &[1, 3, 1_002], &learners).await;
    }
    cluster.assert_nodes_agree().await;
}

/// Nodes 1 and 2 commit entries that node 3 lacks. After node 2's rollback, nodes 2 and 3 could
/// elect a leader without them. No leader is left to notice; only a restarted learner can.
#[tokio::test(flavor = "multi_thread")]
async fn voter_restored_from_an_outdated_disk_copy_cannot_help_elect_a_stale_leader_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.stop(3).await;
    let snapshot = snapshot_then_write(&mut cluster, 2).await;
    cluster.node(4).monitor().poll_peers().await;
    let progress = cluster.data(4).join("peer-progress");
    // Node 4's second save after this point must include the progress that it has just polled.
    for mark in 21..=22 {
        let before = std::fs::read(&progress).ok();
        cluster.main(2).propose(mark_proposal(mark)).await.unwrap();
        until("node 4 saves its peers' progress", async || {
            std::fs::read(&progress).ok() != before
        })
        .await;
    }
    for id in [1, 2, 4, 5, 6] {
        stop(&mut cluster, id).await;
    }
    cluster.start(4).await;
    cluster.start(3).await;
    start_on(&mut cluster, 2, &snapshot).await;
    wait_for_rollback_stop(&cluster, 2).await;
    assert_eq!(cluster.leader(), None);

    cluster.start(1).await;
    until("node 3 gets the committed entries", async || {
        has_mark(&cluster, 3, 22)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_detects_a_node_restored_from_an_outdated_disk_copy_through_replication_alone() {
    let mut cluster = six(Mode::Sync).await;
    cluster.inject_fault(6, "GetNodeStatus", RpcFault::Refuses);
    let snapshot = snapshot_then_write(&mut cluster, 6).await;
    stop(&mut cluster, 6).await;
    start_on(&mut cluster, 6, &snapshot).await;
    wait_for_rollback_stop(&cluster, 6).await;
    cluster.main(1).propose(mark_proposal(21)).await.unwrap();
}
