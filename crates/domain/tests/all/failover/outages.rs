//! The leader's records of outages.

use crate::world::*;
use domain::apply::rules::V8;
use domain::audit::outage::{self, Outage, OutageReason};
use domain::{Actor, Command, NodeId, Rejection, UnixMs};

const LEADER: Actor = Actor::Node(NodeId(1));

fn record(from: UnixMs, until: UnixMs) -> Command {
    Command::RecordOutage(Box::new(Outage {
        from,
        until,
        closed_ms: 0,
        is_exact: true,
        cause: OutageReason::NoLeader,
        drill: None,
        retirement: None,
    }))
}

#[test]
fn only_a_node_records_an_outage_and_only_once_it_has_ended() {
    let mut world = always_open(V8);
    let (from, until) = (world.now.minus(9_000), world.now.minus(4_000));
    let refused = world.rejected(&operator("ann"), record(from, until));
    assert_eq!(refused, Rejection::NotAllowed);
    let refused = world.rejected(&LEADER, record(from, until.plus(3_600_000)));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    assert_eq!(outage::recorded_until(&world.state), UnixMs(0));

    world.done(&LEADER, record(from, until));
    assert_eq!(world.rows.last().unwrap().outage().unwrap().ms(), 5_000);
    let repeated = world.rejected(&LEADER, record(from.plus(200), until.plus(200)));
    assert_eq!(repeated, Rejection::AlreadySo);
    assert_eq!(outage::recorded_until(&world.state), until);
}
