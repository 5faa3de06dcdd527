//! Tests several authenticators in one account, and the replacement of a lost one.

use credential::webauthn::software::SoftwarePasskey;
use proto::account::v1::Channel;
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use tests::cast::{CHAN, CHEUNG, LAU, MAK, OTP, OTP_S2, SIT, WONG};
use tests::cluster::refused;
use tests::{By, Cluster, Person, Token};
use tonic::Status;

use super::front_end::{
    StepUpBy, add_app, begin_recovery, confirm, confirmation, create_codes, enable, id_of, list,
    log_in_alone, remove, rename, revoke, set_up, step_up, titles,
};

#[tokio::test(flavor = "multi_thread")]
async fn person_manages_spare_authenticators_and_replaces_a_lost_one_with_a_recovery_code() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    Box::pin(enable(&cluster)).await;
    let (mut lost, codes) = set_up(&cluster, &WONG).await;
    assert_eq!(codes.len(), 10);
    Box::pin(manages_several_apps(&cluster, &mut lost)).await;
    let mut new = Box::pin(recovers(&cluster, &mut lost, &codes)).await;
    Box::pin(reset_removes_everything(&cluster, &mut new, &codes[1])).await;
    cluster.end().await;
}

async fn by_app(cluster: &Cluster, app: &'static str) -> Result<Token, Status> {
    Box::pin(cluster.log_in(&WONG, WONG.otp_option(), OTP, By::App(app))).await
}

/// An account's apps share one record of used time steps.
async fn next_step(cluster: &Cluster) {
    let next = Box::pin(cluster.now()).await.plus(30_000);
    Box::pin(cluster.until(next)).await;
}

/// Leaves the account with "Phone" and "Spare".
async fn manages_several_apps(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    let token = log_in_alone(cluster, &WONG, passkey).await.unwrap();
    let added = add_app(cluster, &token, OTP, "tablet").await;
    assert_eq!(refused(added), "STEP_UP_REQUIRED");
    let stepped = step_up(cluster, &token, StepUpBy::Passkey(passkey)).await;
    assert!(stepped.unwrap());
    let last = remove(cluster, &token, "Phone").await;
    assert_eq!(refused(last), "LAST_AUTHENTICATOR");
    add_app(cluster, &token, "", "tablet").await.unwrap();
    cluster.notice(&WONG, "was added to your account").await;

    // After a step-up with a code, the password is needed too.
    let stepped = step_up(cluster, &token, StepUpBy::App("tablet")).await;
    assert!(!stepped.unwrap());
    let added = add_app(cluster, &token, "", "laptop").await;
    assert_eq!(refused(added), "PASSWORD_REQUIRED");
    add_app(cluster, &token, OTP, "laptop").await.unwrap();
    assert_eq!(titles(cluster, &WONG).await, ["Phone", "tablet", "laptop"]);
    next_step(cluster).await;
    let other_login = by_app(cluster, "tablet").await.unwrap();
    next_step(cluster).await;
    by_app(cluster, "laptop").await.unwrap();

    rename(cluster, &token, ("laptop", "Spare")).await.unwrap();
    let stepped = step_up(cluster, &token, StepUpBy::Passkey(passkey)).await;
    stepped.unwrap();
    remove(cluster, &token, "tablet").await.unwrap();
    cluster.notice(&WONG, "was removed from your account").await;
    assert_eq!(titles(cluster, &WONG).await, ["Phone", "Spare"]);
    cluster.wait_until_invalid(&other_login).await;
    next_step(cluster).await;
    let removed = by_app(cluster, "tablet").await;
    assert_eq!(refused(removed), "CREDENTIALS_REJECTED");
}

