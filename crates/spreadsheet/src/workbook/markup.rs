//! Finds the features of a sheet that calamine's values do not show: formulas without results,
//! merged cells, filters, and hidden rows and columns.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use quick_xml::events::{BytesStart, Event};

use super::package::{self, attribute, related_part, unreadable, visit_xml};
use crate::note::{Note, NoteKind};
use crate::table::Header;
use crate::{RawRow, ReadError, UNCALCULATED};

/// Most hidden rows and marked cells. A full sheet has 7 million cells in the expected columns.
const MARKS_MAX: usize = 8 << 20;
/// A row of fewer points, or a column of fewer characters, is as good as hidden.
const VISIBLE_HEIGHT_MIN: f64 = 2.0;
const VISIBLE_WIDTH_MIN: f64 = 0.5;
const MERGED: &str = "the cell is merged with another; unmerge them and give each its own value";

/// The reason not to trust a cell's value.
#[derive(Clone, Copy)]
enum Mark {
    Uncalculated,
    /// Covered by a merged cell that starts elsewhere.
    Merged,
    Doubtful(NoteKind),
}

/// How far the workbook vouches for the saved results of its formulas.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Calculation {
    Done,
    /// The workbook was saved without recalculation.
    Deferred,
    /// The writer cannot calculate, and requests a calculation when the workbook is opened.
    Never,
}

/// The saved result of a formula.
#[derive(Clone, Copy)]
enum SavedResult {
    Missing,
    EmptyText,
    Zero,
    Other,
}

/// A rectangle of cells. Lines count from 1, and columns from 0.
struct Area {
    lines: RangeInclusive<u32>,
    columns: RangeInclusive<usize>,
}

/// The markup of one sheet, for the expected columns below the header.
pub(super) struct SheetMarkup {
    header_line: u32,
    /// The names of the expected columns, by index.
    columns: BTreeMap<usize, String>,
    /// The last line and the mark of each run of cells, by its column and first line.
    marks: BTreeMap<(usize, u32), (u32, Mark)>,
    hidden_lines: BTreeSet<u32>,
    hidden_columns: BTreeSet<usize>,
    has_filter: bool,
}

impl SheetMarkup {
    /// Reads the sheet at this position in the workbook's list of sheets.
    pub(super) fn read(bytes: &[u8], position: usize, header: &Header) -> Result<Self, ReadError> {
        let mut archive = package::open(bytes)?;
        let workbook = related_part(&mut archive, "", |tag| {
            attribute(tag, "Type").is_some_and(|kind| kind.ends_with("/officeDocument"))
        })?;
        let mut sheet_ids: Vec<Option<String>> = Vec::new();
        let mut calculation = Calculation::Done;
        visit_xml(&mut archive, &workbook, |event| {
            if let Event::Start(tag) = event {
                match tag.local_name().into_inner() {
                    "sheet" => sheet_ids.push(attribute(tag, "id").map(Cow::into_owned)),
                    "calcPr" => calculation = Calculation::from_properties(tag),
                    _ => {}
                }
            }
            Ok(())
        })?;
        let id = sheet_ids.into_iter().nth(position).flatten();
        let id = id.ok_or_else(|| unreadable(()))?;
        let sheet = related_part(&mut archive, &workbook, |tag| {
            attribute(tag, "Id").as_deref() == Some(id.as_str())
        })?;
        let columns = header.expected_columns();
        let columns = columns.map(|(index, name)| (index, format!("\"{name}\"")));
        let mut scanner = SheetScanner {
            markup: Self {
                header_line: header.line(),
                columns: columns.collect(),
                marks: BTreeMap::new(),
                hidden_lines: BTreeSet::new(),
                hidden_columns: BTreeSet::new(),
                has_filter: false,
            },
            calculation,
            line: 0,
            column: 0,
            cell: None,
        };
        visit_xml(&mut archive, &sheet, |event| scanner.visit(event))?;
        Ok(scanner.markup)
    }

    /// The warnings on the sheet as a whole.
    pub(super) fn notes(&self) -> Vec<Note> {
        let hidden = self.hidden_columns.iter();
        let names = hidden.filter_map(|index| self.columns.get(index));
        let mut notes = Vec::from_iter(Note::listing(NoteKind::HiddenColumns, names));
        if self.has_filter {
            notes.push(Note::new(NoteKind::Filter));
        }
        notes
    }

