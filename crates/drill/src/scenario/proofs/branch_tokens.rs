//! The I6 proof: tries tokens of the branch against every RPC at every node.
//!
//! The API reports an unknown token and an expired one alike, as `TOKEN_EXPIRED` or as inactive.
//! A refusal therefore proves something only if age cannot explain it. [`LiveTokens`] records the
//! expiry that the branch itself reported, and the proof fails unless it ends before that time.

use std::time::Duration;

use client::{Endpoint, Error, Pool, request_as, rpc};
use domain::UnixMs;
use futures::future::join_all;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use proto::ErrorReason;
use proto::auth::v1::ListOwnTokensRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::{BatchIntrospectTokensRequest, Freshness, IntrospectTokenRequest};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Response, Status};
use tonic_prost::ProstCodec;

use super::rpc_catalog::{SampleValues, TokenPlacement, all_rpcs};
use crate::scenario::clock::Clock;
use crate::scenario::connections::pool;
use crate::scenario::context::DrillContext;
use crate::scenario::people::{HeldToken, HeldTokens};
use crate::scenario::step::StepError;
use evidence::counted;
use toolkit::exit::Failure;
use toolkit::render::wire;

/// The reason for every token that the server does not know or accept.
const TOKEN_REFUSED: ErrorReason = ErrorReason::TokenExpired;
/// How long a stream may stay open without a message before it counts as accepted.
const STREAM_WAIT: Duration = Duration::from_secs(5);

/// The tokens that the branch accepted shortly before its close.
#[derive(Debug, Default)]
pub(super) struct LiveTokens {
    names: Vec<String>,
    /// When the first of them reaches the end of its lifetime or idle time.
    first_expiry: Option<UnixMs>,
}

impl LiveTokens {
    /// Presents each token of the branch to the centre that issued it.
    pub(super) async fn query(
        context: &DrillContext,
        tokens: &HeldTokens<'_>,
    ) -> Result<Self, StepError> {
        let mut names = Vec::new();
        let mut expiries = Vec::new();
        for (name, held) in tokens.iter().filter(|(_, held)| held.of_branch) {
            let front = context.front(&held.centre).with_token(&held.text);
            let message = ListOwnTokensRequest::default();
            let listed = match front
                .send(message, rpc!(AuthServiceClient::list_own_tokens))
                .await
            {
                Ok(listed) => listed.tokens,
                Err(error) if error.is(TOKEN_REFUSED) => continue,
                Err(error) => return Err(error.into()),
            };
            if let Some(token) = listed.iter().find(|token| token.current) {
                names.push(name.clone());
                expiries.push(wire::unix_ms(token.expire_time.as_ref()));
            }
        }
        Ok(Self {
            names,
            first_expiry: expiries.into_iter().min(),
        })
    }

    /// Describes the tokens; fails if there is none.
    pub(super) fn summary(&self) -> Result<String, Failure> {
        let expiry = self.first_expiry.ok_or_else(|| {
            Failure::pre_check("the branch accepts none of the drill's tokens: log in first")
        })?;
        Ok(format!("{} valid until {expiry}", self.names.join(", ")))
    }
}

/// The result of trying the tokens.
pub(super) struct TokenTrial {
    /// Summary of the attempts, for the report.
    pub(super) claim: String,
    /// Why the claim is not proved; empty if it is.
    pub(super) problems: Vec<String>,
}

/// A token to try.
struct TrialToken<'a> {
    name: &'a str,
    held: &'a HeldToken<'a>,
    /// Differs between tokens, so that the refusals stay within the rate limit per address.
    client_address: String,
}

/// How a node responded to one token at one RPC.
enum CallOutcome {
    /// It looked the token up and refused it.
    TokenRefused,
    /// It refuses this call with any token, here and now.
    CallRefused,
    /// The listener does not have the RPC.
    NotServed,
    Accepted,
    /// An error that does not show whether the token would be accepted.
    Inconclusive(Error),
}

impl CallOutcome {
    fn from_error(error: Error) -> Self {
        match error.known_reason() {
            Some(TOKEN_REFUSED) => Self::TokenRefused,
            Some(
                ErrorReason::SessionClosed
                | ErrorReason::CentreNotServing
                | ErrorReason::BranchOpen
                | ErrorReason::NotAllowed,
            ) => Self::CallRefused,
            Some(ErrorReason::UnknownRpc) => Self::NotServed,
            Some(_) | None => Self::Inconclusive(error),
        }
    }
}

/// The outcomes at one node.
#[derive(Default)]
struct NodeTally {
    calls: usize,
    token_refusals: usize,
    problems: Vec<String>,
}

