//! The landing page, logins and logout.

use client::rpc;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, BeginLoginResponse, ListLandingOptionsRequest, LogoutRequest,
    ResendCodeRequest, VerifyFactorRequest, VerifyFactorResponse,
};
use tests::Person;
use tests::cast::{CARD, OTP};

use super::{CLIENT_ADDRESS, FrontEnd};

impl FrontEnd<'_> {
    /// Fetches the landing page's data: login options, the session and the password rules.
    pub(super) async fn landing_page(&self) {
        let page = self
            .pool
            .send(
                ListLandingOptionsRequest::default(),
                rpc!(AuthServiceClient::list_landing_options),
            )
            .await;
        let page = page.unwrap();
        println!("landing page: {} login options", page.options.len());
        let session = page.session.unwrap();
        println!(
            "  {} at {}, open: {}",
            session.session, session.centre, session.open
        );
    }

    /// Logs in with the password and then the second factor. The first response is the same for
    /// everyone; wrong credentials are reported only by the second.
    pub(super) async fn log_in(
        &self,
        user_id: &str,
        option: &str,
        password: &str,
        prove: impl AsyncFnOnce(&BeginLoginResponse) -> Factor,
    ) -> Result<VerifyFactorResponse, client::Error> {
        let message = BeginLoginRequest {
            request_id: self.request_id(),
            user_id: user_id.to_owned(),
            option: option.to_owned(),
            password: password.to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        let begun = self
            .pool
            .send(message, rpc!(AuthServiceClient::begin_login))
            .await;
        let begun = begun?;
        let message = VerifyFactorRequest {
            request_id: self.request_id(),
            factor: Some(prove(&begun).await),
            login_id: begun.login_id,
            client_address: CLIENT_ADDRESS.to_owned(),
            user_agent: String::new(),
        };
        // Never retry after an unknown outcome: the code may be spent.
        self.pool
            .at_most_once()
            .send(message, rpc!(AuthServiceClient::verify_factor))
            .await
    }

    /// Logs in with a smartcard, which signs the challenge.
    pub(super) async fn log_in_by_card(&self, person: &Person) -> String {
        let token = self.log_in(person.id, person.card_option(), CARD, async |begun| {
            Factor::Card(self.cluster.sign(person, begun.card_challenge.as_ref()))
        });
        let token = token.await.unwrap();
        println!(
            "card login of {}: {:?}, \"{}\"",
            person.id, token.scopes, token.function_status
        );
        token.access_token
    }

    /// Logs in with a mailed code. The first mail is treated as lost, so the code is resent.
    pub(super) async fn log_in_by_mail(&self, person: &Person) {
        self.cluster.ignore_old_mail().await;
        let token = self.log_in(person.id, person.otp_option(), OTP, async |begun| {
            let _lost = self.cluster.mailed(person, "login-code").await;
            self.resend(&begun.login_id).await;
            Factor::Code(self.cluster.mailed(person, "login-code").await)
        });
        let token = token.await.unwrap();
        println!("login by mailed code: {:?}", token.scopes);
    }

    /// Requests another code for a pending login. This does not reset the failure count.
    async fn resend(&self, login_id: &str) {
        self.cluster.ignore_old_mail().await;
        let message = ResendCodeRequest {
            request_id: self.request_id(),
            login_id: login_id.to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        let sent = self
            .pool
            .send(message, rpc!(AuthServiceClient::resend_code))
            .await;
        sent.unwrap();
        println!("another code was sent");
    }

    /// Logs out. Every node rejects the token within a second.
    pub(super) async fn log_out(&self, token: &str) {
        let message = LogoutRequest {
            request_id: self.request_id(),
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        self.pool
            .with_token(token)
            .send(message, rpc!(AuthServiceClient::logout))
            .await
            .unwrap();
        println!("logged out");
    }
}