    /// Replaces the row's unreliable values with their faults, and adds its warnings.
    pub(super) fn apply(&self, row: &mut RawRow) {
        if row.line <= self.header_line {
            return;
        }
        if self.hidden_lines.contains(&row.line) {
            row.warnings.push(NoteKind::HiddenRows);
        }
        for &column in self.columns.keys() {
            let fault = match self.mark_at(column, row.line) {
                Some(Mark::Uncalculated) => UNCALCULATED,
                Some(Mark::Merged) if !row.cells.is_empty() => MERGED,
                Some(Mark::Doubtful(kind)) if !row.warnings.contains(&kind) => {
                    row.warnings.push(kind);
                    continue;
                }
                Some(Mark::Merged | Mark::Doubtful(_)) | None => continue,
            };
            row.cells.retain(|(index, _)| *index != column);
            let at = row.cells.partition_point(|(index, _)| *index < column);
            row.cells.insert(at, (column, Err(fault)));
        }
    }

    fn mark_at(&self, column: usize, line: u32) -> Option<Mark> {
        let (_, (last, mark)) = self.marks.range((column, 0)..=(column, line)).next_back()?;
        (line <= *last).then_some(*mark)
    }

    fn mark(&mut self, area: &Area, mark: Mark) {
        for column in self.columns.keys() {
            if area.columns.contains(column) && !area.lines.is_empty() {
                let start = (*column, *area.lines.start());
                self.marks.insert(start, (*area.lines.end(), mark));
            }
        }
    }

    /// Marks all cells but the first, which holds the value.
    fn mark_merged(&mut self, area: &Area) {
        let (top, left) = (*area.lines.start(), *area.columns.start());
        let beside = Area {
            lines: area.lines.clone(),
            columns: left.saturating_add(1)..=*area.columns.end(),
        };
        let below = Area {
            lines: top.saturating_add(1)..=*area.lines.end(),
            columns: left..=left,
        };
        self.mark(&beside, Mark::Merged);
        self.mark(&below, Mark::Merged);
    }
}

/// The `<c>` element that is being read.
struct OpenCell {
    /// The result if the `<v>` element is empty. Only text can be empty.
    if_empty: SavedResult,
    /// The result if the `<v>` element holds 0, which can also be an index or a logical value.
    if_zero: SavedResult,
    /// The cells that its formula fills, if it has one.
    formula: Option<Area>,
    result: SavedResult,
    is_in_value: bool,
}

/// Builds a [`SheetMarkup`] from the XML events of a sheet.
struct SheetScanner {
    markup: SheetMarkup,
    calculation: Calculation,
    line: u32,
    column: usize,
    cell: Option<OpenCell>,
}

impl SheetScanner {
    fn visit(&mut self, event: &Event<'_>) -> Result<(), ReadError> {
        if let Event::Start(tag) = event {
            self.start(tag);
        } else if let Event::End(tag) = event {
            self.end(tag.local_name().into_inner());
        } else if let Some(cell) = self.cell.as_mut().filter(|cell| cell.is_in_value) {
            let is_zero = matches!(event, Event::Text(text) if matches!(text.trim(), "0" | "0.0"));
            cell.result = match is_zero {
                true => cell.if_zero,
                false => SavedResult::Other,
            };
        }
        if self.markup.marks.len() + self.markup.hidden_lines.len() > MARKS_MAX {
            return Err(ReadError::too_many(MARKS_MAX, "formulas and hidden rows"));
        }
        Ok(())
    }

    fn start(&mut self, tag: &BytesStart<'_>) {
        let area = || attribute(tag, "ref").and_then(|text| Area::parse(&text));
        match (tag.local_name().into_inner(), &mut self.cell) {
            ("f", Some(cell)) => {
                let is_array = attribute(tag, "t").as_deref() == Some("array");
                cell.formula = Some(area().filter(|_| is_array).unwrap_or(Area {
                    lines: self.line..=self.line,
                    columns: self.column..=self.column,
                }));
            }
            ("v" | "t", Some(cell)) if cell.formula.is_some() => {
                cell.result = cell.if_empty;
                cell.is_in_value = true;
            }
            ("c", _) => self.start_cell(tag),
            ("row", _) => {
                self.line = number(tag, "r").unwrap_or(self.line.saturating_add(1));
                self.column = 0;
                if is_hidden(tag, "ht", VISIBLE_HEIGHT_MIN) {
                    self.markup.hidden_lines.insert(self.line);
                }
            }
            ("col", _) if is_hidden(tag, "width", VISIBLE_WIDTH_MIN) => {
                let first: usize = number(tag, "min").unwrap_or(0);
                let numbers = first..=number(tag, "max").unwrap_or(first);
                let columns = self.markup.columns.keys().copied();
                let hidden = columns.filter(|index| numbers.contains(&(index + 1)));
                self.markup.hidden_columns.extend(hidden);
            }
            ("mergeCell", _) => {
                if let Some(area) = area() {
                    self.markup.mark_merged(&area);
                }
            }
            ("filters" | "customFilters" | "top10" | "dynamicFilter" | "colorFilter", _) => {
                self.markup.has_filter = true;
            }
            _ => {}
        }
    }

