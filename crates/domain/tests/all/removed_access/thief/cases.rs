//! Histories that are too rare for a sample of the property test.

use super::step::Change::{ResetChannel, ResetPassword, SetUp, Suspend};
use super::step::Step::{Branch, Do, Restore, RollOver};
use super::step::{Answers, Trail};
use super::*;

/// Plays a history in which every step is possible.
fn played(history: &[Step]) -> Scene {
    let mut scene = Scene::new(V8);
    for step in history {
        assert!(scene.play(*step, &mut Coverage::new()).unwrap(), "{step:?}");
    }
    scene
}

#[test]
fn second_restore_of_a_backup_finds_the_removals_in_the_first_restores_trail() {
    let scene = played(&[
        Do(Suspend),
        Restore(0, Trail::AtOnce),
        Restore(1, Trail::AtOnce),
    ]);
    assert!(scene.world.state.is_held(victim(&scene.world)));
}

#[test]
fn forged_removal_of_a_staff_role_does_not_fail_a_restore_drill() {
    played(&[
        Do(Change::MakeStaff),
        Step::Mark,
        Restore(2, Trail::Later),
        Do(Change::ForgeStaffRemoval),
        Step::Mark,
        Restore(2, Trail::AtOnce),
    ]);
}

#[test]
fn reset_holds_the_recovery_codes_that_a_routine_reset_had_hidden() {
    played(&[
        Branch,
        Do(ResetChannel(Routine)),
        Do(SetUp),
        Do(ResetChannel(Lost)),
        RollOver(Answers::Automatic),
    ]);
}

#[test]
fn routine_reset_of_a_held_password_does_not_free_the_thiefs_passkey() {
    let mut scene = played(&[
        Branch,
        Do(ResetPassword(Lost)),
        RollOver(Answers::Automatic),
        Do(ResetPassword(Routine)),
        Do(SetUp),
    ]);
    let mut attempts = scene.loot.attempts(&scene.world).into_iter();
    let alone = attempts.find(|one| matches!(one, Attempt::Passwordless(_)));
    assert!(!scene.works(&alone.unwrap()));
}

#[test]
fn role_that_was_withdrawn_and_declared_again_is_held_on_a_stale_branch() {
    let toggle = Do(Change::ToggleDeclaredRole);
    played(&[Step::CutOff, toggle, toggle, Step::StaleBranch]);
}
