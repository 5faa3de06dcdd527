//! Access tokens for XOAUTH2, from the client credentials grant (RFC 6749 §4.4).

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Method, Response, StatusCode, Uri};
use hyper::body::Incoming;
use rustls_pki_types::ServerName;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use url::{Url, form_urlencoded};
use zeroize::Zeroizing;

use super::connect::{connect, run_step};
use crate::config::SmtpOauth;
use crate::mail::{DeliveryError, DeliveryStep, Error, FailureCause};

/// The size limit of a response's body.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// The lifetime of a token whose response states none.
const LIFETIME_SECONDS_DEFAULT: u64 = 300;
const LIFETIME_SECONDS_MAX: u64 = 86_400;
/// How long a failed request stands for the following ones, so that waiting messages do not each
/// wait for a timeout of their own.
const FAILURE_TTL: Duration = Duration::from_secs(1);
/// The error codes of RFC 6749 §5.2. No other text of a response is reported, because it may quote
/// the request.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

/// A bearer token.
pub(super) struct AccessToken {
    pub(super) secret: Zeroizing<String>,
    pub(super) requested_at: Instant,
    refresh_at: Instant,
    /// A little before the stated expiry, so that a delivery that has begun can finish.
    pub(super) expires_at: Instant,
}

#[derive(Default)]
struct TokenCache {
    token: Option<Arc<AccessToken>>,
    /// The latest request's failure, and its time.
    failure: Option<(Instant, DeliveryError)>,
}

/// Requests access tokens, one at a time, and caches the latest.
pub(super) struct TokenSource {
    url: Url,
    host: ServerName<'static>,
    tls: TlsConnector,
    /// The body of a request. It holds the client secret.
    form: Zeroizing<String>,
    timeout: Duration,
    cache: Mutex<TokenCache>,
}

impl TokenSource {
    pub(super) fn new(
        config: &SmtpOauth,
        client_secret: &str,
        tls: TlsConnector,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let invalid =
            || Error::Setting("oauth.token_url must be an https:// URL without a user name");
        let url = Url::parse(&config.token_url).map_err(|_| invalid())?;
        if url.scheme() != "https" || !url.username().is_empty() || url.password().is_some() {
            return Err(invalid());
        }
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(|_| invalid())?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &config.client_id)
            .append_pair("client_secret", client_secret)
            .append_pair("scope", &config.scope)
            .finish();
        Ok(Self {
            url,
            host,
            tls,
            form: Zeroizing::new(form),
            timeout,
            cache: Mutex::default(),
        })
    }

    /// Returns the cached token, or a new one when that is due. While the token server fails, the
    /// cached token is used until it expires.
    pub(super) async fn get(&self) -> Result<Arc<AccessToken>, DeliveryError> {
        let mut cache = self.cache.lock().await;
        let cached = cache.token.clone();
        if let Some(token) = &cached
            && Instant::now() < token.refresh_at
        {
            return Ok(Arc::clone(token));
        }
        let recent = cache.failure.clone();
        let error = match recent.filter(|(at, _)| at.elapsed() < FAILURE_TTL) {
            Some((_, error)) => error,
            None => match Box::pin(self.request()).await {
                Ok(token) => return Ok(Arc::clone(cache.token.insert(Arc::new(token)))),
                Err(cause) => {
                    let error = DeliveryStep::Token.failed(cause);
                    tracing::warn!(%error, next = error.advice(), "no new access token for mail");
                    cache.failure = Some((Instant::now(), error.clone()));
                    error
                }
            },
        };
        cached
            .filter(|token| Instant::now() < token.expires_at)
            .ok_or(error)
    }

    /// Forgets a token that the mail server has refused.
    pub(super) async fn discard(&self, refused: &Arc<AccessToken>) {
        let mut cache = self.cache.lock().await;
        cache.token.take_if(|token| Arc::ptr_eq(token, refused));
    }

    async fn request(&self) -> Result<AccessToken, FailureCause> {
        let (requested_at, timeout) = (Instant::now(), self.timeout);
        let port = self.url.port().unwrap_or(443);
        let socket = connect(&self.host, port, timeout).await;
        let socket = socket.map_err(|error| error.cause)?;
        let handshake = self.tls.connect(self.host.clone(), socket);
        let stream = run_step(DeliveryStep::Token, timeout, handshake).await;
        let stream = Box::new(stream.map_err(|error| error.cause)?);
        let response = tokio::time::timeout(timeout, self.post(stream)).await;
        let response = response.map_err(|_| FailureCause::Timeout)?;
        let broken = "the response is incomplete, too large or not HTTP";
        let (status, body) = response.ok_or_else(|| FailureCause::Io(broken.to_owned()))?;
        parse_response(status, &body, requested_at)
    }

    /// Sends the form. Redirects are not followed, so the secret goes only to the configured server.
    async fn post(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Option<(StatusCode, Bytes)> {
        let url: Uri = self.url.as_str().parse().ok()?;
        let request = outbound::http::request(Method::POST, &url)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form.as_str().to_owned())
            .ok()?;
        let response = outbound::http::exchange(stream, request, read_response);
        response.await.ok()?
    }
}

async fn read_response(response: Response<Incoming>) -> Option<(StatusCode, Bytes)> {
    let (head, body) = response.into_parts();
    let body = to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await.ok()?;
    Some((head.status, body))
}

fn parse_response(
    status: StatusCode,
    body: &[u8],
    requested_at: Instant,
) -> Result<AccessToken, FailureCause> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let failed = |detail: String| FailureCause::TokenResponse {
        status: status.as_u16(),
        detail,
    };
    if status != StatusCode::OK {
        let code = json.get("error").and_then(Value::as_str);
        let code = code.filter(|code| ERROR_CODES.contains(code));
        // Microsoft's number separates, for example, a wrong secret from an expired one.
        let number = json.pointer("/error_codes/0").and_then(Value::as_u64);
        let code = code.map(|code| format!(" {code}")).unwrap_or_default();
        let number = number.map(|number| format!(" AADSTS{number}"));
        return Err(failed(code + number.as_deref().unwrap_or_default()));
    }
    let is_token = |text: &&str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_graphic());
    let secret = json.get("access_token").and_then(Value::as_str);
    let secret = secret.filter(is_token);
    let secret = secret.ok_or_else(|| failed(" without a usable access_token".to_owned()))?;
    // Some servers send the number as a string.
    let seconds = json.get("expires_in").and_then(|value| {
        let text = value.as_str().and_then(|text| text.parse().ok());
        value.as_u64().or(text)
    });
    let seconds = seconds.unwrap_or(LIFETIME_SECONDS_DEFAULT);
    let lifetime = Duration::from_secs(seconds.min(LIFETIME_SECONDS_MAX));
    Ok(AccessToken {
        secret: Zeroizing::new(secret.to_owned()),
        requested_at,
        refresh_at: requested_at + lifetime * 3 / 4,
        expires_at: requested_at + lifetime * 19 / 20,
    })
}
