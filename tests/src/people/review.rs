//! Helpers for the review list, where a second person reviews each removal of access.

use crate::calls::call;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient;
use proto::admin::v1::{
    ActReview, ActReviewState, ListActReviewsRequest, ReviewActRequest, ReviewActResponse,
};
use tonic::Status;

use crate::administration::Admin;
use crate::cluster::Cluster;

impl Cluster {
    /// Lists the review items that the caller may see, for a firm or for all firms (`-`). Filters
    /// by `state` unless it is unspecified, and uses pages of two.
    ///
    /// # Errors
    /// If the request is rejected.
    ///
    /// # Panics
    /// If a page is too long, or its page token repeats.
    pub async fn acts_to_review(
        &self,
        by: Admin<'_>,
        participant: &str,
        state: ActReviewState,
    ) -> Result<Vec<ActReview>, Status> {
        let mut message = ListActReviewsRequest {
            parent: format!("participants/{participant}"),
            state: state.into(),
            page_size: 2,
            page_token: String::new(),
        };
        let mut acts = Vec::new();
        loop {
            let response = call(&by.endpoints(self), |channel| {
                let message = by.request(message.clone());
                async move {
                    ChangeRequestServiceClient::new(channel)
                        .list_act_reviews(message)
                        .await
                }
            })
            .await?;
            assert!(response.act_reviews.len() <= 2, "a page is too full");
            acts.extend(response.act_reviews);
            if response.next_page_token.is_empty() {
                return Ok(acts);
            }
            assert_ne!(response.next_page_token, message.page_token);
            message.page_token = response.next_page_token;
        }
    }

    /// Marks an item as reviewed, or only validates the request.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn review(
        &self,
        by: Admin<'_>,
        act: &str,
        validate_only: bool,
    ) -> Result<ReviewActResponse, Status> {
        let message = ReviewActRequest {
            request_id: self.id(),
            name: act.to_owned(),
            client_address: by.address(),
            validate_only,
        };
        call(&by.endpoints(self), |channel| {
            let message = by.request(message.clone());
            async move {
                ChangeRequestServiceClient::new(channel)
                    .review_act(message)
                    .await
            }
        })
        .await
    }
}
