//! Reinstatement after a promotion dropped changes to the old primary's own nodes.

use std::path::{Path, PathBuf};

use tests::cast::CHAN;

use super::harness::*;
use super::promoted::{degrade, fail_over, promote_west};
use crate::cluster::{Cluster, PRIMARY, SECONDARY, TIDEMARK, free_ports, until};
use crate::drill_runs::evidence::centre_report;
use crate::exit::LOSS;
use crate::failover::killed::{PrimaryState, promote};
use crate::operations::nodes::add_node;

const REINSTATE: &str = "centre reinstate --centre east --node 4 --confirm east";

fn change_node(cluster: &Cluster, verb: &str, node: u64) {
    approve_twice(
        cluster,
        &format!("node {verb} {node} --confirm {node} --node 1"),
    );
}

fn bring_back(cluster: &mut Cluster, nodes: &[u64]) {
    cluster.spawn(nodes);
    for node in nodes {
        wait_for(
            cluster,
            &format!("status --nodes --node {node}"),
            "west was promoted",
        );
    }
}

fn wait_for_role(cluster: &Cluster, node: u64, roles: &[&str]) {
    until("the node has the role", || {
        let status = cluster.status(1, &["--output", "json"]).stdout;
        let status: serde_json::Value = serde_json::from_slice(&status).unwrap_or_default();
        let mut lines = status["lines"].as_array().into_iter().flatten();
        lines.any(|one| one["node"] == node && roles.iter().any(|role| one["line_role"] == *role))
    });
}

fn members_of_east(cluster: &Cluster) -> Vec<u64> {
    let listed = run(cluster, "node list --node 4");
    let nodes = listed["nodes"].as_array().unwrap().iter();
    let east = nodes.filter(|one| one["centre"] == "east");
    east.map(|one| one["node"].as_u64().unwrap()).collect()
}

#[test]
fn replaced_node_rejoins_under_an_unused_id() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    change_node(&cluster, "replace", 3);
    wait_for(&cluster, "status --nodes --node 3", "ago at node 1003");
    wait_for(&cluster, "node list --node 3", "1003");
    fail_over(&mut cluster, "bob");
    bring_back(&mut cluster, &PRIMARY);
    approve_twice(&cluster, REINSTATE);
    assert_eq!(members_of_east(&cluster), [1_001, 1_002, 2_003]);
    wait_for(&cluster, "node list --node 3", "2003");
}

#[test]
fn removed_nodes_are_no_majority_and_do_not_return_i12() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    change_node(&cluster, "remove", 2);
    change_node(&cluster, "remove", 3);
    run(&cluster, "participant create C00082 Alone --node 1");
    fail_over(&mut cluster, "bob");
    cluster.spawn(&[2, 3]);
    let assess = format!("{REINSTATE} --reason test --dry-run");
    wait_for(&cluster, &assess, "only 0 of 1 nodes of east are reachable");
    let refusal = printed(&cluster, &format!("{assess} --name-dead 1"));
    assert!(
        refusal.contains("had removed every surviving node"),
        "{refusal}"
    );
    let line = words(refusal.split_once("audit list --line").unwrap().1)[0].trim_end_matches(';');
    assert_prints(
        &cluster,
        &format!("audit list --line {line} --node 4"),
        CHAN.id,
    );
    bring_back(&mut cluster, &[1]);
    wait_for(&cluster, &assess, "C00082");
    approve_twice(&cluster, REINSTATE);
    assert_eq!(members_of_east(&cluster), [1_001]);
}

