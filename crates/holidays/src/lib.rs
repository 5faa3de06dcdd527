//! Parses the holidays file: iCalendar, or a list of dates and ranges.
//!
//! A wrong holiday closes the service for a day, and a missing one opens it. So every part of the
//! file becomes a holiday, a note or a problem.

use std::collections::{BTreeMap, BTreeSet};

use domain::schedule::calendar::{Day, HOLIDAYS_MAX, Problem, Zone};

mod content;
mod event;
mod icalendar;
mod list;
mod observance;
mod recurrence;
#[cfg(test)]
mod tests;

pub use content::join_split_characters;

/// The longest range or event that is accepted as a holiday.
const DAYS_MAX: usize = 31;
/// Most characters that are kept of a name, or quoted in a message.
const NAME_CHARACTERS_MAX: usize = 120;
/// Repetitions are loaded for these years.
const REPEATED_YEARS: std::ops::RangeInclusive<i16> = 2000..=2099;

/// A parsed holidays file. Only the days are stored in the calendar.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holidays {
    /// Each holiday and its name, which may be empty.
    pub names: BTreeMap<Day, String>,
    /// The entries that were skipped, and those that an operator should check.
    pub notes: Vec<String>,
}

impl Holidays {
    /// Reads a holidays file. The zone matters only for iCalendar events with times, and the
    /// current year only for events that repeat without an end.
    ///
    /// ```text
    /// # General holidays 2028
    /// 2028-01-26 to 2028-01-28  Lunar New Year
    /// ```
    ///
    /// # Errors
    /// Every line or event that cannot be read in full, with its line number.
    pub fn parse(text: &str, zone: &Zone, this_year: i16) -> Result<Self, Vec<Problem>> {
        // Files that were joined have a byte order mark in the middle too.
        let text = text.replace('\u{feff}', "").replace("\r\n", "\n");
        let text = text.replace('\r', "\n");
        let mut holidays = Self::default();
        let mut problems = if content::is_icalendar(&text) {
            icalendar::read(&text, zone, this_year, &mut holidays)
        } else {
            list::read(&text, &mut holidays)
        };
        if holidays.is_overfull() {
            let what = format!("it has more than {HOLIDAYS_MAX} holidays; remove past years");
            problems.push(Problem::new("the file".to_owned(), what));
        }
        if holidays.names.is_empty() {
            let note = "warning: the file has no holidays, so all holidays are removed";
            holidays.notes.push(note.to_owned());
        }
        if problems.is_empty() {
            Ok(holidays)
        } else {
            Err(problems)
        }
    }

    /// The days without their names.
    #[must_use]
    pub fn days(&self) -> BTreeSet<Day> {
        self.names.keys().copied().collect()
    }

    fn is_overfull(&self) -> bool {
        self.names.len() > HOLIDAYS_MAX
    }

    /// Two holidays can fall on one day, which then has both names.
    fn add(&mut self, day: Day, name: &str) {
        let known = self.names.entry(day).or_default();
        if known.is_empty() {
            *known = shortened(name);
        } else if known.len() < NAME_CHARACTERS_MAX && !known.contains(name) {
            *known = shortened(&format!("{known}; {name}"));
        }
    }
}

/// Reads the days of a holidays file in the default zone. Meant for test fixtures.
///
/// # Errors
/// As [`Holidays::parse`].
pub fn parse(text: &str) -> Result<BTreeSet<Day>, Vec<Problem>> {
    parse_in(text, &Zone::HongKong)
}

/// Like [`parse`], in any zone. It drops the notes, so it is meant for test fixtures.
///
/// # Errors
/// As [`Holidays::parse`].
pub fn parse_in(text: &str, zone: &Zone) -> Result<BTreeSet<Day>, Vec<Problem>> {
    Holidays::parse(text, zone, *REPEATED_YEARS.start()).map(|holidays| holidays.days())
}

fn problem_at(line: usize, what: String) -> Problem {
    Problem::new(format!("line {line}"), what)
}

/// The text on one line, and of limited length.
fn shortened(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(NAME_CHARACTERS_MAX).collect()
}

/// The days from `first` on.
fn days_from(first: Day) -> impl Iterator<Item = Day> {
    std::iter::successors(Some(first), |day| day.tomorrow())
}

/// The number of days from `first` to `last`; negative if `last` is earlier.
fn days_between(first: Day, last: Day) -> i64 {
    first.0.duration_until(last.0).as_hours() / 24
}
