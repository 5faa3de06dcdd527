//! Replaces, adds and removes nodes in both centres under client load, with two approvals each
//! (S34; docs/runbooks/nodes.md). Then checks the clients' responses against I11 and I12.

use tests::cast::LAU;
use tests::cluster::{EAST, WEST};

use crate::administration::import::leader;
use crate::cluster::{Cluster, PRIMARY, code_and_text, free_ports, tidemark, until, until_ok};
use crate::exit::{LOSS, PRE_CHECK, USAGE};
use crate::grpc_clients::GrpcClients;

/// Waits until a dry run of the command passes, then runs it as both operators.
pub(crate) fn run_as_both_operators(cluster: &Cluster, args: &[&str]) {
    let args = [args, &["--reason", "a drill"]].concat();
    until_ok("the dry run passes", || {
        let (code, text) = cluster.operator(&[&args[..], &["--dry-run"]].concat());
        let passed = code == 0 && text.contains("nothing was changed");
        passed.then_some(()).ok_or(text)
    });
    for (who, word) in [("alice", "1 of 2"), ("bob", "done, 2 of 2")] {
        let (code, text) = cluster.operator(&[&args[..], &["--as", who]].concat());
        // While the secondary lags, the command succeeds with the exit code `LOSS`.
        let is_done = [0, LOSS].contains(&code) && text.contains(word);
        assert!(is_done, "{args:?}\n{text}");
    }
}

/// Waits until the centre's node count is `nodes` (such as "3/3") and replication is not degraded.
fn wait_for_nodes(cluster: &Cluster, centre: &str, nodes: &str) {
    until_ok("the centre has the expected node count", || {
        let (_, text) = cluster.operator(&["status", "--nodes", "--timeout", "2s"]);
        let mut rows = text.lines().map(str::split_whitespace);
        let has_count = rows.any(|mut row| row.next() == Some(centre) && row.nth(2) == Some(nodes));
        let is_healthy = has_count && !text.contains("DEGRADED");
        is_healthy.then_some(()).ok_or(text)
    });
}

/// Kills a node, deletes its data, and replaces it.
fn replace_node(cluster: &mut Cluster, node: u64) {
    cluster.kill(&[node]);
    std::fs::remove_dir_all(cluster.path(&format!("nodes/{node}/data"))).unwrap();
    let name = node.to_string();
    run_as_both_operators(cluster, &["node", "replace", &name, "--confirm", &name]);
    cluster.spawn(&[node]);
}

/// Runs `node prepare` in the cluster's folder, to create the files for a new node.
pub(crate) fn prepare_node(
    cluster: &Cluster,
    node: &str,
    centre: &str,
    port: u32,
) -> (i32, String) {
    let (dir, port) = (cluster.path(""), port.to_string());
    let dir = dir.to_str().unwrap();
    let prepare = ["node", "prepare", "--dir", dir, "--node", node];
    let at = ["--host", "127.0.0.1", "--port", &port];
    let prepare = [&prepare[..], &["--centre", centre], &at].concat();
    code_and_text(&tidemark(&prepare))
}

/// Prepares and starts a new node, checks that it waits for registration, and adds it.
pub(crate) fn add_node(cluster: &mut Cluster, node: u64, centre: &str) {
    let (name, port) = (node.to_string(), free_ports());
    let (code, text) = prepare_node(cluster, &name, centre, port);
    assert_eq!(code, 0, "{text}");
    let next = format!("tidemark node add {name} --centre {centre}");
    assert!(text.contains(&next), "{text}");
    cluster.spawn(&[node]);
    until("the new node waits for registration", || {
        cluster.log(node).contains("register it")
    });
    let address = format!("127.0.0.1:{}", port + 3);
    let add = ["node", "add", &name, "--centre", centre];
    run_as_both_operators(cluster, &[&add[..], &["--address", &address]].concat());
}

