//! Suspends, resumes and deletes participants. One operator can suspend a participant; resuming or
//! deleting it takes two (S34).

use domain::Carry;
use domain::directory::participant::{Act, Command, ParticipantChange};
use domain::primitives::id::ParticipantId;
use proto::admin::v1 as admin;

use super::{read_name, to_message};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::approvals::{self, ApprovalRequest, approval_request};
use crate::edge::request::{CallHead, RpcCall};
use crate::rpc::carry_forward;

/// Suspends the named participant on the call's line. Returns whether the suspension survives the
/// rollover, and the updated participant.
pub(in crate::rpc) async fn propose_suspension<B>(
    edge: &Edge,
    call: &RpcCall<B>,
    (request_id, validate_only): (&str, bool),
    (name, why): (&str, &str),
) -> Result<(Carry, Option<admin::Participant>), Refusal>
where
    B: proto::Wire,
{
    let key = call.key(request_id, edge.keyring())?;
    let id = read_name(name)?;
    let command = Command::Suspend {
        participant: id.clone(),
        reason: call.reason(why)?,
    };
    let (line, _) = edge.router().read_latest(call).await?;
    let command = domain::Command::Participant(command);
    let carry = carry_forward::propose(edge, call, &line, (key, validate_only), command).await?;
    Ok((carry, participant_message(&line.state(), &id)))
}

pub(super) fn participant_message(
    state: &domain::State,
    id: &ParticipantId,
) -> Option<admin::Participant> {
    let firm = state.participant(id);
    firm.map(|firm| to_message(firm, state.terms(id)))
}

pub(super) async fn suspend(
    edge: &Edge,
    call: RpcCall<admin::SuspendParticipantRequest>,
) -> Result<admin::SuspendParticipantResponse, Refusal> {
    let body = &call.body;
    let request = (body.request_id.as_str(), body.validate_only);
    let about = (body.name.as_str(), body.reason.as_str());
    let (carry, participant) = propose_suspension(edge, &call, request, about).await?;
    Ok(admin::SuspendParticipantResponse {
        participant,
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

/// Approves resuming or deleting a participant. Returns the approval counts and the participant.
async fn approve(
    edge: &Edge,
    call: &CallHead,
    approval_request: ApprovalRequest<'_>,
    [name, etag, reason]: [&str; 3],
    wanted: ParticipantChange,
) -> Result<((u32, u32), Option<admin::Participant>), Refusal> {
    let id = read_name(name)?;
    let act = Act {
        participant: id.clone(),
        wanted,
        seen: convert::read_etag(etag)?,
    };
    let reason = call.reason(reason)?;
    let command = domain::Command::Participant(Command::Say { act, reason });
    let counts = approvals::approve(edge, call, approval_request, command).await?;
    Ok((
        counts,
        participant_message(&edge.router().line(call)?.state(), &id),
    ))
}

pub(super) async fn resume(
    edge: &Edge,
    call: RpcCall<admin::ResumeParticipantRequest>,
) -> Result<admin::ResumeParticipantResponse, Refusal> {
    let approval_request = approval_request(edge, &call)?;
    let fields = [&*call.body.name, &call.body.etag, &call.body.reason];
    let ((approval_count, needed_count), participant) = approve(
        edge,
        &call,
        approval_request,
        fields,
        ParticipantChange::Resume,
    )
    .await?;
    Ok(admin::ResumeParticipantResponse {
        participant,
        approval_count,
        needed_count,
    })
}

pub(super) async fn delete(
    edge: &Edge,
    call: RpcCall<admin::DeleteParticipantRequest>,
) -> Result<admin::DeleteParticipantResponse, Refusal> {
    let approval_request = approval_request(edge, &call)?;
    let fields = [&*call.body.name, &call.body.etag, &call.body.reason];
    let ((approval_count, needed_count), participant) = approve(
        edge,
        &call,
        approval_request,
        fields,
        ParticipantChange::Delete,
    )
    .await?;
    Ok(admin::DeleteParticipantResponse {
        participant,
        approval_count,
        needed_count,
    })
}
