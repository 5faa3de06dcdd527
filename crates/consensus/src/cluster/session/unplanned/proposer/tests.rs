//! Tests which node's log becomes the genesis when a session is opened without the primary.

use std::collections::{BTreeMap, BTreeSet};

use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::unplanned::{Order, UncommittedChange};
use domain::{Actor, Digest, LogId, NodeId, UnixMs, audit};

use super::super::{Ballot, Promise};
use super::Proposed;

fn chosen(promises: Vec<(NodeId, Promise)>, nodes: usize) -> Result<(NodeId, Order), String> {
    let promises = promises.into_iter();
    let promises = promises.map(|(node, promise)| (node.0, promise.map(Proposed)));
    let (node, Proposed(order)) = paxos_rules::choose(promises.collect(), nodes)?;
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

/// The proposal of a node whose log has the entries `beyond` after its last committed entry.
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
        revision: 0,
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

/// Chooses among the Paxos replies of nodes 4, 5 and 6, and checks that their sequence does not
/// matter.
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
fn session_opened_without_the_primary_starts_from_the_node_with_the_newest_log() {
    let (node, order) = chosen_of([
        free(entry(2, 10), &[]),
        free(entry(2, 10), &[entry(2, 11), entry(2, 12)]),
        free(entry(2, 9), &[entry(2, 10), entry(2, 11)]),
    ])
    .unwrap();
    assert_eq!((node, order.boundary), (NodeId(5), entry(2, 12)));
}

/// The longer log comes from an earlier leader, whose extra entries may never have reached a
/// majority.
#[test]
fn session_opened_without_the_primary_prefers_a_later_term_to_a_longer_log() {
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
fn opening_without_the_primary_lists_an_entry_as_uncommitted_only_if_no_node_committed_it() {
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
fn paxos_proposal_that_a_majority_may_have_accepted_wins_over_a_node_with_a_newer_log() {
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
fn paxos_proposal_accepted_only_by_a_minority_loses_to_a_node_with_a_newer_log() {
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
fn opening_without_the_primary_fails_if_the_node_with_the_newest_log_cannot_open() {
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
