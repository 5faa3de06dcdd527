//! Removes the authenticators and recovery codes that a thief may have added with a stolen password.

use super::authenticators::can_log_in;
use crate::apply::outcome::Rejection;
use crate::audit::Event;
use crate::auth::authenticator::{self, AuthenticatorId};
use crate::auth::factor::{Channel, Reset};
use crate::directory::account::Account;
use crate::state::State;

/// Voids the recovery codes, and leaves the authenticators for `confirm`.
pub(crate) fn mark(state: &State, account: &mut Account) {
    if let Some(otp) = account
        .otp
        .as_mut()
        .filter(|_| state.rules().confirms_authenticators_after_theft())
    {
        otp.inventory.recovery = None;
        otp.inventory.needs_confirmation = true;
    }
}

/// If the account is marked, removes the authenticators that are not `kept`, and returns their audit
/// events. One that the owner `proved` while setting the password counts as confirmed.
///
/// Without `kept`, nobody asked the owner, so nothing is removed. Instead, no other passkey works
/// alone until it has been used with the new password, which the thief lacks.
///
/// # Errors
/// `LastAuthenticator` if the removals would lock the owner out. `is_by_card` is whether the owner
/// is logged in with a card, and so needs none.
pub(crate) fn confirm(
    state: &State,
    account: &mut Account,
    (kept, proved): (Option<&[AuthenticatorId]>, Option<AuthenticatorId>),
    is_by_card: bool,
) -> Result<Vec<Event>, Rejection> {
    let mut events = Vec::new();
    let marked = account.otp.as_mut();
    let Some(otp) = marked.filter(|otp| otp.inventory.needs_confirmation) else {
        return Ok(events);
    };
    // A reset that is still open asks again.
    otp.inventory.needs_confirmation = otp.reset == Some(Reset::Password);
    let ids: Vec<_> = otp.authenticators().map(|(label, _)| label.id).collect();
    let Some(kept) = kept else {
        for (channel, id) in otp.channels_mut().zip(ids) {
            if let Channel::Passkey(passkey) = channel {
                passkey.verifies_user &= Some(id) == proved;
            }
        }
        return Ok(events);
    };
    for id in ids
        .into_iter()
        .filter(|id| !kept.contains(id) && Some(*id) != proved)
    {
        events.push(authenticator::remove(account, id)?.by(&account.id));
    }
    match events.is_empty() || is_by_card || can_log_in(state, account, account.otp.as_deref()) {
        true => Ok(events),
        false => Err(Rejection::LastAuthenticator),
    }
}
