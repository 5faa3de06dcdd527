//! Tests the policy's minimum length, history and first wait through the API (S13, S15, S17).

use client::rpc;
use domain::access::policy::Policy;
use domain::auth::attempts::FREE_FAILURES;
use proto::account::v1::Channel;
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{ListLandingOptionsRequest, PasswordRules};
use tests::calls::send;
use tests::cast::{APP, CARD, CCMS_OTP, CHEUNG, OTP, OTP_S2, SIT, WONG};
use tests::cluster::{refused, until};
use tests::{By, Cluster, Person};

async fn start() -> Cluster {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster
}

async fn rules(cluster: &Cluster) -> PasswordRules {
    let call = rpc!(AuthServiceClient::list_landing_options);
    let message = ListLandingOptionsRequest::default();
    let landing = send(&cluster.front(), &message, call).await;
    landing.unwrap().password_rules.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_length_and_wait_are_stated_and_lock_nobody_out_s13_s15_s23() {
    let cluster = Box::pin(start()).await;
    let numbers = |rules: PasswordRules| {
        (
            rules.length_min,
            rules.history_count,
            rules.first_wait.unwrap().seconds,
        )
    };
    assert_eq!(numbers(rules(&cluster).await), (8, 0, 60));
    let policy = Policy {
        password_min_length: Some(30),
        password_history: 1,
        password_first_wait_ms: Some(30 * 60_000),
        ..cluster.policy().await
    };
    cluster.apply_policy(&policy).await;
    until("the API states the rules", async || {
        (numbers(rules(&cluster).await) == (30, 1, 1_800)).then_some(())
    })
    .await;

    let token = cluster.with_app(&WONG).await;
    let long = "harbour lights at dusk in June";
    for short in ["", &long[..29]] {
        let status = cluster
            .change_password(&token, OTP, short)
            .await
            .unwrap_err();
        assert!(status.message().contains("at least 30"), "{status:?}");
        assert_eq!(refused::<()>(Err(status)), "PASSWORD_TOO_SHORT");
    }
    cluster.change_password(&token, OTP, long).await.unwrap();
    let same = cluster.change_password(&token, long, long).await;
    assert_eq!(refused(same), "PASSWORD_BLOCKED");

    let (front, nobody) = (
        cluster.front(),
        Person {
            id: "NOBODY",
            ..WONG
        },
    );
    for person in [&WONG, &nobody] {
        for _ in 0..FREE_FAILURES {
            cluster
                .begin(&front, person, CCMS_OTP, "a guess")
                .await
                .unwrap();
        }
    }
    cluster.until(cluster.now().await.plus(29 * 60_000)).await;
    for person in [&WONG, &nobody] {
        let early = cluster.begin(&front, person, CCMS_OTP, long).await;
        assert_eq!(refused(early), "RATE_LIMITED");
    }
    cluster.until(cluster.now().await.plus(61_000)).await;
    cluster
        .log_in(&WONG, CCMS_OTP, long, By::App(APP))
        .await
        .unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recent_password_is_refused_and_only_a_full_proof_reveals_that_s17() {
    let cluster = Box::pin(start()).await;
    let policy = Policy {
        password_history: 3,
        ..cluster.policy().await
    };
    cluster.apply_policy(&policy).await;
    let token = cluster.with_app(&WONG).await;
    // The card's password is not in this method's history, or the refusal would confirm it.
    for (current, new) in [(OTP, OTP_S2), (OTP_S2, CARD)] {
        cluster.change_password(&token, current, new).await.unwrap();
    }
    for recent in [OTP, OTP_S2, CARD] {
        let guess = cluster.change_password(&token, "a guess", recent).await;
        assert_eq!(refused(guess), "CREDENTIALS_REJECTED");
        let back = cluster.change_password(&token, CARD, recent).await;
        assert_eq!(refused(back), "PASSWORD_BLOCKED");
    }
    cluster
        .change_password(&token, CARD, "a fourth by the pier")
        .await
        .unwrap();

    let admins = [
        &cluster.with_card(&CHEUNG).await,
        &cluster.with_card(&SIT).await,
    ];
    let reset = Act::ResetPassword(Plain {});
    cluster.apply_change(admins, &WONG.resource(), reset).await;
    cluster.request_activation(&WONG).await.unwrap();
    let mailed = cluster.mailed(&WONG, "activation-code").await;
    let proof = Proof::CardPassword(CARD.to_owned());
    let begun = cluster.begin_initiation(&WONG, &mailed, proof, Channel::Unspecified);
    let id = begun.await.unwrap().initiation_id;
    let guess = cluster.confirm_initiation(&id, "12", OTP_S2).await;
    assert_eq!(refused(guess), "CREDENTIALS_REJECTED");
    let code = cluster.app_code(&WONG, APP).await;
    let recent = cluster.confirm_initiation(&id, &code, OTP_S2).await;
    assert_eq!(refused(recent), "PASSWORD_BLOCKED");
    // Three passwords have followed this one.
    cluster.confirm_initiation(&id, &code, OTP).await.unwrap();
    cluster.with_app(&WONG).await;
    cluster.end().await;
}
