//! `TokenService`: token introspection for back ends.

use consensus::Line;
use credential::secret;
use domain::access::registration::CallerId;
use domain::apply::outcome::BusinessFunctions;
use domain::auth::portal::Portal;
use domain::auth::token::{ACTIVITY_MS_MIN, Command, Token};
use domain::primitives::id::FrontEndId;
use domain::{Rejection, State, UnixMs};
use futures::StreamExt;
use proto::token::v1::token_service_server::TokenService;
use proto::token::v1::watch_revocations_response::Event;
use proto::token::v1::{self as wire, Freshness};

use self::endings::{EndedTokens, endings};
use super::{ResponseStream, service};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::edge::veto::MainLineVeto;

pub(super) mod endings;

/// Maximum number of tokens in one call.
const BATCH_MAX: usize = 500;

service! {
    impl TokenService;
    type WatchRevocationsStream = ResponseStream<wire::WatchRevocationsResponse>;
    fn introspect_token(wire::IntrospectTokenRequest)
        -> wire::IntrospectTokenResponse = introspect;
    fn batch_introspect_tokens(wire::BatchIntrospectTokensRequest)
        -> wire::BatchIntrospectTokensResponse = introspect_batch;
    fn watch_revocations(wire::WatchRevocationsRequest) -> Self::WatchRevocationsStream = watch;
}

async fn introspect(
    edge: &Edge,
    call: RpcCall<wire::IntrospectTokenRequest>,
) -> Result<wire::IntrospectTokenResponse, Refusal> {
    let requests = std::slice::from_ref(&call.body);
    let introspections = introspections(edge, &call, requests, call.body.freshness).await?;
    Ok(wire::IntrospectTokenResponse {
        introspection: introspections.into_iter().next(),
    })
}

async fn introspect_batch(
    edge: &Edge,
    call: RpcCall<wire::BatchIntrospectTokensRequest>,
) -> Result<wire::BatchIntrospectTokensResponse, Refusal> {
    if call.body.requests.len() > BATCH_MAX {
        let should_be = format!("at most {BATCH_MAX}");
        return Err(Refusal::malformed(Field::Other("requests"), &should_be));
    }
    let introspections = introspections(edge, &call, &call.body.requests, call.body.freshness);
    Ok(wire::BatchIntrospectTokensResponse {
        introspections: introspections.await?,
    })
}

/// Introspects the tokens, with the freshness that the caller requested.
async fn introspections<B>(
    edge: &Edge,
    call: &RpcCall<B>,
    requests: &[wire::IntrospectTokenRequest],
    freshness: i32,
) -> Result<Vec<wire::Introspection>, Refusal> {
    // A shadow drill (a drill beside production) never uses local state: each check reads the
    // latest state of both the branch and the main line.
    let local = is_local(freshness)? && !call.is_shadow;
    let (line, state) = match local {
        true => edge.router().read_recent(call, endings::AGE_MAX).await?,
        false => edge.router().read_latest(call).await?,
    };
    let veto = MainLineVeto::read(edge, call).await?;
    let mut found = Vec::with_capacity(requests.len());
    for request in requests {
        found.push(introspection(edge, call, &line, &state, &veto, request).await?);
    }
    if local && found.iter().any(|one| !one.active) {
        // The local state may lack a token that was issued just now, so check the inactive tokens
        // again in the latest state.
        let (line, state) = edge.router().read_latest(call).await?;
        for (one, request) in found.iter_mut().zip(requests) {
            if !one.active {
                *one = introspection(edge, call, &line, &state, &veto, request).await?;
            }
        }
    }
    Ok(found)
}

fn is_local(freshness: i32) -> Result<bool, Refusal> {
    match Freshness::try_from(freshness) {
        Ok(Freshness::Unspecified | Freshness::Linearizable) => Ok(false),
        Ok(Freshness::Local) => Ok(true),
        Err(_) => Err(Refusal::malformed(
            Field::Other("freshness"),
            "linearizable or local",
        )),
    }
}

