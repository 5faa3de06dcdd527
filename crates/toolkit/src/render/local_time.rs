//! Shows and reads times in the cluster's time zone.
//!
//! A command talks to one cluster, so the zone is kept for the whole process. It is the default
//! zone until a node has reported its status.

use std::str::FromStr;
use std::sync::{PoisonError, RwLock};

use domain::UnixMs;
use domain::schedule::calendar::{Day, TimeOfDay, Zone};

static ZONE: RwLock<Zone> = RwLock::new(Zone::HongKong);

/// The cluster's zone.
pub fn zone() -> Zone {
    ZONE.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Adopts the zone that a node reported. Nodes of release 0.1.0 report none.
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

/// A date and time from the command line, such as `2023-06-10 18:00`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalTime(Day, TimeOfDay);

impl LocalTime {
    /// The moment in the cluster's zone. Connect first, or the zone is not known.
    pub fn resolve(self) -> prost_types::Timestamp {
        super::wire::timestamp(zone().at(self.0, self.1).unwrap_or_default())
    }
}

impl FromStr for LocalTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (day, time) = text.split_once([' ', 'T'])?;
            let (day, time) = (day.parse().ok()?, time.parse().ok()?);
            Zone::default().at(day, time).map(|_| Self(day, time))
        };
        let wrong = || format!("\"{text}\" is not a valid time; write it as 2023-06-12 00:00");
        parse().ok_or_else(wrong)
    }
}
