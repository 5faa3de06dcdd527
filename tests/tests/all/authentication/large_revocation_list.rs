//! Checks that a production-size revocation list fits every size limit: gRPC, the log, the branch's
//! evidence and the rollover.

use credential::pki::authority::Validity;
use domain::auth::revocation::Serial;
use proto::operator::v1::Answer;
use tests::cast::{CARD, CHAN, TAM};
use tests::cluster::{local, refused};
use tests::{By, Cluster};

use crate::authentication::migration::serial;

#[tokio::test(flavor = "multi_thread")]
async fn crl_with_200_000_serials_loaded_on_a_branch_is_repeated_at_rollover_s36() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.session_2().await;
    let authority = cluster.card_authority();
    let now = local("2023-06-10 22:00");
    let long = |number: u32| Serial([&[1; 16][..], &number.to_be_bytes()].concat());
    let mut revoked: Vec<_> = (1..200_000).map(long).collect();
    revoked.push(serial(&cluster, &authority, &CHAN, now));
    let validity = Validity {
        not_before: now,
        not_after: now.plus(72 * 3_600_000),
    };
    let list = authority.revoke(7, &revoked, validity).unwrap();
    cluster.set_revocations_on_branch(&list).await.unwrap();

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Repeat).await;
    assert_eq!(cluster.revocations().await.unwrap().revoked_count, 200_000);

    cluster.serves_at("2023-06-12 08:00").await;
    cluster.serves_at("2023-06-12 08:01").await;
    let login = cluster
        .log_in(&CHAN, CHAN.card_option(), CARD, By::Card)
        .await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    cluster.with_card(&TAM).await;
    cluster.end().await;
}
