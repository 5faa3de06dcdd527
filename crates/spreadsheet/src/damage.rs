//! Recognises values that a spreadsheet or an export has visibly damaged.
//!
//! Each pattern can also be a true value, so the result is a warning and never a correction.

use encoding_rs::WINDOWS_1252;

use super::note::{Note, NoteKind};

/// Spreadsheets keep this many digits of a number, and replace the others with zeros.
const EXACT_DIGITS: usize = 15;
/// Longest text that can be a reformatted number or a date with its time.
const SHORT_BYTES_MAX: usize = 24;
/// Texts that programs write for a missing value or a logical one.
const PLACEHOLDERS: [&str; 12] = [
    "NULL",
    "null",
    "(null)",
    "\\N",
    "NaN",
    "nan",
    "None",
    "N/A",
    "undefined",
    "[object Object]",
    "TRUE",
    "FALSE",
];
/// English abbreviations, and those of other European languages that differ.
const MONTHS: [&str; 22] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "sept", "oct", "nov", "dec",
    "mrz", "mär", "mai", "okt", "dez", "ene", "abr", "ago", "dic",
];

/// Collects the damaged values of one column.
#[derive(Default)]
pub(super) struct ColumnDamage {
    notes: Vec<Note>,
    /// The line and length of each whole number without a leading zero.
    numbers: Vec<(u32, usize)>,
    /// The length of the longest number with a leading zero.
    padded_length: usize,
    /// Whether the column has the number 1, as a running number does.
    counts_from_one: bool,
    /// The count of numbers with more than [`EXACT_DIGITS`] digits.
    long_numbers: usize,
}

impl ColumnDamage {
    pub(super) fn check(&mut self, line: u32, value: &str) {
        if is_digits(value) {
            self.long_numbers += usize::from(value.len() > EXACT_DIGITS);
            self.counts_from_one |= value == "1";
            if value.len() > 1 && value.starts_with('0') {
                self.padded_length = self.padded_length.max(value.len());
            } else {
                self.numbers.push((line, value.len()));
            }
        }
        let Some(kind) = damage(value) else {
            return;
        };
        match self.notes.iter_mut().find(|note| note.kind == kind) {
            Some(note) => note.push(line),
            None => self.notes.extend(Note::listing(kind, [line])),
        }
    }

    pub(super) fn finish(mut self, column: &'static str) -> Vec<Note> {
        let length = self.usual_length();
        let shorter = self.numbers.iter().filter(|(_, found)| *found < length);
        let shorter = Note::listing(NoteKind::LostZeros, shorter.map(|(line, _)| line));
        self.notes.extend(shorter);
        // One in ten intact numbers of 16 digits ends in a zero too.
        let long_numbers = self.long_numbers;
        self.notes.retain(|note| {
            note.kind != NoteKind::LostDigits || 5 * (note.items.len() + note.more) >= long_numbers
        });
        for note in &mut self.notes {
            note.column = Some(column);
        }
        self.notes
    }

    /// The fixed length that the column's numbers seem to have, or 0.
    fn usual_length(&self) -> usize {
        if self.padded_length > 0 {
            return self.padded_length;
        }
        let lengths = || self.numbers.iter().map(|(_, length)| *length);
        let longest = lengths().max().unwrap_or(0);
        let is_usual =
            2 * lengths().filter(|length| *length == longest).count() >= self.numbers.len();
        if is_usual && longest >= 4 && !self.counts_from_one {
            longest
        } else {
            0
        }
    }
}

fn damage(value: &str) -> Option<NoteKind> {
    let is_short = value.len() <= SHORT_BYTES_MAX;
    if is_placeholder(value) {
        Some(NoteKind::Placeholders)
    } else if has_lost_characters(value) {
        Some(NoteKind::LostCharacters)
    } else if is_digits(value) {
        let tail = value.get(EXACT_DIGITS..).unwrap_or_default();
        is_zeros(tail).then_some(NoteKind::LostDigits)
    } else if is_short && is_reformatted_number(value) {
        Some(NoteKind::ReformattedNumbers)
    } else {
        (is_short && is_date(value)).then_some(NoteKind::Dates)
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_zeros(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte == b'0')
}

fn is_placeholder(value: &str) -> bool {
    // Error codes are translated, as in `#WERT!` and `#¡REF!`, but always in capitals.
    let is_error_code = |code: &str| {
        code.starts_with(|c: char| !c.is_ascii_digit())
            && !code.contains(|c: char| c.is_lowercase() || c == ' ' || c == '@')
    };
    value.starts_with('=')
        || PLACEHOLDERS.contains(&value)
        || value.strip_prefix('#').is_some_and(is_error_code)
        || value.strip_prefix("Err:").is_some_and(is_digits)
}

fn has_lost_characters(value: &str) -> bool {
    if value.is_ascii() {
        return value.contains('?');
    }
    // The last is U+FFFD in UTF-8, read as GBK.
    if value.contains(['?', '\u{fffd}']) || value.contains("ï¿½") || value.contains("锟斤拷")
    {
        return true;
    }
    // Accented text is hardly ever valid UTF-8 in Windows-1252, unless it was misread as such.
    let (bytes, _, is_unmappable) = WINDOWS_1252.encode(value);
    !is_unmappable && std::str::from_utf8(&bytes).is_ok()
}

fn is_reformatted_number(value: &str) -> bool {
    if let Some((mantissa, exponent)) = value.split_once(['E', 'e']) {
        let digits = exponent.trim_start_matches(['+', '-']);
        let fraction = mantissa.split_once(['.', ',']);
        return is_digits(digits)
            && match fraction {
                Some((whole, fraction)) => is_digits(whole) && is_digits(fraction),
                // `12E3` is more likely an id.
                None => is_digits(mantissa) && digits.len() < exponent.len(),
            };
    }
    let parts = value.split_once(['.', ',']);
    parts.is_some_and(|(whole, fraction)| is_digits(whole) && is_zeros(fraction))
}

fn is_date(value: &str) -> bool {
    if !value.contains(|c: char| c.is_ascii_digit()) {
        return false;
    }
    let date = match value.rsplit_once(' ') {
        Some((date, time)) if time.contains(':') => date,
        Some(_) | None => value,
    };
    let parts = date.split(['-', '/', '.', ' ', '年', '月', '日']);
    let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
    let is_small = |part: &str| is_digits(part) && part.len() <= 2;
    let is_year = |part: &str| {
        is_digits(part) && part.len() == 4 && (part.starts_with("19") || part.starts_with("20"))
    };
    let is_month = |part: &str| MONTHS.contains(&part.to_lowercase().as_str());
    let is_number = |part: &str| is_small(part) || is_year(part);
    match *parts.as_slice() {
        [one, other] if date.contains('月') => is_number(one) && is_small(other),
        [one, other] => (is_small(one) && is_month(other)) || (is_month(one) && is_number(other)),
        [first, middle, last] if is_month(middle) => is_small(first) && is_number(last),
        [first, middle, last] if is_small(middle) => {
            (is_year(first) && is_small(last))
                || (is_small(first) && (is_year(last) || (is_small(last) && date.contains('/'))))
        }
        _ => false,
    }
}
