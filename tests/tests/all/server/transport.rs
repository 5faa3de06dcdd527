//! Compression, reflection, client addresses and time limits at the gRPC listeners.

use std::time::Duration;

use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::cluster::{Cluster, Shape};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding::Gzip;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1alpha::ServerReflectionRequest;
use tonic_reflection::pb::v1alpha::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1alpha::server_reflection_request::MessageRequest;

use super::support::reason;

fn login(client_address: &str) -> BeginLoginRequest {
    BeginLoginRequest {
        request_id: uuid::Uuid::now_v7().to_string(),
        user_id: "KAY01".to_owned(),
        option: "ccms-otp-online".to_owned(),
        password: "low tide at noon".to_owned(),
        client_address: client_address.to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gzip_is_accepted_up_to_the_message_limit_and_other_encodings_are_rejected() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let channel = cluster.dial_front("web-1", 1);
    let mut health = HealthClient::new(channel.clone()).send_compressed(Gzip);
    health.check(HealthCheckRequest::default()).await.unwrap();

    let mut client = AuthServiceClient::new(channel.clone()).send_compressed(Gzip);
    let oversized = " ".repeat(2 * server::config::MESSAGE_BYTES_MAX);
    for (address, expected) in [
        ("192.0.2.1:4711", "SESSION_CLOSED"),
        ("[fe80::1%eth0]:4711", "SESSION_CLOSED"),
        ("localhost:4711", "MALFORMED_CLIENT_ADDRESS"),
        (&oversized, "MESSAGE_TOO_LARGE"),
    ] {
        let refused = client.begin_login(login(address)).await.unwrap_err();
        assert_eq!(reason(&refused), expected);
    }

    let mut snappy = tonic::Request::new(login(""));
    snappy
        .metadata_mut()
        .insert("grpc-encoding", "snappy".parse().unwrap());
    let refused = AuthServiceClient::new(channel)
        .begin_login(snappy)
        .await
        .unwrap_err();
    assert_eq!(reason(&refused), "UNSUPPORTED_COMPRESSION");
    let accepted = refused.metadata().get("grpc-accept-encoding").unwrap();
    assert!(accepted.to_str().unwrap().contains("gzip"));
    cluster.end().await;
}

async fn reflect(channel: tonic::transport::Channel, request: MessageRequest) -> String {
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(request),
    };
    let mut client = ServerReflectionClient::new(channel);
    let responses = client.server_reflection_info(tokio_stream::once(request));
    let response = responses.await.unwrap().into_inner().message().await;
    format!("{:?}", response.unwrap().unwrap().message_response)
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_only_the_services_of_its_listener() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let listeners = [
        (cluster.front()[0].channel.clone(), "v1.AuthService"),
        (cluster.back()[0].channel.clone(), "v1.TokenService"),
        (cluster.dial_operator(1, 1), "v1.SessionService"),
    ];
    for (channel, own) in &listeners {
        let listed = reflect(channel.clone(), MessageRequest::ListServices(String::new())).await;
        for (_, service) in &listeners {
            assert_eq!(listed.contains(service), service == own, "{listed}");
        }
        let details = MessageRequest::FileContainingSymbol("google.rpc.ErrorInfo".to_owned());
        let described = reflect(channel.clone(), details).await;
        assert!(described.contains("FileDescriptorResponse"), "{described}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_stall_before_their_first_call_are_closed() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let front = cluster.node(1).addresses().front;
    let mut without_tls = TcpStream::connect(front).await.unwrap();
    let mut without_preface = super::web::connect_as_front_end(&cluster).await;
    without_preface.write_all(b"PRI * ").await.unwrap();
    let closed = async {
        let _reset = without_tls.read_to_end(&mut Vec::new()).await;
        let _reset = without_preface.read_to_end(&mut Vec::new()).await;
    };
    let closed = tokio::time::timeout(Duration::from_secs(30), closed).await;
    assert!(closed.is_ok(), "a stalled connection stays open");
    cluster.end().await;
}
