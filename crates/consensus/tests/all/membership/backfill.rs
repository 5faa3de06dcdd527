//! Nodes that join later copy the audit trails that Raft does not replicate.

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::layout;
use domain::NodeId;
use domain::audit::{Head, Kind};

use crate::failover::promotion::{freeze_west, send_order, signed_order, wait_for_epoch};
use crate::harness::drill::{Drill, id};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, until};
use crate::membership::nodes::{change, submit_change};

async fn has_whole_history(cluster: &Cluster, node: u64) -> bool {
    let catalog = TrailCatalog::new(cluster.node(node).audit());
    let history = catalog.main_history().await.unwrap();
    let mut head = Head::default();
    let mut promoted = false;
    for row in catalog.main_rows(&history, 0, 10_000).await.unwrap() {
        if !row.follows(&head) {
            return false;
        }
        promoted |= row.kind == Kind::Promoted;
        head = row.head();
    }
    promoted && history.missing_prefix().is_none()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_receives_the_audit_trails_of_past_drills_and_earlier_epochs() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
    let cluster = &mut drill.cluster;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let order = signed_order(cluster, 4, &freeze_west(cluster, 4).await);
    send_order(cluster, 4, &order).await;
    wait_for_epoch(cluster, &[4, 5, 6], 2).await;

    let address = cluster.add_machine(7).await;
    cluster.clocks[&7].set_now(cluster.node(4).base_time());
    submit_change(cluster, 4, &change("west", &[(7, address)], &[])).await;
    cluster.start(7).await;
    assert_eq!(cluster.node(7).id(), NodeId(7));
    until("node 7 has the trails of both epochs", async || {
        has_whole_history(cluster, 7).await
    })
    .await;
    let catalog = TrailCatalog::new(cluster.node(7).audit());
    let finalised = catalog.finalised().pop().unwrap();
    until("node 7 has the drill's trail", async || {
        let stored = catalog.stored(&layout::line_name(&finalised.line)).await;
        stored.unwrap().head == Some(finalised.head)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_trail_of_a_closed_branch_is_read_from_peers_until_it_is_copied_locally() {
    let drill = Drill::running().await;
    let genesis = drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    let node = drill.cluster.node(1);
    let branch = node.branches().branch_reference(&id("S2"), genesis);
    // Without the evidence, the primary's nodes copy nothing.
    for voter in 4..=6 {
        let cluster = &drill.cluster;
        cluster.inject_fault(voter, "GetBranchEvidence", RpcFault::Refuses);
    }
    drill.set_clocks(crate::harness::drill::at(5));
    drill.wait_for_branch_end().await;
    let evidence = drill
        .cluster
        .node(4)
        .evidence()
        .gather(&id("S2"))
        .await
        .unwrap()
        .evidence;
    assert!(node.audit().audit_rows(&branch, 0, 1).await.is_err());
    let rows = node
        .audit()
        .closed_branch_rows(&branch, evidence.audit_from)
        .await;
    assert_eq!(rows.unwrap().last().unwrap().head(), evidence.audit);
}
