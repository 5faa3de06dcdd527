//! Requests many e-mail addresses, roles, joiners or leavers at once, after a preview.

mod joiners;
mod skipped;
mod subject;

use askama::Template;
use proto::{ErrorReason, RequestField};
use spreadsheet::{Layout, Note, NoteKind, ReadError, ReadErrorKind};

use self::joiners::{InactivePerson, JoinerReader, StatusDoubt};
use self::skipped::SkippedRows;
pub(super) use self::subject::Subject;
use self::subject::{Row, RowCheck, SubjectTexts, cell};
use super::accounts::{Tag, firm_roles};
use super::readiness;
use super::requests::describe_joiner;
use crate::batch::BATCH_MAX;
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Login, Reply, Tone, Visit, Width, format, uploaded_file};

/// The most characters of a cell that the preview shows. No valid value is longer.
const SHOWN_CHARACTERS_MAX: usize = 254;

#[derive(Template)]
#[template(path = "console/upload.html")]
struct UploadPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    texts: SubjectTexts,
    hint: String,
}

#[derive(Template)]
#[template(path = "console/preview.html")]
struct PreviewPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    texts: SubjectTexts,
    summary: String,
    /// The parts of the file that were not read, and the values to check.
    warnings: Vec<String>,
    /// The sentences that name the rows and columns which the table omits.
    omitted: Vec<String>,
    /// The rows with a problem come first.
    rows: Vec<PreviewRow>,
    valid_count: usize,
    /// The number of valid rows whose address somebody else has too.
    shared: usize,
    /// The valid rows, for the form that submits them.
    valid_json: String,
}

/// A row of a file, or a user who was selected in the list.
pub(super) struct FileRow {
    line: u32,
    values: Row,
    problem: Option<String>,
    /// The reason why a joiner may not be active.
    doubt: Option<StatusDoubt>,
}

struct PreviewRow {
    values: Row,
    line: u32,
    user_id: String,
    value: String,
    /// The user's resource name, or a joiner's id; empty if there is no such user.
    account: String,
    name: String,
    old: String,
    outcome: RowOutcome,
    result: Tag,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowOutcome {
    Problem,
    /// Valid, but somebody else has the address too.
    Shared,
    Valid,
    Unchanged,
    /// The joiner is not active in the system that exported the file.
    Inactive,
    /// The row has only a user id.
    Blank,
}

fn shorten(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).collect()
}

impl PreviewRow {
    fn blank(t: &ConsoleTexts, line: u32, user_id: &str) -> Self {
        Self {
            values: Row::new(),
            line,
            user_id: user_id.to_owned(),
            value: format::NONE.to_owned(),
            account: String::new(),
            name: String::new(),
            old: format::NONE.to_owned(),
            outcome: RowOutcome::Blank,
            result: Tag::new(t.row_blank, Tone::Neutral),
        }
    }

    fn inactive(t: &ConsoleTexts, line: u32, person: &InactivePerson) -> Self {
        Self {
            name: person.name.clone(),
            value: person.cause.clone(),
            outcome: RowOutcome::Inactive,
            result: Tag::new(t.row_inactive, Tone::Neutral),
            ..Self::blank(t, line, &person.known_as)
        }
    }

