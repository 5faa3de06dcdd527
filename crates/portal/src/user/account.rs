//! One's own account: overview, password change, active logins and logout.

use askama::Template;
use axum::response::Response;
use proto::ErrorReason;
use proto::account::v1::ChangeReason;
use proto::auth::v1::{
    ChangePasswordRequest, EndOwnTokensRequest, ListOwnTokensRequest, LogoutRequest,
};

use super::REJECTED;
use super::applications::{self, ApplicationRow, UnconfirmedEmail};
use super::authenticators::holds::HoldNote;
use super::authenticators::keep::{KeepChoice, kept_ids, read_ticks};
use super::authenticators::{self, recovery};
use super::flow::{ExistingAuthenticator, Flow, Operation};
use crate::i18n::{AuthenticatorTexts, SsoTexts, UserTexts, translation};
use crate::web::{
    Failure, FormCheck, LOGIN_SCOPE, Login, Notice, Reply, Tone, Visit, Width, format,
};

#[derive(Template)]
#[template(path = "user/account.html")]
struct AccountPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    login: &'a Login,
    method: &'a str,
    access: String,
    ends: String,
    s: &'a SsoTexts,
    applications: Vec<ApplicationRow>,
    unconfirmed_email: Option<UnconfirmedEmail>,
    p: &'a AuthenticatorTexts,
    reminder: &'a str,
    /// The page of new recovery codes that the person has yet to confirm.
    unsaved_codes: Option<String>,
    holds: Vec<HoldNote>,
}

#[derive(Template)]
#[template(path = "user/password.html")]
struct PasswordPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    login: &'a Login,
    rules: &'a str,
    p: &'a AuthenticatorTexts,
    existing: Vec<KeepChoice<'a>>,
    on_branch: bool,
    lost_warning: &'a str,
}

#[derive(Template)]
#[template(path = "user/logins.html")]
struct LoginsPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    rows: Vec<LoginRow<'a>>,
}

#[derive(Template)]
#[template(path = "user/logout.html")]
struct LogoutPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    user_id: &'a str,
    back: &'a str,
}

struct LoginRow<'a> {
    id: &'a str,
    started: String,
    ends: String,
    ends_idle: String,
    address: &'a str,
    browser: &'a str,
    method: &'a str,
    access: String,
    current: bool,
}

pub(super) async fn show(v: Visit) -> Reply {
    let login = v.login().await?;
    let (t, common) = (UserTexts::get(v.language()), v.common());
    let (applications, unconfirmed_email) = applications::list(&v, &login).await;
    // The page can do without it.
    let own = authenticators::list(&v, &login).await.unwrap_or_default();
    let reminder = authenticators::reminder(&v, &login, &own).await;
    let page = AccountPage {
        v: &v,
        t,
        login: &login,
        method: if login.by_card {
            common.method_card
        } else if login.by_passkey {
            common.channel_passkey
        } else {
            common.method_otp
        },
        access: scope_names(&v, &login.scopes),
        ends: v.time(login.ends),
        s: SsoTexts::get(v.language()),
        applications,
        unconfirmed_email,
        p: AuthenticatorTexts::get(v.language()),
        reminder,
        unsaved_codes: Flow::with_codes_of(&v, |name| {
            v.login_cookie().is_some_and(|own| own.has_name(name))
        })
        .map(|flow| flow.url())
        .next(),
        holds: HoldNote::list(&v, &own.holds, &own.authenticators),
    };
    v.page(t.account, Width::Wide, &page).await
}

/// Mails a code to the person's address.
pub(super) async fn confirm_email(v: Visit) -> Reply {
    let (login, origin) = (v.login().await?, format!("{}/account", v.base()));
    super::step_up::begin(&v, &login, Operation::ConfirmEmail, origin).await
}

async fn own_authenticators(
    v: &Visit,
    login: &Login,
) -> Result<Vec<ExistingAuthenticator>, Failure> {
    let own = authenticators::list(v, login).await?;
    Ok(own.authenticators.iter().map(recovery::summarise).collect())
}

pub(super) async fn show_password(v: Visit) -> Reply {
    let t = UserTexts::get(v.language());
    let (login, rules) = (v.login().await?, password_rules(&v).await);
    let existing = own_authenticators(&v, &login).await?;
    let page = PasswordPage {
        v: &v,
        t,
        login: &login,
        on_branch: login.on_branch,
        lost_warning: if login.by_card {
            t.card_lost_on_branch
        } else {
            t.lost_on_branch
        },
        rules: &rules,
        p: AuthenticatorTexts::get(v.language()),
        existing: existing
            .iter()
            .map(|one| KeepChoice::new(&v, one))
            .collect(),
    };
    v.page(t.change_password, Width::Narrow, &page).await
}

pub(super) async fn change_password(v: Visit) -> Reply {
    let login = v.login().await?;
    let (t, mut form) = (UserTexts::get(v.language()), FormCheck::new(&v));
    let current_password = form.required("current_password");
    let new_password = new_password(&v, &mut form);
    form.finish()?;
    let (p, reason) = (AuthenticatorTexts::get(v.language()), change_reason(&v)?);
    let mut existing = match reason == ChangeReason::LostOrCompromised {
        true => own_authenticators(&v, &login).await?,
        false => Vec::new(),
    };
    read_ticks(&v, &mut existing);
    let request = ChangePasswordRequest {
        current_password,
        new_password,
        reason: reason.into(),
        kept_authenticator_ids: kept_ids(&existing),
        authenticators_confirmed: !v.field("confirms").is_empty(),
        ..Default::default()
    };
    let changed = v.call_as(&login.token, request).await.map_err(|failure| {
        let failure = failure.beside(REJECTED, "current_password", t.password_wrong);
        failure.beside(ErrorReason::LastAuthenticator, "kept", p.confirm_one)
    })?;
    if login.on_branch && reason == ChangeReason::LostOrCompromised {
        return Ok(changed_lost_on_branch(
            &v,
            t.password_changed,
            login.by_card,
        ));
    }
    if existing.is_empty() {
        return Ok(v.done(&format!("{}/account", v.base()), t.password_changed));
    }
    let notice = match changed.authenticators_confirmed {
        true => Notice::new(Tone::Good, p.confirmed),
        false => Notice::new(Tone::Warning, p.not_confirmed),
    };
    Ok(v.redirect_with(&authenticators::list_url(&v), notice))
}

