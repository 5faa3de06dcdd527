//! Reports on an accounts table as a whole: the statuses that it lacks, and the columns that it uses.

use people_table::{StatusReader, StatusReview, is_status_column};

use super::spreadsheet::{Note, NoteKind};

/// Writes every column that an import needs from Active Directory.
const DIRECTORY_EXPORT: &str = "Get-ADUser -Filter * -Properties DisplayName,mail,LockedOut,\
    accountExpires | Select-Object SamAccountName,UserPrincipalName,Name,DisplayName,mail,\
    ObjectGUID,Enabled,LockedOut,accountExpires | Export-Csv users.csv -NoTypeInformation \
    -Encoding UTF8";

/// The facts about a table that its rows reveal.
#[derive(Default)]
pub(super) struct TableSurvey {
    has_rows: bool,
    /// Whether a display name has replaced a different name.
    uses_display_name: bool,
}

/// Names the columns that were not read as the operator may expect.
pub(super) fn review_warnings(review: &StatusReview) -> Vec<String> {
    let texts = [
        (
            &review.applied,
            "is read as a status, so the people whom it marks as not active arrive suspended",
        ),
        (
            &review.unread,
            "holds no known status, so it suspends nobody. If it marks leavers, they arrive \
             ACTIVE: change its values to active or suspended",
        ),
        (
            &review.ignored,
            "is ignored as requested, so the people whom it marks as expired or locked arrive \
             ACTIVE",
        ),
    ];
    let mut warnings = Vec::new();
    for (headers, text) in texts {
        warnings.extend(
            headers
                .iter()
                .map(|header| format!("the column {header} {text}")),
        );
    }
    warnings
}

impl TableSurvey {
    pub(super) fn add_row(&mut self, name: Option<&str>, display_name: Option<&str>) {
        self.has_rows = true;
        self.uses_display_name |=
            display_name.is_some_and(|text| !text.is_empty() && Some(text) != name);
    }

    /// Names the people who would arrive active because the table lacks a column.
    pub(super) fn warnings(
        &self,
        status: &StatusReader,
        notes: &[Note],
        is_foreign: bool,
    ) -> Vec<String> {
        if !self.has_rows {
            return Vec::new();
        }
        if !status.is_directory(notes) {
            let text = "the file has no status column, so everybody arrives ACTIVE, even people \
                        who are disabled. Export the status too (Entra's is accountEnabled, and \
                        Auth0's is blocked). If it has another header, add --column \
                        enabled=HEADER where true means active, or --column disabled=HEADER \
                        where true means blocked";
            return Vec::from_iter((is_foreign && !status.has_status()).then(|| text.to_owned()));
        }
        let columns = [
            (status.has_status(), "status", "disabled"),
            (status.has_expiry(), "expiry", "expired"),
            (status.has_lock(), "lock", "locked"),
        ];
        let missing = columns.into_iter().filter(|(is_present, ..)| !is_present);
        let (columns, people): (Vec<_>, Vec<_>) =
            missing.map(|(_, column, people)| (column, people)).unzip();
        if columns.is_empty() {
            return Vec::new();
        }
        vec![format!(
            "this export of Active Directory has no {} column, so {} people arrive ACTIVE. \
             Export it again:\n  {DIRECTORY_EXPORT}",
            columns.join(" or "),
            people.join(" or ")
        )]
    }

    /// Returns the notes that operators should read.
    pub(super) fn select_notes(&self, mut notes: Vec<Note>) -> Vec<Note> {
        notes.retain(|note| {
            if note.kind == NoteKind::ColumnSource {
                return note.items.len() > 1;
            }
            // Dates and numbers of any length are at home in the status columns, which are validated.
            !note.column.is_some_and(is_status_column)
        });
        notes.extend(self.uses_display_name.then(|| Note {
            kind: NoteKind::ColumnSource,
            column: Some("name"),
            items: vec!["\"DisplayName\"".to_owned(), "\"Name\"".to_owned()],
            more: 0,
        }));
        notes
    }
}
