//! Checks the security standards that need a cluster or the whole API (docs/rules/STANDARDS.md).

use domain::auth::attempts::{CONSECUTIVE_FAILURES_MAX, FREE_FAILURES};
use domain::auth::login::TRIES_MAX;
use domain::auth::portal::LANDING_OPTIONS;
use prost_reflect::{DescriptorPool, Kind};
use proto::auth::v1::verify_factor_request::Factor;
use proto::operator::v1::PromotionTerms;
use tests::cast::{APP, CARD, CARD_S2, CCMS_CARD, CCMS_OTP, CHAN, OTP, WONG};
use tests::cluster::{EAST, WEST, refused, settled, until};
use tests::{By, Cluster};

use crate::failover::centres;

/// The fields in a proto package whose names suggest a secret.
fn secret_fields(package: &str) -> Vec<String> {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let messages = pool
        .all_messages()
        .filter(|message| message.package_name() == package);
    let mut fields: Vec<String> = messages
        .flat_map(|message| message.fields().collect::<Vec<_>>())
        .filter(|field| matches!(field.kind(), Kind::String | Kind::Bytes))
        .map(|field| field.full_name().to_owned())
        .filter(|name| {
            [
                "password", "seed", "secret", "hint", "question", "pin", "verifier", "recovery",
            ]
            .iter()
            .any(|word| {
                name.rsplit('.')
                    .next()
                    .unwrap()
                    .split('_')
                    .any(|part| part == *word)
            })
        })
        .collect();
    fields.sort_unstable();
    fields
}

/// Submits `count` wrong codes after a correct password, with as many per login as allowed.
async fn submit_wrong_codes(cluster: &Cluster, count: u32) {
    let running: Vec<u64> = cluster.running().collect();
    let mut front = cluster.front();
    front.retain(|endpoint| running.contains(&endpoint.node));
    let mut left = count;
    while left > 0 {
        let begun = settled(|| cluster.begin(&front, &WONG, CCMS_OTP, OTP)).await;
        let login = begun.unwrap().login_id;
        for _ in 0..left.min(u32::from(TRIES_MAX)) {
            let wrong = || Factor::Code("000000".to_owned());
            let tried = settled(|| cluster.verify(&front, &login, wrong())).await;
            assert_eq!(refused(tried), "CREDENTIALS_REJECTED");
            left -= 1;
        }
    }
}

/// Asserts that the channel is disabled: the correct password and code are rejected (S12).
async fn assert_app_is_disabled(cluster: &Cluster) {
    let tried = settled(|| cluster.log_in(&WONG, CCMS_OTP, OTP, By::App(APP))).await;
    assert_eq!(refused(tried), "CREDENTIALS_REJECTED");
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_counters_survive_a_restart_and_a_leader_change_s14() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.with_app(&WONG).await;
    // Submit 100 wrong codes in total. If any count were lost, the final login would succeed.
    submit_wrong_codes(&cluster, 40).await;
    let wrong = CARD_S2;
    for _ in 0..FREE_FAILURES {
        let front = cluster.front();
        settled(|| cluster.begin(&front, &CHAN, CCMS_CARD, wrong))
            .await
            .unwrap();
    }
    let is_rate_limited = |status: Result<_, tonic::Status>| refused(status) == "RATE_LIMITED";
    let front = cluster.front();
    assert!(is_rate_limited(
        cluster.begin(&front, &CHAN, CCMS_CARD, CARD).await
    ));
    let leader = cluster.main_leader().await;
    cluster.stop(leader).await;
    let left: Vec<_> = cluster
        .front()
        .into_iter()
        .filter(|endpoint| endpoint.node != leader)
        .collect();
    let tried = settled(|| cluster.begin(&left, &CHAN, CCMS_CARD, CARD)).await;
    assert!(
        is_rate_limited(tried),
        "the back-off must survive a leader change"
    );
    submit_wrong_codes(&cluster, 30).await;
    cluster.restart(leader).await;
    for node in 1..=3 {
        cluster.stop(node).await;
        cluster.restart(node).await;
    }
    let front = cluster.front();
    let tried = settled(|| cluster.begin(&front, &CHAN, CCMS_CARD, CARD)).await;
    assert!(
        is_rate_limited(tried),
        "the back-off must survive a restart of every node"
    );
    submit_wrong_codes(&cluster, CONSECUTIVE_FAILURES_MAX - 70).await;
    assert_app_is_disabled(&cluster).await;
    cluster.end().await;
}

