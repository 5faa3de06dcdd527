//! Enumerates and replaces the encrypted values in the state, for key rotation.
//!
//! If an encrypted field were missed here, its key could be retired while still needed. So the
//! struct patterns here name every field, and a test checks that this module finds as many
//! encrypted values as the serialised state contains.

use serde::{Deserialize, Serialize};

use crate::auth::change::{self, Procedure};
use crate::auth::factor::{Card, Channel, Ciphertext, Method, NewChannel, Otp, Password};
use crate::auth::initiation::{Activation, SetUpTarget};
use crate::auth::login::Login;
use crate::directory::account::{Account, Imported};
use crate::directory::change_request::{Act, ChangeRequest};
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, ChangeRequestId, LoginId, ProcedureId};
use crate::state::{ShortLived, State};

/// The location of an encrypted value in the state. It determines the AEAD associated data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SecretLocation {
    /// The hash of one of an account's passwords, even if it has been reset or is refused.
    Verifier {
        /// The account that owns the password.
        account: AccountId,
        /// The login method that uses the password.
        method: Method,
    },
    /// The seed of one of an account's authenticator apps.
    Seed {
        /// The account that owns the seed.
        account: AccountId,
    },
    /// The half of a two-part activation code that is e-mailed to the person.
    MailedHalf {
        /// The account being activated.
        account: AccountId,
    },
    /// The half of a two-part activation code that an administrator hands to the person.
    IssuedHalf {
        /// The account being activated.
        account: AccountId,
    },
    /// The hash of a smartcard's password, held in a change request that registers the card.
    AskedFor {
        /// The change request's id.
        request: ChangeRequestId,
        /// The account that the request changes.
        account: AccountId,
    },
    /// The TOTP seed of an authenticator app that is still being set up.
    ProcedureSeed {
        /// The id of the 2FA set-up, step-up or channel replacement in progress.
        procedure: ProcedureId,
        /// The account that started the operation.
        account: AccountId,
    },
    /// The code that was mailed for a 2FA set-up, a step-up or a channel replacement.
    ProcedureCode {
        /// The id of the 2FA set-up, step-up or channel replacement in progress.
        procedure: ProcedureId,
        /// The account that started the operation.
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
#[serde(rename = "Resealed")]
pub struct Reencrypted {
    /// The value's location in the state.
    pub place: SecretLocation,
    /// The digest of the old ciphertext. The stored value is replaced only if it still has this
    /// digest.
    pub was: Digest,
    /// The new ciphertext.
    #[serde(rename = "sealed")]
    pub ciphertext: Ciphertext,
}

impl Ciphertext {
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
) -> impl Iterator<Item = (SecretLocation, &'a Ciphertext)> + 'a {
    let State {
        header: _,          // Counters and ids.
        founding: _,        // Key proofs, but no ciphertext.
        centres: _,         // Topology.
        promotion_order: _, // Topology.
        policy: _,          // Settings.
        calendar: _,        // Settings.
        participants: _,    // Names and statuses.
        erasing: _,         // An index.
        accounts,
        by_participant: _,    // An index.
        admins: _,            // An index.
        by_card: _,           // An index.
        leavers: _,           // An index.
        machines: _,          // An index.
        review_index: _,      // An index.
        by_name: _,           // An index of `accounts`.
        subjects: _,          // An index of `accounts`.
        imported_passkeys: _, // A count of `accounts`.
        written_accounts: _,  // Unset between entries.
        by_passkey: _,        // An index.
        change_requests,
        reviews: _,       // Descriptions of past operations.
        migration: _,     // Settings.
        terms: _,         // Settings.
        proposals: _,     // Signed terms, which name secrets only by digest.
        pending: _,       // Signed terms, which name secrets only by digest.
        registrations: _, // Public data.
        grants: _,        // Signed terms, which name secrets only by digest.
        revocations: _,   // Public data.
        keys: _,
        node_keys: _,  // Key proofs, but no ciphertext.
        plans: _,      // Timetable and evidence.
        approvals: _,  // Signed terms, which name secrets only by digest.
        holds: _,      // Descriptions of past operations.
        dropped: _,    // Descriptions of past operations.
        items: _,      // Descriptions of past operations.
        lasting: _,    // Descriptions of past operations.
        lost: _,       // Audit records.
        drills: _,     // Descriptions of past operations.
        unknown: _,    // Failure counters.
        used_steps: _, // Times.
        requests: _,   // Outcomes, which hold no secrets.
        outbox: _,     // Notices, which hold no codes.
        sso: _,        // Hashes, and signing keys that go with their digest key.
        short_lived,
    } = state;
    let ShortLived {
        tokens: _, // Stored as digests.
        logins,
        activations,
        procedures,
        mailed: _,     // Counters.
        challenges: _, // Public data.
    } = short_lived;

    let accounts = accounts
        .iter()
        .flat_map(move |account| account_secrets(account, by));
    let activations = activations
        .iter()
        .flat_map(move |record| activation_secrets(record, by));
    let requests = change_requests
        .iter()
        .filter_map(move |record| request_secret(record, by));
    let procedures = procedures
        .iter()
        .filter_map(move |record| procedure_secret(record, by));
    let logins = logins
        .iter()
        .filter_map(move |record| login_secret(record, by));
    accounts
        .chain(activations)
        .chain(requests)
        .chain(procedures)
        .chain(logins)
}

type LocatedSecret<'a> = (SecretLocation, &'a Ciphertext);

pub(crate) fn account_secrets(
    account: &Account,
    by: impl Fn(u32) -> bool + Copy,
) -> impl Iterator<Item = LocatedSecret<'_>> {
    let Account {
        id,
        participant: _, // Directory data.
        class: _,       // Directory data.
        title: _,       // Directory data.
        email: _,       // Directory data.
        subject: _,     // Directory data.
        roles: _,       // Directory data.
        status: _,      // Switches.
        card,
        otp,
        attempts: _,      // A count.
        passwords_set: _, // A count.
        last_login: _,    // A time.
        usage: _,         // Times.
        taken_at: _,      // A time.
        methods: _,       // Switches.
        leaving: _,       // A date.
        transfer: _,      // A name and a mark.
        last_counters: _, // Counts.
        lost: _,          // Kinds of credentials.
        suspensions: _,   // Reasons.
        import: _,        // A time.
        review: _,        // Directory data.
        keys: _,          // Public.
        refused_passwords,
    } = account;

    let verifier = |method, password| {
        let ciphertext = if_key_matches(verifier_of(password), by)?;
        let account = id.clone();
        Some((SecretLocation::Verifier { account, method }, ciphertext))
    };
    let card = card.as_deref().and_then(|card| {
        let Card {
            number: _, // Public data.
            password,
        } = card;
        verifier(Method::Smartcard, password)
    });
    let otp = otp.as_deref().map(|otp| {
        let Otp {
            password,
            channel: _,      // In `channels`.
            inventory: _,    // In `channels`, apart from labels and hashes.
            failures: _,     // A count.
            initiated_at: _, // A time.
            changed_at: _,   // A time.
            reset: _,        // A switch.
            spent_steps: _,  // A time.
        } = otp;

        let seeds = otp.channels().filter_map(seed_of);
        let seed = seeds.filter(move |seed| by(seed.key)).map(|seed| {
            let account = id.clone();
            (SecretLocation::Seed { account }, seed)
        });
        verifier(Method::Otp, password).into_iter().chain(seed)
    });
    let refused = refused_passwords.iter().filter_map(move |one| {
        let (account, method) = (id.clone(), one.method);
        let ciphertext = if_key_matches(&one.verifier, by)?;
        Some((SecretLocation::Verifier { account, method }, ciphertext))
    });
    let current = card.into_iter().chain(otp.into_iter().flatten());
    current.chain(refused)
}

