//! Reads the rows of an `.xlsx` workbook, after checking how large it is when unpacked.

use std::io::{BufReader, Read as _, Seek as _};

use calamine::{DataRef, Reader as _, SheetType, SheetVisible, Style, Xlsx, XlsxCellReader};
use zip::ZipArchive;

use super::table::{Header, Layout, Record, TableReader, listed};
use super::{Input, MIB, ROW_BYTES_MAX, RawRow, ReadError, SAVE_AGAIN};

/// Lower limits for the parts that calamine holds in memory. Sheets are streamed.
const PART_BYTES_MAX: [(&str, u64); 2] =
    [("sharedstrings.xml", 384 * MIB), ("styles.xml", 16 * MIB)];
/// Highest compression ratio of a part above 1 MiB. Sheets stay below 50; ZIP bombs reach 1,000.
const RATIO_MAX: u64 = 200;
const PARTS_MAX: usize = 10_000;
/// Excel keeps 15 significant digits and replaces the others with zeros.
const EXACT_NUMBER_LIMIT: f64 = 1e15;

type Workbook = Xlsx<BufReader<Box<dyn Input>>>;

pub(super) fn read<const N: usize>(
    mut file: Box<dyn Input>,
    sheet: Option<&str>,
    unpacked_bytes_max: u64,
    layout: &Layout<N>,
    visit: &mut dyn FnMut(Record<N>) -> Result<(), ReadError>,
) -> Result<Vec<String>, ReadError> {
    check_unpacked_size(&mut file, unpacked_bytes_max)?;
    file.rewind()?;
    let mut workbook = Xlsx::new(BufReader::new(file)).map_err(unreadable)?;
    let (name, header) = find_sheet(&mut workbook, sheet, layout)?;
    let mut notes = Vec::new();
    let others = workbook
        .sheet_names()
        .into_iter()
        .filter(|other| *other != name);
    let others = quoted(others);
    if !others.is_empty() {
        notes.push(format!("read sheet \"{name}\" and skipped {others}"));
    }
    let mut table = TableReader::new(layout, header, visit);
    let mut rows = SheetRows::new(&mut workbook, &name)?;
    while let Some(row) = rows.next_row()? {
        table.push(row)?;
    }
    notes.extend(table.finish());
    Ok(notes)
}

/// The libraries' messages name XML and ZIP internals, which do not help the user.
fn unreadable<E>(_: E) -> ReadError {
    ReadError::new(
        "this is not an .xlsx workbook, or it is damaged",
        SAVE_AGAIN,
    )
}

fn quoted(names: impl Iterator<Item = impl std::fmt::Display>) -> String {
    listed(names.map(|name| format!("\"{name}\"")))
}

/// Checks the declared sizes first, then unpacks each part once, because they can be false.
fn check_unpacked_size(file: &mut dyn Input, bytes_max: u64) -> Result<(), ReadError> {
    let too_large = |limit: String| {
        ReadError::new(
            format!("the workbook is too large when unpacked: the limit is {limit}"),
            "check where the file came from; if it is right, save the sheet as CSV UTF-8",
        )
    };
    let mut archive = ZipArchive::new(BufReader::new(file)).map_err(unreadable)?;
    if archive.len() > PARTS_MAX {
        return Err(too_large(format!("{PARTS_MAX} parts")));
    }
    let mut total = 0_u64;
    for index in 0..archive.len() {
        let part = archive.by_index_raw(index).map_err(unreadable)?;
        let name = part.name_raw().to_ascii_lowercase();
        total = total.saturating_add(part.size());
        if total > bytes_max {
            return Err(too_large(format!("{} MiB", bytes_max / MIB)));
        }
        if part.size() > MIB && part.size() / RATIO_MAX > part.compressed_size() {
            return Err(too_large(format!("{RATIO_MAX} times its packed size")));
        }
        for (suffix, limit) in PART_BYTES_MAX {
            if name.ends_with(suffix.as_bytes()) && part.size() > limit {
                return Err(too_large(format!("{} MiB for {suffix}", limit / MIB)));
            }
        }
    }
    let mut chunk = Vec::new();
    for index in 0..archive.len() {
        let mut part = archive.by_index(index).map_err(unreadable)?;
        let is_xml = part.name_raw().to_ascii_lowercase().ends_with(b".xml");
        let mut left = part.size();
        loop {
            chunk.clear();
            let read = (&mut part).take(MIB).read_to_end(&mut chunk);
            let read = read.map_err(unreadable)? as u64;
            left = left.checked_sub(read).ok_or_else(|| unreadable(()))?;
            if read < MIB {
                break;
            }
            // The XML parser holds the text between two tags in memory.
            if is_xml && !chunk.contains(&b'<') {
                return Err(too_large("1 MiB for one value".to_owned()));
            }
        }
    }
    Ok(())
}

/// The requested sheet, or else the only visible sheet that has the layout's header.
fn find_sheet<const N: usize>(
    workbook: &mut Workbook,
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
            let row = rows.next_row();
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
struct SheetRows<'a> {
    cells: XlsxCellReader<'a, BufReader<Box<dyn Input>>>,
    row: RawRow,
    row_bytes: usize,
    ended: bool,
}

impl<'a> SheetRows<'a> {
    fn new(workbook: &'a mut Workbook, name: &str) -> Result<Self, ReadError> {
        Ok(Self {
            cells: workbook.worksheet_cells_reader(name).map_err(unreadable)?,
            row: RawRow::default(),
            row_bytes: 0,
            ended: false,
        })
    }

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
            if let Some(row) = finished.filter(|row| !row.cells.is_empty()) {
                return Ok(Some(row));
            }
        }
        let last = std::mem::take(&mut self.row);
        Ok(Some(last).filter(|row| !row.cells.is_empty()))
    }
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
    if code.len() <= domain::primitives::id::NAME_BYTES_MAX && code.bytes().all(|byte| byte == b'0')
    {
        return Ok(format!("{digits:0>width$}", width = code.len()));
    }
    Err(
        "the cell is a number in a format that changes how it looks; format it as Text and enter \
         it again",
    )
}
