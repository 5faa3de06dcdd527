//! The page on which the requests of one upload are reviewed and decided together.

use askama::Template;
use axum::extract::Path;
use proto::admin::v1::{ChangeRequestState, DecideChangeRequestsRequest};

use super::requests::RequestView;
use crate::batch::{self, Shown};
use crate::i18n::ConsoleTexts;
use crate::user::{Operation, begin_step_up};
use crate::web::{Failure, Reply, Visit, Width, format};

#[derive(Template)]
#[template(path = "console/batch.html")]
struct BatchPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    title: &'a str,
    first: &'a RequestView<'a>,
    reason: &'a str,
    rows: &'a [RequestView<'a>],
    open: bool,
    own: bool,
    approvable: usize,
    shared: usize,
    fingerprint: String,
}

pub(super) async fn show(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let requests = batch::read(&v, &login, &id).await?;
    if requests.first().and_then(batch::confirmation).is_some() {
        return super::access_review::check::show(&v, &login, &requests).await;
    }
    let rows = requests.iter().map(|it| RequestView::new(&v, t, it));
    let rows: Vec<_> = rows.collect();
    let (first, request) = rows
        .first()
        .zip(requests.first())
        .ok_or(Failure::NotFound)?;
    let approvable = batch::approvable(&requests);
    let title = first.batch_title;
    let page = BatchPage {
        v: &v,
        t,
        title,
        first,
        reason: &request.reason,
        rows: &rows,
        open: requests.iter().any(batch::is_open),
        own: format::actor(&request.maker) == login.user_id(),
        approvable: approvable.len(),
        shared: rows.iter().filter(|row| row.address_shared).count(),
        fingerprint: Shown::fingerprint_of(&approvable),
    };
    v.page(title, Width::Wide, &page).await
}

pub(super) async fn decide(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let requests = batch::read(&v, &login, &id).await?;
    let open = requests.into_iter().filter(batch::is_open);
    let names: Vec<String> = open.map(|it| it.name).collect();
    let first = names.first().map(|name| format::last_segment(name));
    let first = first.ok_or(Failure::Invalid(v.common().request_decided))?;
    let url = format!("/dms/requests/{first}/batch");
    let (state, reason, done) = match v.field("decision") {
        "approve" => {
            let shown = Shown {
                batch: first.to_owned(),
                fingerprint: v.required("shown")?,
            };
            return begin_step_up(&v, &login, Operation::ApproveBatch(shown), url).await;
        }
        "reject" => {
            let reason = v.required("reason")?;
            (ChangeRequestState::Rejected, reason, t.batch_rejected)
        }
        "withdraw" => (
            ChangeRequestState::Withdrawn,
            String::new(),
            t.batch_withdrawn,
        ),
        _ => return Err(Failure::Invalid(v.common().incomplete)),
    };
    let request = DecideChangeRequestsRequest {
        names,
        state: state.into(),
        reason,
        ..Default::default()
    };
    v.call_as(&login.token, request).await?;
    Ok(v.done(&url, done))
}
