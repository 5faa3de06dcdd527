//! The powers of an unattended standing order, and the record of past drills (I14).

use std::collections::BTreeSet;

use super::centre::{begin, promote};
use super::witness::{automatic_order, change, policy, settings, use_grant};
use crate::world::*;
use domain::apply::rules::V6;
use domain::auth::used_steps::paused_until;
use domain::drill::records;
use domain::schedule::calendar::{Calendar, Timetable, due_session};
use domain::schedule::session::{Command as Step, Ending, unattended};
use domain::topology::centre::nodes::{self, DroppedTail};
use domain::topology::cluster::Node;
use domain::topology::promotion::Loss;
use domain::topology::protection::Mode;
use domain::topology::witness::reinstatement::{Obstacle, authority};
use domain::topology::witness::{
    self, Blocker, Change, RecordUse, Settings, WitnessKey, WitnessMode,
};
use domain::{Command, LogId, NodeId, Rejection};

pub(super) fn of_witness(command: witness::Command) -> Command {
    Command::Witness(Box::new(command))
}

fn signed(mut world: World, unattended: bool) -> World {
    let order = Settings {
        unattended,
        ..settings(1, WitnessMode::Automatic)
    };
    change(&mut world, &Change::Set(order));
    world
}

/// Adds an unattended order that the secondary has.
pub(crate) fn ordered(world: World) -> World {
    let mut world = signed(world, true);
    world.done(&node(), of_witness(witness::Command::OrderKnown(u64::MAX)));
    world
}

pub(super) fn skip(witness: Option<u8>) -> Command {
    Command::Session(Step::Skip {
        session: session("S2"),
        granted_by: witness.map(|key| WitnessKey([key; 32])),
    })
}

pub(crate) fn announce(world: &mut World) {
    world.done(
        &operator("ann"),
        Command::Session(Step::AnnouncePrimaryOff {
            session: session("S2"),
        }),
    );
}

fn take_over(world: &mut World) {
    let order = automatic_order(world);
    world.done(&node(), begin(order));
}

fn set_calendar(world: &mut World, calendar: Calendar) {
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
}

pub(super) fn due(world: &World) -> String {
    due_session(&world.state, world.now).unwrap().id.to_string()
}

#[test]
fn drill_without_its_secondary_is_skipped_and_nobody_is_logged_out_i14() {
    let mut world = ordered(always_open(V6));
    use_grant(&mut world, RecordUse::Degrade, 1);
    world.at(SATURDAY_2200.minus(2 * MINUTE));
    let token = world.card_token("AU1");
    assert_eq!(
        world.rejected(&node(), skip(Some(1))),
        Rejection::ChangedSince
    );
    world.at(SATURDAY_2200.minus(MINUTE));
    for other in [None, Some(2)] {
        assert_eq!(
            world.rejected(&node(), skip(other)),
            Rejection::EvidenceDiffers
        );
    }
    world.done(&node(), skip(Some(1)));
    world.at(SATURDAY_2200.plus(MINUTE));
    assert_eq!(
        world.state.open_session(world.now).unwrap().session.id,
        session(AFTER_DRILL)
    );
    assert!(records(&world.state).next().unwrap().missed);
    use_grant(&mut world, RecordUse::Settle, 1);
    take_over(&mut world);
    assert!(world.is_live(token));
}

#[test]
fn skipped_drill_extends_no_token_beyond_a_leaving_date() {
    let mut world = ordered(always_open(V6));
    let date = domain::directory::change_request::Act::SetLeavingDate("2023-06-10".parse().ok());
    world.apply_change("AU1", date);
    use_grant(&mut world, RecordUse::Degrade, 1);
    world.at(SATURDAY_2200.minus(MINUTE));
    let token = world.card_token("AU1");
    world.done(&node(), skip(Some(1)));
    let token = world.state.tokens().get(&token, world.now).unwrap();
    assert_eq!(token.ends_at, SATURDAY_2300.plus(HOUR));
}

