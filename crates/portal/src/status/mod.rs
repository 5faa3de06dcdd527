//! The operators' read-only status page, on its own listener with client certificates.
//!
//! TLS checks that the operators' authority issued the certificate. The page then checks that its key
//! belongs to an operator who is not retired. The runbooks need no node, so they skip that check.

mod addresses;
mod assessment;
mod history;
mod picture;
mod runbooks;
mod snapshot;
mod timeline;
mod view;
mod witness;

use std::sync::Arc;

use askama::Template;
use axum::extract::{RawQuery, State};
use axum::http::header::{ACCEPT_LANGUAGE, REFRESH};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use client::Endpoint;
use tokio::net::TcpListener;

pub use self::addresses::AddressMonitor;
use self::runbooks::Runbook;
use self::snapshot::Snapshot;
use self::view::Overview;
use crate::config::{Brand, StatusConfig};
use crate::i18n::{Language, StatusTexts};
use crate::listener::{self, ClientKey, Transport};
use crate::web::{Assets, Layout, format, secure_headers};

const REFRESH_SECONDS: u16 = 10;
const STYLESHEET: &str = include_str!("../../assets/status.css");

/// A configured status page, ready to serve.
#[derive(Debug)]
pub struct StatusPage {
    tls: Arc<rustls::ServerConfig>,
    nodes: Vec<Endpoint>,
    addresses: AddressMonitor,
    assets: Assets,
    languages: texts::Languages,
}

impl StatusPage {
    /// Prepares the page. The cluster need not be reachable yet.
    #[must_use]
    pub fn new(config: StatusConfig, brand: Brand) -> Self {
        Self {
            tls: config.tls,
            nodes: config.nodes,
            addresses: AddressMonitor::new(config.prober),
            languages: brand.languages.clone(),
            assets: Assets::new(brand).with_styles(STYLESHEET),
        }
    }

    /// Returns the results of its probes of the public addresses, for the metrics.
    #[must_use]
    pub fn addresses(&self) -> AddressMonitor {
        self.addresses.clone()
    }

    /// Serves until `shutdown` completes, then lets requests in progress finish.
    pub async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()> + Send) {
        let (transport, assets) = (Transport::Tls(Arc::clone(&self.tls)), self.assets.routes());
        let add_headers = |mut response: Response| {
            secure_headers(response.headers_mut());
            std::future::ready(response)
        };
        let (addresses, nodes) = (self.addresses(), self.nodes.clone());
        let router = Router::new()
            .route("/", get(show))
            .route("/docs/{*page}", get(show_runbook))
            .with_state(Arc::new(self))
            .merge(assets)
            .merge(listener::probe_routes())
            .layer(axum::middleware::map_response(add_headers));
        tokio::select! {
            () = listener::serve(listener, transport, router, Box::pin(shutdown)) => {}
            never = addresses.run(&nodes) => match never {},
        }
    }
}

/// The visitor's choices. They live in the URL, because this listener sets no cookies.
#[derive(Clone, Copy)]
struct Options {
    language: Language,
    refresh: bool,
}

impl Options {
    fn from_request(languages: &texts::Languages, query: &str, headers: &HeaderMap) -> Self {
        let parameter = |name: &str| {
            let mut pairs = url::form_urlencoded::parse(query.as_bytes());
            pairs.find(|(key, _)| key == name).map(|(_, value)| value)
        };
        let accepted = headers
            .get(ACCEPT_LANGUAGE)
            .and_then(|value| value.to_str().ok());
        let chosen = parameter("lang").and_then(|tag| languages.find(&tag));
        Self {
            language: chosen.unwrap_or_else(|| languages.negotiate(accepted.unwrap_or_default())),
            refresh: parameter("refresh").is_some(),
        }
    }

    fn url(self) -> String {
        let refresh = if self.refresh { "on" } else { "" };
        format::url("/", &[("lang", self.language.tag()), ("refresh", refresh)])
    }
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<div class="card"><h1>{{ title }}</h1><p>{{ text }}</p></div>"#
)]
struct Refusal<'a> {
    title: &'a str,
    text: &'a str,
}

/// The page while no node responds. It names no part of the cluster, because only a node can
/// confirm that the visitor is an operator.
#[derive(Template)]
#[template(path = "status/unreadable.html")]
struct Unreadable<'a> {
    t: &'a StatusTexts,
    command: &'static str,
    runbook: &'static str,
    error: &'a str,
}

async fn show_runbook(State(page): State<Arc<StatusPage>>, uri: Uri) -> Response {
    let Some(runbook) = Runbook::render(uri.path()) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let language = Language::english();
    let mut layout = Layout::new(&page.assets, language, runbook.title, &runbook.html);
    layout.subtitle = StatusTexts::get(language).area;
    layout.with_script = false;
    match layout.render() {
        Ok(html) => Html(html).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn show(
    State(page): State<Arc<StatusPage>>,
    Extension(key): Extension<ClientKey>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let options = Options::from_request(&page.languages, &query.unwrap_or_default(), &headers);
    let t = StatusTexts::get(options.language);
    let refusal = |status, title, text| (status, Refusal { title, text }.render());
    let mut zone = None;
    let (status, body) = match Box::pin(Snapshot::fetch(&page.nodes, &key.0)).await {
        Ok(Some(mut snapshot)) => {
            page.addresses.join(&mut snapshot.status).await;
            zone = Some(snapshot.zone());
            let events = Box::pin(history::section(t, &page.nodes, &snapshot.status)).await;
            let toggled = Options {
                refresh: !options.refresh,
                ..options
            };
            let overview = Overview::new(t, &snapshot, &events, options.refresh, toggled.url());
            (StatusCode::OK, overview.render())
        }
        Ok(None) => refusal(StatusCode::FORBIDDEN, t.denied_title, t.denied),
        Err(error) => {
            tracing::warn!(%error, "the status page cannot read the cluster");
            let unreadable = Unreadable {
                t,
                command: "tidemark status",
                runbook: "docs/runbooks/incident.md",
                error: error.message(),
            };
            (StatusCode::SERVICE_UNAVAILABLE, unreadable.render())
        }
    };
    let html = body.and_then(|body| {
        let mut layout = Layout::new(&page.assets, options.language, t.title, &body);
        layout.subtitle = t.area;
        layout.with_script = false;
        layout.zone = zone.as_ref();
        let others = page
            .languages
            .iter()
            .filter(|other| *other != options.language);
        layout.other_languages = others
            .map(|language| {
                (
                    language,
                    Options {
                        language,
                        ..options
                    }
                    .url(),
                )
            })
            .collect();
        layout.render()
    });
    let Ok(html) = html else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let mut response = (status, Html(html)).into_response();
    if options.refresh {
        response
            .headers_mut()
            .insert(REFRESH, HeaderValue::from(REFRESH_SECONDS));
    }
    response
}
