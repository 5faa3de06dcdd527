//! Tests which node's log and which order an unplanned open chooses.

use std::collections::{BTreeMap, BTreeSet};

use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::unplanned::{Order, UncommittedChange};
use domain::{Actor, Digest, LogId, NodeId, UnixMs, audit};

use super::super::{Ballot, Promise};
use super::Proposed;

fn chosen(promises: Vec<(NodeId, Promise)>, nodes: usize) -> Result<(NodeId, Order), String> {
    let promises = promises.into_iter();
    let promises = promises.map(|(node, promise)| (node.0, promise.map(Proposed)));
    let (node, Proposed(order)) = paxos::choose(promises.collect(), nodes)?;
    Ok((NodeId(node), order))
}

const TIMETABLE: &str = r#"
[[day]]
heading = "10 June 2023 (Saturday)"

[[day.session]]
id = "S2"
centre = "west"
opens = "22:00"
closes = "23:00"
purpose = "connectivity-test"
"#;

fn entry(term: u64, index: u64) -> LogId {
    LogId {
        term,
        node: 1,
        index,
    }
}

fn used(at: LogId) -> UncommittedChange {
    UncommittedChange {
        at,
        kind: audit::Kind::ParticipantSet,
        account: None,
        participant: None,
        time: UnixMs(0),
        by: "operator/op1".to_owned(),
    }
}

/// The order of a node whose log has the entries `beyond` after its last committed entry.
fn order(committed: LogId, beyond: &[LogId]) -> Order {
    let calendar = Calendar::new(Timetable::parse(TIMETABLE).unwrap(), BTreeSet::new());
    let (id, primary) = ("S2".parse().unwrap(), "east".parse().unwrap());
    Order {
        session: calendar.session(&id, &primary).unwrap(),
        boundary: beyond.last().copied().unwrap_or(committed),
        epoch: 1,
        genesis: Digest([0; 32]),
        clock: UnixMs(0),
        committed,
        used: beyond.iter().copied().map(used).collect(),
        used_count: beyond.len() as u64,
        degraded_since: None,
        approved_by: BTreeMap::new(),
        by: Actor::Operator("op1".parse().unwrap()),
        reason: "the primary is down".to_owned(),
        at: UnixMs(0),
    }
}

fn free(committed: LogId, beyond: &[LogId]) -> Promise {
    Promise::Free(Box::new(order(committed, beyond)))
}

fn accepted(round: u64, at: LogId) -> Promise {
    let ballot = Ballot { round, node: 4 };
    Promise::Accepted(ballot, Box::new(order(at, &[])))
}

fn primary_reachable() -> Promise {
    Promise::PrimaryHeard("node 5 hears node 1 of the primary".to_owned())
}

/// Chooses from the promises of nodes 4, 5 and 6, and checks that their order does not matter.
fn chosen_of(replies: [Promise; 3]) -> Result<(NodeId, Order), String> {
    let mut promises: Vec<(NodeId, Promise)> = (4..).map(NodeId).zip(replies).collect();
    let first = chosen(promises.clone(), 3);
    for _ in 0..2 {
        promises.rotate_left(1);
        let again = chosen(promises.clone(), 3);
        assert_eq!(again, first);
    }
    first
}

#[test]
fn lagging_node_is_not_chosen() {
    let (node, order) = chosen_of([
        free(entry(2, 10), &[]),
        free(entry(2, 10), &[entry(2, 11), entry(2, 12)]),
        free(entry(2, 9), &[entry(2, 10), entry(2, 11)]),
    ])
    .unwrap();
    assert_eq!((node, order.boundary), (NodeId(5), entry(2, 12)));
}

/// No majority may have followed the leader that wrote the longer log.
#[test]
fn longer_log_of_an_earlier_leader_is_not_chosen() {
    let stale: Vec<LogId> = (11..40).map(|index| entry(2, index)).collect();
    let (node, order) = chosen_of([
        free(entry(2, 10), &stale),
        free(entry(2, 10), &[]),
        free(entry(2, 10), &[entry(3, 11)]),
    ])
    .unwrap();
    assert_eq!((node, order.boundary), (NodeId(6), entry(3, 11)));
}

#[test]
fn entries_committed_at_any_node_are_not_listed_as_uncommitted() {
    let beyond = [entry(2, 9), entry(2, 10), entry(2, 11)];
    let (node, order) = chosen_of([
        free(entry(2, 8), &beyond),
        free(entry(2, 10), &[]),
        free(entry(2, 7), &[]),
    ])
    .unwrap();
    assert_eq!((node, order.committed), (NodeId(4), entry(2, 10)));
    assert_eq!(order.used, [used(entry(2, 11))]);
    assert_eq!(order.used_count, 1);
}

#[test]
fn possibly_chosen_order_wins_over_newer_log_and_reachable_primary() {
    let (node, order) = chosen_of([
        accepted(2, entry(2, 10)),
        accepted(1, entry(2, 11)),
        free(entry(2, 12), &[]),
    ])
    .unwrap();
    assert_eq!((node, order.boundary), (NodeId(4), entry(2, 10)));
    let two = vec![
        (NodeId(4), accepted(1, entry(2, 10))),
        (NodeId(5), primary_reachable()),
    ];
    let (node, _) = chosen(two, 3).unwrap();
    assert_eq!(node, NodeId(4), "a majority may have accepted the order");
    let refused = chosen_of([
        free(entry(2, 10), &[]),
        primary_reachable(),
        free(entry(2, 11), &[]),
    ]);
    assert!(refused.unwrap_err().contains("hears node 1"));
}

#[test]
fn minority_order_loses_to_newer_log_or_reachable_primary() {
    let beside = |last| chosen_of([accepted(1, entry(2, 10)), free(entry(2, 9), &[]), last]);
    assert_eq!(beside(free(entry(2, 10), &[])).unwrap().0, NodeId(4));
    assert_eq!(beside(free(entry(2, 11), &[])).unwrap().0, NodeId(6));
    assert!(
        beside(primary_reachable())
            .unwrap_err()
            .contains("hears node 1")
    );
}

#[test]
fn open_fails_if_only_nodes_with_older_logs_can_open() {
    let unable = |at: LogId| Promise::Unable(at, "an approval was taken back".to_owned());
    let refused = chosen_of([
        free(entry(2, 10), &[]),
        unable(entry(2, 11)),
        free(entry(2, 10), &[]),
    ]);
    assert!(refused.unwrap_err().contains("was taken back"));
    // Another node with the same last entry can still be chosen.
    let (node, _) = chosen_of([
        free(entry(2, 9), &[]),
        unable(entry(2, 10)),
        free(entry(2, 10), &[]),
    ])
    .unwrap();
    assert_eq!(node, NodeId(6));
}
