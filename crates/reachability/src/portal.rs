//! Finds out whether a portal's URL leads to a portal that can log people in.

use std::net::SocketAddr;

use http::header::{CONTENT_LENGTH, COOKIE, SET_COOKIE};
use http::{Request, StatusCode};
use outbound::http::{Error, HttpClient};
use rustls::CertificateError;

use crate::report::Outcome;
use crate::settings::PortalUrl;

/// The start of the problem of an address that accepts no connection.
pub(crate) const NO_CONNECTION: &str = "is unreachable";
/// The start of the problem of a proxy that passes on less than a login needs.
pub(crate) const BAD_PROXY: &str = "is behind a proxy that";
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
    let request = Request::get(format!("{url}/serving")).header(COOKIE, "probe=1");
    let mut response = Box::pin(client.send(request, Vec::new())).await?;
    let (status, has_cookie) = (
        response.status(),
        response.headers().contains_key(SET_COOKIE),
    );
    let body = response.body(BODY_BYTES_MAX).await.unwrap_or_default();
    match (status, body.as_slice()) {
        (StatusCode::OK, b"ready\n") if !has_cookie => {
            let problem = format!("{BAD_PROXY} drops its cookies");
            return Ok(Outcome::Unreachable(problem));
        }
        (StatusCode::OK, b"ready\n") => return check_forms(client, url).await,
        (StatusCode::SERVICE_UNAVAILABLE, b"not ready\n") => return Ok(Outcome::PortalNotReady),
        (_, _) => {}
    }
    let status = status.as_u16();
    let problem = format!("leads to no working portal (HTTP status {status})");
    Ok(Outcome::Unreachable(problem))
}

/// Checks that a POST request reaches the portal. A portal responds to one at `/livez` with 405.
async fn check_forms(client: &HttpClient, url: &PortalUrl) -> Result<Outcome, Error> {
    let request = Request::post(format!("{url}/livez")).header(CONTENT_LENGTH, 0);
    let status = Box::pin(client.send(request, Vec::new())).await?.status();
    // A proxy may hide this path from every method, which harms nobody.
    if status == StatusCode::METHOD_NOT_ALLOWED || !is_alive(client, url).await? {
        return Ok(Outcome::Works);
    }
    let status = status.as_u16();
    let problem = format!("{BAD_PROXY} refuses POST requests (HTTP status {status})");
    Ok(Outcome::Unreachable(problem))
}

async fn is_alive(client: &HttpClient, url: &PortalUrl) -> Result<bool, Error> {
    let request = Request::get(format!("{url}/livez"));
    let mut response = Box::pin(client.send(request, Vec::new())).await?;
    Ok(response.body(BODY_BYTES_MAX).await.unwrap_or_default() == b"alive\n")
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
