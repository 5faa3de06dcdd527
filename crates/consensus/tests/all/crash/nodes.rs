//! A node crashes at each step of wiping its data folder or joining the cluster.

use std::path::Path;
use std::time::Duration;

use super::assert_converges;
use crate::failover::promotion::{freeze_west, send_order, signed_order, six, wait_for_epoch};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, mark_proposal, snapshot_and_purge, until};
use crate::membership::nodes::{
    address_of, change, dropped_tail, ids, submit_change, wait_for_members,
};
use consensus::cluster::failover::dropped::removals;
use domain::NodeId;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::centre::nodes::Change;
use domain::topology::protection::Mode;

/// The paths that a wipe removes, in order. It moves the audit aside first, and removes the
/// `wiping` marker last.
const REMOVED: [&str; 6] = [
    "wal",
    "snapshots",
    "genesis",
    "acknowledged",
    "standing",
    "identity",
];

/// Replaces node `id` with the id `id + 1000` at the same address, through node `at`.
async fn replace(cluster: &Cluster, at: u64, centre: &str, id: u64) {
    let address = address_of(cluster, at, id);
    submit_change(
        cluster,
        at,
        &change(centre, &[(id + 1_000, address)], &[id]),
    )
    .await;
}

/// Performs the first `steps` removals of a wipe, as if a crash had interrupted it.
fn wipe_partly(data: &Path, id: u64, steps: usize) {
    assert!(data.join("wiping").is_file(), "the marker is durable");
    std::fs::rename(data.join("audit"), data.join(format!("audit.{id}"))).unwrap();
    for name in &REMOVED[..steps] {
        let path = data.join(name);
        if path.is_dir() {
            std::fs::remove_dir_all(path).unwrap();
        } else if path.exists() {
            std::fs::remove_file(path).unwrap();
        }
    }
}

