//! Decodes bytes by their byte-order mark, or else by the named encoding, or else as UTF-8.
//!
//! Nothing is guessed, because most byte sequences are valid in several encodings.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use zeroize::Zeroizing;

/// The reason why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The bytes are not valid in the encoding with this name.
    #[error("the text is not valid {0}: the file has another encoding, or is damaged")]
    Malformed(&'static str),
    /// A NUL is valid Unicode, but in a text file it shows that the encoding is wrong.
    #[error(
        "the text has a NUL character: the file is UTF-16 without a byte-order mark, UTF-32, \
         or not text"
    )]
    Nul,
}

/// A file is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {fault}; save the file as UTF-8")]
pub struct Error {
    /// The line of the first fault, as an editor numbers it.
    pub line: usize,
    /// The fault.
    pub fault: Fault,
}

/// A file's byte-order mark contradicts the encoding that the user named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the file's byte-order mark says that it is {marked}, not {named}")]
pub struct Contradiction {
    marked: &'static str,
    named: &'static str,
}

/// Decodes a whole file, without its byte-order mark.
///
/// # Errors
/// If it is neither UTF-8, nor UTF-16 with a mark.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, Error> {
    let mut text = Zeroizing::new(String::new());
    match Decoder::with_encoding(encoding(bytes)).push(bytes, true, &mut text) {
        Ok(()) => Ok(text),
        Err(fault) => Err(Error {
            line: last_line(&text),
            fault,
        }),
    }
}

/// Like [`decode`], but replaces malformed bytes. No value may be taken from a replaced part, so
/// this is only for recognising a file by its start, and for PEM, whose comments are never read.
#[must_use]
pub fn lossy(bytes: &[u8]) -> Zeroizing<String> {
    let mut decoder = UTF_8.new_decoder();
    let room = decoder.max_utf8_buffer_length(bytes.len());
    let mut text = Zeroizing::new(String::with_capacity(room.unwrap_or_default()));
    let _all_fits = decoder.decode_to_string(bytes, &mut text, true);
    text
}

/// Returns the encoding in which [`decode`] reads a file that starts with these bytes.
#[must_use]
pub fn encoding(start: &[u8]) -> &'static Encoding {
    Encoding::for_bom(start).map_or(UTF_8, |(marked, _)| marked)
}

/// The number of the line in which the text ends. LF, CRLF and a lone CR each end a line.
pub(crate) fn last_line(text: &str) -> usize {
    1 + text.matches(['\n', '\r']).count() - text.matches("\r\n").count()
}

/// Decodes a file piece by piece.
pub struct Decoder(encoding_rs::Decoder);

impl Decoder {
    /// Chooses the encoding. `start` has at least the file's first three bytes, if there are any.
    ///
    /// # Errors
    /// If the file has the mark of another encoding than `named`.
    pub fn new(start: &[u8], named: Option<&'static Encoding>) -> Result<Self, Contradiction> {
        // The label `utf-16` stands for UTF-16LE, but leaves the byte order to the mark.
        let agree = |marked, named| marked == named || (marked, named) == (UTF_16BE, UTF_16LE);
        match (Encoding::for_bom(start), named) {
            (Some((marked, _)), Some(named)) if !agree(marked, named) => Err(Contradiction {
                marked: marked.name(),
                named: named.name(),
            }),
            (None, Some(named)) => Ok(Self::with_encoding(named)),
            _ => Ok(Self::with_encoding(encoding(start))),
        }
    }

    fn with_encoding(encoding: &'static Encoding) -> Self {
        Self(encoding.new_decoder_with_bom_removal())
    }

