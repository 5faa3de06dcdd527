//! Splits a text file into lines, numbered as an editor numbers them.

use std::io::{Chain, Cursor, Read};

use decode::text::{Decoder, Fault};
use encoding_rs::{BIG5, Encoding, GBK};

use super::{FILE_BYTES_MAX, ROW_BYTES_MAX, ReadError, ReadErrorKind};

const CHUNK_BYTES: usize = 64 * 1024;
const COMMON_ENCODINGS: &str = "big5, gb18030, windows-1252 or utf-16le";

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
    /// The bytes after the decoded text are not text.
    Malformed(Fault),
}

/// The lines of a text file. LF, CRLF and a lone CR each end a line.
pub(super) struct Lines {
    input: Chain<Cursor<Vec<u8>>, Box<dyn Read>>,
    state: InputState,
    bytes_read: u64,
    decoder: Decoder,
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
        let decoder = Decoder::new(&sample, requested).map_err(|error| {
            let next = "leave out --encoding; it applies to every text file of the command, so \
                        save them all as CSV UTF-8 if they differ";
            ReadError::new(error.to_string(), next).of_kind(ReadErrorKind::Encoding)
        })?;
        Ok(Self {
            decoder,
            input: Cursor::new(sample).chain(rest),
            state: InputState::Open,
            bytes_read: 0,
            decoded: String::new(),
            position: 0,
            after_cr: false,
            number: 1,
        })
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
                (None, InputState::Malformed(fault)) => return Err(self.malformed(*fault)),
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
        let is_last = chunk.is_empty();
        self.state = match self.decoder.push(&chunk, is_last, &mut self.decoded) {
            Ok(()) if is_last => InputState::Ended,
            Ok(()) => InputState::Open,
            Err(fault) => InputState::Malformed(fault),
        };
        Ok(())
    }

    fn malformed(&self, fault: Fault) -> ReadError {
        ReadError::new(
            fault.to_string(),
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
