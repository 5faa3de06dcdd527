//! One language, and the lookup of its texts.

use std::fmt;
use std::sync::Arc;

pub use crate::catalogue::{CHINESE, ENGLISH};
use crate::catalogue::{Catalogue, is_right_to_left};

#[allow(
    missing_docs,
    reason = "generated from catalogues/en, where the texts are"
)]
mod tables {
    use std::sync::OnceLock;

    use super::Language;

    include!(concat!(env!("OUT_DIR"), "/tables.rs"));
}
pub use tables::*;

/// A language with its catalogues. It lives as long as the process, so its texts are `'static`.
#[derive(Clone, Copy)]
pub struct Language(&'static LanguageData);

struct LanguageData {
    tag: String,
    /// The first that has a text supplies it. The last is the built-in English one.
    catalogues: Vec<Arc<Catalogue>>,
    tables: Tables,
}

impl Language {
    pub(crate) fn new(tag: &str, catalogues: Vec<Arc<Catalogue>>) -> Self {
        Self(Box::leak(Box::new(LanguageData {
            tag: tag.to_owned(),
            catalogues,
            tables: Tables::default(),
        })))
    }

    /// The BCP 47 tag.
    #[must_use]
    pub fn tag(self) -> &'static str {
        &self.0.tag
    }

    /// The value for HTML's `dir` attribute: `ltr` or `rtl`.
    #[must_use]
    pub fn direction(self) -> &'static str {
        if is_right_to_left(self.tag()) {
            "rtl"
        } else {
            "ltr"
        }
    }

    /// The language's name in that language.
    #[must_use]
    pub fn name(self) -> &'static str {
        LanguageTexts::get(self).name
    }

    /// Formats a text whose id is known only at run time. Otherwise, use the tables.
    #[must_use]
    pub fn find(self, id: &str, values: &[(&str, &str)]) -> Option<String> {
        self.0
            .catalogues
            .iter()
            .find_map(|catalogue| catalogue.format(id, values)?.ok())
    }

    /// Returns the description and the remedy of a refused login's cause. A newer node may report a
    /// cause that has no text here, which is then described by its name.
    #[must_use]
    pub fn explain_cause(self, name: &str) -> (String, String) {
        let text = |group| self.find(&format!("{group}-{name}"), &[]);
        (
            text("why").unwrap_or_else(|| name.to_owned()),
            text("fix").unwrap_or_default(),
        )
    }

    /// Like `explain_cause`, for a finding. If its detail names advice, such as `AlsoCard`, that
    /// ends the remedy. The third value is the detail that is left to show.
    #[must_use]
    pub fn explain_finding<'a>(self, name: &str, detail: &'a str) -> (String, String, &'a str) {
        let (why, fix) = self.explain_cause(name);
        if !detail.starts_with("Also") {
            return (why, fix, detail);
        }
        let advice = detail.split(' ');
        let mut sentences = vec![fix];
        sentences.extend(advice.filter_map(|one| self.find(&format!("fix-{one}"), &[])));
        (why, self.sentences(&sentences), "")
    }

    fn constant(self, id: &str) -> &'static str {
        self.find(id, &[]).unwrap_or_default().leak()
    }

    /// Translates a text of the cluster's settings, which hold English and optionally Chinese. An added
    /// language has it in its catalogue, as `custom-KEY`.
    #[must_use]
    pub fn configured(self, key: &str, en: &str, zh_hant: &str) -> String {
        if self.tag() == CHINESE && !zh_hant.is_empty() {
            return zh_hant.to_owned();
        }
        if en.is_empty() {
            return String::new();
        }
        let key = key.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
        self.find(&format!("custom-{key}"), &[])
            .unwrap_or_else(|| en.to_owned())
    }

    /// The text between the items of a list.
    #[must_use]
    pub fn comma(self) -> &'static str {
        LanguageTexts::get(self).list_separator
    }

    /// Joins sentences into a paragraph.
    #[must_use]
    pub fn sentences<S: std::borrow::Borrow<str>>(self, sentences: &[S]) -> String {
        sentences.join(LanguageTexts::get(self).sentence_separator)
    }

    /// Writes a number with thousands separators.
    #[must_use]
    pub fn number(self, value: u32) -> String {
        let separator = LanguageTexts::get(self).thousands_separator;
        match value {
            0..1000 => value.to_string(),
            _ => format!(
                "{}{separator}{:03}",
                self.number(value / 1000),
                value % 1000
            ),
        }
    }
}

impl PartialEq for Language {
    fn eq(&self, other: &Self) -> bool {
        self.tag() == other.tag()
    }
}

impl fmt::Debug for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.tag())
    }
}
