//! Initiation: setting up the password and OTP channel, for the first time or after a reset (R30,
//! R31).
//!
//! The mailed activation code is not enough alone. The person also needs their smartcard, its
//! password, or a second half of the code from an administrator (S24). If only the password or only
//! the channel was reset, the person must present the remaining one (S26).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

mod activation;
mod confirm;
pub mod forgotten;
mod second_proof;

pub use activation::{Activation, Challenge};
use confirm::{Confirmation, confirm};

use crate::access::canary;
use crate::access::keys::ciphertext::{in_channel, in_setting};
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::Kind;
use crate::audit::help_desk::{Cause, diagnose, set_up};
use crate::auth::authenticator::recovery::{self, Recovery};
use crate::auth::authenticator::{Additions, AuthenticatorId, FactorProof, passkey};
use crate::auth::card::{self, CardRejection};
use crate::auth::change::{self, PROCEDURES_MAX, Procedure};
use crate::auth::factor::{CardProof, Ciphertext, CodeProof, Method, NewChannel, Verdict};
use crate::auth::login::{self, Subject};
use crate::directory::account::{Account, SetUp};
use crate::primitives::id::{FrontEndId, ProcedureId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::state::State;

/// The number of failed attempts after which an account's activation codes stop working.
pub const TRIES_MAX: u8 = 5;
/// The window of the rate limit on activation mails.
pub const HOUR_MS: u64 = 3_600_000;

/// The factor being set up, with the secret that verifies the confirmation code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetUpTarget {
    /// An OTP channel: with a password at initiation, or alone after a channel reset.
    Channel(NewChannel),
    /// Only the password. The existing channel authenticates the person.
    Password {
        /// The encrypted code that was sent, if the existing channel is e-mail.
        code: Option<Ciphertext>,
    },
    /// An authenticator in place of lost ones, after a recovery code.
    Recovery(NewChannel),
    /// A forgotten password, after the proof of this authenticator, or else of the card.
    ForgottenPassword(Option<AuthenticatorId>),
}

/// The second credential that a person must present with the mailed activation code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecondProof {
    /// The card's password.
    CardPassword(Verdict),
    /// The card's signature; `None` if verification failed.
    CardSignature(Option<CardProof>),
    /// A card that the server rejected, with the reason for the audit trail. It needs rules version
    /// 2 (see `apply::rules`).
    RejectedCard(CardRejection),
    /// The second half of the activation code, which an administrator handed over.
    IssuedHalf {
        /// Whether the entered value matches the administrator's half of the code.
        matched: bool,
    },
    /// The account's existing password for OTP logins. Accepted if only the channel was reset.
    CurrentPassword(Verdict),
    /// As `CurrentPassword`, with an administrator's half of the code. A passkey needs that where
    /// the policy requires one. It needs rules version 5.
    PasswordAndHalf {
        /// The result of checking the password.
        verdict: Verdict,
        /// Whether the entered value matches the administrator's half of the code.
        matched: bool,
    },
    /// The spoken code was entered as the activation code, or the reverse. It counts as a wrong
    /// spoken code, and needs rules version 7.
    Swapped,
}

/// The kind of `SecondProof` that an account accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredProof {
    /// The smartcard's signature or its password.
    Card,
    /// The second half of the activation code, from an administrator.
    IssuedHalf,
    /// The existing password for OTP logins.
    CurrentPassword,
}

impl RequiredProof {
    /// If only the channel was reset, nothing but the existing password counts. Otherwise a person
    /// who has a smartcard must use it.
    #[must_use]
    pub fn for_account(account: &Account) -> Self {
        if account.set_up() == Some(SetUp::Channel) {
            Self::CurrentPassword
        } else if account.card.is_some() {
            Self::Card
        } else {
            Self::IssuedHalf
        }
    }
}

