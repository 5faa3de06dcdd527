//! Reads and validates the participants, accounts and roles of an import.
//!
//! Every bad row is listed with its line. Conflicts with the cluster's state, such as ids that
//! exist already, are left to a node.

mod columns;
mod keycloak;
mod people;
mod person;
mod role_mapping;
pub mod spreadsheet;
mod summary;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use domain::directory::account::login_name::LoginName;
use domain::schedule::calendar::{Day, Zone};
use domain::sso::role::Role;
use domain::{ParticipantId, UnixMs};
use people_table::{Expiry, column, is_scientific_notation};
use proto::admin::v1::{AccountRow, ParticipantRow};

use crate::spreadsheet::{Column, Layout, Note, NoteKind, ReadError, Source};
pub use columns::{AccountOptions, parse_mapping};
pub use keycloak::BUILT_IN_CLIENTS as KEYCLOAK_CLIENTS;
use people::People;
pub use person::{Finding, FindingKind, derived_id};
pub use role_mapping::RoleMapping;
pub use summary::{RoleSummary, first_names};
use toolkit::exit::Failure;

#[cfg(test)]
mod directory_tests;
#[cfg(test)]
mod export_tests;
#[cfg(test)]
mod provider_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod warning_tests;

/// Most rows in one log entry of an import.
pub const ROWS_MAX: usize = domain::directory::account::IMPORT_ROWS_MAX;
// `spreadsheet` repeats these limits, so that the portal does not depend on `domain`.
const _: () = assert!(
    ::spreadsheet::DATA_ROWS_MAX == ROWS_MAX * domain::directory::account::import::PARTS_MAX
        && ::spreadsheet::PADDED_DIGITS_MAX == domain::primitives::id::NAME_BYTES_MAX
);
/// Most problems that are listed.
pub const PROBLEMS_MAX: usize = 10_000;

const PARTICIPANT: Column = column("participant", &["participantid"], true);
const ID: Column = column("id", &["userid"], true);
const CLASS: Column = Column {
    keywords: &["user", "da"],
    ..column("class", &[], true)
};

const PARTICIPANTS: Layout<2> = Layout {
    name: "participants",
    sheet_flag: "--participants-sheet",
    columns: [PARTICIPANT, column("name", &["participantname"], true)],
    excluded_by: &[ID, CLASS],
    rare: &[],
    mappings: Vec::new(),
    stand_ins: &[],
    watches: |_| false,
};

const ROLES: Layout<2> = Layout {
    name: "roles",
    sheet_flag: "--sheet",
    columns: [
        column("user_id", &["id"], true),
        column("role", &["roles"], true),
    ],
    excluded_by: &[],
    rare: &[],
    mappings: Vec::new(),
    stand_ins: &[],
    watches: |_| false,
};

/// The rows of both files.
#[derive(Debug, Clone, Default)]
pub struct Rows {
    /// Participants.
    pub participants: Vec<ParticipantRow>,
    /// Accounts.
    pub accounts: Vec<AccountRow>,
}

/// A fault in one row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The file.
    pub path: PathBuf,
    /// The line, from 1.
    pub line: u32,
    /// The column and its fault.
    pub text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, line, text } = self;
        write!(f, "{}:{line}: {text}", path.display())
    }
}

/// The contents of both files, with the valid rows apart from the problems.
#[derive(Debug, Clone, Default)]
pub struct ImportFiles {
    /// The valid rows. A participant with a bad row is included by its id, so that its accounts
    /// are not reported too.
    pub rows: Rows,
    /// The faults of the other rows, at most [`PROBLEMS_MAX`].
    pub problems: Vec<Problem>,
    /// Notes on rows, columns and sheets that were skipped, and warnings of doubtful values.
    pub notes: Vec<String>,
    /// The columns whose absence lets people arrive active who should not, with the remedy.
    pub warnings: Vec<String>,
    /// The people who must set up again, the dropped data and the costly hashes, by kind.
    pub findings: Vec<Finding>,
    /// The source's names that no row keeps, by line.
    former_names: BTreeMap<u32, String>,
    /// The origin of each role that comes from Keycloak.
    role_origins: BTreeMap<String, String>,
    /// The expiries by line, until [`Self::set_leaving_dates`] converts them.
    expiries: BTreeMap<u32, PendingExpiry>,
}

