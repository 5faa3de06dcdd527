//! Timestamps. The leader assigns them; this crate never reads a clock.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The default time zone (R14).
pub const ZONE: &str = "Asia/Hong_Kong";

/// Milliseconds since 1970-01-01T00:00:00Z.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct UnixMs(pub u64);

impl UnixMs {
    /// The closing time of a session without an end: the start of the year 9000, which every
    /// client's timestamp type can hold.
    pub const NEVER: Self = Self(221_845_392_000_000);

    /// Adds `ms` milliseconds, saturating on overflow.
    #[must_use]
    pub fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Subtracts `ms` milliseconds, saturating at 1970.
    #[must_use]
    pub fn minus(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }

    /// Milliseconds from `earlier` to this time; 0 when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for UnixMs {
    /// Always formats at UTC+8, as `2023-06-10 18:00:00+08:00`, because older clusters' audit
    /// records hold times in that form. Use the calendar's `Zone` to show a time in the cluster's
    /// own zone.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = i64::try_from(self.0)
            .ok()
            .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
            .map(|stamp| jiff::tz::offset(8).to_datetime(stamp));
        match shown {
            Some(local) => write!(f, "{}+08:00", local.strftime("%Y-%m-%d %H:%M:%S")),
            None => write!(f, "{} ms", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_displayed_in_hong_kong_time_r14() {
        // 10:00Z is 18:00 in Hong Kong.
        assert_eq!(
            UnixMs(1_686_391_200_000).to_string(),
            "2023-06-10 18:00:00+08:00"
        );
    }
}
