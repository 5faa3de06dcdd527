//! The breached-password list in a node's configuration (S18).

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use crate::world::{Shape, World, prepared, request_at, verifier};
use proto::account::v1::{AccountClass, ChangeReason};
use proto::admin::v1::AccountRow;
use proto::auth::v1::ChangePasswordRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tonic::transport::Channel;
use tonic_types::StatusExt as _;

/// A list with the SHA-1 of the breached password `harbour-lantern-17` between two other hashes.
const LIST: &str = "0000000000000000000000000000000000000001:3\n\
    {stolen}:12\n\
    FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF\n";
const STOLEN: &str = "harbour-lantern-17";

/// Prepares a world whose first node has this list, in a file with the permissions `mode`.
fn world_with_list(mode: u32, list: &str, shape: Shape) -> World {
    let world = prepared(shape);
    let path = world.folder().join("pwned.txt");
    std::fs::write(&path, list).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    let config = world.folder().join("node-1.toml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(
        &config,
        format!("breached_passwords = \"pwned.txt\"\n{text}"),
    )
    .unwrap();
    world
}

fn list() -> String {
    let hash = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, STOLEN.as_bytes());
    let hex: String = hash
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02X}"))
        .collect();
    LIST.replace("{stolen}", &hex)
}

/// Imports an account with this password, and logs in by card. Returns the client and access token.
async fn logged_in(world: &World, password: &str) -> (AuthServiceClient<Channel>, String) {
    let row = AccountRow {
        line: 2,
        user_id: "KAY01".to_owned(),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: "somebody".to_owned(),
        card_number: "CARD-1".to_owned(),
        card_verifier: verifier(password),
        ..AccountRow::default()
    };
    world.import(vec![row]).await.unwrap();
    let (client, login) = world.log_in_by_card("KAY01", password, "CARD-1").await;
    let login = login.unwrap();
    (client, login.access_token)
}

#[tokio::test(flavor = "multi_thread")]
async fn s18_breached_password_is_rejected_as_a_new_password() {
    let mut world = world_with_list(0o600, &list(), Shape::TwoCentres);
    for node in 0..2 {
        let started = world.start(node).await.unwrap();
        world.nodes.push(started);
    }
    world.wait_bootstrapped().await;
    let (mut client, token) = logged_in(&world, "ferry pier seven").await;
    let mut change = async |new: &str| {
        let message = ChangePasswordRequest {
            request_id: request_at(world.nodes[0].lines().time()),
            current_password: "ferry pier seven".to_owned(),
            new_password: new.to_owned(),
            reason: ChangeReason::Routine.into(),
            client_address: "192.0.2.1".to_owned(),
        };
        let mut request = tonic::Request::new(message);
        let bearer = format!("Bearer {token}").parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        client.change_password(request).await
    };
    let refused = change(STOLEN).await.unwrap_err();
    let info = refused.get_details_error_info().unwrap();
    assert_eq!(info.reason, "PASSWORD_BREACHED");
    assert!(refused.message().contains("data breach"), "{refused:?}");
    assert!(!refused.message().contains(STOLEN));
    change("harbour-lantern-18").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn s18_node_does_not_start_with_an_insecure_or_invalid_list() {
    for (mode, text, expected) in [
        (0o622, list(), "is writable by other users"),
        (0o600, "password\n".to_owned(), "SHA-1"),
        (0o600, format!("{}{}", list(), list()), "sorted"),
        (0o600, String::new(), "is empty"),
    ] {
        let world = world_with_list(mode, &text, Shape::OneNode);
        let refused = world.start(0).await.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
        assert!(refused.contains("pwned.txt"), "{refused}");
    }
}