    fn new(t: &ConsoleTexts, subject: Subject, record: &FileRow, check: RowCheck) -> Self {
        let problem = |text| (RowOutcome::Problem, Tag::new(text, Tone::Bad));
        let fault = record.problem.as_deref().unwrap_or_default();
        let is_valid = check.refusal.is_empty();
        let doubt = record.doubt.as_ref();
        let (outcome, result) = match ErrorReason::parse(&check.refusal) {
            _ if fault.ends_with(spreadsheet::UNCALCULATED) => problem(t.row_uncalculated),
            _ if record.problem.is_some() => problem(t.row_unreadable),
            _ if matches!(doubt, Some(StatusDoubt::Unknown(_))) => problem(t.row_unknown_status),
            // The cluster's clock decides whether an expiry is over.
            Some(ErrorReason::BadValues) if doubt.is_some() => (
                RowOutcome::Inactive,
                Tag::new(t.row_inactive, Tone::Neutral),
            ),
            _ if matches!(doubt, Some(StatusDoubt::AmbiguousExpiry)) => {
                problem(t.row_ambiguous_date)
            }
            _ if is_valid && check.address_shared => {
                (RowOutcome::Shared, Tag::new(t.row_shared, Tone::Warning))
            }
            _ if is_valid => (RowOutcome::Valid, Tag::new(t.row_valid, Tone::Good)),
            Some(ErrorReason::AlreadySo) => (
                RowOutcome::Unchanged,
                Tag::new(subject.texts(t).unchanged, Tone::Neutral),
            ),
            Some(ErrorReason::Malformed(RequestField::Email)) => problem(t.row_bad_email),
            Some(ErrorReason::Malformed(RequestField::Role)) => problem(t.row_bad_role),
            Some(ErrorReason::RoleRefused) => problem(t.row_no_role),
            Some(ErrorReason::DuplicateRequest) => problem(t.row_duplicate),
            Some(ErrorReason::Malformed(RequestField::LeavingDate)) => {
                // The date is the last column.
                match record.values.last().map(|text| typed_text::date(text)) {
                    Some(Err(typed_text::DateError::Ambiguous(..))) => {
                        problem(t.row_ambiguous_date)
                    }
                    Some(_) | None => problem(t.row_bad_date),
                }
            }
            Some(ErrorReason::BadValues) => problem(t.leaving_date_over),
            Some(ErrorReason::Malformed(RequestField::Title)) => problem(t.row_bad_name),
            Some(ErrorReason::Malformed(RequestField::UserId)) if subject == Subject::Joiners => {
                problem(t.row_bad_id)
            }
            Some(ErrorReason::AccountExists | ErrorReason::IdUsedBefore) => problem(t.row_id_taken),
            Some(ErrorReason::AmbiguousName) => problem(t.row_ambiguous),
            Some(ErrorReason::TooMany) => problem(t.row_no_room),
            _ => problem(t.row_no_user),
        };
        let (user, values) = (check.user, record.values.clone());
        let (user_id, second) = (shorten(&cell(&values, 0)), shorten(&cell(&values, 1)));
        let (account, name, value) = match subject == Subject::Joiners {
            true => (
                user_id.to_ascii_uppercase(),
                second,
                if let Some(StatusDoubt::Unknown(cause)) = doubt {
                    cause.clone()
                } else {
                    describe_joiner(t, &subject::joiner(&values))
                },
            ),
            false => (user.name, user.title, second),
        };
        Self {
            values,
            line: record.line,
            user_id,
            value,
            account,
            name,
            old: match subject {
                Subject::Addresses => user.email,
                Subject::Roles => user.roles.join(", "),
                Subject::Joiners => String::new(),
                Subject::Leavers => user.leaving_date,
            },
            outcome,
            result,
        }
    }
}

pub(super) async fn show(v: Visit) -> Reply {
    let (login, t) = (
        super::accounts::administrator(&v).await?,
        ConsoleTexts::get(v.language()),
    );
    let subject = Subject::from_url(&v);
    let hint = match subject {
        Subject::Addresses => t.upload_routine.to_owned(),
        Subject::Leavers => t.leaver_hint.to_owned(),
        Subject::Roles | Subject::Joiners => {
            let roles = firm_roles(&v, &login).await?;
            let roles: Vec<String> = roles.into_iter().map(|(role, _)| role).collect();
            t.role_choices(format::or_none(&roles.join(", ")))
        }
    };
    let page = UploadPage {
        v: &v,
        t,
        texts: subject.texts(t),
        hint,
    };
    v.page(page.texts.title, Width::Narrow, &page).await
}

