//! Two operators add, replace and remove the witness of a running cluster.

use std::fs;

use domain::topology::witness::Refusal;
use serde_json::{Value, json};
use testkit::ports::free_address;

use super::harness::{
    EAST, WEST, Witness, as_bob, create, initialise, start, status, succeed, wait_for,
    wait_for_epoch, wait_for_firm, wait_until_ready,
};
use crate::cluster::{Cluster, until_ok, with};
use crate::exit::{ALREADY, DONE, LOSS, PRE_CHECK};

/// Runs `witness init` for a folder in the cluster's. Returns the new witness's address and key.
fn init_witness(cluster: &Cluster, name: &str) -> (String, String) {
    let (folder, address) = (cluster.path(name), free_address().to_string());
    let init = ["witness", "init", "--dir", folder.to_str().unwrap()];
    let text = cluster.expect(&with(&init, &["--address", &address]), DONE, &[]);
    let mut words = text.split(|letter: char| !letter.is_ascii_hexdigit());
    let key = words.find(|word| word.len() == 64).expect("a key");
    (address, key.to_owned())
}

/// Waits until the change is valid, which needs the new witness to listen.
fn wait_until_valid(cluster: &Cluster, change: &[&str]) {
    until_ok("the dry run passes", || {
        let (code, text) = cluster.operator(&with(change, &["--dry-run"]));
        (code == DONE).then_some(()).ok_or(text)
    });
}

#[test]
fn witness_is_added_to_a_running_cluster_and_removed_again() {
    let mut cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&[]));
    cluster.wait_until_protected();
    let (address, key) = init_witness(&cluster, "third");
    let add = ["witness", "add", "--address", &address, "--key", &key];
    let add = with(&add, &["--mode", "automatic", "--reason", "a third site"]);
    // The witness is not running yet.
    cluster.expect(&add, PRE_CHECK, &[]);
    let witness = Witness::start(&cluster.path("third"));
    wait_until_valid(&cluster, &add);
    succeed(&cluster, &add);
    assert_eq!(status(&cluster, EAST), Some(Value::Null));
    succeed(&cluster, &as_bob(&add));
    let added = wait_until_ready(&cluster, WEST);
    assert_eq!(added["key"], key);
    assert_eq!(added["address"], address);
    assert_eq!(added["standing_order_signers"], json!(["alice", "bob"]));

    let remove = ["witness", "remove", "--reason", "the site closes"];
    cluster.expect(&remove, DONE, &[]);
    assert_eq!(status(&cluster, EAST).unwrap()["key"], key);
    cluster.expect(&as_bob(&remove), DONE, &[]);
    wait_for(&cluster, WEST, "the witness is removed", Value::is_null);
    cluster.expect(&remove, ALREADY, &[]);
    // The primary degrades without a grant again.
    drop(witness);
    cluster.kill(&[WEST]);
    cluster.expect(&create("C00081"), LOSS, &[]);
}

#[test]
fn witness_that_lost_its_data_is_refused_and_its_replacement_grants_a_promotion() {
    let (mut cluster, witness) = start("automatic", |_| ());
    let old = wait_until_ready(&cluster, WEST);
    drop(witness);
    fs::remove_dir_all(cluster.path("witness/data")).unwrap();
    let _emptied = Witness::start(&cluster.path("witness"));
    let went_back = Refusal::WentBack.to_string();
    for node in [EAST, WEST] {
        let refused = wait_for(&cluster, node, "the node refuses the witness", |witness| {
            let problem = witness["problem"].as_str();
            problem.is_some_and(|problem| problem.contains(&went_back))
        });
        assert!(refused["automatic_blocker"].is_string(), "{refused}");
    }
    // Service continues, and the secondary still protects it.
    cluster.expect(&create("C00081"), DONE, &[]);

    let (address, key) = init_witness(&cluster, "second");
    assert_ne!(old["key"], key);
    let _replacement = Witness::start(&cluster.path("second"));
    let replace = ["witness", "replace", "--address", &address, "--key", &key];
    let replace = with(&replace, &["--reason", "its disk is lost"]);
    wait_until_valid(&cluster, &replace);
    succeed(&cluster, &replace);
    assert_eq!(status(&cluster, EAST).unwrap()["key"], old["key"]);
    succeed(&cluster, &as_bob(&replace));
    let new = wait_until_ready(&cluster, WEST);
    assert_eq!(new["key"], key);
    assert_eq!(new["mode"], "automatic");

    cluster.kill(&[EAST]);
    wait_for_epoch(&cluster, WEST, 2);
    wait_for_firm(&cluster, WEST, "C00081");
}

#[test]
fn switchovers_stop_no_node_and_the_witness_follows_the_primary() {
    let (cluster, _witness) = start("automatic", |_| ());
    // The old leader's reads race with its handover, so switch several times.
    for (to, secondary) in [("west", EAST), ("east", WEST)].repeat(4) {
        let switch = ["centre", "switchover", "--to", to, "--confirm", to];
        succeed(&cluster, &with(&switch, &["--reason", "maintenance"]));
        wait_until_ready(&cluster, secondary);
    }
    cluster.expect(&create("C00081"), DONE, &[]);
}
