//! Describes how a session was opened without the primary.

use proto::operator::v1::{BoundaryFinding, UnplannedOpening};

use super::wire::{self, log_position};

/// The opening as JSON.
pub fn document(opening: &UnplannedOpening) -> serde_json::Value {
    serde_json::json!({
        "by": opening.actor,
        "reason": opening.reason,
        "at": wire::local(opening.order_time.as_ref()),
        "known_committed": opening.committed_log_id.as_ref().map(wire::log_id),
        "used_beyond": opening.used_count,
        "given_up_since": opening.degraded_time.as_ref().map(|time| wire::local(Some(time))),
        "boundary": finding(opening.finding()),
    })
}

/// The opening as text.
pub fn text(opening: &UnplannedOpening) -> String {
    let mut text = format!(
        "Opened without the primary by {} at {}: {}\n\
             last entry known to be committed: {}; later changes used: {}\n\
             {}",
        opening.actor,
        wire::local(opening.order_time.as_ref()),
        opening.reason,
        log_position(opening.committed_log_id),
        opening.used_count,
        finding(opening.finding()),
    );
    if opening.degraded_time.is_some() {
        text.push_str(&format!(
            "\n\
                 replication was degraded: writes acknowledged since {} are missing from this \
                 session",
            wire::local(opening.degraded_time.as_ref())
        ));
    }
    text
}

/// Scripts match on these values.
fn finding(finding: BoundaryFinding) -> &'static str {
    match finding {
        BoundaryFinding::Unspecified => "the main line does not know of it yet",
        BoundaryFinding::OnMainLine => "boundary on the main line",
        BoundaryFinding::NotOnMainLine => "boundary not on the main line",
    }
}

/// Whether the session used entries that are not on the main line, and so are lost.
pub fn is_lossy(opening: Option<&UnplannedOpening>) -> bool {
    opening.is_some_and(|opening| opening.finding() == BoundaryFinding::NotOnMainLine)
}
