//! Helpers for account administration by delegated administrators and operators.

use client::{Endpoint, request, request_as, rpc};
use domain::access::approval::Act as Signed;
use drill::scenario::at;
use prost_types::FieldMask;
use proto::account::v1::{Account, ChangeReason, Method};
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient;
use proto::admin::v1::readiness_service_client::ReadinessServiceClient;
use proto::admin::v1::{
    AccountToken, DisableMethodRequest, DisableMethodResponse, EndAccountTokensRequest,
    GetAccountRequest, IssueActivationCodeResponse, ListAccountTokensRequest,
    ListUnreadyAccountsRequest, SuspendAccountRequest, SuspendAccountResponse,
};
use proto::admin::v1::{
    ApproveChangeRequestResponse, ChangeAct, ChangeRequest, CreateChangeRequestRequest,
    GetChangeRequestRequest, ListChangeRequestsRequest, RejectChangeRequestRequest,
    RejectChangeRequestResponse, RevokeCardRequest, RevokeCardResponse, UpdateAccountRequest,
    UpdateAccountResponse, WithdrawChangeRequestRequest, WithdrawChangeRequestResponse,
};
use proto::approval::v1::Approval;
use proto::auth::v1::StepUpAct;
use proto::operator::v1::emergency_service_client::EmergencyServiceClient;
use proto::operator::v1::{SuspendOnMainLineRequest, SuspendOnMainLineResponse};
use tonic::{Request, Status};

use crate::calls::{call, send};
use crate::cast::Person;
use crate::cluster::Cluster;
use crate::token::{ADDRESS, Token};

/// The caller of an administrative request.
#[derive(Debug, Clone, Copy)]
pub enum Admin<'a> {
    /// A delegated administrator, logged in.
    Token(&'a Token),
    /// Operator 1, 2 or 3. Operator 3 did not approve the import of the test accounts.
    Operator(usize),
}

impl Admin<'_> {
    /// The endpoints that this caller uses.
    #[must_use]
    pub fn endpoints(self, cluster: &Cluster) -> Vec<Endpoint> {
        match self {
            Self::Token(_) => cluster.front(),
            Self::Operator(number) => at(cluster.operators(number), &cluster.centre()),
        }
    }

    pub(crate) fn address(self) -> String {
        match self {
            Self::Token(_) => ADDRESS.to_owned(),
            Self::Operator(_) => String::new(),
        }
    }

    /// Wraps a message in a request, with this caller's token if there is one.
    pub fn request<T>(self, message: T) -> Request<T> {
        match self {
            Self::Token(token) => request_as(message, &token.text),
            Self::Operator(_) => request(message),
        }
    }
}

