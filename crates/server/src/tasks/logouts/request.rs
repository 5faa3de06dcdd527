//! Signs a logout token, and posts it to a client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use credential::jose;
use data_encoding::BASE64URL_NOPAD;
use domain::State;
use domain::sso::logout::Logout;
use domain::sso::signing_key;
use http::header::CONTENT_TYPE;
use http::uri::Scheme;
use http::{Method, Response, StatusCode, Uri};
use hyper::body::Incoming;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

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
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error(
        "the TLS handshake failed: {0}; check backchannel_logout.anchors, and restart after a change"
    )]
    Tls(io::Error),
    #[error("the response is incomplete or is not HTTP: {0}")]
    Protocol(hyper::Error),
    #[error("the client did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the client refused the logout token with HTTP 400; see the client's log")]
    Refused,
    #[error("the client returned HTTP {0}; only 200 and 204 confirm, and no redirect is followed")]
    Status(StatusCode),
}

/// The HTTP client that all of a node's logouts share.
pub(super) struct LogoutClient {
    tls: TlsConnector,
    signers: Semaphore,
}

impl LogoutClient {
    pub(super) fn new(tls: TlsConnector) -> Self {
        let signers = Semaphore::new(SIGNERS_MAX);
        Self { tls, signers }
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
        // A JWT has no character that a form must escape.
        let request = outbound::http::request(Method::POST, url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(format!("logout_token={token}"))
            .map_err(|_| DeliveryError::NoUri)?;
        let server = server(url).ok_or(DeliveryError::NoUri)?;
        let socket = TcpStream::connect(server).await;
        let socket = socket.map_err(DeliveryError::Connect)?;
        let socket = outbound::http::secure(socket, url, &self.tls).await;
        let socket = socket.map_err(DeliveryError::Tls)?;
        let read = |response: Response<Incoming>| std::future::ready(response.status());
        let status = outbound::http::exchange(socket, request, read).await;
        status.map_err(DeliveryError::Protocol)
    }
}

/// Returns `host:port`. An invalid port is kept, so that it fails instead of becoming the default.
fn server(url: &Uri) -> Option<String> {
    let authority = url.authority()?;
    let has_port = authority.as_str() != authority.host();
    Some(match (has_port, url.scheme() == Some(&Scheme::HTTPS)) {
        (true, _) => authority.to_string(),
        (false, true) => format!("{authority}:443"),
        (false, false) => format!("{authority}:80"),
    })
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
    let issued = now.0 / 1_000;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_without_a_port_gets_the_default_port() {
        for (url, expected) in [
            ("https://app.example/out?a=b", "app.example:443"),
            ("http://[::1]/out", "[::1]:80"),
            ("http://app_1:8080", "app_1:8080"),
        ] {
            assert_eq!(server(&url.parse().unwrap()).unwrap(), expected);
        }
    }
}
