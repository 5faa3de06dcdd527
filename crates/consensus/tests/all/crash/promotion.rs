//! Nodes crash at each step of a promotion.

use super::{assert_converges, crash};
use crate::failover::promotion::{
    freeze_nodes, freeze_west, has_mark, send_order, signed_order, six, wait_for_epoch,
};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, mark_proposal, until};
use consensus::replication::line::Error;
use domain::NodeId;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::promotion::FreezeId;
use domain::topology::protection::Mode;

const MARKS: [u64; 3] = [1, 2, 3];

/// Starts six nodes in `strict` mode, and writes `MARKS`.
async fn cluster_with_marks() -> Cluster {
    let cluster = six(Mode::Strict).await;
    for mark in MARKS {
        let done = cluster.main(2).propose(mark_proposal(mark)).await.unwrap();
        assert!(matches!(done.result, ApplyResult::Done(_)));
    }
    cluster
}

async fn stop_primary(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.stop(id).await;
    }
}

fn reject_orders(cluster: &Cluster, nodes: &[u64]) {
    for id in nodes {
        cluster.inject_fault(*id, "ShowCertificate", RpcFault::Refuses);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_frozen_for_promotion_stays_frozen_if_it_crashes_before_responding() {
    let mut cluster = cluster_with_marks().await;
    cluster.inject_fault(5, "Seal", RpcFault::LosesResponse);
    let first = freeze_west(&cluster, 4).await;
    assert!(!first.contains_key(&NodeId(5)), "the response was lost");
    crash(&mut cluster, 5).await;
    let promised = cluster
        .node(5)
        .failover()
        .standing()
        .freeze
        .expect("the node is frozen");
    // The primary still runs, but frozen nodes acknowledge none of its entries.
    let alone = cluster.main(1).propose(mark_proposal(4)).await;
    assert_eq!(alone.unwrap_err(), Error::OutcomeUnknown);
    let reports = freeze_west(&cluster, 4).await;
    assert_eq!(reports.len(), 3);
    assert_eq!(
        reports[&NodeId(5)].freeze,
        promised,
        "a repeated request returns the same freeze"
    );
    assert!((4..=6).all(|id| !has_mark(&cluster, id, 4)));
    stop_primary(&mut cluster).await;
    send_order(&cluster, 4, &signed_order(&cluster, 4, &reports)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_frozen_for_promotion_report_the_same_last_log_entry_after_a_crash() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    let reports = freeze_west(&cluster, 6).await;
    let order = signed_order(&cluster, 6, &reports);
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    // The primary restarts first, but the frozen secondary ignores it.
    for id in 1..=6 {
        cluster.start(id).await;
    }
    until("node 1 passes its clock check", async || {
        cluster.node(1).clock_verdict().is_good()
    })
    .await;
    let alone = cluster.main(1).propose(mark_proposal(4)).await;
    assert_eq!(alone.unwrap_err(), Error::OutcomeUnknown);
    let again = freeze_west(&cluster, 5).await;
    let summary = |reports: &std::collections::BTreeMap<
        NodeId,
        consensus::cluster::failover::promotion::FreezeReport,
    >| {
        let reports = reports.values();
        let summary = reports.map(|one| (one.node, one.freeze, one.last, one.digest));
        summary.collect::<Vec<_>>()
    };
    assert_eq!(summary(&again), summary(&reports));
    stop_primary(&mut cluster).await;
    send_order(&cluster, 5, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_remembers_an_accepted_promotion_if_it_crashes_before_responding() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    cluster.inject_fault(6, "ShowCertificate", RpcFault::LosesResponse);
    let response = cluster
        .node(4)
        .failover_client()
        .send_order(NodeId(6), &order)
        .await;
    assert!(response.is_err(), "the response was lost");
    cluster.stop(6).await;
    cluster.clear_faults(6);
    // Only node 6 has the order, so the new line cannot have begun.
    reject_orders(&cluster, &[4, 5]);
    cluster.start(6).await;
    let accepted = cluster.node(6).failover().standing().accepted;
    assert_eq!(accepted.as_ref(), Some(&order));
    for id in 4..=5 {
        cluster.clear_faults(id);
    }
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn first_node_to_enter_the_new_epoch_stays_in_that_epoch_after_a_crash() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    reject_orders(&cluster, &[5, 6]);
    let response = cluster
        .node(5)
        .failover_client()
        .send_order(NodeId(4), &order)
        .await;
    assert!(response.is_ok(), "{response:?}");
    until("node 4 runs the new main line", async || {
        cluster.main(4).reference().epoch == 2
    })
    .await;
    crash(&mut cluster, 4).await;
    assert_eq!(cluster.main(4).reference().epoch, 2, "epoch from its disk");
    assert_eq!(cluster.main(4).state().header().epoch, 1, "no first entry");
    // Epoch 2 has not begun here, so the node refuses to freeze for epoch 3.
    let line = cluster.node(4).main_line_digest();
    let frozen = cluster
        .node(4)
        .failover()
        .freeze(3, FreezeId([9; 16]), line, None)
        .await;
    let why = frozen.map(drop).unwrap_err().to_string();
    assert!(why.contains("has not begun here"), "{why}");
    assert!(!cluster.node(4).failover().standing().stops(2));
    for id in 5..=6 {
        assert_eq!(cluster.main(id).reference().epoch, 1);
        cluster.clear_faults(id);
    }
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_surviving_node_completes_its_promotion_after_a_crash() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    for id in 5..=6 {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    let alone: Vec<NodeId> = reports.keys().copied().collect();
    assert_eq!(alone, [NodeId(4)]);
    send_order(&cluster, 4, &signed_order(&cluster, 4, &reports)).await;
    crash(&mut cluster, 4).await;
    wait_for_epoch(&cluster, &[4], 2).await;
    assert_converges(&cluster, "west", &[4], &MARKS).await;
    crash(&mut cluster, 4).await;
    wait_for_epoch(&cluster, &[4], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_complete_a_promotion_after_its_coordinating_node_crashes() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    reject_orders(&cluster, &[6]);
    let response = cluster
        .node(4)
        .failover_client()
        .send_order(NodeId(5), &order)
        .await;
    assert!(response.is_ok(), "{response:?}");
    // Node 4, the coordinator, crashes before accepting the order, and loses its signed copy.
    cluster.stop(4).await;
    cluster.clear_faults(6);
    wait_for_epoch(&cluster, &[5, 6], 2).await;
    // Node 4 restarts long after the operators' signatures have expired.
    for clock in cluster.clocks.values() {
        clock.set_offset_ms(3_600_000);
    }
    cluster.start(4).await;
    wait_for_epoch(&cluster, &[4], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_freeze_response_was_lost_still_joins_the_new_main_line() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    cluster.inject_fault(5, "Seal", RpcFault::LosesResponse);
    let reports = freeze_west(&cluster, 4).await;
    assert_eq!(reports.len(), 2);
    cluster.stop(5).await;
    cluster.clear_faults(5);
    send_order(&cluster, 4, &signed_order(&cluster, 4, &reports)).await;
    wait_for_epoch(&cluster, &[4, 6], 2).await;
    cluster.start(5).await;
    wait_for_epoch(&cluster, &[5], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_cannot_be_unfrozen_after_it_has_accepted_a_promotion() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    reject_orders(&cluster, &[4, 5]);
    let response = cluster.node(6).failover().accept(order.clone()).await;
    assert!(response.is_ok(), "{response:?}");
    let released = cluster
        .node(6)
        .failover()
        .release(order.terms.voters[&NodeId(6)]);
    let error = released.await.unwrap_err().to_string();
    assert!(error.contains("has no freeze"), "{error}");
    cluster.clear_faults(4);
    cluster.clear_faults(5);
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_main_line_starts_exactly_once_if_all_nodes_crash_during_promotion() {
    let mut cluster = cluster_with_marks().await;
    stop_primary(&mut cluster).await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    send_order(&cluster, 4, &order).await;
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    for id in 4..=6 {
        cluster.start(id).await;
    }
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
    let state = cluster.main(5).state();
    assert_eq!(state.promotion_order(), Some(&order));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_accepted_a_different_promotion_stops_instead_of_joining_the_new_main_line() {
    let mut cluster = six(Mode::Async).await;
    // Only node 4 of the west gets the last write.
    cluster.stop(5).await;
    cluster.stop(6).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    until("node 4 has the write", async || has_mark(&cluster, 4, 1)).await;
    stop_primary(&mut cluster).await;
    cluster.start(5).await;
    cluster.start(6).await;
    // Node 4 accepts a promotion order that no other node receives, and then crashes.
    let reports = freeze_west(&cluster, 4).await;
    assert_eq!(reports.len(), 3);
    let alone = signed_order(&cluster, 4, &reports);
    reject_orders(&cluster, &[5, 6]);
    let response = cluster
        .node(4)
        .failover_client()
        .send_order(NodeId(4), &alone)
        .await;
    response.unwrap();
    cluster.stop(4).await;
    // Nodes 5 and 6 are promoted without node 4 and its last write.
    cluster.clear_faults(5);
    cluster.clear_faults(6);
    let reports = freeze_west(&cluster, 5).await;
    assert_eq!(reports.len(), 2);
    let other = signed_order(&cluster, 5, &reports);
    assert_ne!(other.terms.genesis, alone.terms.genesis);
    send_order(&cluster, 5, &other).await;
    wait_for_epoch(&cluster, &[5, 6], 2).await;
    cluster.main(5).propose(mark_proposal(50)).await.unwrap();

    cluster.start(4).await;
    until("node 4 has stopped", async || {
        cluster.node(4).failover().standing().conflicting.is_some()
            && cluster.main(4).running().is_err()
    })
    .await;
    // Node 4's line never had a quorum without nodes 5 and 6, so their line continues.
    assert!(other.terms.excludes(&alone.terms));
    cluster.main(5).propose(mark_proposal(51)).await.unwrap();
    assert!((5..=6).all(|id| cluster.node(id).failover().standing().conflicting.is_none()));
    assert!(!has_mark(&cluster, 4, 51));
}

fn east() -> Vec<NodeId> {
    (1..=3).map(NodeId).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_old_primary_is_still_frozen_at_the_same_log_position_after_a_crash() {
    let mut cluster = cluster_with_marks().await;
    let reports = freeze_west(&cluster, 4).await;
    cluster.inject_fault(2, "Seal", RpcFault::LosesResponse);
    let read = freeze_nodes(&cluster, 4, east()).await;
    assert!(!read.contains_key(&NodeId(2)), "the response was lost");
    for id in 1..=3 {
        crash(&mut cluster, id).await;
    }
    let promised = cluster
        .node(2)
        .failover()
        .standing()
        .freeze
        .expect("the node is frozen");
    // The coordinator crashes too, and node 5 takes over.
    cluster.stop(4).await;
    let mut again = std::collections::BTreeMap::new();
    until("all nodes of the old primary respond", async || {
        again = freeze_nodes(&cluster, 5, east()).await;
        again.len() == 3
    })
    .await;
    assert_eq!(again[&NodeId(2)].freeze, promised);
    for (node, before) in &read {
        let now = &again[node];
        assert_eq!((now.freeze, now.last), (before.freeze, before.last));
    }
    let order = signed_order(&cluster, 5, &reports);
    for (node, report) in &again {
        let freeze = Some(report.freeze.id);
        let response = cluster.node(5);
        let response = response
            .failover_client()
            .send_order_if_frozen(*node, &order, freeze)
            .await;
        assert!(response.unwrap().fenced, "node {node}");
    }
    stop_primary(&mut cluster).await;
    cluster.start(4).await;
    let response = cluster.node(5).failover().accept(order.clone()).await;
    assert!(response.is_ok(), "{response:?}");
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_stays_fenced_if_it_crashes_while_being_told_of_the_promotion() {
    let mut cluster = cluster_with_marks().await;
    let reports = freeze_west(&cluster, 4).await;
    let read = freeze_nodes(&cluster, 4, east()).await;
    let order = signed_order(&cluster, 4, &reports);
    cluster.inject_fault(2, "ShowCertificate", RpcFault::LosesResponse);
    let send_to_east = async |cluster: &Cluster, node: NodeId| {
        let (response, freeze) = (cluster.node(4), Some(read[&node].freeze.id));
        let response = response
            .failover_client()
            .send_order_if_frozen(node, &order, freeze)
            .await;
        response.map(|accepted| accepted.fenced).ok()
    };
    assert_eq!(send_to_east(&cluster, NodeId(1)).await, Some(true));
    assert_eq!(
        send_to_east(&cluster, NodeId(2)).await,
        None,
        "response lost"
    );
    for id in 1..=3 {
        crash(&mut cluster, id).await;
    }
    // Node 3 is only frozen. Nodes 1 and 2 are fenced, so it can never form a quorum.
    for id in 1..=2 {
        let standing = cluster.node(id).failover().standing();
        assert_eq!(standing.accepted.as_ref(), Some(&order), "node {id}");
        assert_eq!(standing.releasable(), None, "node {id}");
    }
    assert!((1..=3).all(|id| cluster.main(id).running().is_err()));
    for node in east() {
        until("the node confirms that it is fenced", async || {
            send_to_east(&cluster, node).await == Some(true)
        })
        .await;
    }
    stop_primary(&mut cluster).await;
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &MARKS).await;
}
