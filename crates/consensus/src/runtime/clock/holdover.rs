//! A clock that ignores a sudden forward jump (a step) of the machine's time, until the jump has
//! lasted five minutes.
//!
//! If a time server is briefly wrong, all nodes jump together, and comparing their clocks reveals
//! nothing. Only the monotonic clock shows the jump. One entry with the wrong time would stop all
//! logins until an operator sets the line's clock back, so the node keeps its own time for a while.

use std::sync::Mutex;
use std::time::Duration;

use domain::UnixMs;
use domain::schedule::clock_repair::TOLERANCE_MS;
use tokio::time::Instant;

use super::Clock;
use crate::runtime::locks::lock;

/// How long a forward jump of the machine's clock must last before the new time is accepted.
pub const HOLD: Duration = Duration::from_secs(5 * 60);

/// Wraps a machine's clock, and delays its large forward jumps. Backward jumps and small jumps take
/// effect at once.
#[derive(Debug)]
pub struct HoldoverClock<C> {
    machine: C,
    reference: Mutex<Option<Reference>>,
}

/// The last trusted reading.
#[derive(Debug, Clone, Copy)]
struct Reference {
    time: UnixMs,
    read_at: Instant,
    held: Option<HeldStep>,
}

#[derive(Debug, Clone, Copy)]
struct HeldStep {
    since: Instant,
    ms: u64,
}

impl<C> HoldoverClock<C> {
    /// Wraps `machine`, and trusts its first reading.
    pub fn new(machine: C) -> Self {
        Self {
            machine,
            reference: Mutex::new(None),
        }
    }
}

impl<C: Clock> Clock for HoldoverClock<C> {
    fn now(&self) -> UnixMs {
        let mut reference = lock(&self.reference);
        let (time, read_at) = (self.machine.now(), Instant::now());
        if let Some(last) = reference.as_mut() {
            let elapsed = read_at.duration_since(last.read_at).as_millis();
            let expected = last.time.plus(u64::try_from(elapsed).unwrap_or(u64::MAX));
            let ms = time.since(expected);
            let since = last.held.map_or(read_at, |held| held.since);
            if ms > TOLERANCE_MS && read_at.duration_since(since) < HOLD {
                if last.held.replace(HeldStep { since, ms }).is_none() {
                    tracing::warn!(
                        step_ms = ms,
                        "the machine's clock stepped ahead; ignoring the step for five minutes"
                    );
                }
                return expected;
            }
            if last.held.is_some() {
                tracing::warn!(step_ms = ms, "following the machine's clock again");
            }
        }
        *reference = Some(Reference {
            time,
            read_at,
            held: None,
        });
        time
    }

    fn held_step_ms(&self) -> Option<u64> {
        lock(&self.reference)
            .and_then(|last| last.held)
            .map(|held| held.ms)
    }

    fn accept_step(&self) {
        lock(&self.reference).take_if(|last| last.held.is_some());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const START: u64 = 1_686_391_200_000;
    const EIGHT_HOURS: u64 = 8 * 3_600_000;

    #[derive(Clone)]
    struct SetClock(Arc<AtomicU64>);

    impl Clock for SetClock {
        fn now(&self) -> UnixMs {
            UnixMs(self.0.load(Ordering::SeqCst))
        }
    }

    fn stepped_by(ms: u64) -> (Arc<AtomicU64>, HoldoverClock<SetClock>) {
        let time = Arc::new(AtomicU64::new(START));
        let clock = HoldoverClock::new(SetClock(Arc::clone(&time)));
        assert_eq!(clock.now(), UnixMs(START));
        time.fetch_add(ms, Ordering::SeqCst);
        (time, clock)
    }

    #[tokio::test(start_paused = true)]
    async fn system_clock_jump_that_is_quickly_corrected_never_affects_the_reported_time() {
        let (time, clock) = stepped_by(EIGHT_HOURS);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(clock.now(), UnixMs(START + 3_000));
        assert_eq!(clock.held_step_ms(), Some(EIGHT_HOURS - 3_000));
        time.store(START + 2_900, Ordering::SeqCst);
        assert_eq!(clock.now(), UnixMs(START + 2_900));
        assert_eq!(clock.held_step_ms(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn system_clock_jump_is_accepted_once_it_persists_or_peers_confirm_it() {
        let (_, lasting) = stepped_by(EIGHT_HOURS);
        let (_, confirmed) = stepped_by(EIGHT_HOURS);
        assert_eq!(
            (lasting.now(), confirmed.now()),
            (UnixMs(START), UnixMs(START))
        );
        confirmed.accept_step();
        assert_eq!(confirmed.now(), UnixMs(START + EIGHT_HOURS));
        tokio::time::advance(HOLD).await;
        assert_eq!(lasting.now(), UnixMs(START + EIGHT_HOURS));
    }

    #[tokio::test(start_paused = true)]
    async fn small_system_clock_jump_is_accepted_immediately() {
        let (_, clock) = stepped_by(TOLERANCE_MS);
        assert_eq!(clock.now(), UnixMs(START + TOLERANCE_MS));
    }
}
