//! The page on which the checker sees a submitted review. `console::batch` takes its decision.

use askama::Template;
use proto::account::v1::AccountStatus;
use proto::admin::v1::{ActReviewState, ChangeRequest, ChangeRequestState};

use super::rows;
use crate::batch::{self, Shown};
use crate::console::accounts::{Tag, account_url, is_machine};
use crate::console::requests::RequestView;
use crate::i18n::{ConsoleTexts, ReviewTexts};
use crate::web::{Failure, Login, Reply, Tone, Visit, Width, format};

#[derive(Template)]
#[template(path = "console/access_review_check.html")]
struct CheckPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    r: &'a ReviewTexts,
    first: RequestView<'a>,
    rows: &'a [CheckRow<'a>],
    /// The accounts that have changed, as one sentence.
    left_out: Option<String>,
    /// Why the reader cannot approve any of it.
    obstacle: Option<&'a str>,
    is_open: bool,
    is_own: bool,
    /// The label of the button, if the reader can approve.
    approve: Option<String>,
    removal_count: String,
    fingerprint: String,
}

struct CheckRow<'a> {
    user_id: &'a str,
    person: &'a str,
    url: String,
    is_machine: bool,
    roles: &'a [String],
    status: Tag,
    last_login: String,
    /// Each removal, and whether this approval would review it.
    removals: Vec<(String, bool)>,
    state: Tag,
    is_left_out: bool,
    rejection_reason: &'a str,
}

impl<'a> CheckRow<'a> {
    fn new(v: &Visit, login: &Login, request: &'a ChangeRequest) -> Option<Self> {
        let (t, r) = (
            ConsoleTexts::get(v.language()),
            ReviewTexts::get(v.language()),
        );
        let (access, subject) = (batch::confirmation(request)?, request.subject.as_ref());
        let is_waiting = batch::is_open(request) && !access.left_out;
        let status = match subject {
            _ if access.suspended => AccountStatus::Suspended,
            // Only a waiting request's account still has the status that is to be confirmed.
            Some(account) if is_waiting => account.status(),
            Some(_) | None => AccountStatus::Active,
        };
        let removals = access.removals.iter().map(|one| {
            let (text, is_pending) = (
                rows::removal(v, one),
                one.state() == ActReviewState::Waiting,
            );
            if is_pending && format::actor(&one.maker) == login.user_id() {
                return (
                    v.language().sentences(&[text.as_str(), r.own_removal]),
                    false,
                );
            }
            (text, is_pending && is_waiting)
        });
        let last_login = subject.and_then(|account| account.last_login_time);
        Some(Self {
            user_id: format::last_segment(&request.account),
            person: subject.map_or("", |account| &account.title),
            url: account_url(&request.account),
            is_machine: is_machine(&request.account),
            roles: &access.roles,
            status: Tag::status(t, status),
            last_login: last_login.map_or_else(|| r.never.to_owned(), |at| v.time(Some(at))),
            removals: removals.collect(),
            state: if access.left_out {
                Tag::new(r.left_out, Tone::Bad)
            } else if request.state() == ChangeRequestState::Approved {
                Tag::new(r.confirmed, Tone::Good)
            } else {
                RequestView::new(v, t, request).state
            },
            is_left_out: access.left_out,
            rejection_reason: if access.left_out {
                ""
            } else {
                &request.rejection_reason
            },
        })
    }
}

pub(in crate::console) async fn show(
    v: &Visit,
    login: &Login,
    requests: &[ChangeRequest],
) -> Reply {
    let (t, r) = (
        ConsoleTexts::get(v.language()),
        ReviewTexts::get(v.language()),
    );
    let first = RequestView::new(v, t, requests.first().ok_or(Failure::NotFound)?);
    let rows = requests.iter().filter_map(|it| CheckRow::new(v, login, it));
    let mut rows: Vec<_> = rows.collect();
    // The rows that need the checker's attention come first.
    rows.sort_by_key(|row| (!row.is_left_out, row.removals.is_empty()));
    let changed = rows.iter().filter(|row| row.is_left_out);
    let changed: Vec<_> = changed.map(|row| row.user_id).collect();
    let open = requests.iter().filter(|it| batch::is_open(it));
    let is_open = open.clone().next().is_some();
    let ready = open.filter(|it| it.approval_refusal.is_empty()).count();
    let is_own = first.maker == login.user_id();
    let obstacle = (is_open && !is_own && ready == 0).then_some(if login.on_branch {
        r.on_branch
    } else {
        r.nothing_to_approve
    });
    let removals = rows.iter().flat_map(|row| &row.removals);
    let page = CheckPage {
        v,
        t,
        r,
        first,
        rows: &rows,
        left_out: (!changed.is_empty())
            .then(|| r.left_out_list(&changed.join(v.language().comma()))),
        obstacle,
        is_open,
        is_own,
        approve: (ready > 0).then(|| r.approve(&ready.to_string())),
        removal_count: removals.filter(|(_, counts)| *counts).count().to_string(),
        fingerprint: Shown::fingerprint_of(&batch::approvable(requests)),
    };
    v.page(v.common().nav_access_review, Width::Wide, &page)
        .await
}
