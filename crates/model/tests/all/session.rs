//! Sessions at the secondary (I1, I2, I9, R18).

use domain::topology::protection::Mode;
use model::state::{BranchEntry, EntryKind};
use model::{Action, Budget, Fault, NOT_VACUOUS, Protocol, SAFE};

use crate::world::{assert_detected, assert_safe, protocol};

fn drill(budget: Budget, nodes: [usize; 2]) -> Protocol {
    let budget = Budget {
        branch_changes: 1,
        sessions: 1,
        ..budget
    };
    protocol(nodes, Mode::Sync, budget)
}

/// A drill without a promotion.
fn drill_without_promotion() -> Protocol {
    let changes = 2;
    let budget = Budget::default();
    drill(Budget { changes, ..budget }, [1, 3])
}

/// A drill during which the secondary can be promoted.
fn drill_with_promotion(west: usize) -> Protocol {
    let assessments = 1;
    let budget = Budget::default();
    drill(
        Budget {
            assessments,
            ..budget
        },
        [1, west],
    )
}

/// Like `drill_with_promotion`, but every west node already runs the branch and has one change.
fn running_drill_with_promotion(west: usize) -> Protocol {
    let mut prefix = vec![Action::Propose(0, EntryKind::Open)];
    // Nodes that are further ahead sort last, so number 1 is always the next west node to update.
    prefix.extend(vec![Action::Append(0, 1); west]);
    prefix.extend(vec![Action::StartBranch(1); west]);
    prefix.push(Action::WriteOnBranch(1, BranchEntry::Change(101)));
    prefix.extend(vec![Action::AppendOnBranch(1); west - 1]);
    Protocol {
        prefix,
        ..drill_with_promotion(west)
    }
}

#[test]
fn drill_rolls_over_atomically_with_its_evidence() {
    assert_safe(drill_without_promotion(), &NOT_VACUOUS[2..3]);
}

#[test]
fn a_promotion_during_a_drill_drops_the_branch_and_keeps_its_evidence() {
    assert_safe(drill_with_promotion(1), &NOT_VACUOUS[2..4]);
    assert_safe(running_drill_with_promotion(3), &NOT_VACUOUS[2..4]);
}

/// In a centre of two nodes, one frozen node is enough for a promotion to report no loss. If only
/// the other node had the rollover and dropped the branch, the branch would lose its majority.
#[test]
fn two_node_secondary_deletes_a_branch_only_after_its_rollover_is_protected_i9() {
    assert_safe(running_drill_with_promotion(2), &NOT_VACUOUS[2..4]);
}

#[test]
fn model_checker_catches_a_branch_deleted_before_its_rollover_is_protected() {
    assert_detected(
        running_drill_with_promotion(2),
        Fault::DropUnprotected,
        SAFE[2],
    );
}

#[test]
fn model_checker_catches_a_branch_started_from_the_wrong_boundary() {
    assert_detected(drill_without_promotion(), Fault::WrongBoundary, SAFE[0]);
}

#[test]
fn model_checker_catches_a_branch_command_applied_to_the_main_line() {
    assert_detected(drill_without_promotion(), Fault::LeakFromBranch, SAFE[1]);
}

#[test]
fn model_checker_catches_a_rollover_without_evidence() {
    assert_detected(drill_without_promotion(), Fault::NoEvidence, SAFE[2]);
}

#[test]
fn model_checker_catches_a_rollover_while_the_branch_is_serving() {
    assert_detected(drill_without_promotion(), Fault::NoEvidence, SAFE[7]);
}
