//! gRPC-Web through the `tonic-web` client, over HTTP/1.1 and TLS with the front end's certificate.
//! Responses, statuses and error details arrive intact, and only for a configured origin.
//! `scripts/web` tests third-party clients in a browser.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::{HOST, ORIGIN};
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, ListLandingOptionsRequest, LogoutRequest, VerifyFactorRequest,
};
use tests::cluster::{Cluster, Shape, until};
use tokio::sync::Mutex;
use tonic::Code;
use tonic::body::Body;
use tonic_types::StatusExt;
use tonic_web::{GrpcWebCall, GrpcWebClientLayer, GrpcWebClientService};
use tower::{Layer, Service};

use super::support::{advance, at};

const PAGE: &str = "https://www.ccass.com";
/// The client address that the page claims.
const CLAIMED_ADDRESS: &str = "192.0.2.1";
/// The client address that the proxy observes.
const PROXY_ADDRESS: &str = "198.51.100.7";

/// Simulates a browser and its proxy: one connection that adds the page's origin and the client's
/// address to each request.
#[derive(Clone)]
struct Browser {
    origin: HeaderValue,
    proxy_address: Option<HeaderValue>,
    connection: Arc<Mutex<SendRequest<GrpcWebCall<Body>>>>,
}

impl Service<Request<GrpcWebCall<Body>>> for Browser {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<GrpcWebCall<Body>>) -> Self::Future {
        let path = request.uri().path().parse().unwrap();
        *request.uri_mut() = path;
        let headers = request.headers_mut();
        headers.insert(HOST, HeaderValue::from_static("localhost"));
        headers.insert(ORIGIN, self.origin.clone());
        if let Some(proxy_address) = &self.proxy_address {
            headers.insert("x-real-ip", proxy_address.clone());
        }
        let connection = self.connection.clone();
        Box::pin(async move {
            let mut connection = connection.lock().await;
            connection.ready().await?;
            connection.send_request(request).await
        })
    }
}

struct Client(tonic::client::Grpc<GrpcWebClientService<Browser>>);

impl Client {
    async fn send<M>(&mut self, message: M) -> Result<tonic::Response<M::Item>, tonic::Status>
    where
        M: proto::Rpc<Item: prost::Message + Default> + prost::Message,
    {
        self.send_request(tonic::Request::new(message)).await
    }

    async fn send_request<M>(
        &mut self,
        request: tonic::Request<M>,
    ) -> Result<tonic::Response<M::Item>, tonic::Status>
    where
        M: proto::Rpc<Item: prost::Message + Default> + prost::Message,
    {
        let path = M::METHOD.path.parse().unwrap();
        self.0
            .unary(request, path, tonic_prost::ProstCodec::default())
            .await
    }
}

/// Connects a client with this origin to the first node, as the front end.
async fn page(cluster: &Cluster, origin: &'static str) -> Client {
    page_with_address(cluster, origin, Some(PROXY_ADDRESS)).await
}

/// Like `page`, with the client address that the proxy reports, if any.
async fn page_with_address(
    cluster: &Cluster,
    origin: &'static str,
    proxy_address: Option<&'static str>,
) -> Client {
    let stream = super::web::connect_as_front_end(cluster).await;
    let (connection, driver) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driver);
    let browser = Browser {
        origin: HeaderValue::from_static(origin),
        proxy_address: proxy_address.map(HeaderValue::from_static),
        connection: Arc::new(Mutex::new(connection)),
    };
    let service = GrpcWebClientLayer::new().layer(browser);
    Client(tonic::client::Grpc::with_origin(
        service,
        Uri::from_static("https://localhost"),
    ))
}

/// Starts two centres with one allowed web origin, and advances the clock to session 1.
async fn started() -> Cluster {
    let mut cluster = Cluster::prepared(Shape::TwoCentres);
    let keys = format!("web_origins = [\"{PAGE}\"]\nweb_address_header = \"x-real-ip\"");
    cluster.configure(&keys, "");
    cluster.start_prepared().await;
    advance(&cluster, at(18, 1)).await;
    cluster
}

