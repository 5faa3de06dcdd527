//! The portal's routes for users and delegated administrators.

mod monitoring;

use std::sync::Arc;

use axum::Router;
use axum::http::HeaderValue;
use axum::http::header::STRICT_TRANSPORT_SECURITY;
use axum::response::Response;
use tokio::net::TcpListener;

pub use self::monitoring::Monitoring;
use crate::config::{Config, ConfigError, Review};
use crate::listener::{self, Transport};
use crate::web::{Failure, Site, WaitingRoom, handle_page, secure_headers};
use crate::{console, forward_auth, oidc, user};

/// A configured portal, ready to serve.
#[derive(Debug)]
pub struct Portal {
    site: Arc<Site>,
    pages: Router,
    monitoring: Monitoring,
}

impl Portal {
    /// Validates the configuration. The cluster need not be reachable yet.
    ///
    /// # Errors
    /// If settings contradict each other.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        Self::with_room(config, WaitingRoom::default())
    }

    /// Like `new`. People who wait at an earlier portal with this room keep their places.
    ///
    /// # Errors
    /// If settings contradict each other.
    pub fn with_room(config: Config, room: WaitingRoom) -> Result<Self, ConfigError> {
        config.validate()?;
        let site = Arc::new(Site::new(config, room));
        Ok(Self {
            monitoring: Monitoring::new(Arc::clone(&site)),
            site,
            pages: user::routes().merge(console::routes()).merge(oidc::pages()),
        })
    }

    /// Adds pages. Their handlers can take a [`crate::Visit`], and their forms need its token.
    #[must_use]
    pub fn merge(mut self, pages: Router) -> Self {
        self.pages = self.pages.merge(pages);
        self
    }

    /// Compares the portal's settings with the cluster's, as [`Review::of_cluster`] does.
    pub fn review(&self) -> impl Future<Output = Review> + Send + use<> {
        let site = Arc::clone(&self.site);
        async move { Review::of_cluster(&site.config).await }
    }

    /// Returns the portal's readiness and metrics, to serve on other listeners.
    #[must_use]
    pub fn monitoring(&self) -> Monitoring {
        self.monitoring.clone()
    }

    /// Serves until `shutdown` completes, then lets requests in progress finish.
    pub async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()> + Send) {
        let transport = match &self.site.config.tls {
            Some(tls) => Transport::Tls(Arc::clone(tls)),
            None => Transport::Plain(Arc::new(self.site.config.trusted_proxies.clone())),
        };
        let probes = Box::pin(self.monitoring().probe_addresses());
        tokio::select! {
            () = listener::serve(listener, transport, self.into_router(), Box::pin(shutdown)) => {}
            never = probes => match never {},
        }
    }

    fn into_router(self) -> Router {
        let Self {
            site,
            pages,
            monitoring,
        } = self;
        let https = site.config.public_url.scheme() == "https";
        let readiness = monitoring.clone().public_routes();
        let add_headers = move |mut response: Response| {
            monitoring.count(response.status());
            let headers = response.headers_mut();
            secure_headers(headers);
            if https {
                let one_year = HeaderValue::from_static("max-age=31536000");
                headers.insert(STRICT_TRANSPORT_SECURITY, one_year);
            }
            std::future::ready(response)
        };
        pages
            .fallback(async || Failure::NotFound)
            .method_not_allowed_fallback(async || Failure::NotFound)
            .layer(axum::middleware::from_fn_with_state(
                Arc::clone(&site),
                handle_page,
            ))
            .merge(site.assets.routes())
            .merge(oidc::endpoints(&site))
            .merge(forward_auth::routes(site))
            .merge(listener::probe_routes())
            .layer(axum::middleware::map_response(add_headers))
            // Probes stay out of the counts, which would otherwise hide a few failing pages.
            .merge(readiness)
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use client::Pool;
    use tower::Service as _;

    use super::*;
    use crate::web::PeerAddress;
    use crate::{Cluster, CookieKeys};

    /// Sends a request from another site to a portal that has no cluster.
    async fn cross_site(method: &str, uri: &str, body: &str) -> Response {
        let config = Config::new(
            "127.0.0.1:0".parse().unwrap(),
            "http://localhost".parse().unwrap(),
            Cluster::new(&Pool::new([]), &Pool::new([])),
            CookieKeys::parse(&"ab".repeat(32)).unwrap(),
        );
        let request = Request::builder()
            .method(method)
            .uri(uri)
            .header("sec-fetch-site", "cross-site")
            .extension(PeerAddress(config.listen.ip()));
        let mut router = Portal::new(config).unwrap().into_router();
        let request = request.body(Body::from(body.to_owned())).unwrap();
        router.call(request).await.unwrap()
    }

    async fn text(response: Response) -> String {
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        String::from_utf8_lossy(&body).into_owned()
    }

    #[tokio::test]
    async fn readiness_and_metrics_report_a_lost_cluster_on_their_own_listeners_only() {
        let config = Config::new(
            "127.0.0.1:0".parse().unwrap(),
            "http://localhost".parse().unwrap(),
            Cluster::new(&Pool::new([]), &Pool::new([])),
            CookieKeys::parse(&"ab".repeat(32)).unwrap(),
        );
        let peer = config.listen.ip();
        let get = |path: &str| {
            let request = Request::builder().uri(path).extension(PeerAddress(peer));
            request.body(Body::empty()).unwrap()
        };
        let portal = Portal::new(config).unwrap();
        let mut health = portal.monitoring().health_routes();
        let mut metrics = portal.monitoring().metrics_routes();
        let mut public = portal.into_router();

        for path in ["/readyz", "/metrics"] {
            assert_eq!(public.call(get(path)).await.unwrap().status(), 404);
        }
        assert_eq!(health.call(get("/livez")).await.unwrap().status(), 200);
        assert_eq!(health.call(get("/metrics")).await.unwrap().status(), 404);
        let probe = health.call(get("/readyz")).await.unwrap();
        assert_eq!(probe.status(), 503);
        let reason = text(probe).await;
        assert!(reason.starts_with("not ready: no node serves"), "{reason}");

        let probe = public.call(get("/serving")).await.unwrap();
        assert_eq!(probe.status(), 503);
        assert_eq!(text(probe).await, "not ready\n");

        let page = text(metrics.call(get("/metrics")).await.unwrap()).await;
        for line in [
            "tidemark_portal_ready 0\n",
            "tidemark_portal_waiting_places 0\n",
            "tidemark_portal_turned_away_total 0\n",
            "tidemark_portal_responses_total{status=\"4xx\"} 2\n",
            "tidemark_portal_responses_total{status=\"5xx\"} 0\n",
        ] {
            assert!(page.contains(line), "{page}");
        }
    }

    #[tokio::test]
    async fn clients_endpoints_serve_any_origin_without_cookies() {
        let long = "a".repeat(20_000);
        for (method, path, body, status) in [
            ("OPTIONS", "/oauth2/userinfo", "", 204),
            ("OPTIONS", "/oauth2/keys", "", 204),
            ("GET", "/oauth2/token", "", 405),
            ("POST", "/oauth2/revoke", long.as_str(), 413),
            ("POST", "/oauth2/token", "grant_type=refresh_token", 503),
            ("GET", "/.well-known/openid-configuration", "", 503),
        ] {
            let response = cross_site(method, path, body).await;
            assert_eq!(response.status().as_u16(), status, "{method} {path}");
            let headers = response.headers();
            assert_eq!(headers["access-control-allow-origin"], "*");
            assert_eq!(headers["cross-origin-resource-policy"], "cross-origin");
            assert_eq!(headers["cache-control"], "no-store");
            assert_eq!(headers.contains_key("retry-after"), status == 503);
            assert!(!headers.contains_key("set-cookie"));
        }
    }

    #[tokio::test]
    async fn a_clients_post_becomes_a_get_and_a_forged_confirmation_is_refused() {
        for path in ["/oauth2/authorize", "/oauth2/logout"] {
            let response = cross_site("POST", path, "client_id=a&state=b c#").await;
            let expected = format!("{path}?client_id=a&state=b+c%23");
            assert_eq!(response.headers()["location"], expected);
        }
        let forged = cross_site("POST", "/oauth2/logout", "form=x").await;
        assert_eq!(forged.status().as_u16(), 403);
    }

    #[tokio::test]
    async fn an_oversized_request_gets_a_page_in_the_clients_language() {
        let uri = format!(
            "/oauth2/authorize?ui_locales=fr+zh-HK&state={}",
            "a".repeat(9000)
        );
        let response = cross_site("GET", &uri, "").await;
        assert_eq!(response.status().as_u16(), 400);
        assert_eq!(
            response.headers()["cross-origin-opener-policy"],
            "unsafe-none"
        );
        let page = text(response).await;
        assert!(
            page.contains("此登入要求無效") && page.contains("8192 bytes"),
            "{page}"
        );
    }

    #[tokio::test]
    async fn a_logout_without_the_cluster_claims_no_success() {
        let response = cross_site("GET", "/oauth2/logout", "").await;
        assert_eq!(response.status().as_u16(), 503);
        let page = text(response).await;
        assert!(page.contains("applications may stay logged in"), "{page}");
    }

    #[tokio::test]
    async fn an_expired_form_is_shown_again_with_its_values() {
        let keys = CookieKeys::parse(&"ab".repeat(32)).unwrap();
        let browser = "b".repeat(32);
        let token = serde_json::json!({ "browser": browser, "login": "", "account": "", "page": "/setup", "issued": 0 });
        let form = format!("form={}&user_id=U1", keys.encrypt("form", &token).unwrap());
        let cluster = Cluster::new(&Pool::new([]), &Pool::new([]));
        let (listen, url) = (
            "127.0.0.1:0".parse().unwrap(),
            "http://localhost".parse().unwrap(),
        );
        let portal = Portal::new(Config::new(listen, url, cluster, keys));
        let mut router = portal.unwrap().into_router();
        let request = |method: &str, cookie: &str, body: String| {
            let request = Request::builder()
                .method(method)
                .uri("/setup")
                .header("cookie", cookie);
            let request = request.extension(PeerAddress(listen.ip()));
            request.body(Body::from(body)).unwrap()
        };

        let cookie = format!("__Host-tidemark-browser={browser}");
        let refused = router.call(request("POST", &cookie, form)).await.unwrap();
        assert_eq!(refused.headers()["location"], "/setup");
        let flash = refused.headers()["set-cookie"].to_str().unwrap();
        let page = router
            .call(request("GET", flash, String::new()))
            .await
            .unwrap();
        let page = to_bytes(page.into_body(), usize::MAX).await.unwrap();
        let page = String::from_utf8_lossy(&page);
        assert!(
            page.contains("open for too long") && page.contains("value=\"U1\""),
            "{page}"
        );
    }
}
