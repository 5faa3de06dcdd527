//! The `account` commands that remove access, when they run with `--both-lines`.

use domain::sso::role::Role;
use proto::admin::v1::{
    EndAccountTokensRequest, RemoveRoleRequest, RevokeAuthenticatorRequest, RevokeCardRequest,
    SuspendAccountRequest,
};
use proto::operator::v1::RevokeFactorOnMainLineRequest;

use super::person_args::AccountChange;
use super::shown::find;
use crate::commands::{already, both_lines};
use crate::exit::Failure;
use crate::operator::{Operator, send};
use crate::render::Output;

/// The access to remove from an account.
#[derive(Clone, Copy)]
pub(super) enum AccountRemoval<'a> {
    Suspension,
    Card,
    Otp,
    Tokens,
    Authenticator(u64),
    Role(&'a Role),
}

impl AccountRemoval<'_> {
    fn describe(self, account: &str) -> String {
        match self {
            Self::Suspension => format!("suspend {account}"),
            Self::Card => format!("revoke the card of {account}"),
            Self::Otp => format!("revoke the OTP of {account}"),
            Self::Tokens => format!("end the tokens of {account}"),
            Self::Authenticator(id) => format!("revoke authenticator {id} of {account}"),
            Self::Role(role) => format!("remove {role} from {account}"),
        }
    }

    async fn apply(self, node: Operator, flags: &AccountChange) -> Result<(), Failure> {
        let name = find(&node, &flags.account).await?.name;
        let (change, validate_only) = (&flags.change, flags.change.dry_run);
        match self {
            Self::Suspension => {
                let message = SuspendAccountRequest {
                    name,
                    validate_only,
                    ..Default::default()
                };
                send!(node.account().suspend_account(message), change).map(drop)
            }
            Self::Card => {
                let message = RevokeCardRequest {
                    name,
                    validate_only,
                    ..Default::default()
                };
                send!(node.account().revoke_card(message), change).map(drop)
            }
            Self::Otp => {
                let message = RevokeFactorOnMainLineRequest {
                    name,
                    validate_only,
                    ..Default::default()
                };
                send!(node.emergency().revoke_factor_on_main_line(message), change).map(drop)
            }
            Self::Tokens => {
                let message = EndAccountTokensRequest {
                    name,
                    validate_only,
                    ..Default::default()
                };
                send!(node.account().end_account_tokens(message), change).map(drop)
            }
            Self::Authenticator(id) => {
                let message = RevokeAuthenticatorRequest {
                    name,
                    authenticator_id: id.to_string(),
                    validate_only,
                    ..Default::default()
                };
                send!(node.account().revoke_authenticator(message), change).map(drop)
            }
            Self::Role(role) => {
                let message = RemoveRoleRequest {
                    name,
                    role: role.to_string(),
                    validate_only,
                    ..Default::default()
                };
                send!(node.account().remove_role(message), change).map(drop)
            }
        }
    }
}

pub(super) async fn on_both_lines(
    flags: &AccountChange,
    removal: AccountRemoval<'_>,
    output: Output,
) -> Result<(), Failure> {
    let act = removal.describe(&flags.account);
    let remove = |node| removal.apply(node, flags);
    let result = both_lines::run((&flags.connection, &flags.change), &act, output, remove).await;
    already(&flags.change, result, output)
}
