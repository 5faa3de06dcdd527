//! Paces a retry loop: one attempt at once, then one per interval until a deadline.

use std::time::Duration;

use tokio::time::Instant;

use crate::exit::{Exit, Failure};

/// The failure for a wait that reached its limit, with the last error seen.
pub fn timed_out(what: &str, last: Option<Failure>) -> Failure {
    let cause = last.map_or_else(String::new, |last| format!(": {}", last.what));
    Failure::new(
        Exit::PreCheck,
        format!("timed out waiting for {what}{cause}"),
    )
    .with_reason("TIMED_OUT")
    .next("check tidemark status, then run this command again")
}

/// The schedule of a retry loop, used as `while poller.tick().await { … }`.
#[derive(Debug)]
pub struct Poller {
    started: Instant,
    limit: Duration,
    interval: Duration,
    first: bool,
}

impl Poller {
    pub fn new(limit: Duration, interval: Duration) -> Self {
        Self {
            started: Instant::now(),
            limit,
            interval,
            first: true,
        }
    }

    /// Waits for the next attempt, or returns false once the limit has passed. The last wait is
    /// shortened, so that a final attempt is made at the deadline.
    pub async fn tick(&mut self) -> bool {
        if std::mem::take(&mut self.first) {
            return true;
        }
        let left = self.limit.saturating_sub(self.started.elapsed());
        if left.is_zero() {
            return false;
        }
        tokio::time::sleep(self.interval.min(left)).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_attempt_is_made_even_without_time() {
        let mut poller = Poller::new(Duration::ZERO, Duration::from_secs(3_600));
        assert!(poller.tick().await);
        assert!(!poller.tick().await);
    }

    #[tokio::test]
    async fn a_long_interval_does_not_outlast_the_limit() {
        let (started, limit) = (Instant::now(), Duration::from_millis(20));
        let mut poller = Poller::new(limit, Duration::from_secs(120));
        while poller.tick().await {}
        assert!((limit..Duration::from_secs(60)).contains(&started.elapsed()));
    }
}
