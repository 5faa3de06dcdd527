//! Self-service commands: password change, changes to authenticators, and step-up.

use serde::{Deserialize, Serialize};

mod authenticators;
mod carry_out;
pub(crate) mod compromise;
mod confirm_email;

pub use authenticators::Operation;
pub(crate) use authenticators::check_new_channel;
pub(crate) use carry_out::{apply, count_failure, own_procedure, use_step_up};
pub(crate) use confirm_email::mark_confirmed;

use crate::access::keys::ciphertext::in_channel;
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::audit::{self};
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::authenticator::passkey::Assertion;
use crate::auth::card::CardRejection;
use crate::auth::factor::{CardProof, Ciphertext, CodeProof, Factor, NewChannel, Verdict};
use crate::auth::initiation::SetUpTarget;
use crate::auth::token::TokenId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, ChangeRequestId, FrontEndId, ProcedureId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;

/// Maximum number of 2FA set-ups, step-ups and channel replacements in progress on a line.
pub const PROCEDURES_MAX: usize = 200_000;
/// The number of wrong codes that ends a 2FA set-up, step-up or channel replacement.
pub const TRIES_MAX: u8 = 5;

/// The reason for changing a factor or an e-mail address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// A routine change.
    Routine,
    /// The old value is lost or compromised. On a branch, the change goes on the must-repeat list.
    /// This is the default, because a needless item on that list is better than a stolen credential
    /// that works again after rollover.
    #[default]
    LostOrCompromised,
}

impl Reason {
    /// Whether this is the reason assumed when none is given.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// An operation that needs a step-up (a fresh proof of the second factor), with its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Replacing the OTP channel.
    ReplaceChannel,
    /// A delegated administrator approves a change request.
    ApproveChange(ChangeRequestId),
    /// A delegated administrator issues a spoken code for an account.
    IssueActivation(AccountId),
    /// A delegated administrator approves the set of change requests that has this digest.
    ApproveChanges(Digest),
    /// Confirming the e-mail address that was set at this time. Its code is always mailed, whatever
    /// the channel. It needs rules version 5.
    ConfirmEmail(UnixMs),
    /// One `Operation` that needs a step-up. It needs rules version 5.
    ManageAuthenticators,
    /// A delegated administrator issues the spoken codes of the set of accounts that has this
    /// digest. It needs rules version 7.
    IssueActivations(Digest),
}

/// An operation that one call has started and another must complete: a 2FA set-up, a step-up or a
/// channel replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Procedure {
    /// The id of this operation in progress.
    pub id: ProcedureId,
    /// The account that started the operation.
    pub account: AccountId,
    /// The front end that started the operation. No other front end may continue it.
    pub front_end: FrontEndId,
    /// The number of wrong codes so far.
    pub tries: u8,
    /// When the unfinished operation expires.
    pub ends_at: UnixMs,
    /// Whether this is a 2FA set-up, a step-up or a channel replacement, with its data.
    pub kind: Kind,
}

/// The kind of operation in progress, with its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// An initiation, or a set-up after a reset, whose activation codes have been verified.
    SetUp {
        /// The factor to confirm.
        setting: SetUpTarget,
        /// The account's `passwords_set` counter when the set-up began. If a password is changed or
        /// revoked meanwhile, the set-up can no longer be completed.
        passwords_set: u64,
    },
    /// A step-up that authorises one operation for one token.
    StepUp {
        /// The token that requested the step-up.
        token: TokenId,
        /// The operation to authorise.
        act: Act,
        /// The encrypted code that was sent, if the channel is e-mail.
        code: Option<Ciphertext>,
        /// The challenge for a card to sign.
        #[serde(with = "serde_bytes")]
        nonce: [u8; 16],
        /// Whether the second factor has been verified.
        verified: bool,
        /// The factor that verified it. Recorded only for `Act::ManageAuthenticators`.
        #[serde(default, skip_serializing_if = "Factor::is_default")]
        factor: Factor,
    },
    /// A channel replacement for which the current factors have been verified.
    Replacement {
        /// The token that started the replacement.
        token: TokenId,
        /// The new channel, which is not confirmed yet.
        channel: NewChannel,
        /// The reason for the replacement.
        reason: Reason,
        /// Whether the account keeps its other apps and its mailbox.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_addition: bool,
    },
}

