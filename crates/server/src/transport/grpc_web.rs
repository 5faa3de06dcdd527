//! CORS and client addresses for gRPC-Web calls on the front listener.
//!
//! gRPC-Web is off unless `node.toml` lists origins. Cookies are never used: the front end
//! authenticates with its TLS certificate, and a person with a bearer token.
//!
//! A browser could claim another client's address and use up its rate limit, so the address comes
//! from a header that the proxy sets, never from the message.

use std::net::IpAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{self, Either, MapOk, Ready, TryFutureExt as _};
use http::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, ORIGIN};
use http::{HeaderMap, HeaderName, Method, Request, Response, StatusCode};
use tonic::body::Body;
use tower::{Layer, Service};
use tower_http::cors::{AllowOrigin, Cors, CorsLayer};

use crate::admission::client_address;
use crate::config::web::WebOrigins;

/// How long a browser may cache a preflight response.
const PREFLIGHT_TTL: Duration = Duration::from_secs(600);

/// Request extension: the client address that the proxy reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxiedAddress(pub IpAddr);

/// Request extension that marks a browser call without a usable client address. `Gate` refuses the
/// call with a gRPC status, so that the web page can show the support contact (R11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingAddress;

enum ForwardedAddress {
    Valid(IpAddr),
    Malformed,
    /// The header is missing. Either the front end's own server is calling, or the proxy does not
    /// set the header.
    Absent,
}

/// Reads the client's address from the proxy's header. Only the last address is trusted: the proxy
/// appended it, and the client may have forged the earlier ones.
fn forwarded_address(web: &WebOrigins, headers: &HeaderMap) -> ForwardedAddress {
    let name = web.address_header.as_ref();
    let Some(last) = name.and_then(|name| headers.get_all(name).iter().next_back()) else {
        return ForwardedAddress::Absent;
    };
    let last = last.to_str().ok().and_then(|text| text.rsplit(',').next());
    last.and_then(client_address::parse)
        .map_or(ForwardedAddress::Malformed, ForwardedAddress::Valid)
}

fn is_from_browser(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE);
    headers.contains_key(ORIGIN)
        || kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc-web"))
}

impl<S> Layer<S> for WebOrigins {
    type Service = OriginGuard<Cors<S>>;

    fn layer(&self, inner: S) -> Self::Service {
        let name = HeaderName::from_static;
        let web = self.clone();
        let cors = CorsLayer::new()
            .allow_origin(AllowOrigin::predicate(move |origin, _| web.allows(origin)))
            .allow_methods([Method::POST])
            .allow_headers([
                AUTHORIZATION,
                CONTENT_TYPE,
                name("grpc-timeout"),
                name("x-grpc-web"),
                name("x-user-agent"),
            ])
            .expose_headers([
                name("grpc-status"),
                name("grpc-message"),
                name("grpc-status-details-bin"),
                name(proto::header::PROTECTION),
            ])
            .vary([ORIGIN])
            .max_age(PREFLIGHT_TTL);
        OriginGuard {
            web: self.clone(),
            inner: cors.layer(inner),
        }
    }
}

/// Refuses calls from unlisted origins. CORS alone would run them and only hide the response.
#[derive(Debug, Clone)]
pub struct OriginGuard<S> {
    web: WebOrigins,
    inner: S,
}

impl<S> OriginGuard<S> {
    fn attach_address(&self, request: &mut Request<Body>) {
        match forwarded_address(&self.web, request.headers()) {
            ForwardedAddress::Valid(address) => {
                request.extensions_mut().insert(ProxiedAddress(address));
            }
            ForwardedAddress::Absent if !is_from_browser(request.headers()) => {}
            ForwardedAddress::Absent | ForwardedAddress::Malformed => {
                tracing::warn!(
                    "refused a gRPC-Web call without a valid client address; check that the proxy \
                     sets the header named in web_address_header"
                );
                request.extensions_mut().insert(MissingAddress);
            }
        }
    }
}

type Finish = fn(Response<Body>) -> Response<Body>;

/// Changes the status of a CORS preflight response from `tower-http`'s 200 to 204.
fn no_content(mut response: Response<Body>) -> Response<Body> {
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

impl<S> Service<Request<Body>> for OriginGuard<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<MapOk<S::Future, Finish>, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let origin = request.headers().get(ORIGIN);
        if origin.is_some_and(|origin| !self.web.allows(origin)) {
            let mut refusal = Response::new(Body::empty());
            *refusal.status_mut() = StatusCode::FORBIDDEN;
            return Either::Right(future::ready(Ok(refusal)));
        }
        let finish: Finish = if request.method() == Method::OPTIONS {
            no_content
        } else {
            request.headers_mut().remove(COOKIE);
            self.attach_address(&mut request);
            std::convert::identity
        };
        Either::Left(self.inner.call(request).map_ok(finish))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn client_address_is_the_last_entry_of_the_x_forwarded_for_header() {
        let pages = WebOrigins::parse(
            &["https://www.ccass.com".to_owned()],
            Some("x-forwarded-for"),
        );
        let pages = pages.unwrap();
        let address_from = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append("x-forwarded-for", value.parse().unwrap());
            }
            match forwarded_address(&pages, &headers) {
                ForwardedAddress::Valid(address) => address.to_string(),
                ForwardedAddress::Malformed => "unreadable".to_owned(),
                ForwardedAddress::Absent => "nowhere".to_owned(),
            }
        };
        assert_eq!(address_from(&[]), "nowhere");
        assert_eq!(address_from(&["192.0.2.1"]), "192.0.2.1");
        assert_eq!(address_from(&["198.51.100.7, 192.0.2.1"]), "192.0.2.1");
        assert_eq!(address_from(&["198.51.100.7", "192.0.2.1"]), "192.0.2.1");
        assert_eq!(address_from(&["198.51.100.7, 192.0.2.1:4711"]), "192.0.2.1");
        assert_eq!(address_from(&["[fe80::1%eth0]:4711"]), "fe80::1");
        assert_eq!(address_from(&["192.0.2.1, unknown"]), "unreadable");
    }
}
