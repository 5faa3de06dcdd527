//! Reloading certificates and trust anchors in a running node.

use std::fs;

use credential::pki::authority::{Authority, IssuedCertificate, Validity};
use credential::pki::certificate::{Holder, Identity};
use domain::{NodeId, UnixMs};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::revocation_list_service_client::RevocationListServiceClient;
use proto::operator::v1::{GetRevocationListRequest, GetStatusRequest};
use tests::cluster::{Cluster, SERVER_NAME, Shape, until};
use tonic::transport::Channel;

use super::support::VALID;

const RENEWED: Validity = Validity {
    not_after: UnixMs(3_900_000_000_000),
    ..VALID
};

fn issue_node(
    cluster: &Cluster,
    by: &Authority,
    node: u64,
    validity: Validity,
) -> IssuedCertificate {
    let (cluster, node) = (cluster.node(1).lines().cluster(), NodeId(node));
    let names = [&server::peer_name(node), SERVER_NAME, "localhost"];
    by.issue_node(cluster, node, &names, &[], validity).unwrap()
}

fn install(cluster: &Cluster, node: u64, issued: &IssuedCertificate) {
    fs::write(cluster.node_file(node, "node.pem"), &issued.certificate_pem).unwrap();
    fs::write(cluster.node_file(node, "node.key"), &issued.key_pem).unwrap();
}

async fn responds(channel: Channel) -> bool {
    let mut client = ClusterServiceClient::new(channel);
    client.get_status(GetStatusRequest::default()).await.is_ok()
}

async fn operator_can_connect(cluster: &Cluster) -> bool {
    responds(cluster.dial_operator(1, 1)).await
}

async fn reports_renewed(cluster: &Cluster, name: &str) {
    until("the facts show the new expiry", async || {
        let mut all = cluster
            .node(1)
            .lines()
            .monitor()
            .facts()
            .certificates
            .into_iter();
        all.find(|one| one.name == name && one.not_after == RENEWED.not_after)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reloaded_trust_anchors_apply_to_new_connections_and_to_card_logins() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let established = cluster.dial_operator(1, 1);
    assert!(responds(established.clone()).await);
    let other = Authority::create("other", RENEWED).unwrap();
    cluster.write_node_files("anchors/operator.pem", other.certificate_pem());
    cluster.write_node_files("anchors/cards.pem", other.certificate_pem());
    cluster.node(1).reload_certificates().await.unwrap();

    assert!(!operator_can_connect(&cluster).await);
    reports_renewed(&cluster, "anchor/cards").await;
    let mut client = RevocationListServiceClient::new(established);
    let lists = client.get_revocation_list(GetRevocationListRequest {});
    let issuers = lists.await.unwrap().into_inner().issuers_without;
    assert!(issuers.concat().contains("other"), "{issuers:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_reconnect_after_the_peer_ca_is_replaced() {
    let mut cluster = Cluster::small(Shape::TwoCentres).await;
    let authority = Authority::create("next", VALID).unwrap();
    cluster.write_node_files("anchors/peer.pem", authority.certificate_pem());
    for node in [1, 2] {
        install(
            &cluster,
            node,
            &issue_node(&cluster, &authority, node, RENEWED),
        );
    }
    cluster.node(1).reload_certificates().await.unwrap();
    reports_renewed(&cluster, "node").await;
    // The restarted node knows only the new authority, and all its connections are new.
    cluster.stop_node(2).await;
    cluster.start_node(2).await.unwrap();
    for node in [1, 2].map(|id| cluster.node(id)) {
        until("the peer responds", async || {
            node.lines().monitor().poll_peers().await.pop_first()
        })
        .await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_certificate_reload_names_the_bad_file_and_changes_nothing() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let other = Authority::create("other", VALID).unwrap();
    // If any part of a failed reload applied, this file would lock the operator out.
    cluster.write_node_files("anchors/operator.pem", other.certificate_pem());
    let refused = async |expected: &str| {
        let error = cluster.node(1).reload_certificates().await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(operator_can_connect(&cluster).await, "{error}");
    };

    let anchor = other.certificate_pem();
    let damaged = format!("{anchor}-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n");
    for (name, text) in [
        ("anchors/cards.pem", ""),
        ("anchors/front.pem", &anchor[..anchor.len() / 2]),
        ("anchors/back.pem", &damaged),
        ("node.key", other.key_pem()),
    ] {
        let good = fs::read_to_string(cluster.node_file(1, name)).unwrap();
        cluster.write_node_files(name, text);
        refused(name).await;
        cluster.write_node_files(name, &good);
    }

    install(&cluster, 1, &issue_node(&cluster, &other, 1, VALID));
    refused("its issuer is not in anchors.peer").await;
    cluster.write_node_files("anchors/peer.pem", anchor);
    let expired = Validity {
        not_after: UnixMs(1_700_000_000_000),
        ..VALID
    };
    install(&cluster, 1, &issue_node(&cluster, &other, 1, expired));
    refused("it has expired").await;
    install(&cluster, 1, &issue_node(&cluster, &other, 2, VALID));
    refused("node/2").await;
    let (id, names) = (
        cluster.node(1).lines().cluster(),
        [&server::peer_name(NodeId(1)), "other.example"],
    );
    install(
        &cluster,
        1,
        &other.issue_node(id, NodeId(1), &names, &[], VALID).unwrap(),
    );
    refused("it lacks the server name").await;
    let client_only = Identity {
        cluster: cluster.node(1).lines().cluster(),
        holder: Holder::Node(NodeId(1)),
    };
    install(
        &cluster,
        1,
        &other.issue_client(&client_only, VALID).unwrap(),
    );
    refused("peers would reject it").await;
    cluster.end().await;
}
