//! Authorises session operations and counts their approvals (S34).

use super::plan::{TransitionResult, may_open, plan_of};
use super::{Act, Plan, withdrawn};
use crate::access::approval;
use crate::access::script::{self, ScriptOperation};
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::primitives::digest::Digest;
use crate::primitives::id::{OperatorId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::state::State;

pub(crate) fn operator<'a>(context: &Context<'a>) -> Result<&'a OperatorId, Rejection> {
    match context.actor {
        Actor::Operator(id) => Ok(id),
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) | Actor::Script(_) => {
            Err(Rejection::NotAllowed)
        }
    }
}

pub(super) fn operator_or_node(context: &Context<'_>) -> Result<(), Rejection> {
    match context.actor {
        Actor::Operator(_) | Actor::Node(_) => Ok(()),
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Script(_) => Err(Rejection::NotAllowed),
    }
}

/// Checks that the actor is an operator, a node (which follows the timetable), or a script that
/// operators have authorised for this operation.
pub(super) fn authorise(
    state: &State,
    context: &Context<'_>,
    session: &SessionId,
    operation: ScriptOperation,
) -> Result<(), Rejection> {
    match context.actor {
        Actor::Script(_) => script::check_granted(state, context, Some(session), operation),
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            operator_or_node(context)
        }
    }
}

pub(super) fn approve(
    state: &mut State,
    context: &Context<'_>,
    act: &Act,
    digest: Digest,
) -> TransitionResult {
    operator(context)?;
    let session = match act {
        Act::Open(session) => may_open(state, context, session)?,
        Act::Abandon(session) | Act::Resume(session) => {
            match (
                withdrawn::to_abandon(state, session),
                plan_of(state, session),
            ) {
                (Some(window), _) => window.session.clone(),
                (None, Err(_)) if state.rules().resumes_after_unopened_sessions() => {
                    super::resume::never_opened(state, session)?
                }
                (None, plan) => plan?.session.clone(),
            }
        }
    };
    if Plan::digest_of(&session) != digest {
        return Err(Rejection::PlanDiffers);
    }
    let counted = approval::Target::Session(act, digest).record(state, context)?;
    let (have, need) = (counted.have, counted.need);
    Ok(Answer::Approved { have, need })
}

/// Returns the approvals of `act`, or a rejection if there are too few. An approval counts only if
/// the session's calendar entry is unchanged since it was signed.
pub(super) fn approved(
    state: &State,
    context: &Context<'_>,
    act: &Act,
    session: &calendar::Session,
) -> Result<approval::ApprovalMap, Rejection> {
    approved_at(state, context.now, act, session)
}

/// Returns the approvals of `act` that are valid at `now`. An approval counts only if the session's
/// calendar entry is unchanged since it was signed.
#[must_use]
pub fn valid_approvals(
    state: &State,
    now: UnixMs,
    act: &Act,
    session: &calendar::Session,
) -> approval::ApprovalMap {
    approval::Target::Session(act, Plan::digest_of(session)).approvals(state, now)
}

/// Like `approved`, but counts the approvals that were valid at the given time.
pub(super) fn approved_at(
    state: &State,
    now: UnixMs,
    act: &Act,
    session: &calendar::Session,
) -> Result<approval::ApprovalMap, Rejection> {
    let by = valid_approvals(state, now, act, session);
    approval::require_enough(state, &by)?;
    Ok(by)
}
