//! Nodes crash at each step of a planned opening after the boundary: before the branch has begun,
//! and before the main line has confirmed it.

use super::crash;
use crate::harness::drill::{Drill, id};
use crate::harness::until;
use crate::sessions::unplanned::approved;
use domain::schedule::session::{Command, Phase};
use domain::{Digest, LineId};

/// Opens session 2 while node 4 is the secondary's only running node. Without a quorum, the branch
/// cannot begin and the main line cannot confirm it.
async fn forked_on_one_node() -> (Drill, Digest) {
    let mut drill = approved().await;
    drill.cluster.stop(5).await;
    drill.cluster.stop(6).await;
    let boundary = drill.plan(Command::Open { session: id("S2") }).await.at;
    started_at_4(&drill).await;
    let genesis = drill.cluster.main(4).digests_at(boundary).unwrap().full;
    (drill, genesis)
}

async fn started_at_4(drill: &Drill) {
    until("node 4 has started the branch", async || {
        drill.cluster.node(4).branch().is_some()
    })
    .await;
    let branch = drill.cluster.node(4).branch().unwrap();
    let line = branch.state().header().line.clone();
    assert_eq!(line, LineId::Main, "the branch has no first entry yet");
}

/// Asserts that the main line has the boundary, but no confirmed genesis digest.
async fn assert_unconfirmed(drill: &Drill) {
    drill.cluster.assert_nodes_agree().await;
    for node in drill.cluster.running.keys() {
        let state = drill.cluster.main(*node).state();
        let plan = state.plan(&id("S2")).unwrap();
        assert_eq!(plan.phase, Phase::Opening, "node {node}");
        assert_eq!(plan.boundary.unwrap().digest, None, "node {node}");
    }
}

/// Restarts nodes 5 and 6, checks the branch's genesis digest, and completes the drill.
async fn finish_drill(drill: &mut Drill, genesis: Digest) {
    for node in [5, 6] {
        drill.cluster.start(node).await;
    }
    drill.wait_for_phase("S2", Phase::Open).await;
    assert_eq!(drill.wait_for_branch().await, genesis, "I1");
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_starts_only_once_if_a_node_crashes_before_the_first_branch_entry() {
    let (mut drill, genesis) = Box::pin(forked_on_one_node()).await;
    crash(&mut drill.cluster, 4).await;
    started_at_4(&drill).await;
    assert_unconfirmed(&drill).await;
    finish_drill(&mut drill, genesis).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_confirms_that_the_branch_is_open_after_the_old_leader_crashes() {
    let (mut drill, genesis) = Box::pin(forked_on_one_node()).await;
    let leader = drill.cluster.wait_leader().await;
    drill.cluster.stop(leader).await;
    until("another node leads", async || {
        drill.cluster.leader().is_some()
    })
    .await;
    assert_unconfirmed(&drill).await;
    drill.cluster.start(leader).await;
    // Next, restart every node that has the boundary.
    for node in 1..=4 {
        drill.cluster.stop(node).await;
    }
    for node in 1..=4 {
        drill.cluster.start(node).await;
    }
    started_at_4(&drill).await;
    drill.cluster.wait_leader().await;
    assert_unconfirmed(&drill).await;
    finish_drill(&mut drill, genesis).await;
}
