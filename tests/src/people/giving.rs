//! Helpers for granting access, with and without the step-up that a delegated administrator needs.

use crate::calls::call;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient;
use proto::admin::v1::{
    ApproveChangeRequestRequest, ApproveChangeRequestResponse, IssueActivationCodeRequest,
    IssueActivationCodeResponse,
};
use proto::auth::v1::StepUpAct;
use proto::auth::v1::verify_step_up_request::Factor;
use tonic::Status;

use crate::administration::Admin;
use crate::cast::{APP, Person};
use crate::cluster::Cluster;
use crate::token::Token;

impl Cluster {
    /// Performs a step-up for `act`, with the user's card if there is one, or else the app.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn step_up(
        &self,
        token: &Token,
        act: StepUpAct,
        resource: &str,
    ) -> Result<(), Status> {
        let begun = self.begin_step_up_for(token, act, resource).await?;
        let factor = match token.person.card {
            Some(_) => Factor::Card(self.sign(token.person, begun.card_challenge.as_ref())),
            None => Factor::Code(self.app_code(token.person, APP).await),
        };
        self.prove_step_up(token, &begun.step_up_id, factor).await
    }

    /// Issues the second half of an activation code, without a step-up.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn issue_without_step_up(
        &self,
        by: Admin<'_>,
        person: &Person,
    ) -> Result<IssueActivationCodeResponse, Status> {
        let message = IssueActivationCodeRequest {
            request_id: self.id(),
            name: person.resource(),
            client_address: by.address(),
            ..IssueActivationCodeRequest::default()
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            async move {
                AccountServiceClient::new(channel)
                    .issue_activation_code(message)
                    .await
            }
        })
        .await
    }

    /// Approves a change request without a step-up.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn approve_without_step_up(
        &self,
        by: Admin<'_>,
        name: &str,
    ) -> Result<ApproveChangeRequestResponse, Status> {
        let approval = match by {
            Admin::Token(_) => None,
            Admin::Operator(number) => Some(self.sign_change_approval(number, name).await?),
        };
        let message = ApproveChangeRequestRequest {
            request_id: self.id(),
            name: name.to_owned(),
            client_address: by.address(),
            approval,
            ..ApproveChangeRequestRequest::default()
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            async move {
                ChangeRequestServiceClient::new(channel)
                    .approve_change_request(message)
                    .await
            }
        })
        .await
    }

    /// Makes and approves a change request, as operators 1 and 2.
    ///
    /// # Panics
    /// If either step is rejected.
    pub async fn apply_change_as_operators(&self, resource: &str, act: Act) {
        let name = self.make(Admin::Operator(1), resource, act).await.unwrap();
        self.approve_change(Admin::Operator(2), &name)
            .await
            .unwrap();
    }
}
