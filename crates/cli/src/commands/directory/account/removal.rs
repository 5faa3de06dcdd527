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
use crate::operator::Operator;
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
            Self::Otp => format!("revoke the two-factor login of {account}"),
            Self::Tokens => format!("end the tokens of {account}"),
            Self::Authenticator(id) => format!("revoke authenticator {id} of {account}"),
            Self::Role(role) => format!("remove {role} from {account}"),
        }
    }

    async fn apply(self, node: Operator, flags: &AccountChange) -> Result<(), Failure> {
        let name = find(&node, &flags.account).await?.name;
        let change = &flags.change;
        match self {
            Self::Suspension => {
                let message = SuspendAccountRequest {
                    name,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Card => {
                let message = RevokeCardRequest {
                    name,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Otp => {
                let message = RevokeFactorOnMainLineRequest {
                    name,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Tokens => {
                let message = EndAccountTokensRequest {
                    name,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Authenticator(id) => {
                let message = RevokeAuthenticatorRequest {
                    name,
                    authenticator_id: id.to_string(),
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Role(role) => {
                let message = RemoveRoleRequest {
                    name,
                    role: role.to_string(),
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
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
