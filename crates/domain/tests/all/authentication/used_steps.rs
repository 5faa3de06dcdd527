//! A TOTP code is accepted once across all lines, and a line change refuses no other code (I6).

use crate::sessions::unplanned::{adopt, order_by, serving};
use crate::world::*;
use domain::apply::planted::Fault;
use domain::apply::rules::{V4, V5};
use domain::auth::change::Reason;
use domain::auth::totp;
use domain::auth::used_steps::{CARRIED_MAX, UsedStep, paused_until, window_of};
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{Act, Evidence};
use domain::{Row, State};

/// The step of the last 30 seconds of session 2.
const LAST: u64 = SATURDAY_2300.0 / totp::STEP_MS - 1;

fn with_apps(mut world: World) -> World {
    for who in ["AU1", "AU2"] {
        world.initiate(who, "first", false);
    }
    world
}

/// Returns the main line, and the branch of session 2 in its last second.
fn last_second(version: u32) -> (World, World) {
    let mut main = with_apps(World::in_session_1_under(version));
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut branch = main.branch();
    branch.at(SATURDAY_2300.minus(1_000));
    (main, branch)
}

fn closed_evidence(main: &mut World, branch: &mut World) -> Evidence {
    close_both(main, branch);
    branch.evidence()
}

/// Rolls session 2 over, and starts session 3 at once.
fn start_next(main: &mut World, evidence: &Evidence) {
    main.roll_over(evidence.clone(), waive(evidence));
    main.start("S3", SATURDAY_2300);
}

/// Used steps of this many other accounts.
fn many_steps(count: usize) -> impl Iterator<Item = UsedStep> {
    (0..count).map(|number| UsedStep {
        account: id(&format!("X{number}")),
        step: LAST,
    })
}

fn is_used_step(row: &Row) -> bool {
    matches!(row, Row::UsedStep(_))
}

#[test]
fn planned_boundary_refuses_only_used_codes_from_version_5() {
    for (version, accepts_others) in [(V4, false), (V5, true)] {
        let mut main = with_apps(always_open(version));
        main.at(SATURDAY_2200.minus(1_000));
        let step = totp::step(main.now);
        assert!(main.accepts_step("AU1", step));
        main.close("open", SATURDAY_2200);
        main.open_session_2(SATURDAY_2200);
        let mut branch = main.branch();
        assert!(!branch.accepts_step("AU1", step), "version {version}");
        assert_eq!(branch.accepts_step("AU2", step), accepts_others);
        assert_eq!(branch.accepts_step("AU1", step + 1), accepts_others);
    }
}

