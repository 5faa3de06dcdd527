//! A node's start-up checks, listeners and health, with real sockets and a real disk.

use crate::world::drill::reason;
use crate::world::{Shape, World, prepared, until, world};
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{AuditEvent, ListAuditEventsRequest};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{BeginLoginRequest, ListLandingOptionsRequest};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::node_service_client::NodeServiceClient;
use proto::operator::v1::{ChangeNodesRequest, GetStatusRequest, NodePlace, NodesChange, Verdict};
use server::node::Fault;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use uuid::Uuid;

/// Attempts a login from this address, and returns the expected error.
async fn refused_login(world: &World, client_address: &str) -> Status {
    let front = world.nodes[0].addresses().front;
    let channel = world.channel(front, &world.front).await.unwrap();
    let login = BeginLoginRequest {
        request_id: Uuid::now_v7().to_string(),
        user_id: "KAY01".to_owned(),
        option: "ccms-otp-online".to_owned(),
        password: "low tide at noon".to_owned(),
        client_address: client_address.to_owned(),
    };
    let mut client = AuthServiceClient::new(channel);
    client.begin_login(login).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn node_reports_status_rejects_early_logins_and_separates_its_listeners() {
    let world = world(Shape::OneNode).await;
    let status = world.status(0).await;
    assert_eq!(status.node_id, 1);
    assert_eq!(status.node_centre, "east");

    // At its own listener, a front end can list login options, but not log in outside a session.
    let addresses = world.nodes[0].addresses();
    let channel = world.channel(addresses.front, &world.front).await.unwrap();
    let mut client = AuthServiceClient::new(channel);
    let landing = client
        .list_landing_options(ListLandingOptionsRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(landing.options.len(), 5);
    let refused = refused_login(&world, "192.0.2.1").await;
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    assert_eq!(reason(&refused), "SESSION_CLOSED");

    // The front listener has no operator services, and the operator listener rejects a front end.
    let channel = world.channel(addresses.front, &world.front).await.unwrap();
    let absent = ClusterServiceClient::new(channel)
        .get_status(GetStatusRequest {})
        .await
        .unwrap_err();
    assert_eq!(absent.code(), Code::Unimplemented);
    let strange = match world.channel(addresses.operator, &world.front).await {
        Err(_) => None,
        Ok(channel) => ClusterServiceClient::new(channel)
            .get_status(GetStatusRequest {})
            .await
            .ok(),
    };
    assert!(strange.is_none(), "another anchor is no way in");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_only_primary_node_fails_with_a_permanent_error() {
    let world = world(Shape::OneNode).await;
    let next = NodePlace {
        node_id: 1_001,
        address: "127.0.0.1:7446".to_owned(),
        ..NodePlace::default()
    };
    let replace = ChangeNodesRequest {
        request_id: Uuid::now_v7().to_string(),
        change: Some(NodesChange {
            centre: "east".to_owned(),
            add: vec![next],
            remove_node_ids: vec![1],
            ..NodesChange::default()
        }),
        reason: "its disk is old".to_owned(),
        dry_run: true,
        approval: None,
    };
    let mut client = NodeServiceClient::new(world.operator(0, &world.kay).await);
    let refused = client.change_nodes(replace).await.unwrap_err();
    assert_eq!(reason(&refused), "BAD_VALUES", "{refused:?}");
    world.stop().await;
}

async fn events(world: &World, line: &str) -> Vec<AuditEvent> {
    let list = ListAuditEventsRequest {
        line: line.to_owned(),
        page_size: 1_000,
        ..ListAuditEventsRequest::default()
    };
    let mut client = AuditServiceClient::new(world.operator(0, &world.kay).await);
    let listed = client.list_audit_events(list).await.unwrap();
    listed.into_inner().events
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_outside_a_session_are_durably_counted_in_the_local_audit_only() {
    let mut world = world(Shape::OneNode).await;
    for address in ["192.0.2.1", "192.0.2.7", "192.0.2.1"] {
        until("it is refused since no session is open", async || {
            let refused = refused_login(&world, address).await;
            (reason(&refused) == "SESSION_CLOSED").then_some(())
        })
        .await;
    }
    world.nodes.remove(0).stop().await;
    let node = world.start(0).await.unwrap();
    world.nodes.push(node);
    world.wait_bootstrapped().await;

    let is_login_event = |event: &AuditEvent| {
        let kinds = ["AttemptsUnheard", "LoginBegun"];
        kinds.contains(&event.kind.as_str())
    };
    let mut here = events(&world, "reads").await;
    here.retain(is_login_event);
    assert_eq!(here.len(), 1, "{here:?}");
    let counted = "outside a session: 2 from 192.0.2.1, 1 from 192.0.2.7";
    assert!(here[0].detail_json.contains(counted), "{here:?}");
    let line = events(&world, "main").await;
    assert!(
        !line.is_empty() && !line.iter().any(is_login_event),
        "{line:?}"
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_key_file_is_rejected_even_without_a_data_folder() {
    let world = prepared(Shape::OneNode);
    let ours = std::fs::read(world.folder().join("keys.toml")).unwrap();
    let entropy = credential::SystemEntropy::new();
    let others = credential::keys::key_file::generate(domain::UnixMs(0), &entropy);
    std::fs::write(world.folder().join("keys.toml"), others.as_bytes()).unwrap();
    let refused = world.start(0).await;
    assert!(
        matches!(refused, Err(server::Error::Keys { .. })),
        "{refused:?}"
    );
    assert!(!world.folder().join("data-1").exists(), "nothing was made");
    std::fs::write(world.folder().join("keys.toml"), ours).unwrap();
    world.start(0).await.unwrap().stop().await;
}

/// Changes the cluster's title in `founding.json`.
fn retitle(folder: &std::path::Path) {
    let path = folder.join("founding.json");
    let text = std::fs::read_to_string(&path).unwrap();
    let mut founding: domain::topology::cluster::Founding = serde_json::from_str(&text).unwrap();
    founding.title = "another".to_owned();
    std::fs::write(path, serde_json::to_string(&founding).unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn founding_file_that_differs_from_the_data_folder_is_rejected() {
    let mut world = world(Shape::OneNode).await;
    world.nodes.remove(0).stop().await;
    retitle(world.folder());
    let refused = world.start(0).await;
    assert!(
        matches!(refused, Err(server::Error::OtherFounding { .. })),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_fails_if_its_founding_file_differs_from_the_cluster() {
    let mut world = prepared(Shape::TwoCentres);
    let east = world.start(0).await.unwrap();
    world.nodes.push(east);
    retitle(world.folder());
    let west = world.start(1).await.unwrap();
    let fault = tokio::time::timeout(std::time::Duration::from_secs(30), west.failed()).await;
    assert!(matches!(fault, Ok(Fault::Founding)), "{fault:?}");
    west.stop().await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_export_files_are_removed_at_start() {
    let world = prepared(Shape::OneNode);
    let data = world.folder().join("data-1");
    world.start(0).await.unwrap().stop().await;
    std::fs::write(data.join("export-1.unfinished"), "half").unwrap();
    world.start(0).await.unwrap().stop().await;
    assert!(!data.join("export-1.unfinished").exists());
}

/// Whether the health check reports a service as serving. An empty name means the whole node.
async fn serves(world: &World, node: usize, service: &str) -> bool {
    let channel = world.operator(node, &world.kay).await;
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    let response = HealthClient::new(channel).check(request).await.unwrap();
    response.into_inner().status() == ServingStatus::Serving
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_fails_when_the_leader_is_unreachable() {
    let mut world = world(Shape::TwoCentres).await;
    let west = 1;
    until("the secondary serves", async || {
        serves(&world, west, "").await.then_some(())
    })
    .await;
    world.nodes.remove(0).stop().await;
    // Removing the east moved the west to index 0.
    let west = 0;
    assert!(world.nodes[west].lines().main().leader().is_some());
    for service in ["", "tidemark.audit.v1.AuditService"] {
        until("it says so", async || {
            (!serves(&world, west, service).await).then_some(())
        })
        .await;
    }
    let status = world.status(west).await;
    assert_eq!(status.verdict(), Verdict::Error, "{:?}", status.reasons);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_stopped_raft_group_fails_health_checks_and_reports_error() {
    let world = world(Shape::OneNode).await;
    assert!(serves(&world, 0, "").await);
    world.nodes[0].lines().main().stop().await;
    for service in ["", "tidemark.operator.v1.ClusterService"] {
        assert!(!serves(&world, 0, service).await);
    }
    let status = world.status(0).await;
    assert_eq!(status.verdict(), Verdict::Error);
    let is_reported = status
        .reasons
        .iter()
        .any(|reason| reason.contains("node 1: main has stopped there"));
    assert!(is_reported, "{:?}", status.reasons);
    let fault = world.nodes[0].failed().await;
    assert!(
        matches!(
            fault,
            Fault::Line {
                line: domain::LineId::Main,
                ..
            }
        ),
        "{fault:?}"
    );
    world.stop().await;
}
