//! The page that people get in place of an application during an outage.
//!
//! It holds its stylesheet, font and logo, so it works on the application's origin. A proxy can also keep
//! a copy for when the portal itself is down.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::http::header::{ACCEPT_LANGUAGE, CONTENT_SECURITY_POLICY, RETRY_AFTER};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use data_encoding::BASE64;
use proto::auth::v1::ListLandingOptionsResponse;
use ring::digest::{SHA256, digest};

use crate::cluster::Deadline;
use crate::i18n::{CommonTexts, Language, translation};
use crate::web::Site;

/// Only a portal that has never reached the cluster waits, for the institution's name.
const FIRST_INFO_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Template)]
#[template(path = "outage.html")]
struct OutagePage<'a> {
    stylesheet: &'a str,
    logo: String,
    has_wordmark: bool,
    links: Vec<(&'a str, &'a str)>,
    footer_label: &'a str,
    brand: &'a str,
    language: Language,
    title: &'a str,
    /// One for each language, because a saved copy cannot choose.
    messages: Vec<Message<'a>>,
}

struct Message<'a> {
    language: Language,
    c: &'static CommonTexts,
    support: &'a str,
}

/// Serves the page to a proxy that cannot relay the body of a forward-auth response.
pub(super) async fn show(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    let deadline = Deadline::after(FIRST_INFO_TIMEOUT);
    let info = site.config.cluster.cached_info(deadline).await;
    page(&site, info.as_deref(), &headers)
}

pub(super) fn page(
    site: &Site,
    info: Option<&ListLandingOptionsResponse>,
    headers: &HeaderMap,
) -> Response {
    let institution = info.and_then(|info| info.institution.as_ref());
    let support = info.and_then(|info| info.support.as_ref()?.text.as_ref());
    let accepted = headers.get(ACCEPT_LANGUAGE);
    let accepted = accepted.and_then(|value| value.to_str().ok());
    let brand = &site.config.brand;
    let offered = brand.offered(institution);
    let language = offered.negotiate(accepted.unwrap_or_default());
    let name = institution.and_then(|known| known.name.as_ref());
    let languages =
        std::iter::once(language).chain(offered.iter().filter(|other| *other != language));
    let messages = languages.map(|language| Message {
        language,
        c: CommonTexts::get(language),
        support: translation(language, support),
    });
    let stylesheet = site.assets.standalone_stylesheet();
    let image = brand.header_image();
    let logo = BASE64.encode(&image.bytes);
    let page = OutagePage {
        stylesheet,
        logo: format!("data:{};base64,{logo}", image.media_type),
        has_wordmark: brand.wordmark.is_some(),
        links: brand.footer_links(language),
        footer_label: CommonTexts::get(language).footer_navigation,
        brand: match name.is_some() && brand.has_default_name() {
            true => translation(language, name),
            false => brand.name.get(language),
        },
        language,
        title: CommonTexts::get(language).unavailable_title,
        messages: messages.collect(),
    };
    let hash = BASE64.encode(digest(&SHA256, stylesheet.as_bytes()).as_ref());
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{hash}'; img-src data:; font-src data:; \
         base-uri 'none'; frame-ancestors 'none'; form-action 'none'"
    );
    let headers = [
        (RETRY_AFTER, "5".to_owned()),
        (CONTENT_SECURITY_POLICY, policy),
    ];
    let html = page.render().unwrap_or_else(|_| page.title.to_owned());
    (StatusCode::SERVICE_UNAVAILABLE, headers, Html(html)).into_response()
}
