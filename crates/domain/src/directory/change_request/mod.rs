//! Change requests: granting access needs a maker, who requests it, and a checker, who approves it
//! (S34).
//!
//! Delegated administrators handle requests about their users; an operator is the checker if there
//! is no second administrator. Operators handle requests about administrators (R9). They also
//! handle all smartcard registrations, because whoever supplies a card's password hash could choose
//! the password (S25). The `account` module handles the removal of access.

use serde::{Deserialize, Serialize};

mod basis;
mod batch;
mod carry_out;
mod command;
pub mod confirm;
mod decide;
mod erase;
mod limit;

pub(crate) use basis::outdate_grants;
pub use batch::{
    BATCH_MAX, NewAddress, NewChange, NewGrant, StaffChange, batch_refusals, batch_step_up,
};
pub use carry_out::preview;
pub use command::Command;
pub(crate) use decide::apply;
pub use decide::approval_refusal;
pub(crate) use erase::erase_personal_data;
pub(crate) use limit::approves_removal;

use imbl::OrdSet;

use crate::access::approval;
use crate::audit;
use crate::auth::change;
use crate::auth::factor::{Ciphertext, Method};
use crate::directory::account::{By, Class, Imported};
use crate::machine::key::NewKey;
use crate::primitives::digest::{Digest, SetHash};
use crate::primitives::id::{AccountId, CardNumber, ChangeRequestId, ParticipantId};
use crate::primitives::table::{Expires, Expiring, Record};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::sso::role::Role;

/// Maximum waiting requests per participant. As many finished ones are kept. Before rules version 6,
/// it limits both together. Confirmations are counted apart.
pub const REQUESTS_PER_PARTICIPANT_MAX: usize = 2_000;
/// How long a request is kept after it is decided or expires.
pub const KEPT_MS: u64 = 30 * 24 * 3_600_000;
/// Maximum length of a reason, in bytes.
pub const REASON_BYTES_MAX: usize = 512;

/// The requested change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Creates an account.
    Create(Box<Imported>),
    /// Resumes a suspended account.
    Resume,
    /// Clears the failed password attempts of this login method, which unlocks its password.
    Unlock(Method),
    /// Sets or replaces the registered e-mail address.
    SetEmail(String),
    /// Registers a card, replacing any existing one.
    RegisterCard {
        /// The card number.
        number: CardNumber,
        /// The card's password hash, encrypted.
        password: Ciphertext,
    },
    /// Resets the password for two-factor logins. The person authenticates with the existing OTP
    /// channel to set a new one (S26).
    ResetPassword,
    /// Resets the OTP channel. The person authenticates with the existing password to set up a new
    /// one (S26).
    ResetChannel,
    /// Resets password and channel. The account must be initiated again.
    ResetBoth,
    /// Deletes the account permanently. Its id is never reused.
    Delete,
    /// Enables a login method that was disabled for the account.
    AllowMethod(Method),
    /// Grants a role in an application. Needs rules version 5.
    GrantRole(Role),
    /// Sets or clears the last day with access. Needs rules version 6.
    SetLeavingDate(Option<Day>),
    /// Adds a key to a machine. Needs rules version 8.
    AddKey(Box<NewKey>),
    /// Confirms the account's roles and status in an access review. Needs rules version 8.
    ConfirmAccess(Box<confirm::Confirmation>),
}

impl Act {
    /// Returns the kind of the change's audit event.
    #[must_use]
    pub fn kind(&self) -> audit::Kind {
        match self {
            Self::Create(_) => audit::Kind::AccountCreated,
            Self::Resume => audit::Kind::AccountResumed,
            Self::Unlock(_) => audit::Kind::AccountUnlocked,
            Self::SetEmail(_) => audit::Kind::EmailSet,
            Self::RegisterCard { .. } => audit::Kind::CardRegistered,
            Self::ResetPassword => audit::Kind::PasswordReset,
            Self::ResetChannel => audit::Kind::ChannelReset,
            Self::ResetBoth => audit::Kind::OtpRevoked,
            Self::Delete => audit::Kind::AccountDeleted,
            Self::AllowMethod(_) => audit::Kind::MethodsSet,
            Self::GrantRole(_) => audit::Kind::RoleGranted,
            Self::AddKey(_) => audit::Kind::MachineKeyAdded,
            Self::SetLeavingDate(_) => audit::Kind::LeavingDateSet,
            Self::ConfirmAccess(_) => audit::Kind::AccessConfirmed,
        }
    }