#[test]
fn rollover_refuses_only_used_codes_from_version_5() {
    for (version, accepts_others) in [(V4, false), (V5, true)] {
        let (mut main, mut branch) = last_second(version);
        assert!(branch.accepts_step("AU1", LAST));
        let evidence = closed_evidence(&mut main, &mut branch);
        assert_eq!(evidence.used_steps.is_some(), version == V5);
        start_next(&mut main, &evidence);
        assert!(!main.accepts_step("AU1", LAST), "version {version}");
        assert_eq!(main.accepts_step("AU2", LAST), accepts_others);
        assert_eq!(main.accepts_step("AU1", LAST + 1), accepts_others);
    }
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn uncarried_steps_are_detected() {
    assert_detected(
        Fault::UncarriedSteps,
        rollover_refuses_only_used_codes_from_version_5,
    );
}

#[test]
fn code_stays_used_if_its_app_is_replaced_or_revoked_on_the_branch() {
    let histories: [fn(&mut World); 3] = [
        // The step-up uses the last code.
        |branch| {
            assert!(branch.accepts_step("AU1", LAST - 1));
            let token = branch.tokens[0];
            branch.replace_channel(token, "first", Reason::Routine);
        },
        |branch| {
            assert!(branch.accepts_step("AU1", LAST));
            branch.revoke_otp("AU1");
        },
        // The new apps are confirmed with earlier steps than the old one used.
        |branch| {
            assert!(branch.accepts_step("AU1", LAST));
            let token = branch.tokens[0];
            branch.replace_app_by_card(token, LAST - 2);
            branch.replace_app_by_card(token, LAST - 1);
        },
    ];
    for (number, history) in histories.into_iter().enumerate() {
        let (mut main, mut branch) = last_second(V5);
        history(&mut branch);
        let evidence = closed_evidence(&mut main, &mut branch);
        assert_eq!(evidence.accounts, 1, "history {number} changed AU1");
        start_next(&mut main, &evidence);
        assert!(!main.accepts_step("AU1", LAST), "history {number}");
        assert!(main.accepts_step("AU1", LAST + 1), "history {number}");
    }
}

#[test]
fn evidence_lists_only_steps_that_can_still_be_accepted() {
    let (mut main, mut branch) = last_second(V5);
    assert!(branch.accepts_step("AU1", LAST - 2));
    assert!(branch.accepts_step("AU2", LAST));
    branch.close("S2", SATURDAY_2300.plus(MINUTE));
    main.close("S2", SATURDAY_2300.plus(MINUTE));
    let recent = UsedStep {
        account: id("AU2"),
        step: LAST,
    };
    assert_eq!(branch.evidence().used_steps, Some(vec![recent]));
}

#[test]
fn too_many_used_steps_raise_the_floor_instead() {
    for (count, fits) in [(CARRIED_MAX, true), (CARRIED_MAX + 1, false)] {
        let (mut main, mut branch) = last_second(V5);
        let rows = branch.state.rows();
        let rows: Vec<Row> = rows.chain(many_steps(count).map(Row::UsedStep)).collect();
        branch.state = State::from_rows(rows).unwrap();
        let evidence = closed_evidence(&mut main, &mut branch);
        assert_eq!(evidence.used_steps.is_some(), fits);
        // The main line applies the limit too, whatever the evidence lists.
        let listed = Evidence {
            used_steps: Some(many_steps(count).collect()),
            ..evidence.clone()
        };
        for evidence in [evidence, listed] {
            let mut main = main.clone();
            start_next(&mut main, &evidence);
            let stored = main.state.rows().filter(is_used_step).count();
            assert_eq!(stored, if fits { count } else { 0 });
            assert_eq!(main.accepts_step("AU1", LAST), fits);
        }
    }
}

#[test]
fn carried_steps_are_outside_the_account_digest_survive_a_snapshot_and_expire() {
    let (mut main, mut branch) = last_second(V5);
    let accounts = main.state.digests().account;
    assert!(branch.accepts_step("AU1", LAST));
    let evidence = closed_evidence(&mut main, &mut branch);
    start_next(&mut main, &evidence);
    let digests = main.state.digests();
    assert_eq!(digests.account, accounts, "I4");
    let final_record = main
        .state
        .plan(&session("S2"))
        .unwrap()
        .final_record
        .clone();
    assert_eq!(final_record.unwrap().evidence.unwrap().used_steps, None);
    let others = main.state.rows().filter(|row| !is_used_step(row));
    let without = State::from_rows(others).unwrap().digests();
    assert_ne!(without.full, digests.full);
    let restored = State::from_rows(main.state.rows()).unwrap();
    assert_eq!(restored.digests(), digests);
    main.state = restored;
    assert!(!main.accepts_step("AU1", LAST));
    main.at(SATURDAY_2300.plus(5 * MINUTE));
    assert_eq!(main.state.rows().filter(is_used_step).count(), 0);
}

#[test]
fn future_step_in_the_evidence_does_not_lock_the_account_out() {
    let (mut main, mut branch) = last_second(V5);
    let mut evidence = closed_evidence(&mut main, &mut branch);
    evidence.used_steps = Some(vec![UsedStep {
        account: id("AU1"),
        step: u64::MAX,
    }]);
    start_next(&mut main, &evidence);
    assert!(!main.accepts_step("AU1", LAST + 1));
    main.at(SATURDAY_2300.plus(totp::STEP_MS));
    assert!(main.accepts_step("AU1", LAST + 2));
}

#[test]
fn code_that_a_branch_with_a_fast_clock_left_out_stays_used() {
    let (mut main, mut branch) = last_second(V5);
    assert!(branch.accepts_step("AU1", LAST));
    branch.close("S2", SATURDAY_2300.plus(5 * MINUTE));
    main.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    assert_eq!(evidence.used_steps, Some(Vec::new()));
    start_next(&mut main, &evidence);
    assert!(!window_of(&main.state, &id("AU1"), main.now).admit(LAST, 0));
}

#[test]
fn unplanned_opening_pauses_codes_because_logins_may_be_missing() {
    let mut main = with_apps(always_open(V5));
    main.approve(Act::Open(session("S2")));
    let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
    let mut branch = serving(&main, &order);
    let until = SATURDAY_2200.plus(totp::STEP_MS);
    assert_eq!(paused_until(&branch.state, branch.now), Some(until));
    branch.at(until);
    assert!(!branch.accepts_step("AU1", totp::step(SATURDAY_2200) - 1));
    assert!(branch.accepts_step("AU1", totp::step(until)));
}

#[test]
fn session_that_starts_before_an_unplanned_branch_is_recorded_refuses_its_codes() {
    for is_adopted in [false, true] {
        // The primary is lost during session 1, so an adoption does not pause the main line.
        let mut main = with_apps(World::in_session_1());
        main.approve(Act::Open(session("S2")));
        let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
        let mut branch = serving(&main, &order);
        branch.at(SATURDAY_2300.minus(1_000));
        assert!(branch.accepts_step("AU1", LAST));
        main.at(SATURDAY_2300);
        if is_adopted {
            main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
            main.close("S2", SATURDAY_2300);
        }
        main.close("S1", SATURDAY_2300);
        main.start("S3", SATURDAY_2300);
        assert!(!main.accepts_step("AU1", LAST), "adopted: {is_adopted}");
        main.at(SATURDAY_2300.plus(totp::STEP_MS));
        assert!(main.accepts_step("AU1", LAST + 2));
    }
}
