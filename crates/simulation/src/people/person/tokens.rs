//! A person's actions with a token: changing the password, logging out, and calling a back end.

use std::collections::BTreeMap;

use consensus::simulated::dice;
use domain::UnixMs;
use domain::directory::account::Class;
use proto::ErrorReason;
use proto::account::v1::ChangeReason;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{ChangePasswordRequest, EndOwnTokensRequest, LogoutRequest};
use proto::token::v1::IntrospectTokenRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tonic::Request;
use tonic::transport::Channel;

use super::{CallResult, Person, Secrets, ServingLine, Token, call_with_retry, next};
use crate::edge::{BACK, DRILL_BACK};
use crate::people::expect::has_served_throughout;
use crate::people::record::InheritedToken;
use crate::people::{SUSPENDED, is_time_to_suspend};

/// A new token must be active if it is checked within this time of its login. A slower login may
/// have been retried after a timeout, and a retry ends the token.
const NEW_MS_MAX: u64 = 3_000;
/// A delayed attempt of a call is assumed to be executed or lost within this time after the call.
const DELAYED_MS_MAX: u64 = 3_000;
/// The odds (one in N) of sending a drill's token to the production back end, and the reverse.
const CROSSES_ONCE_IN: u64 = 3;

impl Person {
    /// Performs a random action with the token from a new login.
    pub(super) async fn use_token(&mut self, secrets: &Secrets) {
        let action = dice::below(6);
        let may_suspend =
            self.who.class == Class::DelegatedAdmin && is_time_to_suspend(&self.shared);
        match action {
            0 | 1 => self.change_password(secrets).await,
            2 => self.log_out().await,
            3 => self.end_tokens().await,
            _ if may_suspend => drop(self.suspend().await),
            _ => {}
        }
        if action <= 3 {
            self.doubt_tokens();
        }
        self.introspect_random_token().await;
    }

    /// Notes that the person's last call may have ended tokens, or may still do so.
    pub(super) fn doubt_tokens(&mut self) {
        for token in &mut self.tokens {
            token.is_untouched = false;
        }
        self.settled_at_ms = self.shared.now_ms() + DELAYED_MS_MAX;
    }

    async fn change_password(&mut self, secrets: &Secrets) {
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
            ..ChangePasswordRequest::default()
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
                    && reason == ErrorReason::CredentialsRejected
                {
                    self.report_violation(
                        "a retried password change checked the old password again",
                    );
                }
                // A password change ends the tokens of the person's other logins. That includes
                // tokens from a drill that runs while this main line keeps serving.
                let on = token.on.clone();
                let others = self.tokens.iter_mut().rev().skip(1);
                let others = others.filter(|token| on.governs(&token.on));
                others.for_each(|token| token.has_ended = true);
            }
            CallResult::Refused(reason) => {
                self.trace(&format!("could not change the password: {reason}"))
            }
            CallResult::Unknown => {
                self.trace("may have changed the password");
                self.set(&token.on, new, None);
            }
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

    async fn end_tokens(&mut self) {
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

    /// Returns the main line's generation at this node: a counter whose increase ends all tokens.
    /// Returns `None` unless `on` is the node's main line and the node has no branch.
    pub(super) fn generation_at(&self, node: u64, on: &ServingLine) -> Option<u64> {
        let node = self.shared.nodes().remove(&node)?;
        let main = node.main();
        let is_served =
            on.is_main() && main.reference().epoch == on.epoch && node.branch().is_none();
        is_served.then(|| main.state().header().generation)
    }

    /// Checks that a new token is active at another node of the centre, unless the line has since
    /// ended all tokens or too much time has passed. `before` holds the result of `generation_at`
    /// and the time, both from before the login.
    pub(super) async fn check_new_token(&self, before: Option<(u64, UnixMs)>) -> Option<()> {
        let (token, (generation, requested_at)) = (self.tokens.last()?, before?);
        let (node, is_active) = self.introspect(token, (next(self.node), BACK)).await?;
        // A token expires at its session's end, before the closing entry raises the generation.
        let responder = self.shared.nodes().remove(&node)?;
        let main = responder.main().state();
        let latest = responder.time().max(main.header().clock);
        let must_be_active = self.who.id != SUSPENDED
            && main.open_session(latest).is_ok()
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
            self.introspect(token, (self.node, BACK)).await;
        }
    }

