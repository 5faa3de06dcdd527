//! Finds the cause of a refused set-up, reset or recovery, for its audit record.
//!
//! A password is diagnosed last, after the codes that go with it. So none of these causes shows that
//! a password was right.

use super::{Cause, diagnose};
use crate::audit::{Event, Kind};
use crate::auth::authenticator::FactorProof;
use crate::auth::authenticator::recovery::Recovery;
use crate::auth::factor::{CodeProof, Method, NewChannel};
use crate::auth::initiation::{Activation, RequiredProof, SecondProof, SetUpTarget, TRIES_MAX};
use crate::auth::login::{self, Subject};
use crate::directory::account::Account;
use crate::primitives::id::FrontEndId;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// Whether a record of this kind can be a step of a set-up, a reset or a recovery.
#[must_use]
pub fn is_set_up_step(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::ActivationRequested
            | Kind::InitiationBegun
            | Kind::Initiated
            | Kind::PasswordResetBegun
            | Kind::PasswordChanged
            | Kind::ChannelReplaced
            | Kind::RecoveryCodeUsed
    )
}

/// Adds the cause to the event, if the line's rules record it.
pub(crate) fn with_cause(state: &State, event: Event, cause: Cause) -> Event {
    if state.rules().diagnoses_set_ups() {
        event.cause(cause)
    } else {
        event
    }
}

/// Creates the event of an early refusal. It names the person, so that their user id finds it.
pub(crate) fn event(state: &State, kind: Kind, subject: Option<&Subject>) -> Event {
    match subject.filter(|_| state.rules().diagnoses_set_ups()) {
        Some(subject) => login::event_about(state, kind, subject),
        None => Event::new(kind),
    }
}

/// Why the account fails `login::may_set_up`.
pub(crate) fn blocked(state: &State, account: &Account) -> Option<Cause> {
    if login::may_set_up(state, account) {
        return None;
    }
    let firm = state.firm(&account.participant);
    let is_firm_suspended = firm.is_some_and(|firm| !firm.active());
    diagnose::status(state, account)
        .or(is_firm_suspended.then_some(Cause::FirmSuspended))
        .or(Some(Cause::OnHold))
}

/// Why the account has nothing to set up with an activation code.
pub(crate) fn needless(account: &Account) -> Option<Cause> {
    let missing = diagnose::missing_credential(account, Method::Otp);
    let is_set_up = account.set_up().is_none();
    is_set_up.then_some(missing.unwrap_or(Cause::AlreadySetUp))
}

/// Why no code may be mailed to the account's address.
pub(crate) fn address(state: &State, account: &Account, now: UnixMs) -> Option<Cause> {
    let Some(email) = &account.email else {
        return Some(Cause::NoEmail);
    };
    let held = hold::refusal(state, account, Credential::Address);
    held.map(|_| Cause::OnHold)
        .or((!email.gets_codes(now)).then_some(Cause::EmailJustChanged))
}

/// Why the activation code is not accepted. The server checked it against the code with `serial`.
pub(crate) fn mailed_code(
    state: &State,
    account: &Account,
    serial: u32,
    matched: bool,
) -> Option<Cause> {
    let now = state.header.clock;
    // The state forgets a code that is used or old. A look-up finds its fate in the audit trail.
    let stored = state.activation(&account.id, now);
    let Some(activation) = stored.filter(|one| one.mailed.is_some()) else {
        return Some(Cause::NoActivationCode);
    };
    Some(if serial == 0 {
        // At the other portal, the server does not read the account's codes.
        Cause::WrongPortal
    } else if activation.tries >= TRIES_MAX {
        Cause::ActivationTriesUsed
    } else if now >= activation.mailed_ends {
        Cause::ActivationCodeExpired
    } else if matched && serial == activation.serial {
        return None;
    } else if activation.mailed_count > 1 {
        Cause::ActivationCodeReplaced
    } else {
        Cause::WrongActivationCode
    })
}

