//! Logging in: user id and password, then a code, a passkey or a smartcard. A passkey that verifies
//! its user needs no password.
//!
//! The pages are the same whether or not the account exists and the password is right. Each has
//! one main action. The parameter `with` overrides the browser's last method in choosing it.

use askama::Template;
use axum::response::Response;
use proto::account::v1::Method;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, LandingOption, ListLandingOptionsRequest, LogInWithPasskeyRequest,
    LogoutRequest, ResendCodeRequest, VerifyFactorRequest, VerifyFactorResponse,
};
use proto::oidc::v1::ContinueLoginRequest;
use proto::{ErrorReason, RequestField};

use super::REJECTED;
use super::authenticators::Features;
use super::authenticators::last_method::LastMethod;
use super::authenticators::passkey::{self, Requirement};
use super::client_request::ClientRequest;
use super::flow::{Flow, FlowStage, PendingLogin, required_card_url};
use super::landing::method_title;
use super::tries::{self, Ending};
use crate::i18n::{AuthenticatorTexts, SsoTexts, UserTexts, translation};
use crate::web::{
    Area, Failure, FormCheck, LoginCookie, Notice, Reply, Tone, Visit, Width,
    allow_any_form_target, format,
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
    /// Set if a passkey is the main action, and leads to the form for a password.
    password_page: Option<String>,
    forgot: String,
    recover: String,
    /// States a wait after wrong passwords that is longer than usual; otherwise empty.
    wait_rule: &'a str,
    /// Leads to the second step of a login that was just refused, if it has tries left.
    second_step: Option<String>,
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
    /// Set if a passkey is the main action, and leads to the form for a code.
    code_page: Option<String>,
    /// Whether the passkey is behind "Having trouble?", because this browser last used a code.
    hides_passkey: bool,
    setup: String,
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
    let leads_with_passkey = can.passkeys
        && v.query("with").is_empty()
        && (requirement.is_some() || LastMethod::Passkey.is_remembered(&v));
    let wait_rule = wait_rule(&v).await.unwrap_or_default();
    let page = LoginPage {
        v: &v,
        t,
        title: method_title(t, option.method()),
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
        password_page: leads_with_passkey.then(|| password_url(&v, &option)),
        forgot: sibling_url(&v, "forgot", &option),
        recover: sibling_url(&v, "recover", &option),
        wait_rule: &wait_rule,
        second_step: refused_login(&v).map(|flow| flow.url()),
    };
    let mut response = v.page(page.title, Width::Narrow, &page).await?;
    if can.passkeys {
        allow_destination(&v, &mut response);
    }
    Ok(response)
}

/// Returns the login whose refusal led to this page, if it is still open.
fn refused_login(v: &Visit) -> Option<Flow> {
    Flow::load(v, v.query("refused")).filter(|flow| matches!(flow.step, FlowStage::Login(_)))
}

async fn wait_rule(v: &Visit) -> Option<String> {
    let info = v.info().await?;
    let rules = info.password_rules.as_ref()?;
    let minutes = u64::try_from(rules.first_wait?.seconds).ok()?.div_ceil(60);
    let (t, count) = (UserTexts::get(v.language()), rules.failures_before_wait);
    (minutes > 1).then(|| t.wait_rule(&count.to_string(), &minutes.to_string()))
}

/// Returns the URL of an entry page, with the login page's option, user id and destination.
fn sibling_url(v: &Visit, page: &str, option: &LandingOption) -> String {
    let url = entry_url(v, page, &option.option, v.query("user"));
    format::url(&url, &[("next", &v.destination())])
}

/// Returns the URL of the login page with the form for a password.
fn password_url(v: &Visit, option: &LandingOption) -> String {
    let parameters = [("needs", v.query("needs")), ("with", "password")];
    format::url(&sibling_url(v, "login", option), &parameters)
}

