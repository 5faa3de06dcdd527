//! The HTTP listener of the controls, and the checks that keep other sites and machines out.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{Request, Response, StatusCode};
use credential::SystemEntropy;
use credential::secret::Token;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use listen::Acceptor;
use serde_json::{Value, json};
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::controls::{self, Action, Control, ControlError};
use super::description::Description;
use crate::exit::Failure;

const TOKEN_VARIABLE: &str = "TIDEMARK_DEV_TOKEN";
const TOKEN_BYTES_MIN: usize = 16;
/// How many controls may wait for the one in progress.
const QUEUED_MAX: usize = 64;
const CONNECTIONS_MAX: usize = 256;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 16 * 1024;
const CONNECTION_LIMIT: Duration = Duration::from_secs(600);
/// The endings of names that no public DNS server can answer for.
const PRIVATE_DOMAINS: [&str; 3] = [".local", ".internal", ".svc"];

/// A control that waits for its turn.
pub(super) struct QueuedControl {
    pub(super) control: Control,
    pub(super) reply: oneshot::Sender<Result<Value, ControlError>>,
}

/// Decides who may use the controls.
pub(super) struct Guard {
    token: Option<String>,
    /// The controls' host in `--publish`, unless it is loopback.
    published_host: Option<String>,
}

impl Guard {
    pub(super) fn new(listen: IpAddr, published_host: Option<String>) -> Result<Self, Failure> {
        let chosen = std::env::var_os(TOKEN_VARIABLE).filter(|text| !text.is_empty());
        let token = chosen.map(|text| text.to_string_lossy().into_owned());
        let is_usable = |token: &String| {
            token.len() >= TOKEN_BYTES_MIN && token.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !token.iter().all(is_usable) {
            return Err(Failure::usage(format!(
                "{TOKEN_VARIABLE} needs at least {TOKEN_BYTES_MIN} ASCII characters, and no spaces"
            )));
        }
        let random = || Token::random(&SystemEntropy::new()).text().to_string();
        let is_exposed = !listen.is_loopback() || published_host.is_some();
        Ok(Self {
            token: token.or_else(|| is_exposed.then(random)),
            published_host,
        })
    }

    pub(super) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns the address that the caller used.
    fn admit(&self, headers: &HeaderMap) -> Result<Authority, ControlError> {
        let forbidden = |text| ControlError::new(StatusCode::FORBIDDEN, text);
        let text = |name: &str| Some(headers.get(name)?.to_str().unwrap_or("?"));
        // A page whose own name resolves to this machine sends that name (DNS rebinding).
        let authority = text("host").and_then(|host| host.parse::<Authority>().ok());
        let authority = authority.filter(|authority| self.is_own_name(authority.host()));
        let authority = authority
            .ok_or_else(|| forbidden("the Host header names another site; send Host: localhost"))?;
        // Any page can send a POST here. Browsers say where it came from.
        let own = format!("http://{authority}");
        if text("origin").is_some_and(|origin| origin != own)
            || text("sec-fetch-site").is_some_and(|site| !["none", "same-origin"].contains(&site))
        {
            return Err(forbidden("web pages may not use the controls"));
        }
        if let Some(token) = &self.token {
            let given = text("authorization").and_then(|value| value.split_once(' '));
            let given = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
            if !given.is_some_and(|(_, given)| given.as_bytes().ct_eq(token.as_bytes()).into()) {
                let text = "send the token that tidemark dev printed: Authorization: Bearer TOKEN";
                return Err(ControlError::new(StatusCode::UNAUTHORIZED, text));
            }
        }
        Ok(authority)
    }

    /// With a token, any address, the published host and the service names of a container network
    /// count too.
    fn is_own_name(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return address.is_loopback() || self.token.is_some();
        }
        let is_private = !host.contains('.') || PRIVATE_DOMAINS.iter().any(|it| host.ends_with(it));
        let is_published = self.published_host.as_ref() == Some(&host);
        host == "localhost" || ((is_private || is_published) && self.token.is_some())
    }
}

struct ControlServer {
    guard: Guard,
    description: Arc<Description>,
    queue: mpsc::Sender<QueuedControl>,
}

