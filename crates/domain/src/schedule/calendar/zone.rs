//! The cluster's time zone, with its UTC offsets stored in the replicated state.
//!
//! Nodes can have different tz databases, so `apply` must not read one, or their states could
//! diverge. [`Zone::named`] copies a zone's offsets from the database when a timetable is parsed.
//! Every conversion then uses that copy.

use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use serde::{Deserialize, Serialize};

use super::day::{DateTimeError, Day, TimeOfDay};
use crate::UnixMs;
use crate::primitives::time::ZONE;

const HONG_KONG_OFFSET: i32 = 8 * 3_600;
/// The period for which UTC offsets are stored, 2000 until 2100, in Unix seconds. Outside it, the
/// nearest stored offset applies.
const STORED_SECONDS: std::ops::Range<i64> = 946_684_800..4_102_444_800;
/// Maximum stored changes of UTC offset. A zone with two daylight saving periods a year needs half
/// as many.
const TRANSITIONS_MAX: usize = 800;
/// An example of a displayed [`UnixMs`], which gives its length, and the suffix by which `localise`
/// finds such times in a message.
const DISPLAYED: (&str, &str) = ("2023-06-10 18:00:00+08:00", "+08:00");

/// The time zone in which days begin and the timetable's times are read (R14).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Zone {
    /// Hong Kong time, UTC+8 the whole year. The only zone before rules version 3.
    #[default]
    #[serde(rename = "Asia/Hong_Kong")]
    HongKong,
    /// Any other zone.
    Rules(Box<ZoneRules>),
}

/// A zone's entry in the tz database, as it was when the timetable was set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneRules {
    /// The IANA name.
    pub name: String,
    /// Seconds east of UTC before the first transition.
    pub offset: i32,
    /// The clock changes in ascending order: each one's Unix time and new UTC offset, in seconds.
    pub transitions: Vec<(i64, i32)>,
}

impl Zone {
    /// Copies a zone from this binary's tz database. `apply` must never call this, because nodes
    /// can have different databases.
    ///
    /// # Errors
    /// If the database has no such zone.
    pub fn named(name: &str) -> Result<Self, DateTimeError> {
        let unknown = || DateTimeError::Zone(name.to_owned());
        let zone = TimeZone::get(name).map_err(|_| unknown())?;
        let start = Timestamp::from_second(STORED_SECONDS.start).map_err(|_| unknown())?;
        let transitions = zone
            .following(start)
            .map(|change| (change.timestamp().as_second(), change.offset().seconds()))
            .take_while(|(at, _)| STORED_SECONDS.contains(at));
        let rules = ZoneRules {
            name: zone.iana_name().ok_or_else(unknown)?.to_owned(),
            offset: zone.to_offset(start).seconds(),
            transitions: transitions.collect(),
        };
        if rules.name == ZONE && rules.offset == HONG_KONG_OFFSET && rules.transitions.is_empty() {
            return Ok(Self::HongKong);
        }
        Ok(Self::Rules(Box::new(rules)))
    }

