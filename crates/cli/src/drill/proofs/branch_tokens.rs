//! The I6 proof: tries tokens of the branch against every RPC at every node.
//!
//! The API reports an unknown token and an expired one alike, as `TOKEN_EXPIRED` or as inactive.
//! A refusal therefore proves something only if age cannot explain it. [`LiveTokens`] records the
//! expiry that the branch itself reported, and the proof fails unless it ends before that time.

use std::time::Duration;

use domain::UnixMs;
use futures::future::join_all;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use proto::auth::v1::ListOwnTokensRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::{BatchIntrospectTokensRequest, Freshness, IntrospectTokenRequest};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Response, Status};
use tonic_prost::ProstCodec;

use super::clock::Clock;
use super::people::{Held, resource};
use super::play::{Player, Trouble};
use super::rpc_catalog::{SampleValues, TokenPlacement, all_rpcs};
use super::stage::{Door, again, call, request, request_as};
use super::words;
use crate::exit::Failure;
use crate::render::refusal;

/// The reason for every token that the server does not know or accept.
const TOKEN_REFUSED: &str = "TOKEN_EXPIRED";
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
    pub(super) async fn query(player: &Player) -> Result<Self, Trouble> {
        let mut names = Vec::new();
        let mut expiries = Vec::new();
        let tokens = player.people.tokens.iter();
        for (name, held) in tokens.filter(|(_, held)| held.of_branch) {
            let listed = call(&player.stage.front(&held.centre), |channel| async move {
                AuthServiceClient::new(channel)
                    .list_own_tokens(request_as(ListOwnTokensRequest::default(), &held.text))
                    .await
            })
            .await;
            let listed = match listed {
                Ok(listed) => listed.tokens,
                Err(status) if refusal::reason(&status).as_deref() == Some(TOKEN_REFUSED) => {
                    continue;
                }
                Err(status) => return Err(status.into()),
            };
            if let Some(token) = listed.iter().find(|token| token.current) {
                names.push(name.clone());
                expiries.push(words::unix_ms(token.expire_time.as_ref()));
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

/// A token to try, and the resources that its requests name.
struct TrialToken<'a> {
    name: &'a str,
    held: &'a Held,
    account: String,
    participant: String,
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
    Inconclusive(Status),
}

impl CallOutcome {
    fn from_status(status: Status) -> Self {
        match refusal::reason(&status).as_deref() {
            Some(TOKEN_REFUSED) => Self::TokenRefused,
            Some("SESSION_CLOSED" | "CENTRE_NOT_SERVING" | "BRANCH_OPEN" | "NOT_ALLOWED") => {
                Self::CallRefused
            }
            Some("UNKNOWN_RPC") => Self::NotServed,
            Some(_) | None => Self::Inconclusive(status),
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
pub(super) async fn try_all(player: &Player) -> Result<TokenTrial, Failure> {
    let live = player.live_tokens.as_ref();
    let mut tokens = Vec::new();
    for (name, held) in &player.people.tokens {
        if held.of_branch && live.is_none_or(|live| live.names.contains(name)) {
            let person = player.drill.person(&held.person)?;
            tokens.push(TrialToken {
                name,
                held,
                account: resource(person),
                participant: format!("participants/{}", person.participant),
                client_address: format!("198.51.100.{}", tokens.len() % 256),
            });
        }
    }
    let rpcs = all_rpcs()?;
    let nodes = player.stage.back();
    let tallies = nodes
        .iter()
        .map(|back| try_node(player, back, &rpcs, &tokens));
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
        && player.clock.now().await? >= expiry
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
        "no RPC accepts a token of the branch: {} {} tokens, {} nodes, all {} RPCs except the \
         {pre_login} that come before a login; {calls} calls",
        tokens.len(),
        live.map_or("possibly expired", |_| "unexpired"),
        nodes.len(),
        rpcs.len(),
    );
    Ok(TokenTrial { claim, problems })
}

/// Tries every RPC at the node of this back-end listener. Reports one problem per RPC at most.
async fn try_node(
    player: &Player,
    back: &Door,
    rpcs: &[MethodDescriptor],
    tokens: &[TrialToken<'_>],
) -> NodeTally {
    let mut front = player.stage.front(&back.centre);
    front.retain(|door| door.node == back.node);
    let mut tally = NodeTally::default();
    for rpc in rpcs {
        for token in tokens {
            let outcome = match TokenPlacement::for_rpc(rpc) {
                TokenPlacement::PreLogin => break,
                TokenPlacement::Body => try_in_body(back, rpc, token.held).await,
                TokenPlacement::Header => try_in_header(&front, &player.clock, rpc, token).await,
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
                CallOutcome::Inconclusive(status) => {
                    let problem = format!("inconclusive: {}: {}", place(), status.message());
                    tally.problems.push(problem);
                    if again(&status) {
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

async fn try_in_body(back: &Door, rpc: &MethodDescriptor, held: &Held) -> CallOutcome {
    let back = std::slice::from_ref(back);
    let single = &IntrospectTokenRequest {
        access_token: held.text.clone(),
        portal: held.portal.into(),
        scope: held.scopes.first().cloned().unwrap_or_default(),
        ..IntrospectTokenRequest::default()
    };
    let results = match rpc.name() {
        "IntrospectToken" => call(back, |channel| async move {
            TokenServiceClient::new(channel)
                .introspect_token(request(single.clone()))
                .await
        })
        .await
        .map(|response| Vec::from_iter(response.introspection)),
        "BatchIntrospectTokens" => call(back, |channel| async move {
            let for_scope = |scope: &String| IntrospectTokenRequest {
                scope: scope.clone(),
                ..single.clone()
            };
            let batch = BatchIntrospectTokensRequest {
                requests: held.scopes.iter().map(for_scope).collect(),
                // Covers the other read path: the node's own recent state.
                freshness: Freshness::Local.into(),
            };
            TokenServiceClient::new(channel)
                .batch_introspect_tokens(request(batch))
                .await
        })
        .await
        .map(|response| response.introspections),
        _ => Err(Status::unimplemented("the drill cannot call this RPC")),
    };
    match results {
        Ok(results) if results.iter().any(|result| result.active) => CallOutcome::Accepted,
        Ok(_) => CallOutcome::TokenRefused,
        Err(status) => CallOutcome::from_status(status),
    }
}

async fn try_in_header(
    front: &[Door],
    clock: &Clock,
    rpc: &MethodDescriptor,
    token: &TrialToken<'_>,
) -> CallOutcome {
    let values = SampleValues {
        request_id: clock.request_id(),
        account: token.account.clone(),
        participant: token.participant.clone(),
        client_address: token.client_address.clone(),
    };
    let message = values.request(rpc);
    let send = |channel| send(channel, rpc, message.clone(), &token.held.text);
    match call(front, send).await {
        Ok(()) => CallOutcome::Accepted,
        Err(status) => CallOutcome::from_status(status),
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
