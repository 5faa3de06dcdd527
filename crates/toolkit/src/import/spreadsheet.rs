//! Reads an import file with the `spreadsheet` crate, and reports its faults as a command does.

use std::path::Path;

use encoding_rs::Encoding;
pub use spreadsheet::{Column, FILE_BYTES_MAX, Layout, ReadError, Record, parse_encoding};

use crate::exit::Failure;

/// A file and the user's choices for reading it.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The file.
    pub path: &'a Path,
    /// The encoding of text that is not Unicode.
    pub encoding: Option<&'static Encoding>,
    /// The sheet, if the file is a workbook.
    pub sheet: Option<&'a str>,
}

impl<'a> Source<'a> {
    /// A file whose encoding and sheet are detected.
    #[must_use]
    pub fn new(path: &'a Path) -> Self {
        Self {
            path,
            encoding: None,
            sheet: None,
        }
    }

    /// Passes each data row to `visit`, and returns notes on what was skipped or ignored.
    pub fn read<const N: usize>(
        &self,
        layout: &Layout<N>,
        visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
    ) -> Result<Vec<String>, Failure> {
        let path = self.path.display();
        match spreadsheet::read_file(self.path, self.encoding, self.sheet, layout, visit) {
            Ok(notes) => Ok(notes.iter().map(|note| format!("{path}: {note}")).collect()),
            Err(ReadError {
                line, what, next, ..
            }) => {
                let line = line.map(|line| format!(":{line}")).unwrap_or_default();
                Err(Failure::pre_check(format!("{path}{line}: {what}")).next(next))
            }
        }
    }
}
