//! Logging in: user id and password, then a one-time password or a smartcard.
//!
//! The pages are the same whether or not the account exists and the password is right.

use askama::Template;
use axum::response::Response;
use proto::account::v1::Method;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, LandingOption, ListLandingOptionsRequest, LogoutRequest, ResendCodeRequest,
    VerifyFactorRequest,
};
use proto::oidc::v1::ContinueLoginRequest;

use super::client_request::ClientRequest;
use super::flow::{Flow, FlowStage, PendingLogin, required_card_url};
use super::landing::method_title;
use crate::i18n::{SsoTexts, UserTexts};
use crate::web::{
    Failure, FormCheck, LoginCookie, Notice, Reply, Tone, Visit, Width, allow_any_form_target,
    format,
};

#[derive(Template)]
#[template(path = "user/login.html")]
struct LoginPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    title: &'a str,
    s: &'a SsoTexts,
    /// The name of the client that the login is for; empty if there is none.
    application: &'a str,
    access: &'a str,
    password_label: &'a str,
    by_card: bool,
    user_id: &'a str,
    setup: String,
}

#[derive(Template)]
#[template(path = "user/code.html")]
struct CodePage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    user_id: &'a str,
    restart: &'a str,
}

pub(super) async fn show(v: Visit) -> Reply {
    let t = UserTexts::get(v.language());
    let Some(option) = chosen_option(&v).await? else {
        return Ok(choose_again(&v));
    };
    let by_card = option.method() == Method::Smartcard;
    let setup = entry_url(&v, "setup", &option.option, v.query("user"));
    let client = ClientRequest::from_destination(&v).unwrap_or_default();
    let page = LoginPage {
        v: &v,
        t,
        title: method_title(t, option.method()),
        s: SsoTexts::get(v.language()),
        application: &client.label,
        access: v.language().text(option.label.as_ref()),
        password_label: if by_card { t.card_password } else { t.password },
        by_card,
        user_id: v.query("user"),
        setup: format::url(&setup, &[("next", &v.destination())]),
    };
    v.page(page.title, Width::Narrow, &page).await
}

pub(super) async fn begin(v: Visit) -> Reply {
    let Some(option) = chosen_option(&v).await? else {
        return Ok(choose_again(&v));
    };
    let mut form = FormCheck::new(&v);
    let (user_id, password) = (form.required("user_id"), form.required("password"));
    form.finish()?;
    let request = BeginLoginRequest {
        user_id: user_id.clone(),
        option: option.option.clone(),
        password,
        ..Default::default()
    };
    let begun = v.call(request).await?;
    let normalised = begun
        .card_challenge
        .as_ref()
        .map(|challenge| challenge.user_id.clone());
    let challenge = begun.card_challenge.as_ref();
    let expires_ms = challenge.map_or(u64::MAX, |challenge| challenge.expire_unix_ms);
    let by_card = option.method() == Method::Smartcard;
    let card_url = by_card.then(|| required_card_url(&v, begun.card_challenge));
    let user_id = normalised.unwrap_or(user_id);
    let restart = entry_url(&v, "login", &option.option, &user_id);
    let pending = PendingLogin {
        login_id: begun.login_id,
        expires_ms,
        user_id: user_id.chars().take(64).collect(),
        card_url: card_url.transpose()?,
    };
    Flow::start(&v, restart, FlowStage::Login(pending))
}

pub(super) async fn show_factor(v: &Visit, flow: &Flow, pending: &PendingLogin) -> Reply {
    if let Some(url) = &pending.card_url {
        return flow.show_card(v, url, "").await;
    }
    let t = UserTexts::get(v.language());
    let page = CodePage {
        v,
        t,
        user_id: &pending.user_id,
        restart: &flow.restart_url(),
    };
    let mut response = v.page(t.code_title, Width::Narrow, &page).await?;
    // The portal's own pages are paths, and applications are absolute URLs.
    if flow.destination.starts_with("http") || ClientRequest::from_destination(v).is_some() {
        allow_any_form_target(&mut response);
    }
    Ok(response)
}

pub(super) async fn resend(v: &Visit, flow: &Flow, pending: &PendingLogin) -> Reply {
    let request = ResendCodeRequest {
        login_id: pending.login_id.clone(),
        ..Default::default()
    };
    v.call(request).await?;
    let notice = Notice::new(Tone::Neutral, UserTexts::get(v.language()).resent);
    Ok(v.redirect_with(&flow.url(), notice))
}

