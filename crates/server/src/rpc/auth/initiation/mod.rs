//! Initiation: verifies the activation code, then sets password and channel atomically (R30).

use credential::keys::associated::{ActivationHalf, AssociatedData};
use credential::otp::code::{Code, Half};
use credential::pki::card::Challenge;
use domain::apply::request::Key;
use domain::auth::authenticator::passkey::{SecondHalf, is_required};
use domain::auth::factor::{ChannelKind, Ciphertext, NewChannel, Verdict};
use domain::auth::initiation::{self, Command, RequiredProof, SecondProof, SetUpTarget};
use domain::auth::login::Subject;
use domain::auth::portal::Portal;
use domain::directory::account::{Account, SetUp};
use domain::primitives::id::{AccountId, ProcedureId};
use domain::{Answer, State, UnixMs};
use proto::auth::v1 as auth;

mod confirm;
pub(super) mod forgotten;
pub(super) mod recovery;
mod second;

pub(super) use confirm::{confirm, new_factor_proof, read_kept, read_title};
use second::{CodeHolder, SubmittedProof};

use super::canary;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::monitor::login_report::LoginReporter;
use crate::edge::passkey::{self, Purpose};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{self, AppliedCommand, Edge, card};
use crate::mail::Letter;

/// Handles a request for an activation code. The response is the same for every user id, so it does
/// not reveal which accounts exist (R8).
pub(super) async fn request(
    edge: &Edge,
    call: RpcCall<auth::RequestActivationRequest>,
) -> Result<auth::RequestActivationResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let step = |subject, code, nonce| Command::Request {
        subject,
        code,
        nonce,
    };
    let person = (&*body.user_id, body.portal, &*body.client_address);
    Ok(auth::RequestActivationResponse {
        card_challenge: Some(mail_code(edge, (&call, key), person, step).await?),
        message: Some(crate::convert::text::translated(
            &edge.parts().languages,
            &|t| t.activation_requested.to_owned(),
        )),
    })
}

