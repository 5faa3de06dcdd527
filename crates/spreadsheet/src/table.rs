//! Finds a table's header and maps the rows below it to the expected columns.

use std::collections::{BTreeMap, BTreeSet};

use super::damage::ColumnDamage;
use super::note::{LISTED_MAX, Note, NoteKind};
use super::{FILE_BYTES_MAX, HEADER_SEARCH_ROWS, RawRow, ReadError, ReadErrorKind};

/// Most data rows: all that one import can hold.
pub const DATA_ROWS_MAX: usize = 1_024_000;
/// Highest line number. It stops an endless stream of empty lines.
pub(super) const LINES_MAX: u32 = 4_000_000;
/// Longest value in an expected column. No valid value comes close.
const VALUE_BYTES_MAX: usize = 1024;
/// Most watched columns in a header. Every record has a cell for each.
const WATCHED_MAX: usize = 100;
/// Stands for a watched cell that has no reliable text.
const UNREADABLE: &str = "#VALUE!";

/// An expected column.
pub struct Column {
    /// The documented name.
    pub name: &'static str,
    /// Other accepted names, in lower case and without punctuation.
    pub aliases: &'static [&'static str],
    /// Whether the header must have the column.
    pub required: bool,
    /// All the values that the column allows, if they are few. They identify a data row.
    pub keywords: &'static [&'static str],
}

/// The columns of one kind of table.
pub struct Layout<const N: usize> {
    /// The kind of table, for messages.
    pub name: &'static str,
    /// The flag that selects its sheet.
    pub sheet_flag: &'static str,
    /// The expected columns, in the order of a record's values.
    pub columns: [Column; N],
    /// Columns that together mark another kind of table, which has these columns too.
    pub excluded_by: &'static [Column],
    /// The optional columns whose absence needs no note.
    pub rare: &'static [&'static str],
    /// Other headers for the columns, in order of preference.
    pub mappings: Vec<Mapping>,
    /// Pairs of a required column, and another with which the header may lack it.
    pub stand_ins: &'static [(&'static str, &'static str)],
    /// Selects the headers that must never be ignored, whatever the mappings are. It gets each in
    /// lower case and without punctuation, and an empty text for a column without a name.
    pub watches: fn(&str) -> bool,
}

/// Reads an expected column from under another header.
#[derive(Debug, Clone)]
pub struct Mapping {
    /// The column's documented name.
    pub column: &'static str,
    /// The header in the file; empty to read none.
    pub header: String,
    /// Whether it applies only if the file lacks the column. Otherwise it replaces the column.
    pub is_fallback: bool,
    /// A column that may be read from the same header. Any other loses the header to this one.
    pub shares_with: Option<&'static str>,
}

/// A data row.
pub struct Record<const N: usize> {
    /// The row's first line in an editor, or its number in a spreadsheet program.
    pub line: u32,
    /// The values in the layout's order; `None` where the file lacks the column.
    pub values: [Option<String>; N],
    /// Why the values cannot be trusted, if so.
    pub problem: Option<String>,
    /// The cells under watched headers, apart from those that `values` has under their own name.
    pub watched: Vec<WatchedCell>,
}

/// A cell under a header that [`Layout::watches`] selects.
pub struct WatchedCell {
    /// The header as the file has it, or the number of a column without one.
    pub header: String,
    /// The header in lower case and without punctuation.
    pub key: String,
    /// The column that a mapping reads from this header.
    pub column: Option<&'static str>,
    /// The value, which may be empty.
    pub value: String,
}

/// A row that is read as column names.
#[derive(Default)]
pub(super) struct Header {
    line: u32,
    width: Option<usize>,
    cells: Vec<HeaderCell>,
}

struct HeaderCell {
    index: usize,
    text: String,
    key: String,
    /// The position in the layout, if the column is expected.
    position: Option<usize>,
    /// The position of a second column that is read from this one.
    shared: Option<usize>,
    /// Whether its cells go into [`Record::watched`].
    is_watched: bool,
}

impl Column {
    /// Whether a date is expected here. In any other column, it is a damaged value.
    fn holds_dates(&self) -> bool {
        self.name.ends_with("_date") || self.name.ends_with("_date_time")
    }

    /// Whether a header, in lower case and without punctuation, is one of the column's names.
    #[must_use]
    pub fn is_named(&self, name_key: &str) -> bool {
        let own = self.name.chars().filter(char::is_ascii_alphanumeric);
        own.eq(name_key.chars()) || self.aliases.contains(&name_key)
    }
}

