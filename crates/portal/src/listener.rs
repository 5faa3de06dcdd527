//! Accepts HTTP connections, with limits on their number, headers and lifetime.

use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{Method, StatusCode, Uri};
use axum::routing::any;
use data_encoding::HEXLOWER;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use listen::{Acceptor, ConnectionPermit, probe};
use ring::digest::{SHA256, digest};
use rustls::server::ParsedCertificate;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::Service as _;

use crate::config::TrustedProxies;
use crate::proxy_log::ProxyLog;
use crate::web::PeerAddress;

const CONNECTIONS_MAX: usize = 4096;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Also closes a connection that is idle between requests.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// Bounds a connection whose peer never reads its responses.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(600);
/// How long a request in progress may take to finish when its connection is being closed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection that is being closed may take to send its first request.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(2);
/// The lifetime of a connection that may only probe.
const PROBE_LIFETIME: Duration = Duration::from_secs(2);
/// The lifetime of a connection for readiness or metrics. It outlasts one check of the nodes.
const MONITORING_LIFETIME: Duration = Duration::from_secs(5);
const MONITORING_CONNECTIONS_MAX: usize = 64;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How a listener's connections are protected.
#[derive(Clone)]
pub(crate) enum Transport {
    Tls(Arc<rustls::ServerConfig>),
    /// Only loopback and these proxies get more than the liveness probes.
    Plain(Arc<TrustedProxies>),
    /// Plain HTTP for anybody, on a few short connections.
    Monitoring,
}

/// The fingerprint of a verified client certificate's key, as the cluster registers it. It is a
/// request extension.
#[derive(Debug, Clone)]
pub(crate) struct ClientKey(pub(crate) String);

impl ClientKey {
    fn from_certificate(certificate: &CertificateDer<'_>) -> Option<Self> {
        let key = ParsedCertificate::try_from(certificate)
            .ok()?
            .subject_public_key_info();
        Some(Self(
            HEXLOWER.encode(digest(&SHA256, key.as_ref()).as_ref()),
        ))
    }
}

/// The liveness probes, which every listener serves.
pub(crate) fn probe_routes() -> Router {
    let mut router = Router::new();
    for path in probe::LIVENESS_PATHS {
        let handler = |method: Method, uri: Uri| ready(probe::liveness(&method, uri.path()));
        router = router.route(path, any(handler));
    }
    router
}

/// The routes for plain HTTP from a peer that is not a trusted proxy.
fn untrusted_routes(peer: IpAddr, log: Arc<ProxyLog>) -> Router {
    probe_routes().fallback(move || {
        let problem = "refused plain HTTP and its X-Forwarded-For from this address; if it is your proxy, add it to trusted_proxies";
        log.warn(peer, problem);
        let text = "plain HTTP is served only to trusted_proxies\n";
        ready((StatusCode::FORBIDDEN, text))
    })
}

/// Serves until `shutdown` completes, then lets requests in progress finish.
///
/// The future is boxed so that the request path is compiled here, and not in the less optimised CLI.
pub(crate) fn serve(
    listener: TcpListener,
    transport: Transport,
    router: Router,
    shutdown: Task<'_>,
) -> Task<'_> {
    Box::pin(accept_all(listener, transport, router, shutdown))
}

type Task<'a> = std::pin::Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

async fn accept_all(
    listener: TcpListener,
    transport: Transport,
    router: Router,
    shutdown: Task<'_>,
) {
    let (stop, stopping) = watch::channel(());
    let log = Arc::new(ProxyLog::default());
    let cap = match transport {
        Transport::Tls(_) | Transport::Plain(_) => CONNECTIONS_MAX,
        Transport::Monitoring => MONITORING_CONNECTIONS_MAX,
    };
    let set_up = move |stream, peer: SocketAddr, permit| {
        let connection = Connection {
            peer: peer.ip().to_canonical(),
            router: router.clone(),
            stopping: stopping.clone(),
            log: Arc::clone(&log),
            _permit: permit,
        };
        connection.accept(stream, transport.clone())
    };
    let acceptor = Acceptor::new(listener, "portal", cap).queueing(ACCEPT_PAUSE);
    let mut connections = acceptor.run(shutdown, set_up).await;
    drop(stop);
    while connections.join_next().await.is_some() {}
}

