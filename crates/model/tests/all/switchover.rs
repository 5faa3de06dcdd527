//! The planned move of the role, and promotion in the middle of it (I12, R18).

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
fn one_centre_serves_and_nothing_is_lost_while_the_role_moves() {
    holds(role_moves([1, 1], 2, 1), &[NOT_VACUOUS[0], NOT_VACUOUS[4]]);
}

#[test]
fn one_centre_serves_while_the_role_moves_from_one_node_to_two() {
    holds(role_moves([1, 2], 1, 0), &[NOT_VACUOUS[0], NOT_VACUOUS[4]]);
}