impl Cluster {
    /// Suspends an account, as a delegated administrator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn suspend(
        &self,
        by: &Token,
        person: &Person,
    ) -> Result<SuspendAccountResponse, Status> {
        let message = SuspendAccountRequest {
            request_id: self.id(),
            name: person.resource(),
            reason: "has left the firm".to_owned(),
            client_address: ADDRESS.to_owned(),
            ..SuspendAccountRequest::default()
        };
        call(&self.front(), |channel| {
            let message = message.clone();
            async move {
                AccountServiceClient::new(channel)
                    .suspend_account(request_as(message, &by.text))
                    .await
            }
        })
        .await
    }

    /// Suspends an account on the serving line, as an operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn suspend_serving(&self, person: &Person) -> Result<SuspendAccountResponse, Status> {
        let message = SuspendAccountRequest {
            request_id: self.id(),
            name: person.resource(),
            reason: "the card was stolen".to_owned(),
            client_address: String::new(),
            ..SuspendAccountRequest::default()
        };
        let endpoints = self.operators_at(self.centre().as_str());
        send(
            &endpoints,
            &message,
            rpc!(AccountServiceClient::suspend_account),
        )
        .await
    }

    /// Suspends an account on the main line, as an operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn suspend_main(&self, person: &Person) -> Result<SuspendOnMainLineResponse, Status> {
        let message = SuspendOnMainLineRequest {
            request_id: self.id(),
            name: person.resource(),
            reason: "the card was stolen".to_owned(),
            ..SuspendOnMainLineRequest::default()
        };
        send(
            self.operators(1),
            &message,
            rpc!(EmergencyServiceClient::suspend_on_main_line),
        )
        .await
    }

    /// Performs a step-up and issues the second half of an activation code, as an administrator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn issue_half(
        &self,
        by: &Token,
        person: &Person,
    ) -> Result<IssueActivationCodeResponse, Status> {
        let act = StepUpAct::IssueActivationCode;
        self.step_up(by, act, &person.resource()).await?;
        self.issue_without_step_up(Admin::Token(by), person).await
    }

    /// Ends all tokens of an account, as a delegated administrator. Returns their number.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn end_tokens_of(&self, by: &Token, person: &Person) -> Result<u32, Status> {
        let message = EndAccountTokensRequest {
            request_id: self.id(),
            name: person.resource(),
            reason: "a forgotten screen".to_owned(),
            client_address: ADDRESS.to_owned(),
            ..EndAccountTokensRequest::default()
        };
        let response = call(&self.front(), |channel| {
            let message = message.clone();
            async move {
                AccountServiceClient::new(channel)
                    .end_account_tokens(request_as(message, &by.text))
                    .await
            }
        })
        .await?;
        Ok(response.ended_count)
    }

    /// Makes a change request with the reason "lost or compromised", and returns its name.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn make(&self, by: Admin<'_>, resource: &str, act: Act) -> Result<String, Status> {
        let lost = ChangeReason::LostOrCompromised;
        self.make_for(by, resource, (act, lost)).await
    }

    /// Like `make`, with the given change reason.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn make_for(
        &self,
        by: Admin<'_>,
        resource: &str,
        (act, change_reason): (Act, ChangeReason),
    ) -> Result<String, Status> {
        let message = CreateChangeRequestRequest {
            request_id: self.id(),
            account: resource.to_owned(),
            act: Some(ChangeAct { act: Some(act) }),
            reason: "asked for by phone".to_owned(),
            etag: String::new(),
            client_address: by.address(),
            change_reason: change_reason.into(),
            ..CreateChangeRequestRequest::default()
        };
        let endpoints = by.endpoints(self);
        let response = call(&endpoints, |channel| {
            let message = by.request(message.clone());
            async move {
                ChangeRequestServiceClient::new(channel)
                    .create_change_request(message)
                    .await
            }
        });
        Ok(response.await?.name)
    }

    /// Approves a change request. A delegated administrator first performs a step-up.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn approve_change(
        &self,
        by: Admin<'_>,
        name: &str,
    ) -> Result<ApproveChangeRequestResponse, Status> {
        if let Admin::Token(token) = by {
            let act = StepUpAct::ApproveChangeRequest;
            self.step_up(token, act, name).await?;
        }
        self.approve_without_step_up(by, name).await
    }

    /// Reads a change request, and signs an operator's approval of it.
    ///
    /// # Errors
    /// If the operator cannot read the request.
    pub async fn sign_change_approval(
        &self,
        operator: usize,
        name: &str,
    ) -> Result<Approval, Status> {
        let message = GetChangeRequestRequest {
            name: name.to_owned(),
        };
        let response = send(
            &Admin::Operator(operator).endpoints(self),
            &message,
            rpc!(ChangeRequestServiceClient::get_change_request),
        )
        .await?;
        let shown = response.change_request.unwrap();
        let id = name.rsplit('/').next().unwrap().parse().unwrap();
        let content = shown.content_digest.parse().unwrap();
        let verifier = shown.card_verifier_digest.parse().ok();
        let act = Signed::ChangeRequest(id, content, verifier);
        Ok(self.signed(operator, &act).await)
    }

    /// Makes and approves a change request, as two delegated administrators.
    ///
    /// # Panics
    /// If either step is rejected.
    pub async fn apply_change(&self, by: [&Token; 2], resource: &str, act: Act) {
        let [maker, checker] = by.map(Admin::Token);
        let name = self.make(maker, resource, act).await.unwrap();
        self.approve_change(checker, &name).await.unwrap();
    }

    /// Rejects a change request.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn reject(
        &self,
        by: Admin<'_>,
        name: &str,
    ) -> Result<RejectChangeRequestResponse, Status> {
        let message = RejectChangeRequestRequest {
            request_id: self.id(),
            name: name.to_owned(),
            reason: "nobody knows of it".to_owned(),
            client_address: by.address(),
            ..RejectChangeRequestRequest::default()
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            async move {
                ChangeRequestServiceClient::new(channel)
                    .reject_change_request(message)
                    .await
            }
        })
        .await
    }

    /// Withdraws a change request.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn withdraw(
        &self,
        by: Admin<'_>,
        name: &str,
    ) -> Result<WithdrawChangeRequestResponse, Status> {
        let message = WithdrawChangeRequestRequest {
            request_id: self.id(),
            name: name.to_owned(),
            client_address: by.address(),
            ..WithdrawChangeRequestRequest::default()
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            async move {
                ChangeRequestServiceClient::new(channel)
                    .withdraw_change_request(message)
                    .await
            }
        })
        .await
    }

    /// Requests a new address for the person as a batch, and withdraws that batch.
    pub async fn upload_and_withdraw(&self, maker: &Token, person: &Person) {
        use proto::admin::v1 as admin;
        let by = Admin::Token(maker);
        let create = admin::CreateEmailRequestsRequest {
            request_id: self.id(),
            rows: vec![admin::EmailRow {
                user_id: person.id.to_owned(),
                email: "uploaded@harbour.example".to_owned(),
            }],
            reason: "test".to_owned(),
            client_address: by.address(),
            validate_only: false,
        };
        let endpoints = by.endpoints(self);
        let made = call(&endpoints, |channel| {
            let message = by.request(create.clone());
            let mut client = ChangeRequestServiceClient::new(channel);
            async move { client.create_email_requests(message).await }
        });
        let withdraw = admin::DecideChangeRequestsRequest {
            names: vec![made.await.unwrap().name],
            request_id: self.id(),
            state: admin::ChangeRequestState::Withdrawn.into(),
            client_address: by.address(),
            ..Default::default()
        };
        let withdrawn = call(&endpoints, |channel| {
            let message = by.request(withdraw.clone());
            let mut client = ChangeRequestServiceClient::new(channel);
            async move { client.decide_change_requests(message).await }
        });
        withdrawn.await.unwrap();
    }

    /// Lists a firm's change requests that the caller may see.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn change_requests(
        &self,
        by: Admin<'_>,
        participant: &str,
    ) -> Result<Vec<ChangeRequest>, Status> {
        let message = ListChangeRequestsRequest {
            parent: format!("participants/{participant}"),
            page_size: 500,
            ..ListChangeRequestsRequest::default()
        };
        let endpoints = by.endpoints(self);
        let response = call(&endpoints, |channel| {
            let message = by.request(message.clone());
            async move {
                ChangeRequestServiceClient::new(channel)
                    .list_change_requests(message)
                    .await
            }
        });
        Ok(response.await?.change_requests)
    }

    /// Revokes a card, as a delegated administrator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn revoke_card(
        &self,
        by: &Token,
        person: &Person,
    ) -> Result<RevokeCardResponse, Status> {
        let message = RevokeCardRequest {
            request_id: self.id(),
            name: person.resource(),
            reason: "the card was lost".to_owned(),
            client_address: ADDRESS.to_owned(),
            ..RevokeCardRequest::default()
        };
        call(&self.front(), |channel| {
            let message = request_as(message.clone(), &by.text);
            async move {
                AccountServiceClient::new(channel)
                    .revoke_card(message)
                    .await
            }
        })
        .await
    }

    /// Disables an account's login method, or only validates the request.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn disable_method(
        &self,
        by: Admin<'_>,
        resource: &str,
        method: Method,
        validate_only: bool,
    ) -> Result<DisableMethodResponse, Status> {
        let message = DisableMethodRequest {
            request_id: self.id(),
            name: resource.to_owned(),
            method: method.into(),
            effective_time: None,
            reason: "cards returned".to_owned(),
            client_address: by.address(),
            validate_only,
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            async move {
                AccountServiceClient::new(channel)
                    .disable_method(message)
                    .await
            }
        })
        .await
    }

    /// Lists an account's valid tokens.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn tokens_of(
        &self,
        by: Admin<'_>,
        resource: &str,
    ) -> Result<Vec<AccountToken>, Status> {
        let message = ListAccountTokensRequest {
            name: resource.to_owned(),
        };
        let endpoints = by.endpoints(self);
        let response = call(&endpoints, |channel| {
            let message = by.request(message.clone());
            async move {
                AccountServiceClient::new(channel)
                    .list_account_tokens(message)
                    .await
            }
        });
        Ok(response.await?.tokens)
    }

    /// Ends one token of an account, and returns the number of tokens ended.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn end_one(
        &self,
        by: Admin<'_>,
        resource: &str,
        token_id: &str,
    ) -> Result<u32, Status> {
        let message = EndAccountTokensRequest {
            request_id: self.id(),
            name: resource.to_owned(),
            reason: "a forgotten screen".to_owned(),
            client_address: by.address(),
            token_id: token_id.to_owned(),
            validate_only: false,
        };
        let endpoints = by.endpoints(self);
        let response = call(&endpoints, |channel| {
            let message = by.request(message.clone());
            async move {
                AccountServiceClient::new(channel)
                    .end_account_tokens(message)
                    .await
            }
        });
        Ok(response.await?.ended_count)
    }

    /// Changes an account's title, as a delegated administrator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn rename(
        &self,
        by: &Token,
        person: &Person,
        title: &str,
        etag: &str,
    ) -> Result<UpdateAccountResponse, Status> {
        let message = UpdateAccountRequest {
            request_id: self.id(),
            account: Some(Account {
                name: person.resource(),
                title: title.to_owned(),
                etag: etag.to_owned(),
                ..Account::default()
            }),
            update_mask: Some(FieldMask {
                paths: vec!["title".to_owned()],
            }),
            client_address: ADDRESS.to_owned(),
            ..UpdateAccountRequest::default()
        };
        call(&self.front(), |channel| {
            let message = request_as(message.clone(), &by.text);
            async move {
                AccountServiceClient::new(channel)
                    .update_account(message)
                    .await
            }
        })
        .await
    }

    /// Reads an account at the serving centre, as an operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn account(&self, person: &Person) -> Result<Account, Status> {
        let message = GetAccountRequest {
            name: person.resource(),
        };
        let endpoints = self.operators_at(self.centre().as_str());
        let response = send(
            &endpoints,
            &message,
            rpc!(AccountServiceClient::get_account),
        )
        .await?;
        Ok(response.account.unwrap())
    }

    /// The user ids of the accounts that are not ready for 2FA.
    pub async fn unready(&self) -> Vec<String> {
        let message = ListUnreadyAccountsRequest {
            parent: "participants/-".to_owned(),
            page_size: 500,
            page_token: String::new(),
        };
        let endpoints = self.operators_at(self.centre().as_str());
        let response = send(
            &endpoints,
            &message,
            rpc!(ReadinessServiceClient::list_unready_accounts),
        )
        .await
        .unwrap();
        let accounts = response.accounts.into_iter();
        accounts.map(|row| row.account.unwrap().user_id).collect()
    }
}
