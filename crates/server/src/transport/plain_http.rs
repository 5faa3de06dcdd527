//! A plain HTTP listener for the health probes or the metrics.
//!
//! It is off unless `[listen]` names its address. It is unauthenticated, so it reveals nothing
//! about keys, accounts or people, reads no body, and allows only a few short connections.

use std::future::ready;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use http::{Method, StatusCode, Uri};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use listen::{Acceptor, probe};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::transport::listener::{self, DescriptorBudget, Port};

/// The content type of probes and errors.
pub(crate) const TEXT: &str = probe::TEXT;
/// The maximum lifetime of a connection.
const CONNECTION_LIMIT: Duration = Duration::from_secs(2);
/// The maximum size of a request's head. This is the smallest value that hyper accepts.
const HEAD_BYTES_MAX: usize = 8 * 1024;
const HEADERS_MAX: usize = 32;

/// An HTTP listener that is bound but not yet accepting connections.
#[derive(Debug)]
pub struct BoundHttpListener(Port);

impl BoundHttpListener {
    /// Binds the address. Port 0 selects any free port.
    ///
    /// # Errors
    /// `BindHealth`.
    pub fn bind(address: SocketAddr) -> Result<Self, listener::Error> {
        let failed = |source| listener::Error::BindHealth { address, source };
        Port::reserve(address).map(Self).map_err(failed)
    }

    /// The bound address, with the actual port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    pub(crate) fn listen(self) -> Result<TcpListener, listener::Error> {
        self.0.listen()
    }
}

/// Routes `paths` to `render`, which returns the current status and body of a path. The liveness
/// probes are always served.
pub fn router(
    paths: &'static [&'static str],
    content_type: &'static str,
    render: impl Fn(&str) -> (StatusCode, String) + Clone + Send + Sync + 'static,
) -> Router {
    Router::new().fallback(move |method: Method, uri: Uri| {
        let path = uri.path();
        ready(if paths.contains(&path) {
            probe::respond(&method, path, content_type, || render(path))
        } else if probe::LIVENESS_PATHS.contains(&path) {
            probe::liveness(&method, path)
        } else {
            let usage = format!("only GET {}\n", paths.join(", "));
            probe::respond(&Method::GET, path, TEXT, || (StatusCode::NOT_FOUND, usage))
        })
    })
}

/// Serves `router` until the node stops, then drops the open connections.
///
/// `axum::serve` is not used, because it cannot limit connections, header size or time.
pub async fn serve(socket: TcpListener, router: Router, mut stopping: watch::Receiver<bool>) {
    let cap = DescriptorBudget::current().http_connections();
    let set_up = move |stream, _, permit| {
        let router = router.clone();
        async move {
            let _permit = permit;
            let _too_slow = tokio::time::timeout(CONNECTION_LIMIT, serve_one(stream, router)).await;
        }
    };
    let stop = stopping.wait_for(|stop| *stop);
    drop(Acceptor::new(socket, "http", cap).run(stop, set_up).await);
}

