//! Two conflicting promotion orders for the same epoch (replication.md, "Promotion", 6).

use crate::failover::promotion::{
    freeze_west, has_mark, send_order, signed_order, six, wait_for_epoch,
};
use crate::harness::{Cluster, approved_by, mark_proposal, until};
use crate::membership::nodes::{address_of, change, submit_change, wait_for_members};
use domain::NodeId;
use domain::access::approval::Act;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::protection::Mode;

async fn write_mark(cluster: &Cluster, at: u64, mark: u64) {
    let done = cluster.main(at).propose(mark_proposal(mark)).await.unwrap();
    assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
}

/// Splits the secondary into node 4 and nodes 5 and 6. Each side starts its own line of epoch 2,
/// with the other side declared dead. Then the split heals.
async fn healed_split_brain() -> Cluster {
    let mut cluster = six(Mode::Sync).await;
    write_mark(&cluster, 1, 1).await;
    until("the west has the write", async || {
        (4..=6).all(|id| has_mark(&cluster, id, 1))
    })
    .await;
    for id in [1, 2, 3, 5, 6] {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    assert_eq!(reports.len(), 1);
    let alone = signed_order(&cluster, 4, &reports);
    send_order(&cluster, 4, &alone).await;
    wait_for_epoch(&cluster, &[4], 2).await;
    write_mark(&cluster, 4, 40).await;
    cluster.stop(4).await;
    for id in 5..=6 {
        cluster.start(id).await;
    }
    let reports = freeze_west(&cluster, 5).await;
    assert_eq!(reports.len(), 2);
    let both = signed_order(&cluster, 5, &reports);
    assert_eq!(
        both.terms.genesis, alone.terms.genesis,
        "same initial state"
    );
    send_order(&cluster, 5, &both).await;
    wait_for_epoch(&cluster, &[5, 6], 2).await;
    write_mark(&cluster, 6, 50).await;
    cluster.start(4).await;
    cluster
}

async fn wait_until_both_lines_stop(cluster: &Cluster) {
    until("both lines have stopped on the conflict", async || {
        (4..=6).all(|id| {
            let standing = cluster.node(id).failover().standing();
            standing.conflicting.is_some() && cluster.main(id).running().is_err()
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_halves_of_a_split_secondary_stop_if_both_were_promoted() {
    let mut cluster = healed_split_brain().await;
    wait_until_both_lines_stop(&cluster).await;
    let standing_of = |id: u64| cluster.node(id).failover().standing();
    assert_eq!(
        standing_of(4).conflicting.unwrap().terms,
        standing_of(5).accepted.unwrap().terms
    );
    for id in 5..=6 {
        assert_eq!(
            standing_of(id).conflicting.unwrap().terms,
            standing_of(4).accepted.unwrap().terms
        );
    }
    for id in 4..=6 {
        assert!(
            cluster
                .main(id)
                .propose(mark_proposal(60 + id))
                .await
                .is_err()
        );
    }
    // Neither a restart nor releasing a freeze resumes either line.
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    for id in 4..=6 {
        cluster.start(id).await;
    }
    for (node, report) in freeze_west(&cluster, 5).await {
        let released = cluster
            .node(5)
            .failover_client()
            .request_release(node, report.freeze.id)
            .await;
        released.unwrap();
    }
    wait_until_both_lines_stop(&cluster).await;
    assert!(!has_mark(&cluster, 4, 50) && !has_mark(&cluster, 5, 40));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_split_brain_the_half_that_operators_choose_continues_and_the_other_is_wiped() {
    let mut cluster = healed_split_brain().await;
    wait_until_both_lines_stop(&cluster).await;
    // A new promotion order resolves the conflict. It excludes node 4, which has the other line.
    let reports = freeze_west(&cluster, 5).await;
    let nodes: Vec<u64> = reports.keys().map(|node| node.0).collect();
    assert_eq!(nodes, [5, 6]);
    let next = signed_order(&cluster, 5, &reports);
    assert_eq!(next.terms.epoch, 3);
    send_order(&cluster, 5, &next).await;
    wait_for_epoch(&cluster, &[5, 6], 3).await;
    assert!((5..=6).all(|id| cluster.node(id).failover().standing().conflicting.is_none()));
    write_mark(&cluster, 5, 51).await;
    until("the other half receives the order", async || {
        cluster.node(4).failover().standing().diverged_epoch == 3
    })
    .await;
    assert!(cluster.main(4).running().is_err());
    assert!(has_mark(&cluster, 4, 40), "its writes stay readable");
    cluster.stop(4).await;
    cluster.start(4).await;
    assert!(cluster.main(4).running().is_err(), "unchanged by a restart");
    let address = address_of(&cluster, 5, 4);
    submit_change(&cluster, 5, &change("west", &[(1_004, address)], &[4])).await;
    cluster.restart_as_replacement(4).await;
    assert_eq!(cluster.node(4).id(), NodeId(1_004));
    assert!(
        cluster.data(4).join("audit.4").is_dir(),
        "audit trails are kept"
    );
    wait_for_members(&cluster, &[5, 6, 1_004], &[]).await;
    until("node 4 has the other half's writes", async || {
        has_mark(&cluster, 4, 51) && has_mark(&cluster, 4, 50)
    })
    .await;
    assert!(!has_mark(&cluster, 4, 40));
    assert!(cluster.node(4).failover().standing().conflicting.is_none());

    // The old primary was down during both promotions. It stops, although it never saw epoch 2.
    for id in 1..=3 {
        cluster.start(id).await;
    }
    until("the old primary has stopped", async || {
        let stopped = |id| cluster.main(id).running().is_err();
        (1..=3).all(stopped)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_split_brain_operators_can_keep_the_minority_half_and_wipe_the_majority() {
    let mut cluster = healed_split_brain().await;
    wait_until_both_lines_stop(&cluster).await;
    let epoch = cluster.main(4).reference().epoch + 1;
    let id = domain::topology::promotion::FreezeId([9; 16]);
    let results = cluster
        .node(4)
        .failover_client()
        .freeze_nodes(vec![NodeId(4)], epoch, id, None)
        .await;
    let reports = results
        .into_iter()
        .map(|(node, report)| (node, report.unwrap()));
    let mut next = signed_order(&cluster, 4, &reports.collect());
    next.terms.left_out.clear();
    let main = cluster.main(4);
    let act = Act::Promotion(Box::new(next.terms.clone()));
    let by = ["op1", "op2"].map(|name| approved_by(&main, name, &act));
    next.by = by.into_iter().collect();
    drop(main);
    send_order(&cluster, 4, &next).await;
    wait_for_epoch(&cluster, &[4], 3).await;
    write_mark(&cluster, 4, 41).await;
    until("the other half receives the order", async || {
        (5..=6).all(|id| cluster.node(id).failover().standing().diverged_epoch == 3)
    })
    .await;
    for id in 5..=6 {
        let address = address_of(&cluster, 4, id);
        submit_change(&cluster, 4, &change("west", &[(1_000 + id, address)], &[])).await;
        cluster.restart_as_replacement(id).await;
        until("the node has node 4's writes", async || {
            has_mark(&cluster, id, 40) && has_mark(&cluster, id, 41)
        })
        .await;
        assert!(!has_mark(&cluster, id, 50));
    }
    wait_for_members(&cluster, &[4, 1_005, 1_006], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_accepted_one_promotion_reject_a_second_promotion_for_the_same_epoch() {
    let mut cluster = six(Mode::Sync).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    let mut other = order.clone();
    other.terms.reason = "another one".to_owned();
    let act = Act::Promotion(Box::new(other.terms.clone()));
    let main = cluster.main(4);
    let by = ["op1", "op2"].map(|name| approved_by(&main, name, &act));
    other.by = by.into_iter().collect();
    drop(main);
    send_order(&cluster, 4, &order).await;
    // Before the line has begun, and after.
    for _ in 0..2 {
        for id in 4..=6 {
            let response = cluster
                .node(4)
                .failover_client()
                .send_order(NodeId(id), &other)
                .await;
            let error = response.unwrap_err().to_string();
            assert!(error.contains("has accepted another"), "{error}");
            let standing = cluster.node(id).failover().standing();
            assert_eq!(standing.accepted.as_ref(), Some(&order));
        }
        wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    }
    write_mark(&cluster, 5, 1).await;
    assert_eq!(cluster.main(5).state().promotion_order(), Some(&order));
}