#[test]
fn drill_is_not_skipped_while_the_secondary_could_open_it_without_the_witness_r18() {
    let mut announced = ordered(always_open(V6));
    announce(&mut announced);
    let mut late = always_open(V6);
    late.at(SATURDAY_2200);
    let (released, unknown) = (
        signed(always_open(V6), false),
        signed(always_open(V6), true),
    );
    for mut world in [announced, ordered(late), released, unknown] {
        use_grant(&mut world, RecordUse::Degrade, 1);
        world.at(SATURDAY_2200.plus(2 * MINUTE));
        assert_eq!(
            world.rejected(&node(), skip(Some(1))),
            Rejection::ChangedSince
        );
    }
}

#[test]
fn only_an_announced_drill_forbids_a_takeover_and_only_until_its_end_r41() {
    let mut world = ordered(World::in_session_1());
    let blockers = |world: &World| {
        [SATURDAY_2000, SATURDAY_2200, SATURDAY_2300]
            .map(|at| witness::blocker_at(&world.state, at))
    };
    assert_eq!(blockers(&world), [None; 3]);
    announce(&mut world);
    assert_eq!(
        blockers(&world),
        [Some(Blocker::Drill), Some(Blocker::Drill), None]
    );
}

#[test]
fn after_a_takeover_session_1_opens_and_session_2_is_skipped() {
    let mut world = ordered(World::founded());
    take_over(&mut world);
    world.start("S1", SATURDAY_1800);
    world.close("S1", SATURDAY_2000);
    world.at(SATURDAY_2200);
    let start = Command::Session(Step::Start {
        session: session("S2"),
    });
    assert_eq!(world.rejected(&node(), start), Rejection::NotAllowed);
    world.done(&node(), skip(None));
    assert_eq!(
        world.state.plan(&session("S2")).unwrap().ending(),
        Some(Ending::Missed)
    );
}

fn in_drill() -> World {
    let mut world = ordered(always_open(V6));
    world.close("open", SATURDAY_2200);
    world.open_session_2(SATURDAY_2200);
    world
}

#[test]
fn takeover_in_a_drill_makes_business_due_at_once() {
    let mut world = in_drill();
    assert_eq!(witness::blocker_at(&world.state, world.now), None);
    take_over(&mut world);
    assert_eq!(due(&world), AFTER_DRILL);
}

#[test]
fn primary_resumes_without_its_secondary_only_after_the_window_and_the_skew() {
    let mut world = in_drill();
    let end = SATURDAY_2300.plus(world.state.policy().clock_skew_ms);
    assert!(unattended::lost_branch(&world.state, end, false).is_none());
    assert!(unattended::lost_branch(&world.state, end, true).is_some());
    assert!(unattended::lost_branch(&world.state, end.minus(1), true).is_none());
    use_grant(&mut world, RecordUse::Degrade, 1);
    let abandon = || {
        Command::Session(Step::AbandonLost {
            has_wrong_clocks: false,
            session: session("S2"),
        })
    };
    world.at(end.minus(1));
    assert_eq!(world.rejected(&node(), abandon()), Rejection::ChangedSince);
    world.at(end);
    world.done(&node(), abandon());
    assert_eq!(due(&world), AFTER_DRILL);
    assert!(paused_until(&world.state, end).is_some());
    assert!(
        domain::removal::ledger::history(&world.state, &session("S2"))
            .unwrap()
            .gap
            .is_some()
    );
}

fn reinstate(world: &World, address: Option<&str>) -> Command {
    let change = reinstatement(world, address);
    of_witness(witness::Command::Reinstate(Box::new(change)))
}

fn reinstatement(world: &World, address: Option<&str>) -> nodes::Change {
    let retired = world.state.centres().unwrap().retired.iter();
    let add = retired.map(|(id, was)| Node {
        id: id.next_incarnation(),
        address: address.unwrap_or(&was.address).to_owned(),
    });
    let head = world.state.header().audit;
    let tail = DroppedTail {
        epoch: 1,
        node: NodeId(1),
        read: BTreeSet::new(),
        applied: LogId::default(),
        last: LogId::default(),
        from: head.sequence,
        head,
        lost: BTreeSet::new(),
    };
    nodes::Change {
        centre: "east".parse().unwrap(),
        add: add.collect(),
        remove: BTreeSet::new(),
        tail: Some(Box::new(tail)),
        moved: None,
    }
}

