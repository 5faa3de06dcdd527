//! Decides from a table's status columns whether a row is a person, and may log in.
//!
//! Any one column can bar the person, and a value that is not understood is an error. No mapping
//! hides a status: a column that is switched off or replaced is still searched for one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use spreadsheet::{Note, WatchedCell};

use super::expiry::{Clock, Expiry};
use super::headers::{
    BLOCKED, STATUS_COLUMNS, STATUS_COUNT, STATUS_WORD, StatusHeader, is_status_column,
};

/// The bits of Active Directory's `userAccountControl` that mark a disabled or locked account.
const ACCOUNT_DISABLED: u32 = 0x2 | 0x10;
/// The bits that mark the account of a trusted domain, a computer or a domain controller.
const MACHINE_ACCOUNT: u32 = 0x800 | 0x1000 | 0x2000;
/// Headers that only Active Directory writes, as a note quotes them.
const DIRECTORY_HEADERS: [&str; 2] = ["\"sAMAccountName\"", "\"objectGUID\""];
/// Most characters of a value or a header in a message.
const SHOWN_CHARACTERS_MAX: usize = 64;
/// Most rows with an unknown value that are remembered for one column.
const UNKNOWN_ROWS_MAX: usize = 10_000;

/// The fault of a value that is no status, with its remedy.
pub const UNKNOWN_STATUS: &str = "is not a known status; correct it to active or suspended";
const NO_FLAG: &str = "must be true or false";

/// The statuses of people who may log in, or need only a new password for that.
const ACTIVE: [&str; 11] = [
    "active",
    "enabled",
    "allowed",
    "provisioned",
    "pendinguseraction",
    "recovery",
    "passwordreset",
    "passwordexpired",
    "正常",
    "啟用",
    "在職",
];
const INACTIVE: [&str; 18] = [
    "suspended",
    "disabled",
    "inactive",
    "blocked",
    "deleted",
    "expired",
    "locked",
    "lockedout",
    "staged",
    "deprovisioned",
    "deactivated",
    "archived",
    "terminated",
    "resigned",
    "left",
    "已暫停",
    "停用",
    "離職",
];

/// Parses `true`, `no`, `1` and their like.
#[must_use]
pub fn parse_flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "1" => Some(true),
        "false" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// Returns whether the status bars the person. `LOCKED_OUT` and `Locked out` are the same.
fn parse_word(text: &str) -> Option<bool> {
    let word = text.to_lowercase().replace([' ', '_', '-'], "");
    let is_inactive = INACTIVE.contains(&word.as_str());
    (is_inactive || ACTIVE.contains(&word.as_str())).then_some(is_inactive)
}

fn shorten(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).collect()
}

/// The cell behind a decision. It is displayed without control characters.
#[derive(Debug, Clone)]
pub struct Cause {
    column: String,
    value: String,
}

impl Cause {
    fn new(column: &str, value: &str) -> Self {
        Self {
            column: shorten(column),
            value: shorten(value),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (column, value) = (self.column.escape_debug(), self.value.escape_debug());
        write!(f, "{column}: \"{value}\"")
    }
}

/// One person's access in the source.
#[derive(Debug, Default)]
pub struct Status {
    /// The first cell that bars the person.
    pub inactive: Option<Cause>,
    /// The ends of access, each with its column.
    pub expiries: Vec<(&'static str, Expiry)>,
    /// The cells that are not understood, each with its fault.
    pub problems: Vec<(Cause, String)>,
}

/// One row's values, in the order of [`STATUS_COLUMNS`].
pub struct StatusCells(pub [Option<String>; STATUS_COUNT]);

impl StatusCells {
    fn get(&self, name: &str) -> Option<&str> {
        let mut cells = STATUS_COLUMNS.iter().zip(&self.0);
        cells.find_map(|(column, cell)| cell.as_deref().filter(|_| column.name == name))
    }

    /// Empties a column's cell, and returns its value.
    pub fn take(&mut self, name: &str) -> Option<String> {
        let mut cells = STATUS_COLUMNS.iter().zip(&mut self.0);
        let (_, cell) = cells.find(|(column, _)| column.name == name)?;
        cell.as_mut().map(std::mem::take)
    }

    /// Whether the table has the column `enabled`, which tidemark's own tables lack.
    #[must_use]
    pub fn has_enabled(&self) -> bool {
        self.get("enabled").is_some()
    }

    /// Returns the reason, if the row describes a computer, a group or another object.
    #[must_use]
    pub fn other_object(&self) -> Option<String> {
        for name in ["object_class", "object_type"] {
            let Some(text) = self.get(name).filter(|text| !text.is_empty()) else {
                continue;
            };
            // A computer's classes include those of a user.
            let has = |class| text.split(';').any(|one| one.eq_ignore_ascii_case(class));
            if has("computer") || !(has("user") || has("inetOrgPerson")) {
                let class = shorten(text);
                return Some(format!(
                    "is not a user: its {name} is {}",
                    class.escape_debug()
                ));
            }
        }
        let bits = self.get("user_account_control")?.parse::<u32>().ok()?;
        (bits & MACHINE_ACCOUNT != 0).then(|| "is the account of a computer or a domain".to_owned())
    }