/// Reduces `Card Password (PHC)` and `card_password_phc` to the same text.
fn key(text: &str) -> String {
    let mut key = typed_text::identifier(text).to_lowercase();
    key.retain(char::is_alphanumeric);
    key
}

impl Header {
    /// The first row with all required columns, or else the row with the most expected columns.
    pub(super) fn closest<const N: usize>(
        rows: impl Iterator<Item = RawRow>,
        layout: &Layout<N>,
    ) -> Self {
        let mut best = Self::default();
        for row in rows.take(HEADER_SEARCH_ROWS) {
            let header = Self::new(&row, layout);
            if header.missing(layout).is_empty() {
                return header;
            }
            if header.score(layout) > best.score(layout) {
                best = header;
            }
        }
        best
    }

    pub(super) fn new<const N: usize>(row: &RawRow, layout: &Layout<N>) -> Self {
        let cells = row.texts().map(|(index, text)| {
            let key = key(text);
            HeaderCell {
                index,
                text: text.to_owned(),
                position: layout
                    .columns
                    .iter()
                    .position(|column| column.is_named(&key)),
                shared: None,
                is_watched: false,
                key,
            }
        });
        let mut header = Self {
            line: row.line,
            width: row.width,
            cells: cells.collect(),
        };
        let find = |name| layout.columns.iter().position(|column| column.name == name);
        for mapping in &layout.mappings {
            if let Some(position) = find(mapping.column) {
                header.map(position, mapping, mapping.shares_with.and_then(find));
            }
        }
        header.watch(layout);
        header
    }

    /// Two watched headers for one column are not ambiguous, because the caller gets both.
    fn watch<const N: usize>(&mut self, layout: &Layout<N>) {
        let mut filled = BTreeSet::new();
        for cell in &mut self.cells {
            if !(layout.watches)(&cell.key) {
                continue;
            }
            cell.position.take_if(|position| !filled.insert(*position));
            let column = cell.position.and_then(|at| layout.columns.get(at));
            cell.is_watched = column.is_none_or(|column| !column.is_named(&cell.key));
        }
    }

    fn map(&mut self, position: usize, mapping: &Mapping, partner: Option<usize>) {
        if mapping.is_fallback && self.named(position).next().is_some() {
            return;
        }
        let wanted = key(&mapping.header);
        for cell in &mut self.cells {
            cell.shared.take_if(|shared| *shared == position);
            if cell.position == Some(position) {
                cell.position = cell.shared.take();
            }
            if wanted.is_empty() || cell.key != wanted {
                continue;
            }
            if partner.is_some() && cell.position == partner {
                cell.shared = Some(position);
            } else if !mapping.is_fallback || cell.position.is_none() {
                (cell.position, cell.shared) = (Some(position), None);
            }
        }
    }

    pub(super) fn line(&self) -> u32 {
        self.line
    }

    /// The number of columns up to the last one with a name.
    pub(super) fn width(&self) -> usize {
        self.cells.last().map_or(0, |cell| cell.index + 1)
    }

    /// The index and the name of each expected or watched column.
    pub(super) fn expected_columns(&self) -> impl Iterator<Item = (usize, &str)> {
        self.cells
            .iter()
            .filter(|cell| cell.position.is_some() || cell.is_watched)
            .map(|cell| (cell.index, cell.text.as_str()))
    }

    /// Orders candidates: whether the row is this table's header, then its expected columns.
    pub(super) fn score<const N: usize>(&self, layout: &Layout<N>) -> (bool, usize) {
        let found = (0..N).filter(|position| self.named(*position).next().is_some());
        let fits = self.missing(layout).is_empty() && !self.is_other_table(layout);
        (fits, found.count())
    }

