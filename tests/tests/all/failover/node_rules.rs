//! Checks that the nodes, and not only the CLI, enforce the rules for promotions and membership
//! changes.

use client::rpc;
use proto::operator::v1::node_service_client::NodeServiceClient;
use proto::operator::v1::{
    CentreRole, ChangeNodesRequest, DeadNodes, Loss, NodePlace, NodesChange, PromotionTerms,
};
use tests::Cluster;
use tests::calls::send;
use tests::cluster::{EAST, WEST, refused, until};

use crate::failover::centres::{assess, promote, wait_until_protected};

async fn started() -> Cluster {
    let cluster = Box::pin(Cluster::start()).await;
    wait_until_protected(&cluster).await;
    cluster
}

/// The assessed promotion terms, with unknown loss and split brain accepted.
async fn assessed(cluster: &Cluster) -> PromotionTerms {
    PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "east is lost".to_owned(),
        ..assess(cluster, 4).await.unwrap().terms.unwrap()
    }
}

fn declaring(terms: &PromotionTerms, dead: &[u64]) -> PromotionTerms {
    PromotionTerms {
        dead_nodes: Some(DeadNodes {
            node_ids: dead.to_vec(),
        }),
        ..terms.clone()
    }
}

/// Asserts that both operators' promotion at `node` is rejected, and no node accepts the order.
async fn assert_refused(cluster: &Cluster, node: u64, terms: &PromotionTerms, why: &str) {
    let signed = async {
        promote(cluster, 1, node, terms).await?;
        promote(cluster, 2, node, terms).await
    };
    let status = signed.await.unwrap_err();
    assert!(status.message().contains(why), "{status:?}");
    assert_eq!(refused::<()>(Err(status)), "NOT_PROMOTED");
    for node in cluster.running() {
        let standing = cluster.node(node).lines().failover().standing();
        assert_eq!(standing.accepted, None, "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn minority_of_nodes_is_promoted_only_if_both_operators_declare_the_others_dead() {
    let mut cluster = started().await;
    cluster.stop_together(&[5, 6]).await;
    let terms = assessed(&cluster).await;
    assert_refused(&cluster, 4, &terms, "declare dead node 5, 6").await;
    assert_refused(&cluster, 4, &declaring(&terms, &[5]), "only 1 of 3").await;
    assert_refused(&cluster, 4, &declaring(&terms, &[4, 5, 6]), "node 4 is not").await;

    promote(&cluster, 1, 4, &declaring(&terms, &[5, 6]))
        .await
        .unwrap();
    assert_eq!(
        refused(promote(&cluster, 2, 4, &terms).await),
        "NOT_PROMOTED"
    );
    let undeclared = PromotionTerms {
        dead_nodes: None,
        ..terms.clone()
    };
    let omitted = promote(&cluster, 2, 4, &undeclared).await;
    assert_eq!(refused(omitted), "NOT_PROMOTED");
    let declared = declaring(&terms, &[5, 6]);
    let done = promote(&cluster, 2, 4, &declared).await.unwrap();
    assert_eq!(done.primary, WEST);

    // A node that returns although it was declared dead must not report the old primary.
    cluster.start_node(5).await.unwrap();
    let status = until("node 5 learns of the promotion", async || {
        Some(cluster.status(5).await).filter(|status| status.promoted_centre == WEST)
    })
    .await;
    assert!(status.summary.contains("without this node"), "{status:?}");
    let mut centres = status.centres.iter();
    let primary = centres.find(|centre| centre.role() == CentreRole::Primary);
    assert_eq!(primary.unwrap().centre, WEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_with_tampered_parameters_is_rejected_and_does_not_fence_the_primary() {
    let cluster = started().await;
    let terms = assessed(&cluster).await;
    assert_eq!(terms.voters.len(), 3, "{terms:?}");

    let mut alone = declaring(&terms, &[5, 6]);
    alone.voters.retain(|node, _| *node == 4);
    alone.left_out_node_ids = vec![5, 6];
    assert_refused(&cluster, 4, &alone, "node 5 is running").await;

    let mut beyond = terms.clone();
    beyond.boundary.as_mut().unwrap().index += 100;
    assert_refused(&cluster, 4, &beyond, "no frozen node ends at").await;
    let mut other_state = terms.clone();
    other_state.genesis = "ab".repeat(32);
    assert_refused(&cluster, 4, &other_state, "with the signed digest").await;
    let mut other_line = terms.clone();
    other_line.old_line = "ab".repeat(32);
    assert_refused(&cluster, 4, &other_line, "another main line").await;

    assert_refused(&cluster, 1, &terms, "use a node of west").await;
    let mut primary = terms.clone();
    EAST.clone_into(&mut primary.centre);
    primary.voters = (1..).zip(terms.voters.into_values()).collect();
    assert_refused(&cluster, 1, &primary, "already the primary").await;
    for node in 1..=3 {
        let main = cluster.node(node).lines().main();
        assert!(main.running().is_ok(), "node {node} was frozen");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_be_added_at_a_malformed_address() {
    let cluster = started().await;
    let add = async |address: &str| {
        let message = ChangeNodesRequest {
            request_id: cluster.id(),
            change: Some(NodesChange {
                centre: WEST.to_owned(),
                add: vec![NodePlace {
                    node_id: 7,
                    address: address.to_owned(),
                    ..NodePlace::default()
                }],
                ..NodesChange::default()
            }),
            dry_run: true,
            ..ChangeNodesRequest::default()
        };
        let call = rpc!(NodeServiceClient::change_nodes);
        send(cluster.operators(1), &message, call).await
    };
    add("node-7.example.net:7000").await.unwrap();
    let status = add("https://node 7:7000").await.unwrap_err();
    assert!(status.message().contains("node 7"), "{status:?}");
}
