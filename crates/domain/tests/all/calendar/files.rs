//! Parsing and interpreting timetable files.

use std::collections::BTreeSet;

use crate::world::MONDAY_0800;
use domain::CentreName;
use domain::schedule::calendar::{Calendar, Day, SessionChange, Timetable};

const WEEKLY: &str =
    "[[weekly]]\nid = 'day'\nweekdays = ['Mon', 'Tue']\nopens = 08:00:00\ncloses = '20:00'\n";

fn east() -> CentreName {
    "east".parse().unwrap()
}

fn day(text: &str) -> Day {
    text.parse().unwrap()
}

/// Parses a timetable, and checks that it survives a round trip through `timetable_file`.
fn read(text: &str) -> Calendar {
    let parse = |text: &str| Calendar::new(Timetable::parse(text).unwrap(), BTreeSet::new());
    let calendar = parse(text);
    assert_eq!(parse(&calendar.timetable_file()), calendar);
    calendar
}

fn with_drill(keys: &str, opens: &str, closes: &str) -> Calendar {
    read(&format!(
        "{WEEKLY}[[day]]\ndate = 2023-06-13\n{keys}\n[[day.session]]\nid = 'drill'\n\
         centre = 'west'\nopens = '{opens}'\ncloses = '{closes}'\npurpose = 'drill'\nsource = 'x'"
    ))
}

fn tuesday(calendar: &Calendar) -> Vec<String> {
    let sessions = calendar.sessions_on(day("2023-06-13"), &east());
    let shown = sessions.iter().map(|session| {
        assert_eq!(
            calendar.session(&session.id, &east()).as_ref(),
            Some(session)
        );
        let hours = session
            .window(&calendar.zone)
            .split(' ')
            .nth(4)
            .unwrap()
            .to_owned();
        format!("{} {hours}", session.id)
    });
    shown.collect()
}

fn has_finding(calendar: &Calendar, code: &str) -> bool {
    let findings = calendar.lint(MONDAY_0800, &east());
    findings.iter().any(|finding| finding.code == code)
}

#[test]
fn day_with_a_drill_keeps_its_normal_business_session_unless_the_timetable_disables_it() {
    let evening = with_drill("", "21:00", "22:00");
    assert_eq!(
        tuesday(&evening),
        ["day-2023-06-13 08:00–20:00", "drill 21:00–22:00"]
    );
    assert!(
        !has_finding(&evening, "NO_BUSINESS_SESSION")
            && !has_finding(&evening, "BUSINESS_HOURS_CUT")
    );
    let closed = with_drill("business = false", "21:00", "22:00");
    assert_eq!(tuesday(&closed), ["drill 21:00–22:00"]);
    assert!(has_finding(&closed, "NO_BUSINESS_SESSION"));
}

#[test]
fn drill_during_business_hours_splits_the_business_session_in_two() {
    let midday = with_drill("", "12:00", "13:00");
    assert_eq!(
        tuesday(&midday),
        [
            "day-2023-06-13 08:00–12:00",
            "drill 12:00–13:00",
            "day-2023-06-13.2 13:00–20:00"
        ]
    );
    assert!(has_finding(&midday, "BUSINESS_HOURS_CUT"));
    let resumes = midday.business_after(&midday.timetable[0], &east());
    assert_eq!(resumes.unwrap().opens, midday.timetable[0].closes);
}

#[test]
fn weekly_schedule_that_lists_saturday_makes_saturday_a_business_day() {
    let mut calendar = read(&WEEKLY.replace("Tue", "Sat"));
    let (friday, saturday) = (day("2023-06-16"), day("2023-06-17"));
    assert_eq!(calendar.sessions_on(saturday, &east()).len(), 1);
    assert_eq!(calendar.next_business_day(friday), Some(saturday));
    assert_eq!(
        calendar.next_business_day(saturday),
        Some(day("2023-06-19"))
    );
    // Release 0.1.0 stored calendars without this flag.
    calendar.weekend_rules = false;
    assert!(calendar.sessions_on(saturday, &east()).is_empty());
    assert!(has_finding(&calendar, "WEEKEND_IGNORED"));
}

#[test]
fn timetable_day_is_rejected_if_its_date_is_missing_or_contradicts_its_heading() {
    for keys in [
        "date = 2026-12-26",
        "date = '2026-12-26'\ntitle = 'Boxing Day'",
        "date = 2026-12-26\nheading = '26 December 2026 (Saturday)'",
    ] {
        let calendar = read(&format!("\u{feff}[[day]]\r\n{keys}"));
        assert_eq!(calendar.days_named, BTreeSet::from([day("2026-12-26")]));
    }
    for (keys, cause) in [
        (
            "date = 2026-12-27\nheading = '26 December 2026 (Saturday)'",
            "differs",
        ),
        ("date = 2026-12-26T08:00:00", "not a date"),
        ("title = 'x'", "date: is missing"),
    ] {
        let problems = Timetable::parse(&format!("[[day]]\n{keys}")).unwrap_err();
        assert!(
            problems.len() == 1 && problems[0].what.contains(cause),
            "{problems:?}"
        );
    }
}

#[test]
fn session_before_1970_is_refused_and_not_dropped() {
    let file = "[[day]]\ndate = 1028-06-13\n[[day.session]]\nid = 'a'\ncentre = 'east'\n\
                opens = '08:00'\ncloses = '09:00'";
    let problems = Timetable::parse(file).unwrap_err();
    assert!(problems[0].what.contains("check the year"), "{problems:?}");
}

#[test]
fn timetable_diff_lists_the_added_moved_and_removed_sessions() {
    let changes = |new: &Calendar| -> Vec<String> {
        let changes = read(WEEKLY).changes_to(new, MONDAY_0800, &east());
        let shown = changes.iter().map(|change| match change {
            SessionChange::Added(session) => format!("+{}", session.id),
            SessionChange::Moved { to, .. } => format!("~{}", to.id),
            SessionChange::Removed(session) => format!("-{}", session.id),
        });
        shown.collect()
    };
    assert!(changes(&read(WEEKLY)).is_empty());
    assert_eq!(
        changes(&with_drill("", "19:00", "22:00")),
        ["~day-2023-06-13", "+drill"]
    );
    let closed = with_drill("business = false", "21:00", "22:00");
    assert_eq!(changes(&closed), ["-day-2023-06-13", "+drill"]);
    let mut years_ahead = read(WEEKLY);
    years_ahead.holidays.insert(day("2028-04-17"));
    assert_eq!(changes(&years_ahead), ["-day-2028-04-17"]);
}
