//! A node moves to another address, and keeps its id.

use std::collections::BTreeSet;

use crate::world::*;
use domain::apply::rules;
use domain::primitives::encoding;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::Change;
use domain::topology::cluster::{self, Node};
use domain::{NodeId, Rejection};

const NEW: &str = "west-5.example.net:7446";

fn moving(id: u64, address: &str) -> Change {
    Change {
        centre: "west".parse().unwrap(),
        add: Vec::new(),
        remove: BTreeSet::new(),
        tail: None,
        moved: Some(Node {
            id: NodeId(id),
            address: address.to_owned(),
        }),
    }
}

fn command(change: Change) -> domain::Command {
    domain::Command::Centre(Command::ChangeNodes {
        change: Box::new(change),
        reason: "a new subnet".to_owned(),
    })
}

#[test]
fn node_address_changes_only_when_two_operators_approve_the_same_new_address() {
    let mut world = World::in_session_1();
    let mut expected = world.state.centres().unwrap().clone();
    world.done(&operator("ann"), command(moving(5, NEW)));
    world.done(&operator("ben"), command(moving(5, "elsewhere:7446")));
    assert_eq!(world.state.centres(), Some(&expected));

    for who in ["ann", "ben"] {
        world.done(&operator(who), command(moving(5, "10.9.0.5:7446")));
    }
    expected.secondary.as_mut().unwrap().nodes[1].address = "10.9.0.5:7446".to_owned();
    assert_eq!(world.state.centres(), Some(&expected));
    let again = world.rejected(&operator("ann"), command(moving(5, "10.9.0.5:7446")));
    assert_eq!(again, Rejection::AlreadySo);
}

#[test]
fn invalid_change_of_a_node_address_is_rejected_and_changes_nothing() {
    let mut world = World::in_session_1();
    for who in ["ann", "ben"] {
        world.done(&operator(who), command(moving(4, NEW)));
    }
    let before = world.state.centres().cloned();
    let combined = Change {
        remove: [NodeId(6)].into(),
        ..moving(5, "a:1")
    };
    for (change, problem) in [
        (moving(1, "a:1"), "west has no node 1"),
        (moving(1_005, "a:1"), "west has no node 1005"),
        (moving(5, NEW), "is the address of node 4"),
        (moving(5, "0.0.0.0:7446"), "not a host and port"),
        (moving(5, "https://a:1"), "not a host and port"),
        (moving(5, "a:0"), "not a host and port"),
        (combined, "cannot be combined"),
    ] {
        let rejection = world.rejected(&operator("ann"), command(change));
        let is_named = matches!(&rejection, Rejection::BadValues(all) if all[0].contains(problem));
        assert!(is_named, "{problem}: {rejection:?}");
    }
    assert_eq!(world.state.centres().cloned(), before);
}

#[test]
fn changing_a_node_address_needs_a_cluster_upgraded_to_rules_version_3() {
    let founding = cluster::Founding {
        rules_version: Some(rules::V2),
        ..founding()
    };
    let mut world = World::empty();
    let found = cluster::Command::Found(Box::new(founding));
    world.done(&node(), domain::Command::Cluster(found));
    assert_eq!(
        world.rejected(&operator("ann"), command(moving(5, NEW))),
        Rejection::UpgradeIncomplete { needed: rules::V3 }
    );
    let removal = Change {
        remove: [NodeId(6)].into(),
        moved: None,
        ..moving(5, NEW)
    };
    assert_eq!(removal.arguments().len(), 4);
    let stored = encoding::encode(&removal);
    assert!(!stored.windows(5).any(|part| part == b"moved"));
    world.done(&operator("ann"), command(removal));
}
