//! An account's activation codes, and the request for a mailed one.

use serde::{Deserialize, Serialize};

use super::{HOUR_MS, TRIES_MAX};
use crate::apply::outcome::Answer;
use crate::apply::{Context, Effect};
use crate::audit::Kind;
use crate::audit::help_desk::{Cause, set_up};
use crate::auth::factor::Ciphertext;
use crate::auth::login::{self, Subject};
use crate::directory::account::Account;
use crate::directory::notice::next_step;
use crate::primitives::id::{AccountId, FrontEndId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// An account's unused activation codes, which let its owner set up 2FA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activation {
    /// The account being activated.
    pub account: AccountId,
    /// The encrypted code that was mailed, if any.
    pub mailed: Option<Ciphertext>,
    /// When the mailed code expires.
    pub mailed_ends: UnixMs,
    /// The second half of the activation code, encrypted, if an administrator has issued one.
    pub issued: Option<Ciphertext>,
    /// When the administrator's half of the code expires.
    pub issued_ends: UnixMs,
    /// The serial rises with each new code, so that `apply` can reject a check that was made
    /// against an older code.
    pub serial: u32,
    /// The number of failed attempts so far.
    pub tries: u8,
    /// The number of codes mailed in the current one-hour window.
    pub mailed_count: u32,
    /// The start of the one-hour window in which `mailed_count` is counted.
    pub hour_began: UnixMs,
    /// The challenge that the person can sign with a smartcard, instead of entering the card's
    /// password. Set when a code is mailed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub challenge: Option<Challenge>,
}

/// A challenge that the person signs with a smartcard and submits with the mailed code. It expires
/// with that code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The single-use nonce to sign.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 16],
    /// The expiry time, which is part of the signed data.
    pub ends_at: UnixMs,
}

impl Record for Activation {
    type Key = AccountId;
    const TABLE: &'static str = "activation";
    fn key(&self) -> AccountId {
        self.account.clone()
    }
}

impl Expires for Activation {
    fn expires(&self) -> UnixMs {
        self.mailed_ends
            .max(self.issued_ends)
            .max(self.hour_began.plus(HOUR_MS))
    }
}

impl Activation {
    pub(crate) fn new(account: AccountId, now: UnixMs) -> Self {
        Self {
            account,
            mailed: None,
            mailed_ends: now,
            issued: None,
            issued_ends: now,
            serial: 0,
            tries: 0,
            mailed_count: 0,
            hour_began: now,
            challenge: None,
        }
    }

    /// Returns the mailed code, if it is still valid.
    #[must_use]
    pub fn mailed(&self, now: UnixMs) -> Option<&Ciphertext> {
        self.mailed
            .as_ref()
            .filter(|_| now < self.mailed_ends && self.tries < TRIES_MAX)
    }

    /// Returns the card's challenge, if the mailed code is still valid.
    #[must_use]
    pub fn challenge(&self, now: UnixMs) -> Option<Challenge> {
        self.mailed(now).and(self.challenge)
    }

    /// Returns the administrator's half of the code, if it is still valid.
    #[must_use]
    pub fn issued(&self, now: UnixMs) -> Option<&Ciphertext> {
        self.issued
            .as_ref()
            .filter(|_| now < self.issued_ends && self.tries < TRIES_MAX)
    }
}

/// Returns why an account that may log in has no use for a mailed code.
pub(super) type UseCheck = fn(&State, &Account) -> Option<Cause>;

/// Stores an activation code if the account can use one at this front end. The caller gets the
/// same response either way (R8).
pub(super) fn request(
    state: &mut State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    subject: &Subject,
    (code, nonce): (Option<&Ciphertext>, [u8; 16]),
    check_use: UseCheck,
) -> Effect {
    let mut event = login::event_about(state, Kind::ActivationRequested, subject);
    let now = context.now;
    let ends_at = now.plus(state.policy.activation_life_ms);
    let mut send_code = false;
    if let Some(account) = subject.account().and_then(|id| state.account(id)).cloned() {
        let obstacle = set_up::blocked(state, &account)
            .or_else(|| check_use(state, &account))
            .or_else(|| set_up::address(state, &account, now));
        // The server passes no code for an account of the other portal.
        let code = code.filter(|_| login::serves_class(state, front_end, account.class));
        let stored = match (obstacle, code) {
            (Some(cause), _) => Err(cause),
            (None, None) => Err(Cause::WrongPortal),
            (None, Some(code)) => store(state, &account.id, code, Challenge { nonce, ends_at }),
        };
        send_code = stored.is_ok();
        if state.rules().diagnoses_set_ups() {
            event.attempt.cause = stored.err();
            event.attempt.mail = send_code.then_some(Cause::MailQueued);
        }
        if let Err(cause) = stored {
            next_step::after_request(state, &account, cause);
        }
    }
    Effect::done(Answer::ActivationNoted { send_code, ends_at }, event)
}

/// Replaces the account's mailed code, unless it has had its codes for the hour.
fn store(
    state: &mut State,
    account: &AccountId,
    code: &Ciphertext,
    challenge: Challenge,
) -> Result<(), Cause> {
    let now = state.header.clock;
    let mut activation = state
        .activation(account, now)
        .cloned()
        .unwrap_or_else(|| Activation::new(account.clone(), now));
    if now.since(activation.hour_began) >= HOUR_MS {
        activation.hour_began = now;
        activation.mailed_count = 0;
    }
    if activation.mailed_count >= state.policy.activations_an_hour {
        return Err(Cause::ActivationLimit);
    }
    activation.mailed = Some(code.clone());
    activation.serial = activation.serial.saturating_add(1);
    activation.mailed_ends = challenge.ends_at;
    activation.challenge = Some(challenge);
    activation.mailed_count = activation.mailed_count.saturating_add(1);
    activation.tries = 0;
    state.short_lived.activations.set(activation);
    Ok(())
}
