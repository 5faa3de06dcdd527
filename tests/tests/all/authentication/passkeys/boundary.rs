//! Tests a passkey from the primary in shadow drills, at the secondary and after the rollover.

use credential::webauthn::software::SoftwarePasskey;
use proto::operator::v1::Answer;
use tests::Cluster;
use tests::cast::{CHEUNG, LEE, WONG};
use tests::cluster::{refused, settled};

use super::front_end::{
    DRILL_ORIGIN, StepUpBy, add_passkey, begin_set_up, challenge, enable, log_in_alone,
    log_in_with_password, present, revoke, set_up, sign, sign_at, step_up, titles,
};

#[tokio::test(flavor = "multi_thread")]
async fn passkey_from_the_primary_works_on_every_line_and_its_revocation_must_be_repeated() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    Box::pin(enable(&cluster)).await;
    let (mut phone, _) = set_up(&cluster, &WONG).await;
    let token = log_in_alone(&cluster, &WONG, &mut phone).await.unwrap();
    let stepped = step_up(&cluster, &token, StepUpBy::Passkey(&mut phone)).await;
    stepped.unwrap();
    let mut key = add_passkey(&cluster, &token, ("", "")).await.unwrap();
    Box::pin(works_in_shadow_drills(&cluster, &mut phone)).await;

    Box::pin(cluster.session_2()).await;
    Box::pin(works_but_cannot_be_enrolled(&cluster, &mut phone)).await;
    let finder = log_in_alone(&cluster, &WONG, &mut key).await.unwrap();
    let admin = Box::pin(cluster.with_card(&CHEUNG)).await;
    revoke(&cluster, &admin, &WONG, "Key").await.unwrap();
    cluster.wait_until_invalid(&finder).await;
    let login = log_in_alone(&cluster, &WONG, &mut key).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    let preview = settled(|| cluster.preview()).await.unwrap();
    let [item] = preview.must_repeat.as_slice() else {
        panic!("{:?}", preview.must_repeat);
    };
    let change = item.change.as_ref().unwrap();
    assert_eq!(change.kind, "AuthenticatorRemoval");
    assert_eq!(change.account, WONG.id);
    Box::pin(cluster.rolled_over(Answer::Repeat)).await;

    // The device's counter is now ahead of the stored one.
    cluster.serves_at("2023-06-12 08:00").await;
    log_in_alone(&cluster, &WONG, &mut phone).await.unwrap();
    assert_eq!(titles(&cluster, &WONG).await, ["Phone"]);
    let login = log_in_alone(&cluster, &WONG, &mut key).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    cluster.end().await;
}

async fn works_in_shadow_drills(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    let callers = Box::pin(cluster.prepare_shadow(&[WONG.participant])).await;
    let (primary, drill) = (cluster.front(), cluster.at_secondary(&callers.front));
    // In the second drill, this is the first drill's: the same front end's, but another line's.
    let mut foreign = challenge(&primary).await;
    for id in ["shadow-1", "shadow-2"] {
        Box::pin(cluster.open_shadow(&callers, id, true)).await;
        let assertion = sign_at(passkey, DRILL_ORIGIN, &foreign);
        let login = present(cluster, &drill, &WONG, assertion).await;
        assert_eq!(refused(login), "PROCEDURE_ENDED", "{id}");
        foreign = challenge(&drill).await;
        let login = present(cluster, &primary, &WONG, sign(passkey, &foreign)).await;
        assert_eq!(refused(login), "PROCEDURE_ENDED", "{id}");

        let assertion = sign_at(passkey, DRILL_ORIGIN, &challenge(&drill).await);
        let alone = present(cluster, &drill, &WONG, assertion).await;
        let prove = |bytes: &[u8]| sign_at(passkey, DRILL_ORIGIN, bytes);
        let second = log_in_with_password(cluster, &drill, &WONG, prove).await;
        let back = cluster.at_secondary(&callers.back);
        for token in [alone.unwrap(), second.unwrap()] {
            assert!(Box::pin(crate::sessions::shadow::is_active(&back, &token)).await);
            assert!(!cluster.is_valid(&token, token.scope()).await);
        }
        log_in_alone(cluster, &WONG, passkey).await.unwrap();
        Box::pin(cluster.close_shadow(&callers, id)).await;
        Box::pin(cluster.roll_over_shadow(&callers, id)).await;
        Box::pin(cluster.wait_until_branch_is_deleted(id)).await;
    }
}

async fn works_but_cannot_be_enrolled(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    let front = cluster.front();
    let login = log_in_with_password(cluster, &front, &WONG, |bytes| sign(passkey, bytes)).await;
    login.unwrap();
    let token = log_in_alone(cluster, &WONG, passkey).await.unwrap();
    let stepped = step_up(cluster, &token, StepUpBy::Passkey(passkey)).await;
    stepped.unwrap();
    let added = add_passkey(cluster, &token, ("", "")).await;
    assert_eq!(refused(added), "PASSKEY_ON_BRANCH");
    let begun = begin_set_up(cluster, &LEE).await;
    assert_eq!(refused(begun), "PASSKEY_ON_BRANCH");
    assert_eq!(titles(cluster, &WONG).await, ["Phone", "Key"]);
    assert!(titles(cluster, &LEE).await.is_empty());
}
