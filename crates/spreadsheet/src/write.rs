//! Writes CSV whose cells a spreadsheet program shows as the text that they hold.

use std::borrow::Cow;

use csv_core::{QuoteStyle, Terminator, WriterBuilder};

/// Characters that start a formula in a spreadsheet, with their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// Depending on its locale, a spreadsheet starts a new cell after each of these. If it does not
/// split at commas, it misses our quotes too.
const CELL_BREAKS: [char; 4] = [';', '\t', '\n', '\r'];
/// The most bytes around a cell: two quotes and a line end.
const FRAME_BYTES: usize = 4;

/// A value in a CSV file. No kind of cell can become a formula of its author's choice.
#[derive(Debug, Clone, Copy)]
pub enum CsvCell<'a> {
    /// Text that gets quotes only if it needs them.
    Plain(&'a str),
    /// Text in quotes.
    Quoted(&'a str),
    /// Like `Quoted`. A spreadsheet would turn an id such as `007` into a number, so that one is
    /// written as a text formula, which this crate's reader understands.
    Id(&'a str),
}

/// The line break after each row.
#[derive(Debug, Clone, Copy)]
pub enum LineEnd {
    /// For files, as in RFC 4180.
    CrLf,
    /// For pipes and terminals.
    Lf,
}

impl<'a> CsvCell<'a> {
    fn content(self) -> Cow<'a, str> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        match self {
            Self::Id(id)
                if id.starts_with(|c: char| c.is_ascii_digit()) && id.chars().all(is_plain) =>
            {
                format!("=\"{id}\"").into()
            }
            // A lone dash stands for an empty value.
            Self::Plain("-") => "-".into(),
            Self::Plain(text) | Self::Quoted(text) | Self::Id(text) => with_guards(text).into(),
        }
    }
}

/// Appends one row to a CSV file.
pub fn write_csv_row<'a>(
    file: &mut String,
    cells: impl IntoIterator<Item = CsvCell<'a>>,
    end: LineEnd,
) {
    let terminator = match end {
        LineEnd::CrLf => Terminator::CRLF,
        LineEnd::Lf => Terminator::Any(b'\n'),
    };
    // A writer has one style of quoting, and a row can have both.
    let [mut plain, mut quoted] = [QuoteStyle::Necessary, QuoteStyle::Always].map(|style| {
        WriterBuilder::new()
            .terminator(terminator)
            .quote_style(style)
            .build()
    });
    let (mut cells, mut row) = (cells.into_iter().peekable(), Vec::new());
    while let Some(cell) = cells.next() {
        let writer = match cell {
            CsvCell::Plain(_) => &mut plain,
            CsvCell::Quoted(_) | CsvCell::Id(_) => &mut quoted,
        };
        let (content, start) = (cell.content(), row.len());
        // There is room even if every byte is a quote, so the writer never stops early.
        row.resize(start + 2 * content.len() + FRAME_BYTES, 0);
        let (_, room) = row.split_at_mut(start);
        let (_, _, field_bytes) = writer.field(content.as_bytes(), room);
        let (_, room) = room.split_at_mut(field_bytes);
        let (_, end_bytes) = match cells.peek() {
            Some(_) => writer.delimiter(room),
            None => writer.terminator(room),
        };
        row.truncate(start + field_bytes + end_bytes);
    }
    file.push_str(&String::from_utf8_lossy(&row));
}

/// Whether a spreadsheet would evaluate a cell that starts with this part. Its own apostrophes are
/// skipped, so that a reader can tell them from ours.
fn needs_guard(index: usize, part: &str) -> bool {
    let start = part.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, '"' | '\''));
    start.starts_with(FORMULA_STARTS) || (index == 0 && part.trim_start_matches('\'') == "\t")
}

/// Puts an apostrophe before each part that a spreadsheet would evaluate.
fn with_guards(text: &str) -> String {
    let mut guarded = String::with_capacity(text.len());
    for (index, part) in text.split_inclusive(CELL_BREAKS).enumerate() {
        if needs_guard(index, part) {
            guarded.push('\'');
        }
        guarded.push_str(part);
    }
    guarded
}

/// Removes the apostrophes that [`write_csv_row`] adds, and no others.
#[must_use]
pub fn without_guards(text: &str) -> String {
    let parts = text.split_inclusive(CELL_BREAKS).enumerate();
    parts
        .map(|(index, part)| {
            let rest = part.strip_prefix('\'');
            rest.filter(|rest| needs_guard(index, rest)).unwrap_or(part)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::CsvCell::{Id, Plain, Quoted};
    use super::*;

    const HOSTILE: [&str; 12] = [
        "=1+1",
        "Ann;=1+1;Lee",
        "Ann,=1+1,Lee",
        "Ann\t@SUM(A1)",
        "Ann\n+1",
        "Ann\r-1",
        "Ann\r\n =1",
        "Ann;\"=1\"",
        "\t+1",
        "'=1",
        "＝1;-",
        "\"\"\"",
    ];

    fn row(cells: &[CsvCell<'_>]) -> String {
        let mut file = String::new();
        write_csv_row(&mut file, cells.iter().copied(), LineEnd::CrLf);
        file
    }

    fn read(file: &str, separator: u8) -> Vec<String> {
        let mut builder = csv::ReaderBuilder::new();
        builder
            .delimiter(separator)
            .has_headers(false)
            .flexible(true);
        let rows = builder
            .from_reader(file.as_bytes())
            .into_deserialize::<Vec<String>>();
        rows.flat_map(Result::unwrap).collect()
    }

    #[test]
    fn each_kind_of_cell_has_its_released_spelling() {
        let cells = [
            Plain("a"),
            Quoted("陳"),
            Id("007"),
            Id("1\"&A1"),
            Quoted(""),
            Plain(""),
        ];
        assert_eq!(
            row(&cells),
            "a,\"陳\",\"=\"\"007\"\"\",\"1\"\"&A1\",\"\",\r\n"
        );
        let cells = [
            Plain("a,\"b\""),
            Plain("-"),
            Plain("'t Hooft; b-c"),
            Quoted("A;=1"),
        ];
        assert_eq!(row(&cells), "\"a,\"\"b\"\"\",-,'t Hooft; b-c,\"A;'=1\"\r\n");
    }

    #[test]
    fn no_separator_turns_a_cell_into_a_formula() {
        for text in HOSTILE {
            for cell in [Plain(text), Quoted(text), Id(text)] {
                let file = row(&[cell, Plain("a"), cell]);
                for found in b",;\t".iter().flat_map(|separator| read(&file, *separator)) {
                    assert!(!found.trim_start().starts_with(FORMULA_STARTS), "{file}");
                }
            }
        }
    }

    #[test]
    fn written_text_is_read_back_unchanged() {
        for text in HOSTILE
            .into_iter()
            .chain(["'t Hooft", "a;'b", "-", "'-", ""])
        {
            let cells = read(&row(&[Plain(text), Quoted(text)]), b',');
            assert_eq!(
                Vec::from_iter(cells.iter().map(|it| without_guards(it))),
                [text; 2]
            );
        }
    }
}
