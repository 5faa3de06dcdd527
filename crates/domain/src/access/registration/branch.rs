//! Retirements on a branch. They need no primary, so a leaked key can be stopped during an outage.

use super::{CallerId, OPERATORS_MIN};
use crate::apply::outcome::Rejection;
use crate::line::LineId;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Checks that this line can retire a caller or a client, or withdraw a grant.
pub(crate) fn check_line_retires(state: &State) -> Result<(), Rejection> {
    let is_allowed = state.header.line == LineId::Main || state.rules().retires_on_branches();
    is_allowed.then_some(()).ok_or(Rejection::MainLineOnly)
}

/// Whether the branch has retired the caller, and the main line has not registered it since.
#[must_use]
pub fn is_retired_on_branch(main: &State, branch: &State, holder: &CallerId) -> bool {
    let on_branch = branch.registrations.get(holder);
    let retired = on_branch.and_then(|known| known.retired.as_ref());
    retired.is_some_and(|retired| is_registered_before(main, holder, retired.at))
}

/// Whether a branch's retirement at this time covers the main line's registration of the caller.
#[must_use]
pub fn is_registered_before(main: &State, holder: &CallerId, retired_at: UnixMs) -> bool {
    let on_main = main.registrations.get(holder);
    on_main.is_none_or(|known| known.since <= retired_at)
}

/// Checks that enough operators remain on both lines together. Each line counts only its own
/// retirements, but the secondary obeys all of them, and a promotion needs two operators there.
///
/// # Errors
/// `LastOperators` if `leaving` is one of the last.
pub fn check_operators_remain(
    main: &State,
    branch: &State,
    leaving: &CallerId,
) -> Result<(), Rejection> {
    let all = main.operators().map(|known| &known.holder);
    let active: Vec<_> = all
        .filter(|one| !is_retired_on_branch(main, branch, one))
        .collect();
    let need = main.policy.approvals.max(OPERATORS_MIN);
    match active.contains(&leaving) && active.len() <= need as usize {
        true => Err(Rejection::LastOperators { need }),
        false => Ok(()),
    }
}
