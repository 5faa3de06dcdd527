//! The calls that a front end makes for passkeys, authenticators and recovery codes.

use client::{Endpoint, rpc};
use credential::webauthn::software::SoftwarePasskey;
use domain::auth::authenticator::passkey::PasskeySettings;
use proto::account::v1::Channel;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{RevokeAuthenticatorRequest, RevokeAuthenticatorResponse};
use proto::auth::v1 as auth;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::authenticator_service_client::AuthenticatorServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{verify_factor_request, verify_step_up_request};
use tests::calls::{send, send_as};
use tests::cast::{CARD, OTP};
use tests::cluster::{settled, until};
use tests::token::ADDRESS;
use tests::{Cluster, Person, Token};
use tonic::Status;

pub(crate) const RP_ID: &str = "exchange.example";
pub(super) const ORIGIN: &str = "https://login.exchange.example";
/// The origin of the portal for shadow drills.
pub(super) const DRILL_ORIGIN: &str = "https://drill.exchange.example";

/// Adds the `[passkeys]` table to the policy, and waits until every node has it.
pub(crate) async fn enable(cluster: &Cluster) {
    let mut policy = cluster.policy().await;
    policy.passkeys = Some(Box::new(PasskeySettings {
        rp_id: RP_ID.to_owned(),
        origins: vec![ORIGIN.to_owned(), DRILL_ORIGIN.to_owned()],
        ..PasskeySettings::default()
    }));
    Box::pin(cluster.apply_policy(&policy)).await;
    let has_policy = |node: u64| *cluster.node(node).lines().main().state().policy() == policy;
    until("every node has the policy", async || {
        cluster.running().all(has_policy).then_some(())
    })
    .await;
}

/// Does the work of `navigator.credentials.create`.
pub(super) fn create(
    options: Option<&auth::PasskeyCreation>,
) -> (SoftwarePasskey, auth::PasskeyAttestation) {
    let options = options.unwrap();
    assert_eq!(options.rp_id, RP_ID);
    let passkey = SoftwarePasskey::new(&options.rp_id, &options.user_handle).unwrap();
    let attestation = attest(&passkey, ORIGIN, &options.challenge);
    (passkey, attestation)
}

pub(super) fn attest(
    passkey: &SoftwarePasskey,
    origin: &str,
    challenge: &[u8],
) -> auth::PasskeyAttestation {
    let created = passkey.create(origin, challenge);
    auth::PasskeyAttestation {
        client_data_json: created.client_data_json,
        attestation_object: created.attestation_object,
    }
}

/// Does the work of `navigator.credentials.get` on the portal's page.
pub(crate) fn sign(passkey: &mut SoftwarePasskey, challenge: &[u8]) -> auth::PasskeyAssertion {
    sign_at(passkey, ORIGIN, challenge)
}

pub(super) fn sign_at(
    passkey: &mut SoftwarePasskey,
    origin: &str,
    challenge: &[u8],
) -> auth::PasskeyAssertion {
    let signed = passkey.sign(origin, challenge).unwrap();
    auth::PasskeyAssertion {
        credential_id: passkey.credential_id.clone(),
        client_data_json: signed.client_data_json,
        authenticator_data: signed.authenticator_data,
        signature: signed.signature,
        user_handle: passkey.user_handle.clone(),
    }
}

/// Begins a first set-up with a passkey. The card's password is the second proof.
pub(super) async fn begin_set_up(
    cluster: &Cluster,
    person: &Person,
) -> Result<auth::BeginInitiationResponse, Status> {
    Box::pin(cluster.request_activation(person)).await?;
    let code = cluster.mailed(person, "activation-code").await;
    let proof = Proof::CardPassword(CARD.to_owned());
    Box::pin(cluster.begin_initiation(person, &code, proof, Channel::Passkey)).await
}

