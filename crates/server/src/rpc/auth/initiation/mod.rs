//! Initiation: verifies the activation code, then sets password and channel atomically (R30).

use credential::keys::associated::{ActivationHalf, AssociatedData};
use credential::otp::code::{Code, Half};
use credential::pki::card::Challenge;
use domain::auth::change::Kind;
use domain::auth::factor::{ChannelKind, CodeProof, Method, NewChannel, Sealed, Verdict};
use domain::auth::initiation::{self, Command, RequiredProof, SecondProof, SetUpTarget};
use domain::auth::portal::Portal;
use domain::directory::account::{Account, SetUp};
use domain::primitives::id::{AccountId, ProcedureId};
use domain::{Answer, Rejection, State, UnixMs};
use proto::auth::v1 as auth;

mod second;

use second::{CodeHolder, SubmittedProof};

use super::canary;
use super::login::belongs_to_caller;
use super::text;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, card};
use crate::identity::Caller;
use crate::mail::Letter;
use crate::rpc::carry_forward;

/// Handles a request for an activation code. The response is the same for every user id, so it does
/// not reveal which accounts exist (R8).
pub(super) async fn request(
    edge: &Edge,
    call: RpcCall<auth::RequestActivationRequest>,
) -> Result<auth::RequestActivationResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let portal = convert::required_portal(body.portal)?;
    let address = call.client_address(&body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    edge.throttle().charge(&call, address)?;
    let claimed = ClaimedUser::look_up(edge, &state, &body.user_id)?;
    let half = Half::random(edge.entropy());
    let associated = AssociatedData::activation(&claimed.binding_id(), ActivationHalf::Mailed);
    let encrypted = factor::encrypt(edge, half.as_bytes(), &associated)?;
    let portal_account = claimed
        .account
        .as_ref()
        .filter(|account| account.class == portal.class());
    let nonce = edge.derive_bytes("activation nonce", &key);
    let command = Command::Request {
        subject: claimed.subject.clone(),
        code: portal_account.map(|_| encrypted.clone()),
        nonce,
    };
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::ActivationNoted { send_code, ends_at } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    if let (true, Some(account)) = (send_code, portal_account) {
        mail_half(edge, &line.state(), account, &encrypted, half, applied.at);
    }
    let challenge = initiation::Challenge { nonce, ends_at };
    let challenge = card_challenge(&line, portal, claimed.user_id, challenge);
    Ok(auth::RequestActivationResponse {
        card_challenge: Some(card::offer(edge, &call.caller, &challenge)),
        message: Some(text(
            "If this account can be set up, a code has been sent to its registered address; otherwise ask your administrator or the hotline.",
            "如此帳戶可以設定，代碼已發送至其登記地址；否則請向管理員或熱線查詢。",
        )),
    })
}

/// Builds the card challenge that accompanies a mailed code. Its `option` is `initiation`.
fn card_challenge(
    line: &consensus::Line,
    portal: Portal,
    user_id: String,
    challenge: initiation::Challenge,
) -> Challenge {
    Challenge {
        line: line.reference(),
        portal,
        option: "initiation".to_owned(),
        user_id,
        nonce: challenge.nonce,
        expires_at: challenge.ends_at,
    }
}

/// Mails one half of the activation code, but only if the state stored it. A retry generates
/// another value that is not stored, so it sends nothing.
fn mail_half(
    edge: &Edge,
    state: &State,
    account: &Account,
    encrypted: &Sealed,
    half: Half,
    entry: domain::LogId,
) {
    let activation = state.activation(&account.id, edge.now(state));
    let Some(activation) = activation.filter(|stored| stored.mailed.as_ref() == Some(encrypted))
    else {
        return;
    };
    if let Some(email) = &account.email {
        let set_up = account.set_up().unwrap_or(SetUp::Both);
        let needs = (RequiredProof::for_account(account), set_up);
        let letter = Letter::ActivationCode(half, activation.mailed_ends, needs);
        edge.mail(email, letter, state, entry);
    }
}

