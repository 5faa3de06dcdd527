//! What happens around every handler: form checks, error pages, cookies and security headers.

use std::net::IpAddr;
use std::sync::Arc;

use askama::Template;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_SECURITY_POLICY, RETRY_AFTER, X_FRAME_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use url::Url;

use super::cookies::unix_seconds;
use super::failure::{Failure, Reply};
use super::form::{UnsentForm, is_cross_origin};
use super::format;
use super::layout::{Notice, Tone, Width};
use super::site::Site;
use super::submissions::Outcome;
use super::upload::UPLOAD_PATH;
use super::visit::Visit;
use super::waiting;
use crate::cluster::Deadline;
use crate::config::RESUME_PATH;
use crate::i18n::{CommonTexts, ConsoleTexts};
use crate::keys::fingerprint;

const BASE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
                           font-src 'self'; connect-src 'self'; base-uri 'none'; frame-ancestors 'none'";

const OPENER_POLICY: &str = "cross-origin-opener-policy";
/// The OpenID Connect pages, to which any site may post a request.
pub(crate) const AUTHORIZE_PATH: &str = "/oauth2/authorize";
pub(crate) const END_SESSION_PATH: &str = "/oauth2/logout";

/// The address at the other end of the connection, as a request extension.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerAddress(pub(crate) IpAddr);

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    c: &'a CommonTexts,
    title: &'a str,
    text: &'a str,
    reference: &'a str,
    retry: Option<String>,
    home: &'a str,
}

/// Runs a page's handler. No POST reaches a handler without a valid form token.
pub(crate) async fn handle_page(
    State(site): State<Arc<Site>>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let body = super::upload::read_form(&parts, body).await;
    let is_form = !parts.method.is_safe();
    let form = body.clone().filter(|_| is_form).unwrap_or_default();
    let deadline = Deadline::for_page();
    let info = site.config.cluster.cached_info(deadline).await;
    let visit = parts.extensions.get::<PeerAddress>().and_then(|peer| {
        let proxies = &site.config.trusted_proxies;
        if let Some((proxy, problem)) = proxies.problem(peer.0, &parts.headers) {
            site.proxy_log.warn(proxy, problem);
        }
        let address = proxies.client_address(peer.0, &parts.headers);
        Visit::new(Arc::clone(&site), info, &parts, address, &form, deadline)
    });
    let Some(visit) = visit else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    if is_form
        && body.is_some()
        && let Some(url) = client_post_as_get(&visit, &form)
    {
        return visit.redirect(&url);
    }
    if is_form && let Some(refusal) = check_form(&visit, &parts.headers, body.is_some()).await {
        return finish(&visit, refusal);
    }
    if !is_form && let Some(reply) = Box::pin(waiting::poll(&visit, &site.room)).await {
        return Box::pin(conclude(&visit, reply)).await;
    }

    // The form token in the body is unique to one browser and one rendering of the page. The card
    // listener's redirect is a GET, but spends a proof, so its flow cookie stands in for the token.
    let url = parts.uri.to_string();
    let key = if is_form {
        Some(fingerprint(&[url.as_bytes(), &form]))
    } else if parts.uri.path().contains("/continue/") && !visit.query("proof").is_empty() {
        let flow = format!("flow-{}", format::last_segment(parts.uri.path()));
        let cookie = visit.jar().get(&flow);
        cookie.map(|cookie| fingerprint(&[url.as_bytes(), cookie.as_bytes()]))
    } else {
        None
    };
    parts.extensions.insert(visit.clone());
    let request = Request::from_parts(parts, Body::from(form));
    let (submitter, waiter) = (visit.clone(), visit.clone());
    let handler = Box::pin(async move {
        let mut response = next.run(request).await;
        if let Some(failure) = response.extensions_mut().remove::<Failure>() {
            response = report(&visit, &failure).await;
        }
        finish(&visit, response)
    });
    let Some(key) = key else {
        return handler.await;
    };
    let waits = async move { waiter.call_context().wait.needs_page().await };
    match site.room.submissions.run_once(key, handler, waits).await {
        Outcome::Done(response) => response,
        Outcome::Waiting(id) => {
            let mut response = waiting::redirect(&submitter, id);
            allow_popup(&submitter, response.headers_mut());
            response
        }
    }
}

async fn conclude(visit: &Visit, reply: Reply) -> Response {
    match reply {
        Ok(response) => finish(visit, response),
        Err(failure) => finish(visit, report(visit, &failure).await),
    }
}

