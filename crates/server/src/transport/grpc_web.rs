//! gRPC-Web for browsers, on the front ends' listener: off unless `node.toml` names origins, which
//! are compared whole (LOGIN.md, "Who calls").
//!
//! Where a person is, a page is not asked: it could name another's address, and have that one wait.
//! The proxy before it says so in a header, and then the message's own word does not count.
//!
//! Deliberately absent: any origin by pattern, credentials, cookies. A page proves itself by the
//! connection of its front end, whose certificate TLS asks for, and a person by the token that
//! the page sends itself.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::{self, Either, Ready};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD,
    CONTENT_TYPE, COOKIE, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use pin_project_lite::pin_project;
use tonic::body::Body;
use tower::{Layer, Service};

/// Most origins of one node.
pub const ORIGINS_MAX: usize = 64;
/// What a page may send, beside what every page may.
const HEADERS: &str = "authorization, content-type, grpc-timeout, x-grpc-web, x-user-agent";
/// What a page may read of an answer.
const EXPOSED: &str = "grpc-status, grpc-message, grpc-status-details-bin, tidemark-protection";
/// Seconds for which a browser need not ask again.
const MAX_AGE_S: &str = "600";

/// Where the person is, as the proxy saw it who passed a page's call on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenAt(pub IpAddr);

/// Marks a page's call of which nobody says where the person is. The gate refuses it, so that the
/// page can show whom to ask, as of any refusal (R11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unseen;

/// The pages that may call, and how the proxy before them says where a person is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pages {
    origins: Arc<BTreeSet<String>>,
    address_header: Option<HeaderName>,
}

impl Pages {
    /// Reads a list of origins: each as a browser sends it, `https://host` with the port if it is
    /// another than 443. With any, the name of the header goes in which the proxy says where a
    /// person is: a page could name anybody's address.
    ///
    /// # Errors
    /// What is wrong with which, and what would be right.
    pub fn parse(texts: &[String], address_header: Option<&str>) -> Result<Self, String> {
        if texts.len() > ORIGINS_MAX {
            return Err(format!("web_origins holds more than {ORIGINS_MAX} origins"));
        }
        for text in texts {
            let plain = |byte: u8| {
                byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.:[]".contains(&byte)
            };
            let host = text.strip_prefix("https://").unwrap_or_default();
            if host.is_empty() || !host.bytes().all(plain) || host.ends_with(":443") {
                return Err(format!(
                    "web_origins: \"{text}\" is no origin: write it as a browser sends it, \
                     https://host or https://host:port, in small letters and without a path"
                ));
            }
        }
        let address_header = address_header.map(str::parse).transpose();
        let address_header = address_header.map_err(|_| {
            "web_address_header must be the name of a header, as \"x-real-ip\"".to_owned()
        })?;
        if address_header.is_some() == texts.is_empty() {
            return Err(
                "web_origins and web_address_header go together: the header in which your proxy \
                 says where a person is"
                    .to_owned(),
            );
        }
        Ok(Self {
            origins: Arc::new(texts.iter().cloned().collect()),
            address_header,
        })
    }

    /// Whether no page may call.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.origins.is_empty()
    }

    /// The origin as it is answered, if it is one of them.
    fn allowed(&self, origin: &HeaderValue) -> Option<HeaderValue> {
        let text = origin.to_str().ok()?;
        self.origins.contains(text).then(|| origin.clone())
    }

    /// Where the proxy saw the person. A proxy that adds to what it was sent adds at the end.
    fn seen_at(&self, headers: &HeaderMap) -> Seen {
        let named = self.address_header.as_ref();
        let Some(last) = named.and_then(|name| headers.get_all(name).iter().next_back()) else {
            return Seen::Nowhere;
        };
        let last = last.to_str().ok().and_then(|text| text.rsplit(',').next());
        match last.and_then(crate::transport::client_address::parse) {
            Some(address) => Seen::At(SeenAt(address)),
            None => Seen::Unreadable,
        }
    }
}

/// What a proxy says of where a person is.
enum Seen {
    At(SeenAt),
    Unreadable,
    /// It says nothing: the front end's own server calls, or the proxy is not set up.
    Nowhere,
}

impl<S> Layer<S> for Pages {
    type Service = Web<S>;

    fn layer(&self, inner: S) -> Web<S> {
        Web {
            pages: self.clone(),
            inner,
        }
    }
}

/// A service that pages of some origins may call.
#[derive(Debug, Clone)]
pub struct Web<S> {
    pages: Pages,
    inner: S,
}

fn allow(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(
        ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static(EXPOSED),
    );
    headers.append(VARY, HeaderValue::from_static("origin"));
}

/// The answer to a browser that asks before it calls.
fn preflight(origin: HeaderValue) -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = StatusCode::NO_CONTENT;
    let headers = answer.headers_mut();
    allow(headers, origin);
    for (name, value) in [
        (ACCESS_CONTROL_ALLOW_METHODS, "POST"),
        (ACCESS_CONTROL_ALLOW_HEADERS, HEADERS),
        (ACCESS_CONTROL_MAX_AGE, MAX_AGE_S),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    answer
}

