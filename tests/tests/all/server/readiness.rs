//! A node's signed findings about its readiness for a failover, and about a branch's files.

use consensus::Proposal;
use domain::access::keys::{self, Reencrypted};
use domain::drill::statement::{Finding, Readiness};
use domain::{Actor, NodeId};
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::operator::v1::{Answer, AttestDrillRequest, DrillCheck};
use server::config::SmtpSecurity;
use tests::cluster::{Cluster, S2, Shape, until};
use tonic::Status;

use super::smtp::relay::{Fault, HANDSHAKE, ScriptedRelay};
use super::support::{
    EAST, WEST, advance, at, import_accounts, open, server_certificate, sessions, verifier,
    wait_for_branch,
};

async fn attest(cluster: &Cluster, node: u64, check: DrillCheck) -> Result<Finding, Status> {
    let request = AttestDrillRequest {
        check: check.into(),
        session: S2.to_owned(),
        log_id: None,
    };
    let response = sessions(cluster, node).attest_drill(request).await?;
    let (_, statement) = evidence::statements::parse(&response.into_inner().statement).unwrap();
    Ok(statement.finding)
}

async fn readiness(cluster: &Cluster) -> Readiness {
    let finding = attest(cluster, WEST, DrillCheck::Readiness).await.unwrap();
    let Finding::Readiness(found) = finding else {
        panic!("{finding:?}");
    };
    *found
}

/// Imports U1 and U2 with cards, and changes one byte of U1's stored verifier.
async fn import_and_damage(cluster: &Cluster) {
    let card_verifier = verifier("a card password");
    let rows = [1, 2].map(|number| AccountRow {
        line: number + 1,
        user_id: format!("U{number}"),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: "a user".to_owned(),
        card_number: format!("K{number}"),
        card_verifier: card_verifier.clone(),
        ..AccountRow::default()
    });
    import_accounts(cluster, rows.into()).await.unwrap();
    let main = cluster.node(EAST).lines().main();
    let state = main.read_state().await.unwrap();
    let (place, mut ciphertext) = {
        let (place, ciphertext) = state.to_reencrypt(u32::MAX).next().unwrap();
        (place, ciphertext.clone())
    };
    let (key, was) = (ciphertext.key, ciphertext.digest());
    ciphertext.bytes[0] ^= 1;
    let values = vec![Reencrypted {
        place,
        was,
        ciphertext,
    }];
    let proposal = Proposal {
        actor: Actor::Node(NodeId(EAST)),
        request: None,
        command: domain::Command::Keys(keys::Command::Reencrypt { key, values }),
        address: None,
    };
    main.propose(proposal).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_finds_a_damaged_secret_and_a_dead_relay_and_sends_no_mail() {
    let mut cluster = Cluster::prepared(Shape::TwoCentres);
    let relay = ScriptedRelay::start(&server_certificate(&cluster), SmtpSecurity::Tls).await;
    let table = format!(
        "[mail.smtp]\nhost = \"localhost\"\nport = {}\nsecurity = \"tls\"\n\
         anchors = \"anchors/peer.pem\"",
        relay.port
    );
    cluster.configure("", &table);
    cluster.start_prepared().await;
    import_and_damage(&cluster).await;
    open(&cluster).await;
    wait_for_branch(&cluster).await;

    let found = readiness(&cluster).await;
    assert_eq!((found.secrets.checked, found.secrets.failed), (2, 1));
    assert!(
        found.secrets.problems[0].starts_with("U1: cannot decrypt"),
        "{found:?}"
    );
    for tally in [&found.certificates, &found.cards, &found.mail] {
        assert!(tally.checked > 0 && tally.failed == 0, "{found:?}");
    }
    assert!(relay.connections() > 0 && relay.events("MAIL FROM").is_empty());

    relay.fail(HANDSHAKE, Fault::HangUp);
    let mail = readiness(&cluster).await.mail;
    assert!(
        mail.failed == 1 && mail.problems[0].contains("TLS handshake"),
        "{mail:?}"
    );
    let refused = attest(&cluster, EAST, DrillCheck::Readiness).await;
    assert!(refused.is_err(), "the primary does not run the branch");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_files_are_gone_after_the_rollover_and_a_leftover_is_listed() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    open(&cluster).await;
    wait_for_branch(&cluster).await;
    assert_eq!(
        readiness(&cluster).await.mail.checked,
        0,
        "mail goes to a folder"
    );
    let early = attest(&cluster, WEST, DrillCheck::BranchFiles).await;
    assert!(early.is_err(), "the branch is still running");
    until("the branch is confirmed", async || {
        let state = cluster.node(EAST).lines().main().state();
        state.plan(&S2.parse().unwrap())?.boundary?.digest
    })
    .await;
    advance(&cluster, at(23, 1)).await;
    until("the main line records the close", async || {
        let state = cluster.node(EAST).lines().main().state();
        state.plan(&S2.parse().unwrap())?.closed_at
    })
    .await;
    cluster.rolled_over(Answer::Waive).await;

    let files = async |node| match attest(&cluster, node, DrillCheck::BranchFiles).await {
        Ok(Finding::BranchFiles(found)) => Some(found),
        Ok(_) | Err(_) => None,
    };
    for (node, has_audit_trail) in [(EAST, None), (WEST, Some(true))] {
        until("the branch's files are gone", async || {
            let found = files(node).await?;
            (found.left.is_empty() && found.has_audit_trail == has_audit_trail).then_some(())
        })
        .await;
    }
    // The node knows nothing of this folder, so only a check of the disk finds it.
    let leftover = format!("wal/branch.{S2}.0123456789abcdef.e1");
    std::fs::create_dir(cluster.node(WEST).lines().data().join(&leftover)).unwrap();
    assert_eq!(files(WEST).await.unwrap().left, [leftover]);
    cluster.end().await;
}
