//! Reads the expiry dates of a table, and converts them to leaving dates.
//!
//! A leaving date is the last local day that ends no later than the expiry. It does not depend on
//! the present time, so both operators sign the same rows; the nodes decide whether it is over.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use typed_text::DateError;

/// A FILETIME counts ticks of 100 ns from the year 1601.
const TICKS_PER_SECOND: i64 = 10_000_000;
const SECONDS_FROM_1601_TO_1970: i64 = 11_644_473_600;
/// A shorter number is no FILETIME of our age, but may be a Unix time or a spreadsheet's date.
const FILETIME_DIGITS_MIN: usize = 18;
/// Programs write a date in this year for "never".
const NEVER_YEAR: i16 = 9999;
/// A later year in a written date belongs to another calendar, such as Thailand's.
const YEAR_MAX: i16 = 2200;
const TIME_FORMATS: [&str; 4] = ["%I:%M:%S %p", "%I:%M %p", "%H:%M:%S", "%H:%M"];
const UNKNOWN: &str = "is not a date; write it as 2027-06-30 or 30 Jun 2027";
const ROUNDED: &str = "is a number that a spreadsheet has rounded; export the file again, and \
                       import it without saving it in a spreadsheet";

/// The meaning of a column's date and time, if it names no time zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clock {
    /// Access ends at this local time.
    Local,
    /// Access ends at this time, which is UTC unless the exporter has converted it.
    UtcOrLocal,
    /// Access lasts to the end of this day.
    LastDay,
}

/// The end of a person's access in the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// An exact time.
    At(Timestamp),
    /// A time without a zone.
    Civil(Clock, DateTime),
    /// A date such as 1/2/2027, with the later of its two readings.
    Ambiguous(Date),
}

impl Expiry {
    /// Returns `None` for an account that never expires.
    pub(super) fn parse(text: &str, clock: Clock) -> Result<Option<Self>, &'static str> {
        if matches!(text, "" | "0") || text.eq_ignore_ascii_case("never") {
            return Ok(None);
        }
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            let ticks = text.parse::<i64>().ok();
            let ticks = ticks.filter(|_| text.len() >= FILETIME_DIGITS_MIN);
            let seconds = ticks.ok_or(UNKNOWN)? / TICKS_PER_SECOND - SECONDS_FROM_1601_TO_1970;
            return Ok(Timestamp::from_second(seconds).ok().and_then(Self::exact));
        }
        if super::is_scientific_notation(text) {
            return Err(ROUNDED);
        }
        if text.starts_with("9999-") {
            return Ok(None);
        }
        if let Ok(at) = text.parse::<Timestamp>() {
            return Ok(Self::exact(at));
        }
        // LDAP's generalised time.
        if let Ok(at) = DateTime::strptime("%Y%m%d%H%M%S%.fZ", text) {
            let at = Offset::UTC.to_timestamp(at).ok();
            return Ok(at.and_then(Self::exact));
        }
        let (dates, time) = match text.parse::<DateTime>() {
            Ok(at) => (vec![at.date()], at.time()),
            Err(_) => parse_regional(text).ok_or(UNKNOWN)?,
        };
        match *dates.as_slice() {
            [date, ..] if date.year() == NEVER_YEAR => Ok(None),
            [date, ..] if date.year() > YEAR_MAX => Err(UNKNOWN),
            [one, other] if one != other => Ok(Some(Self::Ambiguous(one.max(other)))),
            [date, ..] => Ok(Some(Self::Civil(clock, date.to_datetime(time)))),
            [] => Err(UNKNOWN),
        }
    }

    fn exact(at: Timestamp) -> Option<Self> {
        (Offset::UTC.to_datetime(at).year() < NEVER_YEAR).then_some(Self::At(at))
    }

    /// Returns the last day with access, or `None` if it is too long ago to store. `day_of` returns
    /// the day of a time in the cluster's zone.
    pub fn last_day(self, day_of: impl Fn(Timestamp) -> Option<Date>) -> Option<Date> {
        let before = |at: Timestamp| day_of(at)?.yesterday().ok();
        let day = match self {
            Self::At(at) => before(at)?,
            Self::Civil(Clock::LastDay, at) => at.date(),
            Self::Civil(Clock::Local, at) => at.date().yesterday().ok()?,
            Self::Civil(Clock::UtcOrLocal, at) => {
                let local = at.date().yesterday().ok()?;
                before(Offset::UTC.to_timestamp(at).ok()?)?.min(local)
            }
            Self::Ambiguous(later) => later,
        };
        (day.year() > 1970).then_some(day)
    }
}

/// Parses a date as a person or the exporter's locale writes it, and returns its valid readings.
fn parse_regional(text: &str) -> Option<(Vec<Date>, Time)> {
    // The time starts with the word that has the first colon, or with a Chinese half of the day.
    let before_time = text
        .find(['上', '下', ':'])
        .and_then(|at| text.get(..at)?.rfind(' '));
    let (date, time) = before_time
        .and_then(|at| text.split_at_checked(at))
        .unwrap_or((text, "0:00"));
    let time = time.trim_start();
    let time = match (time.strip_prefix("上午"), time.strip_prefix("下午")) {
        (Some(time), _) => format!("{time} AM"),
        (_, Some(time)) => format!("{time} PM"),
        (None, None) => time.replace('\u{202f}', " "),
    };
    let mut formats = TIME_FORMATS.into_iter();
    let time = formats.find_map(|format| Time::strptime(format, time.trim()).ok())?;
    match typed_text::date(date) {
        Ok(date) => Some((vec![date], time)),
        Err(DateError::Ambiguous(one, other)) => Some((vec![one, other], time)),
        Err(DateError::Unreadable) => None,
    }
}
