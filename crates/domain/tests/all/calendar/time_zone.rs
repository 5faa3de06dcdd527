//! Time zones, daylight saving, weekends and sessions that cross midnight.

use std::collections::BTreeSet;

use crate::world::*;
use domain::primitives::encoding;
use domain::schedule::calendar::{Calendar, Day, Timetable, Zone};
use domain::{CentreName, UnixMs};

const LONDON: &str = "zone = 'Europe/London'\n";

pub(crate) fn parsed(text: &str) -> Calendar {
    let calendar = Calendar::new(Timetable::parse(text).unwrap(), BTreeSet::new());
    let file = calendar.timetable_file();
    let again = Calendar::new(Timetable::parse(&file).unwrap(), BTreeSet::new());
    assert_eq!(again, calendar, "{file}");
    let stored: Calendar = encoding::decode(&encoding::encode(&calendar)).unwrap();
    assert_eq!(stored, calendar);
    calendar
}

pub(crate) fn refusal(text: &str) -> String {
    let problems = Timetable::parse(text).unwrap_err();
    problems.iter().map(ToString::to_string).collect()
}

fn utc(text: &str) -> UnixMs {
    let at: jiff::Timestamp = format!("{text}Z").parse().unwrap();
    UnixMs(at.as_millisecond().try_into().unwrap())
}

fn day(text: &str) -> Day {
    text.parse().unwrap()
}

fn east() -> CentreName {
    CentreName::parse("east").unwrap()
}

fn rule(id: &str, weekday: &str, opens: &str, closes: &str) -> String {
    format!(
        "[[weekly]]\nid = '{id}'\nweekdays = ['{weekday}']\nopens = '{opens}'\n\
         closes = '{closes}'\novernight = {}\n",
        closes <= opens
    )
}

pub(crate) fn drill_on(date: &str, id: &str, opens: &str, closes: &str) -> String {
    format!(
        "[[day]]\ndate = {date}\n[[day.session]]\nid = '{id}'\ncentre = 'west'\n\
         purpose = 'drill'\nopens = '{opens}'\ncloses = '{closes}'\novernight = {}\n",
        closes <= opens
    )
}

fn windows(calendar: &Calendar, date: &str) -> Vec<(UnixMs, UnixMs)> {
    let sessions = calendar.sessions_on(day(date), &east());
    sessions.iter().map(|one| (one.opens, one.closes)).collect()
}

#[test]
fn stored_utc_offsets_match_the_tz_database_in_every_time_zone() {
    for name in jiff::tz::db().available() {
        let (zone, expected) = (
            Zone::named(name.as_str()).unwrap(),
            jiff::tz::TimeZone::get(name.as_str()).unwrap(),
        );
        let start: jiff::Timestamp = "2026-01-01T00:00Z".parse().unwrap();
        let changes = expected.following(start).map(|change| change.timestamp());
        for change in changes.take(4).chain([start]) {
            for ms in [change.as_millisecond() - 60_000, change.as_millisecond()] {
                let local = jiff::Timestamp::from_millisecond(ms).unwrap();
                let local = local.to_zoned_datetime(expected.clone());
                let at = UnixMs(ms.try_into().unwrap());
                let shown = local.strftime("%Y-%m-%d %H:%M:%S%:z").to_string();
                assert_eq!(zone.format(at), shown, "{name}");
                let first = expected.to_ambiguous_timestamp(local.datetime());
                let first = first.earlier().unwrap().as_millisecond();
                let (day, time) = zone.local(at).unwrap();
                let first = UnixMs(first.try_into().unwrap());
                assert_eq!(zone.at(day, time), Some(first), "{name} {shown}");
            }
        }
        let calendar = Calendar {
            zone,
            ..Calendar::default()
        };
        assert_eq!(calendar.problems(), [], "{name}");
    }
}

