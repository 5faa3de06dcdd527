//! Rows of text, rendered as aligned columns or as CSV.

use std::iter::repeat_n;

use domain::primitives::text::is_misleading;
use spreadsheet::{CsvCell, LineEnd, write_csv_row};
use unicode_width::UnicodeWidthStr as _;

use super::{escape_where, escaped, lines};
use crate::exit::Failure;

/// Spaces between two columns.
const COLUMN_GAP: usize = 2;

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
    if !rows
        .array_windows()
        .all(|[one, next]| one.len() == next.len())
    {
        return Err(Failure::internal(
            "cannot write CSV: its rows differ in length",
        ));
    }
    let mut text = String::new();
    for row in rows {
        let cells = Vec::from_iter(row.iter().map(|cell| lines(cell)));
        let cells = cells.iter().map(|cell| CsvCell::Plain(cell));
        write_csv_row(&mut text, cells, LineEnd::Lf);
    }
    Ok(text)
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
}