    /// Appends the text of the next bytes, beginning with those of `start`.
    ///
    /// # Errors
    /// At the first fault. `text` then ends just before it.
    pub fn push(&mut self, bytes: &[u8], is_last: bool, text: &mut String) -> Result<(), Fault> {
        // Allocate once: a reallocation would leave a copy of a secret in freed memory.
        let room = self
            .0
            .max_utf8_buffer_length_without_replacement(bytes.len());
        text.reserve(room.unwrap_or_default());
        let start = text.len();
        let (result, _) = self
            .0
            .decode_to_string_without_replacement(bytes, text, is_last);
        if let Some(nul) = text.get(start..).and_then(|new| new.find('\0')) {
            text.truncate(start + nul);
            return Err(Fault::Nul);
        }
        if result != DecoderResult::InputEmpty {
            return Err(Fault::Malformed(self.0.encoding().name()));
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
pub(crate) mod tests {
    use encoding_rs::{BIG5, WINDOWS_1252};

    use super::*;

    const TEXT: &str = "a = 1\r\nname = \"陳 é 😀\"\n";

    pub(crate) fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    fn bytewise(bytes: &[u8], named: Option<&'static Encoding>) -> Result<String, Contradiction> {
        let (mut decoder, mut text) = (Decoder::new(bytes, named)?, String::new());
        for piece in bytes.chunks(1) {
            decoder.push(piece, false, &mut text).unwrap();
        }
        decoder.push(&[], true, &mut text).unwrap();
        Ok(text)
    }

    #[test]
    fn mark_selects_the_encoding_and_is_not_part_of_the_text() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(*decode(&bytes).unwrap(), TEXT);
            assert_eq!(*lossy(&bytes), TEXT);
            assert_eq!(bytewise(&bytes, None).unwrap(), TEXT);
        }
        assert_eq!(*decode(b"").unwrap(), "");
        assert_eq!(*decode(b"\xff\xfe").unwrap(), "");
    }

    #[test]
    fn other_bytes_are_refused_with_the_line_and_the_cause() {
        let utf32 = |order: fn(u32) -> [u8; 4]| {
            Vec::from_iter("\u{feff}a".chars().map(u32::from).flat_map(order))
        };
        let (not_utf8, not_utf16) = (Fault::Malformed("UTF-8"), Fault::Malformed("UTF-16LE"));
        for (bytes, line, fault) in [
            (b"a\nZ\xfcrich".to_vec(), 2, not_utf8),
            (b"a\r\nb\rZ\xfcrich".to_vec(), 3, not_utf8),
            (b"\xef\xbb\xbfa\xe9\x99".to_vec(), 1, not_utf8),
            (b"\xff\xfea\0\n\0b".to_vec(), 2, not_utf16),
            (b"\xff\xfe\0\xd8a\0".to_vec(), 1, not_utf16),
            (utf16(TEXT, u16::to_le_bytes), 1, Fault::Nul),
            (utf16(TEXT, u16::to_be_bytes), 1, Fault::Nul),
            (b"a\nb\0\n\0".to_vec(), 2, Fault::Nul),
            (utf32(u32::to_le_bytes), 1, Fault::Nul),
            (utf32(u32::to_be_bytes), 1, Fault::Nul),
        ] {
            assert_eq!(decode(&bytes), Err(Error { line, fault }), "{bytes:?}");
        }
    }

    #[test]
    fn named_encoding_is_used_unless_a_mark_contradicts_it() {
        for (bytes, named, text) in [
            (&b"\xb3\xaf"[..], BIG5, "陳"),
            ("é".as_bytes(), WINDOWS_1252, "Ã©"),
            (b"a\0", UTF_16LE, "a"),
            (b"\xfe\xff\0a", UTF_16LE, "a"),
            (b"\xef\xbb\xbfa", UTF_8, "a"),
        ] {
            assert_eq!(bytewise(bytes, Some(named)).unwrap(), text);
        }
        let error = bytewise(b"\xef\xbb\xbfa", Some(BIG5)).unwrap_err();
        assert!(error.to_string().ends_with("is UTF-8, not Big5"), "{error}");
        assert!(bytewise(b"\xff\xfea\0", Some(UTF_8)).is_err());
    }
}
