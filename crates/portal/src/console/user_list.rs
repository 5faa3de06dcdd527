//! The list of the firm's users, with its search, filters, sorting and selection.

use askama::Template;
use proto::ErrorReason;
use proto::account::v1::{AccountStatus, Stage};
use proto::admin::v1::{AccountOrder, SearchAccountsRequest, SearchAccountsResponse};

use super::access_review;
use super::accounts::firm_roles;
use super::authenticators::offers_passkeys;
use super::lists::{self, FilterErrors, Pager};
use super::upload::{self, Subject};
use super::users::UserRow;
use crate::batch::BATCH_MAX;
use crate::i18n::{ConsoleTexts, ListTexts};
use crate::web::{Failure, Login, Reply, Visit, Width, format};

pub(super) const PATH: &str = "/dms/users";
/// The stages of people who cannot log in with two factors yet.
pub(super) const NOT_SET_UP: &[Stage] = &[Stage::EmailRegistered, Stage::SmartcardOnly];
/// At up to four bytes each, this fits the cluster's limit.
const QUERY_CHARS_MAX: usize = 64;
/// A single word may be as long as a login name.
const LOGIN_NAME_BYTES_MAX: usize = 128;

#[derive(Template)]
#[template(path = "console/users.html")]
struct UsersPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    statuses: Vec<(&'a str, &'a str)>,
    stages: Vec<(&'a str, &'a str)>,
    /// Empty if the institution has no passkeys.
    passkeys: Vec<(&'a str, &'a str)>,
    /// The roles that the firm can grant. Without any, the page does not mention roles.
    roles: &'a [(String, String)],
    role_filters: Vec<(&'a str, &'a str)>,
    /// The label of the button that selects every user of the list, if one batch can hold them.
    grant_all: Option<String>,
    errors: FilterErrors,
    is_filtered: bool,
    /// The link to all users that match the filters, as a file.
    download: String,
    suspend_url: String,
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

/// A filter's value in the URL, its label, and its meaning.
type Choice<T> = (&'static str, &'static str, T);

fn statuses(t: &ConsoleTexts) -> [Choice<AccountStatus>; 6] {
    [
        ("", t.all, AccountStatus::Unspecified),
        ("active", t.active, AccountStatus::Active),
        ("suspended", t.suspended, AccountStatus::Suspended),
        ("locked", t.locked, AccountStatus::Locked),
        ("held", t.held, AccountStatus::Held),
        ("deleted", t.deleted, AccountStatus::Deleted),
    ]
}

fn stages(t: &ConsoleTexts) -> [Choice<&'static [Stage]>; 5] {
    [
        ("", t.all, &[]),
        (
            "done",
            t.stage_done,
            &[Stage::Initiated, Stage::TwoFactorOnly],
        ),
        ("not-set-up", t.stage_not_set_up, NOT_SET_UP),
        ("ready", t.stage_ready, &[Stage::EmailRegistered]),
        ("no-email", t.stage_no_email, &[Stage::SmartcardOnly]),
    ]
}

fn passkeys(l: &ListTexts) -> [Choice<bool>; 2] {
    [
        ("yes", l.with_passkey, true),
        ("no", l.without_passkey, false),
    ]
}

/// Zero without that filter, and `None` if its value is not valid.
fn unused_days(v: &Visit) -> Option<u32> {
    match v.query("unused").trim() {
        "" => Some(0),
        days => days.parse().ok().filter(|days| *days > 0),
    }
}

