//! An unused account is suspended on time, and only after a warning that still stands.

use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules::{V7, V8};
use domain::audit::{Facts, Kind, RepeatReason};
use domain::directory::account::suspension::{self, SuspensionCause};
use domain::directory::account::unused::{self, UnusedRule};
use domain::directory::account::{self, By, Class, Imported};
use domain::directory::change_request::Act;
use domain::directory::{notice, participant};
use domain::removal::{self, ItemCollector, Selection, Waiver, record_commands};
use domain::schedule::calendar::Day;
use domain::topology::cluster;
use domain::topology::promotion::Loss;
use domain::{Command, Rejection, UnixMs};

use crate::failover::centre;
use crate::log_entries::clock_repair::repair;
use crate::machines::{self, MACHINE};
use crate::removed_access::thief::promote;
use crate::world::*;

const DAY: u64 = 24 * HOUR;
const LIMIT: u32 = 90;
const USERS: [&str; 8] = ["AU1", "AU2", "AU3", "AU4", "BU1", "BU2", "BU3", "BU4"];

/// The local midnight that begins a day. The accounts are imported on day 0, which is 10 June.
fn midnight(day: u64) -> UnixMs {
    SATURDAY_2300.plus(HOUR + day * DAY).minus(DAY)
}

fn date(day: u64) -> Day {
    Day::of(midnight(day)).unwrap()
}

fn set_limit(world: &mut World, suspend_unused_days: Option<u32>) {
    world.set_policy(Policy {
        suspend_unused_days,
        ..world.state.policy().clone()
    });
}

fn open(version: u32) -> World {
    World::serving("always_open = true", version, ("open", SATURDAY_1800))
}

fn limited() -> World {
    let mut world = open(V8);
    set_limit(&mut world, Some(LIMIT));
    world
}

fn due(world: &World) -> Vec<Command> {
    let rule = UnusedRule::in_force(&world.state, world.now);
    let commands = rule.map(|rule| rule.due_commands()).unwrap_or_default();
    commands.into_iter().map(Command::Account).collect()
}

/// Runs the leader's pass, and returns whom it warned and whom it suspended.
fn pass(world: &mut World) -> (Vec<String>, Vec<String>) {
    let before = world.rows.len();
    for command in due(world) {
        world.done(&node(), command);
    }
    let named = |kind| {
        let rows = world.rows[before..].iter().filter(|row| row.kind == kind);
        Vec::from_iter(rows.map(|row| row.account.as_ref().unwrap().to_string()))
    };
    (named(Kind::UnusedWarned), named(Kind::AccountSuspended))
}

fn pass_on(world: &mut World, day: u64) -> (Vec<String>, Vec<String>) {
    world.at(midnight(day).plus(1_000));
    pass(world)
}

fn is_active(world: &World, who: &str) -> bool {
    world.state.account(&id(who)).unwrap().active()
}

fn last_day(world: &World, who: &str) -> Option<Day> {
    let account = world.state.account(&id(who)).unwrap();
    unused::standing_warning(&world.state, account, world.now).map(|one| one.last_day)
}

fn warned() -> World {
    let mut world = limited();
    assert_eq!(pass_on(&mut world, 76).0, USERS);
    world
}

fn suspend(who: &str) -> Command {
    Command::Account(account::Command::SuspendUnused(vec![id(who)]))
}

#[track_caller]
fn assert_refused(world: &mut World, command: Command, why: Rejection) {
    let before = world.state.digests().account;
    assert_eq!(world.rejected(&node(), command), why);
    assert_eq!(world.state.digests().account, before);
}

fn new_accounts(prefix: &str, count: usize, class: Class) -> Vec<Imported> {
    let new = |number| Imported {
        id: id(&format!("{prefix}{number}")),
        participant: "A".parse().unwrap(),
        class,
        title: "New".to_owned(),
        email: Some(format!("{prefix}{number}@example.com")),
        card: None,
        roles: [].into(),
        leaves_on: None,
        transfer: None,
        key: None,
    };
    (0..count).map(new).collect()
}

