//! Completes a set-up or a recovery, once the person has proved the authenticator.

use consensus::Line;
use credential::keys::associated::AssociatedData;
use domain::auth::authenticator::{
    AUTHENTICATORS_MAX, Additions, AuthenticatorId, FactorProof, NAME_CHARS_MAX, check_name,
    recovery,
};
use domain::auth::change::Kind;
use domain::auth::factor::{CodeProof, Method, NewChannel};
use domain::auth::initiation::{Command, SetUpTarget};
use domain::directory::account::{Account, SetUp};
use domain::{ProcedureId, Rejection, State};
use proto::auth::v1 as auth;

use super::read_procedure;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::passkey::{self, PasskeyResponse, Purpose};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, factor, refused_passwords};
use crate::identity::Caller;
use crate::rpc::auth::login::belongs_to_caller;
use crate::rpc::carry_forward;

/// Verifies the authenticator, then stores it, the password and any recovery codes atomically.
pub(in crate::rpc::auth) async fn confirm(
    edge: &Edge,
    call: RpcCall<auth::ConfirmInitiationRequest>,
) -> Result<auth::ConfirmInitiationResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let address = call.client_address(&body.client_address)?;
    let id = read_procedure(&body.initiation_id, "initiation_id")?;
    let name = read_title(&body.title)?;
    let kept = read_kept(&body.kept_authenticator_ids)?;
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
        // The refused passwords are not checked here, because the last proof is still missing.
        factor::check_new_password(edge, &body.new_password, (&state, account)).await?;
        return Ok(auth::ConfirmInitiationResponse::default());
    }
    let is_reset = matches!(setting, Some(SetUpTarget::Password { .. }));
    match in_progress.filter(|_| is_reset && body.passkey.is_none()) {
        Some(reset) => edge.throttle().charge_code(&call, address, reset, &state)?,
        None => edge.throttle().charge_step(&call, address, in_progress)?,
    }
    // Propose even if the initiation is not found. An earlier attempt may have completed it, and a
    // retry must get that attempt's result.
    let proof = prove(edge, (&line, &state), id, account.zip(setting), body)?;
    let set_up = match matches!(setting, Some(SetUpTarget::Recovery(_))) {
        true => Some(SetUp::Channel),
        false => account.and_then(Account::set_up),
    };
    let mut is_refused = false;
    let password = match (account, set_up, body.new_password.as_str()) {
        // Skip password hashing if the initiation is unknown, or sets up only the channel.
        (None, _, _) | (Some(_), Some(SetUp::Channel), "") => None,
        (Some(_), Some(SetUp::Channel), _) => {
            let should_be = "omitted, because only the authenticator is being set up";
            return Err(Refusal::malformed(Field::Other("new_password"), should_be));
        }
        (Some(account), Some(SetUp::Both | SetUp::Password) | None, text) => {
            let lane = call.lane(address, account.id.as_str());
            let owner = (&*state, account);
            let set = factor::new_password(edge, &lane, text, owner, Method::Otp).await?;
            is_refused =
                refused_passwords::is_refused(edge, &lane, text, owner, Method::Otp, None).await?;
            Some(set)
        }
    };
    let with_codes = body.with_recovery_codes && recovery::check_available(&state).is_ok();
    let (new_recovery_codes, recovery_codes) = account
        .filter(|_| with_codes)
        .map(|account| factor::new_recovery_codes(edge, &account.id))
        .unwrap_or_default();
    let additions = Additions {
        name,
        recovery_codes,
        kept,
        is_confirmed: body.authenticators_confirmed,
    };
    let is_plain = additions == Additions::default();
    let command = match proof {
        FactorProof::Code(proof) if is_plain && !is_refused => Command::Confirm {
            procedure: id,
            proof,
            password,
        },
        proof @ (FactorProof::Code(_) | FactorProof::Passkey(_) | FactorProof::NewPasskey(_)) => {
            Command::ConfirmWith {
                procedure: id,
                proof,
                password,
                additions,
                is_refused,
            }
        }
    };
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let carry = carry_forward::carry(&applied)?;
    let mut notice = edge.notice_text(carry);
    if body.new_passkey.is_none() && body.passkey.is_none() {
        notice.push(' ');
        notice.push_str(&edge.in_all_languages(&|t| t.code_spent));
    }
    Ok(auth::ConfirmInitiationResponse {
        carry_forward: convert::carry(carry).into(),
        notice,
        new_recovery_codes,
    })
}

