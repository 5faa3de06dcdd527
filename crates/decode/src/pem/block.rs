//! Finds the blocks of a text, and restores their standard spelling for rustls's parser.
//!
//! That parser takes a BEGIN line only at the start of a line, and passes over everything that it
//! does not recognise. So it gets one block at a time, and the markers are paired here.

use rustls_pki_types::pem::{PemObject, SectionKind};
use zeroize::Zeroizing;

use super::kind::{Kind, LABELS, TRUSTED};
use super::{Error, Place};
use crate::text::last_line;

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN";
const LABEL_CHARACTERS_MAX: usize = 40;
/// A marker's dashes, as they read in UTF-16 or UTF-32 among UTF-8, and the other way round.
const MISREAD_DASHES: [&str; 4] = [
    "-\0-\0-",
    "-\0\0\0-",
    "\u{2d2d}\u{2d2d}",
    "\u{2d00}\u{2d00}",
];
const BAD_BEGIN: &str = "its BEGIN line is missing or malformed";
const BAD_END: &str = "its END line is malformed, or names another kind";
const BAD_BASE64: &str = "its text is not base64";
const BAD_LENGTH: &str = "lines are missing or repeated";

/// A block that has passed every check.
pub(super) struct Block<'a> {
    pub(super) kind: Kind,
    /// Empty for a kind that is never read.
    pub(super) standard: Zeroizing<String>,
    number: usize,
    /// The whole text up to the block.
    before: &'a str,
}

impl Block<'_> {
    pub(super) fn place(&self) -> Place {
        place(self.number, self.before)
    }

    pub(super) fn der<T: PemObject>(&self) -> Result<T, Error> {
        T::from_pem_slice(self.standard.as_bytes())
            .map_err(|_| Error::Damaged(self.place(), BAD_BASE64))
    }
}

fn place(block: usize, before: &str) -> Place {
    Place {
        block,
        line: last_line(before),
    }
}

/// Returns the kind that each BEGIN line names. It checks nothing, so the text may be cut short.
pub fn kinds(text: &str) -> impl Iterator<Item = Kind> {
    text.split(BEGIN).skip(1).map(|block| {
        let label = block.split(DASHES).next().unwrap_or_default();
        look_up(label).0
    })
}

/// Returns all blocks. There is at least one.
pub(super) fn split(text: &str) -> Result<Vec<Block<'_>>, Error> {
    let (mut blocks, mut rest) = (Vec::new(), text);
    loop {
        let number = blocks.len() + 1;
        let up_to = |offset| text.split_at(text.len() - rest.len() + offset).0;
        let (gap, from_begin) = rest.split_at(rest.find(BEGIN).unwrap_or(rest.len()));
        if let Some(at) = MISREAD_DASHES.iter().find_map(|dashes| gap.find(dashes)) {
            return Err(Error::Encoding(place(number, up_to(at))));
        }
        if let Some(at) = broken_marker(gap) {
            return Err(Error::Damaged(place(number, up_to(at)), BAD_BEGIN));
        }
        let Some(from_label) = from_begin.strip_prefix(BEGIN) else {
            break;
        };
        let before = up_to(gap.len());
        let line_start = gap.rsplit(['\n', '\r']).next().unwrap_or_default();
        if significant(line_start)
            .next()
            .is_some_and(|c| "#;/".contains(c))
        {
            return Err(Error::Commented(place(number, before)));
        }
        let (block, after) = read_block(from_label, number, before)?;
        blocks.push(block);
        rest = after;
    }
    if !blocks.is_empty() {
        Ok(blocks)
    } else if significant(text).next().is_none() {
        Err(Error::Empty)
    } else {
        Err(Error::NotPem)
    }
}

/// Finds the remains of a block in the text between two blocks.
fn broken_marker(gap: &str) -> Option<usize> {
    let in_any_case = |marker: &str| {
        let mut parts = gap.as_bytes().windows(marker.len());
        parts.position(|part| part.eq_ignore_ascii_case(marker.as_bytes()))
    };
    // Word processors replace the dashes, and a hasty selection misses some.
    let without_dashes = gap.match_indices("BEGIN ").find(|(at, word)| {
        let after = gap.split_at(at + word.len()).1;
        LABELS.iter().any(|(label, ..)| after.starts_with(label))
    });
    let cut_off = gap.rfind("-----B");
    let cut_off = cut_off.filter(|at| BEGIN.starts_with(gap.split_at(*at).1.trim_end()));
    (without_dashes.map(|(at, _)| at))
        .or_else(|| in_any_case(BEGIN))
        .or_else(|| in_any_case("-----END"))
        .or(cut_off)
}

