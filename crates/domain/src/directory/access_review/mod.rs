//! Periodic access reviews: when each account was last confirmed, and when a firm is due.
//!
//! A confirmation is a change request (`change_request::confirm`). Each account falls due one interval
//! after the latest of its confirmation, its creation, and the time at which the policy got an
//! interval. Nothing is stored for a firm, so whatever loses a confirmation also makes it due again.

mod index;
pub mod remind;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) use self::index::ReviewIndex;
use crate::directory::account::{Account, By, Class, leaving};
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::sso::role::Role;
use crate::state::State;

const DAY_MS: u64 = 24 * 3_600_000;
/// Without an interval, a confirmed account is offered for review again after this long.
const OPEN_AGAIN_MS: u64 = 30 * DAY_MS;

/// An approved confirmation of an account's roles and status.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastReview {
    /// The time of the approval.
    pub at: UnixMs,
    /// The person who submitted it.
    pub maker: By,
    /// The person who approved it.
    pub checker: By,
    /// The roles that they confirmed, and that the account has kept since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub roles: BTreeSet<Role>,
    /// Whether they saw the account suspended, or past its leaving date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
}

/// The event from which an account's next review counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewMark {
    /// The account was created or recovered while the policy had an interval, or it was confirmed as
    /// suspended at this time, and has been resumed since.
    Joined(UnixMs),
    /// Its access was confirmed.
    Confirmed(LastReview),
}

impl ReviewMark {
    /// Returns the mark of an account that is created or recovered now.
    pub(crate) fn for_new_account(state: &State) -> Option<Box<Self>> {
        interval_ms(state).map(|_| Box::new(Self::Joined(state.header.clock)))
    }

    /// Returns the confirmation, if it is one.
    #[must_use]
    pub fn confirmation(&self) -> Option<&LastReview> {
        match self {
            Self::Joined(_) => None,
            Self::Confirmed(review) => Some(review),
        }
    }

    fn at(&self) -> UnixMs {
        match self {
            Self::Joined(at) => *at,
            Self::Confirmed(review) => review.at,
        }
    }
}

/// The accounts of a firm that the same people review.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReviewGroup {
    /// Users and machines, which the firm's administrators review.
    Staff,
    /// Administrators, whom operators review.
    Administrators,
}

impl ReviewGroup {
    /// Returns the group that has the accounts of this class.
    #[must_use]
    pub fn from_class(class: Class) -> Self {
        if class.is_managed_by_firm() {
            Self::Staff
        } else {
            Self::Administrators
        }
    }
}

/// The last day for a review, and whether it is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DueDate {
    /// The day, in the cluster's time zone.
    pub day: Day,
    /// Whether that day is over.
    pub is_overdue: bool,
}

/// How far the review of a firm's group has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReviewCounts {
    /// The accounts that are not deleted.
    pub total: u32,
    /// Those of them for which [`is_open`] holds.
    pub open: u32,
}

fn interval_ms(state: &State) -> Option<u64> {
    let days = state.policy.access_review_days?;
    Some(u64::from(days) * DAY_MS)
}

/// Returns the account's last confirmation, if it has one.
#[must_use]
pub fn last_review(account: &Account) -> Option<&LastReview> {
    account.review.as_ref()?.confirmation()
}

/// Whether a reviewer sees the account as suspended.
pub(crate) fn is_suspended(state: &State, account: &Account) -> bool {
    !account.active() || leaving::has_left(state, account)
}

/// Narrows the confirmation of an account that is about to be stored, so that it never covers access
/// that was given back later.
pub(crate) fn follow_account(state: &State, account: &mut Account) {
    let is_resumed =
        last_review(account).is_some_and(|one| one.is_suspended && !is_suspended(state, account));
    let Some(mark) = account.review.as_deref_mut() else {
        return;
    };
    if is_resumed {
        // The account is open again, and keeps its due date.
        *mark = ReviewMark::Joined(mark.at());
    } else if let ReviewMark::Confirmed(review) = mark {
        review.roles.retain(|role| account.roles.contains(role));
    }
}

