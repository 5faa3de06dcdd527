//! Reads holidays from an iCalendar file (RFC 5545), as governments publish them.
//!
//! Each event is one or more whole days. An event whose days are uncertain is refused, because a
//! wrong holiday closes the service for a day.

use std::collections::{BTreeMap, BTreeSet};

use super::timetable::Problem;
use super::{Day, HOLIDAYS_MAX, Zone};

/// The longest event that is accepted as a holiday.
const EVENT_DAYS_MAX: usize = 31;

pub(super) fn is_icalendar(text: &str) -> bool {
    let first = text.trim_start().lines().next().unwrap_or_default();
    first.trim_end().eq_ignore_ascii_case("BEGIN:VCALENDAR")
}

/// Returns the days of all events, and a problem for each event that cannot be used.
pub(super) fn parse(text: &str, zone: &Zone) -> (BTreeSet<Day>, Vec<Problem>) {
    let mut days = BTreeSet::new();
    let mut problems = Vec::new();
    // Track the enclosing components, so that the dates and durations of a time zone or alarm are
    // not mistaken for an event's.
    let mut components: Vec<String> = Vec::new();
    let mut event = Event::default();
    for (number, line) in unfold(text) {
        let Some((name, value)) = property(&line) else {
            continue;
        };
        match name.as_str() {
            "BEGIN" => {
                if value == "VEVENT" {
                    event = Event {
                        line: number,
                        ..Event::default()
                    };
                }
                components.push(value);
            }
            "END" => match components
                .pop()
                .filter(|name| name == "VEVENT")
                .map(|_| event.days(zone))
            {
                Some(Ok(found)) => days.extend(found),
                Some(Err(what)) => {
                    problems.push(Problem::new(format!("line {}", event.line), what))
                }
                None => {}
            },
            _ if components.last().is_some_and(|name| name == "VEVENT") => {
                event.properties.insert(name, value);
            }
            _ => {}
        }
        if days.len() > HOLIDAYS_MAX {
            return (days, problems);
        }
    }
    let mut refuse =
        |what: &str| problems.push(Problem::new("the file".to_owned(), what.to_owned()));
    if !components.is_empty() {
        refuse("it ends before END:VCALENDAR; download it again");
    } else if event.line == 0 {
        refuse("it has no events");
    }
    (days, problems)
}

/// Joins continuation lines, and numbers each result by its first line.
fn unfold(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        match (line.strip_prefix([' ', '\t']), lines.last_mut()) {
            (Some(rest), Some((_, last))) => last.push_str(rest),
            _ => lines.push((number, line.to_owned())),
        }
    }
    lines
}

/// Returns the property name and value of a line, in upper case. The value starts after the last
/// colon, because parameters can contain colons but the values used here cannot.
fn property(line: &str) -> Option<(String, String)> {
    let name = line.split([';', ':']).next()?;
    let (_, value) = line.rsplit_once(':')?;
    Some((
        name.trim().to_ascii_uppercase(),
        value.trim().to_ascii_uppercase(),
    ))
}

#[derive(Default)]
struct Event {
    line: usize,
    properties: BTreeMap<String, String>,
}

impl Event {
    fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str)
    }

    fn days(&self, zone: &Zone) -> Result<Vec<Day>, String> {
        if self.get("STATUS") == Some("CANCELLED") {
            return Ok(Vec::new());
        }
        if self.get("RRULE").or(self.get("RDATE")).is_some() {
            return Err(
                "the event repeats; use a calendar with one event for each date".to_owned(),
            );
        }
        let first = day_starting_at(self.get("DTSTART").ok_or("the event has no DTSTART")?, zone)?;
        let days = std::iter::successors(Some(first), |day| day.tomorrow());
        // `DTEND` is exclusive, but some publishers set it equal to `DTSTART` for a one-day event.
        let count = match (self.get("DTEND"), self.get("DURATION")) {
            (Some(end), _) => match day_starting_at(end, zone)? {
                end if end < first => return Err("the event ends before it starts".to_owned()),
                end => days
                    .clone()
                    .take(EVENT_DAYS_MAX + 1)
                    .filter(|day| *day < end)
                    .count(),
            },
            (None, Some(duration)) => whole_days(duration)
                .ok_or_else(|| format!("the duration {duration} is not a number of days"))?,
            (None, None) => 1,
        };
        if count > EVENT_DAYS_MAX {
            return Err(format!("the event is longer than {EVENT_DAYS_MAX} days"));
        }
        Ok(days.take(count.max(1)).collect())
    }
}

/// Returns the day that begins at `value`, which must be a date or a time at local midnight.
fn day_starting_at(value: &str, zone: &Zone) -> Result<Day, String> {
    let (date, time) = value.split_once('T').unwrap_or((value, "000000"));
    let day = jiff::civil::Date::strptime("%Y%m%d", date).ok();
    let day = day.and_then(|day| Day::new(day.year(), day.month(), day.day()));
    let day = day.ok_or_else(|| format!("\"{value}\" is not a date such as 20230612"))?;
    let found = match time {
        "000000" => Some(day),
        "235900" | "235959" => day.tomorrow(),
        _ => utc_midnight(value, zone),
    };
    found.ok_or_else(|| format!("{value} is not a local midnight; a holiday is a whole day"))
}

/// The local day that begins at a UTC time such as `20230611T160000Z`.
fn utc_midnight(value: &str, zone: &Zone) -> Option<Day> {
    let time = jiff::civil::DateTime::strptime("%Y%m%dT%H%M%SZ", value).ok()?;
    let stamp = jiff::tz::Offset::UTC.to_timestamp(time).ok()?;
    let at = crate::UnixMs(u64::try_from(stamp.as_millisecond()).ok()?);
    zone.day_of(at)
        .filter(|day| zone.start_of(*day) == Some(at))
}

fn whole_days(duration: &str) -> Option<usize> {
    let amount = duration.trim_start_matches('+').strip_prefix('P')?;
    if amount == "T24H" {
        return Some(1);
    }
    match amount.strip_suffix('W') {
        Some(weeks) => weeks.parse::<usize>().ok()?.checked_mul(7),
        None => amount.strip_suffix('D')?.parse().ok(),
    }
}
