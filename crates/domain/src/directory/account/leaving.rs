//! Ends an account's access after its leaving date.
//!
//! Logins and tokens end by the line's clock, on any line. The main line's leader then suspends the
//! account, so that its status and the audit trail show it. A branch does not, because the rollover
//! would report that suspension as discarded.

use serde::{Deserialize, Serialize};

use super::suspension::{self, Suspension, SuspensionCause};
use super::{Account, By, Status};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::line::LineId;
use crate::primitives::time::UnixMs;
use crate::removal::{Removal, hold};
use crate::schedule::calendar::Day;
use crate::state::State;

/// One log entry suspends at most this many accounts.
pub const SUSPENDED_PER_ENTRY: usize = 64;

/// An approved leaving date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeavingDate {
    /// The last day with access.
    pub day: Day,
    /// The end of that day, in the cluster's time zone at the time of the approval.
    pub ends_at: UnixMs,
    /// The person who approved it.
    pub by: By,
}

impl LeavingDate {
    /// Whether it ends access sooner than the account's own date, or the account has none.
    pub(crate) fn is_stricter_for(&self, account: &Account) -> bool {
        account
            .leaving
            .as_ref()
            .is_none_or(|own| self.ends_at < own.ends_at)
    }
}

/// Returns the local midnight that ends the day; `None` if it cannot be represented.
#[must_use]
pub fn end_of(state: &State, day: Day) -> Option<UnixMs> {
    state.calendar.zone.start_of(day.tomorrow()?)
}

/// Whether the account's leaving date is over, even if it is not suspended yet.
#[must_use]
pub fn has_left(state: &State, account: &Account) -> bool {
    account
        .leaving
        .as_ref()
        .is_some_and(|date| date.ends_at <= state.header.clock)
}

/// Limits a token's expiry to the account's leaving date, including one that is on hold.
pub(crate) fn limit(state: &State, account: &Account, expiry: UnixMs) -> UnixMs {
    let held = hold::on_account(state, account).filter_map(|(_, held)| {
        let Removal::Leaving(date) = held else {
            return None;
        };
        Some(date)
    });
    held.chain(&account.leaving)
        .fold(expiry, |at, date| at.min(date.ends_at))
}

/// Applies `limit` to every token, after their lives were extended.
pub(crate) fn limit_all_tokens(state: &mut State) {
    let late = state.tokens().live().iter().filter_map(|token| {
        let at = limit(state, state.account(&token.account)?, token.ends_at);
        (at < token.ends_at).then(|| (token.account.clone(), at))
    });
    for (account, at) in late.collect::<Vec<_>>() {
        state.short_lived.tokens.shorten(&account, at);
    }
}

/// Sets or clears the date, and returns the audit event. The caller stores the account.
pub(crate) fn set(state: &mut State, account: &mut Account, day: Option<Day>, by: &By) -> Event {
    let date = day.and_then(|day| {
        Some(Box::new(LeavingDate {
            day,
            ends_at: end_of(state, day)?,
            by: by.clone(),
        }))
    });
    let stricter = date.as_ref().filter(|date| date.is_stricter_for(account));
    if let Some(date) = stricter {
        state.short_lived.tokens.shorten(&account.id, date.ends_at);
    }
    let repeat = stricter.map(|_| RepeatReason::LeavingDate);
    account.leaving = date;
    if has_left(state, account) {
        account.taken_at = Some(state.header.clock);
    }
    event(account).repeat(repeat)
}

/// Builds the audit event that records the account's present date.
pub(crate) fn event(account: &Account) -> Event {
    Event::for_account(Kind::LeavingDateSet, account)
        .facts(Facts::LeavingDate(account.leaving.clone()))
        .because(describe(account.leaving.as_ref().map(|date| date.day)))
}

pub(crate) fn describe(day: Option<Day>) -> String {
    day.map_or_else(
        || "no leaving date".to_owned(),
        |day| format!("leaving date {day}"),
    )
}

/// Whether the leader may change accounts of its own accord. A paused line waits, because a drill
/// compares its accounts with those at the boundary.
pub(crate) fn may_change_accounts(state: &State) -> bool {
    let is_switching = state.centres().is_some_and(|all| all.switch.is_some());
    state.header.line == LineId::Main && state.header.paused_for.is_none() && !is_switching
}

/// Iterates over the accounts to suspend at `now`.
pub fn due(state: &State, now: UnixMs) -> impl Iterator<Item = &Account> {
    let may_suspend = may_change_accounts(state);
    state
        .leavers
        .iter()
        .take_while(move |(at, _)| may_suspend && *at <= now)
        .filter_map(|(_, id)| state.account(id))
}

/// Suspends the next accounts that are due. Two people approved each date, so none needs a review.
pub(super) fn suspend_due(state: &mut State, context: &Context<'_>) -> Effect {
    let event = Event::new(Kind::AccountSuspended);
    if !matches!(context.actor, Actor::Node(_)) {
        return Effect::rejected(Rejection::NotAllowed, event);
    }
    let (at, mut events) = (context.now, Vec::new());
    let accounts: Vec<_> = due(state, at).take(SUSPENDED_PER_ENTRY).cloned().collect();
    for mut account in accounts {
        let Some(date) = account.leaving.clone() else {
            continue;
        };
        let suspended = Event {
            kind: Kind::AccountSuspended,
            ..self::event(&account)
        };
        events.push(suspended.repeat(RepeatReason::Suspension));
        let why = Suspension::new(SuspensionCause::LeavingDate, at, &date.by, "");
        suspension::record(state, &mut account, why);
        account.status = Status::Suspended { at, by: date.by };
        account.taken_at = Some(at);
        state.short_lived.tokens.end_for_account(&account.id);
        state.put_account(account);
    }
    match events.is_empty() {
        true => Effect::rejected(Rejection::AlreadySo, event),
        false => Effect {
            events,
            ..Effect::done(Answer::Nothing, event)
        },
    }
}
