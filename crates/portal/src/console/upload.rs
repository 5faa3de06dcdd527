//! Requests many e-mail addresses from a spreadsheet, after a preview with each row's problem.

use askama::Template;
use proto::admin::v1::{CreateEmailRequestsRequest, EmailRow, EmailRowCheck};
use spreadsheet::{Column, Layout, Note, NoteKind, ReadError, ReadErrorKind, Record};

use super::accounts::Tag;
use crate::batch::BATCH_MAX;
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Login, Reply, Tone, Visit, Width, format, uploaded_file};

const ADDRESSES: Layout<2> = Layout {
    name: "users",
    sheet_flag: "",
    columns: [
        Column {
            name: "id",
            aliases: &["userid", "用戶識別碼"],
            required: true,
            keywords: &[],
        },
        Column {
            name: "email",
            aliases: &["emailaddress", "電郵地址"],
            required: true,
            keywords: &[],
        },
    ],
    excluded_by: &[],
};
/// The most characters of a cell that the preview shows. No valid value is longer.
const SHOWN_CHARACTERS_MAX: usize = 254;

#[derive(Template)]
#[template(path = "console/upload.html")]
struct UploadPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
}

#[derive(Template)]
#[template(path = "console/preview.html")]
struct PreviewPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    summary: String,
    /// The parts of the file that were not read, and the values to check.
    warnings: Vec<String>,
    /// The rows with a problem come first.
    rows: Vec<PreviewRow>,
    valid_count: usize,
    /// The number of valid rows whose address somebody else has too.
    shared: usize,
    /// The valid rows, for the form that submits them.
    valid_json: String,
}

struct PreviewRow {
    line: u32,
    row: EmailRow,
    /// The user's resource name; empty if there is no such user.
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
}

impl PreviewRow {
    fn new(t: &ConsoleTexts, record: &Record<2>, check: EmailRowCheck) -> Self {
        let problem = |text| (RowOutcome::Problem, Tag::new(text, Tone::Bad));
        let fault = record.problem.as_deref().unwrap_or_default();
        let (outcome, result) = match check.refusal.as_str() {
            _ if fault.ends_with(spreadsheet::UNCALCULATED) => problem(t.row_uncalculated),
            _ if record.problem.is_some() => problem(t.row_unreadable),
            "" if check.address_shared => {
                (RowOutcome::Shared, Tag::new(t.row_shared, Tone::Warning))
            }
            "" => (RowOutcome::Valid, Tag::new(t.row_valid, Tone::Good)),
            "ALREADY_SO" => (RowOutcome::Unchanged, Tag::new(t.row_same, Tone::Neutral)),
            "MALFORMED_EMAIL" => problem(t.row_bad_email),
            "DUPLICATE_REQUEST" => problem(t.row_duplicate),
            "TOO_MANY" => problem(t.row_no_room),
            _ => problem(t.row_no_user),
        };
        let (user, row) = (check.subject.unwrap_or_default(), email_row(record));
        let shorten = |text: &str| text.chars().take(SHOWN_CHARACTERS_MAX).collect();
        Self {
            line: record.line,
            row: EmailRow {
                user_id: shorten(&row.user_id),
                email: shorten(&row.email),
            },
            account: user.name,
            name: user.title,
            old: user.email,
            outcome,
            result,
        }
    }
}

fn email_row(record: &Record<2>) -> EmailRow {
    let [user_id, email] = record.values.clone().map(Option::unwrap_or_default);
    EmailRow { user_id, email }
}

pub(super) async fn show(v: Visit) -> Reply {
    v.login().await?;
    let t = ConsoleTexts::get(v.language());
    let page = UploadPage { v: &v, t };
    v.page(t.upload, Width::Narrow, &page).await
}

pub(super) async fn submit(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let reason = v.required("reason")?;
    if v.field("rows").is_empty() {
        return preview(&v, &login, reason).await;
    }
    let rows: Vec<(String, String)> = serde_json::from_str(v.field("rows"))
        .map_err(|_| Failure::Invalid(v.common().incomplete))?;
    let rows = rows.into_iter();
    let request = CreateEmailRequestsRequest {
        rows: rows
            .map(|(user_id, email)| EmailRow { user_id, email })
            .collect(),
        reason,
        ..Default::default()
    };
    let changed = ["DUPLICATE_REQUEST", "ALREADY_SO", "NO_SUCH_ACCOUNT"];
    let made = match v.call_as(&login.token, request).await {
        Err(failure) if changed.iter().any(|reason| failure.is(reason)) => {
            return Err(Failure::Invalid(t.upload_changed));
        }
        made => made?,
    };
    let url = format!("/dms/requests/{}/batch", format::last_segment(&made.name));
    Ok(v.done(&url, t.batch_made))
}

/// The rows that have an address, the number of those that have none, and the notes on the file.
type UploadedRows = (Vec<Record<2>>, usize, Vec<Note>);

fn read_rows(file: Vec<u8>, encoding: &str) -> Result<UploadedRows, ReadError> {
    let (mut records, mut blank) = (Vec::new(), 0);
    let encoding = spreadsheet::parse_encoding(encoding).ok();
    let notes = spreadsheet::read_upload(file, encoding, &ADDRESSES, &mut |record| {
        if record.problem.is_none() && email_row(&record).email.is_empty() {
            blank += 1;
        } else if records.len() <= BATCH_MAX {
            records.push(record);
        }
        Ok(())
    })?;
    Ok((records, blank, notes))
}

