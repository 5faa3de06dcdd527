//! The rows that all reports of sessions and drills share.

use domain::auth::authenticator::AuthenticatorId;
use domain::auth::factor::ChannelKind;
use domain::sso::logout::LogoutTally;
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
    /// Why it was waived, or what a repeat failed to remove.
    pub reason: String,
    /// Describes the removed access, such as an authenticator.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// Describes an authenticator's removal. It leaves out the name, which an intruder may have chosen.
#[must_use]
pub fn describe_removal((id, kind): (AuthenticatorId, ChannelKind)) -> String {
    let kind = match kind {
        ChannelKind::Authenticator => "an app",
        ChannelKind::Email => "codes by e-mail",
        ChannelKind::Passkey => "a passkey",
    };
    format!("authenticator {id} ({kind}) was removed")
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
    /// `smartcard` or `OTP`. An evidence report also has `passkey`.
    pub method: String,
    /// Logins tried.
    pub tried: u32,
    /// Logins passed.
    pub passed: u32,
    /// Whether the connectivity test is complete for it (R27, R28).
    pub completed: bool,
}

/// The back-channel logouts of a branch's logins at one OpenID Connect client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientLogouts {
    /// The client's id.
    pub client: String,
    /// Its logins that ended. This is the sum of the other counts.
    pub ended: u64,
    /// Logouts that it confirmed.
    pub confirmed: u64,
    /// Logouts that were still being tried.
    pub pending: u64,
    /// Logouts that were given up.
    pub failed: u64,
    /// Logouts that were not sent, because it has no back-channel logout URI.
    pub no_uri: u64,
}

impl ClientLogouts {
    /// The headings of `cells`.
    pub const HEADINGS: [&str; 6] = [
        "Client",
        "Logins ended",
        "Confirmed",
        "Pending",
        "Failed",
        "No back-channel URI",
    ];
    /// The sentence that goes with every table of logouts.
    pub const CAVEAT: &str =
        "tidemark cannot discard whatever an application stored during the drill.";

    pub(crate) fn from_tally(tally: &LogoutTally) -> Self {
        Self {
            client: tally.client.to_string(),
            ended: tally.ended,
            confirmed: tally.confirmed,
            pending: tally.pending(),
            failed: tally.failed,
            no_uri: tally.unsent,
        }
    }

    /// Returns the cells of a table's row.
    #[must_use]
    pub fn cells(&self) -> [String; 6] {
        [
            self.client.clone(),
            self.ended.to_string(),
            self.confirmed.to_string(),
            self.pending.to_string(),
            self.failed.to_string(),
            self.no_uri.to_string(),
        ]
    }

    /// Whether the client confirmed every logout.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.confirmed >= self.ended
    }

    /// Names the clients that did not confirm every logout, if there are any.
    #[must_use]
    pub fn warning(rows: &[Self]) -> Option<String> {
        let unconfirmed = rows.iter().filter(|row| !row.is_confirmed());
        let clients: Vec<&str> = unconfirmed.map(|row| row.client.as_str()).collect();
        (!clients.is_empty()).then(|| {
            format!(
                "Not every logout was confirmed by: {}. People from the drill may still be logged \
                 in there.",
                clients.join(", ")
            )
        })
    }
}
