//! Starts a set-up with the password and a recovery code, for a person who has lost an
//! authenticator. The work and the refusal are the same for every wrong credential (S23).

use credential::otp::recovery::RecoveryCode;
use domain::auth::authenticator::recovery::{self, Recovery};
use domain::auth::factor::{ChannelKind, Method};
use domain::auth::initiation::{Command, SetUpTarget};
use domain::auth::login::wait_until;
use domain::directory::account::SetUp;
use domain::{Digest, ProcedureId, Rejection};
use proto::auth::v1 as auth;

use super::{PendingSetUp, second_half};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, passkey};

/// Spends the recovery code, and returns the set-up that `ConfirmInitiation` completes.
pub(in crate::rpc::auth) async fn begin(
    edge: &Edge,
    call: RpcCall<auth::BeginRecoveryRequest>,
) -> Result<auth::BeginRecoveryResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let portal = convert::required_portal(body.portal)?;
    let address = call.client_address(&body.client_address)?;
    let kind = convert::read_channel(body.channel)?;
    let password = factor::parse_password(&body.password, Field::Other("password"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    recovery::check_available(&state).map_err(|rejection| Refusal::rejected(rejection, now))?;
    if kind == ChannelKind::Passkey {
        passkey::check_enrolment(&state, now)?;
    }
    let claimed = ClaimedUser::look_up(edge, &state, &body.user_id)?;
    edge.throttle().charge(&call, address)?;
    if let Some(until) = wait_until(&state, &claimed.subject, Method::Otp, address, now) {
        edge.throttle().refused.count(address);
        return Err(Refusal::rejected(Rejection::RateLimited { until }, now));
    }
    let lane = call.lane(address, &claimed.user_id);
    let account = claimed.account.as_ref();
    let verdict = factor::verify_password(edge, &lane, password, account, Method::Otp)
        .await
        .inspect_err(|why| edge.throttle().refund_if_busy(&call, address, why))?;
    let account = account.filter(|account| account.class == portal.class());
    let binding_id = claimed.binding_id();
    let code = RecoveryCode::parse(&body.recovery_code).map(|code| code.hash(&binding_id));
    let procedure = ProcedureId(edge.derive_bytes("procedure id", &key));
    let owner = claimed.account.as_ref();
    let enrolment = factor::enrol(edge, &line.reference().line, owner, procedure, kind)?;
    let command = Command::Recover(Box::new(Recovery {
        procedure,
        subject: claimed.subject.clone(),
        address,
        verdict,
        // At the other portal, the code counts as wrong. So does text that is no code.
        code: account.map(|_| code.unwrap_or(Digest::ZERO)),
        channel: enrolment.channel.clone(),
        second_half: second_half(edge, &state, account, &body.second_half)?,
    }));
    let command = domain::Command::Initiation(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let pending = PendingSetUp {
        procedure,
        setting: SetUpTarget::Recovery(enrolment.channel),
        set_up: SetUp::Channel,
        authenticator: enrolment.authenticator,
        code: enrolment.code,
    };
    let initiation = pending.opened(edge, (&line, &state), account, applied)?;
    let after = line.state();
    let account = account.and_then(|account| after.account(&account.id));
    let account = account.ok_or(Refusal::CredentialsRejected)?;
    edge.throttle().refund(&call, address, &account.id);
    Ok(auth::BeginRecoveryResponse {
        initiation: Some(initiation),
        authenticators: convert::authenticator::authenticators(account),
        codes_left_count: convert::authenticator::recovery_codes(&after, account).unused_count,
    })
}
