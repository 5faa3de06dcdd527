//! Reports on an accounts table as a whole: the statuses that it lacks, and the columns that it uses.

use super::spreadsheet::{Note, NoteKind};
use super::status::{self, StatusCells};

/// Writes every column that an import needs from Active Directory.
const DIRECTORY_EXPORT: &str = "Get-ADUser -Filter * -Properties DisplayName,mail,LockedOut,\
    accountExpires | Select-Object SamAccountName,UserPrincipalName,Name,DisplayName,mail,\
    ObjectGUID,Enabled,LockedOut,accountExpires | Export-Csv users.csv -NoTypeInformation \
    -Encoding UTF8";
/// Headers that only Active Directory writes.
const DIRECTORY_HEADERS: [&str; 2] = ["\"sAMAccountName\"", "\"objectGUID\""];

/// The facts about a table that its rows reveal.
#[derive(Default)]
pub(super) struct TableSurvey {
    /// The first row's status columns. Every row has the same ones.
    status: Option<StatusCells>,
    /// Whether a display name has replaced a different name.
    uses_display_name: bool,
}

impl TableSurvey {
    pub(super) fn add_row(
        &mut self,
        name: Option<&str>,
        display_name: Option<&str>,
        status: &[Option<String>; status::COUNT],
    ) {
        self.status
            .get_or_insert_with(|| StatusCells(status.clone()));
        self.uses_display_name |=
            display_name.is_some_and(|text| !text.is_empty() && Some(text) != name);
    }

    /// Names the people who would arrive active because the table lacks a column.
    pub(super) fn warnings(&self, notes: &[Note], is_foreign: bool) -> Vec<String> {
        let Some(status) = &self.status else {
            return Vec::new();
        };
        let mut headers = notes.iter().flat_map(|note| &note.items);
        let is_directory = status.has_directory_column()
            || headers.any(|header| {
                DIRECTORY_HEADERS
                    .iter()
                    .any(|one| one.eq_ignore_ascii_case(header))
            });
        if !is_directory {
            let text = "the file has no status column, so everybody arrives ACTIVE, even people \
                        who are disabled. Export the status too (Entra's is accountEnabled), or \
                        map it with --column enabled=HEADER";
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
            !status::COLUMNS
                .iter()
                .any(|one| note.column == Some(one.name))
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
