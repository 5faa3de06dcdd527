//! Downloads one file over HTTP/1.1, within limits on its size, its time and its redirects.

mod redirect;

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use credential::pki::revocation::LIST_BYTES_MAX;
use flate2::read::MultiGzDecoder;
use futures::StreamExt as _;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, DATE, ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED,
    LOCATION,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use hyper::body::{Body as _, Incoming};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use crate::config::revocation_lists::ListUrl;

const REDIRECTS_MAX: usize = 5;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DownloadError {
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error(
        "the TLS handshake failed: {0}; check revocation_lists.anchors, and restart after a change"
    )]
    Tls(io::Error),
    #[error("the response is incomplete or is not HTTP: {0}")]
    Protocol(String),
    #[error("the server returned HTTP {0}")]
    Status(StatusCode),
    #[error("the server redirects more than {REDIRECTS_MAX} times; configure the final URL")]
    TooManyRedirects,
    #[error("the server redirects to something that is not an http or https URL without a user")]
    BadRedirect,
    #[error("the server redirects from https to http; configure the http URL if it is right")]
    Downgrade,
    #[error("it is a loopback or link-local address; configure its URL if it is right")]
    LocalRedirect,
    /// Names only the server, because the rest of a redirect's target can hold a secret.
    #[error("after a redirect to {server}: {cause}")]
    Redirected { server: String, cause: Box<Self> },
    #[error("the response is damaged gzip: {0}")]
    Gzip(io::Error),
    #[error("the response is larger than {} MiB", LIST_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the download took longer than {0} s (revocation_lists.timeout_seconds)")]
    Timeout(u64),
}

fn protocol_error(error: impl ToString) -> DownloadError {
    DownloadError::Protocol(error.to_string())
}

/// Identifies a downloaded file, so that the server can report that it has not changed.
#[derive(Debug, Clone)]
pub(super) struct Version {
    /// The URL that returned the file. The conditions mean nothing at any other.
    url: String,
    conditions: Vec<(HeaderName, HeaderValue)>,
}

impl Version {
    fn from_response(url: &ListUrl, headers: &HeaderMap) -> Self {
        let tag = headers.get(ETAG);
        // A file that was changed in the second of the response can change again in that second.
        let modified = headers.get(LAST_MODIFIED);
        let modified = modified.filter(|time| headers.get(DATE) != Some(*time));
        let conditions = [(IF_NONE_MATCH, tag), (IF_MODIFIED_SINCE, modified)].into_iter();
        let conditions = conditions.filter_map(|(name, value)| Some((name, value?.clone())));
        Self {
            url: url.text.clone(),
            conditions: conditions.collect(),
        }
    }
}

/// The result of a successful download.
#[derive(Debug)]
pub(super) enum Download {
    /// The file, decompressed.
    File(Vec<u8>, Version),
    /// The server still has the version that the caller named.
    Unchanged,
}

/// The response to one request.
enum Hop {
    Final(Download),
    Redirect(HeaderValue),
}

/// An HTTP client that opens one connection for each request.
pub(super) struct Downloader {
    tls: TlsConnector,
    timeout: Duration,
}

impl Downloader {
    pub(super) fn new(tls: TlsConnector, timeout: Duration) -> Self {
        Self { tls, timeout }
    }

    /// Downloads the file, unless it still has the version `known`. The timeout includes name
    /// resolution and all redirects.
    pub(super) async fn get(
        &self,
        url: &ListUrl,
        known: Option<&Version>,
    ) -> Result<Download, DownloadError> {
        let download = Box::pin(self.follow(url, known));
        let result = tokio::time::timeout(self.timeout, download).await;
        result.map_err(|_| DownloadError::Timeout(self.timeout.as_secs()))?
    }

    async fn follow(
        &self,
        url: &ListUrl,
        known: Option<&Version>,
    ) -> Result<Download, DownloadError> {
        let (mut url, mut referrer) = (url.clone(), None::<IpAddr>);
        for _ in 0..=REDIRECTS_MAX {
            let result = self.request(&url, referrer, known).await;
            let (server, hop) = result.map_err(|cause| match referrer {
                Some(_) => DownloadError::Redirected {
                    server: url.server.to_string(),
                    cause: Box::new(cause),
                },
                None => cause,
            })?;
            match hop {
                Hop::Final(download) => return Ok(download),
                Hop::Redirect(location) => url = redirect::target(&url, location.as_bytes())?,
            }
            referrer = Some(server);
        }
        Err(DownloadError::TooManyRedirects)
    }

