//! Finds the days that an iCalendar event covers, with its repetitions and exceptions.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use super::content::{Component, Property};
use super::recurrence::{Expansion, Rule};
use super::{DAYS_MAX, REPEATED_YEARS, days_between, days_from, shortened};
use domain::UnixMs;
use domain::schedule::calendar::{Day, Zone};

const DAY_SECONDS: u64 = 86_400;

/// The value of `DTSTART` or a similar property.
#[derive(Clone)]
struct Moment {
    date: Date,
    time: Option<Time>,
    is_utc: bool,
    /// UTC, or the zone that `TZID` names if the tz database has it.
    zone: Option<TimeZone>,
}

impl Moment {
    fn parse(text: &str, zone_id: Option<&str>) -> Result<Self, String> {
        let upper = text.trim().to_ascii_uppercase();
        let plain = upper.strip_suffix('Z');
        let is_utc = plain.is_some();
        let plain = plain.unwrap_or(upper.as_str());
        let parsed = match plain.len() {
            8 => Date::strptime("%Y%m%d", plain)
                .map(|date| (date, None))
                .ok(),
            15 => DateTime::strptime("%Y%m%dT%H%M%S", plain)
                .map(|both| (both.date(), Some(both.time())))
                .ok(),
            _ => None,
        };
        let (date, time) = parsed
            .ok_or_else(|| format!("\"{}\" is not a date such as 20230612", shortened(text)))?;
        let zone = match is_utc {
            true => Some(TimeZone::UTC),
            false => zone_id.and_then(|id| TimeZone::get(id).ok()),
        };
        Ok(Self {
            date,
            time,
            is_utc,
            zone,
        })
    }

    fn from_property(property: &Property) -> Result<Self, String> {
        Self::parse(&property.value, property.parameter("TZID"))
    }

    fn timestamp(&self) -> Option<jiff::Timestamp> {
        let written = self.date.to_datetime(self.time?);
        self.zone.as_ref()?.to_timestamp(written).ok()
    }

    /// The same moment on the cluster's clock, if it has a time and a known zone.
    fn local(&self, zone: &Zone) -> Option<DateTime> {
        let at = u64::try_from(self.timestamp()?.as_millisecond()).ok()?;
        let (day, time) = zone.local(UnixMs(at))?;
        Some(day.0.to_datetime(time.0))
    }

    /// The day that begins at this moment. Midnight in the event's own zone is the way in which
    /// Outlook writes a whole day, so it means that date in any zone.
    fn day(&self, zone: &Zone) -> Result<Day, String> {
        let written = self.date.to_datetime(self.time.unwrap_or(Time::midnight()));
        let as_written = day_starting_at(written).filter(|_| !self.is_utc || self.time.is_none());
        let day = as_written.or_else(|| day_starting_at(self.local(zone)?));
        day.ok_or_else(|| {
            format!(
                "{}{} is not a midnight in {}; a holiday is a whole day",
                written.strftime("%Y%m%dT%H%M%S"),
                if self.is_utc { "Z" } else { "" },
                zone.name()
            )
        })
    }

    /// The last date, as this start writes it, on which a repetition may begin under `UNTIL`.
    fn last_date(&self, until: &Self, zone: &Zone) -> Option<Date> {
        let Some(time) = until.time else {
            return Some(until.date);
        };
        // Some programs write the last date of a whole-day event as midnight in UTC.
        let is_as_written = !until.is_utc || (self.time.is_none() && time == Time::midnight());
        let end = match self.zone.as_ref().filter(|_| self.time.is_some()) {
            _ if is_as_written => None,
            Some(own) => until.timestamp().map(|at| own.to_datetime(at)),
            None => until.local(zone),
        };
        let end = end.unwrap_or(until.date.to_datetime(time));
        if self.time.is_some_and(|start| start > end.time()) {
            return end.date().yesterday().ok();
        }
        Some(end.date())
    }
}

/// Some publishers end a day at 23:59.
fn day_starting_at(moment: DateTime) -> Option<Day> {
    match (moment.hour(), moment.minute(), moment.second()) {
        (0, 0, 0) => Some(Day(moment.date())),
        (23, 59, _) => Day(moment.date()).tomorrow(),
        _ => None,
    }
}

/// The days of one event.
pub(super) struct EventDays {
    pub(super) days: Vec<Day>,
    /// The last year that was loaded, if the event repeats after it.
    pub(super) cut_after: Option<i16>,
    /// Whether repetitions were left out because they are long past.
    pub(super) has_skipped_past: bool,
    /// Whether the first day does not follow the event's own rule.
    pub(super) starts_off_rule: bool,
    /// The days of `EXDATE` and `RECURRENCE-ID` on which no repetition starts.
    pub(super) unmatched: Vec<Day>,
}

/// The original first day of the repetition that this event replaces, if it replaces one.
pub(super) fn replaced_day(event: &Component, zone: &Zone) -> Result<Option<Day>, String> {
    let Some(id) = event.single("RECURRENCE-ID")? else {
        return Ok(None);
    };
    if id.parameter("RANGE").is_some() {
        return Err("RECURRENCE-ID with RANGE is not supported; use separate events".to_owned());
    }
    Moment::from_property(id)?.day(zone).map(Some)
}

/// The event's first date as it is written, for messages.
pub(super) fn written_date(event: &Component) -> Option<Day> {
    let start = Moment::from_property(event.all("DTSTART").next()?).ok()?;
    Some(Day(start.date))
}

