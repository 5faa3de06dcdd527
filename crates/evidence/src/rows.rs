//! The rows that all reports of sessions and drills share.

use serde::{Deserialize, Serialize};

/// A session of the timetable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionRow {
    /// Its id.
    pub session: String,
    /// The centre that serves it.
    pub centre: String,
    /// The centre's role.
    pub role: String,
    /// When it opens, local.
    pub opens: String,
    /// When it closes, local.
    pub closes: String,
    /// The circular that announced it (R57).
    pub source: String,
    /// Its stage.
    pub stage: String,
}

/// A change that the rollover discarded. It holds no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// What was done.
    pub kind: String,
    /// The account.
    pub account: String,
    /// When, local.
    pub at: String,
    /// By whom.
    pub by: String,
}

/// An item of the must-repeat list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answered {
    /// Its name.
    pub item: String,
    /// The change.
    pub change: Change,
    /// `repeated`, `waived` or `unanswered`.
    pub answer: String,
    /// Why, if it was waived.
    pub reason: String,
}

/// A row of the completion matrix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cell {
    /// The session.
    pub session: String,
    /// The participant.
    pub participant: String,
    /// `user` or `DA`.
    pub class: String,
    /// The account.
    pub account: String,
    /// `smartcard` or `OTP`.
    pub method: String,
    /// Logins tried.
    pub tried: u32,
    /// Logins passed.
    pub passed: u32,
    /// Whether the connectivity test is complete for it (R27, R28).
    pub completed: bool,
}
