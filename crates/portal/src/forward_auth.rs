//! The endpoint that a reverse proxy calls before it passes a request to an application.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::header::{LOCATION, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use url::Url;

use crate::config::{Application, Config};
use crate::web::{Area, CookieJar, Failure, Login, LoginCookie, Site, format};

pub(crate) fn routes(site: Arc<Site>) -> Router {
    Router::new()
        .route("/forward-auth/{id}", any(check))
        .with_state(site)
}

/// Returns 200 with identity headers, or a refusal whose `Location` says where to send the person.
/// nginx accepts only 401 and 403 as refusals. Proxies that relay the response add `?redirect`.
async fn check(
    State(site): State<Arc<Site>>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let config = &site.config;
    let Some(application) = config.applications.iter().find(|known| known.id == id) else {
        return (StatusCode::NOT_FOUND, "no such [[application]]\n").into_response();
    };
    let info = config.cluster.info().await;
    let institution = info.as_ref().and_then(|info| info.institution.as_ref());
    let Some(area) = Area::from_scope(&application.scope, institution) else {
        let scope = &application.scope;
        tracing::warn!(
            "the cluster has no scope {scope}, which [[application]] {id} needs; see `tidemark institution show`"
        );
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "the cluster has no such scope\n",
        )
            .into_response();
    };
    let (status, page) = match active_login(config, application, area, &headers).await {
        Ok(Some(login)) if login.functions_open => return identity(&login, &headers),
        Ok(Some(_)) => (StatusCode::FORBIDDEN, format!("{}/account", area.base())),
        Ok(None) => {
            let next = original_url(&headers).filter(|url| application.covers(url));
            let next = next.and_then(|url| config.allowed_destination(url.as_str()));
            let next = next.unwrap_or_else(|| application.url.to_string());
            let page = format::url(area.home(), &[("next", &next)]);
            (StatusCode::UNAUTHORIZED, page)
        }
        Err(error) => {
            Failure::from(error).log();
            return (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "5")]).into_response();
        }
    };
    let redirect = query.is_some_and(|query| query.split('&').any(|name| name == "redirect"));
    let status = if redirect {
        StatusCode::SEE_OTHER
    } else {
        status
    };
    let origin = config.public_url.origin().ascii_serialization();
    (status, [(LOCATION, origin + &page)]).into_response()
}

async fn active_login(
    config: &Config,
    application: &Application,
    area: Area,
    headers: &HeaderMap,
) -> Result<Option<Login>, client::Error> {
    let jar = CookieJar::from_headers(headers, config.cookie_security);
    let Some(cookie) = LoginCookie::read(&jar, &config.cookie_keys, area) else {
        return Ok(None);
    };
    let scope = &application.scope;
    let token = config
        .cluster
        .introspect(&cookie.token, area.portal(), scope);
    let token = token.await?;
    Ok(token.map(|token| Login::new(cookie, token)))
}

/// Sets every header on every response, so that a proxy always overwrites what a client sent.
fn identity(login: &Login, request: &HeaderMap) -> Response {
    let method = if login.by_card { "smartcard" } else { "otp" };
    let carry_forward = if login.on_branch { "false" } else { "true" };
    let mut response = [
        ("x-tidemark-user", login.user_id()),
        ("x-tidemark-participant", login.participant_id()),
        ("x-tidemark-scopes", &login.scopes.join(" ")),
        ("x-tidemark-method", method),
        ("x-tidemark-carry-forward", carry_forward),
    ]
    .into_response();
    // The application gets its own cookies, but not the one that holds the login.
    if let Ok(cookies) = HeaderValue::from_bytes(&CookieJar::foreign(request)) {
        response.headers_mut().insert("x-tidemark-cookie", cookies);
    }
    response
}

/// The URL that the person asked for, as nginx, Traefik or Caddy report it. It is not trusted.
fn original_url(headers: &HeaderMap) -> Option<Url> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    if let Some(url) = header("x-original-url") {
        return url.parse().ok();
    }
    let (scheme, host) = (header("x-forwarded-proto")?, header("x-forwarded-host")?);
    format!("{scheme}://{host}{}", header("x-forwarded-uri")?)
        .parse()
        .ok()
}
