//! Matches the languages that a browser asks for with those on offer, by their BCP 47 tags.

use fluent_langneg::{NegotiationStrategy, negotiate_languages};
use unic_langid::LanguageIdentifier;
use unic_langid::subtags::Script;

use crate::language::Language;

/// The items of an `Accept-Language` header that are read.
const RANGES_MAX: usize = 32;

struct Candidate {
    language: Language,
    id: LanguageIdentifier,
}

impl AsRef<LanguageIdentifier> for Candidate {
    fn as_ref(&self) -> &LanguageIdentifier {
        &self.id
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

/// Parses a tag. If the library does not know its form, as with `zh-yue`, the language alone counts.
fn parse(tag: &str) -> Option<LanguageIdentifier> {
    // A single letter begins an extension, such as `-u-ca-roc`.
    let subtags = tag.trim().split('-').take_while(|part| part.len() > 1);
    let subtags = Vec::from_iter(subtags);
    let whole = subtags.join("-").parse().ok();
    let id: LanguageIdentifier = whole.or_else(|| subtags.first()?.parse().ok())?;
    (!id.language.is_empty()).then_some(id)
}

fn likely_script(id: &LanguageIdentifier) -> Option<Script> {
    let mut id = id.clone();
    id.maximize();
    id.script
}

/// Returns the closest form of the tag's language. The script counts before the region, and another
/// script is better than another language.
pub(crate) fn closest(offered: impl Iterator<Item = Language>, tag: &str) -> Option<Language> {
    let wanted = parse(tag)?;
    let candidates = offered.filter_map(|language| {
        let id = parse(language.tag())?;
        (id.language == wanted.language).then_some(Candidate { language, id })
    });
    let script = likely_script(&wanted);
    let (same_script, others): (Vec<_>, Vec<_>) =
        candidates.partition(|one| likely_script(&one.id) == script);
    let fallback = same_script.first().or(others.first());
    let found = negotiate_languages(
        &[wanted],
        &same_script,
        fallback,
        NegotiationStrategy::Lookup,
    );
    found.first().map(|one| one.language)
}

/// Returns a range and its weight, unless the weight is malformed.
fn weighted(item: &str) -> Option<(&str, f32)> {
    let (range, weight) = item.split_once(';').unwrap_or((item, "q=1"));
    let weight = weight.trim().strip_prefix(['q', 'Q'])?.strip_prefix('=')?;
    let weight = weight.parse().ok().filter(|q| (0.0..=1.0).contains(q))?;
    Some((range.trim(), weight))
}

/// Selects by an `Accept-Language` header. `offered` is in the order for a browser that takes any.
pub(crate) fn negotiate(offered: &[Language], header: &str) -> Option<Language> {
    let mut ranges = Vec::from_iter(header.split(',').take(RANGES_MAX).filter_map(weighted));
    ranges.sort_by(|a, b| b.1.total_cmp(&a.1));
    let (accepted, refused): (Vec<_>, Vec<_>) = ranges.iter().copied().partition(|(_, q)| *q > 0.0);
    let is_refused = |language: &Language| {
        let mut tags = refused.iter().map(|(tag, _)| tag);
        tags.any(|tag| tag.eq_ignore_ascii_case(language.tag()))
    };
    // `zh;q=0` covers `zh-Hant`, but `en-US;q=0` does not cover `en`.
    let is_covered = |language: &Language, listed: &[(&str, f32)]| {
        let mut ids = listed.iter().filter_map(|(tag, _)| parse(tag));
        parse(language.tag()).is_some_and(|own| ids.any(|id| own.matches(&id, false, true)))
    };
    let allowed = || offered.iter().copied().filter(|one| !is_refused(one));
    let chosen = accepted.iter().find_map(|(tag, _)| match *tag {
        "*" => allowed().find(|one| !is_covered(one, &ranges)),
        tag => closest(allowed(), tag),
    });
    chosen.or_else(|| allowed().find(|one| !is_covered(one, &refused)))
}
