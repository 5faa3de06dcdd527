//! Evidence bundles from real nodes, verified offline by the built binary.

use std::time::Duration;

use drill::report::{Subject, publish};
use drill::statements::Attestors;
use evidence::run::RunRecord;
use serde_json::Value;
use tidemark::args::Connection;

use crate::audit::{at_drill_time, drill};
use crate::cluster::{ALL, Cluster, code_and_text, tidemark, until_ok, with};
use crate::exit::{DONE, MISMATCH, USAGE};

/// Runs `centre report`, and returns its `report.json`. The bundle must verify with the same result.
pub(crate) fn centre_report(cluster: &Cluster, more: &[&str], code: i32) -> Value {
    let (dir, again) = (cluster.path("evidence"), cluster.path("verified"));
    let command = ["centre", "report", "--dir", dir.to_str().unwrap()];
    cluster.expect(&with(&command, more), code, &["signature: valid"]);
    let report: Value =
        serde_json::from_slice(&std::fs::read(dir.join("report.json")).unwrap()).unwrap();
    let bundle = dir.join("evidence.tmk");
    let verify = [
        "drill",
        "verify",
        bundle.to_str().unwrap(),
        "--dir",
        again.to_str().unwrap(),
    ];
    let (verified, text) = code_and_text(&tidemark(&with(
        &verify,
        &["--key", report["key"].as_str().unwrap()],
    )));
    assert_eq!(verified, code, "{text}");
    for name in ["report.html", "report.json", "junit.xml"] {
        let [first, second] = [&dir, &again].map(|dir| std::fs::read(dir.join(name)).unwrap());
        assert!(first == second, "{name} differs when it is generated again");
    }
    report
}

const SESSION: &str = "S2-2023-06-10";

/// Publishes the session's bundle with the nodes' statements, and verifies it against their CA.
fn assert_six_endorsed_signers(cluster: &Cluster, connection: &Connection) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (subject, dir) = (Subject::Session(SESSION.to_owned()), cluster.path("signed"));
    let collect = async || {
        let nodes = Attestors::new(connection, SESSION, connection.timeout).unwrap();
        let all = [
            Box::pin(nodes.boundary("west")).await,
            Box::pin(nodes.discards("west")).await,
            Box::pin(nodes.initiations()).await,
            Box::pin(nodes.agreement()).await,
        ];
        let statements = all.into_iter().flat_map(|one| one.unwrap().statements);
        let run = RunRecord {
            statements: statements.collect(),
            ..RunRecord::default()
        };
        let published = Box::pin(publish(connection, &subject, &run, &dir)).await;
        published.unwrap()
    };
    let mut key = String::new();
    // Nodes register their keys in the background.
    until_ok("six nodes to sign with their own keys", || {
        let assessment = runtime.block_on(collect());
        key.clone_from(&assessment.key);
        let lines = &assessment.signers.lines;
        let is_partial = lines.iter().any(|(label, _)| *label == "Shared key only");
        let is_whole = assessment.signers.signers.len() == 6 && !is_partial;
        is_whole.then_some(()).ok_or(format!("{lines:?}"))
    });

    let bundle = dir.join("evidence.tmk");
    let verify = ["drill", "verify", bundle.to_str().unwrap(), "--key", &key];
    let (code, text) = code_and_text(&tidemark(&verify));
    assert_eq!(
        (code, text.matches("signer: node ").count()),
        (DONE, 6),
        "{text}"
    );
    assert!(text.contains("rests on the cluster key"), "{text}");
    for (flag, file, expected, words) in [
        ("--node-ca", "ca/peer.pem", DONE, "each key is endorsed"),
        ("--node-ca", "ca/card.pem", MISMATCH, "key is not endorsed"),
        (
            "--timestamp-ca",
            "ca/peer.pem",
            MISMATCH,
            "has no timestamp",
        ),
    ] {
        let file = cluster.path(file);
        let command = with(&verify, &[flag, file.to_str().unwrap()]);
        let (code, text) = code_and_text(&tidemark(&command));
        assert!(code == expected && text.contains(words), "{text}");
    }
}

#[test]
fn session_bundle_signature_is_valid_until_the_file_is_altered() {
    let cluster = Cluster::start_nodes(&ALL, || at_drill_time("3"));
    drill(&cluster);
    let connection = Connection {
        profile: cluster.profile().into(),
        operator: None,
        node: None,
        timeout: Duration::from_secs(30),
    };
    assert_six_endorsed_signers(&cluster, &connection);
    let (subject, dir) = (
        Subject::Session(SESSION.to_owned()),
        cluster.path("evidence"),
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let published = runtime.block_on(publish(&connection, &subject, &RunRecord::default(), &dir));
    let assessment = published.unwrap();
    // One claim fails despite the valid signature: no drill runner collected the nodes' proofs.
    let failed = assessment.claims.iter().filter(|claim| !claim.holds());
    assert_eq!(
        Vec::from_iter(failed.map(|claim| claim.id.as_str())),
        ["statements"]
    );
    assert!(
        assessment
            .claims
            .iter()
            .any(|claim| claim.id == "branch-origin")
    );
    cluster.expect(&["key", "list"], 0, &[&assessment.key]);

    let path = dir.join("evidence.tmk");
    let verify = ["drill", "verify", path.to_str().unwrap()];
    assert_eq!(code_and_text(&tidemark(&verify)).0, USAGE);
    let verify = with(&verify, &["--key", &assessment.key]);
    let (code, text) = code_and_text(&tidemark(&verify));
    assert!(
        code == MISMATCH && text.contains("signature: valid"),
        "{text}"
    );
    for (cluster, expected) in [
        (
            assessment.cluster.as_str(),
            format!("cluster: {} (", assessment.cluster),
        ),
        (
            "00000000-0000-0000-0000-000000000000",
            "not of 00000000-".to_owned(),
        ),
    ] {
        let (code, text) = code_and_text(&tidemark(&with(&verify, &["--cluster", cluster])));
        assert!(code == MISMATCH && text.contains(&expected), "{text}");
    }
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let (code, text) = code_and_text(&tidemark(&verify));
    assert!(
        code == MISMATCH && text.contains("the file was altered"),
        "{text}"
    );
}