/// Checks that mistaken commands are rejected. Node 7 must have been added and node 6 removed.
fn assert_mistakes_are_rejected(cluster: &Cluster) {
    for (node, code, word) in [
        ("1000", USAGE, "from 1 to 999"),
        ("7", PRE_CHECK, "already exists"),
    ] {
        let (exit_code, text) = prepare_node(cluster, node, WEST, 7_443);
        assert_eq!(exit_code, code, "{text}");
        assert!(text.contains(word), "{text}");
    }
    let add = ["node", "add", "4", "--centre", WEST, "--reason", "a slip"];
    let add = [&add[..], &["--address", "127.0.0.1:7446"]].concat();
    cluster.expect(&add, PRE_CHECK, &["node 4 has the place of 4"]);
    cluster.expect(&["node", "list"], 0, &["1005  west", "7     west", "gone"]);
    let nobody = ["node", "remove", "6", "--confirm", "6", "--reason", "again"];
    cluster.expect(&nobody, PRE_CHECK, &["node 6 is not a cluster member"]);
}

#[test]
fn nodes_are_replaced_added_and_removed_while_people_log_in_s34_i11_i12() {
    let mut cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    wait_for_nodes(&cluster, WEST, "3/3");
    let clients = grpc.clients(&LAU);
    for (centre, [lost, new, gone]) in [(WEST, [5, 7, 6]), (EAST, [2, 8, 3])] {
        replace_node(&mut cluster, lost);
        wait_for_nodes(&cluster, centre, "3/3");
        add_node(&mut cluster, new, centre);
        wait_for_nodes(&cluster, centre, "4/4");
        let name = gone.to_string();
        run_as_both_operators(&cluster, &["node", "remove", &name, "--confirm", &name]);
        cluster.kill(&[gone]);
        wait_for_nodes(&cluster, centre, "3/3");
        grpc.wait_for_logins(&clients, EAST);
    }
    assert_mistakes_are_rejected(&cluster);

    // The dry run passes once east's new nodes are voters. They can then serve without node 1.
    let last = ["node", "replace", "1", "--confirm", "1", "--dry-run"];
    let last = [&last[..], &["--reason", "a drill"]].concat();
    until("the new nodes are voters", || {
        cluster.operator(&last).0 == 0
    });
    grpc.wait_for_logins(&clients, EAST);
    cluster.kill(&[1]);
    grpc.wait_for_logins(&clients, EAST);
    let record = grpc.runtime.block_on(clients.end());
    assert_eq!(record.centre_changes(EAST), 0, "I12");
    grpc.assert_writes_kept(EAST, &record, |_| true);
}

/// A leader that took itself out of the group would be refused, and its writes would time out.
#[test]
fn removed_leader_hands_over_before_it_leaves_the_group() {
    let cluster = Cluster::start();
    wait_for_nodes(&cluster, WEST, "3/3");
    let gone = leader(&cluster);
    let name = gone.to_string();
    run_as_both_operators(&cluster, &["node", "remove", &name, "--confirm", &name]);
    let has_removed = |node| cluster.log(node).contains("removing learners");
    until("the old leader is taken out of the group", || {
        PRIMARY.into_iter().any(has_removed)
    });
    assert!(!has_removed(gone), "{}", cluster.log(gone));
}

#[test]
fn removed_node_that_still_runs_reports_its_removal_and_commands_avoid_it() {
    let cluster = Cluster::start();
    cluster.wait_until_protected();
    run_as_both_operators(&cluster, &["node", "remove", "1", "--confirm", "1"]);
    until_ok("node 1 reports its removal", || {
        let (code, text) = cluster.operator(&["status", "--nodes", "--node", "1"]);
        let is_reported = code != 0 && text.contains("node 1 was removed");
        is_reported.then_some(()).ok_or(text)
    });
    // Node 1 is the first in the profile.
    let (_, text) = cluster.operator(&["status", "--nodes"]);
    assert!(
        text.contains("2/2") && !text.contains("at node 1"),
        "{text}"
    );
}

#[test]
fn node_that_was_removed_while_it_was_down_reports_its_removal() {
    let mut cluster = Cluster::start();
    cluster.wait_until_protected();
    cluster.kill(&[5]);
    run_as_both_operators(&cluster, &["node", "remove", "5", "--confirm", "5"]);
    until("node 5 is taken out of the group", || {
        PRIMARY
            .into_iter()
            .any(|node| cluster.log(node).contains("removing learners"))
    });
    cluster.spawn(&[5]);
    until_ok("node 5 reports its removal", || {
        let (_, text) = cluster.operator(&["status", "--node", "5"]);
        let is_reported = text.contains("node 5 was removed") && text.contains("cannot know");
        is_reported.then_some(()).ok_or(text)
    });
}
