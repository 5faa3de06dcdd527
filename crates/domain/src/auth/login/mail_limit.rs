//! Limits how many codes are mailed to one account in an hour, and counts its look-ups.

use serde::{Deserialize, Serialize};

use super::HOUR_MS;
use crate::primitives::id::AccountId;
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of codes mailed to one account per hour.
pub const MAILS_PER_HOUR_MAX: u32 = 20;
/// Maximum step-up codes mailed to one account in an hour. Only a logged-in person can request one.
pub const STEP_UP_MAILS_PER_HOUR_MAX: u32 = 120;

/// The rate-limit counter for codes mailed to an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailCounter {
    /// The recipient's account.
    pub account: AccountId,
    /// The number of codes mailed in the current window.
    pub count: u32,
    /// The number of step-up codes mailed in the current window. From rules version 5, they are
    /// counted here instead of in `count`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_ups: Option<u32>,
    /// The number of the account's own help-desk look-ups in the current window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub look_ups: Option<u32>,
    /// When the window ends.
    pub ends_at: UnixMs,
}

impl Record for MailCounter {
    type Key = AccountId;
    const TABLE: &'static str = "mailed";
    fn key(&self) -> AccountId {
        self.account.clone()
    }
}

impl Expires for MailCounter {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// Whether another code may be mailed to the account. If so, counts it.
pub(crate) fn may_mail(state: &mut State, account: &AccountId, now: UnixMs) -> bool {
    count_mail(state, account, now, MAILS_PER_HOUR_MAX, |it| &mut it.count)
}

/// Like `may_mail`, for a step-up. It has its own limit, so that approving many requests cannot
/// stop a person from logging in. Approving a removal of access may use as many codes again.
pub(crate) fn may_mail_step_up(
    state: &mut State,
    account: &AccountId,
    now: UnixMs,
    is_for_removal: bool,
) -> bool {
    if !state.rules().limits_step_up_mail_apart() {
        return may_mail(state, account, now);
    }
    let limit = STEP_UP_MAILS_PER_HOUR_MAX * if is_for_removal { 2 } else { 1 };
    count_mail(state, account, now, limit, |it| {
        it.step_ups.get_or_insert(0)
    })
}

/// Gives back a code that an approved removal used beyond the ordinary limit, so that any number of
/// removals can be approved.
pub(crate) fn refund_step_up(state: &mut State, account: &AccountId) {
    state.short_lived.mailed.change(account, |it| {
        it.step_ups = it
            .step_ups
            .map(|count| count - u32::from(count > STEP_UP_MAILS_PER_HOUR_MAX));
    });
}

/// Counts a look-up. `help_desk::Reader::admit` enforces the limit.
pub(crate) fn count_look_up(state: &mut State, reader: &AccountId, now: UnixMs) {
    count_mail(state, reader, now, u32::MAX, |it| {
        it.look_ups.get_or_insert(0)
    });
}

fn count_mail(
    state: &mut State,
    account: &AccountId,
    now: UnixMs,
    limit: u32,
    counter: impl FnOnce(&mut MailCounter) -> &mut u32,
) -> bool {
    let mailed = state.short_lived.mailed.get(account, now).cloned();
    let mut mailed = mailed.unwrap_or_else(|| MailCounter {
        account: account.clone(),
        count: 0,
        step_ups: None,
        look_ups: None,
        ends_at: now.plus(HOUR_MS),
    });
    let count = counter(&mut mailed);
    *count = count.saturating_add(1);
    let may = *count <= limit;
    if may {
        state.short_lived.mailed.set(mailed);
    }
    may
}
