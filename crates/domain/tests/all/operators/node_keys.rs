//! The registration of nodes' own signing keys.

use crate::world::*;
use domain::access::keys::node::{
    CHAIN_LENGTH_MAX, ENDORSEMENT_BYTES_MAX, Endorsement, KEYS_PER_NODE,
};
use domain::access::keys::{self, CheckpointKey};
use domain::audit::Kind;
use domain::primitives::encoding;
use domain::{Actor, Command, NodeId, Rejection, Row, State, UnixMs};

fn by(id: u64) -> Actor {
    Actor::Node(NodeId(id))
}

fn register(key: u8, chain: &[Vec<u8>]) -> Command {
    let endorsement = Endorsement {
        at: UnixMs(1),
        chain: chain.iter().cloned().map(Into::into).collect(),
        signature: vec![1_u8; 64].into(),
    };
    Command::Keys(keys::Command::RegisterNode {
        public: CheckpointKey([key; 32]),
        endorsement: (!chain.is_empty()).then_some(endorsement),
    })
}

fn registered(state: &State) -> Vec<(u64, u8)> {
    let keys = state.node_keys();
    keys.map(|key| (key.node.0, key.public.0[0])).collect()
}

#[test]
fn node_key_survives_a_snapshot_but_not_a_restore_and_is_no_account_change() {
    let mut world = World::founded();
    let before = world.state.digests();
    world.done(&by(4), register(7, &[vec![1]]));
    let row = world.rows.last().unwrap();
    assert_eq!(row.kind, Kind::NodeKeyRegistered);
    assert_eq!(row.actor, "node/4");
    assert!(!row.is_change());
    assert_eq!(world.state.digests().account, before.account);

    let stored = |row: Row| encoding::decode::<Row>(&encoding::encode(&row)).unwrap();
    let copy = State::from_rows(world.state.rows().map(stored)).unwrap();
    assert_eq!(registered(&copy), [(4, 7)]);
    assert_eq!(copy.digests(), world.state.digests());
    let others = copy.rows().filter(|row| !matches!(row, Row::NodeKeys(_)));
    assert_ne!(State::from_rows(others).unwrap().digests(), copy.digests());

    let (restored, _) = crate::failover::backup::restored(&mut world, MONDAY_0800);
    assert_eq!(restored.node_keys().count(), 0);
}

#[test]
fn only_a_member_registers_a_node_key_that_is_unused_and_within_limits() {
    let mut world = World::founded();
    world.done(&by(1), register(1, &[]));
    for actor in [by(7), by(1_002), operator("ann"), front()] {
        let rejection = world.rejected(&actor, register(2, &[]));
        assert_eq!(rejection, Rejection::NotAllowed);
    }
    for command in [
        register(1, &[]),
        register(2, &[vec![0; ENDORSEMENT_BYTES_MAX]]),
        register(2, &vec![vec![0]; CHAIN_LENGTH_MAX + 1]),
    ] {
        let rejection = world.rejected(&by(2), command);
        assert!(
            matches!(rejection, Rejection::BadValues(_)),
            "{rejection:?}"
        );
    }
    let repeated = world.rejected(&by(1), register(1, &[]));
    assert_eq!(repeated, Rejection::AlreadySo);
    assert_eq!(registered(&world.state), [(1, 1)]);
}

#[test]
fn new_endorsement_replaces_the_old_one_and_only_the_latest_node_keys_are_kept() {
    let mut world = World::founded();
    world.done(&by(1), register(1, &[vec![1]]));
    let first = world.state.node_key(NodeId(1)).unwrap().clone();
    world.at(world.now.plus(MINUTE));
    world.done(&by(1), register(1, &[vec![2]]));
    let renewed = world.state.node_key(NodeId(1)).unwrap();
    assert_eq!(renewed.registered_at, first.registered_at);
    assert_ne!(renewed.endorsement, first.endorsement);
    assert_eq!(registered(&world.state), [(1, 1)]);

    for key in [2, 3, 4, 5, 3] {
        world.done(&by(1), register(key, &[]));
    }
    let latest: [(u64, u8); KEYS_PER_NODE] = [(1, 2), (1, 4), (1, 5), (1, 3)];
    assert_eq!(registered(&world.state), latest);
}

#[test]
fn node_key_is_registered_on_a_paused_main_line_but_not_on_a_branch() {
    let (mut main, mut branch) = drill();
    main.done(&by(4), register(1, &[]));
    let on_branch = branch.rejected(&by(4), register(1, &[]));
    assert_eq!(on_branch, Rejection::MainLineOnly);
    assert!(registered(&branch.state).is_empty());
}
