//! A promotion stops an old primary's node after it installed a snapshot, and before it fetched the
//! audit records that it skipped.

use domain::NodeId;
use domain::topology::protection::Mode;

use crate::failover::promotion::{freeze_west, send_order, signed_order, six, wait_for_epoch};
use crate::harness::fault::RpcFault;
use crate::harness::{mark_proposal, snapshot_and_purge, until};

#[tokio::test(flavor = "multi_thread")]
async fn dropped_records_are_listed_whole_once_the_fenced_node_has_filled_its_gap_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    cluster.stop(3).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let found = freeze_west(&cluster, 4).await;
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    cluster.main(1).propose(mark_proposal(2)).await.unwrap();
    for id in 1..=2 {
        let main = cluster.main(id);
        main.propose(mark_proposal(3)).await.unwrap();
        let applied = main.applied().borrow().unwrap();
        snapshot_and_purge(&main, applied.index).await;
        cluster.inject_fault(id, "FetchAudit", RpcFault::Refuses);
    }
    for id in 3..=6 {
        cluster.start(id).await;
    }
    until("node 3 has records after its gap", async || {
        cluster.main(3).propose(mark_proposal(4)).await.is_ok()
    })
    .await;
    send_order(&cluster, 4, &signed_order(&cluster, 4, &found)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;

    let node = cluster.node(4);
    let tails = node.dropped_tails();
    let members = [1, 2, 3].map(NodeId).into();
    let find = |id| tails.find_tail(vec![NodeId(id)], &members);
    let error = find(3).await.unwrap_err().to_string();
    assert!(error.contains("node 3 lacks audit record"), "{error}");

    cluster.clear_faults(1);
    until("node 3 has filled its gap", async || find(3).await.is_ok()).await;
    let tail = find(3).await.unwrap().tail;
    assert_eq!(tail.from, find(1).await.unwrap().tail.from);
    tails.keep_tail(&tail).await.unwrap();
    let rows = tails.kept_tail(&tail, 0, 1_000).await.unwrap();
    assert!(rows.len() >= 4);
    assert!(
        rows.iter()
            .map(|row| row.sequence)
            .eq(tail.from..tail.head.sequence)
    );
}
