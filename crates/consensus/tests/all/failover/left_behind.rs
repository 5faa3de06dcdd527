//! Nodes and genesis files that a promotion makes obsolete, and those that only appear obsolete
//! (replication.md, "Promotion", "Reinstate").

use consensus::storage::layout;
use domain::NodeId;
use domain::topology::centre::nodes::Change;
use domain::topology::promotion::{FreezeId, PromotionOrder};
use domain::topology::protection::Mode;

use crate::failover::disaster::promote;
use crate::failover::promotion::{
    freeze_nodes, freeze_west, send_order, signed_order, signed_order_for, six, wait_for_epoch,
};
use crate::failover::switchover::{has_primary, switchover_command};
use crate::harness::drill::{Drill, id};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, mark_proposal, until};
use crate::membership::nodes::{address_of, change, dropped_tail, submit_change, wait_for_members};
use crate::sessions::interrupted_opening::interrupt_unplanned_open;
use crate::sessions::unplanned::{order, primary_on, wait_until_primary_unreachable};

/// The old primary replaces node 6 while the west is down. The west is promoted without that entry.
#[tokio::test(flavor = "multi_thread")]
async fn node_replacement_that_a_promotion_lost_can_be_repeated_on_the_new_main_line() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    cluster.lose_disk(6);
    let again = change("west", &[(1_006, address_of(&cluster, 1, 6))], &[6]);
    submit_change(&cluster, 1, &again).await;
    cluster.inject_fault(6, "Append", RpcFault::Refuses);
    cluster.inject_fault(6, "InstallSnapshot", RpcFault::Refuses);
    cluster.start(6).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.clear_faults(6);
    for id in 4..=5 {
        cluster.start(id).await;
    }
    let west = [4, 5, 6].map(NodeId);
    let found = freeze_nodes(&cluster, 4, west[..2].to_vec()).await;
    let promotion_order = signed_order_for(&cluster, 4, "west", &west, &found);
    send_order(&cluster, 4, &promotion_order).await;
    wait_for_epoch(&cluster, &[4, 5], 2).await;
    until("node 6 reports its new id", async || {
        let response = cluster.node(4).monitor().statuses().latest(NodeId(6));
        response.is_some_and(|(_, response)| response.node == 1_006)
    })
    .await;
    submit_change(&cluster, 4, &again).await;
    wait_for_epoch(&cluster, &[6], 2).await;
    cluster.main(6).propose(mark_proposal(2)).await.unwrap();
    cluster.assert_nodes_agree().await;
}

/// Cut off from the new line, the old primary continued alone and changed the west's membership.
#[tokio::test(flavor = "multi_thread")]
async fn old_primary_is_fenced_even_if_it_changed_the_membership_of_the_promoted_centre_i9() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let found = freeze_west(&cluster, 4).await;
    send_order(&cluster, 4, &signed_order(&cluster, 4, &found)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    let address = address_of(&cluster, 1, 6);
    submit_change(&cluster, 1, &change("west", &[(1_006, address)], &[6])).await;
    until("the east has applied the replacement", async || {
        (1..=3).all(|id| {
            let state = cluster.main(id).state();
            state.secondary_nodes().any(|id| id == NodeId(1_006))
        })
    })
    .await;
    for id in 4..=5 {
        cluster.start(id).await;
    }
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
}

