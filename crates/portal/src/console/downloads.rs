//! The console's lists as CSV files: users, administrators, machines, requests and removals.

use proto::account::v1::Account;
use proto::admin::v1::{ChangeRequest, ListChangeRequestsRequest, SearchAccountsRequest};

use super::authenticators::has_passkey;
use super::lists::{Csv, EXPORT_PAGE_ROWS, EXPORT_PAGES_MAX, last_cells, last_headings};
use super::requests::{self, RequestView};
use super::reviews::{self, ReviewRow};
use super::users::UserRow;
use super::{machines, user_list};
use crate::i18n::{ConsoleTexts, ListTexts};
use crate::web::{Failure, Login, Reply, Visit, format};

/// The name of a claim, which no language translates.
const SUB: &str = "sub";

/// A time that may be absent. A spreadsheet sorts an empty cell better than a dash.
fn time_cell(v: &Visit, at: Option<prost_types::Timestamp>) -> String {
    at.map(|at| v.time(Some(at))).unwrap_or_default()
}

/// Calls `visit` with each account that the search finds, by user id.
async fn for_each_found(
    v: &Visit,
    login: &Login,
    mut request: SearchAccountsRequest,
    mut visit: impl FnMut(&Account),
) -> Result<(), Failure> {
    request.page_size = EXPORT_PAGE_ROWS;
    let mut last = None;
    for _ in 0..EXPORT_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        // Pages go by position, so each starts with the last account of the one before. If it does
        // not, the list has shifted, and somebody would be missing or there twice.
        let mut accounts = page.accounts.iter();
        if last.is_some() && last.as_ref() != accounts.next().map(|one| &one.user_id) {
            return Err(Failure::Invalid(
                ListTexts::get(v.language()).changed_meanwhile,
            ));
        }
        accounts.for_each(&mut visit);
        let end = request
            .skip
            .saturating_add(EXPORT_PAGE_ROWS.cast_unsigned());
        if end >= page.total_size {
            return Ok(());
        }
        (request.skip, last) = (end - 1, page.accounts.last().map(|one| one.user_id.clone()));
    }
    Err(Failure::Invalid(
        ConsoleTexts::get(v.language()).export_too_large,
    ))
}

/// The users that match the filters of the list's page.
pub(super) async fn users(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let headings = [
        t.user_id,
        t.name,
        t.email,
        t.status,
        t.stage,
        t.last_login,
        t.passkey,
        t.roles,
    ];
    let mut csv = Csv::new(&[&headings[..], &last_headings(t), &[SUB]].concat());
    for_each_found(&v, &login, user_list::search(&v, &login), |account| {
        let row = UserRow::new(&v, t, account);
        let cells: [&str; 7] = [
            &account.title,
            &account.email,
            row.status.text,
            row.stage,
            &time_cell(&v, account.last_login_time),
            if has_passkey(account) {
                t.registered
            } else {
                t.none
            },
            &account.roles.join(" "),
        ];
        csv.push_user(
            &account.user_id,
            &[&cells[..], &last_cells(account), &[account.sub.as_str()]].concat(),
        );
    })
    .await?;
    Ok(csv.download("users.csv"))
}

pub(super) async fn administrators(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let request = SearchAccountsRequest {
        parent: login.participant(),
        administrators: true,
        ..Default::default()
    };
    let mut csv = Csv::new(&[t.user_id, t.name, t.email, t.status, t.last_login, t.roles]);
    for_each_found(&v, &login, request, |account| {
        let cells: [&str; 5] = [
            &account.title,
            &account.email,
            UserRow::new(&v, t, account).status.text,
            &time_cell(&v, account.last_login_time),
            &account.roles.join(" "),
        ];
        csv.push_user(&account.user_id, &cells);
    })
    .await?;
    Ok(csv.download("administrators.csv"))
}

pub(super) async fn machines(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let mut csv = Csv::new(&[
        t.machine_id,
        t.machine_name,
        t.status,
        t.roles,
        t.keys_work_until,
        t.last_login,
        t.client_id,
        t.leaving_date,
    ]);
    for machine in &machines::read(&v, &login).await? {
        let cells: [&str; 7] = [
            &machine.title,
            UserRow::new(&v, t, machine).status.text,
            &machine.roles.join(" "),
            &machines::last_days(t, machine),
            &time_cell(&v, machine.last_login_time),
            &machine.client_id,
            &machine.leaving_date,
        ];
        csv.push_user(&machine.user_id, &cells);
    }
    Ok(csv.download("machines.csv"))
}

fn push_request(csv: &mut Csv, v: &Visit, request: &ChangeRequest) {
    let row = RequestView::new(v, ConsoleTexts::get(v.language()), request);
    let cells: [&str; 11] = [
        row.person,
        row.title,
        &row.old,
        &row.new,
        &request.reason,
        row.maker,
        &row.created,
        row.state.text,
        format::actor(&request.decider),
        &time_cell(v, request.decide_time),
        row.rejection_reason,
    ];
    csv.push_user(row.user_id, &cells);
}

/// The waiting requests, or all. A batch has a row for each of its requests.
pub(super) async fn requests(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let l = ListTexts::get(v.language());
    let mut csv = Csv::new(&[
        t.user_id,
        t.name,
        t.request,
        t.old_value,
        t.new_value,
        t.reason,
        t.requested_by,
        t.time,
        t.status,
        t.decided_by,
        l.decided_at,
        t.rejection_reason,
    ]);
    let mut request = ListChangeRequestsRequest {
        parent: login.participant(),
        state: requests::shown_state(&v).into(),
        page_size: EXPORT_PAGE_ROWS,
        ..Default::default()
    };
    for _ in 0..EXPORT_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        for one in &page.change_requests {
            push_request(&mut csv, &v, one);
        }
        if page.next_page_token.is_empty() {
            return Ok(csv.download("requests.csv"));
        }
        request.page_token = page.next_page_token;
    }
    Err(Failure::Invalid(t.export_too_large))
}

/// The removals that wait for a check, or all.
pub(super) async fn removals(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let l = ListTexts::get(v.language());
    let mut csv = Csv::new(&[
        t.user_id,
        t.action,
        t.reason,
        t.by,
        t.time,
        l.checked_by,
        l.checked_at,
    ]);
    for review in &reviews::read_all(&v, &login, reviews::shown_state(&v)).await? {
        let row = ReviewRow::new(&v, &login, review);
        let checked = time_cell(&v, review.review_time);
        let cells = [
            row.title,
            &review.reason,
            row.maker,
            &row.time,
            row.reviewer,
            &checked,
        ];
        csv.push_user(row.user_id, &cells);
    }
    Ok(csv.download("removals.csv"))
}
