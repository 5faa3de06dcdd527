//! Tests the smallest clusters: one node in each of two centres, and a single centre.

use crate::cluster::{Cluster, code_and_text, free_ports, repository, tidemark, until};
use crate::exit::{ALREADY, LOSS, PRE_CHECK, USAGE};

const CREATE: [&str; 4] = ["participant", "create", "C00081", "A firm"];
const SHOW: [&str; 3] = ["participant", "show", "C00081"];

fn two_node_cluster() -> Cluster {
    let demo = repository("deploy/demo/timetable.toml");
    Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&demo, &["--nodes", "1"])
    })
}

fn switchover(cluster: &Cluster, to: &str, node: &str) {
    let args = ["centre", "switchover", "--to", to, "--reason", "a drill"];
    let args = [&args[..], &["--confirm", to, "--node", node]].concat();
    // Retry: peer status can be a second old, and synchronous replication takes another second.
    until("the switchover is done", || {
        let (code, _) = cluster.operator(&args);
        code == 0 || code == ALREADY
    });
}

/// Waits until `centre` is the primary and serves the session that opened before the switchover.
fn wait_until_serving(cluster: &Cluster, centre: &str) {
    until("status shows the serving primary", || {
        let text = cluster.operator(&["status", "--nodes"]).1;
        let mut rows = text.lines().map(str::split_whitespace);
        rows.any(|row| row.take(3).eq([centre, "primary", "yes"]))
    });
}

#[test]
fn one_node_per_centre_passes_the_annex_and_switches_over_both_ways() {
    let cluster = two_node_cluster();
    let (code, text) = cluster.annex().end();
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("PASS  100 steps, 9 proofs"), "{text}");
    cluster.expect(&CREATE, 0, &[]);
    switchover(&cluster, "west", "1");
    wait_until_serving(&cluster, "west");
    cluster.expect(&SHOW, 0, &["A firm"]);
    switchover(&cluster, "east", "2");
    wait_until_serving(&cluster, "east");
    cluster.expect(&SHOW, 0, &["A firm"]);
    // Ignore the exit code: other checks depend on the test machine.
    let text = cluster.operator(&["doctor", "--all"]).1;
    assert!(text.contains("all 2 nodes can reach each other"), "{text}");
}

#[test]
fn one_node_per_centre_supports_promotion_and_reinstatement() {
    let mut cluster = two_node_cluster();
    cluster.wait_until_protected();
    cluster.expect(&CREATE, 0, &[]);
    cluster.kill(&[1]);
    let promote = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let promote = [&promote[..], &["--reason", "the east is lost"]].concat();
    let both = ["--accept-loss", "unknown", "--accept-split-brain"];
    let promote = [&promote[..], &both].concat();
    cluster.expect(&promote, 0, &["1 of 2"]);
    let second = [&promote[..], &["--as", "bob"]].concat();
    cluster.expect(&second, LOSS, &["west is the primary"]);
    cluster.expect(&[&SHOW[..], &["--node", "2"]].concat(), 0, &["A firm"]);
    cluster.spawn(&[1]);
    until("the old primary has stopped", || {
        let text = cluster.operator(&["status", "--nodes", "--node", "1"]).1;
        text.contains("has stopped: west was promoted")
    });
    let back = ["centre", "reinstate", "--centre", "east", "--node", "2"];
    let back = [&back[..], &["--confirm", "east", "--reason", "repaired"]].concat();
    cluster.expect_two_approvals(&back, LOSS, "done, and the data is protected again");
    switchover(&cluster, "east", "2");
    cluster.expect(&[&SHOW[..], &["--node", "1"]].concat(), 0, &["A firm"]);
}

/// A timetable that uses only the primary centre.
pub(crate) const SINGLE_CENTRE_TIMETABLE: &str = r#"
[[weekly]]
id = "day"
weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
opens = "08:00"
closes = "20:00"
"#;

#[test]
fn single_centre_serves_and_reports_that_it_has_no_secondary() {
    let folder = tempfile::tempdir().unwrap();
    let timetable = folder.path().join("timetable.toml");
    std::fs::write(&timetable, SINGLE_CENTRE_TIMETABLE).unwrap();
    let flags = ["--single-centre", "--nodes", "1"];
    let mut cluster = Cluster::start_nodes(&[1], || Cluster::initialise_with(&timetable, &flags));
    let login = "do.login = { person = \"chan\", option = \"ccms-smartcard-online-and-reports\", \
                 password = \"card\", factor = \"card\" }";
    let login = format!("at = \"2023-06-12 08:01\"\n{login}");
    cluster.run_steps(&["do.import = {}", &login]);
    // With no secondary to wait for, a write exits with 0 and is not reported as degraded.
    cluster.expect(&CREATE, 0, &[]);
    let alone = "replication none: east is the only centre";
    cluster.expect(&["status", "--nodes"], 0, &["OK", alone]);
    // Ignore the exit code: other checks depend on the test machine.
    let text = cluster.operator(&["doctor", "--all"]).1;
    assert!(text.contains("none: east is the only centre"), "{text}");

    let west = ["--to", "west", "--confirm", "west", "--reason", "a drill"];
    let switchover = [&["centre", "switchover"][..], &west].concat();
    cluster.expect(&switchover, PRE_CHECK, &["there is no centre west"]);
    let promote = [&["centre", "promote"][..], &west].concat();
    cluster.expect(&promote, USAGE, &["no node in west"]);
    let east = ["--to", "east", "--confirm", "east", "--reason", "a drill"];
    let promote = [&["centre", "promote"][..], &east].concat();
    cluster.expect(&promote, ALREADY, &["east is the primary"]);
    let demo = repository("deploy/demo/timetable.toml");
    let calendar = ["calendar", "set", demo.to_str().unwrap()];
    let (code, text) = cluster.operator(&calendar);
    assert!(
        code != 0 && text.contains("there is no centre west"),
        "{code}: {text}"
    );

    cluster.kill_and_start(&[1]);
    assert!(cluster.ready());
    cluster.expect(&SHOW, 0, &["A firm"]);
}

#[test]
fn init_rejects_a_timetable_that_names_an_unknown_centre() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, port) = (folder.path().join("cluster"), free_ports().to_string());
    let demo = repository("deploy/demo/timetable.toml");
    let (dir, demo) = (dir.to_str().unwrap(), demo.to_str().unwrap());
    let init = ["init", "--dir", dir, "--port", &port, "--single-centre"];
    let output = tidemark(&[&init[..], &["--timetable", demo]].concat());
    let (code, text) = code_and_text(&output);
    assert_eq!(code, PRE_CHECK, "{text}");
    assert!(text.contains("there is no centre west"), "{text}");
}
