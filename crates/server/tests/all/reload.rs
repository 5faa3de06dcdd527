//! Reloading certificates and trust anchors in a running node.

use std::fs;

use credential::pki::authority::{Authority, IssuedCertificate, Validity};
use credential::pki::certificate::{Holder, Identity};
use domain::{NodeId, UnixMs};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::revocation_list_service_client::RevocationListServiceClient;
use proto::operator::v1::{GetRevocationListRequest, GetStatusRequest};
use tonic::transport::Channel;

use crate::world::{Shape, VALID, World, until, world};

const RENEWED: Validity = Validity {
    not_after: UnixMs(3_900_000_000_000),
    ..VALID
};

fn issue_node(world: &World, by: &Authority, node: u64, validity: Validity) -> IssuedCertificate {
    let (cluster, node) = (world.nodes[0].lines().cluster(), NodeId(node));
    let names = [&server::peer_name(node), "localhost"];
    by.issue_node(cluster, node, &names, &[], validity).unwrap()
}

fn write(world: &World, name: &str, text: &str) {
    fs::write(world.folder().join(name), text).unwrap();
}

fn install(world: &World, node: u64, issued: &IssuedCertificate) {
    write(world, &format!("node-{node}.pem"), &issued.certificate_pem);
    write(world, &format!("node-{node}.key"), &issued.key_pem);
}

async fn responds(channel: Channel) -> bool {
    let mut client = ClusterServiceClient::new(channel);
    client.get_status(GetStatusRequest {}).await.is_ok()
}

async fn operator_can_connect(world: &World) -> bool {
    let address = world.nodes[0].addresses().operator;
    match world.channel(address, &world.kay).await {
        Ok(channel) => responds(channel).await,
        Err(_) => false,
    }
}

async fn reports_renewed(world: &World, name: &str) {
    until("the facts show the new expiry", async || {
        let mut all = world.nodes[0]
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
async fn new_anchors_apply_to_new_connections_and_to_cards() {
    let world = world(Shape::OneNode).await;
    let established = world.operator(0, &world.kay).await;
    assert!(responds(established.clone()).await);
    let other = Authority::create("other", RENEWED).unwrap();
    write(&world, "operator.pem", other.certificate_pem());
    write(&world, "cards.pem", other.certificate_pem());
    world.nodes[0].reload_certificates().await.unwrap();

    assert!(!operator_can_connect(&world).await);
    reports_renewed(&world, "anchor/cards").await;
    let mut client = RevocationListServiceClient::new(established);
    let lists = client.get_revocation_list(GetRevocationListRequest {});
    let issuers = lists.await.unwrap().into_inner().issuers_without;
    assert!(issuers.concat().contains("other"), "{issuers:?}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_reach_each_other_after_their_authority_is_replaced() {
    let mut world = world(Shape::TwoCentres).await;
    let authority = Authority::create("next", VALID).unwrap();
    write(&world, "peer.pem", authority.certificate_pem());
    for node in [1, 2] {
        install(&world, node, &issue_node(&world, &authority, node, RENEWED));
    }
    world.nodes[0].reload_certificates().await.unwrap();
    reports_renewed(&world, "node").await;
    // The restarted node knows only the new authority, and all its connections are new.
    world.nodes.pop().unwrap().stop().await;
    let restarted = world.start(1).await.unwrap();
    world.nodes.push(restarted);
    for node in &world.nodes {
        until("the peer responds", async || {
            node.lines().monitor().poll_peers().await.pop_first()
        })
        .await;
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_reload_names_the_bad_file_and_changes_nothing() {
    let world = world(Shape::OneNode).await;
    let other = Authority::create("other", VALID).unwrap();
    // If any part of a failed reload applied, this file would lock the operator out.
    write(&world, "operator.pem", other.certificate_pem());
    let refused = async |expected: &str| {
        let error = world.nodes[0].reload_certificates().await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(operator_can_connect(&world).await, "{error}");
    };

    let anchor = other.certificate_pem();
    let damaged = format!("{anchor}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
    for (name, text) in [
        ("cards.pem", ""),
        ("front.pem", &anchor[..anchor.len() / 2]),
        ("back.pem", &damaged),
        ("node-1.key", other.key_pem()),
    ] {
        let good = fs::read_to_string(world.folder().join(name)).unwrap();
        write(&world, name, text);
        refused(name).await;
        write(&world, name, &good);
    }

    install(&world, 1, &issue_node(&world, &other, 1, VALID));
    refused("its issuer is not in anchors.peer").await;
    write(&world, "peer.pem", anchor);
    let expired = Validity {
        not_after: UnixMs(1_700_000_000_000),
        ..VALID
    };
    install(&world, 1, &issue_node(&world, &other, 1, expired));
    refused("it has expired").await;
    install(&world, 1, &issue_node(&world, &other, 2, VALID));
    refused("node/2").await;
    let client_only = Identity {
        cluster: world.nodes[0].lines().cluster(),
        holder: Holder::Node(NodeId(1)),
    };
    install(&world, 1, &other.issue_client(&client_only, VALID).unwrap());
    refused("peers would reject it").await;
    world.stop().await;
}