/// The steps of an initiation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Requests an activation code by e-mail.
    Request {
        /// The claimed user id.
        subject: Subject,
        /// The encrypted code to send, if the account has an e-mail address.
        code: Option<Ciphertext>,
        /// The challenge that the person can sign with a smartcard and submit with the code.
        #[serde(default, with = "serde_bytes")]
        nonce: [u8; 16],
    },
    /// Presents the mailed activation code and a second credential, and starts the 2FA set-up.
    Begin {
        /// The id to give this set-up. `Confirm` refers to it.
        procedure: ProcedureId,
        /// The claimed user id.
        subject: Subject,
        /// The person's IP address.
        address: Option<IpAddr>,
        /// The value of `Activation::serial` when the server checked the codes.
        serial: u32,
        /// Whether the mailed code is right.
        code_matched: bool,
        /// The second credential, presented with the mailed code.
        second: SecondProof,
        /// The factor to set up.
        setting: SetUpTarget,
    },
    /// Presents a code from the channel, and completes the set-up.
    Confirm {
        /// The id of the set-up that `Begin` started.
        procedure: ProcedureId,
        /// The result of checking the channel's code.
        proof: CodeProof,
        /// The encrypted hash of the new password; `None` if only the channel was reset.
        password: Option<Ciphertext>,
    },
    /// Like `Confirm`, but also takes passkeys, a name and recovery codes, and completes a recovery.
    /// It needs rules version 5.
    ConfirmWith {
        /// The id of the set-up.
        procedure: ProcedureId,
        /// The proof of the new authenticator or, if only the password is set, of an existing one.
        proof: FactorProof,
        /// The encrypted hash of the new password, if one is set up.
        password: Option<Ciphertext>,
        /// The name, the recovery codes and the authenticators to keep.
        additions: Additions,
        /// Whether the server found the new password among the account's refused ones. It needs rules
        /// version 8.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_refused: bool,
    },
    /// Presents the password and a recovery code, and starts a set-up. It needs rules version 5.
    Recover(Box<Recovery>),
    /// A step in the reset of one's own forgotten password. It needs rules version 6.
    Forgotten(Box<forgotten::Command>),
}

impl Command {
    /// The claimed user id, if this step has one.
    fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Request { subject, .. } | Self::Begin { subject, .. } => Some(subject),
            Self::Recover(request) => Some(&request.subject),
            Self::Forgotten(step) => step.subject(),
            Self::Confirm { .. } | Self::ConfirmWith { .. } => None,
        }
    }

    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Forgotten(step) => step.descriptor(),
            Self::Request { code, .. } => {
                declare("RequestActivation", Kind::ActivationRequested, Nothing).encrypted(code)
            }
            Self::Begin { setting, .. } => {
                declare("BeginInitiation", Kind::InitiationBegun, Nothing)
                    .encrypted(in_setting(setting).map(|(_, value)| value))
            }
            Self::Confirm { password, .. } => declare(
                "ConfirmInitiation",
                Kind::Initiated,
                Removes::Authenticators,
            )
            .encrypted(password),
            Self::ConfirmWith { password, .. } => declare(
                "ConfirmInitiation",
                Kind::Initiated,
                Removes::Authenticators,
            )
            .encrypted(password),
            // It ends only tokens or single-use codes, none of which survives dropped history.
            Self::Recover(request) => declare("BeginRecovery", Kind::RecoveryCodeUsed, Nothing)
                .encrypted(in_channel(&request.channel).map(|(_, value)| value)),
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let front_end = match may_initiate(state, context, command) {
        Ok(front_end) => front_end.clone(),
        Err(rejection) => {
            let event = set_up::event(state, command.descriptor().kind, command.subject());
            return Effect::rejected(rejection, event);
        }
    };
    match command {
        Command::Request {
            subject,
            code,
            nonce,
        } => activation::request(
            state,
            context,
            &front_end,
            subject,
            (code.as_ref(), *nonce),
            |_, account| set_up::needless(account),
        ),
        Command::Forgotten(step) => forgotten::apply(state, context, &front_end, step),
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
                    Subject::Known(id) | Subject::Named(id) | Subject::SecondNamed(id) => {
                        id.clone()
                    }
                    Subject::Unknown(_) => {
                        let event = login::event_about(state, Kind::InitiationBegun, subject);
                        let event = set_up::with_cause(state, event, Cause::UnknownUser);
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
            let proofs = ActivationProofs {
                address: *address,
                serial: *serial,
                code_matched: *code_matched,
                second,
            };
            begin(state, context, opened, &proofs)
        }
        Command::Confirm {
            procedure,
            proof,
            password,
        } => {
            let confirmation = Confirmation {
                proof: &FactorProof::Code(*proof),
                password: password.as_ref(),
                additions: &Additions::default(),
                is_refused: false,
            };
            confirm(state, context, &front_end, procedure, &confirmation)
        }
        Command::ConfirmWith {
            procedure,
            proof,
            password,
            additions,
            is_refused,
        } => {
            let confirmation = Confirmation {
                proof,
                password: password.as_ref(),
                additions,
                is_refused: *is_refused,
            };
            confirm(state, context, &front_end, procedure, &confirmation)
        }
        Command::Recover(request) => recovery::begin(state, context, request),
    }
}

