//! Lets administrators list and watch other people's tokens. A token appears only as its hash.

use domain::auth::token::Token;
use domain::sso::access;
use domain::{Rejection, State, UnixMs};
use futures::StreamExt;
use proto::admin::v1 as admin;
use proto::admin::v1::watch_account_tokens_response::Event;

use super::find_account;
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::identity::Caller;
use crate::rpc::ResponseStream;
use crate::rpc::scope::AdminScope;
use crate::rpc::token::endings::{EndedTokens, endings};

pub(in crate::rpc) type TokenEventStream = ResponseStream<admin::WatchAccountTokensResponse>;

fn to_message(state: &State, token: &Token, now: UnixMs) -> admin::AccountToken {
    let address = token.address.map(|address| address.to_string());
    admin::AccountToken {
        token_id: token.id.to_string(),
        account: convert::account_name(&token.participant, token.class, &token.account),
        portal: convert::portal(token.portal()).into(),
        method: convert::method(token.method()).into(),
        channel: convert::channel(token.channel).into(),
        scopes: access::scopes(state, token, now),
        front_end: token.front_end.to_string(),
        client_address: address.unwrap_or_default(),
        browser: token.browser.clone().unwrap_or_default(),
        create_time: Some(convert::time(token.issued_at)),
        expire_time: Some(convert::time(token.ends_at)),
        idle_expire_time: Some(convert::time(token.idle_until)),
    }
}

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<admin::ListAccountTokensRequest>,
) -> Result<admin::ListAccountTokensResponse, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let account = find_account(&call, &state, &call.body.name, now)?;
    let tokens: Vec<_> = state
        .tokens()
        .for_account(&account.id, now)
        .filter(|token| now < token.idle_until)
        .map(|token| to_message(&state, token, now))
        .collect();
    let account = Some(account.id);
    edge.reads()
        .record_for_account(&call, &state, &call.body.name, tokens.len(), account)?;
    Ok(admin::ListAccountTokensResponse { tokens })
}

pub(super) async fn get(
    edge: &Edge,
    call: RpcCall<admin::GetAccountTokenRequest>,
) -> Result<admin::GetAccountTokenResponse, Refusal> {
    let id = convert::read_digest(&call.body.token_id, "token_id")?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    // A token of another participant is reported as not found.
    let token = live(&state, &id, now)
        .filter(|token| !token.account.is_canary())
        .filter(|token| {
            let account = state.account(&token.account);
            account.is_some_and(|account| scope.contains(account))
        })
        .ok_or_else(|| Refusal::NotFound {
            what: format!("live token {id}"),
        })?;
    let account = Some(token.account.clone());
    edge.reads()
        .record_for_account(&call, &state, &id.to_string(), 1, account)?;
    Ok(admin::GetAccountTokenResponse {
        token: Some(to_message(&state, token, now)),
    })
}

fn live<'a>(state: &'a State, id: &domain::auth::token::TokenId, now: UnixMs) -> Option<&'a Token> {
    let token = state.tokens().get(id, now);
    token.filter(|token| now < token.idle_until)
}

/// Streams an event whenever tokens end. Only operators may watch: the events name no account, so
/// they cannot be limited to a delegated administrator's own firm.
pub(super) async fn watch(
    edge: &Edge,
    call: RpcCall<admin::WatchAccountTokensRequest>,
) -> Result<TokenEventStream, Refusal> {
    match call.caller {
        Caller::Operator(_) => {}
        Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_) | Caller::Script(_) => {
            return Err(Refusal::rejected(Rejection::NotAllowed, edge.node().time()));
        }
    }
    let position = call.body.position.clone();
    let watched = endings(edge, call.map(()), &position)?;
    let edge = edge.clone();
    Ok(watched
        .map(move |watched| {
            let (position, ended) = watched.map_err(|refusal| edge.status(refusal))?;
            let event = ended.map(|ended| match ended {
                EndedTokens::One(id) => Event::TokenId(id.to_string()),
                EndedTokens::Participant(id) => Event::Participant(convert::participant_name(&id)),
                EndedTokens::All(line) => Event::AllEnded(convert::line_reference(&line)),
            });
            Ok(admin::WatchAccountTokensResponse { position, event })
        })
        .boxed())
}
