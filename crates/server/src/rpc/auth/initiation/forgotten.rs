//! The handlers with which a person resets their own forgotten password.

use consensus::Line;
use credential::keys::associated::ActivationHalf;
use credential::secret::Token;
use domain::auth::factor::Method;
use domain::auth::initiation;
use domain::auth::initiation::forgotten::{self, Command, DeviceProof, ResetProof};
use domain::{AccountId, ProcedureId, Rejection, State};
use proto::auth::v1 as auth;
use proto::auth::v1::begin_password_reset_request::Proof;

use super::{card_challenge, half_matches, mail_code, procedure_expiry};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::card::{CardEvidence, CardVerdict};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::passkey::PasskeyResponse;
use crate::edge::refused_passwords;
use crate::edge::request::RpcCall;
use crate::rpc::auth::login::belongs_to_caller;
use crate::rpc::auth::passwordless;
use crate::rpc::carry_forward;

fn wrap(step: Command) -> initiation::Command {
    initiation::Command::Forgotten(Box::new(step))
}

/// The token alone sets the password, so the log holds only a part of its hash.
fn procedure_id(token: &Token) -> ProcedureId {
    ProcedureId(token.digest().0.first_chunk().copied().unwrap_or_default())
}

pub(in crate::rpc::auth) async fn request(
    edge: &Edge,
    call: RpcCall<auth::RequestPasswordResetRequest>,
) -> Result<auth::RequestPasswordResetResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let step = |subject, code, nonce| {
        wrap(Command::Request {
            subject,
            code,
            nonce,
        })
    };
    let person = (&*body.user_id, body.portal, &*body.client_address);
    Ok(auth::RequestPasswordResetResponse {
        card_challenge: Some(mail_code(edge, (&call, key), person, step).await?),
    })
}

pub(in crate::rpc::auth) async fn begin(
    edge: &Edge,
    call: RpcCall<auth::BeginPasswordResetRequest>,
) -> Result<auth::BeginPasswordResetResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let address = call.client_address(&call.body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    forgotten::check_available(&state).map_err(|why| Refusal::rejected(why, edge.now(&state)))?;
    edge.throttle().charge(&call, address)?;
    let (proof, account) = prove(edge, &call, (&line, &state))?;
    let token = Token::random(edge.entropy());
    let procedure = procedure_id(&token);
    let command = domain::Command::Initiation(wrap(Command::Begin { procedure, proof }));
    let ends_at = procedure_expiry(edge.propose(&call, &line, Some(key), command).await?.answer)?;
    let account = account.ok_or(Refusal::CredentialsRejected)?;
    edge.throttle().refund(&call, address, &account);
    Ok(auth::BeginPasswordResetResponse {
        reset_token: factor::plain(&token.text()),
        user_id: account.to_string(),
        user_name: convert::text_or_empty(state.account(&account).map(|one| one.known_name())),
        expire_time: Some(convert::time(state.expiry_in_session(ends_at))),
    })
}

/// Checks the credentials. Those of the other portal's accounts count as wrong.
fn prove(
    edge: &Edge,
    call: &RpcCall<auth::BeginPasswordResetRequest>,
    (line, state): (&Line, &State),
) -> Result<(ResetProof, Option<AccountId>), Refusal> {
    let (body, now) = (&call.body, edge.now(state));
    let portal = convert::required_portal(body.portal)?;
    let (code, card) = match &body.proof {
        None => {
            return Err(Refusal::malformed(
                Field::Required("proof"),
                "a passkey, an app's code or a card",
            ));
        }
        Some(Proof::Passkey(message)) => {
            let response = PasskeyResponse::read(state, message, now)?;
            let (challenge, signed) = passwordless::verify(edge, call, (line, state), &response);
            let owner = response.owner().filter(|one| one.class == portal.class());
            let proof = ResetProof::Passkey {
                challenge,
                generation: state.header().generation,
                signed: owner.and(signed),
            };
            return Ok((proof, owner.map(|one| one.id.clone())));
        }
        Some(Proof::Code(code)) => (code.as_str(), None),
        Some(Proof::Card(signed)) => ("", Some(CardEvidence::Signature(signed))),
        Some(Proof::BrowserCardProof(proof)) => ("", Some(CardEvidence::Handshake(proof))),
    };
    let claimed = ClaimedUser::look_up(edge, state, &body.user_id)?;
    let account = claimed
        .account
        .as_ref()
        .filter(|one| one.class == portal.class());
    let activation = account.and_then(|one| state.activation(&one.id, now));
    let mailed = activation.and_then(|one| one.mailed(now));
    let matched = half_matches(
        edge,
        account,
        mailed,
        ActivationHalf::Mailed,
        &body.activation_code,
    )?;
    // Without the mailed code, the work does not depend on the account's devices (S23).
    let holder = account.filter(|_| matched);
    let device = match card {
        None => DeviceProof::App(factor::own_code_proof(edge, holder, None, code, now)?),
        Some(_) if !matched => DeviceProof::Card(None),
        Some(card) => {
            let open = activation.and_then(|one| one.challenge(now));
            let open = open.map(|one| card_challenge(line, portal, claimed.user_id.clone(), one));
            CardVerdict::verify(edge, state, card, open.as_ref(), now)
                .into_proof(DeviceProof::Card, DeviceProof::RejectedCard)
        }
    };
    let proof = ResetProof::Mailed {
        subject: claimed.subject.clone(),
        serial: activation.map_or(0, |one| one.serial),
        matched,
        device,
    };
    Ok((proof, holder.map(|one| one.id.clone())))
}

pub(in crate::rpc::auth) async fn confirm(
    edge: &Edge,
    call: RpcCall<auth::ConfirmPasswordResetRequest>,
) -> Result<auth::ConfirmPasswordResetResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let address = call.client_address(&body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    forgotten::check_available(&state).map_err(|why| Refusal::rejected(why, now))?;
    let token = Token::parse(&body.reset_token)
        .map_err(|_| Refusal::rejected(Rejection::ProcedureEnded, now))?;
    let procedure = procedure_id(&token);
    let found = state
        .procedure(&procedure, now)
        .filter(|one| belongs_to_caller(&one.front_end, &call.caller));
    let found = found.and_then(|one| forgotten::pending(&state, one));
    edge.throttle()
        .charge_step(&call, address, found.map(|_| procedure.0))?;
    // Propose even if the reset is not found, so that a retry gets the first attempt's result.
    let (mut password, mut is_refused) = (None, false);
    if let Some((account, _)) = found {
        let lane = call.lane(address, account.id.as_str());
        let (new, owner) = (&body.new_password, (&*state, account));
        password = Some(factor::new_password(edge, &lane, new, owner, Method::Otp).await?);
        is_refused =
            refused_passwords::is_refused(edge, &lane, new, owner, Method::Otp, None).await?;
    }
    let command = domain::Command::Initiation(wrap(Command::Confirm {
        procedure,
        password,
        is_refused,
    }));
    carry_forward::carry(&edge.propose(&call, &line, Some(key), command).await?)?;
    Ok(auth::ConfirmPasswordResetResponse {})
}
