//! Tests set-up and login with a passkey, and the assertions that a node must refuse.

use credential::webauthn::software::SoftwarePasskey;
use proto::account::v1::Channel;
use proto::auth::v1::PasskeyAssertion;
use tests::Cluster;
use tests::cast::{LEE, NG, OTP, WONG};
use tests::cluster::{EAST, refused};
use tests::front_end::as_endpoints;

use super::front_end::{
    ORIGIN, RP_ID, StepUpBy, addition, attest, begin_add, begin_set_up, challenge, confirm,
    confirm_add, confirmation, create, enable, list, log_in_alone, log_in_with_password, present,
    set_up, sign, sign_at, step_up, titles,
};

/// It is below the RP ID, so a browser would let it use the passkey. The policy does not list it.
const OTHER_ORIGIN: &str = "https://blog.exchange.example";

#[tokio::test(flavor = "multi_thread")]
async fn passkey_logs_in_only_its_owner_at_a_listed_origin_with_a_fresh_challenge() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    assert_eq!(refused(begin_set_up(&cluster, &NG).await), "PASSKEYS_OFF");
    Box::pin(enable(&cluster)).await;
    let mut passkey = Box::pin(set_up_survives_a_lost_response(&cluster)).await;
    Box::pin(logs_in_with_and_without_the_password(
        &cluster,
        &mut passkey,
    ))
    .await;
    Box::pin(wrong_assertions_are_refused(&cluster, &mut passkey)).await;
    Box::pin(wrong_challenges_are_refused(&cluster, &mut passkey)).await;
    Box::pin(addition_survives_a_lost_response(&cluster, &mut passkey)).await;
    Box::pin(super::openid::check(&cluster, &mut passkey)).await;
    cluster.end().await;
}

async fn set_up_survives_a_lost_response(cluster: &Cluster) -> SoftwarePasskey {
    let front = cluster.front();
    let begun = begin_set_up(cluster, &WONG).await.unwrap();
    let options = begun.passkey_creation.as_ref().unwrap();
    assert_eq!(options.user_name, WONG.id);
    assert_eq!(options.algorithms, credential::webauthn::ALGORITHMS);
    let elsewhere = SoftwarePasskey::new("other.example", &options.user_handle).unwrap();
    let (passkey, message) = confirmation(cluster, &begun, OTP);
    for (key, origin, reason) in [
        (&passkey, OTHER_ORIGIN, "PASSKEY_ORIGIN_REFUSED"),
        (&elsewhere, ORIGIN, "PASSKEY_INVALID"),
    ] {
        let mut wrong = message.clone();
        wrong.request_id = cluster.id();
        wrong.new_passkey = Some(attest(key, origin, &options.challenge));
        assert_eq!(refused(confirm(&front, &wrong).await), reason);
    }
    assert!(titles(cluster, &WONG).await.is_empty());
    let done = confirm(&front, &message).await.unwrap();
    assert_eq!(confirm(&front[1..], &message).await.unwrap(), done);
    assert_eq!(titles(cluster, &WONG).await, ["Phone"]);
    passkey
}

async fn logs_in_with_and_without_the_password(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    let front = cluster.front();
    // Any node accepts the challenge of another.
    let assertion = sign(passkey, &challenge(&front[..1]).await);
    let alone = present(cluster, &front[1..], &WONG, assertion).await;
    let alone = alone.unwrap();
    assert!(cluster.is_valid(&alone, alone.scope()).await);
    let listed = list(cluster, &alone).await.authenticators.remove(0);
    assert_eq!(listed.channel(), Channel::Passkey);
    assert!(listed.passwordless && !listed.attested && listed.last_use_time.is_some());

    // Without user verification, the passkey is only a second factor.
    passkey.verifies_user = false;
    let unverified = log_in_alone(cluster, &WONG, passkey).await;
    assert_eq!(refused(unverified), "PASSWORD_REQUIRED");
    let token = log_in_with_password(cluster, &front, &WONG, |bytes| sign(passkey, bytes)).await;
    let token = token.unwrap();
    assert!(cluster.is_valid(&token, token.scope()).await);
    let is_waived = step_up(cluster, &token, StepUpBy::Passkey(passkey)).await;
    assert!(!is_waived.unwrap());
    let begun = begin_add(cluster, &token, Channel::Passkey, ("", "")).await;
    assert_eq!(refused(begun), "PASSWORD_REQUIRED");
    passkey.verifies_user = true;
}

/// Makes an assertion for the challenge that is wrong in one way.
fn faulty(fault: &str, passkey: &SoftwarePasskey, challenge: &[u8]) -> PasskeyAssertion {
    let mut copy = passkey.clone();
    match fault {
        "origin" => return sign_at(&mut copy, OTHER_ORIGIN, challenge),
        "RP ID" => copy.rp_id = "other.example".to_owned(),
        "counter" => copy.counter = 0,
        "user handle" => copy.user_handle = vec![7; 16],
        "credential id" => copy.credential_id = vec![7; 16],
        "key" => {
            copy = SoftwarePasskey::new(RP_ID, &passkey.user_handle).unwrap();
            copy.credential_id.clone_from(&passkey.credential_id);
            copy.counter = passkey.counter;
        }
        "client data" => {
            return PasskeyAssertion {
                client_data_json: b"{".to_vec(),
                ..sign(&mut copy, challenge)
            };
        }
        unknown => panic!("{unknown} is no fault"),
    }
    sign(&mut copy, challenge)
}

