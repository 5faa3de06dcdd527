//! Tests concurrent logins: a code is accepted only once, and no token outlives its session.

use std::sync::Arc;

use client::{Endpoint, request};
use futures::future::join_all;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{VerifyFactorRequest, VerifyFactorResponse};
use tests::cast::{APP, CARD, CCMS_OTP, CHAN, HO, LAU, NG, OTP, TAM, WONG};
use tests::cluster::{EAST, WEST, refused};
use tests::{By, Cluster};
use tidemark::render::refusal;
use tonic::Status;

/// Submits all messages concurrently, spread over the endpoints.
async fn submit(
    endpoints: &[Endpoint],
    messages: Vec<VerifyFactorRequest>,
) -> Vec<Result<VerifyFactorResponse, Status>> {
    let all = messages.into_iter().zip(endpoints.iter().cycle());
    join_all(all.map(|(message, endpoint)| {
        let channel = endpoint.channel.clone();
        tokio::spawn(async move {
            let mut client = AuthServiceClient::new(channel);
            let response = client.verify_factor(request(message)).await;
            response.map(tonic::Response::into_inner)
        })
    }))
    .await
    .into_iter()
    .map(Result::unwrap)
    .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_a_hundred_concurrent_logins_with_the_same_totp_code_succeeds_s5_s6() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let front = cluster.front();
    // Include the nodes of the centre that is not serving.
    let everywhere = [front.clone(), cluster.front_at(WEST)].concat();
    assert_eq!(everywhere.len(), 6);

    // A hundred attempts on one login.
    let begun = cluster.begin(&front, &WONG, CCMS_OTP, OTP).await.unwrap();
    let code = cluster.app_code(&WONG, APP).await;
    let tries = (0..100).map(|_| cluster.verification(&begun.login_id, Factor::Code(code.clone())));
    assert_one_succeeded(&everywhere, &submit(&everywhere, tries.collect()).await);

    // The same code on ten logins, ten times each.
    let mut logins = Vec::new();
    for _ in 0..10 {
        let begun = cluster.begin(&front, &WONG, CCMS_OTP, OTP).await.unwrap();
        logins.push(begun.login_id);
    }
    let code = cluster.app_code(&WONG, APP).await;
    let tries = (0..100).map(|number| {
        let login = &logins[number % logins.len()];
        cluster.verification(login, Factor::Code(code.clone()))
    });
    assert_one_succeeded(&everywhere, &submit(&everywhere, tries.collect()).await);

    // The code is also rejected afterwards (S5).
    let again = cluster.log_in(&WONG, CCMS_OTP, OTP, By::Code(code)).await;
    assert_eq!(refused(again), "CREDENTIALS_REJECTED");
    cluster.with_app(&WONG).await;
    cluster.end().await;
}

/// Asserts that exactly one of 100 submissions succeeded, and the rest failed for the right reason.
fn assert_one_succeeded(
    endpoints: &[Endpoint],
    responses: &[Result<VerifyFactorResponse, Status>],
) {
    assert_eq!(responses.len(), 100);
    let passed = responses.iter().filter(|response| response.is_ok()).count();
    assert_eq!(passed, 1);
    for (response, endpoint) in responses.iter().zip(endpoints.iter().cycle()) {
        let expected: &[&str] = match endpoint.centre.as_str() {
            EAST => &["CREDENTIALS_REJECTED"],
            _ => &["CENTRE_NOT_SERVING", "CENTRE_CHANGING"],
        };
        match response {
            Ok(_) => assert_eq!(endpoint.centre.as_str(), EAST, "node {}", endpoint.node),
            Err(status) => {
                let reason = refusal::reason(status).unwrap_or_default();
                assert!(expected.contains(&reason.as_str()), "{status:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn login_racing_a_session_close_is_rejected_or_its_token_is_revoked() {
    let cluster = Arc::new(Box::pin(Cluster::start()).await);
    cluster.session_2().await;
    let mut tokens = vec![cluster.with_card(&CHAN).await];

    let mut logins = Vec::new();
    for round in 0..6 {
        for person in [&CHAN, &WONG, &HO, &NG, &LAU, &TAM] {
            let cluster = Arc::clone(&cluster);
            let endpoint = cluster.front()[round % 3].clone();
            logins.push(tokio::spawn(async move {
                let option = person.card_option();
                let factor = By::Card;
                let endpoint = [endpoint];
                cluster
                    .log_in_at(&endpoint, person, option, CARD, factor)
                    .await
            }));
        }
    }
    tokens.push(logins.swap_remove(0).await.unwrap().unwrap());
    cluster.close().await.unwrap();
    let mut refusals = Vec::new();
    for login in logins {
        match login.await.unwrap() {
            Ok(token) => tokens.push(token),
            Err(status) => refusals.push(refusal::reason(&status).unwrap_or_default()),
        }
    }
    for token in &tokens {
        cluster.wait_until_invalid(token).await;
    }
    for reason in &refusals {
        let clear = [
            "SESSION_CLOSED",
            "LINE_CHANGED",
            "CENTRE_NOT_SERVING",
            "ENDED",
            "RATE_LIMITED",
        ];
        assert!(clear.contains(&reason.as_str()), "{reason}");
    }
    let late = cluster
        .log_in(&CHAN, CHAN.card_option(), CARD, By::Card)
        .await;
    assert_eq!(refused(late), "SESSION_CLOSED");
    Arc::into_inner(cluster).unwrap().end().await;
}
