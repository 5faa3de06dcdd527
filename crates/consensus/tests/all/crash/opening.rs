//! The secondary's nodes crash at each step of an unplanned opening (without the primary).

use crate::harness::drill::Drill;
use crate::harness::fault::RpcFault;
use crate::harness::until;
use crate::sessions::unplanned::{approved, order, primary_off, wait_until_primary_unreachable};
use domain::schedule::session::unplanned::Order;

async fn open_with_retries(drill: &Drill, node: u64) -> Order {
    let mut opened = Err(String::new());
    until("the session opens", async || {
        opened = order(drill, node).await;
        opened.is_ok()
    })
    .await;
    opened.unwrap()
}

/// Crashes and restarts all nodes of the secondary.
async fn crash_secondary(drill: &mut Drill) {
    for node in 4..=6 {
        drill.cluster.stop(node).await;
        drill.cluster.clear_faults(node);
    }
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    wait_until_primary_unreachable(drill).await;
}

fn inject_faults(drill: &Drill, nodes: &[u64], method: &'static str, fault: RpcFault) {
    for node in nodes {
        drill.cluster.inject_fault(*node, method, fault);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn session_opens_once_without_the_primary_if_nodes_crash_after_their_paxos_promises() {
    let mut drill = approved().await;
    primary_off(&mut drill).await;
    inject_faults(&drill, &[5, 6], "PromiseUnplanned", RpcFault::LosesResponse);
    let error = order(&drill, 4).await.unwrap_err();
    assert!(error.contains("a majority is needed"), "{error}");
    crash_secondary(&mut drill).await;
    assert!((4..=6).all(|node| drill.cluster.node(node).branch().is_none()));
    let opened = open_with_retries(&drill, 5).await;
    assert_eq!(drill.wait_for_branch().await, opened.genesis);
    assert_eq!(open_with_retries(&drill, 6).await, opened);
}

#[tokio::test(flavor = "multi_thread")]
async fn paxos_proposal_to_open_a_session_survives_a_crash_once_a_majority_accepted_it() {
    let mut drill = approved().await;
    primary_off(&mut drill).await;
    // A majority stores the order durably, but the responses are lost.
    inject_faults(&drill, &[5, 6], "AcceptUnplanned", RpcFault::LosesResponse);
    let first = drill.cluster.node(4).time();
    let error = order(&drill, 4).await.unwrap_err();
    assert!(error.contains("repeat it"), "{error}");
    let last = drill.cluster.node(4).time();
    crash_secondary(&mut drill).await;
    assert!((4..=6).all(|node| drill.cluster.node(node).order_store().orders().is_empty()));
    let opened = open_with_retries(&drill, 6).await;
    assert!(
        (first..=last).contains(&opened.at),
        "the order that a majority accepted must win"
    );
    assert_eq!(drill.wait_for_branch().await, opened.genesis, "I1");
}

#[tokio::test(flavor = "multi_thread")]
async fn paxos_decision_to_open_a_session_spreads_from_one_node_to_all_after_a_crash() {
    let mut drill = approved().await;
    primary_off(&mut drill).await;
    inject_faults(&drill, &[5, 6], "DecideUnplanned", RpcFault::Refuses);
    let opened = order(&drill, 4).await.unwrap();
    crash_secondary(&mut drill).await;
    assert_eq!(drill.wait_for_branch().await, opened.genesis, "I1");
    until("all nodes know the order", async || {
        (4..=6).all(|node| drill.cluster.node(node).order_store().orders() == [opened.clone()])
    })
    .await;
}
