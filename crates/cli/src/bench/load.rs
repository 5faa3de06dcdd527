//! Calls by a schedule or one after another, from many clients.
//!
//! How long a call took is counted from when it was due, not from when a client got round to it: a
//! service that stalls is asked no less for it, and the wait of those who would have asked shows.

use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::tally::{Measured, Tally};

/// How long after the end calls that were due before it are still begun.
const BACKLOG: Duration = Duration::from_secs(10);

/// What is asked again and again.
pub trait Work: Send + Sync + 'static {
    /// Asks once, as one of the clients.
    ///
    /// # Errors
    /// A stable word for what went wrong, by which failures are counted.
    fn once(&self, client: usize) -> impl Future<Output = Result<(), String>> + Send;
}

/// When calls are made.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Arrivals {
    /// Each client asks again as soon as it has its answer.
    Closed,
    /// So many a second, at even distances.
    Constant(f64),
    /// So many a second on average, each independent of the others.
    Poisson(f64),
}

impl Arrivals {
    /// Calls a second that are asked for, if that is said.
    #[must_use]
    pub fn rate(self) -> Option<f64> {
        match self {
            Self::Closed => None,
            Self::Constant(rate) | Self::Poisson(rate) => Some(rate),
        }
    }

    /// When the calls of so long a time are due; none if each waits for the one before.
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
                // Never 0, whose logarithm is none.
                Self::Poisson(_) => next_s - (1.0 - chance.random::<f64>()).ln() / rate,
            };
        }
        Some(due)
    }
}

/// A load.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// How many ask at once at most.
    pub clients: usize,
    /// When.
    pub arrivals: Arrivals,
    /// How long before anything is counted.
    pub warm_up: Duration,
    /// How long is counted.
    pub lasts: Duration,
    /// What arrivals are drawn from.
    pub seed: u64,
}

/// Offers the load, and counts the answers.
pub async fn offer<W: Work>(work: &Arc<W>, plan: Plan) -> Measured {
    let whole = plan.warm_up + plan.lasts;
    let due = plan.arrivals.due(whole, plan.seed).map(Arc::new);
    let next = Arc::new(AtomicUsize::new(0));
    let tally = Arc::new(Mutex::new(Tally::new(plan.warm_up, plan.lasts)));
    let began = Instant::now();
    let mut clients = JoinSet::new();
    for client in 0..plan.clients {
        let (work, due, next) = (Arc::clone(work), due.clone(), Arc::clone(&next));
        let tally = Arc::clone(&tally);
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
                            lock(&tally).never_began(*at);
                            continue;
                        }
                        *at
                    }
                };
                // A timer rounds up to the next millisecond: nobody waits for what is due already.
                if began.elapsed() < at {
                    tokio::time::sleep_until(began + at).await;
                }
                let came = work.once(client).await;
                lock(&tally).note(at, began.elapsed(), came);
            }
        });
    }
    while clients.join_next().await.is_some() {}
    let tally = lock(&tally);
    tally.measured(&plan)
}

fn lock(tally: &Mutex<Tally>) -> std::sync::MutexGuard<'_, Tally> {
    tally.lock().unwrap_or_else(PoisonError::into_inner)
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
    fn arrivals_come_at_the_rate_that_was_asked_for() {
        let even = Arrivals::Constant(50.0).due(MINUTE, 0).unwrap();
        assert!((2_999..=3_001).contains(&even.len()), "{}", even.len());
        let drawn = Arrivals::Poisson(50.0).due(MINUTE, 7).unwrap();
        // Within four deviations of the mean.
        assert!((2_780..=3_220).contains(&drawn.len()), "{}", drawn.len());
        assert!(drawn.is_sorted());
        assert_eq!(drawn, Arrivals::Poisson(50.0).due(MINUTE, 7).unwrap());
        assert_eq!(Arrivals::Closed.due(MINUTE, 0), None);
    }

    /// Answers in no time, but for one second in which nothing is answered.
    struct Stalls {
        began: Instant,
    }

    impl Work for Stalls {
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
    async fn whoever_would_have_asked_during_a_stall_is_counted_with_the_wait() {
        let plan = Plan {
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
        // A quarter of them fell into the stall, and waited half a second in the mean.
        assert!(measured.p90_ms > 500.0, "{measured:?}");
        assert!(measured.worst_ms >= 990.0, "{measured:?}");
        assert!(measured.median_ms < 5.0, "{measured:?}");
        assert!(measured.longest_gap_ms >= 990.0, "{measured:?}");
    }
}
