//! An always-open service: continuous sessions, drills between them, and timetable changes.

use crate::calendar::reschedule::{set, weekly};
use crate::calendar::time_zone::{drill_on, parsed, refusal};
use crate::world::*;
use domain::auth::portal::LandingOption::SmartcardOnlineAndReports as Card;
use domain::schedule::calendar::{Calendar, due_session, lint_for_cluster};
use domain::topology::cluster::Founding;
use domain::{Command, UnixMs};

const ALWAYS: &str = "always_open = true\n";
/// The session after the drill, which ends at 23:00 in Hong Kong.
const RESUMED: &str = "open-2023-06-10-1500Z";

fn with_drill() -> String {
    ALWAYS.to_owned() + &drill_on("2023-06-10", "S2", "22:00", "23:00")
}

/// Starts the session that is due, as the leader would, and returns its id.
fn start_due(world: &mut World) -> Option<String> {
    let id = due_session(&world.state, world.now)?.id.to_string();
    world.start(&id, world.now);
    Some(id)
}

fn serving(timetable: &str) -> World {
    let founding = Founding {
        calendar: parsed(timetable),
        ..founding()
    };
    let mut world = World::founded_from(founding, SATURDAY_1755);
    assert_eq!(start_due(&mut world).as_deref(), Some("open"));
    world
}

fn log_in(world: &mut World) {
    assert!(issued(&world.login("AU1", Card, "friday")));
}

fn is_logged_in(world: &World) -> bool {
    let token = world.tokens.last().unwrap();
    world.state.open_session(world.now).is_ok()
        && world.state.tokens().get(token, world.now).is_some()
}

/// Runs the drill, and rolls it over at `end`.
fn after_drill(end: UnixMs) -> World {
    let mut main = serving(&with_drill());
    assert!(main.state.open_session(SATURDAY_2200).is_err());
    main.close("open", SATURDAY_2200);
    main.open_session_2(SATURDAY_2200);
    let mut branch = main.branch();
    branch.close("S2", end);
    main.close("S2", end);
    assert!(main.state.open_session(end).is_err());
    main.roll_over(branch.evidence(), [].into());
    assert_eq!(start_due(&mut main).as_deref(), Some(RESUMED));
    main
}

#[test]
fn always_open_service_keeps_users_logged_in_when_the_business_day_changes_at_midnight() {
    let mut world = serving(ALWAYS);
    world.at(SATURDAY_2300.plus(55 * MINUTE));
    log_in(&mut world);
    world.at(SATURDAY_2300.plus(65 * MINUTE));
    assert!(is_logged_in(&world));
    let recorded = world.state.header().business_day;
    let today = world.state.calendar().business_day(recorded, world.now);
    assert_eq!(today.unwrap().to_string(), "2023-06-11");
    let findings = lint_for_cluster(&world.state, world.state.calendar(), world.now);
    assert_eq!(findings, []);
}

#[test]
fn always_open_service_resumes_right_after_rollover_even_if_the_drill_ended_early() {
    for end in [SATURDAY_2300, SATURDAY_2200.plus(10 * MINUTE)] {
        let mut world = after_drill(end);
        log_in(&mut world);
        // Setting the timetable again does not undo the early start.
        world.done(&operator("ann"), set(&with_drill()));
        assert!(is_logged_in(&world));
        assert!(world.state.open_session(MONDAY_0800).is_ok());
    }
}

#[test]
fn scheduled_drill_suspends_an_always_open_service_even_if_nobody_starts_the_drill() {
    let mut world = serving(&with_drill());
    world.close("open", SATURDAY_2200);
    let due = |world: &World, at| due_session(&world.state, at).unwrap().id;
    assert_eq!(due(&world, SATURDAY_2300.minus(1)), session("S2"));
    assert_eq!(due(&world, SATURDAY_2300), session(RESUMED));
    let findings = lint_for_cluster(&world.state, world.state.calendar(), world.now);
    assert_eq!(findings[0].code, "SESSION_NOT_OPENED");
    world.done(&operator("ann"), set(ALWAYS));
    assert_eq!(start_due(&mut world).as_deref(), Some("open"));
}

#[test]
fn adding_or_removing_future_drills_in_the_timetable_logs_nobody_out() {
    let mut world = after_drill(SATURDAY_2300);
    log_in(&mut world);
    let next = ALWAYS.to_owned() + &drill_on("2023-06-12", "S3", "08:00", "09:00");
    for (file, is_open_on_monday) in [(&next, false), (&with_drill(), true), (&next, false)] {
        world.done(&operator("ann"), set(file));
        assert!(is_logged_in(&world), "{file}");
        let monday = world.state.open_session(MONDAY_0800);
        assert_eq!(monday.is_ok(), is_open_on_monday, "{file}");
    }
}

#[test]
fn adding_a_drill_whose_start_time_has_passed_closes_the_always_open_session() {
    let mut world = after_drill(SATURDAY_2300);
    world.at(MONDAY_0800.plus(MINUTE));
    let now = ALWAYS.to_owned() + &drill_on("2023-06-12", "S3", "08:00", "09:00");
    world.done(&operator("ann"), set(&now));
    assert!(world.state.open_session(world.now).is_err());
}

#[test]
fn always_open_service_closed_by_an_operator_stays_closed_until_explicitly_reopened() {
    let mut world = serving(ALWAYS);
    world.close("open", SATURDAY_2000);
    world.done(&operator("ann"), set(ALWAYS));
    assert_eq!(start_due(&mut world), None);
    let findings = lint_for_cluster(&world.state, world.state.calendar(), world.now);
    assert_eq!(findings[0].code, "CLOSED_BY_OPERATOR");
    let reopen = Calendar {
        reopen: true,
        ..parsed(ALWAYS)
    };
    world.done(&operator("ann"), Command::SetCalendar(Box::new(reopen)));
    assert_eq!(*world.state.calendar(), parsed(ALWAYS));
    assert_eq!(start_due(&mut world).as_deref(), Some("open"));
}

#[test]
fn switching_between_business_hours_and_always_open_service_logs_nobody_out() {
    let mut world = World::founded();
    world.start("day-2023-06-12", MONDAY_0800);
    log_in(&mut world);
    let night = MONDAY_0800.plus(14 * HOUR);
    world.done(&operator("ann"), set(ALWAYS));
    assert!(is_logged_in(&world) && world.state.open_session(night).is_ok());
    world.done(&operator("ann"), set(&weekly("08:00", "20:00")));
    assert!(is_logged_in(&world) && world.state.open_session(night).is_err());
}

#[test]
fn always_open_timetable_rejects_conflicting_settings_such_as_weekly_opening_hours() {
    for (rest, expected) in [
        (weekly("08:00", "20:00"), "remove [[weekly]]"),
        ("[[day]]\ndate = 2023-12-25".to_owned(), "cannot be closed"),
        (drill_on("2023-06-10", "open", "22:00", "23:00"), "reserved"),
    ] {
        let found = refusal(&format!("{ALWAYS}{rest}"));
        assert!(found.contains(expected), "{found}");
    }
}
