//! Picks the facts of an audit record that a client needs to describe the event in another language.

use domain::audit::{Facts, Row, Verdict};

/// The kind of change that was requested or reviewed, or the subject of a notice.
pub(super) fn related_kind(row: &Row) -> Option<String> {
    match row.read_facts() {
        Some(Facts::ChangeRequest { change, .. }) => Some(change?.to_string()),
        Some(Facts::Review { change }) => Some(change.to_string()),
        Some(Facts::Notice { subject }) => Some(subject),
        Some(_) | None => None,
    }
}

/// The role that was granted or removed, or that a change request is about.
pub(super) fn role(row: &Row) -> Option<String> {
    match row.read_facts() {
        Some(
            Facts::Role(role)
            | Facts::ChangeRequest {
                role: Some(role), ..
            },
        ) => Some(role.to_string()),
        Some(_) | None => None,
    }
}

/// The client that a code or token was for.
pub(super) fn application(row: &Row) -> Option<String> {
    let Facts::Client { id } = row.read_facts()? else {
        return None;
    };
    Some(id.to_string())
}

/// The code of the rejection, also for a login that was refused after its credentials passed.
pub(super) fn refusal(row: &Row) -> Option<String> {
    match &row.verdict {
        Verdict::Done => None,
        Verdict::Failed => row.read_facts()?.into_refusal(),
        Verdict::Rejected(code) => Some(code.clone()),
    }
}
