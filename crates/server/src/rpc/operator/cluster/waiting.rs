//! Counts the queued mail and the holds, for the status.

use domain::{State, UnixMs};
use proto::operator::v1 as operator;

use crate::convert;
use crate::edge::Edge;

/// Summarises the notices queued for mailing on this node's lines.
pub(super) fn mail(edge: &Edge) -> operator::MailStatus {
    let node = edge.node();
    let mut status = operator::MailStatus::default();
    let mut oldest: Option<UnixMs> = None;
    for line in std::iter::once(node.main()).chain(edge.router().pausing_branch()) {
        let (state, name) = (line.state(), line.reference().line);
        // Until its first entry, a branch's state still holds the main line's outbox.
        if state.header().line != name {
            continue;
        }
        let outbox = state.outbox();
        status.waiting_count = status.waiting_count.saturating_add(outbox.len() as u64);
        status.dropped_count = status.dropped_count.saturating_add(outbox.counts().dropped);
        let first = outbox.iter().next().map(|notice| notice.at);
        oldest = oldest.into_iter().chain(first).min();
    }
    status.oldest_time = oldest.map(convert::time);
    status
}

/// The number of holds that wait for an operator to repeat or waive their items.
pub(super) fn held_count(state: &State) -> u32 {
    u32::try_from(state.holds().count()).unwrap_or(u32::MAX)
}
