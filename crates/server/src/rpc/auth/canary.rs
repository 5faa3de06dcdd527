//! `CanaryService`: lets an authorised script call the ordinary login handlers as a canary account.

use std::sync::Arc;

use consensus::Line;
use credential::keys::associated::{ActivationHalf, AssociatedData};
use credential::otp::code::Half;
use domain::access::{canary, script};
use domain::auth::factor::Channel;
use domain::auth::login::Subject;
use domain::auth::portal::LandingOption;
use domain::auth::token::Token;
use domain::auth::used_steps;
use domain::directory::account::Account;
use domain::directory::participant;
use domain::schedule::calendar;
use domain::{AccountId, Command, ParticipantId, State, UnixMs};
use proto::account::v1 as account;
use proto::auth::v1 as auth;
use proto::operator::v1 as operator;

use super::{change, initiation, login};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::service;

service! {
    unary: [
        get,
        enable,
        disable,
        begin_initiation,
        confirm_initiation,
        log_in,
        change_password,
    ],
}

/// Returns the canary with this user id, if the call is for a shadow drill (a drill beside
/// production) and the main line has canaries enabled.
pub(super) fn on_shadow_branch(edge: &Edge, call: &CallHead, typed: &str) -> Option<AccountId> {
    if !call.is_shadow || !canary::is_enabled(&edge.node().main().state()) {
        return None;
    }
    canary::account_ids().find(|id| id.as_str().eq_ignore_ascii_case(typed.trim()))
}

/// Looks up a user id. A script can find only canaries, and a production front end only real
/// accounts. A drill's front end can find both.
pub(super) fn claimed_user(
    edge: &Edge,
    call: &CallHead,
    state: &State,
    user_id: &str,
) -> Result<ClaimedUser, Refusal> {
    let canary_id = match matches!(call.caller, Caller::Script(_)) {
        true => Some(read_user_id(user_id)?),
        false => on_shadow_branch(edge, call, user_id),
    };
    let Some(id) = canary_id else {
        return ClaimedUser::look_up(edge, state, user_id);
    };
    Ok(ClaimedUser {
        user_id: id.to_string(),
        account: state.account(&id).cloned(),
        subject: Subject::Known(id),
    })
}

/// Returns the call's token if it is valid. A script's token must belong to a canary. Any other
/// must have been issued through the calling front end.
pub(super) fn live_token<'a>(
    call: &CallHead,
    state: &'a State,
    now: UnixMs,
) -> Result<&'a Token, Refusal> {
    if !matches!(call.caller, Caller::Script(_)) {
        return call.live_token(state, now);
    }
    canary::token(state, &call.token()?, now).ok_or(Refusal::TokenExpired)
}

fn read_user_id(text: &str) -> Result<AccountId, Refusal> {
    let found = canary::account_ids().find(|id| id.as_str() == text);
    found.ok_or_else(|| {
        Refusal::malformed(Field::Other("user_id"), "a canary's id, such as _CANARY-00")
    })
}

/// Checks that the caller may act as a canary, before any password is hashed. It reads the main
/// line, because a branch does not learn that canaries were disabled or that the script's
/// permission was withdrawn.
async fn admit(edge: &Edge, call: &CallHead) -> Result<(Line, Arc<State>), Refusal> {
    let not_allowed = |why: &str| Refusal::NotAllowed {
        why: why.to_owned(),
    };
    let Caller::Script(script) = &call.caller else {
        return Err(not_allowed(
            "only a script can act as a canary; see `tidemark script grant --act canary`",
        ));
    };
    let (line, state) = edge.router().read_latest(call).await?;
    let (main, clock) = (edge.node().main().state(), edge.now(&state));
    if !canary::is_enabled(&main) {
        return Err(not_allowed(
            "canary accounts are disabled; two operators must run `tidemark canary enable`",
        ));
    }
    canary::grant(&main, clock, script)
        .map_err(|rejection| Refusal::Rejected { rejection, clock })?;
    Ok((line, state))
}