#[test]
fn account_is_warned_two_weeks_ahead_and_suspended_after_its_last_day() {
    let mut world = limited();
    assert_eq!(pass_on(&mut world, 75), (vec![], vec![]));
    assert_eq!(pass_on(&mut world, 76).0, USERS);
    assert_eq!(last_day(&world, "AU2"), Some(date(90)));
    world.at(midnight(91).minus(MINUTE));
    assert_eq!(pass(&mut world), (vec![], vec![]));
    assert_refused(&mut world, suspend("AU2"), Rejection::AlreadySo);
    world.card_token("AU1");
    assert_eq!(last_day(&world, "AU1"), None);

    assert_eq!(pass_on(&mut world, 91).1, USERS[1..]);
    assert!(is_active(&world, "AU1") && !is_active(&world, "AU2"));
    let row = world.rows.last().unwrap();
    let facts = Facts::Unused {
        since: SATURDAY_1755,
        warned_at: midnight(76).plus(1_000),
        last_day: date(90),
    };
    assert_eq!(row.facts.as_deref(), Some(&facts));
    assert_eq!(row.repeat, Some(RepeatReason::Suspension));
    let why = suspension::explain(&world.state, world.state.account(&id("AU2")).unwrap());
    assert_eq!(
        (why[0].cause, &why[0].by),
        (SuspensionCause::Unused, &By::Policy)
    );
    assert_eq!(world.state.reviews(world.now).count(), 0);
}

#[test]
fn turning_the_key_on_suspends_nobody_for_two_weeks() {
    let mut world = open(V8);
    assert_eq!(pass_on(&mut world, 400), (vec![], vec![]));
    assert_refused(&mut world, suspend("AU1"), Rejection::AlreadySo);
    let preview = UnusedRule::new(&world.state, LIMIT, world.now).unwrap();
    assert_eq!(preview.count_to_warn(), USERS.len());
    set_limit(&mut world, Some(LIMIT));
    assert_refused(&mut world, suspend("AU1"), Rejection::AlreadySo);
    assert_eq!(pass(&mut world), (USERS.map(String::from).into(), vec![]));
    assert_eq!(pass_on(&mut world, 414), (vec![], vec![]));
    assert_eq!(pass_on(&mut world, 415).1, USERS);
}

#[test]
fn preview_of_a_longer_limit_counts_the_accounts_that_are_warned_again() {
    let mut world = limited();
    pass_on(&mut world, 400);
    let count = |days| {
        UnusedRule::new(&world.state, days, world.now)
            .unwrap()
            .count_to_warn()
    };
    assert_eq!(
        [LIMIT - 1, LIMIT, 2 * LIMIT].map(count),
        [0, 0, USERS.len()]
    );
    set_limit(&mut world, Some(2 * LIMIT));
    assert_eq!(pass(&mut world).0, USERS);
}

#[test]
fn entry_skips_an_account_that_was_used_since_the_pass_read_it() {
    let mut world = warned();
    world.at(midnight(91));
    let commands = due(&world);
    let late = commands[0].clone();
    assert_eq!(
        world.rejected(&operator("ann"), late),
        Rejection::NotAllowed
    );
    world.card_token("AU1");
    for command in commands {
        world.done(&node(), command);
    }
    assert!(is_active(&world, "AU1") && !is_active(&world, "AU2"));
}

#[test]
fn creation_and_resume_start_the_count_again() {
    let mut world = warned();
    pass_on(&mut world, 91);
    world.apply_change("AU1", Act::Resume);
    world.import(&[], &new_accounts("IMPORTED", 1, Class::User));
    let joiner = new_accounts("JOINER", 1, Class::User).remove(0);
    machines::change(&mut world, "AJOINER", {
        let id = id("AJOINER");
        Act::Create(Box::new(Imported { id, ..joiner }))
    })
    .unwrap();
    assert_eq!(pass_on(&mut world, 91 + 75), (vec![], vec![]));
    assert_eq!(
        pass_on(&mut world, 91 + 76).0,
        ["AJOINER", "AU1", "IMPORTED0"]
    );
}

#[test]
fn older_account_counts_from_its_login_or_else_from_the_upgrade() {
    let mut world = open(V7);
    world.card_token("AU1");
    world.at(midnight(300));
    world.done(
        &node(),
        Command::Cluster(cluster::Command::RaiseRules { to: V8 }),
    );
    set_limit(&mut world, Some(LIMIT));
    assert_eq!(pass(&mut world).0, ["AU1"]);
    assert_eq!(pass_on(&mut world, 315).1, ["AU1"]);
    assert_eq!(pass_on(&mut world, 375), (vec![], vec![]));
    assert_eq!(pass_on(&mut world, 376).0, USERS[1..]);
}