/// Leads to a new login. A token that never arrived is of no use, so there is no result to check.
fn log_in_again(v: &Visit, login_url: &str, failure: &Failure) -> Response {
    failure.log();
    let text = UserTexts::get(v.language()).login_unconfirmed;
    v.redirect_with(login_url, Notice::new(Tone::Warning, text))
}

/// Returns the typed user id or login name, and records an error if there is none.
pub(super) fn typed_name(v: &Visit, form: &mut FormCheck<'_>) -> String {
    let (name, t) = (v.field("user_id"), UserTexts::get(v.language()));
    form.ensure(!name.trim().is_empty(), "user_id", t.enter_login_name);
    name.to_owned()
}

/// Replaces the rules for a user id, which do not hold for a login name.
pub(super) fn beside_typed_name(v: &Visit, failure: Failure) -> Failure {
    let text = UserTexts::get(v.language()).bad_login_name;
    failure.beside(
        ErrorReason::Malformed(RequestField::UserId),
        "user_id",
        text,
    )
}

/// Lets a form that completes a login end at an application.
fn allow_destination(v: &Visit, response: &mut Response) {
    if is_for_application(v) {
        allow_any_form_target(response);
    }
}

fn is_for_application(v: &Visit) -> bool {
    // The portal's own pages are paths, and applications are absolute URLs.
    v.destination().starts_with("http") || ClientRequest::from_destination(v).is_some()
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
        Err(failure) if failure.lost_response() => {
            return Ok(log_in_again(v, &sibling_url(v, "login", option), &failure));
        }
        Err(failure) if failure.is(ErrorReason::PasswordRequired) => {
            let failure = Failure::Invalid(p.needs_password);
            return Ok(v.failed(&password_url(v, option), &failure, None));
        }
        // The passkey may have been removed, so the password leads, unless a code would not do.
        Err(failure) if failure.is(REJECTED) => {
            let is_known = !v.query("needs").is_empty();
            let page = match Requirement::for_login(v, Features::read(v).await, is_known) {
                Some(_) => format::url(
                    &sibling_url(v, "login", option),
                    &[("needs", v.query("needs"))],
                ),
                None => password_url(v, option),
            };
            return Ok(v.failed(&page, &failure, Some(p.rejected)));
        }
        Err(failure) => return lead_elsewhere(v, &failure).ok_or(failure),
    };
    let missing = Failure::Internal("LogInWithPasskey returned no login");
    let verified = response.login.ok_or(missing)?;
    LastMethod::Passkey.remember(v);
    enter(v, verified, &v.destination()).await
}

pub(super) async fn begin(v: Visit) -> Reply {
    let Some(option) = chosen_option(&v).await? else {
        return Ok(choose_again(&v));
    };
    if passkey::is_submitted(&v) {
        return log_in_with_passkey(&v, &option).await;
    }
    let mut form = FormCheck::new(&v);
    let (user_id, password) = (typed_name(&v, &mut form), form.required("password"));
    form.finish()?;
    let request = BeginLoginRequest {
        user_id: user_id.clone(),
        option: option.option.clone(),
        password,
        ..Default::default()
    };
    let mut begun = match v.call(request).await {
        Err(failure) if failure.lost_response() => {
            return Ok(log_in_again(&v, &password_url(&v, &option), &failure));
        }
        Err(failure) => {
            return lead_elsewhere(&v, &failure).ok_or_else(|| beside_typed_name(&v, failure));
        }
        Ok(begun) => begun,
    };
    let passkey = passkey::request_options(&v, begun.passkey_challenge.take()).await;
    let challenge = begun.card_challenge.as_ref();
    let expires_ms = challenge.map_or(u64::MAX, |challenge| challenge.expire_unix_ms);
    let by_card = option.method() == Method::Smartcard;
    let card_url = by_card.then(|| required_card_url(&v, begun.card_challenge));
    let user_id = super::flow::as_typed(&user_id);
    let restart = entry_url(&v, "login", &option.option, &user_id);
    let with = if v.query("with").is_empty() {
        ""
    } else {
        "password"
    };
    let restart = format::url(&restart, &[("with", with)]);
    let pending = PendingLogin {
        login_id: begun.login_id,
        expires_ms,
        user_id,
        card_url: card_url.transpose()?,
        passkey,
    };
    if let Some(refused) = refused_login(&v) {
        refused.finish(&v);
    }
    Flow::start(&v, restart, FlowStage::Login(pending))
}

