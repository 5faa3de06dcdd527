//! The `introspect` step: checks, as a back end, that a token is active or that no node accepts it.

use std::time::{Duration, Instant};

use client::{Error, request, rpc};
use proto::ErrorReason;
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::{IntrospectTokenRequest, IntrospectTokenResponse};

use super::CATCH_UP_TIMEOUT;
use crate::millis;
use crate::scenario::connections::{at, pool};
use crate::scenario::context::DrillContext;
use crate::scenario::file::action::Introspect;
use crate::scenario::people::HeldToken;
use crate::scenario::step::{POLL_INTERVAL, StepOutput, StepResult};
use evidence::counted;
use toolkit::exit::Failure;

/// How soon every node must reject a revoked token (S32).
const REVOCATION_LIMIT: Duration = Duration::from_secs(1);
/// The error reasons of a node that does not serve, and so accepts no token.
const NOT_SERVING: [ErrorReason; 4] = [
    ErrorReason::CentreNotServing,
    ErrorReason::CentreChanging,
    ErrorReason::SessionClosed,
    ErrorReason::BranchOpen,
];

pub(in crate::scenario) async fn introspect(
    context: &DrillContext,
    args: &Introspect,
    token: &HeldToken<'_>,
) -> StepResult {
    let message = IntrospectTokenRequest {
        access_token: token.text.clone(),
        portal: token.person.portal().into(),
        scope: args.scope.clone(),
        ..IntrospectTokenRequest::default()
    };
    if !args.active {
        return rejected_everywhere(context, &message).await;
    }
    let nodes = pool(&at(context.connections.back(), &token.centre));
    if is_active(
        nodes
            .send(message, rpc!(TokenServiceClient::introspect_token))
            .await?,
    ) {
        Ok(StepOutput::new("the token is active"))
    } else {
        Err(Failure::pre_check("the token is inactive").into())
    }
}

fn is_active(response: IntrospectTokenResponse) -> bool {
    response.introspection.is_some_and(|token| token.active)
}

async fn rejected_everywhere(
    context: &DrillContext,
    message: &IntrospectTokenRequest,
) -> StepResult {
    let began = Instant::now();
    let (mut inactive, mut not_serving) = (0_usize, 0_usize);
    for endpoint in context.connections.back() {
        let mut node = TokenServiceClient::new(endpoint.channel.clone());
        loop {
            let response = node.introspect_token(request(message.clone())).await;
            match response
                .map(|response| is_active(response.into_inner()))
                .map_err(Error::from)
            {
                Ok(false) => {
                    inactive += 1;
                    break;
                }
                Ok(true) if began.elapsed() > REVOCATION_LIMIT => {
                    let text = format!("node {} still accepts the token after 1 s", endpoint.node);
                    return Err(Failure::mismatch(text).into());
                }
                Err(error) if NOT_SERVING.iter().any(|reason| error.is(*reason)) => {
                    not_serving += 1;
                    break;
                }
                Err(error) if !error.is_transient() => return Err(error.into()),
                // A node that stays down accepts nothing.
                Err(_) if began.elapsed() >= CATCH_UP_TIMEOUT => break,
                Ok(true) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
    if inactive + not_serving == 0 {
        return Err(Failure::pre_check("no node responded to the token check").into());
    }
    Ok(StepOutput::new(format!(
        "inactive on {} after {} ms; {} not serving",
        counted(inactive, "node"),
        millis(began.elapsed()),
        counted(not_serving, "node")
    )))
}
