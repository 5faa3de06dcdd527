//! Runs nodes whose key file is wrapped under a key in SoftHSM.

use std::fs;
use std::process::Command;

use super::softhsm::{SoftHsm, spawn_nodes};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, until};
use crate::exit::{DONE, PRE_CHECK};
use crate::key_management::unwrapping::{
    FAILING, configure, distribute, initialise, node_file, wait_for_status,
};

const PIN_REJECTED: i32 = 9;

/// Returns a token with two keys, and a stopped cluster whose key file is wrapped under the first.
fn wrapped() -> (SoftHsm, Cluster) {
    let (hsm, cluster) = (SoftHsm::new(), initialise());
    hsm.add_token("east");
    hsm.add_aes_key("east", "wrap");
    hsm.add_aes_key("east", "other");
    let uri = hsm.uri("east", "wrap");
    let mut wrap = Command::new(TIDEMARK);
    wrap.args(["key", "wrap", "--name", "east", "--with", &uri, "--file"]);
    wrap.arg(node_file(&cluster, 1, "keys.toml"));
    let (code, text) = code_and_text(&wrap.env("SOFTHSM2_CONF", hsm.conf()).output().unwrap());
    assert_eq!(code, DONE, "{text}");
    distribute(&cluster);
    for node in [1, 2] {
        configure(&cluster, node, &uri);
    }
    (hsm, cluster)
}

fn start(hsm: &SoftHsm, cluster: &mut Cluster) {
    spawn_nodes(cluster, &hsm.conf(), &[]);
    assert!(cluster.ready());
}

/// Runs `doctor`, which makes each node unwrap again, and returns its report.
fn doctor(cluster: &Cluster) -> String {
    cluster.operator(&["doctor", "--all"]).1
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn wrong_pin_missing_token_and_wrong_key_each_stop_the_start_and_lose_nothing() {
    let (hsm, mut cluster) = wrapped();
    let keys = node_file(&cluster, 1, "keys.toml");
    let (before, pin) = (fs::read(&keys).unwrap(), fs::read(hsm.pin_file()).unwrap());
    let mut refused = |token: &str, object: &str, expected: i32, words: &str| {
        configure(&cluster, 1, &hsm.uri(token, object));
        let logged = cluster.log(1).len();
        cluster.spawn_in(&[1], &[("SOFTHSM2_CONF", hsm.conf().as_path())]);
        let (code, log) = cluster.wait_for_exit(1);
        assert_eq!(code, expected, "{log}");
        assert!(log[logged..].contains(words), "{log}");
        assert!(!log.contains("not-the-pin"), "{log}");
    };
    refused("absent", "wrap", PRE_CHECK, "token");
    refused("east", "other", PRE_CHECK, "wrong key");
    fs::write(hsm.pin_file(), "not-the-pin").unwrap();
    refused("east", "wrap", PIN_REJECTED, "PIN");

    fs::write(hsm.pin_file(), pin).unwrap();
    assert_eq!(fs::read(&keys).unwrap(), before);
    start(&hsm, &mut cluster);
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn token_that_disappears_raises_a_warning_until_it_returns() {
    let (hsm, mut cluster) = wrapped();
    start(&hsm, &mut cluster);
    hsm.unplug();
    cluster.expect(&["doctor"], PRE_CHECK, &["node 1 of east cannot unwrap"]);
    wait_for_status(&cluster, FAILING, true);
    cluster.expect(&["participant", "create", "C00081", "A firm"], DONE, &[]);
    hsm.plug_in();
    wait_for_status(&cluster, FAILING, false);
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn running_node_does_not_retry_a_rejected_pin_until_its_file_changes() {
    let (hsm, mut cluster) = wrapped();
    start(&hsm, &mut cluster);
    let pin = fs::read(hsm.pin_file()).unwrap();
    fs::write(hsm.pin_file(), "not-the-pin").unwrap();
    until("both nodes have stopped trying", || {
        let report = doctor(&cluster);
        report.contains("until the PIN file changes") && !report.contains("opens at")
    });
    // With the right PIN under the old modification time, any attempt would succeed.
    let modified = fs::metadata(hsm.pin_file()).unwrap().modified().unwrap();
    fs::write(hsm.pin_file(), &pin).unwrap();
    let file = fs::File::open(hsm.pin_file()).unwrap();
    file.set_modified(modified).unwrap();
    let report = doctor(&cluster);
    assert!(report.contains("until the PIN file changes"), "{report}");

    fs::write(hsm.pin_file(), pin).unwrap();
    wait_for_status(&cluster, FAILING, false);
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn node_reads_its_pin_from_a_systemd_credential() {
    let (hsm, mut cluster) = wrapped();
    let credentials = tempfile::tempdir().unwrap();
    fs::copy(hsm.pin_file(), credentials.path().join("hsm-pin")).unwrap();
    let uri = hsm.uri("east", "wrap");
    let (start, _) = uri.split_once("pin-source=").unwrap();
    for node in [1, 2] {
        configure(
            &cluster,
            node,
            &format!("{start}pin-source=credential:hsm-pin"),
        );
    }
    let environment = [("CREDENTIALS_DIRECTORY", credentials.path())];
    spawn_nodes(&mut cluster, &hsm.conf(), &environment);
    assert!(cluster.ready());
    let report = doctor(&cluster);
    assert!(
        report.contains("west: wrap east opens at node 2"),
        "{report}"
    );
}
