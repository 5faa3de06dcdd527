//! The list of the firm's users, with its search, filters and sorting.

use askama::Template;
use proto::account::v1::{AccountStatus, Stage};
use proto::admin::v1::{AccountOrder, SearchAccountsRequest, SearchAccountsResponse};

use super::lists::{self, FilterErrors, Pager};
use super::users::UserRow;
use crate::i18n::{ConsoleTexts, ListTexts};
use crate::web::{Reply, Visit, Width, format};

const PATH: &str = "/dms/users";
/// At up to four bytes each, this fits the cluster's limit.
const QUERY_CHARS_MAX: usize = 64;

#[derive(Template)]
#[template(path = "console/users.html")]
struct UsersPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    statuses: Vec<(&'a str, &'a str)>,
    stages: Vec<(&'a str, &'a str)>,
    errors: FilterErrors,
    is_filtered: bool,
    columns: [Column; 6],
    rows: Vec<UserRow<'a>>,
    pager: Pager,
}

struct Column {
    label: &'static str,
    /// The link that sorts by this column, or reverses its order.
    url: Option<String>,
    /// The value of `aria-sort`, if the list is sorted by this column.
    sorted: Option<&'static str>,
}

pub(super) async fn list(v: Visit) -> Reply {
    let login = v.login().await?;
    let (t, l) = (
        ConsoleTexts::get(v.language()),
        ListTexts::get(v.language()),
    );
    let statuses = [
        ("", t.all, AccountStatus::Unspecified),
        ("active", t.active, AccountStatus::Active),
        ("suspended", t.suspended, AccountStatus::Suspended),
        ("locked", t.locked, AccountStatus::Locked),
        ("held", t.held, AccountStatus::Held),
        ("deleted", t.deleted, AccountStatus::Deleted),
    ];
    let stages: [(_, _, &[Stage]); 4] = [
        ("", t.all, &[]),
        (
            "done",
            t.stage_done,
            &[Stage::Initiated, Stage::TwoFactorOnly],
        ),
        ("ready", t.stage_ready, &[Stage::EmailRegistered]),
        ("no-email", t.stage_no_email, &[Stage::SmartcardOnly]),
    ];
    let status = statuses.iter().find(|one| one.0 == v.query("status"));
    let stage = stages.iter().find(|one| one.0 == v.query("stage"));
    let (sort, order) = match v.query("sort").trim_start_matches('-') {
        "name" => ("name", AccountOrder::Title),
        "email" => ("email", AccountOrder::Email),
        "login" => ("login", AccountOrder::LastLogin),
        _ => ("id", AccountOrder::Unspecified),
    };
    let (query, descending) = (v.query("q").trim(), v.query("sort").starts_with('-'));
    let mut page = lists::page_number(&v);
    let mut request = SearchAccountsRequest {
        parent: login.participant(),
        query: query.to_owned(),
        status: status.map_or(0, |one| one.2.into()),
        stages: Vec::from_iter(
            stage
                .iter()
                .flat_map(|one| one.2)
                .map(|one| i32::from(*one)),
        ),
        order: order.into(),
        descending,
        skip: lists::rows_before(page),
        page_size: lists::PAGE_ROWS.cast_signed(),
    };
    let (mut errors, mut found) = (FilterErrors::default(), SearchAccountsResponse::default());
    if query.chars().count() > QUERY_CHARS_MAX {
        errors.0.push(("q", l.query_too_long));
    } else {
        found = v.call_as(&login.token, request.clone()).await?;
    }
    // The list may have become shorter since the link was made.
    page = page.min(lists::last_page(found.total_size));
    if found.accounts.is_empty() && found.total_size > 0 {
        request.skip = lists::rows_before(page);
        found = v.call_as(&login.token, request).await?;
    }

    let kept = ["q", "status", "stage", "sort"].map(|name| (name, v.query(name)));
    let [filters @ .., _] = kept;
    let column = |(label, key): (&'static str, Option<&str>)| {
        let is_sorted = key == Some(sort);
        let sign = if is_sorted && !descending { "-" } else { "" };
        let url = |key| {
            let sort = format!("{sign}{key}");
            format::url(PATH, &[&filters[..], &[("sort", sort.as_str())]].concat())
        };
        Column {
            label,
            url: key.map(url),
            sorted: is_sorted.then_some(if descending {
                "descending"
            } else {
                "ascending"
            }),
        }
    };
    let columns = [
        (t.user_id, Some("id")),
        (t.name, Some("name")),
        (t.email, Some("email")),
        (t.stage, None),
        (t.last_login, Some("login")),
        (t.status, None),
    ];
    let rows = found.accounts.iter();
    let body = UsersPage {
        v: &v,
        t,
        l,
        statuses: statuses.iter().map(|one| (one.0, one.1)).collect(),
        stages: stages.iter().map(|one| (one.0, one.1)).collect(),
        errors,
        is_filtered: filters.iter().any(|(_, value)| !value.is_empty()),
        columns: columns.map(column),
        rows: rows.map(|account| UserRow::new(&v, t, account)).collect(),
        pager: Pager::new(l, (page, found.total_size), PATH, &kept),
    };
    v.page(v.common().nav_users, Width::Wide, &body).await
}
