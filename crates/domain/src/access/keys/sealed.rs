//! Enumerates and replaces the encrypted values in the state, for key rotation.
//!
//! Add every new encrypted field here, or its key could be retired while still needed. A test
//! compares the count with the encoded rows.

use serde::{Deserialize, Serialize};

use crate::access::script;
use crate::apply::envelope::Command;
use crate::auth::change::{self, Procedure};
use crate::auth::factor::{Channel, Method, NewChannel, Password, Sealed};
use crate::auth::initiation::{self, Activation, SetUpTarget};
use crate::auth::login::{self, Login};
use crate::directory::account::{self, Account};
use crate::directory::change_request::{self, Act, ChangeRequest};
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, ChangeRequestId, LoginId, ProcedureId};
use crate::state::State;

/// The location of an encrypted value in the state. It determines the AEAD associated data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SecretLocation {
    /// The verifier of one of an account's passwords, even if that password has been reset.
    Verifier {
        /// The account that owns the password.
        account: AccountId,
        /// The login method that uses the password.
        method: Method,
    },
    /// The seed of an account's authenticator app.
    Seed {
        /// The account that owns the seed.
        account: AccountId,
    },
    /// The mailed half of an activation code.
    MailedHalf {
        /// The account being activated.
        account: AccountId,
    },
    /// The half of an activation code that an administrator hands over.
    IssuedHalf {
        /// The account being activated.
        account: AccountId,
    },
    /// The verifier of the card's password in a change request.
    AskedFor {
        /// The change request's id.
        request: ChangeRequestId,
        /// The account that the request changes.
        account: AccountId,
    },
    /// A new TOTP seed that a procedure is setting up.
    ProcedureSeed {
        /// The procedure's id.
        procedure: ProcedureId,
        /// The account that the procedure belongs to.
        account: AccountId,
    },
    /// The code that was mailed for a procedure.
    ProcedureCode {
        /// The procedure's id.
        procedure: ProcedureId,
        /// The account that the procedure belongs to.
        account: AccountId,
    },
    /// The code that was mailed for a login.
    LoginCode {
        /// The login's id.
        login: LoginId,
        /// The account that is logging in.
        account: AccountId,
    },
}

/// A value that was re-encrypted under the active key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resealed {
    /// The value's location in the state.
    pub place: SecretLocation,
    /// The digest of the old ciphertext. If the stored value has changed since, it is not replaced.
    pub was: Digest,
    /// The new ciphertext.
    pub sealed: Sealed,
}

impl Sealed {
    /// Returns a digest that identifies this exact ciphertext.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of("sealed", &[&encoding::encode(self)])
    }
}

/// Returns every encrypted value in the state whose key id satisfies the predicate.
pub(crate) fn encrypted_values<'a>(
    state: &'a State,
    by: impl Fn(u32) -> bool + Copy + 'a,
) -> impl Iterator<Item = (SecretLocation, &'a Sealed)> + 'a {
    let short = &state.short_lived;
    let accounts = state.accounts.iter().flat_map(move |account| {
        let verifier = move |method, password: &'a Password| {
            let place = move || SecretLocation::Verifier {
                account: account.id.clone(),
                method,
            };
            if_key_matches(&password.verifier, by).map(|sealed| (place(), sealed))
        };
        let card = account.card.as_ref();
        let card = card.and_then(|card| verifier(Method::Smartcard, &card.password));
        let otp = account.otp.as_ref();
        let password = otp.and_then(|otp| verifier(Method::Otp, &otp.password));
        let seed = otp.and_then(|otp| seed_of(&otp.channel));
        let seed = seed.and_then(|seed| if_key_matches(seed, by)).map(|seed| {
            let account = account.id.clone();
            (SecretLocation::Seed { account }, seed)
        });
        card.into_iter().chain(password).chain(seed)
    });
    let activations = short.activations.iter().flat_map(move |record| {
        let account = || record.account.clone();
        let mailed = record
            .mailed
            .as_ref()
            .and_then(|half| if_key_matches(half, by));
        let mailed = mailed.map(|half| (SecretLocation::MailedHalf { account: account() }, half));
        let issued = record
            .issued
            .as_ref()
            .and_then(|half| if_key_matches(half, by));
        let issued = issued.map(|half| (SecretLocation::IssuedHalf { account: account() }, half));
        mailed.into_iter().chain(issued)
    });
    let requested_cards = state.change_requests.iter().filter_map(move |request| {
        let sealed = if_key_matches(requested_card_verifier(&request.act)?, by)?;
        let place = SecretLocation::AskedFor {
            request: request.id,
            account: request.account.clone(),
        };
        Some((place, sealed))
    });
    let procedures = short.procedures.iter().filter_map(move |record| {
        let (kind, sealed) = in_procedure(&record.kind)?;
        let (procedure, account) = (record.id, record.account.clone());
        let place = match kind {
            ProcedureSecret::Seed => SecretLocation::ProcedureSeed { procedure, account },
            ProcedureSecret::Code => SecretLocation::ProcedureCode { procedure, account },
        };
        Some((place, if_key_matches(sealed, by)?))
    });
    let logins = short.logins.iter().filter_map(move |record| {
        // Skip unknown user ids: their code is never decrypted, and expires with the login.
        let account = record.subject.account()?.clone();
        let sealed = if_key_matches(record.code.as_ref()?, by)?;
        Some((
            SecretLocation::LoginCode {
                login: record.id,
                account,
            },
            sealed,
        ))
    });
    accounts
        .chain(activations)
        .chain(requested_cards)
        .chain(procedures)
        .chain(logins)
}

