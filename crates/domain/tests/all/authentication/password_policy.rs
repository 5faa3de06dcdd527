//! The policy's password history and first wait (S13, S17).

use crate::world::*;
use domain::Rejection;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::attempts::{Attempts, CONSECUTIVE_FAILURES_MAX, FREE_FAILURES};
use domain::auth::change::{self, Reason};
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption;
use domain::auth::refused_passwords;
use domain::directory::change_request::Act;

pub(crate) fn set_history(world: &mut World, password_history: u32) {
    world.set_policy(Policy {
        password_history,
        ..world.state.policy().clone()
    });
}

/// Changes the card's password of `AU1` to each of these in turn, and then back to "friday".
pub(crate) fn change_and_back(world: &mut World, passwords: &[&str], reason: Reason) {
    let (token, mut current) = (world.card_token("AU1"), "friday");
    for new in passwords.iter().copied().chain(["friday"]) {
        let outcome = world.change_password(token, current, new, reason);
        assert!(
            matches!(outcome.result, ApplyResult::Done(_)),
            "{outcome:?}"
        );
        current = new;
    }
}

/// The passwords that `AU1` cannot choose for this method, sorted.
fn refused(world: &World, method: Method) -> Vec<String> {
    let account = world.state.account(&id("AU1")).unwrap();
    let hashes = refused_passwords::hashes_with_history(&world.state, account, method, None);
    let texts = hashes
        .iter()
        .map(|(_, one)| String::from_utf8(one.bytes.clone()).unwrap());
    Vec::from_iter(std::collections::BTreeSet::from_iter(texts))
}

fn kept(world: &World) -> usize {
    world
        .state
        .account(&id("AU1"))
        .unwrap()
        .refused_passwords
        .len()
}

#[test]
fn history_counts_the_current_password_and_keeps_no_more_than_it_needs_s17() {
    let latest = ["friday", "p4", "p3", "p2"];
    for count in 0..=latest.len() {
        let mut world = World::in_session_1();
        set_history(&mut world, u32::try_from(count).unwrap());
        change_and_back(&mut world, &["p1", "p2", "p3", "p4"], Reason::Routine);
        let mut expected = latest[..count].to_vec();
        expected.sort_unstable();
        assert_eq!(refused(&world, Method::Smartcard), expected);
        assert_eq!(kept(&world), count.saturating_sub(1));
        assert!(refused(&world, Method::Otp).is_empty());
    }
}

#[test]
fn every_way_to_end_a_password_adds_it_to_the_history_and_a_deletion_erases_that() {
    for act in [Act::ResetPassword, Act::ResetBoth] {
        let mut world = World::in_session_1();
        set_history(&mut world, 2);
        world.initiate("AU1", "first", false);
        world.apply_change_for("AU1", act.clone(), Reason::Routine);
        assert_eq!(refused(&world, Method::Otp), ["first"], "{act:?}");
        if act == Act::ResetPassword {
            world.apply_change_for("AU1", Act::ResetBoth, Reason::Routine);
        }
        world.at(world.now.plus(MINUTE));
        world.initiate("AU1", "second", false);
        assert_eq!(refused(&world, Method::Otp), ["first", "second"]);
        world.apply_change("AU1", Act::Delete);
        assert_eq!(kept(&world), 0);
    }
}

#[test]
fn routine_changes_evict_no_reported_password_and_reports_no_recent_one() {
    let mut world = World::in_session_1();
    set_history(&mut world, 2);
    world.initiate("AU1", "first", false);
    world.revoke_otp("AU1");
    change_and_back(&mut world, &["p1", "p2", "p3", "p4", "p5"], Reason::Routine);
    assert_eq!(
        refused(&world, Method::Smartcard),
        ["first", "friday", "p5"]
    );

    change_and_back(&mut world, &["q1", "q2", "q3"], Reason::LostOrCompromised);
    assert_eq!(
        refused(&world, Method::Smartcard),
        ["friday", "q1", "q2", "q3"]
    );
    assert_eq!(
        refused(&world, Method::Otp),
        ["first", "friday", "q1", "q2", "q3"]
    );
}

