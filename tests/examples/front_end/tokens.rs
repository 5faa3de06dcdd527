//! Listing and ending a user's own tokens.

use client::rpc;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{EndOwnTokensRequest, ListOwnTokensRequest};

use super::{CLIENT_ADDRESS, FrontEnd};

impl FrontEnd<'_> {
    /// Lists the user's tokens, and ends all but the current one. A token id cannot be used as a
    /// token.
    pub(super) async fn own_tokens(&self, token: &str) {
        let listed = self
            .pool
            .with_token(token)
            .send(
                ListOwnTokensRequest::default(),
                rpc!(AuthServiceClient::list_own_tokens),
            )
            .await;
        let tokens = listed.unwrap().tokens;
        println!("logged in {} times", tokens.len());
        for other in tokens.into_iter().filter(|token| !token.current) {
            let message = EndOwnTokensRequest {
                request_id: self.request_id(),
                token_id: other.token_id,
                client_address: CLIENT_ADDRESS.to_owned(),
            };
            let ended = self
                .pool
                .with_token(token)
                .send(message, rpc!(AuthServiceClient::end_own_tokens))
                .await;
            println!("  ended elsewhere: {}", ended.unwrap().ended_count);
        }
    }
}
