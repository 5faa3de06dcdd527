//! Initiation: setting up the password and OTP channel, at first or after a reset (R30, R31).
//!
//! The mailed code also needs a card proof or an administrator's half of the code (S24). After a
//! partial reset, it needs the factor that was kept (S26).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

mod confirm;

use confirm::confirm;

use crate::access::canary;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::card::{self, CardRejection};
use crate::auth::change::{self, PROCEDURES_MAX, Procedure};
use crate::auth::factor::{CardProof, CodeProof, Method, NewChannel, Sealed, Verdict};
use crate::auth::login::{self, Subject};
use crate::directory::account::{Account, SetUp};
use crate::primitives::id::{AccountId, FrontEndId, ProcedureId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::state::State;

/// Wrong activation codes that an activation takes.
pub const TRIES_MAX: u8 = 5;
/// The window in which activations are counted.
pub const HOUR_MS: u64 = 3_600_000;

/// The codes that an account can be initiated with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activation {
    /// Whose.
    pub account: AccountId,
    /// The sealed code that was mailed, if one was.
    pub mailed: Option<Sealed>,
    /// When it ends.
    pub mailed_ends: UnixMs,
    /// The sealed half that an administrator passes on, if one was issued.
    pub issued: Option<Sealed>,
    /// When it ends.
    pub issued_ends: UnixMs,
    /// Counts the codes: a verdict on an earlier one is known for one.
    pub serial: u32,
    /// Wrong codes so far.
    pub tries: u8,
    /// Codes mailed in this hour.
    pub mailed_count: u32,
    /// When the hour began.
    pub hour_began: UnixMs,
    /// What a card may sign in place of its password, if a code was mailed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub challenge: Option<Challenge>,
}

/// What a card may sign to go with the mailed code; it ends with the code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// What is signed, once.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 16],
    /// When it ends, as the card signs it.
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

    /// The mailed code, if it still counts.
    #[must_use]
    pub fn mailed(&self, now: UnixMs) -> Option<&Sealed> {
        self.mailed
            .as_ref()
            .filter(|_| now < self.mailed_ends && self.tries < TRIES_MAX)
    }

    /// What a card signs to go with the mailed code, as long as that counts.
    #[must_use]
    pub fn challenge(&self, now: UnixMs) -> Option<Challenge> {
        self.mailed(now).and(self.challenge)
    }

    /// The administrator's half, if it still counts.
    #[must_use]
    pub fn issued(&self, now: UnixMs) -> Option<&Sealed> {
        self.issued
            .as_ref()
            .filter(|_| now < self.issued_ends && self.tries < TRIES_MAX)
    }
}

/// What is being set up, with what its confirming code is checked against.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    /// A channel: with a password at an initiation, alone after the channel's reset.
    Channel(NewChannel),
    /// The password alone: the channel that is there proves the person.
    Password {
        /// The sealed code that was sent, if that channel is e-mail.
        code: Option<Sealed>,
    },
}

/// What goes with the mailed code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecondProof {
    /// The card's password.
    CardPassword(Verdict),
    /// The card's signature; none when it did not hold.
    CardSignature(Option<CardProof>),
    /// A card that the edge rejected, with the reason for the audit (rules 2).
    RejectedCard(CardRejection),
    /// The half that an administrator issued.
    IssuedHalf {
        /// Whether it is that half.
        matched: bool,
    },
    /// The OTP password, where only the channel was reset.
    CurrentPassword(Verdict),
}

/// What is asked about initiations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Asks for a code by e-mail.
    Request {
        /// For whom.
        subject: Subject,
        /// The sealed code to send, if the account has an address.
        code: Option<Sealed>,
        /// What a card may sign to go with it.
        #[serde(default, with = "serde_bytes")]
        nonce: [u8; 16],
    },
    /// Shows the codes, and names the channel.
    Begin {
        /// The id of what is begun.
        procedure: ProcedureId,
        /// For whom.
        subject: Subject,
        /// The person's address.
        address: Option<IpAddr>,
        /// The serial of the activation that the edge looked at.
        serial: u32,
        /// Whether the mailed code is right.
        code_matched: bool,
        /// What goes with it.
        second: SecondProof,
        /// What to set up.
        setting: Setting,
    },
    /// Shows a code of the channel, and sets what was begun.
    Confirm {
        /// What was begun.
        procedure: ProcedureId,
        /// The edge's verdict on the channel's code.
        proof: CodeProof,
        /// The sealed verifier of the new password; none where only the channel was reset.
        password: Option<Sealed>,
    },
}