#[test]
fn history_that_is_turned_off_refuses_nothing_and_is_erased_without_changing_the_etag() {
    let mut world = World::in_session_1();
    set_history(&mut world, 4);
    change_and_back(&mut world, &["p1", "p2"], Reason::Routine);
    set_history(&mut world, 0);
    assert!(refused(&world, Method::Smartcard).is_empty());
    let etag = |world: &World| {
        world
            .state
            .account(&id("AU1"))
            .unwrap()
            .shown_etag(&world.state)
    };
    let before = etag(&world);
    world.begin_login("AU1", LandingOption::SmartcardOnlineAndReports, "a guess");
    assert_eq!((kept(&world), etag(&world)), (0, before));
}

#[test]
fn a_change_that_fails_for_another_reason_confirms_no_former_password() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    assert!(issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    let token = world
        .state
        .tokens()
        .for_account(&id("AU1"), world.now)
        .next()
        .unwrap()
        .id;
    let before = world.state.account(&id("AU1")).cloned();
    for (is_refused, kept, expected) in [
        (false, Some(Vec::new()), Rejection::LastAuthenticator),
        (true, Some(Vec::new()), Rejection::LastAuthenticator),
        (true, None, Rejection::PasswordRefused),
    ] {
        let command = change::Command::Password {
            token,
            verdict: world.verdict("AU1", Method::Otp, "first"),
            password: encrypted("a guess"),
            reason: Reason::LostOrCompromised,
            kept,
            is_refused,
        };
        let envelope = domain::Envelope {
            at: world.now,
            actor: front(),
            line: world.line.clone(),
            request: Some(world.key("change")),
            command: domain::Command::Change(command),
            address: None,
        };
        let result = world.propose(envelope).outcome.result;
        assert_eq!(result, ApplyResult::Rejected(expected));
    }
    let cause = world.rows.last().unwrap().attempt.as_ref().unwrap().cause;
    assert_eq!(cause, Some(domain::audit::help_desk::Cause::WeakPassword));
    assert_eq!(world.state.account(&id("AU1")).cloned(), before);
}

#[test]
fn a_drills_passwords_are_discarded_with_their_history_i1() {
    let mut main = World::in_session_1();
    set_history(&mut main, 4);
    change_and_back(&mut main, &["before"], Reason::Routine);
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut branch = main.branch();
    change_and_back(&mut branch, &["drill"], Reason::Routine);
    assert_eq!(
        refused(&branch, Method::Smartcard),
        ["before", "drill", "friday"]
    );
    close_both(&mut main, &mut branch);
    let outcome = main.roll_over(branch.evidence(), Default::default());
    assert!(
        matches!(outcome.result, ApplyResult::Done(_)),
        "{outcome:?}"
    );
    assert_eq!(refused(&main, Method::Smartcard), ["before", "friday"]);
}

#[test]
fn first_wait_doubles_up_to_fifteen_minutes_or_stays_and_the_lock_does_not_move_s12_s13() {
    for (first, expected) in [
        (1, [1, 2, 4]),
        (5, [5, 10, 15]),
        (20, [20; 3]),
        (30, [30; 3]),
    ] {
        let policy = Policy {
            password_first_wait_ms: Some(first * MINUTE),
            ..Policy::default()
        };
        let (mut attempts, mut waits) = (Attempts::default(), Vec::new());
        while !attempts.locked() {
            attempts.fail(&policy, None, SATURDAY_1800);
            let until = attempts.wait_until(None, SATURDAY_1800);
            waits.extend(until.map(|at| at.since(SATURDAY_1800) / MINUTE));
        }
        assert_eq!(waits[..3], expected);
        assert_eq!(waits.last(), Some(&first.max(15)));
        assert_eq!(
            waits.len(),
            (CONSECUTIVE_FAILURES_MAX - FREE_FAILURES + 1) as usize
        );
    }
}
