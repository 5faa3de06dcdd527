//! Permission to record a drill's result, and the checks that a live drill reports as proofs.

use std::collections::BTreeMap;

use domain::access::script::{self, ScriptOperation, Terms};
use domain::apply::rules::V7;
use domain::drill::checks::{DiscardCheck, InitiationCheck};
use domain::drill::{DrillKind, DrillResult, RECORDS_MAX, UNGRANTED_REFUSALS_MAX, records};
use domain::drill::{last_failover_pass, last_restore_pass};
use domain::schedule::session::Phase;
use domain::{Command, Digest, Rejection, State, UnixMs};

use crate::operators::approval::{grant, granted, open, script_actor, scripted, terms, used};
use crate::world::*;

fn record(kind: DrillKind, passed: bool, bundle: usize) -> Command {
    Command::Script(script::Command::RecordDrill(DrillResult {
        kind,
        session: Some(session("S2")),
        passed,
        bundle: Digest::of("test", &[&bundle.to_be_bytes()]),
        detail: String::new(),
        not_tested: None,
        ended: None,
    }))
}

#[test]
fn drill_script_cannot_record_an_unauthorised_or_unfinished_drill_as_passed() {
    let mut world = scripted();
    let failed = || record(DrillKind::Planned, false, 1);
    assert_eq!(
        world.rejected(&script_actor(), failed()),
        Rejection::NotGranted
    );
    let terms = terms(&world);
    granted(&mut world, &terms);
    world.done(&script_actor(), open());
    let early = world.rejected(&script_actor(), record(DrillKind::Planned, true, 1));
    let phase = Phase::Opening;
    assert_eq!(early, Rejection::WrongPhase { phase });
    let other = record(DrillKind::FailoverAndReturn, true, 1);
    assert_eq!(
        world.rejected(&script_actor(), other),
        Rejection::NotGranted
    );
    assert_eq!(world.rejected(&front(), failed()), Rejection::NotAllowed);
    assert_eq!(records(&world.state).count(), 0);

    world.done(&script_actor(), failed());
    assert_eq!(
        world.rejected(&script_actor(), failed()),
        Rejection::AlreadySo
    );
    assert_eq!((records(&world.state).count(), used(&world)), (1, 1));
}

#[test]
fn script_without_a_grant_records_a_limited_number_of_refusals_and_no_pass() {
    let without_bundle = |passed| {
        Command::Script(script::Command::RecordDrill(DrillResult {
            kind: DrillKind::Shadow,
            session: Some(session("shadow-1")),
            passed,
            bundle: Digest::ZERO,
            detail: String::new(),
            not_tested: None,
            ended: None,
        }))
    };
    let mut world = scripted();
    let passed = world.rejected(&script_actor(), without_bundle(true));
    assert_eq!(passed, Rejection::NotGranted);
    let other = world.rejected(&front(), without_bundle(false));
    assert_eq!(other, Rejection::NotAllowed);
    for _ in 0..UNGRANTED_REFUSALS_MAX {
        world.done(&script_actor(), without_bundle(false));
    }
    let excess = world.rejected(&script_actor(), without_bundle(false));
    assert_eq!(excess, Rejection::NotGranted);
    assert_eq!(records(&world.state).count(), UNGRANTED_REFUSALS_MAX);
}

#[test]
fn drill_result_recorded_an_hour_late_is_dated_at_the_time_of_the_rollover() {
    let (mut main, mut branch) = drill();
    close_both(&mut main, &mut branch);
    main.roll_over(branch.evidence(), BTreeMap::new());
    let rolled_over = main.state.header().clock;
    main.at(rolled_over.plus(HOUR));
    for bundle in 0..=RECORDS_MAX {
        main.done(&operator("ann"), record(DrillKind::Planned, true, bundle));
    }
    let restored = State::from_rows(main.state.rows()).unwrap();
    assert_eq!(restored.digests(), main.state.digests());
    assert_eq!(records(&restored).count(), RECORDS_MAX);
    let oldest = records(&restored).next().unwrap();
    assert_eq!((oldest.number, oldest.at), (2, rolled_over));
}

#[test]
fn drill_check_reports_a_missing_initiation_as_lost_unless_the_audit_shows_a_revocation() {
    let check = |rows: &[domain::audit::Row], state: &State| {
        let mut check = InitiationCheck::default();
        rows.iter().for_each(|row| check.add(row));
        let found = check.finish(state);
        (found.audited, found.found, found.lost)
    };
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    let before = world.rows.clone();
    assert_eq!(check(&before, &world.state), (1, 1, vec![]));
    let mut stolen = world.clone();
    let report = domain::directory::account::Command::ReportStolen {
        account: id("AU1"),
        token: None,
        reason: "phishing".to_owned(),
    };
    stolen.done(&operator("ann"), Command::Account(report));
    assert_eq!(check(&stolen.rows, &stolen.state), (0, 0, vec![]));
    world.revoke_otp("AU1");
    assert_eq!(check(&world.rows, &world.state), (0, 0, vec![]));
    assert_eq!(check(&before, &world.state), (1, 0, vec!["AU1".to_owned()]));
}

