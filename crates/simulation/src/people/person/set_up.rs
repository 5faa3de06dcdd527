//! A person's 2FA set-up, using a mailed code and the card's password (accounts.md, "Initiation").

use proto::account::v1::Channel as Kind;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};

use super::{Answer, On, Person, Secrets, app_code};
use crate::people::{CARD_PASSWORD, Codes};

impl Person {
    pub(super) async fn set_up(&mut self) {
        self.shared.people().forget(&self.who.email());
        let message = RequestActivationRequest {
            request_id: self.id(),
            user_id: self.who.id.to_owned(),
            portal: self.who.portal().into(),
            client_address: self.address.clone(),
        };
        let told = self.ask(&message, |channel, request| async move {
            AuthServiceClient::new(channel)
                .request_activation(request)
                .await
        });
        let Answer::Told(_, told) = told.await else {
            return;
        };
        let line = told.card_challenge.and_then(|challenge| challenge.line);
        let Some(on) = line.as_ref().map(On::from) else {
            return;
        };
        let Some(activation) = self.mailed("activation-code").await else {
            return;
        };
        let once = [format!("activation code {activation}")];
        let message = |request_id| BeginInitiationRequest {
            request_id,
            user_id: self.who.id.to_owned(),
            portal: self.who.portal().into(),
            activation_code: activation.clone(),
            channel: match self.who.codes {
                Codes::App => Kind::Authenticator.into(),
                Codes::Mail => Kind::Email.into(),
            },
            client_address: self.address.clone(),
            proof: Some(Proof::CardPassword(CARD_PASSWORD.to_owned())),
        };
        let begun = self.ask_once(
            (once.as_slice(), &on),
            message,
            |channel, request| async move {
                AuthServiceClient::new(channel)
                    .begin_initiation(request)
                    .await
            },
        );
        if let Answer::Told(_, begun) = begun.await {
            let app = begun.authenticator.map(|app| app.secret_base32);
            self.confirm(&on, begun.initiation_id, app).await;
        }
    }

    async fn confirm(&mut self, on: &On, id: String, app: Option<String>) {
        let step = self.step();
        let mut once = vec![format!("initiation {id}")];
        let code = match &app {
            Some(key) => {
                once.push(format!("the code of step {step} by {key}"));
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
        };
        let told = self.ask_once(
            (once.as_slice(), on),
            message,
            |channel, request| async move {
                AuthServiceClient::new(channel)
                    .confirm_initiation(request)
                    .await
            },
        );
        let told = told.await;
        if !matches!(told, Answer::Refused(_)) {
            self.used = step;
        }
        let secrets = Secrets { password, app };
        match told {
            Answer::Told(_, answer) => {
                self.refused = 0;
                self.say(&format!("has set up a second factor on {on:?}"));
                self.shared.count("people:initiations");
                self.set(on, secrets, Some(answer.carry_forward()));
            }
            Answer::Refused(reason) => self.say(&format!("has set up nothing: {reason}")),
            Answer::Unknown => self.set(on, secrets, None),
        }
    }
}
