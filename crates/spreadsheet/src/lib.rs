//! Reads a table from delimited text, JSON lines or an Excel workbook, also inside gzip, and
//! writes CSV.
//!
//! Delimited text is streamed, and the others are held in memory. None needs seeking, so all may
//! come from a pipe. The format is recognised by content, never by the file's name.

use std::fs::File;
use std::io::{self, Cursor, Read};

use encoding_rs::Encoding;
use flate2::read::MultiGzDecoder;

mod damage;
mod delimited;
mod json_lines;
mod lines;
mod note;
mod table;
mod workbook;
mod write;

pub use json_lines::is_json_lines;
pub use lines::parse_encoding;
pub use note::{Note, NoteKind};
pub use table::{Column, DATA_ROWS_MAX, Layout, Mapping, Record, WatchedCell};
pub use write::{CsvCell, LineEnd, without_guards, write_csv_row};

const MIB: u64 = 1024 * 1024;
/// Largest file. A million accounts with password hashes take about 200 MiB, or 400 MiB in UTF-16.
pub const FILE_BYTES_MAX: u64 = 512 * MIB;
/// Largest size of a workbook's unpacked parts.
const FILE_UNPACKED_BYTES_MAX: u64 = 1024 * MIB;
const UPLOAD_UNPACKED_BYTES_MAX: u64 = 16 * MIB;
/// Largest upload after gzip: no more than may be uploaded without it.
const UPLOAD_GUNZIPPED_BYTES_MAX: u64 = MIB;
/// Most digits to which a number format such as `00000` may pad: the longest id.
pub const PADDED_DIGITS_MAX: usize = 48;
/// Most text in one row, which includes the columns that are ignored.
const ROW_BYTES_MAX: usize = 256 * 1024;
/// The header must be among this many lines, or non-empty rows of a sheet.
const HEADER_SEARCH_ROWS: usize = 100;
/// The start of a file, from which its format is recognised.
const SAMPLE_BYTES: u64 = MIB;

const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
const OLE_MAGIC: &[u8] = b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// The end of a record's problem if a formula has no result.
pub const UNCALCULATED: &str = "its formula was never calculated; recalculate the workbook in a \
                                spreadsheet program and save it, or enter the value";
const SAVE_AGAIN: &str = "save it as CSV UTF-8, or as an .xlsx workbook without a password";

/// A file or a pipe whose start has been read, so that a caller can recognise other formats.
pub struct OpenFile {
    start: Vec<u8>,
    rest: Box<dyn Read>,
}

impl OpenFile {
    /// Reads the start.
    ///
    /// # Errors
    /// If the file is unreadable or too large.
    pub fn new(file: File) -> Result<Self, ReadError> {
        if file.metadata()?.len() > FILE_BYTES_MAX {
            return Err(ReadError::too_large());
        }
        let file = Self::from_reader(Box::new(file))?;
        if !file.start.starts_with(GZIP_MAGIC) {
            return Ok(file);
        }
        // A pipe has no length, and an endless one may unpack to nothing.
        let packed = file.into_reader().take(FILE_BYTES_MAX);
        Self::from_reader(Box::new(MultiGzDecoder::new(packed)))
            .map_err(|_| ReadError::damaged_gzip())
    }

    fn from_reader(mut rest: Box<dyn Read>) -> io::Result<Self> {
        let mut start = Vec::new();
        (&mut rest).take(SAMPLE_BYTES).read_to_end(&mut start)?;
        Ok(Self { start, rest })
    }

    /// Returns up to the first MiB.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// Reads the whole file.
    ///
    /// # Errors
    /// If it is unreadable or too large.
    pub fn into_bytes(self) -> Result<Vec<u8>, ReadError> {
        read_rest(self.start, self.rest)
    }

    fn into_reader(self) -> impl Read {
        Cursor::new(self.start).chain(self.rest)
    }
}

