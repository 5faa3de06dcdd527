//! Rows of sessions and discarded changes, shared by `session` commands and drill reports.

use proto::operator::v1::{Answer, Evidence, SessionEntry};
use serde::{Deserialize, Serialize};

use crate::render::wire;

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

/// A listed session as a row of the report.
pub(crate) fn session_row(entry: &SessionEntry) -> Option<SessionRow> {
    let session = entry.session.as_ref()?;
    Some(SessionRow {
        session: session.session.clone(),
        centre: session.centre.clone(),
        role: wire::centre_role(session.centre_role).to_owned(),
        opens: wire::local(session.open_time.as_ref()),
        closes: wire::local(session.close_time.as_ref()),
        source: session.source.clone(),
        stage: wire::stage(session.stage).to_owned(),
    })
}

/// A change as the report shows it.
pub(crate) fn change(change: &proto::operator::v1::Change) -> Change {
    Change {
        kind: change.kind.clone(),
        account: change.account.clone(),
        at: wire::local(change.time.as_ref()),
        by: change.actor.clone(),
    }
}

/// The must-repeat list with its answers.
pub(crate) fn answered(evidence: &Evidence) -> Vec<Answered> {
    evidence
        .answered
        .iter()
        .filter_map(|row| {
            let item = row.item.as_ref()?;
            Some(Answered {
                item: item.item.clone(),
                change: item.change.as_ref().map(change).unwrap_or_default(),
                answer: match row.answer() {
                    Answer::Repeat => "repeated",
                    Answer::Waive => "waived",
                    Answer::Unspecified => "unanswered",
                }
                .to_owned(),
                reason: row.reason.clone(),
            })
        })
        .collect()
}
