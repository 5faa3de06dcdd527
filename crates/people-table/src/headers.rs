//! Recognises the headers of status columns, also those that no known export has.
//!
//! Headers are compared as keys: in lower case, and without spaces or punctuation.

use spreadsheet::Column;

/// The number of [`STATUS_COLUMNS`].
pub const STATUS_COUNT: usize = 20;

/// Words that may precede a status in a header, as in `Okta user status` and `isSuspended`.
const SUBJECTS: [&str; 11] = [
    "is",
    "user",
    "account",
    "okta",
    "profile",
    "signin",
    "login",
    "lifecycle",
    "帳戶",
    "帳號",
    "用戶",
];
/// Words for a person without access.
const BARRED: [&str; 9] = [
    "blocked",
    "suspended",
    "disabled",
    "deactivated",
    "terminated",
    "inactive",
    "archived",
    "deprovisioned",
    "leaver",
];
/// Words for a person's last day, as in `HR termination date`.
const LAST_DAYS: [&str; 5] = [
    "terminationdate",
    "leavedate",
    "leavingdate",
    "contractenddate",
    "lastworkingday",
];
/// Words for the event that ends a person's access, as in `Deactivation date`.
const ENDINGS: [&str; 3] = ["deactivation", "deletion", "suspension"];
/// Words that make a header describe something else than the person's access, as in `MFA status`.
const OTHER_SUBJECTS: [&str; 18] = [
    "2fa",
    "2sv",
    "change",
    "days",
    "last",
    "licen",
    "mail",
    "marital",
    "mfa",
    "msexch",
    "password",
    "phone",
    "provisioning",
    "sspr",
    "statusdate",
    "sync",
    "validation",
    "verif",
];

/// A column with any values.
#[must_use]
pub const fn column(
    name: &'static str,
    aliases: &'static [&'static str],
    required: bool,
) -> Column {
    Column {
        name,
        aliases,
        required,
        keywords: &[],
    }
}

/// An optional column that holds true or false.
#[must_use]
pub const fn flag(name: &'static str, aliases: &'static [&'static str]) -> Column {
    Column {
        keywords: &["true", "false"],
        ..column(name, aliases, false)
    }
}

/// The columns that decide whether a row is a person, and may log in.
pub const STATUS_COLUMNS: [Column; STATUS_COUNT] = [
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
    column(
        "leaving_date",
        &["lastday", "enddate", "terminationdate", "離職日期"],
        false,
    ),
];

/// A flag that exporters leave empty unless it is set, such as Auth0's `blocked`.
pub(super) const BLOCKED: &str = "blocked";
/// A status in words. Unlike in `status`, a number or a single letter means nothing.
pub(super) const STATUS_WORD: &str = "status_word";

/// How certainly a header names a status, and the column by whose rule its values are read.
#[derive(Clone, Copy)]
pub(super) enum StatusHeader {
    /// Every value must be understood.
    Certain(&'static str),
    /// Such as `Contract status`. It is a status if any of its values is one.
    Likely(&'static str),
    /// Like `Likely`, but other values are no reason for a warning: `State` may hold `Ohio`.
    Possible,
}

impl StatusHeader {
    pub(super) fn from_key(key: &str) -> Option<Self> {
        if let Some(known) = STATUS_COLUMNS.iter().find(|one| one.is_named(key)) {
            return (!known.name.starts_with("object_")).then_some(Self::Certain(known.name));
        }
        let mut word = key.strip_suffix("readonly").unwrap_or(key);
        while let Some(rest) = SUBJECTS.iter().find_map(|one| word.strip_prefix(*one)) {
            word = rest;
        }
        let has = |words: &[&str]| words.iter().any(|one| key.contains(*one));
        let is_time = ["at", "on", "date", "time"]
            .iter()
            .any(|end| key.ends_with(*end));
        let is_dated = key.ends_with("date") || key.ends_with("time");
        Some(match word {
            "status" | "狀態" => Self::Certain("status"),
            "enabled" | "active" => Self::Certain("enabled"),
            // These say nothing about suspensions, so a table with only them lacks a status.
            "archived" | "deleted" | "locked" => Self::Certain("deleted"),
            "deletedat" => Self::Certain("deleted_date_time"),
            "dn" => Self::Certain("distinguished_name"),
            _ if BARRED.contains(&word) => Self::Certain(BLOCKED),
            _ if LAST_DAYS.iter().any(|one| key.ends_with(one)) => Self::Certain("leaving_date"),
            _ if has(&OTHER_SUBJECTS) => return None,
            _ if has(&["status", "狀態"]) => Self::Likely(STATUS_WORD),
            _ if has(&BARRED) && is_time => Self::Likely("deleted_date_time"),
            _ if has(&ENDINGS) && is_dated => Self::Likely("deleted_date_time"),
            _ if has(&BARRED) => Self::Likely(BLOCKED),
            _ if key.ends_with("active") => Self::Likely("enabled"),
            _ if key.is_empty() || key.ends_with("state") => Self::Possible,
            _ => return None,
        })
    }
}

/// Whether the column under this key must not be ignored. It is meant for `Layout::watches`.
#[must_use]
pub fn may_be_status(key: &str) -> bool {
    StatusHeader::from_key(key).is_some()
}

/// Whether this is the name of one of the [`STATUS_COLUMNS`].
#[must_use]
pub fn is_status_column(name: &str) -> bool {
    STATUS_COLUMNS.iter().any(|column| column.name == name)
}