#[test]
fn a_late_close_records_the_tokens_that_expired_with_the_session() {
    let mut world = World::in_session_1();
    world.at(SATURDAY_2000.minus(60_000));
    world.card_token("AU1");
    assert!(world.rows.iter().all(|row| row.disruption().is_none()));
    // An entry between the closing time and the close must not remove the token uncounted.
    world.at(SATURDAY_2000.plus(100));
    world.close("S1", SATURDAY_2000.plus(500));
    let expected = domain::audit::Disruption {
        since: SATURDAY_2000,
        tokens_ended: 1,
        codes_paused_until: None,
    };
    assert_eq!(world.rows.last().unwrap().disruption(), Some(expected));
}

#[test]
fn an_abandonment_records_how_long_codes_are_paused() {
    let (mut main, _) = drill();
    main.approve(domain::schedule::session::Act::Abandon(session("S2")));
    let refused = main.state.secondary_nodes().collect();
    main.done(&operator("ann"), abandon(refused));
    let until = domain::auth::used_steps::paused_until(&main.state, main.state.header().clock);
    let recorded = main.rows.last().unwrap().disruption().unwrap();
    assert!(
        until.is_some() && recorded.codes_paused_until == until,
        "{recorded:?}"
    );
}

#[test]
fn drill_check_reports_an_account_that_changed_on_the_branch_without_an_audit_record() {
    let (_, mut branch) = drill();
    let (genesis, first) = (branch.state.clone(), branch.rows.len());
    branch.card_token("AU1");
    let compare = |branch: &World, rows: &[domain::audit::Row]| {
        let mut check = DiscardCheck::default();
        rows.iter().for_each(|row| check.add(row));
        let found = check.finish(0, Some((&genesis, &branch.state)));
        let accounts = found.accounts.unwrap();
        (accounts.changed, accounts.listed, accounts.unlisted)
    };
    assert_eq!(compare(&branch, &branch.rows[first..]), (0, 0, vec![]));
    branch.revoke_otp("AU1");
    assert_eq!(compare(&branch, &branch.rows[first..]), (1, 1, vec![]));
    assert_eq!(compare(&branch, &[]), (1, 0, vec!["AU1".to_owned()]));
}

fn restore_result(ended: UnixMs) -> DrillResult {
    DrillResult {
        kind: DrillKind::Restore,
        session: None,
        passed: true,
        bundle: Digest::of("test", &[&ended.0.to_be_bytes()]),
        detail: String::new(),
        not_tested: Some(false),
        ended: Some(ended),
    }
}

fn submit(result: DrillResult) -> Command {
    Command::Script(script::Command::RecordDrill(result))
}

fn canaries_for_a_year(world: &World) -> Terms {
    Terms {
        session: session(script::STANDING),
        plan: Digest::ZERO,
        deeds: [ScriptOperation::Canary].into(),
        from: world.now,
        until: world.now.plus(365 * 24 * HOUR),
        ..terms(world)
    }
}

#[test]
fn restore_drill_needs_its_grant_and_counts_from_its_end_and_only_as_a_restore() {
    let mut world = scripted();
    let (yesterday, now) = (world.now.minus(24 * HOUR), world.now);
    let for_session = terms(&world);
    granted(&mut world, &for_session);
    let refusal = world.rejected(&script_actor(), submit(restore_result(yesterday)));
    assert_eq!(refusal, Rejection::NotGranted);
    let standing = canaries_for_a_year(&world);
    granted(&mut world, &standing);

    // With a session, it would hide that session's missed drill.
    let with_session = DrillResult {
        session: Some(session("S2")),
        ..restore_result(now)
    };
    let without_end = DrillResult {
        ended: None,
        ..restore_result(now)
    };
    for result in [with_session, without_end] {
        let refusal = world.rejected(&script_actor(), submit(result));
        assert!(matches!(refusal, Rejection::BadValues(_)), "{refusal:?}");
    }
    assert_eq!(records(&world.state).count(), 0);

    world.done(&script_actor(), submit(restore_result(yesterday)));
    assert_eq!(last_restore_pass(&world.state), Some(yesterday));
    world.done(&script_actor(), submit(restore_result(now.plus(HOUR))));
    assert_eq!(
        last_restore_pass(&world.state),
        Some(world.state.header().clock)
    );
    assert_eq!(last_failover_pass(&world.state), None);

    let restored = last_restore_pass(&world.state);
    world.at(world.now.plus(MINUTE));
    world.done(
        &operator("ann"),
        record(DrillKind::FailoverAndReturn, true, 1),
    );
    assert_eq!(last_restore_pass(&world.state), restored);
    assert!(last_failover_pass(&world.state) > restored);
}

#[test]
fn long_grant_for_canaries_needs_rules_version_8() {
    let mut world = World::in_session_1_under(V7);
    let refusal = world.rejected(&operator("ann"), grant(&canaries_for_a_year(&world)));
    assert!(format!("{refusal:?}").contains("31 days"), "{refusal:?}");
}
