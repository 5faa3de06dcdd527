//! Lets logged-in people change their own password, or replace their OTP channel after a step-up
//! (S19).

use credential::keys::associated::AssociatedData;
use credential::otp::code::Code;
use credential::pki::card::Challenge;
use domain::auth::change::{Act, Command, Kind, Procedure, StepUpProof};
use domain::auth::factor::{ChannelKind, Method};
use domain::auth::token::Token;
use domain::directory::account::Account;
use domain::primitives::id::ProcedureId;
use domain::{Rejection, State, UnixMs};
use proto::auth::v1 as auth;
use proto::auth::v1::verify_step_up_request::Factor;

use super::canary;
use super::initiation::{confirmation_proof, procedure_expiry, read_procedure};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::card::{self, CardEvidence, CardVerdict};
use crate::edge::factor;
use crate::edge::request::RpcCall;
use crate::mail::Letter;
use crate::rpc::admin::change_request;
use crate::rpc::carry_forward;

/// The token and account of the logged-in caller.
struct Person<'a> {
    token: &'a Token,
    account: &'a Account,
}

fn person<'a, B>(call: &RpcCall<B>, state: &'a State, now: UnixMs) -> Result<Person<'a>, Refusal> {
    let token = canary::live_token(call, state, now)?;
    let account = state.account(&token.account).ok_or(Refusal::TokenExpired)?;
    Ok(Person { token, account })
}

