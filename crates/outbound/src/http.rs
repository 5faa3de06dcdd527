//! The HTTP/1.1 client for servers outside the cluster. Each request has a connection of its own.
//!
//! It follows no redirect, and ignores the environment's proxy variables. The caller limits the time.

use std::error::Error as StdError;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, StatusCode};
use rustls::ClientConfig;
use tokio::net::lookup_host;
use tokio_rustls::TlsConnector;
use url::{Host, Url};

use crate::proxy::Proxy;

/// Checked after parsing, because reqwest has no such setting. Its own buffer ends at 408 KiB.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Behind a proxy, the local resolver may never respond for an outside name.
const PROXIED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const PROXY_LOGIN: &str = "it requires a valid login; check proxy.user and proxy.password_file";

/// Why a request failed. No message holds the URL's path or query, or the proxy's password.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request cannot be built.
    #[error("the URL or a header is not valid")]
    Request,
    /// The caller's guard refused the server's address. Nothing was sent.
    #[error("the server's address is not allowed")]
    Address,
    /// The server is unreachable.
    #[error("cannot connect: {0}")]
    Connect(String),
    /// The connection was not ready within [`HttpClient::with_connect_timeout`].
    #[error("cannot connect: timed out")]
    ConnectTimeout,
    /// The proxy is unreachable, or refused the request.
    #[error("cannot connect through the proxy {proxy}: {cause}")]
    Proxy {
        /// The proxy's host and port.
        proxy: String,
        /// The cause and the next step.
        cause: String,
    },
    /// The server's certificate or TLS messages were rejected.
    #[error("the TLS handshake failed: {cause}; check {setting}")]
    Tls {
        /// The TLS library's error.
        cause: rustls::Error,
        /// Where the trust anchors are configured.
        setting: String,
    },
    /// The response is malformed or cut off.
    #[error("the response is incomplete or is not HTTP: {0}")]
    Protocol(String),
    /// The body exceeds the caller's limit.
    #[error("the response is too large")]
    TooLarge,
}

/// Decides whether a request may go to an address.
pub type AddressGuard<'a> = &'a (dyn Fn(IpAddr) -> bool + Sync);

/// Sends requests with one set of trust anchors, directly or through a proxy.
#[derive(Clone)]
pub struct HttpClient {
    tls: TlsConnector,
    anchors_setting: String,
    proxy: Option<Proxy>,
    connect_timeout: Option<Duration>,
    server: Option<SocketAddr>,
}

impl HttpClient {
    /// A TLS error tells the operator to check `anchors_setting`.
    #[must_use]
    pub fn new(tls: TlsConnector, anchors_setting: &str, proxy: Option<&Proxy>) -> Self {
        Self {
            tls,
            anchors_setting: anchors_setting.to_owned(),
            proxy: proxy.cloned(),
            connect_timeout: None,
            server: None,
        }
    }

    /// Shares this time among the server's addresses, so that a dead one does not block the others.
    #[must_use]
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Connects to this address, in place of those that the URL's name resolves to.
    #[must_use]
    pub fn with_server(mut self, address: SocketAddr) -> Self {
        self.server = Some(address);
        self
    }

    /// Sends a request for an absolute URL, and waits for the response's head.
    pub async fn send(
        &self,
        head: http::request::Builder,
        body: Vec<u8>,
    ) -> Result<Response, Error> {
        self.send_guarded(head, body, None).await
    }

