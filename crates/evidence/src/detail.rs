//! Reads facts from the English `detail` text of audit records. No other module parses that text.
//!
//! The wording is part of each record's hash, so it never changes for an existing rules version.

use domain::Digest;
use domain::audit::{Head, Kind, Row};

fn text(row: &Row) -> &str {
    row.detail.as_deref().unwrap_or_default()
}

/// The centre that a promotion or a completed switchover made the primary.
pub(crate) fn new_primary(row: &Row) -> &str {
    text(row).split(' ').next().unwrap_or_default()
}

/// Whether the nodes established before this promotion that it loses nothing.
pub(crate) fn accepts_no_loss(promoted: &Row) -> bool {
    text(promoted).split("; ").nth(1) == Some("loss accepted: 0")
}

/// Whether this reinstatement confirms that the old epoch's dropped records end at `head`.
pub(crate) fn confirms_dropped_list(row: &Row, epoch: u64, head: Option<Head>) -> bool {
    let list = match head {
        Some(head) => format!(" head {},", head.hash),
        None => ", 0 audit records ".to_owned(),
    };
    let tail = text(row).rsplit_once("; dropped, and kept apart: ");
    tail.is_some_and(|(_, tail)| {
        let is_partial = tail.contains("and not what");
        tail.starts_with(&format!("epoch {epoch},")) && tail.contains(&list) && !is_partial
    })
}

/// The id of the change request that the record is about.
pub(crate) fn change_request_id(row: &Row) -> Option<&str> {
    let (_, rest) = text(row).split_once(" (")?;
    rest.split_once("): ").map(|(id, _)| id)
}

/// The caller that this record registers, and the fingerprint of its key if that is readable.
pub(crate) fn registered_key(row: &Row) -> Option<(&str, Option<Digest>)> {
    if row.kind != Kind::CallerRegistered {
        return None;
    }
    let (holder, rest) = text(row).split_once(", key ")?;
    let key = rest.split(':').next().unwrap_or_default();
    Some((holder, key.parse().ok()))
}