async fn preview(v: &Visit, login: &Login, reason: String) -> Reply {
    let t = ConsoleTexts::get(v.language());
    let refused = |text: &str| Failure::field("file", text);
    let file = uploaded_file(v).ok_or_else(|| refused(t.no_file))?;
    let encoding = v.field("encoding").to_owned();
    let read = tokio::task::spawn_blocking(move || read_rows(file, &encoding)).await;
    let read = read.map_err(|_| Failure::Internal("reading a file failed"))?;
    let (records, blank, notes) = match read {
        Ok((records, ..)) if records.is_empty() => return Err(refused(t.no_rows)),
        Ok((records, ..)) if records.len() > BATCH_MAX => {
            return Err(refused(t.too_many_rows));
        }
        Ok(read) => read,
        Err(error) => return Err(refused(&explain(t, &error))),
    };
    let request = CreateEmailRequestsRequest {
        rows: records.iter().map(email_row).collect(),
        reason,
        validate_only: true,
        ..Default::default()
    };
    let checks = v.call_as(&login.token, request).await?.checks;
    let rows = records.iter().zip(checks);
    let mut rows: Vec<_> = rows
        .map(|(it, check)| PreviewRow::new(t, it, check))
        .collect();
    leave_out_repeated_users(t, &mut rows);
    rows.sort_by_key(|row| row.outcome);
    let with = |outcome| rows.iter().filter(move |row| row.outcome == outcome);
    let valid = with(RowOutcome::Shared).chain(with(RowOutcome::Valid));
    let valid: Vec<_> = valid.map(|it| (&it.row.user_id, &it.row.email)).collect();
    let skipped = with(RowOutcome::Unchanged).count() + blank;
    let page = PreviewPage {
        v,
        t,
        summary: (t.preview_summary)
            .replace("VALID", &valid.len().to_string())
            .replace("PROBLEMS", &with(RowOutcome::Problem).count().to_string())
            .replace("SKIPPED", &skipped.to_string()),
        warnings: notes.iter().filter_map(|note| warning(t, note)).collect(),
        valid_count: valid.len(),
        shared: with(RowOutcome::Shared).count(),
        valid_json: serde_json::json!(valid).to_string(),
        rows,
    };
    v.page(t.preview, Width::Wide, &page).await
}

fn warning(t: &ConsoleTexts, note: &Note) -> Option<String> {
    let text = match note.kind {
        // The downloaded list of users has this column.
        NoteKind::UnknownColumns if note.items == ["\"name\""] => return None,
        NoteKind::EncodingOverridden
        | NoteKind::SheetChosen
        | NoteKind::EmptyRows
        | NoteKind::RepeatedHeaders
        | NoteKind::AbsentColumns
        | NoteKind::EmptyFile
        | NoteKind::NoRows => return None,
        NoteKind::TitleRows => t.note_title_rows,
        NoteKind::UnknownColumns | NoteKind::UnnamedColumns => t.note_columns,
        NoteKind::SkippedSheets => t.note_sheets,
        NoteKind::Filter => t.note_filter,
        NoteKind::HiddenRows => t.note_hidden_rows,
        NoteKind::HiddenColumns => t.note_hidden_columns,
        NoteKind::StaleFormulas | NoteKind::ZeroFormulas => t.note_formulas,
        NoteKind::Placeholders => t.note_placeholders,
        NoteKind::ReformattedNumbers | NoteKind::LostDigits => t.note_rounded,
        NoteKind::LostZeros => t.note_zeros,
        NoteKind::Dates => t.note_dates,
        NoteKind::LostCharacters => t.note_characters,
    };
    let more = if note.more > 0 { ", …" } else { "" };
    Some(text.replace("LIST", &format!("{}{more}", note.items.join(", "))))
}

fn explain(t: &ConsoleTexts, error: &ReadError) -> String {
    match error.kind {
        ReadErrorKind::Encoding => t.file_encoding.to_owned(),
        ReadErrorKind::Header => t.file_header.to_owned(),
        ReadErrorKind::Other => {
            let line = error.line.map(|line| format!("{} {line}: ", t.row));
            let line = line.unwrap_or_default();
            format!("{} ({line}{})", t.file_unreadable, error.what)
        }
    }
}

/// If a file gives one user two addresses, either may be the wrong one.
fn leave_out_repeated_users(t: &ConsoleTexts, rows: &mut [PreviewRow]) {
    let keys = rows.iter();
    let keys: Vec<_> = keys
        .map(|it| (it.account.clone(), it.row.email.clone()))
        .collect();
    for (index, row) in rows.iter_mut().enumerate() {
        // One row is enough if the others have the same address.
        let excludes = |(other, (account, email)): (usize, &(String, String))| {
            *account == row.account && (*email != row.row.email || other < index)
        };
        if !row.account.is_empty() && keys.iter().enumerate().any(excludes) {
            row.outcome = RowOutcome::Problem;
            row.result = Tag::new(t.row_repeated, Tone::Bad);
        }
    }
}
