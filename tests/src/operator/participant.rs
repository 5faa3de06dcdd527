//! Operator helpers that create, suspend, resume and delete participants.

use client::rpc;
use domain::access::approval::Act as Signed;
use domain::directory::participant::{Act, ParticipantChange};
use proto::admin::v1::participant_service_client::ParticipantServiceClient;
use proto::admin::v1::{
    CreateParticipantRequest, DeleteParticipantRequest, GetParticipantRequest, Participant,
    ResumeParticipantRequest, SuspendParticipantRequest, SuspendParticipantResponse,
};
use proto::operator::v1::emergency_service_client::EmergencyServiceClient;
use proto::operator::v1::{
    SuspendParticipantOnMainLineRequest, SuspendParticipantOnMainLineResponse,
};
use tonic::Status;

use crate::calls::send;
use crate::cluster::Cluster;

const REASON: &str = "by order of the board";

impl Cluster {
    /// Creates a participant.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn create_firm(&self, id: &str) -> Result<(), Status> {
        let message = CreateParticipantRequest {
            request_id: self.id(),
            participant: Some(Participant {
                name: format!("participants/{id}"),
                title: format!("Firm {id}"),
                ..Participant::default()
            }),
            ..CreateParticipantRequest::default()
        };
        let created = send(
            self.operators(1),
            &message,
            rpc!(ParticipantServiceClient::create_participant),
        );
        created.await.map(drop)
    }

    /// Reads a participant.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn firm(&self, id: &str) -> Result<Participant, Status> {
        let message = GetParticipantRequest {
            name: format!("participants/{id}"),
        };
        let response = send(
            self.operators(1),
            &message,
            rpc!(ParticipantServiceClient::get_participant),
        );
        Ok(response.await?.participant.unwrap())
    }

    /// Suspends a participant on the serving line, or only validates the request.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn suspend_firm(
        &self,
        id: &str,
        validate_only: bool,
    ) -> Result<SuspendParticipantResponse, Status> {
        let message = SuspendParticipantRequest {
            request_id: self.id(),
            name: format!("participants/{id}"),
            reason: REASON.to_owned(),
            validate_only,
        };
        let endpoints = self.operators_at(self.centre().as_str());
        send(
            &endpoints,
            &message,
            rpc!(ParticipantServiceClient::suspend_participant),
        )
        .await
    }

    /// Suspends a participant on the main line.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn suspend_firm_main(
        &self,
        id: &str,
    ) -> Result<SuspendParticipantOnMainLineResponse, Status> {
        let message = SuspendParticipantOnMainLineRequest {
            request_id: self.id(),
            name: format!("participants/{id}"),
            reason: REASON.to_owned(),
            validate_only: false,
        };
        send(
            self.operators(1),
            &message,
            rpc!(EmergencyServiceClient::suspend_participant_on_main_line),
        )
        .await
    }

    /// Approves resuming the participant at version `etag`, as one operator. Returns the number of
    /// approvals so far, and the number required.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn resume_firm(
        &self,
        operator: usize,
        id: &str,
        etag: &str,
    ) -> Result<(u32, u32), Status> {
        let act = Act {
            participant: id.parse().unwrap(),
            wanted: ParticipantChange::Resume,
            seen: etag.parse().ok(),
        };
        let approval = self.signed(operator, &Signed::Participant(act)).await;
        let message = ResumeParticipantRequest {
            request_id: self.id(),
            name: format!("participants/{id}"),
            etag: etag.to_owned(),
            reason: REASON.to_owned(),
            approval: Some(approval),
            validate_only: false,
        };
        let pending = send(
            self.operators(operator),
            &message,
            rpc!(ParticipantServiceClient::resume_participant),
        );
        let response = pending.await?;
        Ok((response.approval_count, response.needed_count))
    }

    /// Approves deleting the participant, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn delete_firm(&self, operator: usize, id: &str) -> Result<(u32, u32), Status> {
        let act = Act {
            participant: id.parse().unwrap(),
            wanted: ParticipantChange::Delete,
            seen: None,
        };
        let approval = self.signed(operator, &Signed::Participant(act)).await;
        let message = DeleteParticipantRequest {
            request_id: self.id(),
            name: format!("participants/{id}"),
            etag: String::new(),
            reason: REASON.to_owned(),
            approval: Some(approval),
            validate_only: false,
        };
        let pending = send(
            self.operators(operator),
            &message,
            rpc!(ParticipantServiceClient::delete_participant),
        );
        let response = pending.await?;
        Ok((response.approval_count, response.needed_count))
    }
}
