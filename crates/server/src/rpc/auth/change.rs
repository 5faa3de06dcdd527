//! Lets logged-in people step up, change their own password, or replace their OTP channel (S19).

use credential::keys::associated::AssociatedData;
use credential::otp::code::Code;
use credential::pki::card::Challenge;
use domain::auth::change::{Act, Command, Kind, Procedure, Reason, StepUpProof};
use domain::auth::factor::{self as factors, ChannelKind, CodeProof, Method, NewChannel};
use domain::auth::token::Token;
use domain::directory::account::spoken_codes::batch_step_up;
use domain::directory::account::{Account, Class};
use domain::primitives::id::{AccountId, ProcedureId};
use domain::{Rejection, State, UnixMs};
use proto::auth::v1 as auth;
use proto::auth::v1::verify_step_up_request::Factor;

use super::canary;
use super::initiation::{procedure_expiry, read_kept, read_procedure};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::card::{self, CardEvidence, CardVerdict};
use crate::edge::factor;
use crate::edge::passkey::{self, PasskeyResponse, Purpose};
use crate::edge::refused_passwords;
use crate::edge::request::{CallHead, RpcCall};
use crate::mail::Letter;
use crate::rpc::admin::account::spoken_codes;
use crate::rpc::admin::change_request;
use crate::rpc::carry_forward;
use crate::rpc::fields::AccountPath;
use crate::rpc::scope::AdminScope;

/// The token and account of the logged-in caller.
pub(super) struct Person<'a> {
    pub(super) token: &'a Token,
    pub(super) account: &'a Account,
}

