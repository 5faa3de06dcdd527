//! The injectable clock that timestamps proposals. Raft's timers always use the monotonic clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use domain::UnixMs;

mod holdover;
mod stamp;
mod verdict;

pub use holdover::{HOLD, HoldoverClock};
pub(crate) use stamp::Stamp;
pub use verdict::{AHEAD_MS_MAX, ClockVerdict, LastGoodReading};
pub(crate) use verdict::{Reading, signed};

/// The source of the timestamps that the leader writes into log entries.
pub trait Clock: Send + Sync + 'static {
    /// The current time.
    fn now(&self) -> UnixMs;

    /// How far the machine's clock has jumped forwards, if `now` is still ignoring that jump.
    fn held_step_ms(&self) -> Option<u64> {
        None
    }

    /// Makes `now` stop ignoring a forward jump of the machine's clock, if it is ignoring one.
    fn accept_step(&self) {}
}

/// The machine's system clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct WallClock;

impl Clock for WallClock {
    fn now(&self) -> UnixMs {
        // A time before 1970 reads as 1970. This clock then disagrees with its peers', so the node
        // cannot lead.
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        UnixMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The machine's clock plus an adjustable offset, for clusters with a simulated clock and for
/// tests. Clones share the offset.
#[derive(Debug, Clone, Default)]
pub struct OffsetClock {
    offset_ms: Arc<AtomicI64>,
}

impl OffsetClock {
    /// Creates a clock that starts at `time`.
    #[must_use]
    pub fn starting_at(time: UnixMs) -> Self {
        let clock = Self::default();
        clock.set_now(time);
        clock
    }

    /// Sets how far this clock is ahead of the machine's, in milliseconds.
    pub fn set_offset_ms(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::SeqCst);
    }

    /// Moves this clock so that it shows `time` now.
    pub fn set_now(&self, time: UnixMs) {
        let wall = WallClock.now();
        let ahead = i64::try_from(time.since(wall)).unwrap_or(i64::MAX);
        let behind = i64::try_from(wall.since(time)).unwrap_or(i64::MAX);
        self.set_offset_ms(ahead.saturating_sub(behind));
    }

    /// How far this clock is ahead of the machine's, in milliseconds.
    #[must_use]
    pub fn offset_ms(&self) -> i64 {
        self.offset_ms.load(Ordering::SeqCst)
    }
}

impl Clock for OffsetClock {
    fn now(&self) -> UnixMs {
        UnixMs(WallClock.now().0.saturating_add_signed(self.offset_ms()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_the_offset_of_a_simulated_clock_also_changes_its_clones() {
        let clock = OffsetClock::default();
        let other = clock.clone();
        let saturday = UnixMs(1_686_391_200_000);
        clock.set_now(saturday);
        assert!(other.now().since(saturday) < 60_000);
        assert!(saturday.since(other.now()) == 0);
        other.set_offset_ms(0);
        assert_eq!(clock.offset_ms(), 0);
    }
}
