//! Access tokens for XOAUTH2, from the client credentials grant (RFC 6749 §4.4).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Request, StatusCode};
use outbound::http::{Error as HttpError, HttpClient};
use rustls_pki_types::ServerName;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::{Url, form_urlencoded};
use zeroize::Zeroizing;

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
    http: HttpClient,
    /// The body of a request. It holds the client secret.
    form: Zeroizing<String>,
    timeout: Duration,
    cache: Mutex<TokenCache>,
}

impl TokenSource {
    pub(super) fn new(
        config: &SmtpOauth,
        client_secret: &str,
        http: HttpClient,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let invalid =
            || Error::Setting("oauth.token_url must be an https:// URL without a user name");
        let url = Url::parse(&config.token_url).map_err(|_| invalid())?;
        if url.scheme() != "https" || !url.username().is_empty() || url.password().is_some() {
            return Err(invalid());
        }
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        ServerName::try_from(host).map_err(|_| invalid())?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &config.client_id)
            .append_pair("client_secret", client_secret)
            .append_pair("scope", &config.scope)
            .finish();
        Ok(Self {
            url,
            http: http.with_connect_timeout(timeout),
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
        let requested_at = Instant::now();
        // Two steps: the connection, and the response.
        let response = tokio::time::timeout(2 * self.timeout, self.post()).await;
        let response = response.map_err(|_| FailureCause::Timeout)?;
        let (status, body) = response.map_err(failure_cause)?;
        parse_response(status, &body, requested_at)
    }

    /// Sends the form. Redirects are not followed, so the secret goes only to the configured server.
    async fn post(&self) -> Result<(StatusCode, Vec<u8>), HttpError> {
        let head = Request::post(self.url.as_str())
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut response = self.http.send(head, self.form.as_bytes().to_vec()).await?;
        Ok((response.status(), response.body(RESPONSE_BYTES_MAX).await?))
    }
}

fn failure_cause(error: HttpError) -> FailureCause {
    if let HttpError::Tls { cause, .. } = error {
        DeliveryStep::Token
            .failed_io(&io::Error::other(cause))
            .cause
    } else if matches!(error, HttpError::ConnectTimeout) {
        FailureCause::Timeout
    } else {
        FailureCause::Io(error.to_string())
    }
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