    /// Returns the account to create, or `None` if the change is to an existing account.
    pub(crate) fn new_account(&self) -> Option<&Imported> {
        if let Self::Create(account) = self {
            Some(account.as_ref())
        } else {
            None
        }
    }

    /// Whether the change includes a smartcard and its password hash. Only operators issue cards.
    pub(crate) fn brings_card(&self) -> bool {
        match self {
            Self::Create(account) => account.card.is_some(),
            Self::RegisterCard { .. } => true,
            Self::Resume
            | Self::Unlock(_)
            | Self::SetEmail(_)
            | Self::ResetPassword
            | Self::ResetChannel
            | Self::ResetBoth
            | Self::Delete
            | Self::AllowMethod(_)
            | Self::SetLeavingDate(_)
            | Self::AddKey(_)
            | Self::ConfirmAccess(_)
            | Self::GrantRole(_) => false,
        }
    }

    /// Whether the change registers a smartcard for an existing account. Operators handle such
    /// requests, even for users.
    pub(crate) fn is_card(&self) -> bool {
        self.brings_card() && !matches!(self, Self::Create(_))
    }

    /// Whether the maker must state if the old address, password or channel may be compromised. On
    /// a branch, the answer decides whether the change goes on the must-repeat list.
    #[must_use]
    pub fn wants_change_reason(&self) -> bool {
        match self {
            Self::SetEmail(_) | Self::ResetPassword | Self::ResetChannel => true,
            Self::Create(_)
            | Self::Resume
            | Self::Unlock(_)
            | Self::RegisterCard { .. }
            | Self::ResetBoth
            | Self::Delete
            | Self::AllowMethod(_)
            | Self::SetLeavingDate(_)
            | Self::AddKey(_)
            | Self::ConfirmAccess(_)
            | Self::GrantRole(_) => false,
        }
    }

    /// Whether the change resets the password, the OTP channel or both. The people who chose the
    /// account's e-mail address may be barred from that (see `Email::restricts`).
    pub(crate) fn resets(&self) -> bool {
        match self {
            Self::ResetPassword | Self::ResetChannel | Self::ResetBoth => true,
            Self::Create(_)
            | Self::Resume
            | Self::Unlock(_)
            | Self::SetEmail(_)
            | Self::RegisterCard { .. }
            | Self::Delete
            | Self::AllowMethod(_)
            | Self::SetLeavingDate(_)
            | Self::AddKey(_)
            | Self::ConfirmAccess(_)
            | Self::GrantRole(_) => false,
        }
    }
}

/// Returns the digest of a card's password hash (verifier), as the card's issuer supplied it. The
/// checker compares this digest. Verifiers are salted, so it reveals nothing about the password.
#[must_use]
pub fn verifier_digest(verifier: &[u8]) -> Digest {
    Digest::of("tidemark card verifier", &[verifier])
}

/// The decision on a change request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The change was approved and applied.
    Approved,
    /// A checker rejected the request.
    Rejected {
        /// The checker's reason.
        reason: String,
    },
    /// The maker withdrew the request.
    Withdrawn,
}

/// A requested change to an account, which needs a second person's approval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The request's id.
    pub id: ChangeRequestId,
    /// The account to change or create.
    pub account: AccountId,
    /// The account's participant.
    pub participant: ParticipantId,
    /// Whether the account is a user or a delegated administrator. This decides who may be maker
    /// and checker.
    pub class: Class,
    /// The requested change.
    pub act: Act,
    /// The digest of the card's password hash, which `act` holds only encrypted. `None` if the
    /// request includes no card.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifier: Option<Digest>,
    /// A hash of the account fields that the request would change, taken when it was made. It
    /// detects an outdated request. `None` for a new account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<Digest>,
    /// The maker's reason.
    pub reason: String,
    /// Whether the password, OTP channel or e-mail address being replaced may be compromised.
    #[serde(default, skip_serializing_if = "change::Reason::is_default")]
    pub change_reason: change::Reason,
    /// The person who made the request.
    pub maker: By,
    /// The time of creation.
    pub made_at: UnixMs,
    /// The deadline for approval.
    pub expires_at: UnixMs,
    /// The decision, its author and its time, or `None` if undecided.
    pub decided: Option<(Decision, By, UnixMs)>,
}

