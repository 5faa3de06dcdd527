//! Tests tokens: immediate revocation on every node (S32), idle expiry (S31), revocation by the
//! holder, the resumable revocation stream, and binding to one front end.

use std::time::{Duration, Instant};

use client::{Endpoint, request, request_as, rpc};
use proto::account::v1::Portal;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{ListAccountsRequest, Plain};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{EndOwnTokensRequest, ListOwnTokensRequest, OwnToken};
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::watch_revocations_response::Event;
use proto::token::v1::{
    BatchIntrospectTokensRequest, Freshness, IntrospectTokenRequest, Introspection,
    WatchRevocationsRequest, WatchRevocationsResponse,
};
use tests::calls::{call, send};
use tests::cast::{CARD, CHAN, CHEUNG, LAU, LEE, NG, SIT, TAM, WONG};
use tests::cluster::{EAST, refused};
use tests::token::{ADDRESS, Token};
use tests::{Cluster, Person, front_end};
use tidemark::render::refusal;
use tonic::{Code, Status, Streaming};

/// A watch sends a heartbeat or ends within one second. The rest is margin for the test machine.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for a stream to deliver a message.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// The back-end endpoints of the serving centre, one per node.
pub(crate) fn back_endpoints(cluster: &Cluster) -> Vec<Endpoint> {
    drill::scenario::at(cluster.back(), &cluster.centre())
}

