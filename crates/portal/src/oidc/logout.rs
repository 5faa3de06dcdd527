//! RP-initiated logout: a client sends the browser here to end the login.

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;
use proto::oidc::v1::{CallEndpointRequest, CheckLogoutRequest, CheckLogoutResponse, Endpoint};

use super::{PARAMETERS_BYTES_MAX, browser_logins, login_cookie};
use crate::i18n::{SsoTexts, UserTexts};
use crate::user::end_browser_login;
use crate::web::{Area, END_SESSION_PATH, Reply, Visit, Width, allow_any_form_target};

/// The page that follows a logout, unless the person returns to the client.
pub(super) const DONE_PATH: &str = "/oauth2/logged-out";

#[derive(Template)]
#[template(path = "oidc/logout.html")]
struct LogoutPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    s: &'a SsoTexts,
    application: &'a str,
    /// Why the person will not return to the client; empty if the request is valid.
    warning: &'a str,
    detail: &'a str,
    user_id: Option<&'a str>,
    /// Whether the request names a login that this browser does not have.
    is_elsewhere: bool,
}

#[derive(Template)]
#[template(path = "oidc/logged_out.html")]
struct DonePage<'a> {
    v: &'a Visit,
    title: &'a str,
    text: &'a str,
}

/// Has the cluster validate the request. Returns `None` if it cannot be reached.
async fn check(v: &Visit) -> Option<CheckLogoutResponse> {
    let parameters = v.path_and_query().1;
    if parameters.len() > PARAMETERS_BYTES_MAX {
        return Some(CheckLogoutResponse {
            problem: format!("the parameters have more than {PARAMETERS_BYTES_MAX} bytes"),
            ..Default::default()
        });
    }
    let request = CheckLogoutRequest {
        origin: v.config().origin(),
        parameters: parameters.to_owned(),
        logins: Some(browser_logins(v)),
    };
    v.read(request)
        .await
        .inspect_err(|failure| failure.log())
        .ok()
}

pub(super) async fn begin(v: Visit) -> Reply {
    let (checked, s) = (check(&v).await, SsoTexts::get(v.language()));
    let is_administrator = match checked
        .as_ref()
        .and_then(|checked| Area::from_portal(checked.portal()))
    {
        Some(area) => area == Area::Dms,
        None => v.login_cookie().is_none() && login_cookie(&v, Area::Dms).is_some(),
    };
    if is_administrator && !v.is_dms() {
        let (base, query) = (Area::Dms.base(), v.path_and_query().1);
        return Ok(v.redirect(&format!("{base}{END_SESSION_PATH}?{query}")));
    }
    let (status, warning) = match &checked {
        None => (StatusCode::SERVICE_UNAVAILABLE, s.logout_unchecked),
        Some(checked) if !checked.problem.is_empty() => (StatusCode::BAD_REQUEST, s.logout_invalid),
        // The cluster's waiver holds only for the login that it has checked.
        Some(checked) if checked.confirm || (v.is_dms() && !is_administrator) => {
            (StatusCode::OK, "")
        }
        Some(checked) => return Ok(log_out(&v, checked).await),
    };
    let (checked, cookie) = (checked.unwrap_or_default(), v.login_cookie());
    let page = LogoutPage {
        v: &v,
        t: UserTexts::get(v.language()),
        s,
        application: &checked.label,
        warning,
        detail: &checked.problem,
        is_elsewhere: checked.is_elsewhere,
        user_id: cookie.map(|cookie| cookie.user_name.as_str()),
    };
    let mut response = v.page(v.common().log_out, Width::Narrow, &page).await?;
    *response.status_mut() = status;
    allow_any_form_target(&mut response);
    Ok(response)
}

/// Receives the page's own form. The page middleware turns a client's POST into a GET.
pub(super) async fn confirm(v: Visit) -> Response {
    let checked = check(&v).await.unwrap_or_default();
    log_out(&v, &checked).await
}

/// Ends the login that the request's hint names. Returns whether the cluster confirmed it.
async fn end_elsewhere(v: &Visit) -> bool {
    let request = CallEndpointRequest {
        origin: v.config().origin(),
        endpoint: Endpoint::EndSession.into(),
        parameters: v.path_and_query().1.to_owned(),
        ..Default::default()
    };
    let ended = v.read(request).await.inspect_err(|failure| failure.log());
    ended.is_ok_and(|response| response.status == 200)
}

async fn log_out(v: &Visit, checked: &CheckLogoutResponse) -> Response {
    let redirect_url = &checked.redirect_url;
    let done = format!("{}{DONE_PATH}", v.base());
    match end_browser_login(v).await && (!checked.is_elsewhere || end_elsewhere(v).await) {
        // The client would report a complete logout, while the other clients stay logged in.
        false => v.redirect(&format!("{done}?unconfirmed=1")),
        true if redirect_url.is_empty() => v.redirect(&done),
        true => v.redirect(redirect_url),
    }
}

pub(super) async fn show_done(v: Visit) -> Reply {
    if v.login_cookie().is_some() {
        return Ok(v.redirect(&format!("{}/logout", v.base())));
    }
    let s = SsoTexts::get(v.language());
    let (title, text) = match v.query("unconfirmed") {
        "" => (s.logged_out_title, s.logged_out),
        _ => (s.unconfirmed_title, s.unconfirmed),
    };
    v.page(title, Width::Narrow, &DonePage { v: &v, title, text })
        .await
}
