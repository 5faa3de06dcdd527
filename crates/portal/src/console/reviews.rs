//! The page "Removals": operations by which one administrator took access away, for another to check.

use askama::Template;
use proto::admin::v1::{ActReview, ActReviewState, ListActReviewsRequest, ReviewActRequest};

use super::lists::{EXPORT_PAGE_ROWS, EXPORT_PAGES_MAX};
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Login, Reply, Visit, Width, format};

#[derive(Template)]
#[template(path = "console/reviews.html")]
struct ReviewsPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    rows: Vec<ReviewRow<'a>>,
    next: Option<String>,
}

pub(super) struct ReviewRow<'a> {
    review: &'a ActReview,
    pub(super) title: &'a str,
    pub(super) user_id: &'a str,
    pub(super) maker: &'a str,
    pub(super) reviewer: &'a str,
    pub(super) time: String,
    own: bool,
}

impl<'a> ReviewRow<'a> {
    pub(super) fn new(v: &Visit, login: &Login, review: &'a ActReview) -> Self {
        let t = ConsoleTexts::get(v.language());
        Self {
            review,
            title: match review.kind.as_str() {
                "AccountReportedStolen" => t.stolen,
                "AccountSuspended" => t.suspend,
                "AuthenticatorRemoved" => t.revoke_authenticator,
                "CardRevoked" => t.revoke_card,
                "OtpRevoked" => t.revoke_otp,
                "MethodsSet" => t.disable_method,
                "RoleRemoved" => t.remove_role,
                "MachineKeyRemoved" => t.remove_key,
                "TokensEnded" => t.end_logins,
                other => other,
            },
            user_id: format::last_segment(&review.account),
            maker: format::actor(&review.maker),
            reviewer: format::actor(&review.reviewer),
            time: v.time(review.create_time),
            own: format::actor(&review.maker) == login.user_id(),
        }
    }
}

/// The state that the page's filter selects.
pub(super) fn shown_state(v: &Visit) -> ActReviewState {
    match v.query("show") {
        "all" => ActReviewState::Unspecified,
        _ => ActReviewState::Waiting,
    }
}

/// Reads every page of the firm's removals in this state.
pub(super) async fn read_all(
    v: &Visit,
    login: &Login,
    state: ActReviewState,
) -> Result<Vec<ActReview>, Failure> {
    let mut request = ListActReviewsRequest {
        parent: login.participant(),
        state: state.into(),
        page_size: EXPORT_PAGE_ROWS,
        page_token: String::new(),
    };
    let mut all = Vec::new();
    for _ in 0..EXPORT_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        all.extend(page.act_reviews);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
    Err(Failure::Invalid(
        ConsoleTexts::get(v.language()).export_too_large,
    ))
}

pub(super) async fn list(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let request = ListActReviewsRequest {
        parent: login.participant(),
        state: shown_state(&v).into(),
        page_token: v.query("page").to_owned(),
        ..Default::default()
    };
    let found = v.call_as(&login.token, request).await?;
    let rows = found
        .act_reviews
        .iter()
        .map(|review| ReviewRow::new(&v, &login, review));
    let next = [("show", v.query("show")), ("page", &found.next_page_token)];
    let page = ReviewsPage {
        v: &v,
        t,
        rows: rows.collect(),
        next: (!found.next_page_token.is_empty()).then(|| format::url("/dms/reviews", &next)),
    };
    v.page(v.common().nav_reviews, Width::Wide, &page).await
}

pub(super) async fn submit(v: Visit) -> Reply {
    let login = v.login().await?;
    let request = ReviewActRequest {
        name: v.required("review")?,
        ..Default::default()
    };
    v.call_as(&login.token, request).await?;
    Ok(v.done("/dms/reviews", ConsoleTexts::get(v.language()).review_done))
}