impl Command {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Request { .. } => Kind::ActivationRequested,
            Self::Begin { .. } => Kind::InitiationBegun,
            Self::Confirm { .. } => Kind::Initiated,
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let front_end = match may_initiate(state, context) {
        Ok(front_end) => front_end.clone(),
        Err(rejection) => return Effect::rejected(rejection, Event::new(command.kind())),
    };
    match command {
        Command::Request {
            subject,
            code,
            nonce,
        } => request(state, context, &front_end, subject, code.as_ref(), *nonce),
        Command::Begin {
            procedure,
            subject,
            address,
            serial,
            code_matched,
            second,
            setting,
        } => {
            let opened = Procedure {
                id: *procedure,
                account: match subject {
                    Subject::Known(id) => id.clone(),
                    Subject::Unknown(_) => {
                        let event = login::event_about(state, Kind::InitiationBegun, subject);
                        return Effect::failed(Answer::CredentialsRejected, event);
                    }
                },
                front_end,
                tries: 0,
                ends_at: context.now.plus(state.policy.code_life_ms),
                kind: change::Kind::SetUp {
                    setting: setting.clone(),
                    passwords_set: 0,
                },
            };
            let shown = Shown {
                address: *address,
                serial: *serial,
                code_matched: *code_matched,
                second,
            };
            begin(state, context, opened, &shown)
        }
        Command::Confirm {
            procedure,
            proof,
            password,
        } => confirm(
            state,
            context,
            &front_end,
            procedure,
            *proof,
            password.as_ref(),
        ),
    }
}

fn may_initiate<'a>(state: &State, context: &Context<'a>) -> Result<&'a FrontEndId, Rejection> {
    let front_end = login::front_end(context)?;
    match canary::admitting_session(state, context)?.initiation {
        calendar::Initiation::Allow => Ok(front_end),
        calendar::Initiation::Deny => Err(Rejection::InitiationDenied),
    }
}

/// Notes a code for an account that can be set up at this front end. The answer is the same for
/// everyone (R8).
fn request(
    state: &mut State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    subject: &Subject,
    code: Option<&Sealed>,
    nonce: [u8; 16],
) -> Effect {
    let event = login::event_about(state, Kind::ActivationRequested, subject);
    let now = context.now;
    let ends_at = now.plus(state.policy.activation_life_ms);
    let account = subject
        .account()
        .and_then(|id| state.account(id))
        .filter(|account| login::may_set_up(state, account))
        .filter(|account| login::serves_class(state, front_end, account.class))
        .filter(|account| account.set_up().is_some())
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
            state.short.activations.set(activation);
            send_code = true;
        }
    }
    Effect::done(Answer::ActivationNoted { send_code, ends_at }, event)
}

/// What the edge found about the codes.
struct Shown<'a> {
    address: Option<IpAddr>,
    serial: u32,
    code_matched: bool,
    second: &'a SecondProof,
}

