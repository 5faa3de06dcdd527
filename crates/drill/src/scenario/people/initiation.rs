//! The steps that set up 2FA: an activation code, a second proof, and a code from the new channel
//! (R30, S24).

use client::{Pool, rpc};
use proto::account::v1::Channel;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof as WireProof;
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};

use super::{ADDRESS, People};
use crate::scenario::file::action::{
    AskActivation, DEFAULT_APP_KEY, Initiate, InitiationProof, OtpChannel,
};
use crate::scenario::file::{Carry, Person};
use crate::scenario::journal::Journal;
use crate::scenario::step::{StepError, StepOutput, StepResult};
use evidence::summary::Carried;
use toolkit::exit::Failure;

const ACTIVATION_MAIL: &str = "activation-code";

impl People<'_> {
    /// Requests an activation code, and checks that the response is the same for every account.
    async fn request_activation(
        &mut self,
        front: &Pool,
        person: &Person,
    ) -> Result<String, StepError> {
        self.credentials.discard_mail();
        let message = RequestActivationRequest {
            request_id: self.context.clock.request_id(),
            user_id: person.account.to_string(),
            portal: person.portal().into(),
            client_address: ADDRESS.to_owned(),
        };
        let response = front
            .send(message, rpc!(AuthServiceClient::request_activation))
            .await?;
        let text = response.message.unwrap_or_default().en;
        let first = self.activation_response.get_or_insert_with(|| text.clone());
        if *first != text {
            let problem =
                format!("the response differs between accounts: \"{first}\" and \"{text}\"");
            return Err(Failure::mismatch(problem).into());
        }
        Ok(text)
    }

    pub(in crate::scenario) async fn ask_activation(
        &mut self,
        args: &AskActivation,
        journal: &Journal,
    ) -> StepResult {
        let person = self.context.drill.person(&args.person)?;
        let front = self.context.front(&journal.centre);
        let text = self.request_activation(&front, person).await?;
        if args.mail {
            self.credentials
                .mailed_code(person, ACTIVATION_MAIL)
                .await?;
        }
        Ok(StepOutput::new(text))
    }

    pub(in crate::scenario) async fn initiate(
        &mut self,
        args: &Initiate,
        journal: &mut Journal,
    ) -> StepResult {
        let person = self.context.drill.person(&args.person)?;
        let front = self.context.front(&journal.centre);
        self.request_activation(&front, person).await?;
        let mut code = self.credentials.mailed_code(person, ACTIVATION_MAIL).await;
        if code.is_err() {
            // The mail may have been lost when a node failed.
            self.request_activation(&front, person).await?;
            code = self.credentials.mailed_code(person, ACTIVATION_MAIL).await;
        }
        let activation_code = code?;
        let proof = match args.proof {
            InitiationProof::CardPassword => WireProof::CardPassword(person.password("card")?),
            InitiationProof::SecondHalf => {
                let missing = format!("no spoken code was issued to {}", person.id);
                let half = self.second_halves.remove(&person.id);
                WireProof::SecondHalf(half.ok_or_else(|| Failure::pre_check(missing))?)
            }
        };
        self.credentials.discard_mail();
        let message = BeginInitiationRequest {
            request_id: self.context.clock.request_id(),
            user_id: person.account.to_string(),
            portal: person.portal().into(),
            activation_code,
            proof: Some(proof),
            channel: i32::from(match args.channel {
                OtpChannel::App => Channel::Authenticator,
                OtpChannel::Email => Channel::Email,
            }),
            client_address: ADDRESS.to_owned(),
            ..BeginInitiationRequest::default()
        };
        let begun = front
            .send(message, rpc!(AuthServiceClient::begin_initiation))
            .await?;
        let key = args.key.as_deref().unwrap_or(DEFAULT_APP_KEY);
        let credentials = &mut self.credentials;
        let code = match args.channel {
            OtpChannel::App => {
                credentials
                    .enrol_app(person, key, begun.authenticator)
                    .await?
            }
            OtpChannel::Email => credentials.mailed_code(person, "channel-code").await?,
        };
        let message = ConfirmInitiationRequest {
            request_id: self.context.clock.request_id(),
            initiation_id: begun.initiation_id,
            code,
            new_password: person.password(&args.password)?,
            client_address: ADDRESS.to_owned(),
            ..ConfirmInitiationRequest::default()
        };
        let done = front
            .send(message, rpc!(AuthServiceClient::confirm_initiation))
            .await?;
        let output = journal.record_change("Initiated", person, done.notice, done.carry_forward);
        if output.carry != Some(Carry::Discarded) {
            journal.carried.push(Carried {
                account: person.resource_name(),
                acknowledged: self.context.clock.now().await?.to_string(),
                found_after: false,
            });
        }
        Ok(output)
    }
}
