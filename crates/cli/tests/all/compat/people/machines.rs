//! Scenario directives that give a firm a machine, and play its program, over gRPC.
//!
//! A key is named by a number from 0 to 255, which is its seed.

use client::rpc;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{NewAccount, NewMachineKey};
use proto::oidc::v1::provider_service_client::ProviderServiceClient;
use proto::oidc::v1::{CallEndpointRequest, Endpoint};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tests::Cluster;
use tests::administration::Admin;
use tests::calls::send;
use tests::cast::{CHEUNG, SIT};
use tests::cluster::refused;

use super::Variables;
use super::passkeys::ORIGIN;

/// The start of an Ed25519 key's `SubjectPublicKeyInfo`, in base64.
const ED25519_PREFIX: &str = "MCowBQYDK2VwAyEA";

/// Runs a directive. The latest assertion is kept in `ASSERTION`.
pub(super) async fn run_directive(clients: &Cluster, words: &[&str], variables: &mut Variables) {
    match *words {
        ["@add-machine", name, key, role] => {
            let create = Act::Create(NewAccount {
                title: "Nightly batch".to_owned(),
                roles: vec![role.to_owned()],
                key: Some(public_key(key)),
                ..NewAccount::default()
            });
            Box::pin(apply_change(clients, name, create)).await;
        }
        ["@add-key", name, key] => {
            Box::pin(apply_change(clients, name, Act::AddKey(public_key(key)))).await;
        }
        ["@add-key", name, key, "refused", reason] => {
            let maker = clients.with_card(&CHEUNG).await;
            let made = clients.make(Admin::Token(&maker), name, Act::AddKey(public_key(key)));
            assert_eq!(refused(made.await), reason, "{words:?}");
        }
        ["@assert", client, key] => {
            let now = clients.now().await.0 / 1_000;
            let claims = json!({
                "iss": client, "sub": client, "aud": ORIGIN,
                "jti": clients.id(), "iat": now, "exp": now + 3_600,
            });
            let parts = [json!({"alg": "EdDSA"}), claims];
            let parts = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
            let signed = parts.join(".");
            let signature = BASE64URL_NOPAD.encode(key_pair(key).sign(signed.as_bytes()).as_ref());
            variables.insert("ASSERTION".to_owned(), format!("{signed}.{signature}"));
        }
        ["@present", api] => {
            let body = present(clients, api, &variables["ASSERTION"]).await;
            assert!(body["access_token"].is_string(), "{words:?}: {body}");
        }
        ["@present", api, "refused", error] => {
            let body = present(clients, api, &variables["ASSERTION"]).await;
            assert_eq!(body["error"], error, "{words:?}: {body}");
        }
        _ => panic!("unknown directive: {words:?}"),
    }
}

fn key_pair(key: &str) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key.parse::<u8>().unwrap(); 32]).unwrap()
}

fn public_key(key: &str) -> NewMachineKey {
    let key = BASE64.encode(key_pair(key).public_key().as_ref());
    NewMachineKey {
        public_key: format!(
            "-----BEGIN PUBLIC KEY-----\n{ED25519_PREFIX}{key}\n-----END PUBLIC KEY-----\n"
        ),
        ..NewMachineKey::default()
    }
}

/// The two administrators of C00001 make and approve a change.
async fn apply_change(clients: &Cluster, name: &str, act: Act) {
    let maker = clients.with_card(&CHEUNG).await;
    let checker = clients.with_card(&SIT).await;
    Box::pin(clients.apply_change([&maker, &checker], name, act)).await;
}

async fn present(clients: &Cluster, api: &str, assertion: &str) -> Value {
    let message = CallEndpointRequest {
        origin: ORIGIN.to_owned(),
        endpoint: Endpoint::Token.into(),
        parameters: format!(
            "grant_type=client_credentials&scope={api}&client_assertion={assertion}\
             &client_assertion_type=urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
        ),
        ..Default::default()
    };
    let call = rpc!(ProviderServiceClient::call_endpoint);
    let response = Box::pin(send(&clients.front(), &message, call)).await;
    serde_json::from_str(&response.unwrap().json_body).unwrap()
}
