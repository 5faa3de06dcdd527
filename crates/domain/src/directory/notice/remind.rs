//! Reminders to set up 2FA, sent for an operator or a delegated administrator (R1, R8).
//!
//! The server selects a limited batch of accounts. This module checks each account again, so that
//! nobody is reminded after setting up 2FA, or twice in a day.

use std::collections::BTreeSet;

use super::{Kind, NOTICES_MAX};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::Event;
use crate::audit::help_desk;
use crate::auth::token::{self, Token, TokenId};
use crate::directory::account::{Account, Class, Stage};
use crate::directory::participant;
use crate::line::LineId;
use crate::primitives::id::AccountId;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Day, Zone};
use crate::schedule::session::REASON_BYTES_MAX;
use crate::state::State;
use crate::topology::cluster;

/// Maximum accounts reminded by one log entry.
pub const REMINDED_MAX: usize = 256;
/// Reminders may fill the notice queue only up to this length, so that they never evict notices
/// about account changes.
pub const REMINDERS_ROOM: usize = NOTICES_MAX / 2;
/// The fallback day length, if local midnight cannot be computed.
const DAY_MS: u64 = 24 * 3_600_000;

/// Returns the next local midnight.
pub(super) fn day_ends(at: UnixMs, zone: &Zone) -> UnixMs {
    let next = zone.day_of(at).and_then(Day::tomorrow);
    let next = next.and_then(|day| zone.start_of(day));
    next.unwrap_or(at.plus(DAY_MS))
}

/// Whether the account is active and ready for initiation, but not initiated.
#[must_use]
pub fn needs_reminder(account: &Account) -> bool {
    match account.stage() {
        Stage::EmailRegistered => account.active(),
        Stage::NoEmail | Stage::Initiated | Stage::TwoFactorOnly => false,
    }
}

/// Checks the sender, and returns the administrator's token unless an operator sent the command.
fn authorise(
    state: &State,
    context: &Context<'_>,
    token: Option<&TokenId>,
) -> Result<Option<Token>, Rejection> {
    let Some(token) = token else {
        return cluster::may_set(state, context).map(|()| None);
    };
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    state.open_session(context.now)?;
    let token = token::presented(state, context, token)?;
    match help_desk::administers(state, token) {
        true => Ok(Some(token.clone())),
        false => Err(Rejection::NotAllowed),
    }
}

fn validate(
    state: &State,
    admin: Option<&Token>,
    accounts: &[AccountId],
    reason: &str,
) -> Result<(), Rejection> {
    if reason.len() > REASON_BYTES_MAX || (reason.is_empty() && admin.is_none()) {
        let problem = format!("a reason has 1 to {REASON_BYTES_MAX} bytes");
        return Err(Rejection::BadValues(vec![problem]));
    }
    let waiting = state.outbox().len().saturating_add(accounts.len());
    if accounts.len() > REMINDED_MAX || waiting > REMINDERS_ROOM {
        return Err(Rejection::TooMany);
    }
    Ok(())
}

pub(super) fn apply(
    state: &mut State,
    context: &Context<'_>,
    mut event: Event,
    accounts: &[AccountId],
    reason: &str,
    token: Option<&TokenId>,
) -> Effect {
    let admin = match authorise(state, context, token) {
        Ok(admin) => admin,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    if let Some(admin) = &admin {
        event = event.by(&admin.account);
        event.participant = Some(admin.participant.clone());
    }
    if let Err(rejection) = validate(state, admin.as_ref(), accounts, reason) {
        return Effect::rejected(rejection, event);
    }
    let requested: BTreeSet<&AccountId> = accounts.iter().collect();
    let due: Vec<Account> = requested
        .iter()
        .filter_map(|id| state.account(id))
        // Skip another firm's account like an unknown one, so that the count reveals nothing.
        .filter(|account| {
            admin.as_ref().is_none_or(|admin| {
                account.participant == admin.participant && account.class == Class::User
            })
        })
        .filter(|account| needs_reminder(account) && participant::allows_login(state, account))
        .filter(|account| !state.outbox().was_reminded(&account.id, context.now))
        .cloned()
        .collect();
    for account in &due {
        state.outbox.note(account, Kind::Reminder);
    }
    let count = u32::try_from(due.len()).unwrap_or(u32::MAX);
    let through = requested.last().map(|id| (*id).clone());
    let range = match (requested.first(), &through) {
        (Some(first), Some(last)) => format!(" from {first} to {last}"),
        (None, _) | (_, None) => String::new(),
    };
    let event = event
        .detail(format!("{count} reminded{range}: {reason}"))
        .reason(reason);
    Effect::done(Answer::Reminded { count, through }, event)
}
