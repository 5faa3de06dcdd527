//! Repairing a line's clock after wrong machine clocks moved it ahead.

use std::collections::BTreeMap;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::request;
use domain::auth::attempts::FREE_FAILURES;
use domain::auth::factor::{CodeProof, Method, Verdict};
use domain::auth::login::{self, Proof, Subject};
use domain::auth::portal::LandingOption::OtpOnline;
use domain::auth::totp;
use domain::schedule::clock_repair::ClockRepair;
use domain::topology::cluster;
use domain::{Command, Digest, Envelope, LoginId, Rejection, UnixMs};

const MONDAY: &str = "day-2023-06-12";
const NINE: UnixMs = UnixMs(MONDAY_0800.0 + HOUR);

/// Monday at 09:00. `AU1` has an authenticator app and is logged in.
fn monday() -> World {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.close("S1", SATURDAY_2000);
    world.start(MONDAY, MONDAY_0800);
    world.at(NINE);
    assert!(issued(&world.login("AU1", OtpOnline, "first")));
    world
}

fn repair_command(to: UnixMs, wrong_from: UnixMs) -> Command {
    Command::Cluster(cluster::Command::RepairClock(ClockRepair {
        to,
        wrong_from,
        reason: "test".to_owned(),
    }))
}

/// Corrects the machines' clocks to `to`, and repairs the line.
pub(crate) fn repair(world: &mut World, to: UnixMs) {
    let wrong_from = world.now;
    world.now = to;
    world.done(&operator("ann"), repair_command(to, wrong_from));
}

fn logs_in_with(world: &mut World, step: u64) -> bool {
    world.begin_login("AU1", OtpOnline, "first");
    issued(&world.verify_login(Proof::Code(CodeProof::Step(Some(step)))))
}

fn submit_with_key(world: &mut World, key: request::Key) -> ApplyResult {
    let envelope = Envelope {
        at: world.now,
        actor: operator("ann"),
        line: world.line.clone(),
        request: Some(key),
        command: Command::SetCalendar(Box::new(calendar())),
        address: None,
    };
    world.propose(envelope).outcome.result
}

#[test]
fn resetting_the_cluster_clock_restores_logins_without_reviving_old_tokens_or_codes() {
    let mut world = monday();
    let token = *world.tokens.last().unwrap();
    let executed = world.key("before");
    assert!(matches!(
        submit_with_key(&mut world, executed),
        ApplyResult::Done(_)
    ));
    world.at(NINE.plus(8 * HOUR));
    world.now = NINE.plus(5_000);
    let fresh = world.key("during");
    let too_old = ApplyResult::Rejected(Rejection::RequestTooOld);
    assert_eq!(submit_with_key(&mut world, fresh), too_old);
    assert!(world.state.clock_ahead_ms(world.now).is_some());

    repair(&mut world, NINE.plus(10_000));
    assert_eq!(world.state.clock_ahead_ms(world.now), None);
    assert!(world.state.tokens().get(&token, world.now).is_none());
    assert_eq!(
        submit_with_key(&mut world, executed),
        too_old,
        "the request must not run twice"
    );
    assert!(!logs_in_with(&mut world, totp::step(NINE)));
    world.at(NINE.plus(40_000));
    let fresh = world.key("after");
    assert!(matches!(
        submit_with_key(&mut world, fresh),
        ApplyResult::Done(_)
    ));
    assert!(issued(&world.login("AU1", OtpOnline, "first")));
}

#[test]
fn totp_code_used_while_the_clock_was_ahead_cannot_be_replayed_after_the_clock_is_reset() {
    let mut world = monday();
    let wrong = NINE.plus(8 * HOUR);
    world.at(wrong);
    assert!(logs_in_with(&mut world, totp::step(wrong)));
    repair(&mut world, NINE.plus(10_000));
    world.at(NINE.plus(MINUTE));
    assert!(issued(&world.login("AU1", OtpOnline, "first")));
    world.at(wrong);
    assert!(!logs_in_with(&mut world, totp::step(wrong)));
    world.at(wrong.plus(totp::STEP_MS));
    assert!(issued(&world.login("AU1", OtpOnline, "first")));
}

