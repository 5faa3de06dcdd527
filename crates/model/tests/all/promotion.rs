//! Promotion (I9, I11, I12).

use domain::topology::protection::Mode;
use model::state::Kind;
use model::{Action, Fault, Left, NOT_VACUOUS, Protocol, SAFE};

use crate::world::{holds, holds_to, is_seen, protocol};

const NOTHING_LOST: &str = SAFE[4];
const ONE_LINE: &str = SAFE[5];

/// A scenario with one fixed leader, and secondary nodes that lag by different amounts.
fn nodes_lag(mode: Mode) -> Protocol {
    let left = Left {
        changes: 2,
        degrades: 1,
        recovers: 1,
        assessments: 1,
        ..Left::default()
    };
    protocol([1, 3], mode, left)
}

/// A leader has replicated a stronger mode to the west. The next leader may lack that entry.
fn leaders_change(mode: Mode, stronger: Kind) -> Protocol {
    let left = Left {
        changes: 1,
        policies: 1,
        degrades: 1,
        elections: 1,
        assessments: 1,
        ..Left::default()
    };
    let before = vec![Action::Propose(2, stronger), Action::Append(2, 3)];
    Protocol {
        before,
        ..protocol([3, 1], mode, left)
    }
}

/// A former leader has replicated two changes to one west node, and a new leader lacks them.
fn tails_differ(mode: Mode) -> Protocol {
    let left = Left {
        changes: 3,
        elections: 1,
        assessments: 1,
        ..Left::default()
    };
    let before = vec![
        Action::Propose(2, Kind::Change(3)),
        Action::Propose(2, Kind::Change(2)),
        Action::Append(2, 3),
        Action::Elect(0, 0b011),
    ];
    Protocol {
        before,
        ..protocol([3, 3], mode, left)
    }
}

/// One node per centre, with a mode change and a crash.
fn one_node_each(mode: Mode) -> Protocol {
    let left = Left {
        changes: 2,
        policies: 1,
        degrades: 1,
        recovers: 1,
        crashes: 1,
        assessments: 1,
        ..Left::default()
    };
    protocol([1, 1], mode, left)
}

/// Nodes can be unfrozen and frozen again.
fn seals_are_released(mode: Mode) -> Protocol {
    let left = Left {
        changes: 2,
        degrades: 1,
        assessments: 2,
        releases: 1,
        ..Left::default()
    };
    protocol([1, 2], mode, left)
}

/// The old primary can be unfrozen while the promotion is being decided.
fn primary_is_let_go(mode: Mode) -> Protocol {
    let left = Left {
        changes: 2,
        degrades: 1,
        recovers: 1,
        elections: 1,
        assessments: 1,
        releases: 1,
        ..Left::default()
    };
    protocol([1, 1], mode, left)
}

#[test]
fn promotion_is_safe_with_one_node_per_centre() {
    for mode in [Mode::Async, Mode::Sync, Mode::Strict] {
        holds(one_node_each(mode), &NOT_VACUOUS[1..2]);
    }
}

#[test]
fn promotion_is_safe_when_secondary_nodes_lag() {
    holds(nodes_lag(Mode::Sync), &NOT_VACUOUS[..2]);
}

#[test]
fn promotion_is_safe_when_the_leader_changes() {
    holds(leaders_change(Mode::Sync, Kind::Strict), &NOT_VACUOUS[1..2]);
}

#[test]
fn promotion_is_safe_when_log_tails_differ() {
    holds_to(12, tails_differ(Mode::Strict), &[]);
}

#[test]
fn promotion_is_safe_when_nodes_are_unfrozen_and_frozen_again() {
    holds(seals_are_released(Mode::Sync), &NOT_VACUOUS[..1]);
}

#[test]
fn promotion_is_safe_when_the_old_primary_is_unfrozen() {
    holds(primary_is_let_go(Mode::Sync), &NOT_VACUOUS[..2]);
    // In `strict` mode, no acknowledged change can be lost, so only the lossless outcome occurs.
    holds(primary_is_let_go(Mode::Strict), &NOT_VACUOUS[..1]);
}

#[test]
fn checker_detects_stale_report_from_an_unfrozen_node() {
    is_seen(
        primary_is_let_go(Mode::Sync),
        Fault::StaleReading,
        NOTHING_LOST,
    );
}

#[test]
fn checker_detects_log_report_taken_before_the_freeze() {
    is_seen(
        one_node_each(Mode::Strict),
        Fault::ReadBeforeSeal,
        NOTHING_LOST,
    );
}

#[test]
fn checker_detects_promotion_from_the_longest_log() {
    is_seen(tails_differ(Mode::Strict), Fault::LongestLog, NOTHING_LOST);
}

#[test]
fn checker_detects_promotion_that_skips_fencing() {
    is_seen(one_node_each(Mode::Sync), Fault::SkippedFence, ONE_LINE);
}

#[test]
fn checker_detects_unreplicated_acknowledgement_before_degradation_is_logged() {
    is_seen(one_node_each(Mode::Sync), Fault::LateDegrade, NOTHING_LOST);
}

#[test]
fn checker_detects_promotion_that_drops_the_log_tail() {
    is_seen(one_node_each(Mode::Strict), Fault::NoTail, NOTHING_LOST);
}

#[test]
fn checker_detects_freeze_that_is_lost_in_a_crash() {
    is_seen(
        one_node_each(Mode::Strict),
        Fault::PromiseInMemory,
        NOTHING_LOST,
    );
}

#[test]
fn checker_detects_loss_estimate_based_on_an_uncommitted_mode() {
    for (mode, stronger) in [(Mode::Sync, Kind::Strict), (Mode::Async, Kind::Sync)] {
        let protocol = leaders_change(mode, stronger);
        is_seen(protocol, Fault::ModeOfTheTail, NOTHING_LOST);
    }
}

#[test]
fn checker_detects_loss_estimate_from_a_node_frozen_too_late() {
    is_seen(
        nodes_lag(Mode::Sync),
        Fault::JudgedByALateNode,
        NOTHING_LOST,
    );
}

#[test]
fn checker_detects_strict_split_brain_with_too_few_frozen_nodes() {
    is_seen(nodes_lag(Mode::Strict), Fault::StrictAlone, ONE_LINE);
}