/// Creates a passkey for a set-up or a recovery, and builds the request that confirms it.
pub(super) fn confirmation(
    cluster: &Cluster,
    begun: &auth::BeginInitiationResponse,
    new_password: &str,
) -> (SoftwarePasskey, auth::ConfirmInitiationRequest) {
    let (passkey, attestation) = create(begun.passkey_creation.as_ref());
    let message = auth::ConfirmInitiationRequest {
        request_id: cluster.id(),
        initiation_id: begun.initiation_id.clone(),
        new_password: new_password.to_owned(),
        client_address: ADDRESS.to_owned(),
        new_passkey: Some(attestation),
        title: "Phone".to_owned(),
        ..Default::default()
    };
    (passkey, message)
}

pub(super) async fn confirm(
    front: &[Endpoint],
    message: &auth::ConfirmInitiationRequest,
) -> Result<auth::ConfirmInitiationResponse, Status> {
    let call = rpc!(AuthServiceClient::confirm_initiation);
    Box::pin(send(front, message, call)).await
}

/// Sets up the password `OTP` and a passkey named "Phone". Also returns the recovery codes.
pub(crate) async fn set_up(cluster: &Cluster, person: &Person) -> (SoftwarePasskey, Vec<String>) {
    let begun = begin_set_up(cluster, person).await.unwrap();
    let (passkey, mut message) = confirmation(cluster, &begun, OTP);
    message.with_recovery_codes = true;
    let done = confirm(&cluster.front(), &message).await.unwrap();
    (passkey, done.new_recovery_codes)
}

/// Gets a challenge for a login without a password. Retries while nodes catch up with the plan.
pub(super) async fn challenge(front: &[Endpoint]) -> Vec<u8> {
    let message = auth::GetPasskeyChallengeRequest {};
    let get = || {
        let call = rpc!(AuthenticatorServiceClient::get_passkey_challenge);
        Box::pin(send(front, &message, call))
    };
    let challenge = settled(get).await.unwrap().challenge.unwrap();
    assert_eq!(challenge.rp_ids, [RP_ID]);
    challenge.challenge
}

fn token(person: &'static Person, response: auth::VerifyFactorResponse) -> Token {
    assert_eq!(response.account, person.resource());
    Token {
        person,
        text: response.access_token.clone(),
        response,
    }
}

/// Presents an assertion for a login without a password.
pub(super) async fn present(
    cluster: &Cluster,
    front: &[Endpoint],
    person: &'static Person,
    assertion: auth::PasskeyAssertion,
) -> Result<Token, Status> {
    let message = auth::LogInWithPasskeyRequest {
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        option: person.otp_option().to_owned(),
        passkey: Some(assertion),
        user_agent: String::new(),
    };
    let call = rpc!(AuthenticatorServiceClient::log_in_with_passkey);
    let response = Box::pin(send(front, &message, call)).await?;
    Ok(token(person, response.login.unwrap()))
}

/// Logs in with the passkey alone, at the centre that user calls go to.
pub(super) async fn log_in_alone(
    cluster: &Cluster,
    person: &'static Person,
    passkey: &mut SoftwarePasskey,
) -> Result<Token, Status> {
    let front = cluster.front();
    let assertion = sign(passkey, &challenge(&front).await);
    settled(|| present(cluster, &front, person, assertion.clone())).await
}

/// Logs in with the password `OTP`. `prove` gets the login's challenge.
pub(super) async fn log_in_with_password(
    cluster: &Cluster,
    front: &[Endpoint],
    person: &'static Person,
    prove: impl FnOnce(&[u8]) -> auth::PasskeyAssertion,
) -> Result<Token, Status> {
    let begin = || Box::pin(cluster.begin(front, person, person.otp_option(), OTP));
    let begun = settled(begin).await?;
    let assertion = prove(&begun.passkey_challenge.as_ref().unwrap().challenge);
    let factor = verify_factor_request::Factor::Passkey(assertion);
    let response = Box::pin(cluster.verify(front, &begun.login_id, factor)).await?;
    Ok(token(person, response))
}

