//! Decides which of one client's logouts to send next, and when to give one up.
//!
//! A failed logout waits for its own retry, so it delays no other. If several different ones fail
//! in a row, the client counts as down, and gets one request after each pause until it responds.

use std::collections::BTreeMap;
use std::time::Duration;

use domain::UnixMs;
use domain::sso::client_login::Sid;
use domain::sso::logout::Logout;
use tokio::time::Instant;

use super::request::DeliveryError;

/// How long a logout is retried, by its line's clock.
const RETRIED_FOR_MS: u64 = 3_600_000;
/// How often a client may refuse a logout with HTTP 400.
const REFUSALS_MAX: u32 = 3;
/// The number of different logouts that must fail in a row before the client counts as down.
const DOWN_AFTER: u32 = 8;
const DUE_MAX: usize = 500;
const FIRST_DELAY: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(30);

/// A delay that doubles with each failure.
#[derive(Debug, Clone, Copy)]
struct Backoff {
    delay: Duration,
    until: Instant,
}

impl Backoff {
    fn after(previous: Option<Self>, now: Instant) -> Self {
        let delay = previous.map_or(FIRST_DELAY, |last| DELAY_MAX.min(last.delay * 2));
        let until = now + delay;
        Self { delay, until }
    }
}

/// This node's progress with one client's queue on one line.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The logouts that are finished but still queued, and whether each was confirmed.
    finished: BTreeMap<Sid, bool>,
    /// The logouts that have failed, each with its number of refusals.
    retries: BTreeMap<Sid, (Backoff, u32)>,
    /// The number of first attempts that have failed since the client last worked.
    streak: u32,
    /// Set while the client is down.
    pause: Option<Backoff>,
}

impl Schedule {
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.pause.is_some_and(|pause| now < pause.until)
    }

    /// Whether a logout may become due later, even if the queue does not change.
    pub(super) fn is_waiting(&self, now: Instant) -> bool {
        self.is_paused(now) || !self.retries.is_empty()
    }

    /// Returns the logouts to send now: the untried ones, then the retries that have waited longest.
    pub(super) fn due<'a>(
        &self,
        queue: impl Iterator<Item = &'a Logout>,
        now: Instant,
    ) -> Vec<Logout> {
        if self.is_paused(now) {
            return Vec::new();
        }
        let limit = if self.pause.is_some() { 1 } else { DUE_MAX };
        let (mut untried, mut again) = (Vec::new(), Vec::new());
        for logout in queue.filter(|logout| !self.finished.contains_key(&logout.sid)) {
            match self.retries.get(&logout.sid) {
                None => untried.push(logout),
                Some((retry, _)) if retry.until <= now => again.push((retry.until, logout)),
                Some(_) => {}
            }
            if untried.len() == limit {
                break;
            }
        }
        again.sort_by_key(|(due, _)| *due);
        untried.extend(again.into_iter().map(|(_, logout)| logout));
        untried.into_iter().take(limit).cloned().collect()
    }

    pub(super) fn record_confirmed(&mut self, sid: Sid) {
        (self.streak, self.pause) = (0, None);
        self.retries.remove(&sid);
        self.finished.insert(sid, true);
    }

    /// Schedules a retry, or gives the logout up and returns true. `clock` is the line's time.
    pub(super) fn record_failure(
        &mut self,
        logout: &Logout,
        error: &DeliveryError,
        (now, clock): (Instant, UnixMs),
    ) -> bool {
        let earlier = self.retries.remove(&logout.sid);
        let mut refusals = earlier.map_or(0, |(_, refusals)| refusals);
        if matches!(error, DeliveryError::Refused | DeliveryError::NoUri) {
            // The client is not down: some refuse the logout of a session that they have forgotten.
            (self.streak, self.pause) = (0, None);
            refusals += 1;
        } else {
            self.streak = self.streak.saturating_add(u32::from(earlier.is_none()));
            // Requests that were in flight together lengthen the pause only once.
            if self.streak >= DOWN_AFTER && !self.is_paused(now) {
                self.pause = Some(Backoff::after(self.pause, now));
            }
        }
        let is_final = refusals >= REFUSALS_MAX || is_overdue(logout, clock);
        if is_final {
            self.finished.insert(logout.sid, false);
        } else {
            let retry = Backoff::after(earlier.map(|(retry, _)| retry), now);
            self.retries.insert(logout.sid, (retry, refusals));
        }
        is_final
    }

    /// While the client is down, gives up its overdue logouts without trying each. Returns their
    /// number.
    pub(super) fn give_up_overdue<'a>(
        &mut self,
        queue: impl Iterator<Item = &'a Logout>,
        clock: UnixMs,
    ) -> u64 {
        let before = self.finished.len();
        if self.pause.is_some() {
            for logout in queue.filter(|logout| is_overdue(logout, clock)) {
                self.retries.remove(&logout.sid);
                self.finished.entry(logout.sid).or_insert(false);
            }
        }
        (self.finished.len() - before) as u64
    }

    /// Returns up to `limit` finished logouts: the confirmed ones, and those that were given up.
    pub(super) fn results(&self, limit: usize) -> (Vec<Sid>, Vec<Sid>) {
        let with = |confirmed: bool| -> Vec<Sid> {
            let results = self.finished.iter().take(limit);
            let results = results.filter(|(_, result)| **result == confirmed);
            results.map(|(sid, _)| *sid).collect()
        };
        (with(true), with(false))
    }

    /// Forgets logouts that have left the queue.
    pub(super) fn forget(&mut self, reported: &[Sid]) {
        for sid in reported {
            self.finished.remove(sid);
        }
    }
}

