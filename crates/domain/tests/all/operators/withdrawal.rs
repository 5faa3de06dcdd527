//! An operator withdraws their own approval, from each table of approvals.

use super::approval::{approve_opening, evening, open};
use super::restrictions::{by_both, command, plain, restricted};
use crate::world::*;
use domain::access::approval::{Act, Withdrawal, approved_acts};
use domain::access::registration::Restriction;
use domain::apply::rules::V8;
use domain::audit::{Facts, Kind};
use domain::auth::migration;
use domain::directory::participant::ParticipantChange;
use domain::schedule::session as plan;
use domain::{Answer, Command, Rejection};

fn withdraw(world: &World, approved: &Command) -> Command {
    Command::WithdrawApproval(Withdrawal {
        id: Act::from_command(&world.state, approved).unwrap().id(),
        reason: "a mistake".to_owned(),
    })
}

fn waiting(world: &World) -> usize {
    approved_acts(&world.state, world.now).count()
}

fn go_live() -> Command {
    Command::Migration(migration::Command::Say {
        change: migration::Change::Schedule {
            date: "2023-07-03".parse().unwrap(),
        },
        reason: "test".to_owned(),
    })
}

#[track_caller]
fn assert_nothing_to_withdraw(world: &mut World, who: &str, withdrawal: &Command) {
    let before = waiting(world);
    let refused = world.rejected(&operator(who), withdrawal.clone());
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    assert_eq!(waiting(world), before);
}

#[test]
fn withdrawn_approval_no_longer_counts_in_any_table() {
    let start = evening();
    for approval in [
        command(&plain("script/new", 70)),
        go_live(),
        approve_opening(&start),
    ] {
        let mut world = start.clone();
        let (before, withdrawal) = (waiting(&world), withdraw(&world, &approval));
        world.done(&operator("ann"), approval.clone());
        assert_nothing_to_withdraw(&mut world, "ben", &withdrawal);
        assert_eq!(
            world.rejected(&front(), withdrawal.clone()),
            Rejection::NotAllowed
        );

        world.done(&operator("ann"), withdrawal.clone());
        assert_eq!(waiting(&world), before);
        let row = world.rows.last().unwrap();
        let act = Act::from_command(&world.state, &approval).unwrap().digest();
        assert_eq!(
            (row.kind, row.actor.as_str()),
            (Kind::ApprovalWithdrawn, "operator/ann")
        );
        assert_eq!(row.read_facts(), Some(Facts::ApprovalWithdrawal { act }));
        assert_nothing_to_withdraw(&mut world, "ann", &withdrawal);
        let second = world.done(&operator("ben"), approval);
        assert_eq!(second, Answer::Approved { have: 1, need: 2 });
    }
}

#[test]
fn firm_sees_that_the_approval_of_its_deletion_was_withdrawn() {
    let mut world = evening();
    world.suspend_firm("ann", "A");
    world.approve_firm_change("ann", "A", ParticipantChange::Delete);
    let mut waiting = approved_acts(&world.state, world.now);
    let deletion = waiting.find(|one| matches!(one.act, Act::Participant(_)));
    let withdrawal = Withdrawal {
        id: deletion.unwrap().act.id(),
        reason: "the wrong firm".to_owned(),
    };
    drop(waiting);
    world.done(&operator("ann"), Command::WithdrawApproval(withdrawal));
    assert_eq!(world.rows.last().unwrap().participant, "A".parse().ok());
}

#[test]
fn session_does_not_open_after_a_withdrawal_and_its_record_stays() {
    let mut world = evening();
    let approval = approve_opening(&world);
    by_both(&mut world, &approval);
    let withdrawal = withdraw(&world, &approval);
    world.done(&operator("ann"), withdrawal.clone());
    let refused = world.rejected(&operator("ben"), open());
    assert_eq!(refused, Rejection::NotApproved { have: 1, need: 2 });
    world.done(&operator("ben"), withdrawal);
    let stored = world.state.approvals(&plan::Act::Open(session("S2")));
    assert!(stored.unwrap().by.is_empty());
}

#[test]
fn paused_main_line_accepts_a_withdrawal_and_its_branch_does_not() {
    let mut main = evening();
    let approvals = [command(&plain("script/new", 70)), go_live()];
    for approval in &approvals {
        main.done(&operator("ann"), approval.clone());
    }
    let opening = approve_opening(&main);
    by_both(&mut main, &opening);
    main.done(&operator("ann"), open());
    let mut branch = main.branch();
    assert!(main.state.header().paused_for.is_some());
    assert_eq!(waiting(&main), 2);
    for approval in &approvals {
        let withdrawal = withdraw(&main, approval);
        assert_nothing_to_withdraw(&mut branch, "ann", &withdrawal);
        main.done(&operator("ann"), withdrawal);
    }
    assert_eq!(waiting(&main), 0);
}

#[test]
fn operation_that_has_run_cannot_be_withdrawn() {
    let mut world = evening();
    let approval = command(&plain("script/new", 70));
    by_both(&mut world, &approval);
    let withdrawal = withdraw(&world, &approval);
    assert_nothing_to_withdraw(&mut world, "ann", &withdrawal);
}

#[test]
fn id_that_an_older_client_printed_is_enough() {
    let mut world = restricted(V8, Restriction::Drill, "back-end/new");
    let (before, approval) = (waiting(&world), command(&plain("back-end/new", 71)));
    world.done(&operator("ann"), approval.clone());
    world.done(&operator("ann"), withdraw(&world, &approval));
    assert_eq!(waiting(&world), before);
}
