//! The embedded stylesheet, scripts and logo.

use axum::Router;
use axum::body::Bytes;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::routing::get;

use crate::config::Brand;
use crate::keys::fingerprint;

const STYLESHEET: &str = include_str!("../../assets/portal.css");
const SCRIPT: &[u8] = include_bytes!("../../assets/portal.js");
const PASSKEY_SCRIPT: &[u8] = include_bytes!("../../assets/passkey.js");

/// The static files of a brand.
#[derive(Debug, Clone)]
pub struct Assets {
    pub(super) brand: Brand,
    stylesheet: String,
    /// Part of every asset URL, so that browsers may cache the files.
    pub(super) version: String,
}

impl Assets {
    /// Applies the brand's colours to the stylesheet.
    #[must_use]
    pub fn new(brand: Brand) -> Self {
        let (colour, accent) = (brand.colour, brand.accent);
        let css = format!(":root {{ --brand: {colour}; --accent: {accent}; }}\n{STYLESHEET}");
        Self {
            version: fingerprint(&[css.as_bytes(), SCRIPT, PASSKEY_SCRIPT, &brand.logo.bytes]),
            stylesheet: css,
            brand,
        }
    }

    pub(crate) fn stylesheet(&self) -> &str {
        &self.stylesheet
    }

    /// Returns the routes under `/assets` that the layout refers to.
    pub fn routes(&self) -> Router {
        let file = |media_type: &'static str, bytes: Bytes| {
            let headers = [(CONTENT_TYPE, media_type), (CACHE_CONTROL, "max-age=86400")];
            get(move || std::future::ready((headers.clone(), bytes.clone())))
        };
        let logo = &self.brand.logo;
        Router::new()
            .route(
                "/assets/portal.css",
                file("text/css; charset=utf-8", self.stylesheet.clone().into()),
            )
            .route(
                "/assets/portal.js",
                file("text/javascript", Bytes::from_static(SCRIPT)),
            )
            .route(
                "/assets/passkey.js",
                file("text/javascript", Bytes::from_static(PASSKEY_SCRIPT)),
            )
            .route("/assets/logo", file(logo.media_type, logo.bytes.clone()))
    }
}
