//! Detects characters that could disguise a name or reason that an operator reads before signing.

/// Whether a character is invisible or rearranges the text around it: control characters, the line
/// and paragraph separators, and Unicode's `Bidi_Control` characters.
#[must_use]
pub fn is_misleading(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