fn activation_secrets(
    activation: &Activation,
    by: impl Fn(u32) -> bool + Copy,
) -> impl Iterator<Item = LocatedSecret<'_>> {
    let Activation {
        account,
        mailed,
        mailed_ends: _, // A time.
        issued,
        issued_ends: _,  // A time.
        serial: _,       // A count.
        tries: _,        // A count.
        mailed_count: _, // A count.
        hour_began: _,   // A time.
        challenge: _,    // Public data.
    } = activation;

    let account = || account.clone();
    let mailed = mailed.as_ref().and_then(|half| if_key_matches(half, by));
    let mailed = mailed.map(|half| (SecretLocation::MailedHalf { account: account() }, half));
    let issued = issued.as_ref().and_then(|half| if_key_matches(half, by));
    let issued = issued.map(|half| (SecretLocation::IssuedHalf { account: account() }, half));
    mailed.into_iter().chain(issued)
}

fn request_secret(request: &ChangeRequest, by: impl Fn(u32) -> bool) -> Option<LocatedSecret<'_>> {
    let ChangeRequest {
        id,
        account,
        participant: _, // Directory data.
        class: _,       // Directory data.
        act,
        verifier: _,      // A digest.
        basis: _,         // A digest.
        reason: _,        // Who and why.
        change_reason: _, // Who and why.
        maker: _,         // Who and why.
        made_at: _,       // A time.
        expires_at: _,    // A time.
        decided: _,       // Who and why.
    } = request;

    let ciphertext = if_key_matches(requested_card_verifier(act)?, by)?;
    let (request, account) = (*id, account.clone());
    Some((SecretLocation::AskedFor { request, account }, ciphertext))
}