    /// Like [`Self::send`], but connects only to an address that `guard` allows. A proxy resolves
    /// names itself, so there the guard sees only the addresses that this machine can find.
    pub async fn send_guarded(
        &self,
        head: http::request::Builder,
        body: Vec<u8>,
        guard: Option<AddressGuard<'_>>,
    ) -> Result<Response, Error> {
        let request = build_request(head, body).ok_or(Error::Request)?;
        let url = request.url();
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.applies_to(url));
        let allowed = match guard {
            Some(guard) => allowed_addresses(url, guard, proxy.is_some()).await?,
            None => Vec::from_iter(self.server),
        };
        let client = self.build_client(url, proxy, &allowed);
        let response = client.map_err(|_| Error::Request)?.execute(request).await;
        let inner = response.map_err(|error| self.classify(error, proxy))?;
        let sizes = inner.headers().iter();
        let sizes = sizes.map(|(name, value)| name.as_str().len() + value.len());
        if sizes.sum::<usize>() > HEAD_BYTES_MAX {
            return Err(Error::Protocol("its headers are too large".to_owned()));
        }
        if let Some(proxy) = proxy
            && inner.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED
        {
            return Err(proxy_error(proxy, PROXY_LOGIN));
        }
        let server = inner.remote_addr().filter(|_| proxy.is_none());
        let server = server.map(|address| address.ip());
        Ok(Response { inner, server })
    }

    fn build_client(
        &self,
        url: &Url,
        proxy: Option<&Proxy>,
        allowed: &[SocketAddr],
    ) -> reqwest::Result<reqwest::Client> {
        let mut builder = reqwest::Client::builder()
            .use_preconfigured_tls(ClientConfig::clone(self.tls.config()))
            .redirect(reqwest::redirect::Policy::none())
            .user_agent("tidemark")
            .pool_max_idle_per_host(0)
            .no_proxy();
        if let Some(timeout) = self.connect_timeout {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(proxy) = proxy {
            builder = builder.proxy(proxy.to_reqwest()?);
        } else if let Some(name) = url.domain().filter(|_| !allowed.is_empty()) {
            // A second lookup could return an address that the guard has not seen.
            builder = builder.resolve_to_addrs(name, allowed);
        }
        builder.build()
    }

    fn classify(&self, error: reqwest::Error, proxy: Option<&Proxy>) -> Error {
        if !error.is_connect() {
            return Error::Protocol(root_cause(error));
        }
        if let Some(tls) = causes(&error).find_map(|cause| cause.downcast_ref::<rustls::Error>()) {
            let (cause, setting) = (tls.clone(), self.anchors_setting.clone());
            return Error::Tls { cause, setting };
        }
        let Some(proxy) = proxy else {
            return match error.is_timeout() {
                true => Error::ConnectTimeout,
                false => Error::Connect(root_cause(error)),
            };
        };
        // The library does not export the type of a tunnel's error.
        match root_cause(error).as_str() {
            "tunnel error: proxy authorization required" => proxy_error(proxy, PROXY_LOGIN),
            "tunnel error: unsuccessful" => proxy_error(
                proxy,
                "it refused, or cannot reach the server; see its log, and check proxy.except",
            ),
            other => proxy_error(proxy, other),
        }
    }
}

/// A response whose body has not been read. Dropping it closes the connection.
pub struct Response {
    inner: reqwest::Response,
    server: Option<IpAddr>,
}

impl Response {
    /// The status code.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    /// The headers.
    #[must_use]
    pub fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    /// The server's address. It is unknown if the request went through a proxy.
    #[must_use]
    pub fn server(&self) -> Option<IpAddr> {
        self.server
    }

    /// Reads the body, without decompressing it.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, Error> {
        if self.inner.content_length() > Some(bytes_max as u64) {
            return Err(Error::TooLarge);
        }
        let broken = |error| Error::Protocol(root_cause(error));
        let mut body = Vec::new();
        while let Some(chunk) = self.inner.chunk().await.map_err(broken)? {
            if body.len() + chunk.len() > bytes_max {
                return Err(Error::TooLarge);
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

fn build_request(head: http::request::Builder, body: Vec<u8>) -> Option<reqwest::Request> {
    let head = head.header(CONNECTION, HeaderValue::from_static("close"));
    let request = reqwest::Request::try_from(head.body(body).ok()?).ok()?;
    (!request.url().authority().contains('@')).then_some(request)
}

async fn allowed_addresses(
    url: &Url,
    guard: AddressGuard<'_>,
    is_proxied: bool,
) -> Result<Vec<SocketAddr>, Error> {
    let port = url.port_or_known_default().ok_or(Error::Request)?;
    let is_localhost =
        |name: &str| name.trim_end_matches('.').rsplit('.').next() == Some("localhost");
    let found: Vec<SocketAddr> = match url.host().ok_or(Error::Request)? {
        Host::Ipv4(address) => vec![(address, port).into()],
        Host::Ipv6(address) => vec![(address, port).into()],
        Host::Domain(name) if !is_proxied => {
            let found = lookup_host((name, port)).await;
            found
                .map_err(|error| Error::Connect(error.to_string()))?
                .collect()
        }
        Host::Domain(name) if is_localhost(name) => vec![(Ipv4Addr::LOCALHOST, port).into()],
        Host::Domain(name) => {
            let found = tokio::time::timeout(PROXIED_LOOKUP_TIMEOUT, lookup_host((name, port)));
            found.await.into_iter().flatten().flatten().collect()
        }
    };
    let (allowed, refused): (Vec<_>, Vec<_>) = found.into_iter().partition(|to| guard(to.ip()));
    // A proxy may choose any of the addresses.
    let is_allowed = if is_proxied {
        refused.is_empty()
    } else {
        !allowed.is_empty()
    };
    is_allowed.then_some(allowed).ok_or(Error::Address)
}

fn proxy_error(proxy: &Proxy, cause: &str) -> Error {
    let (proxy, cause) = (proxy.to_string(), cause.to_owned());
    Error::Proxy { proxy, cause }
}

/// The error and its sources. `io::Error::source` would skip the error that it wraps.
fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>() {
            Some(error) => error
                .get_ref()
                .map(|inner| inner as &(dyn StdError + 'static)),
            None => error.source(),
        }
    })
}

fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    causes(&error)
        .last()
        .map(ToString::to_string)
        .unwrap_or_default()
}
