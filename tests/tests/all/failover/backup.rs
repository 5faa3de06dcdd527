//! Restores a new cluster from a backup taken under load. Logins must work as before. Old tokens,
//! one-time codes and the old cluster's certificates must not.

use std::fs;
use std::path::Path;

use consensus::storage::export::{self, Start};
use credential::keys::keyring::Keyring;
use domain::State;
use domain::topology::backup::Backup;
use proto::auth::v1::verify_factor_request::Factor;
use proto::peer::v1::GetNodeStatusRequest;
use proto::peer::v1::peer_service_client::PeerServiceClient;
use tests::cast::{CHAN, CHEUNG, LEE, OTP, WONG};
use tests::cluster::{refused, settled, until};
use tests::{By, Cluster};
use tidemark::exit::Exit;

/// Decrypts a backup with the cluster's key file. Returns its metadata and state.
fn decrypt_backup(cluster: &Cluster, file: &[u8]) -> (Backup, State) {
    let keys = fs::read_to_string(cluster.key_file(1)).unwrap();
    let keys = Keyring::parse(&keys).ok().unwrap();
    let reader = credential::backup::BackupReader::open(&keys, file)
        .ok()
        .unwrap();
    let backup = reader.backup().clone();
    let image = consensus::storage::image::read_from(Path::new("backup"), reader).unwrap();
    assert_eq!(image.digests, backup.digests);
    (backup, image.state)
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_taken_under_load_restores_into_a_working_cluster() {
    let old = Box::pin(Cluster::start()).await;
    old.serves_at("2023-06-10 18:00").await;
    old.sets_up_app(&WONG).await;
    old.sets_up_mail(&LEE).await;
    let token = old.with_app(&WONG).await;
    let begun = old.begin(&old.front(), &LEE, LEE.otp_option(), OTP).await;
    let begun = begun.unwrap();
    let code = old.mailed(&LEE, "login-code").await;

    // Take backups while people log in.
    let mut files = Vec::new();
    let (_, ()) = tokio::join!(
        async {
            for reason in ["nightly", "before the release", "nightly"] {
                files.push(settled(|| old.backup(reason)).await.unwrap());
            }
        },
        async {
            for _ in 0..6 {
                old.with_card(&CHAN).await;
            }
        }
    );
    let file = files.pop().unwrap();
    let (backup, state) = decrypt_backup(&old, &file);
    // The backup's digests match every node's at the same log entry.
    for node in 1..=6 {
        let line = old.node(node).lines().main();
        assert_eq!(line.digests_at(backup.log), Some(backup.digests), "{node}");
    }
    assert_eq!(state.header().applied, backup.log);
    let kinds = old.audited_kinds().await;
    let recorded = kinds
        .iter()
        .find(|(kind, _)| normalise_kind(kind) == "backuptaken");
    assert_eq!(recorded.map(|(_, count)| *count), Some(3), "{kinds:?}");
    let without_reason = old.backup("").await;
    assert_eq!(refused(without_reason), "BAD_VALUES");

    let path = old.file("nightly.backup", &file);
    let new = old.restored(&path).await;
    let digests = new.agreed_digests().await;
    assert_eq!(digests.account, backup.digests.account.to_string());
    assert_ne!(new.profile().cluster(), old.profile().cluster());

    // Tokens and pending logins are invalid in the new cluster. The token still works in the old.
    new.serves_at("2023-06-10 18:30").await;
    assert!(old.is_valid(&token, token.scope()).await);
    new.wait_until_invalid(&token).await;
    let factor = Factor::Code(code.clone());
    let late = new.verify(&new.front(), &begun.login_id, factor).await;
    assert_eq!(refused(late), "CREDENTIALS_REJECTED");

    // Existing credentials work in the new cluster.
    let again = new.with_app(&WONG).await;
    assert!(new.is_valid(&again, again.scope()).await);
    new.with_card(&CHAN).await;
    let by_mail = settled(|| new.log_in(&LEE, LEE.otp_option(), OTP, By::Mail)).await;
    by_mail.unwrap();
    let wrong = new.log_in(&CHAN, CHAN.card_option(), "not it", By::Card);
    assert_eq!(refused(wrong.await), "CREDENTIALS_REJECTED");
    new.sets_up_app(&CHEUNG).await;

    // The audit trail continues from the backup's, and its first record names the source.
    let events = new.audit(&new.operators_at("east"), "main").await;
    let first = &events[0];
    assert_eq!(first.sequence, backup.audit.sequence);
    assert_eq!(normalise_kind(&first.kind), "restored");
    let record_text = format!("{first:?}");
    assert!(record_text.contains("operator/bob"), "{record_text}");
    assert!(
        record_text.contains(&backup.id.to_string()),
        "{record_text}"
    );
    assert!(
        record_text.contains(&old.profile().cluster().to_string()),
        "{record_text}"
    );

    // Replaying the log needs the restored image, and then gives the same digests.
    let log = new.export(4).await;
    let lacking = export::replay(&log, None).unwrap_err().to_string();
    assert!(lacking.contains("restored.image"), "{lacking}");
    let image = new.folder().join("nodes/4/restored.image");
    let replayed = export::replay(&log, Some(&image)).unwrap();
    assert_eq!(replayed.start, Start::Restored);
    let line = new.node(4).lines().main();
    assert_eq!(
        line.digests_at(replayed.last),
        Some(replayed.state.digests())
    );

    assert_old_certificates_rejected(&old, &new).await;
    new.end().await;
    old.end().await;
}

/// Normalises an event kind to lower-case letters only.
fn normalise_kind(kind: &str) -> String {
    let letters = kind.chars().filter(char::is_ascii_alphabetic);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Asserts that the old cluster's nodes and operators are rejected, even if they trust the new CA.
async fn assert_old_certificates_rejected(old: &Cluster, new: &Cluster) {
    let founding = new.node(1).lines().founding().clone();
    let address = founding.primary.nodes[0].address.clone();
    let text = |cluster: &Cluster, path: &str| fs::read_to_string(cluster.folder().join(path));
    let anchor = text(new, "ca/peer.pem").unwrap();
    let dial = |certificate: String, key: String, to: &str| {
        let tls = client::Tls::from_pem(&anchor, &certificate, &key, "www.ccass.com");
        tls.channel(to).unwrap()
    };
    let status_request = |cluster: &Cluster| GetNodeStatusRequest {
        cluster: cluster.profile().cluster().0.to_vec().into(),
    };
    let member = |owner: &Cluster| {
        let certificate = text(owner, "nodes/1/node.pem").unwrap();
        dial(
            certificate,
            text(owner, "nodes/1/node.key").unwrap(),
            &address,
        )
    };
    let mut theirs = PeerServiceClient::new(member(old));
    let result = theirs.get_node_status(status_request(new)).await;
    assert!(result.is_err(), "an old node's certificate was accepted");
    // A new node's request with the old cluster's id is rejected.
    let mut ours = PeerServiceClient::new(member(new));
    let wrong = ours.get_node_status(status_request(old)).await.unwrap_err();
    assert!(wrong.message().contains("cluster"), "{wrong:?}");
    assert!(ours.get_node_status(status_request(new)).await.is_ok());

    let operator = new.profile().nodes()[0].operator.clone();
    let status = |owner: &Cluster| {
        let certificate = text(owner, "operators/alice.pem").unwrap();
        let channel = dial(
            certificate,
            text(owner, "operators/alice.key").unwrap(),
            &operator,
        );
        async move {
            let request = proto::operator::v1::GetStatusRequest::default();
            proto::operator::v1::cluster_service_client::ClusterServiceClient::new(channel)
                .get_status(request)
                .await
        }
    };
    assert!(
        status(old).await.is_err(),
        "an old operator's certificate was accepted"
    );
    assert!(status(new).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_node_refuses_to_start_with_a_missing_altered_or_foreign_restore_image() {
    let mut old = Box::pin(Cluster::start()).await;
    let first = settled(|| old.backup("one")).await.unwrap();
    old.serves_at("2023-06-10 18:00").await;
    let second = settled(|| old.backup("another")).await.unwrap();
    let (first, second) = (old.file("1.backup", &first), old.file("2.backup", &second));
    let folder = tempfile::tempdir().unwrap();
    let other = folder.path().join("other");
    assert_eq!(old.restore(&first, &other).await, Exit::Done);
    assert_eq!(old.restore(&first, &other).await, Exit::PreCheck);
    let mut new = old.restored(&second).await;
    old.stop(6).await;
    new.stop(6).await;
    let node = new.folder().join("nodes/6");
    let image = node.join("restored.image");
    let whole = fs::read(&image).unwrap();

    // The node does not start if the image is missing, altered or from another backup.
    fs::remove_file(&image).unwrap();
    assert!(start_error(&node).await.contains("restored.image"));
    let mut altered = whole.clone();
    altered[whole.len() / 2] ^= 1;
    fs::write(&image, &altered).unwrap();
    assert!(start_error(&node).await.contains("damaged"));
    fs::copy(other.join("nodes/6/restored.image"), &image).unwrap();
    assert!(start_error(&node).await.contains("not what was asked for"));
    fs::write(&image, &whole).unwrap();

    // It does not start on the old cluster's data folder either.
    let data = node.join("data");
    fs::rename(&data, node.join("mine")).unwrap();
    fs::rename(old.folder().join("nodes/6/data"), &data).unwrap();
    let refusal = start_error(&node).await;
    assert!(
        refusal.contains("check that the file belongs to this cluster"),
        "{refusal}"
    );
    fs::remove_file(data.join("keys.json")).unwrap();
    let refusal = start_error(&node).await;
    assert!(
        refusal.contains("belongs to node 6 of cluster"),
        "{refusal}"
    );
    fs::remove_dir_all(&data).unwrap();
    fs::rename(node.join("mine"), &data).unwrap();

    new.restart(6).await;
    until("node 6 has caught up", async || {
        let state = new.node(6).lines().main().state();
        state.founding().is_some().then_some(())
    })
    .await;
    new.agreed_digests().await;
    new.end().await;
    old.end().await;
}

/// Starts the node in this folder, which must fail, and returns the error message.
async fn start_error(node: &Path) -> String {
    let config = server::Config::read(&node.join("node.toml")).unwrap();
    match Box::pin(server::Node::start(config)).await {
        Ok(started) => {
            started.stop().await;
            panic!("the node started, but should have failed")
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_a_backup_of_a_paused_main_line_abandons_the_session() {
    let old = Box::pin(Cluster::start()).await;
    old.serves_at("2023-06-10 18:00").await;
    old.sets_up_app(&WONG).await;
    old.session_2().await;
    let on_branch = old.with_app(&WONG).await;
    let file = settled(|| old.backup("in the middle of a drill"))
        .await
        .unwrap();
    let (backup, state) = decrypt_backup(&old, &file);
    assert!(state.header().paused_for.is_some());
    let path = old.file("drill.backup", &file);
    let new = old.restored(&path).await;
    let header = new.node(1).lines().main().state().header().clone();
    assert_eq!((header.paused_for, header.current), (None, None));
    assert!(header.clock >= backup.clock);
    let kinds = new.audited_kinds().await;
    assert!(
        kinds
            .keys()
            .any(|kind| normalise_kind(kind) == "sessionabandoned")
    );
    new.wait_until_invalid(&on_branch).await;
    let listed = new.sessions().await;
    let s2 = listed.iter().filter_map(|entry| entry.session.as_ref());
    let s2: Vec<_> = s2.filter(|one| one.session == tests::cluster::S2).collect();
    let stage = s2[0].stage();
    assert_eq!(stage, proto::operator::v1::PlanStage::Abandoned);
    // Monday's session opens.
    new.serves_at("2023-06-12 08:00").await;
    let _token = new.with_app(&WONG).await;
    new.end().await;
    old.end().await;
}
