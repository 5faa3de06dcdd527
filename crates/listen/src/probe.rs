//! How every HTTP listener responds to health checkers.
//!
//! Load balancers probe with GET, HEAD or OPTIONS, often in HTTP/1.0 and without `Host`. Some close
//! their side of the connection after the request, so a listener must also set hyper's `half_close`.

use http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode};

/// The content type of probes and errors.
pub const TEXT: &str = "text/plain; charset=utf-8";
/// The paths that return 200 on every listener while its process runs.
pub const LIVENESS_PATHS: [&str; 2] = ["/livez", "/healthz"];

/// Returns the response to a probe of one of [`LIVENESS_PATHS`].
#[must_use]
pub fn liveness(method: &Method, path: &str) -> Response<String> {
    let text = if path == "/livez" { "alive\n" } else { "ok\n" };
    respond(method, path, TEXT, || (StatusCode::OK, text.to_owned()))
}

/// Returns the status and body from `render` for GET, HEAD and OPTIONS, and 405 for other methods.
/// The HTTP server leaves out the body after HEAD.
#[must_use]
pub fn respond(
    method: &Method,
    path: &str,
    content_type: &'static str,
    render: impl FnOnce() -> (StatusCode, String),
) -> Response<String> {
    let is_probe = [Method::GET, Method::HEAD, Method::OPTIONS].contains(method);
    let ((status, body), content_type) = if is_probe {
        (render(), content_type)
    } else {
        let usage = format!("only GET {path}\n");
        ((StatusCode::METHOD_NOT_ALLOWED, usage), TEXT)
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "no-store"),
        (ALLOW, "GET, HEAD, OPTIONS"),
    ] {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}