/// Proposes `step` with a new code, and mails the code if it was stored. Returns the card's challenge.
async fn mail_code(
    edge: &Edge,
    (call, key): (&CallHead, Key),
    (user_id, portal, client_address): (&str, i32, &str),
    step: fn(Subject, Option<Ciphertext>, [u8; 16]) -> Command,
) -> Result<auth::CardChallenge, Refusal> {
    let portal = convert::required_portal(portal)?;
    let address = call.client_address(client_address)?;
    let (line, state) = edge.router().read_latest(call).await?;
    edge.throttle().charge(call, address)?;
    let claimed = ClaimedUser::look_up(edge, &state, user_id)?;
    let half = Half::random(edge.entropy());
    let associated = AssociatedData::activation(&claimed.binding_id(), ActivationHalf::Mailed);
    let encrypted = factor::encrypt(edge, half.as_bytes(), &associated)?;
    let portal_account = claimed
        .account
        .as_ref()
        .filter(|account| account.class == portal.class());
    let nonce = edge.derive_bytes("activation nonce", &key);
    let command = step(
        claimed.subject.clone(),
        portal_account.map(|_| encrypted.clone()),
        nonce,
    );
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(call, &line, Some(key), command).await?;
    let Answer::ActivationNoted { send_code, ends_at } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    if let (true, Some(account)) = (send_code, portal_account) {
        mail_half(edge, &line, account, &encrypted, half, applied.at);
    }
    let challenge = initiation::Challenge { nonce, ends_at };
    let challenge = card_challenge(&line, portal, claimed.user_id, challenge);
    Ok(card::offer(edge, &call.caller, &challenge))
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
    line: &consensus::Line,
    account: &Account,
    encrypted: &Ciphertext,
    half: Half,
    entry: domain::LogId,
) {
    let state = &*line.state();
    let activation = state.activation(&account.id, edge.now(state));
    let Some(activation) = activation.filter(|stored| stored.mailed.as_ref() == Some(encrypted))
    else {
        return;
    };
    if let Some(email) = &account.email {
        let (proof, expiry) = (RequiredProof::for_account(account), activation.mailed_ends);
        let letter = match account.set_up() {
            Some(set_up) => Letter::ActivationCode(half, expiry, (proof, set_up)),
            None => Letter::ResetCode(half, expiry),
        };

        let reporter = LoginReporter {
            node: edge.node().id(),
            line: line.clone(),
            account: account.id.clone(),
            login: None,
        };
        edge.mail_and_report(email, letter, (state, entry), Some(reporter));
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
    let now = edge.now(&state);
    // On a branch, `apply` refuses the passkey once the code is right. A password's reset ignores
    // `channel`, so a refusal here would reveal the state of the account.
    if kind == ChannelKind::Passkey {
        passkey::settings(&state, now)?;
    }
    edge.throttle().charge(&call, address)?;
    let claimed = canary::claimed_user(edge, &call, &state, &body.user_id)?;
    let account = claimed
        .account
        .as_ref()
        .filter(|account| account.class == portal.class());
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
        return requirements(&state, account);
    }
    let proof = body.proof.as_ref().filter(|_| !body.check_code_only);
    let submitted = proof.map(SubmittedProof::read).transpose()?;
    // Check the second credential only if the mailed code is right. A guess without the code then
    // reveals nothing, and costs no password hashing.
    let second = match (account, activation, submitted) {
        (Some(account), Some(activation), Some(submitted)) if code_matched => {
            let half = second_half(edge, &state, Some(account), &body.passkey_second_half)?;
            let holder = CodeHolder {
                account,
                typed: &claimed.user_id,
                activation,
                portal,
                address,
                passkey_half: half.filter(|_| kind == ChannelKind::Passkey),
                now,
            };
            holder
                .verify_second_proof(edge, &call, (&line, &state), submitted)
                .await?
        }
        (Some(_) | None, Some(_) | None, Some(_) | None) => {
            unchecked_proof(edge, &state, account, &body.activation_code)?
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
        setting: pending.setting.clone(),
    };
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let response = pending.opened(edge, (&line, &state), account, applied)?;
    if let Some(account) = account {
        edge.throttle().refund(&call, address, &account.id);
    }
    Ok(response)
}

/// The second credential of a set-up that lacks its activation code or its proof. It always fails,
/// but shows the help desk if the spoken code was entered as the activation code.
fn unchecked_proof(
    edge: &Edge,
    state: &State,
    account: Option<&Account>,
    typed: &str,
) -> Result<SecondProof, Refusal> {
    let is_spoken = second_half(edge, state, account, typed)?.is_some_and(|half| half.matched);
    Ok(if is_spoken {
        SecondProof::Swapped
    } else {
        SecondProof::CardPassword(Verdict::Wrong)
    })
}

/// Describes the set-up that the account needs. Only the holder of the mailed code may learn this.
fn requirements(
    state: &State,
    account: &Account,
) -> Result<auth::BeginInitiationResponse, Refusal> {
    let set_up = account.set_up().ok_or(Refusal::CredentialsRejected)?;
    let kept = account.otp.iter().filter(|_| set_up == SetUp::Password);
    // Prefer a source of codes, which every front end can use.
    let kept = kept
        .flat_map(|otp| otp.authenticators())
        .map(|(_, channel)| channel.kind())
        .min_by_key(|kind| *kind == ChannelKind::Passkey);
    let second_proof = match RequiredProof::for_account(account) {
        RequiredProof::Card => auth::SecondProof::Card,
        RequiredProof::IssuedHalf => auth::SecondProof::SecondHalf,
        RequiredProof::CurrentPassword => auth::SecondProof::CurrentPassword,
    };
    Ok(auth::BeginInitiationResponse {
        set_up: convert::set_up(set_up).into(),
        second_proof: second_proof.into(),
        kept_channel: convert::channel(kept).into(),
        phishing_resistant_required: is_required(state, account),
        ..Default::default()
    })
}

/// The factors to set up, and the secret that the person needs to confirm them.
struct PendingSetUp {
    procedure: ProcedureId,
    setting: SetUpTarget,
    set_up: SetUp,
    authenticator: Option<auth::AuthenticatorEnrolment>,
    code: Option<Code>,
}

impl PendingSetUp {
    /// If the command opened the set-up, mails its code and returns its description.
    fn opened(
        self,
        edge: &Edge,
        (line, state): (&consensus::Line, &State),
        account: Option<&Account>,
        applied: AppliedCommand,
    ) -> Result<auth::BeginInitiationResponse, Refusal> {
        let ends_at = procedure_expiry(applied.answer)?;
        let account = account.ok_or(Refusal::CredentialsRejected)?;
        if let (Some(code), Some(email)) = (self.code, &account.email) {
            let letter = Letter::ConfirmationCode(code, ends_at);
            edge.mail(email, letter, &line.state(), applied.at);
        }
        let (reference, procedure) = (line.reference(), self.procedure);
        let (passkey_creation, passkey_challenge) = match &self.setting {
            SetUpTarget::Channel(NewChannel::Passkey)
            | SetUpTarget::Recovery(NewChannel::Passkey) => (
                passkey::creation((&reference, state), account, procedure),
                None,
            ),
            SetUpTarget::Password { .. } => {
                let challenge = Purpose::NewPassword(procedure).challenge(&reference);
                (None, passkey::offer_to(state, account, challenge))
            }
            SetUpTarget::Channel(_)
            | SetUpTarget::Recovery(_)
            | SetUpTarget::ForgottenPassword(_) => (None, None),
        };
        let otp = account.otp.as_ref();
        let unconfirmed_authenticators =
            match otp.is_some_and(|otp| otp.inventory.needs_confirmation) {
                true => convert::authenticator::authenticators(account),
                false => Vec::new(),
            };
        let carry = reference.line.carry();
        Ok(auth::BeginInitiationResponse {
            initiation_id: procedure.to_string(),
            expire_time: Some(convert::time(state.expiry_in_session(ends_at))),
            authenticator: self.authenticator,
            set_up: convert::set_up(self.set_up).into(),
            carry_forward: convert::carry(carry).into(),
            notice: edge.notice_text(carry),
            passkey_creation,
            passkey_challenge,
            unconfirmed_authenticators,
            ..Default::default()
        })
    }
}

/// Prepares the set-up of the chosen authenticator. If only the password was reset, the existing
/// ones are kept, and the person must prove one of them (S26).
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
    let enrolment = factor::enrol(edge, &line.reference().line, account, procedure, kind)?;
    let Some(own) = own.filter(|_| set_up == SetUp::Password) else {
        return Ok(PendingSetUp {
            procedure,
            setting: SetUpTarget::Channel(enrolment.channel),
            set_up,
            authenticator: enrolment.authenticator,
            code: enrolment.code,
        });
    };
    let code = own
        .has(ChannelKind::Email)
        .then(|| Code::random(edge.entropy()));
    let associated = AssociatedData::procedure_code(binding_id, procedure);
    let encrypted = match &code {
        None => None,
        Some(code) => Some(factor::encrypt(edge, code.as_bytes(), &associated)?),
    };
    Ok(PendingSetUp {
        procedure,
        setting: SetUpTarget::Password { code: encrypted },
        set_up,
        authenticator: None,
        code,
    })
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
    encrypted: Option<&Ciphertext>,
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

/// Checks the administrator's half of an activation code, if the person entered one.
pub(super) fn second_half(
    edge: &Edge,
    state: &State,
    account: Option<&Account>,
    typed: &str,
) -> Result<Option<SecondHalf>, Refusal> {
    if typed.trim().is_empty() {
        return Ok(None);
    }
    let now = edge.now(state);
    let activation = account.and_then(|account| state.activation(&account.id, now));
    let issued = activation.and_then(|activation| activation.issued(now));
    Ok(Some(SecondHalf {
        serial: activation.map_or(0, |activation| activation.serial),
        matched: half_matches(edge, account, issued, ActivationHalf::Spoken, typed)?,
    }))
}

pub(super) fn read_procedure(text: &str, field: &'static str) -> Result<ProcedureId, Refusal> {
    text.parse()
        .map_err(|_| Refusal::malformed(Field::Other(field), "an id returned by an earlier call"))
}
