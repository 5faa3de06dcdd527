//! Notifies account holders that a rollover discarded their changes (R44).
//!
//! A branch may have changed every account, so the leader reads its audit records and proposes the
//! notices in batches. The state records the progress. Mail goes to the main line's address.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Kind, tells_of};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{self, Event};
use crate::primitives::id::{AccountId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::session::Plan;
use crate::state::State;

/// Most accounts whose holders one entry tells.
pub const TOLD_MAX: usize = 1_000;

/// What was changed of accounts on a branch, and when it was last changed there.
pub type Changes = BTreeMap<AccountId, BTreeMap<audit::Kind, UnixMs>>;

/// How far the telling is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Telling {
    /// The last account whose holder was told; none before the first.
    pub after: Option<AccountId>,
}

/// The next accounts of which there is something to tell, gathered from audit records.
#[derive(Debug)]
pub struct Gathering {
    after: Option<AccountId>,
    accounts_max: usize,
    changes: Changes,
    is_whole: bool,
}

impl Gathering {
    /// Gathers at most so many accounts that come after the last one told.
    #[must_use]
    pub fn new(telling: &Telling, accounts_max: usize) -> Self {
        Self {
            after: telling.after.clone(),
            accounts_max,
            changes: Changes::new(),
            is_whole: true,
        }
    }

    /// Looks at the next record.
    pub fn add(&mut self, row: &audit::Row) {
        let Some(account) = row.account.as_ref() else {
            return;
        };
        if !row.is_change() || !tells_of(row.kind) || self.after.as_ref() >= Some(account) {
            return;
        }
        let changes = self.changes.entry(account.clone()).or_default();
        changes.insert(row.kind, row.at);
        if self.changes.len() > self.accounts_max {
            // Another pass over the records finds it.
            self.changes.pop_last();
            self.is_whole = false;
        }
    }

    /// What was gathered, and whether there is nothing after it.
    #[must_use]
    pub fn done(self) -> (Changes, bool) {
        (self.changes, self.is_whole)
    }
}

/// A part of what is told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The session whose branch is forgotten.
    pub session: SessionId,
    /// What was changed there, of accounts after those told before.
    pub changes: Changes,
    /// Whether nothing comes after it.
    pub last: bool,
}

fn judge(state: &State, context: &Context<'_>, part: &Part) -> Result<(), Rejection> {
    match context.actor {
        Actor::Node(_) => {}
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Operator(_) | Actor::Script(_) => {
            return Err(Rejection::NotAllowed);
        }
    }
    let plan = state.plan(&part.session).ok_or(Rejection::NoSuchSession)?;
    let telling = plan.telling().ok_or(Rejection::AlreadySo)?;
    if part.changes.len() > TOLD_MAX {
        return Err(Rejection::TooMany);
    }
    match part.changes.keys().next() {
        // Another leader has told them.
        Some(first) if telling.after.as_ref() >= Some(first) => Err(Rejection::AlreadySo),
        None if !part.last => Err(Rejection::AlreadySo),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn apply(state: &mut State, context: &Context<'_>, event: Event, part: &Part) -> Effect {
    if let Err(rejection) = judge(state, context, part) {
        return Effect::rejected(rejection, event);
    }
    for (id, changes) in &part.changes {
        let Some(account) = state.accounts.get(id) else {
            continue;
        };
        let kind = Kind::NotCarriedForward {
            session: part.session.clone(),
            changes: changes.clone(),
        };
        state.outbox.note(account, kind);
    }
    let through = part.changes.keys().next_back().cloned();
    state.plans.change(&part.session, |plan: &mut Plan| {
        if let Some(sealing) = &mut plan.sealed {
            sealing.telling = (!part.last).then_some(Telling { after: through });
        }
    });
    let count = part.changes.len();
    let event = event.detail(format!("{count} accounts changed in {}", part.session));
    Effect::done(Answer::Nothing, event)
}
