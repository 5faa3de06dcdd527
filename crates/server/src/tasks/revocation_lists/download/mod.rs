//! Downloads one file over HTTP/1.1, within a size limit and a time limit.
//!
//! Redirects are not followed, so a node connects only to the servers that its configuration names.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use credential::pki::revocation::LIST_BYTES_MAX;
use futures::StreamExt as _;
use http::header::{CACHE_CONTROL, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::{Request, Response, StatusCode};
use hyper::body::{Body as _, Incoming};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::config::revocation_lists::ListUrl;

const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The maximum logged length of a redirect's target.
const LOCATION_CHARS_MAX: usize = 256;

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DownloadError {
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("the TLS handshake failed: {0}; check revocation_lists.anchors")]
    Tls(io::Error),
    #[error("the response is incomplete or is not HTTP: {0}")]
    Protocol(String),
    #[error("the server returned HTTP {0}")]
    Status(StatusCode),
    #[error("the server redirects to \"{0}\"; configure the final URL instead")]
    Redirect(String),
    #[error("the response is larger than {} MiB", LIST_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the download took longer than {0} s (revocation_lists.timeout_seconds)")]
    Timeout(u64),
}

fn protocol_error(error: impl ToString) -> DownloadError {
    DownloadError::Protocol(error.to_string())
}

/// An HTTP client that opens one connection for each download.
pub(super) struct Downloader {
    tls: TlsConnector,
    timeout: Duration,
}

impl Downloader {
    pub(super) fn new(roots: RootCertStore, timeout: Duration) -> Self {
        let config = ClientConfig::builder()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let tls = TlsConnector::from(Arc::new(config));
        Self { tls, timeout }
    }

    /// Returns the body of a 200 response. The timeout includes name resolution.
    pub(super) async fn get(&self, url: &ListUrl) -> Result<Vec<u8>, DownloadError> {
        let download = Box::pin(self.connect_and_get(url));
        let result = tokio::time::timeout(self.timeout, download).await;
        result.map_err(|_| DownloadError::Timeout(self.timeout.as_secs()))?
    }

    async fn connect_and_get(&self, url: &ListUrl) -> Result<Vec<u8>, DownloadError> {
        let socket = TcpStream::connect(url.server.to_string()).await;
        let socket = socket.map_err(DownloadError::Connect)?;
        if !url.is_https {
            return exchange(socket, url).await;
        }
        let name = ServerName::try_from(url.server.host().to_string());
        let name = name.map_err(|error| DownloadError::Tls(io::Error::other(error)))?;
        let socket = self.tls.connect(name, socket).await;
        exchange(Box::new(socket.map_err(DownloadError::Tls)?), url).await
    }
}

async fn exchange(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    url: &ListUrl,
) -> Result<Vec<u8>, DownloadError> {
    let query = url.uri.query().map(|query| format!("?{query}"));
    let request = Request::get(format!("{}{}", url.uri.path(), query.unwrap_or_default()))
        .header(HOST, url.uri.authority().map_or("", |host| host.as_str()))
        .header(USER_AGENT, "tidemark")
        .header(CACHE_CONTROL, "no-cache")
        .header(CONNECTION, "close")
        .body(String::new())
        .map_err(protocol_error)?;
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .handshake(TokioIo::new(socket))
        .await
        .map_err(protocol_error)?;
    let response = async {
        let response = sender.send_request(request).await;
        read_body(response.map_err(protocol_error)?).await
    };
    let drive = async {
        // When the connection ends, let `response` finish. It may still have buffered data to read,
        // and it reports any failure itself.
        let _ended = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        body = response => body,
        never = drive => never,
    }
}

async fn read_body(response: Response<Incoming>) -> Result<Vec<u8>, DownloadError> {
    let status = response.status();
    if let Some(location) = response.headers().get(LOCATION)
        && status.is_redirection()
    {
        let escaped = location.as_bytes().escape_ascii().take(LOCATION_CHARS_MAX);
        return Err(DownloadError::Redirect(escaped.map(char::from).collect()));
    }
    if status != StatusCode::OK {
        return Err(DownloadError::Status(status));
    }
    if response.body().size_hint().lower() > LIST_BYTES_MAX as u64 {
        return Err(DownloadError::TooLarge);
    }
    let mut chunks = axum::body::Body::new(response.into_body()).into_data_stream();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(protocol_error)?;
        if body.len() + chunk.len() > LIST_BYTES_MAX {
            return Err(DownloadError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

#[cfg(test)]
mod tests;