/// Returns the URL that repeats an application's POST as a GET. Browsers send no `Lax` cookie with a
/// POST from another site.
fn client_post_as_get(visit: &Visit, form: &[u8]) -> Option<String> {
    let (path, query) = visit.path_and_query();
    let is_confirmation = !visit.field("form").is_empty();
    (path == AUTHORIZE_PATH || (path == END_SESSION_PATH && !is_confirmation)).then(|| {
        let pairs = [query.as_bytes(), form]
            .into_iter()
            .flat_map(url::form_urlencoded::parse);
        let mut encoded = url::form_urlencoded::Serializer::new(String::new());
        format!("{path}?{}", encoded.extend_pairs(pairs).finish())
    })
}

/// Returns the response for a form that must not reach its handler.
async fn check_form(visit: &Visit, headers: &HeaderMap, complete: bool) -> Option<Response> {
    let texts = visit.common();
    let foreign = is_cross_origin(headers, &visit.config().public_url);
    let (status, text) = match visit.submitted() {
        _ if !complete && visit.url_without_language() == UPLOAD_PATH => {
            let text = ConsoleTexts::get(visit.language()).file_too_large;
            return Some(visit.failed(UPLOAD_PATH, &Failure::field("file", text), None));
        }
        _ if !complete => (StatusCode::PAYLOAD_TOO_LARGE, texts.form_too_large),
        Some(token) if !foreign => {
            // Logging out must work from a page of any age.
            let is_logout = visit.url_without(&["lang", "next"]).ends_with("/logout");
            let expired = token.is_expired(unix_seconds()) && !is_logout;
            let notice = || Notice::new(Tone::Bad, texts.form_expired);
            if expired {
                // The login has usually ended too, so the page will lead to the login first.
                visit.keep_unsent_form();
            }
            return expired.then(|| visit.redirect_with(&token.page, notice()));
        }
        _ => (StatusCode::FORBIDDEN, texts.form_rejected),
    };
    let notice = Notice::new(Tone::Bad, text);
    Some(error_page(visit, status, texts.form_rejected_title, &notice).await)
}

async fn report(visit: &Visit, failure: &Failure) -> Response {
    let form_page = visit.submitted().map(|token| token.page.clone());
    if matches!(failure, Failure::LoginRequired) {
        let page = form_page.unwrap_or_else(|| visit.url_without_language());
        let next = visit
            .config()
            .allowed_destination(&page)
            .unwrap_or_default();
        let landing = format::url(visit.home(), &[("next", &next)]);
        visit.remove_login_cookie();
        let unsent = visit.load::<UnsentForm>(UnsentForm::COOKIE);
        if visit.submitted().is_some() || unsent.is_some_and(|form| form.page == page) {
            visit.keep_unsent_form();
            let notice = Notice::new(Tone::Warning, visit.common().form_after_login_ended);
            return visit.redirect_with(&landing, notice);
        }
        return match visit.login_cookie() {
            Some(_) => visit.failed(&landing, failure, None),
            None => visit.redirect(&landing),
        };
    }
    if let Some(page) = form_page {
        return visit.failed(&page, failure, None);
    }
    failure.log();
    let (status, texts) = (failure.status(), visit.common());
    let title = match status {
        StatusCode::NOT_FOUND => texts.not_found_title,
        StatusCode::SERVICE_UNAVAILABLE => texts.unavailable_title,
        _ => texts.problem,
    };
    error_page(
        visit,
        status,
        title,
        &failure.notice(visit.language(), false),
    )
    .await
}

async fn error_page(visit: &Visit, status: StatusCode, title: &str, notice: &Notice) -> Response {
    let temporary = status == StatusCode::SERVICE_UNAVAILABLE;
    // The start page would lose a client's request, which is in this page's URL.
    let path = visit.path_and_query().0;
    let is_for_client = path == AUTHORIZE_PATH || path.ends_with(RESUME_PATH);
    let body = ErrorPage {
        c: visit.common(),
        title,
        text: &notice.text,
        reference: &notice.reference,
        retry: (temporary || is_for_client).then(|| visit.url_without_language()),
        home: &visit.landing_url(),
    };
    let mut response = (status, visit.page(title, Width::Narrow, &body).await).into_response();
    if temporary {
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from(5));
    }
    response
}

