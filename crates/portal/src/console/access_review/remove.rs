//! Removes a role from selected accounts, or suspends them, after one page of confirmation.

use askama::Template;
use proto::ErrorReason;
use proto::account::v1::{Account, AccountStatus};
use proto::admin::v1::{GetAccountRequest, RemoveRoleRequest, SuspendAccountRequest};

use super::{form_name, position, read_page, selected};
use crate::console::lists::PAGE_ROWS;
use crate::console::user_list;
use crate::i18n::{ConsoleTexts, ReviewTexts};
use crate::web::{ACCESS_REVIEW_PATH, Failure, Login, Notice, Reply, Tone, Visit, Width, format};

pub(super) const PATH: &str = "/dms/access-review/remove";
pub(in crate::console) const USERS_PATH: &str = "/dms/suspend-users";

/// The list on which the accounts were selected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    Review,
    Users,
}

impl List {
    /// The review opens at the account's row if there is only one, to keep the reader's place.
    fn url(self, v: &Visit, accounts: &[&str]) -> String {
        if self == Self::Users {
            return format::url(user_list::PATH, &user_list::position(v));
        }
        let url = format::url(ACCESS_REVIEW_PATH, &position(v));
        let [only] = accounts else {
            return url;
        };
        let id = format::last_segment(only).as_bytes();
        let id: String = url::form_urlencoded::byte_serialize(id).collect();
        format!("{url}#account-{id}")
    }

    /// The accounts that the page of confirmation may name.
    async fn read(self, v: &Visit, login: &Login, names: &[&str]) -> Result<Vec<Account>, Failure> {
        if self == Self::Review {
            let found = read_page(v, login).await?.account_reviews;
            return Ok(found.into_iter().filter_map(|it| it.account).collect());
        }
        let mut accounts = Vec::new();
        for name in names.iter().take(PAGE_ROWS as usize) {
            let name = format!("{}/{name}", login.participant());
            accounts.extend(
                v.call_as(&login.token, GetAccountRequest { name })
                    .await?
                    .account,
            );
        }
        Ok(accounts)
    }
}

#[derive(Clone, Copy)]
enum Removal<'a> {
    Role(&'a str),
    Suspension,
}

impl<'a> Removal<'a> {
    fn parse(v: &Visit, action: &str, role: &'a str) -> Result<Self, Failure> {
        match (action, role) {
            ("suspend", _) => Ok(Self::Suspension),
            ("role", "") => Err(Failure::Invalid(ReviewTexts::get(v.language()).choose_role)),
            ("role", role) => Ok(Self::Role(role)),
            _ => Err(Failure::Invalid(v.common().incomplete)),
        }
    }

    fn changes(self, account: &Account) -> bool {
        match self {
            Self::Role(role) => account.roles.iter().any(|held| held == role),
            Self::Suspension => account.status() != AccountStatus::Suspended,
        }
    }

    /// Returns false if there was nothing to remove.
    async fn carry_out(
        self,
        v: &Visit,
        login: &Login,
        account: &str,
        reason: &str,
    ) -> Result<bool, Failure> {
        let name = format!("{}/{account}", login.participant());
        let reason = reason.to_owned();
        let result = match self {
            Self::Role(role) => {
                let request = RemoveRoleRequest {
                    name,
                    role: role.to_owned(),
                    reason,
                    ..Default::default()
                };
                v.call_as(&login.token, request).await.map(drop)
            }
            Self::Suspension => {
                let request = SuspendAccountRequest {
                    name,
                    reason,
                    ..Default::default()
                };
                v.call_as(&login.token, request).await.map(drop)
            }
        };
        match result {
            Err(failure) if failure.is(ErrorReason::AlreadySo) => Ok(false),
            result => result.map(|()| true),
        }
    }
}

#[derive(Template)]
#[template(path = "console/access_review_remove.html")]
struct RemovePage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    r: &'a ReviewTexts,
    title: &'a str,
    explanation: &'a str,
    action: &'a str,
    role: &'a str,
    /// Each account's name in the form, its user id and the person's name.
    accounts: Vec<(&'a str, &'a str, &'a str)>,
    back: String,
    is_review: bool,
}

