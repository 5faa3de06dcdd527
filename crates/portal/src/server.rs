//! The portal's routes for users and delegated administrators.

use std::sync::Arc;

use axum::Router;
use axum::http::HeaderValue;
use axum::http::header::STRICT_TRANSPORT_SECURITY;
use axum::response::Response;
use tokio::net::TcpListener;

use crate::config::{Config, ConfigError};
use crate::listener::{self, Transport};
use crate::web::{Failure, Site, handle_page, secure_headers};
use crate::{console, forward_auth, user};

/// A configured portal, ready to serve.
#[derive(Debug)]
pub struct Portal {
    site: Arc<Site>,
    pages: Router,
}

impl Portal {
    /// Validates the configuration. The cluster need not be reachable yet.
    ///
    /// # Errors
    /// If settings contradict each other.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            site: Arc::new(Site::new(config)),
            pages: user::routes().merge(console::routes()),
        })
    }

    /// Adds pages. Their handlers can take a [`crate::Visit`], and their forms need its token.
    #[must_use]
    pub fn merge(mut self, pages: Router) -> Self {
        self.pages = self.pages.merge(pages);
        self
    }

    /// Serves until `shutdown` completes, then lets requests in progress finish.
    pub async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let transport = match &self.site.config.tls {
            Some(tls) => Transport::Tls(Arc::clone(tls)),
            None => Transport::Plain(Arc::new(self.site.config.trusted_proxies.clone())),
        };
        listener::serve(listener, transport, self.into_router(), shutdown).await;
    }

    fn into_router(self) -> Router {
        let Self { site, pages } = self;
        let https = site.config.public_url.scheme() == "https";
        let add_headers = move |mut response: Response| {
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
            .merge(forward_auth::routes(site))
            .merge(listener::probe_routes())
            .layer(axum::middleware::map_response(add_headers))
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

    #[tokio::test]
    async fn an_expired_form_is_shown_again_with_its_values() {
        let keys = CookieKeys::parse(&"ab".repeat(32)).unwrap();
        let browser = "b".repeat(32);
        let token =
            serde_json::json!({ "browser": browser, "login": "", "page": "/setup", "issued": 0 });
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
