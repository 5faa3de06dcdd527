//! `ParticipantService`: participant administration by operators.

use domain::auth::migration::{self, Enrolment, Terms};
use domain::directory::account::{Command, Status};
use domain::directory::participant::Participant;
use domain::primitives::id::{ParticipantId, SessionId};
use domain::{Digest, Rejection};
use proto::admin::v1 as admin;
use proto::admin::v1::participant_service_server::ParticipantService;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::read_log::ReadRecord;
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::fields::{read_mask, read_title};
use crate::rpc::paging;
use crate::rpc::service;

mod shut;

pub(super) use shut::suspended;

service! {
    impl ParticipantService;
    fn get_participant(admin::GetParticipantRequest) -> admin::GetParticipantResponse = get;
    fn list_participants(admin::ListParticipantsRequest) -> admin::ListParticipantsResponse = list;
    fn create_participant(admin::CreateParticipantRequest)
        -> admin::CreateParticipantResponse = create;
    fn update_participant(admin::UpdateParticipantRequest)
        -> admin::UpdateParticipantResponse = update;
    fn suspend_participant(admin::SuspendParticipantRequest)
        -> admin::SuspendParticipantResponse = shut::suspend;
    fn resume_participant(admin::ResumeParticipantRequest)
        -> admin::ResumeParticipantResponse = shut::resume;
    fn delete_participant(admin::DeleteParticipantRequest)
        -> admin::DeleteParticipantResponse = shut::delete;
    fn enrol_participant(admin::EnrolParticipantRequest) -> admin::EnrolParticipantResponse = enrol;
    fn withdraw_enrolment(admin::WithdrawEnrolmentRequest)
        -> admin::WithdrawEnrolmentResponse = withdraw_enrolment;
}

fn shown(of: &Participant, terms: Option<&Terms>) -> admin::Participant {
    let enrolled = terms.map(|terms| terms.enrolled.iter().map(ToString::to_string).collect());
    let switches = terms.map(|terms| convert::method_switches(&terms.methods));
    admin::Participant {
        name: format!("participants/{}", of.id),
        title: of.title.clone(),
        etag: of.etag().to_string(),
        enrolled_sessions: enrolled.unwrap_or_default(),
        method_switches: switches.unwrap_or_default(),
        state: state(of).into(),
    }
}

