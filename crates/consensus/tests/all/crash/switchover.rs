//! The leader crashes at each step of a switchover.

use super::{assert_converges, crash};
use crate::failover::promotion::six;
use crate::failover::switchover::{enter_joint_phase, switchover_command};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, mark_proposal, operator_proposal, until};
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::protection::Mode;

async fn begin(cluster: &Cluster) {
    let leader = cluster.wait_leader().await;
    let main = cluster.main(leader);
    let begun = main
        .propose(operator_proposal(&main, "op1", switchover_command("west")))
        .await;
    assert!(matches!(begun.unwrap().result, ApplyResult::Done(_)));
}

async fn mark(cluster: &Cluster, marks: std::ops::RangeInclusive<u64>) {
    for mark in marks {
        let done = cluster.main(2).propose(mark_proposal(mark)).await.unwrap();
        assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
    }
}

/// Blocks replication to the west's nodes.
fn block_replication(cluster: &Cluster) {
    for id in 4..=6 {
        cluster.inject_fault(id, "Append", RpcFault::Refuses);
        cluster.inject_fault(id, "InstallSnapshot", RpcFault::Refuses);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_completes_or_is_cancelled_if_the_leader_crashes_before_the_voters_change() {
    let mut cluster = six(Mode::Async).await;
    // The west lags too far to become voters, so this leader and the next must wait for it.
    block_replication(&cluster);
    for id in 4..=6 {
        restart_keeping_faults(&mut cluster, id).await;
    }
    mark(&cluster, 1..=100).await;
    begin(&cluster).await;
    let leader = cluster.wait_leader().await;
    assert!(!cluster.main(leader).group().membership().joint);
    cluster.stop(leader).await;
    cluster.start(leader).await;
    for id in 4..=6 {
        cluster.clear_faults(id);
    }
    let known = (1..=6).find(|id| *id != leader).unwrap();
    until("the switchover is over", async || {
        let state = cluster.main(known).state();
        state.centres().unwrap().switch.is_none()
    })
    .await;
    let state = cluster.main(known).state();
    let marks: Vec<u64> = (1..=100).collect();
    match state.primary().unwrap().name.as_str() {
        "east" => assert_converges(&cluster, "east", &[1, 2, 3], &marks).await,
        _ => return assert_converges(&cluster, "west", &[4, 5, 6], &marks).await,
    }
    // The switchover was cancelled, and can be repeated.
    until("the switchover begins again", async || {
        let main = cluster.main(known);
        let begun = main
            .propose(operator_proposal(&main, "op1", switchover_command("west")))
            .await;
        begun.is_ok_and(|outcome| matches!(outcome.result, ApplyResult::Done(_)))
    })
    .await;
    assert_converges(&cluster, "west", &[4, 5, 6], &marks).await;
}

/// Restarts a node to close its open streams, and keeps its RPC faults.
async fn restart_keeping_faults(cluster: &mut Cluster, id: u64) {
    cluster.stop(id).await;
    cluster.start(id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_completes_a_switchover_after_a_crash_during_raft_joint_consensus() {
    let mut cluster = six(Mode::Async).await;
    mark(&cluster, 1..=5).await;
    cluster.assert_nodes_agree().await;
    block_replication(&cluster);
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    begin(&cluster).await;
    enter_joint_phase(&cluster).await;
    let leader = cluster.wait_leader().await;
    cluster.stop(leader).await;
    for id in 4..=6 {
        cluster.clear_faults(id);
        cluster.start(id).await;
    }
    cluster.start(leader).await;
    assert_converges(&cluster, "west", &[4, 5, 6], &[1, 2, 3, 4, 5]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_completes_switchover_after_a_crash_following_the_voter_change() {
    let mut cluster = six(Mode::Sync).await;
    mark(&cluster, 1..=5).await;
    // No west node can become leader, and the old leader steps down at the last membership change.
    for id in 4..=6 {
        cluster.inject_fault(id, "Vote", RpcFault::Refuses);
        cluster.inject_fault(id, "TransferLeader", RpcFault::Refuses);
    }
    let leader = cluster.wait_leader().await;
    begin(&cluster).await;
    // Rarely, the old leader completes the switchover before it steps down.
    until("only the west votes", async || {
        (4..=6).any(|id| {
            let members = cluster.main(id).group().membership();
            !members.joint && members.voters.iter().all(|voter| voter.0 > 3)
        })
    })
    .await;
    crash(&mut cluster, leader).await;
    for id in 4..=6 {
        crash(&mut cluster, id).await;
    }
    assert_converges(&cluster, "west", &[4, 5, 6], &[1, 2, 3, 4, 5]).await;
}
