//! The old window of a changed session at the secondary (R18; replication.md, "A withdrawn session").

use std::sync::Arc;

use super::unplanned::{adopt, order_by, serving};
use crate::calendar::time_zone::drill_on;
use crate::failover::unattended::{announce, ordered};
use crate::world::*;
use domain::access::approval;
use domain::apply::rules::{V7, V8};
use domain::audit::access::AccessReplay;
use domain::audit::{Facts, Kind};
use domain::auth::used_steps::paused_until;
use domain::removal::ledger;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::unplanned::{BoundaryOutcome, Order};
use domain::schedule::session::withdrawn::{self, ReleaseGrounds};
use domain::schedule::session::{Act, Command as Step, Fencing, Plan, rival, unattended};
use domain::topology::witness::WitnessKey;
use domain::{Command, NodeId, Rejection, UnixMs};

const IN_WINDOW: UnixMs = UnixMs(SATURDAY_2200.0 + 5 * MINUTE);
const WEEK: u64 = 7 * 24 * HOUR;

fn set_timetable(world: &mut World, sessions: &str) {
    let timetable = Timetable::parse(&format!("always_open = true\n{sessions}")).unwrap();
    let calendar = Calendar::new(timetable, [].into());
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
}

fn postpone(world: &mut World) {
    set_timetable(world, &drill_on("2023-06-17", "S2", "22:00", "23:00"));
}

/// Approves the drill ten minutes ahead. Also returns the order that a secondary would make if it were
/// cut off now.
fn approved(mut world: World) -> (World, Order) {
    world.at(SATURDAY_2200.minus(10 * MINUTE));
    world.approve(Act::Open(session("S2")));
    let order = order_by(operator("ann"), &world.state, SATURDAY_2200).unwrap();
    (world, order)
}

fn postponed(version: u32) -> (World, Order) {
    let (mut world, order) = approved(always_open(version));
    postpone(&mut world);
    (world, order)
}

fn release(grounds: ReleaseGrounds) -> Command {
    Command::Session(Step::ReleaseWindow {
        session: session("S2"),
        revision: 0,
        grounds,
    })
}

fn west(world: &World, count: usize) -> ReleaseGrounds {
    ReleaseGrounds::Promised(
        world
            .state
            .secondary_nodes()
            .take(count)
            .collect::<Vec<NodeId>>(),
    )
}

fn serves(world: &World, at: UnixMs) -> bool {
    world.state.open_session(at).is_ok()
}

fn report_gaps(world: &World) -> Vec<String> {
    let replay = AccessReplay::new(Arc::new(world.state.clone()), None, IN_WINDOW);
    replay.finish().gaps
}

fn force(world: &mut World, fencing: Fencing) -> Command {
    let window = withdrawn::to_abandon(&world.state, &session("S2")).unwrap();
    let (act, plan) = (fencing.act(session("S2")), Plan::digest_of(&window.session));
    for who in ["ann", "ben"] {
        let act = act.clone();
        world.done(
            &operator(who),
            Command::Session(Step::Approve { act, plan }),
        );
    }
    Command::Session(Step::Resume {
        session: session("S2"),
        fencing,
        reason: "west is lost".into(),
    })
}

#[test]
fn primary_stays_out_of_a_moved_shortened_or_deleted_window_r18() {
    let shortened = drill_on("2023-06-10", "S2", "22:10", "23:00");
    let moved = drill_on("2023-06-17", "S2", "22:00", "23:00");
    let at_primary = drill_on("2023-06-10", "S2", "22:00", "23:00").replace("west", "east");
    for sessions in [shortened, moved, at_primary, String::new()] {
        for (version, is_kept) in [(V8, true), (V7, false)] {
            let (mut world, _) = approved(always_open(version));
            set_timetable(&mut world, &sessions);
            assert!(serves(&world, SATURDAY_2200.minus(1)), "{sessions}");
            assert_eq!(
                withdrawn::pausing(&world.state, IN_WINDOW).is_some(),
                is_kept
            );
            assert!(!is_kept || !serves(&world, IN_WINDOW), "{sessions}");
        }
    }
}

#[test]
fn session_that_the_secondary_could_not_open_is_withdrawn_at_once() {
    let mut world = always_open(V8);
    let planned = world.state.calendar().timetable[0].clone();
    let (act, plan) = (Act::Open(session("S2")), Plan::digest_of(&planned));
    world.done(
        &operator("ann"),
        Command::Session(Step::Approve { act, plan }),
    );
    postpone(&mut world);
    assert_eq!(withdrawn::windows(&world.state).count(), 0);
    assert!(serves(&world, IN_WINDOW));
}

