//! Tests online key rotation: every node proves that it holds the new key, secrets are
//! re-encrypted, and the old key is retired (accounts.md, "Keys"; S22, S39).

use credential::keys::key_file::Purpose;
use domain::access::keys;
use domain::primitives::encoding;
use domain::{Actor, Command, Digest, NodeId};
use proto::admin::v1::AccountRow;
use proto::operator::v1::{Answer, KeyStage};
use proto::peer::v1 as peer;
use tests::cast::{CARD, CHAN, CHEUNG, LEE, OTP, WONG};
use tests::cluster::{refused, until};
use tests::import::verifier;
use tests::{By, Cluster};

/// Asserts that login by card, app and e-mail all work.
async fn assert_all_log_in(cluster: &Cluster) {
    cluster.with_card(&CHAN).await;
    cluster.with_app(&WONG).await;
    let by_mail = cluster.log_in(&LEE, LEE.otp_option(), OTP, By::Mail);
    by_mail.await.unwrap();
}

async fn set_up() -> Cluster {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.sets_up_mail(&LEE).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn s22_s39_key_rotation_waits_until_every_node_proves_that_it_holds_the_new_key() {
    let mut cluster = set_up().await;
    assert_all_log_in(&cluster).await;
    let unknown = cluster.use_key(3).await;
    assert_eq!(refused(unknown), "NO_SUCH_KEY");

    // Node 6 first lacks the key, then gets a different key with the same id.
    let file = cluster.with_new_key(3, Purpose::Seal);
    cluster.install_key_file(&file, 1..=5);
    cluster.announced(1, 3).await;
    until("five nodes have proved that they hold key 3", async || {
        (cluster.key(3).await.missing_node_ids == [6]).then_some(())
    })
    .await;
    assert_eq!(refused(cluster.use_key(3).await), "KEY_NOT_PROVED");
    let other = cluster.with_new_key(3, Purpose::Seal);
    assert_ne!(other, file);
    let founding = std::fs::read_to_string(cluster.key_file(6)).unwrap();
    cluster.install_key_file(&other, [6]);
    until("node 6 reports a problem with its key file", async || {
        let at_6 = cluster.keys_at(6).await.ok()?;
        (!at_6.file_problem.is_empty()).then_some(())
    })
    .await;
    assert_eq!(refused(cluster.use_key(3).await), "KEY_NOT_PROVED");
    assert_eq!(cluster.key(1).await.stage(), KeyStage::InUse);
    cluster.install_key_file(&founding, [6]);
    until("node 6 has dropped the wrong key", async || {
        let at_6 = cluster.keys_at(6).await.ok()?;
        at_6.file_problem.is_empty().then_some(())
    })
    .await;
    cluster.install_key_file(&file, [6]);
    let encrypted_before = cluster.key(1).await.sealed_count;
    assert!(encrypted_before > 10);
    cluster.put_to_use(3).await;
    let early = cluster.retire_key(3).await;
    assert_eq!(refused(early), "KEY_IN_USE");

    // Logins work during and after re-encryption.
    assert_all_log_in(&cluster).await;
    cluster.wait_for_re_encryption().await;
    assert_all_log_in(&cluster).await;
    assert_eq!(cluster.key(1).await.sealed_count, 0);
    assert!(cluster.key(3).await.sealed_count >= encrypted_before);
    cluster.agreed_digests().await;
    let retired = cluster.retire_key(1).await.unwrap();
    assert_eq!(retired.stage(), KeyStage::Retired);
    assert_all_log_in(&cluster).await;

    // A node cannot start without the active key, but can start without the retired one.
    let left = cluster.folder().join("nodes/5/data/keys.json");
    until("node 5 has recorded that key 1 is retired", async || {
        let left = std::fs::read_to_string(&left).unwrap();
        (!left.contains("\"id\":1,")).then_some(())
    })
    .await;
    cluster.stop(5).await;
    let refusal = start_with(&cluster, 5, &founding).await.unwrap_err();
    assert!(refusal.contains("does not hold key 3"), "{refusal}");
    let first = file.find("[[key]]").unwrap();
    let second = file[first + 1..].find("[[key]]").unwrap() + first + 1;
    let without_1 = format!("{}{}", &file[..first], &file[second..]);
    cluster.install_key_file(&without_1, [5]);
    cluster.restart(5).await;
    until("node 5 accepts its key file", async || {
        let at_5 = cluster.keys_at(5).await.ok()?;
        at_5.file_problem.is_empty().then_some(())
    })
    .await;
    cluster.agreed_digests().await;
    cluster.end().await;
}

/// Tries to start a stopped node with this key file. Returns the error message on failure.
async fn start_with(cluster: &Cluster, node: u64, file: &str) -> Result<(), String> {
    cluster.install_key_file(file, [node]);
    let path = cluster.folder().join(format!("nodes/{node}/node.toml"));
    let config = server::Config::read(&path).unwrap();
    match Box::pin(server::Node::start(config)).await {
        Ok(started) => {
            started.stop().await;
            Ok(())
        }
        Err(error) => Err(error.to_string()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_key_cannot_be_used_while_a_node_is_down() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.stop(5).await;
    let file = cluster.with_new_key(3, Purpose::Seal);
    cluster.install_key_file(&file, 1..=6);
    cluster.announced(1, 3).await;
    until(
        "the running nodes have proved that they hold key 3",
        async || (cluster.key(3).await.missing_node_ids == [5]).then_some(()),
    )
    .await;
    let status = cluster.use_key(3).await.unwrap_err();
    assert!(status.message().contains("node 5"), "{status:?}");
    assert_eq!(refused::<()>(Err(status)), "KEY_NOT_PROVED");
    cluster.restart(5).await;
    cluster.put_to_use(3).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_cannot_fake_proof_that_it_or_another_node_holds_a_key() {
    let cluster = Box::pin(Cluster::start()).await;
    let file = cluster.with_new_key(3, Purpose::Seal);
    cluster.install_key_file(&file, [1, 2, 3]);
    cluster.announced(1, 3).await;
    let leader = cluster.main_leader().await;
    let founding = cluster.node(1).lines().founding().cluster;
    let submit_proof = async |from: u64, named: u64, code: Digest| {
        let command = Command::Keys(keys::Command::Prove { key: 3, code });
        let message = peer::ProposeRequest {
            line: Some(peer::LineRef {
                node: 0,
                cluster: founding.0.to_vec().into(),
                line: Some(peer::line_ref::Line::Main(peer::MainLine::default())),
                epoch: 1,
            }),
            proposals: vec![peer::Proposal {
                actor: encoding::encode(&Actor::Node(NodeId(named))).into(),
                request: None,
                command: encoding::encode(&command).into(),
                deadline_ms: 5_000,
                address: None,
            }],
        };
        let mut responses = cluster
            .peer(from, leader)
            .propose(message)
            .await?
            .into_inner();
        responses.message().await
    };
    let guess = Digest::of("a guess", &[]);
    let other = submit_proof(6, 5, guess).await.unwrap_err();
    assert_eq!(other.code(), tonic::Code::PermissionDenied, "{other:?}");
    // A node can submit a false proof for itself, but the nodes that hold the key refute it.
    submit_proof(6, 6, guess).await.unwrap();
    until("the false proof is refuted", async || {
        let key = cluster.key(3).await;
        (key.refuted_node_ids == [6] && key.proved_node_ids == [1, 2, 3]).then_some(())
    })
    .await;
    // A proof copied from another node is refuted too.
    let state = cluster.node(1).lines().main().state();
    let copied = state.key(3).unwrap().proofs[&NodeId(1)];
    submit_proof(6, 6, copied).await.unwrap();
    until("the copied proof is refuted", async || {
        (cluster.key(3).await.refuted_node_ids == [6]).then_some(())
    })
    .await;
    assert_eq!(refused(cluster.use_key(3).await), "KEY_NOT_PROVED");
    cluster.install_key_file(&file, 4..=6);
    cluster.put_to_use(3).await;
    cluster.end().await;
}

/// Imports `count` accounts with cards, so that re-encryption takes many log entries.
async fn import_card_accounts(cluster: &Cluster, count: usize) {
    let verifier = verifier(CARD, cluster.params());
    let row = |index: usize| AccountRow {
        line: u32::try_from(index).unwrap() + 1,
        user_id: format!("C00001X{index}"),
        participant_id: "C00001".to_owned(),
        account_class: CHAN.class.into(),
        title: format!("Clerk {index}"),
        card_number: format!("X{index}"),
        card_verifier: verifier.clone(),
        ..AccountRow::default()
    };
    for part in (0..count).collect::<Vec<_>>().chunks(250) {
        let rows = part.iter().map(|index| row(*index)).collect();
        cluster.imports(Vec::new(), rows).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn re_encryption_continues_after_the_leader_stops() {
    let mut cluster = set_up().await;
    import_card_accounts(&cluster, 2_500).await;
    cluster.rotate(3, Purpose::Seal).await;
    let leader = cluster.main_leader().await;
    until("re-encryption is in progress", async || {
        let state = cluster.node(leader).lines().main().state();
        let (old, new) = (state.values_encrypted_by(1), state.values_encrypted_by(3));
        assert!(old > 0, "re-encryption finished before the first poll");
        (new > 0).then_some(())
    })
    .await;
    cluster.stop(leader).await;
    let next = cluster.main_leader().await;
    let state = cluster.node(next).lines().main().state();
    assert!(
        state.values_encrypted_by(1) > 0,
        "re-encryption finished before the leader changed"
    );
    cluster.wait_for_re_encryption().await;
    cluster.restart(leader).await;
    assert_eq!(cluster.key(1).await.sealed_count, 0);
    cluster.agreed_digests().await;
    assert_all_log_in(&cluster).await;
    cluster.retire_key(1).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_branch_keeps_serving_and_rolls_over_when_the_encryption_key_is_rotated_meanwhile() {
    let cluster = set_up().await;
    cluster.session_2().await;
    cluster.rotate(3, Purpose::Seal).await;
    cluster.wait_for_re_encryption().await;
    // The branch decrypts inherited values with the old key, and encrypts new ones with the new.
    assert_all_log_in(&cluster).await;
    let branch = cluster.branch_leader().await;
    let branch = cluster.node(branch).lines().branch().unwrap().state();
    assert!(branch.values_encrypted_by(1) > 0);
    assert_eq!(refused(cluster.retire_key(1).await), "BRANCH_OPEN");
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    cluster.agreed_digests().await;
    cluster.serves_at("2023-06-12 08:00").await;
    assert_all_log_in(&cluster).await;
    cluster.retire_key(1).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_keep_working_after_the_hmac_key_is_rotated() {
    let cluster = set_up().await;
    let before = cluster.key(2).await.checkpoint_key;
    assert_eq!(before.len(), 64);

    cluster.rotate(3, Purpose::Digest).await;
    let after = cluster.key(3).await.checkpoint_key;
    assert_ne!(before, after);
    assert_all_log_in(&cluster).await;
    assert_eq!(refused(cluster.retire_key(2).await), "KEY_IN_USE");
    let token = cluster.with_card(&CHEUNG).await;
    cluster.log_out(&token).await.unwrap();
    let kept = cluster.key(2).await;
    assert_eq!((kept.stage(), kept.checkpoint_key), (KeyStage::Old, before));
    cluster.agreed_digests().await;
    cluster.end().await;
}