fn if_key_matches(sealed: &Sealed, by: impl Fn(u32) -> bool) -> Option<&Sealed> {
    Some(sealed).filter(|sealed| by(sealed.key))
}

fn seed_of(channel: &Channel) -> Option<&Sealed> {
    match channel {
        Channel::Authenticator { seed, .. } => Some(seed),
        Channel::Email => None,
    }
}

fn requested_card_verifier(act: &Act) -> Option<&Sealed> {
    match act {
        Act::Create(imported) => imported.card.as_ref().map(|(_, sealed)| sealed),
        Act::RegisterCard { password, .. } => Some(password),
        Act::Resume
        | Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::Delete
        | Act::AllowMethod(_) => None,
    }
}

enum ProcedureSecret {
    Seed,
    Code,
}

fn in_channel(channel: &NewChannel) -> (ProcedureSecret, &Sealed) {
    match channel {
        NewChannel::Authenticator { seed } => (ProcedureSecret::Seed, seed),
        NewChannel::Email { code } => (ProcedureSecret::Code, code),
    }
}

fn in_procedure(kind: &change::Kind) -> Option<(ProcedureSecret, &Sealed)> {
    match kind {
        change::Kind::SetUp { setting, .. } => in_setting(setting),
        change::Kind::StepUp { code, .. } => Some((ProcedureSecret::Code, code.as_ref()?)),
        change::Kind::Replacement { channel, .. } => Some(in_channel(channel)),
    }
}

fn in_setting(setting: &SetUpTarget) -> Option<(ProcedureSecret, &Sealed)> {
    match setting {
        SetUpTarget::Channel(channel) => Some(in_channel(channel)),
        SetUpTarget::Password { code } => Some((ProcedureSecret::Code, code.as_ref()?)),
    }
}

/// Stores the re-encrypted value, unless the original has changed. Returns whether it did.
pub(super) fn replace(state: &mut State, value: &Resealed) -> bool {
    let with = |slot: Option<&mut Sealed>| match slot {
        Some(slot) if slot.digest() == value.was => {
            *slot = value.sealed.clone();
            true
        }
        Some(_) | None => false,
    };
    let mut done = false;
    match &value.place {
        SecretLocation::Verifier { account, method } => {
            done = in_account(state, account, |found| {
                with(password_mut(found, *method).map(|password| &mut password.verifier))
            });
        }
        SecretLocation::Seed { account } => {
            done = in_account(state, account, |found| {
                with(
                    found
                        .otp
                        .as_mut()
                        .and_then(|otp| seed_mut(&mut otp.channel)),
                )
            });
        }
        SecretLocation::MailedHalf { account } => {
            let change = |record: &mut Activation| done = with(record.mailed.as_mut());
            state.short_lived.activations.change(account, change);
        }
        SecretLocation::IssuedHalf { account } => {
            let change = |record: &mut Activation| done = with(record.issued.as_mut());
            state.short_lived.activations.change(account, change);
        }
        SecretLocation::AskedFor { request, .. } => {
            let change = |record: &mut ChangeRequest| {
                done = with(requested_card_verifier_mut(&mut record.act))
            };
            state.change_requests.change(request, change);
        }
        SecretLocation::ProcedureSeed { procedure, .. }
        | SecretLocation::ProcedureCode { procedure, .. } => {
            let change = |record: &mut Procedure| done = with(in_procedure_mut(&mut record.kind));
            state.short_lived.procedures.change(procedure, change);
        }
        SecretLocation::LoginCode { login, .. } => {
            let change = |record: &mut Login| done = with(record.code.as_mut());
            state.short_lived.logins.change(login, change);
        }
    }
    done
}

fn in_account(
    state: &mut State,
    id: &AccountId,
    change: impl FnOnce(&mut Account) -> bool,
) -> bool {
    let Some(mut account) = state.accounts.get(id).cloned() else {
        return false;
    };
    let changed = change(&mut account);
    if changed {
        state.put_account(account);
    }
    changed
}

