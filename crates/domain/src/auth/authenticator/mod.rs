//! An account's authenticators: apps, the mailbox and passkeys.
//!
//! The first one is stored in `Otp::channel`, as before rules version 5, so that older accounts
//! keep their digests. Use `Otp::authenticators` to see all of them.

pub mod allow_list;
pub mod passkey;
pub mod recovery;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::passkey::{Assertion, Passkey};
use self::recovery::RecoveryCodes;
use crate::apply::outcome::Rejection;
use crate::audit::{Event, Facts, Kind};
use crate::auth::factor::{Channel, ChannelKind, CodeProof, NewChannel, Otp, Reset, TotpWindow};
use crate::auth::used_steps;
use crate::directory::account::Account;
use crate::primitives::text::is_misleading;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of authenticators per account.
pub const AUTHENTICATORS_MAX: usize = 10;
/// Maximum length of an authenticator's name, in characters.
pub const NAME_CHARS_MAX: usize = 40;

/// Identifies an authenticator within its account. A channel from before rules version 5 has id 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuthenticatorId(pub u64);

impl fmt::Display for AuthenticatorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// An authenticator's id, name and dates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// The id.
    pub id: AuthenticatorId,
    /// The name that the person chose. It may be empty.
    pub name: String,
    /// When it was added. For a channel from before rules version 5, the account's initiation.
    pub created_at: UnixMs,
    /// When it last proved the person, if that is recorded.
    pub last_used: Option<UnixMs>,
}

/// One of an account's authenticators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authenticator {
    /// Its id, name and dates.
    pub label: Label,
    /// Its secret or public key.
    pub channel: Channel,
}

/// The part of an account's 2FA credentials that needs rules version 5.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The label of the first authenticator.
    pub first: Option<Label>,
    /// The other authenticators.
    pub spares: Vec<Authenticator>,
    /// Whether the last authenticator was revoked. Only a recovery code or a reset helps then.
    pub is_revoked: bool,
    /// The recovery codes. Use `recovery::usable_codes`.
    pub recovery: Option<RecoveryCodes>,
    /// Whether the password was reset as compromised, so that the owner has yet to confirm the
    /// authenticators. It needs rules version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_confirmation: bool,
    /// A password's version, and the wrong app codes that were entered to reset it. It needs rules
    /// version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_failures: Option<(u64, u32)>,
}

impl Inventory {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The result of the server's check of a code or a passkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FactorProof {
    /// A one-time password.
    Code(CodeProof),
    /// The signature of one of the account's passkeys; `None` if it was invalid.
    Passkey(Option<Assertion>),
    /// A passkey that the device has just created for this operation.
    NewPasskey(Box<Passkey>),
}

/// The settings for an authenticator that is being confirmed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Additions {
    /// The new authenticator's name.
    pub name: String,
    /// The hashes of new recovery codes; empty to keep the existing ones.
    pub recovery_codes: Vec<crate::primitives::digest::Digest>,
    /// In a recovery, the authenticators that the person still has. All others are removed.
    pub kept: Vec<AuthenticatorId>,
    /// Whether `kept` is the owner's confirmation after a compromised password's reset. It needs
    /// rules version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confirmed: bool,
}

impl Otp {
    /// Iterates over the authenticators, oldest first. There are none after a reset of the channel.
    pub fn authenticators(&self) -> impl Iterator<Item = (Label, &Channel)> {
        let first = self.inventory.first.clone().unwrap_or(Label {
            id: AuthenticatorId(0),
            name: String::new(),
            created_at: self.initiated_at,
            last_used: None,
        });
        let first = self.has_authenticator().then_some((first, &self.channel));
        let spares = self.inventory.spares.iter();
        first
            .into_iter()
            .chain(spares.map(|one| (one.label.clone(), &one.channel)))
    }

    /// Whether any authenticator is left.
    #[must_use]
    pub fn has_authenticator(&self) -> bool {
        self.reset != Some(Reset::Channel) && !self.inventory.is_revoked
    }

    /// Whether one of the authenticators is of this kind.
    #[must_use]
    pub fn has(&self, kind: ChannelKind) -> bool {
        self.has_authenticator() && self.channels().any(|channel| channel.kind() == kind)
    }

    /// Returns the authenticator with this id.
    #[must_use]
    pub fn authenticator(&self, id: AuthenticatorId) -> Option<(Label, &Channel)> {
        self.authenticators().find(|(label, _)| label.id == id)
    }

    /// Iterates over the passkeys.
    pub fn passkeys(&self) -> impl Iterator<Item = (AuthenticatorId, &Passkey)> {
        self.authenticators()
            .filter_map(|(label, channel)| Some((label.id, channel.passkey()?)))
    }

