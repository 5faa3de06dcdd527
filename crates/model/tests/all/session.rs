//! Sessions at the secondary (I1, I2, I9, R18).

use domain::topology::protection::Mode;
use model::state::{Deed, Kind};
use model::{Action, Fault, Left, NOT_VACUOUS, Protocol, SAFE};

use crate::world::{holds, is_seen, protocol};

fn drill(left: Left, nodes: [usize; 2]) -> Protocol {
    let left = Left {
        branch_changes: 1,
        sessions: 1,
        ..left
    };
    protocol(nodes, Mode::Sync, left)
}

/// Nobody promotes.
fn alone() -> Protocol {
    let changes = 2;
    let left = Left::default();
    drill(Left { changes, ..left }, [1, 3])
}

/// The primary is lost meanwhile.
fn in_a_disaster(west: usize) -> Protocol {
    let assessments = 1;
    let left = Left::default();
    drill(
        Left {
            assessments,
            ..left
        },
        [1, west],
    )
}

/// The same, once the branch runs on all of its nodes and they have a change.
fn in_a_disaster_later(west: usize) -> Protocol {
    let mut before = vec![Action::Propose(0, Kind::Open)];
    // Who has more is sorted behind the others.
    before.extend(vec![Action::Append(0, 1); west]);
    before.extend(vec![Action::StartBranch(1); west]);
    before.push(Action::WriteOnBranch(1, Deed::Change(101)));
    before.extend(vec![Action::AppendOnBranch(1); west - 1]);
    Protocol {
        before,
        ..in_a_disaster(west)
    }
}

#[test]
fn a_drill_is_rolled_over_whole() {
    holds(alone(), &NOT_VACUOUS[2..3]);
}

#[test]
fn a_promotion_during_a_drill_drops_the_branch_and_keeps_its_evidence() {
    holds(in_a_disaster(1), &NOT_VACUOUS[2..4]);
    holds(in_a_disaster_later(3), &NOT_VACUOUS[2..4]);
}

/// Where half of the nodes are enough to claim that nothing is lost, and the other half has the
/// rollover alone, neither half would have the branch's majority any more.
#[test]
fn with_two_nodes_a_branch_is_dropped_only_once_its_rollover_is_safe_i9() {
    holds(in_a_disaster_later(2), &NOT_VACUOUS[2..4]);
}

#[test]
fn a_branch_that_is_dropped_before_its_rollover_is_safe_is_seen() {
    is_seen(in_a_disaster_later(2), Fault::DropUnprotected, SAFE[2]);
}

#[test]
fn a_wrong_boundary_is_seen() {
    is_seen(alone(), Fault::WrongBoundary, SAFE[0]);
}

#[test]
fn a_command_of_the_branch_on_the_main_line_is_seen() {
    is_seen(alone(), Fault::LeakFromBranch, SAFE[1]);
}

#[test]
fn a_rollover_without_its_evidence_is_seen() {
    is_seen(alone(), Fault::NoEvidence, SAFE[2]);
}

#[test]
fn a_rollover_while_the_branch_serves_is_seen() {
    is_seen(alone(), Fault::NoEvidence, SAFE[7]);
}
