//! Operator helpers for the migration: go-live, login methods, enrolment and revocation lists.

use client::{Endpoint, request, rpc};
use credential::pki::authority::Authority;
use credential::pki::card::Challenge;
use domain::access::approval::Act;
use domain::auth::migration::{Change, Subject, Switch};
use drill::scenario::at;
use proto::account::v1::{Method, MethodState};
use proto::admin::v1::participant_service_client::ParticipantServiceClient;
use proto::admin::v1::readiness_service_client::ReadinessServiceClient;
use proto::admin::v1::{
    ApproveGoLiveRequest, EnrolParticipantRequest, EnrolParticipantResponse, GetMigrationRequest,
    GetMigrationResponse, GetReadinessReportRequest, ParticipantReadiness, PostponeGoLiveRequest,
    ScheduleGoLiveRequest, SendRemindersRequest, SendRemindersResponse, SetLoginMethodsRequest,
    WithdrawEnrolmentRequest, WithdrawGoLiveRequest,
};
use proto::approval::v1::Approval;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{ListLandingOptionsRequest, ListLandingOptionsResponse, Text};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::revocation_list_service_client::RevocationListServiceClient;
use proto::operator::v1::{
    GetRevocationListRequest, GetStatusRequest, RevocationList, SetRevocationListOnBranchRequest,
    SetRevocationListOnBranchResponse, SetRevocationListRequest, SetRevocationListResponse,
};
use tonic::Status;

use crate::calls::{call, send};
use crate::cast::Person;
use crate::cluster::Cluster;

/// The number of approvals so far, and the number required.
pub type ApprovalCounts = Result<(u32, u32), Status>;

const REFERENCE: &str = "SFC 2023/77";
const REASON: &str = "as the circular says";

