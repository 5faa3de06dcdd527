//! `TokenService`: token introspection for back ends.

use consensus::Line;
use credential::secret;
use domain::access::registration::CallerId;
use domain::apply::outcome::BusinessFunctions;
use domain::audit::help_desk;
use domain::auth::portal::Portal;
use domain::auth::token::{ACTIVITY_MS_MIN, Command, Token};
use domain::directory::account::Class;
use domain::primitives::id::FrontEndId;
use domain::sso::access::{self, Denial, LOGIN_SCOPE};
use domain::{Rejection, State, UnixMs};
use futures::StreamExt;
use proto::token::v1::watch_revocations_response::Event;
use proto::token::v1::{self as wire, Freshness};

use self::endings::{EndedTokens, endings};
use super::{ResponseStream, service};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::veto::MainLineVeto;

pub(super) mod endings;

/// Maximum number of tokens in one call.
const BATCH_MAX: usize = 500;

/// A token's state, and the application's reason if only that makes the token inactive.
type TokenCheck = (wire::Introspection, Option<Denial>);

service! {
    unary: [introspect, introspect_batch],
    download: [watch],
}

async fn introspect(
    edge: &Edge,
    call: RpcCall<wire::IntrospectTokenRequest>,
) -> Result<wire::IntrospectTokenResponse, Refusal> {
    let requests = std::slice::from_ref(&call.body);
    let found = introspections(edge, &call, requests, call.body.freshness).await?;
    let (introspection, denial) = found.into_iter().next().unwrap_or_default();
    let denial = match denial {
        None => wire::Denial::Unspecified,
        Some(Denial::Participant) => wire::Denial::Participant,
        Some(Denial::NoRole) => wire::Denial::NoRole,
        Some(Denial::Method) => wire::Denial::Method,
        Some(Denial::Phishable) => wire::Denial::Phishable,
        Some(Denial::LoginTooOld) => wire::Denial::LoginTooOld,
    };
    Ok(wire::IntrospectTokenResponse {
        introspection: Some(introspection),
        denial: denial.into(),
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
    let found = introspections(edge, &call, &call.body.requests, call.body.freshness).await?;
    Ok(wire::BatchIntrospectTokensResponse {
        introspections: found.into_iter().map(|(one, _)| one).collect(),
    })
}

/// Introspects the tokens, with the freshness that the caller requested.
async fn introspections(
    edge: &Edge,
    call: &CallHead,
    requests: &[wire::IntrospectTokenRequest],
    freshness: i32,
) -> Result<Vec<TokenCheck>, Refusal> {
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
    if local && found.iter().any(|(one, _)| !one.active) {
        // The local state may lack a token that was issued just now, so check the inactive tokens
        // again in the latest state.
        let (line, state) = edge.router().read_latest(call).await?;
        for (one, request) in found.iter_mut().zip(requests) {
            if !one.0.active {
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
async fn introspection(
    edge: &Edge,
    call: &CallHead,
    line: &Line,
    state: &State,
    veto: &MainLineVeto,
    request: &wire::IntrospectTokenRequest,
) -> Result<TokenCheck, Refusal> {
    let portal = convert::required_portal(request.portal)?;
    let (scope, policy) = (&request.scope, state.policy());
    // An unknown scope is an error only with the preset applications. With custom ones, operators
    // may have removed the scope, and that must not fail the rest of the batch.
    let is_known = || scope == LOGIN_SCOPE || policy.institution().has_scope(scope);
    if scope.is_empty() || (policy.institution.is_none() && !is_known()) {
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
        .map(|token| (token, token.expiry(state)));
    let Some((token, ends_at)) = token.filter(|(_, ends_at)| now < *ends_at) else {
        return Ok(TokenCheck::default());
    };
    if let Err(denial) = check_scope(state, veto, token, scope, now) {
        return Ok((wire::Introspection::default(), denial));
    }
    if request.activity && !touch(edge, call, line, state, token, now).await? {
        return Ok(TokenCheck::default());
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
    let introspection = wire::Introspection {
        active: true,
        account: convert::account_name(&token.participant, token.class, &token.account),
        user_id: token.account.to_string(),
        portal: convert::portal(portal).into(),
        scopes: access::scopes(state, token, now),
        method: convert::method(token.method()).into(),
        channel: convert::channel(token.channel).into(),
        expire_time: Some(convert::time(ends_at)),
        function_status: convert::function_status(functions),
        carry_forward: convert::carry(reference.line.carry()).into(),
        line: Some(convert::line_reference(&reference)),
        roles: roles(state, token, scope).unwrap_or_default(),
        staff: token.class == Class::DelegatedAdmin && !help_desk::administers(state, token),
    };
    Ok((introspection, None))
}

/// Like `access::check_scope`, with the rules of a shadow drill.
fn check_scope(
    state: &State,
    veto: &MainLineVeto,
    token: &Token,
    scope: &str,
    now: UnixMs,
) -> Result<(), Option<Denial>> {
    let Some(main) = veto.main_state() else {
        return access::check_scope(state, token, scope, now);
    };
    // A canary's token has no scopes, but the drill's portal must be able to confirm its login. So
    // use the scopes of the login option instead.
    if token.account.is_canary() {
        let chosen = state.policy().institution().scopes(token.option);
        let has_scope = scope == LOGIN_SCOPE || chosen.iter().any(|own| own == scope);
        return has_scope.then_some(()).ok_or(None);
    }
    access::check_scope(state, token, scope, now)?;
    // Operators may have restricted the application since the boundary.
    match access::settings_for_scope(main, scope) {
        Some(_) => access::check_scope(main, token, scope, now),
        None => Ok(()),
    }
}

/// Returns the person's roles in the scope's application, if that is registered.
fn roles(state: &State, token: &Token, scope: &str) -> Option<Vec<String>> {
    let settings = access::settings_for_scope(state, scope)?;
    let roles = access::roles(state, state.account(&token.account)?, &settings.id);
    Some(roles.map(ToString::to_string).collect())
}

/// Whether the front end that obtained a token is still registered.
pub(super) fn registered(edge: &Edge, front_end: &FrontEndId) -> bool {
    let holder = CallerId::FrontEnd(front_end.clone());
    edge.node().main().state().registered(&holder).is_some()
}

/// Records activity on the token, at most once a minute. Returns false if the token has ended.
pub(super) async fn touch(
    edge: &Edge,
    call: &CallHead,
    line: &Line,
    state: &State,
    token: &Token,
    now: UnixMs,
) -> Result<bool, Refusal> {
    if !is_touch_due(state, token, now) {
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

/// Whether enough time has passed to record the token's activity again.
pub(super) fn is_touch_due(state: &State, token: &Token, now: UnixMs) -> bool {
    let last_activity = token.idle_until.minus(state.policy().token_idle_ms);
    now.since(last_activity) >= ACTIVITY_MS_MIN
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
