//! Suspends a participant (one operator), and resumes or deletes it (two operators, S34).

use domain::Carry;
use domain::directory::participant::{Act, Command, ParticipantChange};
use domain::primitives::id::ParticipantId;
use proto::admin::v1 as admin;

use super::{read_name, shown};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::approvals::{self, ApprovalRequest, approval_request};
use crate::edge::request::RpcCall;
use crate::rpc::carry_forward;

/// Suspends the named participant on the call's line. Returns whether the suspension survives the
/// rollover, and the updated participant.
pub(in crate::rpc) async fn suspended<B>(
    edge: &Edge,
    ask: &RpcCall<B>,
    (request_id, validate_only): (&str, bool),
    (name, why): (&str, &str),
) -> Result<(Carry, Option<admin::Participant>), Refusal>
where
    B: prost::Message,
{
    let key = ask.key(request_id, edge.keyring())?;
    let id = read_name(name)?;
    let command = Command::Suspend {
        participant: id.clone(),
        reason: ask.reason(why)?,
    };
    let (line, _) = edge.router().read_latest(ask).await?;
    let command = domain::Command::Participant(command);
    let carry = carry_forward::propose(edge, ask, &line, (key, validate_only), command).await?;
    Ok((carry, of(&line.state(), &id)))
}

fn of(state: &domain::State, id: &ParticipantId) -> Option<admin::Participant> {
    let firm = state.participant(id);
    firm.map(|firm| shown(firm, state.terms(id)))
}

pub(super) async fn suspend(
    edge: &Edge,
    ask: RpcCall<admin::SuspendParticipantRequest>,
) -> Result<admin::SuspendParticipantResponse, Refusal> {
    let body = &ask.body;
    let request = (body.request_id.as_str(), body.validate_only);
    let about = (body.name.as_str(), body.reason.as_str());
    let (carry, participant) = suspended(edge, &ask, request, about).await?;
    Ok(admin::SuspendParticipantResponse {
        participant,
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

/// Approves resuming or deleting a participant. Returns the approval counts and the participant.
async fn approve<B>(
    edge: &Edge,
    ask: &RpcCall<B>,
    call: ApprovalRequest<'_>,
    [name, etag, reason]: [&str; 3],
    wanted: ParticipantChange,
) -> Result<((u32, u32), Option<admin::Participant>), Refusal> {
    let id = read_name(name)?;
    let act = Act {
        participant: id.clone(),
        wanted,
        seen: convert::read_etag(etag)?,
    };
    let reason = ask.reason(reason)?;
    let command = domain::Command::Participant(Command::Say { act, reason });
    let counts = approvals::approve(edge, ask, call, command).await?;
    Ok((counts, of(&edge.router().line(ask)?.state(), &id)))
}

pub(super) async fn resume(
    edge: &Edge,
    ask: RpcCall<admin::ResumeParticipantRequest>,
) -> Result<admin::ResumeParticipantResponse, Refusal> {
    let call = approval_request!(edge, ask)?;
    let fields = [&*ask.body.name, &ask.body.etag, &ask.body.reason];
    let ((approval_count, needed_count), participant) =
        approve(edge, &ask, call, fields, ParticipantChange::Resume).await?;
    Ok(admin::ResumeParticipantResponse {
        participant,
        approval_count,
        needed_count,
    })
}

pub(super) async fn delete(
    edge: &Edge,
    ask: RpcCall<admin::DeleteParticipantRequest>,
) -> Result<admin::DeleteParticipantResponse, Refusal> {
    let call = approval_request!(edge, ask)?;
    let fields = [&*ask.body.name, &ask.body.etag, &ask.body.reason];
    let ((approval_count, needed_count), participant) =
        approve(edge, &ask, call, fields, ParticipantChange::Delete).await?;
    Ok(admin::DeleteParticipantResponse {
        participant,
        approval_count,
        needed_count,
    })
}