/// Introspects one token. An invalid token is reported as inactive, whatever the cause.
async fn introspection<B>(
    edge: &Edge,
    call: &RpcCall<B>,
    line: &Line,
    state: &State,
    veto: &MainLineVeto,
    request: &wire::IntrospectTokenRequest,
) -> Result<wire::Introspection, Refusal> {
    let portal = convert::required_portal(request.portal)?;
    let (scope, policy) = (&request.scope, state.policy());
    // An unknown scope is an error only with the preset applications. With custom ones, operators
    // may have removed the scope, and that must not fail the rest of the batch.
    if scope.is_empty() || (policy.institution.is_none() && !policy.institution().has_scope(scope))
    {
        return Err(Refusal::malformed(
            Field::Required("scope"),
            "the id of a scope",
        ));
    }
    let now = edge.now(state);
    let token = secret::Token::parse(&request.access_token)
        .ok()
        .map(|token| token.digest());
    let token = token
        .and_then(|id| state.tokens().get(&id, now))
        .filter(|token| now < token.idle_until)
        // Check the front end's registration on the main line. A branch has only the registrations
        // as they were at its boundary.
        .filter(|token| registered(edge, &token.front_end))
        .filter(|token| veto.allows(state, (&token.account, token.method()), now))
        .filter(|token| token.option.portal() == portal)
        .filter(|token| match call.is_shadow {
            // A canary's token has no scopes, but the drill's portal must be able to confirm its
            // login. So use the scopes of the login option instead.
            true => policy.institution().scopes(token.option).contains(scope),
            false => token.scopes(state).contains(scope),
        });
    let Some(token) = token else {
        return Ok(wire::Introspection::default());
    };
    if request.activity && !touch(edge, call, line, state, token, now).await? {
        return Ok(wire::Introspection::default());
    }
    let ends_at = token.expiry(state);
    if ends_at <= now {
        return Ok(wire::Introspection::default());
    }
    let current = state.header().current.as_ref();
    let plan = state.plan(current.unwrap_or(&token.session));
    let functions = match (
        plan.map(|plan| plan.session.business_functions_open),
        portal,
    ) {
        (Some(false), Portal::Ccms) => BusinessFunctions::NotAvailable,
        (Some(false), Portal::Dms) => BusinessFunctions::Completed,
        (Some(true) | None, Portal::Ccms | Portal::Dms) => BusinessFunctions::Open,
    };
    let reference = line.reference();
    Ok(wire::Introspection {
        active: true,
        account: convert::account_name(&token.participant, token.class, &token.account),
        user_id: token.account.to_string(),
        portal: convert::portal(portal).into(),
        scopes: token.scopes(state).to_vec(),
        method: convert::method(token.method()).into(),
        channel: convert::channel(token.channel).into(),
        expire_time: Some(convert::time(ends_at)),
        function_status: convert::function_status(functions),
        carry_forward: convert::carry(reference.line.carry()).into(),
        line: Some(convert::line_reference(&reference)),
    })
}

/// Whether the front end that obtained a token is still registered.
fn registered(edge: &Edge, front_end: &FrontEndId) -> bool {
    let holder = CallerId::FrontEnd(front_end.clone());
    edge.node().main().state().registered(&holder).is_some()
}

/// Records activity on the token, at most once a minute. Returns false if the token has ended.
async fn touch<B>(
    edge: &Edge,
    call: &RpcCall<B>,
    line: &Line,
    state: &State,
    token: &Token,
    now: UnixMs,
) -> Result<bool, Refusal> {
    let last_activity = token.idle_until.minus(state.policy().token_idle_ms);
    if now.since(last_activity) < ACTIVITY_MS_MIN {
        return Ok(true);
    }
    let command = domain::Command::Token(Command::Touch { token: token.id });
    match edge.propose(call, line, None, command).await {
        Ok(_) => Ok(true),
        Err(refusal) if refusal.is(&Rejection::AlreadySo) => Ok(true),
        Err(refusal) if refusal.is(&Rejection::TokenEnded) => Ok(false),
        Err(refusal) => Err(refusal),
    }
}

async fn watch(
    edge: &Edge,
    call: RpcCall<wire::WatchRevocationsRequest>,
) -> Result<ResponseStream<wire::WatchRevocationsResponse>, Refusal> {
    let position = call.body.position.clone();
    let watched = endings(edge, call.map(()), &position)?;
    let edge = edge.clone();
    Ok(watched
        .map(move |watched| {
            let (position, ended) = watched.map_err(|refusal| edge.status(refusal))?;
            let event = ended.map(|ended| match ended {
                EndedTokens::One(id) => Event::TokenEnded(wire::TokenEnded {
                    token_digest: id.to_string(),
                }),
                EndedTokens::Participant(id) => Event::ParticipantEnded(wire::ParticipantEnded {
                    participant: convert::participant_name(&id),
                }),
                EndedTokens::All(line) => Event::AllEnded(wire::AllEnded {
                    line: Some(convert::line_reference(&line)),
                }),
            });
            Ok(wire::WatchRevocationsResponse { position, event })
        })
        .boxed())
}
