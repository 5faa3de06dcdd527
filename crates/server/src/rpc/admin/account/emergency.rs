//! `EmergencyService`: removes access on the main line, even while a branch is open.

use domain::Carry;
use domain::directory::account::Command;
use proto::operator::v1 as operator;

use super::{find_account, roles, stolen};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::admin::participant;
use crate::rpc::carry_forward;
use crate::rpc::service;

service! {
    unary: [
        suspend_on_main,
        report_stolen_on_main,
        suspend_participant_on_main,
        revoke_on_main,
        revoke_authenticator_on_main,
        remove_role_on_main,
    ],
}

/// Builds the notice that an operator sees after a change on the main line. If a branch is open,
/// the notice also says how the removal reaches it.
fn main_line_notice(edge: &Edge) -> String {
    let notice = edge.notice_text(Carry::CarriedForward);
    let main = edge.node().main().state();
    match &main.header().paused_for {
        None => notice,
        Some(session) => format!(
            "{notice} Session {session} is on a branch, which holds this removal once the secondary \
             has it. To confirm that, run the command again with --both-lines."
        ),
    }
}

async fn suspend_on_main(
    edge: &Edge,
    call: RpcCall<operator::SuspendOnMainLineRequest>,
) -> Result<operator::SuspendOnMainLineResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::Suspend {
        account: account.id.clone(),
        token: None,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(operator::SuspendOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge),
    })
}

async fn report_stolen_on_main(
    edge: &Edge,
    call: RpcCall<operator::ReportAccountStolenOnMainLineRequest>,
) -> Result<operator::ReportAccountStolenOnMainLineResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::ReportStolen {
        account: account.id.clone(),
        token: None,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(operator::ReportAccountStolenOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge),
        next_steps: stolen::next_steps(&account),
    })
}

async fn suspend_participant_on_main(
    edge: &Edge,
    call: RpcCall<operator::SuspendParticipantOnMainLineRequest>,
) -> Result<operator::SuspendParticipantOnMainLineResponse, Refusal> {
    let body = &call.body;
    let request = (body.request_id.as_str(), body.validate_only);
    let about = (body.name.as_str(), body.reason.as_str());
    let (carry, _) = participant::propose_suspension(edge, &call, request, about).await?;
    Ok(operator::SuspendParticipantOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge),
    })
}

async fn revoke_on_main(
    edge: &Edge,
    call: RpcCall<operator::RevokeFactorOnMainLineRequest>,
) -> Result<operator::RevokeFactorOnMainLineResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeOtp {
        account: account.id.clone(),
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(operator::RevokeFactorOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: match carry {
            Carry::CarriedForward => main_line_notice(edge),
            // The operator chose the branch, with the `tidemark-line` header.
            Carry::DiscardedAtRollover => edge.notice_text(carry),
        },
    })
}

async fn revoke_authenticator_on_main(
    edge: &Edge,
    call: RpcCall<operator::RevokeAuthenticatorOnMainLineRequest>,
) -> Result<operator::RevokeAuthenticatorOnMainLineResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeAuthenticator {
        account: account.id.clone(),
        token: None,
        authenticator: convert::authenticator::read_id(&body.authenticator_id, "authenticator_id")?,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(operator::RevokeAuthenticatorOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge),
    })
}

async fn remove_role_on_main(
    edge: &Edge,
    call: RpcCall<operator::RemoveRoleOnMainLineRequest>,
) -> Result<operator::RemoveRoleOnMainLineResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::RemoveRole {
        account: account.id.clone(),
        token: None,
        role: roles::read_removed((&state, edge.now(&state)), &account, &body.role)?,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(operator::RemoveRoleOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge),
    })
}