impl Cluster {
    /// Approves scheduling go-live for a date, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn schedule_go_live(&self, operator: usize, date: &str) -> ApprovalCounts {
        let change = Change::Schedule {
            date: date.parse().unwrap(),
        };
        let approval = self.signed(operator, &Act::Migration(change)).await;
        self.schedule_go_live_at(self.operators(operator), date, Some(approval))
            .await
    }

    /// Sends the request to schedule go-live to these endpoints, with the given approval.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn schedule_go_live_at(
        &self,
        endpoints: &[Endpoint],
        date: &str,
        approval: Option<Approval>,
    ) -> ApprovalCounts {
        let message = ScheduleGoLiveRequest {
            approval,
            request_id: self.id(),
            date: date.to_owned(),
            reason: REASON.to_owned(),
            validate_only: false,
        };
        let response = send(
            endpoints,
            &message,
            rpc!(ReadinessServiceClient::schedule_go_live),
        )
        .await?;
        Ok((response.approval_count, response.needed_count))
    }

    /// Records the regulator's approval of go-live, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn approve_go_live(&self, operator: usize, date: &str) -> ApprovalCounts {
        let change = Change::Approve {
            date: date.parse().unwrap(),
            reference: REFERENCE.to_owned(),
        };
        let approval = self.signed(operator, &Act::Migration(change)).await;
        let message = ApproveGoLiveRequest {
            approval: Some(approval),
            request_id: self.id(),
            date: date.to_owned(),
            reference: REFERENCE.to_owned(),
            reason: REASON.to_owned(),
            validate_only: false,
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(ReadinessServiceClient::approve_go_live),
        )
        .await?;
        Ok((response.approval_count, response.needed_count))
    }

    /// Approves postponing go-live, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn postpone_go_live(&self, operator: usize, date: &str) -> ApprovalCounts {
        let change = Change::Postpone {
            date: date.parse().unwrap(),
        };
        let approval = self.signed(operator, &Act::Migration(change)).await;
        let message = PostponeGoLiveRequest {
            approval: Some(approval),
            request_id: self.id(),
            date: date.to_owned(),
            reason: REASON.to_owned(),
            validate_only: false,
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(ReadinessServiceClient::postpone_go_live),
        )
        .await?;
        Ok((response.approval_count, response.needed_count))
    }

    /// Approves withdrawing go-live, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn withdraw_go_live(&self, operator: usize) -> ApprovalCounts {
        let change = Change::Withdraw;
        let approval = self.signed(operator, &Act::Migration(change)).await;
        let message = WithdrawGoLiveRequest {
            approval: Some(approval),
            request_id: self.id(),
            reason: REASON.to_owned(),
            validate_only: false,
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(ReadinessServiceClient::withdraw_go_live),
        )
        .await?;
        Ok((response.approval_count, response.needed_count))
    }

    /// Approves enabling or disabling a login method with immediate effect, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn set_method(
        &self,
        operator: usize,
        name: &str,
        method: Method,
        state: MethodState,
    ) -> ApprovalCounts {
        let subject = match name {
            "service" => Subject::Service,
            name => match name.split('/').collect::<Vec<_>>()[..] {
                ["participants", firm] => Subject::Participant(firm.parse().unwrap()),
                // An account name is rejected before the approval is checked.
                [..] => Subject::Service,
            },
        };
        let change = Change::Switch {
            of: subject,
            method: match method {
                Method::Otp => domain::auth::factor::Method::Otp,
                Method::Smartcard | Method::Unspecified => domain::auth::factor::Method::Smartcard,
            },
            switch: match state {
                MethodState::Off => Switch::Off,
                MethodState::On | MethodState::Unspecified => Switch::On,
            },
        };
        let approval = self.signed(operator, &Act::Migration(change)).await;
        let message = SetLoginMethodsRequest {
            approval: Some(approval),
            request_id: self.id(),
            name: name.to_owned(),
            method: method.into(),
            state: state.into(),
            effective_time: None,
            reason: REASON.to_owned(),
            validate_only: false,
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(ReadinessServiceClient::set_login_methods),
        )
        .await?;
        Ok((response.approval_count, response.needed_count))
    }

    /// Builds a request to send reminders to the accounts under `parent`.
    #[must_use]
    pub fn reminders(&self, parent: &str) -> SendRemindersRequest {
        SendRemindersRequest {
            request_id: self.id(),
            parent: parent.to_owned(),
            reason: REASON.to_owned(),
            ..SendRemindersRequest::default()
        }
    }

    /// Sends a reminder request to these endpoints.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn remind(
        &self,
        endpoints: &[Endpoint],
        message: &SendRemindersRequest,
    ) -> Result<SendRemindersResponse, Status> {
        send(
            endpoints,
            message,
            rpc!(ReadinessServiceClient::send_reminders),
        )
        .await
    }

    /// Returns the go-live date and the state of the login methods.
    pub async fn migration(&self) -> GetMigrationResponse {
        let response = send(
            self.operators(1),
            &GetMigrationRequest {},
            rpc!(ReadinessServiceClient::get_migration),
        );
        response.await.unwrap()
    }

    /// Enrols a participant for a session.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn enrol(
        &self,
        participant: &str,
        session: &str,
    ) -> Result<EnrolParticipantResponse, Status> {
        let message = EnrolParticipantRequest {
            request_id: self.id(),
            name: format!("participants/{participant}"),
            session: session.to_owned(),
            ..EnrolParticipantRequest::default()
        };
        send(
            self.operators(1),
            &message,
            rpc!(ParticipantServiceClient::enrol_participant),
        )
        .await
    }

    /// Withdraws an enrolment, and returns the participant's remaining sessions.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn withdraw_enrolment(
        &self,
        participant: &str,
        session: &str,
    ) -> Result<Vec<String>, Status> {
        let message = WithdrawEnrolmentRequest {
            request_id: self.id(),
            name: format!("participants/{participant}"),
            session: session.to_owned(),
            ..WithdrawEnrolmentRequest::default()
        };
        let response = send(
            self.operators(1),
            &message,
            rpc!(ParticipantServiceClient::withdraw_enrolment),
        )
        .await?;
        Ok(response.participant.unwrap().enrolled_sessions)
    }

    async fn landing(&self) -> ListLandingOptionsResponse {
        let endpoints = self.front();
        let response = call(&endpoints, |channel| async move {
            AuthServiceClient::new(channel)
                .list_landing_options(request(ListLandingOptionsRequest::default()))
                .await
        });
        response.await.unwrap()
    }

    /// The ids of the options on the landing pages.
    pub async fn landing_options(&self) -> Vec<String> {
        let options = self.landing().await.options.into_iter();
        options.map(|option| option.option).collect()
    }

    /// The support contact that the landing page shows.
    ///
    /// # Panics
    /// If the response has none.
    pub async fn support(&self) -> Text {
        self.landing().await.support.unwrap().text.unwrap()
    }

    /// Sets a revocation list on the main line.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn set_revocations(&self, list: &str) -> Result<SetRevocationListResponse, Status> {
        let message = SetRevocationListRequest {
            request_id: self.id(),
            list: list.as_bytes().to_vec(),
            dry_run: false,
        };
        send(
            self.operators(1),
            &message,
            rpc!(RevocationListServiceClient::set_revocation_list),
        )
        .await
    }

    /// Sets a revocation list on the open branch.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn set_revocations_on_branch(
        &self,
        list: &str,
    ) -> Result<SetRevocationListOnBranchResponse, Status> {
        let message = SetRevocationListOnBranchRequest {
            request_id: self.id(),
            list: list.as_bytes().to_vec(),
            dry_run: false,
        };
        let endpoints = at(self.operators(1), &self.centre());
        send(
            &endpoints,
            &message,
            rpc!(RevocationListServiceClient::set_revocation_list_on_branch),
        )
        .await
    }

    /// The certificate authority that issued the test cards.
    ///
    /// # Panics
    /// If its files cannot be read.
    #[must_use]
    pub fn card_authority(&self) -> Authority {
        self.authority("card")
    }

    /// The stored revocation list of the only card authority.
    pub async fn revocations(&self) -> Option<RevocationList> {
        let response = send(
            self.operators(1),
            &GetRevocationListRequest {},
            rpc!(RevocationListServiceClient::get_revocation_list),
        );
        response.await.unwrap().revocation_lists.pop()
    }

    /// The 2FA readiness of each participant.
    pub async fn readiness(&self) -> Vec<ParticipantReadiness> {
        let message = GetReadinessReportRequest {
            parent: "participants/-".to_owned(),
        };
        let endpoints = self.operators_at(self.centre().as_str());
        let response = send(
            &endpoints,
            &message,
            rpc!(ReadinessServiceClient::get_readiness_report),
        );
        response.await.unwrap().participants
    }

    /// The problems that the cluster status reports.
    pub async fn status_reasons(&self) -> Vec<String> {
        let request = GetStatusRequest::default();
        let response = send(
            self.operators(1),
            &request,
            rpc!(ClusterServiceClient::get_status),
        );
        response.await.unwrap().reasons
    }

    /// Signs a challenge with the user's card. Returns the certificate chain and the signature.
    #[must_use]
    pub fn signed_by_card(
        &self,
        person: &Person,
        challenge: &Challenge,
    ) -> (Vec<Vec<u8>>, Vec<u8>) {
        let pockets = self.authenticators.lock().unwrap();
        let card = pockets.card(person);
        let chain = card.chain().iter().map(|der| der.to_vec()).collect();
        (chain, card.sign(challenge).unwrap())
    }
}
