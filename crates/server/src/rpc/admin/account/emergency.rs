//! `EmergencyService`: what operators take away on the main line, even while a branch is open.

use domain::Carry;
use domain::directory::account::Command;
use proto::operator::v1 as operator;
use proto::operator::v1::emergency_service_server::EmergencyService;
use tonic::Request;

use super::{Answered, named, reason};
use crate::convert;
use crate::convert::carry_forward;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::Ask;
use crate::rpc::admin::participant;
use crate::rpc::answered;

#[tonic::async_trait]
impl EmergencyService for Edge {
    async fn suspend_on_main_line(
        &self,
        request: Request<operator::SuspendOnMainLineRequest>,
    ) -> Answered<operator::SuspendOnMainLineResponse> {
        answered!(self, request, suspend_on_main)
    }

    async fn suspend_participant_on_main_line(
        &self,
        request: Request<operator::SuspendParticipantOnMainLineRequest>,
    ) -> Answered<operator::SuspendParticipantOnMainLineResponse> {
        answered!(self, request, suspend_participant_on_main)
    }

    async fn revoke_factor_on_main_line(
        &self,
        request: Request<operator::RevokeFactorOnMainLineRequest>,
    ) -> Answered<operator::RevokeFactorOnMainLineResponse> {
        answered!(self, request, revoke_on_main)
    }
}

/// What an operator is told after an act on the main line, and is to do where people log in on
/// another.
fn main_line_notice(edge: &Edge, there: &str) -> String {
    let said = convert::notice_text(Carry::CarriedForward);
    match edge.node().main().state().header().fence.clone() {
        None => said,
        Some(session) => format!(
            "{said} Session {session} is on a branch: {there} there, at the centre that serves."
        ),
    }
}

async fn suspend_on_main(
    edge: &Edge,
    ask: Ask<operator::SuspendOnMainLineRequest>,
) -> Result<operator::SuspendOnMainLineResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.fresh(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::Suspend {
        account: account.id.clone(),
        token: None,
        reason: reason(&ask, &body.reason)?,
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
    ask: Ask<operator::SuspendParticipantOnMainLineRequest>,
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
    ask: Ask<operator::RevokeFactorOnMainLineRequest>,
) -> Result<operator::RevokeFactorOnMainLineResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let (line, state) = edge.fresh(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeOtp {
        account: account.id.clone(),
        reason: reason(&ask, &body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(operator::RevokeFactorOnMainLineResponse {
        carry_forward: convert::carry(carry).into(),
        notice: main_line_notice(edge, "switch the account's OTP off and end its tokens"),
    })
}