async fn wrong_assertions_are_refused(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    let front = cluster.front();
    for (fault, reason) in [
        ("origin", "PASSKEY_ORIGIN_REFUSED"),
        ("client data", "MALFORMED_PASSKEY"),
        ("RP ID", "CREDENTIALS_REJECTED"),
        ("counter", "CREDENTIALS_REJECTED"),
        ("user handle", "CREDENTIALS_REJECTED"),
        ("credential id", "CREDENTIALS_REJECTED"),
        ("key", "CREDENTIALS_REJECTED"),
    ] {
        let assertion = faulty(fault, passkey, &challenge(&front).await);
        let alone = present(cluster, &front, &WONG, assertion).await;
        assert_eq!(refused(alone), reason, "alone, wrong {fault}");
        let prove = |bytes: &[u8]| faulty(fault, passkey, bytes);
        let second = log_in_with_password(cluster, &front, &WONG, prove).await;
        assert_eq!(refused(second), reason, "second factor, wrong {fault}");
        // The fault was the only cause, and did not lock the owner out.
        let right = log_in_with_password(cluster, &front, &WONG, |bytes| sign(passkey, bytes));
        right.await.unwrap();
    }
    let (mut other, _) = set_up(cluster, &LEE).await;
    let crossed = log_in_with_password(cluster, &front, &WONG, |bytes| sign(&mut other, bytes));
    assert_eq!(refused(crossed.await), "CREDENTIALS_REJECTED");
    log_in_alone(cluster, &LEE, &mut other).await.unwrap();
}

async fn wrong_challenges_are_refused(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    let front = cluster.front();
    let used = challenge(&front).await;
    let first = sign(passkey, &used);
    let login = present(cluster, &front, &WONG, first.clone()).await;
    login.unwrap();
    // The second assertion has a higher counter, so only its challenge is wrong.
    for replayed in [first, sign(passkey, &used)] {
        let again = present(cluster, &front[1..], &WONG, replayed).await;
        assert_eq!(refused(again), "PROCEDURE_ENDED");
    }

    // The nonce, the expiry and the MAC are all protected.
    let fresh = challenge(&front).await;
    for at in [0, 16, 23, fresh.len() - 1] {
        let mut changed = fresh.clone();
        changed[at] ^= 1;
        let login = present(cluster, &front, &WONG, sign(passkey, &changed)).await;
        assert_eq!(refused(login), "PROCEDURE_ENDED", "byte {at}");
    }
    let other_front_end = as_endpoints(cluster.dial_front("web-2", 1), EAST);
    let login = present(cluster, &other_front_end, &WONG, sign(passkey, &fresh)).await;
    assert_eq!(refused(login), "PROCEDURE_ENDED");
    let login = log_in_with_password(cluster, &front, &WONG, |_| sign(passkey, &fresh)).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    let login = present(cluster, &front, &WONG, sign(passkey, &fresh)).await;
    login.unwrap();

    // A second factor's challenge belongs to its own login.
    let mut earlier = Vec::new();
    let login = log_in_with_password(cluster, &front, &WONG, |bytes| {
        earlier = bytes.to_vec();
        sign(passkey, bytes)
    });
    login.await.unwrap();
    let login = log_in_with_password(cluster, &front, &WONG, |_| sign(passkey, &earlier)).await;
    assert_eq!(refused(login), "CREDENTIALS_REJECTED");

    let old = challenge(&front).await;
    let life_ms = cluster.policy().await.login_life_ms;
    let expired = cluster.now().await.plus(life_ms + 10_000);
    cluster.until(expired).await;
    let login = present(cluster, &front, &WONG, sign(passkey, &old)).await;
    assert_eq!(refused(login), "PROCEDURE_ENDED");
}

/// A device replaces a passkey that has the same user handle, so no two attempts may share one.
async fn addition_survives_a_lost_response(cluster: &Cluster, first: &mut SoftwarePasskey) {
    let front = cluster.front();
    let token = log_in_alone(cluster, &WONG, first).await.unwrap();
    let (mut handles, mut attempts) = (vec![first.user_handle.clone()], Vec::new());
    for _ in 0..2 {
        let is_waived = step_up(cluster, &token, StepUpBy::Passkey(first)).await;
        assert!(is_waived.unwrap());
        let begun = begin_add(cluster, &token, Channel::Passkey, ("", "")).await;
        let begun = begun.unwrap();
        let options = begun.passkey_creation.as_ref().unwrap();
        assert_eq!(options.excluded_credential_ids.len(), 1);
        assert_eq!(options.excluded_credential_ids[0], first.credential_id);
        assert!(!handles.contains(&options.user_handle));
        handles.push(options.user_handle.clone());
        attempts.push(begun);
    }
    let (mut abandoned, stale) = create(attempts[0].passkey_creation.as_ref());
    let mut message = addition(cluster, &attempts[1], "Key");
    message.new_passkey = Some(stale);
    refused(confirm_add(&front, &token, &message).await);

    let (mut second, attestation) = create(attempts[1].passkey_creation.as_ref());
    let mut message = addition(cluster, &attempts[1], "Key");
    message.new_passkey = Some(attestation);
    let done = confirm_add(&front, &token, &message).await.unwrap();
    let retried = confirm_add(&front[1..], &token, &message).await;
    assert_eq!(retried.unwrap(), done);
    assert_eq!(titles(cluster, &WONG).await, ["Phone", "Key"]);
    log_in_alone(cluster, &WONG, first).await.unwrap();
    log_in_alone(cluster, &WONG, &mut second).await.unwrap();
    let unknown = log_in_alone(cluster, &WONG, &mut abandoned).await;
    assert_eq!(refused(unknown), "CREDENTIALS_REJECTED");
}