#[test]
fn weekly_session_time_in_the_daylight_saving_gap_moves_to_the_moment_the_clocks_change() {
    // On 29 March 2026, London's clocks go from 01:00 to 02:00.
    let rules = [
        rule("a", "Sun", "00:00", "01:15"),
        rule("b", "Sun", "01:15", "01:45"),
        rule("c", "Sun", "01:45", "03:00"),
    ];
    let calendar = parsed(&(LONDON.to_owned() + &rules.concat()));
    let [start, change, end] = ["00", "01", "02"].map(|hour| utc(&format!("2026-03-29T{hour}:00")));
    assert_eq!(
        windows(&calendar, "2026-03-29"),
        [(start, change), (change, end)]
    );
    assert_eq!(windows(&calendar, "2026-04-05").len(), 3);
}

#[test]
fn session_on_a_fixed_date_is_rejected_if_its_time_falls_in_the_daylight_saving_gap() {
    let file = LONDON.to_owned() + &drill_on("2026-03-28", "d", "23:00", "01:30");
    assert_eq!(
        refusal(&file),
        "day 1, session 1 (d): closes: 01:30 does not exist on 2026-03-29 in Europe/London: \
         the clocks jump to 02:00"
    );
}

#[test]
fn ambiguous_local_time_resolves_to_its_first_occurrence() {
    // On 25 October 2026, London's clocks go from 02:00 back to 01:00.
    let weekly = rule("a", "Sun", "01:30", "02:00");
    for file in [weekly, drill_on("2026-10-25", "d", "01:30", "02:00")] {
        let calendar = parsed(&(LONDON.to_owned() + &file));
        let window = (utc("2026-10-25T00:30"), utc("2026-10-25T02:00"));
        assert_eq!(windows(&calendar, "2026-10-25"), [window]);
        // The second occurrence of 01:15 is inside the session.
        let held = calendar.session_at(utc("2026-10-25T01:15"), &east());
        assert_eq!(held.unwrap().opens, window.0);
    }
}

#[test]
fn an_overnight_session_is_an_hour_shorter_in_spring_and_longer_in_autumn() {
    let calendar = parsed(&(LONDON.to_owned() + &rule("n", "Sat", "22:00", "06:00")));
    for (date, hours) in [("2026-03-21", 8), ("2026-03-28", 7), ("2026-10-24", 9)] {
        let (opens, closes) = windows(&calendar, date)[0];
        assert_eq!(closes.since(opens), hours * HOUR, "{date}");
        let last = calendar.session_at(closes.minus(1), &east()).unwrap();
        assert_eq!(last.id.as_str(), format!("n-{date}"));
        assert_eq!(calendar.session_at(closes, &east()), None);
    }
}

#[test]
fn day_starts_at_one_am_when_daylight_saving_skips_midnight() {
    let zone = Zone::named("America/Sao_Paulo").unwrap();
    let start = zone.start_of(day("2018-11-04")).unwrap();
    assert_eq!(zone.format(start), "2018-11-04 01:00:00-02:00");
    assert_eq!(zone.day_of(start.minus(1)), Some(day("2018-11-03")));
}

#[test]
fn drill_after_midnight_splits_the_overnight_business_session_in_two() {
    let file = rule("n", "Mon", "22:00", "06:00") + &drill_on("2023-06-13", "d", "01:00", "02:00");
    let calendar = parsed(&file);
    let (mut at, mut ids) = (MONDAY_0800, Vec::new());
    for _ in 0..4 {
        let next = calendar.next_session(at, &east()).unwrap();
        assert_eq!(calendar.session(&next.id, &east()).as_ref(), Some(&next));
        let previous = calendar.previous_session(next.opens.plus(1), &east());
        assert_eq!(previous.as_ref(), Some(&next));
        at = next.opens;
        ids.push(next.id.to_string());
    }
    assert_eq!(ids, ["n-2023-06-12", "d", "n-2023-06-12.2", "n-2023-06-19"]);
    let resumed = calendar.business_after(&calendar.timetable[0], &east());
    assert_eq!(resumed.unwrap().id.as_str(), "n-2023-06-12.2");
}

