//! Checks that removals of access on a branch go on the must-repeat list, and that an operator can
//! repeat them on the main line at rollover.

use credential::pki::authority::Validity;
use proto::account::v1::{AccountStatus, ChangeReason};
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use proto::operator::v1::Answer;
use tests::administration::Admin;
use tests::cast::{APP, CARD, CCMS_OTP, CHAN, CHEUNG, LEE, NG, OTP, SIT, TAM, WONG};
use tests::cluster::{local, refused, settled};
use tests::{By, Cluster};

use crate::authentication::migration::serial;

#[tokio::test(flavor = "multi_thread")]
async fn rollover_reapplies_on_the_main_line_the_removals_of_access_made_on_the_branch_r44_s36() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.sets_up_app(&NG).await;
    cluster.session_2().await;
    let maker = cluster.with_card(&CHEUNG).await;
    let checker = cluster.with_card(&SIT).await;
    let admins = [&maker, &checker];
    let plain = Plain {};
    cluster
        .apply_change(admins, &WONG.resource(), Act::ResetPassword(plain))
        .await;
    // A request must state whether the credential is compromised. Routine ones are not listed.
    let by = Admin::Token(&maker);
    for operation in [
        Act::ResetPassword(plain),
        Act::ResetChannel(plain),
        Act::SetEmail("ng@elsewhere.example".to_owned()),
    ] {
        let without_reason = (operation.clone(), ChangeReason::Unspecified);
        let made = cluster.make_for(by, &NG.resource(), without_reason).await;
        assert_eq!(refused(made), "MALFORMED_CHANGE_REASON");
        let routine = (operation, ChangeReason::Routine);
        let made = cluster.make_for(by, &NG.resource(), routine).await;
        let request = made.unwrap();
        cluster
            .approve_change(Admin::Token(&checker), &request)
            .await
            .unwrap();
    }
    cluster
        .apply_change(admins, &LEE.resource(), Act::Delete(plain))
        .await;
    let authority = cluster.card_authority();
    let now = local("2023-06-10 22:00");
    let revoked = [serial(&cluster, &authority, &CHAN, now)];
    let validity = Validity {
        not_before: now,
        not_after: now.plus(72 * 3_600_000),
    };
    let list = authority.revoke(7, &revoked, validity).unwrap();
    cluster.set_revocations_on_branch(&list).await.unwrap();

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    let preview = settled(|| cluster.preview()).await.unwrap();
    let items = preview.must_repeat.iter().map(|item| {
        let change = item.change.as_ref().unwrap();
        (change.kind.as_str(), change.account.as_str())
    });
    assert_eq!(
        items.collect::<Vec<_>>(),
        [
            ("PasswordReset", WONG.id),
            ("Deletion", LEE.id),
            ("RevocationList", "smartcards"),
        ]
    );
    assert!(
        cluster.revocations().await.is_none(),
        "a branch change must not reach the main line by itself"
    );
    cluster.rolled_over(Answer::Repeat).await;
    assert_eq!(cluster.revocations().await.unwrap().number, 7);

    cluster.serves_at("2023-06-12 08:00").await;
    cluster.serves_at("2023-06-12 08:01").await;
    let login = cluster.log_in(&WONG, CCMS_OTP, OTP, By::App(APP)).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    let login = cluster
        .log_in(&CHAN, CHAN.card_option(), CARD, By::Card)
        .await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    cluster.with_app(&NG).await;
    cluster.with_card(&TAM).await;
    let deleted = cluster.account(&LEE).await.unwrap();
    assert_eq!(deleted.status(), AccountStatus::Suspended);
    cluster.end().await;
}
