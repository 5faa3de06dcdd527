//! The removals that a rollover under rules version 5 counted as repeated, because the account was
//! suspended (I13).

use super::ledger::{open, repeat_all, waive_all};
use super::*;
use crate::authentication::authenticators::from_backup::recover_from;
use crate::failover::backup::take_backup;
use crate::sso::restore;
use domain::Answer;
use domain::apply::rules::{V5, V8, V9};
use domain::audit::Kind;
use domain::auth::login::barrier::{self, Barrier};
use domain::directory::participant::ParticipantChange;
use domain::recovery::Scope;
use domain::removal::mirror;
use domain::topology::backup::preview_restore;

const OTP: LandingOption = LandingOption::OtpOnline;
const NEXT_DRILL: &str = r#"
[[day]]
heading = "12 June 2023 (Monday)"

[[day.session]]
id = "S4"
centre = "west"
opens = "22:00"
closes = "23:00"
purpose = "drill"
"#;

/// The main line on Monday. `AU1` is suspended, and has what the branch's `act` removed.
fn suspended_instead_of(act: Act) -> World {
    let timetable = format!("{TIMETABLE}{NEXT_DRILL}");
    let mut main = World::serving(&timetable, V5, ("S1", SATURDAY_1800));
    main.initiate("AU1", "first", false);
    let mut branch = crate::sso::open_branch(&mut main);
    branch.apply_change_for("AU1", act, Reason::LostOrCompromised);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let replies = repeated(evidence.must_repeat[0].sequence);
    main.suspend(&operator("ann"), None, "AU1");
    let done = main.roll_over(evidence, replies).result;
    assert!(matches!(done, ApplyResult::Done(_)), "{done:?}");
    main.start("day-2023-06-12", MONDAY_0800);
    main
}

fn resumed_after(act: Act) -> World {
    let mut main = suspended_instead_of(act);
    main.apply_change("AU1", Act::Resume);
    main
}

fn open_next_drill(main: &mut World) -> World {
    let (session, opens) = (session("S4"), MONDAY_0800.plus(14 * HOUR));
    main.close("day-2023-06-12", MONDAY_0800.plus(12 * HOUR));
    main.approve(domain::schedule::session::Act::Open(session.clone()));
    let open = Plan::Open {
        session: session.clone(),
    };
    main.done(&operator("ann"), Command::Session(open));
    let mut branch = main.fork_for("S4", main.now);
    let genesis = branch.state.digests().full;
    branch.done(
        &node(),
        Command::Session(Plan::BranchStart { session, genesis }),
    );
    branch.start("S4", opens);
    branch
}

fn logs_in(world: &mut World, password: &str) -> bool {
    world.at(world.now.plus(2 * MINUTE));
    issued(&world.login("AU1", OTP, password))
}

#[test]
fn raise_to_version_9_holds_the_credential_and_ends_its_tokens_i13() {
    for act in [
        Act::ResetPassword,
        Act::ResetChannel,
        Act::ResetBoth,
        Act::Delete,
    ] {
        for steps in [&[V9][..], &[V8, V9]] {
            let mut main = resumed_after(act.clone());
            let (last, earlier) = steps.split_last().unwrap();
            earlier.iter().for_each(|to| main.raise_rules(*to));
            assert!(logs_in(&mut main, "first"), "{act:?}");
            let token = *main.tokens.last().unwrap();

            main.raise_rules(*last);
            assert!(!main.is_live(token), "{act:?}");
            assert!(!logs_in(&mut main, "first"), "{act:?}");
            assert_eq!(open(&main, &session("S2")).len(), 1);
            let listed = main
                .rows
                .iter()
                .filter(|row| row.kind == Kind::RemovalListed);
            assert_eq!(listed.count(), 1);
            let record = main
                .state
                .plan(&session("S2"))
                .unwrap()
                .final_record
                .as_ref()
                .unwrap();
            assert_eq!((record.held.len(), record.replies.len()), (1, 0));
        }
    }
}