/// Copies the call with a different message, to pass it to an ordinary login handler.
fn relayed<T>(call: &CallHead, body: T) -> RpcCall<T> {
    let head = CallHead {
        caller: call.caller.clone(),
        caller_key: call.caller_key,
        rpc: Arc::clone(&call.rpc),
        is_shadow: call.is_shadow,
        token: call.token,
        reason: None,
        client_rules: call.client_rules,
        deadline: call.deadline,
        is_repeated: false,
        dev: None,
        proxied_address: None,
        address: call.address.clone(),
        reference: Arc::clone(&call.reference),
        read_consistency: Arc::clone(&call.read_consistency),
        lowered: Arc::clone(&call.lowered),
        secondary_only: Arc::clone(&call.secondary_only),
    };
    RpcCall { head, body }
}

fn served_by(line: &Line, state: &State, now: UnixMs) -> operator::ServedBy {
    let centre = state.serving_centre();
    let is_due = calendar::due_session(state, now).is_some_and(|due| {
        let plan = state.plan(&due.id);
        plan.is_none_or(|plan| plan.closed_at.is_none())
    });
    operator::ServedBy {
        line: Some(convert::line_reference(&line.reference())),
        centre: centre.map(ToString::to_string).unwrap_or_default(),
        session_due: is_due && state.open_session(now).is_err(),
    }
}

fn to_message(account: &Account, state: &State, now: UnixMs) -> operator::CanaryAccount {
    let otp = account.otp.as_deref();
    // `floor` is the latest TOTP time step that is refused for this account. If it exceeds the
    // line-wide value, the account used that step on a branch.
    let floor = used_steps::window_of(state, &account.id, now).floor;
    let carried = if floor > state.header().totp_floor {
        floor
    } else {
        0
    };
    operator::CanaryAccount {
        user_id: account.id.to_string(),
        password_version: otp.map_or(0, |otp| otp.password.version),
        last_totp_step: match otp.map(|otp| &otp.channel) {
            Some(Channel::Authenticator { last_step, .. }) => carried.max(*last_step),
            Some(Channel::Email | Channel::Passkey(_)) | None => 0,
        },
    }
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetCanariesRequest>,
) -> Result<operator::GetCanariesResponse, Refusal> {
    let (line, state) = edge.router().read_latest(&call).await?;
    let (main, now) = (edge.node().main().state(), edge.now(&state));
    let enabled = canary::is_enabled(&main);
    let accounts = canary::account_ids().filter_map(|id| state.account(&id));
    let token = call.token.and_then(|id| canary::token(&state, &id, now));
    Ok(operator::GetCanariesResponse {
        enabled,
        granted: matches!(&call.caller, Caller::Script(id) if canary::grant(&main, now, id).is_ok()),
        accounts: accounts.map(|it| to_message(it, &state, now)).collect(),
        token_active: enabled && token.is_some(),
        totp_floor: state.header().totp_floor,
        clock_time: Some(convert::time(now)),
        served_by: Some(served_by(&line, &state, now)),
    })
}

async fn enable(
    edge: &Edge,
    call: RpcCall<operator::EnableCanariesRequest>,
) -> Result<operator::EnableCanariesResponse, Refusal> {
    let approval_request = approval_request(edge, &call)?;
    let command = Command::Participant(participant::Command::Say {
        act: canary::enabling(),
        reason: call.reason(&call.body.reason)?,
    });
    let (approval_count, needed_count) =
        approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::EnableCanariesResponse {
        approval_count,
        needed_count,
    })
}

async fn disable(
    edge: &Edge,
    call: RpcCall<operator::DisableCanariesRequest>,
) -> Result<operator::DisableCanariesResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let command = Command::Participant(participant::Command::Suspend {
        participant: ParticipantId::canary(),
        reason: call.reason(&body.reason)?,
    });
    let line = edge.router().line(&call)?;
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await?;
    Ok(operator::DisableCanariesResponse {})
}

