//! Registrations that still wait for an approval.

use super::CallerId;
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::Rejection;
use crate::primitives::id::ScriptId;
use crate::state::State;

/// The name under which the approvals of a caller's registration are stored.
pub(super) fn key(holder: &CallerId) -> String {
    format!("register {holder}")
}

/// Retires the caller. An earlier approval of a new key must not bring it back.
pub(crate) fn set_retired(state: &mut State, holder: &CallerId, retired: super::Retired) {
    state
        .registrations
        .change(holder, |known| known.retired = Some(retired));
    if state.rules().retirement_ends_approvals() {
        state.pending.remove(&key(holder));
    }
}

/// Checks that a grant's script is registered, or is new and has this operator's approval. Each
/// operator can thus sign both at one time. The script can do nothing until both are complete.
pub(crate) fn check_script_known(
    state: &State,
    context: &Context<'_>,
    script: &ScriptId,
) -> Result<(), Rejection> {
    let holder = CallerId::Script(script.clone());
    if state.registered(&holder).is_some() {
        return Ok(());
    }
    if state.rules().grants_pending_scripts()
        && state.registrations.get(&holder).is_none()
        && let Actor::Operator(operator) = context.actor
        && let Some(pending) = state.pending.get(&key(&holder), context.now)
        && pending.by.contains_key(operator)
    {
        return Ok(());
    }
    Err(Rejection::NoSuchCaller)
}