    /// Iterates over the stored channels, including one that a reset has disabled.
    pub(crate) fn channels(&self) -> impl Iterator<Item = &Channel> {
        let spares = self.inventory.spares.iter().map(|one| &one.channel);
        std::iter::once(&self.channel).chain(spares)
    }

    pub(crate) fn channels_mut(&mut self) -> impl Iterator<Item = &mut Channel> {
        let spares = self.inventory.spares.iter_mut().map(|one| &mut one.channel);
        std::iter::once(&mut self.channel).chain(spares)
    }

    /// The latest TOTP step that any of the account's apps has used. It limits all of them, because
    /// rollover carries only one step per account.
    pub(crate) fn last_step(&self) -> Option<u64> {
        let steps = self.channels().filter_map(|channel| match channel {
            Channel::Authenticator { last_step, .. } => Some(*last_step),
            Channel::Email | Channel::Passkey(_) => None,
        });
        steps.max()
    }

    /// Changes the list of authenticators. It needs rules version 5.
    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut Vec<Authenticator>)) {
        let owned = |(label, channel): (Label, &Channel)| Authenticator {
            label,
            channel: channel.clone(),
        };
        let mut all: Vec<_> = self.authenticators().map(owned).collect();
        change(&mut all);
        let mut all = all.into_iter();
        let first = all.next();
        self.inventory.is_revoked = first.is_none();
        self.inventory.first = first.as_ref().map(|first| first.label.clone());
        self.inventory.spares = all.collect();
        // Without an authenticator, the field holds a value that has no secret.
        self.channel = first.map_or(Channel::Email, |first| first.channel);
    }

    /// Removes every authenticator and recovery code. Before rules version 5, the disabled channel
    /// stayed stored.
    pub(crate) fn reset_channel(&mut self) {
        self.reset = Some(Reset::Channel);
        if !self.inventory.is_empty() {
            self.inventory = Inventory::default();
            self.channel = Channel::Email;
        }
    }

    /// Returns the authenticator for which the one-time password is valid and unused (S5).
    /// `is_mailed` is whether a mailed code is still valid.
    pub(crate) fn check_code(
        &self,
        proof: CodeProof,
        steps: TotpWindow,
        is_mailed: bool,
    ) -> Option<AuthenticatorId> {
        let is_fresh = |step: u64| {
            let spent = self.spent_steps.as_ref();
            steps.admit(step, self.last_step().unwrap_or_default())
                && !spent.is_some_and(|spent| spent.contains(&step))
        };
        let mut all = self.authenticators().filter(|_| !self.locked());
        let is_app =
            |(_, channel): &(Label, &Channel)| channel.kind() == ChannelKind::Authenticator;
        let found = match proof {
            CodeProof::Step(Some(step)) if is_fresh(step) => all.next().filter(is_app),
            CodeProof::AppStep { app, step } if is_fresh(step) => {
                all.find(|(label, _)| label.id == app).filter(is_app)
            }
            CodeProof::Mailed { matched: true } if is_mailed => {
                all.find(|(_, channel)| **channel == Channel::Email)
            }
            CodeProof::Step(_) | CodeProof::AppStep { .. } | CodeProof::Mailed { .. } => None,
        };
        found.map(|(label, _)| label.id)
    }

    /// Marks the code as used, and clears the count of wrong codes.
    pub(crate) fn use_code(
        &mut self,
        state: &State,
        id: AuthenticatorId,
        used: (CodeProof, UnixMs),
    ) {
        let (proof, now) = used;
        let spend = |channel: &mut Channel| {
            if let (Channel::Authenticator { last_step, .. }, Some(step)) = (channel, proof.step())
            {
                *last_step = step.max(*last_step);
            }
        };
        self.failures = 0;
        if state.rules().has_several_authenticators() {
            self.record_use(id, now, spend);
        } else {
            spend(&mut self.channel);
        }
    }

    fn record_use(&mut self, id: AuthenticatorId, now: UnixMs, update: impl FnOnce(&mut Channel)) {
        self.edit(|all| {
            if let Some(one) = all.iter_mut().find(|one| one.label.id == id) {
                one.label.last_used = Some(now);
                update(&mut one.channel);
            }
        });
    }

    /// Returns the passkey, if its signature counter has advanced. A counter that stands still or
    /// goes back indicates a copied key, unless the device has no counter. Wrong codes do not lock a
    /// passkey, so they cannot be used to lock its owner out.
    pub(crate) fn check_passkey(&self, assertion: Assertion) -> Option<&Passkey> {
        let passkey = self.authenticator(assertion.authenticator)?.1.passkey()?;
        let has_no_counter = passkey.counter == 0 && assertion.counter == 0;
        (has_no_counter || assertion.counter > passkey.counter).then_some(passkey)
    }

    /// Records a passkey's use. Only a use beside the password lets it work alone in future:
    /// otherwise whoever finds a key that has no PIN could set one.
    pub(crate) fn use_passkey(&mut self, assertion: Assertion, with_password: bool, now: UnixMs) {
        self.record_use(assertion.authenticator, now, |channel| {
            if let Channel::Passkey(passkey) = channel {
                passkey.counter = assertion.counter;
                passkey.verifies_user |= with_password && assertion.user_verified;
            }
        });
    }

    /// Adds a confirmed authenticator, and removes those that are not kept. Clears the count of
    /// wrong codes. Before rules version 5, it replaces the only channel.
    ///
    /// # Errors
    /// If the account has no room, already has the mailbox, or the name is invalid.
    pub(crate) fn add(
        &mut self,
        (state, now): (&State, UnixMs),
        (channel, name): (Channel, &str),
        is_kept: impl Fn(&Authenticator) -> bool,
    ) -> Result<AuthenticatorId, Rejection> {
        check_name(name)?;
        // Ids derive from the time, so that a branch and the main line do not choose the same one.
        let highest = self.authenticators().map(|(label, _)| label.id.0).max();
        let id = AuthenticatorId(now.0.max(highest.unwrap_or_default().saturating_add(1)));
        let mut next = self.clone();
        if state.rules().has_several_authenticators() {
            next.edit(|all| all.retain(is_kept));
            next.check_room(channel.kind())?;
            let label = Label {
                id,
                name: name.to_owned(),
                created_at: now,
                last_used: None,
            };
            next.edit(|all| all.push(Authenticator { label, channel }));
        } else {
            next.channel = channel;
        }
        next.failures = 0;
        *self = next;
        Ok(id)
    }

    /// Checks that an authenticator of this kind can be added.
    pub(crate) fn check_room(&self, kind: ChannelKind) -> Result<(), Rejection> {
        if kind == ChannelKind::Email && self.has(kind) {
            return Err(Rejection::AuthenticatorExists);
        }
        match self.authenticators().count() < AUTHENTICATORS_MAX {
            true => Ok(()),
            false => Err(Rejection::AuthenticatorLimit),
        }
    }
}

