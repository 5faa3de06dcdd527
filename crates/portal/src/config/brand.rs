//! The name, images, colours, font, links and languages of the portal.

use std::path::Path;

use axum::body::Bytes;
use serde::Deserialize;
use url::Url;

use super::colour::Colour;
use super::input::{self, ConfigError};
use crate::i18n::{Language, Languages, Translated};

const LINKS_MAX: usize = 8;
const LABEL_CHARS_MAX: usize = 60;
const URL_BYTES_MAX: usize = 512;
const DEFAULT_NAME: &str = "tidemark";

/// How the portal presents itself.
#[derive(Debug, Clone)]
pub struct Brand {
    /// Shown in the header and in page titles. The default gives way to the institution's name.
    pub name: Translated,
    /// Shown in the header on white, and as the page icon.
    pub logo: Logo,
    /// An image that includes the name. It replaces the logo and the name in the header.
    pub wordmark: Option<Logo>,
    /// The font of all text but a drill's notices.
    pub font: Option<Font>,
    /// The links in every page's footer.
    pub links: Vec<FooterLink>,
    /// Buttons and the navigation bar. Links use it too, darkened if it is too light to read.
    pub colour: Colour,
    /// Decorative rules. Never behind or in text.
    pub accent: Colour,
    /// The catalogues of texts, and the default language.
    pub languages: Languages,
}

impl Default for Brand {
    fn default() -> Self {
        Self {
            name: Translated {
                en: DEFAULT_NAME.to_owned(),
                others: std::collections::BTreeMap::new(),
            },
            logo: Logo {
                media_type: "image/svg+xml",
                bytes: Bytes::from_static(include_bytes!("../../assets/logo.svg")),
            },
            wordmark: None,
            font: None,
            links: Vec::new(),
            colour: Colour([0x12, 0x35, 0x5b]),
            accent: Colour([0x14, 0xb8, 0xa6]),
            languages: Languages::default(),
        }
    }
}

impl Brand {
    /// The institution's languages that have a catalogue; all of them until the cluster has responded.
    pub(crate) fn offered(&self, institution: Option<&proto::auth::v1::Institution>) -> Languages {
        institution.map_or_else(
            || self.languages.clone(),
            |known| self.languages.only(&known.languages),
        )
    }

    /// Returns the label and the URL of each link.
    pub(crate) fn footer_links(&self, language: Language) -> Vec<(&str, &str)> {
        let links = self.links.iter();
        Vec::from_iter(links.map(|link| (link.label.get(language), link.url.as_str())))
    }

    pub(crate) fn header_image(&self) -> &Logo {
        self.wordmark.as_ref().unwrap_or(&self.logo)
    }

    pub(crate) fn has_default_name(&self) -> bool {
        self.name.en == DEFAULT_NAME
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.name.en.trim().is_empty() {
            return Err(ConfigError::new("brand.name", "en must not be empty"));
        }
        if self.links.len() > LINKS_MAX {
            let why = format!("{} links; at most {LINKS_MAX}", self.links.len());
            return Err(ConfigError::new("brand.links", why));
        }
        for (number, link) in (1..).zip(&self.links) {
            if let Some(why) = link.problem() {
                let why = format!("link {number}: {why}");
                return Err(ConfigError::new("brand.links", why));
            }
        }
        Ok(())
    }
}

/// A link in the footer. The timetable's links cannot serve there: they come from the cluster, and
/// the outage page and the status page must work without it.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FooterLink {
    /// Its text.
    pub label: Translated,
    /// An `https` URL.
    pub url: String,
}

impl FooterLink {
    fn problem(&self) -> Option<String> {
        let mut labels = self.label.others.values().chain([&self.label.en]);
        let is_too_long = labels.any(|text| text.chars().count() > LABEL_CHARS_MAX);
        if is_too_long || self.label.en.trim().is_empty() {
            return Some(format!("label must have 1 to {LABEL_CHARS_MAX} characters"));
        }
        let is_valid = self.url.starts_with("https://")
            && self.url.len() <= URL_BYTES_MAX
            && !self.url.contains(char::is_whitespace)
            && Url::parse(&self.url)
                .is_ok_and(|url| url.username().is_empty() && url.password().is_none());
        (!is_valid).then(|| {
            format!(
                "url must be an address such as https://www.example.com/privacy, of at most \
                 {URL_BYTES_MAX} bytes and without a user name"
            )
        })
    }
}

/// An image file.
#[derive(Debug, Clone)]
pub struct Logo {
    /// Its `Content-Type`.
    pub media_type: &'static str,
    /// Its contents.
    pub bytes: Bytes,
}

impl Logo {
    pub(super) fn load(setting: &'static str, path: &Path) -> Result<Self, ConfigError> {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let media_type = match extension.to_str() {
            Some("svg") => "image/svg+xml",
            Some("png") => "image/png",
            Some("jpg" | "jpeg") => "image/jpeg",
            _ => {
                let why = "not an .svg, .png or .jpg file";
                return Err(ConfigError::in_file(setting, path, why));
            }
        };
        let bytes = input::read(setting, path)?.into();
        Ok(Self { media_type, bytes })
    }
}

/// A font file.
#[derive(Debug, Clone)]
pub struct Font {
    /// Its `Content-Type`.
    pub media_type: &'static str,
    /// Its contents.
    pub bytes: Bytes,
}

impl Font {
    pub(super) fn load(path: &Path) -> Result<Self, ConfigError> {
        let refuse = |why: &str| ConfigError::in_file("brand.font", path, why);
        let bytes = input::read("brand.font", path)?;
        let media_type = match bytes.first_chunk() {
            Some(b"wOF2") => "font/woff2",
            Some(b"wOFF") => "font/woff",
            Some(b"\0\x01\0\0" | b"OTTO") => {
                return Err(refuse("a TrueType or OpenType font; convert it to WOFF2"));
            }
            Some(_) | None => return Err(refuse("not a WOFF2 or WOFF font")),
        };
        // Both formats state the file's length at offset 8.
        let stated = bytes.get(8..).and_then(<[u8]>::first_chunk);
        if stated.map(|length| u32::from_be_bytes(*length)) != u32::try_from(bytes.len()).ok() {
            return Err(refuse(
                "the font is damaged: its header states another length",
            ));
        }
        Ok(Self {
            media_type,
            bytes: bytes.into(),
        })
    }
}
