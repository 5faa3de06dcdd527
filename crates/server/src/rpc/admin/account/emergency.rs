//! `EmergencyService`: removes access on the main line, even while a branch is open.

use domain::Carry;
use domain::directory::account::Command;
use proto::operator::v1 as operator;
use proto::operator::v1::emergency_service_server::EmergencyService;

use super::named;
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::admin::participant;
use crate::rpc::carry_forward;
use crate::rpc::service;

service! {
    impl EmergencyService;
    fn suspend_on_main_line(operator::SuspendOnMainLineRequest)
        -> operator::SuspendOnMainLineResponse = suspend_on_main;
    fn suspend_participant_on_main_line(operator::SuspendParticipantOnMainLineRequest)
        -> operator::SuspendParticipantOnMainLineResponse = suspend_participant_on_main;
    fn revoke_factor_on_main_line(operator::RevokeFactorOnMainLineRequest)
        -> operator::RevokeFactorOnMainLineResponse = revoke_on_main;
}

/// Builds the operator's notice after a main-line change. If a branch is open, the notice also asks
/// for `branch_action` on the branch.
fn main_line_notice(edge: &Edge, there: &str) -> String {
    let said = edge.notice_text(Carry::CarriedForward);
    match edge.node().main().state().header().fence.clone() {
        None => said,
        Some(session) => format!(
            "{said} Session {session} is on a branch: {there} there, at the centre that serves."
        ),
    }
}

async fn suspend_on_main(
    edge: &Edge,
    ask: RpcCall<operator::SuspendOnMainLineRequest>,
) -> Result<operator::SuspendOnMainLineResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::Suspend {
        account: account.id.clone(),
        token: None,
        reason: ask.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(operator::SuspendOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge, "do the same"),
    })
}

async fn suspend_participant_on_main(
    edge: &Edge,
    ask: RpcCall<operator::SuspendParticipantOnMainLineRequest>,
) -> Result<operator::SuspendParticipantOnMainLineResponse, Refusal> {
    let body = &ask.body;
    let request = (body.request_id.as_str(), body.validate_only);
    let about = (body.name.as_str(), body.reason.as_str());
    let (carry, _) = participant::suspended(edge, &ask, request, about).await?;
    Ok(operator::SuspendParticipantOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge, "do the same"),
    })
}

async fn revoke_on_main(
    edge: &Edge,
    ask: RpcCall<operator::RevokeFactorOnMainLineRequest>,
) -> Result<operator::RevokeFactorOnMainLineResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeOtp {
        account: account.id.clone(),
        reason: ask.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(operator::RevokeFactorOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge, "switch the account's OTP off and end its tokens"),
    })
}
