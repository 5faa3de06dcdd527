//! Replaces, adds and removes nodes in both centres under client load, with two approvals each
//! (S34; docs/runbooks/nodes.md). Then checks the clients' responses against I11 and I12.

use tests::cast::LAU;
use tests::cluster::{EAST, WEST};

use crate::cluster::{Cluster, free_ports, said, tidemark, until, until_said};
use crate::exit::{LOSS, PRE_CHECK, USAGE};
use crate::outside::Outside;

/// Waits until a dry run of the command passes, then runs it as both operators.
fn agreed(cluster: &Cluster, act: &[&str]) {
    let act = [act, &["--reason", "a drill"]].concat();
    until_said("it can be done", || {
        let (code, told) = cluster.operator(&[&act[..], &["--dry-run"]].concat());
        let can_be = code == 0 && told.contains("nothing was changed");
        can_be.then_some(()).ok_or(told)
    });
    for (who, word) in [("alice", "1 of 2"), ("bob", "done, 2 of 2")] {
        let (code, told) = cluster.operator(&[&act[..], &["--as", who]].concat());
        // While the secondary lags, the command succeeds with the exit code `LOSS`.
        let is_done = [0, LOSS].contains(&code) && told.contains(word);
        assert!(is_done, "{act:?}\n{told}");
    }
}

/// Waits until the centre's node count is `nodes` (such as "3/3") and replication is not degraded.
fn has(cluster: &Cluster, centre: &str, nodes: &str) {
    until_said("the centre has its nodes", || {
        let (_, told) = cluster.operator(&["status", "--timeout", "2s"]);
        let mut rows = told.lines().map(str::split_whitespace);
        let is_there = rows.any(|mut row| row.next() == Some(centre) && row.nth(2) == Some(nodes));
        let is_well = is_there && !told.contains("DEGRADED");
        is_well.then_some(()).ok_or(told)
    });
}

/// Kills a node, deletes its data, and replaces it.
fn replaced(cluster: &mut Cluster, node: u64) {
    cluster.kill(&[node]);
    std::fs::remove_dir_all(cluster.path(&format!("nodes/{node}/data"))).unwrap();
    let name = node.to_string();
    agreed(cluster, &["node", "replace", &name, "--confirm", &name]);
    cluster.spawn(&[node]);
}

/// Runs `node prepare` in the cluster's folder, to create the files for a new node.
fn prepared(cluster: &Cluster, node: &str, centre: &str, port: u32) -> (i32, String) {
    let (dir, port) = (cluster.path(""), port.to_string());
    let dir = dir.to_str().unwrap();
    let prepare = ["node", "prepare", "--dir", dir, "--node", node];
    let at = ["--host", "127.0.0.1", "--port", &port];
    let prepare = [&prepare[..], &["--centre", centre], &at].concat();
    said(&tidemark(&prepare))
}

/// Prepares and starts a new node, checks that it waits for registration, and adds it.
fn added(cluster: &mut Cluster, node: u64, centre: &str) {
    let (name, port) = (node.to_string(), free_ports());
    let (code, told) = prepared(cluster, &name, centre, port);
    assert_eq!(code, 0, "{told}");
    let next = format!("tidemark node add {name} --centre {centre}");
    assert!(told.contains(&next), "{told}");
    cluster.spawn(&[node]);
    until("it waits", || cluster.log(node).contains("register it"));
    let address = format!("127.0.0.1:{}", port + 3);
    let add = ["node", "add", &name, "--centre", centre];
    agreed(cluster, &[&add[..], &["--address", &address]].concat());
}

/// Checks that mistaken commands are rejected. Node 7 must have been added and node 6 removed.
fn slips_change_nothing(cluster: &Cluster) {
    for (node, code, word) in [
        ("1000", USAGE, "from 1 to 999"),
        ("7", PRE_CHECK, "already exists"),
    ] {
        let (ended, told) = prepared(cluster, node, WEST, 7_443);
        assert_eq!(ended, code, "{told}");
        assert!(told.contains(word), "{told}");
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
    let outside = Outside::of(&cluster);
    has(&cluster, WEST, "3/3");
    let clients = outside.clients(&LAU);
    for (centre, [lost, new, gone]) in [(WEST, [5, 7, 6]), (EAST, [2, 8, 3])] {
        replaced(&mut cluster, lost);
        has(&cluster, centre, "3/3");
        added(&mut cluster, new, centre);
        has(&cluster, centre, "4/4");
        let name = gone.to_string();
        agreed(&cluster, &["node", "remove", &name, "--confirm", &name]);
        cluster.kill(&[gone]);
        has(&cluster, centre, "3/3");
        outside.are_served(&clients, EAST);
    }
    slips_change_nothing(&cluster);

    // A dry run of replacing node 1 passes once the two new nodes vote. They then serve without it.
    let last = ["node", "replace", "1", "--confirm", "1", "--dry-run"];
    let last = [&last[..], &["--reason", "a drill"]].concat();
    until("they vote", || cluster.operator(&last).0 == 0);
    outside.are_served(&clients, EAST);
    cluster.kill(&[1]);
    outside.are_served(&clients, EAST);
    let record = outside.runtime.block_on(clients.end());
    assert_eq!(record.turns(EAST), 0, "I12");
    outside.has_kept(EAST, &record, |_| true);
}
