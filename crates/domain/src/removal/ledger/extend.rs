//! Extends an item's hold to access that reached the line after the item did.

use std::collections::BTreeSet;

use super::Item;
use super::logins::{end_logins, end_tokens};
use crate::audit::{Event, Kind};
use crate::primitives::table::Record as _;
use crate::removal::{Hold, Removal, legacy};
use crate::state::State;

/// Blocks this access of the item's account too, even if the item was repeated. If that is news,
/// returns an audit event that lists the item again.
pub(crate) fn extend_hold(state: &mut State, item: &Item, mut more: Vec<Removal>) -> Option<Event> {
    more.retain(|one| !item.held.contains(one));
    if more.is_empty() {
        return None;
    }
    let (mut item, of) = (item.clone(), &item.change.of);
    item.held.extend(more);
    let mut hold = state.holds.get(of).cloned().unwrap_or_else(|| Hold {
        of: of.clone(),
        items: BTreeSet::new(),
        baseline: None,
    });
    hold.items.insert(item.key());
    state.holds.set(hold);
    state.items.set(item.clone());
    // A new account has nothing to end, and an import must not scan the tokens for each row.
    let account = crate::removal::bind::account(state, of);
    let is_new = account.is_some_and(|one| one.import.is_some());
    if !is_new && end_logins(state, &item) {
        end_tokens(state, &BTreeSet::from([of.clone()]));
    }
    let event = item.event(state, Kind::RemovalListed, legacy::removals(&item.change));
    let detail = format!("{} item {}", item.history, item.change.sequence);
    Some(event.by(&item.change.by).detail(detail))
}
