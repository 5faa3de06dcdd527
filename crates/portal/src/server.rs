//! The portal's routes and its HTTP listener.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::HeaderValue;
use axum::http::header::STRICT_TRANSPORT_SECURITY;
use axum::response::Response;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::Service as _;

use crate::config::{Config, ConfigError};
use crate::web::{Failure, PeerAddress, Site, handle_page, secure_headers};
use crate::{console, forward_auth, user};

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

/// A configured portal, ready to serve.
#[derive(Debug)]
pub struct Portal {
    site: Arc<Site>,
    pages: Router,
}

impl Portal {
    /// Validates the configuration. The cluster need not be reachable yet.
    ///
    /// # Errors
    /// If settings contradict each other.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            site: Arc::new(Site::new(config)),
            pages: user::routes().merge(console::routes()),
        })
    }

    /// Adds pages. Their handlers can take a [`crate::Visit`], and their forms need its token.
    #[must_use]
    pub fn merge(mut self, pages: Router) -> Self {
        self.pages = self.pages.merge(pages);
        self
    }

    /// Serves until `shutdown` completes, then lets requests in progress finish.
    pub async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let (site, router) = (Arc::clone(&self.site), self.into_router());
        let (stop, stopping) = watch::channel(());
        let mut connections = JoinSet::new();
        tokio::pin!(shutdown);
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let connection = Connection {
                        peer: peer.ip().to_canonical(),
                        router: router.clone(),
                        stopping: stopping.clone(),
                    };
                    connections.spawn(connection.accept(stream, Arc::clone(&site)));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop((listener, stop));
        while connections.join_next().await.is_some() {}
    }

    fn into_router(self) -> Router {
        let Self { site, pages } = self;
        let https = site.config.public_url.scheme() == "https";
        let origins = site.config.applications.iter();
        let origins = origins.map(|application| application.url.origin().ascii_serialization());
        let form_targets = Vec::from_iter(origins.collect::<BTreeSet<_>>()).join(" ");
        let add_headers = move |mut response: Response| {
            let headers = response.headers_mut();
            secure_headers(headers, &form_targets);
            if https {
                let one_year = HeaderValue::from_static("max-age=31536000");
                headers.insert(STRICT_TRANSPORT_SECURITY, one_year);
            }
            std::future::ready(response)
        };
        pages
            .fallback(async || Failure::NotFound)
            .method_not_allowed_fallback(async || Failure::NotFound)
            .layer(axum::middleware::from_fn_with_state(
                Arc::clone(&site),
                handle_page,
            ))
            .merge(site.assets.routes())
            .merge(forward_auth::routes(site))
            .route("/healthz", get(async || "ok\n"))
            .layer(axum::middleware::map_response(add_headers))
    }
}

struct Connection {
    peer: IpAddr,
    router: Router,
    /// Its sender is dropped at shutdown.
    stopping: watch::Receiver<()>,
}

impl Connection {
    async fn accept(self, stream: TcpStream, site: Arc<Site>) {
        // Without it responses are only slower.
        let _ = stream.set_nodelay(true);
        if let Some(tls) = site.config.tls.clone() {
            let handshake = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream));
            if let Ok(Ok(stream)) = handshake.await {
                Box::pin(self.serve(stream)).await;
            }
        } else if self.peer.is_loopback() || site.config.trusted_proxies.contains(self.peer) {
            Box::pin(self.serve(stream)).await;
        } else {
            tracing::info!(peer = %self.peer, "refused plain HTTP: the peer is not in trusted_proxies");
        }
    }

    async fn serve(mut self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let (peer, router) = (self.peer, self.router);
        let service = hyper::service::service_fn(move |mut request: hyper::Request<_>| {
            request.extensions_mut().insert(PeerAddress(peer));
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

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use client::Pool;

    use super::*;
    use crate::{Cluster, CookieKeys};

    #[tokio::test]
    async fn an_expired_form_is_shown_again_with_its_values() {
        let keys = CookieKeys::parse(&"ab".repeat(32)).unwrap();
        let browser = "b".repeat(32);
        let token =
            serde_json::json!({ "browser": browser, "login": "", "page": "/setup", "issued": 0 });
        let form = format!("form={}&user_id=U1", keys.encrypt("form", &token).unwrap());
        let cluster = Cluster::new(&Pool::new([]), &Pool::new([]));
        let (listen, url) = (
            "127.0.0.1:0".parse().unwrap(),
            "http://localhost".parse().unwrap(),
        );
        let portal = Portal::new(Config::new(listen, url, cluster, keys));
        let mut router = portal.unwrap().into_router();
        let request = |method: &str, cookie: &str, body: String| {
            let request = Request::builder()
                .method(method)
                .uri("/setup")
                .header("cookie", cookie);
            let request = request.extension(PeerAddress(listen.ip()));
            request.body(Body::from(body)).unwrap()
        };

        let cookie = format!("__Host-tidemark-browser={browser}");
        let refused = router.call(request("POST", &cookie, form)).await.unwrap();
        assert_eq!(refused.headers()["location"], "/setup");
        let flash = refused.headers()["set-cookie"].to_str().unwrap();
        let page = router
            .call(request("GET", flash, String::new()))
            .await
            .unwrap();
        let page = to_bytes(page.into_body(), usize::MAX).await.unwrap();
        let page = String::from_utf8_lossy(&page);
        assert!(
            page.contains("open for too long") && page.contains("value=\"U1\""),
            "{page}"
        );
    }
}
