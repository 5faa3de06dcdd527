//! Prints a list of any length in constant memory.
//!
//! Pages are rendered into a temporary file, which is printed once the list is complete. So a
//! command that fails half-way prints no rows, and a table's columns fit its widest cells.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Seek as _, Write as _};

use serde::Serialize;
use serde_json::Value;

use super::table::Columns;
use super::{Format, Output, Table, json, stdout};
use crate::exit::Failure;

/// A shorter list needs no temporary file.
const MEMORY_BYTES_MAX: usize = 256 * 1024;
/// How much is written to stdout at once.
const CHUNK_BYTES: usize = 64 * 1024;
/// Starts a line of an item, in an array that is a field of the document.
const ITEM_LINE: &str = "\n    ";

/// A list that is collected page by page. It prints what [`Output::list`] prints.
#[derive(Debug)]
pub struct LongList {
    format: Format,
    spool: Spool,
    columns: Columns,
    len: usize,
}

impl LongList {
    /// An empty list with the headings of this empty table.
    ///
    /// # Errors
    /// If the headings cannot be encoded.
    pub fn new(output: Output, headings: &Table) -> Result<Self, Failure> {
        let mut list = Self {
            format: output.format,
            spool: Spool::default(),
            columns: Columns::default(),
            len: 0,
        };
        list.add_rows(headings.rows())?;
        Ok(list)
    }

    /// How many items it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a page: `items` for JSON, or else the rows of `table`.
    ///
    /// # Errors
    /// If they cannot be encoded, or the temporary file cannot be written.
    pub fn extend<T: Serialize>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        table: impl FnOnce() -> Table,
    ) -> Result<(), Failure> {
        if self.format != Format::Json {
            self.len += items.len();
            return self.add_rows(table().rows().get(1..).unwrap_or_default());
        }
        for item in items {
            // A `Value` sorts the keys, as in every other document.
            let item = serde_json::to_value(item);
            let text = json(item.and_then(|item| serde_json::to_string_pretty(&item)))?;
            let (comma, text) = (
                if self.is_empty() { "" } else { "," },
                text.replace('\n', ITEM_LINE),
            );
            self.spool.write(&[comma, ITEM_LINE, &text].concat())?;
            self.len += 1;
        }
        Ok(())
    }

    fn add_rows(&mut self, rows: &[Vec<String>]) -> Result<(), Failure> {
        match self.format {
            Format::Json => Ok(()),
            Format::Csv => self.spool.write(&super::table::csv(rows)?),
            Format::Table => rows
                .iter()
                .try_for_each(|row| self.spool.write(&(self.columns.measure(row) + "\n"))),
        }
    }

    /// Prints the list. In JSON it is the field `key` of the object `document`.
    ///
    /// # Errors
    /// If the document cannot be encoded, or the temporary file cannot be read.
    pub fn print(self, key: &str, document: Value) -> Result<(), Failure> {
        // The last chunk waits, because a failure may still add a key to the document.
        let mut last = String::new();
        self.write_to(key, document, |chunk| {
            stdout::write(&std::mem::replace(&mut last, chunk.to_owned()));
        })?;
        super::document::write(last);
        Ok(())
    }

    fn write_to(
        self,
        key: &str,
        document: Value,
        mut write: impl FnMut(&str),
    ) -> Result<(), Failure> {
        let (mut chunk, tail) = match self.format {
            Format::Json => self.around_items(key, document)?,
            Format::Table | Format::Csv => Default::default(),
        };
        let mut spooled = self.spool.into_reader().map_err(spool_failure)?;
        let mut line = String::new();
        while spooled.read_line(&mut line).map_err(spool_failure)? > 0 {
            match self.format {
                Format::Table => self.columns.align(&line, &mut chunk),
                Format::Json | Format::Csv => chunk.push_str(&line),
            }
            line.clear();
            if chunk.len() >= CHUNK_BYTES {
                write(&chunk);
                chunk.clear();
            }
        }
        write(&(chunk + &tail));
        Ok(())
    }

    /// The JSON text before the first item and after the last.
    fn around_items(&self, key: &str, mut document: Value) -> Result<(String, String), Failure> {
        if let Some(fields) = document.as_object_mut() {
            fields.insert(key.to_owned(), Value::Array(Vec::new()));
        }
        let text = json(serde_json::to_string_pretty(&document))?;
        // Only a field of the document itself starts a line with this indentation.
        let field = format!("\n  \"{key}\": [");
        let (head, tail) = text
            .split_once(&field)
            .ok_or_else(|| Failure::internal("cannot write JSON: the document is not an object"))?;
        let last_line = if self.is_empty() { "" } else { "\n  " };
        Ok((format!("{head}{field}"), format!("{last_line}{tail}\n")))
    }
}

