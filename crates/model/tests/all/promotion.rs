//! Promotion (I9, I11, I12).

use domain::topology::protection::Mode;
use model::state::Kind;
use model::{Action, Fault, Left, NOT_VACUOUS, Protocol, SAFE};

use crate::world::{holds, holds_to, is_seen, protocol};

const NOTHING_LOST: &str = SAFE[4];
const ONE_LINE: &str = SAFE[5];

/// One leader all along, and a secondary whose nodes lag behind one another.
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

/// A leader wrote a stronger mode, which the west has; another may follow that has not.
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

/// A leader wrote two changes that one node of the west has; another leads now.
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

/// One node each: policies, crashes.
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

/// Seals are released, and given again.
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

/// The old primary is let go while it is decided that it is left.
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
fn nothing_is_lost_unsaid_and_one_line_answers_with_one_node_each() {
    for mode in [Mode::Async, Mode::Sync, Mode::Strict] {
        holds(one_node_each(mode), &NOT_VACUOUS[1..2]);
    }
}

#[test]
fn nothing_is_lost_unsaid_and_one_line_answers_where_nodes_lag() {
    holds(nodes_lag(Mode::Sync), &NOT_VACUOUS[..2]);
}

#[test]
fn nothing_is_lost_unsaid_and_one_line_answers_where_leaders_change() {
    holds(leaders_change(Mode::Sync, Kind::Strict), &NOT_VACUOUS[1..2]);
}

#[test]
fn nothing_is_lost_unsaid_and_one_line_answers_where_tails_differ() {
    holds_to(12, tails_differ(Mode::Strict), &[]);
}

#[test]
fn nothing_is_lost_unsaid_and_one_line_answers_where_seals_are_released() {
    holds(seals_are_released(Mode::Sync), &NOT_VACUOUS[..1]);
}

#[test]
fn nothing_is_lost_unsaid_and_one_line_answers_where_the_primary_is_let_go() {
    holds(primary_is_let_go(Mode::Sync), &NOT_VACUOUS[..2]);
    // Nothing that was answered can be lost there.
    holds(primary_is_let_go(Mode::Strict), &NOT_VACUOUS[..1]);
}

#[test]
fn a_reading_that_counts_though_the_node_went_on_is_seen() {
    is_seen(
        primary_is_let_go(Mode::Sync),
        Fault::StaleReading,
        NOTHING_LOST,
    );
}

#[test]
fn a_report_before_the_seal_is_seen() {
    is_seen(
        one_node_each(Mode::Strict),
        Fault::ReadBeforeSeal,
        NOTHING_LOST,
    );
}

#[test]
fn the_longest_log_is_seen() {
    is_seen(tails_differ(Mode::Strict), Fault::LongestLog, NOTHING_LOST);
}

#[test]
fn a_skipped_fence_is_seen() {
    is_seen(one_node_each(Mode::Sync), Fault::SkippedFence, ONE_LINE);
}

#[test]
fn an_answer_before_the_line_degrades_is_seen() {
    is_seen(one_node_each(Mode::Sync), Fault::LateDegrade, NOTHING_LOST);
}

#[test]
fn a_promotion_without_the_tail_is_seen() {
    is_seen(one_node_each(Mode::Strict), Fault::NoTail, NOTHING_LOST);
}

#[test]
fn a_promise_in_memory_alone_is_seen() {
    is_seen(
        one_node_each(Mode::Strict),
        Fault::PromiseInMemory,
        NOTHING_LOST,
    );
}

#[test]
fn a_mode_that_may_be_overwritten_is_seen() {
    for (mode, stronger) in [(Mode::Sync, Kind::Strict), (Mode::Async, Kind::Sync)] {
        let protocol = leaders_change(mode, stronger);
        is_seen(protocol, Fault::ModeOfTheTail, NOTHING_LOST);
    }
}

#[test]
fn terms_judged_by_a_node_that_came_late_are_seen() {
    is_seen(
        nodes_lag(Mode::Sync),
        Fault::JudgedByALateNode,
        NOTHING_LOST,
    );
}

#[test]
fn two_lines_in_strict_with_too_few_seals_and_a_false_attestation_are_seen() {
    is_seen(nodes_lag(Mode::Strict), Fault::StrictAlone, ONE_LINE);
}
