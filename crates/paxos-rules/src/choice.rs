//! Picks the value that a proposer may propose, from a majority's promises.

use crate::{Ballot, NodeId, Promise, Value, is_majority};

/// Returns the value to propose and a node that has its genesis. `nodes` is the centre's size.
///
/// The value with the latest accepted ballot has priority, because it may have been chosen.
/// Otherwise the offer with the greatest log position wins. If a majority has accepted nothing, the
/// accepted value cannot have been chosen. A longer log or a reachable primary then overrides it.
///
/// # Errors
/// The node's reason, if any node can reach the primary or the best one cannot open the session.
pub fn choose<V: Value>(
    promises: Vec<(NodeId, Promise<V, V::Position>)>,
    nodes: usize,
) -> Result<(NodeId, V), String> {
    let mut without_value = promises.len();
    let mut accepted: Option<(Ballot, NodeId, V)> = None;
    let mut best: Option<Offer<V>> = None;
    let mut committed = V::Position::default();
    let mut primary_reachable = None;
    for (node, promise) in promises {
        let (position, value) = match promise {
            // A chosen value is final, however far the logs have advanced since.
            Promise::Decided(value) => return Ok((node, *value)),
            Promise::Accepted(ballot, value) => {
                without_value -= 1;
                if accepted
                    .as_ref()
                    .is_none_or(|(latest, ..)| *latest < ballot)
                {
                    accepted = Some((ballot, node, *value));
                }
                continue;
            }
            Promise::PrimaryHeard(reason) => {
                primary_reachable = Some(reason);
                continue;
            }
            Promise::Free(value) => {
                committed = committed.max(value.committed());
                (value.boundary(), Ok(*value))
            }
            Promise::Unable(position, reason) => (position, Err(reason)),
        };
        let offer = Offer {
            node,
            position,
            value,
        };
        if best.as_ref().is_none_or(|best| best.rank() < offer.rank()) {
            best = Some(offer);
        }
    }
    if let Some((_, node, value)) = accepted {
        let is_outdated = primary_reachable.is_some()
            || best
                .as_ref()
                .is_some_and(|best| value.boundary() < best.position);
        // Any two majorities overlap. So unless a majority reports no value, this one may have been
        // chosen, and proposing another could start two branches.
        if !(is_outdated && is_majority(without_value, nodes)) {
            return Ok((node, value));
        }
    }
    // Nothing can have been chosen, so it is still safe to give way to a running primary.
    if let Some(reason) = primary_reachable {
        return Err(reason);
    }
    let best = best.ok_or("no node could be asked")?;
    // Do not fall back to a shorter log: it may lack acknowledged set-ups.
    let mut value = best.value?;
    // Another node may know of a later commit than the one with the best log does.
    value.set_committed(committed);
    Ok((best.node, value))
}

struct Offer<V: Value> {
    node: NodeId,
    position: V::Position,
    value: Result<V, String>,
}

impl<V: Value> Offer<V> {
    /// Ranks by log position. In a tie, a node that can open the session wins.
    fn rank(&self) -> (V::Position, bool) {
        (self.position, self.value.is_ok())
    }
}