#[test]
fn sessions_follow_the_timetable_again_after_the_cluster_clock_is_reset() {
    let mut world = monday();
    let tuesday = NINE.plus(24 * HOUR);
    world.close(MONDAY, tuesday);
    world.start("day-2023-06-13", tuesday);
    repair(&mut world, NINE.plus(10_000));
    world.start(MONDAY, NINE.plus(MINUTE));
    assert_eq!(world.state.header().business_day, "2023-06-12".parse().ok());
    assert!(issued(&world.login("AU1", OtpOnline, "first")));
    world.close(MONDAY, MONDAY_0800.plus(12 * HOUR));
    world.start("day-2023-06-13", tuesday);
}

#[test]
fn session_closed_by_an_operator_stays_closed_after_the_cluster_clock_is_reset() {
    let mut world = monday();
    world.close(MONDAY, NINE);
    world.at(NINE.plus(8 * HOUR));
    repair(&mut world, NINE.plus(10_000));
    assert!(
        world
            .state
            .plan(&session(MONDAY))
            .is_some_and(|plan| plan.closed_at.is_some())
    );
}

#[test]
fn clock_reset_shortens_login_delays_equally_for_existing_and_unknown_user_ids_s23() {
    let mut world = monday();
    world.at(NINE.plus(8 * HOUR));
    let subjects = [world.subject("AU1"), Subject::Unknown(Digest([7; 32]))];
    for subject in &subjects {
        for _ in 0..FREE_FAILURES {
            let begin = login::Command::Begin {
                login: LoginId(world.next_id()),
                subject: subject.clone(),
                option: OtpOnline,
                address: None,
                verdict: Verdict::Wrong,
                code: None,
                nonce: [1; 16],
            };
            world.submit(&front(), Command::Login(begin));
        }
    }
    repair(&mut world, NINE.plus(10_000));
    for subject in &subjects {
        let wait = login::wait_until(&world.state, subject, Method::Otp, None, world.now);
        assert_eq!(wait, Some(world.now.plus(MINUTE)), "{subject:?}");
    }
}

#[test]
fn rollover_after_a_clock_reset_does_not_mark_future_totp_codes_as_used() {
    let (mut main, mut branch) = drill();
    let wrong = SATURDAY_2200.plus(8 * HOUR);
    branch.close("S2", wrong);
    main.close("S2", wrong);
    let right = SATURDAY_2200.plus(MINUTE);
    repair(&mut main, right);
    let rolled = main.roll_over(branch.evidence(), BTreeMap::new());
    assert!(matches!(rolled.result, ApplyResult::Done(_)), "{rolled:?}");
    assert_eq!(main.state.header().totp_floor, totp::step(right));
}

#[test]
fn only_an_operator_can_reset_the_cluster_clock_and_only_if_it_is_ahead() {
    let mut world = monday();
    let token = *world.tokens.last().unwrap();
    let near = repair_command(NINE.minus(10_000), NINE);
    assert_eq!(world.rejected(&operator("ann"), near), Rejection::AlreadySo);
    for actor in [node(), front()] {
        let far = repair_command(MONDAY_0800, NINE);
        assert_eq!(world.rejected(&actor, far), Rejection::NotAllowed);
    }
    assert_eq!(world.state.header().clock, NINE);
    assert!(world.state.tokens().get(&token, NINE).is_some());
}

#[test]
fn access_report_includes_a_change_under_a_wrong_clock_from_the_repair_on() {
    use crate::accounts::access_history::{assert_report_matches, report};
    let mut world = monday();
    world.at(NINE.plus(8 * HOUR));
    world.suspend(&operator("ann"), None, "AU1");
    repair(&mut world, NINE.plus(10 * MINUTE));
    assert_report_matches(&world, &world.state, "repaired");
    assert!(report(&world, world.now).gaps.is_empty());
    assert!(report(&world, NINE.plus(MINUTE)).gaps[0].contains("clock was wrong"));
}
