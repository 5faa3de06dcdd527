//! What one person writes and another reads: names and reasons. Whoever signs an act rests on
//! what a screen showed.

/// Whether a character shows as nothing or moves what stands around it: control characters, the
/// two separators of lines, and what sets the direction of a text (Unicode's `Bidi_Control`).
#[must_use]
pub fn misleads(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
