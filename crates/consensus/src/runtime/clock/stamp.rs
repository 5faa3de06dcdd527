//! A point in time on both of a machine's clocks, for leases.

use std::time::Duration;

use domain::UnixMs;
use tokio::time::Instant;

use super::Clock;

/// A reading of the monotonic clock and the wall clock. The first can stop while the machine is
/// suspended, and the second can be set back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) monotonic: Instant,
    wall: UnixMs,
}

impl Stamp {
    pub(crate) fn now(clock: &dyn Clock) -> Self {
        // A long suspension looks like a step, which the node's clock ignores at first.
        let wall = clock.now().plus(clock.held_step_ms().unwrap_or(0));
        Self {
            monotonic: Instant::now(),
            wall,
        }
    }

    /// The time since `earlier`, by the clock that has advanced more.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        let wall = Duration::from_millis(self.wall.since(earlier.wall));
        wall.max(self.monotonic.saturating_duration_since(earlier.monotonic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::{HoldoverClock, OffsetClock};

    #[tokio::test(start_paused = true)]
    async fn lease_ages_by_whichever_clock_advanced() {
        let machine = OffsetClock::default();
        let clock = HoldoverClock::new(machine.clone());
        let start = Stamp::now(&clock);
        machine.set_offset_ms(600_000);
        assert!(Stamp::now(&clock).since(start) >= Duration::from_secs(600));
        machine.set_offset_ms(-600_000);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(Stamp::now(&clock).since(start), Duration::from_secs(3));
    }
}