/// Guesses until the back-off reaches its maximum, so that it outlasts the rest of the test.
async fn reach_longest_back_off(cluster: &Cluster) {
    let front = cluster.front();
    for _ in 0..FREE_FAILURES {
        cluster
            .begin(&front, &CHAN, CCMS_CARD, CARD_S2)
            .await
            .unwrap();
    }
    for minutes in [1, 2, 4, 8] {
        let over = cluster.now().await.plus(minutes * 60_000 + 1_000);
        cluster.until(over).await;
        cluster
            .begin(&front, &CHAN, CCMS_CARD, CARD_S2)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_counters_survive_a_switchover_and_a_promotion_s14() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.with_app(&WONG).await;
    submit_wrong_codes(&cluster, 40).await;
    reach_longest_back_off(&cluster).await;
    let assert_rate_limited = async |cluster: &Cluster, when: &str| {
        let front = cluster.front();
        let tried = settled(|| cluster.begin(&front, &CHAN, CCMS_CARD, CARD)).await;
        assert_eq!(refused(tried), "RATE_LIMITED", "{when}");
    };
    assert_rate_limited(&cluster, "before").await;

    centres::wait_until_protected(&cluster).await;
    until("the switchover succeeds", async || {
        centres::switch(&cluster, 3, WEST).await.ok()
    })
    .await;
    cluster.send_to(WEST);
    assert_rate_limited(&cluster, "after a switchover").await;
    submit_wrong_codes(&cluster, 30).await;

    // Stop west, which is the primary, and promote east.
    centres::wait_until_protected(&cluster).await;
    for node in 4..=6 {
        cluster.stop(node).await;
    }
    let found = until("the other centre is assessed", async || {
        centres::assess(&cluster, 1).await.ok()
    })
    .await;
    let terms = PromotionTerms {
        reason: "the west is on fire".to_owned(),
        accept_split_brain: true,
        ..found.terms.unwrap()
    };
    centres::promote(&cluster, 1, 1, &terms).await.unwrap();
    let done = centres::promote(&cluster, 2, 1, &terms).await.unwrap();
    assert_eq!(done.primary, EAST);
    cluster.send_to(EAST);
    assert_rate_limited(&cluster, "after a promotion").await;
    // The loss is unknown, so no code is checked or counted for up to two steps.
    cluster.until(cluster.now().await.plus(60_000)).await;
    submit_wrong_codes(&cluster, CONSECUTIVE_FAILURES_MAX - 70).await;
    assert_app_is_disabled(&cluster).await;
    // Other users are unaffected, and the back-off ends on time.
    cluster.with_card(&WONG).await;
    cluster.until(cluster.now().await.plus(15 * 60_000)).await;
    cluster.with_card(&CHAN).await;
    cluster.end().await;
}

#[test]
fn no_administrator_rpc_accepts_or_returns_a_password_s25() {
    // These hold the hashes of cards' initial passwords, as made by the issuer. Only operators send
    // them, with two approvals (see `granting_access`). The checker sees only a digest.
    assert_eq!(
        secret_fields("tidemark.admin.v1"),
        [
            "tidemark.admin.v1.AccountRow.card_verifier",
            // Only for new accounts, and until operators close the import of credentials.
            "tidemark.admin.v1.AccountRow.password_hash",
            "tidemark.admin.v1.AccountRow.totp_secret",
            "tidemark.admin.v1.ChangeRequest.card_verifier_digest",
            "tidemark.admin.v1.NewCard.verifier"
        ]
    );
    // A drill script acts as the canary user. `canaries.rs` shows that it reaches no other account.
    assert_eq!(
        secret_fields("tidemark.operator.v1"),
        [
            "tidemark.operator.v1.BeginCanaryInitiationResponse.secret_base32",
            "tidemark.operator.v1.ChangeCanaryPasswordRequest.current_password",
            "tidemark.operator.v1.ChangeCanaryPasswordRequest.new_password",
            "tidemark.operator.v1.ConfirmCanaryInitiationRequest.new_password",
            "tidemark.operator.v1.LogInCanaryRequest.password",
            // An application's secret, not a person's.
            "tidemark.operator.v1.RegisterApplicationResponse.client_secret"
        ]
    );
    assert_eq!(secret_fields("tidemark.audit.v1"), Vec::<String>::new());
}

#[test]
fn login_api_has_no_fields_for_password_hints_or_secret_questions_s27() {
    for field in secret_fields("tidemark.auth.v1") {
        assert!(
            !field.contains("hint") && !field.contains("question"),
            "{field}"
        );
    }
}

#[test]
fn every_login_option_is_listed_in_the_security_documentation_s37() {
    let listed = include_str!("../../../../docs/rules/security.md");
    for option in LANDING_OPTIONS {
        let row = format!("| `{}` |", option.id());
        assert!(listed.contains(&row), "docs/rules/security.md lacks {row}");
    }
}
