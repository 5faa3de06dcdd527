//! Reads the rows of an `.xlsx` workbook.

use std::io::Cursor;

use calamine::{DataRef, Reader as _, SheetType, SheetVisible, Style, Xlsx, XlsxCellReader};

use self::markup::SheetMarkup;
use self::package::unreadable;
use super::note::{Note, NoteKind};
use super::table::{Header, Layout, Record, TableReader, listed};
use super::{ROW_BYTES_MAX, RawRow, ReadError};

mod markup;
mod package;

/// Excel keeps 15 significant digits and replaces the others with zeros.
const EXACT_NUMBER_LIMIT: f64 = 1e15;

type Workbook<'b> = Xlsx<Cursor<&'b [u8]>>;

pub(super) fn read<const N: usize>(
    bytes: &[u8],
    sheet: Option<&str>,
    unpacked_bytes_max: u64,
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<Note>, ReadError> {
    let checked = package::checked(bytes, unpacked_bytes_max)?;
    let bytes: &[u8] = &checked;
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
    let (name, header) = find_sheet(&mut workbook, sheet, layout)?;
    let mut notes = notes_on_other_sheets(&mut workbook, &name);
    let sheets = workbook.sheets_metadata();
    let position = sheets.iter().position(|sheet| sheet.name == name);
    let markup = SheetMarkup::read(bytes, position.unwrap_or_default(), &header)?;
    notes.extend(markup.notes());
    let mut table = TableReader::new(layout, header, visit);
    let mut rows = SheetRows::new(&mut workbook, &name)?;
    while let Some(mut row) = rows.next_row()? {
        markup.apply(&mut row);
        if !row.cells.is_empty() {
            table.push(row)?;
        }
    }
    notes.extend(table.finish());
    Ok(notes)
}

fn notes_on_other_sheets(workbook: &mut Workbook<'_>, chosen: &str) -> Vec<Note> {
    let mut others = workbook.sheets_metadata().to_vec();
    others.retain(|sheet| sheet.name != chosen);
    if others.is_empty() {
        return Vec::new();
    }
    let mut all = Note::new(NoteKind::SheetChosen);
    all.push(format!("\"{chosen}\""));
    let mut with_data = Vec::new();
    for sheet in others {
        let name = match sheet.visible == SheetVisible::Visible {
            true => format!("\"{}\"", sheet.name),
            false => format!("\"{}\" (hidden)", sheet.name),
        };
        all.push(&name);
        if sheet.typ == SheetType::WorkSheet && !is_empty(workbook, &sheet.name) {
            with_data.push(name);
        }
    }
    let mut notes = vec![all];
    notes.extend(Note::listing(NoteKind::SkippedSheets, with_data));
    notes
}

/// A sheet that cannot be read may hold data.
fn is_empty(workbook: &mut Workbook<'_>, name: &str) -> bool {
    let first = SheetRows::new(workbook, name).and_then(|mut rows| rows.next_filled_row());
    matches!(first, Ok(None))
}

fn quoted(names: impl Iterator<Item = impl std::fmt::Display>) -> String {
    listed(names.map(|name| format!("\"{name}\"")))
}

/// The requested sheet, or else the only visible sheet that has the layout's header.
fn find_sheet<const N: usize>(
    workbook: &mut Workbook<'_>,
    requested: Option<&str>,
    layout: &Layout<N>,
) -> Result<(String, Header), ReadError> {
    let choose = format!("choose one with {} NAME", layout.sheet_flag);
    let sheets = workbook.sheets_metadata().iter();
    let names: Vec<String> = sheets
        .filter(|sheet| sheet.typ == SheetType::WorkSheet)
        .filter(|sheet| match requested {
            Some(name) => sheet.name.to_lowercase() == name.to_lowercase(),
            None => sheet.visible == SheetVisible::Visible,
        })
        .map(|sheet| sheet.name.clone())
        .collect();
    let mut candidates = Vec::new();
    for name in names {
        let mut rows = SheetRows::new(workbook, &name)?;
        let mut failure = None;
        let start = std::iter::from_fn(|| {
            let row = rows.next_filled_row();
            row.map_err(|error| failure = Some(error)).ok().flatten()
        });
        let header = Header::closest(start, layout);
        failure.map_or(Ok(()), Err)?;
        candidates.push((name, header));
    }
    let fitting = || {
        candidates
            .iter()
            .filter(|(_, header)| header.score(layout).0)
    };
    if fitting().count() > 1 {
        let names = quoted(fitting().map(|(name, _)| name));
        let what = format!(
            "ambiguous workbook: several sheets hold {}: {names}",
            layout.name
        );
        return Err(ReadError::new(what, choose));
    }
    let best = candidates
        .into_iter()
        .max_by_key(|(_, header)| header.score(layout));
    let (name, header) = best.ok_or_else(|| {
        let wanted = requested.map_or("visible sheet".to_owned(), |name| {
            format!("sheet \"{name}\"")
        });
        let names = quoted(workbook.sheet_names().iter());
        ReadError::new(
            format!("there is no {wanted}; the sheets are {names}"),
            choose,
        )
    })?;
    header.check(layout)?;
    Ok((name, header))
}

/// Groups the non-empty cells of a sheet into rows.
struct SheetRows<'a, 'b> {
    cells: XlsxCellReader<'a, Cursor<&'b [u8]>>,
    row: RawRow,
    row_bytes: usize,
    ended: bool,
}

impl<'a, 'b> SheetRows<'a, 'b> {
    fn new(workbook: &'a mut Workbook<'b>, name: &str) -> Result<Self, ReadError> {
        Ok(Self {
            cells: workbook.worksheet_cells_reader(name).map_err(unreadable)?,
            row: RawRow::default(),
            row_bytes: 0,
            ended: false,
        })
    }

    fn next_filled_row(&mut self) -> Result<Option<RawRow>, ReadError> {
        while let Some(row) = self.next_row()? {
            if !row.cells.is_empty() {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Includes rows without values, because a formula without a result looks like an empty cell.
    fn next_row(&mut self) -> Result<Option<RawRow>, ReadError> {
        while !self.ended {
            let cell = self.cells.next_cell_with_style_id().map_err(unreadable)?;
            let Some((cell, style)) = cell else {
                self.ended = true;
                break;
            };
            let (row, column) = cell.get_position();
            let (line, column) = (row.saturating_add(1), column as usize);
            // Rows are identified by their number, so they must come in order.
            let last_column = self.row.cells.last().map(|(column, _)| *column);
            if (line, Some(column)) <= (self.row.line, last_column) {
                return Err(unreadable(()));
            }
            let finished = (line > self.row.line).then(|| std::mem::take(&mut self.row));
            if finished.is_some() {
                self.row.line = line;
                self.row_bytes = 0;
            }
            self.row
                .dates
                .extend(cell_date(cell.get_value()).map(|date| (column, date)));
            match cell_text(cell.get_value(), self.cells.styles().get(style)) {
                Ok(text) => {
                    self.row_bytes += text.len();
                    self.row.push_text(column, &text);
                }
                Err(why) => self.row.cells.push((column, Err(why))),
            }
            if self.row_bytes + self.row.cells.len() > ROW_BYTES_MAX {
                return Err(ReadError::row_too_long(line));
            }
            if let Some(row) = finished.filter(|row| row.line > 0) {
                return Ok(Some(row));
            }
        }
        let last = std::mem::take(&mut self.row);
        Ok(Some(last).filter(|row| row.line > 0))
    }
}

fn cell_date(value: &DataRef<'_>) -> Option<String> {
    if let DataRef::DateTimeIso(text) = value {
        return text.get(.."2027-06-30".len()).map(str::to_owned);
    }
    let DataRef::DateTime(serial) = value else {
        return None;
    };
    // A spreadsheet's days run from 1900 to 9999.
    (serial.is_datetime() && (1.0..2_958_466.0).contains(&serial.as_f64())).then(|| {
        let (year, month, day, ..) = serial.to_ymd_hms_milli();
        format!("{year:04}-{month:02}-{day:02}")
    })
}

/// The text that the spreadsheet shows in a cell, or why it cannot be known.
fn cell_text(value: &DataRef<'_>, style: Option<&Style>) -> Result<String, &'static str> {
    match value {
        DataRef::Empty => Ok(String::new()),
        DataRef::String(text) => Ok(text.clone()),
        DataRef::SharedString(text) => Ok((*text).to_owned()),
        DataRef::Bool(value) => Ok(value.to_string().to_uppercase()),
        DataRef::Int(number) => formatted(number.to_string(), style),
        DataRef::Float(number) if number.abs() >= EXACT_NUMBER_LIMIT => Err(
            "the cell is a number of more than 15 digits, which Excel rounds; format it as Text \
             and enter it again",
        ),
        DataRef::Float(number) if number.fract().abs() > 0.0 => {
            Err("the cell is a number with decimals; format it as Text and enter it again")
        }
        DataRef::Float(number) => formatted(number.to_string(), style),
        DataRef::DateTime(_) | DataRef::DateTimeIso(_) | DataRef::DurationIso(_) => {
            Err("the cell is a date or time; format it as Text and enter it again")
        }
        DataRef::Error(_) => Err("the cell is a formula error, such as #N/A"),
    }
}

/// Applies a format such as `00000`. Any other format may show a different id than the number.
fn formatted(digits: String, style: Option<&Style>) -> Result<String, &'static str> {
    let format = style.and_then(|style| style.number_format.as_ref());
    let code = format.map_or("", |format| format.format_code.as_str());
    // Chinese versions of Excel write the plain number format with padding, as `0_ `.
    let code = code.trim_end_matches("_ ");
    if code.eq_ignore_ascii_case("general") || code == "@" {
        return Ok(digits);
    }
    if code.len() <= crate::PADDED_DIGITS_MAX && code.bytes().all(|byte| byte == b'0') {
        return Ok(format!("{digits:0>width$}", width = code.len()));
    }
    Err(
        "the cell is a number in a format that changes how it looks; format it as Text and enter \
         it again",
    )
}
