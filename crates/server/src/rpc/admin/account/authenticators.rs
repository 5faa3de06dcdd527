//! Revokes one of an account's authenticators.

use domain::directory::account::Command;
use proto::admin::v1 as admin;

use super::find_account;
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::carry_forward;

pub(super) async fn revoke(
    edge: &Edge,
    call: RpcCall<admin::RevokeAuthenticatorRequest>,
) -> Result<admin::RevokeAuthenticatorResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeAuthenticator {
        account: account.id.clone(),
        token: call.admin_token()?,
        authenticator: convert::authenticator::read_id(&body.authenticator_id, "authenticator_id")?,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::RevokeAuthenticatorResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
