//! When a firm's access review is due, and its reminders.

use domain::access::policy::Policy;
use domain::directory::access_review::{self, ReviewGroup, remind};
use domain::directory::account::{Class, Imported};
use domain::directory::notice::{self, Notice, NoticeId, REMINDERS_ROOM};

use super::*;
use crate::log_entries::clock_repair::repair;

const DAY: u64 = 24 * HOUR;

fn set_interval(world: &mut World, access_review_days: Option<u32>) {
    world.set_policy(Policy {
        access_review_days,
        ..world.state.policy().clone()
    });
}

/// An always-open service whose policy got an interval of 90 days on 10 June 2023.
fn quarterly() -> World {
    let mut world = World::serving("always_open = true", V8, ("open", SATURDAY_1800));
    assert_eq!(due(&world), None);
    set_interval(&mut world, Some(90));
    world
}

fn on_day(world: &mut World, day: u64) {
    world.at(SATURDAY_1800.plus(day * DAY));
}

/// Firm `A`'s due date, marked if it is over, and the number of its open accounts.
fn due(world: &World) -> Option<(String, u32)> {
    let firm = "A".parse().unwrap();
    let read = |state: &State| {
        let date = access_review::due_date(state, &firm, ReviewGroup::Staff, world.now)?;
        let mark = if date.is_overdue { " late" } else { "" };
        let counts = access_review::counts(state, &firm, ReviewGroup::Staff, world.now);
        Some((format!("{}{mark}", date.day), counts.open))
    };
    let loaded = State::from_rows(world.state.rows()).unwrap();
    assert_eq!(read(&loaded), read(&world.state));
    read(&world.state)
}

#[track_caller]
fn assert_due(world: &World, date: &str, open: u32) {
    assert_eq!(due(world), Some((date.to_owned(), open)));
}

/// Lets the leader send the reminders that are due, and returns their recipients.
fn remind(world: &mut World) -> Vec<String> {
    let queued = world.state.outbox().len();
    let command = Command::Account(account::Command::RemindOfAccessReviews);
    world.submit(&node(), command);
    assert_eq!(remind::due(&world.state, world.now).count(), 0);
    let new = world.state.outbox().iter().skip(queued);
    new.map(|mail| mail.account.to_string()).collect()
}

#[test]
fn firm_is_due_with_its_oldest_account_and_a_joiner_does_not_make_it_late() {
    let mut world = quarterly();
    assert_due(&world, "2023-09-08", 4);
    on_day(&mut world, 90);
    review(&mut world, &STAFF[..3]);
    assert_due(&world, "2023-09-08", 1);
    let accounts = world.state.digests().account;
    on_day(&mut world, 91);
    assert_due(&world, "2023-09-08 late", 1);
    remind(&mut world);
    assert_eq!(
        world.state.digests().account,
        accounts,
        "nothing is removed"
    );
    world.apply_change("AU4", Act::Delete);
    assert_due(&world, "2023-12-07", 0);

    on_day(&mut world, 100);
    let joiner = Imported {
        id: id("AU5"),
        participant: "A".parse().unwrap(),
        class: Class::User,
        title: "New".to_owned(),
        email: None,
        card: None,
        roles: BTreeSet::new(),
        leaves_on: None,
        transfer: None,
        key: None,
    };
    result(world.import(&[], &[joiner])).unwrap();
    assert_due(&world, "2023-12-07", 1);
    on_day(&mut world, 150);
    assert_due(&world, "2023-12-07", 4);
    review(&mut world, &STAFF[..3]);
    assert_due(&world, "2023-12-17", 1);
    set_interval(&mut world, None);
    assert_eq!(due(&world), None);
}

#[test]
fn administrators_are_reminded_weekly_from_two_weeks_ahead_until_it_is_done() {
    let mut world = quarterly();
    world.suspend_firm("ann", "B");
    for (day, is_reminded) in [(75, false), (76, true), (82, false), (83, true), (95, true)] {
        on_day(&mut world, day);
        let expected: &[&str] = if is_reminded { &["AD1", "AD2"] } else { &[] };
        assert_eq!(remind(&mut world), expected, "day {day}");
    }
    let last = &world.state.outbox().iter().last().unwrap().kind;
    let overdue = notice::Kind::AccessReviewDue("2023-09-08".parse().unwrap(), true);
    assert!(*last == overdue && last.is_routine());
    review(&mut world, &STAFF);
    on_day(&mut world, 110);
    assert_eq!(remind(&mut world), [""; 0]);
}

#[test]
fn reminders_wait_for_a_long_queue_a_paused_line_and_a_branch() {
    let mut world = quarterly();
    on_day(&mut world, 80);
    let notices = (1..REMINDERS_ROOM).map(|part| {
        Row::Notice(Box::new(Notice {
            id: NoticeId {
                entry: Default::default(),
                part: part.try_into().unwrap(),
            },
            account: id("AU1"),
            address: "a@example.com".to_owned(),
            kind: notice::Kind::Locked,
            at: world.now,
        }))
    });
    world.state = State::from_rows(world.state.rows().chain(notices)).unwrap();
    assert_eq!(remind(&mut world), ["AD1"]);
    assert_eq!(world.state.outbox().len(), REMINDERS_ROOM);

    let mut main = World::in_session_1();
    set_interval(&mut main, Some(90));
    let later = main.now.plus(80 * DAY);
    assert_eq!(remind::due(&main.state, later).count(), 4);
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let branch = main.branch();
    for line in [main, branch] {
        assert_eq!(remind::due(&line.state, later).count(), 0);
    }
}

#[test]
fn clock_repair_drops_the_confirmations_that_the_wrong_clock_dated() {
    let mut world = quarterly();
    review(&mut world, &["AU1"]);
    on_day(&mut world, 1_000);
    assert_eq!(remind(&mut world).len(), 4);
    review(&mut world, &STAFF[1..]);
    repair(&mut world, SATURDAY_1800.plus(80 * DAY));
    assert_eq!(confirmed(&world), ["AU1"]);
    assert_due(&world, "2023-09-08", 4);
    assert_eq!(remind(&mut world).len(), 4);
}