/// Verifies the mailed activation code and a second credential, such as a smartcard. Then starts
/// setting up the chosen OTP channel.
pub(super) async fn begin(
    edge: &Edge,
    call: RpcCall<auth::BeginInitiationRequest>,
) -> Result<auth::BeginInitiationResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let portal = convert::required_portal(body.portal)?;
    let address = call.client_address(&body.client_address)?;
    let kind = match body.check_code_only {
        true => ChannelKind::Email,
        false => convert::read_channel(body.channel)?,
    };
    let (line, state) = edge.router().read_latest(&call).await?;
    edge.throttle().charge(&call, address)?;
    let claimed = canary::claimed_user(edge, &call, &state, &body.user_id)?;
    let account = claimed
        .account
        .as_ref()
        .filter(|account| account.class == portal.class());
    let now = edge.now(&state);
    let activation = account.and_then(|account| state.activation(&account.id, now));
    let code_matched = half_matches(
        edge,
        account,
        activation.and_then(|activation| activation.mailed(now)),
        ActivationHalf::Mailed,
        &body.activation_code,
    )?;
    // A wrong code goes on to the state machine, which counts it and rejects it like any other.
    if let Some(account) = account.filter(|_| body.check_code_only && code_matched) {
        edge.throttle().refund(&call, address, &account.id);
        return requirements(account);
    }
    let proof = body.proof.as_ref().filter(|_| !body.check_code_only);
    let submitted = proof.map(SubmittedProof::read).transpose()?;
    // Check the second credential only if the mailed code is right. A guess without the code then
    // reveals nothing, and costs no password hashing.
    let second = match (account, activation, submitted) {
        (Some(account), Some(activation), Some(submitted)) if code_matched => {
            let holder = CodeHolder {
                account,
                activation,
                portal,
                address,
                now,
            };
            holder
                .verify_second_proof(edge, &call, (&line, &state), submitted)
                .await?
        }
        (Some(_) | None, Some(_) | None, Some(_) | None) => {
            SecondProof::CardPassword(Verdict::Wrong)
        }
    };
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let pending = prepare_set_up(edge, &line, account, &claimed.binding_id(), procedure, kind)?;
    let command = Command::Begin {
        procedure,
        subject: claimed.subject.clone(),
        address,
        serial: activation.map_or(0, |activation| activation.serial),
        code_matched,
        second,
        setting: pending.setting,
    };
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let ends_at = procedure_expiry(applied.answer)?;
    if let Some(account) = account {
        edge.throttle().refund(&call, address, &account.id);
    }
    if let (Some(code), Some(email)) = (
        pending.code,
        account.and_then(|account| account.email.as_ref()),
    ) {
        let letter = Letter::ConfirmationCode(code, ends_at);
        edge.mail(email, letter, &line.state(), applied.at);
    }
    let carry = line.reference().line.carry();
    Ok(auth::BeginInitiationResponse {
        initiation_id: procedure.to_string(),
        expire_time: Some(convert::time(state.expiry_in_session(ends_at))),
        authenticator: pending.authenticator,
        set_up: convert::set_up(pending.set_up).into(),
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
        ..Default::default()
    })
}

/// Describes the set-up that the account needs. Only the holder of the mailed code may learn this.
fn requirements(account: &Account) -> Result<auth::BeginInitiationResponse, Refusal> {
    let set_up = account.set_up().ok_or(Refusal::CredentialsRejected)?;
    let kept = account.otp.as_ref().filter(|_| set_up == SetUp::Password);
    let second_proof = match RequiredProof::for_account(account) {
        RequiredProof::Card => auth::SecondProof::Card,
        RequiredProof::IssuedHalf => auth::SecondProof::SecondHalf,
        RequiredProof::CurrentPassword => auth::SecondProof::CurrentPassword,
    };
    Ok(auth::BeginInitiationResponse {
        set_up: convert::set_up(set_up).into(),
        second_proof: second_proof.into(),
        kept_channel: convert::channel(kept.map(|otp| otp.channel.kind())).into(),
        ..Default::default()
    })
}

