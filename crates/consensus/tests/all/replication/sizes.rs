//! Small clusters: one node in each of two centres, and a single centre.

use crate::crash::assert_converges;
use crate::failover::promotion::{
    freeze_west, has_mark, running, send_order, signed_order, wait_for_epoch,
};
use crate::failover::switchover::switchover_command;
use crate::harness::{Cluster, mark_proposal, operator_proposal, until};
use crate::membership::nodes::{address_of, change, dropped_tail, submit_change, wait_for_members};
use consensus::replication::line::Error;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::centre::nodes::Change;
use domain::topology::protection::Mode;
use domain::{NodeId, Rejection};

async fn mark(cluster: &Cluster, at: u64, mark: u64) {
    let done = cluster.main(at).propose(mark_proposal(mark)).await.unwrap();
    assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
}

async fn switches_to(cluster: &Cluster, at: u64, to: &str) {
    until("the switchover begins", async || {
        let main = cluster.main(at);
        let begun = main
            .propose(operator_proposal(&main, "op1", switchover_command(to)))
            .await;
        begun.is_ok_and(|outcome| matches!(outcome.result, ApplyResult::Done(_)))
    })
    .await;
}

fn degraded(cluster: &Cluster, at: u64) -> bool {
    let state = cluster.main(at).state();
    state.header().protection.degraded_since.is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_node_cluster_switches_over_in_both_directions() {
    let mut cluster = running(1, 1, Mode::Sync).await;
    mark(&cluster, 2, 1).await;
    switches_to(&cluster, 1, "west").await;
    assert_converges(&cluster, "west", &[2], &[1]).await;
    mark(&cluster, 1, 2).await;
    switches_to(&cluster, 2, "east").await;
    assert_converges(&cluster, "east", &[1], &[1, 2]).await;
    // Each node resumes after a restart.
    for id in 1..=2 {
        cluster.stop(id).await;
        cluster.start(id).await;
    }
    assert_converges(&cluster, "east", &[1], &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_node_cluster_in_strict_mode_requires_the_secondary_node() {
    let mut cluster = running(1, 1, Mode::Strict).await;
    mark(&cluster, 1, 1).await;
    until("node 2 has the write", async || has_mark(&cluster, 2, 1)).await;
    cluster.stop(2).await;
    let alone = cluster.main(1).propose(mark_proposal(2)).await;
    assert_eq!(alone.unwrap_err(), Error::OutcomeUnknown);
    let read = cluster.main(1).read_index().await;
    assert_eq!(read.unwrap_err(), Error::SecondaryUnreachable);
    cluster.start(2).await;
    until("reads succeed again", async || {
        cluster.main(2).read_index().await.is_ok()
    })
    .await;
    until("node 2 has the write", async || has_mark(&cluster, 2, 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_node_cluster_degrades_without_the_secondary_and_recovers() {
    let mut cluster = running(1, 1, Mode::Sync).await;
    cluster.stop(2).await;
    mark(&cluster, 1, 1).await;
    assert!(degraded(&cluster, 1));
    cluster.start(2).await;
    until("replication has recovered", async || {
        !degraded(&cluster, 1) && !degraded(&cluster, 2)
    })
    .await;
    assert_converges(&cluster, "east", &[1], &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_node_cluster_promotes_the_secondary_and_reinstates_the_old_primary() {
    let mut cluster = running(1, 1, Mode::Sync).await;
    mark(&cluster, 1, 1).await;
    cluster.stop(1).await;
    let found = freeze_west(&cluster, 2).await;
    send_order(&cluster, 2, &signed_order(&cluster, 2, &found)).await;
    wait_for_epoch(&cluster, &[2], 2).await;
    mark(&cluster, 2, 2).await;
    cluster.start(1).await;
    until("the old primary has stopped", async || {
        cluster.main(1).running().is_err()
    })
    .await;
    let tail = dropped_tail(&cluster, 2).await;
    let kept = cluster
        .node(2)
        .dropped_tails()
        .replicate_tail(&tail, vec![NodeId(2)])
        .await;
    assert_eq!(kept.len(), 1);
    let back = Change {
        tail: Some(Box::new(tail)),
        ..change("east", &[(1_001, address_of(&cluster, 2, 1))], &[])
    };
    submit_change(&cluster, 2, &back).await;
    cluster.restart_as_replacement(1).await;
    wait_for_members(&cluster, &[2], &[1_001]).await;
    until("replication is synchronous", async || {
        !degraded(&cluster, 2)
    })
    .await;
    switches_to(&cluster, 2, "east").await;
    assert_converges(&cluster, "east", &[1_001], &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_a_secondary_centre_accepts_writes_in_every_replication_mode() {
    for mode in [Mode::Async, Mode::Sync, Mode::Strict] {
        let mut cluster = running(1, 0, mode).await;
        mark(&cluster, 1, 1).await;
        assert!(!degraded(&cluster, 1));
        let main = cluster.main(1);
        let nowhere = main
            .propose(operator_proposal(&main, "op1", switchover_command("west")))
            .await;
        let nowhere = nowhere.unwrap().result;
        assert_eq!(nowhere, ApplyResult::Rejected(Rejection::NoSuchCentre));
        drop(main);
        cluster.stop(1).await;
        cluster.start(1).await;
        assert_converges(&cluster, "east", &[1], &[1]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_centre_of_three_nodes_keeps_serving_while_a_lost_node_is_replaced() {
    let mut cluster = running(3, 0, Mode::Strict).await;
    mark(&cluster, 2, 1).await;
    let leader = cluster.wait_leader().await;
    cluster.stop(leader).await;
    cluster.lose_disk(leader);
    let other = leader % 3 + 1;
    until("two of three voters commit a write", async || {
        cluster.main(other).propose(mark_proposal(2)).await.is_ok()
    })
    .await;
    let address = address_of(&cluster, other, leader);
    let next = leader + 1_000;
    submit_change(
        &cluster,
        other,
        &change("east", &[(next, address)], &[leader]),
    )
    .await;
    cluster.start(leader).await;
    assert_eq!(cluster.node(leader).id(), NodeId(next));
    let mut voters: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    voters.push(next);
    wait_for_members(&cluster, &voters, &[]).await;
    assert_converges(&cluster, "east", &voters, &[1, 2]).await;
}
