//! Logging in: user id and password, then a one-time password, a passkey or a smartcard. A passkey
//! that verifies its user needs no password.
//!
//! The pages are the same whether or not the account exists and the password is right.

use askama::Template;
use axum::response::Response;
use proto::account::v1::Method;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, LandingOption, ListLandingOptionsRequest, LogInWithPasskeyRequest,
    LogoutRequest, ResendCodeRequest, VerifyFactorRequest, VerifyFactorResponse,
};
use proto::oidc::v1::ContinueLoginRequest;

use super::REJECTED;
use super::authenticators::Features;
use super::authenticators::passkey::{self, Requirement};
use super::client_request::ClientRequest;
use super::flow::{Flow, FlowStage, PendingLogin, required_card_url};
use super::landing::method_title;
use crate::i18n::{AuthenticatorTexts, SsoTexts, UserTexts, translation};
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
    p: &'a AuthenticatorTexts,
    can: Features,
    requirement: Option<Requirement>,
    challenge_path: &'a str,
    forgot: String,
    recover: String,
}

#[derive(Template)]
#[template(path = "user/code.html")]
struct CodePage<'a> {
    title: &'a str,
    v: &'a Visit,
    t: &'a UserTexts,
    user_id: &'a str,
    restart: &'a str,
    p: &'a AuthenticatorTexts,
    requirement: Option<Requirement>,
    passkey: Option<String>,
    recover: String,
}

pub(super) async fn show(v: Visit) -> Reply {
    let t = UserTexts::get(v.language());
    let Some(option) = chosen_option(&v).await? else {
        return Ok(choose_again(&v));
    };
    let by_card = option.method() == Method::Smartcard;
    let can = match by_card {
        true => Features::default(),
        false => Features::read(&v).await,
    };
    let requirement = Requirement::for_login(&v, can, !v.query("needs").is_empty());
    let client = ClientRequest::from_destination(&v).unwrap_or_default();
    let page = LoginPage {
        v: &v,
        t,
        title: method_title(t, option.method(), can),
        s: SsoTexts::get(v.language()),
        application: &client.label,
        access: translation(v.language(), option.label.as_ref()),
        password_label: if by_card { t.card_password } else { t.password },
        by_card,
        user_id: v.query("user"),
        setup: sibling_url(&v, "setup", &option),
        p: AuthenticatorTexts::get(v.language()),
        can,
        requirement: requirement.filter(|_| !by_card),
        challenge_path: passkey::CHALLENGE_PATH,
        forgot: sibling_url(&v, "forgot", &option),
        recover: sibling_url(&v, "recover", &option),
    };
    let mut response = v.page(page.title, Width::Narrow, &page).await?;
    if can.passkeys {
        allow_destination(&v, &mut response);
    }
    Ok(response)
}

/// Returns the URL of an entry page, with the login page's option, user id and destination.
fn sibling_url(v: &Visit, page: &str, option: &LandingOption) -> String {
    let url = entry_url(v, page, &option.option, v.query("user"));
    format::url(&url, &[("next", &v.destination())])
}

/// Lets a form that completes a login end at an application.
fn allow_destination(v: &Visit, response: &mut Response) {
    // The portal's own pages are paths, and applications are absolute URLs.
    if v.destination().starts_with("http") || ClientRequest::from_destination(v).is_some() {
        allow_any_form_target(response);
    }
}

async fn log_in_with_passkey(v: &Visit, option: &LandingOption) -> Reply {
    let request = LogInWithPasskeyRequest {
        option: option.option.clone(),
        passkey: Some(passkey::assertion(v)?),
        user_agent: v.user_agent().to_owned(),
        ..Default::default()
    };
    let p = AuthenticatorTexts::get(v.language());
    let response = match v.call(request).await {
        Ok(response) => response,
        Err(failure) if failure.is("PASSWORD_REQUIRED") => {
            return Err(Failure::Invalid(p.needs_password));
        }
        Err(failure) if failure.is("APPLICATION_DENIED") => {
            return Ok(v.failed(&v.landing_url(), &failure, None));
        }
        Err(failure) if failure.is(REJECTED) => {
            let page = sibling_url(v, "login", option);
            return Ok(v.failed(&page, &failure, Some(p.rejected)));
        }
        Err(failure) => return Err(failure),
    };
    let missing = Failure::Internal("LogInWithPasskey returned no login");
    enter(v, response.login.ok_or(missing)?, &v.destination()).await
}