pub(super) async fn submit(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let (subject, reason) = (Subject::from_url(&v), v.required("reason")?);
    if v.field("rows").is_empty() {
        let rows = read_file(&v, &login, subject).await?;
        return preview(&v, &login, subject, rows, reason).await;
    }
    let rows: Vec<Row> = serde_json::from_str(v.field("rows"))
        .map_err(|_| Failure::Invalid(v.common().incomplete))?;
    let changed = [
        ErrorReason::DuplicateRequest,
        ErrorReason::AlreadySo,
        ErrorReason::NoSuchAccount,
        ErrorReason::AccountExists,
        ErrorReason::BadValues,
        ErrorReason::RoleRefused,
    ];
    let (name, _) = match subject.send((&v, &login), rows, reason, false).await {
        Err(failure) if changed.iter().any(|reason| failure.is(*reason)) => {
            return Err(Failure::Invalid(subject.texts(t).changed));
        }
        made => made?,
    };
    let url = format!("/dms/requests/{}/batch", format::last_segment(&name));
    Ok(v.done(&url, t.batch_made))
}

/// The contents of a file, or of a selection.
#[derive(Default)]
pub(super) struct UploadedRows {
    /// The rows that have a value.
    records: Vec<FileRow>,
    /// The rows that have only this user id.
    blank: SkippedRows<String>,
    /// The joiners who are not active in the system that exported them.
    inactive: SkippedRows<InactivePerson>,
    notes: Vec<Note>,
    /// The warnings that the notes do not cover.
    warnings: Vec<String>,
}

impl UploadedRows {
    pub(super) fn from_records(records: Vec<FileRow>) -> Self {
        Self {
            records,
            ..Self::default()
        }
    }

    /// Keeps one row more than a batch holds, which shows that the file has too many.
    fn push(&mut self, record: FileRow) {
        if record.is_blank() {
            self.blank
                .push(record.line, shorten(&cell(&record.values, 0)));
        } else if self.records.len() <= BATCH_MAX {
            self.records.push(record);
        }
    }
}

impl FileRow {
    pub(super) fn new(line: u32, values: Row) -> Self {
        Self {
            line,
            values,
            problem: None,
            doubt: None,
        }
    }

    fn is_blank(&self) -> bool {
        self.problem.is_none() && self.values.iter().skip(1).all(String::is_empty)
    }
}

/// Rewrites a date, so that the preview shows it as it was understood.
fn normalise_date(text: &mut String) {
    if let Ok(date) = typed_text::date(text) {
        *text = date.to_string();
    }
}

fn read_table<const N: usize>(
    file: Vec<u8>,
    encoding: &str,
    layout: &Layout<N>,
) -> Result<UploadedRows, ReadError> {
    let mut rows = UploadedRows::default();
    let encoding = spreadsheet::parse_encoding(encoding).ok();
    let notes = spreadsheet::read_upload(file, encoding, layout, &mut |record| {
        let mut values: Row = record.values.map(Option::unwrap_or_default).into();
        for (value, column) in values.iter_mut().zip(&layout.columns) {
            if column.name == subject::DATE_COLUMN {
                normalise_date(value);
            }
        }
        rows.push(FileRow {
            problem: record.problem,
            ..FileRow::new(record.line, values)
        });
        Ok(())
    })?;
    Ok(UploadedRows { notes, ..rows })
}

async fn read_file(v: &Visit, login: &Login, subject: Subject) -> Result<UploadedRows, Failure> {
    let t = ConsoleTexts::get(v.language());
    let texts = subject.texts(t);
    let refused = |text: &str| Failure::field("file", text);
    let file = uploaded_file(v).ok_or_else(|| refused(t.no_file))?;
    let encoding = v.field("encoding").to_owned();
    let joiners = JoinerReader::new(login.participant_id(), v.zone().clone());
    let read = tokio::task::spawn_blocking(move || match subject {
        Subject::Addresses => read_table(file, &encoding, &subject::ADDRESSES),
        Subject::Roles => read_table(file, &encoding, &subject::ROLES),
        Subject::Joiners => joiners.read(t, file, &encoding),
        Subject::Leavers => read_table(file, &encoding, &subject::LEAVERS),
    });
    match read
        .await
        .map_err(|_| Failure::Internal("reading a file failed"))?
    {
        Ok(read) if read.records.is_empty() && read.inactive.count == 0 => {
            Err(refused(texts.no_rows))
        }
        Ok(read) if read.records.len() > BATCH_MAX => Err(refused(texts.too_many_rows)),
        Ok(read) => Ok(read),
        Err(error) => Err(refused(&explain(t, &texts, &error))),
    }
}

