//! The original request, as nginx, Caddy or Traefik report it. None of it is trusted.

use axum::http::{HeaderMap, Method};
use url::Url;

/// The headers that the proxy files of every release replace. Never add one: installed files would
/// not list it.
const ALWAYS_REPLACED: [&str; 5] = [
    "x-tidemark-user",
    "x-tidemark-participant",
    "x-tidemark-scopes",
    "x-tidemark-method",
    "x-tidemark-carry-forward",
];

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The URL that the person requested.
pub(super) fn original_url(headers: &HeaderMap) -> Option<Url> {
    if let Some(url) = header(headers, "x-original-url") {
        return url.parse().ok();
    }
    let scheme = header(headers, "x-forwarded-proto")?;
    let host = header(headers, "x-forwarded-host")?;
    let uri = header(headers, "x-forwarded-uri")?;
    format!("{scheme}://{host}{uri}").parse().ok()
}

/// Whether a browser would show the response as a page. A script, an image or a WebSocket can do
/// nothing with a redirect to the login page.
pub(super) fn is_navigation(method: &Method, headers: &HeaderMap) -> bool {
    if let Some(mode) = header(headers, "sec-fetch-mode") {
        return mode == "navigate";
    }
    let is_script = headers.contains_key("sec-websocket-version")
        || header(headers, "x-requested-with") == Some("XMLHttpRequest");
    let method = header(headers, "x-forwarded-method").unwrap_or(method.as_str());
    // A proxy may be set to pass on no `Accept`, and its people must still reach the login page.
    let accepts_html = header(headers, "accept").is_none_or(|types| types.contains("text/html"));
    !is_script && matches!(method, "GET" | "HEAD") && accepts_html
}

/// Whether the client sent an `X-Tidemark-` header that a proxy may pass on to the application.
/// nginx replaces only the names that its file lists. Other spellings count, because a CGI-style
/// server gives `X_Tidemark_User` and `X-Tidemark-User` one variable.
pub(super) fn has_reserved_header(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| {
        let dashed = name
            .as_str()
            .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        dashed.starts_with("x-tidemark-") && !ALWAYS_REPLACED.contains(&name.as_str())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn only_a_request_for_a_page_is_a_navigation() {
        let check = |pairs: &[(&'static str, &str)]| is_navigation(&Method::GET, &headers(pairs));
        let html = ("accept", "text/html,*/*;q=0.8");
        let post = ("x-forwarded-method", "POST");
        assert!(check(&[]));
        assert!(check(&[html]));
        assert!(check(&[("sec-fetch-mode", "navigate"), post]));
        assert!(!check(&[("sec-fetch-mode", "cors"), html]));
        assert!(!check(&[("accept", "*/*")]));
        assert!(!check(&[("accept", "application/json")]));
        assert!(!check(&[html, post]));
        assert!(!check(&[html, ("x-requested-with", "XMLHttpRequest")]));
        assert!(!check(&[("sec-websocket-version", "13")]));
        assert!(!is_navigation(&Method::PUT, &headers(&[html])));
    }

    #[test]
    fn headers_that_a_proxy_may_pass_on_are_reserved() {
        for (name, is_reserved) in [
            ("x_tidemark_user", true),
            ("x.tidemark.user", true),
            ("x-tidemark_roles", true),
            ("x-tidemark-carry_forward", true),
            ("x-tidemark-roles", true),
            ("x-tidemark-logout", true),
            ("x-tidemark-user", false),
            ("api_key", false),
        ] {
            let found = has_reserved_header(&headers(&[(name, "1")]));
            assert_eq!(found, is_reserved, "{name}");
        }
    }
}
