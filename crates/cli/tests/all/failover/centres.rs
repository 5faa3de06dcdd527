//! Tests the `centre` commands that move the primary, on six processes (replication.md,
//! "Switchover", "Promotion").

use crate::cluster::{Cluster, code_and_text, tidemark, until};
use crate::drill_runs::evidence::centre_report;
use crate::exit::{ALREADY, LOSS, PRE_CHECK, REFUSED, USAGE};

fn switchover<'a>(to: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let args = ["centre", "switchover", "--to", to, "--reason", "a drill"];
    [&args[..], more].concat()
}

fn promote<'a>(more: &[&'a str]) -> Vec<&'a str> {
    let args = ["centre", "promote", "--to", "west", "--confirm", "west"];
    [&args[..], &["--reason", "the east is lost"], more].concat()
}

#[test]
fn primary_moves_by_switchover_and_by_promotion_after_a_centre_is_lost() {
    let mut cluster = Cluster::start();
    let create = |firm: &'static str| ["participant", "create", firm, "A firm"];
    cluster.wait_until_protected();
    cluster.expect(&create("C00081"), 0, &[]);

    // A dry run performs all checks. A real switchover requires `--confirm`.
    let dry = switchover("west", &["--dry-run"]);
    // Peer status can be one second old, and this cluster has just started.
    until("all switchover checks pass", || {
        cluster.operator(&dry).0 == 0
    });
    cluster.expect(&dry, 0, &["PLAN", "LAG", "DIGESTS", "nothing was changed"]);
    cluster.expect(&switchover("west", &[]), USAGE, &["--confirm west"]);
    let nowhere = switchover("north", &["--confirm", "north"]);
    cluster.expect(&nowhere, PRE_CHECK, &["there is no centre north"]);
    let west = switchover("west", &["--confirm", "west"]);
    cluster.expect(&west, 0, &["west is the primary"]);
    cluster.expect(&west, ALREADY, &["west is the primary"]);
    cluster.expect(&create("C00082"), 0, &[]);
    cluster.wait_until_protected();
    let east = switchover("east", &["--confirm", "east"]);
    cluster.expect(&east, 0, &["east is the primary"]);
    cluster.wait_until_protected();
    for (skip, primary) in [("0", "east"), ("1", "west")] {
        let report = centre_report(&cluster, &["--skip", skip, "--rpo", "0s"], 0);
        assert_eq!(report["plan"][0][1], primary, "{report}");
    }
    // No session was due, so nobody waited, and no target could have been missed.
    let report = centre_report(&cluster, &["--rto", "0s"], 0);
    let rto = report["claims"].as_array().unwrap().last().unwrap();
    assert!(
        rto["id"] == "rto" && rto["result"] == "NOT_TESTED",
        "{report}"
    );

    cluster.kill(&[1, 2, 3]);
    // A node counts as reachable for a few seconds after its last contact.
    until("east is unreachable", || {
        let output = cluster.operator(&promote(&["--dry-run"])).1;
        output.contains("east is unreachable")
    });
    let refused = cluster.expect(&promote(&[]), USAGE, &["unknown", "--accept-loss=unknown"]);
    assert!(refused.contains("promotion point: entry"), "{refused}");
    let zero = promote(&["--accept-loss", "0"]);
    cluster.expect(&zero, PRE_CHECK, &["zero data loss cannot be guaranteed"]);
    // Attempts that failed before an approval froze no node. An approved attempt freezes the nodes:
    // release them, then freeze them again with a new attempt.
    let release = ["centre", "release", "--centre", "west"];
    let dry = [&release[..], &["--dry-run"]].concat();
    cluster.expect(&dry, 0, &["no node is frozen", "nothing was changed"]);
    cluster.expect(&release, 0, &["no node was frozen"]);
    let unknown = promote(&["--accept-loss", "unknown"]);
    cluster.expect(&unknown, 0, &["1 of 2"]);
    // Run it twice, to show that a dry run changes nothing.
    for _ in 0..2 {
        cluster.expect(&dry, 0, &["would unfreeze node 4, 5, 6"]);
    }
    cluster.expect(&release, 0, &["4, 5, 6"]);
    cluster.expect(&unknown, 0, &["1 of 2"]);
    let other = promote(&["--accept-loss", "unknown", "--as", "bob"]);
    cluster.expect(&other, REFUSED, &["NOT_FENCED"]);
    let both = ["--accept-loss", "unknown", "--accept-split-brain"];
    cluster.expect(&promote(&both), 0, &["1 of 2"]);
    let second = promote(&[&both[..], &["--as", "bob"]].concat());
    cluster.expect(
        &second,
        LOSS,
        &[
            "west is the primary",
            "both centres may be serving",
            "recovery codes are void",
        ],
    );

    for firm in ["C00081", "C00082"] {
        cluster.expect(&["participant", "show", firm], 0, &["A firm"]);
    }
    cluster.expect(&create("C00083"), LOSS, &["C00083"]);
    // After a restart, the old primary reports that it has stopped.
    cluster.spawn(&[1, 2]);
    until("the old primary has stopped", || {
        let output = cluster.operator(&["status", "--nodes", "--node", "1"]).1;
        output.contains("has stopped: west was promoted, in epoch 2")
    });
    let there = ["participant", "show", "C00083", "--node", "5"];
    cluster.expect(&there, 0, &["A firm"]);
    // The new main line resumes after all its nodes restart.
    cluster.kill_and_start(&[4, 5, 6]);
    until("the new main line serves reads", || {
        cluster.operator(&there).0 == 0
    });
}