/// Serves until the returned task set is dropped. The caller executes the queued controls, so they
/// finish even if their client disconnects.
pub(super) fn serve(
    socket: TcpListener,
    guard: Guard,
    description: Arc<Description>,
) -> (mpsc::Receiver<QueuedControl>, JoinSet<()>) {
    let (queue, queued) = mpsc::channel(QUEUED_MAX);
    let server = Arc::new(ControlServer {
        guard,
        description,
        queue,
    });
    let set_up = move |stream, _, permit| {
        let server = Arc::clone(&server);
        let respond = hyper::service::service_fn(move |request: Request<_>| {
            // No control reads a body.
            let (server, (head, _)) = (Arc::clone(&server), request.into_parts());
            async move { Ok::<_, Infallible>(server.respond(&head).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            .keep_alive(false)
            .half_close(true)
            .serve_connection(TokioIo::new(stream), respond);
        async move {
            let _permit = permit;
            let _client_gone = tokio::time::timeout(CONNECTION_LIMIT, connection).await;
        }
    };
    let mut task = JoinSet::new();
    task.spawn(async move {
        let acceptor = Acceptor::new(socket, "dev controls", CONNECTIONS_MAX);
        drop(acceptor.run(std::future::pending::<()>(), set_up).await);
    });
    (queued, task)
}

impl ControlServer {
    async fn respond(&self, head: &Parts) -> Response<String> {
        let mut response = self.handle(head).await.unwrap_or_else(|error| {
            let mut response = json_response(&json!({ "error": error.text }));
            *response.status_mut() = error.status;
            response
        });
        let is_unauthorised = response.status() == StatusCode::UNAUTHORIZED;
        let mut set = |name, value| {
            let value = HeaderValue::from_static(value);
            response.headers_mut().insert(name, value);
        };
        set(header::CACHE_CONTROL, "no-store");
        set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        if is_unauthorised {
            set(header::WWW_AUTHENTICATE, "Bearer");
        }
        response
    }

    async fn handle(&self, head: &Parts) -> Result<Response<String>, ControlError> {
        let called = self.guard.admit(&head.headers)?;
        match controls::parse(head.method.as_str(), &head.uri)? {
            Action::Describe => Ok(json_response(&self.description.document(Some(&called)))),
            Action::Download(path) => {
                let text = tokio::fs::read_to_string(self.description.folder.join(path)).await;
                let missing =
                    |error| ControlError::not_found(format!("cannot read {path}: {error}"));
                Ok(response("text/plain", text.map_err(missing)?))
            }
            Action::Queue(control) => {
                let busy = |text| ControlError::new(StatusCode::SERVICE_UNAVAILABLE, text);
                let (reply, result) = oneshot::channel();
                let queued = self.queue.try_send(QueuedControl { control, reply });
                queued.map_err(|_| busy("too many controls are waiting"))?;
                let result = result.await.map_err(|_| busy("the service is stopping"))?;
                Ok(json_response(&result?))
            }
        }
    }
}

fn json_response(document: &Value) -> Response<String> {
    response("application/json", format!("{document:#}\n"))
}

fn response(content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(token: Option<&str>, lines: &[(&'static str, &'static str)]) -> u16 {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.insert(*name, HeaderValue::from_static(value));
        }
        let token = token.map(str::to_owned);
        let published_host = Some("ci.site.example".to_owned());
        let admitted = Guard {
            token,
            published_host,
        }
        .admit(&headers);
        admitted.map_or_else(|error| error.status.as_u16(), |_| 200)
    }

    #[test]
    fn dev_admits_other_names_than_loopback_only_with_the_token() {
        let right = ("authorization", "Bearer sesame");
        for (host, without, with) in [
            ("localhost:8401", 200, 200),
            ("[::1]:8401", 200, 200),
            ("192.0.2.7:8401", 403, 200),
            ("tidemark:8401", 403, 200),
            ("tidemark.ci.svc.cluster.local", 403, 200),
            ("CI.site.example:9401", 403, 200),
            ("localhost.site.example", 403, 403),
            ("127.0.0.1.site.example", 403, 403),
        ] {
            assert_eq!(status(None, &[("host", host)]), without, "{host}");
            let found = status(Some("sesame"), &[("host", host), right]);
            assert_eq!(found, with, "{host}");
        }
        assert_eq!(status(None, &[]), 403);
        for wrong in ["Bearer sesam", "Bearer sesame!", "Basic sesame", "Bearer "] {
            let lines = [("host", "localhost"), ("authorization", wrong)];
            assert_eq!(status(Some("sesame"), &lines), 401, "{wrong}");
        }
    }

    #[test]
    fn dev_needs_a_token_beyond_loopback() {
        let published = Some("box".to_owned());
        for (listen, host) in [
            ("0.0.0.0", None),
            ("::", None),
            ("192.0.2.7", None),
            ("::1", published),
        ] {
            let guard = Guard::new(listen.parse().unwrap(), host).unwrap();
            assert!(guard.token().is_some_and(|token| token.len() >= 32));
        }
    }
}