/// Whether the account belongs in a review now: it was never confirmed, or has entered the last third
/// of its interval. One review therefore covers accounts that were confirmed some days apart.
#[must_use]
pub fn is_open(state: &State, account: &Account, now: UnixMs) -> bool {
    last_review(account).is_none_or(|review| is_stale(state, review.at, now))
}

fn is_stale(state: &State, confirmed_at: UnixMs, now: UnixMs) -> bool {
    let fresh_ms = interval_ms(state).map_or(OPEN_AGAIN_MS, |interval| interval - interval / 3);
    confirmed_at.plus(fresh_ms) <= now
}

/// Returns the end of the interval of the group's first account to fall due. It reads no account.
fn due_at(state: &State, firm: &ParticipantId, group: ReviewGroup) -> Option<UnixMs> {
    let (interval, since) = interval_ms(state).zip(state.header.access_reviews_since)?;
    let (oldest, _) = state.review_index.entries(firm, group).next()?;
    Some(oldest.at.max(since).plus(interval))
}

/// Returns the group's due date; `None` if the policy has no interval, or the group is empty.
#[must_use]
pub fn due_date(
    state: &State,
    firm: &ParticipantId,
    group: ReviewGroup,
    now: UnixMs,
) -> Option<DueDate> {
    let zone = &state.calendar.zone;
    let day = zone.day_of(due_at(state, firm, group)?)?;
    let is_overdue = zone.day_of(now).is_some_and(|today| day < today);
    Some(DueDate { day, is_overdue })
}

/// Counts the group's accounts, without reading them.
#[must_use]
pub fn counts(
    state: &State,
    firm: &ParticipantId,
    group: ReviewGroup,
    now: UnixMs,
) -> ReviewCounts {
    let mut counts = ReviewCounts::default();
    for (position, accounts) in state.review_index.entries(firm, group) {
        counts.total = counts.total.saturating_add(accounts);
        if !position.is_confirmed || is_stale(state, position.at, now) {
            counts.open = counts.open.saturating_add(accounts);
        }
    }
    counts
}

/// Iterates over the participants whose reviews can be due. A suspended one could not do its own.
pub fn active_firms(state: &State) -> impl Iterator<Item = &ParticipantId> {
    let firms = state.participants().filter(|firm| firm.active());
    firms.map(|firm| &firm.id).filter(|id| !id.is_canary())
}

/// Iterates over the administrators of one participant or of all, without reading any user.
pub fn administrators<'a>(
    state: &'a State,
    firm: Option<&'a ParticipantId>,
) -> impl Iterator<Item = &'a Account> {
    let keys = state.admins.iter();
    keys.filter(move |(owner, _)| firm.is_none_or(|firm| firm == owner))
        .filter_map(|(_, id): &(ParticipantId, AccountId)| state.account(id))
        .filter(|account| !state.is_deleted(account) && !account.id.is_canary())
}

/// Notes when the policy got an interval. It runs after every entry, because a restore, a hold or a
/// waiver can change the policy too.
pub(crate) fn follow_policy(state: &mut State) {
    let is_on = state.rules().reviews_access() && interval_ms(state).is_some();
    let header = &mut state.header;
    let since = header.access_reviews_since.unwrap_or(header.clock);
    header.access_reviews_since = is_on.then_some(since.min(header.clock));
}

/// Drops the marks that a wrong clock dated after `now`. They would postpone a review, and the access
/// report would state a time that has not come.
pub(crate) fn repair_clock(state: &mut State, now: UnixMs) {
    let is_ahead = |one: &&Account| one.review.as_ref().is_some_and(|mark| now < mark.at());
    let accounts: Vec<Account> = state.accounts().filter(is_ahead).cloned().collect();
    for mut account in accounts {
        account.review = match last_review(&account) {
            Some(_) => None,
            None => ReviewMark::for_new_account(state),
        };
        state.put_account(account);
    }
    state.outbox.forget_review_reminders();
}
