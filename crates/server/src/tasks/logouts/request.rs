//! Signs a logout token, and posts it to a client.

use std::sync::Arc;
use std::time::Duration;

use credential::jose;
use data_encoding::BASE64URL_NOPAD;
use domain::State;
use domain::sso::logout::Logout;
use domain::sso::signing_key;
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode, Uri};
use outbound::http::HttpClient;
use tokio::sync::Semaphore;

use crate::edge::Edge;

const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// The lifetime that the specification recommends for a logout token.
const LIFETIME_SECONDS: u64 = 120;
/// The limit for a whole request, from name resolution to the response's status.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of threads that sign at once, so that a mass logout leaves CPU time for logins.
const SIGNERS_MAX: usize = 2;

/// Why a client has not confirmed a logout.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("this node no longer leads")]
    Deposed,
    #[error("the client has no usable back-channel logout URI; see tidemark application show")]
    NoUri,
    #[error("cannot sign the logout token: {0}")]
    Sign(String),
    #[error(transparent)]
    Http(#[from] outbound::http::Error),
    #[error("the client did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the client refused the logout token with HTTP 400; see the client's log")]
    Refused,
    #[error("the client returned HTTP {0}; only 200 and 204 confirm, and no redirect is followed")]
    Status(StatusCode),
}

/// The HTTP client that all of a node's logouts share.
pub(super) struct LogoutClient {
    http: HttpClient,
    signers: Semaphore,
}

impl LogoutClient {
    pub(super) fn new(http: HttpClient) -> Self {
        let signers = Semaphore::new(SIGNERS_MAX);
        Self { http, signers }
    }

    /// Returns the client's registered URL, and a fresh logout token.
    pub(super) async fn sign(
        &self,
        edge: &Edge,
        state: Arc<State>,
        logout: &Logout,
    ) -> Result<(Uri, String), DeliveryError> {
        // The semaphore is never closed.
        let _permit = self.signers.acquire().await;
        let (edge, logout) = (edge.clone(), logout.clone());
        let signed = tokio::task::spawn_blocking(move || sign_now(&edge, &state, &logout)).await;
        signed.map_err(|error| DeliveryError::Sign(error.to_string()))?
    }

    /// Posts the token. The response's body is not read.
    pub(super) async fn post(&self, url: &Uri, token: &str) -> Result<(), DeliveryError> {
        let status = tokio::time::timeout(TIMEOUT, Box::pin(self.request(url, token))).await;
        match status.map_err(|_| DeliveryError::Timeout)?? {
            StatusCode::OK | StatusCode::NO_CONTENT => Ok(()),
            StatusCode::BAD_REQUEST => Err(DeliveryError::Refused),
            status => Err(DeliveryError::Status(status)),
        }
    }

    async fn request(&self, url: &Uri, token: &str) -> Result<StatusCode, DeliveryError> {
        let head = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        // A JWT has no character that a form must escape.
        let form = format!("logout_token={token}");
        Ok(self.http.send(head, form.into()).await?.status())
    }
}

fn sign_now(edge: &Edge, own: &State, logout: &Logout) -> Result<(Uri, String), DeliveryError> {
    // The main line has the latest settings and keys. A branch that was opened without the primary
    // can have some that the main line lacks.
    let main = edge.node().main().state();
    let application = main.sso().application(&logout.client);
    let application = application.or(own.sso().application(&logout.client));
    // A retired client is notified too.
    let client = application.and_then(|known| known.settings.client.as_ref());
    let client = client.ok_or(DeliveryError::NoUri)?;
    let url = client.backchannel_logout_uri.as_deref();
    let url = url.and_then(|url| url.parse::<Uri>().ok());
    let url = url.ok_or(DeliveryError::NoUri)?;
    let now = edge.now(own);
    let key = signing_key::current(&main, now).or(signing_key::current(own, now));
    let key = key.ok_or_else(|| DeliveryError::Sign("there is no signing key".to_owned()))?;
    let mut id = [0_u8; 16];
    edge.entropy().fill(&mut id);
    let issued = now.minus(edge.client_clock_lag_ms()).0 / 1_000;
    let claims = serde_json::json!({
        "iss": logout.issuer,
        "sub": logout.subject.to_string(),
        "aud": logout.client.as_str(),
        "iat": issued,
        "exp": issued + LIFETIME_SECONDS,
        "jti": BASE64URL_NOPAD.encode(&id),
        "sid": logout.sid.to_string(),
        "events": { EVENT: {} },
    });
    let token = jose::sign(edge.keyring(), key, client.algorithm, "logout+jwt", &claims);
    let token = token.map_err(|error| DeliveryError::Sign(error.to_string()))?;
    Ok((url, token))
}
