//! Decides from a table's status columns whether a row is a person, and may log in.
//!
//! Any one column can suspend the account, and a value that is not understood is an error.

use super::column;
use super::expiry::{Clock, Expiry};
use super::person::{Person, printable};
use super::spreadsheet::Column;

pub(super) const COUNT: usize = 20;
/// The bits of Active Directory's `userAccountControl` that mark a disabled or locked account.
const ACCOUNT_DISABLED: u32 = 0x2 | 0x10;
/// The bits that mark the account of a trusted domain, a computer or a domain controller.
const MACHINE_ACCOUNT: u32 = 0x800 | 0x1000 | 0x2000;

pub(super) const fn flag(name: &'static str, aliases: &'static [&'static str]) -> Column {
    Column {
        keywords: &["true", "false"],
        ..column(name, aliases, false)
    }
}

/// Headers that occur together in one export have a column each.
pub(super) const COLUMNS: [Column; COUNT] = [
    flag("status", &["accountstatus", "signinstatus"]),
    flag(
        "enabled",
        &["accountenabled", "active", "isactive", "isenabled"],
    ),
    flag(
        "disabled",
        &[
            "accountdisabled",
            "blockcredential",
            "isdisabled",
            "msdsuseraccountdisabled",
            "signinblocked",
            "suspended",
        ],
    ),
    column("user_account_control", &[], false),
    column(
        "computed_account_control",
        &["msdsuseraccountcontrolcomputed"],
        false,
    ),
    flag("locked_out", &["islockedout", "msdsuseraccountautolocked"]),
    column("lockout_time", &[], false),
    flag("deleted", &[]),
    flag("is_deleted", &[]),
    flag("is_recycled", &[]),
    column(
        "deleted_date_time",
        &[
            "deleteddate",
            "deletiontimestamp",
            "softdeletiontimestamp",
            "whensoftdeleted",
        ],
        false,
    ),
    column("distinguished_name", &[], false),
    column("external_user_state", &["userstate"], false),
    column("invitation_state", &[], false),
    column("object_class", &[], false),
    column("object_type", &[], false),
    column("account_expires", &[], false),
    column("account_expiration_date", &["accountexpirydate"], false),
    column("employee_leave_date_time", &[], false),
    column("leaving_date", &[], false),
];

pub(super) fn parse_flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "1" => Some(true),
        "false" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// One row's values, in the order of [`COLUMNS`].
pub(super) struct StatusCells(pub(super) [Option<String>; COUNT]);

impl StatusCells {
    fn get(&self, name: &str) -> Option<&str> {
        let mut cells = COLUMNS.iter().zip(&self.0);
        cells.find_map(|(column, cell)| cell.as_deref().filter(|_| column.name == name))
    }

    fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.get(name).is_some())
    }

    /// Whether the table has a column that marks disabled accounts.
    pub(super) fn has_status(&self) -> bool {
        self.has_any(&["status", "enabled", "disabled", "user_account_control"])
    }

    pub(super) fn has_expiry(&self) -> bool {
        self.has_any(&["account_expires", "account_expiration_date", "leaving_date"])
    }

    /// `userAccountControl` does not count: Active Directory no longer sets its bit for a lock.
    pub(super) fn has_lock(&self) -> bool {
        self.has_any(&["locked_out", "computed_account_control", "lockout_time"])
    }

    /// Whether the table has a column that is typical of Active Directory.
    pub(super) fn has_directory_column(&self) -> bool {
        self.has_any(&["distinguished_name", "user_account_control"])
    }

    /// Whether the table has the column `enabled`, which tidemark's own tables lack.
    pub(super) fn has_enabled(&self) -> bool {
        self.has_any(&["enabled"])
    }

    /// Returns the reason, if the row describes a computer, a group or another object.
    pub(super) fn other_object(&self) -> Option<String> {
        for name in ["object_class", "object_type"] {
            let Some(text) = self.get(name).filter(|text| !text.is_empty()) else {
                continue;
            };
            // A computer's classes include those of a user.
            let has = |class| text.split(';').any(|one| one.eq_ignore_ascii_case(class));
            if has("computer") || !(has("user") || has("inetOrgPerson")) {
                return Some(format!("is not a user: its {name} is {}", printable(text)));
            }
        }
        let bits = self.get("user_account_control")?.parse::<u32>().ok()?;
        (bits & MACHINE_ACCOUNT != 0).then(|| "is the account of a computer or a domain".to_owned())
    }

    /// Sets the person's status and expiries.
    pub(super) fn apply_to(&self, person: &mut Person) {
        for (column, text) in COLUMNS.iter().zip(&self.0) {
            let (name, Some(text)) = (column.name, text) else {
                continue;
            };
            let problem = match clock(name) {
                Some(clock) => self.read_expiry(person, name, Expiry::parse(text, clock)),
                None => self.suspends(name, text).map(|is_suspended| {
                    person.row.suspended |= is_suspended;
                }),
            };
            if let Err(problem) = problem {
                let has_exact_form = name == "account_expiration_date";
                let advice = if has_exact_form {
                    ", or export accountExpires"
                } else {
                    ""
                };
                person.problems.push(format!("{name}: {problem}{advice}"));
            }
        }
    }

    fn read_expiry(
        &self,
        person: &mut Person,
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
            person.expiries.extend(clear.map(|one| (name, one)));
        } else {
            person.expiries.extend(expiry?.map(|one| (name, one)));
        }
        Ok(())
    }

    /// An empty status is an error: Active Directory writes it if the exporter may not read it. The
    /// marks of a deletion or an invitation are empty for everybody else.
    fn suspends(&self, name: &str, text: &str) -> Result<bool, &'static str> {
        const FLAG: &str = "must be true or false";
        let lower = text.to_ascii_lowercase();
        let is_set = !matches!(text, "" | "0");
        let is_off = || match lower.as_str() {
            "active" | "enabled" | "allowed" => Some(false),
            "suspended" | "disabled" | "inactive" | "blocked" | "deleted" | "expired"
            | "locked" => Some(true),
            other => parse_flag(other).map(|is_on| !is_on),
        };
        match name {
            "status" => {
                is_off().ok_or("must be active or suspended; --column status= ignores the column")
            }
            "enabled" => is_off().ok_or(FLAG),
            "disabled" | "locked_out" => parse_flag(text).ok_or(FLAG),
            "user_account_control" | "computed_account_control" => {
                let bits = text.parse::<u32>().map_err(|_| "must be a number")?;
                Ok(bits & ACCOUNT_DISABLED != 0)
            }
            // The time stays after a lock has run out, so a column with the present state wins.
            "lockout_time" => {
                Ok(is_set && !self.has_any(&["locked_out", "computed_account_control"]))
            }
            "deleted" | "is_deleted" | "is_recycled" => Ok(is_set && parse_flag(text).ok_or(FLAG)?),
            "deleted_date_time" => Ok(is_set),
            "distinguished_name" => Ok(lower.contains(",cn=deleted objects,")),
            "external_user_state" | "invitation_state" => match lower.replace(' ', "").as_str() {
                "" | "accepted" => Ok(false),
                "pendingacceptance" => Ok(true),
                _ => Err("must be Accepted, PendingAcceptance or empty"),
            },
            _ if text.is_empty() => Err("is empty, so the row may not be a user"),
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
