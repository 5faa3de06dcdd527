//! Fits a remedy to the account as it is now, and finds the change requests that would help.
//!
//! One cause has several remedies: the same set-up needs a smartcard from one person, and a spoken
//! code from an operator for the next. So the advice and its helper are derived at each look-up.

use super::discards::{AUTHENTICATOR_FAILURES, CARD_FAILURES, PASSWORD_FAILURES};
use super::{Advice, Cause, Helper};
use crate::audit::{Facts, Kind, Row};
use crate::auth::authenticator::recovery;
use crate::auth::factor::ChannelKind;
use crate::auth::initiation::RequiredProof;
use crate::directory::account::{Account, Class};
use crate::line::LineId;
use crate::state::State;

/// People mix a credential up with its predecessor for about this long.
const RECENT_MS: u64 = 7 * 24 * 3_600_000;
/// The causes whose remedy is a set-up.
const NEEDS_SET_UP: [Cause; 9] = [
    Cause::NotSetUp,
    Cause::PasswordReset,
    Cause::AuthenticatorsReset,
    Cause::SetUpAbandoned,
    Cause::LossRepeated,
    Cause::DiscardedSetUp,
    Cause::DiscardedNewPassword,
    Cause::DiscardedNewAuthenticator,
    Cause::WrongKindOfProof,
];
const NEEDS_SPOKEN_CODE: [Cause; 6] = [
    Cause::NoSpokenCode,
    Cause::SpokenCodeExpired,
    Cause::SpokenCodeUsed,
    Cause::SpokenCodeEnded,
    Cause::PasskeyNeedsSpokenCode,
    Cause::WrongSpokenCode,
];
/// The causes after which the person may have no authenticator that works.
const MAY_NEED_RECOVERY: [Cause; 11] = [
    Cause::NoAuthenticator,
    Cause::NoSecondFactor,
    Cause::WrongAppCode,
    Cause::PasskeyOnly,
    Cause::PasskeyUnknown,
    Cause::NoMailedCodes,
    Cause::AlreadySetUp,
    Cause::DiscardedApp,
    Cause::DiscardedAuthenticator,
    Cause::DiscardedOnlyAuthenticator,
    Cause::RemovalStays,
];
/// The changes that can let a person in, with the advice that names a request for each.
const REQUESTS: [(Kind, Advice); 11] = [
    (Kind::PasswordReset, Advice::AlsoRequestedReset),
    (Kind::ChannelReset, Advice::AlsoRequestedReset),
    (Kind::OtpRevoked, Advice::AlsoRequestedReset),
    (Kind::AccountUnlocked, Advice::AlsoRequestedUnlock),
    (Kind::AccountResumed, Advice::AlsoRequestedResume),
    (Kind::EmailSet, Advice::AlsoRequestedAddress),
    (Kind::RoleGranted, Advice::AlsoRequestedRole),
    (Kind::AccountCreated, Advice::AlsoRequestedAccount),
    (Kind::MethodsSet, Advice::AlsoRequestedMethod),
    (Kind::CardRegistered, Advice::AlsoRequestedCard),
    (Kind::LeavingDateSet, Advice::AlsoRequestedLeavingDate),
];

/// Returns the advice that completes this cause's remedy, and who can apply the whole.
#[must_use]
pub fn fit(state: &State, account: &Account, cause: Cause) -> (Vec<Advice>, Helper) {
    let usual = cause.helper(account.class);
    if NEEDS_SET_UP.contains(&cause) && account.set_up().is_some() {
        match RequiredProof::for_account(account) {
            RequiredProof::Card => (vec![Advice::AlsoCard], Helper::Person),
            RequiredProof::CurrentPassword => (vec![Advice::AlsoPassword], Helper::Person),
            RequiredProof::IssuedHalf => {
                let (limit, helper) = issuer(state, account);
                let advice = [Advice::AlsoSpokenCode].into_iter().chain(limit);
                (advice.collect(), helper)
            }
        }
    } else if NEEDS_SPOKEN_CODE.contains(&cause) {
        let (limit, mut helper) = issuer(state, account);
        if cause == Cause::WrongSpokenCode {
            helper = if helper == Helper::Operators {
                Helper::PersonOrOperators
            } else {
                usual
            };
        }
        (Vec::from_iter(limit), helper)
    } else if MAY_NEED_RECOVERY.contains(&cause) && account.set_up().is_none() {
        let advice = if can_recover(state, account) {
            Advice::AlsoRecover
        } else {
            Advice::AlsoReset
        };
        let recent = recent_change(state, account, cause);
        (recent.into_iter().chain([advice]).collect(), usual)
    } else {
        (Vec::from_iter(recent_change(state, account, cause)), usual)
    }
}