/// Changes the password of the method (smartcard or OTP) with which the person logged in.
pub(super) async fn password(
    edge: &Edge,
    call: RpcCall<auth::ChangePasswordRequest>,
) -> Result<auth::ChangePasswordResponse, Refusal> {
    let body = &call.body;
    let (key, address) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let reason = convert::read_reason(body.reason, "reason")?;
    let current = factor::parse_password(&body.current_password, Field::Other("current_password"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let Person { token, account } = person(&call, &state, now)?;
    let method = token.method();
    factor::check_wait(account, method, token.address, now)?;
    let lane = call.lane(address, account.id.as_str());
    let verdict = factor::verify_password(edge, &lane, current, Some(account), method).await?;
    let new = &body.new_password;
    let password = factor::new_password(edge, &lane, new, Some(account), method).await?;
    let command = Command::Password {
        token: token.id,
        verdict,
        password,
        reason,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let carry = carry_forward::carry(&applied)?;
    Ok(auth::ChangePasswordResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

fn read_act(body: &auth::BeginStepUpRequest) -> Result<Act, Refusal> {
    let resource = body.resource.as_str();
    match body.act() {
        auth::StepUpAct::ReplaceChannel if resource.is_empty() => Ok(Act::ReplaceChannel),
        auth::StepUpAct::ReplaceChannel => Err(Refusal::malformed(
            Field::Other("resource"),
            "empty when replacing your own channel",
        )),
        auth::StepUpAct::ApproveChangeRequest => {
            change_request::read_name(resource).map(Act::ApproveChange)
        }
        auth::StepUpAct::ApproveChangeRequests => {
            let ids = change_request::read_names(&body.resources, "resources")?;
            Ok(domain::directory::change_request::batch_step_up(&ids))
        }
        auth::StepUpAct::IssueActivationCode => {
            convert::read_account_name(resource).map(|name| Act::IssueActivation(name.id))
        }
        // The caller fills in the time, once it has read the account.
        auth::StepUpAct::ConfirmEmail => Ok(Act::ConfirmEmail(UnixMs(0))),
        auth::StepUpAct::Unspecified => {
            Err(Refusal::malformed(Field::Required("act"), "a STEP_UP_ACT"))
        }
    }
}

/// Builds the card challenge for a step-up. Its `option` field names the operation.
fn challenge(
    line: &consensus::Line,
    person: &Person<'_>,
    act: &Act,
    nonce: [u8; 16],
    expires_at: UnixMs,
) -> Challenge {
    let act = match act {
        Act::ReplaceChannel => "step-up:replace-channel".to_owned(),
        Act::ConfirmEmail(_) => "step-up:confirm-email".to_owned(),
        Act::ApproveChange(request) => format!("step-up:approve-change-request:{request}"),
        Act::ApproveChanges(digest) => format!("step-up:approve-change-requests:{digest}"),
        Act::IssueActivation(account) => format!("step-up:issue-activation-code:{account}"),
    };
    Challenge {
        line: line.reference(),
        portal: person.token.option.portal(),
        option: act,
        user_id: person.account.id.to_string(),
        nonce,
        expires_at,
    }
}

/// Starts a step-up. Mails a code if the person logged in by OTP and the channel is e-mail.
pub(super) async fn begin_step_up(
    edge: &Edge,
    call: RpcCall<auth::BeginStepUpRequest>,
) -> Result<auth::BeginStepUpResponse, Refusal> {
    let (key, _) = edge.begin_write(&call, &call.body.request_id, &call.body.client_address)?;
    let act = read_act(&call.body)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let person = person(&call, &state, now)?;
    let act = match (act, &person.account.email) {
        (Act::ConfirmEmail(_), Some(email)) => Act::ConfirmEmail(email.since),
        (Act::ConfirmEmail(_), None) => return Err(Refusal::rejected(Rejection::NoEmail, now)),
        (act, _) => act,
    };
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let nonce = edge.derive_bytes("step-up nonce", &key);
    let mails = person.token.method() == Method::Otp
        && person.account.otp.as_ref().map(|otp| otp.channel.kind()) == Some(ChannelKind::Email);
    let mails = mails || matches!(act, Act::ConfirmEmail(_));
    let code = mails.then(|| Code::random(edge.entropy()));
    let associated = AssociatedData::procedure_code(&person.account.id, procedure);
    let encrypted = match &code {
        None => None,
        Some(code) => Some(factor::encrypt(edge, code.as_bytes(), &associated)?),
    };
    let command = Command::BeginStepUp {
        procedure,
        token: person.token.id,
        act: act.clone(),
        code: encrypted.clone(),
        nonce,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let ends_at = procedure_expiry(applied.answer)?;
    let after = line.state();
    let stored = after
        .procedure(&procedure, edge.now(&after))
        .and_then(encrypted_code);
    // A retry generates a new code, but the state keeps the first one. Mail only the stored code.
    let is_first = encrypted.is_some() && stored == encrypted.as_ref();
    if let (Some(code), Some(email), true) = (code, &person.account.email, is_first) {
        let letter = Letter::ConfirmationCode(code, ends_at.min(person.token.ends_at));
        edge.mail(email, letter, &line.state(), applied.at);
    }
    let challenge = challenge(&line, &person, &act, nonce, ends_at);
    Ok(auth::BeginStepUpResponse {
        step_up_id: procedure.to_string(),
        expire_time: Some(convert::time(ends_at)),
        card_challenge: Some(card::offer(edge, &call.caller, &challenge)),
    })
}

fn encrypted_code(procedure: &Procedure) -> Option<&domain::Sealed> {
    match &procedure.kind {
        Kind::StepUp { code, .. } => code.as_ref(),
        Kind::SetUp { .. } | Kind::Replacement { .. } => None,
    }
}

/// Completes a step-up by verifying a code from the current channel, or a card.
pub(super) async fn verify_step_up(
    edge: &Edge,
    call: RpcCall<auth::VerifyStepUpRequest>,
) -> Result<auth::VerifyStepUpResponse, Refusal> {
    let (key, _) = edge.begin_write(&call, &call.body.request_id, &call.body.client_address)?;
    let id = read_procedure(&call.body.step_up_id, "step_up_id")?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let person = person(&call, &state, now)?;
    let procedure = state
        .procedure(&id, now)
        .filter(|procedure| procedure.account == person.account.id);
    let by_card = |evidence| {
        let open = procedure.and_then(|procedure| match &procedure.kind {
            Kind::StepUp { act, nonce, .. } => {
                Some(challenge(&line, &person, act, *nonce, procedure.ends_at))
            }
            Kind::SetUp { .. } | Kind::Replacement { .. } => None,
        });
        let account = Some(person.account);
        CardVerdict::verify(edge, &state, account, evidence, open.as_ref(), now)
            .into_proof(StepUpProof::Card, StepUpProof::RejectedCard)
    };
    let proof = match &call.body.factor {
        Some(Factor::Code(typed)) => {
            let associated = AssociatedData::procedure_code(&person.account.id, id);
            let mailed = procedure
                .and_then(encrypted_code)
                .map(|encrypted| (encrypted, &associated));
            StepUpProof::Code(match procedure.map(|procedure| &procedure.kind) {
                Some(Kind::StepUp {
                    act: Act::ConfirmEmail(_),
                    ..
                }) => factor::code_proof(edge, &person.account.id, None, mailed, typed, now)?,
                Some(_) | None => factor::own_code_proof(edge, person.account, mailed, typed, now)?,
            })
        }
        Some(Factor::Card(signed)) => by_card(CardEvidence::Signature(signed)),
        Some(Factor::BrowserCardProof(proof)) => by_card(CardEvidence::Handshake(proof)),
        None => {
            return Err(Refusal::malformed(
                Field::Required("factor"),
                "a code or a card",
            ));
        }
    };
    let command = Command::VerifyStepUp {
        procedure: id,
        token: person.token.id,
        proof,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let ends_at = procedure_expiry(applied.answer)?;
    Ok(auth::VerifyStepUpResponse {
        expire_time: Some(convert::time(ends_at)),
    })
}

/// Starts replacing the OTP channel. Needs the current password and a step-up.
pub(super) async fn begin_replacement(
    edge: &Edge,
    call: RpcCall<auth::BeginReplaceChannelRequest>,
) -> Result<auth::BeginReplaceChannelResponse, Refusal> {
    let body = &call.body;
    let (key, address) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let reason = convert::read_reason(body.reason, "reason")?;
    let kind = convert::read_channel(body.channel)?;
    let step_up = read_procedure(&body.step_up_id, "step_up_id")?;
    let current = factor::parse_password(&body.current_password, Field::Other("current_password"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let Person { token, account } = person(&call, &state, now)?;
    factor::check_wait(account, Method::Otp, token.address, now)?;
    let lane = call.lane(address, account.id.as_str());
    let verdict = factor::verify_password(edge, &lane, current, Some(account), Method::Otp).await?;
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let enrolment = factor::enrol(edge, &line.reference().line, &account.id, procedure, kind)?;
    let command = Command::BeginReplacement {
        procedure,
        token: token.id,
        step_up,
        verdict,
        channel: enrolment.channel,
        reason,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let ends_at = procedure_expiry(applied.answer)?;
    if let (Some(code), Some(email)) = (enrolment.code, &account.email) {
        let letter = Letter::ConfirmationCode(code, ends_at.min(token.ends_at));
        edge.mail(email, letter, &line.state(), applied.at);
    }
    Ok(auth::BeginReplaceChannelResponse {
        replacement_id: procedure.to_string(),
        expire_time: Some(convert::time(ends_at)),
        authenticator: enrolment.authenticator,
    })
}

/// Verifies a code from the new channel, and makes it the account's channel.
pub(super) async fn confirm_replacement(
    edge: &Edge,
    call: RpcCall<auth::ConfirmReplaceChannelRequest>,
) -> Result<auth::ConfirmReplaceChannelResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let id = read_procedure(&body.replacement_id, "replacement_id")?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let Person { token, account } = person(&call, &state, now)?;
    let channel = state
        .procedure(&id, now)
        .filter(|procedure| procedure.account == account.id)
        .and_then(|procedure| match &procedure.kind {
            Kind::Replacement { channel, .. } => Some(channel),
            Kind::SetUp { .. } | Kind::StepUp { .. } => None,
        });
    let command = Command::ConfirmReplacement {
        procedure: id,
        token: token.id,
        proof: confirmation_proof(edge, Some(account), id, channel, &body.code, now)?,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let carry = carry_forward::carry(&applied)?;
    Ok(auth::ConfirmReplaceChannelResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