#[test]
fn added_nodes_are_fenced_read_and_reinstated_i12() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    for (new, old) in [(7, 2), (8, 3)] {
        add_node(&mut cluster, new, "east");
        wait_for_role(&cluster, new, &["follower", "leader"]);
        change_node(&cluster, "remove", old);
    }
    cluster.kill(&[3]);
    change_node(&cluster, "remove", 6);
    run(&cluster, "participant create C00082 Late --node 1");
    cluster.kill(&[1, 2, 7, 8]);
    cluster.spawn(&SECONDARY);
    promote_west(&cluster, "bob");

    // They are a quorum, and the new primary does not know them.
    cluster.spawn(&[7, 8]);
    for node in [7, 8] {
        until("the added node stops", || {
            cluster.log(node).contains("the main line has stopped")
        });
    }
    // Node 3 had left before the last writes.
    cluster.spawn(&[3]);
    let assess = format!("{REINSTATE} --reason test --dry-run");
    wait_for(
        &cluster,
        &format!("{assess} --name-dead 1,2,7"),
        "node 7 is reachable",
    );
    for expected in ["C00082", "may be incomplete", "tidemark node remove 6"] {
        wait_for(&cluster, &format!("{assess} --name-dead 1,2"), expected);
    }
    bring_back(&mut cluster, &[1, 2]);
    approve_twice(&cluster, REINSTATE);
    assert_eq!(members_of_east(&cluster), [1_001, 1_007, 1_008]);
    wait_for(
        &cluster,
        "status --nodes --node 4",
        "east ready (3/3 nodes)",
    );
}

#[test]
fn added_node_that_no_member_names_is_read_but_does_not_return_i13() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    run(&cluster, "participant create C00082 Late --node 1");
    add_node(&mut cluster, 7, "east");
    // It votes once it has caught up.
    wait_for_role(&cluster, 7, &["follower", "leader"]);
    cluster.kill(&[7]);
    fail_over(&mut cluster, "bob");

    cluster.spawn(&[7]);
    let (_, answer) = history(&cluster, "promotion");
    wait_for(&cluster, &format!("{answer} --list"), CHAN.id);
    let assess = format!("{REINSTATE} --name-dead 1,2,3 --reason test --dry-run");
    wait_for(&cluster, &assess, "no member's log names node 7");
    assert_eq!(members_of_east(&cluster), [0; 0]);

    // The refusal's advice works once the node is in the profile.
    let config = server::Config::read(&cluster.path("nodes/7/node.toml")).unwrap();
    let profile = cluster.path("profile.toml");
    let text = std::fs::read_to_string(&profile).unwrap();
    let (front, back, operator) = (
        config.listen.front,
        config.listen.back,
        config.listen.operator,
    );
    let entry = format!(
        "[[node]]\nid = 7\ncentre = 'east'\nfront = '{front}'\nback = '{back}'\noperator = '{operator}'\n"
    );
    std::fs::write(&profile, format!("{text}\n{entry}")).unwrap();
    let file = cluster.path("node-7.audit");
    let file = file.to_str().unwrap();
    run(&cluster, &format!("audit export {file} --node 7"));
    assert_prints(&cluster, "audit list --node 7", "C00082");
}

#[test]
fn late_survivor_that_missed_its_own_removal_stays_out() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    cluster.kill(&[3]);
    change_node(&cluster, "remove", 3);
    cluster.kill(&[1, 2]);
    cluster.spawn(&SECONDARY);
    promote_west(&cluster, "bob");
    bring_back(&mut cluster, &[1, 2]);
    approve_twice(&cluster, REINSTATE);
    cluster.spawn(&[3]);
    let assess = format!("{REINSTATE} --reason test --dry-run --name-dead 1,2");
    wait_for(&cluster, &assess, "had removed every surviving node");
}

