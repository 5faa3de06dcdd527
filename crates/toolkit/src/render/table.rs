//! Rows of text, rendered as aligned columns or as CSV.

use std::iter::repeat_n;

use domain::primitives::text::is_misleading;
use unicode_width::UnicodeWidthStr as _;

use super::{escape_where, escaped, lines};
use crate::exit::Failure;

/// Spaces between two columns.
const COLUMN_GAP: usize = 2;
/// Characters that start a formula in a spreadsheet, with their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// A heading row and data rows.
#[derive(Debug, Clone)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these headings.
    #[must_use]
    pub fn new(headings: &[&str]) -> Self {
        Self {
            rows: vec![headings.iter().map(|&text| text.to_owned()).collect()],
        }
    }

    /// Adds a row.
    pub fn row<I, S>(&mut self, cells: I)
    where
        I: IntoIterator<Item = S>,
        S: Into<String>,
    {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// The table as CSV with RFC 4180 quoting, headings first.
    ///
    /// # Errors
    /// If the rows differ in length.
    pub fn csv(&self) -> Result<String, Failure> {
        csv(&self.rows)
    }

    /// The table with columns aligned by display width. Each row is one line, whatever it holds.
    #[must_use]
    pub fn text(&self) -> String {
        let mut columns = Columns::default();
        let rows: Vec<String> = self.rows.iter().map(|row| columns.measure(row)).collect();
        let mut text = String::new();
        for row in &rows {
            columns.align(row, &mut text);
        }
        text.pop();
        text
    }

    /// All rows, headings first.
    pub(super) fn rows(&self) -> &[Vec<String>] {
        &self.rows
    }
}

/// The display widths of a table's columns. Every row is measured before the first is aligned.
#[derive(Debug, Default)]
pub(super) struct Columns {
    widths: Vec<usize>,
}

impl Columns {
    /// Widens the columns to fit the row. Returns its escaped cells, separated by tabs.
    pub(super) fn measure(&mut self, row: &[String]) -> String {
        self.widths.resize(self.widths.len().max(row.len()), 1);
        let cells = row
            .iter()
            .map(|cell| escape_where(cell, is_misleading, escaped));
        let cells: Vec<_> = cells.collect();
        for (width, cell) in self.widths.iter_mut().zip(&cells) {
            *width = cell.width().max(*width);
        }
        cells.join("\t")
    }

    /// Appends a row that `measure` returned to `text`, as one aligned line.
    pub(super) fn align(&self, row: &str, text: &mut String) {
        let mut line = String::new();
        let cells = row.trim_end_matches('\n').split('\t');
        for (width, cell) in self.widths.iter().zip(cells) {
            line.push_str(cell);
            line.extend(repeat_n(
                ' ',
                width.saturating_sub(cell.width()) + COLUMN_GAP,
            ));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
}

/// The rows as CSV.
pub(super) fn csv(rows: &[Vec<String>]) -> Result<String, Failure> {
    let broken = |why: String| Failure::internal(format!("cannot write CSV: {why}"));
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in rows {
        writer
            .write_record(row.iter().map(|cell| escape_formulas(&lines(cell))))
            .map_err(|error| broken(error.to_string()))?;
    }
    let bytes = writer
        .into_inner()
        .map_err(|error| broken(error.to_string()))?;
    String::from_utf8(bytes).map_err(|error| broken(error.to_string()))
}

/// Puts an apostrophe before text that a spreadsheet would evaluate. Depending on its locale, a
/// spreadsheet also starts a new cell after a semicolon, a tab or a line break.
fn escape_formulas(cell: &str) -> String {
    let mut safe = String::with_capacity(cell.len());
    for part in cell.split_inclusive([';', '\t', '\n']) {
        let start = part.trim_start_matches(|letter: char| letter.is_whitespace() || letter == '"');
        let is_leading_tab = safe.is_empty() && part == "\t";
        // A lone dash stands for an empty value.
        if is_leading_tab || (start.starts_with(FORMULA_STARTS) && start != "-") {
            safe.push('\'');
        }
        safe.push_str(part);
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_by_display_width() {
        let mut table = Table::new(&["NAME", "ROLE"]);
        table.row(["陳大文", "user"]);
        table.row(["Zoe\u{308}", "admin"]);
        table.row(["港", ""]);
        assert_eq!(
            table.text(),
            "NAME    ROLE\n陳大文  user\nZoe\u{308}     admin\n港"
        );
    }

    #[test]
    fn csv_is_quoted_and_holds_no_formula() {
        let mut table = Table::new(&["NAME", "STAGE"]);
        table.row(["Chan, \"Tai\" Man", "-"]);
        table.row(["=1+1", "initiated"]);
        table.row(["\r=1", "\u{1b}[2J"]);
        assert_eq!(
            table.csv().unwrap_or_default(),
            "NAME,STAGE\n\"Chan, \"\"Tai\"\" Man\",-\n'=1+1,initiated\n\\r=1,\\u{1b}[2J\n"
        );
    }

    #[test]
    fn hidden_formulas_are_escaped_and_ordinary_text_is_not() {
        for (cell, expected) in [
            (" =1", "' =1"),
            ("＝1", "'＝1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("\t+1", "'\t'+1"),
            ("Chan;=1+1", "Chan;'=1+1"),
            ("a@example.com; b-c", "a@example.com; b-c"),
        ] {
            assert_eq!(escape_formulas(cell), expected);
        }
    }
}
