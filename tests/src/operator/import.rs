//! Importing firms and accounts, with the approval of two operators.

use client::rpc;
use credential::SystemEntropy;
use credential::password::phc::Params;
use credential::password::{Memory, hash};
use credential::secret::Password;
use domain::directory::account::import::Terms;
use proto::admin::v1::import_service_client::ImportServiceClient;
use proto::admin::v1::{
    AccountRow, ApproveImportRequest, ImportAccountsRequest, ImportAccountsResponse, ParticipantRow,
};
use tonic::Status;

use crate::calls::send;
use crate::cluster::Cluster;

/// Hashes a card's password into a verifier, as the card's issuer does.
///
/// # Panics
/// If the password is invalid or hashing fails.
#[must_use]
pub fn verifier(password: &str, params: Params) -> String {
    let password = Password::parse(password).unwrap();
    let mut memory = Memory::new(params).unwrap();
    let verifier = hash(&password, params, &SystemEntropy::default(), &mut memory).unwrap();
    String::from_utf8(verifier.as_bytes().to_vec()).unwrap()
}

/// The terms that operators approve for a single-part import.
#[must_use]
pub fn terms(participants: &[ParticipantRow], accounts: &[AccountRow]) -> Terms {
    import_terms::terms(participants.len(), [(participants, accounts)])
}

impl Cluster {
    /// Approves an import as one operator, and returns the number of approvals.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn approve_import(&self, operator: usize, terms: &Terms) -> Result<u32, Status> {
        let message = ApproveImportRequest {
            request_id: self.id(),
            participant_count: terms.participants,
            account_count: terms.accounts,
            part_digests: terms.parts.iter().map(|part| part.0.to_vec()).collect(),
            approval: Some(self.signed(operator, &terms.act()).await),
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(ImportServiceClient::approve_import),
        );
        Ok(response.await?.approval_count)
    }

    /// Imports rows as a single part, without approving them first.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn import_without_approving(
        &self,
        operator: usize,
        participants: Vec<ParticipantRow>,
        accounts: Vec<AccountRow>,
    ) -> Result<ImportAccountsResponse, Status> {
        let message = ImportAccountsRequest {
            request_id: self.id(),
            import_digest: terms(&participants, &accounts).id().to_string(),
            participants,
            accounts,
            ..ImportAccountsRequest::default()
        };
        send(
            self.operators(operator),
            &message,
            rpc!(ImportServiceClient::import_accounts),
        )
        .await
    }

    /// Approves the rows as operators 1 and 2, and imports them.
    ///
    /// # Panics
    /// If a request is rejected.
    pub async fn imports(&self, participants: Vec<ParticipantRow>, accounts: Vec<AccountRow>) {
        let terms = terms(&participants, &accounts);
        for operator in [1, 2] {
            self.approve_import(operator, &terms).await.unwrap();
        }
        self.import_without_approving(1, participants, accounts)
            .await
            .unwrap();
    }
}