/// Starts a canary's initiation. Its activation code never leaves this handler.
async fn begin_initiation(
    edge: &Edge,
    call: RpcCall<operator::BeginCanaryInitiationRequest>,
) -> Result<operator::BeginCanaryInitiationResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let id = read_user_id(&call.body.user_id)?;
    let (line, _) = admit(edge, &call).await?;
    let (mailed, spoken) = (Half::random(edge.entropy()), Half::random(edge.entropy()));
    let encrypt = |half: &Half, kind| {
        factor::encrypt(
            edge,
            half.as_bytes(),
            &AssociatedData::activation(&id, kind),
        )
    };
    let reset = Command::Script(script::Command::ResetCanary {
        account: id.clone(),
        mailed: encrypt(&mailed, ActivationHalf::Mailed)?,
        issued: encrypt(&spoken, ActivationHalf::Spoken)?,
    });
    edge.propose(&call, &line, Some(key), reset).await?;
    let second_half = factor::plain(&spoken.text());
    let message = auth::BeginInitiationRequest {
        request_id: call.body.request_id.clone(),
        user_id: id.to_string(),
        portal: account::Portal::Ccms.into(),
        activation_code: factor::plain(&mailed.text()),
        proof: Some(auth::begin_initiation_request::Proof::SecondHalf(
            second_half,
        )),
        channel: account::Channel::Authenticator.into(),
        ..Default::default()
    };
    let started = Box::pin(initiation::begin(edge, relayed(&call, message))).await?;
    Ok(operator::BeginCanaryInitiationResponse {
        initiation_id: started.initiation_id,
        secret_base32: started.authenticator.unwrap_or_default().secret_base32,
    })
}

async fn confirm_initiation(
    edge: &Edge,
    call: RpcCall<operator::ConfirmCanaryInitiationRequest>,
) -> Result<operator::ConfirmCanaryInitiationResponse, Refusal> {
    admit(edge, &call).await?;
    let message = auth::ConfirmInitiationRequest {
        request_id: call.body.request_id.clone(),
        initiation_id: call.body.initiation_id.clone(),
        code: call.body.code.clone(),
        new_password: call.body.new_password.clone(),
        ..Default::default()
    };
    Box::pin(initiation::confirm(edge, relayed(&call, message))).await?;
    Ok(operator::ConfirmCanaryInitiationResponse {})
}

async fn log_in(
    edge: &Edge,
    call: RpcCall<operator::LogInCanaryRequest>,
) -> Result<operator::LogInCanaryResponse, Refusal> {
    let (line, state) = admit(edge, &call).await?;
    let body = &call.body;
    let message = auth::BeginLoginRequest {
        request_id: body.request_id.clone(),
        user_id: body.user_id.clone(),
        option: LandingOption::OtpOnline.id().to_owned(),
        password: body.password.clone(),
        ..Default::default()
    };
    let started = Box::pin(login::begin(edge, relayed(&call, message))).await?;
    let message = auth::VerifyFactorRequest {
        request_id: body.request_id.clone(),
        login_id: started.login_id,
        factor: Some(auth::verify_factor_request::Factor::Code(body.code.clone())),
        ..Default::default()
    };
    let issued = Box::pin(login::verify(edge, relayed(&call, message))).await?;
    // Another line may have taken over logins after `admit` chose `line`.
    if issued.carry_forward() != convert::carry(line.reference().line.carry()) {
        return Err(Refusal::rejected(
            domain::Rejection::LineChanged,
            edge.now(&state),
        ));
    }
    Ok(operator::LogInCanaryResponse {
        access_token: issued.access_token,
        expire_time: issued.expire_time,
        served_by: Some(served_by(&line, &state, edge.now(&state))),
    })
}

async fn change_password(
    edge: &Edge,
    call: RpcCall<operator::ChangeCanaryPasswordRequest>,
) -> Result<operator::ChangeCanaryPasswordResponse, Refusal> {
    admit(edge, &call).await?;
    let message = auth::ChangePasswordRequest {
        request_id: call.body.request_id.clone(),
        current_password: call.body.current_password.clone(),
        new_password: call.body.new_password.clone(),
        reason: account::ChangeReason::Routine.into(),
        ..Default::default()
    };
    Box::pin(change::password(edge, relayed(&call, message))).await?;
    Ok(operator::ChangeCanaryPasswordResponse {})
}
