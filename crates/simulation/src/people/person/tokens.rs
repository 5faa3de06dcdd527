//! A person's actions with a token: changing the password, logging out, and calling a back end.

use consensus::simulated::dice;
use domain::UnixMs;
use proto::account::v1::ChangeReason;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{ChangePasswordRequest, EndOwnTokensRequest, LogoutRequest};
use proto::token::v1::IntrospectTokenRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tonic::Request;
use tonic::transport::Channel;

use super::{CallResult, Person, Secrets, ServingLine, Token, call_with_retry, next};
use crate::edge::BACK;
use crate::people::SUSPENDED;

/// The time for which a token counts as new: shorter than the front end's retry timeout, since a
/// retry would end the token.
const NEW_MS_MAX: u64 = 3_000;

impl Person {
    pub(super) async fn change_password(&mut self, secrets: &Secrets) {
        let Some(token) = self.tokens.last() else {
            return;
        };
        let new = Secrets {
            password: self.shared.people().new_password(),
            app: secrets.app.clone(),
        };
        let message = ChangePasswordRequest {
            request_id: self.id(),
            current_password: secrets.password.clone(),
            new_password: new.password.clone(),
            reason: ChangeReason::Routine.into(),
            client_address: self.address.clone(),
        };
        let change = |channel: Channel, request: Request<ChangePasswordRequest>| async move {
            AuthServiceClient::new(channel)
                .change_password(request)
                .await
        };
        match self.send_with_token(&token.text, &message, change).await {
            CallResult::Responded(_, response) => {
                self.trace(&format!("changed the password on {:?}", token.on));
                self.shared.count("people:passwords");
                self.set(&token.on, new, Some(response.carry_forward()));
                // A retry must return the first result, without checking the old password again.
                if let CallResult::Refused(reason) =
                    self.send_with_token(&token.text, &message, change).await
                    && reason == "CREDENTIALS_REJECTED"
                {
                    self.report_violation(
                        "a retried password change checked the old password again",
                    );
                }
                // A password change ends the tokens of the person's other logins.
                let on = token.on.clone();
                let others = self.tokens.iter_mut().rev().skip(1);
                let others = others.filter(|token| token.on == on);
                others.for_each(|token| token.has_ended = true);
            }
            CallResult::Refused(reason) => {
                self.trace(&format!("could not change the password: {reason}"))
            }
            CallResult::Unknown => self.set(&token.on, new, None),
        }
    }

    pub(super) async fn log_out(&mut self) {
        let message = LogoutRequest {
            request_id: self.id(),
            client_address: self.address.clone(),
        };
        let Some(token) = self.tokens.last() else {
            return;
        };
        let call = self.send_with_token(&token.text, &message, |channel, request| async move {
            AuthServiceClient::new(channel).logout(request).await
        });
        if let CallResult::Responded(..) = call.await
            && let Some(token) = self.tokens.last_mut()
        {
            token.has_ended = true;
        }
    }

    pub(super) async fn end_tokens(&mut self) {
        let message = EndOwnTokensRequest {
            request_id: self.id(),
            token_id: String::new(),
            client_address: self.address.clone(),
        };
        let Some(token) = self.tokens.last() else {
            return;
        };
        let on = token.on.clone();
        let call = self.send_with_token(&token.text, &message, |channel, request| async move {
            AuthServiceClient::new(channel)
                .end_own_tokens(request)
                .await
        });
        if let CallResult::Responded(..) = call.await {
            let ended = self.tokens.iter_mut().filter(|token| token.on == on);
            ended.for_each(|token| token.has_ended = true);
        }
    }

    /// Returns the main line's token generation at this node, if the node serves only that line.
    pub(super) fn generation_at(&self, node: u64, on: &ServingLine) -> Option<u64> {
        let node = self.shared.nodes().remove(&node)?;
        let main = node.main();
        let is_served =
            on.is_main() && main.reference().epoch == on.epoch && node.branch().is_none();
        is_served.then(|| main.state().header().generation)
    }

    /// Checks that a new token is valid at the next node, unless the generation changed or time was
    /// skipped. `before` holds the generation and the time before the login.
    pub(super) async fn check_new_token(&self, before: Option<(u64, UnixMs)>) -> Option<()> {
        let (token, (generation, requested_at)) = (self.tokens.last()?, before?);
        let (node, is_active) = self.introspect(token, next(self.node)).await?;
        let must_be_active = self.who.id != SUSPENDED
            && self.generation_at(node, &token.on) == Some(generation)
            && self.shared.time().since(requested_at) < NEW_MS_MAX;
        if must_be_active && !is_active {
            self.report_violation(&format!(
                "a login is not linearizable: node {node} does not know its token"
            ));
        }
        Some(())
    }

    /// Introspects a random token of this person, which may have ended.
    pub(super) async fn introspect_random_token(&self) {
        let drawn = usize::try_from(dice::below(self.tokens.len() as u64));
        if let Some(token) = drawn.ok().and_then(|drawn| self.tokens.get(drawn)) {
            self.introspect(token, self.node).await;
        }
    }

    /// Introspects a token. Returns the responding node, and whether the token is active.
    async fn introspect(&self, token: &Token, node: u64) -> Option<(u64, bool)> {
        let message = IntrospectTokenRequest {
            access_token: token.text.clone(),
            portal: self.who.portal().into(),
            scope: self.who.choice().1.to_owned(),
            ..IntrospectTokenRequest::default()
        };
        // Read this before the call: a concurrent suspension need not affect the response.
        let is_suspended = {
            let suspended = (self.who.id, token.on.clone());
            self.shared.people().suspended.contains(&suspended)
        };
        let port = (node, BACK);
        let call = call_with_retry(
            &self.shared,
            port,
            (&message, None),
            |channel, request| async move {
                TokenServiceClient::new(channel)
                    .introspect_token(request)
                    .await
            },
        );
        let CallResult::Responded(node, response) = call.await else {
            return None;
        };
        self.shared.count("people:introspections");
        let Some(found) = response.introspection.filter(|found| found.active) else {
            return Some((node, false));
        };
        let on = found.line.as_ref().map(ServingLine::from);
        if token.has_ended || is_suspended {
            let why = if is_suspended { "account" } else { "token" };
            self.report_violation(&format!(
                "node {node} accepts a token of {:?} although the {why} had ended",
                token.on
            ));
        }
        if on.as_ref() != Some(&token.on) {
            self.report_violation(&format!(
                "I6: node {node} accepts a token of {:?} on {on:?}",
                token.on
            ));
        }
        Some((node, true))
    }
}