/// The expiries of a row that stays suspended while the cluster's time zone is unknown.
#[derive(Debug, Clone)]
struct PendingExpiry {
    /// The person, as the file names them.
    name: String,
    /// Whether the row is suspended for another reason too.
    is_suspended: bool,
    /// Each expiry with its column.
    expiries: Vec<(&'static str, Expiry)>,
}

/// Reads both files, if all their rows are valid.
///
/// # Errors
/// Every bad row of both, with its line.
pub fn read(accounts: &Path, participants: Option<&Path>) -> Result<Rows, Failure> {
    let files = ImportFiles::read(Source::new(accounts), participants.map(Source::new))?;
    match files.problems.as_slice() {
        [] => Ok(files.rows),
        problems => Err(refused(problems)),
    }
}

/// The contents of a file of roles for existing accounts.
#[derive(Debug, Default)]
pub struct RoleFile {
    /// Each valid role, with its line and its account's user id or login name.
    pub grants: Vec<(u32, LoginName, Role)>,
    /// The faults of the other rows, at most [`PROBLEMS_MAX`].
    pub problems: Vec<Problem>,
    /// Notes on the parts that were skipped, and warnings of doubtful values.
    pub notes: Vec<String>,
}

impl RoleFile {
    /// Reads the file. A row without a role is skipped.
    ///
    /// # Errors
    /// If the file as a whole cannot be read.
    pub fn read(source: Source<'_>) -> Result<Self, Failure> {
        let (mut file, mut blank) = (Self::default(), 0_u32);
        let notes = source.read(&ROLES, &mut |record| {
            let (line, path) = (record.line, source.path.to_owned());
            let [id, roles] = record.values.map(Option::unwrap_or_default);
            let id = parse_id::<LoginName>(&id).map_err(|error| format!("user_id: {error}"));
            let roles = parse_roles(&roles).map_err(|error| format!("role: {error}"));
            match (record.problem, id, roles) {
                (Some(text), ..) | (_, Err(text), _) | (.., Err(text)) => {
                    if file.problems.len() < PROBLEMS_MAX {
                        file.problems.push(Problem { path, line, text });
                    }
                }
                (None, Ok(id), Ok(roles)) => {
                    blank += u32::from(roles.is_empty());
                    let grants = roles.into_iter().map(|role| (line, id.clone(), role));
                    file.grants.extend(grants);
                }
            }
            Ok(())
        })?;
        file.notes = describe(source, &notes, std::iter::empty());
        if blank > 0 {
            let path = source.path.display();
            let note = format!("{path}: rows without a role were skipped: {blank}");
            file.notes.push(note);
        }
        Ok(file)
    }
}

/// Parses roles that are separated by spaces, semicolons or commas.
fn parse_roles(cell: &str) -> Result<BTreeSet<Role>, String> {
    let texts = cell.split(|c: char| c.is_whitespace() || matches!(c, ';' | ','));
    let parse = |text: &str| {
        let role = text.parse::<Role>();
        role.map_err(|error| format!("\"{text}\" is not a role; {error}"))
    };
    texts.filter(|text| !text.is_empty()).map(parse).collect()
}

/// The failure that lists bad rows.
#[must_use]
pub fn refused(problems: &[Problem]) -> Failure {
    let listed = problems.iter().take(PROBLEMS_MAX);
    let mut lines: Vec<String> = listed.map(ToString::to_string).collect();
    if problems.len() >= PROBLEMS_MAX {
        lines.push(format!("only the first {PROBLEMS_MAX} problems are listed"));
    }
    Failure::pre_check(format!("nothing was imported:\n  {}", lines.join("\n  ")))
        .next("correct the rows; the whole file can be imported again")
}

impl ImportFiles {
    /// Reads both files.
    ///
    /// # Errors
    /// If a file as a whole cannot be read, is too large or is ambiguous.
    pub fn read(accounts: Source<'_>, participants: Option<Source<'_>>) -> Result<Self, Failure> {
        Self::read_with(accounts, participants, &AccountOptions::default())
    }

    /// Like [`Self::read`], with the choices for another system's export.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_with(
        accounts: Source<'_>,
        participants: Option<Source<'_>>,
        options: &AccountOptions,
    ) -> Result<Self, Failure> {
        let mut files = Self::default();
        let mut participant_notes = match participants {
            Some(source) => files.read_participants(source)?,
            None => Vec::new(),
        };
        let account_notes = files.read_accounts(accounts, options);
        let mut account_notes = account_notes.map_err(|error| accounts.failure(error))?;
        if let Some(source) = participants {
            if source.path == accounts.path {
                drop_sheet_warning(&mut participant_notes, &account_notes);
                drop_sheet_warning(&mut account_notes, &participant_notes);
            }
            let names = files.rows.participants.iter();
            let names = names.map(|row| (row.line, &row.title));
            files.notes = describe(source, &participant_notes, names);
        }
        let names = files.rows.accounts.iter().map(|row| (row.line, &row.title));
        let notes = describe(accounts, &account_notes, names);
        files.notes.extend(notes);
        Ok(files)
    }

