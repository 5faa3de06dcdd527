//! The primary loses both the witness and the secondary, and two operators resume it.

use std::fs;

use super::harness::{
    EAST, WEST, Witness, as_bob, create, start, status, succeed, wait_for, wait_for_epoch,
    wait_for_firm, wait_until_ready,
};
use crate::cluster::{Cluster, with};
use crate::exit::{DONE, LOSS, PRE_CHECK, REFUSED, UNKNOWN, USAGE};
use crate::failover::fence::{hook_calls, set_hook_exit_code, write_hook};

const OVERRIDE: [&str; 4] = ["witness", "override", "--reason", "two sites are lost"];

/// Starts a cluster in automatic mode, and kills everything but the primary.
fn lone_primary(configure: fn(&Cluster)) -> Cluster {
    let (mut cluster, witness) = start("automatic", configure);
    drop(witness);
    cluster.kill(&[WEST]);
    // This outlasts the longest `degrade_after_ms`.
    assert_stopped(&cluster, "C00071", "5s");
    cluster
}

fn configure_hook(cluster: &Cluster) {
    write_hook(&cluster.path("hook"));
    let file = cluster.path("nodes/1/node.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("fence_hook = \"../../hook\"\n{text}")).unwrap();
}

fn assert_stopped(cluster: &Cluster, firm: &str, timeout: &str) {
    let (code, text) = cluster.operator(&with(&create(firm), &["--timeout", timeout]));
    assert!([UNKNOWN, PRE_CHECK].contains(&code), "{code}: {text}");
    assert_eq!(status(cluster, EAST).unwrap()["overridden"], false);
}

/// Checks that the primary serves alone, and that the override ends only once both sites are back.
fn assert_resumed_until_both_return(cluster: &mut Cluster) {
    cluster.expect(&create("C00081"), LOSS, &[]);
    let overridden = status(cluster, EAST).unwrap();
    assert_eq!(overridden["overridden"], true, "{overridden}");
    assert!(overridden["automatic_blocker"].is_string(), "{overridden}");

    let _witness = Witness::start(&cluster.path("witness"));
    let alone = wait_for(cluster, EAST, "the witness knows", |it| {
        it["grant"] == "degrade"
    });
    assert!(alone["automatic_blocker"].is_string(), "{alone}");
    cluster.spawn(&[WEST]);
    wait_for_firm(cluster, WEST, "C00081");
    for node in [EAST, WEST] {
        wait_until_ready(cluster, node);
        wait_for_epoch(cluster, node, 1);
    }
    cluster.expect(&create("C00082"), DONE, &[]);
}

#[test]
fn lone_primary_stops_until_two_operators_accept_a_split_brain() {
    let mut cluster = lone_primary(|_| ());
    cluster.expect(&OVERRIDE, USAGE, &[]);
    let accept = with(&OVERRIDE, &["--accept-split-brain"]);
    succeed(&cluster, &accept);
    assert_stopped(&cluster, "C00072", "1s");
    succeed(&cluster, &as_bob(&accept));
    assert_resumed_until_both_return(&mut cluster);
}

#[test]
fn lone_primary_resumes_only_after_two_approvals_and_a_successful_fence_hook() {
    let mut cluster = lone_primary(configure_hook);
    let fence = with(&OVERRIDE, &["--fence"]);
    set_hook_exit_code(&cluster, "1");
    succeed(&cluster, &fence);
    assert_eq!(hook_calls(&cluster), "");

    cluster.expect(&as_bob(&fence), REFUSED, &["NOT_FENCED"]);
    assert_eq!(hook_calls(&cluster), "1 west\n");
    assert_stopped(&cluster, "C00072", "1s");

    set_hook_exit_code(&cluster, "0");
    succeed(&cluster, &as_bob(&fence));
    assert_eq!(hook_calls(&cluster), "1 west\n1 west\n");
    assert_resumed_until_both_return(&mut cluster);
}

#[test]
fn secondary_that_was_fenced_for_an_override_cannot_prove_that_nothing_was_lost_i12() {
    let mut cluster = lone_primary(configure_hook);
    let fence = with(&OVERRIDE, &["--fence"]);
    set_hook_exit_code(&cluster, "0");
    succeed(&cluster, &fence);
    succeed(&cluster, &as_bob(&fence));
    cluster.expect(&create("C00081"), LOSS, &[]);
    cluster.kill(&[EAST]);

    let _witness = Witness::start(&cluster.path("witness"));
    cluster.spawn(&[WEST]);
    wait_for(&cluster, WEST, "the witness believes in sync", |it| {
        it["grant"] == "none" && it["problem"].is_null()
    });
    let promote = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let (code, text) = cluster.operator(&with(&promote, &["--reason", "east is lost"]));
    assert_ne!(code, DONE, "{text}");
    assert!(text.contains("may have fenced them"), "{text}");
    wait_for_epoch(&cluster, WEST, 1);
}