impl ChangeRequest {
    /// Whether the request is undecided and has not expired.
    #[must_use]
    pub fn open(&self, now: UnixMs) -> bool {
        self.decided.is_none() && now < self.expires_at
    }

    /// Whether the request resets or deletes the account, or replaces a compromised address.
    pub(crate) fn removes_access(&self) -> bool {
        let is_compromised = self.change_reason == change::Reason::LostOrCompromised;
        self.act.resets()
            || self.act == Act::Delete
            || (matches!(self.act, Act::SetEmail(_)) && is_compromised)
    }

    /// Identifies the requests that one person made together.
    #[must_use]
    pub fn batch(&self) -> (UnixMs, &By, bool) {
        (self.made_at, &self.maker, self.is_confirmation())
    }

    /// Whether the request is part of an access review.
    #[must_use]
    pub fn is_confirmation(&self) -> bool {
        matches!(self.act, Act::ConfirmAccess(_))
    }

    /// Returns the operation that an operator signs to approve this request.
    #[must_use]
    pub fn approved_as(&self) -> approval::Act {
        approval::Act::ChangeRequest(self.id, self.content(), self.verifier)
    }

    /// Hashes the request in the form that `as_signed` returns.
    #[must_use]
    pub fn content(&self) -> Digest {
        let encoded = crate::primitives::encoding::encode(&self.as_signed());
        Digest::of("tidemark change request", &[&encoded])
    }

    /// Returns the request without its decision. A card's encrypted password hash is left out too,
    /// because a key rotation may re-encrypt it; its digest in `verifier` stands for it.
    #[must_use]
    pub fn as_signed(&self) -> Self {
        let placeholder = Ciphertext {
            key: 0,
            nonce: [0; 12],
            bytes: Vec::new(),
        };
        let mut normalised = Self {
            decided: None,
            ..self.clone()
        };
        match &mut normalised.act {
            Act::RegisterCard { password, .. } => *password = placeholder,
            Act::Create(account) => {
                if let Some((_, password)) = &mut account.card {
                    *password = placeholder;
                }
            }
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
            | Act::GrantRole(_) => {}
        }
        normalised
    }
}

impl Record for ChangeRequest {
    type Key = ChangeRequestId;
    const TABLE: &'static str = "change request";
    fn key(&self) -> ChangeRequestId {
        self.id
    }
}

impl Expires for ChangeRequest {
    fn expires(&self) -> UnixMs {
        let ended = self
            .decided
            .as_ref()
            .map_or(self.expires_at, |(_, _, at)| *at);
        ended.plus(KEPT_MS)
    }
}

/// All change requests, with an index by participant.
#[derive(Debug, Clone, Default)]
pub struct ChangeRequests {
    all: Expiring<ChangeRequest>,
    by_participant: OrdSet<(ParticipantId, ChangeRequestId)>,
}

impl ChangeRequests {
    /// The request with this id.
    #[must_use]
    pub fn get(&self, id: &ChangeRequestId, now: UnixMs) -> Option<&ChangeRequest> {
        self.all.get(id, now)
    }

    /// All requests, by id.
    pub fn iter(&self) -> impl Iterator<Item = &ChangeRequest> {
        self.all.iter()
    }

    /// Returns a participant's requests in id order.
    pub fn of_participant<'a>(
        &'a self,
        participant: &ParticipantId,
        now: UnixMs,
    ) -> impl Iterator<Item = &'a ChangeRequest> + use<'a> {
        let participant = participant.clone();
        self.by_participant
            .range((participant.clone(), ChangeRequestId([0; 16]))..)
            .take_while(move |(owner, _)| *owner == participant)
            .filter_map(move |(_, id)| self.all.get(id, now))
    }

    pub(crate) fn set(&mut self, request: ChangeRequest) {
        self.by_participant
            .insert((request.participant.clone(), request.id));
        self.all.set(request);
    }

    /// Modifies a request. The closure must not change its participant.
    pub(crate) fn change(&mut self, id: &ChangeRequestId, change: impl FnOnce(&mut ChangeRequest)) {
        self.all.change(id, change);
    }

    pub(crate) fn remove_ended(&mut self, now: UnixMs, limit: usize) {
        for request in self.all.remove_ended(now, limit) {
            self.by_participant
                .remove(&(request.participant.clone(), request.id));
        }
    }

    pub(crate) fn hash(&self) -> &SetHash {
        let Self {
            all,
            by_participant: _, // An index of `all`.
        } = self;
        all.hash()
    }
}