/// Reads the block whose label starts the text, and returns the text after it.
fn read_block<'a>(
    text: &'a str,
    number: usize,
    before: &'a str,
) -> Result<(Block<'a>, &'a str), Error> {
    let damaged = |cause| Error::Damaged(place(number, before), cause);
    let truncated = || Error::Truncated(place(number, before));
    let (label, text) = text.split_once(DASHES).ok_or_else(truncated)?;
    let is_in_label = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || ".#".contains(c);
    if !significant(label).all(is_in_label) || significant(label).count() > LABEL_CHARACTERS_MAX {
        return Err(damaged(BAD_BEGIN));
    }
    let (body, text) = text.split_once(DASHES).ok_or_else(truncated)?;
    if text.trim_start_matches('-').starts_with("BEGIN") {
        return Err(truncated());
    }
    let end = text
        .strip_prefix("END")
        .and_then(|end| end.split_once(DASHES));
    let end = end.filter(|(end_label, _)| is_same_label(end_label, label));
    let (_, after) = end.ok_or_else(|| damaged(BAD_END))?;

    let (kind, standard_label) = look_up(label);
    let mut block = Block {
        kind,
        standard: Zeroizing::default(),
        number,
        before,
    };
    if kind == Kind::PrivateKey && body.contains("4,ENCRYPTED") {
        // OpenSSL's older format announces the encryption in a header.
        block.kind = Kind::EncryptedKey;
    } else if let Some(standard_label) = standard_label {
        block.standard =
            standard_spelling(standard_label, body).ok_or_else(|| damaged(BAD_BASE64))?;
        let der = Zeroizing::new(block.der::<(SectionKind, Vec<u8>)>()?.1);
        // Base64 stays valid when a whole line is lost, and TLS libraries skip such an authority.
        match bytes_after_sequence(&der) {
            Some(0) => {}
            Some(_) if is_same_label(label, TRUSTED) => block.kind = Kind::CertificateWithTrust,
            _ => return Err(damaged(BAD_LENGTH)),
        }
    }
    Ok((block, after))
}

fn look_up(label: &str) -> (Kind, Option<&'static str>) {
    let found = LABELS
        .iter()
        .find(|(known, ..)| is_same_label(known, label));
    found.map_or((Kind::Other, None), |(_, kind, standard)| {
        (*kind, *standard)
    })
}

fn is_same_label(one: &str, other: &str) -> bool {
    significant(one).eq(significant(other))
}

/// Leaves out what editors, mail programs and JSON add to a text. None of it is part of base64.
fn significant(text: &str) -> impl Iterator<Item = char> {
    let lines = text.split("\\n").flat_map(|line| line.split("\\r"));
    let characters = lines.flat_map(str::chars);
    characters.filter(|c| !c.is_whitespace() && !typed_text::is_invisible(*c) && *c != '>')
}

/// Returns `None` if the body has a character that base64 lacks.
fn standard_spelling(label: &str, body: &str) -> Option<Zeroizing<String>> {
    let (begin, end) = (
        format!("{BEGIN} {label}{DASHES}\n"),
        format!("\n{DASHES}END {label}{DASHES}\n"),
    );
    // Allocate once: a reallocation would leave a copy of a key in freed memory.
    let mut text = Zeroizing::new(String::with_capacity(begin.len() + body.len() + end.len()));
    text.push_str(&begin);
    for c in significant(body) {
        if !c.is_ascii_alphanumeric() && !matches!(c, '+' | '/' | '=') {
            return None;
        }
        text.push(c);
    }
    text.push_str(&end);
    Some(text)
}

/// Every kind that is read is one DER SEQUENCE. Returns `None` if that is not whole.
fn bytes_after_sequence(der: &[u8]) -> Option<usize> {
    let [0x30, first, rest @ ..] = der else {
        return None;
    };
    let Some(digits) = first.checked_sub(0x80) else {
        return rest.len().checked_sub(usize::from(*first));
    };
    let (digits, content) = rest.split_at_checked(usize::from(digits))?;
    let length = digits.iter().try_fold(0_usize, |length, digit| {
        length.checked_mul(256)?.checked_add(usize::from(*digit))
    });
    content.len().checked_sub(length?)
}