/// Checks an authenticator's name.
///
/// # Errors
/// `BadValues` if it is too long, or has characters that could disguise it.
pub fn check_name(name: &str) -> Result<(), Rejection> {
    if name.chars().count() <= NAME_CHARS_MAX && !name.contains(is_misleading) {
        return Ok(());
    }
    let problem = format!("a name has at most {NAME_CHARS_MAX} characters, on one line");
    Err(Rejection::BadValues(vec![problem]))
}

/// Returns the new authenticator, ready for use, or `None` if the proof is wrong.
///
/// # Errors
/// If the passkey may not be enrolled.
pub(crate) fn confirm_new(
    state: &State,
    now: UnixMs,
    new: &NewChannel,
    proof: &FactorProof,
) -> Result<Option<Channel>, Rejection> {
    Ok(match (new, proof) {
        (NewChannel::Passkey, FactorProof::NewPasskey(created)) => {
            passkey::check_new(state, created)?;
            Some(Channel::Passkey(created.clone()))
        }
        (_, FactorProof::Code(code)) => {
            new.confirmed(*code, used_steps::window_of_new_seed(state, now))
        }
        (_, FactorProof::Passkey(_) | FactorProof::NewPasskey(_)) => None,
    })
}

/// Adds an authenticator's id and kind to an audit event.
pub(crate) fn with_facts(event: Event, id: AuthenticatorId, kind: ChannelKind) -> Event {
    event.facts(Facts::Authenticator {
        id,
        kind,
        refusal: None,
    })
}

/// Removes one authenticator from the account, and returns the audit event.
pub(crate) fn remove(account: &mut Account, id: AuthenticatorId) -> Result<Event, Rejection> {
    let otp = account.otp.as_mut().ok_or(Rejection::NoSuchAuthenticator)?;
    let found = otp.authenticator(id).map(|(_, channel)| channel.kind());
    let kind = found.ok_or(Rejection::NoSuchAuthenticator)?;
    otp.edit(|all| all.retain(|one| one.label.id != id));

    let event = Event::for_account(Kind::AuthenticatorRemoved, account)
        .repeat(crate::audit::RepeatReason::AuthenticatorRemoval);
    Ok(with_facts(event, id, kind))
}