    /// Checks that the header identifies every column beyond doubt.
    pub(super) fn check<const N: usize>(&self, layout: &Layout<N>) -> Result<(), ReadError> {
        let names: Vec<&str> = layout.columns.iter().map(|column| column.name).collect();
        let expected = format!(
            "the {} table needs a header row with these columns: {}",
            layout.name,
            names.join(",")
        );
        let missing = self.missing(layout);
        // One matching word may be a value, such as a title or a name.
        if self.score(layout).1 < 2 && missing.len() > 1 {
            let what = format!("no header row in the first {HEADER_SEARCH_ROWS} rows");
            return Err(ReadError::new(what, expected).of_kind(ReadErrorKind::Header));
        }
        if !missing.is_empty() {
            let what = format!("the header lacks required columns: {}", missing.join(", "));
            let error = ReadError::new(what, expected).of_kind(ReadErrorKind::Header);
            return Err(error.at(self.line));
        }
        if self.is_other_table(layout) {
            let others = layout.excluded_by.iter().map(|column| column.name);
            let what = format!(
                "this is not the {} table: it has the columns {}",
                layout.name,
                listed(others)
            );
            return Err(ReadError::new(what, "check that the files are not swapped").at(self.line));
        }
        if self.cells.iter().filter(|cell| cell.is_watched).count() > WATCHED_MAX {
            return Err(ReadError::too_many(WATCHED_MAX, "status columns").at(self.line));
        }
        for (position, name) in names.iter().enumerate() {
            if let [one, other, ..] = self.named(position).collect::<Vec<_>>().as_slice() {
                let what = format!(
                    "ambiguous header: column {name} is there twice, as column {} (\"{}\") and \
                     column {} (\"{}\")",
                    one.index + 1,
                    one.text,
                    other.index + 1,
                    other.text
                );
                return Err(ReadError::new(what, "rename or remove one of them").at(self.line));
            }
        }
        Ok(())
    }

    fn named(&self, position: usize) -> impl Iterator<Item = &HeaderCell> {
        let cells = self.cells.iter();
        cells.filter(move |cell| cell.position == Some(position) || cell.shared == Some(position))
    }

    fn cell(&self, index: usize) -> Option<&HeaderCell> {
        let found = self.cells.binary_search_by_key(&index, |cell| cell.index);
        self.cells.get(found.ok()?)
    }

    fn missing<const N: usize>(&self, layout: &Layout<N>) -> Vec<&'static str> {
        let required = layout.columns.iter().filter(|column| column.required);
        required
            .map(|column| column.name)
            .filter(|name| self.lacks(name, layout))
            .collect()
    }

    /// Whether the header has neither the column nor a stand-in for it.
    fn lacks<const N: usize>(&self, name: &str, layout: &Layout<N>) -> bool {
        let pairs = layout.stand_ins.iter().filter(|(one, _)| *one == name);
        let mut names = pairs.map(|(_, other)| *other).chain([name]);
        !names.any(|name| {
            let position = layout.columns.iter().position(|column| column.name == name);
            position.is_some_and(|position| self.named(position).next().is_some())
        })
    }

    fn is_other_table<const N: usize>(&self, layout: &Layout<N>) -> bool {
        let has = |column: &Column| self.cells.iter().any(|cell| column.is_named(&cell.key));
        !layout.excluded_by.is_empty() && layout.excluded_by.iter().all(has)
    }

    /// Names the ignored columns, and the headers that were read in their place or under a mapping.
    fn notes<const N: usize>(&self, layout: &Layout<N>) -> Vec<Note> {
        let quoted = |cell: &HeaderCell| format!("\"{}\"", cell.text);
        let ignored = self
            .cells
            .iter()
            .filter(|cell| cell.position.is_none() && !cell.is_watched);
        let (mut ignored, mut notes): (Vec<_>, _) = (ignored.collect(), Vec::new());
        let mut switched_off = Vec::new();
        for (position, column) in layout.columns.iter().enumerate() {
            let mappings = layout.mappings.iter();
            let mappings =
                mappings.filter(|one| one.column == column.name && !one.header.is_empty());
            let keys: Vec<String> = mappings.map(|one| key(&one.header)).collect();
            let (rivals, rest): (Vec<&HeaderCell>, _) = ignored
                .into_iter()
                .partition(|cell| column.is_named(&cell.key) || keys.contains(&cell.key));
            ignored = rest;
            match self.named(position).next() {
                None => switched_off.extend(rivals.into_iter().map(quoted)),
                Some(read) if rivals.is_empty() && column.is_named(&read.key) => {}
                Some(read) => {
                    let headers = std::iter::once(read).chain(rivals).map(quoted);
                    let note = Note::listing(NoteKind::ColumnSource, headers);
                    let column = Some(column.name);
                    notes.extend(note.map(|note| Note { column, ..note }));
                }
            }
        }
        notes.extend(Note::listing(NoteKind::SwitchedOffColumns, switched_off));
        let unknown = ignored.into_iter().map(quoted);
        notes.extend(Note::listing(NoteKind::UnknownColumns, unknown));
        notes
    }

    /// Whether the row repeats the header, as in exports that were joined or split into pages.
    fn is_repeated_by(&self, row: &RawRow) -> bool {
        let mut pairs = self.cells.iter().zip(&row.cells);
        row.cells.len() == self.cells.len()
            && pairs.all(|(cell, (index, text))| {
                *index == cell.index && text.as_ref().is_ok_and(|text| key(text) == cell.key)
            })
    }
}