#[test]
fn approvals_that_have_expired_or_were_replaced_still_keep_the_window() {
    let mut world = always_open(V8);
    world.approve(Act::Open(session("S2")));
    world.at(SATURDAY_2000);
    let plan = Plan::digest_of(&world.state.calendar().timetable[0]);
    let act = Act::Open(session("S2"));
    world.done(
        &operator("ann"),
        Command::Session(Step::Approve {
            act: act.clone(),
            plan,
        }),
    );
    assert_eq!(world.state.approvals(&act).unwrap().by.len(), 1);
    postpone(&mut world);
    assert!(!serves(&world, IN_WINDOW));
}

#[test]
fn withdrawn_approvals_still_keep_the_window() {
    let (mut world, _) = approved(always_open(V8));
    let plan = Plan::digest_of(&world.state.calendar().timetable[0]);
    let withdrawal = approval::Withdrawal {
        id: approval::Act::Session(Act::Open(session("S2")), plan).id(),
        reason: "not tonight".into(),
    };
    for who in ["ann", "ben"] {
        let command = Command::WithdrawApproval(withdrawal.clone());
        world.done(&operator(who), command);
    }
    postpone(&mut world);
    assert!(!serves(&world, IN_WINDOW));
}

#[test]
fn promises_of_a_majority_release_the_window_and_complete_the_report() {
    let (mut world, _) = postponed(V8);
    assert!(report_gaps(&world)[0].contains("S2 was withdrawn"));
    let too_few = release(west(&world, 1));
    assert_eq!(world.rejected(&node(), too_few), Rejection::EvidenceDiffers);
    let enough = release(west(&world, 2));
    assert_eq!(
        world.rejected(&operator("ann"), enough.clone()),
        Rejection::NotAllowed
    );
    assert_eq!(
        world.rejected(&node(), release(ReleaseGrounds::Passed)),
        Rejection::ChangedSince
    );
    assert!(!serves(&world, IN_WINDOW));

    let generation = world.state.header().generation;
    world.done(&node(), enough);
    assert!(serves(&world, IN_WINDOW));
    assert_eq!(report_gaps(&world), [""; 0]);
    assert_eq!(
        world.state.header().generation,
        generation,
        "nobody is logged out"
    );
}

#[test]
fn postponed_drill_opens_next_week_under_another_promise_and_reservation() {
    let (mut world, old) = postponed(V8);
    world.done(&node(), release(west(&world, 2)));
    world.at(SATURDAY_2200.plus(WEEK - MINUTE));
    world.approve(Act::Open(session("S2")));
    let new = order_by(operator("ann"), &world.state, SATURDAY_2200.plus(WEEK)).unwrap();
    assert_eq!((old.revision, new.revision), (0, 1));
    let id = session("S2");
    assert_ne!(
        unattended::reservation(&id, 0),
        unattended::reservation(&id, 1)
    );
}

#[test]
fn unapproved_session_that_was_due_gets_a_new_revision_without_a_pause() {
    let mut world = always_open(V8);
    world.close("open", SATURDAY_2200);
    // The secondary may already have promised not to open it.
    postpone(&mut world);
    assert_eq!(withdrawn::revision(&world.state, &session("S2")), 1);
    assert_eq!(withdrawn::kept(&world.state).count(), 0);
}

#[test]
fn end_of_an_unsettled_window_is_a_line_change_and_the_report_stays_incomplete() {
    let (mut world, _) = postponed(V8);
    world.at(SATURDAY_2300);
    assert!(!serves(&world, SATURDAY_2300));
    let generation = world.state.header().generation;
    world.done(&node(), release(ReleaseGrounds::Passed));
    assert!(serves(&world, SATURDAY_2300));
    assert!(world.state.header().generation > generation);
    assert!(paused_until(&world.state, SATURDAY_2300).is_some());
    assert_eq!(report_gaps(&world).len(), 1);
    let Some(Facts::Withdrawal(window)) = world.rows.last().unwrap().read_facts() else {
        panic!("the pause has no record");
    };
    assert_eq!(window.paused_since, Some(SATURDAY_2200));

    world.done(&node(), release(west(&world, 2)));
    assert_eq!(report_gaps(&world), [""; 0]);
}

