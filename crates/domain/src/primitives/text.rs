//! Names and reasons as text: formats them, and detects characters that could disguise them.

/// Whether a character is invisible or rearranges the text around it: control characters, the line
/// and paragraph separators, and Unicode's `Bidi_Control` characters.
#[must_use]
pub fn is_misleading(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Like `to_string`, for a name that every log entry formats. It allocates once.
pub(crate) fn format_name(name: impl std::fmt::Display) -> String {
    use std::fmt::Write as _;
    let mut text = String::with_capacity(32);
    let _infallible = write!(text, "{name}");
    text
}
