//! Generates open-loop or closed-loop load from many clients.
//!
//! Latency is measured from a call's scheduled time, not from when a client sent it. This avoids
//! coordinated omission: a stall counts against every call that it delayed.

use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::metrics::{LoadMetrics, MetricsRecorder};

/// How long after the end of a run overdue calls are still started.
const BACKLOG: Duration = Duration::from_secs(10);

/// An operation that the benchmark repeats.
pub trait Workload: Send + Sync + 'static {
    /// Performs the operation once, as this client.
    ///
    /// # Errors
    /// The key under which the failure is counted.
    fn once(&self, client: usize) -> impl Future<Output = Result<(), String>> + Send;
}

/// The arrival process of calls.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Arrivals {
    /// Each client calls again as soon as it has a response.
    Closed,
    /// Calls per second, evenly spaced.
    Constant(f64),
    /// Mean calls per second, at independent random times.
    Poisson(f64),
}

impl Arrivals {
    /// Returns the target rate in calls per second. A closed loop has none.
    #[must_use]
    pub fn rate(self) -> Option<f64> {
        match self {
            Self::Closed => None,
            Self::Constant(rate) | Self::Poisson(rate) => Some(rate),
        }
    }

    /// Returns the scheduled time of every call. A closed loop has no schedule.
    fn due(self, lasts: Duration, seed: u64) -> Option<Vec<Duration>> {
        let rate = self.rate()?;
        let mut chance = rand::rngs::StdRng::seed_from_u64(seed);
        let (mut next_s, mut count) = (0.0, 0.0);
        let mut due = Vec::new();
        while next_s < lasts.as_secs_f64() {
            due.push(Duration::from_secs_f64(next_s));
            count += 1.0;
            next_s = match self {
                // A sum would drift.
                Self::Closed | Self::Constant(_) => count / rate,
                // The argument is never 0, which has no logarithm.
                Self::Poisson(_) => next_s - (1.0 - chance.random::<f64>()).ln() / rate,
            };
        }
        Some(due)
    }
}

/// The parameters of one run.
#[derive(Debug, Clone, Copy)]
pub struct LoadPlan {
    /// The maximum number of concurrent calls.
    pub clients: usize,
    /// The arrival process.
    pub arrivals: Arrivals,
    /// The time before measurement starts.
    pub warm_up: Duration,
    /// The duration of the measurement.
    pub lasts: Duration,
    /// The seed for random arrivals.
    pub seed: u64,
}

/// Runs the workload and returns its metrics.
pub async fn offer<W: Workload>(work: &Arc<W>, plan: LoadPlan) -> LoadMetrics {
    let whole = plan.warm_up + plan.lasts;
    let due = plan.arrivals.due(whole, plan.seed).map(Arc::new);
    let next = Arc::new(AtomicUsize::new(0));
    let recorder = Arc::new(Mutex::new(MetricsRecorder::new(plan.warm_up, plan.lasts)));
    let began = Instant::now();
    let mut clients = JoinSet::new();
    for client in 0..plan.clients {
        let (work, due, next) = (Arc::clone(work), due.clone(), Arc::clone(&next));
        let recorder = Arc::clone(&recorder);
        clients.spawn(async move {
            loop {
                let now = began.elapsed();
                let at = match &due {
                    None if now >= whole => return,
                    None => now,
                    Some(due) => {
                        let Some(at) = due.get(next.fetch_add(1, Ordering::Relaxed)) else {
                            return;
                        };
                        if now >= whole + BACKLOG {
                            lock(&recorder).never_began(*at);
                            continue;
                        }
                        *at
                    }
                };
                // Timers round up to a millisecond, so skip the timer for an overdue call.
                if began.elapsed() < at {
                    tokio::time::sleep_until(began + at).await;
                }
                let result = work.once(client).await;
                lock(&recorder).note(at, began.elapsed(), result);
            }
        });
    }
    while clients.join_next().await.is_some() {}
    let recorder = lock(&recorder);
    recorder.measured(&plan)
}

fn lock(recorder: &Mutex<MetricsRecorder>) -> std::sync::MutexGuard<'_, MetricsRecorder> {
    recorder.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn arrivals_match_the_requested_rate() {
        let even = Arrivals::Constant(50.0).due(MINUTE, 0).unwrap();
        assert!((2_999..=3_001).contains(&even.len()), "{}", even.len());
        let drawn = Arrivals::Poisson(50.0).due(MINUTE, 7).unwrap();
        // Within four deviations of the mean.
        assert!((2_780..=3_220).contains(&drawn.len()), "{}", drawn.len());
        assert!(drawn.is_sorted());
        assert_eq!(drawn, Arrivals::Poisson(50.0).due(MINUTE, 7).unwrap());
        assert_eq!(Arrivals::Closed.due(MINUTE, 0), None);
    }

    /// Responds at once, except for a one-second stall.
    struct Stalls {
        began: Instant,
    }

    impl Workload for Stalls {
        async fn once(&self, _client: usize) -> Result<(), String> {
            let (from, to) = (Duration::from_secs(2), Duration::from_secs(3));
            let at = self.began.elapsed();
            if (from..to).contains(&at) {
                tokio::time::sleep(to - at).await;
            }
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_due_during_a_stall_include_the_wait_in_their_latency() {
        let plan = LoadPlan {
            clients: 1,
            arrivals: Arrivals::Constant(100.0),
            warm_up: Duration::from_secs(1),
            lasts: Duration::from_secs(4),
            seed: 0,
        };
        let work = Arc::new(Stalls {
            began: Instant::now(),
        });
        let measured = offer(&work, plan).await;
        assert_eq!(measured.answered, 400);
        // A quarter of the calls were due during the stall, and waited half a second on average.
        assert!(measured.p90_ms > 500.0, "{measured:?}");
        assert!(measured.worst_ms >= 990.0, "{measured:?}");
        assert!(measured.median_ms < 5.0, "{measured:?}");
        assert!(measured.longest_gap_ms >= 990.0, "{measured:?}");
    }
}