    fn report(&mut self, path: &Path, line: u32, text: String) {
        if self.problems.len() < PROBLEMS_MAX {
            let path = path.to_owned();
            self.problems.push(Problem { path, line, text });
        }
    }

    fn read_participants(&mut self, source: Source<'_>) -> Result<Vec<Note>, Failure> {
        let mut ids = BTreeSet::<ParticipantId>::new();
        let mut unreadable = Vec::new();
        let notes = source.read(&PARTICIPANTS, &mut |record| {
            let line = record.line;
            let [id, name] = record.values.map(Option::unwrap_or_default);
            if let Some(problem) = record.problem {
                self.report(source.path, line, problem);
                unreadable.extend(parse_id::<ParticipantId>(&id).map(|id| (line, id)));
                return Ok(());
            }
            match parse_unique_id(&id, &mut ids) {
                Ok(id) => self.rows.participants.push(ParticipantRow {
                    line,
                    participant_id: id.to_string(),
                    title: typed_text::name(&name),
                }),
                Err(error) => self.report(source.path, line, format!("participant: {error}")),
            }
            Ok(())
        })?;
        for (line, id) in unreadable {
            if ids.insert(id.clone()) {
                self.rows.participants.push(ParticipantRow {
                    line,
                    participant_id: id.to_string(),
                    title: id.to_string(),
                });
            }
        }
        Ok(notes)
    }

    fn read_accounts(
        &mut self,
        source: Source<'_>,
        options: &AccountOptions,
    ) -> Result<Vec<Note>, ReadError> {
        let file = (!source.path.is_dir()).then(|| source.open()).transpose()?;
        let mut people = People::new(self, source.path, &options.excluded);
        let (notes, report) = match file {
            Some(file) if !keycloak::is_json(file.start()) => {
                (columns::read(file, source, options, &mut people)?, None)
            }
            file => {
                let mut options = options.clone();
                if options.drops_passkeys {
                    options.columns.extend(parse_mapping("passkeys="));
                }
                let report = keycloak::read(source.path, file, &options, &mut people)?;
                (Vec::new(), Some(report))
            }
        };
        people.finish()?;
        if let Some(report) = report {
            self.role_origins = report.role_origins;
            let dropped = report.dropped.into_iter().map(|text| Finding {
                kind: FindingKind::Dropped,
                line: 0,
                about: "realm".to_owned(),
                text,
            });
            self.findings.splice(0..0, dropped);
        }
        self.add_findings(Vec::new());
        Ok(notes)
    }

    fn add_findings(&mut self, findings: Vec<Finding>) {
        self.findings.extend(findings);
        self.findings.sort_by_key(|finding| finding.kind);
    }

    /// Returns the name by which the file knows the person. A derived id appears nowhere in it.
    #[must_use]
    pub fn name_of<'a>(&'a self, row: &'a AccountRow) -> &'a str {
        name_of(&self.former_names, row)
    }

    /// Removes the accounts on these lines, with their findings.
    pub fn skip(&mut self, lines: &BTreeSet<u32>) {
        self.rows.accounts.retain(|row| !lines.contains(&row.line));
        self.findings.retain(|one| !lines.contains(&one.line));
    }

    /// Removes the second login names of these lines, and lists each with its reason.
    pub fn drop_second_names(&mut self, reasons: &BTreeMap<u32, &str>) {
        let mut findings = Vec::new();
        for row in &mut self.rows.accounts {
            if let Some(reason) = reasons.get(&row.line) {
                row.second_login_name.clear();
                findings.push(Finding {
                    kind: FindingKind::Dropped,
                    line: row.line,
                    about: name_of(&self.former_names, row).to_owned(),
                    text: format!("the address as a second login name: {reason}"),
                });
            }
        }
        self.add_findings(findings);
    }

    /// Whether [`Self::set_leaving_dates`] has any expiry to convert.
    #[must_use]
    pub fn has_expiries(&self) -> bool {
        !self.expiries.is_empty()
    }

