//! Notifies account holders that a rollover discarded their changes (R44).
//!
//! A branch may have changed every account, so the leader reads its audit records and proposes the
//! notices in batches. The state records the progress. Mail goes to the main line's address.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Kind, notifies_when_discarded};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{self, Event};
use crate::primitives::id::{AccountId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::session::Plan;
use crate::state::State;

/// Maximum accounts notified by one log entry.
pub const BATCH_ACCOUNTS_MAX: usize = 1_000;

/// The kinds of change made to each account on a branch, with the last time of each.
pub type Changes = BTreeMap<AccountId, BTreeMap<audit::Kind, UnixMs>>;

/// The progress of the notices about a discarded branch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationProgress {
    /// The last account that was notified, or `None` before the first.
    pub after: Option<AccountId>,
}

/// Collects the next batch of accounts to notify from a branch's audit records.
#[derive(Debug)]
pub struct BatchCollector {
    after: Option<AccountId>,
    accounts_max: usize,
    changes: Changes,
    is_last: bool,
}

impl BatchCollector {
    /// Starts a batch of at most `accounts_max` accounts, after the last one notified.
    #[must_use]
    pub fn new(progress: &NotificationProgress, accounts_max: usize) -> Self {
        Self {
            after: progress.after.clone(),
            accounts_max,
            changes: Changes::new(),
            is_last: true,
        }
    }

    /// Adds an audit record, if it is a change that needs a notice.
    pub fn add(&mut self, row: &audit::Row) {
        let Some(account) = row.account.as_ref() else {
            return;
        };
        if !row.is_change()
            || !notifies_when_discarded(row.kind)
            || self.after.as_ref() >= Some(account)
        {
            return;
        }
        let changes = self.changes.entry(account.clone()).or_default();
        changes.insert(row.kind, row.at);
        if self.changes.len() > self.accounts_max {
            // A later pass over the records collects this account.
            self.changes.pop_last();
            self.is_last = false;
        }
    }

    /// Returns the batch, and whether it is the last one.
    #[must_use]
    pub fn finish(self) -> (Changes, bool) {
        (self.changes, self.is_last)
    }
}

/// One batch of notices about a discarded branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoticeBatch {
    /// The session whose branch was discarded.
    pub session: SessionId,
    /// The discarded changes. The accounts must sort after those already notified.
    pub changes: Changes,
    /// Whether this is the last batch.
    pub last: bool,
}

fn validate(state: &State, context: &Context<'_>, part: &NoticeBatch) -> Result<(), Rejection> {
    match context.actor {
        Actor::Node(_) => {}
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Operator(_) | Actor::Script(_) => {
            return Err(Rejection::NotAllowed);
        }
    }
    let plan = state.plan(&part.session).ok_or(Rejection::NoSuchSession)?;
    let progress = plan.telling().ok_or(Rejection::AlreadySo)?;
    if part.changes.len() > BATCH_ACCOUNTS_MAX {
        return Err(Rejection::TooMany);
    }
    match part.changes.keys().next() {
        // Another leader has already notified these accounts.
        Some(first) if progress.after.as_ref() >= Some(first) => Err(Rejection::AlreadySo),
        None if !part.last => Err(Rejection::AlreadySo),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn apply(
    state: &mut State,
    context: &Context<'_>,
    event: Event,
    part: &NoticeBatch,
) -> Effect {
    if let Err(rejection) = validate(state, context, part) {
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
        if let Some(branch_record) = &mut plan.sealed {
            branch_record.telling = (!part.last).then_some(NotificationProgress { after: through });
        }
    });
    let count = part.changes.len();
    let event = event.detail(format!("{count} accounts changed in {}", part.session));
    Effect::done(Answer::Nothing, event)
}