#[test]
fn machine_stays_active_by_getting_a_token_and_its_firm_is_told_first() {
    let mut world = limited();
    machines::add_machine(&mut world);
    assert_eq!(pass_on(&mut world, 76).0[0], MACHINE);
    let mut idle = world.clone();
    machines::log_in(&mut world, 1).unwrap();
    pass_on(&mut world, 91);
    assert!(is_active(&world, MACHINE));

    pass_on(&mut idle, 91);
    assert!(!is_active(&idle, MACHINE) && machines::log_in(&mut idle, 1).is_err());
    let about = notice::Kind::Machine(id(MACHINE), Box::new(notice::Kind::SuspendedAsUnused));
    let told = idle.state.outbox().iter().filter(|one| one.kind == about);
    assert_eq!(
        Vec::from_iter(told.map(|one| one.account.as_str())),
        ["AD1", "AD2"]
    );
}

/// Holds a removal that was dropped before the warnings, and then gives the access back.
fn hold_and_waive(world: &mut World, remove: fn(&mut World)) {
    let mut old = world.clone();
    old.rows.clear();
    remove(&mut old);
    let mut collector = ItemCollector::default();
    old.rows.iter().for_each(|row| collector.add(row));
    let history = promote(world);
    assert_eq!(pass(world).0, USERS);
    for command in record_commands(&history, collector.finish(), None) {
        world.done(&node(), command);
    }
    let all = Selection::Matching {
        actor: None,
        from: None,
        until: None,
    };
    let waive = Command::Removal(removal::Command::Waive {
        waiver: Box::new(Waiver::from_state(&world.state, &history, all, false)),
        reason: "a mistake".to_owned(),
    });
    for who in ["ann", "ben"] {
        world.done(&operator(who), waive.clone());
    }
    assert!(last_day(world, "BU1").is_some());
}

#[test]
fn warning_is_void_wherever_its_answer_may_have_been_lost_or_impossible() {
    type Incident = fn(&mut World);
    let incidents: [(&str, Incident); 8] = [
        ("a promotion with loss", |world| drop(promote(world))),
        ("a restore", |world| *world = crate::sso::restore(world)),
        ("a clock repair", |world| {
            let now = world.now;
            world.at(now.plus(HOUR));
            repair(world, now);
        }),
        ("turning the key off and on", |world| {
            set_limit(world, None);
            set_limit(world, Some(LIMIT));
        }),
        ("a longer limit", |world| set_limit(world, Some(LIMIT + 1))),
        ("the firm's suspension", |world| {
            world.suspend_firm("ann", "A");
            assert_eq!(pass(world), (vec![], vec![]));
            for who in ["ann", "ben"] {
                world.approve_firm_change(who, "A", participant::ParticipantChange::Resume);
            }
        }),
        ("a hold", |world| {
            hold_and_waive(world, |old| {
                drop(old.suspend(&operator("ann"), None, "AU1"))
            });
        }),
        ("a hold on the firm", |world| {
            hold_and_waive(world, |old| drop(old.suspend_firm("ann", "A")));
        }),
    ];
    for (name, incident) in incidents {
        let mut world = warned();
        world.at(midnight(85));
        incident(&mut world);
        assert_eq!(last_day(&world, "AU1"), None, "{name}");
        assert!(pass(&mut world).0.contains(&"AU1".to_owned()), "{name}");
        pass_on(&mut world, 99);
        assert!(is_active(&world, "AU1"), "{name}");
        pass_on(&mut world, 100);
        assert!(!is_active(&world, "AU1"), "{name}");
    }
}

#[test]
fn warning_survives_a_promotion_without_loss_and_a_shorter_limit() {
    let mut world = warned();
    centre::promote(&mut world, Loss::None);
    set_limit(&mut world, Some(LIMIT - 30));
    assert_eq!(pass_on(&mut world, 90), (vec![], vec![]));
    assert_eq!(pass_on(&mut world, 91).1, USERS);
}

#[test]
fn warning_that_was_not_carried_out_is_given_again() {
    let mut world = warned();
    assert_eq!(
        pass_on(&mut world, 98),
        (USERS.map(String::from).into(), vec![])
    );
}

#[test]
fn login_under_a_wrong_clock_counts_from_the_repair() {
    let mut world = limited();
    world.at(midnight(300));
    world.card_token("AU1");
    repair(&mut world, midnight(1));
    assert_eq!(pass_on(&mut world, 76).0, USERS[1..]);
    assert_eq!(pass_on(&mut world, 77).0, ["AU1"]);
}