/// Turns all rows of a file into records, and keeps track of the rows that it skips.
pub(super) struct TableReader<'a, const N: usize> {
    layout: &'a Layout<N>,
    header: Header,
    /// Whether the header has each column.
    is_present: [bool; N],
    /// The indexes of the watched columns that have a header.
    watched: Vec<usize>,
    visit: &'a mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
    data_rows: usize,
    text_bytes: u64,
    /// The notes that list lines.
    notes: BTreeMap<NoteKind, Note>,
    damage: [ColumnDamage; N],
    unnamed_columns: BTreeSet<usize>,
}

impl<'a, const N: usize> TableReader<'a, N> {
    pub(super) fn new(
        layout: &'a Layout<N>,
        header: Header,
        visit: &'a mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
    ) -> Self {
        let watched = header.cells.iter().filter(|cell| cell.is_watched);
        Self {
            layout,
            is_present: std::array::from_fn(|position| header.named(position).next().is_some()),
            watched: watched.map(|cell| cell.index).collect(),
            header,
            visit,
            data_rows: 0,
            text_bytes: 0,
            notes: BTreeMap::new(),
            damage: std::array::from_fn(|_| ColumnDamage::default()),
            unnamed_columns: BTreeSet::new(),
        }
    }

    pub(super) fn push(&mut self, row: RawRow) -> Result<(), ReadError> {
        // Decoding and shared strings can make the text much larger than the file.
        self.text_bytes += row.texts().map(|(_, text)| text.len() as u64).sum::<u64>();
        if self.text_bytes > FILE_BYTES_MAX {
            return Err(ReadError::too_large());
        }
        if row.cells.is_empty() {
            self.note(NoteKind::EmptyRows, row.line);
        } else if row.line < self.header.line {
            self.check_is_no_data(&row)?;
            self.note(NoteKind::TitleRows, row.line);
        } else if row.line == self.header.line {
            return Ok(());
        } else if self.header.is_repeated_by(&row) {
            self.note(NoteKind::RepeatedHeaders, row.line);
        } else {
            self.data_rows += 1;
            if self.data_rows > DATA_ROWS_MAX {
                return Err(ReadError::too_many(DATA_ROWS_MAX, "rows"));
            }
            for kind in &row.warnings {
                self.note(*kind, row.line);
            }
            let record = self.record(row);
            let values = record.values.iter().zip(&self.layout.columns);
            for (damage, (value, column)) in self.damage.iter_mut().zip(values) {
                let value = value.as_deref().unwrap_or_default();
                if !column
                    .keywords
                    .iter()
                    .any(|word| word.eq_ignore_ascii_case(value))
                {
                    damage.check(record.line, value);
                }
            }
            return (self.visit)(record);
        }
        if row.line > LINES_MAX {
            return Err(ReadError::too_many(LINES_MAX, "lines"));
        }
        Ok(())
    }

    fn note(&mut self, kind: NoteKind, line: u32) {
        let note = self.notes.entry(kind).or_insert_with(|| Note::new(kind));
        note.push(line);
    }

    /// Sorting a sheet can move its header into the data. The rows above must not be dropped.
    fn check_is_no_data(&self, row: &RawRow) -> Result<(), ReadError> {
        let is_keyword = |(index, text): (usize, &str)| {
            let position = self.header.cell(index).and_then(|cell| cell.position);
            let column = position.and_then(|position| self.layout.columns.get(position));
            column.is_some_and(|column| column.keywords.contains(&key(text).as_str()))
        };
        if row.cells.len() < self.header.score(self.layout).1.min(4) || !row.texts().any(is_keyword)
        {
            return Ok(());
        }
        let what = format!(
            "this row looks like data, but the header is below it, on line {}",
            self.header.line
        );
        Err(ReadError::new(what, "move the header above all data rows").at(row.line))
    }

