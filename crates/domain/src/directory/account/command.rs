//! The commands that administer accounts.

use serde::{Deserialize, Serialize};

use super::{Imported, import, review};
use crate::access::keys::ciphertext::imported_card_verifier;
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::audit::Kind;
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::{Ciphertext, Method};
use crate::auth::token::TokenId;
use crate::directory::participant::Participant;
use crate::primitives::digest::Digest;
use crate::primitives::id::AccountId;
use crate::primitives::time::UnixMs;
use crate::sso::role::Role;

/// An account administration command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Records an operator's approval of an import. The rows can be imported once enough operators
    /// have approved the same `terms`.
    ApproveImport {
        /// The import to approve.
        terms: import::Terms,
    },
    /// Atomically creates the participants and accounts in one part of an approved import.
    Import {
        /// The participants. Only id and name are used, and existing ones are left unchanged.
        participants: Vec<Participant>,
        /// The accounts. If one already exists, the entry is rejected.
        accounts: Vec<Imported>,
        /// Which part of which approved import these rows are. Absent in log entries written by
        /// older versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        part: Option<import::Part>,
    },
    /// Atomically grants roles to existing accounts, as one part of an approved import.
    ImportRoles {
        /// The accounts and their new roles. A role that is already held is skipped.
        grants: Vec<(AccountId, Role)>,
        /// The import's id, from `Terms::id`.
        import: Digest,
        /// The part's position, from 0. The last part uses up the approvals.
        index: u32,
    },
    /// Removes a role at once, and logs the person out of the application's client.
    RemoveRole {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The role to remove.
        role: Role,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Suspends the account at once and ends its tokens.
    Suspend {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// The leader suspends accounts whose leaving date is over. It needs rules version 6.
    SuspendLeavers,
    /// The leader warns those of one firm's accounts that are unused. It needs rules version 8.
    WarnUnused {
        /// The accounts.
        accounts: Vec<AccountId>,
        /// In the firm's first entry of a pass, the number of its accounts in all entries.
        total: Option<u32>,
    },
    /// The leader suspends those accounts that are unused after a warning. It needs rules version 8.
    SuspendUnused(Vec<AccountId>),
    /// Suspends the account, and ends its logins, credentials and waiting requests. It needs rules
    /// version 6.
    ReportStolen {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Removes the password and the OTP channel. The account must be initiated again.
    RevokeOtp {
        /// The target account.
        account: AccountId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Removes one authenticator, even the last, and ends the account's tokens. It needs rules
    /// version 5.
    RevokeAuthenticator {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The authenticator to remove.
        authenticator: AuthenticatorId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Revokes the card and ends the account's tokens.
    RevokeCard {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Disables one of the account's login methods, at once or from a given time.
    DisableMethod {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The method to disable.
        method: Method,
        /// The time from which the method is disabled, or `None` to disable it at once.
        from: Option<UnixMs>,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Changes the person's name.
    SetTitle {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The new name.
        title: String,
        /// The account's expected etag, if the caller sent one.
        seen: Option<Digest>,
    },
    /// Creates or renames a participant.
    SetParticipant {
        /// The participant. Only id and name are used.
        participant: Participant,
        /// Whether to create the participant. If false, it must exist.
        new: bool,
        /// The participant's expected etag, if the caller sent one.
        seen: Option<Digest>,
    },
    /// Stores a spoken code, which the person enters together with the mailed activation code.
    IssueActivationCode {
        /// The target account.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The spoken code, encrypted.
        code: Ciphertext,
    },
    /// Ends the account's tokens (S33).
    EndTokens {
        /// The target account.
        account: AccountId,
        /// The token to end, or `None` for all.
        one: Option<TokenId>,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The reason, for the audit trail. Empty in entries written by older versions.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
    },
    /// Records that a second person has reviewed a removal of access.
    Review {
        /// The removal that was reviewed.
        act: review::ReviewId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
    },
    /// The leader reminds administrators of their access review. It needs rules version 8.
    RemindOfAccessReviews,
    /// Stores the spoken codes of several accounts, or none if one is refused. It needs rules
    /// version 7.
    IssueActivationCodes {
        /// Each account, with its encrypted code.
        codes: Vec<(AccountId, Ciphertext)>,
        /// The administrator's token.
        token: TokenId,
    },
    /// Removes a machine's key at once, and ends the tokens that it obtained. It needs rules version 8.
    RemoveKey {
        /// The machine.
        account: AccountId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The key's id.
        key: Digest,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// The leader warns firms of keys that expire soon. It needs rules version 8.
    WarnOfKeyExpiry,
}

impl Command {
    /// The id of the account or participant that the command is about.
    #[must_use]
    pub fn subject(&self) -> Option<String> {
        match self {
            Self::Suspend { account, .. }
            | Self::RevokeOtp { account, .. }
            | Self::RevokeAuthenticator { account, .. }
            | Self::ReportStolen { account, .. }
            | Self::RevokeCard { account, .. }
            | Self::RemoveKey { account, .. }
            | Self::RemoveRole { account, .. }
            | Self::DisableMethod { account, .. }
            | Self::SetTitle { account, .. }
            | Self::IssueActivationCode { account, .. }
            | Self::EndTokens { account, .. } => Some(account.to_string()),
            Self::SetParticipant { participant, .. } => Some(participant.id.to_string()),
            Self::ApproveImport { .. }
            | Self::Import { .. }
            | Self::ImportRoles { .. }
            | Self::SuspendLeavers
            | Self::WarnUnused { .. }
            | Self::SuspendUnused(_)
            | Self::WarnOfKeyExpiry
            | Self::IssueActivationCodes { .. }
            | Self::RemindOfAccessReviews
            | Self::Review { .. } => None,
        }
    }

    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::ApproveImport { .. } => {
                declare("ApproveImport", Kind::ActApproved, Nothing).plain()
            }
            Self::Import { accounts, .. } => {
                let transfers = accounts.iter().filter_map(|row| row.transfer.as_ref());
                declare("Import", Kind::AccountsImported, Nothing).encrypted(
                    accounts
                        .iter()
                        .filter_map(imported_card_verifier)
                        .chain(transfers.flat_map(|one| one.secrets())),
                )
            }
            Self::ImportRoles { .. } => {
                declare("ImportRoles", Kind::AccountsImported, Nothing).plain()
            }
            Self::RemoveRole { .. } => {
                declare("RemoveRole", Kind::RoleRemoved, Removes::Accounts).plain()
            }
            Self::Suspend { .. } => {
                declare("Suspend", Kind::AccountSuspended, Removes::Accounts).plain()
            }
            Self::SuspendLeavers => {
                declare("SuspendLeavers", Kind::AccountSuspended, Removes::Accounts).plain()
            }
            Self::WarnUnused { .. } => declare("WarnUnused", Kind::UnusedWarned, Nothing).plain(),
            Self::SuspendUnused(_) => {
                declare("SuspendUnused", Kind::AccountSuspended, Removes::Accounts).plain()
            }
            Self::ReportStolen { .. } => declare(
                "ReportAccountStolen",
                Kind::AccountReportedStolen,
                Removes::Accounts,
            )
            .plain(),
            Self::RevokeOtp { .. } => {
                declare("RevokeOtp", Kind::OtpRevoked, Removes::Accounts).plain()
            }
            Self::RevokeAuthenticator { .. } => declare(
                "RevokeAuthenticator",
                Kind::AuthenticatorRemoved,
                Removes::Accounts,
            )
            .plain(),
            Self::RemoveKey { .. } => declare(
                "RemoveMachineKey",
                Kind::MachineKeyRemoved,
                Removes::Accounts,
            )
            .plain(),
            Self::WarnOfKeyExpiry => {
                declare("WarnOfKeyExpiry", Kind::MachineKeyExpiring, Nothing).plain()
            }
            Self::RevokeCard { .. } => {
                declare("RevokeCard", Kind::CardRevoked, Removes::Accounts).plain()
            }
            Self::DisableMethod { .. } => {
                declare("DisableMethod", Kind::MethodsSet, Removes::Accounts).plain()
            }
            Self::SetTitle { .. } => declare("SetTitle", Kind::AccountRenamed, Nothing).plain(),
            Self::SetParticipant { .. } => {
                declare("SetParticipant", Kind::ParticipantSet, Nothing).plain()
            }
            // It ends only tokens or single-use codes, none of which survives dropped history.
            Self::IssueActivationCode { code, .. } => {
                declare("IssueActivationCode", Kind::ActivationIssued, Nothing).encrypted([code])
            }
            // It ends only tokens or single-use codes, none of which survives dropped history.
            Self::IssueActivationCodes { codes, .. } => {
                declare("IssueActivationCodes", Kind::ActivationIssued, Nothing)
                    .encrypted(codes.iter().map(|(_, code)| code))
            }
            // It ends only tokens or single-use codes, none of which survives dropped history.
            Self::EndTokens { .. } => declare("EndTokens", Kind::TokensEnded, Nothing).plain(),
            Self::Review { .. } => declare("ReviewAct", Kind::ActReviewed, Nothing).plain(),
            Self::RemindOfAccessReviews => {
                declare("RemindOfAccessReviews", Kind::AccessReviewDue, Nothing).plain()
            }
        }
    }
}
