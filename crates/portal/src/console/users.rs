//! Searching the firm's users, and one user's page.

use askama::Template;
use axum::extract::Path;
use proto::account::v1::{Account, AccountClass, AccountStatus, Method, MethodState, Reset};
use proto::admin::v1::{AccountFilter, ListAccountTokensRequest, ListAccountsRequest};

use super::accounts::{Tag, stage, user_url};
use super::actions::{ACTIONS, Action};
use super::offers::Offers;
use super::requests::RequestView;
use crate::i18n::ConsoleTexts;
use crate::web::{Reply, Visit, Width, format};

const PAGE_ROWS: usize = 50;
/// The API filters by exact id only, so a search reads pages. After this many it offers the rest
/// as the next page.
const SEARCH_PAGES_MAX: usize = 20;

#[derive(Template)]
#[template(path = "console/users.html")]
struct UsersPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    statuses: [(&'a str, &'a str); 6],
    rows: Vec<UserRow<'a>>,
    next: Option<String>,
}

struct UserRow<'a> {
    account: &'a Account,
    url: String,
    status: Tag,
    stage: &'a str,
    last_login: String,
}

impl<'a> UserRow<'a> {
    fn new(v: &Visit, t: &ConsoleTexts, account: &'a Account) -> Self {
        Self {
            account,
            url: user_url(&account.user_id),
            status: Tag::status(t, account.status()),
            stage: stage(t, account.stage()),
            last_login: v.time(account.last_login_time),
        }
    }
}

#[derive(Template)]
#[template(path = "console/user.html")]
struct UserPage<'a> {
    /// Each with the URL segment and title of its remedy.
    notes: Vec<(String, Option<(&'static str, &'static str)>)>,
    pending: Vec<RequestView<'a>>,
    t: &'a ConsoleTexts,
    user: UserRow<'a>,
    facts: Vec<(&'a str, String)>,
    /// Time, method and address.
    logins: Vec<(String, &'a str, &'a str)>,
    /// A heading, and each action's URL segment and title.
    menus: [(&'a str, Vec<(&'a str, &'a str)>); 2],
}

pub(super) async fn list(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let needle = v.query("q").trim().to_lowercase();
    let status = match v.query("status") {
        "active" => AccountStatus::Active,
        "suspended" => AccountStatus::Suspended,
        "locked" => AccountStatus::Locked,
        "held" => AccountStatus::Held,
        "deleted" => AccountStatus::Deleted,
        _ => AccountStatus::Unspecified,
    };
    let mut request = ListAccountsRequest {
        parent: login.participant(),
        page_size: if needle.is_empty() { 50 } else { 500 },
        page_token: v.query("page").to_owned(),
        filter: Some(AccountFilter {
            account_class: AccountClass::User.into(),
            status: status.into(),
            ..Default::default()
        }),
    };
    let mut found = Vec::new();
    for _ in 0..SEARCH_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        found.extend(page.accounts.into_iter().filter(|account| {
            let texts = [&account.user_id, &account.title, &account.email];
            texts
                .iter()
                .any(|text| text.to_lowercase().contains(&needle))
        }));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() || found.len() >= PAGE_ROWS {
            break;
        }
    }
    let next = [
        ("q", v.query("q")),
        ("status", v.query("status")),
        ("page", &request.page_token),
    ];
    let page = UsersPage {
        v: &v,
        t,
        statuses: [
            ("", t.all),
            ("active", t.active),
            ("suspended", t.suspended),
            ("locked", t.locked),
            ("held", t.held),
            ("deleted", t.deleted),
        ],
        rows: found
            .iter()
            .map(|account| UserRow::new(&v, t, account))
            .collect(),
        next: (!request.page_token.is_empty()).then(|| format::url("/dms/users", &next)),
    };
    v.page(v.common().nav_users, Width::Wide, &page).await
}

pub(super) async fn show(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let offers = Offers::read(&v, &login, &id).await?;
    let account = &offers.account;
    let mut tokens = Vec::new();
    if account.status() != AccountStatus::Deleted {
        let name = account.name.clone();
        tokens = v
            .call_as(&login.token, ListAccountTokensRequest { name })
            .await?
            .tokens;
    }
    let logins = tokens.iter().map(|token| {
        let method = format::method(v.common(), token.method(), token.channel());
        (
            v.time(token.create_time),
            method,
            token.client_address.as_str(),
        )
    });
    let menu = |with_approval: bool| {
        ACTIONS
            .into_iter()
            .filter(|(_, action)| {
                let is_pointless = *action == Action::EndLogins && tokens.is_empty();
                action.needs_approval() == with_approval && offers.has(*action) && !is_pointless
            })
            .map(|(segment, action)| (segment, action.texts(t).0))
            .collect()
    };
    let notes = offers.notes(t).into_iter().map(|note| {
        let remedy = ACTIONS.iter().find(|(_, it)| Some(*it) == note.remedy);
        (note.text, remedy.map(|(url, it)| (*url, it.texts(t).0)))
    });
    let pending = offers.pending.iter();
    let page = UserPage {
        t,
        user: UserRow::new(&v, t, account),
        facts: facts(&v, t, account),
        notes: notes.collect(),
        pending: pending.map(|it| RequestView::new(&v, t, it)).collect(),
        logins: logins.collect(),
        menus: [(t.at_once, menu(false)), (t.with_approval, menu(true))],
    };
    v.page(&account.user_id, Width::Wide, &page).await
}

fn facts(v: &Visit, t: &ConsoleTexts, account: &Account) -> Vec<(&'static str, String)> {
    let method = |method, channel| format::method(v.common(), method, channel).to_owned();
    let email = Some(account.email.as_str()).filter(|email| !email.is_empty());
    let card = if account.has_card {
        t.registered
    } else {
        t.none
    };
    let mut facts = vec![
        (t.email, email.unwrap_or(t.none).to_owned()),
        (t.stage, stage(t, account.stage()).to_owned()),
        (t.channel, method(Method::Unspecified, account.channel())),
        (t.card, card.to_owned()),
        (t.last_login, v.time(account.last_login_time)),
    ];
    if account.email_codes_from_time.is_some() {
        facts.push((t.codes_from, v.time(account.email_codes_from_time)));
    }
    match account.reset() {
        Reset::Password => facts.push((t.pending_reset, t.reset_password.to_owned())),
        Reset::Channel => facts.push((t.pending_reset, t.reset_channel.to_owned())),
        Reset::Unspecified => {}
    }
    for switch in &account.method_switches {
        if switch.state() == MethodState::Off {
            facts.push((t.switched_off, method(switch.method(), Default::default())));
        }
    }
    facts
}