    /// Converts each expiry to a leaving date in the cluster's time zone. Until then, its row is
    /// suspended. `now` affects the findings and the problems, but never a valid row.
    pub fn set_leaving_dates(&mut self, path: &Path, zone: &Zone, now: UnixMs) {
        let (today, mut findings, mut problems) = (zone.day_of(now), Vec::new(), Vec::new());
        for row in &mut self.rows.accounts {
            let Some(pending) = self.expiries.remove(&row.line) else {
                continue;
            };
            let about = pending.name;
            let (mut days, earlier_problems) = (Vec::new(), problems.len());
            for (column, expiry) in pending.expiries {
                let day = expiry.last_day(|at| {
                    let at = UnixMs(u64::try_from(at.as_millisecond()).ok()?);
                    zone.day_of(at).map(|day| day.0)
                });
                let day = day.map(Day);
                let is_ambiguous = matches!(expiry, Expiry::Ambiguous(_));
                if is_ambiguous && day >= today {
                    let text = format!(
                        "{column}: the day and the month could be swapped; write the date as \
                         2027-06-30, or export accountExpires ({about})"
                    );
                    problems.push((row.line, text));
                }
                days.push(day.filter(|_| !is_ambiguous));
            }
            // An expiry without a certain day is over, and sorts first.
            let day = days.into_iter().min().flatten();
            row.suspended = pending.is_suspended || day.is_none();
            row.leaving_date = day.map(|day| day.to_string()).unwrap_or_default();
            let (kind, text) = if day.is_some() && day >= today {
                let text = format!("the last day with access is {}", row.leaving_date);
                (FindingKind::Leaves, text)
            } else if pending.is_suspended || problems.len() > earlier_problems {
                continue;
            } else {
                (FindingKind::Suspended, "has expired".to_owned())
            };
            findings.push(Finding {
                kind,
                line: row.line,
                about,
                text,
            });
        }
        for (line, text) in problems {
            self.report(path, line, text);
        }
        self.add_findings(findings);
    }
}

fn name_of<'a>(former_names: &'a BTreeMap<u32, String>, row: &'a AccountRow) -> &'a str {
    match former_names.get(&row.line) {
        Some(name) => name,
        None if row.login_name.is_empty() => &row.user_id,
        None => &row.login_name,
    }
}

/// If one workbook holds both tables, the sheet of the other table is not left unread.
fn drop_sheet_warning(notes: &mut Vec<Note>, other_table: &[Note]) {
    let mut others = other_table.iter();
    let chosen = others.find(|note| note.kind == NoteKind::SheetChosen);
    let Some(sheet) = chosen.and_then(|note| note.items.first()) else {
        return;
    };
    notes.retain_mut(|note| {
        if note.kind != NoteKind::SkippedSheets {
            return true;
        }
        note.items.retain(|item| !item.starts_with(sheet.as_str()));
        !note.items.is_empty()
    });
}

/// The notes on one file, each with its path.
fn describe<'a>(
    source: Source<'_>,
    notes: &[Note],
    names: impl Iterator<Item = (u32, &'a String)>,
) -> Vec<String> {
    let path = source.path.display();
    let notes = notes.iter().map(|note| format!("{path}: {note}"));
    notes.chain(encoding_note(source, names)).collect()
}

/// A wrong `--encoding` often decodes without an error, so the user is shown a name to check.
fn encoding_note<'a>(
    source: Source<'_>,
    mut names: impl Iterator<Item = (u32, &'a String)>,
) -> Option<String> {
    source.encoding?;
    let (line, name) = names.find(|(_, name)| !name.is_ascii())?;
    let path = source.path.display();
    Some(format!(
        "{path}: the name on line {line} reads \"{name}\"; if that is wrong, change --encoding"
    ))
}

fn parse_id<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<T, String> {
    if is_scientific_notation(text) {
        return Err(format!(
            "\"{text}\" is a number that a spreadsheet has rounded; format the column as Text \
             and enter it again"
        ));
    }
    // `participant list --output csv` writes resource names.
    let text = text.strip_prefix("participants/").unwrap_or(text);
    let parsed = text
        .parse()
        .or_else(|_| typed_text::identifier(text).parse());
    parsed.map_err(|error: T::Err| error.to_string())
}

fn parse_unique_id<T>(text: &str, known: &mut BTreeSet<T>) -> Result<T, String>
where
    T: FromStr<Err: fmt::Display> + fmt::Display + Ord + Clone,
{
    let id: T = parse_id(text)?;
    if !known.insert(id.clone()) {
        return Err(format!("{id} is there twice"));
    }
    Ok(id)
}
