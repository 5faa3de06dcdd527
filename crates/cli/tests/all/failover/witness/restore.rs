//! Restores a witnessed cluster with a new witness and key sources, and lowers its protection.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::json;
use testkit::ports::free_address;

use super::harness::{
    EAST, WEST, Witness, as_bob, spawn, start, succeed, wait_for_epoch, wait_until_ready,
};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, tidemark, until, with};
use crate::exit::{DONE, LOSS, PRE_CHECK};

const LOWERS: &str = "this change lowers protection";

/// Runs `backup restore` into the folder of `new`, and returns its output.
fn restore(old: &Cluster, new: &Cluster, flags: &str) -> String {
    let line = format!(
        "backup restore {} --keys {} --init {} --port {} --by alice --reason test \
         --operators alice,bob,carol {flags}",
        old.path("last.backup").display(),
        old.path("nodes/1/keys.toml").display(),
        new.parent().join("cluster").display(),
        free_ports(),
    );
    let (code, text) = code_and_text(&tidemark(&line.split_whitespace().collect::<Vec<_>>()));
    assert_eq!(code, DONE, "{text}");
    text
}

/// Restores with a witness and wrapped keys, and starts the nodes and the witness.
fn start_restored(old: &Cluster) -> (Cluster, Witness) {
    // Retry, because another test may bind a free port first.
    for _ in 0..5 {
        let mut new = Cluster::empty(Path::new(TIDEMARK));
        let (hook, recovery) = (new.parent().join("kms"), new.parent().join("recovery.key"));
        fs::write(&hook, "#!/bin/sh\ntr A-Za-z N-ZA-Mn-za-m\n").unwrap();
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
        let flags = format!(
            "--witness automatic --witness-address {} --wrap east=hook:{hook} \
             --wrap west=hook:{hook} --wrap recovery=file:{}",
            free_address(),
            recovery.display(),
            hook = hook.display(),
        );
        restore(old, &new, &format!("{flags} --dry-run"));
        assert!(!recovery.exists());
        let text = restore(old, &new, &flags);
        assert!(text.contains("witness serve"), "{text}");
        assert!(!text.contains("has no witness"), "{text}");
        assert!(recovery.exists());
        let keys = fs::read_to_string(new.path("nodes/1/keys.toml")).unwrap();
        assert_eq!(custody::wraps(&keys).len(), 3);
        let witness = Witness::start(&new.path("witness"));
        spawn(&mut new, &[EAST, WEST]);
        if new.ready() {
            return (new, witness);
        }
    }
    panic!("no cluster came up on any ports");
}

/// Runs a command that must succeed and warn that automatic failover is off.
fn expect_warning(cluster: &Cluster, args: &[&str]) {
    let (code, text) = cluster.operator(args);
    assert!([DONE, LOSS].contains(&code), "{args:?}: {code}\n{text}");
    assert!(text.contains(LOWERS), "{args:?}\n{text}");
    assert!(text.contains("automatic failover is off"), "{text}");
}

#[test]
fn restored_cluster_fails_over_by_itself_and_warns_when_that_is_turned_off() {
    let (mut old, old_witness) = start("automatic", |_| ());
    let file = old.path("last.backup");
    let take = ["backup", "take", "--out", file.to_str().unwrap()];
    succeed(&old, &with(&take, &["--reason", "test"]));
    old.kill(&[EAST, WEST]);
    drop(old_witness);
    let unused = Cluster::empty(Path::new(TIDEMARK));
    for flags in ["--dry-run", "--dry-run --witness manual"] {
        let text = restore(&old, &unused, flags);
        assert!(text.contains("restore with --witness automatic"), "{text}");
    }

    let (mut cluster, _witness) = start_restored(&old);
    let signers = &wait_until_ready(&cluster, WEST)["standing_order_signers"];
    assert_eq!(*signers, json!(["alice", "bob", "carol"]));

    // The dry run, the first approval and the last one all warn.
    let manual = ["witness", "mode", "manual", "--reason", "test"];
    expect_warning(&cluster, &with(&manual, &["--dry-run"]));
    expect_warning(&cluster, &manual);
    expect_warning(&cluster, &as_bob(&manual));
    let sign = ["witness", "mode", "automatic", "--reason", "sign again"];
    let (_, text) = cluster.operator(&sign);
    assert!(!text.contains(LOWERS), "{text}");
    succeed(&cluster, &as_bob(&sign));

    let retire = ["caller", "retire", "operator/bob", "--reason", "test"];
    expect_warning(&cluster, &with(&retire, &["--dry-run"]));
    expect_warning(&cluster, &retire);
    until("both nodes refuse bob", || {
        cluster.operator(&as_bob(&["policy", "show"])).0 == PRE_CHECK
    });
    let refused = cluster.expect(&as_bob(&["policy", "show"]), PRE_CHECK, &["retired"]);
    assert!(!refused.contains("start the nodes"), "{refused}");

    succeed(&cluster, &sign);
    succeed(&cluster, &with(&sign, &["--as", "carol"]));
    wait_until_ready(&cluster, WEST);
    cluster.kill(&[EAST]);
    wait_for_epoch(&cluster, WEST, 2);
}