fn refused(status: StatusCode) -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = status;
    answer
}

/// Whether a page calls, and not the front end's own server.
fn is_of_a_page(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE);
    headers.contains_key(ORIGIN)
        || kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc-web"))
}

pin_project! {
    /// An answer that a page of the origin may read.
    pub struct Answered<F> {
        #[pin]
        answer: F,
        origin: Option<HeaderValue>,
    }
}

impl<F, E> Future for Answered<F>
where
    F: Future<Output = Result<Response<Body>, E>>,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut answer = ready!(this.answer.poll(context))?;
        if let Some(origin) = this.origin.take() {
            allow(answer.headers_mut(), origin);
        }
        Poll::Ready(Ok(answer))
    }
}

impl<S> Service<Request<Body>> for Web<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<Answered<S::Future>, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let named = request.headers().get(ORIGIN);
        let allowed = named.and_then(|origin| self.pages.allowed(origin));
        let seen = self.pages.seen_at(request.headers());
        // A page of another origin is refused, not only kept from reading the answer: so there are
        // no words in it, for nobody would be shown them.
        let answer = match (named, allowed) {
            (Some(_), None) => refused(StatusCode::FORBIDDEN),
            (_, Some(origin)) if asks_before(&request) => preflight(origin),
            (_, origin) => {
                request.headers_mut().remove(COOKIE);
                match seen {
                    Seen::At(address) => {
                        request.extensions_mut().insert(address);
                    }
                    Seen::Nowhere if !is_of_a_page(request.headers()) => {}
                    Seen::Nowhere | Seen::Unreadable => unseen(&mut request),
                }
                return Either::Left(Answered {
                    answer: self.inner.call(request),
                    origin,
                });
            }
        };
        Either::Right(future::ready(Ok(answer)))
    }
}

/// Marks the call, and says so to whoever set up the proxy.
fn unseen(request: &mut Request<Body>) {
    tracing::warn!(
        "a page's call came without the header web_address_header: does the proxy set it?"
    );
    request.extensions_mut().insert(Unseen);
}

fn asks_before(request: &Request<Body>) -> bool {
    request.method() == Method::OPTIONS
        && request
            .headers()
            .contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_written_as_a_browser_sends_it() {
        let parse = |text: &str| Pages::parse(&[text.to_owned()], Some("x-real-ip"));
        for good in ["https://www.ccass.com", "https://localhost:8443"] {
            let origins = parse(good).unwrap();
            assert!(origins.allowed(&good.parse().unwrap()).is_some());
            for other in ["https://evil.example", "null", "https://www.ccass.com.evil"] {
                assert!(origins.allowed(&other.parse().unwrap()).is_none());
            }
        }
        for bad in [
            "*",
            "null",
            "",
            "https://",
            "https://*.ccass.com",
            "http://www.ccass.com",
            "https://www.ccass.com/",
            "https://www.ccass.com:443",
            "https://WWW.ccass.com",
            "https://user@www.ccass.com",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(Pages::parse(&[], None).unwrap().is_empty());
    }

    #[test]
    fn pages_need_a_proxy_that_says_where_people_are() {
        let page = ["https://www.ccass.com".to_owned()];
        for (origins, header) in [
            (&page[..], None),
            (&page[..], Some("x real ip")),
            (&[], Some("x-real-ip")),
        ] {
            let wrong = Pages::parse(origins, header).unwrap_err();
            assert!(wrong.contains("web_address_header"), "{wrong}");
        }
    }

    #[test]
    fn what_the_proxy_added_last_counts() {
        let pages = Pages::parse(
            &["https://www.ccass.com".to_owned()],
            Some("x-forwarded-for"),
        );
        let pages = pages.unwrap();
        let seen = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append("x-forwarded-for", value.parse().unwrap());
            }
            match pages.seen_at(&headers) {
                Seen::At(SeenAt(address)) => address.to_string(),
                Seen::Unreadable => "unreadable".to_owned(),
                Seen::Nowhere => "nowhere".to_owned(),
            }
        };
        assert_eq!(seen(&[]), "nowhere");
        assert_eq!(seen(&["192.0.2.1"]), "192.0.2.1");
        assert_eq!(seen(&["198.51.100.7, 192.0.2.1"]), "192.0.2.1");
        assert_eq!(seen(&["198.51.100.7", "192.0.2.1"]), "192.0.2.1");
        assert_eq!(seen(&["198.51.100.7, 192.0.2.1:4711"]), "192.0.2.1");
        assert_eq!(seen(&["[fe80::1%eth0]:4711"]), "fe80::1");
        assert_eq!(seen(&["192.0.2.1, unknown"]), "unreadable");
    }
}
