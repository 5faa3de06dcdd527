//! Dates, weekdays and times of day, in the formats of the clearing house's calendar.

use std::fmt;
use std::str::FromStr;

use jiff::civil;
use serde::{Deserialize, Serialize};

use super::Zone;
use crate::UnixMs;

/// An error in parsing a date, weekday, time of day or time zone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DateTimeError {
    /// Not a date in the expected format.
    #[error("\"{text}\" is not a date: write it as {form}")]
    Date {
        /// The input.
        text: String,
        /// An example of the expected format.
        form: &'static str,
    },
    /// The weekday in a timetable's day heading does not match the date (R13).
    #[error("{date} was a {actual}, not a {stated}: correct the date or the weekday")]
    Weekday {
        /// The date, as the heading writes it.
        date: String,
        /// The weekday on which the date really falls.
        actual: Weekday,
        /// The weekday that the heading states.
        stated: Weekday,
    },
    /// Not a weekday.
    #[error("\"{0}\" is not a weekday: write it as Mon or Monday")]
    NoWeekday(String),
    /// Not a time of day.
    #[error("\"{0}\" is not a time of day: write it as 18:00")]
    Time(String),
    /// The name is not a time zone in the tz database.
    #[error("\"{0}\" is not a time zone: use an IANA name such as Europe/London")]
    Zone(String),
}

/// A weekday.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Weekday {
    /// Monday.
    Monday,
    /// Tuesday.
    Tuesday,
    /// Wednesday.
    Wednesday,
    /// Thursday.
    Thursday,
    /// Friday.
    Friday,
    /// Saturday.
    Saturday,
    /// Sunday.
    Sunday,
}

impl Weekday {
    /// All seven, Monday first.
    pub const ALL: [Self; 7] = [
        Self::Monday,
        Self::Tuesday,
        Self::Wednesday,
        Self::Thursday,
        Self::Friday,
        Self::Saturday,
        Self::Sunday,
    ];

    /// The default weekend.
    pub const WEEKEND: [Self; 2] = [Self::Saturday, Self::Sunday];

    /// The English name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Monday => "Monday",
            Self::Tuesday => "Tuesday",
            Self::Wednesday => "Wednesday",
            Self::Thursday => "Thursday",
            Self::Friday => "Friday",
            Self::Saturday => "Saturday",
            Self::Sunday => "Sunday",
        }
    }
}

impl fmt::Display for Weekday {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Weekday {
    type Err = DateTimeError;

    /// Reads the English name or its first three letters, in any case.
    fn from_str(text: &str) -> Result<Self, DateTimeError> {
        Self::ALL
            .into_iter()
            .find(|day| {
                let name = day.name();
                name.eq_ignore_ascii_case(text)
                    || name
                        .get(..3)
                        .is_some_and(|short| short.eq_ignore_ascii_case(text))
            })
            .ok_or_else(|| DateTimeError::NoWeekday(text.to_owned()))
    }
}

impl From<civil::Weekday> for Weekday {
    fn from(day: civil::Weekday) -> Self {
        match day {
            civil::Weekday::Monday => Self::Monday,
            civil::Weekday::Tuesday => Self::Tuesday,
            civil::Weekday::Wednesday => Self::Wednesday,
            civil::Weekday::Thursday => Self::Thursday,
            civil::Weekday::Friday => Self::Friday,
            civil::Weekday::Saturday => Self::Saturday,
            civil::Weekday::Sunday => Self::Sunday,
        }
    }
}

/// A calendar date in the service's zone, written `2023-06-12`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Day(pub civil::Date);

impl Day {
    /// Returns the date, or `None` if it does not exist.
    #[must_use]
    pub fn new(year: i16, month: i8, day: i8) -> Option<Self> {
        civil::Date::new(year, month, day).ok().map(Self)
    }

    /// Calls [`Zone::day_of`] in the default time zone. Meant for test fixtures.
    #[must_use]
    pub fn of(at: UnixMs) -> Option<Self> {
        Zone::HongKong.day_of(at)
    }

