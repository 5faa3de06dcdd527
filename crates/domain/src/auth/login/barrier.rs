//! Predicts whether a person who has all their credentials could log in, at the state's time.
//!
//! It follows the checks of `verify` and `passwordless`, so a new refusal there belongs here too. It
//! leaves out the timetable and waits, which pass by themselves, and revocation lists, which need
//! the card's certificate.

use std::fmt;

use crate::auth::authenticator::{AuthenticatorId, allow_list, passkey};
use crate::auth::factor::{Channel, Factor};
use crate::auth::migration;
use crate::directory::account::{Account, leaving};
use crate::directory::participant;
use crate::removal::hold::{self, Credential};
use crate::removal::{AccessTarget, Removal};
use crate::sso::access;
use crate::state::State;

/// The reason why a login would be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Barrier {
    /// The account or its firm is deleted, or on hold for a dropped deletion.
    Deleted,
    /// The account is suspended.
    Suspended,
    /// Its leaving date is over.
    Left,
    /// Its firm is suspended, or on hold.
    FirmSuspended,
    /// A hold blocks the account, the method or the credential.
    Held,
    /// The credentials were never set up, or were reset or revoked.
    NotSetUp,
    /// The method is switched off for the account, its firm or the service.
    MethodOff,
    /// Too many wrong passwords or codes.
    Locked,
    /// The address receives no codes yet.
    AddressWaits,
    /// The policy does not permit this passkey.
    PasskeyRefused,
    /// The policy requires a passkey or a card.
    Phishable,
    /// No login option admits the person with this factor.
    NoOption,
}

impl fmt::Display for Barrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Deleted => "deleted",
            Self::Suspended => "suspended",
            Self::Left => "the leaving date is over",
            Self::FirmSuspended => "the firm is suspended",
            Self::Held => "on hold",
            Self::NotSetUp => "awaits a set-up",
            Self::MethodOff => "the login method is switched off",
            Self::Locked => "locked",
            Self::AddressWaits => "the address receives no codes yet",
            Self::PasskeyRefused => "the policy refuses the passkey",
            Self::Phishable => "the policy requires a passkey or a card",
            Self::NoOption => "no login option admits the person",
        })
    }
}

/// Returns why the person cannot log in, or `None` if any of their credentials works.
#[must_use]
pub fn for_person(state: &State, account: &Account) -> Option<Barrier> {
    for_account(state, account).or_else(|| {
        let all = account.otp.iter().flat_map(|otp| otp.authenticators());
        let mut ways = Vec::new();
        for (label, channel) in all {
            ways.push(with_password(state, account, label.id));
            if channel.passkey().is_some_and(|key| key.verifies_user) {
                let alone = for_authenticator(state, account, label.id, Factor::PasskeyAlone);
                ways.push(alone);
            }
        }
        if account.card.is_some() {
            ways.push(for_factor(state, account, Factor::Card));
        }
        let barriers: Option<Vec<Barrier>> = ways.into_iter().collect();
        Some(barriers?.first().copied().unwrap_or(Barrier::NotSetUp))
    })
}

/// Returns why the password and this authenticator would not work, even if the account and its firm
/// were resumed.
#[must_use]
pub fn with_password(state: &State, account: &Account, id: AuthenticatorId) -> Option<Barrier> {
    let found = account.otp.as_ref().and_then(|otp| otp.authenticator(id));
    let is_passkey = found.is_some_and(|(_, channel)| channel.passkey().is_some());
    let factor = if is_passkey {
        Factor::Passkey
    } else {
        Factor::Code
    };
    for_authenticator(state, account, id, factor)
}

/// Whether a hold stands for the deletion of this account or participant.
#[must_use]
pub fn is_deletion_held(state: &State, of: &AccessTarget) -> bool {
    hold::blocks(state, of, &Removal::Deletion)
}

fn for_account(state: &State, account: &Account) -> Option<Barrier> {
    let own = AccessTarget::Account(account.id.clone());
    let firm = AccessTarget::Participant(account.participant.clone());
    let is_deleted = state.is_deleted(account)
        || is_deletion_held(state, &own)
        || is_deletion_held(state, &firm);
    first([
        (is_deleted, Barrier::Deleted),
        (leaving::has_left(state, account), Barrier::Left),
        (!account.active(), Barrier::Suspended),
        (hold::blocks_all(state, &own), Barrier::Held),
        (
            !participant::allows_login(state, account),
            Barrier::FirmSuspended,
        ),
    ])
}

fn for_authenticator(
    state: &State,
    account: &Account,
    id: AuthenticatorId,
    factor: Factor,
) -> Option<Barrier> {
    let otp = account.otp.as_deref().filter(|otp| otp.reset.is_none());
    let Some((otp, (_, channel))) = otp.and_then(|otp| Some((otp, otp.authenticator(id)?))) else {
        return Some(Barrier::NotSetUp);
    };
    let used = if factor == Factor::PasskeyAlone {
        Credential::PasskeyAlone(id)
    } else {
        Credential::Authenticator(id)
    };
    let gets_codes = (account.email.as_ref()).is_some_and(|one| one.gets_codes(state.header.clock));
    let is_refused = channel.passkey().is_some_and(|key| {
        let settings = state.policy.passkeys.as_ref();
        !settings.is_some_and(|settings| settings.rp_ids().any(|known| known == key.rp_id))
            || allow_list::refuses(&state.policy, key)
    });
    first([
        (hold::refusal(state, account, used).is_some(), Barrier::Held),
        (factor == Factor::Code && otp.locked(), Barrier::Locked),
        (
            *channel == Channel::Email && !gets_codes,
            Barrier::AddressWaits,
        ),
        (is_refused, Barrier::PasskeyRefused),
    ])
    .or_else(|| for_factor(state, account, factor))
}

fn for_factor(state: &State, account: &Account, factor: Factor) -> Option<Barrier> {
    let (method, now) = (factor.method(), state.header.clock);
    let of_firm = state.terms(&account.participant).map(|terms| terms.methods);
    let is_off = migration::admit(state, method, now).is_err()
        || (of_firm.into_iter().chain([account.methods]))
            .any(|methods| methods.get(method).off(method, now).is_some());
    let has_option = state.policy.institution().offers().any(|offer| {
        let option = offer.option();
        option.portal().class() == account.class
            && option.method() == method
            && access::login_refusal(state, account, option, factor).is_none()
    });
    first([
        (
            hold::login_refusal(state, account, method).is_some(),
            Barrier::Held,
        ),
        (is_off, Barrier::MethodOff),
        (
            factor != Factor::PasskeyAlone && account.locked(method),
            Barrier::Locked,
        ),
        (
            passkey::is_too_weak(&state.policy, account.class, factor),
            Barrier::Phishable,
        ),
        (!has_option, Barrier::NoOption),
    ])
}

fn first<const N: usize>(checks: [(bool, Barrier); N]) -> Option<Barrier> {
    let mut all = checks.into_iter();
    all.find_map(|(applies, barrier)| applies.then_some(barrier))
}
