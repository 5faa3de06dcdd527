//! Checks that a node started on an older copy of its data folder exits and prints the next step.

use std::process::Command;

use crate::cluster::{Cluster, until};
use crate::exit::PRE_CHECK;

#[test]
fn node_on_an_older_data_folder_exits_and_rejoins_after_replacement() {
    let mut cluster = Cluster::start();
    cluster.wait_until_protected();
    let (data, copy) = (cluster.path("nodes/5/data"), cluster.path("copy"));
    cluster.kill(&[5]);
    let copied = Command::new("cp").arg("-a").args([&data, &copy]).status();
    assert!(copied.unwrap().success());
    cluster.spawn(&[5]);
    cluster.expect(&["participant", "create", "C00081", "A firm"], 0, &[]);
    let show = ["participant", "show", "C00081", "--node", "5"];
    until("node 5 has the participant", || {
        cluster.operator(&show).0 == 0
    });

    cluster.kill(&[5]);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    cluster.spawn(&[5]);
    let (code, log) = cluster.wait_for_exit(5);
    assert!(
        code == 1 && log.contains("is an older copy"),
        "{code}: {log}"
    );
    cluster.spawn(&[5]);
    let (code, log) = cluster.wait_for_exit(5);
    assert_eq!(code, PRE_CHECK, "{log}");
    assert!(log.contains("tidemark node replace 5"), "{log}");

    let replace = [
        "node",
        "replace",
        "5",
        "--reason",
        "old copy",
        "--confirm",
        "5",
    ];
    cluster.expect_two_approvals(&replace, 0, "done, 2 of 2");
    cluster.spawn(&[5]);
    until("node 5 is back", || cluster.operator(&show).0 == 0);
}