    /// Returns the day that is this many days later, or earlier if the number is negative.
    #[must_use]
    pub fn plus_days(self, days: i64) -> Option<Self> {
        let span = jiff::Span::new().try_days(days).ok()?;
        self.0.checked_add(span).ok().map(Self)
    }

    /// Returns the weekday.
    #[must_use]
    pub fn weekday(self) -> Weekday {
        self.0.weekday().into()
    }

    /// Returns the year.
    #[must_use]
    pub fn year(self) -> i16 {
        self.0.year()
    }

    /// Returns the next day, or `None` after the last day of 9999.
    #[must_use]
    pub fn tomorrow(self) -> Option<Self> {
        self.0.tomorrow().ok().map(Self)
    }

    /// Returns the previous day, or `None` before the earliest representable date.
    #[must_use]
    pub fn yesterday(self) -> Option<Self> {
        self.0.yesterday().ok().map(Self)
    }

    /// Calls [`Zone::at`] in the default time zone. Meant for test fixtures.
    #[must_use]
    pub fn at(self, time: TimeOfDay) -> Option<UnixMs> {
        Zone::HongKong.at(self, time)
    }

    /// Calls [`Zone::start_of`] in the default time zone. Meant for test fixtures.
    #[must_use]
    pub fn start(self) -> Option<UnixMs> {
        Zone::HongKong.start_of(self)
    }

    /// Formats the date for display: `Mon 12 Jun 2023`.
    #[must_use]
    pub fn long(self) -> String {
        self.0.strftime("%a %-d %b %Y").to_string()
    }

    /// Formats the date as a timetable heading: `10 June 2023 (Saturday)`.
    #[must_use]
    pub fn heading(self) -> String {
        self.0.strftime("%-d %B %Y (%A)").to_string()
    }

    /// Parses a heading such as `10 June 2023 (Saturday) – Post-release connectivity test` into its
    /// day and optional title.
    ///
    /// # Errors
    /// If the date is malformed, or the weekday does not match it (R13).
    pub fn from_heading(heading: &str) -> Result<(Self, Option<String>), DateTimeError> {
        const FORM: &str = "10 June 2023 (Saturday)";
        let malformed = || DateTimeError::Date {
            text: heading.to_owned(),
            form: FORM,
        };
        let (date, rest) = heading.split_once('(').ok_or_else(malformed)?;
        let (stated, rest) = rest.split_once(')').ok_or_else(malformed)?;
        let date = date.split_whitespace().collect::<Vec<_>>().join(" ");
        let day = civil::Date::strptime("%d %B %Y", &date).map_err(|_| malformed())?;
        let day = Self(day);
        let stated: Weekday = stated.trim().parse()?;
        if day.weekday() != stated {
            return Err(DateTimeError::Weekday {
                date,
                actual: day.weekday(),
                stated,
            });
        }
        let rest = rest.trim();
        let title = rest.trim_start_matches(['-', '–', '—']).trim();
        if title.len() == rest.len() && !rest.is_empty() {
            return Err(malformed());
        }
        Ok((day, (!title.is_empty()).then(|| title.to_owned())))
    }
}

impl FromStr for Day {
    type Err = DateTimeError;