fn procedure_secret(procedure: &Procedure, by: impl Fn(u32) -> bool) -> Option<LocatedSecret<'_>> {
    let Procedure {
        id,
        account,
        front_end: _, // An id.
        tries: _,     // A count.
        ends_at: _,   // A time.
        kind,
    } = procedure;

    let (kind, ciphertext) = in_procedure(kind)?;
    let (procedure, account) = (*id, account.clone());
    let place = match kind {
        ProcedureSecret::Seed => SecretLocation::ProcedureSeed { procedure, account },
        ProcedureSecret::Code => SecretLocation::ProcedureCode { procedure, account },
    };
    Some((place, if_key_matches(ciphertext, by)?))
}

fn login_secret(login: &Login, by: impl Fn(u32) -> bool) -> Option<LocatedSecret<'_>> {
    let Login {
        id,
        subject,
        option: _,         // Where the login comes from.
        front_end: _,      // Where the login comes from.
        address: _,        // Where the login comes from.
        password_right: _, // A version.
        code,
        code_ends: _, // A time.
        codes: _,     // A count.
        tries: _,     // A count.
        nonce: _,     // Public data.
        ends_at: _,   // A time.
    } = login;

    // Skip logins whose user id matches no account. Their code is never decrypted, and expires with
    // the login.
    let (login, account) = (*id, subject.account()?.clone());
    let ciphertext = if_key_matches(code.as_ref()?, by)?;
    Some((SecretLocation::LoginCode { login, account }, ciphertext))
}

fn verifier_of(password: &Password) -> &Ciphertext {
    let Password {
        verifier,
        version: _, // A count.
        set_at: _,  // A time.
    } = password;
    verifier
}

pub(crate) fn imported_card_verifier(account: &Imported) -> Option<&Ciphertext> {
    let Imported {
        transfer: _,    // Never stored. The descriptor of `Import` lists its secrets.
        leaves_on: _,   // A date.
        key: _,         // Public.
        id: _,          // Directory data.
        participant: _, // Directory data.
        class: _,       // Directory data.
        title: _,       // Directory data.
        email: _,       // Directory data.
        roles: _,       // Directory data.
        card,
    } = account;
    card.as_ref().map(|(_, ciphertext)| ciphertext)
}

fn if_key_matches(ciphertext: &Ciphertext, by: impl Fn(u32) -> bool) -> Option<&Ciphertext> {
    Some(ciphertext).filter(|ciphertext| by(ciphertext.key))
}

fn seed_of(channel: &Channel) -> Option<&Ciphertext> {
    match channel {
        Channel::Authenticator {
            seed,
            last_step: _, // A time.
        } => Some(seed),
        Channel::Email | Channel::Passkey(_) => None,
    }
}

pub(crate) fn requested_card_verifier(act: &Act) -> Option<&Ciphertext> {
    match act {
        Act::Create(imported) => imported_card_verifier(imported),
        Act::RegisterCard {
            password,
            number: _, // Public data.
        } => Some(password),
        Act::Resume
        | Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::Delete
        | Act::AllowMethod(_)
        | Act::SetLeavingDate(_)
        | Act::AddKey(_)
        | Act::ConfirmAccess(_)
        | Act::GrantRole(_) => None,
    }
}

pub(crate) enum ProcedureSecret {
    Seed,
    Code,
}

pub(crate) fn in_channel(channel: &NewChannel) -> Option<(ProcedureSecret, &Ciphertext)> {
    match channel {
        NewChannel::Authenticator { seed } => Some((ProcedureSecret::Seed, seed)),
        NewChannel::Email { code } => Some((ProcedureSecret::Code, code)),
        NewChannel::Passkey => None,
    }
}

