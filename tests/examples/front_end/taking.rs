//! Removal of access by a delegated administrator at DMS. It takes effect immediately, and a second
//! administrator reviews it afterwards.

use client::rpc;
use proto::account::v1::Method;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient;
use proto::admin::v1::{
    ActReviewState, DisableMethodRequest, EndAccountTokensRequest, ListAccountTokensRequest,
    ListActReviewsRequest, ReviewActRequest, RevokeCardRequest, SuspendAccountRequest,
};
use tests::Person;

use super::{CLIENT_ADDRESS, FIRM, FrontEnd};

impl FrontEnd<'_> {
    /// Suspends an account and ends its tokens, after a dry run with `validate_only`.
    pub(super) async fn suspend(&self, token: &str, person: &Person) {
        for validate_only in [true, false] {
            let message = SuspendAccountRequest {
                request_id: self.request_id(),
                name: person.resource(),
                reason: "has left the firm".to_owned(),
                client_address: CLIENT_ADDRESS.to_owned(),
                validate_only,
            };
            let done = self
                .pool
                .with_token(token)
                .send(message, rpc!(AccountServiceClient::suspend_account))
                .await;
            let notice = done.unwrap().notice;
            println!(
                "suspended {} (dry run: {validate_only}): {notice}",
                person.id
            );
        }
    }

    /// Revokes a lost card, and ends the account's tokens. Only the clearing house registers a new
    /// card.
    pub(super) async fn revoke_card(&self, token: &str, person: &Person) {
        let message = RevokeCardRequest {
            request_id: self.request_id(),
            name: person.resource(),
            reason: "the card was lost".to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..RevokeCardRequest::default()
        };
        let done = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::revoke_card))
            .await;
        let notice = done.unwrap().notice;
        println!("revoked the card of {}: {notice}", person.id);
    }

    /// Lists a user's tokens, and ends them all. Set `token_id` to end only one.
    pub(super) async fn end_tokens(&self, token: &str, person: &Person) {
        let message = ListAccountTokensRequest {
            name: person.resource(),
        };
        let live = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::list_account_tokens))
            .await;
        for one in live.unwrap().tokens {
            println!("{} is logged in from {}", person.id, one.client_address);
        }
        let message = EndAccountTokensRequest {
            request_id: self.request_id(),
            name: person.resource(),
            reason: "a forgotten screen".to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..EndAccountTokensRequest::default()
        };
        let done = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::end_account_tokens))
            .await;
        let count = done.unwrap().ended_count;
        println!("ended {count} tokens of {}", person.id);
    }

    /// Disables a login method, now or from a given time. Existing tokens stay valid.
    pub(super) async fn disable_method(&self, token: &str, person: &Person) {
        let message = DisableMethodRequest {
            request_id: self.request_id(),
            name: person.resource(),
            method: Method::Smartcard.into(),
            reason: "cards are collected".to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..DisableMethodRequest::default()
        };
        let done = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::disable_method))
            .await;
        let notice = done.unwrap().notice;
        println!("switched the smartcard of {} off: {notice}", person.id);
    }

    /// Marks the pending removals as reviewed, as a second administrator. This undoes nothing.
    pub(super) async fn review(&self, token: &str) {
        let message = ListActReviewsRequest {
            parent: FIRM.to_owned(),
            state: ActReviewState::Waiting.into(),
            ..ListActReviewsRequest::default()
        };
        let waiting = self
            .pool
            .with_token(token)
            .send(message, rpc!(ChangeRequestServiceClient::list_act_reviews))
            .await;
        let waiting = waiting.unwrap().act_reviews;
        assert!(!waiting.is_empty(), "the removals must await review");
        for act in waiting {
            let message = ReviewActRequest {
                request_id: self.request_id(),
                name: act.name.clone(),
                client_address: CLIENT_ADDRESS.to_owned(),
                validate_only: false,
            };
            let done = self
                .pool
                .with_token(token)
                .send(message, rpc!(ChangeRequestServiceClient::review_act))
                .await;
            done.unwrap();
            println!(
                "  reviewed: {} of {}, because: {}",
                act.kind, act.account, act.reason
            );
        }
    }
}