fn login(cluster: &Cluster) -> BeginLoginRequest {
    BeginLoginRequest {
        request_id: cluster.id(),
        user_id: "C00001U9".to_owned(),
        option: "ccms-otp-online".to_owned(),
        password: "low tide at noon".to_owned(),
        client_address: CLAIMED_ADDRESS.to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_web_client_receives_responses_statuses_and_error_details() {
    let cluster = started().await;
    let mut client = page(&cluster, PAGE).await;

    let response = client
        .send(ListLandingOptionsRequest::default())
        .await
        .unwrap();
    let allowed = response.metadata().get("access-control-allow-origin");
    assert_eq!(allowed.unwrap(), PAGE);
    assert_eq!(response.into_inner().options.len(), 5);

    let begun = until("the session opens", async || {
        client.send(login(&cluster)).await.ok()
    })
    .await
    .into_inner();
    let refused = client
        .send(VerifyFactorRequest {
            request_id: cluster.id(),
            login_id: begun.login_id,
            factor: Some(Factor::Code("123456".to_owned())),
            client_address: CLAIMED_ADDRESS.to_owned(),
            user_agent: String::new(),
        })
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    assert!(!refused.message().is_empty());
    let info = refused.get_details_error_info().unwrap();
    let reported = (info.reason.as_str(), info.domain.as_str());
    assert_eq!(reported, ("CREDENTIALS_REJECTED", "tidemark"));
    assert!(info.metadata.contains_key("reference"), "{info:?}");
    let local = refused.get_details_localized_message().unwrap();
    assert_eq!(local.locale, "zh-Hant");

    // A page sends its token in a request header, like any other front end.
    let mut request = tonic::Request::new(LogoutRequest {
        request_id: cluster.id(),
        client_address: CLAIMED_ADDRESS.to_owned(),
    });
    let bearer = "Bearer never-told".parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    let refused = client.send_request(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated, "{refused:?}");
    assert!(refused.get_details_error_info().is_some());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_web_client_of_another_origin_is_refused_and_changes_nothing() {
    let cluster = started().await;
    let mut ours = page(&cluster, PAGE).await;
    until("the session opens", async || {
        ours.send(login(&cluster)).await.ok()
    })
    .await;
    let applied = cluster.node(1).lines().main().state().header().clone();

    let mut other = page(&cluster, "https://evil.example").await;
    let refused = other
        .send(ListLandingOptionsRequest::default())
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
    let refused = other.send(login(&cluster)).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
    // The request was rejected before it reached a handler, so nothing was proposed.
    assert!(refused.get_details_error_info().is_none());
    let allowed = refused.metadata().get("access-control-allow-origin");
    assert!(allowed.is_none(), "{allowed:?}");
    let after = cluster.node(1).lines().main().state().header().clone();
    assert_eq!(after.audit, applied.audit);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_web_client_address_comes_from_the_proxy_header_and_not_the_request_body_s13() {
    let cluster = started().await;
    let mut client = page(&cluster, PAGE).await;
    let begun = until("the session opens", async || {
        client.send(login(&cluster)).await.ok()
    })
    .await
    .into_inner();
    let state = cluster.node(1).lines().main().state();
    let id = begun.login_id.parse().unwrap();
    let opened = state.login(&id, state.header().clock).unwrap();
    assert_eq!(opened.address, Some(PROXY_ADDRESS.parse().unwrap()));

    // Without a valid address from the proxy, the call cannot be rate limited, so it is rejected.
    for proxy_address in [None, Some("unknown")] {
        let mut client = page_with_address(&cluster, PAGE, proxy_address).await;
        let refused = client.send(login(&cluster)).await.unwrap_err();
        let info = refused.get_details_error_info().unwrap();
        assert_eq!(info.reason, "MALFORMED_CLIENT_ADDRESS");
        for field in ["support", "reference"] {
            assert!(!info.metadata[field].is_empty(), "R11: {info:?}");
        }
        let after = cluster.node(1).lines().main().state();
        assert_eq!(after.header().audit, state.header().audit);
    }
    cluster.end().await;
}
