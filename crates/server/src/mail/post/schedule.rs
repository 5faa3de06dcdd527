//! Decides which notices are due: backoff per notice, and a pause while the mail server is down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use domain::directory::notice::{Notice, NoticeId, Outbox};
use tokio::time::Instant;

/// After the mail server has failed, only this many notices are tried at a time, until it works
/// again.
const PROBES_MAX: usize = 4;

/// Exponential backoff between attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPace {
    /// The first wait.
    pub first: Duration,
    /// The longest wait.
    pub max: Duration,
}

impl Default for RetryPace {
    fn default() -> Self {
        Self {
            first: Duration::from_secs(1),
            max: Duration::from_secs(300),
        }
    }
}

impl RetryPace {
    fn wait(self, failures: u32) -> Duration {
        let doubled = 2_u32.checked_pow(failures.saturating_sub(1));
        let wait = doubled.and_then(|factor| self.first.checked_mul(factor));
        wait.map_or(self.max, |wait| wait.min(self.max))
    }
}

/// Consecutive failures, and the time of the next attempt.
#[derive(Debug, Clone, Copy, Default)]
struct Backoff {
    failures: u32,
    not_before: Option<Instant>,
}

impl Backoff {
    fn fail(&mut self, pace: RetryPace) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = Some(Instant::now() + pace.wait(self.failures));
    }

    fn waits_until(&self) -> Option<Instant> {
        self.not_before.filter(|until| Instant::now() < *until)
    }
}

/// Whether the mail server is usable, based on the latest attempts.
#[derive(Debug, Default)]
pub(super) struct RelayHealth {
    backoff: Backoff,
    updated_at: Option<Instant>,
}

impl RelayHealth {
    pub(super) fn record_success(&mut self) {
        self.backoff = Backoff::default();
        self.updated_at = Some(Instant::now());
    }

    /// Records a mail server failure, and pauses all notices. The failure is ignored if another
    /// result was recorded after this attempt began. That way one outage counts only once, and one
    /// dead connection does not pause a working server. Returns whether the failure counted.
    pub(super) fn record_failure(&mut self, attempt_began: Instant, pace: RetryPace) -> bool {
        let counts = self.updated_at.is_none_or(|at| at <= attempt_began);
        if counts {
            self.backoff.fail(pace);
            self.updated_at = Some(Instant::now());
        }
        counts
    }

    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.backoff.waits_until()
    }

    /// How many of `wanted` deliveries may start now.
    pub(super) fn admit(&self, wanted: usize) -> usize {
        match (self.paused_until(), self.backoff.failures) {
            (Some(_), _) => 0,
            (None, 0) => wanted,
            (None, _) => wanted.min(PROBES_MAX),
        }
    }
}

/// This node's delivery state for the notices still in a line's outbox.
#[derive(Debug, Default)]
pub(super) struct LineProgress {
    in_flight: BTreeSet<NoticeId>,
    sent: BTreeSet<NoticeId>,
    given_up: BTreeSet<NoticeId>,
    deferred: BTreeMap<NoticeId, Backoff>,
}

impl LineProgress {
    /// Forgets the notices that have left the outbox.
    pub(super) fn retain_waiting(&mut self, outbox: &Outbox) {
        self.sent.retain(|id| outbox.holds(id));
        self.given_up.retain(|id| outbox.holds(id));
        self.deferred.retain(|id, _| outbox.holds(id));
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns up to `limit` notices that are due, and marks them as in flight. First attempts come
    /// first, then retries. Reminders come last, because there can be tens of
    /// thousands.
    pub(super) fn take_due<'a>(&mut self, outbox: &'a Outbox, limit: usize) -> Vec<&'a Notice> {
        let (mut due, mut retries, mut reminders) = (Vec::new(), Vec::new(), Vec::new());
        for notice in outbox.iter() {
            if due.len() >= limit {
                break;
            }
            let (id, backoff) = (&notice.id, self.deferred.get(&notice.id));
            let list = match (notice.kind.is_reminder(), backoff) {
                (true, _) => &mut reminders,
                (false, Some(_)) => &mut retries,
                (false, None) => &mut due,
            };
            if list.len() < limit
                && !self.is_finished(id)
                && !self.in_flight.contains(id)
                && backoff.and_then(Backoff::waits_until).is_none()
            {
                list.push(notice);
            }
        }
        due.extend(retries.into_iter().chain(reminders));
        due.truncate(limit);
        self.in_flight.extend(due.iter().map(|notice| notice.id));
        due
    }

    pub(super) fn record_sent(&mut self, id: NoticeId) {
        self.in_flight.remove(&id);
        self.sent.insert(id);
    }

    pub(super) fn record_given_up(&mut self, id: NoticeId) {
        self.in_flight.remove(&id);
        self.given_up.insert(id);
    }

    /// Schedules a retry of this notice, with a delay that doubles after each of its failures.
    pub(super) fn defer(&mut self, id: NoticeId, pace: RetryPace) {
        self.in_flight.remove(&id);
        self.deferred.entry(id).or_default().fail(pace);
    }

    /// Whether an earlier attempt to send this notice was deferred.
    pub(super) fn has_failed(&self, id: NoticeId) -> bool {
        self.deferred.contains_key(&id)
    }

    /// Makes the notice due again as soon as the mail server works.
    pub(super) fn requeue(&mut self, id: NoticeId) {
        self.in_flight.remove(&id);
    }

    /// The notices that were sent and those that were given up, at most `limit` of each.
    pub(super) fn finished(&self, limit: usize) -> (Vec<NoticeId>, Vec<NoticeId>) {
        let take = |ids: &BTreeSet<NoticeId>| ids.iter().copied().take(limit).collect();
        (take(&self.sent), take(&self.given_up))
    }

    pub(super) fn finished_all(&self, outbox: &Outbox) -> bool {
        outbox.iter().all(|notice| self.is_finished(&notice.id))
    }

    fn is_finished(&self, id: &NoticeId) -> bool {
        self.sent.contains(id) || self.given_up.contains(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_retry_delay_doubles_up_to_five_minutes() {
        let pace = RetryPace::default();
        let waits: Vec<u64> = (1..=12).map(|n| pace.wait(n).as_secs()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]);
        assert_eq!(pace.wait(u32::MAX), pace.max);
    }

    #[tokio::test(start_paused = true)]
    async fn mail_failure_pauses_sending_only_if_the_attempt_began_after_the_last_known_result() {
        let (mut relay, pace) = (RelayHealth::default(), RetryPace::default());
        let stuck_since = Instant::now();
        tokio::time::advance(pace.first).await;
        relay.record_success();
        relay.record_failure(stuck_since, pace);
        assert_eq!(relay.admit(64), 64);

        let outage_began = Instant::now();
        tokio::time::advance(pace.first).await;
        for _ in 0..64 {
            relay.record_failure(outage_began, pace);
        }
        assert_eq!(relay.admit(64), 0);
        tokio::time::advance(pace.first).await;
        assert_eq!(relay.admit(64), PROBES_MAX);
    }
}