fn begin(
    state: &mut State,
    context: &Context<'_>,
    mut procedure: Procedure,
    shown: &Shown<'_>,
) -> Effect {
    let now = context.now;
    let subject = Subject::Known(procedure.account.clone());
    let event = login::event_about(state, Kind::InitiationBegun, &subject);
    if state.short.procedures.len() >= PROCEDURES_MAX {
        return Effect::rejected(Rejection::TooMany, event);
    }
    let account = state
        .account(&procedure.account)
        .filter(|account| login::may_set_up(state, account))
        .filter(|account| fits(account, &procedure.kind))
        .filter(|account| login::serves_class(state, &procedure.front_end, account.class))
        .cloned();
    let activation = state
        .activation(&procedure.account, now)
        .filter(|activation| activation.serial == shown.serial)
        .cloned();
    let (Some(mut account), Some(mut activation)) = (account, activation) else {
        return Effect::failed(Answer::CredentialsRejected, event);
    };
    // Told only to who has the mailed code: before it, a wait or a failure counted would say that
    // there is such an account (S23).
    let code_right = shown.code_matched && activation.mailed(now).is_some();
    if !code_right {
        activation.tries = activation.tries.saturating_add(1);
        state.short.activations.set(activation);
        return Effect::failed(Answer::CredentialsRejected, event);
    }
    if let Some(method) = shown.second.guessed()
        && let Some(until) = account.wait_until(method, shown.address, now)
    {
        return Effect::rejected(Rejection::RateLimited { until }, event);
    }
    let second_right = second_right(state, &mut account, &activation, shown, now);
    if !second_right {
        let reason = shown.second.card_rejection(state, &account, now);
        let event = card::with_reason(state, event, reason);
        activation.tries = activation.tries.saturating_add(1);
        state.short.activations.set(activation);
        state.put_account(account);
        return Effect::failed(Answer::CredentialsRejected, event);
    }
    let ends_at = procedure.ends_at;
    if let change::Kind::SetUp { passwords_set, .. } = &mut procedure.kind {
        *passwords_set = account.passwords_set;
    }
    state.short.activations.remove(&procedure.account);
    state.short.procedures.set(procedure);
    Effect::done(Answer::ProcedureOpened { ends_at }, event).with_secret()
}

impl SecondProof {
    /// The method whose password it is a try at, if it is one.
    fn guessed(&self) -> Option<Method> {
        match self {
            Self::CardPassword(_) => Some(Method::Smartcard),
            Self::CurrentPassword(_) => Some(Method::Otp),
            Self::CardSignature(_) | Self::RejectedCard(_) | Self::IssuedHalf { .. } => None,
        }
    }

    /// Why the card was rejected, if this is a card's signature.
    fn card_rejection(
        &self,
        state: &State,
        account: &Account,
        now: UnixMs,
    ) -> Option<CardRejection> {
        match self {
            Self::CardSignature(shown) => card::check(state, account, shown.as_ref(), now).err(),
            Self::RejectedCard(reason) => Some(*reason),
            Self::CardPassword(_) | Self::CurrentPassword(_) | Self::IssuedHalf { .. } => None,
        }
    }
}

/// Whether what is to be set up is what the account lacks.
fn fits(account: &Account, kind: &change::Kind) -> bool {
    let change::Kind::SetUp { setting, .. } = kind else {
        return false;
    };
    match (account.set_up(), setting) {
        (Some(SetUp::Both | SetUp::Channel), Setting::Channel(_))
        | (Some(SetUp::Password), Setting::Password { .. }) => true,
        (Some(_) | None, Setting::Channel(_) | Setting::Password { .. }) => false,
    }
}

/// Whether what goes with the mailed code is right; a wrong password is counted.
fn second_right(
    state: &State,
    account: &mut Account,
    activation: &Activation,
    shown: &Shown<'_>,
    now: UnixMs,
) -> bool {
    let channel_alone = account.set_up() == Some(SetUp::Channel);
    match shown.second {
        SecondProof::CurrentPassword(verdict) if channel_alone => {
            password_right(account, Method::Otp, *verdict, shown.address, now)
        }
        // The password that was not reset is what proves the person then, and nothing else.
        SecondProof::CardPassword(_)
        | SecondProof::CardSignature(_)
        | SecondProof::IssuedHalf { .. }
            if channel_alone =>
        {
            false
        }
        SecondProof::CurrentPassword(_) | SecondProof::RejectedCard(_) => false,
        SecondProof::CardPassword(verdict) => {
            password_right(account, Method::Smartcard, *verdict, shown.address, now)
        }
        SecondProof::CardSignature(proof) => {
            card::check(state, account, proof.as_ref(), now).is_ok()
        }
        // Who has a card proves it: the half by voice is for those who have none.
        SecondProof::IssuedHalf { matched } => {
            *matched && activation.issued(now).is_some() && account.card.is_none()
        }
    }
}

/// Whether the method's password is right; a failure is counted.
fn password_right(
    account: &mut Account,
    method: Method,
    verdict: Verdict,
    address: Option<IpAddr>,
    now: UnixMs,
) -> bool {
    let Some(password) = account.password(method) else {
        return false;
    };
    let right = verdict.fits(password);
    if account.locked(method) {
        return false;
    }
    if !right {
        account.attempts_mut(method).fail(address, now);
    }
    right
}