    /// Introspects the latest production token that should be active, and the latest token from a
    /// drill that ran alongside production. `drill_node` is a node that runs the current drill.
    pub(super) async fn introspect_latest_tokens(&self, drill_node: Option<u64>) {
        let latest = || self.tokens.iter().rev();
        let in_production = latest().find(|token| !token.on.is_shadow() && !token.has_ended);
        let in_drill = latest().find(|token| token.on.is_shadow());
        if let Some(token) = in_production {
            self.introspect(token, (self.node, BACK)).await;
        }
        let Some(drill_node) = drill_node else { return };
        if let Some(token) = in_drill {
            self.introspect(token, (drill_node, DRILL_BACK)).await;
        }
        if !dice::once_in(CROSSES_ONCE_IN) {
            return;
        }
        if let Some(token) = in_production {
            self.introspect(token, (drill_node, DRILL_BACK)).await;
        }
        if let Some(token) = in_drill {
            for node in [drill_node, self.node] {
                self.introspect(token, (node, BACK)).await;
            }
        }
    }

    /// Returns each running node's epoch.
    fn epochs(&self) -> BTreeMap<u64, u64> {
        let nodes = self.shared.nodes().into_iter();
        nodes
            .map(|(id, node)| (id, node.main().state().header().epoch))
            .collect()
    }

    /// A production back end found this token inactive. Checks that there is a possible reason,
    /// such as a logout or a promotion. `epoch` is the responding node's epoch before the call.
    fn check_inactive(&self, token: &Token, slot: u64, epoch: u64) {
        let nodes = self.shared.nodes();
        let Some(node) = nodes.get(&slot) else { return };
        let main = node.main().state();
        let is_explained = !token.is_untouched
            || token.has_ended
            || !token.on.is_main()
            || self.who.id == SUSPENDED
            || main.header().epoch != epoch
            || epoch < token.on.epoch
            // The secondary opened a session without the primary, so its branch may have responded.
            || !node.order_store().orders().is_empty()
            || !has_served_throughout(&main, token.requested_at, self.shared.time());
        if is_explained {
            return;
        }
        if epoch == token.on.epoch {
            return self.report_violation(&format!(
                "a token has ended for no reason, or the read at node {slot} is not linearizable"
            ));
        }
        self.shared.people().inherited_tokens.push(InheritedToken {
            issued_in: token.on.epoch,
            checked_in: epoch,
            is_active: false,
        });
    }

    /// Introspects a token. Returns the responding node, and whether the token is active.
    async fn introspect(&self, token: &Token, (node, port): (u64, u16)) -> Option<(u64, bool)> {
        let message = IntrospectTokenRequest {
            access_token: token.text.clone(),
            portal: self.who.portal().into(),
            scope: self.who.choice().1.to_owned(),
            ..IntrospectTokenRequest::default()
        };
        // Read the suspensions before the call, because one that happens during it need not affect
        // the response.
        let suspensions = self.shared.people().suspensions_of(self.who.id);
        let epochs = self.epochs();
        let call = call_with_retry(
            &self.shared,
            (node, port),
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
            if let Some(epoch) = epochs.get(&node).filter(|_| port == BACK) {
                self.check_inactive(token, node, *epoch);
            }
            return Some((node, false));
        };
        let on = found.line.as_ref().map(ServingLine::from);
        let is_suspended = suspensions
            .iter()
            .any(|line| line.governs(&token.on) || on.as_ref() == Some(line));
        // After an override of the witness, a promotion can keep tokens although it loses writes.
        let may_be_lost = self
            .shared
            .operators()
            .witness
            .is_overridden_since(token.on.epoch);
        if (token.has_ended || is_suspended) && !may_be_lost {
            let why = if is_suspended { "account" } else { "token" };
            self.report_violation(&format!(
                "node {node} accepts a token of {:?} although the {why} had ended",
                token.on
            ));
        }
        if token.on.is_shadow() != (port == DRILL_BACK) {
            self.report_violation(&format!(
                "I2: node {node} accepts a token of {:?} from the wrong kind of back end",
                token.on
            ));
        }
        match on {
            Some(on) if on == token.on => {}
            Some(on) if on.is_main() && token.on.is_main() && token.on.epoch < on.epoch => {
                self.shared.people().inherited_tokens.push(InheritedToken {
                    issued_in: token.on.epoch,
                    checked_in: on.epoch,
                    is_active: true,
                });
            }
            other => self.report_violation(&format!(
                "I6: node {node} accepts a token of {:?} on {other:?}",
                token.on
            )),
        }
        if token.on.is_shadow() {
            self.shared.count("people:active-drill-tokens");
        }
        Some((node, true))
    }
}