/// Names a new credential, if the person may have entered the one that it replaced.
fn recent_change(state: &State, account: &Account, cause: Cause) -> Option<Advice> {
    let (otp, from) = (account.otp.as_ref()?, state.header.clock.minus(RECENT_MS));
    // The first credentials of an account replace nothing.
    let is_recent = |at| at > from && at > otp.initiated_at;
    let mut apps = otp
        .authenticators()
        .filter(|(_, one)| one.kind() == ChannelKind::Authenticator);
    if PASSWORD_FAILURES.contains(&cause) && is_recent(otp.password.set_at) {
        Some(Advice::AlsoNewPassword)
    } else {
        (cause == Cause::WrongAppCode && apps.any(|(label, _)| is_recent(label.created_at)))
            .then_some(Advice::AlsoNewApp)
    }
}

/// Whether the account has a recovery code that works on this line.
#[must_use]
pub fn can_recover(state: &State, account: &Account) -> bool {
    let codes = recovery::usable_codes(state, account);
    state.header.line == LineId::Main && codes.is_some_and(|codes| !codes.hashes.is_empty())
}

/// Who may issue the account's spoken code. Those who chose its address may not.
fn issuer(state: &State, account: &Account) -> (Option<Advice>, Helper) {
    let email = account.email.as_ref();
    let barred = email.map_or(&[][..], |email| email.restricted_people(state.header.clock));
    let limit = (!barred.is_empty()).then_some(Advice::AlsoOtherIssuer);
    if account.class == Class::DelegatedAdmin {
        (limit, Helper::Operators)
    } else if state.has_admin(&account.participant, barred) {
        (limit, Helper::Administrators)
    } else {
        (Some(Advice::AlsoOperatorIssues), Helper::Operators)
    }
}

/// The advice that names a request for this change, if the change can let a person in.
#[must_use]
pub fn request_advice(change: Kind) -> Option<Advice> {
    let found = REQUESTS.iter().find(|(kind, _)| *kind == change);
    found.map(|(_, advice)| *advice)
}

/// The change that the record requests, if that change can let a person in.
#[must_use]
pub fn requested_change(row: &Row) -> Option<Kind> {
    let Facts::ChangeRequest { change, .. } = row.read_facts()? else {
        return None;
    };
    change.filter(|kind| row.kind == Kind::ChangeRequested && request_advice(*kind).is_some())
}

/// Whether this change is a remedy for the cause.
#[must_use]
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "no other change is requested to let a person in"
)]
pub fn helps(change: Kind, cause: Cause) -> bool {
    let is_locked = matches!(cause, Cause::PasswordLocked | Cause::Waiting);
    let needs_password = PASSWORD_FAILURES.contains(&cause)
        || is_locked
        || matches!(
            cause,
            Cause::AlreadySetUp | Cause::ResetRefused | Cause::ResetNeedsDevice
        );
    let needs_authenticator = AUTHENTICATOR_FAILURES.contains(&cause)
        || matches!(
            cause,
            Cause::AlreadySetUp
                | Cause::NoAuthenticator
                | Cause::CodesLocked
                | Cause::NoRecoveryCodes
        );
    match change {
        Kind::PasswordReset => needs_password,
        Kind::ChannelReset => needs_authenticator,
        Kind::OtpRevoked => needs_password || needs_authenticator,
        Kind::AccountUnlocked => is_locked || cause == Cause::Withheld,
        Kind::AccountResumed => matches!(cause, Cause::Suspended | Cause::Stolen | Cause::Left),
        Kind::EmailSet => cause.is_mailed() || matches!(cause, Cause::NoEmail | Cause::MailRefused),
        Kind::RoleGranted => cause == Cause::NoRole,
        Kind::AccountCreated => cause == Cause::UnknownUser,
        Kind::MethodsSet => cause == Cause::MethodOffForAccount,
        Kind::CardRegistered => CARD_FAILURES.contains(&cause),
        Kind::LeavingDateSet => cause == Cause::Left,
        _ => false,
    }
}
