//! Tests the nodes' support for `proto/service-config.json`: the health name, retryable refusals,
//! and the wait in a repeated attempt. `scripts/examples conformance` runs real gRPC channels.

use std::time::Duration;

use client::{Endpoint, request};
use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::Loss;
use server::health::STEERING_NAME;
use tests::Cluster;
use tests::cast::{CARD, CHAN};
use tests::cluster::{EAST, WAIT_TIMEOUT, WEST, refused, until};
use tidemark::profile::Identity;
use tidemark::render::refusal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tonic::{Code, Status, Streaming};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::failover::centres::{assess, promote, wait_until_protected};
use crate::failover::promotion::accepting;
use crate::failover::under_load::switch_with_retry;
use crate::security::approvals::{issue_certificate, register};

/// The nodes to which a channel with health checks would send its calls.
async fn chosen(endpoints: &[Endpoint]) -> Vec<u64> {
    let mut nodes = Vec::new();
    for endpoint in endpoints {
        let service = STEERING_NAME.to_owned();
        let mut health = HealthClient::new(endpoint.channel.clone());
        let checked = health.check(HealthCheckRequest { service }).await;
        if checked.is_ok_and(|checked| checked.get_ref().status() == ServingStatus::Serving) {
            nodes.push(endpoint.node);
        }
    }
    nodes.sort_unstable();
    nodes
}

fn fronts(cluster: &Cluster) -> Vec<Endpoint> {
    [cluster.front_at(EAST), cluster.front_at(WEST)].concat()
}

async fn wait_until_chosen(endpoints: &[Endpoint], nodes: &[u64]) {
    until(&format!("only nodes {nodes:?} take calls"), async || {
        (chosen(endpoints).await == nodes).then_some(())
    })
    .await;
}

fn login(cluster: &Cluster) -> BeginLoginRequest {
    BeginLoginRequest {
        request_id: cluster.id(),
        user_id: CHAN.id.to_owned(),
        option: CHAN.card_option().to_owned(),
        password: CARD.to_owned(),
        client_address: "192.0.2.1".to_owned(),
    }
}

/// Makes one attempt. A gRPC library marks every attempt after the first.
async fn attempt(at: &Endpoint, message: &BeginLoginRequest, repeated: bool) -> Result<(), Status> {
    let mut call = request(message.clone());
    call.set_timeout(Duration::from_secs(30));
    if repeated {
        let attempts = "1".parse().unwrap();
        call.metadata_mut()
            .insert("grpc-previous-rpc-attempts", attempts);
    }
    let mut node = AuthServiceClient::new(at.channel.clone());
    node.begin_login(call).await.map(drop)
}

async fn promote_west(cluster: &Cluster) {
    let found = assess(cluster, 4).await.unwrap();
    let mut terms = accepting(&found, Loss::Unknown, 0);
    terms.accept_split_brain = true;
    for operator in [1, 2] {
        promote(cluster, operator, 4, &terms).await.unwrap();
    }
}