pub(super) async fn show_factor(v: &Visit, flow: &Flow, pending: &PendingLogin) -> Reply {
    if let Some(url) = &pending.card_url {
        return flow.show_card(v, url, "").await;
    }
    let t = UserTexts::get(v.language());
    let p = AuthenticatorTexts::get(v.language());
    let requirement = Requirement::for_login(v, Features::read(v).await, false);
    let leads_with_passkey = pending.passkey.is_some()
        && v.query("with").is_empty()
        && (requirement.is_some() || LastMethod::PasswordAndPasskey.is_remembered(v));
    let page = CodePage {
        title: if leads_with_passkey {
            p.use_passkey
        } else {
            t.code_title
        },
        v,
        t,
        user_id: &pending.user_id,
        restart: &retype_url(flow, pending, false),
        p,
        hides_passkey: requirement.is_none() && LastMethod::Code.is_remembered(v),
        requirement,
        passkey: pending.passkey.as_ref().map(ToString::to_string),
        code_page: leads_with_passkey.then(|| code_url(flow)),
        setup: flow.sibling_url("setup", pending),
        recover: flow.sibling_url("recover", pending),
    };
    let mut response = v.page(page.title, Width::Narrow, &page).await?;
    allow_destination(v, &mut response);
    Ok(response)
}

fn code_url(flow: &Flow) -> String {
    format::url(&flow.url(), &[("with", "code")])
}

pub(super) async fn resend(v: &Visit, flow: &Flow, pending: &PendingLogin) -> Reply {
    let request = ResendCodeRequest {
        login_id: pending.login_id.clone(),
        ..Default::default()
    };
    let t = UserTexts::get(v.language());
    match v.call(request).await {
        // The cluster's wait lasts until this login ends, but a new one gets a code at once.
        Err(failure) if failure.is(ErrorReason::RateLimited) => {
            let notice = Notice::new(Tone::Warning, t.resends_used);
            return Ok(v.redirect_with(&retype_url(flow, pending, true), notice));
        }
        resent => resent?,
    };
    let notice = Notice::new(Tone::Neutral, t.resent);
    Ok(v.redirect_with(&code_url(flow), notice))
}

pub(super) async fn verify(
    v: &Visit,
    flow: &Flow,
    pending: &PendingLogin,
    factor: Factor,
) -> Reply {
    let method = if matches!(factor, Factor::Passkey(_)) {
        Some(LastMethod::PasswordAndPasskey)
    } else {
        matches!(factor, Factor::Code(_)).then_some(LastMethod::Code)
    };
    let request = VerifyFactorRequest {
        login_id: pending.login_id.clone(),
        factor: Some(factor),
        user_agent: v.user_agent().to_owned(),
        ..Default::default()
    };
    let verified = match v.call(request).await {
        Ok(verified) => verified,
        Err(failure) if failure.lost_response() => {
            flow.finish(v);
            return Ok(log_in_again(v, &flow.restart_url(), &failure));
        }
        // The factor was right, but the account may not log in here. Another code would not help.
        Err(failure) if is_final(&failure) => return Ok(flow.abort(v, &failure, None)),
        // The login page offers a passkey, and the way to add one. The landing page offers the card.
        Err(failure) if failure.is(ErrorReason::PhishingResistantRequired) => {
            flow.finish(v);
            let page = if Features::read(v).await.passkeys {
                format::url(&flow.sibling_url("login", pending), &[("needs", "passkey")])
            } else {
                v.landing_url()
            };
            return Ok(v.failed(&page, &failure, None));
        }
        Err(failure) if failure.is(REJECTED) => return after_rejection(v, flow, pending, &failure),
        Err(failure) => {
            let response = lead_elsewhere(v, &failure).ok_or(failure)?;
            flow.finish(v);
            return Ok(response);
        }
    };
    flow.finish(v);
    if let Some(method) = method {
        method.remember(v);
    }
    enter(v, verified, &flow.destination).await
}

