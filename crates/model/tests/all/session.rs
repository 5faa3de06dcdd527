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

/// A drill without a promotion.
fn alone() -> Protocol {
    let changes = 2;
    let left = Left::default();
    drill(Left { changes, ..left }, [1, 3])
}

/// A drill during which the secondary can be promoted.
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

/// Like `drill_with_promotion`, but every west node already runs the branch and has one change.
fn in_a_disaster_later(west: usize) -> Protocol {
    let mut before = vec![Action::Propose(0, Kind::Open)];
    // Nodes that are further ahead sort last, so number 1 is always the next west node to update.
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
fn drill_rolls_over_atomically_with_its_evidence() {
    holds(alone(), &NOT_VACUOUS[2..3]);
}

#[test]
fn a_promotion_during_a_drill_drops_the_branch_and_keeps_its_evidence() {
    holds(in_a_disaster(1), &NOT_VACUOUS[2..4]);
    holds(in_a_disaster_later(3), &NOT_VACUOUS[2..4]);
}

/// With two nodes, one is enough to report no loss. If only the other had the rollover and dropped
/// the branch, the branch would lose its majority.
#[test]
fn two_node_branch_is_dropped_only_after_its_rollover_is_protected_i9() {
    holds(in_a_disaster_later(2), &NOT_VACUOUS[2..4]);
}

#[test]
fn checker_detects_branch_dropped_before_its_rollover_is_protected() {
    is_seen(in_a_disaster_later(2), Fault::DropUnprotected, SAFE[2]);
}

#[test]
fn checker_detects_branch_started_from_the_wrong_boundary() {
    is_seen(alone(), Fault::WrongBoundary, SAFE[0]);
}

#[test]
fn checker_detects_branch_command_applied_to_the_main_line() {
    is_seen(alone(), Fault::LeakFromBranch, SAFE[1]);
}

#[test]
fn checker_detects_rollover_without_evidence() {
    is_seen(alone(), Fault::NoEvidence, SAFE[2]);
}

#[test]
fn checker_detects_rollover_while_the_branch_is_serving() {
    is_seen(alone(), Fault::NoEvidence, SAFE[7]);
}