async fn ask(v: &Visit, login: &Login, list: List, removal: Removal<'_>, names: &[&str]) -> Reply {
    let (t, r) = (
        ConsoleTexts::get(v.language()),
        ReviewTexts::get(v.language()),
    );
    let found = list.read(v, login, names).await?;
    let listed = |name: &str| {
        found
            .iter()
            .find(|account| form_name(&account.name) == name)
    };
    // An account that has left the list meanwhile must still lose its access.
    let accounts: Vec<_> = names
        .iter()
        .map(|name| (*name, listed(name)))
        .filter(|(_, account)| account.is_none_or(|one| removal.changes(one)))
        .map(|(name, account)| {
            let title = account.map_or("", |one| one.title.as_str());
            (name, format::last_segment(name), title)
        })
        .collect();
    let back = list.url(v, names);
    if accounts.is_empty() {
        return Ok(v.failed(
            &list.url(v, &[]),
            &Failure::Invalid(r.nothing_to_remove),
            None,
        ));
    }
    let count = accounts.len().to_string();
    let (title, explanation, action, role) = match removal {
        Removal::Role(role) => (
            r.remove_title(&count, role),
            t.remove_role_text,
            "role",
            role,
        ),
        Removal::Suspension => (r.suspend_title(&count), t.suspend_text, "suspend", ""),
    };
    let page = RemovePage {
        v,
        t,
        r,
        title: &title,
        explanation,
        action,
        role,
        accounts,
        back,
        is_review: list == List::Review,
    };
    v.page(&title, Width::Narrow, &page).await
}

/// Asks about the one account that a row's link names.
pub(super) async fn show(v: Visit) -> Reply {
    let login = v.login().await?;
    match v.query("account") {
        // A selection cannot be shown again, so its errors appear above the list.
        "" => Ok(v.redirect(&List::Review.url(&v, &[]))),
        account => {
            let removal = Removal::parse(&v, v.query("do"), v.query("role"))?;
            ask(&v, &login, List::Review, removal, &[account]).await
        }
    }
}

/// A selection cannot be shown again, so its errors appear above the list.
pub(super) async fn show_users(v: Visit) -> Reply {
    v.login().await?;
    Ok(v.redirect(&List::Users.url(&v, &[])))
}

pub(super) async fn submit(v: Visit) -> Reply {
    act(v, List::Review).await
}

pub(super) async fn submit_users(v: Visit) -> Reply {
    act(v, List::Users).await
}

/// Asks about a selection, or carries out what was confirmed.
async fn act(v: Visit, list: List) -> Reply {
    let (login, r) = (v.login().await?, ReviewTexts::get(v.language()));
    // The list of users sends bare ids.
    let named = |one: &str| match one.contains('/') {
        true => one.to_owned(),
        false => format!("users/{one}"),
    };
    let names = Vec::from_iter(selected(&v).into_iter().map(named));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    if names.is_empty() {
        return Err(Failure::Invalid(r.select_somebody));
    }
    let removal = Removal::parse(&v, v.field("do"), v.field("role"))?;
    if v.field("confirmed").is_empty() {
        return ask(&v, &login, list, removal, &names).await;
    }
    let reason = match v.field("reason").trim() {
        "" if list == List::Review => v.common().nav_access_review.to_owned(),
        _ => v.required("reason")?,
    };
    let mut count = 0_usize;
    for name in &names {
        match removal.carry_out(&v, &login, name, &reason).await {
            Ok(is_changed) => count += usize::from(is_changed),
            Err(failure) if count == 0 => return Err(failure),
            // The usual error would claim that nothing has changed.
            Err(failure) => {
                failure.log();
                let text = r.stopped(&count.to_string(), format::last_segment(name));
                return Ok(v.redirect_with(&list.url(&v, &[]), Notice::new(Tone::Bad, &text)));
            }
        }
    }
    // The rollover discards a branch's removals, and the notice about that must be seen.
    let row = if login.on_branch { &[][..] } else { &names[..] };
    let text = match list {
        List::Review => r.removed(&count.to_string()),
        List::Users => r.suspended(&count.to_string()),
    };
    Ok(v.done(&list.url(&v, row), &text))
}