fn is_overdue(logout: &Logout, clock: UnixMs) -> bool {
    clock.since(logout.since) >= RETRIED_FOR_MS
}

#[cfg(test)]
mod tests {
    use domain::sso::subject::SubjectId;

    use super::*;

    const START: UnixMs = UnixMs(1_000_000);

    fn queue(count: u128) -> Vec<Logout> {
        let logout = |number: u128| Logout {
            client: "wiki".parse().unwrap(),
            sid: Sid(number.to_be_bytes()),
            subject: SubjectId([1; 16]),
            issuer: "https://login.example".to_owned(),
            branch: None,
            since: START,
        };
        (0..count).map(logout).collect()
    }

    /// Fails every request, in one round per second. Returns the second of each request.
    fn fail_for(
        schedule: &mut Schedule,
        queue: &[Logout],
        error: &DeliveryError,
        (began, seconds): (Instant, u64),
    ) -> Vec<u64> {
        let mut requests = Vec::new();
        for second in 0..seconds {
            let now = began + Duration::from_secs(second);
            let (clock, before) = (START.plus(second * 1_000), requests.len());
            for logout in schedule.due(queue.iter(), now) {
                if !schedule.is_paused(now) {
                    schedule.record_failure(&logout, error, (now, clock));
                    requests.push(second);
                }
            }
            if requests.len() > before {
                schedule.give_up_overdue(queue.iter(), clock);
            }
        }
        requests
    }

    #[test]
    fn failed_logout_is_retried_with_growing_delays_for_an_hour() {
        let (mut schedule, queue) = (Schedule::default(), queue(1));
        let time = (Instant::now(), 4_000);
        let requests = fail_for(&mut schedule, &queue, &DeliveryError::Timeout, time);
        assert_eq!(requests[..8], [0, 1, 3, 7, 15, 31, 61, 91]);
        assert_eq!(requests.last(), Some(&3_601));
        assert_eq!(schedule.results(10), (Vec::new(), vec![queue[0].sid]));
    }

    #[test]
    fn refused_logouts_are_tried_three_times_and_never_pause_the_client() {
        let (mut schedule, queue) = (Schedule::default(), queue(20));
        let time = (Instant::now(), 60);
        let requests = fail_for(&mut schedule, &queue, &DeliveryError::Refused, time);
        assert_eq!(requests, [[0; 20], [1; 20], [3; 20]].concat());
        assert_eq!(schedule.results(100).1.len(), 20);
    }

    #[test]
    fn logout_that_always_fails_does_not_delay_a_new_one() {
        let (mut schedule, queue, began) = (Schedule::default(), queue(2), Instant::now());
        fail_for(
            &mut schedule,
            &queue[..1],
            &DeliveryError::Timeout,
            (began, 600),
        );
        let due = schedule.due(queue.iter(), began + Duration::from_secs(600));
        assert_eq!(due, &queue[1..]);
    }

    #[test]
    fn dead_client_gets_few_requests_however_long_its_queue_is() {
        let (mut schedule, queue) = (Schedule::default(), queue(100_000));
        let time = (Instant::now(), 3_610);
        let requests = fail_for(&mut schedule, &queue, &DeliveryError::Timeout, time);
        assert!(requests.len() < 140, "{}", requests.len());
        assert_eq!(schedule.results(usize::MAX).1.len(), queue.len());
        assert_eq!(schedule.results(1_000).1.len(), 1_000);
    }

    #[test]
    fn one_confirmation_ends_the_pause() {
        let (mut schedule, queue, began) = (Schedule::default(), queue(50), Instant::now());
        fail_for(&mut schedule, &queue, &DeliveryError::Timeout, (began, 100));
        let later = began + Duration::from_secs(200);
        let probe = schedule.due(queue.iter(), later);
        assert_eq!(probe.len(), 1);
        schedule.record_confirmed(probe[0].sid);
        assert_eq!(schedule.due(queue.iter(), later).len(), 49);
        assert_eq!(schedule.results(10), (vec![probe[0].sid], Vec::new()));
        schedule.forget(&[probe[0].sid]);
        assert_eq!(schedule.results(10), (Vec::new(), Vec::new()));
    }

    #[test]
    fn overdue_logouts_are_not_given_up_before_this_node_has_tried() {
        let (mut schedule, queue) = (Schedule::default(), queue(3));
        let clock = START.plus(2 * RETRIED_FOR_MS);
        assert_eq!(schedule.give_up_overdue(queue.iter(), clock), 0);
        assert_eq!(schedule.due(queue.iter(), Instant::now()), queue);
    }
}
