//! A promotion keeps tokens and codes only if the new line has the whole history.

use crate::failover::centre::promote;
use crate::sessions::resume::{force, miss, overdue_drill};
use crate::world::*;
use domain::apply::planted::Fault;
use domain::apply::rules::{V4, V5};
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption::OtpOnline;
use domain::auth::totp;
use domain::auth::used_steps::paused_until;
use domain::schedule::session::Fencing;
use domain::topology::promotion::Loss;

/// Whether a promotion two minutes from now keeps a token. Asserts that the floor agrees.
fn keeps_logins(mut world: World, loss: Loss) -> bool {
    world.at(world.now.plus(2 * MINUTE));
    let token = world.card_token("AU1");
    promote(&mut world, loss);
    let has_floor = world.state.header().totp_floor >= totp::step(world.now);
    assert_eq!(has_floor, !world.is_live(token));
    world.is_live(token)
}

#[test]
fn promotion_without_loss_keeps_tokens_and_open_logins_and_refuses_only_used_codes() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.initiate("AU2", "first", false);
    world.at(world.now.plus(MINUTE));
    let step = totp::step(world.now);
    assert!(world.accepts_step("AU1", step));
    let token = world.tokens[0];
    let (login, _) = world.open_login("AU2", OtpOnline, "first", None);
    promote(&mut world, Loss::None);
    assert!(world.is_live(token));
    assert!(!world.accepts_step("AU1", step), "I6");
    let proof = world.factor("AU2", Method::Otp);
    assert!(issued(&world.end_login(login, proof, 1)));
}

#[test]
fn promotion_ends_logins_after_a_possible_loss_or_before_version_5() {
    for (version, loss, keeps) in [
        (V5, Loss::None, true),
        (V5, Loss::AtMost(1), false),
        (V5, Loss::Unknown, false),
        (V4, Loss::None, false),
    ] {
        let world = World::in_session_1_under(version);
        assert_eq!(keeps_logins(world, loss), keeps, "{version}, {loss}");
    }
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn tokens_kept_after_a_loss_are_detected() {
    assert_detected(
        Fault::PromotionKeepsTokens,
        promotion_ends_logins_after_a_possible_loss_or_before_version_5,
    );
}

#[test]
fn promotion_during_a_pausing_drill_pauses_codes_even_without_loss() {
    let (mut main, _branch) = drill();
    main.at(SATURDAY_2200.plus(MINUTE));
    assert_eq!(paused_until(&main.state, main.now), None);
    promote(&mut main, Loss::None);
    assert!(paused_until(&main.state, main.now).is_some());
}

#[test]
fn session_that_may_have_opened_unplanned_ends_logins_for_a_day() {
    for (next, keeps) in [
        (("S3", SATURDAY_2300), false),
        (("day-2023-06-12", MONDAY_0800), true),
    ] {
        let world = World::serving(TIMETABLE, V5, next);
        assert_eq!(keeps_logins(world, Loss::None), keeps, "{next:?}");
    }
}

#[test]
fn promotion_keeps_logins_after_a_rollover_or_a_missed_session() {
    let (mut main, mut branch) = drill();
    close_both(&mut main, &mut branch);
    main.done(&node(), roll_over(branch.evidence()));
    main.start("S3", SATURDAY_2300);
    assert!(keeps_logins(main, Loss::None));
    let mut world = overdue_drill();
    world.done(&node(), miss(&[4, 5]));
    world.start(AFTER_DRILL, world.now);
    assert!(keeps_logins(world, Loss::None));
}

#[test]
fn promotion_ends_logins_while_a_forced_resume_lacks_the_evidence() {
    let mut unopened = overdue_drill();
    force(&mut unopened, Fencing::Hook);
    unopened.start(AFTER_DRILL, unopened.now);
    assert!(!keeps_logins(unopened, Loss::None));
    let (mut main, mut branch) = drill();
    main.at(SATURDAY_2200);
    force(&mut main, Fencing::Hook);
    main.start("S3", SATURDAY_2300);
    assert!(!keeps_logins(main.clone(), Loss::None));
    branch.close("S2", SATURDAY_2300);
    main.done(&node(), roll_over(branch.evidence()));
    assert!(keeps_logins(main, Loss::None));
}