    /// Applies the rule of the column `name` to a cell under `header`.
    fn apply(&self, status: &mut Status, name: &'static str, header: &str, text: &str) {
        let result = match clock(name) {
            Some(clock) => self.read_expiry(status, name, Expiry::parse(text, clock)),
            None => self.suspends(name, text).map(|is_suspended| {
                if is_suspended && status.inactive.is_none() {
                    status.inactive = Some(Cause::new(header, text));
                }
            }),
        };
        if let Err(problem) = result {
            let mut problem = problem.to_owned();
            if name == "account_expiration_date" {
                problem.push_str(", or export accountExpires");
            }
            status.problems.push((Cause::new(header, text), problem));
        }
    }

    fn read_expiry(
        &self,
        status: &mut Status,
        name: &'static str,
        expiry: Result<Option<Expiry>, &'static str>,
    ) -> Result<(), &'static str> {
        // PowerShell derives this column from the exact one, and formats it for its locale.
        let exact = self.get("account_expires");
        let exact = exact.map(|text| Expiry::parse(text, Clock::Local));
        let is_copy = name == "account_expiration_date";
        if is_copy && matches!(exact, Some(Ok(Some(Expiry::At(_))))) {
            let is_clear = |one: &Expiry| !matches!(one, Expiry::Ambiguous(_));
            let clear = expiry.ok().flatten().filter(is_clear);
            status.expiries.extend(clear.map(|one| (name, one)));
        } else {
            status.expiries.extend(expiry?.map(|one| (name, one)));
        }
        Ok(())
    }

    /// An empty status is an error: Active Directory writes it if the exporter may not read it. The
    /// marks of a block, a deletion or an invitation are empty for everybody else.
    fn suspends(&self, name: &str, text: &str) -> Result<bool, &'static str> {
        let is_set = !matches!(text, "" | "0");
        let is_off = || parse_word(text).or(parse_flag(text).map(|is_on| !is_on));
        match name {
            "status" => is_off().ok_or(UNKNOWN_STATUS),
            STATUS_WORD => parse_word(text).ok_or(UNKNOWN_STATUS),
            "enabled" => is_off().ok_or(NO_FLAG),
            "disabled" | "locked_out" => parse_flag(text).ok_or(NO_FLAG),
            "user_account_control" | "computed_account_control" => {
                let bits = text.parse::<u32>().map_err(|_| "must be a number")?;
                Ok(bits & ACCOUNT_DISABLED != 0)
            }
            // The time stays after a lock has run out, so a column with the present state wins.
            "lockout_time" => {
                let state = self
                    .get("locked_out")
                    .or(self.get("computed_account_control"));
                Ok(is_set && state.is_none())
            }
            BLOCKED | "deleted" | "is_deleted" | "is_recycled" => {
                Ok(is_set && parse_flag(text).ok_or(NO_FLAG)?)
            }
            "deleted_date_time" => Ok(is_set),
            "distinguished_name" => Ok(text.to_ascii_lowercase().contains(",cn=deleted objects,")),
            "external_user_state" | "invitation_state" => {
                match text.to_ascii_lowercase().replace(' ', "").as_str() {
                    "" | "accepted" => Ok(false),
                    "pendingacceptance" => Ok(true),
                    _ => Err("must be Accepted, PendingAcceptance or empty"),
                }
            }
            _ if text.is_empty() => Err("must not be empty, or the row may not be a user"),
            _ => Ok(false),
        }
    }
}

/// Returns the meaning of the column's dates, if it holds an expiry.
fn clock(name: &str) -> Option<Clock> {
    match name {
        "account_expires" | "account_expiration_date" => Some(Clock::Local),
        "employee_leave_date_time" => Some(Clock::UtcOrLocal),
        "leaving_date" => Some(Clock::LastDay),
        _ => None,
    }
}

/// The evidence on a column that may be a status.
#[derive(Default)]
struct DoubtfulColumn {
    /// Whether other values than statuses need a warning.
    is_likely: bool,
    /// Whether any value is a status.
    is_status: bool,
    has_barred: bool,
    /// The values that are no status, by line.
    unknown: Vec<(u32, Cause)>,
}

/// The results that depend on all rows. Headers are quoted.
#[derive(Debug, Default)]
pub struct StatusReview {
    /// The unknown values in doubtful columns that turned out to be statuses, by line.
    pub unknown: Vec<(u32, Cause)>,
    /// The doubtful columns that barred somebody.
    pub applied: Vec<String>,
    /// The columns that are named like a status, but hold none.
    pub unread: Vec<String>,
    /// The locks and expiries that are switched off.
    pub ignored: Vec<String>,
}

/// Reads the statuses of one table.
#[derive(Default)]
pub struct StatusReader {
    /// The columns that the user has switched off, or reads from another header.
    mapped: Vec<&'static str>,
    /// The columns whose rules have been applied.
    present: BTreeSet<&'static str>,
    doubtful: BTreeMap<String, DoubtfulColumn>,
    ignored: BTreeSet<String>,
}

