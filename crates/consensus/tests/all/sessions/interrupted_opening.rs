//! An unplanned opening is interrupted, and the primary returns. The genesis left by that attempt
//! must not be used for the next opening (I1, I9; R41).

use std::fs;

use domain::schedule::session::{Command, Phase};
use domain::{Digest, NodeId};

use crate::harness::drill::{Drill, id};
use crate::harness::fault::RpcFault;
use crate::harness::{mark_proposal, operator_proposal, snapshot_and_purge, until};
use crate::sessions::unplanned::{approved, order, primary_off, primary_on};

/// Stops the primary, and interrupts an unplanned opening. With `Refuses`, only node 4 accepts the
/// order; with `LosesResponse`, all do. Returns the primary's node that stopped last.
pub(crate) async fn interrupt_unplanned_open(drill: &mut Drill, others: RpcFault) -> u64 {
    let last = primary_off(drill).await;
    for node in 5..=6 {
        drill.cluster.inject_fault(node, "AcceptUnplanned", others);
    }
    order(drill, 4).await.unwrap_err();
    (5..=6).for_each(|node| drill.cluster.clear_faults(node));
    last
}

/// Opens session 2 as planned, and purges its boundary on `nodes`. Returns the boundary's digest.
async fn opened_and_purged(drill: &Drill, nodes: &[u64]) -> Digest {
    let leader = drill.cluster.main(drill.cluster.wait_leader().await);
    let open = domain::Command::Session(Command::Open { session: id("S2") });
    let opened = leader
        .propose(operator_proposal(&leader, "op1", open))
        .await;
    let boundary = opened.unwrap().at;
    for node in nodes {
        let main = drill.cluster.main(*node);
        until("the boundary is applied", async || {
            main.digests_at(boundary).is_some()
        })
        .await;
        snapshot_and_purge(&main, boundary.index).await;
    }
    leader.digests_at(boundary).unwrap().full
}

/// Blocks replication to the secondary from its next connection on. Status polls still work.
fn block_replication(drill: &Drill) {
    for node in 4..=6 {
        for method in ["Append", "InstallSnapshot"] {
            drill.cluster.inject_fault(node, method, RpcFault::Refuses);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_of_a_failed_opening_without_the_primary_includes_later_main_line_writes_i3() {
    let mut drill = approved().await;
    let last = interrupt_unplanned_open(&mut drill, RpcFault::Refuses).await;
    primary_on(&mut drill, last).await;
    let change = drill.operator("op1", mark_proposal(1).command).await.at;
    drill.cluster.assert_nodes_agree().await;
    primary_off(&mut drill).await;
    let opened = order(&drill, 4).await.unwrap();
    assert!(change <= opened.boundary, "{change} is not in the branch");
    assert_eq!(drill.wait_for_branch().await, opened.genesis);
}

#[tokio::test(flavor = "multi_thread")]
async fn planned_opening_replaces_the_stale_genesis_of_a_failed_opening_without_the_primary_i9() {
    let mut drill = approved().await;
    let last = interrupt_unplanned_open(&mut drill, RpcFault::LosesResponse).await;
    // A file blocks the `genesis` folder's path, so node 4 cannot write the next genesis.
    let folder = drill.cluster.data(4).join("genesis");
    let aside = folder.with_extension("aside");
    fs::rename(&folder, &aside).unwrap();
    fs::write(&folder, b"").unwrap();
    primary_on(&mut drill, last).await;
    let genesis = opened_and_purged(&drill, &[4]).await;
    // Stop all nodes, so that node 4 cannot fetch the genesis from a peer.
    for node in 1..=6 {
        drill.cluster.stop(node).await;
    }
    fs::remove_file(&folder).unwrap();
    fs::rename(&aside, &folder).unwrap();
    drill.cluster.start(4).await;
    until("the genesis was rebuilt", async || {
        drill.cluster.node(4).branches().geneses() == [(id("S2"), genesis)]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_leader_does_not_confirm_a_stale_genesis_left_by_an_interrupted_opening_i1() {
    let mut drill = approved().await;
    let last = interrupt_unplanned_open(&mut drill, RpcFault::LosesResponse).await;
    block_replication(&drill);
    primary_on(&mut drill, last).await;
    let genesis = opened_and_purged(&drill, &[1, 2, 3]).await;
    // A restart discards the in-memory digests of the purged entries.
    let last = primary_off(&mut drill).await;
    primary_on(&mut drill, last).await;
    let leader = drill.cluster.node(drill.cluster.wait_leader().await);
    until(
        "the leader has the secondary's status reports",
        async || (4..=6).all(|node| leader.monitor().statuses().latest(NodeId(node)).is_some()),
    )
    .await;
    (4..=6).for_each(|node| drill.cluster.clear_faults(node));
    drill.wait_for_phase("S2", Phase::Open).await;
    let state = leader.main().state();
    let boundary = state.plan(&id("S2")).unwrap().boundary.unwrap();
    assert_eq!(boundary.digest, Some(genesis));
    assert_eq!(drill.wait_for_branch().await, genesis);
}

#[tokio::test(flavor = "multi_thread")]
async fn secondary_fetches_the_genesis_from_a_peer_if_log_compaction_removed_the_boundary_i9() {
    let mut drill = approved().await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    let genesis = opened_and_purged(&drill, &[1, 2, 3]).await;
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    assert_eq!(drill.wait_for_branch().await, genesis);
    drill.wait_for_phase("S2", Phase::Open).await;
}
