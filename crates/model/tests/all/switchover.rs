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
fn switchover_loses_no_write_and_never_lets_both_centres_serve() {
    assert_safe(
        switchover_model([1, 1], 2, 1),
        &[NOT_VACUOUS[0], NOT_VACUOUS[4]],
    );
}

#[test]
fn switchover_from_a_one_node_to_a_two_node_centre_never_lets_both_centres_serve() {
    assert_safe(
        switchover_model([1, 2], 1, 0),
        &[NOT_VACUOUS[0], NOT_VACUOUS[4]],
    );
}