impl StatusReader {
    /// `mapped` names the columns that the user has switched off, or reads from another header.
    #[must_use]
    pub fn new(mapped: Vec<&'static str>) -> Self {
        Self {
            mapped,
            ..Self::default()
        }
    }

    /// Reads one row. [`Self::review`] may find a further problem in it.
    pub fn read(&mut self, line: u32, cells: &StatusCells, watched: &[WatchedCell]) -> Status {
        let mut status = Status::default();
        for (column, text) in STATUS_COLUMNS.iter().zip(&cells.0) {
            if let Some(text) = text {
                self.present.insert(column.name);
                cells.apply(&mut status, column.name, column.name, text);
            }
        }
        let mut unknown = Vec::new();
        for cell in watched {
            let Some(header) = StatusHeader::from_key(&cell.key) else {
                continue;
            };
            let is_read = cell.column.is_some_and(is_status_column);
            let name = match header {
                StatusHeader::Certain(name) if cell.column == Some(name) => continue,
                StatusHeader::Certain(name) if !is_read && !self.mapped.contains(&name) => {
                    self.present.insert(name);
                    cells.apply(&mut status, name, &cell.header, &cell.value);
                    continue;
                }
                // A lock may have run out, and an expiry may be no person's last day.
                StatusHeader::Certain(name)
                    if clock(name).is_some() || name.starts_with("lock") =>
                {
                    if !is_read {
                        self.ignored.insert(quote(&cell.header));
                    }
                    continue;
                }
                StatusHeader::Certain(name) => name,
                _ if is_read || cell.value.is_empty() => continue,
                StatusHeader::Likely(name) => name,
                StatusHeader::Possible => STATUS_WORD,
            };
            let column = self.doubtful.entry(quote(&cell.header)).or_default();
            column.is_likely = !is_read && !matches!(header, StatusHeader::Possible);
            match cells.suspends(name, &cell.value) {
                Ok(is_barred) => {
                    column.is_status |= !cell.value.is_empty();
                    column.has_barred |= is_barred;
                    // A guess must not silence the warning that the table has no status.
                    if matches!(header, StatusHeader::Certain(_)) {
                        self.present.insert(name);
                    }
                    if is_barred && status.inactive.is_none() {
                        status.inactive = Some(Cause::new(&cell.header, &cell.value));
                    }
                }
                Err(_) if is_read => {}
                Err(_) => unknown.push(cell),
            }
        }
        // An unknown value cannot let in somebody whom another column bars.
        for cell in unknown.into_iter().filter(|_| status.inactive.is_none()) {
            let column = self.doubtful.entry(quote(&cell.header)).or_default();
            if column.unknown.len() < UNKNOWN_ROWS_MAX {
                let cause = Cause::new(&cell.header, &cell.value);
                column.unknown.push((line, cause));
            }
        }
        status
    }

    /// Settles the doubtful columns, after the last row.
    #[must_use]
    pub fn review(&self) -> StatusReview {
        let mut review = StatusReview {
            ignored: self.ignored.iter().cloned().collect(),
            ..StatusReview::default()
        };
        // Without another status, a column that is named like one is all that marks the leavers.
        let needs_status = !self.has_status() && !self.mapped.contains(&"status");
        for (header, column) in &self.doubtful {
            if column.has_barred {
                review.applied.push(header.clone());
            }
            if column.is_status || (column.is_likely && needs_status) {
                review.unknown.extend(column.unknown.iter().cloned());
            } else if column.is_likely && !column.unknown.is_empty() {
                review.unread.push(header.clone());
            }
        }
        review
    }

    fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.present.contains(*name))
    }

    /// Whether the table has a column that marks disabled accounts.
    #[must_use]
    pub fn has_status(&self) -> bool {
        self.has_any(&["status", "enabled", "disabled", "user_account_control"])
            || self.has_any(&[STATUS_WORD, BLOCKED])
    }

    /// Whether the table has a column for the end of an account.
    #[must_use]
    pub fn has_expiry(&self) -> bool {
        self.has_any(&["account_expires", "account_expiration_date", "leaving_date"])
    }

    /// `userAccountControl` does not count: Active Directory no longer sets its bit for a lock.
    #[must_use]
    pub fn has_lock(&self) -> bool {
        self.has_any(&["locked_out", "computed_account_control", "lockout_time"])
    }

    /// Whether the table has a column that is typical of Active Directory.
    #[must_use]
    pub fn is_directory(&self, notes: &[Note]) -> bool {
        let is_typical = |header: &String| {
            let mut typical = DIRECTORY_HEADERS.iter();
            typical.any(|one| one.eq_ignore_ascii_case(header))
        };
        self.has_any(&["distinguished_name", "user_account_control"])
            || notes.iter().flat_map(|note| &note.items).any(is_typical)
    }
}

fn quote(header: &str) -> String {
    format!("\"{}\"", shorten(header).escape_debug())
}