fn finish(visit: &Visit, mut response: Response) -> Response {
    let headers = response.headers_mut();
    visit.jar().write_to(headers);
    allow_popup(visit, headers);
    response
}

fn allow_popup(visit: &Visit, headers: &mut HeaderMap) {
    let path = visit.path_and_query().0;
    if may_be_in_popup(
        path.strip_prefix(visit.base()).unwrap_or(path),
        visit.query("next"),
    ) {
        headers.insert(OPENER_POLICY, HeaderValue::from_static("unsafe-none"));
    }
}

/// Whether a page of an area is on the way from an OpenID Connect client and back. A popup loses its
/// opener if any response on that way, even a redirect, has an opener policy.
fn may_be_in_popup(path: &str, next: &str) -> bool {
    let is_login = matches!(
        path,
        "" | "/" | "/login" | "/setup" | "/recover" | "/forgot"
    ) || path.starts_with("/continue/");
    path.starts_with("/oauth2/")
        || path == "/card/return"
        || (is_login && next.contains(RESUME_PATH))
}

/// Lets the page's form end at any origin. Chromium applies `form-action` to every redirect after a
/// form, and an application may redirect anywhere once the person has logged in.
pub(crate) fn allow_any_form_target(response: &mut Response) {
    let policy = HeaderValue::from_static(BASE_POLICY);
    response
        .headers_mut()
        .insert(CONTENT_SECURITY_POLICY, policy);
}

/// Like `allow_any_form_target`, and also lets the origin of `url` frame the page. A URL without a
/// web origin changes nothing.
pub(crate) fn allow_framing_by(response: &mut Response, url: &str) {
    let origin = Url::parse(url).map(|url| url.origin().ascii_serialization());
    // A URL's host may contain characters that have a meaning in a policy.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":/.-".contains(&byte);
    if let Ok(origin) = origin
        && origin.starts_with("http")
        && origin.bytes().all(is_plain)
        && let Ok(policy) = BASE_POLICY
            .replace(
                "frame-ancestors 'none'",
                &format!("frame-ancestors {origin}"),
            )
            .try_into()
    {
        let headers = response.headers_mut();
        headers.insert(CONTENT_SECURITY_POLICY, policy);
    }
}

/// Adds the security headers.
pub fn secure_headers(headers: &mut HeaderMap) {
    let policy = HeaderValue::try_from(format!("{BASE_POLICY}; form-action 'self'"));
    let policy = policy.unwrap_or(HeaderValue::from_static("default-src 'none'"));
    // A page may bring its own policy.
    let policy = headers.entry(CONTENT_SECURITY_POLICY).or_insert(policy);
    let policy = policy.to_str().unwrap_or_default();
    // The older header cannot name an origin.
    if !policy.contains("frame-ancestors http") {
        headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    }
    for (name, value) in [
        ("cache-control", "no-store"),
        (OPENER_POLICY, "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        // `no-referrer` would make browsers send `Origin: null` with the portal's own forms.
        ("referrer-policy", "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_web_origin_may_frame_a_page() {
        for (url, ancestors) in [
            ("https://App.example:443/cb?a=b", "https://app.example"),
            ("http://127.0.0.1:49152/cb", "http://127.0.0.1:49152"),
            ("com.example.app:/back", "'none'"),
            ("https://a.example;sandbox/", "'none'"),
            ("https://*.example/", "'none'"),
        ] {
            let mut response = Response::default();
            allow_any_form_target(&mut response);
            allow_framing_by(&mut response, url);
            secure_headers(response.headers_mut());
            let headers = response.headers();
            let policy = headers[CONTENT_SECURITY_POLICY].to_str().unwrap();
            assert_eq!(policy.split_once("frame-ancestors ").unwrap().1, ancestors);
            assert_eq!(headers.contains_key(X_FRAME_OPTIONS), ancestors == "'none'");
        }
    }

    #[test]
    fn only_the_pages_of_a_clients_login_keep_their_opener() {
        let resume = "/dms/oauth2/resume?request=x";
        for path in ["", "/", "/login", "/setup", "/recover", "/continue/1"] {
            assert!(may_be_in_popup(path, resume), "{path}");
            assert!(!may_be_in_popup(path, "/account"), "{path}");
        }
        assert!(may_be_in_popup(AUTHORIZE_PATH, ""));
        assert!(may_be_in_popup("/card/return", ""));
        assert!(!may_be_in_popup("/account", resume));
    }
}
