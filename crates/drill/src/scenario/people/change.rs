//! The steps that change a password, an OTP channel, or another user's access after a login.

use client::rpc;
use proto::account::v1::{ChangeReason, Channel};
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{IssueActivationCodeRequest, SuspendAccountRequest};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_step_up_request::Factor;
use proto::auth::v1::{
    BeginReplaceChannelRequest, BeginStepUpRequest, ChangePasswordRequest,
    ConfirmReplaceChannelRequest, StepUpAct, VerifyStepUpRequest,
};

use super::{ADDRESS, HeldToken, People};
use crate::scenario::file::action::{
    ChangeCause, ChangePassword, DEFAULT_APP_KEY, IssueHalf, ReplaceChannel, Suspend,
};
use crate::scenario::journal::Journal;
use crate::scenario::step::{StepError, StepOutput, StepResult};

fn change_reason(cause: ChangeCause) -> i32 {
    i32::from(match cause {
        ChangeCause::Routine => ChangeReason::Routine,
        ChangeCause::LostOrCompromised => ChangeReason::LostOrCompromised,
    })
}

impl People<'_> {
    pub(in crate::scenario) async fn change_password(
        &self,
        args: &ChangePassword,
        journal: &mut Journal,
    ) -> StepResult {
        let token = self.token(&args.token)?;
        let (front, person) = (self.front_as(&token), token.person);
        let message = ChangePasswordRequest {
            request_id: self.context.clock.request_id(),
            current_password: person.password(&args.current)?,
            new_password: person.password(&args.new)?,
            reason: change_reason(args.why),
            client_address: ADDRESS.to_owned(),
            ..ChangePasswordRequest::default()
        };
        let done = front
            .send(message, rpc!(AuthServiceClient::change_password))
            .await?;
        Ok(journal.record_change("PasswordChanged", person, done.notice, done.carry_forward))
    }

    /// Performs a step-up and returns its id. Uses the card, unless an app key is named or the person
    /// has no card.
    async fn step_up(
        &mut self,
        token: &HeldToken<'_>,
        act: StepUpAct,
        resource: String,
        key: Option<&str>,
    ) -> Result<String, StepError> {
        let (front, person) = (self.front_as(token), token.person);
        let message = BeginStepUpRequest {
            request_id: self.context.clock.request_id(),
            act: act.into(),
            client_address: ADDRESS.to_owned(),
            resource,
            ..BeginStepUpRequest::default()
        };
        let begun = front
            .send(message, rpc!(AuthServiceClient::begin_step_up))
            .await?;
        let factor = match (key, &begun.card_challenge) {
            (None, Some(challenge)) if person.card.is_some() => {
                Factor::Card(self.credentials.sign(person, challenge)?)
            }
            (key, _) => {
                let key = key.unwrap_or(DEFAULT_APP_KEY);
                Factor::Code(self.credentials.app_code(person, key).await?)
            }
        };
        let message = VerifyStepUpRequest {
            request_id: self.context.clock.request_id(),
            step_up_id: begun.step_up_id.clone(),
            factor: Some(factor),
            client_address: ADDRESS.to_owned(),
        };
        front
            .send(message, rpc!(AuthServiceClient::verify_step_up))
            .await?;
        Ok(begun.step_up_id)
    }

    pub(in crate::scenario) async fn replace_channel(
        &mut self,
        args: &ReplaceChannel,
        journal: &mut Journal,
    ) -> StepResult {
        let token = self.token(&args.token)?;
        let (front, person) = (self.front_as(&token), token.person);
        let key = args.key.as_deref().unwrap_or(DEFAULT_APP_KEY);
        let step_up_id = self
            .step_up(&token, StepUpAct::ReplaceChannel, String::new(), Some(key))
            .await?;
        let message = BeginReplaceChannelRequest {
            request_id: self.context.clock.request_id(),
            step_up_id,
            channel: Channel::Authenticator.into(),
            reason: change_reason(args.why),
            client_address: ADDRESS.to_owned(),
            current_password: person.password(&args.current)?,
        };
        let begun = front
            .send(message, rpc!(AuthServiceClient::begin_replace_channel))
            .await?;
        let code = self
            .credentials
            .enrol_app(person, &args.new_key, begun.authenticator)
            .await?;
        let message = ConfirmReplaceChannelRequest {
            request_id: self.context.clock.request_id(),
            replacement_id: begun.replacement_id,
            code,
            client_address: ADDRESS.to_owned(),
        };
        let done = front
            .send(message, rpc!(AuthServiceClient::confirm_replace_channel))
            .await?;
        Ok(journal.record_change("ChannelReplaced", person, done.notice, done.carry_forward))
    }

    pub(in crate::scenario) async fn issue_half(&mut self, args: &IssueHalf) -> StepResult {
        let token = self.token(&args.token)?;
        let (front, person) = (
            self.front_as(&token),
            self.context.drill.person(&args.person)?,
        );
        let name = person.resource_name();
        self.step_up(&token, StepUpAct::IssueActivationCode, name.clone(), None)
            .await?;
        let message = IssueActivationCodeRequest {
            request_id: self.context.clock.request_id(),
            name,
            client_address: ADDRESS.to_owned(),
            ..IssueActivationCodeRequest::default()
        };
        let done = front
            .send(message, rpc!(AccountServiceClient::issue_activation_code))
            .await?;
        self.second_halves
            .insert(person.id.clone(), done.second_half);
        Ok(StepOutput::change(done.notice, done.carry_forward))
    }

    pub(in crate::scenario) async fn suspend(
        &self,
        args: &Suspend,
        journal: &mut Journal,
    ) -> StepResult {
        let front = self.front_as(&self.token(&args.token)?);
        let person = self.context.drill.person(&args.person)?;
        let message = SuspendAccountRequest {
            request_id: self.context.clock.request_id(),
            name: person.resource_name(),
            reason: args.reason.clone(),
            client_address: ADDRESS.to_owned(),
            ..SuspendAccountRequest::default()
        };
        let done = front
            .send(message, rpc!(AccountServiceClient::suspend_account))
            .await?;
        Ok(journal.record_change("AccountSuspended", person, done.notice, done.carry_forward))
    }
}