/// Spends the first code, and returns the passkey that replaces `lost`.
async fn recovers(
    cluster: &Cluster,
    lost: &mut SoftwarePasskey,
    codes: &[String],
) -> SoftwarePasskey {
    let finder = log_in_alone(cluster, &WONG, lost).await.unwrap();
    let nobody = Person {
        id: "C00001U9",
        ..CHAN
    };
    let code = codes[0].as_str();
    for (person, proofs) in [
        (&WONG, (OTP_S2, code)),
        (&WONG, (OTP, "00000-00000-00000-00000")),
        (&CHAN, (OTP, code)),
        (&nobody, (OTP, code)),
    ] {
        let begun = begin_recovery(cluster, person, proofs, Channel::Passkey).await;
        assert_eq!(refused(begun), "CREDENTIALS_REJECTED", "{}", person.id);
    }

    let typed = code.to_lowercase().replace('-', " ");
    let begun = begin_recovery(cluster, &WONG, (OTP, &typed), Channel::Passkey).await;
    let begun = begun.unwrap();
    assert_eq!((begun.codes_left_count, begun.authenticators.len()), (9, 2));
    let (mut new, mut message) = confirmation(cluster, begun.initiation.as_ref().unwrap(), "");
    message.title = "New phone".to_owned();
    message.kept_authenticator_ids = vec![id_of(cluster, &WONG, "Spare").await];
    confirm(&cluster.front(), &message).await.unwrap();
    assert_eq!(titles(cluster, &WONG).await, ["Spare", "New phone"]);

    cluster.notice(&WONG, "Codes left: 9").await;
    for admin in [&CHEUNG, &SIT] {
        cluster.notice(admin, WONG.id).await;
    }
    assert!(cluster.notices(&MAK, WONG.id).is_empty());
    for mail in cluster.mails() {
        assert!(!codes.iter().any(|code| mail.text.contains(code.as_str())));
    }
    cluster.wait_until_invalid(&finder).await;
    let login = log_in_alone(cluster, &WONG, lost).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    let token = log_in_alone(cluster, &WONG, &mut new).await.unwrap();
    next_step(cluster).await;
    by_app(cluster, "laptop").await.unwrap();
    let again = begin_recovery(cluster, &WONG, (OTP, code), Channel::Passkey).await;
    assert_eq!(refused(again), "CREDENTIALS_REJECTED");
    let left = list(cluster, &token).await.recovery_codes.unwrap();
    assert_eq!(left.unused_count, 9);
    new
}

async fn reset_removes_everything(cluster: &Cluster, passkey: &mut SoftwarePasskey, code: &str) {
    let stranger = Box::pin(cluster.with_card(&MAK)).await;
    let revoked = revoke(cluster, &stranger, &WONG, "Spare").await;
    assert_eq!(refused(revoked), "OTHER_PARTICIPANT");
    assert_eq!(titles(cluster, &WONG).await.len(), 2);

    let maker = Box::pin(cluster.with_card(&CHEUNG)).await;
    let checker = Box::pin(cluster.with_card(&SIT)).await;
    let (account, reset) = (WONG.resource(), Act::ResetChannel(Plain {}));
    Box::pin(cluster.apply_change([&maker, &checker], &account, reset)).await;
    assert!(titles(cluster, &WONG).await.is_empty());
    let login = log_in_alone(cluster, &WONG, passkey).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    let begun = begin_recovery(cluster, &WONG, (OTP, code), Channel::Passkey).await;
    assert_eq!(refused(begun), "CREDENTIALS_REJECTED");
}

/// Takes recovery codes through every call that has them, and returns them for `secrets.rs`.
pub(crate) async fn use_codes(cluster: &Cluster) -> Vec<String> {
    Box::pin(enable(cluster)).await;
    let (mut passkey, mut codes) = set_up(cluster, &LAU).await;
    let token = log_in_alone(cluster, &LAU, &mut passkey).await.unwrap();
    let stepped = step_up(cluster, &token, StepUpBy::Passkey(&mut passkey)).await;
    stepped.unwrap();
    codes.extend(create_codes(cluster, &token).await.unwrap());
    assert_eq!(codes.len(), 20);
    let replaced = begin_recovery(cluster, &LAU, (OTP, &codes[0]), Channel::Passkey).await;
    assert_eq!(refused(replaced), "CREDENTIALS_REJECTED");
    let begun = begin_recovery(cluster, &LAU, (OTP, &codes[10]), Channel::Passkey).await;
    let initiation = begun.unwrap().initiation.unwrap();
    let (_, message) = confirmation(cluster, &initiation, "");
    confirm(&cluster.front(), &message).await.unwrap();
    codes
}