async fn introspect(
    endpoint: &Endpoint,
    introspect_request: IntrospectTokenRequest,
) -> Introspection {
    let mut client = TokenServiceClient::new(endpoint.channel.clone());
    let response = client
        .introspect_token(request(introspect_request))
        .await
        .unwrap();
    response.into_inner().introspection.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_suspension_deletion_and_revocation_end_tokens_on_every_node_s32_s33() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let cheung = cluster.with_card(&CHEUNG).await;
    let sit = cluster.with_card(&SIT).await;
    let people: [&'static Person; 4] = [&CHAN, &LAU, &LEE, &NG];
    let mut tokens = Vec::new();
    for person in people {
        let token = cluster.with_card(person).await;
        for endpoint in back_endpoints(&cluster) {
            let introspection =
                introspect(&endpoint, token.introspection_request(token.scope(), false)).await;
            assert!(
                introspection.active,
                "{} at node {}",
                person.id, endpoint.node
            );
        }
        tokens.push(token);
    }
    cluster.log_out(&tokens[0]).await.unwrap();
    cluster.assert_invalid_at_once(&tokens[0]).await;
    cluster.suspend_main(&LAU).await.unwrap();
    cluster.assert_invalid_at_once(&tokens[1]).await;
    let delete = Act::Delete(Plain {});
    cluster
        .apply_change([&cheung, &sit], &LEE.resource(), delete)
        .await;
    cluster.assert_invalid_at_once(&tokens[2]).await;
    assert_eq!(cluster.end_tokens_of(&cheung, &NG).await.unwrap(), 1);
    cluster.assert_invalid_at_once(&tokens[3]).await;
    assert!(
        cluster.is_valid(&sit, sit.scope()).await,
        "other people's tokens must stay valid"
    );
    cluster.end().await;
}

pub(crate) async fn watch(
    endpoint: &Endpoint,
    position: &str,
) -> Result<Streaming<WatchRevocationsResponse>, Status> {
    let message = WatchRevocationsRequest {
        position: position.to_owned(),
    };
    // A stream has no deadline.
    let mut client = TokenServiceClient::new(endpoint.channel.clone());
    Ok(client.watch_revocations(message).await?.into_inner())
}

pub(crate) async fn next(
    stream: &mut Streaming<WatchRevocationsResponse>,
) -> Result<WatchRevocationsResponse, Status> {
    let received = tokio::time::timeout(EVENT_TIMEOUT, stream.message()).await;
    Ok(received.unwrap()?.unwrap())
}

/// Returns the next revocation event, skipping heartbeats.
pub(crate) async fn next_event(
    stream: &mut Streaming<WatchRevocationsResponse>,
) -> WatchRevocationsResponse {
    loop {
        let received = next(stream).await.unwrap();
        if received.event.is_some() {
            return received;
        }
    }
}

pub(crate) fn is_revocation_of(token: &Token, received: &WatchRevocationsResponse) -> bool {
    let parsed = credential::secret::Token::parse(&token.text).ok().unwrap();
    match received.event.as_ref().unwrap() {
        Event::TokenEnded(ended) => ended.token_digest == parsed.digest().to_string(),
        Event::ParticipantEnded(_) | Event::AllEnded(_) => false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_revocation_stream_resumes_on_another_node_without_missing_events() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let chan = cluster.with_card(&CHAN).await;
    let tam = cluster.with_card(&TAM).await;
    let lau = cluster.with_card(&LAU).await;
    let east = back_endpoints(&cluster);
    let mut first = watch(&east[0], "").await.unwrap();
    cluster.log_out(&chan).await.unwrap();
    let revocation = next_event(&mut first).await;
    assert!(is_revocation_of(&chan, &revocation), "{revocation:?}");
    drop(first);
    // Revoke two tokens while no watch is open.
    cluster.log_out(&tam).await.unwrap();
    cluster.log_out(&lau).await.unwrap();
    let mut second = watch(&east[1], &revocation.position).await.unwrap();
    let one = next_event(&mut second).await;
    let two = next_event(&mut second).await;
    assert!(
        is_revocation_of(&tam, &one) && is_revocation_of(&lau, &two),
        "{one:?} {two:?}"
    );
    assert_ne!(one.position, two.position);
    for bad in ["nonsense", "main@1", "main@1:x:y", &"9".repeat(100)] {
        let attempt = watch(&east[0], bad).await;
        assert_eq!(refused(attempt.map(|_| ())), "MALFORMED_POSITION", "{bad}");
    }
    // A future position, or one of another line, yields `AllEnded`.
    for far in ["main@1:1:999999", "branch/S9/00@7:1:0"] {
        let mut stream = watch(&east[0], far).await.unwrap();
        let all = next_event(&mut stream).await;
        assert!(
            matches!(all.event, Some(Event::AllEnded(_))),
            "{far}: {all:?}"
        );
    }
    // Session 2 runs on another line, so resuming from session 1's position yields `AllEnded`. The
    // centre that is not serving knows nothing of the new tokens, so it must end its streams.
    let mut old_stream = watch(&east[2], &two.position).await.unwrap();
    cluster.session_2().await;
    while next(&mut old_stream).await.is_ok() {}
    tests::cluster::until("east names the serving centre", async || {
        let attempt = watch(&east[2], &two.position).await;
        (refused(attempt.map(|_| ())) == "CENTRE_NOT_SERVING").then_some(())
    })
    .await;
    let west = back_endpoints(&cluster);
    let mut third = watch(&west[0], &two.position).await.unwrap();
    let all = next_event(&mut third).await;
    let Some(Event::AllEnded(ended)) = &all.event else {
        panic!("{all:?}");
    };
    assert!(
        ended.line.as_ref().unwrap().line.starts_with("branch/"),
        "{ended:?}"
    );
    let chan = cluster.with_card(&CHAN).await;
    cluster.log_out(&chan).await.unwrap();
    assert!(is_revocation_of(&chan, &next_event(&mut third).await));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_revocation_stream_ends_soon_after_its_node_loses_the_leader_s32() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let chan = cluster.with_card(&CHAN).await;
    let leader = cluster.main_leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let endpoint = |node: u64| cluster.back().iter().find(|endpoint| endpoint.node == node);
    let (endpoint, other) = (
        endpoint(others[0]).unwrap().clone(),
        endpoint(others[1]).unwrap().clone(),
    );
    let mut stream = watch(&endpoint, "").await.unwrap();
    let first = next(&mut stream).await.unwrap();
    let began = Instant::now();
    let second = next(&mut stream).await.unwrap();
    assert!(began.elapsed() < HEARTBEAT_TIMEOUT, "{:?}", began.elapsed());
    assert!(first.event.is_none() && second == first, "{second:?}");
    cluster.log_out(&chan).await.unwrap();
    let revocation = next_event(&mut stream).await;
    assert!(is_revocation_of(&chan, &revocation), "{revocation:?}");

    // Without a quorum the node could miss revocations, so the stream must end.
    cluster.stop(others[1]).await;
    cluster.stop(leader).await;
    let gone = Instant::now();
    let status = loop {
        match next(&mut stream).await {
            Ok(received) => assert!(received.event.is_none(), "{received:?}"),
            Err(status) => break status,
        }
    };
    assert!(gone.elapsed() < HEARTBEAT_TIMEOUT, "{:?}", gone.elapsed());
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert!(refusal::retry_after(&status).is_some(), "{status:?}");
    // A new stream fails too.
    let mut again = watch(&endpoint, &revocation.position).await.unwrap();
    let status = next(&mut again).await.unwrap_err();
    assert_eq!(refused(Err::<(), _>(status)), "NO_LEADER");

    cluster.restart(others[1]).await;
    let tam = cluster.with_card(&TAM).await;
    cluster.log_out(&tam).await.unwrap();
    let mut stream = watch(&other, &revocation.position).await.unwrap();
    assert!(
        is_revocation_of(&tam, &next_event(&mut stream).await),
        "the resumed watch must deliver the revocation"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_check_served_from_local_state_is_at_most_one_second_stale_s32() {
    const AGE_MAX: Duration = Duration::from_secs(1);
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let chan = cluster.with_card(&CHAN).await;
    let tam = cluster.with_card(&TAM).await;
    let local = |token: &Token| IntrospectTokenRequest {
        freshness: Freshness::Local.into(),
        ..token.introspection_request(token.scope(), false)
    };
    for endpoint in back_endpoints(&cluster) {
        assert!(introspect(&endpoint, local(&chan)).await.active);
    }
    cluster.log_out(&chan).await.unwrap();
    let ended = Instant::now();
    for endpoint in back_endpoints(&cluster) {
        loop {
            let age = ended.elapsed();
            if !introspect(&endpoint, local(&chan)).await.active {
                break;
            }
            assert!(age <= AGE_MAX, "node {}: {age:?}", endpoint.node);
        }
    }

    // Without a quorum, the node may serve local reads for at most one second.
    let leader = cluster.main_leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let mut endpoints = back_endpoints(&cluster).into_iter();
    let endpoint = endpoints
        .find(|endpoint| endpoint.node == others[0])
        .unwrap();
    cluster.stop(others[1]).await;
    assert!(introspect(&endpoint, local(&tam)).await.active);
    cluster.stop(leader).await;
    let gone = Instant::now();
    let mut client = TokenServiceClient::new(endpoint.channel.clone());
    let status = loop {
        let age = gone.elapsed();
        match client.introspect_token(request(local(&tam))).await {
            Ok(_) => assert!(age <= AGE_MAX, "{age:?}"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    cluster.end().await;
}

async fn list_own(cluster: &Cluster, token: &Token) -> Vec<OwnToken> {
    let front = cluster.front();
    let response = call(&front, |channel| {
        let text = token.text.clone();
        async move {
            AuthServiceClient::new(channel)
                .list_own_tokens(request_as(ListOwnTokensRequest::default(), &text))
                .await
        }
    });
    response.await.unwrap().tokens
}

async fn end_own(cluster: &Cluster, token: &Token, id: &str) -> Result<u32, Status> {
    let message = EndOwnTokensRequest {
        request_id: cluster.id(),
        token_id: id.to_owned(),
        client_address: ADDRESS.to_owned(),
    };
    let front = cluster.front();
    let response = call(&front, |channel| {
        let (message, text) = (message.clone(), token.text.clone());
        async move {
            AuthServiceClient::new(channel)
                .end_own_tokens(request_as(message, &text))
                .await
        }
    });
    Ok(response.await?.ended_count)
}

/// Asserts that a token or a pending login is rejected at any other front end.
async fn assert_bound_to_front_end(cluster: &Cluster, token: &Token) {
    let ours = cluster.front();
    let others = front_end::as_endpoints(cluster.dial_front("web-2", ours[0].node), EAST);
    let tokens = async |at: &Endpoint| {
        let message = request_as(ListOwnTokensRequest::default(), &token.text);
        let mut client = AuthServiceClient::new(at.channel.clone());
        client.list_own_tokens(message).await
    };
    tokens(&ours[0]).await.unwrap();
    assert_eq!(refused(tokens(&others[0]).await), "TOKEN_EXPIRED");

    let cheung = cluster.with_card(&CHEUNG).await;
    let users = async |at: &Endpoint| {
        let message = ListAccountsRequest {
            parent: "participants/C00001".to_owned(),
            ..ListAccountsRequest::default()
        };
        let mut client = AccountServiceClient::new(at.channel.clone());
        let message = request_as(message, &cheung.text);
        client.list_accounts(message).await
    };
    users(&ours[0]).await.unwrap();
    assert_eq!(refused(users(&others[0]).await), "TOKEN_EXPIRED");

    let option = CHAN.card_option();
    let begun = cluster.begin(&ours, &CHAN, option, CARD).await.unwrap();
    let card = || Factor::Card(cluster.sign(&CHAN, begun.card_challenge.as_ref()));
    let elsewhere = cluster.verify(&others, &begun.login_id, card()).await;
    assert_eq!(refused(elsewhere), "CREDENTIALS_REJECTED");
    let here = cluster.verify(&ours, &begun.login_id, card()).await;
    here.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn users_can_list_and_revoke_their_own_tokens_but_not_those_of_others() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let by_card = cluster.with_card(&WONG).await;
    let by_app = cluster.with_app(&WONG).await;
    let other = cluster.with_card(&CHAN).await;
    assert_bound_to_front_end(&cluster, &by_card).await;
    let mine = list_own(&cluster, &by_card).await;
    assert_eq!(mine.len(), 2, "{mine:?}");
    let (current, app) = (
        &mine.iter().find(|one| one.current),
        &mine.iter().find(|one| !one.current),
    );
    let (current, app) = (current.unwrap(), app.unwrap());
    assert_ne!(current.method, app.method);
    // A token's id is not a usable token.
    let named = Token {
        text: app.token_id.clone(),
        ..by_app.clone()
    };
    assert!(!cluster.is_valid(&named, by_app.scope()).await);
    // A person cannot revoke another person's token.
    let theirs = end_own(&cluster, &other, &app.token_id).await;
    assert!(
        theirs.as_ref().map_or(true, |count| *count == 0),
        "{theirs:?}"
    );
    assert!(cluster.is_valid(&by_app, by_app.scope()).await);
    assert_eq!(end_own(&cluster, &by_card, &app.token_id).await.unwrap(), 1);
    cluster.assert_invalid_at_once(&by_app).await;
    assert!(cluster.is_valid(&by_card, by_card.scope()).await);
    // An empty id revokes all the person's tokens, including the one in use.
    assert_eq!(end_own(&cluster, &by_card, "").await.unwrap(), 1);
    cluster.assert_invalid_at_once(&by_card).await;
    assert_eq!(
        refused(end_own(&cluster, &by_card, "").await),
        "TOKEN_EXPIRED"
    );
    assert!(cluster.is_valid(&other, other.scope()).await);
    cluster.end().await;
}

async fn batch(
    cluster: &Cluster,
    requests: Vec<IntrospectTokenRequest>,
) -> Result<Vec<Introspection>, Status> {
    let message = BatchIntrospectTokensRequest {
        requests,
        ..BatchIntrospectTokensRequest::default()
    };
    let endpoints = back_endpoints(cluster);
    let response = send(
        &endpoints,
        &message,
        rpc!(TokenServiceClient::batch_introspect_tokens),
    );
    Ok(response.await?.introspections)
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_valid_only_for_its_application_and_scope_and_until_its_idle_timeout_s31() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let busy = cluster.with_card(&CHAN).await;
    let idle = cluster.with_card(&TAM).await;
    let query = |token: &Token| token.introspection_request(token.scope(), false);
    let requests = vec![
        query(&busy),
        IntrospectTokenRequest {
            scope: "security-management".to_owned(),
            ..query(&busy)
        },
        IntrospectTokenRequest {
            portal: Portal::Dms.into(),
            ..query(&busy)
        },
        IntrospectTokenRequest {
            access_token: "nonsense".to_owned(),
            ..query(&busy)
        },
        query(&idle),
    ];
    let introspection = batch(&cluster, requests).await.unwrap();
    let active: Vec<bool> = introspection.iter().map(|one| one.active).collect();
    assert_eq!(active, [true, false, false, false, true]);
    // An inactive result carries no other details.
    for dead in &introspection[1..4] {
        assert_eq!(*dead, Introspection::default());
    }
    assert_eq!(introspection[0].account, CHAN.resource());
    let many = batch(&cluster, vec![query(&busy); 501]).await;
    assert!(many.is_err(), "a batch may have at most 500 requests");

    let touched = |token: &Token| token.introspection_request(token.scope(), true);
    cluster.serves_at("2023-06-10 18:14").await;
    let endpoint = &back_endpoints(&cluster)[0];
    for node in back_endpoints(&cluster) {
        assert!(introspect(&node, touched(&busy)).await.active);
    }
    assert!(
        introspect(endpoint, query(&idle)).await.active,
        "the idle token is still valid; this check does not count as activity"
    );
    cluster.serves_at("2023-06-10 18:16").await;
    cluster.assert_invalid_at_once(&idle).await;
    assert!(introspect(endpoint, query(&busy)).await.active);
    cluster.serves_at("2023-06-10 18:30").await;
    cluster.assert_invalid_at_once(&busy).await;
    // Activity reported to three nodes within a minute is recorded only once.
    assert_eq!(cluster.audited_kinds().await["TokenTouched"], 1);
    cluster.end().await;
}
