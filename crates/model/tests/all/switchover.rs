//! Switchover, and promotion during a switchover (I12, R18).

use domain::topology::protection::Mode;
use model::{Budget, NOT_VACUOUS, Protocol};

use crate::world::{assert_safe, protocol};

fn switchover_model(nodes: [usize; 2], changes: u8, degrades: u8) -> Protocol {
    let budget = Budget {
        changes,
        degrades,
        elections: 1,
        switches: 1,
        assessments: 1,
        ..Budget::default()
    };
    protocol(nodes, Mode::Sync, budget)
}

#[test]
fn switchover_keeps_one_centre_serving_and_loses_nothing() {
    assert_safe(
        switchover_model([1, 1], 2, 1),
        &[NOT_VACUOUS[0], NOT_VACUOUS[4]],
    );
}

#[test]
fn switchover_from_one_node_to_two_keeps_one_centre_serving() {
    assert_safe(
        switchover_model([1, 2], 1, 0),
        &[NOT_VACUOUS[0], NOT_VACUOUS[4]],
    );
}
