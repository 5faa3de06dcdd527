//! Tokens, and their validation by a back end.

use client::{request, request_as, rpc};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{LogoutRequest, VerifyFactorResponse};
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::{IntrospectTokenRequest, Introspection};
use tonic::Status;

use crate::calls::{call, reason_of, send};
use crate::cast::Person;
use crate::cluster::{Cluster, until};

/// The client address that the front end reports for all users.
pub const ADDRESS: &str = "192.0.2.10";

/// An access token and its holder.
#[derive(Debug, Clone)]
pub struct Token {
    /// The token's holder.
    pub person: &'static Person,
    /// The access token itself.
    pub text: String,
    /// The response that completed the login.
    pub response: VerifyFactorResponse,
}

impl Token {
    /// Builds a back end's introspection request for this token.
    #[must_use]
    pub fn introspection_request(&self, scope: &str, activity: bool) -> IntrospectTokenRequest {
        IntrospectTokenRequest {
            access_token: self.text.clone(),
            portal: self.person.portal().into(),
            scope: scope.to_owned(),
            activity,
            ..IntrospectTokenRequest::default()
        }
    }

    /// The token's first scope.
    #[must_use]
    pub fn scope(&self) -> &str {
        &self.response.scopes[0]
    }
}

impl Cluster {
    /// Introspects a token at the serving centre.
    pub async fn introspect(&self, token: &Token, scope: &str) -> Introspection {
        let endpoints = drill::scenario::at(self.back(), &self.centre());
        let message = token.introspection_request(scope, false);
        let response = send(
            &endpoints,
            &message,
            rpc!(TokenServiceClient::introspect_token),
        )
        .await;
        response.unwrap().introspection.unwrap()
    }

    /// Whether the token is valid for a scope.
    pub async fn is_valid(&self, token: &Token, scope: &str) -> bool {
        self.introspect(token, scope).await.active
    }

    /// Waits until every running node reports the token as inactive, or is not serving.
    ///
    /// # Panics
    /// If a node still accepts the token at the deadline.
    pub async fn wait_until_invalid(&self, token: &Token) {
        let running: Vec<u64> = self.running().collect();
        for endpoint in self.back() {
            if !running.contains(&endpoint.node) {
                continue;
            }
            let what = format!("the token is dead at node {}", endpoint.node);
            until(&what, async || {
                let response = TokenServiceClient::new(endpoint.channel.clone())
                    .introspect_token(request(token.introspection_request(token.scope(), false)))
                    .await;
                let is_invalid = match response {
                    Ok(response) => !response.into_inner().introspection.unwrap().active,
                    Err(status) => {
                        let reason = reason_of(&status).unwrap_or_default();
                        [
                            "CENTRE_NOT_SERVING",
                            "CENTRE_CHANGING",
                            "SESSION_CLOSED",
                            "BRANCH_OPEN",
                        ]
                        .contains(&reason.as_str())
                    }
                };
                is_invalid.then_some(())
            })
            .await;
        }
    }

    /// Asserts that each node of the serving centre reports the token as inactive when first asked
    /// (S32). A check is linearizable by default, so no node may need time to learn of the end.
    ///
    /// # Panics
    /// If a node accepts the token, or does not answer.
    pub async fn assert_invalid_at_once(&self, token: &Token) {
        let endpoints = drill::scenario::at(self.back(), &self.centre());
        assert_eq!(endpoints.len(), 3);
        let message = token.introspection_request(token.scope(), true);
        for endpoint in endpoints.chunks(1) {
            let introspect = rpc!(TokenServiceClient::introspect_token);
            let response = send(endpoint, &message, introspect).await.unwrap();
            let active = response.introspection.unwrap().active;
            assert!(!active, "node {}", endpoint[0].node);
        }
    }

    /// Logs out.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn log_out(&self, token: &Token) -> Result<(), Status> {
        let message = LogoutRequest {
            request_id: self.id(),
            client_address: ADDRESS.to_owned(),
        };
        call(&self.front(), |channel| {
            let message = message.clone();
            async move {
                AuthServiceClient::new(channel)
                    .logout(request_as(message, &token.text))
                    .await
            }
        })
        .await?;
        Ok(())
    }
}