async fn wait_for_redirect(cluster: &Cluster, standby: &Endpoint) {
    until("the standby names the serving centre", async || {
        let reason = refused(attempt(standby, &login(cluster), false).await);
        (reason == "CENTRE_NOT_SERVING").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_name_selects_the_serving_centre_and_every_node_between_sessions() {
    let cluster = Box::pin(Cluster::start()).await;
    let fronts = fronts(&cluster);
    wait_until_chosen(&fronts, &[1, 2, 3, 4, 5, 6]).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_chosen(&fronts, &[1, 2, 3]).await;
    wait_until_chosen(cluster.back(), &[1, 2, 3]).await;
    cluster.session_2().await;
    wait_until_chosen(&fronts, &[4, 5, 6]).await;
    wait_until_chosen(cluster.back(), &[4, 5, 6]).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unregistered_caller_is_steered_to_its_refusal_and_the_same_watch_follows_a_switchover() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    wait_until_chosen(&fronts(&cluster), &[1, 2, 3]).await;
    let certificate = issue_certificate(&cluster, "front-end/web-3", "front-ends").await;
    let identity = Identity {
        cert: "front-ends/web-3.pem".into(),
        key: "front-ends/web-3.key".into(),
    };
    let [east, west] = [EAST, WEST].map(|centre| {
        let at = cluster.front_at(centre).remove(0);
        let mut nodes = cluster.profile().nodes().iter();
        let address = &nodes.find(|node| node.id == at.node).unwrap().front;
        let channel = tidemark::operator::dial(cluster.profile(), &identity, address).unwrap();
        Endpoint { channel, ..at }
    });
    let watch = async |at: &Endpoint, service: &str| {
        let service = service.to_owned();
        let mut health = HealthClient::new(at.channel.clone());
        let watch = health.watch(HealthCheckRequest { service }).await;
        watch.map(tonic::Response::into_inner)
    };
    let next = async |watch: &mut Streaming<HealthCheckResponse>| {
        let change = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await;
        change.unwrap().unwrap().unwrap().status()
    };

    let mut at_east = watch(&east, STEERING_NAME).await.unwrap();
    let mut at_west = watch(&west, STEERING_NAME).await.unwrap();
    assert_eq!(next(&mut at_east).await, ServingStatus::Serving);
    assert_eq!(next(&mut at_west).await, ServingStatus::NotServing);
    let call = attempt(&east, &login(&cluster), false).await;
    assert_eq!(refused(call), "CALLER_NOT_REGISTERED");
    for other in ["", "tidemark.auth.v1.AuthService"] {
        assert_eq!(refused(watch(&east, other).await), "CALLER_NOT_REGISTERED");
    }

    for name in ["alice", "bob"] {
        register(&cluster, &certificate, name, false).await.unwrap();
    }
    until("the same channel is served", async || {
        attempt(&east, &login(&cluster), false).await.ok()
    })
    .await;
    switch_with_retry(&cluster, WEST).await;
    assert_eq!(next(&mut at_east).await, ServingStatus::NotServing);
    assert_eq!(next(&mut at_west).await, ServingStatus::Serving);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn former_centre_invites_a_retry_until_health_checks_have_followed() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let east = cluster.front_at(EAST).remove(0);
    wait_until_chosen(&fronts(&cluster), &[1, 2, 3]).await;
    // The refusals come from a client that has not noticed the switchover.
    let stale_client = async {
        let mut last_served = Instant::now();
        while chosen(std::slice::from_ref(&east)).await == [east.node] {
            last_served = Instant::now();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        wait_for_redirect(&cluster, &east).await;
        last_served.elapsed()
    };
    let (retryable_for, ()) = tokio::join!(stale_client, switch_with_retry(&cluster, WEST));
    assert!(retryable_for >= Duration::from_secs(2), "{retryable_for:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_invites_a_retry_at_once_and_holds_it_until_the_takeover() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let west = cluster.front_at(WEST);
    wait_for_redirect(&cluster, &west[0]).await;

    cluster.stop_together(&[1, 2, 3]).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let message = login(&cluster);
    let first = attempt(&west[0], &message, false).await.unwrap_err();
    assert_eq!(first.code(), Code::Unavailable);
    assert_eq!(refusal::reason(&first).as_deref(), Some("CENTRE_CHANGING"));
    assert_eq!(refusal::fact(&first, "centre").as_deref(), Some(EAST));
    // The survivor cannot know that east is dead, so it attracts no calls.
    assert_eq!(chosen(&west).await, [0; 0]);

    let began = Instant::now();
    let held = attempt(&west[0], &message, true).await;
    assert_eq!(refused(held), "CENTRE_CHANGING");
    assert!(began.elapsed() >= Duration::from_secs(5));

    promote_west(&cluster).await;
    wait_until_chosen(&west, &[4, 5, 6]).await;
    attempt(&west[0], &login(&cluster), true).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn between_sessions_a_survivor_takes_calls_and_a_replaced_primary_does_not() {
    let mut cluster = Box::pin(Cluster::start()).await;
    wait_until_protected(&cluster).await;
    let fronts = fronts(&cluster);
    cluster.stop_together(&[1, 2, 3]).await;
    // Only the landing page works without a leader.
    wait_until_chosen(cluster.back(), &[]).await;
    assert_eq!(chosen(&fronts).await, [4, 5, 6]);

    promote_west(&cluster).await;
    cluster.start_node(1).await.unwrap();
    until("node 1 learns of the promotion", async || {
        let standing = cluster.node(1).lines().failover().standing();
        standing.accepted.map(drop)
    })
    .await;
    for (node, status) in [(1, "503"), (4, "200")] {
        let health = cluster.node(node).addresses().health.unwrap();
        let mut stream = TcpStream::connect(health).await.unwrap();
        let request = b"GET /landing HTTP/1.0\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.split(' ').nth(1), Some(status), "{response}");
    }
    assert_eq!(chosen(&fronts).await, [4, 5, 6]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_takes_no_calls_for_a_session_that_an_unseen_secondary_may_have_opened() {
    let mut cluster = Box::pin(Cluster::start()).await;
    wait_until_protected(&cluster).await;
    cluster.at("2023-06-10 22:00").await;
    let east = cluster.front_at(EAST);
    wait_until_chosen(&east, &[1, 2, 3]).await;
    cluster.stop_together(&[4, 5, 6]).await;
    wait_until_chosen(&east, &[]).await;
    cluster.end().await;
}
