//! Tests `audit export` and `audit verify` when a node cannot provide its trail.

use std::fs;

use crate::cluster::Cluster;
use crate::exit::PRE_CHECK;

#[test]
fn failed_export_keeps_the_old_file_and_verify_continues_past_a_dead_node() {
    let mut cluster = Cluster::start();
    let path = cluster.path("main.audit");
    let export = ["audit", "export", path.to_str().unwrap()];
    cluster.expect(&export, 0, &["rows"]);
    let earlier = fs::read(&path).unwrap();
    let unknown_line = [&export[..], &["--line", "nosuch"]].concat();
    cluster.expect(&unknown_line, PRE_CHECK, &[]);
    assert_eq!(fs::read(&path).unwrap(), earlier);

    cluster.kill(&[5]);
    let verify = ["audit", "verify", "--all-nodes"];
    let text = cluster.expect(&verify, PRE_CHECK, &["NOT VERIFIED", "node 5: "]);
    assert_eq!(text.matches("whole").count(), 5, "{text}");
}
