//! Reminds a firm's administrators of its access review. The main line's leader proposes this.

use super::{DAY_MS, ReviewGroup, active_firms, due_at, due_date, interval_ms};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::directory::account::{Account, leaving};
use crate::directory::notice::{self, REMINDED_MAX, REMINDERS_ROOM};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The first reminder comes this long before the due date, but not before the accounts are open.
const AHEAD_MS: u64 = 14 * DAY_MS;
/// An administrator is reminded again after this long, until the review is finished.
pub const REPEAT_MS: u64 = 7 * DAY_MS;

/// Iterates over the administrators to remind in one entry. Like the reminders to set up 2FA, these
/// wait while the notice queue is long.
pub fn due(state: &State, now: UnixMs) -> impl Iterator<Item = &Account> {
    let ahead_ms = interval_ms(state).map(|interval| AHEAD_MS.min(interval / 3));
    let horizon = ahead_ms
        .filter(|_| leaving::may_change_accounts(state))
        .map(|ahead_ms| now.plus(ahead_ms));
    let room = REMINDERS_ROOM.saturating_sub(state.outbox.len());
    active_firms(state)
        .take_while(move |_| horizon.is_some())
        .filter(move |firm| {
            due_at(state, firm, ReviewGroup::Staff).is_some_and(|at| Some(at) <= horizon)
        })
        .flat_map(move |firm| state.active_admins(firm, &[]))
        .filter(move |admin| {
            admin.email.is_some() && !state.outbox.was_reminded_of_review(&admin.id, now)
        })
        .take(room.min(REMINDED_MAX))
}

/// Queues the next reminders that are due.
pub(crate) fn remind_due(state: &mut State, context: &Context<'_>) -> Effect {
    let event = Event::new(Kind::AccessReviewDue);
    if !matches!(context.actor, Actor::Node(_)) {
        return Effect::rejected(Rejection::NotAllowed, event);
    }
    let (now, mut events) = (context.now, Vec::new());
    let admins: Vec<Account> = due(state, now).cloned().collect();
    for admin in admins {
        let Some(date) = due_date(state, &admin.participant, ReviewGroup::Staff, now) else {
            continue;
        };
        let kind = notice::Kind::AccessReviewDue(date.day, date.is_overdue);
        state.outbox.note(&admin, kind);
        let detail = format!("its last day is {}", date.day);
        events.push(Event::for_account(event.kind, &admin).detail(detail));
    }
    if events.is_empty() {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    Effect {
        events,
        ..Effect::done(Answer::Nothing, event)
    }
}
