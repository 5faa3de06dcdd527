//! The portal's readiness probe and metrics, each on a plain HTTP listener of its own.
//!
//! As on a node, these listeners are off by default and unauthenticated, and name no people. The
//! public listener has only `/serving`, which is the readiness without its reason.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::header::{CONNECTION, COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::routing::any;
use listen::probe;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::listener::{self, Transport};
use crate::status::AddressMonitor;
use crate::web::Site;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Probes share a result for this long, so that they cannot be used to load the nodes.
const READINESS_TTL: Duration = Duration::from_secs(1);
const STATUS_CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

/// The readiness and the metrics of one portal. Clones share them.
#[derive(Debug, Clone)]
pub struct Monitoring {
    site: Arc<Site>,
    responses: Family<[(&'static str, &'static str); 1], Counter>,
    last_check: Arc<Mutex<Option<ReadinessCheck>>>,
    addresses: Option<AddressMonitor>,
}

#[derive(Debug)]
struct ReadinessCheck {
    at: Instant,
    result: Result<(), String>,
}

impl Monitoring {
    pub(super) fn new(site: Arc<Site>) -> Self {
        let monitoring = Self {
            addresses: site.config.prober.clone().map(AddressMonitor::new),
            site,
            responses: Family::default(),
            last_check: Arc::default(),
        };
        // Create each series at zero, so that its increase includes the first response.
        for class in STATUS_CLASSES {
            let label = [("status", class)];
            monitoring.responses.get_or_create(&label).inc_by(0);
        }
        monitoring
    }

    /// Exports the status page's probes of the public addresses, if this process has that page.
    #[must_use]
    pub fn with_addresses(mut self, addresses: Option<AddressMonitor>) -> Self {
        self.addresses = addresses.or(self.addresses);
        self
    }

    /// Runs the portal's own probes of the public addresses, if it has any.
    pub(super) async fn probe_addresses(self) -> Infallible {
        match self.addresses {
            // It has no script's identity, so it cannot read which centre serves.
            Some(addresses) => addresses.run(&[]).await,
            None => std::future::pending().await,
        }
    }

    /// Serves `/readyz` and `/livez` until `shutdown` completes.
    pub async fn serve_health(
        self,
        socket: TcpListener,
        shutdown: impl Future<Output = ()> + Send,
    ) {
        let router = self.health_routes();
        listener::serve(socket, Transport::Monitoring, router, Box::pin(shutdown)).await;
    }

    /// Serves `/metrics` and `/livez` until `shutdown` completes.
    pub async fn serve_metrics(
        self,
        socket: TcpListener,
        shutdown: impl Future<Output = ()> + Send,
    ) {
        let router = self.metrics_routes();
        listener::serve(socket, Transport::Monitoring, router, Box::pin(shutdown)).await;
    }

    /// Counts a response of the public listener.
    pub(super) fn count(&self, status: StatusCode) {
        let index = usize::from(status.as_u16() / 100).checked_sub(2);
        if let Some(class) = index.and_then(|index| STATUS_CLASSES.get(index)) {
            self.responses.get_or_create(&[("status", *class)]).inc();
        }
    }

    /// The route with which tidemark probes the portal's public URL. It reveals no more than an
    /// outage page does.
    pub(super) fn public_routes(self) -> Router {
        let handler = move |method: Method, headers: HeaderMap| {
            let monitoring = self.clone();
            async move {
                let (status, text) = match monitoring.readiness().await {
                    Ok(()) => (StatusCode::OK, "ready\n"),
                    Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
                };
                let mut response = probe::respond(&method, "/serving", probe::TEXT, || {
                    (status, text.to_owned())
                });
                // No login works without cookies. The probe sends one, and gets one back only if the
                // proxy passes them on in both directions.
                if headers.contains_key(COOKIE) {
                    let cookie = HeaderValue::from_static("probe=; Max-Age=0; Secure; HttpOnly");
                    response.headers_mut().insert(SET_COOKIE, cookie);
                }
                response
            }
        };
        Router::new().route("/serving", any(handler))
    }

    pub(super) fn health_routes(self) -> Router {
        let handler = move |method: Method| {
            let monitoring = self.clone();
            async move {
                let page = match monitoring.readiness().await {
                    Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
                    Err(why) => (
                        StatusCode::SERVICE_UNAVAILABLE,
                        format!("not ready: {why}\n"),
                    ),
                };
                probe::respond(&method, "/readyz", probe::TEXT, || page)
            }
        };
        with_liveness(Router::new().route("/readyz", any(handler)))
    }

    pub(super) fn metrics_routes(self) -> Router {
        let handler = move |method: Method| {
            let monitoring = self.clone();
            async move {
                let is_ready = monitoring.readiness().await.is_ok();
                probe::respond(&method, "/metrics", OPEN_METRICS, || {
                    monitoring.metrics(is_ready)
                })
            }
        };
        with_liveness(Router::new().route("/metrics", any(handler)))
    }

    async fn readiness(&self) -> Result<(), String> {
        // The lock is held during the check, so that simultaneous probes share it.
        let mut last = self.last_check.lock().await;
        if let Some(check) = last.as_ref()
            && check.at.elapsed() < READINESS_TTL
        {
            return check.result.clone();
        }
        let result = Box::pin(self.site.config.cluster.check_access()).await;
        *last = Some(ReadinessCheck {
            at: Instant::now(),
            result: result.clone(),
        });
        result
    }

    fn metrics(&self, is_ready: bool) -> (StatusCode, String) {
        let mut metrics = Registry::with_prefix("tidemark");
        let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        metrics.register("portal", "This portal's version", build);
        let ready: Gauge = Gauge::default();
        ready.set(i64::from(is_ready));
        metrics.register("portal_ready", "1 if /readyz returns 200", ready);
        let help = "Responses of the public listener, by class of HTTP status";
        metrics.register("portal_responses", help, self.responses.clone());
        let (room, places): (_, Gauge) = (&self.site.room, Gauge::default());
        places.set(i64::try_from(room.places()).unwrap_or(i64::MAX));
        let help = "Places that people take while they wait for password hashing";
        metrics.register("portal_waiting_places", help, places);
        let help = "Forms that found no waiting place, or waited too long";
        let turned_away = ConstCounter::new(room.turned_away());
        metrics.register("portal_turned_away", help, turned_away);
        if let Some(addresses) = &self.addresses {
            addresses.register(&mut metrics);
        }
        let mut page = String::new();
        match text::encode(&mut page, &metrics) {
            Ok(()) => (StatusCode::OK, page),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        }
    }
}

/// Adds the liveness probes. Each response closes its connection, because the listener would cut a
/// reused one in the middle of a later request.
fn with_liveness(router: Router) -> Router {
    let close = |mut response: Response| {
        let value = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, value);
        std::future::ready(response)
    };
    router
        .merge(listener::probe_routes())
        .layer(axum::middleware::map_response(close))
}
