//! Logging in, by card and by one-time password.

use client::{Endpoint, rpc};
use domain::UnixMs;
use drill::scenario::read_challenge;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, BeginLoginResponse, CardChallenge, CardProof, VerifyFactorRequest,
    VerifyFactorResponse,
};
use tonic::Status;

use crate::calls::send;
use crate::cast::{APP, CARD, OTP, Person};
use crate::cluster::{Cluster, settled};
use crate::token::{ADDRESS, Token};

/// The second factor for a login.
#[derive(Debug, Clone)]
pub enum By {
    /// The person's card.
    Card,
    /// The next code of an app.
    App(&'static str),
    /// The code that comes by mail.
    Mail,
    /// A specific code.
    Code(String),
}

impl Cluster {
    /// Begins a login at one of these endpoints.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn begin(
        &self,
        endpoints: &[Endpoint],
        person: &Person,
        option: &str,
        password: &str,
    ) -> Result<BeginLoginResponse, Status> {
        self.begin_from(endpoints, ADDRESS, person, option, password)
            .await
    }

    /// Begins a login from this client address.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn begin_from(
        &self,
        endpoints: &[Endpoint],
        address: &str,
        person: &Person,
        option: &str,
        password: &str,
    ) -> Result<BeginLoginResponse, Status> {
        let message = BeginLoginRequest {
            request_id: self.id(),
            user_id: person.id.to_owned(),
            option: option.to_owned(),
            password: password.to_owned(),
            client_address: address.to_owned(),
        };
        send(endpoints, &message, rpc!(AuthServiceClient::begin_login)).await
    }

    /// Completes a login at one of these endpoints.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn verify(
        &self,
        endpoints: &[Endpoint],
        login_id: &str,
        factor: Factor,
    ) -> Result<VerifyFactorResponse, Status> {
        let message = self.verification(login_id, factor);
        send(endpoints, &message, rpc!(AuthServiceClient::verify_factor)).await
    }

    /// Builds the request that completes a login.
    #[must_use]
    pub fn verification(&self, login_id: &str, factor: Factor) -> VerifyFactorRequest {
        VerifyFactorRequest {
            request_id: self.id(),
            login_id: login_id.to_owned(),
            factor: Some(factor),
            client_address: ADDRESS.to_owned(),
            user_agent: String::new(),
        }
    }

    /// Makes one complete login attempt at these endpoints.
    ///
    /// # Errors
    /// If either step is rejected.
    pub async fn log_in_at(
        &self,
        endpoints: &[Endpoint],
        person: &'static Person,
        option: &str,
        password: &str,
        by: By,
    ) -> Result<Token, Status> {
        self.mailbox.lock().await.forget();
        let begun = self.begin(endpoints, person, option, password).await?;
        let factor = match by {
            By::Card => Factor::Card(self.sign(person, begun.card_challenge.as_ref())),
            By::App(app) => Factor::Code(self.app_code(person, app).await),
            By::Mail => Factor::Code(self.mailed(person, "login-code").await),
            By::Code(code) => Factor::Code(code),
        };
        let response = self.verify(endpoints, &begun.login_id, factor).await?;
        Ok(Token {
            person,
            text: response.access_token.clone(),
            response,
        })
    }

    /// Makes one complete login attempt at the centre that user calls go to.
    ///
    /// # Errors
    /// If either step is rejected.
    pub async fn log_in(
        &self,
        person: &'static Person,
        option: &str,
        password: &str,
        by: By,
    ) -> Result<Token, Status> {
        let endpoints = self.front();
        self.log_in_at(&endpoints, person, option, password, by)
            .await
    }

    /// Logs in with the card and its initial password. Retries while nodes catch up with the plan.
    ///
    /// # Panics
    /// If the login is rejected.
    pub async fn with_card(&self, person: &'static Person) -> Token {
        settled(|| self.log_in(person, person.card_option(), CARD, By::Card))
            .await
            .unwrap()
    }

    /// Logs in with the authenticator app and the password `OTP`.
    ///
    /// # Panics
    /// If the login is rejected.
    pub async fn with_app(&self, person: &'static Person) -> Token {
        settled(|| self.log_in(person, person.otp_option(), OTP, By::App(APP)))
            .await
            .unwrap()
    }

    /// Signs a challenge with the user's card.
    ///
    /// # Panics
    /// If there is no challenge, or the user has no card.
    #[must_use]
    pub fn sign(&self, person: &Person, challenge: Option<&CardChallenge>) -> CardProof {
        let challenge = read_challenge(challenge.unwrap()).unwrap();
        let pockets = self.authenticators.lock().unwrap();
        let card = pockets.card(person);
        CardProof {
            certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
            signature: card.sign(&challenge).unwrap(),
        }
    }

    /// Returns an unused code from the user's app, and advances the clock if necessary.
    pub async fn app_code(&self, person: &Person, app: &'static str) -> String {
        let next = self.authenticators.lock().unwrap().next_step(person, app);
        self.until(UnixMs(next * 30_000)).await;
        let step = domain::auth::totp::step(self.now().await);
        self.authenticators.lock().unwrap().code(person, app, step)
    }

    /// Ignores all mail that has arrived so far.
    pub async fn ignore_old_mail(&self) {
        self.mailbox.lock().await.forget();
    }

    /// Waits for the user's next mail of this kind, and returns its code.
    pub async fn mailed(&self, person: &Person, kind: &str) -> String {
        let mut mailbox = self.mailbox.lock().await;
        mailbox.code(person.email.unwrap(), kind).await.unwrap()
    }
}
