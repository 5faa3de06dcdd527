//! The routes under `/demo`: the checklist, its buttons and the signed report.
//!
//! They show passwords and codes to anybody, so they live outside the portal crate, and only
//! `demo --serve` adds them.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use portal::{Notice, Reply, Tone, Visit, Width};
use tokio::sync::{mpsc, oneshot, watch};

use super::checklist::Checklist;
use super::mailbox;
use super::people::SamplePerson;
use super::recorder::LatestReport;
use super::stages::{AdvanceRequest, DemoOperators, Stage};
use super::view::{ChecklistView, DemoPage};
use crate::exit::Failure;
use drill::report::BUNDLE_FILE;
use texts::DemoTexts;

pub(super) const PATH: &str = "/demo";

const SCRIPT: &str = include_str!("../../../../assets/demo.js");
/// The portal's policy, plus `connect-src` for the script's polling.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
     connect-src 'self'; img-src 'self'; base-uri 'none'; frame-ancestors 'none'; form-action 'self'";
/// The report is a single file, so its styles are inline. It may run no script.
const REPORT_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; \
     frame-ancestors 'none'; form-action 'none'";

/// The data that the page shows, and the queue behind its buttons.
pub(super) struct DemoSite {
    pub(super) operators: Arc<DemoOperators>,
    pub(super) requests: mpsc::Sender<AdvanceRequest>,
    pub(super) report: watch::Receiver<LatestReport>,
    pub(super) people: Vec<SamplePerson>,
    pub(super) mailboxes: Vec<PathBuf>,
    /// The folder of the sample smartcards.
    pub(super) cards: PathBuf,
}

pub(super) fn routes(site: DemoSite) -> Router {
    let script = async || ([(CONTENT_TYPE, "text/javascript; charset=utf-8")], SCRIPT);
    Router::new()
        .route(PATH, get(show).post(advance))
        .route("/demo/demo.js", get(script))
        .route("/demo/report.html", get(report))
        .route("/demo/evidence.tmk", get(bundle))
        .with_state(Arc::new(site))
}

async fn show(State(site): State<Arc<DemoSite>>, v: Visit) -> Reply {
    let t = DemoTexts::get(v.language());
    let unreadable = |failure: Failure| {
        tracing::warn!("the demo page cannot read the cluster: {}", failure.what);
        portal::Failure::Internal("the demo cluster cannot be read")
    };
    let progress = site.operators.progress().await.map_err(unreadable)?;
    let checklist = Box::pin(Checklist::read(site.operators.nodes(), &progress)).await;
    let view = ChecklistView {
        t,
        people: &site.people,
        checklist: checklist.map_err(unreadable)?,
        current: progress.stage(),
    };
    let report = site.report.borrow().clone();
    let page = DemoPage {
        v: &v,
        t,
        people: &site.people,
        cards: site.cards.display().to_string(),
        stages: view.stages(),
        position: progress.position(),
        is_finished: progress.stage() == Stage::NextDay,
        report,
        mails: mailbox::newest(&site.mailboxes),
    };
    let mut response = v.page(t.title, Width::Wide, &page).await?;
    let policy = HeaderValue::from_static(PAGE_POLICY);
    response
        .headers_mut()
        .insert(CONTENT_SECURITY_POLICY, policy);
    Ok(response)
}

async fn advance(State(site): State<Arc<DemoSite>>, v: Visit) -> Response {
    let (reply, result) = oneshot::channel();
    let position = v.field("position").to_owned();
    // A request that does not fit in the queue is dropped, which closes `result`.
    drop(site.requests.try_send(AdvanceRequest { position, reply }));
    let busy = |_| Err(Failure::pre_check("the demo is busy; try again"));
    match result.await.unwrap_or_else(busy) {
        Ok(()) => v.redirect(PATH),
        Err(failure) => v.redirect_with(PATH, Notice::new(Tone::Bad, &failure.what)),
    }
}

async fn report(State(site): State<Arc<DemoSite>>) -> Reply {
    let html = evidence_file(&site, "report.html").await?;
    Ok(([(CONTENT_SECURITY_POLICY, REPORT_POLICY)], Html(html)).into_response())
}

async fn bundle(State(site): State<Arc<DemoSite>>) -> Reply {
    let bytes = evidence_file(&site, BUNDLE_FILE).await?;
    Ok(([(CONTENT_DISPOSITION, "attachment")], bytes).into_response())
}

async fn evidence_file(site: &DemoSite, name: &str) -> Result<Vec<u8>, portal::Failure> {
    let latest = site.report.borrow().clone();
    let report = latest.and_then(Result::ok);
    let report = report.ok_or(portal::Failure::NotFound)?;
    let bytes = tokio::fs::read(report.folder.join(name)).await;
    bytes.map_err(|_| portal::Failure::Internal("the demo's evidence cannot be read"))
}
