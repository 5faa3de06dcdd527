//! A timetable change either applies to sessions that have already opened, or is rejected.

use std::collections::BTreeSet;

use crate::world::*;
use domain::auth::portal::LandingOption::SmartcardOnlineAndReports as Card;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::{Command, Rejection, UnixMs};

const MONDAY: &str = "day-2023-06-12";

fn monday_at(hour: u64) -> UnixMs {
    MONDAY_0800.plus((hour - 8) * HOUR)
}

fn monday_noon() -> World {
    let mut world = World::founded();
    world.start(MONDAY, monday_at(12));
    assert!(issued(&world.login("AU1", Card, "friday")));
    world
}

pub(crate) fn set(timetable: &str) -> Command {
    let timetable = Timetable::parse(timetable).unwrap();
    Command::SetCalendar(Box::new(Calendar::new(timetable, BTreeSet::new())))
}

pub(crate) fn weekly(opens: &str, closes: &str) -> String {
    format!("[[weekly]]\nid = 'day'\nweekdays = ['Mon']\nopens = '{opens}'\ncloses = '{closes}'\n")
}

fn is_open(world: &World, hour: u64) -> bool {
    world.state.open_session(monday_at(hour)).is_ok()
}

#[test]
fn timetable_update_can_extend_or_shorten_the_session_that_is_currently_open() {
    let mut world = monday_noon();
    world.done(&operator("ann"), set(&weekly("08:00", "22:00")));
    assert!(is_open(&world, 21) && !is_open(&world, 22));
    world.done(&operator("ann"), set(&weekly("08:00", "14:00")));
    assert!(is_open(&world, 13) && !is_open(&world, 14));
    world.done(&operator("ann"), set(&weekly("08:00", "11:55")));
    assert!(!is_open(&world, 12));
}

#[test]
fn overriding_the_hours_of_the_current_day_in_the_timetable_logs_nobody_out() {
    for (closes, last_hour) in [("22:00", 21), ("14:00", 13)] {
        let mut world = monday_noon();
        let day = format!(
            "[[day]]\ndate = 2023-06-12\n[[day.session]]\nid = 'late'\ncentre = 'east'\n\
             opens = '08:00'\ncloses = '{closes}'"
        );
        world.done(&operator("ann"), set(&(weekly("08:00", "20:00") + &day)));
        assert!(is_open(&world, last_hour) && !is_open(&world, last_hour + 1));
        assert!(
            world
                .state
                .tokens()
                .get(&world.tokens[0], world.now)
                .is_some()
        );
        // Restore the weekly timetable.
        world.done(&operator("ann"), set(&weekly("08:00", "20:00")));
        assert!(is_open(&world, 19) && !is_open(&world, 20));
        world.close(MONDAY, monday_at(20));
    }
}

#[test]
fn session_that_just_closed_can_reopen_when_the_timetable_extends_its_hours() {
    let mut world = monday_noon();
    world.close(MONDAY, monday_at(20));
    world.done(&operator("ann"), set(&weekly("08:00", "22:00")));
    world.start(MONDAY, monday_at(21));
    assert!(issued(&world.login("AU1", Card, "friday")));
    let mondays = world.state.plans().map(|plan| &plan.session);
    let mondays = mondays.filter(|one| one.id.as_str().ends_with(MONDAY));
    let ends = Vec::from_iter(mondays.map(|one| one.closes));
    assert_eq!(ends, [monday_at(22), monday_at(20)]);
}

#[test]
fn timetable_update_that_conflicts_with_the_current_session_is_rejected() {
    let closed_day = weekly("08:00", "20:00") + "[[day]]\ndate = 2023-06-12";
    let elsewhere = weekly("08:00", "20:00") + "centre = 'west'";
    for (timetable, closed_by_operator, cause) in [
        (weekly("13:00", "20:00"), false, "already open"),
        (closed_day, false, "removes it"),
        (elsewhere, false, "cannot move to west"),
        (weekly("08:00", "22:00"), true, "an operator closed it"),
    ] {
        let mut world = monday_noon();
        if closed_by_operator {
            world.close(MONDAY, monday_at(12));
        }
        let plan = world.state.plan(&session(MONDAY)).cloned();
        let refused = world.rejected(&operator("ann"), set(&timetable));
        assert!(
            matches!(&refused, Rejection::BadValues(problems) if problems[0].contains(cause)),
            "{refused:?}"
        );
        assert_eq!(*world.state.calendar(), calendar());
        assert_eq!(world.state.plan(&session(MONDAY)), plan.as_ref());
    }
}
