//! A node's start-up checks, listeners and health, with real sockets and a real disk.

use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{AuditEvent, ListAuditEventsRequest};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{BeginLoginRequest, ListLandingOptionsRequest};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::node_service_client::NodeServiceClient;
use proto::operator::v1::{ChangeNodesRequest, GetStatusRequest, NodePlace, NodesChange, Verdict};
use server::node::Fault;
use tests::cluster::{Cluster, Shape, until};
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use uuid::Uuid;

use super::support::{WEST, reason};

/// Attempts a login from this address, and returns the expected error.
async fn refused_login(cluster: &Cluster, client_address: &str) -> Status {
    let channel = cluster.dial_front("web-1", 1);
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
async fn front_end_port_serves_login_rpcs_but_not_operator_rpcs() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let status = cluster.status(1).await;
    assert_eq!(status.node_id, 1);
    assert_eq!(status.node_centre, "east");

    // At its own listener, a front end can list login options, but not log in outside a session.
    let channel = cluster.dial_front("web-1", 1);
    let mut client = AuthServiceClient::new(channel);
    let landing = client
        .list_landing_options(ListLandingOptionsRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(landing.options.len(), 5);
    let refused = refused_login(&cluster, "192.0.2.1").await;
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    assert_eq!(reason(&refused), "SESSION_CLOSED");

    // The front listener has no operator services, and the operator listener rejects a front end.
    let channel = cluster.dial_front("web-1", 1);
    let absent = ClusterServiceClient::new(channel)
        .get_status(GetStatusRequest::default())
        .await
        .unwrap_err();
    assert_eq!(absent.code(), Code::Unimplemented);
    let front_end = cluster.profile().file().front_ends.values().next().unwrap();
    let channel = cluster.dial(front_end, 1, |node| &node.operator);
    let status = ClusterServiceClient::new(channel)
        .get_status(GetStatusRequest::default())
        .await;
    assert!(
        status.is_err(),
        "the operator listener trusts only its own CA"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_only_primary_node_fails_with_a_permanent_error() {
    let cluster = Cluster::small(Shape::OneNode).await;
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
    let mut client = NodeServiceClient::new(cluster.dial_operator(1, 1));
    let refused = client.change_nodes(replace).await.unwrap_err();
    assert_eq!(reason(&refused), "BAD_VALUES", "{refused:?}");
    cluster.end().await;
}

async fn events(cluster: &Cluster, line: &str) -> Vec<AuditEvent> {
    let list = ListAuditEventsRequest {
        line: line.to_owned(),
        page_size: 1_000,
        ..ListAuditEventsRequest::default()
    };
    let mut client = AuditServiceClient::new(cluster.dial_operator(1, 1));
    let listed = client.list_audit_events(list).await.unwrap();
    listed.into_inner().events
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_outside_a_session_are_counted_in_the_local_audit_log_and_not_replicated() {
    let mut cluster = Cluster::small(Shape::OneNode).await;
    for address in ["192.0.2.1", "192.0.2.7", "192.0.2.1"] {
        until("the login gets SESSION_CLOSED", async || {
            let refused = refused_login(&cluster, address).await;
            (reason(&refused) == "SESSION_CLOSED").then_some(())
        })
        .await;
    }
    cluster.stop_node(1).await;
    cluster.start_node(1).await.unwrap();
    cluster.wait_bootstrapped().await;

    let is_login_event = |event: &AuditEvent| {
        let kinds = ["AttemptsUnheard", "LoginBegun"];
        kinds.contains(&event.kind.as_str())
    };
    let mut here = events(&cluster, "reads").await;
    here.retain(is_login_event);
    assert_eq!(here.len(), 1, "{here:?}");
    let counted = "outside a session: 2 from 192.0.2.1, 1 from 192.0.2.7";
    assert!(here[0].detail_json.contains(counted), "{here:?}");
    let line = events(&cluster, "main").await;
    assert!(
        !line.is_empty() && !line.iter().any(is_login_event),
        "{line:?}"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_rejects_the_wrong_key_file_even_on_its_first_start() {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    let ours = std::fs::read(cluster.key_file(1)).unwrap();
    let entropy = credential::SystemEntropy::new();
    let others = credential::keys::key_file::generate(domain::UnixMs(0), &entropy);
    std::fs::write(cluster.key_file(1), others.as_bytes()).unwrap();
    let refused = cluster.start_node(1).await;
    assert!(
        matches!(refused, Err(server::Error::Keys { .. })),
        "{refused:?}"
    );
    assert!(
        !cluster.node_file(1, "data").exists(),
        "no data folder was created"
    );
    std::fs::write(cluster.key_file(1), ours).unwrap();
    cluster.start_node(1).await.unwrap();
    cluster.stop_node(1).await;
}

/// Changes the cluster's title in a node's `founding.json`.
fn retitle(cluster: &Cluster, node: u64) {
    let path = cluster.node_file(node, "founding.json");
    let text = std::fs::read_to_string(&path).unwrap();
    let mut founding: domain::topology::cluster::Founding = serde_json::from_str(&text).unwrap();
    founding.title = "another".to_owned();
    std::fs::write(path, serde_json::to_string(&founding).unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_refuses_to_start_if_its_bootstrap_file_differs_from_the_one_in_its_data_folder() {
    let mut cluster = Cluster::small(Shape::OneNode).await;
    cluster.stop_node(1).await;
    retitle(&cluster, 1);
    let refused = cluster.start_node(1).await;
    assert!(
        matches!(refused, Err(server::Error::OtherFounding { .. })),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_fails_if_its_bootstrap_file_differs_from_that_of_the_cluster() {
    let mut cluster = Cluster::prepared(Shape::TwoCentres);
    cluster.start_node(1).await.unwrap();
    retitle(&cluster, WEST);
    cluster.start_node(WEST).await.unwrap();
    let west = cluster.node(WEST);
    let fault = tokio::time::timeout(std::time::Duration::from_secs(30), west.failed()).await;
    assert!(matches!(fault, Ok(Fault::Founding)), "{fault:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_export_files_are_removed_at_start() {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    let data = cluster.node_file(1, "data");
    cluster.start_node(1).await.unwrap();
    cluster.stop_node(1).await;
    std::fs::write(data.join("export-1.unfinished"), "half").unwrap();
    cluster.start_node(1).await.unwrap();
    cluster.stop_node(1).await;
    assert!(!data.join("export-1.unfinished").exists());
}

/// Whether the health check reports a service as serving. An empty name means the whole node.
async fn serves(cluster: &Cluster, node: u64, service: &str) -> bool {
    let channel = cluster.dial_operator(1, node);
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    let response = HealthClient::new(channel).check(request).await.unwrap();
    response.into_inner().status() == ServingStatus::Serving
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_fails_when_the_leader_is_unreachable() {
    let mut cluster = Cluster::small(Shape::TwoCentres).await;
    until("the secondary serves", async || {
        serves(&cluster, WEST, "").await.then_some(())
    })
    .await;
    cluster.stop_node(1).await;
    assert!(cluster.node(WEST).lines().main().leader().is_some());
    for service in ["", "tidemark.audit.v1.AuditService"] {
        until("the health check fails", async || {
            (!serves(&cluster, WEST, service).await).then_some(())
        })
        .await;
    }
    let status = cluster.status(WEST).await;
    assert_eq!(status.verdict(), Verdict::Error, "{:?}", status.reasons);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_stopped_raft_group_fails_health_checks_and_reports_error() {
    let cluster = Cluster::small(Shape::OneNode).await;
    assert!(serves(&cluster, 1, "").await);
    cluster.node(1).lines().main().stop().await;
    for service in ["", "tidemark.operator.v1.ClusterService"] {
        assert!(!serves(&cluster, 1, service).await);
    }
    let status = cluster.status(1).await;
    assert_eq!(status.verdict(), Verdict::Error);
    let is_reported = status
        .reasons
        .iter()
        .any(|reason| reason.contains("node 1: main has stopped there"));
    assert!(is_reported, "{:?}", status.reasons);
    let fault = cluster.node(1).failed().await;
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
    cluster.end().await;
}
