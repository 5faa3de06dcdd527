//! Limits the length of the must-repeat list of a branch from before rules version 6.
//!
//! The list and its answers travel in one log entry. An oversized entry would block the rollover.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::audit::RepeatReason;
use crate::primitives::id::ParticipantId;
use crate::removal::{AccessTarget, MustRepeat};

/// Maximum length of the must-repeat list. Before rules version 6, the participants with the most
/// items get one combined item each, until the list fits.
pub const MUST_REPEAT_MAX: usize = 1_000;

/// Builds the must-repeat list, combining items as needed to fit `MUST_REPEAT_MAX`. Each input item
/// comes with the participant that it concerns.
pub(super) fn listed(items: Vec<(Option<ParticipantId>, MustRepeat)>) -> Vec<MustRepeat> {
    let mut count = items.len();
    let mut listed = Vec::new();
    let mut by_participant: BTreeMap<ParticipantId, Vec<MustRepeat>> = BTreeMap::new();
    for (firm, item) in items {
        let is_of_account = matches!(item.of, AccessTarget::Account(_));
        match firm.filter(|_| is_of_account) {
            Some(firm) => by_participant.entry(firm).or_default().push(item),
            None => listed.push(item),
        }
    }
    let mut firms: Vec<(ParticipantId, Vec<MustRepeat>)> = by_participant.into_iter().collect();
    firms.sort_by_key(|(_, items)| Reverse(items.len()));
    for (firm, items) in firms {
        if count <= MUST_REPEAT_MAX || items.len() == 1 {
            listed.extend(items);
        } else {
            count -= items.len() - 1;
            listed.extend(combine(firm, items));
        }
    }
    listed
}

/// Combines a participant's must-repeat items into one. To repeat the combined item, an operator
/// suspends the participant. Until the item is answered, none of its accounts can log in.
fn combine(firm: ParticipantId, items: Vec<MustRepeat>) -> Option<MustRepeat> {
    let changes = items.len() as u64;
    let latest = items.into_iter().max_by_key(|item| item.sequence)?;
    Some(MustRepeat {
        of: AccessTarget::Participant(firm),
        kind: RepeatReason::ParticipantSuspension,
        method: None,
        role: None,
        authenticator: None,
        stands_for: Some(changes),
        ..latest
    })
}