fn wait_until_protected(cluster: &Cluster) {
    until("replication is not degraded", || {
        let output = cluster.operator(&["status", "--nodes", "--node", "4"]).1;
        output.contains("main, epoch 2") && !output.contains("DEGRADED")
    });
}

/// The profile lists the old primary's nodes first, and commands must skip them. A command that
/// names such a node fails, and reports which centre is serving.
fn assert_commands_skip_the_stopped_primary(cluster: &Cluster) {
    let status = cluster.operator(&["status", "--nodes"]).1;
    assert!(!status.contains("NODE_OUTDATED"), "{status}");
    let create = ["participant", "create", "C00083", "Made at the west"];
    cluster.expect(&create, LOSS, &["C00083"]);
    let named = ["participant", "create", "C00084", "A firm", "--node", "1"];
    cluster.expect(
        &named,
        REFUSED,
        &["west has that role now", "CENTRE_NOT_SERVING"],
    );
}

#[test]
fn old_primary_is_reinstated_and_a_node_with_a_lost_disk_is_replaced() {
    let mut cluster = Cluster::start();
    cluster.wait_until_protected();
    let create = ["participant", "create", "C00081", "A firm"];
    cluster.expect(&create, 0, &[]);
    // The first approval freezes west, so east acknowledges the next write alone.
    let both = promote(&["--accept-loss", "unknown", "--accept-split-brain"]);
    let both = [&both[..], &["--node", "4"]].concat();
    cluster.expect(&both, 0, &["1 of 2"]);
    let alone = [
        "participant",
        "create",
        "C00082",
        "Acknowledged by east alone",
    ];
    cluster.expect(&alone, LOSS, &["C00082"]);
    cluster.kill(&[1, 2, 3]);
    cluster.expect(&both, 0, &["1 of 2"]);
    let second = [&both[..], &["--as", "bob"]].concat();
    cluster.expect(&second, LOSS, &["west is the primary"]);

    assert_eq!(
        centre_report(&cluster, &[], LOSS)["loss_list"],
        "not-listed"
    );

    // Reinstatement must read the entries that it drops, so it needs a majority of east's nodes.
    let reinstate = [
        "centre",
        "reinstate",
        "--centre",
        "east",
        "--reason",
        "a drill",
    ];
    let reinstate = [&reinstate[..], &["--confirm", "east", "--node", "4"]].concat();
    cluster.expect(&reinstate, PRE_CHECK, &["NOT_REINSTATED"]);
    cluster.spawn(&[1, 2, 3]);
    until("the old primary has stopped", || {
        [1, 2, 3].iter().all(|node| {
            let output = cluster.status(*node, &[]);
            code_and_text(&output)
                .1
                .contains("has stopped: west was promoted")
        })
    });
    assert_commands_skip_the_stopped_primary(&cluster);
    let out = cluster.path("dropped.json");
    let dry = ["--dry-run", "--out", out.to_str().unwrap()];
    let dry = [&reinstate[..], &dry].concat();
    let output = cluster.expect(&dry, 0, &["ParticipantSet", "nothing was changed"]);
    let named = |line: &&str| line.contains("C00082") && line.contains("operator/alice");
    assert_eq!(output.lines().filter(named).count(), 1, "{output}");
    assert!(
        !output.contains("C00081"),
        "a replicated write is listed as dropped: {output}"
    );
    let text = std::fs::read_to_string(&out).unwrap();
    let dropped = tests::record::listed(&text);
    let about: Vec<&str> = dropped.iter().map(|row| row.about.as_str()).collect();
    assert!(about.contains(&"C00082"), "{about:?}");
    let document: serde_json::Value = serde_json::from_str(&text).unwrap();
    let line = document["line"].as_str().unwrap().to_owned();
    assert_eq!(
        centre_report(&cluster, &[], LOSS)["loss_list"],
        "provisional"
    );
    // The exit code is `LOSS` because no secondary protects the writes yet.
    cluster.expect_two_approvals(&reinstate, LOSS, "3 of 3 nodes are back");
    let report = centre_report(&cluster, &[], LOSS);
    assert_eq!(report["loss_list"], "final", "{report}");
    assert_eq!(
        report["lost"][0]["account"], "participants/C00082",
        "{report}"
    );
    // The assessment showed account data, so it is recorded in the read log.
    let reads = ["audit", "list", "--line", "reads", "--node", "4"];
    cluster.expect(&reads, 0, &["AssessReinstatement", "reinstatement of east"]);
    // The dropped records are kept and remain readable.
    let kept = ["audit", "list", "--line", &line, "--node", "6"];
    cluster.expect(&kept, 0, &["ParticipantSet", "ProtectionDegraded"]);
    let log = cluster.path(&format!("nodes/6/data/audit/{line}/entries.log"));
    let (code, entries) = code_and_text(&tidemark(&["log", "list", log.to_str().unwrap()]));
    assert_eq!(code, 0, "{entries}");
    let words = ["SetParticipant", "operator/alice", "C00082"];
    let output = |line: &str| words.iter().all(|word| line.contains(word));
    assert!(entries.lines().any(output), "{entries}");
    let list = ["node", "list", "--node", "4"];
    cluster.expect(&list, 0, &["1001", "1002", "1003", "gone"]);
    cluster.expect(&reinstate, PRE_CHECK, &["east has no retired nodes"]);
    wait_until_protected(&cluster);

    // On each node, the new epoch's trail continues from the end of the old one.
    let verify = ["audit", "verify", "--all-nodes"];
    until("each node has the whole trail", || {
        cluster.operator(&verify).0 == 0
    });

    // A node that lost its disk reports this, and does not rejoin under its old id.
    cluster.kill(&[5]);
    std::fs::remove_dir_all(cluster.path("nodes/5/data")).unwrap();
    cluster.spawn(&[5]);
    until("node 5 logs the replace command", || {
        cluster.log(5).contains("tidemark node replace 5")
    });
    let replace = ["node", "replace", "5", "--reason", "its disk is lost"];
    let replace = [&replace[..], &["--node", "4"]].concat();
    cluster.expect(&replace, USAGE, &["--confirm 5"]);
    let confirmed = [&replace[..], &["--confirm", "5"]].concat();
    cluster.expect_two_approvals(&confirmed, 0, "done, 2 of 2");
    until("node 5 has caught up", || {
        let show = ["participant", "show", "C00081", "--node", "5"];
        cluster.operator(&show).0 == 0
    });
    cluster.expect(&list, 0, &["1005"]);

    // Switch back to east.
    wait_until_protected(&cluster);
    let east = ["--node", "4", "--confirm", "east"];
    until("the switchover is done", || {
        let (code, _) = cluster.operator(&switchover("east", &east));
        code == 0 || code == ALREADY
    });
    cluster.expect(
        &["participant", "show", "C00081", "--node", "1"],
        0,
        &["A firm"],
    );
}