impl Record for Procedure {
    type Key = ProcedureId;
    const TABLE: &'static str = "procedure";
    fn key(&self) -> ProcedureId {
        self.id
    }
}

impl Expires for Procedure {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// Commands with which people change their own factors, or step up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Changes the password of the token's login method (S19).
    Password {
        /// The caller's token.
        token: TokenId,
        /// The result of checking the current password.
        verdict: Verdict,
        /// The encrypted hash of the new password.
        password: Ciphertext,
        /// The reason for the change.
        reason: Reason,
        /// For a compromised password, the authenticators that the owner confirmed; `None` if the
        /// front end did not ask. It needs rules version 6.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<Vec<AuthenticatorId>>,
        /// Whether the server found the new password among the account's refused ones. It needs rules
        /// version 8.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_refused: bool,
    },
    /// Starts a step-up.
    BeginStepUp {
        /// The id for the new step-up.
        procedure: ProcedureId,
        /// The caller's token.
        token: TokenId,
        /// The operation to authorise.
        act: Act,
        /// The encrypted code to send, if the channel is e-mail.
        code: Option<Ciphertext>,
        /// The challenge for a card to sign.
        #[serde(with = "serde_bytes")]
        nonce: [u8; 16],
    },
    /// Completes a step-up with a code from the current channel, or with the card.
    VerifyStepUp {
        /// The step-up's id.
        procedure: ProcedureId,
        /// The caller's token.
        token: TokenId,
        /// The result of the server's check of the second factor.
        proof: StepUpProof,
    },
    /// Starts replacing the OTP channel.
    BeginReplacement {
        /// The id to give this channel replacement.
        procedure: ProcedureId,
        /// The caller's token.
        token: TokenId,
        /// The verified step-up, which this command consumes.
        step_up: ProcedureId,
        /// The result of checking the account's current password for OTP logins.
        verdict: Verdict,
        /// The channel to set up.
        channel: NewChannel,
        /// The reason for the replacement.
        reason: Reason,
    },
    /// Confirms the new channel with one of its codes. It replaces every authenticator except
    /// passkeys.
    ConfirmReplacement {
        /// The id of the channel replacement in progress.
        procedure: ProcedureId,
        /// The caller's token.
        token: TokenId,
        /// The result of checking the new channel's code.
        proof: CodeProof,
    },
    /// Changes the person's authenticators or recovery codes. It needs rules version 5.
    Authenticators {
        /// The caller's token.
        token: TokenId,
        /// The change.
        operation: Operation,
    },
}

/// The result of the server's check of the second factor in a step-up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepUpProof {
    /// A code from the current channel.
    Code(CodeProof),
    /// A card that signed the step-up's nonce; `None` if verification failed.
    Card(Option<CardProof>),
    /// A card that the server rejected, with the reason for the audit trail. It needs rules version
    /// 2 (see `apply::rules`).
    RejectedCard(CardRejection),
    /// A passkey that signed the step-up's challenge; `None` if verification failed. It needs rules
    /// version 5.
    Passkey(Option<Assertion>),
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Password { password, .. } => declare(
                "ChangePassword",
                audit::Kind::PasswordChanged,
                Removes::Authenticators,
            )
            .encrypted([password]),
            Self::BeginStepUp { code, .. } => {
                declare("BeginStepUp", audit::Kind::StepUpBegun, Nothing).encrypted(code)
            }
            Self::VerifyStepUp { .. } => {
                declare("VerifyStepUp", audit::Kind::StepUpVerified, Nothing).plain()
            }
            Self::BeginReplacement { channel, .. } => declare(
                "BeginReplaceChannel",
                audit::Kind::ReplacementBegun,
                Nothing,
            )
            .encrypted(in_channel(channel).map(|(_, value)| value)),
            Self::ConfirmReplacement { .. } => declare(
                "ConfirmReplaceChannel",
                audit::Kind::ChannelReplaced,
                Removes::Accounts,
            )
            .plain(),
            Self::Authenticators { operation, .. } => operation.descriptor(),
        }
    }

    fn token(&self) -> &TokenId {
        match self {
            Self::Password { token, .. }
            | Self::BeginStepUp { token, .. }
            | Self::VerifyStepUp { token, .. }
            | Self::BeginReplacement { token, .. }
            | Self::Authenticators { token, .. }
            | Self::ConfirmReplacement { token, .. } => token,
        }
    }
}
