//! Mutual TLS between nodes: a peer's certificate must name the node expected at its address.

use crate::harness::{Certificates, Cluster, mark_proposal, name_of, until};
use domain::NodeId;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_replicate_a_write_over_mutual_tls() {
    let mut cluster = Cluster::six().await;
    cluster.certificates = Some(Certificates::new(|id| name_of(NodeId(id))));
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    cluster.main(5).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_reject_a_node_whose_certificate_names_another_node() {
    let mut cluster = Cluster::six().await;
    // Node 2 presents a certificate for node 9.
    let names = |id| name_of(NodeId(if id == 2 { 9 } else { id }));
    cluster.certificates = Some(Certificates::new(names));
    for id in 1..=4 {
        cluster.start(id).await;
    }
    until("nodes 1 and 4 have reached node 3", async || {
        cluster
            .node(1)
            .monitor()
            .statuses()
            .latest(NodeId(3))
            .is_some()
            && cluster
                .node(4)
                .monitor()
                .statuses()
                .latest(NodeId(3))
                .is_some()
    })
    .await;
    for id in [1, 3, 4] {
        assert!(
            cluster
                .node(id)
                .monitor()
                .statuses()
                .latest(NodeId(2))
                .is_none()
        );
    }
}
