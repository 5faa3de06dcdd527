//! The breached-password list in a node's configuration (S18).

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use proto::account::v1::{AccountClass, ChangeReason};
use proto::admin::v1::AccountRow;
use proto::auth::v1::ChangePasswordRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::cluster::{Cluster, Shape};
use tonic_types::StatusExt as _;

use super::support::{advance, at, import_accounts, issue_card, log_in_with, verifier};

/// A list with the SHA-1 of the breached password `harbour-lantern-17` between two other hashes.
const LIST: &str = "0000000000000000000000000000000000000001:3\n\
    {stolen}:12\n\
    FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF\n";
const STOLEN: &str = "harbour-lantern-17";

/// Prepares a cluster whose nodes have this list, in a file with the permissions `mode`.
fn cluster_with_list(mode: u32, list: &str, shape: Shape) -> Cluster {
    let cluster = Cluster::prepared(shape);
    for node in cluster.profile().nodes() {
        let path = cluster.node_file(node.id, "pwned.txt");
        std::fs::write(&path, list).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    }
    cluster.configure("breached_passwords = \"pwned.txt\"", "");
    cluster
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
async fn logged_in(cluster: &Cluster, password: &str) -> (AuthServiceClient, String) {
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
    import_accounts(cluster, vec![row]).await.unwrap();
    advance(cluster, at(18, 1)).await;
    let login = log_in_with(cluster, "KAY01", password, &issue_card(cluster, "CARD-1")).await;
    let client = AuthServiceClient::new(cluster.dial_front("web-1", 1));
    (client, login.unwrap().access_token)
}

#[tokio::test(flavor = "multi_thread")]
async fn s18_breached_password_is_rejected_as_a_new_password() {
    let mut cluster = cluster_with_list(0o600, &list(), Shape::TwoCentres);
    cluster.start_prepared().await;
    let (mut client, token) = logged_in(&cluster, "ferry pier seven").await;
    let mut change = async |new: &str| {
        let message = ChangePasswordRequest {
            request_id: cluster.id(),
            current_password: "ferry pier seven".to_owned(),
            new_password: new.to_owned(),
            reason: ChangeReason::Routine.into(),
            client_address: "192.0.2.1".to_owned(),
            ..ChangePasswordRequest::default()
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
async fn s18_node_does_not_start_if_the_breached_password_list_is_invalid_or_writable_by_others() {
    for (mode, text, expected) in [
        (0o622, list(), "is writable by other users"),
        (0o600, "password\n".to_owned(), "SHA-1"),
        (0o600, format!("{}{}", list(), list()), "sorted"),
        (0o600, String::new(), "is empty"),
    ] {
        let mut cluster = cluster_with_list(mode, &text, Shape::OneNode);
        let refused = cluster.start_node(1).await.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
        assert!(refused.contains("pwned.txt"), "{refused}");
    }
}
