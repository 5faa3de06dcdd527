//! Tests initiation: the proof that accompanies the mailed code, and who may request a code.

use client::rpc;
use domain::auth::attempts::FREE_FAILURES;
use proto::account::v1::Channel;
use proto::auth::v1::RequestActivationRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use tests::Cluster;
use tests::calls::send;
use tests::cast::{APP, CARD, CARD_S2, CHAN, CHEUNG, NG, OTP, WONG, YIP};
use tests::cluster::{EAST, refused};
use tests::front_end::as_endpoints;
use tests::token::ADDRESS;
use tidemark::commands;
use tidemark::commands::access::caller::args;

use crate::monitoring::metrics::scrape;
use crate::security::approvals::{change, connection, output};

/// The total number of passwords hashed on all nodes.
async fn hash_count(cluster: &Cluster) -> f64 {
    let mut all = 0.0;
    for node in cluster.running() {
        all += scrape(cluster, node).await["tidemark_passwords_hashed_total"];
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn no_password_is_hashed_for_a_caller_who_lacks_the_emailed_code_or_is_rate_limited_s13() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let card = cluster.with_card(&CHAN).await;
    cluster.request_activation(&CHAN).await.unwrap();
    let code = cluster.mailed(&CHAN, "activation-code").await;
    let app = Channel::Authenticator;
    let proof = || Proof::CardPassword(CARD.to_owned());

    let before = hash_count(&cluster).await;
    let begun = cluster.begin_initiation(&CHAN, "ABCDE-12345", proof(), app);
    assert_eq!(refused(begun.await), "CREDENTIALS_REJECTED");
    assert_eq!(
        hash_count(&cluster).await,
        before,
        "a password was hashed without the mailed code"
    );
    let invented = "07".repeat(16);
    let confirmed = cluster.confirm_initiation(&invented, "12345678", OTP);
    assert_eq!(refused(confirmed.await), "PROCEDURE_ENDED");
    assert_eq!(
        hash_count(&cluster).await,
        before,
        "a password was hashed for an unknown initiation"
    );

    // Fail enough logins from this address to start the back-off delay.
    let front = cluster.front();
    for _ in 0..FREE_FAILURES {
        let begun = cluster.begin(&front, &CHAN, CHAN.card_option(), CARD_S2);
        begun.await.unwrap();
    }
    let before = hash_count(&cluster).await;
    let begun = cluster.begin_initiation(&CHAN, &code, proof(), app);
    assert_eq!(refused(begun.await), "RATE_LIMITED");
    let changed = cluster.change_password(&card, CARD, CARD_S2);
    assert_eq!(refused(changed.await), "RATE_LIMITED");
    assert_eq!(
        hash_count(&cluster).await,
        before,
        "a password was hashed during the back-off"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn initiation_accepts_a_card_signature_in_place_of_the_card_password_s24() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let app = Channel::Authenticator;
    let response = cluster.request_activation(&WONG).await.unwrap();
    let code = cluster.mailed(&WONG, "activation-code").await;
    let challenge = response.card_challenge.as_ref();
    let signed = |person| Proof::Card(cluster.sign(person, challenge));
    // Both the person's own card and the mailed code are required.
    let begun = cluster.begin_initiation(&WONG, &code, signed(&CHAN), app);
    assert_eq!(refused(begun.await), "CREDENTIALS_REJECTED");
    let begun = cluster.begin_initiation(&WONG, "ABCDE-12345", signed(&WONG), app);
    assert_eq!(refused(begun.await), "CREDENTIALS_REJECTED");
    let begun = cluster.begin_initiation(&WONG, &code, signed(&WONG), app);
    let begun = begun.await.unwrap();
    let shown = cluster
        .channel_code(&WONG, APP, begun.authenticator.as_ref())
        .await;
    let id = &begun.initiation_id;
    cluster.confirm_initiation(id, &shown, OTP).await.unwrap();
    cluster.with_app(&WONG).await;

    // A signature for one code's challenge is not valid for a later code.
    let former = cluster.request_activation(&NG).await.unwrap();
    cluster.mailed(&NG, "activation-code").await;
    cluster.request_activation(&NG).await.unwrap();
    let code = cluster.mailed(&NG, "activation-code").await;
    let signed = Proof::Card(cluster.sign(&NG, former.card_challenge.as_ref()));
    let begun = cluster.begin_initiation(&NG, &code, signed, app);
    assert_eq!(refused(begun.await), "CREDENTIALS_REJECTED");

    // A user without a card also gets a challenge.
    let response = cluster.request_activation(&YIP).await.unwrap();
    assert_eq!(response.card_challenge.unwrap().nonce.len(), 16);
    cluster.end().await;
}

/// Restricts a front end to the users' portal, with both operators' approval.
async fn restrict_to_users(cluster: &Cluster, front_end: &str) {
    let certificate = format!("front-ends/{front_end}.pem");
    for name in ["alice", "bob"] {
        let flags = args::Caller::Register(args::Register {
            certificate: cluster.folder().join(&certificate),
            portal: vec![args::Portal::Ccms],
            drill: false,
            limited: false,
            lift: Vec::new(),
            connection: connection(cluster, "profile.toml", Some(name)),
            change: change(),
        });
        commands::access::caller::run(&flags, output())
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn front_end_restricted_to_users_does_not_serve_administrators_r50() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    restrict_to_users(&cluster, "web-2").await;
    let users = as_endpoints(cluster.dial_front("web-2", 1), EAST);
    let begun = cluster.begin(&users, &CHAN, CHAN.card_option(), CARD);
    begun.await.unwrap();
    let begun = cluster.begin(&users, &CHEUNG, CHEUNG.card_option(), CARD);
    assert_eq!(refused(begun.await), "PORTAL_NOT_REGISTERED");

    // The response looks normal, but no code is mailed or counted towards the hourly limit.
    for _ in 0..3 {
        let message = RequestActivationRequest {
            request_id: cluster.id(),
            user_id: CHEUNG.id.to_owned(),
            portal: CHEUNG.portal().into(),
            client_address: ADDRESS.to_owned(),
        };
        let response = send(
            &users,
            &message,
            rpc!(AuthServiceClient::request_activation),
        );
        assert!(response.await.unwrap().card_challenge.is_some());
    }
    cluster.request_activation(&CHEUNG).await.unwrap();
    cluster.mailed(&CHEUNG, "activation-code").await;
    cluster.end().await;
}