pub(super) async fn begin(v: Visit) -> Reply {
    let Some(option) = chosen_option(&v).await? else {
        return Ok(choose_again(&v));
    };
    if passkey::is_submitted(&v) {
        return log_in_with_passkey(&v, &option).await;
    }
    let mut form = FormCheck::new(&v);
    let (user_id, password) = (form.required("user_id"), form.required("password"));
    form.finish()?;
    let request = BeginLoginRequest {
        user_id: user_id.clone(),
        option: option.option.clone(),
        password,
        ..Default::default()
    };
    let mut begun = v.call(request).await?;
    let passkey = passkey::request_options(&v, begun.passkey_challenge.take()).await;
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
        user_id: user_id
            .chars()
            .take(crate::user::flow::USER_ID_CHARS_MAX)
            .collect(),
        card_url: card_url.transpose()?,
        passkey,
    };
    Flow::start(&v, restart, FlowStage::Login(pending))
}

pub(super) async fn show_factor(v: &Visit, flow: &Flow, pending: &PendingLogin) -> Reply {
    if let Some(url) = &pending.card_url {
        return flow.show_card(v, url, "").await;
    }
    let t = UserTexts::get(v.language());
    let (can, restart) = (Features::read(v).await, flow.restart_url());
    let page = CodePage {
        title: if pending.passkey.is_some() {
            t.passkey_or_code_title
        } else {
            t.code_title
        },
        v,
        t,
        user_id: &pending.user_id,
        restart: &restart,
        p: AuthenticatorTexts::get(v.language()),
        requirement: Requirement::for_login(v, can, false),
        passkey: pending.passkey.as_ref().map(ToString::to_string),
        recover: restart.replacen("/login", "/recover", 1),
    };
    let mut response = v.page(page.title, Width::Narrow, &page).await?;
    allow_destination(v, &mut response);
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
        user_agent: v.user_agent().to_owned(),
        ..Default::default()
    };
    let has_expired = || v.config().cluster.request_ids().now_ms() >= pending.expires_ms;
    let verified = match v.call(request).await {
        Ok(verified) => verified,
        // The factor was right, but the account may not log in here. Another code would not help.
        Err(failure) if is_final(&failure) => return Ok(flow.abort(v, &failure, None)),
        // The login page offers a passkey, and the way to add one.
        Err(failure) if failure.is("PHISHING_RESISTANT_REQUIRED") => {
            flow.finish(v);
            let page = format::url(&flow.restart_url(), &[("needs", "passkey")]);
            return Ok(v.failed(&page, &failure, None));
        }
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
    enter(v, verified, &flow.destination).await
}

/// Stores a new login in the browser, and leads on to its destination.
async fn enter(v: &Visit, verified: VerifyFactorResponse, destination: &str) -> Reply {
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
    Ok(v.redirect(match destination {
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
        "ACCESS_ON_HOLD",
        "PARTICIPANT_SUSPENDED",
        "SESSION_CLOSED",
    ]
    .iter()
    .any(|reason| failure.is(reason))
}

/// Returns the URL of the `login`, `setup` or `recover` page, without a destination. Long values are left out,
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
    // Somebody whom every application refuses must still reach their account, to add a passkey.
    if v.query("option") == passkey::ACCOUNT_OPTION && !v.is_dms() {
        return Ok(ClientRequest::default().landing_options(v).await?.options);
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
