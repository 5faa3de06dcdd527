//! `ParticipantService`: participant administration by operators.

use domain::auth::migration::{self, Enrolment, ParticipantTerms};
use domain::directory::account::{Command, Status};
use domain::directory::participant::Participant;
use domain::primitives::id::{ParticipantId, SessionId};
use domain::{Digest, Rejection};
use proto::admin::v1 as admin;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::fields::{read_mask, read_title};
use crate::rpc::paging;
use crate::rpc::service;

mod lifecycle;

pub(super) use lifecycle::propose_suspension;

service! {
    unary: [
        get,
        list,
        create,
        update,
        lifecycle::suspend,
        lifecycle::resume,
        lifecycle::delete,
        enrol,
        withdraw_enrolment,
    ],
}

fn to_message(participant: &Participant, terms: Option<&ParticipantTerms>) -> admin::Participant {
    let enrolled = terms.map(|terms| terms.enrolled.iter().map(ToString::to_string).collect());
    let switches = terms.map(|terms| convert::method_switches(&terms.methods));
    admin::Participant {
        name: format!("participants/{}", participant.id),
        title: participant.title.clone(),
        etag: participant.etag().to_string(),
        enrolled_sessions: enrolled.unwrap_or_default(),
        method_switches: switches.unwrap_or_default(),
        state: state(participant).into(),
    }
}

pub(super) fn state(participant: &Participant) -> admin::ParticipantState {
    match participant.status {
        Status::Active => admin::ParticipantState::Active,
        Status::Suspended { .. } => admin::ParticipantState::Suspended,
        Status::Deleted { .. } => admin::ParticipantState::Deleted,
    }
}

fn read_name(text: &str) -> Result<ParticipantId, Refusal> {
    convert::read_parent(text)?
        .ok_or_else(|| Refusal::malformed(Field::Other("name"), "participants/{p}"))
}

/// Reads the desired participant and its optional etag from a message.
fn read(message: Option<&admin::Participant>) -> Result<(Participant, Option<Digest>), Refusal> {
    let message =
        message.ok_or_else(|| Refusal::malformed(Field::Required("participant"), "set"))?;
    let seen = convert::read_etag(&message.etag)?;
    let participant = Participant::new(read_name(&message.name)?, read_title(&message.title)?);
    Ok((participant, seen))
}

async fn get(
    edge: &Edge,
    call: RpcCall<admin::GetParticipantRequest>,
) -> Result<admin::GetParticipantResponse, Refusal> {
    let id = read_name(&call.body.name)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let found = state.participant(&id).ok_or(Refusal::rejected(
        Rejection::OtherParticipant,
        edge.now(&state),
    ))?;
    edge.reads().record(&call, &state, &call.body.name, 1)?;
    Ok(admin::GetParticipantResponse {
        participant: Some(to_message(found, state.terms(&id))),
    })
}

async fn list(
    edge: &Edge,
    call: RpcCall<admin::ListParticipantsRequest>,
) -> Result<admin::ListParticipantsResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let after: Option<ParticipantId> = paging::read_token(&body.page_token)?;
    let wanted = admin::ParticipantState::try_from(body.state)
        .map_err(|_| Refusal::malformed(Field::Other("state"), "a PARTICIPANT_STATE"))?;
    let all = wanted == admin::ParticipantState::Unspecified;
    let (_, state) = edge.router().read_latest(&call).await?;
    let matching = state
        .participants()
        .filter(|firm| !firm.id.is_canary())
        .filter(|firm| after.as_ref().is_none_or(|after| firm.id > *after))
        .filter(|firm| all || self::state(firm) == wanted);
    let (page, next_page_token) = paging::take(matching, size, |firm| firm.id.to_string());
    let about = if all { "all" } else { wanted.as_str_name() };
    edge.reads().record(&call, &state, about, page.len())?;
    Ok(admin::ListParticipantsResponse {
        participants: page
            .into_iter()
            .map(|firm| to_message(firm, state.terms(&firm.id)))
            .collect(),
        next_page_token,
    })
}

