//! Accounts and their administration commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

mod administer;
mod command;
pub mod import;
pub mod leaving;
pub mod login_name;
pub mod lost;
pub mod review;
pub mod roles;
pub mod spoken_codes;
pub(crate) mod stolen;
pub mod suspension;
pub mod transfer;
pub mod unused;

pub(crate) use administer::apply;
pub use command::Command;

use crate::auth::attempts::Attempts;
use crate::auth::factor::{Card, Ciphertext, Method, Otp, Password, Reset};
use crate::auth::migration::Methods;
use crate::auth::refused_passwords::RefusedPassword;
use crate::directory::access_review::ReviewMark;
use crate::machine::key::{MachineKey, NewKey};
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, CardNumber, OperatorId, ParticipantId};
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::recovery::LastCounters;
use crate::schedule::calendar::Day;
use crate::sso::role::Role;
use crate::sso::subject::SubjectId;
use crate::state::State;

/// Maximum length of an e-mail address, in bytes (RFC 5321 §4.5.3.1).
pub const EMAIL_BYTES_MAX: usize = 254;
/// Maximum length of a person's or participant's name, in bytes.
pub const TITLE_BYTES_MAX: usize = 128;
/// Maximum imported rows per log entry. Longer files are split into several entries.
pub const IMPORT_ROWS_MAX: usize = 500;

/// The classes of accounts, never interchangeable (R50).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Class {
    /// A user, who logs in to business applications (by default CCMS).
    User,
    /// A delegated administrator, who logs in to the security application (by default DMS).
    DelegatedAdmin,
    /// A firm's program, which has keys and calls APIs. It needs rules version 8.
    Machine,
}

impl Class {
    /// Whether the firm's own administrators manage such accounts. Operators manage the others (R9).
    #[must_use]
    pub fn is_managed_by_firm(self) -> bool {
        self != Self::DelegatedAdmin
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "user",
            Self::DelegatedAdmin => "DA",
            Self::Machine => "machine",
        })
    }
}

/// The person who removed or granted access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum By {
    /// A delegated administrator of the same participant.
    Account(AccountId),
    /// An operator.
    Operator(OperatorId),
    /// Nobody: the policy's limit for unused accounts. It needs rules version 8.
    Policy,
}

impl fmt::Display for By {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account(id) => write!(f, "{id}"),
            Self::Operator(id) => write!(f, "operator {id}"),
            Self::Policy => f.write_str("the policy"),
        }
    }
}

/// Whether the account may log in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The account may log in.
    #[default]
    Active,
    /// The account may not log in until it is resumed.
    Suspended {
        /// The time of the suspension.
        at: UnixMs,
        /// The person who suspended the account.
        by: By,
    },
    /// Deleted. The record remains so that the id is never reused.
    Deleted {
        /// The time of the deletion.
        at: UnixMs,
        /// The person who approved the deletion.
        by: By,
    },
}

/// A registered e-mail address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Email {
    /// The address.
    pub address: String,
    /// The time of registration.
    pub since: UnixMs,
    /// No codes are mailed to the address before this time. After a change of address, this is the
    /// end of a waiting period (accounts.md, "Initiation").
    pub codes_from: UnixMs,
    /// The people who chose this address: those who requested or approved the change of address, or
    /// the creation of the account.
    pub changed_by: Vec<By>,
    /// True until the account's first initiation, even if the address changes. While it is true,
    /// the people in `changed_by` cannot issue the activation code or reset the account.
    #[serde(default)]
    pub unproved: bool,
    /// Whether the person has entered a code that was mailed to this address. Recorded from rules
    /// version 5 on, so use `Account::confirmed_email`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confirmed: bool,
}

impl Email {
    /// Creates an account's first address, which receives codes at once.
    pub(crate) fn first(address: String, now: UnixMs, chosen_by: Vec<By>) -> Self {
        Self {
            address,
            since: now,
            codes_from: now,
            changed_by: chosen_by,
            unproved: true,
            confirmed: false,
        }
    }

    /// Whether codes may be mailed to the address at `now`.
    #[must_use]
    pub fn gets_codes(&self, now: UnixMs) -> bool {
        self.codes_from <= now
    }

    /// Whether `by` chose this address and is therefore still barred from resetting the account and
    /// from issuing its activation code. That person could otherwise take the account over.
    ///
    /// After a change of address, the bar lasts for a waiting period, so that the owner can be
    /// warned at the old address. If the account was never initiated, there is no owner to warn, so
    /// the bar does not expire.
    #[must_use]
    pub fn restricts(&self, by: &By, now: UnixMs) -> bool {
        self.restriction_active(now) && self.changed_by.contains(by)
    }

