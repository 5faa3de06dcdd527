//! Accepts HTTP connections, with limits on their number, headers and lifetime.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use data_encoding::HEXLOWER;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use listen::{Acceptor, ConnectionPermit};
use ring::digest::{SHA256, digest};
use rustls::server::ParsedCertificate;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::Service as _;

use crate::config::TrustedProxies;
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
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How a listener's connections are protected.
#[derive(Clone)]
pub(crate) enum Transport {
    Tls(Arc<rustls::ServerConfig>),
    /// Accepted only from loopback and from these proxies.
    Plain(Arc<TrustedProxies>),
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

/// Serves until `shutdown` completes, then lets requests in progress finish.
pub(crate) async fn serve(
    listener: TcpListener,
    transport: Transport,
    router: Router,
    shutdown: impl Future<Output = ()>,
) {
    let (stop, stopping) = watch::channel(());
    let set_up = move |stream, peer: SocketAddr, permit| {
        let connection = Connection {
            peer: peer.ip().to_canonical(),
            router: router.clone(),
            stopping: stopping.clone(),
            _permit: permit,
        };
        connection.accept(stream, transport.clone())
    };
    let acceptor = Acceptor::new(listener, "portal", CONNECTIONS_MAX).queueing(ACCEPT_PAUSE);
    let mut connections = acceptor.run(shutdown, set_up).await;
    drop(stop);
    while connections.join_next().await.is_some() {}
}

struct Connection {
    peer: IpAddr,
    router: Router,
    /// Its sender is dropped at shutdown.
    stopping: watch::Receiver<()>,
    _permit: ConnectionPermit,
}

impl Connection {
    async fn accept(self, stream: TcpStream, transport: Transport) {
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
            Transport::Plain(_) => {
                tracing::info!(peer = %self.peer, "refused plain HTTP: the peer is not in trusted_proxies");
            }
        }
    }

    async fn serve(mut self, stream: impl AsyncRead + AsyncWrite + Unpin, key: Option<ClientKey>) {
        let (peer, router) = (self.peer, self.router);
        let service = hyper::service::service_fn(move |mut request: hyper::Request<_>| {
            request.extensions_mut().insert(PeerAddress(peer));
            if let Some(key) = &key {
                request.extensions_mut().insert(key.clone());
            }
            router.clone().call(request)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .max_buf_size(HEADER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        tokio::select! {
            _ = &mut connection => return,
            _ = self.stopping.changed() => {}
            () = sleep(CONNECTION_LIFETIME) => {}
        }
        connection.as_mut().graceful_shutdown();
        // The connection is dropped either way.
        let _ = timeout(DRAIN_TIMEOUT, connection).await;
    }
}
