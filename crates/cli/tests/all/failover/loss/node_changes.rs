//! Reinstatement after a promotion dropped changes to the old primary's own nodes.

use super::harness::*;
use super::promoted::{degrade, fail_over};
use crate::cluster::{Cluster, PRIMARY};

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
            &format!("status --node {node}"),
            "west was promoted",
        );
    }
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
    wait_for(&cluster, "status --node 3", "ago at node 1003");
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
    assert_prints(
        &cluster,
        &format!("{assess} --name-dead 1"),
        "had removed every surviving node",
    );
    bring_back(&mut cluster, &[1]);
    wait_for(&cluster, &assess, "C00082");
    approve_twice(&cluster, REINSTATE);
    assert_eq!(members_of_east(&cluster), [1_001]);
}