/// The factors to set up, and the secret that the person needs to confirm them.
struct PendingSetUp {
    setting: SetUpTarget,
    set_up: SetUp,
    authenticator: Option<auth::AuthenticatorEnrolment>,
    code: Option<Code>,
}

/// Prepares the set-up of the chosen OTP channel. If only the password was reset, the existing
/// channel is kept, and the person must enter a code from it (S26).
fn prepare_set_up(
    edge: &Edge,
    line: &consensus::Line,
    account: Option<&Account>,
    binding_id: &AccountId,
    procedure: ProcedureId,
    kind: ChannelKind,
) -> Result<PendingSetUp, Refusal> {
    let set_up = account.and_then(Account::set_up).unwrap_or(SetUp::Both);
    let own = account.and_then(|account| account.otp.as_ref());
    let enrolment = factor::enrol(edge, &line.reference().line, binding_id, procedure, kind)?;
    match (set_up, own.map(|otp| otp.channel.kind())) {
        (SetUp::Both | SetUp::Channel, _) | (SetUp::Password, None) => Ok(PendingSetUp {
            setting: SetUpTarget::Channel(enrolment.channel),
            set_up,
            authenticator: enrolment.authenticator,
            code: enrolment.code,
        }),
        (SetUp::Password, Some(ChannelKind::Authenticator)) => Ok(PendingSetUp {
            setting: SetUpTarget::Password { code: None },
            set_up,
            authenticator: None,
            code: None,
        }),
        (SetUp::Password, Some(ChannelKind::Email)) => {
            let code = Code::random(edge.entropy());
            let associated = AssociatedData::procedure_code(binding_id, procedure);
            let encrypted = factor::encrypt(edge, code.as_bytes(), &associated)?;
            Ok(PendingSetUp {
                setting: SetUpTarget::Password {
                    code: Some(encrypted),
                },
                set_up,
                authenticator: None,
                code: Some(code),
            })
        }
    }
}

/// Returns the expiry time from a `ProcedureOpened` result, or the refusal for any other result.
pub(super) fn procedure_expiry(answer: Answer) -> Result<UnixMs, Refusal> {
    let Answer::ProcedureOpened { ends_at } = answer else {
        return Err(edge::rejected_or_unexpected(&answer));
    };
    Ok(ends_at)
}

fn half_matches(
    edge: &Edge,
    account: Option<&Account>,
    encrypted: Option<&Sealed>,
    half: ActivationHalf,
    typed: &str,
) -> Result<bool, Refusal> {
    let (Some(account), Some(encrypted), Ok(typed)) = (account, encrypted, Half::parse(typed))
    else {
        return Ok(false);
    };
    let associated = AssociatedData::activation(&account.id, half);
    let decrypted = edge.keyring().decrypt(encrypted, &associated)?;
    let text = std::str::from_utf8(&decrypted).unwrap_or_default();
    Ok(Half::parse(text).is_ok_and(|stored| stored.matches(&typed)))
}

