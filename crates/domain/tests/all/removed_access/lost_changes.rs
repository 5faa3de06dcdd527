//! The changes of a supplied audit trail, which the state keeps for the help desk.

use domain::State;
use domain::audit::Row;
use domain::removal::BATCH_MAX;
use domain::removal::lost::{self, KEPT_MS, LostChanges};

use super::thief::promote;
use crate::world::*;

/// More changes to one account than a log entry takes.
fn many_changes(world: &World) -> LostChanges {
    let mut model = world.rows.last().unwrap().clone();
    model.kind = domain::audit::Kind::PasswordChanged;
    model.verdict = domain::audit::Verdict::Done;
    model.account = Some(id("JLEE"));
    model.address = Some([192, 0, 2, 1].into());
    let model = lost::essentials(&model).unwrap();
    assert_eq!(model.address, None);
    let numbered = |sequence| Row {
        sequence,
        ..model.clone()
    };
    LostChanges {
        rows: (0..=BATCH_MAX as u64).map(numbered).collect(),
        is_complete: true,
    }
}

#[test]
fn supplied_changes_are_stored_once_survive_a_snapshot_and_expire() {
    let mut world = World::in_session_1();
    let history = promote(&mut world);
    let changes = many_changes(&world);
    let commands = changes.clone().commands(&world.state, &history);
    assert!(commands.len() > 1);
    for command in commands {
        assert!(!lost::is_complete(&world.state, &history));
        world.done(&node(), command);
    }
    assert!(lost::is_complete(&world.state, &history));
    assert_eq!(changes.commands(&world.state, &history), []);

    let copy = State::from_rows(world.state.rows()).unwrap();
    assert_eq!(copy.digests(), world.state.digests());
    let count = |state: &State, who| lost::changes(state, &history, Some(&id(who))).count();
    assert_eq!(count(&copy, "JLEE"), BATCH_MAX + 1);
    assert_eq!(count(&copy, "AAA"), 0);
    world.at(world.now.plus(KEPT_MS));
    assert!(count(&world.state, "JLEE") <= BATCH_MAX);
}
