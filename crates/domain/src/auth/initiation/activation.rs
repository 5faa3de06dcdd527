//! An account's activation codes, and the request for a mailed one.

use serde::{Deserialize, Serialize};

use super::{HOUR_MS, TRIES_MAX};
use crate::apply::outcome::Answer;
use crate::apply::{Context, Effect};
use crate::audit::Kind;
use crate::auth::factor::Sealed;
use crate::auth::login::{self, Subject};
use crate::directory::account::Account;
use crate::primitives::id::{AccountId, FrontEndId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// An account's unused activation codes, which let its owner set up 2FA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activation {
    /// The account being activated.
    pub account: AccountId,
    /// The encrypted code that was mailed, if any.
    pub mailed: Option<Sealed>,
    /// When the mailed code expires.
    pub mailed_ends: UnixMs,
    /// The second half of the activation code, encrypted, if an administrator has issued one.
    pub issued: Option<Sealed>,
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
    pub fn mailed(&self, now: UnixMs) -> Option<&Sealed> {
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
    pub fn issued(&self, now: UnixMs) -> Option<&Sealed> {
        self.issued
            .as_ref()
            .filter(|_| now < self.issued_ends && self.tries < TRIES_MAX)
    }
}

/// Stores an activation code if the account can use one at this front end. The caller gets the
/// same response either way (R8).
pub(super) fn request(
    state: &mut State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    subject: &Subject,
    (code, nonce): (Option<&Sealed>, [u8; 16]),
    can_use: fn(&State, &Account) -> bool,
) -> Effect {
    let event = login::event_about(state, Kind::ActivationRequested, subject);
    let now = context.now;
    let ends_at = now.plus(state.policy.activation_life_ms);
    let account = subject
        .account()
        .and_then(|id| state.account(id))
        .filter(|account| login::may_set_up(state, account))
        .filter(|account| login::serves_class(state, front_end, account.class))
        .filter(|account| can_use(state, account))
        .filter(|account| hold::refusal(state, account, Credential::Address).is_none())
        .filter(|account| {
            account
                .email
                .as_ref()
                .is_some_and(|email| email.gets_codes(now))
        });
    let mut send_code = false;
    if let (Some(account), Some(code)) = (account, code) {
        let mut activation = state
            .activation(&account.id, now)
            .cloned()
            .unwrap_or_else(|| Activation::new(account.id.clone(), now));
        if now.since(activation.hour_began) >= HOUR_MS {
            activation.hour_began = now;
            activation.mailed_count = 0;
        }
        if activation.mailed_count < state.policy.activations_an_hour {
            activation.mailed = Some(code.clone());
            activation.serial = activation.serial.saturating_add(1);
            activation.mailed_ends = ends_at;
            activation.challenge = Some(Challenge { nonce, ends_at });
            activation.mailed_count = activation.mailed_count.saturating_add(1);
            activation.tries = 0;
            state.short_lived.activations.set(activation);
            send_code = true;
        }
    }
    Effect::done(Answer::ActivationNoted { send_code, ends_at }, event)
}