    /// Returns the people who chose this address, if they are still barred at `now` (see
    /// `restricts`).
    #[must_use]
    pub fn restricted_people(&self, now: UnixMs) -> &[By] {
        match self.restriction_active(now) {
            true => &self.changed_by,
            false => &[],
        }
    }

    fn restriction_active(&self, now: UnixMs) -> bool {
        self.unproved || !self.gets_codes(now)
    }
}

/// The account of a person or a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The user id.
    pub id: AccountId,
    /// The participant that the account belongs to.
    pub participant: ParticipantId,
    /// User or delegated administrator.
    pub class: Class,
    /// The person's name.
    pub title: String,
    /// The registered address, if any (R8).
    pub email: Option<Email>,
    /// Whether the account may log in.
    pub status: Status,
    /// The smartcard, if any. Boxed, like `otp`, to keep accounts without one small.
    pub card: Option<Box<Card>>,
    /// The password and OTP channel for two-factor logins. `None` until the account is initiated.
    pub otp: Option<Box<Otp>>,
    /// Failed attempts per method. They are also counted if no password is set, so that delays do
    /// not reveal whether an account has one (S23).
    pub attempts: BTreeMap<Method, Attempts>,
    /// A counter that every password change or revocation increments. A new password takes it as
    /// its `factor::Password::version`.
    pub passwords_set: u64,
    /// The last login, if any.
    pub last_login: Option<UnixMs>,
    /// Its other uses, and its warning that it is unused.
    #[serde(default, skip_serializing_if = "unused::Usage::is_empty")]
    pub usage: unused::Usage,
    /// When access was last removed from this account. A request to grant access that was made
    /// before this time can no longer be approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_at: Option<UnixMs>,
    /// Whether each login method is switched on for this account. A method works only if the
    /// service and the participant allow it too.
    #[serde(default, skip_serializing_if = "Methods::untouched")]
    pub methods: Methods,
    /// The id by which applications know the person. An account from before rules version 5 has
    /// none stored, so use `SubjectId::from_account`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<SubjectId>,
    /// The person's roles in applications.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub roles: BTreeSet<Role>,
    /// The date after which access ends. It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving: Option<Box<leaving::LeavingDate>>,
    /// A deleted account's counters, from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_counters: Option<Box<LastCounters>>,
    /// The login name and the mark of imported credentials. It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<Box<transfer::TransferRecord>>,
    /// The credentials whose last reset or replacement was a removal. It needs rules version 7.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<lost::Resettable>,
    /// The latest theft, then the other reason for the suspension. It needs rules version 7, so use
    /// `suspension::explain`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspensions: Vec<suspension::Suspension>,
    /// Set if an import created the account, from rules version 8 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<import::ImportMark>,
    /// The event from which the next access review counts. It needs rules version 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub review: Option<Box<ReviewMark>>,
    /// The former passwords that cannot be chosen again, oldest first. It needs rules version 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_passwords: Vec<RefusedPassword>,
    /// A machine's keys, oldest first; never empty. Read them with `machine_keys`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Box<[MachineKey]>>,
}

impl Record for Account {
    type Key = AccountId;
    const TABLE: &'static str = "account";
    fn key(&self) -> AccountId {
        self.id.clone()
    }
}

/// An account's progress in the migration to 2FA (R10).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// No e-mail address is registered, so initiation is impossible.
    NoEmail,
    /// The account has an e-mail address, so it is ready for initiation.
    EmailRegistered,
    /// The account is initiated, and also has a smartcard.
    Initiated,
    /// The account is initiated, and has no smartcard.
    TwoFactorOnly,
}

/// The credentials that a person sets up with an activation code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SetUp {
    /// Both the password and the OTP channel. This is initiation (R30).
    Both,
    /// Only the password, which was reset. The existing OTP channel authenticates the person.
    Password,
    /// Only the OTP channel, which was reset. The existing password authenticates the person.
    Channel,
}

