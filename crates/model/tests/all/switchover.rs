//! Switchover, and promotion during a switchover (I12, R18).

use domain::topology::protection::Mode;
use model::{Left, NOT_VACUOUS, Protocol};

use crate::world::{holds, protocol};

fn role_moves(nodes: [usize; 2], changes: u8, degrades: u8) -> Protocol {
    let left = Left {
        changes,
        degrades,
        elections: 1,
        switches: 1,
        assessments: 1,
        ..Left::default()
    };
    protocol(nodes, Mode::Sync, left)
}

#[test]
fn switchover_keeps_one_centre_serving_and_loses_nothing() {
    holds(role_moves([1, 1], 2, 1), &[NOT_VACUOUS[0], NOT_VACUOUS[4]]);
}

#[test]
fn switchover_from_one_node_to_two_keeps_one_centre_serving() {
    holds(role_moves([1, 2], 1, 0), &[NOT_VACUOUS[0], NOT_VACUOUS[4]]);
}