/// Serves one request and closes the connection.
async fn serve_one(stream: TcpStream, router: Router) {
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(CONNECTION_LIMIT)
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "HTTP connection ended early");
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    struct Listening {
        address: SocketAddr,
        status: Arc<Mutex<StatusCode>>,
        stop: watch::Sender<bool>,
        task: tokio::task::JoinHandle<()>,
    }

    async fn listening() -> Listening {
        let bound = BoundHttpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = bound.address();
        let status = Arc::new(Mutex::new(StatusCode::SERVICE_UNAVAILABLE));
        let shared_status = Arc::clone(&status);
        let (stop, stopping) = watch::channel(false);
        let page = router(&["/serving"], TEXT, move |path| {
            (*shared_status.lock().unwrap(), format!("{path}\n"))
        });
        let task = tokio::spawn(serve(bound.listen().unwrap(), page, stopping));
        Listening {
            address,
            status,
            stop,
            task,
        }
    }

    impl Listening {
        /// Sends the bytes, and returns the whole response.
        async fn response(&self, bytes: &[u8]) -> String {
            let mut stream = TcpStream::connect(self.address).await.unwrap();
            // The server may close the connection before it has read an oversized request.
            let _cut = stream.write_all(bytes).await;
            let mut response = Vec::new();
            let _reset = stream.read_to_end(&mut response).await;
            String::from_utf8(response).unwrap()
        }

        fn set_status(&self, status: StatusCode) {
            *self.status.lock().unwrap() = status;
        }
    }

    const GET: &[u8] = b"GET /serving HTTP/1.0\r\n\r\n";

    fn assert_response(response: &str, status: &str, text: &str) {
        assert!(
            response.starts_with(&format!("HTTP/1.0 {status}")),
            "{response}"
        );
        assert!(
            response.ends_with(&format!("\r\n\r\n{text}\n")),
            "{response}"
        );
    }

    #[tokio::test]
    async fn http_head_and_options_return_the_same_status_code_as_get() {
        let health = listening().await;
        for status in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::OK] {
            health.set_status(status);
            assert_response(&health.response(GET).await, status.as_str(), "/serving");
            let options = health.response(b"OPTIONS /serving HTTP/1.0\r\n\r\n").await;
            assert_response(&options, status.as_str(), "/serving");
            assert!(options.contains("allow: GET, HEAD, OPTIONS"), "{options}");
            let head = health.response(b"HEAD /serving?x=1 HTTP/1.0\r\n\r\n").await;
            assert!(head.starts_with(&format!("HTTP/1.0 {status}")), "{head}");
            assert!(head.contains("content-length: 9"), "{head}");
            assert!(head.ends_with("\r\n\r\n"), "{head}");
        }
    }

    #[tokio::test]
    async fn liveness_is_served_even_to_a_checker_that_closes_its_side_first() {
        let health = listening().await;
        for (path, text) in [("/livez", "alive"), ("/healthz", "ok")] {
            let mut stream = TcpStream::connect(health.address).await.unwrap();
            let request = format!("OPTIONS {path} HTTP/1.0\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert_response(&response, "200", text);
        }
    }

    #[tokio::test]
    async fn http_server_closes_each_connection_after_one_request() {
        let health = listening().await;
        health.set_status(StatusCode::OK);
        let response = health
            .response(b"GET /serving HTTP/1.1\r\nHost: n\r\n\r\n")
            .await;
        assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
        assert!(response.contains("connection: close"), "{response}");

        health.stop.send_replace(true);
        health.task.await.unwrap();
        assert!(TcpStream::connect(health.address).await.is_err());
    }

    #[tokio::test]
    async fn unknown_paths_methods_and_oversized_requests_are_rejected() {
        let health = listening().await;
        health.set_status(StatusCode::OK);
        for (request, status) in [
            ("GET / HTTP/1.0\r\n\r\n", "404"),
            ("GET /serving/x HTTP/1.0\r\n\r\n", "404"),
            (
                "POST /serving HTTP/1.0\r\nContent-Length: 5\r\n\r\nhello",
                "405",
            ),
            ("DELETE /serving HTTP/1.0\r\n\r\n", "405"),
        ] {
            assert_response(
                &health.response(request.as_bytes()).await,
                status,
                "only GET /serving",
            );
        }
        let long = format!(
            "GET /serving HTTP/1.0\r\nX: {}\r\n\r\n",
            "x".repeat(64 * 1024)
        );
        let response = health.response(long.as_bytes()).await;
        assert!(!response.starts_with("HTTP/1.0 200"), "{response}");
        assert!(!health.response(b"not http\r\n\r\n").await.contains("200"));
    }

    #[tokio::test]
    async fn slow_clients_are_dropped_and_do_not_lock_out_others() {
        let health = listening().await;
        let mut slow = Vec::new();
        for _ in 0..64 {
            let mut stream = TcpStream::connect(health.address).await.unwrap();
            stream.write_all(b"GET /serving HTT").await.unwrap();
            slow.push(stream);
        }
        let result = tokio::time::timeout(3 * CONNECTION_LIMIT, health.response(GET)).await;
        assert_response(&result.unwrap(), "503", "/serving");
        for mut stream in slow {
            let mut rest = Vec::new();
            let _reset = stream.read_to_end(&mut rest).await;
            assert!(rest.is_empty(), "{rest:?}");
        }
    }
}
