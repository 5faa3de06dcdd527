//! The embedded stylesheet and scripts, and the brand's images and font.

use axum::Router;
use axum::body::Bytes;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::routing::get;
use data_encoding::BASE64;

use crate::config::{Brand, Colour, Font, Logo};
use crate::keys::fingerprint;

const STYLESHEET: &str = include_str!("../../assets/portal.css");
const CONSOLE_STYLESHEET: &str = include_str!("../../assets/console.css");
const SCRIPT: &[u8] = include_bytes!("../../assets/portal.js");
const PASSKEY_SCRIPT: &[u8] = include_bytes!("../../assets/passkey.js");
/// Drawing programs put an SVG's colours in styles, and embed its bitmaps and fonts. The sandbox keeps
/// a file that is opened by itself away from the portal's origin.
const IMAGE_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; \
                            font-src data:; frame-ancestors 'none'; sandbox";

/// The static files of a brand.
#[derive(Debug, Clone)]
pub struct Assets {
    pub(super) brand: Brand,
    stylesheet: String,
    standalone_stylesheet: String,
    /// Part of every asset URL, so that browsers may cache the files.
    pub(super) version: String,
}

/// Returns the stylesheet in the brand's colours. `font_url` gives the place of its font.
fn stylesheet(brand: &Brand, font_url: impl Fn(&Font) -> String) -> String {
    let (fill, accent) = (brand.colour, brand.accent);
    let (readable, label) = (fill.readable(), fill.label());
    // Hovering moves a button's colour away from that of its text.
    let hover = if label == Colour::WHITE {
        "#0002"
    } else {
        "#fff4"
    };
    let font = brand.font.as_ref().map(|font| {
        format!(
            "@font-face {{ font-family: tidemark-brand; src: url(\"{}\"); font-display: swap; }}\n",
            font_url(font)
        )
    });
    format!(
        ":root {{ --brand: {readable}; --fill: {fill}; --on-fill: {label}; --hover: {hover}; \
         --accent: {accent}; }}\n{}{STYLESHEET}{CONSOLE_STYLESHEET}",
        font.unwrap_or_default()
    )
}

impl Assets {
    /// Applies the brand's colours and font to the stylesheet.
    #[must_use]
    pub fn new(brand: Brand) -> Self {
        let css = stylesheet(&brand, |font| {
            format!("/assets/font?v={}", fingerprint(&[&font.bytes]))
        });
        let standalone_stylesheet = stylesheet(&brand, |font| {
            format!(
                "data:{};base64,{}",
                font.media_type,
                BASE64.encode(&font.bytes)
            )
        });
        let (logo, header) = (&brand.logo.bytes, &brand.header_image().bytes);
        Self {
            version: fingerprint(&[css.as_bytes(), SCRIPT, PASSKEY_SCRIPT, logo, header]),
            stylesheet: css,
            standalone_stylesheet,
            brand,
        }
    }

    /// Appends rules that only one listener's pages need.
    pub(crate) fn with_styles(mut self, css: &str) -> Self {
        self.stylesheet.push_str(css);
        self.version = fingerprint(&[self.version.as_bytes(), css.as_bytes()]);
        self
    }

    /// The stylesheet with its font inside, for a page that can load no other file.
    pub(crate) fn standalone_stylesheet(&self) -> &str {
        &self.standalone_stylesheet
    }

    /// Returns the routes under `/assets` that the layout refers to.
    pub fn routes(&self) -> Router {
        let file = |media_type: &'static str, bytes: Bytes| {
            let headers = [(CONTENT_TYPE, media_type), (CACHE_CONTROL, "max-age=86400")];
            get(move || std::future::ready((headers.clone(), bytes.clone())))
        };
        let image = |image: &Logo| {
            let headers = [
                (CONTENT_TYPE, image.media_type),
                (CACHE_CONTROL, "max-age=86400"),
                (CONTENT_SECURITY_POLICY, IMAGE_POLICY),
            ];
            let bytes = image.bytes.clone();
            get(move || std::future::ready((headers.clone(), bytes.clone())))
        };
        let mut router = Router::new();
        if let Some(wordmark) = &self.brand.wordmark {
            router = router.route("/assets/wordmark", image(wordmark));
        }
        if let Some(font) = &self.brand.font {
            router = router.route("/assets/font", file(font.media_type, font.bytes.clone()));
        }
        router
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
            .route("/assets/logo", image(&self.brand.logo))
    }
}
