//! Shows and reads times in the cluster's time zone.
//!
//! A command talks to one cluster, so the zone is kept for the whole process. It is the default
//! zone until a node has reported its status.

use std::str::FromStr;
use std::sync::{PoisonError, RwLock};

use domain::UnixMs;
use domain::schedule::calendar::{Day, Zone};
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

/// Stands for `never`, and still fits a protobuf timestamp.
const FAR_FUTURE: DateTime = jiff::civil::datetime(9999, 1, 1, 0, 0, 0, 0);

static ZONE: RwLock<Zone> = RwLock::new(Zone::HongKong);

/// The cluster's zone.
pub fn zone() -> Zone {
    ZONE.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Adopts the zone that a node reported. A name that this binary does not know changes nothing.
pub fn set_zone(name: &str) {
    let mut current = ZONE.write().unwrap_or_else(PoisonError::into_inner);
    if current.name() != name
        && let Ok(zone) = Zone::named(name)
    {
        *current = zone;
    }
}

/// Shows times in UTC, for a file that does not name its cluster's zone.
pub fn use_utc() {
    set_zone("UTC");
}

/// Formats a time with its offset, as `2023-06-10 18:00:00+08:00`.
pub fn format(at: UnixMs) -> String {
    if at == UnixMs::NEVER {
        return "never".to_owned();
    }
    zone().format(at)
}

/// Converts the times in a text that were written where the zone is not known.
pub(super) fn localise(text: &str) -> String {
    let zone = ZONE.read().unwrap_or_else(PoisonError::into_inner);
    zone.localise(text)
}

/// A time from the command line: `2023-06-10 18:00` in the cluster's zone, a date for the start of
/// that day, or a time with its offset, as [`format()`] prints it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalTime(DateTime, Option<Offset>);

impl LocalTime {
    /// The moment in the cluster's zone. Connect first, or the zone is not known.
    pub fn resolve(self) -> prost_types::Timestamp {
        super::wire::timestamp(self.in_zone(&zone()).unwrap_or_default())
    }

    /// The moment, in `zone` unless the time has its own offset. `None` before 1970.
    pub fn in_zone(self, zone: &Zone) -> Option<UnixMs> {
        let Self(civil, offset) = self;
        if let Some(offset) = offset {
            let ms = offset.to_timestamp(civil).ok()?.as_millisecond();
            return u64::try_from(ms).ok().map(UnixMs);
        }
        let day = Day::new(civil.year(), civil.month(), civil.day())?;
        let minute = format!("{:02}:{:02}", civil.hour(), civil.minute());
        let start = zone.at(day, minute.parse().ok()?)?;
        let ms = i64::from(civil.second()) * 1_000 + i64::from(civil.millisecond());
        start.0.checked_add_signed(ms).map(UnixMs)
    }
}

impl FromStr for LocalTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |cause: &str| {
            format!(
                "\"{text}\" is not a valid time: {cause}; write it as 2023-06-12 00:00, or as \
                 2023-06-12 00:00:00+08:00"
            )
        };
        if text == "never" {
            return Ok(Self(FAR_FUTURE, Some(Offset::UTC)));
        }
        // `calendar show` adds the time in UTC: `(10:00Z)`.
        let with_utc = text.split_once(" (").filter(|it| it.1.ends_with("Z)"));
        let pieces = Pieces::parse(with_utc.map_or(text, |it| it.0).trim())
            .map_err(|_| wrong("it has another form, or no such day or hour exists"))?;
        let offset = pieces.to_numeric_offset();
        if offset.is_none() && pieces.time_zone_annotation().is_some() {
            return Err(wrong("a zone's name needs an offset"));
        }
        let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        let time = Self(civil, offset);
        match time.in_zone(&Zone::default()) {
            Some(_) => Ok(time),
            None => Err(wrong("it is before 1970, or too far ahead")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, zone: &Zone) -> Option<UnixMs> {
        text.parse::<LocalTime>().ok()?.in_zone(zone)
    }

    #[test]
    fn a_printed_time_is_the_same_moment_in_every_zone() {
        let zones = ["Asia/Hong_Kong", "Europe/London", "America/St_Johns", "UTC"];
        let zones = zones.map(|name| Zone::named(name).unwrap());
        // The last two are both 01:30 in London, on the day when the clocks go back.
        for at in [1_686_391_207_000, 1_698_539_400_000, 1_698_543_000_000].map(UnixMs) {
            for printed in zones.iter().map(|zone| zone.format(at)) {
                for zone in &zones {
                    assert_eq!(read(&printed, zone), Some(at), "{printed}");
                }
            }
        }
    }

    #[test]
    fn a_time_without_an_offset_is_in_the_given_zone() {
        for (text, ms) in [
            ("never", 253_370_764_800_000),
            ("2023-06-10", 1_686_326_400_000),
            ("2023-06-10 18:00", 1_686_391_200_000),
            ("2023-06-10T18:00:07.250", 1_686_391_207_250),
            ("2023-06-10 18:00:00+08:00 (10:00Z)", 1_686_391_200_000),
            ("2023-06-10T10:00:00Z", 1_686_391_200_000),
        ] {
            assert_eq!(read(text, &Zone::HongKong), Some(UnixMs(ms)), "{text}");
        }
        for bad in [
            "",
            "18:00",
            "2023-02-30",
            "1969-12-31 00:00",
            "2023-06-10T18:00[UTC]",
        ] {
            assert_eq!(read(bad, &Zone::HongKong), None, "{bad}");
        }
    }
}