    /// Parses exactly the format `2023-06-12`.
    fn from_str(text: &str) -> Result<Self, DateTimeError> {
        let wrong = || DateTimeError::Date {
            text: text.to_owned(),
            form: "2023-06-12",
        };
        let day = Self(civil::Date::strptime("%Y-%m-%d", text).map_err(|_| wrong())?);
        // `strptime` also accepts 2023-6-12, but only the canonical form is allowed.
        if day.to_string() == text {
            Ok(day)
        } else {
            Err(wrong())
        }
    }
}

impl TryFrom<String> for Day {
    type Error = DateTimeError;
    fn try_from(text: String) -> Result<Self, DateTimeError> {
        text.parse()
    }
}

impl From<Day> for String {
    fn from(day: Day) -> Self {
        day.to_string()
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A local time of day, written `18:00`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimeOfDay(pub civil::Time);

impl TimeOfDay {
    pub(super) const MIDNIGHT: Self = Self(civil::Time::midnight());

    /// Minutes since midnight.
    pub(super) fn minutes(self) -> i32 {
        i32::from(self.0.hour()) * 60 + i32::from(self.0.minute())
    }
}

impl FromStr for TimeOfDay {
    type Err = DateTimeError;

    fn from_str(text: &str) -> Result<Self, DateTimeError> {
        let wrong = || DateTimeError::Time(text.to_owned());
        let time = Self(civil::Time::strptime("%H:%M", text).map_err(|_| wrong())?);
        if time.to_string() == text {
            Ok(time)
        } else {
            Err(wrong())
        }
    }
}

impl TryFrom<String> for TimeOfDay {
    type Error = DateTimeError;
    fn try_from(text: String) -> Result<Self, DateTimeError> {
        text.parse()
    }
}

impl From<TimeOfDay> for String {
    fn from(time: TimeOfDay) -> Self {
        time.to_string()
    }
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02}:{:02}", self.0.hour(), self.0.minute())
    }
}

impl fmt::Debug for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn date_with_the_wrong_weekday_is_rejected_with_an_error_that_names_both_weekdays_r13() {
        let refused = Day::from_heading("10 June 2022 (Saturday) – Post-release connectivity test");
        assert_eq!(
            refused.unwrap_err().to_string(),
            "10 June 2022 was a Friday, not a Saturday: correct the date or the weekday"
        );
    }

    #[test]
    fn day_heading_is_parsed_into_its_date_and_optional_title() {
        let (day, title) =
            Day::from_heading("10 June 2023 (Saturday) – Post-release connectivity test").unwrap();
        assert_eq!(day.to_string(), "2023-06-10");
        assert_eq!(title.as_deref(), Some("Post-release connectivity test"));
        assert_eq!(Day::from_heading("2 June 2023 (Fri)").unwrap().1, None);
    }

    #[test]
    fn day_heading_without_a_valid_date_and_weekday_is_rejected() {
        for heading in [
            "",
            "10 June 2023",
            "31 June 2023 (Saturday)",
            "10 Juni 2023 (Saturday)",
            "10 June 2023 (Sonnabend)",
            "10 June 2023 (Saturday) and more",
        ] {
            assert!(Day::from_heading(heading).is_err(), "{heading}");
        }
    }

    #[test]
    fn dates_and_times_parse_only_in_canonical_format() {
        assert!("2023-06-12".parse::<Day>().is_ok());
        for bad in ["2023-6-12", "12/06/2023", "2023-02-29", " 2023-06-12", ""] {
            assert!(bad.parse::<Day>().is_err(), "{bad}");
        }
        assert!("08:05".parse::<TimeOfDay>().is_ok());
        for bad in ["8:05", "24:00", "18.00", "18:00:00", ""] {
            assert!(bad.parse::<TimeOfDay>().is_err(), "{bad}");
        }
    }

    #[test]
    fn six_pm_in_hong_kong_converts_to_ten_am_utc_r14() {
        let opens = Day::new(2023, 6, 10)
            .unwrap()
            .at("18:00".parse().unwrap())
            .unwrap();
        assert_eq!(opens, UnixMs(1_686_391_200_000));
        assert_eq!(Day::of(opens).unwrap().to_string(), "2023-06-10");
        // 16:00Z is midnight in Hong Kong.
        let midnight = UnixMs(opens.0 + 6 * 3_600_000);
        assert_eq!(Day::of(midnight).unwrap().to_string(), "2023-06-11");
        assert_eq!(
            Day::of(midnight.minus(1)).unwrap().to_string(),
            "2023-06-10"
        );
    }
}