/// Shows each row's result, and a form that submits the valid rows.
pub(super) async fn preview(
    v: &Visit,
    login: &Login,
    subject: Subject,
    uploaded: UploadedRows,
    reason: String,
) -> Reply {
    let t = ConsoleTexts::get(v.language());
    let UploadedRows {
        records,
        blank,
        inactive,
        notes,
        mut warnings,
    } = uploaded;
    let rows = records.iter().map(|row| row.values.clone()).collect();
    let checks = if records.is_empty() {
        // Nobody in the file is active, but only an administrator may see its preview.
        super::accounts::administrator(v).await?;
        Vec::new()
    } else {
        subject.send((v, login), rows, reason, true).await?.1
    };
    let rows = records.iter().zip(checks);
    let mut rows: Vec<_> = rows
        .map(|(it, check)| PreviewRow::new(t, subject, it, check))
        .collect();
    leave_out_repeated_users(t, subject, &mut rows);
    let expired = rows
        .iter()
        .filter(|row| row.outcome == RowOutcome::Inactive);
    let inactive_count = inactive.count + expired.count();
    let first = inactive.first.iter();
    rows.extend(first.map(|(line, person)| PreviewRow::inactive(t, *line, person)));
    let first = blank.first.iter();
    rows.extend(first.map(|(line, id)| PreviewRow::blank(t, *line, id)));
    rows.sort_by_key(|row| row.outcome);
    let with = |outcome| rows.iter().filter(move |row| row.outcome == outcome);
    let valid = with(RowOutcome::Shared).chain(with(RowOutcome::Valid));
    let valid: Vec<_> = valid.map(|it| &it.values).collect();
    let skipped = with(RowOutcome::Unchanged).count() + blank.count;
    let omitted = blank.later_lines().map(|lines| t.note_blank_rows(&lines));
    let (expected, notes): (Vec<Note>, Vec<Note>) = notes
        .into_iter()
        .partition(|note| is_downloaded(subject, note));
    let omitted = omitted
        .into_iter()
        .chain(
            inactive
                .later_lines()
                .map(|lines| t.note_inactive_rows(&lines)),
        )
        .chain(expected.iter().map(|note| t.note_columns(&items(note))))
        .chain(notes.iter().filter_map(|note| skipped_rows(t, note)));
    let mut summary = (subject.texts(t).summary)(
        t,
        &with(RowOutcome::Problem).count().to_string(),
        &skipped.to_string(),
        &valid.len().to_string(),
    );
    if inactive_count > 0 {
        summary = format!(
            "{} {summary}",
            t.inactive_summary(&inactive_count.to_string())
        );
    }
    warnings.extend(notes.iter().filter_map(|note| warning(t, note)));
    let page = PreviewPage {
        v,
        t,
        texts: subject.texts(t),
        summary,
        warnings,
        omitted: omitted.collect(),
        valid_count: valid.len(),
        shared: with(RowOutcome::Shared).count(),
        valid_json: serde_json::json!(valid).to_string(),
        rows,
    };
    v.page(t.preview, Width::Wide, &page).await
}

fn warning(t: &ConsoleTexts, note: &Note) -> Option<String> {
    let text = match note.kind {
        NoteKind::Dates if note.column == Some(subject::DATE_COLUMN) => return None,
        NoteKind::SheetChosen
        | NoteKind::ColumnSource
        | NoteKind::EmptyRows
        | NoteKind::RepeatedHeaders
        | NoteKind::AbsentColumns
        | NoteKind::EmptyFile
        | NoteKind::NoRows => return None,
        NoteKind::TitleRows => ConsoleTexts::note_title_rows,
        NoteKind::UnknownColumns | NoteKind::SwitchedOffColumns | NoteKind::UnnamedColumns => {
            ConsoleTexts::note_columns
        }
        NoteKind::SkippedSheets => ConsoleTexts::note_sheets,
        NoteKind::Filter => return Some(t.note_filter.to_owned()),
        NoteKind::HiddenRows => ConsoleTexts::note_hidden_rows,
        NoteKind::HiddenColumns => ConsoleTexts::note_hidden_columns,
        NoteKind::StaleFormulas | NoteKind::ZeroFormulas => ConsoleTexts::note_formulas,
        NoteKind::Placeholders => ConsoleTexts::note_placeholders,
        NoteKind::ReformattedNumbers | NoteKind::LostDigits => ConsoleTexts::note_rounded,
        NoteKind::LostZeros => ConsoleTexts::note_zeros,
        NoteKind::Dates => ConsoleTexts::note_dates,
        NoteKind::LostCharacters => ConsoleTexts::note_characters,
    };
    Some(text(t, &items(note)))
}

