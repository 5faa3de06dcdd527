//! The link fails permanently during a switchover's joint consensus phase. Either centre can still
//! be promoted (replication.md, "Switchover").

use crate::failover::promotion::{
    freeze_nodes, has_mark, send_order, signed_order_for, six, wait_for_epoch,
};
use crate::failover::switchover::{enter_joint_phase, switchover_command};
use crate::harness::{Cluster, mark_proposal, operator_proposal, until};
use domain::NodeId;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::protection::Mode;

const MARKS: [u64; 3] = [1, 2, 3];

/// Returns a cluster stuck in joint consensus: the east and node 4 have the joint membership in
/// their logs, and nodes 5 and 6 are down.
async fn in_the_joint_phase() -> Cluster {
    let mut cluster = six(Mode::Async).await;
    for mark in MARKS {
        let done = cluster.main(2).propose(mark_proposal(mark)).await.unwrap();
        assert!(matches!(done.result, ApplyResult::Done(_)));
    }
    cluster.assert_nodes_agree().await;
    for id in 5..=6 {
        cluster.stop(id).await;
    }
    let main = cluster.main(2);
    let begun = main
        .propose(operator_proposal(&main, "op1", switchover_command("west")))
        .await;
    assert!(matches!(begun.unwrap().result, ApplyResult::Done(_)));
    drop(main);
    enter_joint_phase(&cluster).await;
    until("the membership is joint", async || {
        (1..=4).all(|id| cluster.main(id).group().membership().joint)
    })
    .await;
    cluster
}

/// Promotes one centre while its membership still includes the other centre's nodes as voters.
async fn assert_promotion_works(centre: &str, here: [u64; 3], there: [u64; 3]) {
    let mut cluster = in_the_joint_phase().await;
    for id in 1..=4 {
        cluster.stop(id).await;
    }
    for id in here {
        cluster.start(id).await;
    }
    let knows = |id: &u64| cluster.main(*id).group().membership().joint;
    assert!(here.iter().any(knows), "unchanged by a restart");
    let done = cluster.main(here[0]).propose(mark_proposal(4)).await;
    assert!(done.is_err(), "one centre alone cannot commit");
    let nodes = here.map(NodeId).to_vec();
    let found = freeze_nodes(&cluster, here[0], nodes.clone()).await;
    assert_eq!(found.len(), 3);
    let order = signed_order_for(&cluster, here[0], centre, &nodes, &found);
    send_order(&cluster, here[0], &order).await;
    wait_for_epoch(&cluster, &here, 2).await;
    let done = cluster
        .main(here[1])
        .propose(mark_proposal(5))
        .await
        .unwrap();
    assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
    for id in here {
        let state = cluster.main(id).state();
        let centres = state.centres().unwrap();
        assert_eq!(centres.primary.name.as_str(), centre);
        assert!(centres.switch.is_none());
        assert!(MARKS.iter().all(|mark| has_mark(&cluster, id, *mark)));
        assert!(!cluster.main(id).group().membership().joint);
    }
    // The other centre's nodes restart, receive the promotion order, and are fenced.
    for id in there {
        cluster.start(id).await;
    }
    until("the other centre has stopped", async || {
        there.iter().all(|id| {
            let accepted = cluster.node(*id).failover().standing().accepted;
            accepted.as_ref() == Some(&order) && cluster.main(*id).running().is_err()
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_target_can_be_promoted_if_the_link_fails_during_raft_joint_consensus() {
    assert_promotion_works("west", [4, 5, 6], [1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn original_primary_can_be_promoted_if_the_link_fails_in_the_middle_of_a_switchover() {
    assert_promotion_works("east", [1, 2, 3], [4, 5, 6]).await;
}
