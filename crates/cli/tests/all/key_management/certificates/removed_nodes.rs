//! `certificate renew --all` does not certify a removed node, whose key may be stolen.

use std::fs;

use crate::cluster::{ALL, Cluster, code_and_text, tidemark};
use crate::exit::{DONE, PRE_CHECK};
use crate::operations::nodes::run_as_both_operators;

/// Runs a certificate command on the cluster's folder, and returns the nodes that it certified.
#[track_caller]
fn certified(cluster: &Cluster, command: &[&str], code: i32, expected: &str) -> Vec<u64> {
    let read = |node: &u64| fs::read(cluster.path(&format!("nodes/{node}/node.pem"))).unwrap();
    let before = ALL.map(|node| read(&node));
    let dir = cluster.path("").display().to_string();
    let arguments = [&["certificate"], command, &["--dir", &dir]].concat();
    let (exit, text) = code_and_text(&tidemark(&arguments));
    assert!(
        exit == code && text.contains(expected),
        "exit {exit}: {text}"
    );
    let nodes = ALL.into_iter().zip(before);
    let changed = nodes.filter(|(node, old)| read(node) != *old);
    changed.map(|(node, _)| node).collect()
}

#[test]
fn new_peer_ca_does_not_certify_a_removed_node() {
    let mut cluster = Cluster::start();
    cluster.wait_until_protected();
    run_as_both_operators(&cluster, &["node", "remove", "6", "--confirm", "6"]);
    let (all, skipped) = (["renew", "--all"], "nodes/6: the node was removed");
    assert_eq!(certified(&cluster, &all, DONE, skipped), [1, 2, 3, 4, 5]);

    // An operator whose profile is not in the cluster folder leaves no marker.
    let marker = cluster.path("nodes/6/removed");
    fs::remove_file(&marker).unwrap();
    let profile = cluster.profile();
    let online = ["renew", "--all", "--profile", &profile];
    let dry_run = [&online[..], &["--dry-run"]].concat();
    assert!(certified(&cluster, &dry_run, DONE, skipped).is_empty() && !marker.exists());
    assert_eq!(certified(&cluster, &online, DONE, skipped), [1, 2, 3, 4, 5]);

    cluster.kill(&ALL);
    assert!(certified(&cluster, &online, PRE_CHECK, "").is_empty());
    certified(
        &cluster,
        &["rotate-ca", "begin", "--ca", "peer"],
        DONE,
        "added",
    );
    assert_eq!(certified(&cluster, &all, DONE, skipped), [1, 2, 3, 4, 5]);
    certified(
        &cluster,
        &["rotate-ca", "finish"],
        DONE,
        "old peer CA: removed",
    );
}
