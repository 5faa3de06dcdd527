//! Expands an iCalendar recurrence rule into dates (RFC 5545 §3.3.10).
//!
//! A rule divides time into periods of its frequency, and selects the days of a period that pass
//! all its `BY…` parts. Parts that select times of day, or weeks by number, are refused.

use std::collections::BTreeSet;

use jiff::Span;
use jiff::civil::{Date, Weekday};

use super::{REPEATED_YEARS, shortened};

/// A rule without an end is loaded for this many years after the current one, or after its start.
const YEARS_AHEAD: i16 = 10;
/// Most days that are examined for one file. A yearly rule takes 365 for each year.
const DAYS_EXAMINED_MAX: usize = 10_000_000;
const WEEKDAYS: [(&str, Weekday); 7] = [
    ("MO", Weekday::Monday),
    ("TU", Weekday::Tuesday),
    ("WE", Weekday::Wednesday),
    ("TH", Weekday::Thursday),
    ("FR", Weekday::Friday),
    ("SA", Weekday::Saturday),
    ("SU", Weekday::Sunday),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Frequency {
    Daily,
    Weekly,
    Monthly,
    Yearly,
}

/// The value of an `RRULE`. Negative positions count from the end.
pub(super) struct Rule {
    frequency: Frequency,
    interval: i64,
    count: Option<usize>,
    /// The unparsed `UNTIL`, whose meaning depends on the event's start.
    pub(super) until: Option<String>,
    week_start: Weekday,
    months: BTreeSet<i16>,
    month_days: BTreeSet<i16>,
    year_days: BTreeSet<i16>,
    /// Each weekday's offset from Monday, and its position in the month or year; 0 for any.
    weekdays: BTreeSet<(i8, i16)>,
    set_positions: BTreeSet<i16>,
}

/// The dates on which an event starts.
#[derive(Default)]
pub(super) struct Repetitions {
    pub(super) dates: Vec<Date>,
    /// The last year that was expanded, if the rule goes on after it.
    pub(super) cut_after: Option<i16>,
    pub(super) has_skipped_past: bool,
    pub(super) starts_off_rule: bool,
}

/// Expands the rules of one file, within a limit on the work.
pub(super) struct Expansion {
    this_year: i16,
    days_left: usize,
}

impl Rule {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut rule = Self {
            frequency: Frequency::Yearly,
            interval: 1,
            count: None,
            until: None,
            week_start: Weekday::Monday,
            months: BTreeSet::new(),
            month_days: BTreeSet::new(),
            year_days: BTreeSet::new(),
            weekdays: BTreeSet::new(),
            set_positions: BTreeSet::new(),
        };
        let text = text.to_ascii_uppercase();
        let mut names = BTreeSet::new();
        for part in text.split(';').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            if !names.insert(name) || rule.set(name, value).is_none() {
                return Err(format!(
                    "{} in RRULE is invalid or not supported; list the dates with RDATE",
                    shortened(part)
                ));
            }
        }
        let is_short = matches!(rule.frequency, Frequency::Daily | Frequency::Weekly);
        let fault = if !names.contains("FREQ") {
            "RRULE has no FREQ"
        } else if is_short && rule.weekdays.iter().any(|(_, position)| *position != 0) {
            "RRULE numbers a BYDAY, which needs FREQ=MONTHLY or FREQ=YEARLY"
        } else if is_short && rule.count.is_none() && rule.until.is_none() {
            "FREQ=DAILY or FREQ=WEEKLY without COUNT or UNTIL is not supported; weekly closing \
             days belong in the timetable"
        } else {
            return Ok(rule);
        };
        Err(fault.to_owned())
    }

    fn set(&mut self, name: &str, value: &str) -> Option<()> {
        match (name, value) {
            ("FREQ", "DAILY") => self.frequency = Frequency::Daily,
            ("FREQ", "WEEKLY") => self.frequency = Frequency::Weekly,
            ("FREQ", "MONTHLY") => self.frequency = Frequency::Monthly,
            ("FREQ", "YEARLY") => self.frequency = Frequency::Yearly,
            ("INTERVAL", _) => self.interval = value.parse::<i64>().ok().filter(|it| *it > 0)?,
            ("COUNT", _) => self.count = Some(value.parse::<usize>().ok().filter(|it| *it > 0)?),
            ("UNTIL", _) => self.until = Some(value.to_owned()),
            ("WKST", _) => self.week_start = weekday(value)?,
            ("BYMONTH", _) if !value.contains('-') => self.months = positions(value, 12)?,
            ("BYMONTHDAY", _) => self.month_days = positions(value, 31)?,
            ("BYYEARDAY", _) => self.year_days = positions(value, 366)?,
            ("BYSETPOS", _) => self.set_positions = positions(value, 366)?,
            ("BYDAY", _) => {
                let days = value.split(',').map(numbered_weekday);
                self.weekdays = days.collect::<Option<_>>()?;
            }
            ("BYHOUR" | "BYMINUTE" | "BYSECOND", "0") | ("RSCALE", "GREGORIAN") => {}
            _ => return None,
        }
        Some(())
    }

    /// The first day and the length of a period, counted from the one that holds `start`.
    fn period(&self, start: Date, index: i64) -> Option<(Date, usize)> {
        let (steps, span) = (index.checked_mul(self.interval)?, Span::new());
        let (origin, span) = match self.frequency {
            Frequency::Daily => (start, span.try_days(steps)),
            Frequency::Weekly => {
                let back = i64::from(start.weekday().since(self.week_start));
                (start, span.try_days(steps.checked_mul(7)? - back))
            }
            Frequency::Monthly => (start.first_of_month(), span.try_months(steps)),
            Frequency::Yearly => (start.first_of_year(), span.try_years(steps)),
        };
        let first = origin.checked_add(span.ok()?).ok()?;
        let length = match self.frequency {
            Frequency::Daily => 1,
            Frequency::Weekly => 7,
            Frequency::Monthly => i16::from(first.days_in_month()),
            Frequency::Yearly => first.days_in_year(),
        };
        Some((first, usize::try_from(length).ok()?))
    }

    /// The days of one period that the rule selects, in order.
    fn select(&self, start: Date, first: Date, length: usize) -> Vec<Date> {
        let days = std::iter::successors(Some(first), |day| day.tomorrow().ok()).take(length);
        let days: Vec<Date> = days.filter(|day| self.matches(start, *day)).collect();
        let count = i16::try_from(days.len()).unwrap_or(i16::MAX);
        let numbered = days.into_iter().zip(1..=count);
        let chosen = numbered.filter(|(_, number)| allows(&self.set_positions, *number, count));
        chosen.map(|(day, _)| day).collect()
    }

    fn matches(&self, start: Date, day: Date) -> bool {
        if !allows(&self.months, i16::from(day.month()), 12) {
            return false;
        }
        // A rule that selects no day repeats that of the start.
        if self.month_days.is_empty() && self.year_days.is_empty() && self.weekdays.is_empty() {
            return match self.frequency {
                Frequency::Daily => true,
                Frequency::Weekly => day.weekday() == start.weekday(),
                Frequency::Monthly => day.day() == start.day(),
                Frequency::Yearly => {
                    day.day() == start.day()
                        && (!self.months.is_empty() || day.month() == start.month())
                }
            };
        }
        let in_month = (i16::from(day.day()), i16::from(day.days_in_month()));
        let in_year = (day.day_of_year(), day.days_in_year());
        let (number, count) = match self.frequency == Frequency::Yearly && self.months.is_empty() {
            true => in_year,
            false => in_month,
        };
        let weekday = day.weekday().to_monday_zero_offset();
        let positions = [0, (number - 1) / 7 + 1, -((count - number) / 7 + 1)];
        let is_listed = |position: &i16| self.weekdays.contains(&(weekday, *position));
        allows(&self.month_days, in_month.0, in_month.1)
            && allows(&self.year_days, in_year.0, in_year.1)
            && (self.weekdays.is_empty() || positions.iter().any(is_listed))
    }
}

