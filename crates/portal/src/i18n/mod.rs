//! The portal's languages and translated texts.
//!
//! Every text is declared once with both translations, so a missing one does not compile. A template
//! that names an unknown text does not compile either.

use serde::Deserialize;

/// Declares a table of texts, each with an English and a Traditional Chinese form.
///
/// ```
/// portal::texts! {
///     /// Texts of the mailbox page.
///     pub struct MailboxTexts {
///         title: "Mailbox", "郵箱";
///     }
/// }
/// assert_eq!(MailboxTexts::get(portal::Language::Chinese).title, "郵箱");
/// ```
///
/// ```compile_fail
/// portal::texts! {
///     pub struct MailboxTexts {
///         title: "Mailbox";
///     }
/// }
/// ```
#[macro_export]
macro_rules! texts {
    ($(#[$meta:meta])* $vis:vis struct $name:ident { $($key:ident: $en:literal, $zh:literal;)* }) => {
        $(#[$meta])*
        #[derive(Debug)]
        $vis struct $name {
            $(#[doc = $en] $vis $key: &'static str,)*
        }

        impl $name {
            /// Returns the texts in one language.
            #[must_use]
            $vis fn get(language: $crate::Language) -> &'static Self {
                $(const _: () = assert!(!$en.is_empty() && !$zh.is_empty(), "empty translation");)*
                language.pick(&Self { $($key: $en,)* }, &Self { $($key: $zh,)* })
            }
        }
    };
}

mod authenticators;
mod common;
mod console;
mod events;
mod holds;
mod lists;
mod sso;
mod status;
mod user;

pub(crate) use authenticators::AuthenticatorTexts;
pub use common::CommonTexts;
pub(crate) use console::ConsoleTexts;
pub(crate) use events::{EVENT_PHRASES, EventPhrase, EventTexts, REFUSALS, Topic};
pub(crate) use holds::HoldTexts;
pub(crate) use lists::ListTexts;
pub(crate) use sso::SsoTexts;
pub(crate) use status::StatusTexts;
pub(crate) use user::UserTexts;

/// A language that pages are shown in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Language {
    /// English.
    #[default]
    English,
    /// Traditional Chinese.
    Chinese,
}

impl Language {
    /// The BCP 47 tag.
    #[must_use]
    pub fn tag(self) -> &'static str {
        self.pick("en", "zh-Hant")
    }

    /// The language's name in that language.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.pick("English", "繁體中文")
    }

    /// The language that the switch in the page header offers.
    #[must_use]
    pub fn other(self) -> Self {
        self.pick(Self::Chinese, Self::English)
    }

    /// Selects the value for this language.
    pub fn pick<T>(self, english: T, chinese: T) -> T {
        match self {
            Self::English => english,
            Self::Chinese => chinese,
        }
    }

    /// Parses a BCP 47 tag. Every form of Chinese selects Traditional Chinese.
    #[must_use]
    pub fn from_tag(tag: &str) -> Option<Self> {
        match tag.trim().split('-').next()?.to_ascii_lowercase().as_str() {
            "en" => Some(Self::English),
            "zh" => Some(Self::Chinese),
            _ => None,
        }
    }

    /// Selects the supported language with the highest weight in an `Accept-Language` header.
    #[must_use]
    pub fn negotiate(header: &str) -> Self {
        let mut best = (Self::default(), 0.0);
        for item in header.split(',') {
            let (tag, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight = weight.trim().trim_start_matches("q=");
            let weight: f32 = weight.parse().unwrap_or(0.0);
            if let Some(language) = Self::from_tag(tag).filter(|_| weight > best.1) {
                best = (language, weight);
            }
        }
        best.0
    }

    /// Selects from a text that the cluster returned.
    #[must_use]
    pub fn text(self, text: Option<&proto::auth::v1::Text>) -> &str {
        text.map_or("", |text| self.pick(&text.en, &text.zh_hant).as_str())
    }
}

/// A configured text in both languages.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Translated {
    /// English.
    pub en: String,
    /// Traditional Chinese. Empty for the English text.
    #[serde(default)]
    pub zh_hant: String,
}

impl Translated {
    /// Returns the text in one language.
    #[must_use]
    pub fn get(&self, language: Language) -> &str {
        match self.zh_hant.trim() {
            "" => &self.en,
            _ => language.pick(&self.en, &self.zh_hant),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Language::{self, Chinese, English};

    #[test]
    fn the_supported_language_with_the_highest_weight_wins() {
        for (header, expected) in [
            ("zh-HK,zh;q=0.9,en;q=0.8", Chinese),
            ("en-GB, zh-TW", English),
            ("fr, en;q=0.2, ZH; q=0.7", Chinese),
            ("zh;q=0", English),
            ("zh;q=junk,,;", English),
            ("", English),
        ] {
            assert_eq!(Language::negotiate(header), expected, "{header}");
        }
    }
}
