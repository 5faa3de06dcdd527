//! The name, logo, colours and languages of the portal.

use std::fmt;
use std::path::Path;

use axum::body::Bytes;
use serde::Deserialize;

use super::input::{self, ConfigError};
use crate::i18n::{Languages, Translated};

/// WCAG AA needs 4.5:1. The margin covers links on the tinted backgrounds of notices.
const CONTRAST_MIN: f64 = 5.3;
const DEFAULT_NAME: &str = "tidemark";

/// How the portal presents itself.
#[derive(Debug, Clone)]
pub struct Brand {
    /// Shown in the header and in page titles. The default gives way to the institution's name.
    pub name: Translated,
    /// Shown in the header on white, and as the page icon.
    pub logo: Logo,
    /// Buttons, links and the navigation bar.
    pub colour: Colour,
    /// Decorative rules. Never behind or in text.
    pub accent: Colour,
    /// The catalogues of texts.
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

    pub(crate) fn has_default_name(&self) -> bool {
        self.name.en == DEFAULT_NAME
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.name.en.trim().is_empty() {
            return Err(ConfigError::new("brand.name", "en must not be empty"));
        }
        let (colour, contrast) = (self.colour, self.colour.contrast_with_white());
        if contrast < CONTRAST_MIN {
            let why = format!(
                "{colour} is too light to read: its contrast with white is {contrast:.1}:1, and at least {CONTRAST_MIN}:1 is needed. Use it as brand.accent instead"
            );
            return Err(ConfigError::new("brand.colour", why));
        }
        Ok(())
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
    pub(super) fn load(path: &Path) -> Result<Self, ConfigError> {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let media_type = match extension.to_str() {
            Some("svg") => "image/svg+xml",
            Some("png") => "image/png",
            Some("jpg" | "jpeg") => "image/jpeg",
            _ => {
                let why = "not an .svg, .png or .jpg file";
                return Err(ConfigError::in_file("brand.logo", path, why));
            }
        };
        let bytes = input::read("brand.logo", path)?.into();
        Ok(Self { media_type, bytes })
    }
}

/// An sRGB colour, written `#rrggbb`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Colour(pub [u8; 3]);

impl Colour {
    /// The contrast ratio as WCAG defines it.
    fn contrast_with_white(self) -> f64 {
        let [red, green, blue] = self.0.map(|value| match f64::from(value) / 255.0 {
            low if low <= 0.040_45 => low / 12.92,
            high => ((high + 0.055) / 1.055).powf(2.4),
        });
        1.05 / (0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05)
    }
}

impl TryFrom<String> for Colour {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const EXPECTED: &str = "expected a colour such as \"#12355b\"";
        let Some(digits) = text.strip_prefix('#') else {
            return Err(format!("{EXPECTED}: it does not start with #"));
        };
        let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
        let rgb = bytes.ok().and_then(|bytes| bytes.try_into().ok());
        rgb.map(Self)
            .ok_or_else(|| format!("{EXPECTED}: \"{digits}\" is not six hexadecimal digits"))
    }
}

impl fmt::Display for Colour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", data_encoding::HEXLOWER.encode(&self.0))
    }
}