struct Connection {
    peer: IpAddr,
    router: Router,
    /// Its sender is dropped at shutdown.
    stopping: watch::Receiver<()>,
    log: Arc<ProxyLog>,
    _permit: ConnectionPermit,
}

impl Connection {
    async fn accept(mut self, stream: TcpStream, transport: Transport) {
        // Without it responses are only slower.
        let _ = stream.set_nodelay(true);
        match transport {
            Transport::Tls(tls) => {
                let handshake = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream));
                if let Ok(Ok(stream)) = handshake.await {
                    let chain = stream.get_ref().1.peer_certificates();
                    let key = chain.and_then(|chain| ClientKey::from_certificate(chain.first()?));
                    Box::pin(self.serve(stream, key)).await;
                }
            }
            Transport::Plain(proxies) if self.peer.is_loopback() || proxies.contains(self.peer) => {
                Box::pin(self.serve(stream, None)).await;
            }
            Transport::Monitoring => {
                let serving = Box::pin(self.serve(stream, None));
                let _too_slow = timeout(MONITORING_LIFETIME, serving).await;
            }
            Transport::Plain(_) => {
                self.router = untrusted_routes(self.peer, Arc::clone(&self.log));
                let _too_slow = timeout(PROBE_LIFETIME, Box::pin(self.serve(stream, None))).await;
            }
        }
    }

    async fn serve(mut self, stream: impl AsyncRead + AsyncWrite + Unpin, key: Option<ClientKey>) {
        let (peer, router) = (self.peer, self.router);
        let requested = Arc::new(Notify::new());
        let on_request = Arc::clone(&requested);
        let service = hyper::service::service_fn(move |mut request: hyper::Request<_>| {
            on_request.notify_one();
            request.extensions_mut().insert(PeerAddress(peer));
            if let Some(key) = &key {
                request.extensions_mut().insert(key.clone());
            }
            router.clone().call(request)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .half_close(true)
            .max_buf_size(HEADER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        tokio::select! {
            _ = &mut connection => return,
            _ = self.stopping.changed() => {}
            () = sleep(CONNECTION_LIFETIME) => {}
        }
        // hyper drops a connection from which it has read nothing, and clients retry only on one
        // that they have used before.
        tokio::select! {
            _ = &mut connection => return,
            _ = timeout(FIRST_REQUEST_GRACE, requested.notified()) => {}
        }
        connection.as_mut().graceful_shutdown();
        // The connection is dropped either way.
        let _ = timeout(DRAIN_TIMEOUT, connection).await;
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn an_untrusted_peer_gets_the_probes_and_nothing_else() {
        let mut router = untrusted_routes(IpAddr::from([192, 0, 2, 1]), Arc::default());
        for (method, path, status) in [
            ("GET", "/healthz", 200),
            ("HEAD", "/healthz", 200),
            ("OPTIONS", "/livez", 200),
            ("POST", "/healthz", 405),
            ("GET", "/", 403),
            ("GET", "/forward-auth/reports", 403),
        ] {
            let request = Request::builder().method(method).uri(path);
            let response = router.call(request.body(Body::empty()).unwrap()).await;
            assert_eq!(
                response.unwrap().status().as_u16(),
                status,
                "{method} {path}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_accepted_just_before_a_reload_gets_its_response() {
        let (stop, stopping) = watch::channel(());
        let connection = Connection {
            peer: IpAddr::from([127, 0, 0, 1]),
            router: probe_routes(),
            stopping,
            log: Arc::default(),
            _permit: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
        };
        let (mut client, server) = tokio::io::duplex(4096);
        drop(stop);
        let serving = tokio::spawn(connection.serve(server, None));
        sleep(FIRST_REQUEST_GRACE / 2).await;
        let request = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
        client.write_all(request).await.unwrap();
        let mut response = String::new();
        let read = timeout(DRAIN_TIMEOUT, client.read_to_string(&mut response));
        read.await.unwrap().unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        serving.await.unwrap();
    }
}
