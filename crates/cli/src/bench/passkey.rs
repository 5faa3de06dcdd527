//! The benchmark's workload of passkey logins without a password.

use std::collections::VecDeque;
use std::sync::Arc;

use client::request;
use credential::webauthn::software::SoftwarePasskey;
use proto::account::v1::Channel;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::authenticator_service_client::AuthenticatorServiceClient;
use proto::auth::v1::{
    ConfirmInitiationRequest, GetPasskeyChallengeRequest, ListLandingOptionsRequest,
    LogInWithPasskeyRequest, PasskeyAssertion, PasskeyAttestation,
};
use tokio::sync::Mutex;

use super::load::Workload;
use super::population::{Population, address, failure_key};
use super::scenario::{OPTION, log_out};
use crate::exit::Failure;
use crate::render::Output;

/// A user gets a challenge, logs in with a passkey alone, then logs out.
pub struct PasskeyLogin {
    population: Arc<Population>,
    origin: String,
    idle: Mutex<VecDeque<SoftwarePasskey>>,
}

impl PasskeyLogin {
    /// Imports this many users, and sets up a passkey for each, at the policy's first origin.
    ///
    /// # Errors
    /// If the policy has no passkeys, or a call fails.
    pub async fn new(
        population: &Arc<Population>,
        people: usize,
        output: Output,
    ) -> Result<Self, Failure> {
        let origin = first_origin(population).await;
        let failed = |why: String| Failure::pre_check(format!("cannot read the origins: {why}"));
        let origin = origin.map_err(failed)?.ok_or_else(|| {
            Failure::pre_check("passkeys are off: add a [passkeys] table to the policy")
                .next("tidemark policy show")
        })?;
        let set_up = |number, user_id| enrol(population, &origin, number, user_id);
        let passkeys = population.set_up_users(people, output, set_up).await?;
        Ok(Self {
            population: Arc::clone(population),
            origin,
            idle: Mutex::new(passkeys.into()),
        })
    }

    /// Returns the access token.
    async fn log_in(&self, client: usize, passkey: &mut SoftwarePasskey) -> Result<String, String> {
        let mut node = AuthenticatorServiceClient::new(self.population.front(client)?);
        let message = request(GetPasskeyChallengeRequest {});
        let issued = node.get_passkey_challenge(message).await;
        let issued = issued.map_err(failure_key)?.into_inner();
        let challenge = issued.challenge.ok_or("NO_CHALLENGE")?.challenge;
        let signed = passkey.sign(&self.origin, &challenge);
        let signed = signed.map_err(|_| "NO_SIGNATURE".to_owned())?;
        let message = LogInWithPasskeyRequest {
            request_id: self.population.clock.request_id(),
            client_address: address(client),
            option: OPTION.to_owned(),
            passkey: Some(PasskeyAssertion {
                credential_id: passkey.credential_id.clone(),
                client_data_json: signed.client_data_json,
                authenticator_data: signed.authenticator_data,
                signature: signed.signature,
                user_handle: passkey.user_handle.clone(),
            }),
            user_agent: String::new(),
        };
        let response = node.log_in_with_passkey(request(message)).await;
        let response = response.map_err(failure_key)?.into_inner();
        Ok(response.login.ok_or("NO_TOKEN")?.access_token)
    }
}

impl Workload for PasskeyLogin {
    async fn once(&self, client: usize) -> Result<(), String> {
        let next = self.idle.lock().await.pop_front();
        let mut passkey = next.ok_or("NOBODY_FREE")?;
        let token = self.log_in(client, &mut passkey).await;
        self.idle.lock().await.push_back(passkey);
        let token = token?;
        log_out(&self.population, client, &token).await
    }
}

async fn first_origin(population: &Population) -> Result<Option<String>, String> {
    let mut node = AuthServiceClient::new(population.front(0)?);
    let message = request(ListLandingOptionsRequest::default());
    let landing = node.list_landing_options(message).await;
    let landing = landing.map_err(failure_key)?.into_inner();
    Ok(landing.passkey_origins.into_iter().next())
}

/// Sets up a passkey and a password.
async fn enrol(
    population: &Population,
    origin: &str,
    number: usize,
    user_id: String,
) -> Result<SoftwarePasskey, String> {
    let begun = population.begin_set_up(number, &user_id, Channel::Passkey);
    let begun = begun.await?;
    let options = begun.passkey_creation.ok_or("NO_CHALLENGE")?;
    let passkey = SoftwarePasskey::new(&options.rp_id, &options.user_handle);
    let passkey = passkey.map_err(|_| "NO_KEY".to_owned())?;
    let created = passkey.create(origin, &options.challenge);
    let proof = ConfirmInitiationRequest {
        initiation_id: begun.initiation_id,
        new_passkey: Some(PasskeyAttestation {
            client_data_json: created.client_data_json,
            attestation_object: created.attestation_object,
        }),
        ..ConfirmInitiationRequest::default()
    };
    population.confirm_set_up(number, proof).await?;
    Ok(passkey)
}