#[test]
fn dropped_removal_of_a_member_must_be_repeated_i13() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    let remove = "node remove 6 --confirm 6 --node 1 --reason test";
    let advice = "rotate the peer CA";
    run(&cluster, remove);
    assert_prints(&cluster, &format!("{remove} --as bob"), advice);
    wait_for(&cluster, "audit list --node 1", "NodesChanged");
    fail_over(&mut cluster, "bob");
    cluster.spawn(&PRIMARY);
    wait_for(
        &cluster,
        "status --nodes --node 4",
        "node 6 is trusted again",
    );
    wait_for(&cluster, "status --nodes --node 4", advice);
    let (_, answer) = history(&cluster, "promotion");
    assert_prints(&cluster, &format!("{answer} --list"), "STILL A MEMBER");
    let repeat = format!("{answer} --repeat-all");
    assert_eq!(run(&cluster, &repeat)["held"], 1);
    approve_twice(&cluster, "node remove 6 --confirm 6 --node 4");
    wait_for(
        &cluster,
        "status --nodes --node 4",
        "names no current member",
    );
    assert_eq!(run(&cluster, &repeat)["held"], 0);

    let port = free_ports();
    approve_twice(
        &cluster,
        &format!("node add 1006 --centre west --address 127.0.0.1:{port} --node 4"),
    );
    let report = centre_report(&cluster, &["--node", "4"], LOSS).to_string();
    assert!(
        report.contains("2 repeats; granted again since: 1"),
        "{report}"
    );
}

#[test]
fn report_counts_lost_changes_to_nodes_and_settings() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    change_node(&cluster, "remove", 3);
    approve_twice(&cluster, "application register ccms --role viewer --node 1");
    fail_over(&mut cluster, "bob");
    bring_back(&mut cluster, &[1, 2]);
    approve_twice(&cluster, REINSTATE);
    let report = centre_report(&cluster, &["--node", "4"], LOSS);
    let lost = report["lost"].as_array().unwrap().iter();
    let kinds: Vec<_> = lost.map(|one| &one["kind"]).collect();
    assert_eq!(
        kinds,
        ["AccountSuspended", "NodesChanged", "ApplicationRegistered"]
    );
}

#[test]
fn removal_that_only_an_export_shows_keeps_the_node_out_i13() {
    let (mut cluster, _grpc) = start();
    degrade(&mut cluster);
    cluster.kill(&[3]);
    change_node(&cluster, "remove", 3);
    wait_for(&cluster, "audit list --node 1", "NodesChanged");
    let file = cluster.path("east.jsonl").display().to_string();
    run(&cluster, &format!("audit export {file} --node 1"));
    cluster.kill(&[1, 2]);
    cluster.spawn(&SECONDARY);
    promote_west(&cluster, "bob");
    let (_, answer) = history(&cluster, "promotion");
    run(&cluster, &format!("{answer} --audit {file}"));
    assert_eq!(run(&cluster, &format!("{answer} --repeat-all"))["held"], 0);
    cluster.spawn(&[3]);
    let assess = format!("{REINSTATE} --reason test --dry-run --name-dead 1,2");
    wait_for(&cluster, &assess, "had removed every surviving node");
}

#[test]
fn removed_nodes_cannot_acknowledge_the_fence_i12() {
    fence_removed_nodes(Path::new(TIDEMARK));
}

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn removed_nodes_of_previous_release_cannot_acknowledge_the_fence_i12() {
    fence_removed_nodes(&previous_binary());
}

fn previous_binary() -> PathBuf {
    std::env::var_os("TIDEMARK_PREVIOUS_BIN").unwrap().into()
}

fn fence_removed_nodes(binary: &Path) {
    let (mut cluster, _grpc) = start_binary(binary);
    degrade(&mut cluster);
    change_node(&cluster, "remove", 2);
    change_node(&cluster, "remove", 3);
    // A removed node that still leads would pass the removals on to west.
    wait_for_role(&cluster, 1, &["leader"]);
    run(&cluster, "participant create C00082 Alone --node 1");
    // The only member is silent, and could be serving behind a partition.
    cluster.kill(&[1]);
    cluster.use_binary(Path::new(TIDEMARK));
    cluster.spawn(&SECONDARY);
    for node in SECONDARY {
        wait_for(&cluster, &format!("status --nodes --node {node}"), "2/3");
    }
    let approve = |who| cluster.operator(&promote(who, PrimaryState::Alive));
    until("alice approves", || approve("alice").0 == 0);
    let (_, text) = approve("bob");
    assert!(text.contains("NOT_FENCED"), "{text}");
    promote_west(&cluster, "bob");
}

