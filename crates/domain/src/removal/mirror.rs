//! Copies to an open branch the holds that the main line placed after the boundary.
//!
//! The items keep their own history, so they are none of the branch's must-repeat items.

use super::ledger::{self, Item};
use super::record_commands;
use crate::apply::Effect;
use crate::apply::outcome::Answer;
use crate::audit::{Event, Kind};
use crate::line::LineId;
use crate::primitives::digest::SetHash;
use crate::primitives::id::SessionId;
use crate::schedule::session::{AccessTarget, MustRepeat, Reply, shadow};
use crate::state::State;

/// Returns a value that changes whenever the line's items do.
#[must_use]
pub fn fingerprint(state: &State) -> SetHash {
    state.items.hash().clone()
}

/// Returns the commands that give the branch the items that it lacks. Repeated items count too,
/// because a repeat changes only the main line.
#[must_use]
pub fn commands(main: &State, branch: &State) -> Vec<crate::Command> {
    let LineId::Branch { session, .. } = &branch.header.line else {
        return Vec::new();
    };
    // A shadow drill checks each login on the main line too.
    if branch.header.ended || shadow::is_branch(branch) || !branch.rules().holds_removals() {
        return Vec::new();
    }
    let missing = |item: &Item| {
        let mut change = item.change.clone();
        if change.of == AccessTarget::Cards {
            change.removals.clone_from(&item.held);
        }
        let is_waived = matches!(item.reply, Some(Reply::Waived { .. }));
        (!is_waived && !ledger::is_stored(branch, &item.history, &change)).then_some(change)
    };
    let others = ledger::histories(main).filter(|one| one.id != *session);
    let commands = others.flat_map(|one| {
        let items = ledger::items(main, &one.id, 0).filter_map(missing);
        record_commands(&one.id, items.collect(), None)
    });
    commands.collect()
}

/// Places the holds on a branch. Its trail does not list them, or the rollover would hold them again.
pub(super) fn record(state: &mut State, id: &SessionId, items: &[MustRepeat]) -> Effect {
    ledger::open_branch(state, id, None);
    ledger::record(state, id, items);
    let detail = format!("{id}: {} items from the main line", items.len());
    Effect::done(
        Answer::Nothing,
        Event::new(Kind::DroppedRecordsRead).detail(detail),
    )
}
