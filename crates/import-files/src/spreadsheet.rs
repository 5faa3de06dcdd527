//! Reads an import file with the `spreadsheet` crate, and reports its faults as a command does.

use std::path::Path;

pub use ::spreadsheet::{
    Column, FILE_BYTES_MAX, Layout, Mapping, Note, NoteKind, OpenFile, ReadError, ReadErrorKind,
    Record, parse_encoding, read_file,
};
use encoding_rs::Encoding;

use toolkit::exit::Failure;

/// A file and the user's choices for reading it.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The file.
    pub path: &'a Path,
    /// The encoding, if the user names one.
    pub encoding: Option<&'static Encoding>,
    /// The sheet, if the file is a workbook.
    pub sheet: Option<&'a str>,
}

impl<'a> Source<'a> {
    /// A file for which the user names no encoding and no sheet.
    #[must_use]
    pub fn new(path: &'a Path) -> Self {
        Self {
            path,
            encoding: None,
            sheet: None,
        }
    }

    /// Passes each data row to `visit`, and returns notes on skipped and doubtful parts.
    pub fn read<const N: usize>(
        &self,
        layout: &Layout<N>,
        visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
    ) -> Result<Vec<Note>, Failure> {
        self.open()
            .and_then(|file| read_file(file, self.encoding, self.sheet, layout, visit))
            .map_err(|error| self.failure(error))
    }

    pub(super) fn open(&self) -> Result<OpenFile, ReadError> {
        OpenFile::new(toolkit::stream::open(self.path)?)
    }

    pub(super) fn failure(&self, error: ReadError) -> Failure {
        let line = error
            .line
            .map(|line| format!(":{line}"))
            .unwrap_or_default();
        Failure::pre_check(format!("{}{line}: {}", self.path.display(), error.what))
            .next(error.next)
    }
}
