//! A person's 2FA set-up, using a mailed code and their smartcard's password (accounts.md,
//! "Initiation").

use proto::account::v1::Channel as Kind;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};

use super::{CallResult, Person, Secrets, ServingLine, app_code};
use crate::people::{CARD_PASSWORD, OtpChannel};

impl Person {
    pub(super) async fn set_up(&mut self) {
        self.shared.people().forget(&self.who.email());
        let message = RequestActivationRequest {
            request_id: self.id(),
            user_id: self.who.id.to_owned(),
            portal: self.who.portal().into(),
            client_address: self.address.clone(),
        };
        let result = self.send(&message, |channel, request| async move {
            AuthServiceClient::new(channel)
                .request_activation(request)
                .await
        });
        let CallResult::Responded(_, result) = result.await else {
            return;
        };
        let line = result.card_challenge.and_then(|challenge| challenge.line);
        let Some(on) = line.as_ref().map(ServingLine::from) else {
            return;
        };
        let Some(activation) = self.mailed("activation-code").await else {
            return;
        };
        let single_use = [format!("activation code {activation}")];
        let message = |request_id| BeginInitiationRequest {
            request_id,
            user_id: self.who.id.to_owned(),
            portal: self.who.portal().into(),
            activation_code: activation.clone(),
            channel: match self.who.channel(self.shared.scenario()) {
                OtpChannel::App => Kind::Authenticator.into(),
                OtpChannel::Mail => Kind::Email.into(),
            },
            client_address: self.address.clone(),
            proof: Some(Proof::CardPassword(CARD_PASSWORD.to_owned())),
            ..Default::default()
        };
        let begun = self.send_single_use(
            (single_use.as_slice(), &on),
            message,
            |channel, request| async move {
                AuthServiceClient::new(channel)
                    .begin_initiation(request)
                    .await
            },
        );
        if let CallResult::Responded(_, begun) = begun.await {
            let app = begun.authenticator.map(|app| app.secret_base32);
            self.confirm(&on, begun.initiation_id, app).await;
        }
    }

    async fn confirm(&mut self, on: &ServingLine, id: String, app: Option<String>) {
        let step = self.step();
        let mut single_use = vec![format!("initiation {id}")];
        let code = match &app {
            Some(key) => {
                single_use.push(format!("the code of step {step} by {key}"));
                app_code(key, step)
            }
            None => self.mailed("channel-code").await,
        };
        let Some(code) = code else { return };
        let password = self.shared.people().new_password();
        let message = |request_id| ConfirmInitiationRequest {
            request_id,
            initiation_id: id.clone(),
            code: code.clone(),
            new_password: password.clone(),
            client_address: self.address.clone(),
            ..Default::default()
        };
        let result = self.send_single_use(
            (single_use.as_slice(), on),
            message,
            |channel, request| async move {
                AuthServiceClient::new(channel)
                    .confirm_initiation(request)
                    .await
            },
        );
        let result = result.await;
        self.doubt_tokens();
        self.tried = step;
        if !matches!(result, CallResult::Refused(_)) {
            self.used = step;
        }
        let secrets = Secrets { password, app };
        match result {
            CallResult::Responded(_, response) => {
                self.refused = 0;
                self.trace(&format!("has set up a second factor on {on:?}"));
                self.shared.count("people:initiations");
                self.set(on, secrets, Some(response.carry_forward()));
            }
            CallResult::Refused(reason) => {
                self.trace(&format!("could not set up a second factor: {reason}"))
            }
            CallResult::Unknown => self.set(on, secrets, None),
        }
    }
}