/// The cause to record if the credential beside a right activation code is refused.
pub(crate) fn second_proof(
    state: &State,
    account: &Account,
    activation: &Activation,
    second: &SecondProof,
) -> Cause {
    if let Some(method) = second.password_method() {
        if hold::refusal(state, account, Credential::Password(method)).is_some() {
            return Cause::OnHold;
        }
        if account.locked(method) {
            return Cause::PasswordLocked;
        }
    }
    let spoken_code = |matched: bool| match activation.issued {
        None => Some(Cause::NoSpokenCode),
        Some(_) if state.header.clock >= activation.issued_ends => Some(Cause::SpokenCodeExpired),
        Some(_) => (!matched).then_some(Cause::WrongSpokenCode),
    };
    match (RequiredProof::for_account(account), second) {
        (RequiredProof::IssuedHalf, SecondProof::IssuedHalf { .. }) => {
            spoken_code(false).unwrap_or(Cause::WrongSpokenCode)
        }
        (RequiredProof::IssuedHalf, SecondProof::Swapped) => {
            spoken_code(true).unwrap_or(Cause::CodesSwapped)
        }
        (RequiredProof::CurrentPassword, SecondProof::PasswordAndHalf { matched, .. }) => {
            spoken_code(*matched).unwrap_or(Cause::WrongCurrentPassword)
        }
        (RequiredProof::CurrentPassword, SecondProof::CurrentPassword(_)) => {
            Cause::WrongCurrentPassword
        }
        (RequiredProof::Card, SecondProof::CardPassword(_)) => Cause::WrongSetUpCardPassword,
        (RequiredProof::IssuedHalf | RequiredProof::CurrentPassword | RequiredProof::Card, _) => {
            Cause::WrongKindOfProof
        }
    }
}

/// The cause to record if the proof in a set-up's last step is refused.
pub(crate) fn last_proof(account: &Account, setting: &SetUpTarget, proof: &FactorProof) -> Cause {
    match (setting, proof) {
        (SetUpTarget::Channel(new) | SetUpTarget::Recovery(new), _) => match new {
            NewChannel::Authenticator { .. } => Cause::WrongNewAppCode,
            NewChannel::Email { .. } => Cause::WrongConfirmingMail,
            NewChannel::Passkey => Cause::WrongKindOfProof,
        },
        (_, FactorProof::Code(code)) => own_code(account, *code),
        (_, FactorProof::Passkey(Some(_))) => Cause::PasskeyCounter,
        (_, FactorProof::Passkey(None) | FactorProof::NewPasskey(_)) => Cause::PasskeyUnknown,
    }
}

/// The cause to record if a code from one of the account's authenticators is refused in a reset.
pub(crate) fn own_code(account: &Account, code: CodeProof) -> Cause {
    if diagnose::has_locked_codes(account, Method::Otp) {
        Cause::CodesLocked
    } else if code.step().is_some() {
        Cause::ProofCodeReused
    } else {
        Cause::WrongProofCode
    }
}

/// The cause to record if a recovery's credentials are refused.
pub(crate) fn recovery(state: &State, request: &Recovery, front_end: &FrontEndId) -> Cause {
    let Some(account) = request.subject.account().and_then(|id| state.account(id)) else {
        return Cause::UnknownUser;
    };
    let missing = diagnose::missing_credential(account, Method::Otp);
    let obstacle = blocked(state, account)
        .or(missing.filter(|_| account.set_up().is_some()))
        .or(account.locked(Method::Otp).then_some(Cause::PasswordLocked));
    let is_served = login::serves_class(state, front_end, account.class);
    let otp = account.otp.as_ref();
    let codes = otp.and_then(|otp| otp.inventory.recovery.as_ref());
    obstacle.unwrap_or(match (request.code.filter(|_| is_served), codes) {
        (None, _) => Cause::WrongPortal,
        (_, None) => Cause::NoRecoveryCodes,
        (_, Some(codes)) if codes.is_void(state) => Cause::RecoveryCodesVoid,
        (Some(code), Some(codes)) if codes.hashes.contains(&code) => Cause::WrongRecoveryPassword,
        (_, Some(codes)) if codes.hashes.is_empty() => Cause::NoRecoveryCodes,
        (Some(code), Some(codes)) if codes.spent.contains(&code) => Cause::RecoveryCodeUsed,
        (Some(_), Some(_)) => Cause::WrongRecoveryCode,
    })
}