    /// The IANA name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::HongKong => ZONE,
            Self::Rules(rules) => &rules.name,
        }
    }

    fn offsets(&self) -> (i32, &[(i64, i32)]) {
        match self {
            Self::HongKong => (HONG_KONG_OFFSET, &[]),
            Self::Rules(rules) => (rules.offset, &rules.transitions),
        }
    }

    fn offset_at(&self, second: i64) -> i32 {
        let (first, transitions) = self.offsets();
        let past = transitions.iter().take_while(|(at, _)| *at <= second);
        past.last().map_or(first, |(_, offset)| *offset)
    }

    /// Whether the stored offsets are in order and within their limits.
    pub(super) fn is_valid(&self) -> bool {
        let (first, transitions) = self.offsets();
        let mut offsets = transitions.iter().map(|(_, offset)| *offset).chain([first]);
        transitions.len() <= TRANSITIONS_MAX
            && transitions.is_sorted_by(|a, b| a.0 < b.0)
            && offsets.all(|offset| Offset::from_seconds(offset).is_ok())
    }

    /// Returns the first time, from `now` on, at which the two zones' offsets differ.
    #[must_use]
    pub fn differs_from(&self, other: &Self, now: UnixMs) -> Option<UnixMs> {
        let now = i64::try_from(now.0 / 1_000).ok()?;
        let changes = self.offsets().1.iter().chain(other.offsets().1);
        let moments = changes.map(|(at, _)| *at).filter(|at| *at > now);
        let differs = |at: &i64| self.offset_at(*at) != other.offset_at(*at);
        from_seconds(moments.chain([now]).filter(differs).min()?)
    }

    /// Returns the local date and time with its UTC offset, or `None` past the year 9999.
    fn civil(&self, at: UnixMs) -> Option<(DateTime, Offset)> {
        let stamp = Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
        let offset = Offset::from_seconds(self.offset_at(stamp.as_second())).ok()?;
        Some((offset.to_datetime(stamp), offset))
    }

    /// Returns the local day and time, or `None` past the year 9999.
    #[must_use]
    pub fn local(&self, at: UnixMs) -> Option<(Day, TimeOfDay)> {
        let (civil, _) = self.civil(at)?;
        Some((Day(civil.date()), TimeOfDay(civil.time())))
    }

    /// Returns the local day, or `None` past the year 9999.
    #[must_use]
    pub fn day_of(&self, at: UnixMs) -> Option<Day> {
        self.local(at).map(|(day, _)| day)
    }

    /// Formats the local time of day as `18:00`.
    #[must_use]
    pub fn time_of(&self, at: UnixMs) -> String {
        let local = self.local(at);
        local.map_or_else(|| "?".to_owned(), |(_, time)| time.to_string())
    }

    /// Returns the first instant when the local clock shows this time or later. `None` before 1970.
    ///
    /// When the clocks go back, a time that occurs twice maps to its first occurrence. When they go
    /// forward, a skipped time maps to the moment of the change. The mapping is monotonic, so it
    /// cannot make sessions overlap.
    #[must_use]
    pub fn at(&self, day: Day, time: TimeOfDay) -> Option<UnixMs> {
        let local = Offset::UTC.to_timestamp(day.0.to_datetime(time.0)).ok()?;
        let local = local.as_second();
        let (mut offset, transitions) = self.offsets();
        let mut since = i64::MIN;
        for (at, next) in transitions {
            if local - i64::from(offset) < *at {
                break;
            }
            (since, offset) = (*at, *next);
        }
        from_seconds(since.max(local - i64::from(offset)))
    }

    /// Returns the start of a local day, or `None` before 1970.
    #[must_use]
    pub fn start_of(&self, day: Day) -> Option<UnixMs> {
        self.at(day, TimeOfDay::MIDNIGHT)
    }

    /// Formats a time with its offset: `2023-06-10 18:00:00+08:00`.
    #[must_use]
    pub fn format(&self, at: UnixMs) -> String {
        let Some((civil, offset)) = self.civil(at) else {
            return format!("{} ms", at.0);
        };
        let sign = if offset.is_negative() { '-' } else { '+' };
        let minutes = offset.seconds().unsigned_abs() / 60;
        let civil = civil.strftime("%Y-%m-%d %H:%M:%S");
        format!("{civil}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }

    /// Rewrites each [`UnixMs`] time in a diagnostic message from UTC+8 to this zone. This is
    /// needed because most messages are built by code that does not know the zone.
    #[must_use]
    pub fn localise(&self, message: &str) -> String {
        let mut text = String::with_capacity(message.len());
        for part in message.split_inclusive(DISPLAYED.1) {
            let split = part.len().checked_sub(DISPLAYED.0.len());
            let found = split.and_then(|split| {
                let (before, time) = part.split_at_checked(split)?;
                let at = from_seconds(time.parse::<Timestamp>().ok()?.as_second())?;
                (at.to_string() == time).then_some((before, at))
            });
            match found {
                Some((before, at)) => text.extend([before, &self.format(at)]),
                None => text.push_str(part),
            }
        }
        text
    }
}

impl FromStr for Zone {
    type Err = DateTimeError;

    fn from_str(name: &str) -> Result<Self, DateTimeError> {
        Self::named(name)
    }
}

fn from_seconds(seconds: i64) -> Option<UnixMs> {
    u64::try_from(seconds).ok()?.checked_mul(1_000).map(UnixMs)
}