/// Text that moves into an unnamed temporary file as it grows.
#[derive(Debug, Default)]
struct Spool {
    file: Option<File>,
    /// The text after the file's.
    memory: Vec<u8>,
}

impl Spool {
    fn write(&mut self, text: &str) -> Result<(), Failure> {
        let was_short = self.memory.len() < MEMORY_BYTES_MAX;
        self.memory.extend_from_slice(text.as_bytes());
        if self.memory.len() < MEMORY_BYTES_MAX {
            return Ok(());
        }
        // Without a writable temporary folder, as in a read-only container, it stays in memory.
        if was_short && self.file.is_none() {
            self.file = tempfile::tempfile().ok();
        }
        if let Some(file) = &mut self.file {
            file.write_all(&self.memory).map_err(spool_failure)?;
            self.memory.clear();
        }
        Ok(())
    }

    fn into_reader(self) -> io::Result<Box<dyn BufRead>> {
        let memory = io::Cursor::new(self.memory);
        let Some(mut file) = self.file else {
            return Ok(Box::new(memory));
        };
        file.rewind()?;
        Ok(Box::new(BufReader::new(file).chain(memory)))
    }
}

fn spool_failure(error: io::Error) -> Failure {
    let folder = std::env::temp_dir();
    Failure::internal(format!(
        "cannot keep the list in a temporary file in {}: {error}",
        folder.display()
    ))
    .next("free space there, or set TMPDIR to another folder")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use serde_json::json;

    use super::*;

    /// Its fields are not in the order in which they are printed.
    #[derive(Serialize)]
    struct Item {
        title: String,
        nested: Value,
    }

    fn table(items: &[Item]) -> Table {
        let mut table = Table::new(&["TITLE", "NESTED"]);
        for item in items {
            table.row([item.title.clone(), item.nested.to_string()]);
        }
        table
    }

    #[test]
    fn every_format_equals_that_of_a_list_in_memory() {
        let titles = [
            "陳大文",
            "",
            "=1,\"a\"\n  \"items\": [",
            "a\tb\u{202e}\u{9b} ",
        ];
        let item = |(number, title): (usize, &&str)| Item {
            // The widest cells come last.
            title: title.repeat(1 + number / 1_000),
            nested: json!({ "items": [number], "none": [] }),
        };
        let all = Vec::from_iter(titles.iter().cycle().take(8_000).enumerate().map(item));
        for count in [0, 1, 4, all.len()] {
            let items = all.split_at(count).0;
            let mut document = json!({ "a": { "items": [] }, "z": 1 });
            let rest = document.clone();
            let fields = document.as_object_mut().unwrap();
            fields.insert("items".to_owned(), json!(items));
            let whole = json(serde_json::to_string_pretty(&document));
            for (format, expected) in [
                (Format::Json, whole.unwrap() + "\n"),
                (Format::Csv, table(items).csv().unwrap()),
                (Format::Table, table(items).text() + "\n"),
            ] {
                let mut list = LongList::new(Output::new(format), &table(&[])).unwrap();
                for page in items.chunks(500).chain([&[][..]]) {
                    list.extend(page.iter(), || table(page)).unwrap();
                }
                assert_eq!(list.len(), count);
                assert_eq!(list.spool.file.is_some(), count == all.len());
                let mut printed = String::new();
                list.write_to("items", rest.clone(), |text| printed.push_str(text))
                    .unwrap();
                assert!(printed == expected, "{format:?}, {count} items");
            }
        }
    }
}