/// Has two operators reinstate the east.
async fn reinstate(cluster: &Cluster) {
    let back = [1, 2, 3].map(|id| (id + 1_000, address_of(cluster, 4, id)));
    let reinstatement = Change {
        tail: Some(Box::new(dropped_tail(cluster, 4).await)),
        ..change("east", &back, &[])
    };
    submit_change(cluster, 4, &reinstatement).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_node_that_is_reinstated_without_a_new_id_stays_fenced_until_it_is_replaced() {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    let found = freeze_west(&cluster, 4).await;
    let next = [(1_003, address_of(&cluster, 1, 3))];
    submit_change(&cluster, 1, &change("east", &next, &[3])).await;
    cluster.restart_as_replacement(3).await;
    until("node 3 has the old main line", async || {
        cluster.node(3).centre().is_some()
    })
    .await;
    assert!(!cluster.node(3).failover().is_fenced());
    send_order(&cluster, 4, &signed_order(&cluster, 4, &found)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;

    reinstate(&cluster).await;
    for id in 1..=2 {
        cluster.restart_as_replacement(id).await;
    }
    until("the node reports that it is fenced", async || {
        let response = cluster.node(4).monitor().statuses().latest(NodeId(1_003));
        response.is_some_and(|(_, response)| response.node == 1_003 && response.fenced)
    })
    .await;

    let next = [(2_003, address_of(&cluster, 4, 1_003))];
    submit_change(&cluster, 4, &change("east", &next, &[1_003])).await;
    cluster.restart_as_replacement(3).await;
    wait_for_members(&cluster, &[4, 5, 6], &[1_001, 1_002, 2_003]).await;
    wait_for_epoch(&cluster, &[1, 2, 3], 2).await;
    cluster.assert_nodes_agree().await;
    assert!((1..=6).all(|id| !cluster.node(id).failover().is_fenced()));
}

/// Replaces node 6 but blocks status polls, so that it does not learn this and keeps its disk.
/// Stops the east once the nodes in `knowing` have applied the change.
async fn replaced_and_not_wiped(cluster: &mut Cluster, knowing: &[u64]) {
    for id in 1..=5 {
        cluster.inject_fault(id, "GetNodeStatus", RpcFault::Refuses);
    }
    let next = [(1_006, address_of(cluster, 1, 6))];
    submit_change(cluster, 1, &change("west", &next, &[6])).await;
    until("the nodes have applied the replacement", async || {
        knowing.iter().all(|id| {
            let state = cluster.main(*id).state();
            state.secondary_nodes().any(|id| id == NodeId(1_006))
        })
    })
    .await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
}

/// Promotes the west with nodes 4 and 5, and checks that its node `third` cannot be frozen.
async fn promote_without(cluster: &Cluster, third: u64) {
    let west = [4, 5, third].map(NodeId);
    until("the excluded node responds", async || {
        let response = cluster.node(4).failover_client().freeze_nodes(
            vec![NodeId(third)],
            2,
            FreezeId([4; 16]),
            None,
        );
        let (_, report) = response.await.remove(0);
        report.unwrap_err().to_string().contains("with entries to")
    })
    .await;
    assert_eq!(cluster.node(6).failover().standing().freeze, None);
    (4..=6).for_each(|id| cluster.clear_faults(id));
    let found = freeze_nodes(cluster, 4, west.to_vec()).await;
    send_order(
        cluster,
        4,
        &signed_order_for(cluster, 4, "west", &west, &found),
    )
    .await;
    wait_for_epoch(cluster, &[4, 5], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_excludes_a_node_that_has_not_yet_learned_that_it_was_replaced_i9() {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    cluster.stop(6).await;
    replaced_and_not_wiped(&mut cluster, &[4, 5]).await;
    cluster.start(6).await;
    promote_without(&cluster, 1_006).await;
    cluster.restart_as_replacement(6).await;
    wait_for_epoch(&cluster, &[6], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_excludes_a_replaced_node_even_if_its_peers_missed_the_replacement_i9() {
    let mut cluster = six(Mode::Async).await;
    cluster.assert_nodes_agree().await;
    for id in 4..=5 {
        cluster.stop(id).await;
    }
    replaced_and_not_wiped(&mut cluster, &[6]).await;
    for id in 4..=5 {
        cluster.start(id).await;
    }
    promote_without(&cluster, 6).await;
}

/// Promotes the west, reinstates the east, and switches the primary back to the east.
async fn in_the_second_epoch() -> Drill {
    let mut drill = Drill::running().await;
    promote(&drill).await;
    wait_for_epoch(&drill.cluster, &[4, 5, 6], 2).await;
    reinstate(&drill.cluster).await;
    for node in 1..=3 {
        drill.cluster.restart_as_replacement(node).await;
    }
    until("replication to the east is synchronous", async || {
        let state = drill.cluster.main(4).state();
        state.header().protection.degraded_since.is_none()
    })
    .await;
    drill.operator("op1", switchover_command("east")).await;
    until("the switchover has completed", async || {
        let east = [1_001, 1_002, 1_003];
        let leads = drill.cluster.leader().is_some_and(|node| node <= 3);
        leads && (1..=6).all(|node| has_primary(&drill.cluster.main(node), "east", &east))
    })
    .await;
    drill
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_keeps_the_genesis_of_a_session_still_being_opened_without_the_primary_i9() {
    let mut drill = in_the_second_epoch().await;
    drill.end_session_1().await;
    drill.approve().await;
    let end = drill.cluster.assert_nodes_agree().await;
    let last = interrupt_unplanned_open(&mut drill, RpcFault::LosesResponse).await;
    let accepted = (4..=6).find(|node| !drill.cluster.node(*node).branches().geneses().is_empty());
    let node = drill.cluster.node(accepted.unwrap()).clone();
    let ordered = node.branches().geneses();
    // Add an unwanted genesis: its removal shows that the node's clean-up has run.
    node.branches()
        .fork(&id("S9"), end, &node.main().state())
        .await
        .unwrap();
    primary_on(&mut drill, last).await;
    until("the unwanted genesis is deleted", async || {
        node.branches()
            .geneses()
            .iter()
            .all(|(session, _)| *session != id("S9"))
    })
    .await;
    assert_eq!(node.branches().geneses(), ordered);
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_cleanup_keeps_the_genesis_of_a_session_just_opened_without_the_primary_i9() {
    let drill = in_the_second_epoch().await;
    drill.end_session_1().await;
    drill.approve().await;
    let end = drill.cluster.assert_nodes_agree().await;
    let node = drill.cluster.node(5).clone();
    // Writing a refusal into a FIFO blocks all other branch changes until the test reads the FIFO.
    let pipe = layout::genesis(node.data(), &id("S8")).with_extension("refused");
    std::fs::create_dir_all(pipe.parent().unwrap()).unwrap();
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.unwrap().success());
    let slow = node.clone();
    tokio::spawn(async move { slow.branches().refuse_branch(&id("S8")).await });
    for session in ["S2", "S9"] {
        let state = node.main().state();
        node.branches()
            .fork(&id(session), end, &state)
            .await
            .unwrap();
    }
    for target in 1..=6 {
        let method = if target <= 3 {
            "GetNodeStatus"
        } else {
            "DecideUnplanned"
        };
        drill
            .cluster
            .inject_fault(target, method, RpcFault::Refuses);
    }
    // Prevent node 5 from learning the order again from node 4.
    drill
        .cluster
        .inject_fault(4, "GetNodeStatus", RpcFault::Refuses);
    wait_until_primary_unreachable(&drill).await;
    let opened = order(&drill, 4).await;
    std::fs::read(&pipe).unwrap();
    until("the unwanted genesis is deleted", async || {
        node.branches()
            .geneses()
            .iter()
            .all(|(session, _)| *session != id("S9"))
    })
    .await;
    assert_eq!(
        node.branches().geneses(),
        [(id("S2"), opened.unwrap().genesis)]
    );
}

/// Leaves node 6 in epoch 1. Returns the order for epoch 2, which includes node 6, and the order
/// for epoch 3, which fences it.
async fn two_epochs_missed() -> (Cluster, PromotionOrder, PromotionOrder) {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.inject_fault(6, "ShowCertificate", RpcFault::Refuses);
    let two = [4, 5].map(NodeId);
    let second = signed_order(&cluster, 4, &freeze_nodes(&cluster, 4, two.to_vec()).await);
    send_order(&cluster, 4, &second).await;
    wait_for_epoch(&cluster, &[4, 5], 2).await;
    // A node that missed an epoch validates only the order's signatures and centre.
    let found = freeze_nodes(&cluster, 4, two.to_vec()).await;
    let third = signed_order_for(&cluster, 4, "east", &two, &found);
    (cluster, second, third)
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_message_about_an_older_promotion_does_not_override_a_newer_promotion_i12() {
    let (cluster, second, third) = two_epochs_missed().await;
    let late = cluster.node(6);
    assert!(late.failover().accept(third.clone()).await.unwrap().fenced);
    late.failover().accept(second).await.unwrap_err();
    assert_eq!(late.failover().standing().accepted, Some(third));
}

/// Single-threaded, so that both promotion orders arrive in sequence, before the line begins.
#[tokio::test]
async fn node_fenced_by_a_later_promotion_never_starts_the_main_line_of_an_earlier_one_i12() {
    let (cluster, second, third) = two_epochs_missed().await;
    let late = cluster.node(6);
    let (begins, stops) = tokio::join!(
        late.failover().accept(second),
        late.failover().accept(third.clone())
    );
    assert!(!begins.unwrap().fenced && stops.unwrap().fenced);
    // This call waits for any work that the first order started.
    late.failover().accept(third).await.unwrap();
    assert_eq!(late.main().reference().epoch, 1);
}

/// Promotes the west with nodes 4 and 5, once for each of these epochs.
async fn promote_without_node_6(cluster: &Cluster, epochs: std::ops::RangeInclusive<u64>) {
    for epoch in epochs {
        let found = freeze_nodes(cluster, 4, vec![NodeId(4), NodeId(5)]).await;
        send_order(cluster, 4, &signed_order(cluster, 4, &found)).await;
        wait_for_epoch(cluster, &[4, 5], epoch).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_missed_two_promotions_of_its_centre_votes_again() {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    for id in [1, 2, 3, 6] {
        cluster.stop(id).await;
    }
    promote_without_node_6(&cluster, 2..=3).await;
    cluster.start(6).await;
    wait_for_epoch(&cluster, &[6], 3).await;
    until("node 6 votes", async || {
        cluster
            .main(6)
            .group()
            .membership()
            .voters
            .contains(&NodeId(6))
    })
    .await;
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_rival_line_is_fenced_although_it_missed_later_promotions_i12() {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    for id in 1..=5 {
        cluster.stop(id).await;
    }
    let found = freeze_nodes(&cluster, 6, vec![NodeId(6)]).await;
    send_order(&cluster, 6, &signed_order(&cluster, 6, &found)).await;
    wait_for_epoch(&cluster, &[6], 2).await;
    cluster.stop(6).await;
    for id in [4, 5] {
        cluster.start(id).await;
    }
    promote_without_node_6(&cluster, 2..=4).await;
    cluster.start(6).await;
    until("node 6 is fenced", async || {
        cluster.node(6).failover().is_fenced()
    })
    .await;
    assert_eq!(cluster.main(6).reference().epoch, 2);
}
