//! Checks how OpenID Connect reports a passkey, and an application that requires one or a card.

use credential::webauthn::software::SoftwarePasskey;
use data_encoding::BASE64URL_NOPAD;
use proto::oidc::v1::authorize_response::Next;
use serde_json::{Value, json};
use tests::cast::{APP, CHAN, LAU, MAK, OTP, WONG};
use tests::cluster::refused;
use tests::{Cluster, Token};

use super::front_end::{
    StepUpBy, add_passkey, list, log_in_alone, log_in_with_password, sign, step_up, titles,
};
use crate::applications::provider_writes::{authorize, code_flow, register};

const ACR: &str = "urn:tidemark:acr:passkey";

/// Runs the code flow, and returns the claims of the ID token.
async fn claims(cluster: &Cluster, client: &str, login: &Token, more: &str) -> Value {
    let issued = Box::pin(code_flow(cluster, client, login, more)).await;
    let payload = issued["id_token"].as_str().unwrap().split('.').nth(1);
    let payload = BASE64URL_NOPAD.decode(payload.unwrap().as_bytes());
    serde_json::from_slice(&payload.unwrap()).unwrap()
}

async fn assert_passkey_is_demanded(cluster: &Cluster, client: &str, login: &Token, more: &str) {
    let Next::Login(required) = Box::pin(authorize(cluster, client, login, more)).await else {
        panic!("no new login is required for {client}{more}");
    };
    assert!(required.phishing_resistant, "{client}{more}");
}

/// `passkey` is `WONG`'s.
pub(super) async fn check(cluster: &Cluster, passkey: &mut SoftwarePasskey) {
    Box::pin(cluster.sets_up_app(&LAU)).await;
    Box::pin(register(cluster, "app", false)).await;
    Box::pin(register(cluster, "vault", true)).await;
    let front = cluster.front();
    let second = log_in_with_password(cluster, &front, &WONG, |bytes| sign(passkey, bytes)).await;
    let alone = log_in_alone(cluster, &WONG, passkey).await;
    let by_code = Box::pin(cluster.with_app(&LAU)).await;
    let by_card = Box::pin(cluster.with_card(&CHAN)).await;

    let by_urn = format!("&acr_values={ACR}");
    let demands = [("vault", ""), ("app", "&acr_values=phr"), ("app", &*by_urn)];
    for (login, amr) in [
        (second.unwrap(), json!(["pwd", "pop", "mfa"])),
        (alone.unwrap(), json!(["pop", "user", "mfa"])),
    ] {
        for (client, more) in [("app", ""), demands[0], demands[2]] {
            let found = claims(cluster, client, &login, more).await;
            assert_eq!(found["acr"], ACR, "{client}{more}");
            assert_eq!(found["amr"], amr, "{client}{more}");
        }
        let found = claims(cluster, "app", &login, "&acr_values=phr").await;
        assert_eq!((&found["acr"], &found["amr"]), (&json!("phr"), &amr));
    }
    let found = claims(cluster, "app", &by_code, "").await;
    assert_eq!(found["acr"], "urn:tidemark:acr:otp");
    for (client, more) in demands {
        assert_passkey_is_demanded(cluster, client, &by_code, more).await;
    }
    let found = claims(cluster, "vault", &by_card, "").await;
    assert_eq!(found["acr"], "urn:tidemark:acr:smartcard");
    Box::pin(a_phished_code_adds_no_passkey(cluster, &by_code)).await;
}

async fn a_phished_code_adds_no_passkey(cluster: &Cluster, token: &Token) {
    assert!(list(cluster, token).await.phishing_resistant_required);
    let admin = Box::pin(cluster.with_card(&MAK)).await;
    let half = Box::pin(cluster.issue_half(&admin, &LAU)).await.unwrap();
    step_up(cluster, token, StepUpBy::App(APP)).await.unwrap();
    let added = add_passkey(cluster, token, (OTP, "")).await;
    assert_eq!(refused(added), "PASSKEY_NEEDS_SECOND_HALF");
    assert_eq!(titles(cluster, &LAU).await.len(), 1);

    // The refusal left the step-up unspent.
    let added = add_passkey(cluster, token, (OTP, &half.second_half)).await;
    let mut passkey = added.unwrap();
    let login = log_in_alone(cluster, &LAU, &mut passkey).await.unwrap();
    assert_eq!(claims(cluster, "vault", &login, "").await["acr"], ACR);
}
