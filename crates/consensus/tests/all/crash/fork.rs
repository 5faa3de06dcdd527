//! Nodes are lost at each step of a planned opening after its boundary: before the branch has begun,
//! and before the main line has confirmed it.

use super::crash;
use crate::harness::drill::{Drill, id};
use crate::harness::until;
use crate::unplanned::approved;
use domain::schedule::session::{Command, Phase};
use domain::{Digest, LineId};

/// The boundary of session 2 is taken, and node 4 alone of the secondary starts the branch: neither
/// can it begin, nor can the main line confirm it.
async fn forked_at_one() -> (Drill, Digest) {
    let mut drill = approved().await;
    drill.cluster.stop(5).await;
    drill.cluster.stop(6).await;
    let boundary = drill.plan(Command::Open { session: id("S2") }).await.at;
    started_at_4(&drill).await;
    let own = drill.cluster.main(4).digests_at(boundary).unwrap().full;
    (drill, own)
}

async fn started_at_4(drill: &Drill) {
    until("node 4 has started the branch", async || {
        drill.cluster.node(4).branch().is_some()
    })
    .await;
    let branch = drill.cluster.node(4).branch().unwrap();
    let line = branch.state().header().line.clone();
    assert_eq!(line, LineId::Main, "it has begun");
}

/// The main line knows of the boundary, and of nobody who has verified it.
async fn is_unconfirmed(drill: &Drill) {
    drill.cluster.agree().await;
    for node in drill.cluster.running.keys() {
        let state = drill.cluster.main(*node).state();
        let plan = state.plan(&id("S2")).unwrap();
        assert_eq!(plan.phase, Phase::Opening, "node {node}");
        assert_eq!(plan.boundary.unwrap().digest, None, "node {node}");
    }
}

/// The others come back: the branch is the one of the boundary, and its day goes by as any.
async fn goes_on(drill: &mut Drill, own: Digest) {
    for node in [5, 6] {
        drill.cluster.start(node).await;
    }
    drill.phase("S2", Phase::Open).await;
    assert_eq!(drill.branch_runs().await, own, "I1");
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.branch_is_gone().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_lost_between_the_start_of_the_branch_and_its_first_entry_begins_it_once() {
    let (mut drill, own) = forked_at_one().await;
    crash(&mut drill.cluster, 4).await;
    started_at_4(&drill).await;
    is_unconfirmed(&drill).await;
    goes_on(&mut drill, own).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_lost_before_the_opening_is_confirmed_leave_it_to_the_next_one() {
    let (mut drill, own) = forked_at_one().await;
    let leader = drill.cluster.wait_leader().await;
    drill.cluster.stop(leader).await;
    until("another one leads", async || {
        drill.cluster.leader().is_some()
    })
    .await;
    is_unconfirmed(&drill).await;
    drill.cluster.start(leader).await;
    // And all who know of the boundary.
    for node in 1..=4 {
        drill.cluster.stop(node).await;
    }
    for node in 1..=4 {
        drill.cluster.start(node).await;
    }
    started_at_4(&drill).await;
    drill.cluster.wait_leader().await;
    is_unconfirmed(&drill).await;
    goes_on(&mut drill, own).await;
}