/// Tries the recorded live tokens, or all tokens of the branch if the drill recorded none.
pub(super) async fn try_all(
    context: &DrillContext,
    held_tokens: &HeldTokens<'_>,
    live: Option<&LiveTokens>,
) -> Result<TokenTrial, Failure> {
    let mut tokens = Vec::new();
    for (name, held) in held_tokens {
        if held.of_branch && live.is_none_or(|live| live.names.contains(name)) {
            tokens.push(TrialToken {
                name,
                held,
                client_address: format!("198.51.100.{}", tokens.len() % 256),
            });
        }
    }
    let rpcs = all_rpcs()?;
    let nodes = context.connections.back();
    let tallies = nodes
        .iter()
        .map(|back| try_node(context, back, &rpcs, &tokens));
    let tallies = join_all(tallies).await;

    let calls: usize = tallies.iter().map(|tally| tally.calls).sum();
    let looked_up = tallies.iter().any(|tally| tally.token_refusals > 0);
    let mut problems: Vec<String> = tallies
        .into_iter()
        .flat_map(|tally| tally.problems)
        .collect();
    if !looked_up {
        problems.push("no node looked up a token of the branch and refused it".to_owned());
    }
    if let Some(expiry) = live.and_then(|live| live.first_expiry)
        && context.clock.now().await? >= expiry
    {
        problems.push(format!(
            "a token expired at {expiry}, before the check ended: its refusal proves nothing"
        ));
    }
    let pre_login = rpcs
        .iter()
        .filter(|rpc| TokenPlacement::for_rpc(rpc) == TokenPlacement::PreLogin)
        .count();
    let claim = format!(
        "no RPC accepts a token of the branch: {}, {} nodes, all {} RPCs except the \
         {pre_login} that need no login; {calls} calls",
        counted(
            tokens.len(),
            live.map_or("possibly expired token", |_| "unexpired token")
        ),
        nodes.len(),
        rpcs.len(),
    );
    Ok(TokenTrial { claim, problems })
}

/// Tries every RPC at the node of this back-end listener. Reports one problem per RPC at most.
async fn try_node(
    context: &DrillContext,
    back: &Endpoint,
    rpcs: &[MethodDescriptor],
    tokens: &[TrialToken<'_>],
) -> NodeTally {
    let front = context.connections.front_of_node(back.node);
    let mut tally = NodeTally::default();
    for rpc in rpcs {
        for token in tokens {
            let outcome = match TokenPlacement::for_rpc(rpc) {
                TokenPlacement::PreLogin => break,
                TokenPlacement::Body => try_in_body(back, rpc, token.held).await,
                TokenPlacement::Header => try_in_header(&front, &context.clock, rpc, token).await,
            };
            tally.calls += 1;
            let place = || format!("{} with {} at node {}", rpc.name(), token.name, back.node);
            match outcome {
                CallOutcome::TokenRefused => tally.token_refusals += 1,
                CallOutcome::CallRefused => {}
                CallOutcome::NotServed => break,
                CallOutcome::Accepted => {
                    tally.problems.push(format!("accepted: {}", place()));
                    break;
                }
                CallOutcome::Inconclusive(error) => {
                    let problem = format!("inconclusive: {}: {}", place(), error.message());
                    tally.problems.push(problem);
                    if error.is_transient() {
                        // The node is unreachable: each further call would wait as long.
                        return tally;
                    }
                    break;
                }
            }
        }
    }
    tally
}

async fn try_in_body(back: &Endpoint, rpc: &MethodDescriptor, held: &HeldToken<'_>) -> CallOutcome {
    let node = pool(std::slice::from_ref(back));
    let for_scope = |scope: &str| IntrospectTokenRequest {
        access_token: held.text.clone(),
        portal: held.person.portal().into(),
        scope: scope.to_owned(),
        ..IntrospectTokenRequest::default()
    };
    let results = match rpc.name() {
        "IntrospectToken" => {
            let message = for_scope(held.scopes.first().map_or("", String::as_str));
            let response = node
                .send(message, rpc!(TokenServiceClient::introspect_token))
                .await;
            response.map(|response| Vec::from_iter(response.introspection))
        }
        "BatchIntrospectTokens" => {
            let message = BatchIntrospectTokensRequest {
                requests: held.scopes.iter().map(|scope| for_scope(scope)).collect(),
                // Covers the other read path: the node's own recent state.
                freshness: Freshness::Local.into(),
            };
            let response = node
                .send(message, rpc!(TokenServiceClient::batch_introspect_tokens))
                .await;
            response.map(|response| response.introspections)
        }
        _ => Err(Status::unimplemented("the drill cannot call this RPC").into()),
    };
    match results {
        Ok(results) if results.iter().any(|result| result.active) => CallOutcome::Accepted,
        Ok(_) => CallOutcome::TokenRefused,
        Err(error) => CallOutcome::from_error(error),
    }
}

async fn try_in_header(
    front: &Pool,
    clock: &Clock,
    rpc: &MethodDescriptor,
    token: &TrialToken<'_>,
) -> CallOutcome {
    let values = SampleValues {
        request_id: clock.request_id(),
        account: token.held.person.resource_name(),
        participant: format!("participants/{}", token.held.person.participant),
        client_address: token.client_address.clone(),
        access_token: token.held.text.clone(),
    };
    let message = values.request(rpc);
    let send = |channel| send(channel, rpc, message.clone(), &token.held.text);
    match front.call(send).await {
        Ok(()) => CallOutcome::Accepted,
        Err(error) => CallOutcome::from_error(error),
    }
}

/// Sends one request and waits for the first response: on the wire, that fits unary and streaming
/// RPCs alike. The response's content is ignored.
async fn send(
    channel: Channel,
    rpc: &MethodDescriptor,
    message: DynamicMessage,
    token: &str,
) -> Result<Response<()>, Status> {
    let path = format!("/{}/{}", rpc.parent_service().full_name(), rpc.name());
    let path = PathAndQuery::try_from(path).map_err(|error| Status::internal(error.to_string()))?;
    let mut grpc = Grpc::new(channel);
    grpc.ready()
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<DynamicMessage, ()>::default();
    let response = grpc.server_streaming(request_as(message, token), path, codec);
    let mut responses = response.await?.into_inner();
    if let Ok(first) = tokio::time::timeout(STREAM_WAIT, responses.message()).await {
        first?;
    }
    Ok(Response::new(()))
}