#[test]
fn session_that_crosses_midnight_must_be_marked_overnight_and_not_overlap_the_next_one() {
    let night = rule("n", "Sun", "22:00", "06:00");
    assert!(refusal(&night.replace("true", "false")).contains("add overnight = true"));
    assert!(refusal(&night.replace("06:00", "23:00")).contains("more than a day"));
    let early = night.clone() + &rule("m", "Mon", "05:59", "12:00");
    assert_eq!(refusal(&early), "weekly rule m: overlaps weekly rule n");
    parsed(&(night + &rule("m", "Mon", "06:00", "12:00")));
}

#[test]
fn next_business_day_skips_the_configured_weekend_days() {
    let thursday = day("2026-01-01");
    for (weekend, next) in [("['Fri', 'Sat']", "2026-01-04"), ("[]", "2026-01-02")] {
        let calendar = parsed(&format!("weekend = {weekend}"));
        assert_eq!(calendar.next_business_day(thursday), Some(day(next)));
    }
    let friday = rule("f", "Fri", "08:00", "12:00");
    let calendar = parsed(&format!("weekend = ['Fri', 'Sat']\n{friday}"));
    assert!(calendar.is_business_day(day("2026-01-02")));
    assert!(refusal("weekend = 'Fri'").contains("must be a list"));
}

#[test]
fn timetable_that_spells_out_the_default_settings_equals_one_that_omits_them() {
    let named = "zone = 'Asia/Hong_Kong'\nweekend = ['Sun', 'Sat']\nalways_open = false\n";
    let calendar = parsed(&format!("{named}{TIMETABLE}"));
    assert_eq!(calendar, crate::world::calendar());
}

#[test]
fn stored_time_zone_offsets_that_differ_from_the_tz_database_stay_in_use_with_a_warning() {
    let current = parsed(&(LONDON.to_owned() + &rule("day", "Mon", "08:00", "20:00")));
    let mut stored = current.clone();
    let Zone::Rules(rules) = &mut stored.zone else {
        panic!("expected stored zone rules for London");
    };
    // As if an older database had no summer time from 2027 on.
    rules.transitions.retain(|(at, _)| *at < 1_798_761_600);
    assert_eq!(windows(&stored, "2027-06-07")[0].0, utc("2027-06-07T08:00"));
    let warning = |calendar: &Calendar| {
        let mut findings = calendar.lint(utc("2026-12-01T00:00"), &east()).into_iter();
        findings.find(|finding| finding.code == "ZONE_RULES_CHANGED")
    };
    let what = warning(&stored).unwrap().what;
    assert!(what.contains("from 2027-03-28 01:00:00+00:00"), "{what}");
    let adopted = parsed(&stored.timetable_file());
    assert_eq!(adopted, current);
    assert_eq!(warning(&adopted), None);
}

#[test]
fn web_link_release_dates_begin_at_midnight_in_the_configured_time_zone() {
    let link = "[[link]]\nid = 'a'\ntext = 'A'\nurl = 'https://example.com/'\nfrom = 2026-06-02";
    let calendar = parsed(&format!("{LONDON}{link}"));
    let midnight = utc("2026-06-01T23:00");
    assert_eq!(calendar.links_released(midnight.minus(1), None).count(), 0);
    assert_eq!(calendar.links_released(midnight, None).count(), 1);
}

#[test]
fn timestamps_inside_a_message_are_converted_to_the_configured_time_zone() {
    let zone = Zone::named("america/st_johns").unwrap();
    assert_eq!(zone.name(), "America/St_Johns");
    assert_eq!(
        zone.localise(&format!(
            "由 {SATURDAY_1800} to {SATURDAY_2000}; 香港 is at +08:00"
        )),
        "由 2023-06-10 07:30:00-02:30 to 2023-06-10 09:30:00-02:30; 香港 is at +08:00"
    );
}