pub(super) fn state(of: &Participant) -> admin::ParticipantState {
    match of.status {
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
fn read(asked: Option<&admin::Participant>) -> Result<(Participant, Option<Digest>), Refusal> {
    let asked = asked.ok_or_else(|| Refusal::malformed(Field::Required("participant"), "set"))?;
    let seen = convert::read_etag(&asked.etag)?;
    let participant = Participant::new(read_name(&asked.name)?, read_title(&asked.title)?);
    Ok((participant, seen))
}

async fn get(
    edge: &Edge,
    ask: RpcCall<admin::GetParticipantRequest>,
) -> Result<admin::GetParticipantResponse, Refusal> {
    let id = read_name(&ask.body.name)?;
    let (_, state) = edge.router().read_latest(&ask).await?;
    let found = state.participant(&id).ok_or(Refusal::Rejected {
        rejection: Rejection::OtherParticipant,
        clock: edge.now(&state),
    })?;
    edge.reads()
        .record(&ask, &state, ReadRecord::new(ask.body.name.clone(), 1))?;
    Ok(admin::GetParticipantResponse {
        participant: Some(shown(found, state.terms(&id))),
    })
}

async fn list(
    edge: &Edge,
    ask: RpcCall<admin::ListParticipantsRequest>,
) -> Result<admin::ListParticipantsResponse, Refusal> {
    let body = &ask.body;
    let size = paging::read_size(body.page_size)?;
    let after: Option<ParticipantId> = paging::read_token(&body.page_token)?;
    let wanted = admin::ParticipantState::try_from(body.state)
        .map_err(|_| Refusal::malformed(Field::Other("state"), "a PARTICIPANT_STATE"))?;
    let all = wanted == admin::ParticipantState::Unspecified;
    let (_, state) = edge.router().read_latest(&ask).await?;
    let matching = state
        .participants()
        .filter(|firm| !firm.id.is_canary())
        .filter(|firm| after.as_ref().is_none_or(|after| firm.id > *after))
        .filter(|firm| all || self::state(firm) == wanted);
    let (page, next_page_token) = paging::take(matching, size, |firm| firm.id.to_string());
    let about = if all { "all" } else { wanted.as_str_name() };
    edge.reads()
        .record(&ask, &state, ReadRecord::new(about.to_owned(), page.len()))?;
    Ok(admin::ListParticipantsResponse {
        participants: page
            .into_iter()
            .map(|firm| shown(firm, state.terms(&firm.id)))
            .collect(),
        next_page_token,
    })
}

async fn set<B: prost::Message>(
    edge: &Edge,
    ask: &RpcCall<B>,
    (request_id, validity): (&str, WriteMode),
    command: (Participant, bool, Option<Digest>),
) -> Result<Option<admin::Participant>, Refusal> {
    let key = ask.key(request_id, edge.keyring())?;
    let (participant, new, seen) = command;
    let (line, state) = edge.router().read_latest(ask).await?;
    let mut after = participant.clone();
    if let Some(there) = state.participant(&participant.id) {
        after.status = there.status.clone();
        after.endings = there.endings;
    }
    let answer = shown(&after, state.terms(&participant.id));
    let command = domain::Command::Account(Command::SetParticipant {
        participant,
        new,
        seen,
    });
    edge.propose_or_validate(ask, &line, (Some(key), validity), command)
        .await?;
    Ok(Some(answer))
}

async fn create(
    edge: &Edge,
    ask: RpcCall<admin::CreateParticipantRequest>,
) -> Result<admin::CreateParticipantResponse, Refusal> {
    let (participant, _) = read(ask.body.participant.as_ref())?;
    let request_id = ask.body.request_id.clone();
    let request = (
        request_id.as_str(),
        WriteMode::from_flag(ask.body.validate_only),
    );
    let participant = set(edge, &ask, request, (participant, true, None)).await?;
    Ok(admin::CreateParticipantResponse { participant })
}

async fn update(
    edge: &Edge,
    ask: RpcCall<admin::UpdateParticipantRequest>,
) -> Result<admin::UpdateParticipantResponse, Refusal> {
    read_mask(ask.body.update_mask.as_ref(), &["title"])?;
    let (participant, seen) = read(ask.body.participant.as_ref())?;
    let request_id = ask.body.request_id.clone();
    let request = (
        request_id.as_str(),
        WriteMode::from_flag(ask.body.validate_only),
    );
    let participant = set(edge, &ask, request, (participant, false, seen)).await?;
    Ok(admin::UpdateParticipantResponse { participant })
}

fn read_session(text: &str) -> Result<SessionId, Refusal> {
    SessionId::parse(text)
        .map_err(|_| Refusal::malformed(Field::Other("session"), "a session's id"))
}

/// Enrols the participant for a session, or withdraws it. Returns the updated participant and the
/// last day for enrolment.
async fn set_enrolment<B: prost::Message>(
    edge: &Edge,
    ask: &RpcCall<B>,
    (request_id, validity): (&str, WriteMode),
    (name, session): (&str, &str),
    wanted: Enrolment,
) -> Result<(Option<admin::Participant>, String), Refusal> {
    let key = ask.key(request_id, edge.keyring())?;
    let id = read_name(name)?;
    let session = read_session(session)?;
    let (line, _) = edge.router().read_latest(ask).await?;
    let command = domain::Command::Migration(migration::Command::Enrol {
        participant: id.clone(),
        session: session.clone(),
        wanted,
    });
    edge.propose_or_validate(ask, &line, (Some(key), validity), command)
        .await?;
    let state = line.state();
    let participant = state.participant(&id);
    let participant = participant.map(|firm| shown(firm, state.terms(&id)));
    let planned = state
        .primary()
        .and_then(|primary| state.calendar().session(&session, &primary.name));
    let last_day = planned.map(|planned| planned.last_day_to_enrol().to_string());
    Ok((participant, last_day.unwrap_or_default()))
}

async fn enrol(
    edge: &Edge,
    ask: RpcCall<admin::EnrolParticipantRequest>,
) -> Result<admin::EnrolParticipantResponse, Refusal> {
    let body = &ask.body;
    let about = (body.name.as_str(), body.session.as_str());
    let request = (
        body.request_id.as_str(),
        WriteMode::from_flag(body.validate_only),
    );
    let set = set_enrolment(edge, &ask, request, about, Enrolment::Enrolled);
    let (participant, last_day) = set.await?;
    Ok(admin::EnrolParticipantResponse {
        participant,
        last_day,
    })
}

async fn withdraw_enrolment(
    edge: &Edge,
    ask: RpcCall<admin::WithdrawEnrolmentRequest>,
) -> Result<admin::WithdrawEnrolmentResponse, Refusal> {
    let body = &ask.body;
    let about = (body.name.as_str(), body.session.as_str());
    let request = (
        body.request_id.as_str(),
        WriteMode::from_flag(body.validate_only),
    );
    let set = set_enrolment(edge, &ask, request, about, Enrolment::Withdrawn);
    let (participant, _) = set.await?;
    Ok(admin::WithdrawEnrolmentResponse { participant })
}