/// Confirms a change of a compromised credential on a branch. The rollover discards the new one and
/// holds the old one, which leaves the person with neither.
pub(super) fn changed_lost_on_branch(v: &Visit, confirmation: &str, is_card: bool) -> Response {
    let t = UserTexts::get(v.language());
    let warning = if is_card {
        t.card_lost_on_branch
    } else {
        t.changed_lost_on_branch
    };
    let notice = Notice::new(
        Tone::Warning,
        &v.language().sentences(&[confirmation, warning]),
    );
    v.redirect_with(&format!("{}/account", v.base()), notice)
}

pub(super) async fn show_logins(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, UserTexts::get(v.language()));
    // The largest page. The cluster allows an account far fewer tokens.
    let request = ListOwnTokensRequest {
        page_size: 200,
        ..Default::default()
    };
    let tokens = v.call_as(&login.token, request).await?.tokens;
    let rows = tokens.iter().map(|token| LoginRow {
        id: &token.token_id,
        started: v.time(token.create_time),
        ends: v.time(token.expire_time),
        ends_idle: v.time(token.idle_expire_time),
        address: format::or_none(&token.client_address),
        browser: format::or_none(&token.browser),
        method: format::method(v.common(), token.method(), token.channel()),
        access: scope_names(&v, &token.scopes),
        current: token.current,
    });
    let rows = rows.collect();
    v.page(t.logins, Width::Wide, &LoginsPage { v: &v, t, rows })
        .await
}

pub(super) async fn end_login(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, UserTexts::get(v.language()));
    let chosen = v.required("end")?;
    let all = chosen == "all";
    let request = EndOwnTokensRequest {
        token_id: if all { String::new() } else { chosen },
        ..Default::default()
    };
    v.call_as(&login.token, request).await?;
    Ok(if all {
        forget_login(&v);
        v.done(&v.landing_url(), t.logged_out)
    } else {
        v.done(&format!("{}/account/logins", v.base()), t.login_was_ended)
    })
}

/// The target of an application's logout link. It needs a confirmation, because any site can make a
/// browser follow a link. It works while the cluster is unreachable.
pub(super) async fn show_logout(v: Visit) -> Reply {
    let t = UserTexts::get(v.language());
    let Some(cookie) = v.login_cookie() else {
        return Ok(v.done(&v.landing_url(), t.logged_out));
    };
    let destination = v.destination();
    let page = LogoutPage {
        v: &v,
        t,
        user_id: &cookie.user_name,
        back: match destination.as_str() {
            "" => v.area().start(),
            destination => destination,
        },
    };
    v.page(v.common().log_out, Width::Narrow, &page).await
}

pub(super) async fn log_out(v: Visit) -> Response {
    let t = UserTexts::get(v.language());
    let notice = match end_browser_login(&v).await {
        true => Notice::new(Tone::Good, t.logged_out),
        false => Notice::new(Tone::Warning, t.logged_out_here),
    };
    v.redirect_with(&v.landing_url(), notice)
}

/// Logs out of this area. Returns false if the cluster did not confirm it, and only the cookie is gone.
pub(crate) async fn end_browser_login(v: &Visit) -> bool {
    forget_login(v);
    if let Some(cookie) = v.login_cookie()
        && let Err(failure) = v.call_as(&cookie.token, LogoutRequest::default()).await
        && !matches!(failure, Failure::LoginRequired)
    {
        failure.log();
        return false;
    }
    true
}

fn forget_login(v: &Visit) {
    v.remove_login_cookie();
    Flow::finish_all(v);
}

fn scope_names(v: &Visit, scopes: &[String]) -> String {
    let names = scopes.iter().map(|id| {
        let mut known = v.institution().into_iter().flat_map(|all| &all.scopes);
        let scope = known.find(|scope| scope.scope == *id);
        match scope {
            Some(scope) => translation(v.language(), scope.label.as_ref()),
            None if id == LOGIN_SCOPE => SsoTexts::get(v.language()).single_sign_on,
            None => id.as_str(),
        }
    });
    names.collect::<Vec<_>>().join(v.language().comma())
}

pub(super) async fn password_rules(v: &Visit) -> String {
    let info = v.info().await;
    let text = info
        .as_ref()
        .and_then(|info| info.password_rules.as_ref()?.text.as_ref());
    translation(v.language(), text).to_owned()
}

/// Returns the new password, which must be typed the same twice. The cluster checks the rules.
pub(super) fn new_password(v: &Visit, form: &mut FormCheck<'_>) -> String {
    let password = form.required("new_password");
    let is_same = form.required("repeat_password") == password;
    let text = UserTexts::get(v.language()).passwords_differ;
    form.ensure(is_same, "repeat_password", text);
    password
}

pub(crate) fn change_reason(v: &Visit) -> Result<ChangeReason, Failure> {
    match v.field("why") {
        "routine" => Ok(ChangeReason::Routine),
        "lost" => Ok(ChangeReason::LostOrCompromised),
        _ => Err(Failure::field("why", v.common().choose_one)),
    }
}
