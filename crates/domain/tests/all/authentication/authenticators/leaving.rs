//! No login outlasts a leaving date, on any line.

use super::*;
use crate::calendar::time_zone::drill_on;
use domain::apply::rules::V6;
use domain::audit::Kind;
use domain::directory::account::{Imported, leaving};
use domain::directory::change_request::{self, Decision, StaffChange, batch_step_up};
use domain::schedule::calendar::Day;
use domain::{ChangeRequestId, UnixMs};

/// The end of Saturday, 10 June.
const MIDNIGHT: UnixMs = UnixMs(SATURDAY_2300.0 + HOUR);
const SUSPEND: Command = Command::Account(account::Command::SuspendLeavers);

fn june(day: i8) -> Option<Day> {
    Day::new(2023, 6, day)
}

fn leaves_on_saturday(timetable: &str) -> World {
    let mut world = World::serving(
        &format!("always_open = true\n{timetable}"),
        V6,
        ("open", SATURDAY_1800),
    );
    world.apply_change("AU1", Change::SetLeavingDate(june(10)));
    world
}

fn gets_in(world: &mut World, who: &str) -> bool {
    issued(&world.login(who, LandingOption::SmartcardOnlineAndReports, "friday"))
}

fn is_active(world: &World, who: &str) -> bool {
    world.state.account(&id(who)).unwrap().active()
}

#[test]
fn access_ends_at_midnight_before_the_entry_that_suspends_the_account() {
    let mut world = leaves_on_saturday("");
    set_passkeys(&mut world, passkey_settings());
    world.initiate("AU1", PASSWORD, false);
    let key = add(&mut world, "AU1", PASSKEY);
    world.at(MIDNIGHT.minus(MINUTE));
    let tokens = ["AU1", "AU2", "BU1"].map(|who| world.card_token(who));
    world.apply_change("AU2", Change::SetLeavingDate(june(10)));
    assert_refused_for(&mut world, &node(), SUSPEND, Rejection::AlreadySo);
    assert_eq!(tokens.map(|one| world.is_live(one)), [true; 3]);

    world.at(MIDNIGHT);
    assert_eq!(tokens.map(|one| world.is_live(one)), [false, false, true]);
    assert!(is_active(&world, "AU1") && !gets_in(&mut world, "AU1"));
    assert_eq!(log_in_alone(&mut world, "AU1", key), None);
    assert_refused(&mut world, SUSPEND, Rejection::NotAllowed);
    world.state = reloaded(&world.state);
    world.done(&node(), SUSPEND);
    assert!(!is_active(&world, "AU1") && !is_active(&world, "AU2"));
    let row = world.rows.last().unwrap();
    assert_eq!(
        (row.kind, row.detail.as_deref()),
        (Kind::AccountSuspended, Some("leaving date 2023-06-10"))
    );
    assert_eq!(world.state.reviews(world.now).count(), 0);

    world.apply_change("AU1", Change::Resume);
    assert_eq!(world.rows.last().unwrap().kind, Kind::LeavingDateSet);
    assert_refused_for(&mut world, &node(), SUSPEND, Rejection::AlreadySo);
    assert!(gets_in(&mut world, "AU1"));
}

#[test]
fn later_date_or_none_keeps_the_access() {
    for day in [june(11), None] {
        let mut world = leaves_on_saturday("");
        world.apply_change("AU1", Change::SetLeavingDate(day));
        world.at(MIDNIGHT);
        assert!(gets_in(&mut world, "AU1"));
        assert_eq!(world.rejected(&node(), SUSPEND), Rejection::AlreadySo);
    }
}

#[test]
fn day_ends_in_the_clusters_time_zone() {
    let mut world = leaves_on_saturday("zone = \"Europe/London\"");
    world.at(MIDNIGHT.plus(7 * HOUR - MINUTE));
    assert!(gets_in(&mut world, "AU1"));
    tick(&mut world);
    assert!(!gets_in(&mut world, "AU1"));
}

#[test]
fn resume_that_was_requested_before_the_date_cannot_undo_it() {
    let mut world = leaves_on_saturday("");
    world.suspend(&operator("ann"), None, "AU1");
    let maker = world.card_token("AD1");
    let (request, _) = world.make(&front(), Some(maker), "AU1", Change::Resume);
    world.at(MIDNIGHT);
    let checker = world.card_token("AD2");
    assert_eq!(
        world
            .approve_change(&front(), Some(checker), request)
            .result,
        ApplyResult::Rejected(Rejection::ChangeRequestOutdated)
    );
    assert!(!is_active(&world, "AU1"));
}