/// Returns the URL of the form for the password. With `is_open`, it also links to this login.
fn retype_url(flow: &Flow, pending: &PendingLogin, is_open: bool) -> String {
    let refused = if is_open { flow.id.as_str() } else { "" };
    let parameters = [("with", "password"), ("refused", refused)];
    format::url(&flow.sibling_url("login", pending), &parameters)
}

/// Leads back to the password. The cluster does not reveal which input was wrong (S23), and only a
/// new login corrects all of them.
fn after_rejection(v: &Visit, flow: &Flow, pending: &PendingLogin, failure: &Failure) -> Reply {
    let t = UserTexts::get(v.language());
    // A card's challenge counts once.
    if pending.card_url.is_some() {
        return Ok(flow.abort(v, failure, Some(t.card_rejected)));
    }
    let ending = tries::count(v, flow, FlowStage::Login(pending.clone()), failure)?;
    let text = match ending {
        Some(Ending::Expired) => t.login_expired,
        _ if passkey::is_submitted(v) => AuthenticatorTexts::get(v.language()).login_rejected,
        Some(Ending::TriesUsed) | None => t.login_rejected,
    };
    if ending.is_some() {
        flow.finish(v);
    }
    let page = retype_url(flow, pending, ending.is_none());
    Ok(v.failed(&page, failure, Some(text)))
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
        user_name: verified.user_name,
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
        // The earlier login must end even if the new one cannot take over its clients.
        Err(Failure::Cluster(error)) if !error.is_transient() => {
            v.call_as(earlier, LogoutRequest::default()).await.map(drop)
        }
        result => result.map(drop),
    }
}

/// If no login with this option can succeed, leads to the landing page that has the person's options.
fn lead_elsewhere(v: &Visit, failure: &Failure) -> Option<Response> {
    // An application belongs to one area, so only another account can finish its login.
    if failure.is(ErrorReason::WrongPortal) && !is_for_application(v) {
        let other = if v.is_dms() { Area::Ccms } else { Area::Dms };
        let text = UserTexts::get(v.language()).log_in_here;
        return Some(v.redirect_with(other.home(), Notice::new(Tone::Warning, text)));
    }
    let reasons = [
        ErrorReason::WrongPortal,
        ErrorReason::ApplicationDenied,
        ErrorReason::MethodOff,
        ErrorReason::RevocationListOverdue,
        ErrorReason::SessionClosed,
    ];
    let needs_other_option = reasons.iter().any(|reason| failure.is(*reason));
    needs_other_option.then(|| v.failed(&v.landing_url(), failure, None))
}

fn is_final(failure: &Failure) -> bool {
    [
        ErrorReason::NotEnrolled,
        ErrorReason::AccessOnHold,
        ErrorReason::ParticipantSuspended,
    ]
    .iter()
    .any(|reason| failure.is(*reason))
}

/// Returns the URL of the `login`, `setup` or `recover` page, without a destination. Long values are left out,
/// or a flow that holds the URL would not fit in its cookie.
pub(super) fn entry_url(v: &Visit, page: &str, option: &str, user_id: &str) -> String {
    let parameters = [("option", option, 64), ("user", user_id, 48)];
    let parameters = parameters
        .map(|(name, value, bytes_max)| (name, if value.len() <= bytes_max { value } else { "" }));
    format::url(&format!("{}/{page}", v.base()), &parameters)
}

/// Returns the two-factor login page that follows a set-up. `setup_url` is where the set-up began: the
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
