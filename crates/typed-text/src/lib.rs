//! Normalises ids, codes, names and dates that were typed or pasted.
//!
//! Passwords are not trimmed or cleaned here, because all their characters are significant. See
//! `credential::secret::Password`.

mod date;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

pub use date::{DateError, date};

/// The digit zero in the Arabic-Indic, Persian, Devanagari, Bengali, Thai and Myanmar scripts.
/// Phone keyboards produce these digits, and NFKC does not convert them to ASCII.
const DIGIT_ZEROS: [u32; 6] = [0x660, 0x6f0, 0x966, 0x9e6, 0xe50, 0x1040];
/// The characters that keyboards and word processors produce for an apostrophe.
const APOSTROPHES: [char; 10] = [
    '\'', '`', '\u{b4}', '\u{2b9}', '\u{2bb}', '\u{2bc}', '\u{2018}', '\u{2019}', '\u{201b}',
    '\u{2032}',
];

/// Normalises a user id, participant id or keyword to plain characters, and trims it. Keeps letter
/// case and inner spaces. The caller must still validate the result.
#[must_use]
pub fn identifier(text: &str) -> String {
    if text.is_ascii() {
        return text.trim().to_owned();
    }
    plain_characters(text).collect::<String>().trim().to_owned()
}

/// Normalises a name's spaces and accents, so that names that look equal compare equal.
#[must_use]
pub fn name(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    let text = text.replace('\u{a0}', " ");
    // Apply NFC only if the text has characters to compose. NFC also replaces CJK compatibility
    // ideographs, which some names use on purpose.
    let is_decomposed = |c| is_combining_mark(c) || matches!(c, '\u{1100}'..='\u{11ff}');
    if text.contains(is_decomposed) {
        return text.nfc().collect();
    }
    text
}

/// Reduces a text to the form in which searches compare it: lower case, and without accents,
/// apostrophes or differences of width and Unicode form.
#[must_use]
pub fn search_key(text: &str) -> String {
    if text.is_ascii() {
        return text.replace(['\'', '`'], "").to_ascii_lowercase();
    }
    let is_ignored = |c: &char| APOSTROPHES.contains(c) || matches!(c, '\u{300}'..='\u{36f}');
    // Filter before decomposing too: NFKD turns an acute accent into a space and a mark.
    let decomposed = text.chars().filter(|c| !is_ignored(c)).nfkd();
    let bare: String = decomposed.filter(|c| !is_ignored(c)).collect();
    let mut key = String::with_capacity(bare.len());
    for letter in plain_characters(&bare).flat_map(char::to_lowercase) {
        // Unicode does not decompose these letters, but people type them as plain ones.
        match letter {
            'ß' => key.push_str("ss"),
            'æ' => key.push_str("ae"),
            'œ' => key.push_str("oe"),
            'ø' => key.push('o'),
            'ł' => key.push('l'),
            'đ' => key.push('d'),
            'ı' => key.push('i'),
            'ς' => key.push('σ'),
            other => key.push(other),
        }
    }
    key
}

/// Removes white space and invisible characters from both ends.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || is_invisible(c))
}

/// Returns the characters of a typed code, without white space and hyphens.
pub fn code_symbols(text: &str) -> impl Iterator<Item = char> {
    plain_characters(text).filter(|c| !c.is_whitespace() && *c != '-')
}

fn plain_characters(text: &str) -> impl Iterator<Item = char> {
    text.nfkc().filter(|c| !is_invisible(*c)).map(|c| match c {
        // Typographic dashes, the minus sign, and the hyphen key of Japanese input methods.
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{30fc}' => '-',
        // The full stop key of Chinese input methods.
        '\u{3002}' => '.',
        other => ascii_digit(other).unwrap_or(other),
    })
}

fn ascii_digit(c: char) -> Option<char> {
    DIGIT_ZEROS
        .iter()
        .find_map(|zero| char::from_digit(u32::from(c).checked_sub(*zero)?, 10))
}

/// Names the pasted character at the place of a TOML error, if there is one. The parser's own message
/// would puzzle the reader, because the character looks right on the screen.
#[must_use]
pub fn lookalike(text: &str, place: Option<std::ops::Range<usize>>) -> Option<String> {
    let place = place?;
    // The parser may stop just after the character.
    let start = text.floor_char_boundary(place.start.saturating_sub(1));
    let end = text.ceil_char_boundary(place.end.max(place.start + 1));
    let unquoted = text.get(start..end)?.split(['"', '\'', '#']).next()?;
    unquoted.chars().find_map(|c| {
        let (name, fix) = match c {
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "type a straight one"),
            _ if is_invisible(c) => ("an invisible character", "type the line again"),
            _ if c.is_whitespace() && !c.is_ascii() => {
                ("a no-break or other special space", "type an ordinary one")
            }
            _ => return None,
        };
        Some(format!("{name} (U+{:04X}); {fix}", u32::from(c)))
    })
}

/// Whether `c` is an invisible format character, as often found in pasted text.
#[must_use]
pub fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{ad}'
            | '\u{61c}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{2069}'
            | '\u{feff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_id_is_normalised_from_full_width_characters_and_stripped_of_invisible_ones() {
        for typed in [
            " C1-U.2\r\n",
            "Ｃ１－Ｕ．２",
            "C1\u{2011}U。2",
            "\u{feff}C1-U.2\u{a0}",
            "\u{3000}\u{202a}C1-\u{200b}U.2\u{202c} ",
            "C١-U.۲",
        ] {
            assert_eq!(identifier(typed), "C1-U.2", "{typed:?}");
        }
    }

    #[test]
    fn id_normalisation_keeps_inner_spaces_accents_and_lookalike_letters_distinct() {
        assert_eq!(identifier("U 1"), "U 1");
        assert_eq!(identifier("Ü1"), "Ü1");
        // The Cyrillic letter Es looks like a Latin C, but must not be converted to it.
        assert_eq!(identifier("\u{421}1"), "\u{421}1");
    }

    #[test]
    fn search_key_ignores_case_accents_width_form_and_apostrophes() {
        for typed in [
            "Zoë O'Brien",
            "ZOE\u{308} O\u{2019}BRIEN",
            "Ｚｏｅ\u{3000}Ｏ＇Ｂｒｉｅｎ",
            "zoe o\u{b4}brien",
            "zoe\u{a0}o\u{2bc}bri\u{200b}en",
            "Zoe O`Brien",
            "zoe obrien",
        ] {
            assert_eq!(search_key(typed), "zoe obrien", "{typed:?}");
        }
        assert_eq!(search_key("Søren Weiß İŁ"), "soren weiss il");
        assert_eq!(search_key("\u{f9dc}ｶﾞ"), "\u{9686}ガ");
    }

    #[test]
    fn name_normalisation_composes_accents_and_leaves_chinese_characters_unchanged() {
        assert_eq!(name("Zoe\u{308}\u{a0}Li"), "Zoë Li");
        assert_eq!(name("陳（\u{f9dc}）"), "陳（\u{f9dc}）");
    }
}
