//! Describes how a session was opened without the primary.

use proto::operator::v1::{BoundaryFinding, UnplannedOpening};

use super::wire::{self, log_position};

/// How it was opened, for scripts.
pub fn document(of: &UnplannedOpening) -> serde_json::Value {
    serde_json::json!({
        "by": of.actor,
        "reason": of.reason,
        "at": wire::local(of.order_time.as_ref()),
        "known_committed": of.committed_log_id.as_ref().map(wire::log_id),
        "used_beyond": of.used_count,
        "given_up_since": of.degraded_time.as_ref().map(|time| wire::local(Some(time))),
        "boundary": finding(of.finding()),
    })
}

/// How it was opened, for people.
pub fn text(of: &UnplannedOpening) -> String {
    let mut text = format!(
        "Opened without the primary by {} at {}: {}\n\
             last entry known to be committed: {}; later changes used: {}\n\
             {}",
        of.actor,
        wire::local(of.order_time.as_ref()),
        of.reason,
        log_position(of.committed_log_id),
        of.used_count,
        finding(of.finding()),
    );
    if of.degraded_time.is_some() {
        text.push_str(&format!(
            "\n\
                 replication was degraded: writes acknowledged since {} are missing from this \
                 session",
            wire::local(of.degraded_time.as_ref())
        ));
    }
    text
}

/// Scripts match on these values.
fn finding(of: BoundaryFinding) -> &'static str {
    match of {
        BoundaryFinding::Unspecified => "the main line does not know of it yet",
        BoundaryFinding::OnMainLine => "boundary on the main line",
        BoundaryFinding::NotOnMainLine => "boundary not on the main line",
    }
}

/// Whether the session used entries that are not on the main line: done, with loss.
pub fn is_lossy(of: Option<&UnplannedOpening>) -> bool {
    of.is_some_and(|of| of.finding() == BoundaryFinding::NotOnMainLine)
}
