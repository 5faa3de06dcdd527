//! Evidence bundles from real nodes, verified offline by the built binary.

use std::time::Duration;

use drill::report::{Subject, publish};
use evidence::run::RunRecord;
use serde_json::Value;
use tidemark::args::Connection;

use crate::audit::{at_drill_time, drill};
use crate::cluster::{Cluster, code_and_text, tidemark, with};
use crate::exit::{MISMATCH, USAGE};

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

#[test]
fn session_bundle_signature_is_valid_until_the_file_is_altered() {
    let cluster = Cluster::start_nodes(&[1, 2], || at_drill_time("1"));
    drill(&cluster);
    let connection = Connection {
        profile: cluster.profile().into(),
        operator: None,
        node: None,
        timeout: Duration::from_secs(30),
    };
    let (subject, dir) = (
        Subject::Session("S2-2023-06-10".to_owned()),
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
