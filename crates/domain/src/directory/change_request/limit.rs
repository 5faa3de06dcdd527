//! Bounds a participant's change requests, without ever refusing a reset or a deletion.
//!
//! From rules version 6, only waiting requests count. An account can have one waiting removal of
//! each kind beyond the limit, and the oldest finished requests are evicted. The confirmations of
//! access reviews are counted apart, so that they neither block nor evict another request.

use super::decide::{approval_refusal, is_waiting};
use super::{ChangeRequest, REQUESTS_PER_PARTICIPANT_MAX};
use crate::apply::outcome::Rejection;
use crate::auth::change;
use crate::directory::account::{Account, By, Class};
use crate::primitives::id::ParticipantId;
use crate::primitives::table::Expires as _;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Iterates over the participant's confirmations, or over its other requests.
fn stored<'a>(
    state: &'a State,
    now: UnixMs,
    firm: &ParticipantId,
    confirmations: bool,
) -> impl Iterator<Item = &'a ChangeRequest> + use<'a> {
    let all = state.change_requests.of_participant(firm, now);
    all.filter(move |it| it.is_confirmation() == confirmations)
}

/// The number of further requests that the participant may make.
pub(super) fn room(state: &State, now: UnixMs, firm: &ParticipantId) -> usize {
    let counted = stored(state, now, firm, false)
        .filter(|it| !state.rules().limits_only_waiting_requests() || is_waiting(state, now, it));
    REQUESTS_PER_PARTICIPANT_MAX.saturating_sub(counted.count())
}

/// Checks that there is room for the request, or that it needs none.
pub(super) fn check(state: &State, now: UnixMs, new: &ChangeRequest) -> Result<(), Rejection> {
    let stored = || stored(state, now, &new.participant, false);
    // An equal request is refused later, as a duplicate.
    let is_rival = |other: &ChangeRequest| {
        other.account == new.account
            && other.act.kind() == new.act.kind()
            && other.act != new.act
            && other.removes_access()
            && is_waiting(state, now, other)
    };
    let fits = stored().count() < REQUESTS_PER_PARTICIPANT_MAX
        || (state.rules().exempts_removals_from_limits()
            && new.removes_access()
            && !stored().any(is_rival))
        || room(state, now, &new.participant) > 0;
    fits.then_some(()).ok_or(Rejection::TooMany)
}

/// Evicts the oldest of the participant's requests that no longer wait, beyond the limit. The audit
/// trail still has them.
pub(super) fn evict_finished(state: &mut State, now: UnixMs, firm: &ParticipantId) {
    evict(state, now, firm, false);
}

/// Like `evict_finished`, for confirmations.
pub(super) fn evict_finished_confirmations(state: &mut State, now: UnixMs, firm: &ParticipantId) {
    evict(state, now, firm, true);
}

fn evict(state: &mut State, now: UnixMs, firm: &ParticipantId, confirmations: bool) {
    let stored = || stored(state, now, firm, confirmations);
    if !state.rules().limits_only_waiting_requests()
        || stored().count() <= REQUESTS_PER_PARTICIPANT_MAX
    {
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

/// Whether `checker` needs this step-up to approve a removal of access. The limits on step-ups
/// leave room for it.
pub(crate) fn approves_removal(state: &State, checker: &Account, act: &change::Act) -> bool {
    let change::Act::ApproveChange(id) = act else {
        return false;
    };
    let (now, by) = (state.header.clock, By::Account(checker.id.clone()));
    state.rules().exempts_removals_from_limits()
        && checker.class == Class::DelegatedAdmin
        && !crate::audit::help_desk::right::only_reads(state, checker)
        && state.change_requests.get(id, now).is_some_and(|request| {
            request.participant == checker.participant
                && request.removes_access()
                && approval_refusal(state, now, request, &by).is_none()
        })
}
