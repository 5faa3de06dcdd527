//! Freezes that are released during a promotion (replication.md, "Promotion"). The old primary may
//! then be fenced for a line that never begins, but the next promotion must still work.

use std::time::Duration;

use domain::NodeId;
use domain::topology::promotion::{FreezeId, Loss, PromotionOrder};
use domain::topology::protection::Mode;
use failover_rules::report::{best, stopped};
use futures::FutureExt;

use crate::failover::promotion::{
    freeze_nodes, freeze_west, has_mark, running, send_order, sign, signed_order, six,
    wait_for_epoch,
};
use crate::harness::{Cluster, mark_proposal, until};

#[tokio::test(flavor = "multi_thread")]
async fn promotion_retried_after_an_aborted_attempt_does_not_conflict_with_that_attempt() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let east: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let reports = freeze_west(&cluster, 4).await;
    let first = signed_order(&cluster, 4, &reports);
    for node in &east {
        let response = cluster
            .node(4)
            .failover_client()
            .send_order(*node, &first)
            .await;
        assert!(response.unwrap().fenced);
    }
    for (node, report) in &reports {
        let released = cluster
            .node(5)
            .failover_client()
            .request_release(*node, report.freeze.id);
        released.await.unwrap();
    }
    let response = cluster
        .node(4)
        .failover_client()
        .send_order(NodeId(4), &first)
        .await;
    assert!(response.is_err(), "the order's freezes were released");

    // Node 3 is down, and receives the second promotion order late.
    cluster.stop(3).await;
    let again = freeze_west(&cluster, 5).await;
    assert_eq!(again.len(), 3);
    let old = freeze_nodes(&cluster, 5, east.clone()).await;
    assert_eq!(old.len(), 2, "fenced nodes report their logs");
    let old: Vec<_> = old.values().collect();
    let new = best(again.values()).unwrap();
    let lost = stopped(&old, best(old.iter().copied()).unwrap(), new);
    assert!(lost.extra_entries.is_some(), "the possible loss is known");
    let second = signed_order(&cluster, 5, &again);
    for node in &east[..2] {
        let response = cluster
            .node(5)
            .failover_client()
            .send_order(*node, &second)
            .await;
        assert!(
            response.unwrap().fenced,
            "node {node} is fenced by the second order too"
        );
    }
    send_order(&cluster, 5, &second).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    cluster.main(6).propose(mark_proposal(2)).await.unwrap();
    cluster.start(3).await;
    until("node 3 has accepted the second order", async || {
        cluster.node(3).failover().standing().accepted.as_ref() == Some(&second)
    })
    .await;
    for id in 1..=6 {
        let standing = cluster.node(id).failover().standing();
        assert_eq!(standing.accepted.as_ref(), Some(&second), "node {id}");
        assert_eq!(standing.conflicting, None, "node {id}");
    }
    assert!((1..=3).all(|id| cluster.main(id).running().is_err()));
    assert!(has_mark(&cluster, 4, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_that_resumed_after_its_data_loss_was_assessed_rejects_the_promotion_i11() {
    let cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let east: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    let read = freeze_nodes(&cluster, 4, east.clone()).await;
    assert_eq!(read.len(), 3);
    for node in &east {
        assert!(
            cluster
                .node(1)
                .failover_client()
                .request_release_any(*node)
                .await
                .unwrap()
        );
    }
    until("the east accepts writes without the west", async || {
        cluster.main(1).propose(mark_proposal(2)).await.is_ok()
    })
    .await;
    let coordinator = cluster.node(4);
    for (node, report) in &read {
        let freeze = Some(report.freeze.id);
        let response = coordinator
            .failover_client()
            .send_order_if_frozen(*node, &order, freeze);
        let why = response.await.unwrap_err().to_string();
        assert!(why.contains("resumed since it was assessed"), "{why}");
    }
    assert!((1..=3).all(|id| cluster.main(id).running().is_ok()));

    // Frozen again, the old primary reports its writes since the release, and accepts the order.
    let again = freeze_nodes(&cluster, 5, east).await;
    let old: Vec<_> = again.values().collect();
    let new = best(reports.values()).unwrap();
    let lost = stopped(&old, best(old.iter().copied()).unwrap(), new);
    assert!(
        lost.had_degraded && lost.extra_entries > Some(0),
        "{lost:?}"
    );
    for (node, report) in &again {
        assert_ne!(report.freeze, read[node].freeze, "a new freeze");
        let freeze = Some(report.freeze.id);
        let response = coordinator
            .failover_client()
            .send_order_if_frozen(*node, &order, freeze);
        assert!(response.await.unwrap().fenced, "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn freezing_and_unfreezing_a_node_complete_even_if_the_caller_cancels_the_request() {
    let cluster = six(Mode::Sync).await;
    let node = cluster.node(4);
    let id = FreezeId([7; 16]);
    let cancelled = node.failover().freeze(2, id, None, None).now_or_never();
    assert!(cancelled.is_none(), "the call waits for the disk");
    until("the main line has stopped", async || {
        cluster.main(4).running().is_err()
    })
    .await;
    let cancelled = node.failover().release(id).now_or_never();
    assert!(cancelled.is_none(), "the call waits for the disk");
    until("the main line runs again", async || {
        cluster.main(4).running().is_ok()
    })
    .await;
    assert!(!node.failover().standing().stops(1));
}

/// Signs a promotion without loss for nodes 2, 3 and 4 of five, and then releases node 4.
async fn order_with_a_released_voter(cluster: &Cluster) -> PromotionOrder {
    let reports = freeze_nodes(cluster, 2, (2..=4).map(NodeId).collect()).await;
    assert_eq!(reports.len(), 3);
    let mut terms = signed_order(cluster, 2, &reports).terms;
    terms.accepted_loss = Loss::None;
    let freeze = reports[&NodeId(4)].freeze.id;
    cluster.node(4).failover().release(freeze).await.unwrap();
    sign(cluster, 2, terms)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_nodes_start_no_line_that_lacks_a_write_acknowledged_by_the_others_i11() {
    let mut cluster = running(1, 5, Mode::Strict).await;
    cluster.assert_nodes_agree().await;
    let order = order_with_a_released_voter(&cluster).await;
    until("nodes 4, 5 and 6 acknowledge a write", async || {
        cluster.main(1).propose(mark_proposal(1)).await.is_ok()
    })
    .await;
    cluster.stop(1).await;
    for id in [2, 3] {
        cluster
            .node(id)
            .failover()
            .accept(order.clone())
            .await
            .unwrap();
    }
    until("the other nodes have been read", async || {
        (4..=6).all(|id| cluster.node(id).failover().standing().stops(1))
    })
    .await;
    // Several election timeouts.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!((2..=6).all(|id| cluster.main(id).state().header().epoch == 1));

    // The runbook's way out keeps the write.
    for id in [2, 3] {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    let mut terms = signed_order(&cluster, 4, &reports).terms;
    terms.accepted_loss = Loss::None;
    let second = sign(&cluster, 4, terms);
    send_order(&cluster, 4, &second).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert!(has_mark(&cluster, 4, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn released_voter_without_later_entries_completes_a_promotion_of_three_of_five_nodes() {
    let mut cluster = running(1, 5, Mode::Strict).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
    for id in [1, 5, 6] {
        cluster.stop(id).await;
    }
    let order = order_with_a_released_voter(&cluster).await;
    for id in [2, 3] {
        cluster
            .node(id)
            .failover()
            .accept(order.clone())
            .await
            .unwrap();
    }
    wait_for_epoch(&cluster, &[2, 3, 4], 2).await;
    assert!(has_mark(&cluster, 4, 1));
}