impl Account {
    /// Returns the account's migration stage.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match (self.is_initiated(), &self.card, &self.email) {
            (true, Some(_), _) => Stage::Initiated,
            (true, None, _) => Stage::TwoFactorOnly,
            (false, _, Some(_)) => Stage::EmailRegistered,
            (false, _, None) => Stage::NoEmail,
        }
    }

    /// Whether both factors were set up or imported. One may have been reset since.
    #[must_use]
    pub fn is_initiated(&self) -> bool {
        let lacks_factor = self
            .transfer
            .as_ref()
            .is_some_and(|record| record.lacks_factor);
        self.otp
            .as_ref()
            .is_some_and(|otp| otp.reset.is_none() || !lacks_factor)
    }

    /// Returns a machine's keys, including expired ones. A person has none.
    #[must_use]
    pub fn machine_keys(&self) -> &[MachineKey] {
        self.keys.as_deref().unwrap_or_default()
    }

    /// Returns the machine's key with this id.
    #[must_use]
    pub fn machine_key(&self, id: Digest) -> Option<&MachineKey> {
        self.machine_keys().iter().find(|key| key.id == id)
    }

    /// Returns the login name, if the account has one.
    #[must_use]
    pub fn login_name(&self) -> Option<&str> {
        Some(self.transfer.as_ref()?.name.as_ref()?.as_str())
    }

    /// Returns the second login name, if the account has one.
    #[must_use]
    pub fn second_login_name(&self) -> Option<&str> {
        Some(self.transfer.as_ref()?.second_name.as_ref()?.as_str())
    }

    /// Returns the name by which the person knows the account: its login name as it was imported, or
    /// else the user id.
    #[must_use]
    pub fn known_name(&self) -> &str {
        let name = self.login_name().or(self.second_login_name());
        name.unwrap_or(self.id.as_str())
    }

    /// Whether the account may log in.
    #[must_use]
    pub fn active(&self) -> bool {
        match self.status {
            Status::Active => true,
            Status::Suspended { .. } | Status::Deleted { .. } => false,
        }
    }

    /// Returns the e-mail address, if the person has entered a code that was mailed there. That
    /// includes a first address that is older than the account's initiation, which needed one.
    #[must_use]
    pub fn confirmed_email(&self) -> Option<&str> {
        let email = self.email.as_ref()?;
        let initiated_at = self.otp.as_ref().map(|otp| otp.initiated_at);
        let was_used = email.codes_from == email.since && initiated_at > Some(email.since);
        (email.confirmed || was_used).then_some(&email.address)
    }

    /// Whether the account is deleted.
    #[must_use]
    pub fn deleted(&self) -> bool {
        match self.status {
            Status::Deleted { .. } => true,
            Status::Active | Status::Suspended { .. } => false,
        }
    }

    /// Returns a version tag for optimistic concurrency. It changes when any field does.
    #[must_use]
    pub fn etag(&self) -> Digest {
        Digest::of("etag", &[&encoding::encode(self)])
    }

    /// Returns the etag that callers see. It omits what a failed or unfinished login changes, or it
    /// would show whether a guessed password was right.
    #[must_use]
    pub fn shown_etag(&self, state: &State) -> Digest {
        if !state.rules().hides_failed_passwords() {
            return self.etag();
        }
        let mut shown = self.clone();
        shown.attempts.clear();
        // Any write erases what a shortened history no longer needs.
        shown.refused_passwords.retain(|one| !one.is_routine);
        let blank = Ciphertext {
            key: 0,
            nonce: [0; 12],
            bytes: Vec::new(),
        };
        if let Some(otp) = &mut shown.otp {
            (otp.failures, otp.password.verifier) = (0, blank.clone());
        }
        if let Some(card) = &mut shown.card {
            card.password.verifier = blank;
        }
        shown.etag()
    }

    /// Returns the credentials that the person can set up, if any.
    #[must_use]
    pub fn set_up(&self) -> Option<SetUp> {
        match self.otp.as_ref().map(|otp| otp.reset) {
            None if self.class == Class::Machine => None,
            None => Some(SetUp::Both),
            Some(Some(Reset::Password)) => Some(SetUp::Password),
            Some(Some(Reset::Channel)) => Some(SetUp::Channel),
            Some(None) => None,
        }
    }

    /// Removes the password and the OTP channel. The account must be initiated again.
    pub(crate) fn revoke_otp(&mut self) {
        self.otp = None;
        self.attempts.remove(&Method::Otp);
        self.invalidate_procedures();
    }

    /// Resets one factor. If the other is gone too, the account must be initiated again.
    pub(crate) fn reset(&mut self, factor: Reset) {
        self.invalidate_procedures();
        match &mut self.otp {
            Some(otp) if otp.reset.is_none() && factor == Reset::Channel => otp.reset_channel(),
            Some(otp) if otp.reset.is_none() && otp.has_authenticator() => otp.reset = Some(factor),
            Some(_) | None => self.revoke_otp(),
        }
    }

    /// Invalidates any unfinished 2FA set-up of this account, by changing the counter that the
    /// set-up recorded when it began.
    pub(crate) fn invalidate_procedures(&mut self) {
        self.passwords_set = self.passwords_set.saturating_add(1);
    }

    /// Erases the account's data, keeping a record that the id was used.
    pub(crate) fn delete(&mut self, state: &State, at: UnixMs, by: By) {
        self.last_counters = state
            .rules()
            .recovers_accounts()
            .then(|| Box::new(LastCounters::from_account(self)));
        self.status = Status::Deleted { at, by };
        self.title = String::new();
        self.email = None;
        self.card = None;
        self.last_login = None;
        self.usage = unused::Usage::default();
        self.taken_at = None;
        self.methods = Methods::default();
        self.roles = BTreeSet::new();
        self.review = None;
        self.leaving = None;
        self.lost = BTreeSet::new();
        self.suspensions = Vec::new();
        self.refused_passwords = Vec::new();
        self.keys = None;
        if let Some(record) = &mut self.transfer {
            record.name = None;
            record.second_name = None;
        }
        self.revoke_otp();
        self.attempts = BTreeMap::new();
    }

    /// Returns the password of this login method, if one is set.
    #[must_use]
    pub fn password(&self, method: Method) -> Option<&Password> {
        match method {
            Method::Smartcard => self.card.as_ref().map(|card| &card.password),
            Method::Otp => self
                .otp
                .as_ref()
                .filter(|otp| otp.reset != Some(Reset::Password))
                .map(|otp| &otp.password),
        }
    }

    /// Whether too many failed attempts have locked this login method's password (S12).
    #[must_use]
    pub fn locked(&self, method: Method) -> bool {
        self.attempts.get(&method).is_some_and(Attempts::locked)
    }

    /// Returns the time until which password attempts from `address` must wait, if any.
    #[must_use]
    pub fn wait_until(
        &self,
        method: Method,
        address: Option<IpAddr>,
        now: UnixMs,
    ) -> Option<UnixMs> {
        self.attempts.get(&method)?.wait_until(address, now)
    }

    /// Returns the method's failure counters, creating them if necessary.
    pub(crate) fn attempts_mut(&mut self, method: Method) -> &mut Attempts {
        self.attempts.entry(method).or_default()
    }

    /// Builds a password record with the account's next version number.
    pub(crate) fn next_password(&mut self, verifier: Ciphertext, now: UnixMs) -> Password {
        self.passwords_set = self.passwords_set.saturating_add(1);
        Password {
            verifier,
            version: self.passwords_set,
            set_at: now,
        }
    }
}