    /// Sends one request, and also returns the server's address. `referrer` is the address of the
    /// server that redirected here.
    async fn request(
        &self,
        url: &ListUrl,
        referrer: Option<IpAddr>,
        known: Option<&Version>,
    ) -> Result<(IpAddr, Hop), DownloadError> {
        let resolved = lookup_host(url.server.to_string()).await;
        let mut addresses: Vec<SocketAddr> = resolved.map_err(DownloadError::Connect)?.collect();
        if let Some(from) = referrer {
            addresses.retain(|to| redirect::is_allowed(from, to.ip()));
            if addresses.is_empty() {
                return Err(DownloadError::LocalRedirect);
            }
        }
        let socket = TcpStream::connect(addresses.as_slice()).await;
        let socket = socket.map_err(DownloadError::Connect)?;
        let server = socket.peer_addr().map_err(DownloadError::Connect)?.ip();
        let socket = outbound::http::secure(socket, &url.uri, &self.tls).await;
        let socket = socket.map_err(DownloadError::Tls)?;
        Ok((server, exchange(socket, url, known).await?))
    }
}

async fn exchange(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    url: &ListUrl,
    known: Option<&Version>,
) -> Result<Hop, DownloadError> {
    let mut request = outbound::http::request(Method::GET, &url.uri)
        .header(ACCEPT_ENCODING, "gzip")
        .header(CACHE_CONTROL, "no-cache")
        .body(String::new())
        .map_err(protocol_error)?;
    let known = known.filter(|known| known.url == url.text);
    let conditions = known.map_or_else(Vec::new, |known| known.conditions.clone());
    let is_conditional = !conditions.is_empty();
    request.headers_mut().extend(conditions);
    let read = |response| read_response(response, url, is_conditional);
    let hop = outbound::http::exchange(socket, request, read).await;
    hop.map_err(protocol_error)?
}

async fn read_response(
    response: Response<Incoming>,
    url: &ListUrl,
    is_conditional: bool,
) -> Result<Hop, DownloadError> {
    let status = response.status();
    if status == StatusCode::NOT_MODIFIED && is_conditional {
        return Ok(Hop::Final(Download::Unchanged));
    }
    if let Some(location) = response.headers().get(LOCATION)
        && status.is_redirection()
    {
        return Ok(Hop::Redirect(location.clone()));
    }
    if status != StatusCode::OK {
        return Err(DownloadError::Status(status));
    }
    if response.body().size_hint().lower() > LIST_BYTES_MAX as u64 {
        return Err(DownloadError::TooLarge);
    }
    let version = Version::from_response(url, response.headers());
    let mut chunks = axum::body::Body::new(response.into_body()).into_data_stream();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(protocol_error)?;
        if body.len() + chunk.len() > LIST_BYTES_MAX {
            return Err(DownloadError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    // No list begins with these bytes. Unlike `Content-Encoding`, they also identify a `.gz` file.
    if body.starts_with(&GZIP_MAGIC) {
        let inflated = tokio::task::spawn_blocking(move || inflate(&body)).await;
        let file = inflated.map_err(protocol_error)??;
        return Ok(Hop::Final(Download::File(file, version)));
    }
    Ok(Hop::Final(Download::File(body, version)))
}

fn inflate(compressed: &[u8]) -> Result<Vec<u8>, DownloadError> {
    let mut file = Vec::new();
    let mut limited = MultiGzDecoder::new(compressed).take(LIST_BYTES_MAX as u64 + 1);
    limited
        .read_to_end(&mut file)
        .map_err(DownloadError::Gzip)?;
    if file.len() > LIST_BYTES_MAX {
        return Err(DownloadError::TooLarge);
    }
    Ok(file)
}

#[cfg(test)]
mod tests;