#[test]
fn neither_line_acts_in_a_drill_and_a_login_on_the_branch_does_not_count_i10() {
    let drill = crate::calendar::time_zone::drill_on("2023-09-09", "S2", "00:00", "01:00");
    let timetable = format!("always_open = true\n{drill}");
    let mut main = World::serving(&timetable, V8, ("open", SATURDAY_1800));
    set_limit(&mut main, Some(LIMIT));
    pass_on(&mut main, 76);
    let (opens, closes) = (midnight(91), midnight(91).plus(HOUR));
    main.close("open", opens);
    main.open_session_2(opens);
    let mut branch = main.fork_at(opens);
    let genesis = branch.state.digests().full;
    let start = domain::schedule::session::Command::BranchStart {
        session: session("S2"),
        genesis,
    };
    branch.done(&node(), Command::Session(start));
    main.confirm(genesis);
    branch.start("S2", opens);
    branch.card_token("AU1");
    for line in [&mut branch, &mut main] {
        assert!(!unused::may_proceed(&line.state));
        assert_refused(line, suspend("AU2"), Rejection::AlreadySo);
        line.close("S2", closes);
    }
    main.done(&node(), roll_over(branch.evidence()));
    assert_eq!(pass(&mut main).1, USERS);
}

#[test]
fn dropped_suspension_and_dropped_limit_are_held_i13() {
    let mut world = open(V8);
    let (kept, rows) = (world.state.clone(), world.rows.len());
    set_limit(&mut world, Some(LIMIT));
    pass_on(&mut world, 76);
    pass_on(&mut world, 91);
    let mut collector = ItemCollector::default();
    for row in world.rows.split_off(rows) {
        collector.add(&row);
    }
    world.state = kept;
    world.at(world.now);
    let history = promote(&mut world);
    for command in record_commands(&history, collector.finish(), None) {
        world.done(&node(), command);
    }
    assert!(
        world
            .state
            .is_held(world.state.account(&id("AU1")).unwrap())
    );
    assert_eq!(world.state.policy().suspend_unused_days, Some(LIMIT));
    assert_eq!(pass(&mut world), (vec![], vec![]));
}

#[test]
fn two_administrators_who_can_log_in_are_spared_and_listed() {
    let mut world = limited();
    world.at(midnight(1));
    world.import(&[], &new_accounts("NEW", 2, Class::DelegatedAdmin));
    let spared = |world: &World| {
        let rule = UnusedRule::in_force(&world.state, world.now).unwrap();
        Vec::from_iter(rule.spared().map(|one| one.id.to_string()))
    };
    assert!(pass_on(&mut world, 77).0.contains(&"NEW1".to_owned()));
    assert!(spared(&world).is_empty());
    // Its colleague's suspension leaves a warned administrator among the last two.
    world.suspend(&operator("ann"), None, "AD2");
    assert_eq!(last_day(&world, "NEW1"), None);
    pass_on(&mut world, 92);
    assert!(!is_active(&world, "NEW0"));
    assert_eq!(spared(&world), ["AD1", "NEW1", "BD1", "BD2"]);
    assert_refused(&mut world, suspend("AD1"), Rejection::AlreadySo);
}

#[test]
fn firm_gets_one_summary_and_warnings_leave_room_for_security_notices() {
    let mut world = limited();
    let count = unused::NOTICES_ROOM + 2 * unused::ACCOUNTS_PER_ENTRY;
    let people = new_accounts("P", count, Class::User);
    for part in people.chunks(account::IMPORT_ROWS_MAX) {
        world.import(&[], part);
    }
    world.at(midnight(76));
    let results = due(&world)
        .into_iter()
        .map(|one| world.submit(&node(), one));
    let last = Vec::from_iter(results).pop().unwrap();
    assert_eq!(last.result, ApplyResult::Rejected(Rejection::TooMany));
    let outbox = world.state.outbox();
    assert!(outbox.len() < notice::REMINDERS_ROOM && !unused::may_proceed(&world.state));
    assert!(outbox.iter().all(|one| one.kind.is_routine()));
    let summaries = outbox.iter().filter_map(|one| {
        let notice::Kind::UnusedSummary(summary) = &one.kind else {
            return None;
        };
        Some((one.account.as_str(), summary.count as usize))
    });
    assert_eq!(
        Vec::from_iter(summaries),
        [("AD1", count + 4), ("AD2", count + 4)]
    );
}