    fn start_cell(&mut self, tag: &BytesStart<'_>) {
        if let Some((line, column)) = attribute(tag, "r").and_then(|text| position(&text)) {
            (self.line, self.column) = (line, column);
        }
        let (if_empty, if_zero) = match attribute(tag, "t").as_deref() {
            Some("str" | "inlineStr") => (SavedResult::EmptyText, SavedResult::Zero),
            Some("s" | "b") => (SavedResult::Missing, SavedResult::Other),
            Some(_) | None => (SavedResult::Missing, SavedResult::Zero),
        };
        self.cell = Some(OpenCell {
            if_empty,
            if_zero,
            formula: None,
            result: SavedResult::Missing,
            is_in_value: false,
        });
    }

    fn end(&mut self, name: &str) {
        let Some(cell) = &mut self.cell else {
            return;
        };
        cell.is_in_value = false;
        if name != "c" {
            return;
        }
        if let Some(area) = &cell.formula
            && let Some(mark) = self.calculation.assess(cell.result)
        {
            self.markup.mark(area, mark);
        }
        self.cell = None;
        self.column = self.column.saturating_add(1);
    }
}

impl Calculation {
    fn from_properties(tag: &BytesStart<'_>) -> Self {
        let is_manual = attribute(tag, "calcMode").as_deref() == Some("manual");
        let is_off = |name: &str| flag(tag, name) == Some(false);
        if flag(tag, "fullCalcOnLoad") == Some(true) {
            Self::Never
        } else if (is_manual && is_off("calcOnSave")) || is_off("calcCompleted") {
            Self::Deferred
        } else {
            Self::Done
        }
    }

    /// Libraries that cannot calculate save no result, an empty one or 0.
    fn assess(self, result: SavedResult) -> Option<Mark> {
        match (result, self) {
            (SavedResult::Missing, _)
            | (SavedResult::EmptyText, Self::Never)
            | (SavedResult::Zero, Self::Never | Self::Deferred) => Some(Mark::Uncalculated),
            (SavedResult::Zero, Self::Done) => Some(Mark::Doubtful(NoteKind::ZeroFormulas)),
            (SavedResult::EmptyText | SavedResult::Other, Self::Done) => None,
            (SavedResult::EmptyText | SavedResult::Other, _) => {
                Some(Mark::Doubtful(NoteKind::StaleFormulas))
            }
        }
    }
}

impl Area {
    /// Parses `B2` or `B2:C5`.
    fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        let ((top, left), (bottom, right)) = (position(first)?, position(last)?);
        Some(Self {
            lines: top..=bottom,
            columns: left..=right,
        })
    }
}

/// Parses a reference such as `AB12` into its line and column.
fn position(text: &str) -> Option<(u32, usize)> {
    let (letters, digits) = text.split_at(text.find(|c: char| c.is_ascii_digit())?);
    let number = letters.chars().try_fold(0_usize, |number, letter| {
        let value = letter.to_digit(36)?.checked_sub(9)?;
        number.checked_mul(26)?.checked_add(value as usize)
    })?;
    Some((digits.parse().ok()?, number.checked_sub(1)?))
}

fn number<T: std::str::FromStr>(tag: &BytesStart<'_>, name: &str) -> Option<T> {
    attribute(tag, name)?.parse().ok()
}

fn flag(tag: &BytesStart<'_>, name: &str) -> Option<bool> {
    attribute(tag, name).map(|value| value == "1" || value == "true")
}

fn is_hidden(tag: &BytesStart<'_>, size: &str, size_min: f64) -> bool {
    flag(tag, "hidden") == Some(true) || number::<f64>(tag, size).is_some_and(|it| it < size_min)
}