fn password_mut(account: &mut Account, method: Method) -> Option<&mut Password> {
    match method {
        Method::Smartcard => account.card.as_mut().map(|card| &mut card.password),
        Method::Otp => account.otp.as_mut().map(|otp| &mut otp.password),
    }
}

fn seed_mut(channel: &mut Channel) -> Option<&mut Sealed> {
    match channel {
        Channel::Authenticator { seed, .. } => Some(seed),
        Channel::Email => None,
    }
}

fn requested_card_verifier_mut(act: &mut Act) -> Option<&mut Sealed> {
    match act {
        Act::Create(imported) => imported.card.as_mut().map(|(_, sealed)| sealed),
        Act::RegisterCard { password, .. } => Some(password),
        Act::Resume
        | Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::Delete
        | Act::AllowMethod(_) => None,
    }
}

fn in_channel_mut(channel: &mut NewChannel) -> &mut Sealed {
    match channel {
        NewChannel::Authenticator { seed } => seed,
        NewChannel::Email { code } => code,
    }
}

fn in_procedure_mut(kind: &mut change::Kind) -> Option<&mut Sealed> {
    match kind {
        change::Kind::SetUp { setting, .. } => match setting {
            SetUpTarget::Channel(channel) => Some(in_channel_mut(channel)),
            SetUpTarget::Password { code } => code.as_mut(),
        },
        change::Kind::StepUp { code, .. } => code.as_mut(),
        change::Kind::Replacement { channel, .. } => Some(in_channel_mut(channel)),
    }
}

/// Returns every encrypted value that the command would add to the state.
pub(crate) fn encrypted_values_in(command: &Command) -> Vec<&Sealed> {
    match command {
        Command::Account(command) => in_account_command(command),
        Command::ChangeRequest(change_request::Command::Make { act, .. }) => {
            requested_card_verifier(act).into_iter().collect()
        }
        Command::Login(command) => match command {
            login::Command::Begin { code, .. } | login::Command::Resend { code, .. } => {
                code.iter().collect()
            }
            login::Command::Rehash { verifier, .. } => vec![verifier],
            login::Command::Verify { .. } | login::Command::Unheard { .. } => Vec::new(),
        },
        Command::Initiation(command) => match command {
            initiation::Command::Request { code, .. } => code.iter().collect(),
            initiation::Command::Begin { setting, .. } => {
                let found = in_setting(setting).map(|(_, sealed)| sealed);
                found.into_iter().collect()
            }
            initiation::Command::Confirm { password, .. } => password.iter().collect(),
        },
        Command::Change(command) => match command {
            change::Command::Password { password, .. } => vec![password],
            change::Command::BeginStepUp { code, .. } => code.iter().collect(),
            change::Command::BeginReplacement { channel, .. } => vec![in_channel(channel).1],
            change::Command::VerifyStepUp { .. } | change::Command::ConfirmReplacement { .. } => {
                Vec::new()
            }
        },
        Command::Script(script::Command::ResetCanary { mailed, issued, .. }) => {
            vec![mailed, issued]
        }
        Command::Keys(super::Command::Reseal { values, .. }) => {
            values.iter().map(|value| &value.sealed).collect()
        }
        Command::ChangeRequest(
            change_request::Command::Approve { .. }
            | change_request::Command::Reject { .. }
            | change_request::Command::Withdraw { .. },
        )
        | Command::Protection(_)
        | Command::Centre(_)
        | Command::Promote(_)
        | Command::Keys(
            super::Command::Announce { .. }
            | super::Command::Prove { .. }
            | super::Command::Use { .. }
            | super::Command::Retire { .. },
        )
        | Command::Cluster(_)
        | Command::Session(_)
        | Command::SetCalendar(_)
        | Command::SetPolicy { .. }
        | Command::Migration(_)
        | Command::SetRevocationList(_)
        | Command::Token(_)
        | Command::Notice(_)
        | Command::Participant(_)
        | Command::Registration(_)
        | Command::Script(_) => Vec::new(),
        Command::Signed(signed) => encrypted_values_in(&signed.command),
    }
}

fn in_account_command(command: &account::Command) -> Vec<&Sealed> {
    match command {
        account::Command::Import { accounts, .. } => {
            let cards = accounts.iter().filter_map(|record| record.card.as_ref());
            cards.map(|(_, sealed)| sealed).collect()
        }
        account::Command::IssueActivationCode { code, .. } => vec![code],
        account::Command::ApproveImport { .. }
        | account::Command::Suspend { .. }
        | account::Command::RevokeOtp { .. }
        | account::Command::RevokeCard { .. }
        | account::Command::DisableMethod { .. }
        | account::Command::SetTitle { .. }
        | account::Command::SetParticipant { .. }
        | account::Command::EndTokens { .. }
        | account::Command::Review { .. } => Vec::new(),
    }
}
