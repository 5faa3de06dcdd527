//! Notes on the parts of a file that were skipped, or that the user should check.

use std::fmt;

/// Most items that a note lists.
pub(super) const LISTED_MAX: usize = 10;
/// Hidden rows are hard to find, and any ignored column may matter, so more of those are listed.
const LONG_LIST_MAX: usize = 200;

/// The subject of a note, for callers that explain it in another language.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoteKind {
    /// The workbook has several sheets. The first item is the one that was read.
    SheetChosen,
    /// Rows above the header were skipped.
    TitleRows,
    /// Empty rows were skipped.
    EmptyRows,
    /// Copies of the header were skipped.
    RepeatedHeaders,
    /// Columns with unknown names were ignored.
    UnknownColumns,
    /// A column was read from the first item, a header. Any other items could hold it too, and were
    /// ignored. With one item, the header is not one of the column's own names.
    ColumnSource,
    /// Known columns were ignored, because a mapping switches them off.
    SwitchedOffColumns,
    /// Values in columns without a name were ignored.
    UnnamedColumns,
    /// Optional columns are missing.
    AbsentColumns,
    /// The file is empty.
    EmptyFile,
    /// There are no rows below the header.
    NoRows,
    /// Other sheets that hold data were skipped.
    SkippedSheets,
    /// The sheet has a filter, which was ignored.
    Filter,
    /// Hidden rows were read.
    HiddenRows,
    /// Hidden columns were read.
    HiddenColumns,
    /// The workbook marks the saved results of its formulas as out of date.
    StaleFormulas,
    /// Formulas have the result 0.
    ZeroFormulas,
    /// Values are formulas, error codes or placeholders, such as `#N/A` or `NULL`.
    Placeholders,
    /// Values look like rounded or reformatted numbers, such as `1.23E+15` or `1001.0`.
    ReformattedNumbers,
    /// Long numbers have only zeros after the 15th digit.
    LostDigits,
    /// Numbers are shorter than the others in their column.
    LostZeros,
    /// Values look like dates.
    Dates,
    /// Values have lost characters in a conversion between encodings.
    LostCharacters,
}

/// One kind of finding, with the lines, columns or sheets that it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The subject.
    pub kind: NoteKind,
    /// The column, for a note on values.
    pub column: Option<&'static str>,
    /// The first line numbers, column names or sheet names.
    pub items: Vec<String>,
    /// The number of further items.
    pub more: usize,
}

impl Note {
    pub(super) fn new(kind: NoteKind) -> Self {
        Self {
            kind,
            column: None,
            items: Vec::new(),
            more: 0,
        }
    }

    /// A note on the items, unless there are none.
    pub(super) fn listing(
        kind: NoteKind,
        items: impl IntoIterator<Item = impl fmt::Display>,
    ) -> Option<Self> {
        let mut note = Self::new(kind);
        for item in items {
            note.push(item);
        }
        (!note.items.is_empty()).then_some(note)
    }

    pub(super) fn push(&mut self, item: impl fmt::Display) {
        let limit = match matches!(self.kind, NoteKind::HiddenRows | NoteKind::UnknownColumns) {
            true => LONG_LIST_MAX,
            false => LISTED_MAX,
        };
        if self.items.len() < limit {
            self.items.push(item.to_string());
        } else {
            self.more += 1;
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = self.items.join(", ");
        if self.more > 0 {
            list = format!("{list} and {} more", self.more);
        }
        let plural = if self.items.len() == 1 { "" } else { "s" };
        let lines = format!("line{plural} {list}");
        let damaged = |fault: &str| {
            let column = self.column.unwrap_or("a value");
            format!("warning: {column} on {lines} {fault}; compare it with the source")
        };
        let text = match self.kind {
            NoteKind::SheetChosen => {
                let read = self.items.first().map_or("", String::as_str);
                let others = list.get(read.len()..).unwrap_or_default();
                let others = others.trim_start_matches(", ");
                format!("read sheet {read} and skipped {others}")
            }
            NoteKind::TitleRows => format!("skipped title rows above the header: {lines}"),
            NoteKind::EmptyRows => format!("skipped empty rows: {lines}"),
            NoteKind::RepeatedHeaders => format!("skipped repeated header rows: {lines}"),
            NoteKind::UnknownColumns => format!("warning: ignored unknown columns: {list}"),
            NoteKind::ColumnSource => {
                let column = self.column.unwrap_or("a value");
                let read = self.items.first().map_or("", String::as_str);
                let others = list.get(read.len()..).unwrap_or_default();
                let others = others.replacen(", ", ", not from ", 1);
                format!("{column} is read from {read}{others}")
            }
            NoteKind::SwitchedOffColumns => format!("ignored as requested: {list}"),
            NoteKind::UnnamedColumns => {
                format!("warning: ignored values in columns without a name: {list}")
            }
            NoteKind::AbsentColumns => {
                format!("optional columns are missing and read as empty: {list}")
            }
            NoteKind::EmptyFile => "warning: the file is empty".to_owned(),
            NoteKind::NoRows => "warning: there are no rows below the header".to_owned(),
            NoteKind::SkippedSheets => {
                format!("warning: other sheets hold data that was not read: {list}")
            }
            NoteKind::Filter => {
                "warning: the sheet has a filter, but all its rows are read".to_owned()
            }
            NoteKind::HiddenRows => format!(
                "warning: hidden row{plural} {list}: read like the visible rows; delete any row \
                 that should be left out"
            ),
            NoteKind::HiddenColumns => {
                format!("warning: hidden column{plural} {list}: read like the visible columns")
            }
            NoteKind::StaleFormulas => format!(
                "warning: the saved results of formulas on {lines} may be out of date; \
                 recalculate the workbook and save it"
            ),
            NoteKind::ZeroFormulas => format!(
                "warning: a formula on {lines} gives 0, as it does for an empty source cell; \
                 check the value"
            ),
            NoteKind::Placeholders => {
                damaged("is a formula, an error or a placeholder, such as #N/A, ##### or NULL")
            }
            NoteKind::ReformattedNumbers => {
                damaged("looks like a rounded or reformatted number, such as 1.2E+15 or 1001.0")
            }
            NoteKind::LostDigits => {
                damaged("has only zeros after 15 digits, as if a spreadsheet had rounded it")
            }
            NoteKind::LostZeros => {
                damaged("is shorter than the other numbers, and may have lost leading zeros")
            }
            NoteKind::Dates => damaged("looks like a date that a spreadsheet made of it"),
            NoteKind::LostCharacters => {
                damaged("has characters that a wrong encoding has damaged, such as ? or Ã©")
            }
        };
        f.write_str(&text)
    }
}
