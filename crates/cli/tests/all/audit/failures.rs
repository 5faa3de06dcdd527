//! Tests `audit export` and `audit verify` when a node cannot provide its trail.

use std::fs;

use crate::cluster::{Cluster, until};
use crate::exit::{DONE, LOSS, PRE_CHECK};
use crate::failover::killed::{PrimaryState, promote};
use crate::operations::nodes::run_as_both_operators;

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

#[test]
fn verify_of_all_nodes_skips_a_removed_node() {
    let mut cluster = Cluster::start();
    cluster.wait_until_protected();
    run_as_both_operators(&cluster, &["node", "remove", "6", "--confirm", "6"]);
    cluster.kill(&[6]);
    let verify = ["audit", "verify", "--all-nodes"];
    let text = cluster.expect(&verify, DONE, &["skipped node 6: it is not a member"]);
    assert_eq!(text.matches("whole").count(), 5, "{text}");
}

#[test]
fn verify_of_all_nodes_fails_if_a_node_is_stale() {
    let cluster = Cluster::start();
    cluster.wait_until_protected();
    // The first approval freezes west, so its nodes respond but receive no more entries.
    until("alice approves", || {
        cluster.operator(&promote("alice", PrimaryState::Alive)).0 == DONE
    });
    let create = ["participant", "create", "C00082", "Late", "--node", "1"];
    cluster.expect(&create, LOSS, &[]);
    let verify = ["audit", "verify", "--all-nodes"];
    let text = cluster.expect(&verify, PRE_CHECK, &["node 4: stale", "--node 4"]);
    assert_eq!(text.matches("NOT VERIFIED: stale").count(), 3, "{text}");
    assert_eq!(text.matches("whole").count(), 3, "{text}");
    cluster.expect(&["audit", "verify", "--node", "4"], DONE, &["whole"]);
}
