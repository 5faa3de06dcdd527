//! Replaces a weak password hash after a successful password check (S21).
//!
//! This is not a password change: the password keeps its version and date, no notice is mailed, and
//! rollover does not list it as a discarded change.

use super::front_end;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::factor::{Ciphertext, Method, Password, Verdict};
use crate::directory::account::Account;
use crate::primitives::id::AccountId;
use crate::state::State;

pub(super) fn rehash(
    state: &mut State,
    context: &Context<'_>,
    (id, method): (&AccountId, Method),
    verdict: Verdict,
    verifier: &Ciphertext,
) -> Effect {
    let event = Event::new(Kind::PasswordRehashed);
    let admitted = front_end(context).and_then(|_| state.open_session(context.now));
    if let Err(rejection) = admitted {
        return Effect::rejected(rejection, event);
    }
    let Some(mut account) = state.account(id).cloned() else {
        return Effect::rejected(Rejection::NoSuchAccount, event);
    };
    let mut event = Event::for_account(Kind::PasswordRehashed, &account).by(id);
    event.method = Some(method);
    let locked = account.locked(method);
    let password = password_mut(&mut account, method);
    // Keep the old hash if the entered password does not match the current one, or if the password
    // is locked.
    let Some(password) = password.filter(|password| verdict.matches(password) && !locked) else {
        return Effect::rejected(Rejection::ChangedSince, event);
    };
    password.verifier = verifier.clone();
    state.put_account(account);
    Effect::done(Answer::Nothing, event)
}

fn password_mut(account: &mut Account, method: Method) -> Option<&mut Password> {
    match method {
        Method::Smartcard => account.card.as_mut().map(|card| &mut card.password),
        Method::Otp => account.otp.as_mut().map(|otp| &mut otp.password),
    }
}