fn may_initiate<'a>(
    state: &State,
    context: &Context<'a>,
    command: &Command,
) -> Result<&'a FrontEndId, Rejection> {
    let front_end = login::front_end(context)?;
    // A session without initiation still lets people replace a lost authenticator or password.
    let is_recovery = match command {
        Command::Recover(_) | Command::Forgotten(_) => true,
        Command::Confirm { procedure, .. } | Command::ConfirmWith { procedure, .. } => {
            let kind = state.procedure(procedure, context.now).map(|one| &one.kind);
            matches!(
                kind,
                Some(change::Kind::SetUp {
                    setting: SetUpTarget::Recovery(_),
                    ..
                })
            )
        }
        Command::Request { .. } | Command::Begin { .. } => false,
    };
    match canary::admitting_session(state, context)?.initiation {
        calendar::Initiation::Deny if !is_recovery => Err(Rejection::InitiationDenied),
        calendar::Initiation::Allow | calendar::Initiation::Deny => Ok(front_end),
    }
}

/// The results of the server's checks of the activation codes.
struct ActivationProofs<'a> {
    address: Option<IpAddr>,
    serial: u32,
    code_matched: bool,
    second: &'a SecondProof,
}

fn begin(
    state: &mut State,
    context: &Context<'_>,
    mut procedure: Procedure,
    proofs: &ActivationProofs<'_>,
) -> Effect {
    let now = context.now;
    let subject = Subject::Known(procedure.account.clone());
    let event = login::event_about(state, Kind::InitiationBegun, &subject);
    if state.short_lived.procedures.len() >= PROCEDURES_MAX {
        return Effect::rejected(Rejection::TooMany, event);
    }
    let cause = first_proof_cause(state, &procedure, proofs, now);
    let unproved = set_up::with_cause(state, event.clone(), cause);
    let account = state
        .account(&procedure.account)
        .filter(|account| login::may_set_up(state, account))
        .filter(|account| sets_up_missing_factor(account, &procedure.kind))
        .filter(|account| login::serves_class(state, &procedure.front_end, account.class))
        .cloned();
    let activation = state
        .activation(&procedure.account, now)
        .filter(|activation| activation.serial == proofs.serial)
        .cloned();
    let (Some(mut account), Some(mut activation)) = (account, activation) else {
        return Effect::failed(Answer::CredentialsRejected, unproved);
    };
    // Check the mailed code first. Throttling or counting a password failure for someone without
    // that code would reveal that the account exists (S23).
    let code_right = proofs.code_matched && activation.mailed(now).is_some();
    if !code_right {
        activation.tries = activation.tries.saturating_add(1);
        state.short_lived.activations.set(activation);
        return Effect::failed(Answer::CredentialsRejected, unproved);
    }
    if let change::Kind::SetUp {
        setting: SetUpTarget::Channel(channel),
        ..
    } = &procedure.kind
        && let Err(rejection) = match *channel == NewChannel::Passkey {
            true => passkey::check_may_enrol(state, &account, proofs.second.resists_phishing()),
            false => passkey::check_codes_usable(state, &account),
        }
    {
        return Effect::rejected(rejection, event);
    }
    if let Some(method) = proofs.second.password_method()
        && let Some(until) = account.wait_until(method, proofs.address, now)
    {
        return Effect::rejected(Rejection::RateLimited { until }, event);
    }
    // A wrong password may cause a lock, so diagnose before it is counted.
    let cause = set_up::second_proof(state, &account, &activation, proofs.second);
    let second_right = second_proof::second_right(state, &mut account, &activation, proofs, now);
    if !second_right {
        let reason = proofs.second.card_rejection(state, &account, now);
        let event = card::with_reason(state, event, reason);
        let event = set_up::with_cause(state, event, reason.map_or(cause, diagnose::card));
        activation.tries = activation.tries.saturating_add(1);
        state.short_lived.activations.set(activation);
        state.put_account(account);
        return Effect::failed(Answer::CredentialsRejected, event);
    }
    let ends_at = procedure.ends_at;
    if let change::Kind::SetUp { passwords_set, .. } = &mut procedure.kind {
        *passwords_set = account.passwords_set;
    }
    state.short_lived.activations.remove(&procedure.account);
    state.short_lived.procedures.set(procedure);
    Effect::done(Answer::ProcedureOpened { ends_at }, event).with_secret()
}