/// The parameters that select the list's filters and, last, its order.
pub(super) fn position(v: &Visit) -> [(&'static str, &str); 8] {
    [
        "q", "status", "stage", "passkey", "role", "unused", "warned", "sort",
    ]
    .map(|name| (name, v.query(name)))
}

/// The search for the filters in the URL, without its order and page.
pub(super) fn search(v: &Visit, login: &Login) -> SearchAccountsRequest {
    let t = ConsoleTexts::get(v.language());
    let (statuses, stages) = (statuses(t), stages(t));
    let status = statuses.iter().find(|one| one.0 == v.query("status"));
    let stage = stages.iter().find(|one| one.0 == v.query("stage"));
    let stage = stage.map(|one| one.2).unwrap_or_default();
    let passkeys = passkeys(ListTexts::get(v.language()));
    let passkey = passkeys.iter().find(|one| one.0 == v.query("passkey"));
    SearchAccountsRequest {
        parent: login.participant(),
        query: v.query("q").trim().to_owned(),
        status: status.map_or(0, |one| one.2.into()),
        stages: stage.iter().map(|one| i32::from(*one)).collect(),
        role: v.query("role").to_owned(),
        has_passkey: passkey.map(|one| one.2),
        unused_days: unused_days(v).unwrap_or_default(),
        warned: v.query("warned") == "yes",
        ..Default::default()
    }
}

/// Previews the grant of one role to the selected users, or to all that match the filters.
pub(super) async fn grant(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let (role, reason) = (v.required("grant")?, v.required("reason")?);
    let users: Vec<String> = if v.field("users") == "all" {
        let request = SearchAccountsRequest {
            page_size: i32::try_from(BATCH_MAX).unwrap_or_default(),
            ..search(&v, &login)
        };
        let found = v.call_as(&login.token, request).await?;
        if !fits_one_batch(found.total_size) {
            return Err(Failure::Invalid(t.select_fewer));
        }
        found.accounts.into_iter().map(|one| one.user_id).collect()
    } else {
        selected(&v)
    };
    if users.is_empty() {
        return Err(Failure::Invalid(t.select_somebody));
    }
    let records = (1_u32..)
        .zip(users)
        .map(|(line, id)| upload::FileRow::new(line, vec![id, role.clone()]));
    let rows = upload::UploadedRows::from_records(records.collect());
    upload::preview(&v, &login, Subject::Roles, rows, reason).await
}

/// The ids of the users whose boxes were ticked.
pub(super) fn selected(v: &Visit) -> Vec<String> {
    let boxes = (0..lists::PAGE_ROWS).map(|row| v.field(&format!("user-{row}")).to_owned());
    boxes.filter(|id| !id.is_empty()).collect()
}

fn fits_one_batch(users: u32) -> bool {
    usize::try_from(users).is_ok_and(|users| users <= BATCH_MAX)
}

pub(super) async fn list(v: Visit) -> Reply {
    let login = v.login().await?;
    let (t, l) = (
        ConsoleTexts::get(v.language()),
        ListTexts::get(v.language()),
    );
    let roles = match firm_roles(&v, &login).await {
        // This was the console's start page, and help-desk staff administer nobody.
        Err(failure) if failure.is(ErrorReason::NotAllowed) => return Ok(v.redirect("/dms/help")),
        roles => roles?,
    };
    let (sort, order) = match v.query("sort").trim_start_matches('-') {
        "name" => ("name", AccountOrder::Title),
        "email" => ("email", AccountOrder::Email),
        "login" => ("login", AccountOrder::LastLogin),
        _ => ("id", AccountOrder::Unspecified),
    };
    let (query, descending) = (v.query("q").trim(), v.query("sort").starts_with('-'));
    let mut page = lists::page_number(&v);
    let mut request = SearchAccountsRequest {
        order: order.into(),
        descending,
        skip: lists::rows_before(page),
        page_size: lists::PAGE_ROWS.cast_signed(),
        ..search(&v, &login)
    };
    let (mut errors, mut found) = (FilterErrors::default(), SearchAccountsResponse::default());
    let may_be_login_name = query.len() <= LOGIN_NAME_BYTES_MAX && !query.contains(' ');
    if query.chars().count() > QUERY_CHARS_MAX && !may_be_login_name {
        errors.0.push(("q", l.query_too_long));
    } else if unused_days(&v).is_none() {
        errors.0.push(("unused", l.bad_days));
    } else {
        found = v.call_as(&login.token, request.clone()).await?;
    }
    // The list may have become shorter since the link was made.
    page = page.min(lists::last_page(found.total_size));
    if found.accounts.is_empty() && found.total_size > 0 {
        request.skip = lists::rows_before(page);
        found = v.call_as(&login.token, request).await?;
    }

    let kept = position(&v);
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
    let role_filters = roles.iter().map(|(role, _)| (role.as_str(), role.as_str()));
    let grant_all = t.grant_all(&t.language.number(found.total_size));
    let mut passkey_filters = Vec::new();
    if offers_passkeys(&v).await || !v.query("passkey").is_empty() {
        passkey_filters.push(("", t.all));
        passkey_filters.extend(passkeys(l).map(|one| (one.0, one.1)));
    }
    let body = UsersPage {
        v: &v,
        t,
        l,
        statuses: statuses(t).iter().map(|one| (one.0, one.1)).collect(),
        stages: stages(t).iter().map(|one| (one.0, one.1)).collect(),
        passkeys: passkey_filters,
        roles: &roles,
        role_filters: [("", t.all)].into_iter().chain(role_filters).collect(),
        grant_all: fits_one_batch(found.total_size).then_some(grant_all),
        errors,
        is_filtered: filters.iter().any(|(_, value)| !value.is_empty()),
        download: format::url("/dms/users.csv", &filters),
        suspend_url: format::url(access_review::remove::USERS_PATH, &kept),
        columns: columns.map(column),
        rows: rows.map(|account| UserRow::new(&v, t, account)).collect(),
        pager: Pager::new(l, (page, found.total_size), PATH, &kept),
    };
    v.page(v.common().nav_users, Width::Wide, &body).await
}
