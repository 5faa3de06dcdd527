//! Helpers that declare, request and remove roles.

use std::collections::BTreeSet;

use client::rpc;
use domain::RoleName;
use domain::access::approval::Act;
use domain::auth::portal::Portal;
use domain::sso::application::Settings;
use proto::admin::v1 as admin;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient;
use proto::operator::v1::RegisterApplicationRequest;
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use tonic::Status;

use crate::administration::Admin;
use crate::calls::{call, send};
use crate::cast::Person;
use crate::cluster::Cluster;
use crate::token::Token;

impl Cluster {
    /// Registers `ccms` with the roles `clerk` and `dealer`, for these firms or for all.
    ///
    /// # Panics
    /// If a request is rejected.
    pub async fn declares_roles(&self, firms: &[&str]) {
        let settings = Settings {
            id: "ccms".parse().unwrap(),
            label: "CCMS".to_owned(),
            portal: Portal::Ccms,
            roles: BTreeSet::from(["clerk", "dealer"].map(|name| RoleName::parse(name).unwrap())),
            require_role: false,
            participants: firms.iter().map(|firm| firm.parse().unwrap()).collect(),
            single_sign_on: false,
            method: None,
            max_login_age_s: None,
            phishing_resistant: false,
            client: None,
        };
        let act = Act::Application(Box::new(settings.clone()), false);
        for operator in [1, 2] {
            let message = RegisterApplicationRequest {
                request_id: self.id(),
                settings: Some(server::convert::application::to_message(&settings)),
                reason: "test".to_owned(),
                approval: Some(self.signed(operator, &act).await),
                ..Default::default()
            };
            let register = rpc!(ApplicationServiceClient::register_application);
            let sent = send(self.operators(operator), &message, register).await;
            sent.unwrap();
        }
    }

    /// Requests the roles as one batch, and returns the name of its first request.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn request_roles(
        &self,
        maker: &Token,
        rows: &[(&Person, &str)],
    ) -> Result<String, Status> {
        let by = Admin::Token(maker);
        let rows = rows.iter().map(|(person, role)| admin::RoleRow {
            user_id: person.id.to_owned(),
            role: (*role).to_owned(),
        });
        let message = admin::CreateRoleRequestsRequest {
            request_id: self.id(),
            rows: rows.collect(),
            reason: "a new desk".to_owned(),
            client_address: by.address(),
            validate_only: false,
        };
        let made = call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            let mut client = ChangeRequestServiceClient::new(channel);
            async move { client.create_role_requests(message).await }
        })
        .await;
        Ok(made?.name)
    }

    /// Submits the confirmation of the person's present roles and status.
    ///
    /// # Errors
    /// If the request is rejected.
    ///
    /// # Panics
    /// If the review does not list the person.
    pub async fn submit_access_review(
        &self,
        maker: &Token,
        person: &Person,
    ) -> Result<String, Status> {
        let by = Admin::Token(maker);
        let message = admin::ListAccountReviewsRequest {
            parent: format!("participants/{}", person.participant),
            ..Default::default()
        };
        let listed = call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            let mut client = ChangeRequestServiceClient::new(channel);
            async move { client.list_account_reviews(message).await }
        })
        .await?;
        let mut all = listed.account_reviews.into_iter();
        let own = all.find(|one| one.account.as_ref().unwrap().user_id == person.id);
        let message = admin::CreateConfirmationRequestsRequest {
            request_id: self.id(),
            rows: vec![admin::ConfirmationRow {
                account: person.resource(),
                access_etag: own.unwrap().access_etag,
            }],
            reason: "quarterly".to_owned(),
            client_address: by.address(),
            validate_only: false,
        };
        let made = call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            let mut client = ChangeRequestServiceClient::new(channel);
            async move { client.create_confirmation_requests(message).await }
        })
        .await;
        Ok(made?.name)
    }

    /// Requests the person's leaving date as a batch.
    ///
    /// # Panics
    /// If the request is rejected.
    pub async fn upload_leaver(&self, maker: &Token, person: &Person) {
        let by = Admin::Token(maker);
        let change = Some(admin::staff_row::Change::LeavingDate(
            "2023-06-30".to_owned(),
        ));
        let message = admin::CreateStaffRequestsRequest {
            request_id: self.id(),
            rows: vec![admin::StaffRow {
                user_id: person.id.to_owned(),
                change,
            }],
            reason: "resigned".to_owned(),
            client_address: by.address(),
            validate_only: false,
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            let mut client = ChangeRequestServiceClient::new(channel);
            async move { client.create_staff_requests(message).await }
        })
        .await
        .unwrap();
    }

    /// Removes a role on the serving line.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn remove_role(
        &self,
        by: Admin<'_>,
        person: &Person,
        role: &str,
    ) -> Result<admin::RemoveRoleResponse, Status> {
        let message = admin::RemoveRoleRequest {
            request_id: self.id(),
            name: person.resource(),
            role: role.to_owned(),
            reason: "changed desk".to_owned(),
            client_address: by.address(),
            validate_only: false,
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            let mut client = AccountServiceClient::new(channel);
            async move { client.remove_role(message).await }
        })
        .await
    }
}