/// The cause to record if the set-up fails before its second credential is checked.
fn first_proof_cause(
    state: &State,
    procedure: &Procedure,
    proofs: &ActivationProofs<'_>,
    now: UnixMs,
) -> Cause {
    let Some(account) = state.account(&procedure.account) else {
        return Cause::UnknownUser;
    };
    let is_served = login::serves_class(state, &procedure.front_end, account.class);
    let is_swapped = *proofs.second == SecondProof::Swapped && !proofs.code_matched;
    set_up::blocked(state, account)
        .or_else(|| set_up::needless(account))
        .or_else(|| set_up::address(state, account, now))
        .or_else(|| (!is_served).then_some(Cause::WrongPortal))
        .or_else(|| is_swapped.then_some(Cause::CodesSwapped))
        .or_else(|| set_up::mailed_code(state, account, proofs.serial, proofs.code_matched))
        .unwrap_or(Cause::SetUpOutdated)
}

impl SecondProof {
    /// Whether a false site could not have collected this credential from the person alone.
    fn resists_phishing(&self) -> bool {
        !matches!(self, Self::CardPassword(_) | Self::CurrentPassword(_))
    }

    /// If this credential is a password, returns the login method that it belongs to.
    pub(crate) fn password_method(&self) -> Option<Method> {
        match self {
            Self::CardPassword(_) => Some(Method::Smartcard),
            Self::CurrentPassword(_) | Self::PasswordAndHalf { .. } => Some(Method::Otp),
            Self::CardSignature(_)
            | Self::RejectedCard(_)
            | Self::IssuedHalf { .. }
            | Self::Swapped => None,
        }
    }

    /// If this credential is a card's signature and the card was rejected, returns the reason.
    fn card_rejection(
        &self,
        state: &State,
        account: &Account,
        now: UnixMs,
    ) -> Option<CardRejection> {
        match self {
            Self::CardSignature(card_proof) => {
                card::check(state, account, card_proof.as_ref(), now).err()
            }
            Self::RejectedCard(reason) => Some(*reason),
            Self::CardPassword(_)
            | Self::CurrentPassword(_)
            | Self::IssuedHalf { .. }
            | Self::PasswordAndHalf { .. }
            | Self::Swapped => None,
        }
    }
}

/// Whether `kind` is a set-up of the factor that the account lacks.
fn sets_up_missing_factor(account: &Account, kind: &change::Kind) -> bool {
    let change::Kind::SetUp { setting, .. } = kind else {
        return false;
    };
    match (account.set_up(), setting) {
        (Some(SetUp::Both | SetUp::Channel), SetUpTarget::Channel(_))
        | (Some(SetUp::Password), SetUpTarget::Password { .. }) => true,
        (Some(_) | None, _) => false,
    }
}