async fn set<B: proto::Wire>(
    edge: &Edge,
    call: &RpcCall<B>,
    (request_id, validate_only): (&str, bool),
    command: (Participant, bool, Option<Digest>),
) -> Result<Option<admin::Participant>, Refusal> {
    let key = call.key(request_id, edge.keyring())?;
    let (participant, new, seen) = command;
    let (line, state) = edge.router().read_latest(call).await?;
    let mut after = participant.clone();
    if let Some(existing) = state.participant(&participant.id) {
        after.status = existing.status.clone();
        after.endings = existing.endings;
    }
    let response = to_message(&after, state.terms(&participant.id));
    let command = domain::Command::Account(Command::SetParticipant {
        participant,
        new,
        seen,
    });
    let request = (Some(key), WriteMode::from_flag(validate_only));
    edge.propose_or_validate(call, &line, request, command)
        .await?;
    Ok(Some(response))
}

async fn create(
    edge: &Edge,
    call: RpcCall<admin::CreateParticipantRequest>,
) -> Result<admin::CreateParticipantResponse, Refusal> {
    let (participant, _) = read(call.body.participant.as_ref())?;
    let request = (call.body.request_id.as_str(), call.body.validate_only);
    let participant = set(edge, &call, request, (participant, true, None)).await?;
    Ok(admin::CreateParticipantResponse { participant })
}

async fn update(
    edge: &Edge,
    call: RpcCall<admin::UpdateParticipantRequest>,
) -> Result<admin::UpdateParticipantResponse, Refusal> {
    read_mask(call.body.update_mask.as_ref(), &["title"])?;
    let (participant, seen) = read(call.body.participant.as_ref())?;
    let request = (call.body.request_id.as_str(), call.body.validate_only);
    let participant = set(edge, &call, request, (participant, false, seen)).await?;
    Ok(admin::UpdateParticipantResponse { participant })
}

fn read_session(text: &str) -> Result<SessionId, Refusal> {
    SessionId::parse(text)
        .map_err(|_| Refusal::malformed(Field::Other("session"), "a session's id"))
}

/// Enrols the participant for a session, or withdraws the enrolment. Returns the updated
/// participant and the last day for enrolment.
async fn set_enrolment<B: proto::Wire>(
    edge: &Edge,
    call: &RpcCall<B>,
    (request_id, validate_only): (&str, bool),
    (name, session): (&str, &str),
    wanted: Enrolment,
) -> Result<(Option<admin::Participant>, String), Refusal> {
    let key = call.key(request_id, edge.keyring())?;
    let id = read_name(name)?;
    let session = read_session(session)?;
    let (line, _) = edge.router().read_latest(call).await?;
    let command = domain::Command::Migration(migration::Command::Enrol {
        participant: id.clone(),
        session: session.clone(),
        wanted,
    });
    let request = (Some(key), WriteMode::from_flag(validate_only));
    edge.propose_or_validate(call, &line, request, command)
        .await?;
    let state = line.state();
    let participant = lifecycle::participant_message(&state, &id);
    let planned = state
        .primary()
        .and_then(|primary| state.calendar().session(&session, &primary.name));
    let last_day = planned.map(|planned| planned.last_day_to_enrol().to_string());
    Ok((participant, last_day.unwrap_or_default()))
}

async fn enrol(
    edge: &Edge,
    call: RpcCall<admin::EnrolParticipantRequest>,
) -> Result<admin::EnrolParticipantResponse, Refusal> {
    let body = &call.body;
    let about = (body.name.as_str(), body.session.as_str());
    let request = (body.request_id.as_str(), body.validate_only);
    let set = set_enrolment(edge, &call, request, about, Enrolment::Enrolled);
    let (participant, last_day) = set.await?;
    Ok(admin::EnrolParticipantResponse {
        participant,
        last_day,
    })
}

async fn withdraw_enrolment(
    edge: &Edge,
    call: RpcCall<admin::WithdrawEnrolmentRequest>,
) -> Result<admin::WithdrawEnrolmentResponse, Refusal> {
    let body = &call.body;
    let about = (body.name.as_str(), body.session.as_str());
    let request = (body.request_id.as_str(), body.validate_only);
    let set = set_enrolment(edge, &call, request, about, Enrolment::Withdrawn);
    let (participant, _) = set.await?;
    Ok(admin::WithdrawEnrolmentResponse { participant })
}
