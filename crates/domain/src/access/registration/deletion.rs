//! Permanent deletion of a retired caller, approved by two operators. Its id is never reused.

use serde::{Deserialize, Serialize};

use super::{Holder, may_set, reason_fits};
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
    pub approvals: approval::By,
    /// The reason that the last approver gave.
    pub reason: String,
}

/// Returns the key under which the caller's deletion waits for approvals.
#[must_use]
pub fn about(holder: &Holder) -> String {
    format!("delete {holder}")
}

/// Records an operator's approval, and deletes the caller once there are enough.
pub(super) fn delete(
    state: &mut State,
    context: &Context<'_>,
    holder: &Holder,
    reason: &str,
) -> Effect {
    let said = format!("delete {holder}: {reason}");
    let event = Event::new(Kind::RegistrationApproved).detail(said.clone());
    let judged = may_set(state, context)
        .and_then(|()| reason_fits(reason))
        .and_then(|()| judge(state, holder));
    if let Err(rejection) = judged {
        return Effect::rejected(rejection, event);
    }
    let act = Act::DeleteCaller(holder.clone());
    let counted = match approval::note(state, context, about(holder), act) {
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
            .detail(said)
            .approved(counted.act);
        effect.events.push(done);
    }
    effect
}

fn judge(state: &State, holder: &Holder) -> Result<(), Rejection> {
    match state.registrations.get(holder) {
        None => Err(Rejection::NoSuchCaller),
        Some(known) if known.deleted.is_some() => Err(Rejection::AlreadySo),
        Some(known) if known.retired.is_none() => Err(Rejection::CallerNotRetired),
        Some(_) => Ok(()),
    }
}