fn in_procedure(kind: &change::Kind) -> Option<(ProcedureSecret, &Ciphertext)> {
    match kind {
        change::Kind::SetUp {
            setting,
            passwords_set: _, // A count.
        } => in_setting(setting),
        change::Kind::StepUp {
            code,
            token: _,    // A digest.
            act: _,      // An id.
            nonce: _,    // Public data.
            verified: _, // A switch.
            factor: _,   // A switch.
        } => Some((ProcedureSecret::Code, code.as_ref()?)),
        change::Kind::Replacement {
            channel,
            token: _,       // A digest.
            reason: _,      // A switch.
            is_addition: _, // A switch.
        } => in_channel(channel),
    }
}

pub(crate) fn in_setting(setting: &SetUpTarget) -> Option<(ProcedureSecret, &Ciphertext)> {
    match setting {
        SetUpTarget::Channel(channel) | SetUpTarget::Recovery(channel) => in_channel(channel),
        SetUpTarget::ForgottenPassword(_) => None,
        SetUpTarget::Password { code } => Some((ProcedureSecret::Code, code.as_ref()?)),
    }
}

/// Stores the re-encrypted value, unless the original has changed. Returns whether it did.
pub(super) fn replace(state: &mut State, value: &Reencrypted) -> bool {
    let with = |slot: Option<&mut Ciphertext>| match slot {
        Some(slot) if slot.digest() == value.was => {
            *slot = value.ciphertext.clone();
            true
        }
        Some(_) | None => false,
    };
    let mut done = false;
    match &value.place {
        SecretLocation::Verifier { account, method } => {
            done = in_account(state, account, |found| {
                let mut done = with(password_mut(found, *method).map(|own| &mut own.verifier));
                // A reset password is in both places until it is replaced.
                for refused in &mut found.refused_passwords {
                    done |= with(Some(&mut refused.verifier));
                }
                done
            });
        }
        SecretLocation::Seed { account } => {
            done = in_account(state, account, |found| {
                let channels = found.otp.iter_mut().flat_map(|otp| otp.channels_mut());
                channels.map(seed_mut).any(with)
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

fn seed_mut(channel: &mut Channel) -> Option<&mut Ciphertext> {
    match channel {
        Channel::Authenticator { seed, .. } => Some(seed),
        Channel::Email | Channel::Passkey(_) => None,
    }
}

fn requested_card_verifier_mut(act: &mut Act) -> Option<&mut Ciphertext> {
    match act {
        Act::Create(imported) => imported.card.as_mut().map(|(_, ciphertext)| ciphertext),
        Act::RegisterCard { password, .. } => Some(password),
        Act::Resume
        | Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::Delete
        | Act::AllowMethod(_)
        | Act::SetLeavingDate(_)
        | Act::AddKey(_)
        | Act::ConfirmAccess(_)
        | Act::GrantRole(_) => None,
    }
}

fn in_channel_mut(channel: &mut NewChannel) -> Option<&mut Ciphertext> {
    match channel {
        NewChannel::Authenticator { seed } => Some(seed),
        NewChannel::Email { code } => Some(code),
        NewChannel::Passkey => None,
    }
}

fn in_procedure_mut(kind: &mut change::Kind) -> Option<&mut Ciphertext> {
    match kind {
        change::Kind::SetUp { setting, .. } => match setting {
            SetUpTarget::Channel(channel) | SetUpTarget::Recovery(channel) => {
                in_channel_mut(channel)
            }
            SetUpTarget::Password { code } => code.as_mut(),
            SetUpTarget::ForgottenPassword(_) => None,
        },
        change::Kind::StepUp { code, .. } => code.as_mut(),
        change::Kind::Replacement { channel, .. } => in_channel_mut(channel),
    }
}

/// Returns an account's encrypted values, in order to replace them.
pub fn account_secrets_mut(account: &mut Account) -> Vec<(SecretLocation, &mut Ciphertext)> {
    let id = || account.id.clone();
    let place = |method| SecretLocation::Verifier {
        account: id(),
        method,
    };
    let card = account.card.iter_mut();
    let mut all: Vec<_> = card
        .map(|card| (place(Method::Smartcard), &mut card.password.verifier))
        .collect();
    if let Some(otp) = account.otp.as_deref_mut() {
        all.push((place(Method::Otp), &mut otp.password.verifier));
        let spares = otp.inventory.spares.iter_mut().map(|one| &mut one.channel);
        let seeds = spares.chain([&mut otp.channel]).filter_map(seed_mut);
        all.extend(seeds.map(|seed| (SecretLocation::Seed { account: id() }, seed)));
    }
    let refused = account.refused_passwords.iter_mut();
    all.extend(refused.map(|one| (place(one.method), &mut one.verifier)));
    all
}
