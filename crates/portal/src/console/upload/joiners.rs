//! Reads a file of joiners: the console's own table, or another system's export.
//!
//! A joiner is always created active, so people who are not active in the export are skipped.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use people_table::{
    Expiry, NAME_STAND_INS, STATUS_COLUMNS, STATUS_COUNT, Status, StatusCells, StatusReader, column,
};
use spreadsheet::{Column, Layout, Note, PADDED_DIGITS_MAX, ReadError, Record};

use super::subject::{DATE_COLUMN, EMAIL, ID, ROLE};
use super::{FileRow, UploadedRows, normalise_date, shorten};
use crate::i18n::ConsoleTexts;

const COLUMNS: usize = 8 + STATUS_COUNT;
/// The longest user id.
const ID_BYTES_MAX: usize = PADDED_DIGITS_MAX;

const PERSON: [Column; COLUMNS - STATUS_COUNT] = [
    ID,
    column("name", &["fullname", "姓名"], true),
    column(EMAIL.name, EMAIL.aliases, false),
    column(ROLE.name, ROLE.aliases, false),
    column("login_name", &[], false),
    column("display_name", &[], false),
    column("first_name", &[], false),
    column("last_name", &[], false),
];
const STAND_INS: [(&str, &str); 4] = {
    let [first, last] = NAME_STAND_INS;
    [first, last, ("id", "login_name"), ("id", "email")]
};

fn layout() -> Layout<COLUMNS> {
    let mut columns = PERSON.into_iter().chain(STATUS_COLUMNS);
    let mappings = people_table::directory_fallbacks().chain(people_table::provider_fallbacks());
    Layout {
        name: "joiners",
        sheet_flag: "",
        columns: std::array::from_fn(|_| columns.next().unwrap_or(ID)),
        excluded_by: &[],
        rare: &[],
        mappings: mappings.collect(),
        stand_ins: &STAND_INS,
        watches: people_table::may_be_status,
    }
}

/// A row that is skipped because of its status.
#[derive(Default)]
pub(super) struct InactivePerson {
    pub(super) name: String,
    /// The login name, the address or the id in the file.
    pub(super) known_as: String,
    /// The cell that bars the person.
    pub(super) cause: String,
}

/// The reason why a row that is kept may not be an active person.
pub(super) enum StatusDoubt {
    /// This cell is not understood.
    Unknown(String),
    /// The leaving date comes from an expiry, which may be over.
    Expiry,
    /// The same, and the date is the later of two readings.
    AmbiguousExpiry,
}

pub(super) struct JoinerReader {
    /// The id of the administrator's firm.
    firm: String,
    zone: TimeZone,
    statuses: StatusReader,
    rows: UploadedRows,
    /// Whether anybody has a login name, or gets an id that the file lacks.
    has_other_names: bool,
}

impl JoinerReader {
    pub(super) fn new(firm: &str, zone: TimeZone) -> Self {
        Self {
            firm: firm.to_owned(),
            zone,
            statuses: StatusReader::default(),
            rows: UploadedRows::default(),
            has_other_names: false,
        }
    }

    pub(super) fn read(
        mut self,
        t: &ConsoleTexts,
        file: Vec<u8>,
        encoding: &str,
    ) -> Result<UploadedRows, ReadError> {
        let (layout, encoding) = (layout(), spreadsheet::parse_encoding(encoding).ok());
        let mut notes = spreadsheet::read_upload(file, encoding, &layout, &mut |mut record| {
            people_table::remove_apostrophes(&mut record, &layout);
            self.add(record);
            Ok(())
        })?;
        let review = self.statuses.review();
        for row in &mut self.rows.records {
            if let Some((_, cause)) = review.unknown.iter().find(|(line, _)| *line == row.line) {
                row.doubt = Some(StatusDoubt::Unknown(cause.to_string()));
            }
        }
        let mut warnings = self.warnings(t, &notes);
        if !review.unread.is_empty() {
            warnings.push(t.note_unread_status(&review.unread.join(", ")));
        }
        // Dates and long numbers are at home in the status columns, which are validated.
        notes.retain(|note| !note.column.is_some_and(people_table::is_status_column));
        Ok(UploadedRows {
            notes,
            warnings,
            ..self.rows
        })
    }

