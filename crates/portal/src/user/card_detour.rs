//! Keeps a flow's destination in cookies while the browser visits the card listener.
//!
//! Everywhere else the destination is in the URL, but the listener returns only the flow's id.

use crate::web::{Failure, Visit};

const COOKIE_PREFIX: &str = "next-";
/// Fits a cookie even if JSON escapes every character.
const PIECE_BYTES: usize = 1400;
/// Several tabs can keep short destinations, but only the last can keep a long one.
const OTHER_FLOWS_BYTES_MAX: usize = 3000;

fn cookie(flow_id: &str, piece: usize) -> String {
    format!("{COOKIE_PREFIX}{flow_id}-{piece}")
}

pub(super) fn save(
    v: &Visit,
    flow_id: &str,
    destination: &str,
    lifetime_seconds: i64,
) -> Result<(), Failure> {
    remove(v, flow_id);
    let names = v.jar().names();
    let others = names.filter(|name| name.starts_with(COOKIE_PREFIX) && !name.contains(flow_id));
    let bytes: usize = others
        .filter_map(|name| v.jar().get(name))
        .map(str::len)
        .sum();
    if bytes > OTHER_FLOWS_BYTES_MAX && !destination.is_empty() {
        remove_all(v);
    }
    // A normalised URL is ASCII, so it can be split anywhere.
    for (number, piece) in destination.as_bytes().chunks(PIECE_BYTES).enumerate() {
        let piece = String::from_utf8_lossy(piece);
        v.store(&cookie(flow_id, number), &piece, Some(lifetime_seconds))?;
    }
    Ok(())
}

/// Returns the saved destination; empty if there is none.
pub(super) fn load(v: &Visit, flow_id: &str) -> String {
    (0..)
        .map_while(|number| v.load::<String>(&cookie(flow_id, number)))
        .collect()
}

pub(super) fn remove(v: &Visit, flow_id: &str) {
    let prefix = format!("{COOKIE_PREFIX}{flow_id}");
    for name in v.jar().names().filter(|name| name.starts_with(&prefix)) {
        v.jar().remove(name);
    }
}

pub(super) fn remove_all(v: &Visit) {
    remove(v, "");
}
