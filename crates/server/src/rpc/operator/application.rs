//! `ApplicationService`: registers applications, and retires their clients.

use credential::jose::opaque;
use domain::access::approval::{Act, PendingApproval};
use domain::access::keys::Purpose;
use domain::removal::AccessTarget;
use domain::sso::application::Application;
use domain::sso::exception::ClientException;
use domain::sso::{Command, logout, signing_key};
use domain::{Answer, ApplicationId, Rejection, State, UnixMs};
use proto::line::v1::CarryForward;
use proto::operator::v1 as operator;

use crate::convert::application::{read_settings, to_message};
use crate::convert::status::{Field, Refusal};
use crate::convert::{self, account_hold};
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::service;
use crate::tasks::key_watcher;

service! {
    unary: [list, register, retire, end_overlap, admit],
}

async fn register(
    edge: &Edge,
    call: RpcCall<operator::RegisterApplicationRequest>,
) -> Result<operator::RegisterApplicationResponse, Refusal> {
    let body = &call.body;
    let request = approval_request(edge, &call)?;
    let reason = call.reason(&body.reason)?;
    let missing = || Refusal::malformed(Field::Required("settings"), "set");
    let message = body.settings.as_ref().ok_or_else(missing)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let invalid = |problem: String| Refusal::rejected(Rejection::BadValues(vec![problem]), now);
    let settings = read_settings(message).map_err(invalid)?;
    let is_commit = request.write_mode == WriteMode::Commit;
    let takes_secret = is_commit && settings.takes_secret(&state, body.new_secret);
    let mut unpublished = None;
    if settings.client.is_some() {
        let none = "a client needs a digest key in use; see tidemark key add --purpose digest";
        let used = state.key_in_use(Purpose::Digest);
        let used = used.ok_or_else(|| invalid(none.to_owned()))?.id;
        unpublished = signing_key::missing(&state).find(|id| is_commit && *id == used);
    }
    let secret = opaque::new_client_secret(edge.entropy());
    let command = domain::Command::Sso(Command::Register {
        settings: Box::new(settings),
        new_secret: body.new_secret,
        overlap_s: Some(body.overlap_seconds).filter(|seconds| *seconds > 0),
        secret: opaque::client_secret_digest(&secret),
        reason,
    });
    if let Some(id) = unpublished {
        // Validated first, so that a refused request publishes no key.
        let (approval, key) = (request.approval, Some(request.key));
        let signed = approvals::attach_approval(edge, &call, &state, approval, command.clone())?;
        edge.validate(&call, (&line, state), key, signed)?;
        Box::pin(key_watcher::publish_signing_key(edge, &line, id)).await?;
    }
    let approved = Box::pin(approvals::approve(edge, &call, request, command)).await;
    let (approval_count, needed_count) =
        approved.map_err(|refusal| explain_lost_secret(refusal, &message.application))?;
    let is_stored = takes_secret && approval_count >= needed_count;
    Ok(operator::RegisterApplicationResponse {
        approval_count,
        needed_count,
        client_secret: if is_stored { secret } else { String::new() },
    })
}

fn explain_lost_secret(refusal: Refusal, id: &str) -> Refusal {
    if !refusal.is(&Rejection::AlreadyDone) {
        return refusal;
    }
    refusal.explained(
        Some(format!(
            "{id} is registered, but its secret cannot be shown again"
        )),
        format!("replace it: tidemark application update {id} --new-secret --reason TEXT"),
    )
}

async fn retire(
    edge: &Edge,
    call: RpcCall<operator::RetireClientRequest>,
) -> Result<operator::RetireClientResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let application = read_id(&body.application)?;
    let reason = call.reason(&body.reason)?;
    let line = edge.router().line(&call)?;
    let command = domain::Command::Sso(Command::Retire {
        application,
        reason,
    });
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let applied = edge
        .propose_or_validate(&call, &line, request, command)
        .await?;
    let Answer::TokensEnded { count } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(operator::RetireClientResponse {
        ended_login_count: count,
        carry_forward: convert::carry(line.reference().line.carry()).into(),
    })
}

