//! Lets the main line record a pausing branch's must-repeat items before the rollover (I13).
//!
//! An item is evidence, so sending it early leaves the boundary rule alone. It keeps a removal in force
//! if the secondary is lost later. The rollover finds the item stored, and answers it like any other.

use std::mem::discriminant;

use super::ledger::{self, HoldRelease, Item};
use super::{AccessTarget, MustRepeat, bind, collect, item_of};
use crate::audit::{Event, Row};
use crate::line::LineId;
use crate::primitives::id::SessionId;
use crate::schedule::session::{Plan, shadow};
use crate::state::State;

/// Returns the branch's session, if the main line takes its items. A shadow drill never touches production.
#[must_use]
pub fn session(branch: &State) -> Option<&Plan> {
    let LineId::Branch { session, .. } = &branch.header.line else {
        return None;
    };
    let is_sent = branch.rules().holds_removals() && !shadow::is_branch(branch);
    branch.plan(session).filter(|_| is_sent)
}

/// Whether the main line knows this very branch, and so can record its items.
#[must_use]
pub fn is_known(main: &State, branch: &Plan) -> bool {
    let known = main.plan(&branch.session.id);
    known.is_some_and(|plan| plan.opening_entry() == branch.opening_entry())
}

/// Returns the item for a branch's audit record, unless the main line has it or has no use for it.
#[must_use]
pub fn missing_item(main: &State, id: &SessionId, row: &Row) -> Option<MustRepeat> {
    // A branch's own trail lists only what the evidence counts.
    let item = item_of(row).filter(|_| row.is_change())?;
    // Nodes set each revocation list on both lines.
    let is_shared = item.of == AccessTarget::Cards && bind::is_gone(main, &item);
    let is_merged = || relatives(main, id, &item).any(|later| covers(&later.change, &item));
    (!is_shared && !ledger::is_stored(main, id, &item) && !is_merged()).then_some(item)
}

/// Iterates over the stored items that the branch's evidence would merge with this one.
fn relatives<'a>(
    state: &'a State,
    id: &'a SessionId,
    item: &'a MustRepeat,
) -> impl Iterator<Item = &'a Item> {
    let keys = state
        .hold(&item.of)
        .into_iter()
        .flat_map(|hold| &hold.items);
    keys.filter(move |(history, _)| history == id && collect::is_own_change(item.kind))
        .filter_map(|(history, number)| ledger::item(state, history, *number))
        .filter(|stored| (stored.change.kind, stored.change.method) == (item.kind, item.method))
}

fn covers(later: &MustRepeat, item: &MustRepeat) -> bool {
    let has_type = |one| {
        later
            .removals
            .iter()
            .any(|own| discriminant(own) == discriminant(one))
    };
    (later.sequence >= item.sequence && later.at >= item.at && later.by == item.by)
        && item.removals.iter().all(has_type)
}

/// Like `ledger::record`, but merges a person's repeated changes into one item, as the evidence will.
/// Only a paused line does so, because nothing there can be newer than the earlier change.
pub(super) fn record(state: &mut State, id: &SessionId, items: &[MustRepeat]) -> Vec<Event> {
    if !state.rules().merges_early_items() || state.header.paused_for.as_ref() != Some(id) {
        return ledger::record(state, id, items);
    }
    let (own, others): (Vec<_>, Vec<_>) =
        (items.iter().cloned()).partition(|item| collect::is_own_change(item.kind));
    let mut events = ledger::record(state, id, &others);
    for mut item in own {
        // A record can be sent again after a later item has absorbed it.
        if relatives(state, id, &item).any(|later| covers(&later.change, &item)) {
            continue;
        }
        // The new item takes over the earlier ones' removals in this same entry, so their holds
        // never lapse (I13). An answered item is left alone.
        let earlier = relatives(state, id, &item)
            .filter(|stored| stored.reply.is_none() && stored.change.sequence < item.sequence);
        let mut release = HoldRelease::default();
        for stored in earlier.cloned().collect::<Vec<_>>() {
            release.remove(state, &stored);
            collect::absorb(&mut item, stored.change.removals);
        }
        release.finish(state);
        events.extend(ledger::record(state, id, &[item]));
    }
    events
}