#[test]
fn hold_outlasts_a_later_resume_until_a_waiver_or_a_new_set_up() {
    let mut main = suspended_instead_of(Act::ResetBoth);
    main.raise_rules(V9);
    main.apply_change("AU1", Act::Resume);
    let refusal = Answer::Refused(Box::new(Rejection::OnHold(RepeatReason::OtpRevocation)));
    let refused = main.login("AU1", OTP, "first").result;
    assert_eq!(refused, ApplyResult::FailedAttempt(refusal));
    assert!(issued(&main.login("AU1", CARD, "friday")));

    let mut waived = main.clone();
    waive_all(&mut waived, &session("S2"));
    assert!(logs_in(&mut waived, "first"));

    let mut reset = main.clone();
    reset.apply_change("AU1", Act::ResetBoth);
    repeat_all(&mut main, &session("S2"));
    assert_eq!(main.state.holds().count(), 0);
    for mut world in [main, reset] {
        world.initiate("AU1", "second", false);
        assert!(!logs_in(&mut world, "first"));
        assert!(logs_in(&mut world, "second"));
    }
}

#[test]
fn replaced_credential_is_not_held() {
    let change_password = |main: &mut World| {
        assert!(logs_in(main, "first"));
        main.change_password(
            *main.tokens.last().unwrap(),
            "first",
            "second",
            Reason::Routine,
        );
    };
    let mut changed = resumed_after(Act::ResetPassword);
    change_password(&mut changed);

    let mut set_up_again = resumed_after(Act::ResetBoth);
    set_up_again.revoke_otp("AU1");
    set_up_again.initiate("AU1", "second", false);

    let mut half = resumed_after(Act::ResetBoth);
    change_password(&mut half);
    let mut both = half.clone();
    assert!(logs_in(&mut both, "second"));
    both.at(both.now.plus(2 * MINUTE));
    both.replace_channel(*both.tokens.last().unwrap(), "second", Reason::Routine);

    for (mut main, is_held) in [
        (changed, false),
        (set_up_again, false),
        (both, false),
        (half, true),
    ] {
        main.raise_rules(V9);
        assert_eq!(main.state.holds().count(), usize::from(is_held));
        assert_eq!(logs_in(&mut main, "second"), !is_held);
    }
}

#[test]
fn open_branch_of_version_8_follows_the_new_hold_i13() {
    let mut main = resumed_after(Act::ResetPassword);
    main.raise_rules(V8);
    let mut branch = open_next_drill(&mut main);
    assert!(logs_in(&mut branch, "first"));
    let token = *branch.tokens.last().unwrap();
    main.raise_rules(V9);
    for command in mirror::commands(&main.state, &branch.state) {
        branch.done(&node(), command);
    }
    assert_eq!(branch.state.header().rules_version, V8);
    assert!(!branch.is_live(token) && !logs_in(&mut branch, "first"));
}

#[test]
fn restore_and_export_of_an_older_backup_hold_the_credential_i13() {
    for version in [None, Some(V8)] {
        let mut main = resumed_after(Act::Delete);
        version.into_iter().for_each(|to| main.raise_rules(to));
        let barrier =
            |state: &domain::State| barrier::for_person(state, state.account(&id("AU1")).unwrap());
        let backup = take_backup(&mut main);
        let mut exported = main.state.clone();
        assert_eq!(barrier(&exported), None);
        preview_restore(&mut exported, &backup, main.now);
        assert_eq!(barrier(&exported), Some(Barrier::Deleted));

        let mut restored = restore(&mut main);
        assert_eq!(open(&restored, &session("S2")).len(), 1);
        assert_eq!(barrier(&restored.state), Some(Barrier::Deleted));
        restored.at(restored.now.plus(10 * MINUTE));
        assert!(!logs_in(&mut restored, "first"));
    }
}

#[test]
fn recovery_of_a_firm_that_was_deleted_before_the_raise_leaves_the_credential_out_i13() {
    let mut main = resumed_after(Act::ResetBoth);
    main.raise_rules(V8);
    let backup = main.state.clone();
    for who in ["ann", "ben"] {
        main.approve_firm_change(who, "A", ParticipantChange::Delete);
    }
    main.raise_rules(V9);
    assert_eq!(main.state.holds().count(), 0);
    recover_from(&mut main, &backup, Scope::Participant("A".parse().unwrap()));
    assert!(issued(&main.login("AU1", CARD, "friday")));
    assert!(main.state.account(&id("AU1")).unwrap().otp.is_none());
}
