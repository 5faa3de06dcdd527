//! Promotion (I9, I11, I12).

use domain::topology::protection::Mode;
use model::state::EntryKind;
use model::{Action, Budget, Fault, NOT_VACUOUS, Protocol, SAFE};

use crate::world::{assert_detected, assert_safe, assert_safe_to_depth, protocol};

const NOTHING_LOST: &str = SAFE[4];
const ONE_LINE: &str = SAFE[5];

/// A scenario with one fixed leader, and secondary nodes that lag by different amounts.
fn nodes_lag(mode: Mode) -> Protocol {
    let budget = Budget {
        changes: 2,
        degrades: 1,
        recovers: 1,
        assessments: 1,
        ..Budget::default()
    };
    protocol([1, 3], mode, budget)
}

/// A leader has sent the west an entry that sets a stronger replication mode. The next leader may
/// lack that entry.
fn leaders_change(mode: Mode, stronger: EntryKind) -> Protocol {
    let budget = Budget {
        changes: 1,
        policies: 1,
        degrades: 1,
        elections: 1,
        assessments: 1,
        ..Budget::default()
    };
    let prefix = vec![Action::Propose(2, stronger), Action::Append(2, 3)];
    Protocol {
        prefix,
        ..protocol([3, 1], mode, budget)
    }
}

/// A former leader has replicated two changes to one west node, and a new leader lacks them.
fn tails_differ(mode: Mode) -> Protocol {
    let budget = Budget {
        changes: 3,
        elections: 1,
        assessments: 1,
        ..Budget::default()
    };
    let prefix = vec![
        Action::Propose(2, EntryKind::Change(3)),
        Action::Propose(2, EntryKind::Change(2)),
        Action::Append(2, 3),
        Action::Elect(0, 0b011),
    ];
    Protocol {
        prefix,
        ..protocol([3, 3], mode, budget)
    }
}

/// One node per centre, with a mode change and a crash.
fn one_node_each(mode: Mode) -> Protocol {
    let budget = Budget {
        changes: 2,
        policies: 1,
        degrades: 1,
        recovers: 1,
        crashes: 1,
        assessments: 1,
        ..Budget::default()
    };
    protocol([1, 1], mode, budget)
}

/// Nodes can be unfrozen and frozen again.
fn nodes_are_unfrozen(mode: Mode) -> Protocol {
    let budget = Budget {
        changes: 2,
        degrades: 1,
        assessments: 2,
        releases: 1,
        ..Budget::default()
    };
    protocol([1, 2], mode, budget)
}

/// The old primary can be unfrozen while the promotion is being decided.
fn primary_is_unfrozen(mode: Mode) -> Protocol {
    let budget = Budget {
        changes: 2,
        degrades: 1,
        recovers: 1,
        elections: 1,
        assessments: 1,
        releases: 1,
        ..Budget::default()
    };
    protocol([1, 1], mode, budget)
}

#[test]
fn promotion_is_safe_with_one_node_per_centre() {
    for mode in [Mode::Async, Mode::Sync, Mode::Strict] {
        assert_safe(one_node_each(mode), &NOT_VACUOUS[1..2]);
    }
}

#[test]
fn promotion_is_safe_when_secondary_nodes_lag() {
    assert_safe(nodes_lag(Mode::Sync), &NOT_VACUOUS[..2]);
}

#[test]
fn promotion_is_safe_when_the_leader_changes() {
    assert_safe(
        leaders_change(Mode::Sync, EntryKind::Strict),
        &NOT_VACUOUS[1..2],
    );
}

#[test]
fn promotion_is_safe_when_nodes_have_different_uncommitted_log_entries() {
    assert_safe_to_depth(12, tails_differ(Mode::Strict), &[]);
}

#[test]
fn promotion_is_safe_when_nodes_are_unfrozen_and_frozen_again() {
    assert_safe(nodes_are_unfrozen(Mode::Sync), &NOT_VACUOUS[..1]);
}

#[test]
fn promotion_is_safe_when_the_old_primary_is_unfrozen() {
    assert_safe(primary_is_unfrozen(Mode::Sync), &NOT_VACUOUS[..2]);
    // In `strict` mode, no acknowledged change can be lost, so only the lossless outcome occurs.
    assert_safe(primary_is_unfrozen(Mode::Strict), &NOT_VACUOUS[..1]);
}

#[test]
fn model_checker_catches_a_promotion_that_trusts_the_report_of_a_since_unfrozen_node() {
    assert_detected(
        primary_is_unfrozen(Mode::Sync),
        Fault::StaleReading,
        NOTHING_LOST,
    );
}

#[test]
fn model_checker_catches_a_node_that_reports_its_log_before_it_freezes() {
    assert_detected(
        one_node_each(Mode::Strict),
        Fault::ReadBeforeFreeze,
        NOTHING_LOST,
    );
}

#[test]
fn model_checker_catches_a_promotion_that_picks_the_longest_log_over_the_latest_term() {
    assert_detected(tails_differ(Mode::Strict), Fault::LongestLog, NOTHING_LOST);
}

#[test]
fn model_checker_catches_a_promotion_that_skips_fencing() {
    assert_detected(one_node_each(Mode::Sync), Fault::SkippedFence, ONE_LINE);
}

#[test]
fn model_checker_catches_an_unreplicated_write_acknowledged_before_degradation_is_logged() {
    assert_detected(one_node_each(Mode::Sync), Fault::LateDegrade, NOTHING_LOST);
}

#[test]
fn model_checker_catches_a_promotion_that_drops_entries_not_yet_known_to_be_committed() {
    assert_detected(one_node_each(Mode::Strict), Fault::NoTail, NOTHING_LOST);
}

#[test]
fn model_checker_catches_a_frozen_node_that_forgets_its_freeze_in_a_crash() {
    assert_detected(
        one_node_each(Mode::Strict),
        Fault::PromiseInMemory,
        NOTHING_LOST,
    );
}

#[test]
fn model_checker_catches_a_loss_estimate_that_trusts_an_uncommitted_replication_mode() {
    for (mode, stronger) in [
        (Mode::Sync, EntryKind::Strict),
        (Mode::Async, EntryKind::Sync),
    ] {
        let protocol = leaders_change(mode, stronger);
        assert_detected(protocol, Fault::ModeFromTail, NOTHING_LOST);
    }
}

#[test]
fn model_checker_catches_a_loss_estimate_taken_from_a_node_that_froze_too_late() {
    assert_detected(
        nodes_lag(Mode::Sync),
        Fault::AssessedFromLateNode,
        NOTHING_LOST,
    );
}

#[test]
fn model_checker_catches_a_split_brain_when_too_few_nodes_are_frozen_in_strict_mode() {
    assert_detected(
        nodes_lag(Mode::Strict),
        Fault::TooFewFrozenInStrict,
        ONE_LINE,
    );
}