#[test]
fn witness_releases_only_a_window_that_the_primary_could_have_skipped() {
    let reserved = || release(ReleaseGrounds::Reserved(WitnessKey([1; 32])));
    let (mut world, _) = approved(ordered(always_open(V8)));
    postpone(&mut world);
    let other = release(ReleaseGrounds::Reserved(WitnessKey([2; 32])));
    assert_eq!(world.rejected(&node(), other), Rejection::EvidenceDiffers);
    world.done(&node(), reserved());
    assert!(serves(&world, IN_WINDOW));

    let (mut world, _) = approved(ordered(always_open(V8)));
    announce(&mut world);
    postpone(&mut world);
    assert_eq!(
        world.rejected(&node(), reserved()),
        Rejection::EvidenceDiffers
    );
    assert!(!serves(&world, IN_WINDOW));
    let next_week = &world.state.calendar().timetable[0];
    assert!(
        unattended::is_announced(&world.state, next_week),
        "it still needs no witness"
    );
}

#[test]
fn forced_abandonment_ends_the_pause_and_leaves_the_postponed_drill() {
    let (mut world, _) = postponed(V8);
    let fenced = force(&mut world, Fencing::Hook);
    let too_early = world.rejected(&operator("ann"), fenced);
    assert!(matches!(too_early, Rejection::OutsideSession { .. }));

    world.at(IN_WINDOW);
    let forced = force(&mut world, Fencing::SplitBrainAccepted);
    world.done(&operator("ann"), forced);
    assert!(serves(&world, IN_WINDOW));
    assert!(paused_until(&world.state, IN_WINDOW).is_some());
    assert_eq!(world.state.plan(&session("S2")), None);
    let gap = |world: &World| {
        ledger::history(&world.state, &session("S2"))
            .unwrap()
            .open_gap()
    };
    assert!(gap(&world).is_some());

    world.done(&node(), release(west(&world, 2)));
    assert_eq!(gap(&world), None, "the secondary never opened it");
}

#[test]
fn branch_in_a_kept_window_serves_alone_until_its_rollover() {
    let (mut main, order) = approved(always_open(V8));
    let mut branch = serving(&main, &order);
    postpone(&mut main);
    main.at(IN_WINDOW);
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    let plan = main.state.plan(&session("S2")).unwrap();
    assert!(!rival::must_close(&main.state, plan));
    assert_eq!(rival::overlap(&main.state, plan, IN_WINDOW), None);
    assert!(!serves(&main, IN_WINDOW));

    let end = IN_WINDOW.plus(MINUTE);
    branch.close("S2", end);
    main.close("S2", end);
    main.done(&node(), roll_over(branch.evidence()));
    assert!(serves(&main, end));
    let plan = main.state.plan(&session("S2")).unwrap();
    assert_eq!(rival::overlap(&main.state, plan, SATURDAY_2300), None);
}

#[test]
fn adoption_finds_a_branch_beside_a_serving_primary() {
    let (mut older, order) = postponed(V7);
    older.at(IN_WINDOW);
    let (mut forced, same) = postponed(V8);
    let command = force(&mut forced, Fencing::SplitBrainAccepted);
    forced.done(&operator("ann"), command);
    forced.at(IN_WINDOW);
    for (main, order) in [(&mut older, order), (&mut forced, same)] {
        main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
        let plan = main.state.plan(&session("S2")).unwrap();
        assert!(serves(main, IN_WINDOW) && rival::must_close(&main.state, plan));
        let overlap = rival::overlap(&main.state, plan, IN_WINDOW);
        assert_eq!(overlap, Some((SATURDAY_2200, IN_WINDOW)));
    }
    let adopted = forced
        .rows
        .iter()
        .find(|row| row.kind == Kind::SessionAdopted);
    let step = adopted.unwrap().read_facts().unwrap().into_session_step();
    assert_eq!(step.unwrap().both_served, Some((SATURDAY_2200, IN_WINDOW)));
}

#[test]
fn deleting_a_past_window_does_not_complete_the_report() {
    let (mut world, _) = approved(always_open(V8));
    world.close("open", SATURDAY_2200);
    world.start(AFTER_DRILL, SATURDAY_2300);
    set_timetable(&mut world, "");
    assert!(serves(&world, SATURDAY_2300));
    assert!(report_gaps(&world)[0].contains("S2 was withdrawn"));
}
