//! A minimal tonic service with the same TLS, which returns a constant introspection response. It
//! measures the cost of a call without any look-up.

use std::path::Path;

use proto::account::v1::{Method, Portal};
use proto::line::v1::{CarryForward, LineReference};
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::{IntrospectTokenRequest, IntrospectTokenResponse, Introspection};
use tidemark::bench::Workload;
use tonic::transport::{Certificate, Channel, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

async fn introspect(
    _request: Request<IntrospectTokenRequest>,
) -> Result<Response<IntrospectTokenResponse>, Status> {
    let introspection = Introspection {
        active: true,
        account: "participants/B12345678/users/B12345678U000001".to_owned(),
        user_id: "B12345678U000001".to_owned(),
        portal: Portal::Ccms.into(),
        scopes: vec!["online-functions".to_owned()],
        method: Method::Otp.into(),
        channel: 1,
        expire_time: Some(prost_types::Timestamp {
            seconds: 1_686_390_900,
            nanos: 0,
        }),
        function_status: String::new(),
        roles: Vec::new(),
        staff: false,
        carry_forward: CarryForward::CarriedForward.into(),
        line: Some(LineReference {
            cluster: "0188a1f0-0000-7abc-8123-456789abcdef".to_owned(),
            line: "main".to_owned(),
            epoch: 1,
        }),
    };
    Ok(Response::new(IntrospectTokenResponse {
        introspection: Some(introspection),
        denial: 0,
    }))
}

/// Serves until the process is killed.
pub(crate) async fn serve(node: &Path, address: &str) {
    let read = |name: &str| std::fs::read(node.join(name)).unwrap();
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(read("node.pem"), read("node.key")))
        .client_ca_root(Certificate::from_pem(read("anchors/operator.pem")));
    let server = Server::builder().tls_config(tls).unwrap();
    let echo = tower::service_fn(|request: http::Request<tonic::body::Body>| async {
        let mut grpc = tonic::server::Grpc::new(tonic_prost::ProstCodec::default());
        Ok::<_, Status>(grpc.unary(tower::service_fn(introspect), request).await)
    });
    server.serve(address.parse().unwrap(), echo).await.unwrap();
}

/// The workload that calls the echo service.
pub(crate) struct EchoWorkload(pub(crate) Vec<Channel>);

impl Workload for EchoWorkload {
    async fn once(&self, client: usize) -> Result<(), String> {
        let message = IntrospectTokenRequest {
            access_token: "x".repeat(43),
            portal: Portal::Ccms.into(),
            scope: "online-functions".to_owned(),
            ..IntrospectTokenRequest::default()
        };
        let mut node = TokenServiceClient::new(self.0[client % self.0.len()].clone());
        let response = node.introspect_token(message).await;
        response
            .map(drop)
            .map_err(|status| format!("{:?}", status.code()))
    }
}