/// Passes each data row of a file to `visit`, and returns notes on skipped and doubtful parts.
/// `encoding` applies to text, and `sheet` to a workbook.
///
/// # Errors
/// If the file as a whole cannot be read, or `visit` fails.
pub fn read_file<const N: usize>(
    file: OpenFile,
    encoding: Option<&'static Encoding>,
    sheet: Option<&str>,
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<Note>, ReadError> {
    let workbook = (sheet, FILE_UNPACKED_BYTES_MAX);
    read(
        Box::new(file.into_reader()),
        encoding,
        workbook,
        layout,
        visit,
    )
}

/// Like [`read_file`], for a file that a server has received. The caller limits its size.
///
/// # Errors
/// As [`read_file`].
pub fn read_upload<const N: usize>(
    bytes: Vec<u8>,
    encoding: Option<&'static Encoding>,
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<Note>, ReadError> {
    let input = Cursor::new(unpack_upload(bytes)?);
    let workbook = (None, UPLOAD_UNPACKED_BYTES_MAX);
    read(Box::new(input), encoding, workbook, layout, visit)
}

fn unpack_upload(bytes: Vec<u8>) -> Result<Vec<u8>, ReadError> {
    if !bytes.starts_with(GZIP_MAGIC) {
        return Ok(bytes);
    }
    let mut unpacked = Vec::new();
    MultiGzDecoder::new(bytes.as_slice())
        .take(UPLOAD_GUNZIPPED_BYTES_MAX + 1)
        .read_to_end(&mut unpacked)
        .map_err(|_| ReadError::damaged_gzip())?;
    if unpacked.len() as u64 > UPLOAD_GUNZIPPED_BYTES_MAX {
        let limit = UPLOAD_GUNZIPPED_BYTES_MAX / MIB;
        return Err(ReadError::too_many(limit, "MiB, unpacked"));
    }
    Ok(unpacked)
}

fn read<const N: usize>(
    mut input: Box<dyn Read>,
    encoding: Option<&'static Encoding>,
    (sheet, unpacked_bytes_max): (Option<&str>, u64),
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<Note>, ReadError> {
    let mut sample = Vec::new();
    (&mut input).take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    if sample.starts_with(OLE_MAGIC) {
        let what = "this is an old .xls workbook, or a workbook with a password";
        return Err(ReadError::new(what, SAVE_AGAIN));
    }
    if sample.starts_with(GZIP_MAGIC) {
        return Err(ReadError::new("the file is compressed", "unpack it first"));
    }
    if !sample.starts_with(ZIP_MAGIC) {
        let is_json = is_json_lines(&sample);
        let lines = lines::Lines::new(sample, input, encoding)?;
        if is_json {
            return json_lines::read(lines, layout, visit);
        }
        return delimited::read(lines, layout, visit);
    }
    workbook::read(
        &read_rest(sample, input)?,
        sheet,
        unpacked_bytes_max,
        layout,
        visit,
    )
}

fn read_rest(mut bytes: Vec<u8>, input: impl Read) -> Result<Vec<u8>, ReadError> {
    let left = FILE_BYTES_MAX + 1 - bytes.len() as u64;
    input.take(left).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(ReadError::too_large());
    }
    Ok(bytes)
}

/// A fault that makes the whole file unusable, so it is reported once and not for every row.
#[derive(Debug)]
pub struct ReadError {
    /// The line of the fault, if it has one.
    pub line: Option<u32>,
    /// The fault.
    pub what: String,
    /// The remedy. It may name a flag of `account import`.
    pub next: String,
    /// The class of the fault, for callers that explain it in another language.
    pub kind: ReadErrorKind,
}

/// The faults of a file that have their own remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadErrorKind {
    /// The text has another encoding than the assumed one.
    Encoding,
    /// The header row, or a required column, is missing.
    Header,
    /// Any other fault.
    Other,
}

impl ReadError {
    /// A fault without a line.
    pub fn new(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            line: None,
            what: what.into(),
            next: next.into(),
            kind: ReadErrorKind::Other,
        }
    }

    fn of_kind(mut self, kind: ReadErrorKind) -> Self {
        self.kind = kind;
        self
    }

    /// Adds the fault's line.
    #[must_use]
    pub fn at(mut self, line: u32) -> Self {
        self.line = Some(line);
        self
    }

    fn too_large() -> Self {
        Self::too_many(FILE_BYTES_MAX / MIB, "MiB")
    }

    fn damaged_gzip() -> Self {
        Self::new(
            "the compressed file is damaged or cut off",
            "download or copy it again",
        )
    }

    fn too_many(limit: impl std::fmt::Display, unit: &str) -> Self {
        Self::new(
            format!("too large: the limit is {limit} {unit}"),
            "check that it is the right file, or split it into several imports",
        )
    }

    fn row_too_long(line: u32) -> Self {
        let what = format!(
            "the row is too large: the limit is {} KiB",
            ROW_BYTES_MAX / 1024
        );
        Self::new(what, "check that the file is a CSV file or a workbook").at(line)
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::new(
            format!("cannot read the file: {error}"),
            "check the path and its permissions",
        )
    }
}

/// A row as the file has it, before its columns have a meaning.
#[derive(Debug, Default)]
struct RawRow {
    /// The first line of the row in an editor, or its number in a spreadsheet program.
    line: u32,
    /// The number of fields in delimited text. Rows of a workbook have no width.
    width: Option<usize>,
    /// The non-empty cells by column index: trimmed text, or why the cell has no reliable text.
    cells: Vec<(usize, Result<String, &'static str>)>,
    /// The cells of a workbook that hold a date, as `2027-06-30`. In `cells`, they are errors.
    dates: Vec<(usize, String)>,
    /// The reasons to check the row, if it turns out to hold data.
    warnings: Vec<NoteKind>,
}

impl RawRow {
    fn push_text(&mut self, column: usize, text: &str) {
        let text = typed_text::trim(text);
        if !text.is_empty() {
            self.cells.push((column, Ok(text.to_owned())));
        }
    }

    fn texts(&self) -> impl Iterator<Item = (usize, &str)> {
        let cells = self.cells.iter();
        cells.filter_map(|(column, text)| Some((*column, text.as_deref().ok()?)))
    }
}
