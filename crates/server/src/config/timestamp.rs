//! The `[timestamp]` table of `node.toml`, and the client of the RFC 3161 authority that it names.

use std::path::{Path, PathBuf};
use std::time::Duration;

use credential::timestamp::{self, RESPONSE_BYTES_MAX};
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};
use outbound::http::HttpClient;
use serde::Deserialize;

use crate::config::revocation_lists::ListUrl;

const URL_BYTES_MAX: usize = 1024;
/// The limit for a whole request, including name resolution.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TimestampTable {
    /// Validated later, because the parser's errors quote the line, which may hold a password.
    url: String,
    anchors: Option<PathBuf>,
}

/// The validated settings of a timestamp authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimestampConfig {
    url: ListUrl,
    /// A PEM file of CAs to trust for `https`. If set, it replaces the public CAs.
    pub(crate) anchors: Option<PathBuf>,
}

/// Validates the table, and resolves its relative path against `base`.
pub(super) fn resolve(
    table: Option<TimestampTable>,
    base: &Path,
) -> Result<Option<TimestampConfig>, &'static str> {
    let Some(table) = table else { return Ok(None) };
    let url = ListUrl::parse_within(table.url, URL_BYTES_MAX).ok_or(
        "timestamp.url must be an http:// or https:// URL without a user name or fragment",
    )?;
    let anchors = table.anchors.map(|path| base.join(path));
    Ok(Some(TimestampConfig { url, anchors }))
}

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Http(#[from] outbound::http::Error),
    #[error("the server returned HTTP {0}; check timestamp.url")]
    Status(StatusCode),
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Token(#[from] timestamp::Error),
}

/// Requests tokens from one authority.
#[derive(Clone)]
pub struct TimestampClient {
    url: ListUrl,
    http: HttpClient,
}

impl TimestampClient {
    pub(crate) fn new(config: &TimestampConfig, http: HttpClient) -> Self {
        let url = config.url.clone();
        Self { url, http }
    }

    /// Returns a token for the hash, or the reason why there is none. The reason names only the
    /// server, because the rest of the URL may hold an access key.
    pub(crate) async fn request(self, sha256: [u8; 32], nonce: u64) -> Result<Vec<u8>, String> {
        let result = tokio::time::timeout(TIMEOUT, Box::pin(self.post(sha256, nonce))).await;
        let result = result.unwrap_or(Err(RequestError::Timeout));
        result.map_err(|error| {
            let reason = format!("{}: {error}", self.url.server);
            tracing::warn!("an evidence bundle has no timestamp: {reason}");
            reason
        })
    }

    async fn post(&self, sha256: [u8; 32], nonce: u64) -> Result<Vec<u8>, RequestError> {
        let head = Request::post(&self.url.uri).header(CONTENT_TYPE, "application/timestamp-query");
        let mut response = self
            .http
            .send(head, timestamp::request(&sha256, nonce))
            .await?;
        if !response.status().is_success() {
            return Err(RequestError::Status(response.status()));
        }
        // The content type is ignored, because authorities use several.
        let body = response.body(RESPONSE_BYTES_MAX).await?;
        Ok(timestamp::token_from_response(&body, &sha256, nonce)?)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use rustls::RootCertStore;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use outbound::tls::tls_connector;

    const HASH: [u8; 32] = [7; 32];

    fn parse(text: &str) -> Result<TimestampConfig, &'static str> {
        let table = toml::from_str(text).unwrap();
        resolve(Some(table), Path::new("/etc")).map(Option::unwrap)
    }

    async fn authority() -> (TcpListener, TimestampClient) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = parse(&format!("url = 'http://{address}/secret?key=secret'")).unwrap();
        let roots = RootCertStore {
            roots: webpki_roots::TLS_SERVER_ROOTS.to_vec(),
        };
        let tls = tls_connector(roots, Vec::new()).unwrap();
        (
            listener,
            TimestampClient::new(&config, HttpClient::new(tls, "anchors", None)),
        )
    }

    #[test]
    fn invalid_timestamp_url_is_rejected_without_being_quoted() {
        for url in ["https://user:secret@tsa.example/", "tsa.example/secret"] {
            let error = parse(&format!("url = '{url}'")).unwrap_err();
            assert!(error.contains("timestamp.url") && !error.contains("secret"));
        }
        let config = parse("url = 'https://tsa.example'\nanchors = 'tsa.pem'").unwrap();
        assert_eq!(config.anchors.unwrap(), Path::new("/etc/tsa.pem"));
    }

    #[tokio::test]
    async fn faulty_authority_gives_a_reason_without_the_urls_path_or_query() {
        let large = format!(
            "HTTP/1.1 200 OK\r\n\r\n{}",
            "x".repeat(RESPONSE_BYTES_MAX + 1)
        );
        for (response, expected) in [
            ("HTTP/1.1 401 Unauthorized\r\n\r\n", "HTTP 401"),
            ("HTTP/1.1 302 Found\r\nlocation: /b\r\n\r\n", "HTTP 302"),
            ("HTTP/1.1 200 OK\r\n\r\n<html>", "not an RFC 3161"),
            ("220 mail\r\n", "not HTTP"),
            (large.as_str(), "too large"),
        ] {
            let (listener, client) = authority().await;
            let serve = async {
                let (mut socket, _) = listener.accept().await.unwrap();
                let mut received = Vec::new();
                while !received.ends_with(&timestamp::request(&HASH, 1)) {
                    received.push(socket.read_u8().await.unwrap());
                }
                assert!(received.starts_with(b"POST /secret?key=secret HTTP/1.1\r\n"));
                let _closed_early = socket.write_all(response.as_bytes()).await;
            };
            let (result, ()) = tokio::join!(client.request(HASH, 1), serve);
            let reason = result.unwrap_err();
            assert!(reason.starts_with("127.0.0.1:"), "{reason}");
            assert!(reason.contains(expected), "{reason}");
            assert!(!reason.contains("secret"), "{reason}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_authority_times_out() {
        let (_listener, client) = authority().await;
        let reason = client.request(HASH, 1).await.unwrap_err();
        assert!(reason.ends_with("no response within 10 s"), "{reason}");
    }
}