#[test]
fn members_that_do_not_vote_yet_prove_no_fence_and_no_complete_list_i12() {
    let (mut cluster, _grpc) = start();
    cluster.wait_until_protected();
    // Node 9 never starts, so the voters remain 1, 2 and 3.
    let port = free_ports();
    approve_twice(
        &cluster,
        &format!("node add 9 --centre east --address 127.0.0.1:{port} --node 1"),
    );
    for node in [7, 8] {
        add_node(&mut cluster, node, "east");
        wait_for_role(&cluster, node, &["learner"]);
    }
    change_node(&cluster, "remove", 3);
    wait_for(&cluster, "status --nodes --node 1", " 4/5 ");
    cluster.wait_until_protected();
    cluster.kill(&[1, 7, 8]);
    cluster.kill(&SECONDARY);
    wait_for(&cluster, "status --nodes --node 2", "DEGRADED");
    run(&cluster, "participant create C00082 Alone --node 2");
    cluster.kill(&[2, 3]);

    // Nodes 1, 7 and 8 are a majority of the members, and know nothing of that write.
    cluster.spawn(&[1, 7, 8]);
    cluster.spawn(&SECONDARY);
    for node in SECONDARY {
        wait_for(&cluster, &format!("status --nodes --node {node}"), "3/5");
    }
    let approve = |who| cluster.operator(&promote(who, PrimaryState::Alive));
    until("alice approves", || approve("alice").0 == 0);
    let (_, text) = approve("bob");
    assert!(text.contains("NOT_FENCED"), "{text}");
    // A fence that cannot succeed must stop no node for good.
    let (_, text) = cluster.operator(&["status", "--nodes", "--node", "1"]);
    assert!(text.contains("east"), "{text}");
    assert!(!text.contains("west was promoted"), "{text}");
    promote_west(&cluster, "bob");

    // A fenced node must still know the voters after a restart.
    cluster.kill(&[1, 7, 8]);
    cluster.spawn(&[1, 7, 8]);
    let assess = format!("{REINSTATE} --reason test --dry-run");
    wait_for(&cluster, &assess, "only 1 of 3 nodes of east are reachable");
    assert_prints(&cluster, &assess, "node 3 was removed but still voted");
    assert_prints(&cluster, "status --nodes --node 4", "may work again");
    cluster.spawn(&[2]);
    wait_for(&cluster, &assess, "C00082");
}

#[test]
fn addition_that_cannot_complete_can_be_undone() {
    let (mut cluster, _grpc) = start();
    cluster.wait_until_protected();
    cluster.kill(&[6]);
    let port = free_ports();
    approve_twice(
        &cluster,
        &format!("node add 7 --centre west --address 127.0.0.1:{port} --node 1"),
    );
    wait_for(&cluster, "status --nodes --node 1", "DEGRADED");
    change_node(&cluster, "remove", 7);
    until("replication recovers", || {
        !printed(&cluster, "status --nodes --node 1").contains("DEGRADED")
    });
}

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn node_removed_under_previous_release_does_not_return_i12() {
    let previous = previous_binary();
    let (mut cluster, _grpc) = start_binary(&previous);
    degrade(&mut cluster);
    change_node(&cluster, "remove", 3);
    cluster.kill(&PRIMARY);
    // Node 6 holds the rules version back, so nodes of the previous release may return.
    cluster.spawn(&[6]);
    cluster.use_binary(Path::new(TIDEMARK));
    cluster.spawn(&[4, 5]);
    promote_west(&cluster, "bob");
    cluster.use_binary(&previous);
    cluster.spawn(&[1, 2]);
    let assess = format!("{REINSTATE} --reason test --dry-run");
    wait_for(&cluster, &assess, "east: remove 3");
    cluster.kill(&[1, 2]);
    cluster.use_binary(Path::new(TIDEMARK));
    bring_back(&mut cluster, &[1, 2]);
    approve_twice(&cluster, REINSTATE);
    assert_eq!(members_of_east(&cluster), [1_001, 1_002]);
}
