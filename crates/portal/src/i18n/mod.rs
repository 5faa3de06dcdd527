//! Selects translations: from the catalogues, from the cluster's responses and from `portal.toml`.

pub(crate) mod holds;

use std::collections::BTreeMap;

use proto::auth::v1::Text;
use serde::Deserialize;
pub(crate) use texts::{
    AuthenticatorTexts, ConsoleTexts, EventTexts, HoldTexts, ListTexts, ReviewTexts, SsoTexts,
    StatusTexts, UserTexts,
};
use texts::{CHINESE, ENGLISH};
pub use texts::{CommonTexts, Language, Languages};

/// Selects from a text that the cluster returned.
pub(crate) fn translation(language: Language, text: Option<&Text>) -> &str {
    text.map_or("", |text| match language.tag() {
        CHINESE => &text.zh_hant,
        tag => text.translations.get(tag).unwrap_or(&text.en),
    })
}

/// Words a refusal for which the portal has no text of its own.
pub(crate) fn cluster_refusal(language: Language, error: &client::Error) -> String {
    let texts = CommonTexts::get(language);
    let message = match language.tag() {
        CHINESE => error.localised_message().unwrap_or(texts.refused),
        _ => error.message(),
    };
    texts.cluster_refusal(message, error.reason().unwrap_or_default())
}

/// A text in `portal.toml`: `{ en = "…", zh_hant = "…", fr = "…" }`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Translated {
    /// English.
    pub en: String,
    /// The other languages, by tag.
    pub others: BTreeMap<String, String>,
}

impl TryFrom<BTreeMap<String, String>> for Translated {
    type Error = String;

    fn try_from(mut others: BTreeMap<String, String>) -> Result<Self, String> {
        if let Some(text) = others.remove("zh_hant") {
            others.insert(CHINESE.to_owned(), text);
        }
        if let Some(key) = others.keys().find(|key| !texts::is_tag(key)) {
            return Err(format!(
                "unknown field `{key}`, expected `en`, `zh_hant` or a language tag"
            ));
        }
        let en = others.remove(ENGLISH).ok_or("missing field `en`")?;
        Ok(Self { en, others })
    }
}

impl Translated {
    /// Returns the text in one language, or else in English.
    #[must_use]
    pub fn get(&self, language: Language) -> &str {
        self.others
            .get(language.tag())
            .filter(|text| !text.trim().is_empty())
            .unwrap_or(&self.en)
    }
}