/// Verifies the set-up's new authenticator or, after a password's reset, an existing one.
fn prove(
    edge: &Edge,
    (line, state): (&Line, &State),
    id: ProcedureId,
    pending: Option<(&Account, &SetUpTarget)>,
    body: &auth::ConfirmInitiationRequest,
) -> Result<FactorProof, Refusal> {
    let now = edge.now(state);
    let new = match (pending, &body.passkey) {
        (Some((account, SetUpTarget::Password { .. })), Some(message)) => {
            let challenge = Purpose::NewPassword(id).challenge(&line.reference());
            let response = PasskeyResponse::read(state, message, now)?;
            return Ok(FactorProof::Passkey(
                response.verify(Some(account), &challenge.0),
            ));
        }
        (Some((account, SetUpTarget::Password { code })), None) => {
            let associated = AssociatedData::procedure_code(&account.id, id);
            let mailed = code.as_ref().map(|code| (code, &associated));
            let proof = factor::own_code_proof(edge, Some(account), mailed, &body.code, now)?;
            return Ok(FactorProof::Code(proof));
        }
        (Some((account, SetUpTarget::Channel(channel) | SetUpTarget::Recovery(channel))), _) => {
            Some((account, channel))
        }
        (None | Some((_, SetUpTarget::ForgottenPassword(_))), _) => None,
    };
    let entered = (body.code.as_str(), body.new_passkey.as_ref());
    new_factor_proof(edge, (line, state), id, new, entered)
}

/// Verifies the code or the new passkey against the authenticator that is being set up. Reports a
/// mismatch if none is.
pub(in crate::rpc::auth) fn new_factor_proof(
    edge: &Edge,
    (line, state): (&Line, &State),
    id: ProcedureId,
    pending: Option<(&Account, &NewChannel)>,
    (code, created): (&str, Option<&auth::PasskeyAttestation>),
) -> Result<FactorProof, Refusal> {
    let now = edge.now(state);
    Ok(match pending {
        None => FactorProof::Code(CodeProof::Mailed { matched: false }),
        Some((_, NewChannel::Passkey)) => {
            let should_be = "the passkey that the device created";
            let missing = || Refusal::malformed(Field::Required("new_passkey"), should_be);
            let created = created.ok_or_else(missing)?;
            let verified = passkey::verify_creation((&line.reference(), state), id, created, now)?;
            FactorProof::NewPasskey(Box::new(verified))
        }
        Some((account, channel)) => FactorProof::Code(factor::new_code_proof(
            edge,
            &account.id,
            id,
            channel,
            code,
            now,
        )?),
    })
}

/// Trims and validates an authenticator's name, which may be empty.
pub(in crate::rpc::auth) fn read_title(title: &str) -> Result<String, Refusal> {
    let title = title.trim();
    check_name(title).map_err(|_| {
        let should_be = format!("one line of at most {NAME_CHARS_MAX} characters");
        Refusal::malformed(Field::Other("title"), &should_be)
    })?;
    Ok(title.to_owned())
}

pub(in crate::rpc::auth) fn read_kept(ids: &[String]) -> Result<Vec<AuthenticatorId>, Refusal> {
    let field = "kept_authenticator_ids";
    if ids.len() > AUTHENTICATORS_MAX {
        let should_be = format!("at most {AUTHENTICATORS_MAX} ids");
        return Err(Refusal::malformed(Field::Other(field), &should_be));
    }
    ids.iter()
        .map(|id| convert::authenticator::read_id(id, field))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn title_is_trimmed_and_limited_to_one_line_of_forty_characters() {
        let read = |title: &str| read_title(title).unwrap_or_else(Refusal::reason);
        let longest = "匙".repeat(NAME_CHARS_MAX);
        assert_eq!(read(&format!("  {longest}\n")), longest);
        assert_eq!(read(" "), "");
        assert_eq!(read(&format!("{longest}x")), "MALFORMED_TITLE");
        assert_eq!(read("two\nlines"), "MALFORMED_TITLE");
    }
}