    fn record(&mut self, row: RawRow) -> Record<N> {
        let mut record = Record {
            line: row.line,
            values: self
                .is_present
                .map(|is_present| is_present.then(String::new)),
            problem: self.width_problem(&row),
            watched: self.watched_cells(&row),
        };
        for (index, text) in row.cells {
            let Some(cell) = self.header.cell(index) else {
                if record.problem.is_none() {
                    self.unnamed_columns.insert(index + 1);
                }
                continue;
            };
            let Some((column, value)) = cell.position.and_then(|position| {
                let column = self.layout.columns.get(position)?;
                Some((column, record.values.get_mut(position)?))
            }) else {
                continue;
            };
            let date = row
                .dates
                .iter()
                .find(|(at, _)| *at == index && column.holds_dates());
            let problem = match date.map_or(text, |(_, date)| Ok(date.clone())) {
                Ok(text) if text.len() <= VALUE_BYTES_MAX => {
                    let copy = cell.shared.map(|at| (at, text.clone()));
                    *value = Some(text);
                    if let Some((at, text)) = copy
                        && let Some(value) = record.values.get_mut(at)
                    {
                        *value = Some(text);
                    }
                    continue;
                }
                Ok(_) => format!("{}: longer than {VALUE_BYTES_MAX} bytes", column.name),
                Err(why) => format!("{}: {why}", column.name),
            };
            record.problem.get_or_insert(problem);
        }
        record
    }

    fn watched_cells(&self, row: &RawRow) -> Vec<WatchedCell> {
        let unnamed = row.cells.iter().map(|(index, _)| *index);
        let unnamed = unnamed
            .filter(|index| self.header.cell(*index).is_none() && (self.layout.watches)(""))
            .take(WATCHED_MAX);
        let watched = |index: usize| {
            let cell = self.header.cell(index);
            let column = cell.and_then(|cell| self.layout.columns.get(cell.position?));
            let date = row.dates.iter().find(|(at, _)| *at == index);
            let value = match (date, row.cells.iter().find(|(at, _)| *at == index)) {
                (Some((_, text)), _) | (None, Some((_, Ok(text)))) => text.as_str(),
                (None, Some((_, Err(_)))) => UNREADABLE,
                (None, None) => "",
            };
            WatchedCell {
                header: cell.map_or_else(|| (index + 1).to_string(), |cell| cell.text.clone()),
                key: cell.map(|cell| cell.key.clone()).unwrap_or_default(),
                column: column.map(|column| column.name),
                value: value.chars().take(VALUE_BYTES_MAX).collect(),
            }
        };
        let named = self.watched.iter().copied();
        named.chain(unnamed).map(watched).collect()
    }

    /// A row of another width has lost a value or has shifted. Empty trailing fields do no harm.
    fn width_problem(&self, row: &RawRow) -> Option<String> {
        let (found, expected) = row.width.zip(self.header.width)?;
        if found < self.header.width() {
            return Some(format!("{found} columns, not {expected}"));
        }
        let overflows = row
            .cells
            .last()
            .is_some_and(|(index, _)| *index >= expected);
        overflows.then(|| {
            format!("{found} columns, not {expected}; put quotes around a value that contains the delimiter")
        })
    }

    /// Notes on everything that was skipped or is doubtful.
    pub(super) fn finish(self) -> Vec<Note> {
        let mut notes: Vec<Note> = self.notes.into_values().collect();
        notes.extend(self.header.notes(self.layout));
        notes.extend(Note::listing(
            NoteKind::UnnamedColumns,
            &self.unnamed_columns,
        ));
        // A column that only some exports have is not missed.
        let absent = self
            .layout
            .columns
            .iter()
            .map(|column| column.name)
            .filter(|name| {
                !self.layout.rare.contains(name) && self.header.lacks(name, self.layout)
            });
        notes.extend(Note::listing(NoteKind::AbsentColumns, absent));
        if self.data_rows == 0 {
            notes.push(Note::new(NoteKind::NoRows));
        }
        for (damage, column) in self.damage.into_iter().zip(&self.layout.columns) {
            notes.extend(damage.finish(column.name));
        }
        notes.sort_by_key(|note| note.kind);
        notes
    }
}

/// The first few items, and the number of the others.
pub(super) fn listed(mut items: impl Iterator<Item = impl ToString>) -> String {
    let first = items.by_ref().take(LISTED_MAX).map(|item| item.to_string());
    let first = first.collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
