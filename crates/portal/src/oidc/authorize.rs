//! The authorization endpoint: a code for the client, a login, a confirmation or a refusal.
//!
//! No login page redirects here by itself, so a request that keeps failing cannot loop.

use askama::Template;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use prost_types::Timestamp;
use proto::oidc::v1::authorize_response::Next;
use proto::oidc::v1::refusal::Cause;
use proto::oidc::v1::{self as wire, AuthorizeRequest, AuthorizeResponse, BrowserLogins, FormPost};

use super::{PARAMETERS_BYTES_MAX, begin_waiting, browser_logins, login_cookie, too_many_waiting};
use crate::cluster::{Deadline, is_closed};
use crate::i18n::{SsoTexts, UserTexts};
use crate::user::{ClientRequest, Refusal, begin_for_client};
use crate::web::{
    Area, Failure, Reply, Visit, Width, allow_any_form_target, allow_framing_by, format,
    unix_seconds,
};

/// A login has this long, including a 2FA set-up. Later, a URL from the browser's history counts as
/// a new request, which an old login does not satisfy if the client demands a new one.
const START_TIME_SECONDS: i64 = 3600;

#[derive(Template)]
#[template(path = "oidc/form_post.html")]
struct FormPostPage<'a> {
    s: &'a SsoTexts,
    form: &'a FormPost,
}

#[derive(Template)]
#[template(path = "oidc/confirm.html")]
struct ConfirmationPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    s: &'a SsoTexts,
    question: &'a wire::Refusal,
    user_id: &'a str,
    resume_url: &'a str,
}

pub(super) async fn begin(v: Visit) -> Reply {
    let request = ClientRequest {
        parameters: v.path_and_query().1.to_owned(),
        ..ClientRequest::default()
    };
    if request.parameters.len() > PARAMETERS_BYTES_MAX {
        let detail = format!("the parameters have more than {PARAMETERS_BYTES_MAX} bytes");
        return bad_request(&v, &detail).await;
    }
    authorize(&v, request, browser_logins(&v)).await
}

/// Repeats a request after a login, or with the posted confirmation. With `switch`, the person wants
/// to log in as somebody else.
pub(super) async fn resume(v: Visit) -> Reply {
    let Some(mut request) = ClientRequest::decrypt(&v, v.query("request")) else {
        let detail =
            "the link back from the login is damaged, or the portal's cookie key has changed";
        return bad_request(&v, detail).await;
    };
    let is_switch = !v.query("switch").is_empty();
    if is_switch || unix_seconds().saturating_sub(request.issued) > START_TIME_SECONDS {
        request.start_time = None;
    }
    let logins = match is_switch {
        true => BrowserLogins::default(),
        false => browser_logins(&v),
    };
    authorize(&v, request, logins).await
}

/// A person can reload a page, but a client that wants none does not retry. Its request therefore
/// waits as long as those at the token endpoint.
async fn send(v: &Visit, message: AuthorizeRequest) -> Result<AuthorizeResponse, Failure> {
    if !is_silent(&message.parameters) {
        return v.read(message).await;
    }
    let _waiting = begin_waiting().ok_or_else(too_many_waiting)?;
    let cluster = &v.config().cluster;
    Ok(cluster.read(message, Deadline::for_write()).await?)
}

async fn authorize(v: &Visit, mut request: ClientRequest, logins: BrowserLogins) -> Reply {
    // Only a POST has fields, and the middleware has checked that it came from the portal's page.
    let confirmation = v.field("confirmation");
    let message = AuthorizeRequest {
        origin: v.config().origin(),
        parameters: request.parameters.clone(),
        logins: Some(logins),
        start_time: request
            .start_time
            .map(|(seconds, nanos)| Timestamp { seconds, nanos }),
        confirmation: confirmation.to_owned(),
    };
    let next = match send(v, message).await {
        Ok(response) => response.next,
        // No node has verified the redirect URI, and the client wants no page.
        Err(Failure::Cluster(error)) if is_closed(&error) && is_silent(&request.parameters) => {
            let text = "no session is open, and the client_id and redirect_uri cannot be verified";
            return Ok((StatusCode::SERVICE_UNAVAILABLE, text).into_response());
        }
        // The landing page shows the hours, and leads on to the client once a session is open.
        Err(Failure::Cluster(error)) if is_closed(&error) => {
            let landing = format::url(request.area().home(), &[("next", &request.url(v)?)]);
            return Ok(v.redirect(&landing));
        }
        Err(failure) => return Err(failure),
    };
    match next.ok_or(Failure::Internal("Authorize returned no next step"))? {
        Next::RedirectUrl(url) => Ok(v.redirect(&url)),
        Next::FormPost(form) => {
            let s = SsoTexts::get(v.language());
            let mut response = v
                .page(s.back, Width::Narrow, &FormPostPage { s, form: &form })
                .await?;
            allow_any_form_target(&mut response);
            // The node has verified this URL. The page only does what a redirect does in any frame.
            if is_silent(&request.parameters) {
                allow_framing_by(&mut response, &form.url);
            }
            Ok(response)
        }
        Next::Login(login) => {
            let area = Area::from_portal(login.portal()).unwrap_or(Area::Ccms);
            let request = ClientRequest {
                parameters: request.parameters,
                area: Some(area),
                label: login.label,
                method: login.method,
                phishing_resistant: login.phishing_resistant,
                login_hint: login.login_hint,
                start_time: login.start_time.map(|at| (at.seconds, at.nanos)),
                issued: unix_seconds(),
                refused_login: login_cookie(v, area).map(|cookie| cookie.fingerprint()),
            };
            begin_for_client(v, &request).await
        }
        Next::Refusal(refusal) => {
            request.area = Area::from_portal(refusal.portal()).or(request.area);
            let url = request.url(v)?;
            // The page names the person, so it belongs to the area of their login.
            let is_personal = matches!(
                refusal.cause(),
                Cause::Participant | Cause::NoRole | Cause::Unconfirmed
            );
            if (is_personal && request.area() != v.area()) || !confirmation.is_empty() {
                return Ok(v.redirect(&url));
            }
            if refusal.cause() == Cause::Unconfirmed {
                return show_confirmation(v, &refusal, &url).await;
            }
            let switch_url = format!("{url}&switch=1");
            let page = Refusal {
                cause: refusal.cause(),
                application: &refusal.label,
                detail: &refusal.detail,
                reference: &refusal.reference,
                return_url: &refusal.return_url,
                return_form: refusal.return_form.as_ref(),
                switch_url: &switch_url,
            };
            page.show(v).await
        }
    }
}

async fn show_confirmation(v: &Visit, question: &wire::Refusal, resume_url: &str) -> Reply {
    let cookie = v.login_cookie().ok_or(Failure::LoginRequired)?;
    let page = ConfirmationPage {
        v,
        t: UserTexts::get(v.language()),
        s: SsoTexts::get(v.language()),
        question,
        user_id: &cookie.user_name,
        resume_url,
    };
    let mut response = v.page(page.s.confirm_title, Width::Narrow, &page).await?;
    allow_any_form_target(&mut response);
    Ok(response)
}

fn is_silent(parameters: &str) -> bool {
    let mut pairs = url::form_urlencoded::parse(parameters.as_bytes());
    pairs.any(|(name, value)| name == "prompt" && value.split(' ').any(|one| one == "none"))
}

async fn bad_request(v: &Visit, detail: &str) -> Reply {
    let page = Refusal {
        cause: Cause::BadRequest,
        detail,
        ..Refusal::default()
    };
    page.show(v).await
}
