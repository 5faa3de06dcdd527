//! Splits lines into rows (RFC 4180), with the delimiter under which the header is found.
//!
//! The `csv` crate is not used here. It miscounts lines that end in CR or CRLF, ignores a quote
//! after `, `, accepts a quote that is never closed, and has no limit on a row's size.

use super::lines::{Line, Lines};
use super::note::{Note, NoteKind};
use super::table::{Header, Layout, Record, TableReader};
use super::{HEADER_SEARCH_ROWS, ROW_BYTES_MAX, RawRow, ReadError};

const DELIMITERS: [(char, &str); 4] = [
    (',', "commas"),
    (';', "semicolons"),
    ('\t', "tabs"),
    ('|', "vertical bars"),
];

pub(super) fn read<const N: usize>(
    mut lines: Lines,
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<Note>, ReadError> {
    let start = lines.by_ref().take(HEADER_SEARCH_ROWS);
    let start: Vec<Line> = start.collect::<Result<_, _>>()?;
    if start.len() < HEADER_SEARCH_ROWS && start.iter().all(|line| line.text.trim().is_empty()) {
        return Ok(vec![Note::new(NoteKind::EmptyFile)]);
    }
    let (delimiter, header) = find_header(&start, layout)?;
    let (header_line, width) = (header.line(), header.width());
    let mut table = TableReader::new(layout, header, visit);
    let mut lines = start.into_iter().map(Ok).chain(lines);
    while let Some(row) = next_row(&mut lines, delimiter)? {
        if row.line > header_line && row.width < Some(width) {
            check_same_delimiter(&row, delimiter, width)?;
        }
        table.push(row)?;
    }
    Ok(table.finish())
}

/// Tries each delimiter. If none gives a header, the error is that of the closest match.
fn find_header<const N: usize>(
    start: &[Line],
    layout: &Layout<N>,
) -> Result<(char, Header), ReadError> {
    let mut best = (',', Header::default());
    for (delimiter, _) in DELIMITERS {
        let mut lines = start.iter().cloned().map(Ok);
        let rows = std::iter::from_fn(|| next_row(&mut lines, delimiter).ok().flatten());
        let header = Header::closest(rows, layout);
        if header.score(layout) > best.1.score(layout) {
            best = (delimiter, header);
        }
    }
    best.1.check(layout)?;
    Ok(best)
}

fn check_same_delimiter(row: &RawRow, delimiter: char, width: usize) -> Result<(), ReadError> {
    let count = |other: char| -> usize {
        let texts = row.texts();
        texts.map(|(_, text)| text.matches(other).count()).sum()
    };
    // Tabs at the end of a row have been trimmed, so half of the header's count is enough.
    let mut others = DELIMITERS.iter().filter(|(other, _)| *other != delimiter);
    let Some((_, name)) = others.find(|(other, _)| count(*other) >= width.div_ceil(2)) else {
        return Ok(());
    };
    Err(ReadError::new(
        format!("mixed delimiters: this row is separated by {name}, but the header is not"),
        "use one delimiter in the whole file",
    )
    .at(row.line))
}

/// Reads one row, which spans several lines if a quoted field contains line breaks.
fn next_row(
    lines: &mut dyn Iterator<Item = Result<Line, ReadError>>,
    delimiter: char,
) -> Result<Option<RawRow>, ReadError> {
    let Some(mut line) = lines.next().transpose()? else {
        return Ok(None);
    };
    let mut row = RawRow {
        line: line.number,
        ..RawRow::default()
    };
    let mut row_bytes = line.text.len();
    let mut rest = line.text.as_str();
    let mut field = String::new();
    for column in 0.. {
        field.clear();
        if let Some(quoted) = rest.trim_start_matches(' ').strip_prefix('"') {
            let opened_at = line.number;
            rest = quoted;
            loop {
                if let Some(after) = read_quoted(rest, &mut field) {
                    rest = after;
                    break;
                }
                line = match lines.next().transpose()? {
                    Some(next) if row_bytes <= ROW_BYTES_MAX => next,
                    _ => return Err(unclosed_quote(opened_at)),
                };
                field.push('\n');
                row_bytes += line.text.len() + 1;
                rest = &line.text;
            }
            // A stray quote pairs up with the opening quote of a later row and swallows the rows
            // between them. Text after the supposed closing quote reveals that.
            let after = rest.trim_start_matches(' ');
            if line.number > opened_at && !after.is_empty() && !after.starts_with(delimiter) {
                return Err(unclosed_quote(opened_at));
            }
        }
        let split = rest.split_once(delimiter);
        field.push_str(split.map_or(rest, |(text, _)| text));
        row.push_text(column, without_text_formula(&field));
        match split {
            Some((_, after)) => rest = after,
            None => {
                row.width = Some(column + 1);
                break;
            }
        }
    }
    Ok(Some(row))
}

/// Appends quoted text to `field`. Returns the text after the closing quote, if this line has one.
fn read_quoted<'a>(mut text: &'a str, field: &mut String) -> Option<&'a str> {
    while let Some((before, after)) = text.split_once('"') {
        field.push_str(before);
        let Some(after_doubled) = after.strip_prefix('"') else {
            return Some(after);
        };
        field.push('"');
        text = after_doubled;
    }
    field.push_str(text);
    None
}

/// Exports write `="00123"` to stop Excel from dropping leading zeros.
fn without_text_formula(field: &str) -> &str {
    let text = field
        .strip_prefix("=\"")
        .and_then(|text| text.strip_suffix('"'));
    text.filter(|text| !text.contains('"')).unwrap_or(field)
}

fn unclosed_quote(line: u32) -> ReadError {
    ReadError::new(
        "a quote opens here and is never closed",
        "close or remove the quote; inside quotes, write a quote as \"\"",
    )
    .at(line)
}