/// Whether the note names only the other columns of the downloaded list of missing addresses. The
/// preview names them too, but not as a warning.
fn is_downloaded(subject: Subject, note: &Note) -> bool {
    let is_listed = |name: &String| readiness::MISSING_COLUMNS.contains(&name.trim_matches('"'));
    subject == Subject::Addresses
        && note.kind == NoteKind::UnknownColumns
        && note.items.iter().all(is_listed)
}

/// Names the rows that the reader skipped.
fn skipped_rows(t: &ConsoleTexts, note: &Note) -> Option<String> {
    if note.kind == NoteKind::EmptyRows {
        return Some(t.note_empty_rows(&items(note)));
    }
    (note.kind == NoteKind::RepeatedHeaders).then(|| t.note_repeated_headers(&items(note)))
}

fn items(note: &Note) -> String {
    let more = if note.more > 0 { ", …" } else { "" };
    format!("{}{more}", note.items.join(", "))
}

fn explain(t: &ConsoleTexts, texts: &SubjectTexts, error: &ReadError) -> String {
    match error.kind {
        ReadErrorKind::Encoding => t.file_encoding.to_owned(),
        ReadErrorKind::Header => texts.file_header.to_owned(),
        ReadErrorKind::Other => {
            let line = error.line.map(|line| format!("{} {line}: ", t.row));
            let line = line.unwrap_or_default();
            format!("{} ({line}{})", t.file_unreadable, error.what)
        }
    }
}

/// If a file gives one user two addresses or dates, either may be wrong. A user can have two roles.
fn leave_out_repeated_users(t: &ConsoleTexts, subject: Subject, rows: &mut [PreviewRow]) {
    let keys = rows.iter();
    let keys: Vec<_> = keys
        .map(|it| {
            (
                it.account.clone(),
                it.values.get(1..).map(<[String]>::to_vec),
            )
        })
        .collect();
    for (index, row) in rows.iter_mut().enumerate() {
        // One row is enough if the others have the same value.
        let excludes = |(other, (account, value)): (usize, &(String, Option<Row>))| {
            let conflicts = match value.as_deref() == row.values.get(1..) {
                true => other < index,
                false => subject != Subject::Roles,
            };
            *account == row.account && conflicts
        };
        if !row.account.is_empty() && keys.iter().enumerate().any(excludes) {
            row.outcome = RowOutcome::Problem;
            row.result = Tag::new(t.row_repeated, Tone::Bad);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::i18n::Language;

    #[test]
    fn filled_in_download_uploads_without_a_warning_and_names_its_unused_rows() {
        let heading = readiness::MISSING_COLUMNS.join(",");
        let file = format!(
            "{heading}\nU1,Ann,ann@firm.example,ann.lee,,\nU2,Bo,,bo,bo@firm.example,2027-06-30\n\
             ,,,,,\nnine@firm.example,Nine,9@firm.example,,,\n"
        );
        let UploadedRows {
            records,
            blank,
            notes,
            ..
        } = read_table(file.into(), "", &subject::ADDRESSES).unwrap();
        let values: Vec<_> = records.iter().map(|row| row.values.join(" ")).collect();
        assert_eq!(
            values,
            ["U1 ann@firm.example", "nine@firm.example 9@firm.example"]
        );
        assert_eq!(blank.first, [(3, "U2".to_owned())]);
        let t = ConsoleTexts::get(Language::english());
        let mut others = notes
            .iter()
            .filter(|note| !is_downloaded(Subject::Addresses, note));
        assert_eq!(others.find_map(|note| warning(t, note)), None);
        let skipped = notes.iter().find_map(|note| skipped_rows(t, note));
        assert_eq!(skipped, Some(t.note_empty_rows("4")));
    }
}
