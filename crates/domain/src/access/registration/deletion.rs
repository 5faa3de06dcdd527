//! Permanent deletion of a caller (an operator or program) whose access has already been removed.
//! Two operators must approve. The caller's id is never reused.

use serde::{Deserialize, Serialize};

use super::{CallerId, may_set, validate_reason};
use crate::access::approval::{self, Act};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The record of a caller's permanent deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// When the caller was deleted.
    pub at: UnixMs,
    /// The operators' signed approvals.
    pub approvals: approval::ApprovalMap,
    /// The reason that the last approver gave.
    pub reason: String,
}

/// Returns the map key under which `State::pending` collects approvals to delete this caller.
#[must_use]
pub fn pending_key(holder: &CallerId) -> String {
    format!("delete {holder}")
}

/// Records an operator's approval, and deletes the caller once there are enough.
pub(super) fn delete(
    state: &mut State,
    context: &Context<'_>,
    holder: &CallerId,
    reason: &str,
) -> Effect {
    let detail = format!("delete {holder}: {reason}");
    let event = Event::new(Kind::RegistrationApproved)
        .detail(detail.clone())
        .reason(reason);
    let validated = may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| validate_deletion(state, holder));
    if let Err(rejection) = validated {
        return Effect::rejected(rejection, event);
    }
    let act = Act::DeleteCaller(holder.clone());
    let target = approval::Target::Named(pending_key(holder), act);
    let counted = match target.record(state, context) {
        Ok(counted) => counted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let (have, need) = (counted.have, counted.need);
    let mut effect = Effect::done(Answer::Approved { have, need }, event);
    if have >= need {
        let deleted = Deleted {
            at: context.now,
            approvals: counted.by,
            reason: reason.to_owned(),
        };
        state
            .registrations
            .change(holder, |known| known.deleted = Some(deleted));
        let done = Event::new(Kind::CallerDeleted)
            .detail(detail)
            .reason(reason)
            .approved(counted.act);
        effect.events.push(done);
    }
    effect
}

fn validate_deletion(state: &State, holder: &CallerId) -> Result<(), Rejection> {
    match state.registrations.get(holder) {
        None => Err(Rejection::NoSuchCaller),
        Some(known) if known.deleted.is_some() => Err(Rejection::AlreadySo),
        Some(known) if known.retired.is_none() => Err(Rejection::CallerNotRetired),
        Some(_) => Ok(()),
    }
}