fn read_id(text: &str) -> Result<ApplicationId, Refusal> {
    ApplicationId::parse(text)
        .map_err(|_| Refusal::malformed(Field::Other("application"), "an application's id"))
}

async fn end_overlap(
    edge: &Edge,
    call: RpcCall<operator::EndSecretOverlapRequest>,
) -> Result<operator::EndSecretOverlapResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let command = domain::Command::Sso(Command::EndOverlap {
        application: read_id(&body.application)?,
        reason: call.reason(&body.reason)?,
    });
    let line = edge.router().line(&call)?;
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await?;
    Ok(operator::EndSecretOverlapResponse {
        carry_forward: convert::carry(line.reference().line.carry()).into(),
    })
}

async fn admit(
    edge: &Edge,
    call: RpcCall<operator::AdmitClientRequest>,
) -> Result<operator::AdmitClientResponse, Refusal> {
    let body = &call.body;
    let request = approval_request(edge, &call)?;
    let malformed = |_| Refusal::malformed(Field::Other("session"), "a session's id");
    let command = domain::Command::Sso(Command::Admit {
        application: read_id(&body.application)?,
        session: body.session.parse().map_err(malformed)?,
        reason: call.reason(&body.reason)?,
    });
    let (approval_count, needed_count) =
        Box::pin(approvals::approve(edge, &call, request, command)).await?;
    Ok(operator::AdmitClientResponse {
        approval_count,
        needed_count,
        carry_forward: CarryForward::DiscardedAtRollover.into(),
    })
}

async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListApplicationsRequest>,
) -> Result<operator::ListApplicationsResponse, Refusal> {
    let state = edge.router().view_main(&call).await.state;
    let now = edge.now(&state);
    // The gate refuses only a script's writes.
    if !matches!(call.caller, Caller::Operator(_)) {
        return Err(Refusal::rejected(Rejection::ScriptMayNot, now));
    }
    let known = state.sso().applications();
    let applications: Vec<_> = known.map(|known| registered(&state, known, now)).collect();
    edge.reads()
        .record(&call, &state, "all", applications.len())?;
    Ok(operator::ListApplicationsResponse {
        applications,
        waiting: state
            .pending(now)
            .filter_map(|pending| waiting(pending, now))
            .collect(),
        needed_count: state.policy().approvals,
    })
}

fn registered(state: &State, known: &Application, now: UnixMs) -> operator::Application {
    let retired = known.retired.as_ref();
    operator::Application {
        settings: Some(to_message(&known.settings)),
        register_time: Some(convert::time(known.since)),
        approvers: known.approvers.iter().map(ToString::to_string).collect(),
        new_secret: false,
        overlap_seconds: 0,
        overlap_end_time: known.overlap(now).map(|old| convert::time(old.ends_at)),
        holds: account_hold::descriptions(
            state,
            &AccessTarget::Application(known.settings.id.clone()),
        ),
        retire_time: retired.map(|retired| convert::time(retired.at)),
        retired_by: convert::text_or_empty(retired.map(|retired| &retired.by)),
        retire_reason: convert::text_or_empty(retired.map(|retired| &retired.reason)),
        queued_logout_count: logout::queued_for(state, &known.settings.id).count() as u64,
    }
}

/// Returns the settings that a pending operation would register, unless its approvals have expired.
fn waiting(pending: &PendingApproval, now: UnixMs) -> Option<operator::Application> {
    let (settings, new_secret, overlap_seconds) =
        if let Act::Application(settings, new_secret) = &pending.act {
            (settings, *new_secret, 0)
        } else if let Act::Client(ClientException::Overlap(settings, seconds)) = &pending.act {
            (settings, true, *seconds)
        } else {
            return None;
        };
    let valid = pending
        .by
        .iter()
        .filter(|(_, approval)| now < approval.statement.expires_at);
    let approvers: Vec<_> = valid.map(|(by, _)| by.to_string()).collect();
    (!approvers.is_empty()).then(|| operator::Application {
        settings: Some(to_message(settings)),
        approvers,
        new_secret,
        overlap_seconds,
        ..operator::Application::default()
    })
}
