//! The firm's access review: the list that its maker goes through, and its submission.

pub(super) mod check;
mod progress;
pub(super) mod remove;
mod rows;

use std::collections::BTreeSet;

use askama::Template;
use axum::Router;
use axum::routing::get;
use proto::ErrorReason;
use proto::admin::v1::{
    AccountReview, AccountReviewState, ChangeRequestState, ConfirmationRow,
    CreateConfirmationRequestsRequest, ListAccountReviewsRequest, ListAccountReviewsResponse,
    ListChangeRequestsRequest,
};

pub(super) use self::progress::ReviewProgress;
use self::rows::ReviewRow;
use crate::batch::{self, BATCH_MAX};
use crate::i18n::{ConsoleTexts, ListTexts, ReviewTexts};
use crate::web::{
    ACCESS_REVIEW_PATH as PATH, Failure, Login, Notice, Reply, Tone, Visit, Width, format,
};

/// A form carries this many characters of each account's etag, to stay small.
const TAG_CHARS: usize = 16;

pub(super) fn routes() -> Router {
    Router::new()
        .route(PATH, get(show).post(submit))
        .route(remove::PATH, get(remove::show).post(remove::submit))
        .route(
            remove::USERS_PATH,
            get(remove::show_users).post(remove::submit_users),
        )
}

/// The page of the review that has the request with this resource name.
pub(super) fn batch_url(request: &str) -> String {
    format!("/dms/requests/{}/batch", format::last_segment(request))
}

#[derive(Template)]
#[template(path = "console/access_review.html")]
struct ReviewPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    r: &'a ReviewTexts,
    progress: ReviewProgress,
    /// Each waiting batch's description, its page and the link's text.
    batches: Vec<(String, String, &'a str)>,
    on_branch: bool,
    shows_all: bool,
    rows: Vec<ReviewRow<'a>>,
    /// The roles that any row has.
    roles: BTreeSet<&'a str>,
    /// The tags of the rows that can be submitted.
    shown: String,
    submit_all: Option<String>,
    remove_url: String,
    next: Option<String>,
}

impl ReviewPage<'_> {
    fn sort_url(&self, order: &str) -> String {
        let [show, page, _] = position(self.v);
        format::url(PATH, &[show, page, ("sort", order)])
    }
}

/// The parameters that select the list's page and order. Every link and form keeps them.
fn position(v: &Visit) -> [(&'static str, &str); 3] {
    ["show", "page", "sort"].map(|name| (name, v.query(name)))
}

/// Reads the page that the URL selects. One page is one batch.
async fn read_page(v: &Visit, login: &Login) -> Result<ListAccountReviewsResponse, Failure> {
    let state = match v.query("show") {
        "all" => AccountReviewState::Unspecified,
        _ => AccountReviewState::Open,
    };
    let request = ListAccountReviewsRequest {
        parent: login.participant(),
        state: state.into(),
        page_size: i32::try_from(BATCH_MAX).unwrap_or_default(),
        page_token: v.query("page").to_owned(),
        ..Default::default()
    };
    v.call_as(&login.token, request).await
}

fn tag(review: &AccountReview) -> &str {
    review.access_etag.get(..TAG_CHARS).unwrap_or_default()
}

fn can_submit(review: &AccountReview) -> bool {
    review.state() != AccountReviewState::Waiting
}

/// The end of an account's resource name, such as `users/ID`, by which forms name it.
fn form_name(resource: &str) -> &str {
    resource.splitn(3, '/').nth(2).unwrap_or_default()
}

/// The accounts whose boxes were ticked.
fn selected(v: &Visit) -> BTreeSet<&str> {
    let boxes = (0..BATCH_MAX).map(|row| v.field(&format!("user-{row}")));
    boxes.filter(|name| !name.is_empty()).collect()
}

async fn waiting_batches<'a>(
    v: &Visit,
    login: &Login,
    r: &'a ReviewTexts,
) -> Result<Vec<(String, String, &'a str)>, Failure> {
    let request = ListChangeRequestsRequest {
        parent: login.participant(),
        state: ChangeRequestState::Open.into(),
        page_size: i32::try_from(BATCH_MAX).unwrap_or_default(),
        group_batches: true,
        ..Default::default()
    };
    let found = v.call_as(&login.token, request).await?.change_requests;
    let reviews = found.iter().filter(|it| batch::confirmation(it).is_some());
    let batches = reviews.map(|first| {
        let maker = format::actor(&first.maker);
        let count = v.language().number(first.batch_size);
        let text = r.batch_waiting(&count, &v.time(first.create_time), maker);
        let link = if !v.may_change() {
            ConsoleTexts::get(v.language()).show
        } else if maker == login.user_id() {
            r.batch_see
        } else {
            r.batch_check
        };
        (text, batch_url(&first.name), link)
    });
    Ok(batches.collect())
}

