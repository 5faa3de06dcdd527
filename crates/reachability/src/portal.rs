//! Finds out whether a portal's URL leads to a portal that can log people in.

use std::net::SocketAddr;

use http::StatusCode;
use http::header::SET_COOKIE;
use outbound::http::{Error, HttpClient, Response};
use rustls::CertificateError;

use crate::report::Outcome;
use crate::settings::PortalUrl;

/// The start of the problem of an address that accepts no connection.
pub(crate) const NO_CONNECTION: &str = "is unreachable";
/// The expected bodies are a word or two.
const BODY_BYTES_MAX: usize = 64;

/// Probes `url` at one of its IP addresses. The caller limits the time.
pub(crate) async fn probe(client: &HttpClient, url: &PortalUrl, address: SocketAddr) -> Outcome {
    let client = client.clone().with_server(address);
    let result = readiness(&client, url).await;
    result.unwrap_or_else(|error| Outcome::Unreachable(problem(error)))
}

async fn readiness(client: &HttpClient, url: &PortalUrl) -> Result<Outcome, Error> {
    // The body counts too, because a proxy's fallback page may have any status.
    let mut response = send(client, url, "/serving").await?;
    let (mut status, has_cookie) = (
        response.status(),
        response.headers().contains_key(SET_COOKIE),
    );
    let body = response.body(BODY_BYTES_MAX).await.unwrap_or_default();
    match (status, body.as_slice()) {
        (StatusCode::OK, b"ready\n") if !has_cookie => {
            let problem = "is behind a proxy that drops its cookies";
            return Ok(Outcome::Unreachable(problem.to_owned()));
        }
        (StatusCode::OK, b"ready\n") => return Ok(Outcome::Works),
        (StatusCode::SERVICE_UNAVAILABLE, b"not ready\n") => return Ok(Outcome::PortalNotReady),
        (_, _) => {}
    }
    if status == StatusCode::NOT_FOUND && get(client, url, "/livez").await?.1 == b"alive\n" {
        (status, _) = get(client, url, "/").await?;
        if status.is_success() || status.is_redirection() {
            return Ok(Outcome::OlderPortal);
        }
    }
    let status = status.as_u16();
    let problem = format!("leads to no working portal (HTTP status {status})");
    Ok(Outcome::Unreachable(problem))
}

async fn send(client: &HttpClient, url: &PortalUrl, path: &str) -> Result<Response, Error> {
    let request = http::Request::get(format!("{url}{path}"));
    Box::pin(client.send(request, Vec::new())).await
}

/// Returns the status, and the body if that is short.
async fn get(
    client: &HttpClient,
    url: &PortalUrl,
    path: &str,
) -> Result<(StatusCode, Vec<u8>), Error> {
    let mut response = send(client, url, path).await?;
    let body = response.body(BODY_BYTES_MAX).await.unwrap_or_default();
    Ok((response.status(), body))
}

fn problem(error: Error) -> String {
    match error {
        Error::Tls {
            cause: rustls::Error::InvalidCertificate(problem),
            setting,
        } => certificate_problem(&problem, &setting),
        Error::Tls { .. } => "fails the TLS handshake".to_owned(),
        Error::Connect(cause) => {
            let cause = cause.split(" (os error").next().unwrap_or_default();
            format!("{NO_CONNECTION}: {}", cause.to_lowercase())
        }
        Error::Protocol(_) | Error::TooLarge => "sends no valid HTTP response".to_owned(),
        Error::Request | Error::Address | Error::ConnectTimeout | Error::Proxy { .. } => {
            format!("{NO_CONNECTION}: {error}")
        }
    }
}

fn certificate_problem(problem: &CertificateError, setting: &str) -> String {
    use CertificateError::{
        Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet,
        NotValidYetContext,
    };
    if matches!(problem, Expired | ExpiredContext { .. }) {
        "has an expired certificate".to_owned()
    } else if matches!(problem, NotValidYet | NotValidYetContext { .. }) {
        "has a certificate that is not valid yet".to_owned()
    } else if matches!(problem, NotValidForName | NotValidForNameContext { .. }) {
        "has a certificate for another name".to_owned()
    } else {
        format!("has a certificate that this machine does not trust (see {setting})")
    }
}
