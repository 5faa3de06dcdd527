//! `AuthenticatorService`: maps its RPCs to handlers, and lets people manage their own
//! authenticators and recovery codes.

use std::net::IpAddr;

use consensus::Line;
use domain::apply::request::Key;
use domain::auth::authenticator::passkey::is_required;
use domain::auth::authenticator::recovery;
use domain::auth::change::{Command, Operation};
use domain::auth::factor::{ChannelKind, Method, Verdict};
use domain::{ProcedureId, UnixMs};
use proto::auth::v1 as auth;

use super::change::{Person, new_channel, person};
use super::initiation::{self, procedure_expiry, read_procedure};
use super::passwordless;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{AppliedCommand, Edge, factor, passkey};
use crate::mail::Letter;
use crate::rpc::{carry_forward, service};

service! {
    unary: [
        passwordless::challenge,
        passwordless::log_in,
        list,
        begin_addition,
        confirm_addition,
        rename,
        remove,
        create_recovery_codes,
        initiation::recovery::begin,
        initiation::forgotten::request,
        initiation::forgotten::begin,
        initiation::forgotten::confirm,
    ],
}

/// Verifies the password for OTP logins, if one was entered. `apply` decides whether it is needed.
async fn verify_password(
    edge: &Edge,
    (call, address): (&CallHead, Option<IpAddr>),
    person: &Person<'_>,
    typed: &str,
    now: UnixMs,
) -> Result<Option<Verdict>, Refusal> {
    if typed.is_empty() {
        return Ok(None);
    }
    let account = person.account;
    let password = factor::parse_password(typed, Field::Other("current_password"))?;
    factor::check_wait(account, Method::Otp, person.token.address, now)?;
    let lane = call.lane(address, account.id.as_str());
    let verdict = factor::verify_password(edge, &lane, password, Some(account), Method::Otp);
    Ok(Some(verdict.await?))
}

async fn propose(
    edge: &Edge,
    (call, key): (&CallHead, Key),
    line: &Line,
    operation: Operation,
) -> Result<AppliedCommand, Refusal> {
    let token = call.token()?;
    let command = domain::Command::Change(Command::Authenticators { token, operation });
    edge.propose(call, line, Some(key), command).await
}

async fn list(
    edge: &Edge,
    call: RpcCall<auth::ListOwnAuthenticatorsRequest>,
) -> Result<auth::ListOwnAuthenticatorsResponse, Refusal> {
    call.token()?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let account = person(&call, &state, edge.now(&state))?.account;
    let authenticators = convert::authenticator::authenticators(account);
    let (count, own) = (authenticators.len(), Some(account.id.clone()));
    edge.reads()
        .record_for_account(&call, &state, "own", count, own)?;
    Ok(auth::ListOwnAuthenticatorsResponse {
        authenticators,
        recovery_codes: Some(convert::authenticator::recovery_codes(&state, account)),
        phishing_resistant_required: is_required(&state, account),
        holds: convert::account_hold::holds(&state, account),
    })
}

async fn begin_addition(
    edge: &Edge,
    call: RpcCall<auth::BeginAddAuthenticatorRequest>,
) -> Result<auth::BeginAddAuthenticatorResponse, Refusal> {
    let body = &call.body;
    let (key, address) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let kind = convert::read_channel(body.channel)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let person = person(&call, &state, now)?;
    let (account, reference) = (person.account, line.reference());
    if kind == ChannelKind::Passkey {
        passkey::check_enrolment(&state, now)?;
    }
    let typed = &body.current_password;
    let verdict = verify_password(edge, (&call, address), &person, typed, now).await?;
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let enrolment = factor::enrol(edge, &reference.line, Some(account), procedure, kind)?;
    let operation = Operation::BeginAddition {
        procedure,
        verdict,
        channel: enrolment.channel,
        second_half: initiation::second_half(edge, &state, Some(account), &body.second_half)?,
    };
    let applied = propose(edge, (&call, key), &line, operation).await?;
    let ends_at = procedure_expiry(applied.answer)?;
    if let (Some(code), Some(email)) = (enrolment.code, &account.email) {
        let letter = Letter::ConfirmationCode(code, ends_at.min(person.token.ends_at));
        edge.mail(email, letter, &line.state(), applied.at);
    }
    Ok(auth::BeginAddAuthenticatorResponse {
        addition_id: procedure.to_string(),
        expire_time: Some(convert::time(ends_at)),
        authenticator: enrolment.authenticator,
        passkey_creation: match kind {
            ChannelKind::Passkey => passkey::creation((&reference, &state), account, procedure),
            ChannelKind::Authenticator | ChannelKind::Email => None,
        },
    })
}

async fn confirm_addition(
    edge: &Edge,
    call: RpcCall<auth::ConfirmAddAuthenticatorRequest>,
) -> Result<auth::ConfirmAddAuthenticatorResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let procedure = read_procedure(&body.addition_id, "addition_id")?;
    let name = initiation::read_title(&body.title)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let account = person(&call, &state, now)?.account;
    let pending = Some(account).zip(new_channel(&state, account, procedure, now));
    let entered = (body.code.as_str(), body.new_passkey.as_ref());
    let operation = Operation::ConfirmAddition {
        procedure,
        proof: initiation::new_factor_proof(edge, (&line, &state), procedure, pending, entered)?,
        name,
    };
    let carry = carry_forward::carry(&propose(edge, (&call, key), &line, operation).await?)?;
    Ok(auth::ConfirmAddAuthenticatorResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn rename(
    edge: &Edge,
    call: RpcCall<auth::RenameAuthenticatorRequest>,
) -> Result<auth::RenameAuthenticatorResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let id = convert::authenticator::read_id(&body.authenticator_id, "authenticator_id")?;
    let name = initiation::read_title(&body.title)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    person(&call, &state, edge.now(&state))?;
    let operation = Operation::Rename { id, name };
    let carry = carry_forward::carry(&propose(edge, (&call, key), &line, operation).await?)?;
    Ok(auth::RenameAuthenticatorResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn remove(
    edge: &Edge,
    call: RpcCall<auth::RemoveAuthenticatorRequest>,
) -> Result<auth::RemoveAuthenticatorResponse, Refusal> {
    let body = &call.body;
    let (key, address) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let id = convert::authenticator::read_id(&body.authenticator_id, "authenticator_id")?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let person = person(&call, &state, now)?;
    let typed = &body.current_password;
    let verdict = verify_password(edge, (&call, address), &person, typed, now).await?;
    let operation = Operation::Remove { id, verdict };
    let carry = carry_forward::carry(&propose(edge, (&call, key), &line, operation).await?)?;
    Ok(auth::RemoveAuthenticatorResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn create_recovery_codes(
    edge: &Edge,
    call: RpcCall<auth::CreateRecoveryCodesRequest>,
) -> Result<auth::CreateRecoveryCodesResponse, Refusal> {
    let body = &call.body;
    let (key, address) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let person = person(&call, &state, now)?;
    recovery::check_available(&state).map_err(|rejection| Refusal::rejected(rejection, now))?;
    let typed = &body.current_password;
    let verdict = verify_password(edge, (&call, address), &person, typed, now).await?;
    let (new_recovery_codes, hashes) = factor::new_recovery_codes(edge, &person.account.id);
    let operation = Operation::SetRecoveryCodes { hashes, verdict };
    carry_forward::carry(&propose(edge, (&call, key), &line, operation).await?)?;
    Ok(auth::CreateRecoveryCodesResponse { new_recovery_codes })
}