    fn warnings(&self, t: &ConsoleTexts, notes: &[Note]) -> Vec<String> {
        let statuses = &self.statuses;
        let is_directory = statuses.is_directory(notes);
        let lacks_status = (is_directory || self.has_other_names) && !statuses.has_status();
        let lacks_expiry = is_directory && !(statuses.has_expiry() && statuses.has_lock());
        [
            (lacks_status, t.note_no_status),
            (lacks_expiry, t.note_no_expiry),
            (self.has_other_names, t.note_joiner_ids),
        ]
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| text.to_owned())
        .collect()
    }

    fn add(&mut self, record: Record<COLUMNS>) {
        let [
            id,
            name,
            email,
            roles,
            login_name,
            display_name,
            first,
            last,
            cells @ ..,
        ] = record.values;
        let mut cells = StatusCells(cells);
        let [mut email, roles, login_name] =
            [email, roles, login_name].map(Option::unwrap_or_default);
        people_table::clear_login_as_address(&mut email, &login_name);
        let mut name = people_table::whole_name([display_name, name, first, last], &email);
        let known_as = [&login_name, &email]
            .into_iter()
            .find(|one| !one.is_empty());
        let known_as = known_as.cloned().unwrap_or_default();
        self.has_other_names |= !login_name.is_empty();
        let id = match id {
            Some(id) if known_as.is_empty() || !needs_new_id(&id, &login_name) => id,
            _ => {
                self.has_other_names = true;
                if name.is_empty() {
                    name.clone_from(&known_as);
                }
                derive_id(&self.firm, &known_as)
            }
        };
        let mut person = InactivePerson {
            name: shorten(&name),
            known_as: shorten(if known_as.is_empty() { &id } else { &known_as }),
            cause: String::new(),
        };
        // The cluster validates a date that was typed, so one in the past is a problem.
        let mut date = cells.take(DATE_COLUMN).unwrap_or_default();
        normalise_date(&mut date);
        let mut row = FileRow {
            problem: record.problem,
            ..FileRow::new(record.line, vec![id, name, email, roles, date])
        };
        if row.problem.is_none() && !row.is_blank() {
            let cause = cells.other_object().or_else(|| {
                let status = self.statuses.read(row.line, &cells, &record.watched);
                self.apply(status, &mut row)
            });
            if let Some(cause) = cause {
                person.cause = cause;
                return self.rows.inactive.push(row.line, person);
            }
        }
        self.rows.push(row);
    }

    /// Sets the row's leaving date and its doubt. Returns the cause if the person is not active.
    fn apply(&self, status: Status, row: &mut FileRow) -> Option<String> {
        if let Some(cause) = status.inactive {
            return Some(cause.to_string());
        }
        let mut ends: Vec<(Date, bool)> = Vec::new();
        for (column, expiry) in status.expiries {
            let Some(day) = expiry.last_day(|at| Some(self.zone.to_datetime(at).date())) else {
                return Some(column.to_owned());
            };
            ends.push((day, matches!(expiry, Expiry::Ambiguous(_))));
        }
        if let (Some((day, _)), Some(date)) = (ends.iter().min(), row.values.last_mut()) {
            if date.is_empty() || date.parse::<Date>().is_ok_and(|typed| *day < typed) {
                *date = day.to_string();
                row.doubt = Some(StatusDoubt::Expiry);
            }
            if ends.iter().any(|(_, is_ambiguous)| *is_ambiguous) {
                row.doubt = Some(StatusDoubt::AmbiguousExpiry);
            }
        }
        if let Some((cause, _)) = status.problems.first() {
            row.doubt = Some(StatusDoubt::Unknown(cause.to_string()));
        }
        None
    }
}

fn is_id_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.')
}

/// Whether another system made the id, and it is invalid here or nobody would type it. Without a
/// login name, any id but Auth0's was chosen by the administrator.
fn needs_new_id(id: &str, login_name: &str) -> bool {
    let is_uuid = id.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let is_invalid = id.is_empty() || !typed_text::identifier(id).chars().all(is_id_character);
    people_table::is_provider_id(id) || ((is_uuid || is_invalid) && !login_name.is_empty())
}

/// Makes `F1.ANN.LEE` of `ann.lee@firm.example`. A joiner has no login name, so must be able to
/// remember the id, and ids are unique across all firms. Empty if the name has no usable character.
fn derive_id(firm: &str, name: &str) -> String {
    let local = name.split('@').next().unwrap_or_default();
    let mut local = typed_text::search_key(local);
    local.retain(is_id_character);
    if local.is_empty() {
        return local;
    }
    let id = format!("{firm}.{local}").to_ascii_uppercase();
    id.chars().take(ID_BYTES_MAX).collect()
}
