//! Builds the API's texts for people, in every language that this node has a catalogue for (R12).

use domain::Carry;
use proto::auth::v1::Text;
use texts::{ApiTexts, CHINESE, ENGLISH, Languages};

pub(crate) fn translated(languages: &Languages, write: &dyn Fn(&ApiTexts) -> String) -> Text {
    let mut text = Text::default();
    for language in languages.iter() {
        let written = write(ApiTexts::get(language));
        match language.tag() {
            ENGLISH => text.en = written,
            CHINESE => text.zh_hant = written,
            tag => drop(text.translations.insert(tag.to_owned(), written)),
        }
    }
    text
}

/// A text from the cluster's settings, which a catalogue translates as `custom-KEY`.
pub(crate) fn configured(languages: &Languages, key: &str, en: &str, zh_hant: &str) -> Text {
    translated(languages, &|t| t.language.configured(key, en, zh_hant))
}

/// Tells a person whether a change survives the rollover.
pub(crate) fn carry_notice(t: &ApiTexts, carry: Carry) -> &'static str {
    match carry {
        Carry::CarriedForward => t.carried_forward,
        Carry::DiscardedAtRollover => t.discarded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_that_a_change_will_be_discarded_is_in_english_and_chinese_r12() {
        let text = translated(&Languages::default(), &|t| {
            carry_notice(t, Carry::DiscardedAtRollover).to_owned()
        });
        assert!(text.en.contains("NOT carried forward") && text.zh_hant.contains("不會保留"));
        assert!(text.translations.is_empty());
    }
}