#[test]
fn date_holds_on_a_branch_and_the_main_line_suspends_after_the_rollover() {
    let mut main = leaves_on_saturday(&drill_on("2023-06-11", "S2", "00:00", "01:00"));
    main.close("open", MIDNIGHT);
    main.open_session_2(MIDNIGHT);
    let mut branch = main.fork_at(MIDNIGHT);
    let genesis = branch.state.digests().full;
    let start = domain::schedule::session::Command::BranchStart {
        session: session("S2"),
        genesis,
    };
    branch.done(&node(), Command::Session(start));
    main.confirm(genesis);
    branch.start("S2", MIDNIGHT);
    assert!(gets_in(&mut branch, "AU2") && !gets_in(&mut branch, "AU1"));
    for line in [&mut branch, &mut main] {
        assert_eq!(line.rejected(&node(), SUSPEND), Rejection::AlreadySo);
        line.close("S2", MIDNIGHT.plus(HOUR));
    }
    main.done(&node(), roll_over(branch.evidence()));
    main.done(&node(), SUSPEND);
    assert!(!is_active(&main, "AU1"));
}

#[test]
fn date_set_on_a_branch_is_held_and_then_repeated_i13() {
    let mut main = always_open(V6);
    main.close("open", SATURDAY_2200);
    main.open_session_2(SATURDAY_2200);
    let mut branch = main.branch();
    branch.apply_change("AU1", Change::SetLeavingDate(june(10)));
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let items = evidence
        .must_repeat
        .iter()
        .map(|item| item.sequence)
        .collect();
    main.done(&node(), roll_over(evidence));
    main.start(AFTER_DRILL, SATURDAY_2300);
    main.at(MIDNIGHT.minus(MINUTE));
    let token = main.card_token("AU1");
    let before = main.state.clone();
    assert!(main.is_live(token));
    main.at(MIDNIGHT);
    assert!(!main.is_live(token) && !gets_in(&mut main, "AU1"));
    crate::accounts::access_history::assert_report_matches(&main, &before, "before a held date");
    main.done(
        &operator("ann"),
        Command::Removal(domain::removal::Command::Repeat {
            history: session("S2"),
            items,
        }),
    );
    main.done(&node(), SUSPEND);
    assert!(!is_active(&main, "AU1") && main.state.holds().count() == 0);
}

#[test]
fn batch_is_made_whole_or_not_at_all_and_its_people_leave_in_bounded_entries() {
    let mut world = leaves_on_saturday("");
    let [maker, checker] = ["AD1", "AD2"].map(|who| world.card_token(who));
    let joiner = |number: u8, name: &str, firm: &str, day| {
        let new = Imported {
            id: id(name),
            participant: firm.parse().unwrap(),
            class: Class::User,
            title: "New".into(),
            email: None,
            card: None,
            roles: [].into(),
            leaves_on: june(day),
            transfer: None,
            key: None,
        };
        StaffChange::Joiner(ChangeRequestId([number; 16]), Box::new(new))
    };
    let leaver = |number, who| {
        StaffChange::Leaver(ChangeRequestId([number; 16]), id(who), june(10).unwrap())
    };
    let make = |changes| {
        Command::ChangeRequest(change_request::Command::MakeStaffChanges {
            changes,
            reason: "June".into(),
            token: maker,
        })
    };
    let mut good: Vec<_> = (1..=70)
        .map(|number| joiner(number, &format!("N{number}"), "A", 10))
        .collect();
    good.push(leaver(71, "AU2"));
    let over = Rejection::BadValues(vec![
        "the leaving date 2023-06-09 is over, or out of range".into(),
    ]);
    for (bad, why) in [
        (joiner(99, "N1", "A", 11), Rejection::DuplicateRequest),
        (joiner(99, "X", "A", 9), over),
        (joiner(99, "X", "B", 10), Rejection::OtherParticipant),
        (leaver(99, "AU2"), Rejection::DuplicateRequest),
        (leaver(99, "BU1"), Rejection::OtherParticipant),
        (leaver(99, "AD2"), Rejection::OtherParticipant),
    ] {
        assert_refused(&mut world, make([good.clone(), vec![bad]].concat()), why);
    }
    let ids = good.iter().map(|one| one.change().id).collect();
    world.done(&front(), make(good));
    world.step_up(checker, batch_step_up(&ids));
    world.done(
        &front(),
        Command::ChangeRequest(change_request::Command::DecideMany {
            ids,
            decision: Decision::Approved,
            token: checker,
        }),
    );
    assert_eq!(
        world
            .rows
            .iter()
            .filter(|row| row.kind == Kind::LeavingDateSet)
            .count(),
        72
    );
    world.at(MIDNIGHT);
    for left in [72 - leaving::SUSPENDED_PER_ENTRY, 0] {
        world.done(&node(), SUSPEND);
        assert_eq!(leaving::due(&world.state, world.now).count(), left);
    }
}