/// Verifies a code from the channel, then sets the password and channel atomically.
pub(super) async fn confirm(
    edge: &Edge,
    call: RpcCall<auth::ConfirmInitiationRequest>,
) -> Result<auth::ConfirmInitiationResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let address = call.client_address(&body.client_address)?;
    let id = read_procedure(&body.initiation_id, "initiation_id")?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    // A script may continue only a canary's initiation. Otherwise it could learn about a real
    // person, for example from a refused password.
    let is_script = matches!(call.caller, Caller::Script(_));
    let found = state
        .procedure(&id, now)
        .filter(|procedure| procedure.account.is_canary() == is_script);
    let setting = found.and_then(|procedure| match &procedure.kind {
        Kind::SetUp { setting, .. } => Some(setting),
        Kind::StepUp { .. } | Kind::Replacement { .. } => None,
    });
    let in_progress = found.filter(|procedure| {
        setting.is_some() && belongs_to_caller(&procedure.front_end, &call.caller)
    });
    let in_progress = in_progress.map(|procedure| procedure.id.0);
    let account = found.and_then(|procedure| state.account(&procedure.account));
    if body.check_password_only {
        edge.throttle().charge_step(&call, address, in_progress)?;
        let ended = || Refusal::rejected(Rejection::ProcedureEnded, now);
        let account = in_progress.and(account).ok_or_else(ended)?;
        factor::check_new_password(edge, &body.new_password, Some(account)).await?;
        return Ok(auth::ConfirmInitiationResponse::default());
    }
    match in_progress.filter(|_| matches!(setting, Some(SetUpTarget::Password { .. }))) {
        Some(reset) => edge.throttle().charge_code(&call, address, reset, &state)?,
        None => edge.throttle().charge_step(&call, address, in_progress)?,
    }
    // Propose even if the initiation is not found. An earlier attempt may have completed it, and a
    // retry must get that attempt's result.
    let proof = match (account, setting) {
        (Some(account), Some(SetUpTarget::Password { code })) => {
            let associated = AssociatedData::procedure_code(&account.id, id);
            let mailed = code.as_ref().map(|code| (code, &associated));
            factor::own_code_proof(edge, account, mailed, &body.code, now)?
        }
        (account, Some(SetUpTarget::Channel(channel))) => {
            confirmation_proof(edge, account, id, Some(channel), &body.code, now)?
        }
        (account, None | Some(SetUpTarget::Password { .. })) => {
            confirmation_proof(edge, account, id, None, &body.code, now)?
        }
    };
    let set_up = account.and_then(Account::set_up);
    let password = match (account, set_up, body.new_password.as_str()) {
        // Skip password hashing if the initiation is unknown, or sets up only the channel.
        (None, _, _) | (Some(_), Some(SetUp::Channel), "") => None,
        (Some(_), Some(SetUp::Channel), _) => {
            let should_be = "omitted, because only the channel is being set up";
            return Err(Refusal::malformed(Field::Other("new_password"), should_be));
        }
        (Some(account), Some(SetUp::Both | SetUp::Password) | None, text) => {
            let lane = call.lane(address, account.id.as_str());
            let set = factor::new_password(edge, &lane, text, Some(account), Method::Otp);
            Some(set.await?)
        }
    };
    let command = Command::Confirm {
        procedure: id,
        proof,
        password,
    };
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let carry = carry_forward::carry(&applied)?;
    Ok(auth::ConfirmInitiationResponse {
        carry_forward: convert::carry(carry).into(),
        notice: format!(
            "{} The code that you just entered cannot be used to log in: use a new code. \
                 剛輸入的驗證碼不能用作登入，請使用新的驗證碼。",
            edge.notice_text(carry)
        ),
    })
}

/// Verifies a typed code against the OTP channel that is being set up. Reports a mismatch if the
/// account or the channel is missing.
pub(super) fn confirmation_proof(
    edge: &Edge,
    account: Option<&Account>,
    id: ProcedureId,
    channel: Option<&NewChannel>,
    typed: &str,
    now: UnixMs,
) -> Result<CodeProof, Refusal> {
    match (account, channel) {
        (Some(account), Some(channel)) => {
            factor::new_code_proof(edge, &account.id, id, channel, typed, now)
        }
        (Some(_) | None, None) | (None, Some(_)) => Ok(CodeProof::Mailed { matched: false }),
    }
}

pub(super) fn read_procedure(text: &str, field: &'static str) -> Result<ProcedureId, Refusal> {
    text.parse()
        .map_err(|_| Refusal::malformed(Field::Other(field), "an id returned by an earlier call"))
}