/// Returns the event's days, without the repetitions that start on a `replaced` day.
pub(super) fn days(
    event: &Component,
    zone: &Zone,
    replaced: Option<&BTreeSet<Day>>,
    expansion: &mut Expansion,
) -> Result<EventDays, String> {
    if event.all("EXRULE").next().is_some() {
        return Err("EXRULE is not supported; list the exceptions with EXDATE".to_owned());
    }
    let start = event.single("DTSTART")?;
    let start = Moment::from_property(start.ok_or("the event has no DTSTART")?)?;
    let first = start.day(zone)?;
    let length = event_length(event, first, zone)?;
    if start.time.is_some_and(|time| time.minute() == 59) {
        return Err("the event starts at the end of a day; a holiday is a whole day".to_owned());
    }
    let mut found = EventDays {
        days: Vec::new(),
        cut_after: None,
        has_skipped_past: false,
        starts_off_rule: false,
        unmatched: Vec::new(),
    };
    // The first day and the length of each occurrence.
    let mut occurrences = BTreeMap::from([(first, length)]);
    if let Some(rule) = event.single("RRULE")? {
        let rule = Rule::parse(&rule.value)?;
        let until = rule.until.as_deref().map(|text| Moment::parse(text, None));
        let last = until
            .transpose()?
            .map(|until| start.last_date(&until, zone));
        let last = last.map(|date| date.unwrap_or(start.date));
        let repetitions = expansion.expand(&rule, start.date, last)?;
        occurrences.clear();
        for date in repetitions.dates {
            let moment = Moment {
                date,
                ..start.clone()
            };
            occurrences.insert(moment.day(zone)?, length);
        }
        found.cut_after = repetitions.cut_after;
        found.has_skipped_past = repetitions.has_skipped_past;
        found.starts_off_rule = repetitions.starts_off_rule;
    }
    for (text, zone_id) in values(event, "RDATE") {
        let (from, end) = text.split_once('/').unwrap_or((text, ""));
        let day = Moment::parse(from, zone_id)?.day(zone)?;
        let length = match end {
            "" => length,
            _ if end.contains(['P', 'p']) => whole_days(end)?,
            _ => days_until(day, Moment::parse(end, zone_id)?.day(zone)?)?,
        };
        occurrences.insert(day, length);
    }
    let mut exceptions = replaced.cloned().unwrap_or_default();
    for (text, zone_id) in values(event, "EXDATE") {
        exceptions.insert(Moment::parse(text, zone_id)?.day(zone)?);
    }
    let loaded = *REPEATED_YEARS.start()..=found.cut_after.unwrap_or(i16::MAX);
    for day in exceptions {
        if occurrences.remove(&day).is_none() && loaded.contains(&day.year()) {
            found.unmatched.push(day);
        }
    }
    for (day, length) in occurrences {
        if length > DAYS_MAX {
            return Err(format!("the event is longer than {DAYS_MAX} days"));
        }
        expansion.spend(length)?;
        found.days.extend(days_from(day).take(length));
    }
    Ok(found)
}

/// The comma-separated values of all properties of this name, each with its `TZID`.
fn values<'a>(event: &'a Component, name: &'static str) -> Vec<(&'a str, Option<&'a str>)> {
    let mut values = Vec::new();
    for property in event.all(name) {
        let texts = property.value.split(',').filter(|text| !text.is_empty());
        let zone_id = property.parameter("TZID");
        values.extend(texts.map(|text| (text, zone_id)));
    }
    values
}

fn event_length(event: &Component, first: Day, zone: &Zone) -> Result<usize, String> {
    let by_end = match event.single("DTEND")? {
        Some(end) => Some(days_until(first, Moment::from_property(end)?.day(zone)?)?),
        None => None,
    };
    let duration = event.single("DURATION")?;
    let by_duration = duration.map(|it| whole_days(&it.value)).transpose()?;
    if by_end
        .zip(by_duration)
        .is_some_and(|(one, other)| one != other)
    {
        return Err("the event's DTEND and DURATION disagree".to_owned());
    }
    Ok(by_end.or(by_duration).unwrap_or(1))
}

/// The end is exclusive, but some publishers set it equal to the start for a one-day event.
fn days_until(first: Day, end: Day) -> Result<usize, String> {
    let days = usize::try_from(days_between(first, end));
    let days = days.map_err(|_| "the event ends before it starts".to_owned())?;
    Ok(days.max(1))
}

/// Parses a duration such as `P2D`, `P1W`, `PT24H` or `P1DT0H0M0S`.
fn whole_days(duration: &str) -> Result<usize, String> {
    let parse = || {
        let upper = duration.to_ascii_uppercase();
        let amount = upper.trim_start_matches('+').strip_prefix('P')?;
        let (date, time) = amount.split_once('T').unwrap_or((amount, "0S"));
        let days: u64 = match date.strip_suffix('W') {
            Some(weeks) => weeks.parse::<u64>().ok()?.checked_mul(7)?,
            None if date.is_empty() => 0,
            None => date.strip_suffix('D')?.parse().ok()?,
        };
        let time: SignedDuration = format!("PT{time}").parse().ok()?;
        let seconds = u64::try_from(time.as_secs()).ok()?;
        let days = days.checked_add(seconds / DAY_SECONDS)?;
        let days = usize::try_from(days.max(1)).ok();
        days.filter(|_| seconds.is_multiple_of(DAY_SECONDS))
    };
    parse().ok_or_else(|| {
        format!(
            "the duration {} is not a number of days",
            shortened(duration)
        )
    })
}
