//! Bounds the must-repeat list.
//!
//! The list and its answers travel in one log entry. An oversized entry would block the rollover.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{MustRepeat, Whose};
use crate::audit::Repeat;
use crate::primitives::id::ParticipantId;

/// Most items that are listed one by one. Beyond it, those of the firms that have most of them
/// become one item a firm, until no more are left than this: none is left out.
pub const MUST_REPEAT_MAX: usize = 1_000;

/// The items as they are listed, each given with the firm of its account.
pub(super) fn listed(items: Vec<(Option<ParticipantId>, MustRepeat)>) -> Vec<MustRepeat> {
    let mut count = items.len();
    let mut listed = Vec::new();
    let mut of_firms: BTreeMap<ParticipantId, Vec<MustRepeat>> = BTreeMap::new();
    for (firm, item) in items {
        let is_of_account = matches!(item.of, Whose::Account(_));
        match firm.filter(|_| is_of_account) {
            Some(firm) => of_firms.entry(firm).or_default().push(item),
            None => listed.push(item),
        }
    }
    let mut firms: Vec<(ParticipantId, Vec<MustRepeat>)> = of_firms.into_iter().collect();
    firms.sort_by_key(|(_, items)| Reverse(items.len()));
    for (firm, items) in firms {
        if count <= MUST_REPEAT_MAX || items.len() == 1 {
            listed.extend(items);
        } else {
            count -= items.len() - 1;
            listed.extend(as_one(firm, items));
        }
    }
    listed
}

/// What stands for a firm's items: to repeat it takes the access of all its people away, and as
/// long as nobody answers, none of them logs in.
fn as_one(firm: ParticipantId, items: Vec<MustRepeat>) -> Option<MustRepeat> {
    let changes = items.len() as u64;
    let latest = items.into_iter().max_by_key(|item| item.sequence)?;
    Some(MustRepeat {
        of: Whose::Participant(firm),
        kind: Repeat::ParticipantSuspension,
        method: None,
        stands_for: Some(changes),
        ..latest
    })
}