/// The data of a new account, from an import or a change request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    /// The user id.
    pub id: AccountId,
    /// The participant. It must exist or be part of the same import.
    pub participant: ParticipantId,
    /// User or delegated administrator.
    pub class: Class,
    /// The person's name.
    pub title: String,
    /// The registered address, if any.
    pub email: Option<String>,
    /// The smartcard's number and its encrypted password hash, if the account has a card.
    pub card: Option<(CardNumber, Ciphertext)>,
    /// The person's roles in applications. Needs rules version 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub roles: BTreeSet<Role>,
    /// The last day with access. Only a change request has one. It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves_on: Option<Day>,
    /// The data from another system. Only an import has it. It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<Box<transfer::Transfer>>,
    /// A machine's first key. Only a change request has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Box<NewKey>>,
}

impl Imported {
    /// Builds the account. `by` lists the people who chose its e-mail address.
    pub(crate) fn into_account(self, now: UnixMs, by: Vec<By>) -> Account {
        let mut account = Account {
            id: self.id,
            participant: self.participant,
            class: self.class,
            title: self.title,
            email: self.email.map(|address| Email::first(address, now, by)),
            status: Status::Active,
            card: None,
            otp: None,
            attempts: BTreeMap::new(),
            passwords_set: 0,
            last_login: None,
            usage: unused::Usage::default(),
            taken_at: None,
            methods: Methods::default(),
            subject: None,
            roles: self.roles,
            leaving: None,
            last_counters: None,
            transfer: None,
            lost: BTreeSet::new(),
            suspensions: Vec::new(),
            import: None,
            review: None,
            refused_passwords: Vec::new(),
            keys: None,
        };
        if let Some((number, verifier)) = self.card {
            account.card = Some(Box::new(Card {
                number,
                password: account.next_password(verifier, now),
            }));
        }
        account
    }
}