/// Whether the set is empty, or holds the position `number` of `count`.
fn allows(positions: &BTreeSet<i16>, number: i16, count: i16) -> bool {
    positions.is_empty() || positions.contains(&number) || positions.contains(&(number - count - 1))
}

fn position(text: &str, max: i16) -> Option<i16> {
    let number: i16 = text.parse().ok()?;
    (number != 0 && (-max..=max).contains(&number)).then_some(number)
}

fn positions(text: &str, max: i16) -> Option<BTreeSet<i16>> {
    text.split(',').map(|text| position(text, max)).collect()
}

fn weekday(text: &str) -> Option<Weekday> {
    let found = WEEKDAYS.iter().find(|(name, _)| *name == text);
    found.map(|(_, day)| *day)
}

/// Parses `MO`, `3MO` or `-1MO`.
fn numbered_weekday(text: &str) -> Option<(i8, i16)> {
    let (number, name) = text.split_at_checked(text.len().checked_sub(2)?)?;
    let number = match number {
        "" => 0,
        _ => position(number, 53)?,
    };
    Some((weekday(name)?.to_monday_zero_offset(), number))
}

impl Expansion {
    pub(super) fn new(this_year: i16) -> Self {
        Self {
            this_year,
            days_left: DAYS_EXAMINED_MAX,
        }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.days_left == 0
    }

    pub(super) fn spend(&mut self, days: usize) -> Result<(), String> {
        self.days_left = self.days_left.saturating_sub(days);
        if self.is_exhausted() {
            return Err("the file has too many repetitions; remove some events".to_owned());
        }
        Ok(())
    }

    /// Returns the start, which always counts as the first, and the dates that follow it up to
    /// `until`. A date that does not exist, such as 29 February, is neither returned nor counted.
    pub(super) fn expand(
        &mut self,
        rule: &Rule,
        start: Date,
        until: Option<Date>,
    ) -> Result<Repetitions, String> {
        let mut last_year = *REPEATED_YEARS.end();
        if rule.count.is_none() && until.is_none() {
            last_year = last_year.min(self.this_year.max(start.year()).saturating_add(YEARS_AHEAD));
        }
        let mut found = Repetitions::default();
        let mut dates = vec![start];
        let count = rule.count.unwrap_or(usize::MAX);
        let mut index = 0;
        while let Some((first, length)) = rule.period(start, index) {
            if dates.len() >= count || until.is_some_and(|until| first > until) {
                break;
            }
            if first.year() > last_year {
                found.cut_after = Some(last_year.max(start.year()));
                break;
            }
            self.spend(length)?;
            let selected = rule.select(start, first, length);
            found.starts_off_rule |= index == 0 && !selected.contains(&start);
            let is_due = |date: &Date| *date > start && until.is_none_or(|until| *date <= until);
            dates.extend(selected.into_iter().filter(is_due));
            index += 1;
        }
        dates.truncate(count);
        found.has_skipped_past = start.year() < *REPEATED_YEARS.start();
        found.starts_off_rule &= !found.has_skipped_past;
        dates.retain(|date| date.year() >= *REPEATED_YEARS.start());
        found.dates = dates;
        Ok(found)
    }
}