pub(super) async fn verify(
    v: &Visit,
    flow: &Flow,
    pending: &PendingLogin,
    factor: Factor,
) -> Reply {
    let request = VerifyFactorRequest {
        login_id: pending.login_id.clone(),
        factor: Some(factor),
        ..Default::default()
    };
    let has_expired = || v.config().cluster.request_ids().now_ms() >= pending.expires_ms;
    let verified = match v.call(request).await {
        Ok(verified) => verified,
        // The factor was right, but the account may not log in here. Another code would not help.
        Err(failure) if is_final(&failure) => return Ok(flow.abort(v, &failure, None)),
        // The landing page has the other methods.
        Err(failure) if failure.is("APPLICATION_DENIED") => {
            flow.finish(v);
            return Ok(v.failed(&v.landing_url(), &failure, None));
        }
        // The cluster rejects an expired login like a wrong code, but another code would not help.
        Err(failure) if failure.is("CREDENTIALS_REJECTED") && has_expired() => {
            return Ok(flow.abort(v, &failure, Some(v.common().start_again)));
        }
        Err(failure) => return Err(failure),
    };
    flow.finish(v);
    // The cookie of an earlier login is about to be overwritten, so nobody could end that login.
    if let Some(earlier) = v.login_cookie()
        && let Err(failure) = replace(v, &earlier.token, &verified.access_token).await
    {
        failure.log();
    }
    v.set_login_cookie(&LoginCookie {
        token: verified.access_token,
        account: verified.account,
        scopes: verified.scopes,
        needs_setup: verified.initiation_required,
        name: verified.account_title,
        firm: verified.participant_title,
    })?;
    let account = format!("{}/account", v.base());
    Ok(v.redirect(match flow.destination.as_str() {
        // The cluster decides whether a client takes part in a connectivity test.
        destination if ClientRequest::from_destination(v).is_some() => destination,
        _ if !verified.function_status.is_empty() => &account,
        "" if verified.initiation_required => &account,
        "" => v.area().start(),
        destination => destination,
    }))
}

/// Ends the browser's earlier login. If it was the same person's, their clients stay logged in.
async fn replace(v: &Visit, earlier: &str, new: &str) -> Result<(), Failure> {
    let request = ContinueLoginRequest {
        access_token: new.to_owned(),
        previous_token: earlier.to_owned(),
    };
    match v.call(request).await {
        // An older node, or a cluster in the middle of an upgrade, refuses the call.
        Err(Failure::Cluster(error)) if !error.is_transient() => {
            v.call_as(earlier, LogoutRequest::default()).await.map(drop)
        }
        result => result.map(drop),
    }
}

fn is_final(failure: &Failure) -> bool {
    [
        "WRONG_PORTAL",
        "NOT_ENROLLED",
        "METHOD_OFF",
        "PARTICIPANT_SUSPENDED",
        "SESSION_CLOSED",
    ]
    .iter()
    .any(|reason| failure.is(reason))
}

/// Returns the URL of the `login` or `setup` page, without a destination. Long values are left out,
/// or a flow that holds the URL would not fit in its cookie.
pub(super) fn entry_url(v: &Visit, page: &str, option: &str, user_id: &str) -> String {
    let parameters = [("option", option, 64), ("user", user_id, 48)];
    let parameters = parameters
        .map(|(name, value, bytes_max)| (name, if value.len() <= bytes_max { value } else { "" }));
    format::url(&format!("{}/{page}", v.base()), &parameters)
}

/// Returns the OTP login page that follows a set-up. `setup_url` is where the set-up began: the
/// login keeps its option, user id and destination.
pub(super) async fn url_after_setup(v: &Visit, setup_url: &str) -> String {
    let query = setup_url.split_once('?').unwrap_or_default().1;
    let pairs: Vec<_> = url::form_urlencoded::parse(query.as_bytes()).collect();
    let value = |name: &str| {
        let found = pairs.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| &**value)
    };
    let options = offered_options(v).await.unwrap_or_default();
    let option = options
        .iter()
        .filter(|option| option.method() == Method::Otp)
        .min_by_key(|option| option.option != value("option"));
    let Some(option) = option else {
        return v.landing_url();
    };
    let parameters = [
        ("option", option.option.as_str()),
        ("user", value("user")),
        ("next", value("next")),
    ];
    format::url(&format!("{}/login", v.base()), &parameters)
}

/// Returns the option in the URL, if this area offers it.
async fn chosen_option(v: &Visit) -> Result<Option<LandingOption>, Failure> {
    let mut options = offered_options(v).await?.into_iter();
    Ok(options.find(|option| option.option == v.query("option")))
}

/// Returns this area's options, or those for the client that the person is on the way to.
async fn offered_options(v: &Visit) -> Result<Vec<LandingOption>, Failure> {
    if let Some(client) = ClientRequest::from_destination(v) {
        return Ok(client.landing_options(v).await?.options);
    }
    let mut options = match v.info().await {
        // The cache has no options for a moment after a shadow drill opens.
        Some(info) if !info.options.is_empty() => info.options.clone(),
        Some(_) | None => v.read(ListLandingOptionsRequest::default()).await?.options,
    };
    options.retain(|option| option.portal() == v.area().portal());
    Ok(options)
}

fn choose_again(v: &Visit) -> Response {
    let landing = v.landing_url();
    if v.query("option").is_empty() {
        return v.redirect(&landing);
    }
    let text = UserTexts::get(v.language()).option_gone;
    v.redirect_with(&landing, Notice::new(Tone::Warning, text))
}
