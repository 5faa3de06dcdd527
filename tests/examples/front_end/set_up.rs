//! Setting up the password and OTP channel, initially or after a reset, and changing them.

use client::rpc;
use proto::account::v1::{ChangeReason, Channel as OtpChannel};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_step_up_request::Factor;
use proto::auth::v1::{
    BeginInitiationRequest, BeginReplaceChannelRequest, BeginStepUpRequest, BeginStepUpResponse,
    ChangePasswordRequest, ConfirmInitiationRequest, ConfirmReplaceChannelRequest,
    RequestActivationRequest, RequestActivationResponse, SetUp, StepUpAct, VerifyStepUpRequest,
};
use tests::Person;
use tests::cast::{APP, CARD, OTP, OTP_S2};

use super::{CLIENT_ADDRESS, FrontEnd};

impl FrontEnd<'_> {
    /// Initiation with an authenticator app, proved by the mailed code and the card's password.
    pub(super) async fn initiate_by_app(&self, person: &Person) {
        let prove = |_: &_| Proof::CardPassword(CARD.to_owned());
        self.set_up(person, prove, OtpChannel::Authenticator, OTP)
            .await;
    }

    /// Initiation with e-mail as the channel. The second proof is the card's signature.
    pub(super) async fn initiate_by_mail(&self, person: &Person) {
        let prove = |activation: &RequestActivationResponse| {
            Proof::Card(
                self.cluster
                    .sign(person, activation.card_challenge.as_ref()),
            )
        };
        self.set_up(person, prove, OtpChannel::Email, OTP).await;
    }

    /// Initiation without a card. The second proof is the half of the activation code that an
    /// administrator passed on by voice.
    pub(super) async fn initiate_by_half(&self, person: &Person, half: String) {
        let prove = |_: &_| Proof::SecondHalf(half);
        self.set_up(person, prove, OtpChannel::Email, OTP).await;
    }

    /// Sets up only a new channel, after a reset. The unchanged password is the second proof.
    pub(super) async fn set_up_after_a_reset(&self, person: &Person, password: &str) {
        let prove = |_: &_| Proof::CurrentPassword(password.to_owned());
        self.set_up(person, prove, OtpChannel::Authenticator, "")
            .await;
    }

    /// The calls that all set-ups share. The response's `set_up` field names the factors to set.
    async fn set_up(
        &self,
        person: &Person,
        prove: impl FnOnce(&RequestActivationResponse) -> Proof,
        channel: OtpChannel,
        password: &str,
    ) {
        self.cluster.ignore_old_mail().await;
        let message = RequestActivationRequest {
            request_id: self.request_id(),
            user_id: person.id.to_owned(),
            portal: person.portal().into(),
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        let activation = self
            .pool
            .send(message, rpc!(AuthServiceClient::request_activation))
            .await;
        let activation = activation.unwrap();
        let proof = prove(&activation);
        println!("set-up: {}", activation.message.unwrap().en);

        let message = BeginInitiationRequest {
            request_id: self.request_id(),
            user_id: person.id.to_owned(),
            portal: person.portal().into(),
            activation_code: self.cluster.mailed(person, "activation-code").await,
            proof: Some(proof),
            channel: channel.into(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..BeginInitiationRequest::default()
        };
        let begun = self
            .pool
            .at_most_once()
            .send(message, rpc!(AuthServiceClient::begin_initiation))
            .await;
        let begun = begun.unwrap();
        // Show `notice` first: a set-up at the secondary is discarded afterwards. The QR code is an
        // SVG image to embed unchanged. It is returned only once, and must not be cached.
        println!("  notice: {}", begun.notice);
        let enrolment = begun.authenticator.as_ref();
        if let Some(app) = enrolment {
            println!("  QR code: an image of {} bytes", app.qr_code_svg.len());
        }
        let code = self.cluster.channel_code(person, APP, enrolment).await;
        // A set-up of only the channel takes no new password.
        let is_channel_alone = begun.set_up() == SetUp::Channel;
        assert_eq!(is_channel_alone, password.is_empty());

        let message = ConfirmInitiationRequest {
            request_id: self.request_id(),
            initiation_id: begun.initiation_id,
            code,
            new_password: password.to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..ConfirmInitiationRequest::default()
        };
        let done = self
            .pool
            .at_most_once()
            .send(message, rpc!(AuthServiceClient::confirm_initiation))
            .await;
        println!("  done: {}", done.unwrap().notice);
    }

    /// Changes the password of the login method that issued this token.
    pub(super) async fn change_password(&self, token: &str) {
        let message = ChangePasswordRequest {
            request_id: self.request_id(),
            current_password: OTP.to_owned(),
            new_password: OTP_S2.to_owned(),
            reason: ChangeReason::Routine.into(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..ChangePasswordRequest::default()
        };
        let done = self
            .pool
            .with_token(token)
            .send(message, rpc!(AuthServiceClient::change_password))
            .await;
        println!("password changed: {}", done.unwrap().notice);
    }

    /// Performs a step-up: proves the card or an OTP again. It is valid once, for this token and
    /// this operation.
    pub(super) async fn step_up(
        &self,
        token: &str,
        (act, resource): (StepUpAct, &str),
        prove: impl AsyncFnOnce(&BeginStepUpResponse) -> Factor,
    ) -> String {
        let message = BeginStepUpRequest {
            request_id: self.request_id(),
            act: act.into(),
            client_address: CLIENT_ADDRESS.to_owned(),
            resource: resource.to_owned(),
            ..BeginStepUpRequest::default()
        };
        let begun = self
            .pool
            .with_token(token)
            .send(message, rpc!(AuthServiceClient::begin_step_up))
            .await;
        let begun = begun.unwrap();
        let message = VerifyStepUpRequest {
            request_id: self.request_id(),
            step_up_id: begun.step_up_id.clone(),
            factor: Some(prove(&begun).await),
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        let proved = self
            .pool
            .with_token(token)
            .at_most_once()
            .send(message, rpc!(AuthServiceClient::verify_step_up))
            .await;
        proved.unwrap();
        begun.step_up_id
    }

    /// Replaces the OTP channel: a step-up with the current one, then a code from the new one.
    pub(super) async fn replace_channel(&self, person: &Person, token: &str) {
        let act = (StepUpAct::ReplaceChannel, "");
        let prove = async |_: &_| Factor::Code(self.cluster.app_code(person, APP).await);
        let step_up_id = self.step_up(token, act, prove).await;

        self.cluster.ignore_old_mail().await;
        let message = BeginReplaceChannelRequest {
            request_id: self.request_id(),
            step_up_id,
            channel: OtpChannel::Email.into(),
            // During a drill, this reason puts the change on the must-repeat list.
            reason: ChangeReason::LostOrCompromised.into(),
            client_address: CLIENT_ADDRESS.to_owned(),
            current_password: OTP_S2.to_owned(),
        };
        let begun = self
            .pool
            .with_token(token)
            .at_most_once()
            .send(message, rpc!(AuthServiceClient::begin_replace_channel))
            .await;
        let begun = begun.unwrap();
        let enrolment = begun.authenticator.as_ref();
        let message = ConfirmReplaceChannelRequest {
            request_id: self.request_id(),
            replacement_id: begun.replacement_id,
            code: self.cluster.channel_code(person, APP, enrolment).await,
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        let done = self
            .pool
            .with_token(token)
            .at_most_once()
            .send(message, rpc!(AuthServiceClient::confirm_replace_channel))
            .await;
        let done = done.unwrap();
        println!("channel changed: {}", done.notice);
    }
}