#[test]
fn reinstatement_may_skip_a_few_ids_and_retires_them() {
    let mut world = ordered(always_open(V6));
    take_over(&mut world);
    let [skips_two, skips_too_many] = [3_001, 18_001].map(|id| {
        let mut change = reinstatement(&world, None);
        change.add[0].id = NodeId(id);
        of_witness(witness::Command::Reinstate(Box::new(change)))
    });
    let under_released_rules = world
        .state
        .centres()
        .unwrap()
        .reinstatement_ids(NodeId(1), V6 - 1);
    assert!(under_released_rules.eq([NodeId(1_001)]));
    let problem = "the next node at that place is 1001".to_owned();
    assert_eq!(
        world.rejected(&node(), skips_too_many),
        Rejection::BadValues(vec![problem])
    );
    world.done(&node(), skips_two);
    assert_eq!(world.state.secondary_nodes().next(), Some(NodeId(3_001)));
    let retired = world.state.centres().unwrap().retired.keys();
    let in_slot = retired.filter(|id| id.slot() == NodeId(1));
    assert!(in_slot.eq(&[1, 1_001, 2_001].map(NodeId)));
}

#[test]
fn standing_order_reinstates_only_the_old_machines_and_once_a_day() {
    let mut world = ordered(always_open(V6));
    take_over(&mut world);
    let (own, foreign) = (
        reinstate(&world, None),
        reinstate(&world, Some("elsewhere:1")),
    );
    assert_eq!(
        world.rejected(&operator("ann"), own.clone()),
        Rejection::NotAllowed
    );
    assert_eq!(world.rejected(&node(), foreign), Rejection::EvidenceDiffers);
    world.done(&node(), own);
    assert_eq!(world.state.secondary_nodes().next(), Some(NodeId(1_001)));
    let next = world.now.plus(24 * HOUR);
    assert_eq!(
        authority(&world.state, next.minus(1)),
        Err(Obstacle::TooSoon(next))
    );
    assert!(authority(&world.state, next).is_ok());
}

#[test]
fn released_order_a_loss_and_a_pause_each_leave_reinstatement_to_operators() {
    let mut released = signed(always_open(V6), false);
    take_over(&mut released);
    let mut lossy = ordered(always_open(V6));
    promote(&mut lossy, Loss::Unknown);
    let mut paused = ordered(always_open(V6));
    take_over(&mut paused);
    paused.done(
        &operator("ann"),
        of_witness(witness::Command::PauseReinstatement("forensics".to_owned())),
    );
    for mut world in [released, lossy, paused] {
        let command = reinstate(&world, None);
        assert!(matches!(
            world.rejected(&node(), command),
            Rejection::BadValues(_)
        ));
        assert_eq!(world.state.secondary_nodes().count(), 0);
    }
}

#[test]
fn session_that_names_a_role_follows_it() {
    let text = TIMETABLE.replace("centre = \"west\"", "role = \"secondary\"");
    let (east, west) = ("east".parse().unwrap(), "west".parse().unwrap());
    let calendar = Calendar::new(Timetable::parse(&text).unwrap(), BTreeSet::new());
    let mut world = World::founded();
    set_calendar(&mut world, calendar.with_centres(&east, Some(&west)));
    let centre = |world: &World| {
        world
            .state
            .calendar()
            .session(&session("S2"), &east)
            .unwrap()
            .centre
    };
    assert_eq!(centre(&world), west);
    promote(&mut world, Loss::Unknown);
    assert_eq!(centre(&world), east);
    assert!(
        world
            .state
            .calendar()
            .timetable_file()
            .contains("role = \"secondary\"")
    );
    assert!(Timetable::parse(&text.replace("role = ", "centre = \"west\"\nrole = ")).is_err());
}

#[test]
fn timetable_edit_does_not_erase_a_missed_drill() {
    let mut world = World::founded();
    world.at(SATURDAY_2300.plus(MINUTE));
    set_calendar(
        &mut world,
        Calendar {
            timetable: Vec::new(),
            ..calendar()
        },
    );
    let found: Vec<_> = records(&world.state)
        .map(|one| (one.missed, one.due))
        .collect();
    assert_eq!(found, [(true, Some(SATURDAY_2200))]);
}

#[test]
fn strict_policy_does_not_end_the_degraded_period_after_a_promotion() {
    let mut world = World::in_session_1();
    promote(&mut world, Loss::Unknown);
    world.set_policy(policy(Mode::Strict));
    assert!(world.state.header().protection.degraded_since.is_some());
}
