//! Tests that each node has its own signing key, keeps it encrypted, and keeps it registered.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use credential::keys::associated::AssociatedData;
use credential::keys::checkpoint::PublicKey;
use credential::keys::key_file::Purpose;
use credential::keys::keyring::Keyring;
use credential::keys::node_key::verify_endorsement;
use credential::pki::authority::Validity;
use domain::access::keys::node::NodeKey;
use domain::{Ciphertext, NodeId, UnixMs};
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{AttestDrillRequest, DrillCheck};
use tests::cluster::{Cluster, SERVER_NAME, Shape, until};
use tests::search::{Search, Secrets};

const FILE: &str = "data/node-key.json";

fn registered(cluster: &Cluster) -> Vec<NodeKey> {
    let state = cluster.node(1).lines().main().state();
    state.node_keys().cloned().collect()
}

fn stored(cluster: &Cluster, node: u64) -> Ciphertext {
    let bytes = fs::read(cluster.node_file(node, FILE)).unwrap();
    let file: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    serde_json::from_value(file["secret"].clone()).unwrap()
}

/// Asserts that the key is endorsed, and that its node signs statements with it.
async fn assert_in_use(cluster: &Cluster, key: &NodeKey) {
    let anchors = [cluster.authority("peer").certificate().clone()];
    let id = cluster.node(1).lines().cluster();
    assert_eq!(verify_endorsement(key, id, &anchors), Ok(()));
    let mut client = SessionServiceClient::new(cluster.dial_operator(1, key.node.0));
    let response = until("the node signs a statement", async || {
        let request = AttestDrillRequest {
            check: DrillCheck::Digests.into(),
            ..AttestDrillRequest::default()
        };
        client.attest_drill(request).await.ok()
    })
    .await;
    let (signed, _) = evidence::statements::parse(&response.into_inner().statement).unwrap();
    assert!(signed.signed_by_node(&PublicKey(key.public.0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn six_distinct_node_keys_stay_encrypted_and_survive_key_retirement_and_a_restart() {
    let mut cluster = Box::pin(Cluster::start()).await;
    let keys = registered(&cluster);
    let distinct: BTreeSet<[u8; 32]> = keys.iter().map(|key| key.public.0).collect();
    assert_eq!((keys.len(), distinct.len()), (6, 6));
    let listed = cluster.keys_at(1).await.unwrap().node_keys;
    assert_eq!(listed.len(), 6);
    for (key, listed) in keys.iter().zip(listed) {
        assert_in_use(&cluster, key).await;
        assert_eq!(listed.public_key, PublicKey(key.public.0).to_string());
    }

    cluster.rotate(3, Purpose::Seal).await;
    cluster.wait_for_re_encryption().await;
    cluster.retire_key(1).await.unwrap();
    let known = cluster.node_file(5, "data/keys.json");
    until("node 5 no longer needs key 1", async || {
        let is_needed = fs::read_to_string(&known).unwrap().contains("\"id\":1,");
        (!is_needed && stored(&cluster, 5).key == 3).then_some(())
    })
    .await;
    cluster.stop(5).await;
    let file = fs::read_to_string(cluster.key_file(5)).unwrap();
    let mut tables: Vec<&str> = file.split("[[key]]").collect();
    tables.remove(1);
    let without_1 = tables.join("[[key]]");
    cluster.install_key_file(&without_1, [5]);

    let associated = AssociatedData::node_key(cluster.node(1).lines().cluster(), NodeId(5));
    let keyring = Keyring::parse(&without_1).unwrap();
    let seed = keyring.decrypt(&stored(&cluster, 5), &associated).unwrap();
    let mut secrets = Secrets::default();
    secrets.add("node 5's signing key", seed.as_slice());
    let search = Search::new(&secrets);
    for path in tests::search::files(&cluster.node_file(5, "data")) {
        let found = search.find(&fs::read(&path).unwrap());
        assert!(found.is_empty(), "{}: {found:?}", path.display());
    }
    let metadata = fs::metadata(cluster.node_file(5, FILE)).unwrap();
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);

    cluster.restart(5).await;
    assert_in_use(&cluster, &keys[4]).await;
    assert_eq!(registered(&cluster), keys);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_key_is_endorsed_again_after_a_renewal_and_replaced_if_its_file_is_damaged() {
    let mut cluster = Cluster::small(Shape::OneNode).await;
    let first = registered(&cluster).remove(0);
    let validity = Validity {
        not_before: UnixMs(1_600_000_000_000),
        not_after: UnixMs(3_900_000_000_000),
    };
    let (id, node) = (cluster.node(1).lines().cluster(), NodeId(1));
    let peer_name = server::peer_name(node);
    let names = [peer_name.as_str(), SERVER_NAME, "localhost"];
    let authority = cluster.authority("peer");
    let issued = authority.issue_node(id, node, &names, &[], validity);
    let issued = issued.unwrap();
    cluster.write_node_files("node.pem", &issued.certificate_pem);
    cluster.write_node_files("node.key", &issued.key_pem);
    cluster.node(1).reload_certificates().await.unwrap();
    let renewed = until("the key is endorsed again", async || {
        let current = registered(&cluster).pop()?;
        (current.endorsement != first.endorsement).then_some(current)
    })
    .await;
    assert_eq!(renewed.public, first.public);
    assert_in_use(&cluster, &renewed).await;

    cluster.stop_node(1).await;
    cluster.write_node_files(FILE, "{");
    cluster.start_node(1).await.unwrap();
    let keys = until("a second key is registered", async || {
        let keys = registered(&cluster);
        (keys.len() == 2).then_some(keys)
    })
    .await;
    assert_eq!(keys[0], renewed);
    assert_in_use(&cluster, &keys[1]).await;
    cluster.end().await;
}