pub(super) fn person<'a>(
    call: &CallHead,
    state: &'a State,
    now: UnixMs,
) -> Result<Person<'a>, Refusal> {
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
    let kept = read_kept(&body.kept_authenticator_ids)?;
    let current = factor::parse_password(&body.current_password, Field::Other("current_password"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let Person { token, account } = person(&call, &state, now)?;
    let method = token.method();
    factor::check_wait(account, method, token.address, now)?;
    let lane = call.lane(address, account.id.as_str());
    let verdict = factor::verify_password(edge, &lane, current, Some(account), method).await?;
    let new = &body.new_password;
    let password = factor::new_password(edge, &lane, new, (&state, account), method).await?;
    let reported = (reason == Reason::LostOrCompromised).then_some(method);
    let is_refused =
        refused_passwords::is_refused(edge, &lane, new, (&state, account), method, reported)
            .await?;
    let evicts_thief = reason == Reason::LostOrCompromised;
    let authenticators_confirmed = evicts_thief && body.authenticators_confirmed;
    let command = Command::Password {
        token: token.id,
        verdict,
        password,
        reason,
        kept: authenticators_confirmed.then_some(kept),
        is_refused,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let carry = carry_forward::carry(&applied)?;
    let mut notice = edge.notice_text(carry);
    if evicts_thief && account.otp.is_some() {
        notice.push(' ');
        notice.push_str(&edge.in_all_languages(&|t| t.check_authenticators));
    }
    Ok(auth::ChangePasswordResponse {
        carry_forward: convert::carry(carry).into(),
        notice,
        authenticators_confirmed,
    })
}

/// Returns the user id in an account's resource name. Only an administrator can use a login name,
/// because a card's challenge reveals the id.
fn read_target(
    call: &CallHead,
    state: &State,
    name: &str,
    now: UnixMs,
) -> Result<AccountId, Refusal> {
    let Ok(scope) = AdminScope::of_caller(call, state, now) else {
        return Ok(convert::read_account_name(name)?.id);
    };
    let name = AccountPath::parse(name)?.resolve(state, &scope)?;
    Ok(name.ok_or_else(|| scope.not_found(now))?.id)
}

fn read_act(
    body: &auth::BeginStepUpRequest,
    read_target: impl Fn(&str) -> Result<AccountId, Refusal>,
) -> Result<Act, Refusal> {
    let resource = body.resource.as_str();
    match body.act() {
        auth::StepUpAct::ReplaceChannel if resource.is_empty() => Ok(Act::ReplaceChannel),
        auth::StepUpAct::ManageAuthenticators if resource.is_empty() => {
            Ok(Act::ManageAuthenticators)
        }
        auth::StepUpAct::ReplaceChannel | auth::StepUpAct::ManageAuthenticators => {
            Err(Refusal::malformed(
                Field::Other("resource"),
                "empty when changing your own authenticators",
            ))
        }
        auth::StepUpAct::ApproveChangeRequest => {
            change_request::read_name(resource).map(Act::ApproveChange)
        }
        auth::StepUpAct::ApproveChangeRequests => {
            let ids = change_request::read_names(&body.resources, "resources")?;
            Ok(domain::directory::change_request::batch_step_up(&ids))
        }
        auth::StepUpAct::IssueActivationCode => read_target(resource).map(Act::IssueActivation),
        auth::StepUpAct::IssueActivationCodes => {
            spoken_codes::check_batch(&body.resources, "resources")?;
            let names = body.resources.iter();
            let ids = names.map(|name| read_target(name));
            Ok(batch_step_up(&ids.collect::<Result<_, _>>()?))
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
        Act::ManageAuthenticators => "step-up:manage-authenticators".to_owned(),
        Act::ConfirmEmail(_) => "step-up:confirm-email".to_owned(),
        Act::ApproveChange(request) => format!("step-up:approve-change-request:{request}"),
        Act::ApproveChanges(digest) => format!("step-up:approve-change-requests:{digest}"),
        Act::IssueActivation(account) => format!("step-up:issue-activation-code:{account}"),
        Act::IssueActivations(digest) => format!("step-up:issue-activation-codes:{digest}"),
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

/// The ways in which a one-time password can complete a step-up.
struct CodeSources {
    has_app: bool,
    mails: bool,
}

impl CodeSources {
    /// The mailbox is used if the person logged in with it, or has nothing else at hand.
    fn new(state: &State, person: &Person<'_>, has_passkey: bool) -> Self {
        let (token, account) = (person.token, person.account);
        let is_too_weak = state.policy().phishing_resistant_administrators
            && account.class == Class::DelegatedAdmin;
        let otp = account.otp.as_deref().filter(|_| !is_too_weak);
        let has = |kind| otp.is_some_and(|otp| otp.has(kind));
        let has_app = has(ChannelKind::Authenticator);
        let has_other = has_app
            || token.method() == Method::Smartcard
            || (has_passkey && token.channel == Some(ChannelKind::Passkey));
        let prefers_mail = token.channel == Some(ChannelKind::Email) || !has_other;
        Self {
            has_app,
            mails: has(ChannelKind::Email) && prefers_mail,
        }
    }
}

/// Starts a step-up, and mails a code if the person needs one.
pub(super) async fn begin_step_up(
    edge: &Edge,
    call: RpcCall<auth::BeginStepUpRequest>,
) -> Result<auth::BeginStepUpResponse, Refusal> {
    let (key, _) = edge.begin_write(&call, &call.body.request_id, &call.body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let act = read_act(&call.body, |name| read_target(&call, &state, name, now))?;
    let person = person(&call, &state, now)?;
    let act = match (act, &person.account.email) {
        (Act::ConfirmEmail(_), Some(email)) => Act::ConfirmEmail(email.since),
        (Act::ConfirmEmail(_), None) => return Err(Refusal::rejected(Rejection::NoEmail, now)),
        (act, _) => act,
    };
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let nonce = edge.derive_bytes("step-up nonce", &key);
    let confirms_email = matches!(act, Act::ConfirmEmail(_));
    let for_passkey = Purpose::StepUp(procedure, nonce).challenge(&line.reference());
    let passkey_challenge =
        passkey::offer_to(&state, person.account, for_passkey).filter(|_| !confirms_email);
    let sources = CodeSources::new(&state, &person, passkey_challenge.is_some());
    let is_locked = person.account.otp.as_ref().is_some_and(|otp| otp.locked());
    let mails = sources.mails || confirms_email;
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
        passkey_challenge,
        accepts_code: confirms_email || (!is_locked && (sources.has_app || sources.mails)),
    })
}

fn encrypted_code(procedure: &Procedure) -> Option<&domain::Ciphertext> {
    match &procedure.kind {
        Kind::StepUp { code, .. } => code.as_ref(),
        Kind::SetUp { .. } | Kind::Replacement { .. } => None,
    }
}

/// Completes a step-up by verifying a code, a passkey or a card.
pub(super) async fn verify_step_up(
    edge: &Edge,
    call: RpcCall<auth::VerifyStepUpRequest>,
) -> Result<auth::VerifyStepUpResponse, Refusal> {
    let (key, address) =
        edge.begin_write(&call, &call.body.request_id, &call.body.client_address)?;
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
        CardVerdict::verify(edge, &state, evidence, open.as_ref(), now)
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
                Some(_) | None => {
                    factor::own_code_proof(edge, Some(person.account), mailed, typed, now)?
                }
            })
        }
        Some(Factor::Card(signed)) => by_card(CardEvidence::Signature(signed)),
        Some(Factor::BrowserCardProof(proof)) => by_card(CardEvidence::Handshake(proof)),
        Some(Factor::Passkey(message)) => {
            let response = PasskeyResponse::read(&state, message, now)?;
            // A refused passkey is logged, so limit the attempts.
            edge.throttle()
                .charge_step(&call, address, procedure.map(|open| open.id.0))?;
            let nonce = procedure.and_then(|procedure| match &procedure.kind {
                Kind::StepUp { nonce, .. } => Some(*nonce),
                Kind::SetUp { .. } | Kind::Replacement { .. } => None,
            });
            StepUpProof::Passkey(nonce.and_then(|nonce| {
                let challenge = Purpose::StepUp(id, nonce).challenge(&line.reference());
                response.verify(Some(person.account), &challenge.0)
            }))
        }
        None => {
            return Err(Refusal::malformed(
                Field::Required("factor"),
                "a code, a passkey or a card",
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
    let after = line.state();
    let verified = after.procedure(&id, applied.clock).map(|open| &open.kind);
    Ok(auth::VerifyStepUpResponse {
        expire_time: Some(convert::time(ends_at)),
        password_waived: matches!(
            verified,
            Some(Kind::StepUp {
                factor: factors::Factor::PasskeyAlone,
                ..
            })
        ),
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
    if kind == ChannelKind::Passkey {
        let should_be = "CHANNEL_AUTHENTICATOR or CHANNEL_EMAIL; add a passkey with \
                         AuthenticatorService.BeginAddAuthenticator";
        return Err(Refusal::malformed(Field::Other("channel"), should_be));
    }
    let step_up = read_procedure(&body.step_up_id, "step_up_id")?;
    let current = factor::parse_password(&body.current_password, Field::Other("current_password"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let Person { token, account } = person(&call, &state, now)?;
    factor::check_wait(account, Method::Otp, token.address, now)?;
    let lane = call.lane(address, account.id.as_str());
    let verdict = factor::verify_password(edge, &lane, current, Some(account), Method::Otp).await?;
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let enrolment = factor::enrol(edge, &line.reference().line, Some(account), procedure, kind)?;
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

/// Returns the unconfirmed authenticator of the account's replacement or addition with this id.
pub(super) fn new_channel<'a>(
    state: &'a State,
    account: &Account,
    id: ProcedureId,
    now: UnixMs,
) -> Option<&'a NewChannel> {
    let procedure = state.procedure(&id, now);
    match &procedure.filter(|open| open.account == account.id)?.kind {
        Kind::Replacement { channel, .. } => Some(channel),
        Kind::SetUp { .. } | Kind::StepUp { .. } => None,
    }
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
    let proof = match new_channel(&state, account, id, now) {
        Some(channel) => factor::new_code_proof(edge, &account.id, id, channel, &body.code, now)?,
        None => CodeProof::Mailed { matched: false },
    };
    let command = Command::ConfirmReplacement {
        procedure: id,
        token: token.id,
        proof,
    };
    let command = domain::Command::Change(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let carry = carry_forward::carry(&applied)?;
    Ok(auth::ConfirmReplaceChannelResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