/// Waits until a node has written its `wiping` marker, and then stops it.
async fn stop_at_wipe_marker(cluster: &mut Cluster, id: u64) {
    let replaced = cluster.node(id).membership().replacement_id();
    tokio::time::timeout(Duration::from_secs(30), replaced)
        .await
        .expect("the node learns its new id");
    cluster.stop(id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_replaced_while_down_rejoins_under_its_new_id() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
    // Node 5 is down while its replacement is committed.
    cluster.stop(5).await;
    replace(&cluster, 1, "west", 5).await;
    cluster.start(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(5), "id from its disk");
    cluster.restart_as_replacement(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    wait_for_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    assert_converges(&cluster, "east", &[1, 2, 3], &[1]).await;
}

/// The east is reinstated after the west's promotion. Each east node crashes at a different step.
#[tokio::test(flavor = "multi_thread")]
async fn old_primary_is_reinstated_even_if_its_nodes_crash_while_wiping_their_data() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let found = freeze_west(&cluster, 4).await;
    cluster.main(1).propose(mark_proposal(2)).await.unwrap();
    send_order(&cluster, 4, &signed_order(&cluster, 4, &found)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
    let tail = dropped_tail(&cluster, 6).await;
    let west = ids(&[4, 5, 6]).into_iter().collect();
    assert_eq!(
        cluster
            .node(6)
            .dropped_tails()
            .replicate_tail(&tail, west)
            .await
            .len(),
        3
    );
    // A node that stored the dropped tail still has it after a crash.
    super::crash(&mut cluster, 5).await;
    let rows = cluster
        .node(5)
        .dropped_tails()
        .kept_tail(&tail, 0, 1_000)
        .await
        .unwrap();
    assert_eq!(u64::try_from(rows.len()).unwrap(), tail.records());

    let back = [1_001, 1_002, 1_003].map(|id| (id, address_of(&cluster, 4, id - 1_000)));
    let back = Change {
        tail: Some(Box::new(tail.clone())),
        ..change("east", &back, &[])
    };
    submit_change(&cluster, 4, &back).await;
    // The nodes crash right after the marker, halfway, and just before the marker is removed.
    for (id, steps) in [(1, 0), (2, 3), (3, REMOVED.len())] {
        stop_at_wipe_marker(&mut cluster, id).await;
        if id > 1 {
            wipe_partly(cluster.data(id), id, steps);
        }
        cluster.start(id).await;
        assert_eq!(cluster.node(id).id(), NodeId(id + 1_000));
        let data = cluster.data(id);
        assert!(data.join(format!("audit.{id}/main.e1")).is_dir());
        assert!(!data.join("wiping").exists());
    }
    wait_for_members(&cluster, &[4, 5, 6], &[1_001, 1_002, 1_003]).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &[1]).await;
}

/// The number of dropped-tail records in one fetch.
const PAGE: u64 = 4_096;

#[tokio::test(flavor = "multi_thread")]
async fn copying_the_lost_writes_of_the_old_primary_resumes_after_a_crash() {
    let mut cluster = six(Mode::Async).await;
    let found = freeze_west(&cluster, 4).await;
    // With the west frozen in `async` mode, over a page of writes exists only in the east.
    let leader = cluster.wait_leader().await;
    let marks: Vec<u64> = (1..=PAGE + 100).collect();
    for some in marks.chunks(128) {
        let main = cluster.main(leader);
        let all = some.iter().map(|mark| main.propose(mark_proposal(*mark)));
        for done in futures::future::join_all(all).await {
            assert!(matches!(done.unwrap().result, ApplyResult::Done(_)));
        }
    }
    send_order(&cluster, 4, &signed_order(&cluster, 4, &found)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
    let tail = dropped_tail(&cluster, 6).await;
    assert!((PAGE + 1..2 * PAGE).contains(&tail.records()));

    // The new leader fetches the same records, to hold their removals. The fault below counts every
    // caller's requests, so the leader must finish first, or it may take the one page that is allowed.
    until("the leader has read the dropped records", async || {
        (4..=6).all(|id| removals::unread(&cluster.main(id).state()).next().is_none())
    })
    .await;

    let kept = async |cluster: &Cluster| {
        let rows = cluster
            .node(5)
            .dropped_tails()
            .kept_tail(&tail, 0, 10_000)
            .await
            .unwrap();
        u64::try_from(rows.len()).unwrap()
    };
    // The first page arrives, and the second fetch stalls.
    let source = tail.node.0;
    cluster.inject_fault(source, "FetchAudit", RpcFault::StallsAfter(1));
    let keeper = cluster.node(5).clone();
    let requested = tail.clone();
    let keeping = tokio::spawn(async move { keeper.dropped_tails().keep_tail(&requested).await });
    until("one page is stored", async || kept(&cluster).await > 0).await;
    assert_eq!(kept(&cluster).await, PAGE);
    assert!(!keeping.is_finished(), "the copy waits for the second page");
    keeping.abort();
    let _lost = keeping.await;
    cluster.stop(5).await;
    cluster.start(5).await;
    assert_eq!(kept(&cluster).await, PAGE, "the page survives the restart");
    // Allow only one more page. That is enough only if the copy resumes.
    cluster.inject_fault(source, "FetchAudit", RpcFault::StallsAfter(1));
    let again = cluster.node(5).dropped_tails().keep_tail(&tail);
    let again = tokio::time::timeout(Duration::from_secs(30), again).await;
    again.expect("the copy resumes").unwrap();
    assert_eq!(kept(&cluster).await, tail.records());
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_node_that_crashes_before_it_gets_a_new_id_joins_on_its_next_start() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    replace(&cluster, 1, "west", 5).await;
    stop_at_wipe_marker(&mut cluster, 5).await;
    let others = [1, 2, 3, 4, 6];
    for id in others {
        cluster.inject_fault(id, "Join", RpcFault::Stalls);
    }
    // The node wipes its folder. No peer responds to `Join`, so it must wait for its new id.
    let started = tokio::time::timeout(Duration::from_secs(2), cluster.start(5)).await;
    assert!(started.is_err(), "the node must wait for its id");
    let data = cluster.data(5);
    assert!(!data.join("wal").exists() && !data.join("wiping").exists());
    assert!(data.join("audit.5/main.e1").is_dir());
    for id in others {
        cluster.clear_faults(id);
    }
    cluster.start(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    wait_for_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    assert_converges(&cluster, "east", &[1, 2, 3], &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_keeps_its_id_after_crashing_before_first_snapshot() {
    let mut cluster = six(Mode::Sync).await;
    for mark in 1..=5 {
        cluster.main(1).propose(mark_proposal(mark)).await.unwrap();
    }
    let upto = cluster.assert_nodes_agree().await;
    // Purge the log on all nodes, so that a joining node needs a snapshot.
    for id in 1..=6 {
        snapshot_and_purge(&cluster.main(id), upto.index).await;
    }
    cluster.inject_fault(5, "InstallSnapshot", RpcFault::Refuses);
    replace(&cluster, 1, "west", 5).await;
    cluster.restart_as_replacement(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    assert!(cluster.main(5).applied().borrow().is_none());
    super::crash(&mut cluster, 5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005), "id from its disk");
    wait_for_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    assert_converges(&cluster, "east", &[1, 2, 3], &[1, 2, 3, 4, 5]).await;
}