async fn show(v: Visit) -> Reply {
    let (login, language) = (v.login().await?, v.language());
    let (t, l, r) = (
        ConsoleTexts::get(language),
        ListTexts::get(language),
        ReviewTexts::get(language),
    );
    let progress = ReviewProgress::read(&v, &login).await?;
    let batches = waiting_batches(&v, &login, r).await?;
    let found = read_page(&v, &login).await?;
    let reviews = &found.account_reviews;
    let rows = reviews.iter().filter_map(|it| ReviewRow::new(&v, it));
    let mut rows: Vec<_> = rows.collect();
    match v.query("sort") {
        "name" => rows.sort_by_cached_key(|row| row.user.account.title.to_lowercase()),
        "roles" => rows.sort_by_key(|row| &row.user.account.roles),
        "login" => rows.sort_by_key(|row| row.user.account.last_login_time.map(|at| at.seconds)),
        _ => {}
    }
    let tags: Vec<_> = reviews
        .iter()
        .filter(|it| can_submit(it))
        .map(tag)
        .collect();
    let accounts = reviews.iter().filter_map(|it| it.account.as_ref());
    let [show, _, sort] = position(&v);
    let next = [show, ("page", &found.next_page_token), sort];
    let page = ReviewPage {
        v: &v,
        t,
        l,
        r,
        progress,
        batches,
        on_branch: login.on_branch,
        shows_all: v.query("show") == "all",
        rows,
        roles: accounts
            .flat_map(|account| &account.roles)
            .map(String::as_str)
            .collect(),
        shown: tags.join(" "),
        submit_all: (!tags.is_empty()).then(|| r.submit_all(&tags.len().to_string())),
        remove_url: format::url(remove::PATH, &position(&v)),
        next: (!found.next_page_token.is_empty()).then(|| format::url(PATH, &next)),
    };
    v.page(v.common().nav_access_review, Width::Wide, &page)
        .await
}

/// Submits the selected accounts, or all that were shown, except those that have changed since.
async fn submit(v: Visit) -> Reply {
    let (login, r) = (v.login().await?, ReviewTexts::get(v.language()));
    if login.on_branch {
        return Err(Failure::Invalid(r.on_branch));
    }
    let shown: BTreeSet<&str> = v.field("shown").split_whitespace().collect();
    let selection = (v.field("submit") != "all").then(|| selected(&v));
    let wanted = selection.as_ref().map_or(shown.len(), BTreeSet::len);
    if wanted == 0 {
        return Err(Failure::Invalid(r.select_somebody));
    }
    let found = read_page(&v, &login).await?.account_reviews;
    let rows: Vec<_> = found
        .iter()
        .filter(|it| can_submit(it) && shown.contains(tag(it)))
        .filter_map(|it| {
            Some(ConfirmationRow {
                account: it.account.as_ref()?.name.clone(),
                access_etag: it.access_etag.clone(),
            })
        })
        .filter(|row| (selection.as_ref()).is_none_or(|all| all.contains(form_name(&row.account))))
        .collect();
    let count = rows.len();
    if count == 0 {
        return Err(Failure::Invalid(r.list_changed));
    }
    let request = CreateConfirmationRequestsRequest {
        rows,
        reason: v.common().nav_access_review.to_owned(),
        ..Default::default()
    };
    match v.call_as(&login.token, request).await {
        Err(failure)
            if failure.is(ErrorReason::EtagMismatch)
                || failure.is(ErrorReason::DuplicateRequest) =>
        {
            return Err(Failure::Invalid(r.list_changed));
        }
        Err(failure) if failure.is(ErrorReason::TooMany) => {
            return Err(Failure::Invalid(r.too_many_waiting));
        }
        made => made?,
    };
    // The open list then starts with whatever is left.
    let url = format::url(PATH, &[("sort", v.query("sort"))]);
    let submitted = r.submitted(&count.to_string());
    Ok(match wanted.saturating_sub(count) {
        0 => v.done(&url, &submitted),
        changed => {
            let sentences = [submitted, r.not_submitted(&changed.to_string())];
            let text = v.language().sentences(&sentences);
            v.redirect_with(&url, Notice::new(Tone::Warning, &text))
        }
    })
}
