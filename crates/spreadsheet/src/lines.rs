//! Detects a text file's encoding and decodes it into lines, numbered as an editor numbers them.

use std::io::{Chain, Cursor, Read};

use encoding_rs::{BIG5, Decoder, DecoderResult, Encoding, GBK, UTF_8, UTF_16BE, UTF_16LE};

use super::note::{Note, NoteKind};
use super::{FILE_BYTES_MAX, ROW_BYTES_MAX, ReadError, ReadErrorKind, SAVE_AGAIN};

const CHUNK_BYTES: usize = 64 * 1024;
/// No encoding takes more than three bytes of UTF-8 for one byte of its own.
const DECODED_CHUNK_BYTES: usize = 4 * CHUNK_BYTES;
const COMMON_ENCODINGS: &str = "big5, gb18030 or windows-1252";

/// Parses the value of `--encoding`: a label of the WHATWG Encoding Standard.
///
/// # Errors
/// If the label is unknown.
pub fn parse_encoding(label: &str) -> Result<&'static Encoding, String> {
    match label.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
        "cp950" | "windows950" | "big5hkscs" => Ok(BIG5),
        "cp936" | "windows936" => Ok(GBK),
        compact => Encoding::for_label_no_replacement(label.as_bytes())
            .or_else(|| Encoding::for_label_no_replacement(compact.as_bytes()))
            .ok_or_else(|| format!("unknown encoding; try {COMMON_ENCODINGS}")),
    }
}

/// One line without its line end.
#[derive(Debug, Clone)]
pub(super) struct Line {
    pub(super) number: u32,
    pub(super) text: String,
}

enum InputState {
    Open,
    Ended,
    /// The bytes after the decoded text are not valid in the encoding.
    Malformed,
}

/// The lines of a text file. LF, CRLF and a lone CR each end a line.
pub(super) struct Lines {
    input: Chain<Cursor<Vec<u8>>, Box<dyn Read>>,
    state: InputState,
    bytes_read: u64,
    decoder: Decoder,
    requested: Option<&'static Encoding>,
    decoded: String,
    /// Start of the next line in `decoded`.
    position: usize,
    after_cr: bool,
    number: u32,
}

impl Lines {
    /// `sample` is the start of the file and `rest` continues it.
    pub(super) fn new(
        sample: Vec<u8>,
        rest: Box<dyn Read>,
        requested: Option<&'static Encoding>,
    ) -> Result<Self, ReadError> {
        if sample.starts_with(b"\xff\xfe\0\0") || sample.starts_with(b"\0\0\xfe\xff") {
            return Err(ReadError::new(
                "the UTF-32 encoding is not supported",
                SAVE_AGAIN,
            ));
        }
        Ok(Self {
            decoder: detect(&sample, requested).new_decoder_with_bom_removal(),
            input: Cursor::new(sample).chain(rest),
            state: InputState::Open,
            bytes_read: 0,
            requested,
            decoded: String::new(),
            position: 0,
            after_cr: false,
            number: 1,
        })
    }

    /// A note if the file's own encoding overrides `--encoding`.
    pub(super) fn note(&self) -> Option<Note> {
        let (used, requested) = (self.decoder.encoding(), self.requested?);
        Note::listing(NoteKind::EncodingOverridden, [used.name()]).filter(|_| used != requested)
    }

    fn next_line(&mut self) -> Result<Option<Line>, ReadError> {
        loop {
            let rest = self.decoded.get(self.position..).unwrap_or_default();
            if self.after_cr && !rest.is_empty() {
                self.after_cr = false;
                self.position += usize::from(rest.starts_with('\n'));
                continue;
            }
            let end = rest.bytes().position(|byte| matches!(byte, b'\n' | b'\r'));
            if end.unwrap_or(rest.len()) > ROW_BYTES_MAX {
                return Err(ReadError::row_too_long(self.number));
            }
            let (text, line_end) = match (end, &self.state) {
                (Some(end), _) => rest.split_at(end),
                (None, InputState::Ended) if rest.is_empty() => return Ok(None),
                (None, InputState::Ended) => (rest, ""),
                (None, InputState::Malformed) => return Err(self.malformed()),
                (None, InputState::Open) => {
                    self.decode_chunk()?;
                    continue;
                }
            };
            let line = Line {
                number: self.number,
                text: text.to_owned(),
            };
            self.after_cr = line_end.starts_with('\r');
            self.position += text.len() + usize::from(!line_end.is_empty());
            self.number += 1;
            return Ok(Some(line));
        }
    }

    fn decode_chunk(&mut self) -> Result<(), ReadError> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let mut input = (&mut self.input).take(CHUNK_BYTES as u64);
        self.bytes_read += input.read_to_end(&mut chunk)? as u64;
        if self.bytes_read > FILE_BYTES_MAX {
            return Err(ReadError::too_large());
        }
        self.decoded.drain(..self.position);
        self.position = 0;
        self.decoded.reserve(DECODED_CHUNK_BYTES);
        let is_last = chunk.is_empty();
        let (result, _) =
            self.decoder
                .decode_to_string_without_replacement(&chunk, &mut self.decoded, is_last);
        self.state = match result {
            DecoderResult::InputEmpty if is_last => InputState::Ended,
            DecoderResult::InputEmpty => InputState::Open,
            DecoderResult::Malformed(..) | DecoderResult::OutputFull => InputState::Malformed,
        };
        Ok(())
    }

    fn malformed(&self) -> ReadError {
        let name = self.decoder.encoding().name();
        ReadError::new(
            format!("the text is not valid {name}: the file has another encoding, or is damaged"),
            format!(
                "name its encoding with --encoding ({COMMON_ENCODINGS}), or save it as CSV UTF-8"
            ),
        )
        .of_kind(ReadErrorKind::Encoding)
        .at(self.number)
    }
}

impl Iterator for Lines {
    type Item = Result<Line, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_line().transpose()
    }
}

/// Evident Unicode wins over `--encoding`, which applies to both files of an import. Legacy
/// encodings are never guessed: most byte sequences are valid in several of them.
fn detect(sample: &[u8], requested: Option<&'static Encoding>) -> &'static Encoding {
    if let Some((encoding, _)) = Encoding::for_bom(sample) {
        return encoding;
    }
    // In UTF-16, every other byte of a header is zero.
    let zeros = |parity| {
        let bytes = sample.iter().take(1024).skip(parity).step_by(2);
        bytes.filter(|byte| **byte == 0).count()
    };
    let is_utf16 = |high: usize, low: usize| high >= 12 && high > 4 * low;
    if is_utf16(zeros(1), zeros(0)) {
        return UTF_16LE;
    }
    if is_utf16(zeros(0), zeros(1)) {
        return UTF_16BE;
    }
    requested
        .filter(|requested| !is_evidently_utf8(sample, requested))
        .unwrap_or(UTF_8)
}

fn is_evidently_utf8(sample: &[u8], requested: &'static Encoding) -> bool {
    // The sample may end inside a character.
    if std::str::from_utf8(sample).is_err_and(|error| error.error_len().is_some()) {
        return false;
    }
    let text = sample
        .utf8_chunks()
        .next()
        .map_or("", |chunk| chunk.valid());
    if requested.is_single_byte() {
        return !text.is_ascii();
    }
    // A few Chinese characters in a double-byte encoding can be valid two-byte UTF-8 by chance.
    // Longer sequences, and accented letters inside Latin words, hardly can.
    text.chars().zip(text.chars().skip(1)).any(|(before, c)| {
        c.len_utf8() > 2 || (before.is_ascii_alphabetic() && matches!(c, '\u{c0}'..='\u{17f}'))
    })
}
