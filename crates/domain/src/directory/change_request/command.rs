//! The commands that create and decide change requests.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::confirm::NewConfirmation;
use super::{Act, Decision, NewAddress, NewGrant, StaffChange};
use crate::access::keys::ciphertext::requested_card_verifier;
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::audit;
use crate::auth::change;
use crate::auth::token::TokenId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, ChangeRequestId};

/// A command that creates or decides a change request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a request.
    Make {
        /// The new request's id.
        id: ChangeRequestId,
        /// The account to change or create.
        account: AccountId,
        /// The requested change.
        act: Act,
        /// The `verifier_digest` of the card's password hash. `None` if the request includes no
        /// card.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        verifier: Option<Digest>,
        /// The maker's reason.
        reason: String,
        /// Whether the password, OTP channel or e-mail address being replaced may be compromised.
        #[serde(default, skip_serializing_if = "change::Reason::is_default")]
        change_reason: change::Reason,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
        /// The account's expected etag, if the maker sent one.
        seen: Option<Digest>,
    },
    /// Approves a request and applies the change.
    Approve {
        /// The request's id.
        id: ChangeRequestId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
    },
    /// Rejects a request.
    Reject {
        /// The request's id.
        id: ChangeRequestId,
        /// The checker's reason.
        reason: String,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
    },
    /// Withdraws the sender's own request.
    Withdraw {
        /// The request's id.
        id: ChangeRequestId,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
    },
    /// Creates a request to set each e-mail address, or none if one is refused.
    MakeAddresses {
        /// The users and their new addresses.
        addresses: Vec<NewAddress>,
        /// The maker's reason.
        reason: String,
        /// The administrator's token.
        token: TokenId,
    },
    /// Creates a request to grant each role, or none if one is refused.
    MakeGrants {
        /// The users and their new roles.
        grants: Vec<NewGrant>,
        /// The maker's reason.
        reason: String,
        /// The administrator's token.
        token: TokenId,
    },
    /// Creates a request for each joiner or leaver, or none if one is refused.
    MakeStaffChanges {
        /// The joiners and leavers.
        changes: Vec<StaffChange>,
        /// The maker's reason.
        reason: String,
        /// The administrator's token.
        token: TokenId,
    },
    /// Creates a request to confirm each account's access, or none if one is refused.
    MakeConfirmations {
        /// The accounts, as the maker saw them.
        accounts: Vec<NewConfirmation>,
        /// The maker's reason.
        reason: String,
        /// The administrator's token, or `None` for an operator.
        token: Option<TokenId>,
    },
    /// Decides all of the requests alike, or none if one is refused. An approval leaves out the
    /// confirmations of accounts that have changed.
    DecideMany {
        /// The requests' ids.
        ids: BTreeSet<ChangeRequestId>,
        /// The decision.
        decision: Decision,
        /// The administrator's token.
        token: TokenId,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Make { act, .. } => {
                declare("MakeChangeRequest", audit::Kind::ChangeRequested, Nothing)
                    .encrypted(requested_card_verifier(act))
            }
            Self::Approve { .. } => declare(
                "ApproveChangeRequest",
                audit::Kind::ChangeApproved,
                Removes::Accounts,
            )
            .plain(),
            Self::Reject { .. } => {
                declare("RejectChangeRequest", audit::Kind::ChangeRejected, Nothing).plain()
            }
            Self::Withdraw { .. } => declare(
                "WithdrawChangeRequest",
                audit::Kind::ChangeWithdrawn,
                Nothing,
            )
            .plain(),
            Self::MakeAddresses { .. } => {
                declare("CreateEmailRequests", audit::Kind::ChangeRequested, Nothing).plain()
            }
            Self::MakeGrants { .. } => {
                declare("CreateRoleRequests", audit::Kind::ChangeRequested, Nothing).plain()
            }
            // An administrator cannot register a card, so no joiner has an encrypted value.
            Self::MakeStaffChanges { .. } => {
                declare("CreateStaffRequests", audit::Kind::ChangeRequested, Nothing).plain()
            }
            Self::MakeConfirmations { .. } => declare(
                "CreateConfirmationRequests",
                audit::Kind::ChangeRequested,
                Nothing,
            )
            .plain(),
            Self::DecideMany { decision, .. } => {
                let kind = match decision {
                    Decision::Approved => audit::Kind::ChangeApproved,
                    Decision::Rejected { .. } => audit::Kind::ChangeRejected,
                    Decision::Withdrawn => audit::Kind::ChangeWithdrawn,
                };
                declare("DecideChangeRequests", kind, Removes::Accounts).plain()
            }
        }
    }

    pub(super) fn token(&self) -> Option<&TokenId> {
        match self {
            Self::Make { token, .. }
            | Self::MakeConfirmations { token, .. }
            | Self::Approve { token, .. }
            | Self::Reject { token, .. }
            | Self::Withdraw { token, .. } => token.as_ref(),
            Self::MakeAddresses { token, .. }
            | Self::MakeGrants { token, .. }
            | Self::MakeStaffChanges { token, .. }
            | Self::DecideMany { token, .. } => Some(token),
        }
    }
}
