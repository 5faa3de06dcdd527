//! Bounds a participant's change requests, without ever refusing a reset or a deletion.
//!
//! From rules version 6, only waiting requests count. An account can have one waiting removal of
//! each kind beyond the limit, and the oldest finished requests are evicted.

use super::decide::is_waiting;
use super::{ChangeRequest, REQUESTS_PER_PARTICIPANT_MAX};
use crate::apply::outcome::Rejection;
use crate::apply::rules;
use crate::primitives::id::ParticipantId;
use crate::primitives::table::Expires as _;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The number of further requests that the participant may make.
pub(super) fn room(state: &State, now: UnixMs, firm: &ParticipantId) -> usize {
    let stored = state.change_requests.of_participant(firm, now);
    let counted = stored.filter(|it| !state.has_rules(rules::V6) || is_waiting(state, now, it));
    REQUESTS_PER_PARTICIPANT_MAX.saturating_sub(counted.count())
}

/// Checks that there is room for the request, or that it needs none.
pub(super) fn check(state: &State, now: UnixMs, new: &ChangeRequest) -> Result<(), Rejection> {
    let stored = || state.change_requests.of_participant(&new.participant, now);
    // An equal request is refused later, as a duplicate.
    let is_rival = |other: &ChangeRequest| {
        other.account == new.account
            && other.act.kind() == new.act.kind()
            && other.act != new.act
            && other.removes_access()
            && is_waiting(state, now, other)
    };
    let fits = stored().count() < REQUESTS_PER_PARTICIPANT_MAX
        || (state.has_rules(rules::V6) && new.removes_access() && !stored().any(is_rival))
        || room(state, now, &new.participant) > 0;
    fits.then_some(()).ok_or(Rejection::TooMany)
}

/// Evicts the oldest of the participant's requests that no longer wait, beyond the limit. The audit
/// trail still has them.
pub(super) fn evict_finished(state: &mut State, now: UnixMs, firm: &ParticipantId) {
    let stored = || state.change_requests.of_participant(firm, now);
    if !state.has_rules(rules::V6) || stored().count() <= REQUESTS_PER_PARTICIPANT_MAX {
        return;
    }
    let finished = stored().filter(|it| !is_waiting(state, now, it));
    let mut finished: Vec<_> = finished.map(|it| (it.expires(), it.id)).collect();
    finished.sort_unstable();
    let requests = &mut state.change_requests;
    for (_, id) in finished.iter().rev().skip(REQUESTS_PER_PARTICIPANT_MAX) {
        requests.all.remove(id);
        requests.by_participant.remove(&(firm.clone(), *id));
    }
}