/// The factor for a step-up.
pub(super) enum StepUpBy<'a> {
    Passkey(&'a mut SoftwarePasskey),
    App(&'static str),
}

/// Steps up for one change to the authenticators. Returns whether the password is waived.
pub(super) async fn step_up(
    cluster: &Cluster,
    token: &Token,
    by: StepUpBy<'_>,
) -> Result<bool, Status> {
    let front = cluster.front();
    let message = auth::BeginStepUpRequest {
        request_id: cluster.id(),
        act: auth::StepUpAct::ManageAuthenticators.into(),
        client_address: ADDRESS.to_owned(),
        ..Default::default()
    };
    let call = rpc!(AuthServiceClient::begin_step_up);
    let begun = Box::pin(send_as(&front, &token.text, &message, call)).await?;
    let factor = match by {
        StepUpBy::Passkey(passkey) => {
            let challenge = &begun.passkey_challenge.as_ref().unwrap().challenge;
            verify_step_up_request::Factor::Passkey(sign(passkey, challenge))
        }
        StepUpBy::App(app) => {
            assert!(begun.accepts_code);
            let code = Box::pin(cluster.app_code(token.person, app)).await;
            verify_step_up_request::Factor::Code(code)
        }
    };
    let message = auth::VerifyStepUpRequest {
        request_id: cluster.id(),
        step_up_id: begun.step_up_id,
        factor: Some(factor),
        client_address: ADDRESS.to_owned(),
    };
    let call = rpc!(AuthServiceClient::verify_step_up);
    let verified = Box::pin(send_as(&front, &token.text, &message, call)).await?;
    Ok(verified.password_waived)
}

pub(super) async fn list(cluster: &Cluster, token: &Token) -> auth::ListOwnAuthenticatorsResponse {
    let (front, message) = (cluster.front(), auth::ListOwnAuthenticatorsRequest {});
    let call = rpc!(AuthenticatorServiceClient::list_own_authenticators);
    let listed = Box::pin(send_as(&front, &token.text, &message, call)).await;
    listed.unwrap()
}

/// The names of the person's authenticators, as an operator sees them.
pub(super) async fn titles(cluster: &Cluster, person: &Person) -> Vec<String> {
    let account = Box::pin(cluster.account(person)).await.unwrap();
    let all = account.authenticators.into_iter();
    all.map(|one| one.title).collect()
}

/// The id of the person's authenticator with this name.
pub(super) async fn id_of(cluster: &Cluster, person: &Person, title: &str) -> String {
    let account = Box::pin(cluster.account(person)).await.unwrap();
    let mut all = account.authenticators.into_iter();
    all.find(|one| one.title == title).unwrap().authenticator_id
}

/// Begins an addition. The password and the administrator's half may be empty.
pub(super) async fn begin_add(
    cluster: &Cluster,
    token: &Token,
    channel: Channel,
    (password, second_half): (&str, &str),
) -> Result<auth::BeginAddAuthenticatorResponse, Status> {
    let message = auth::BeginAddAuthenticatorRequest {
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        channel: channel.into(),
        current_password: password.to_owned(),
        second_half: second_half.to_owned(),
    };
    let call = rpc!(AuthenticatorServiceClient::begin_add_authenticator);
    Box::pin(send_as(&cluster.front(), &token.text, &message, call)).await
}

/// Builds the request that confirms an addition, without its proof.
pub(super) fn addition(
    cluster: &Cluster,
    begun: &auth::BeginAddAuthenticatorResponse,
    title: &str,
) -> auth::ConfirmAddAuthenticatorRequest {
    auth::ConfirmAddAuthenticatorRequest {
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        addition_id: begun.addition_id.clone(),
        title: title.to_owned(),
        ..Default::default()
    }
}

pub(super) async fn confirm_add(
    front: &[Endpoint],
    token: &Token,
    message: &auth::ConfirmAddAuthenticatorRequest,
) -> Result<auth::ConfirmAddAuthenticatorResponse, Status> {
    let call = rpc!(AuthenticatorServiceClient::confirm_add_authenticator);
    Box::pin(send_as(front, &token.text, message, call)).await
}

/// Adds an app of this name, after a step-up.
pub(super) async fn add_app(
    cluster: &Cluster,
    token: &Token,
    password: &str,
    app: &'static str,
) -> Result<auth::ConfirmAddAuthenticatorResponse, Status> {
    let begun = begin_add(cluster, token, Channel::Authenticator, (password, "")).await?;
    let enrolment = begun.authenticator.as_ref();
    let code = Box::pin(cluster.channel_code(token.person, app, enrolment)).await;
    let mut message = addition(cluster, &begun, app);
    message.code = code;
    confirm_add(&cluster.front(), token, &message).await
}

/// Adds a passkey named "Key", after a step-up. `proofs` are as for `begin_add`.
pub(super) async fn add_passkey(
    cluster: &Cluster,
    token: &Token,
    proofs: (&str, &str),
) -> Result<SoftwarePasskey, Status> {
    let begun = begin_add(cluster, token, Channel::Passkey, proofs).await?;
    let (passkey, attestation) = create(begun.passkey_creation.as_ref());
    let mut message = addition(cluster, &begun, "Key");
    message.new_passkey = Some(attestation);
    confirm_add(&cluster.front(), token, &message).await?;
    Ok(passkey)
}

pub(super) async fn rename(
    cluster: &Cluster,
    token: &Token,
    (old, new): (&str, &str),
) -> Result<auth::RenameAuthenticatorResponse, Status> {
    let message = auth::RenameAuthenticatorRequest {
        authenticator_id: id_of(cluster, token.person, old).await,
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        title: new.to_owned(),
    };
    let call = rpc!(AuthenticatorServiceClient::rename_authenticator);
    Box::pin(send_as(&cluster.front(), &token.text, &message, call)).await
}

/// Removes an authenticator, after a step-up that waived the password.
pub(super) async fn remove(
    cluster: &Cluster,
    token: &Token,
    title: &str,
) -> Result<auth::RemoveAuthenticatorResponse, Status> {
    let message = auth::RemoveAuthenticatorRequest {
        authenticator_id: id_of(cluster, token.person, title).await,
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        current_password: String::new(),
    };
    let call = rpc!(AuthenticatorServiceClient::remove_authenticator);
    Box::pin(send_as(&cluster.front(), &token.text, &message, call)).await
}

/// Revokes a person's authenticator, as a delegated administrator.
pub(super) async fn revoke(
    cluster: &Cluster,
    admin: &Token,
    person: &Person,
    title: &str,
) -> Result<RevokeAuthenticatorResponse, Status> {
    let message = RevokeAuthenticatorRequest {
        authenticator_id: id_of(cluster, person, title).await,
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        name: person.resource(),
        reason: "left in a taxi".to_owned(),
        validate_only: false,
    };
    let call = rpc!(AccountServiceClient::revoke_authenticator);
    Box::pin(send_as(&cluster.front(), &admin.text, &message, call)).await
}

/// Creates recovery codes, after a step-up that waived the password.
pub(super) async fn create_codes(cluster: &Cluster, token: &Token) -> Result<Vec<String>, Status> {
    let message = auth::CreateRecoveryCodesRequest {
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        current_password: String::new(),
    };
    let call = rpc!(AuthenticatorServiceClient::create_recovery_codes);
    let created = Box::pin(send_as(&cluster.front(), &token.text, &message, call)).await?;
    Ok(created.new_recovery_codes)
}

/// Presents a password and a recovery code, to set up an authenticator of this kind.
pub(super) async fn begin_recovery(
    cluster: &Cluster,
    person: &Person,
    (password, code): (&str, &str),
    channel: Channel,
) -> Result<auth::BeginRecoveryResponse, Status> {
    let message = auth::BeginRecoveryRequest {
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
        user_id: person.id.to_owned(),
        portal: person.portal().into(),
        password: password.to_owned(),
        recovery_code: code.to_owned(),
        channel: channel.into(),
        second_half: String::new(),
    };
    let call = rpc!(AuthenticatorServiceClient::begin_recovery);
    Box::pin(send(&cluster.front(), &message, call)).await
}
