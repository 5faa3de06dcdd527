//! The standing order's powers to skip an unapproved drill, and to end a silent branch's lease (I14).

use super::unattended::{announce, due, of_witness, skip};
use super::witness::{change, policy, settings};
use crate::world::*;
use domain::apply::rules::V7;
use domain::auth::used_steps::paused_until;
use domain::drill::records;
use domain::schedule::session::lease::{self, Standing};
use domain::schedule::session::{Act, Command as Step, Plan};
use domain::topology::protection::Mode;
use domain::topology::witness::{self, Change, Settings, WitnessKey, WitnessMode};
use domain::{Command, Rejection};

fn order(key: u8, protects_drills: bool) -> Change {
    Change::Set(Settings {
        unattended: true,
        protects_drills,
        ..settings(key, WitnessMode::Automatic)
    })
}

fn ordered(mut world: World, protects_drills: bool) -> World {
    change(&mut world, &order(1, protects_drills));
    world.done(&node(), of_witness(witness::Command::OrderKnown(u64::MAX)));
    world
}

fn protected() -> World {
    ordered(always_open(V7), true)
}

fn opened(mut world: World, earlier: &str) -> World {
    world.close(earlier, SATURDAY_2200);
    world.open_session_2(SATURDAY_2200);
    world
}

fn plan(world: &World) -> Plan {
    world.state.plan(&session("S2")).unwrap().clone()
}

fn end_lease(key: u8) -> Command {
    Command::Session(Step::EndLease {
        session: session("S2"),
        granted_by: WitnessKey([key; 32]),
    })
}

fn abandon_lost() -> Command {
    Command::Session(Step::AbandonLost {
        session: session("S2"),
        has_wrong_clocks: false,
    })
}

fn is_too_soon_or_late(world: &mut World, command: Command) -> bool {
    world.rejected(&node(), command) == Rejection::ChangedSince
}

#[test]
fn unapproved_drill_is_skipped_only_at_the_last_moment_and_logs_nobody_out_i14() {
    let mut world = protected();
    world.at(SATURDAY_2200.minus(5_001));
    let token = world.card_token("AU1");
    assert!(is_too_soon_or_late(&mut world, skip(Some(1))));
    world.at(SATURDAY_2200.minus(5_000));
    let ungranted = world.rejected(&node(), skip(None));
    assert_eq!(ungranted, Rejection::EvidenceDiffers);
    world.done(&node(), skip(Some(1)));
    world.at(SATURDAY_2200.plus(MINUTE));
    assert!(world.is_live(token));
    let record = records(&world.state).next().unwrap();
    assert!(record.missed && record.result.detail.contains("no valid grant"));
}

#[test]
fn drill_is_not_skipped_if_approved_announced_begun_or_under_a_released_order() {
    let last_moment = SATURDAY_2200.minus(1_000);
    let (mut approved, mut announced) = (protected(), protected());
    approved.at(last_moment);
    approved.approve(Act::Open(session("S2")));
    announce(&mut announced);
    for (mut world, at) in [
        (approved, last_moment),
        (announced, last_moment),
        (protected(), SATURDAY_2200),
        (ordered(always_open(V7), false), last_moment),
    ] {
        world.at(at);
        assert!(is_too_soon_or_late(&mut world, skip(Some(1))));
    }
}

#[test]
fn only_a_planned_session_that_interrupts_business_is_leased() {
    assert!(plan(&opened(protected(), "open")).lease.is_some());
    let (mut announced, mut strict) = (protected(), protected());
    announce(&mut announced);
    strict.set_policy(policy(Mode::Strict));
    for (world, earlier) in [
        (announced, "open"),
        (strict, "open"),
        (ordered(always_open(V7), false), "open"),
        (ordered(World::in_session_1(), true), "S1"),
    ] {
        let mut world = opened(world, earlier);
        assert_eq!(plan(&world).lease, None);
        assert!(is_too_soon_or_late(&mut world, end_lease(1)));
    }
}

#[test]
fn primary_resumes_inside_the_window_once_the_lease_has_ended_i13_i14() {
    let mut world = opened(protected(), "open");
    let branch = plan(&world);
    assert_eq!(lease::standing(&world.state, &branch), Standing::Renewable);
    assert!(is_too_soon_or_late(&mut world, abandon_lost()));
    let by_operator = world.rejected(&operator("ann"), end_lease(1));
    assert_eq!(by_operator, Rejection::NotAllowed);
    let by_other_witness = world.rejected(&node(), end_lease(2));
    assert_eq!(by_other_witness, Rejection::EvidenceDiffers);
    world.done(&node(), end_lease(1));
    // An ended lease stays ended, and business resumes, whatever becomes of the witness.
    change(&mut world, &Change::Remove(None));
    assert_eq!(lease::standing(&world.state, &branch), Standing::Refused);
    world.done(&node(), abandon_lost());
    assert_eq!(due(&world), AFTER_DRILL);
    assert!(paused_until(&world.state, world.now).is_some());
    let history = domain::removal::ledger::history(&world.state, &session("S2"));
    assert_eq!(history.unwrap().gap.unwrap().until, Some(world.now));
}

#[test]
fn lease_is_released_for_good_when_its_witness_or_the_power_goes_i12() {
    for weakened in [order(2, true), order(1, false), Change::Remove(None)] {
        let mut world = opened(protected(), "open");
        let branch = plan(&world);
        change(&mut world, &weakened);
        change(&mut world, &order(1, true));
        if witness::unattended_order(&world.state).is_none() {
            world.done(&node(), of_witness(witness::Command::OrderKnown(u64::MAX)));
        }
        assert_eq!(lease::standing(&world.state, &branch), Standing::Released);
        assert!(is_too_soon_or_late(&mut world, end_lease(1)));
    }
}
