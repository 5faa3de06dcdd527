//! Reads JSON lines as a table: each line is an object, and each key is a column.
//!
//! Exporters omit a key that has no value, so the header is known only after the last line. A
//! nested key is named as in their CSV files: `app_metadata.desk`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::lines::{Line, Lines};
use super::note::Note;
use super::table::{Header, LINES_MAX, Layout, Record, TableReader};
use super::{ROW_BYTES_MAX, RawRow, ReadError};

/// Most different keys in a file.
const KEYS_MAX: usize = 1_000;
/// Longest key, with those above it.
const KEY_BYTES_MAX: usize = 256;
/// An object with one of these keys is a whole export on one line, and not a row.
const DOCUMENT_KEYS: [&str; 2] = ["realm", "users"];
const AS_WRITTEN: &str = "export the file again, and leave one JSON object on each line";

type Cell = (String, Result<String, &'static str>);

/// Whether the first line of the file is an object that describes a row.
#[must_use]
pub fn is_json_lines(start: &[u8]) -> bool {
    let text = decode::text::lossy(start);
    let first = text.trim_start().split(['\n', '\r']).next();
    first
        .filter(|line| line.len() <= ROW_BYTES_MAX)
        .and_then(|line| serde_json::from_str::<Map<String, Value>>(line).ok())
        .is_some_and(|row| {
            !row.is_empty() && DOCUMENT_KEYS.iter().all(|key| !row.contains_key(*key))
        })
}

pub(super) fn read<const N: usize>(
    lines: Lines,
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<Note>, ReadError> {
    let (mut kept, mut columns, mut keys) = (Vec::new(), BTreeMap::new(), RawRow::default());
    for line in lines {
        let line = line?;
        if line.number > LINES_MAX {
            return Err(ReadError::too_many(LINES_MAX, "lines"));
        }
        for (key, _) in cells(&line)? {
            let index = columns.len();
            columns.entry(key).or_insert_with_key(|key| {
                keys.push_text(index, key);
                index
            });
        }
        if columns.len() > KEYS_MAX {
            return Err(ReadError::too_many(KEYS_MAX, "different keys").at(line.number));
        }
        kept.push(line);
    }
    // The header is on no line, so it counts as line 0.
    let header = Header::new(&keys, layout);
    header.check(layout).map_err(|error| ReadError {
        line: None,
        what: format!(
            "the keys of the JSON lines are their header: {}",
            error.what
        ),
        ..error
    })?;
    let mut table = TableReader::new(layout, header, visit);
    for line in kept {
        let mut row = RawRow {
            line: line.number,
            ..RawRow::default()
        };
        for (key, value) in cells(&line)? {
            match (columns.get(&key), value) {
                (Some(index), Ok(text)) => row.push_text(*index, &text),
                (Some(index), Err(why)) => row.cells.push((*index, Err(why))),
                (None, _) => {}
            }
        }
        row.cells.sort_by_key(|(index, _)| *index);
        table.push(row)?;
    }
    Ok(table.finish())
}

fn cells(line: &Line) -> Result<Vec<Cell>, ReadError> {
    let text = typed_text::trim(&line.text);
    if text.is_empty() {
        return Ok(Vec::new());
    }
    // The parser's own message could quote a secret.
    let object: Map<String, Value> = serde_json::from_str(text).map_err(|_| {
        ReadError::new("this line is not one whole JSON object", AS_WRITTEN).at(line.number)
    })?;
    let (mut cells, mut open) = (Vec::new(), vec![(String::new(), object)]);
    while let Some((prefix, object)) = open.pop() {
        for (key, value) in object {
            let key = format!("{prefix}{key}");
            if key.len() > KEY_BYTES_MAX {
                return Err(ReadError::too_many(KEY_BYTES_MAX, "bytes in a key").at(line.number));
            }
            if let Value::Object(inner) = value {
                open.push((format!("{key}."), inner));
            } else {
                cells.push((key, cell_text(value)));
            }
        }
    }
    Ok(cells)
}

fn cell_text(value: Value) -> Result<String, &'static str> {
    match value {
        Value::Null => Ok(String::new()),
        Value::Bool(flag) => Ok(flag.to_string()),
        Value::Number(number) => Ok(number.to_string()),
        Value::String(text) => Ok(text),
        Value::Array(items) => {
            let texts: Result<Vec<_>, _> = items.into_iter().map(cell_text).collect();
            Ok(texts?.join(";"))
        }
        Value::Object(_) => Err("the value is a list of objects, not a text"),
    }
}
