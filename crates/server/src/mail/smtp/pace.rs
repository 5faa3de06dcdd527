//! Spaces out the messages to the mail server, and lets codes go first.
//!
//! The configured rate is an upper limit. Below it, notices slow down whenever the server throttles
//! a message. That leaves room for the codes of other nodes, which this node cannot see.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::lock;
use crate::mail::{DeliveryError, Priority};

/// How long notices pause after one of them was throttled.
const NOTICE_PAUSE: Duration = Duration::from_secs(1);
/// How long lower priorities pause after a code was throttled. It outlasts the code's retry delay.
const CODE_PAUSE: Duration = Duration::from_secs(5);
/// The range of the spacing of notices right after throttling.
const SLOWED_MIN: Duration = Duration::from_millis(200);
const SLOWED_MAX: Duration = Duration::from_secs(10);
/// The time constant with which that spacing shrinks while notices are accepted.
const RECOVERY: Duration = Duration::from_secs(120);
/// Throttling is forgotten after this long without a notice.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// 4xx replies for this many recipients in a row count as throttling, even if none names its
/// subject. Fewer may be faults of their mailboxes.
const UNEXPLAINED_MAX: usize = 3;
/// Only the notices of this much time wait here. The rest stay in the outbox, where an urgent
/// notice can overtake the reminders.
const LOOKAHEAD: Duration = Duration::from_secs(2);
/// How often a message that is due checks whether more urgent ones still wait.
const YIELD_INTERVAL: Duration = Duration::from_millis(10);

/// The least time between two messages, and between two notices. The default is no limit.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RateLimit {
    spacing: Duration,
    notice_spacing: Duration,
}

impl RateLimit {
    /// `per_minute` must be positive, and `reserve_percent` below 100.
    pub(super) fn new(per_minute: u32, reserve_percent: u32) -> Self {
        let spacing = Duration::from_secs(60) / per_minute;
        Self {
            spacing,
            notice_spacing: spacing * 100 / (100 - reserve_percent),
        }
    }
}

/// Permission to send one message. It lapses if its priority is paused in the meantime.
#[derive(Debug, Clone, Copy)]
pub(super) struct SendTurn {
    priority: Priority,
    pauses: u64,
}

/// One value for each priority.
#[derive(Default)]
struct ByPriority<T> {
    login: T,
    activation: T,
    notice: T,
}

impl<T> ByPriority<T> {
    fn get(&self, priority: Priority) -> &T {
        match priority {
            Priority::Login => &self.login,
            Priority::Activation => &self.activation,
            Priority::Notice => &self.notice,
        }
    }
}

/// The waiting messages of one priority. The lock keeps them in order.
#[derive(Default)]
struct TurnQueue {
    head: tokio::sync::Mutex<()>,
    length: AtomicUsize,
}

/// Counts a message in its [`TurnQueue`] until it is dropped.
struct QueuedMessage<'a>(&'a TurnQueue);

impl Drop for QueuedMessage<'_> {
    fn drop(&mut self) {
        self.0.length.fetch_sub(1, Ordering::Relaxed);
    }
}

/// When the next message of one priority may be sent.
#[derive(Default)]
struct PriorityGate {
    not_before: Option<Instant>,
    pauses: u64,
}

impl PriorityGate {
    fn pause(&mut self, duration: Duration) {
        self.not_before = self.not_before.max(Some(Instant::now() + duration));
        self.pauses += 1;
    }
}

#[derive(Default)]
struct PaceState {
    /// When the next message of any priority may be sent.
    not_before: Option<Instant>,
    gates: ByPriority<PriorityGate>,
    /// The spacing of notices that throttling has led to.
    slowed: Duration,
    /// Whether no notice was accepted since the last slowdown. Further refusals then indicate an
    /// outage or a used-up quota, and not that the new spacing is too short.
    untested: bool,
    /// The recipients of 4xx replies without a subject since the last accepted message.
    unexplained: BTreeSet<String>,
}

/// Decides when this node sends each message.
pub(super) struct SendPacer {
    limit: RateLimit,
    queues: ByPriority<TurnQueue>,
    state: Mutex<PaceState>,
}

impl SendPacer {
    pub(super) fn new(limit: RateLimit) -> Self {
        Self {
            limit,
            queues: ByPriority::default(),
            state: Mutex::default(),
        }
    }

    /// Waits until a message of this priority may be sent. The caller limits the wait.
    pub(super) async fn next_turn(&self, priority: Priority) -> SendTurn {
        let queue = self.queues.get(priority);
        queue.length.fetch_add(1, Ordering::Relaxed);
        let _queued = QueuedMessage(queue);
        let _head = queue.head.lock().await;
        loop {
            match self.try_take_turn(priority) {
                Ok(turn) => return turn,
                Err(due) => tokio::time::sleep_until(due).await,
            }
        }
    }

    /// Returns the turn, or the time at which to try again.
    fn try_take_turn(&self, priority: Priority) -> Result<SendTurn, Instant> {
        let (mut state, now) = (lock(&self.state), Instant::now());
        let due = state.not_before.max(state.gates.get(priority).not_before);
        if let Some(due) = due.filter(|due| now < *due) {
            return Err(due);
        }
        let ahead = match priority {
            Priority::Login => 0,
            Priority::Activation => self.waiting(Priority::Login),
            Priority::Notice => self.waiting(Priority::Login) + self.waiting(Priority::Activation),
        };
        if ahead > 0 {
            return Err(now + YIELD_INTERVAL);
        }
        state.not_before = Some(now + self.limit.spacing);
        if priority == Priority::Notice {
            if state
                .gates
                .notice
                .not_before
                .is_some_and(|at| at + FORGET_AFTER < now)
            {
                state.slowed = Duration::ZERO;
                state.untested = false;
            }
            let spacing = self.notice_spacing(&state);
            state.gates.notice.not_before = Some(now + spacing);
        }
        let pauses = state.gates.get(priority).pauses;
        Ok(SendTurn { priority, pauses })
    }

    fn waiting(&self, priority: Priority) -> usize {
        self.queues.get(priority).length.load(Ordering::Relaxed)
    }

    fn notice_spacing(&self, state: &PaceState) -> Duration {
        state.slowed.max(self.limit.notice_spacing)
    }

    pub(super) fn has_lapsed(&self, turn: SendTurn) -> bool {
        lock(&self.state).gates.get(turn.priority).pauses != turn.pauses
    }

    /// How many more notices could be sent soon.
    pub(super) fn notice_capacity(&self) -> usize {
        let spacing = self.notice_spacing(&lock(&self.state));
        let count = LOOKAHEAD.as_millis().checked_div(spacing.as_millis());
        let count = count.and_then(|count| usize::try_from(count).ok());
        let count = count.unwrap_or(usize::MAX).max(1);
        count.saturating_sub(self.waiting(Priority::Notice))
    }

    /// Adjusts the pace to the result of a delivery.
    pub(super) fn record(&self, turn: SendTurn, to: &str, result: &Result<(), DeliveryError>) {
        let mut state = lock(&self.state);
        let is_notice = turn.priority == Priority::Notice;
        let Err(error) = result else {
            state.unexplained.clear();
            if is_notice && state.gates.notice.pauses == turn.pauses {
                let factor = 1.0 - state.slowed.div_duration_f64(RECOVERY);
                state.slowed = state.slowed.mul_f64(factor);
                state.untested = false;
            }
            return;
        };
        if !error.may_be_throttling() {
            return;
        }
        if !error.is_throttling() && state.unexplained.len() < UNEXPLAINED_MAX {
            state.unexplained.insert(to.to_owned());
            if state.unexplained.len() < UNEXPLAINED_MAX {
                return;
            }
        }
        if !state.untested {
            let doubled = self.notice_spacing(&state) * 2;
            state.slowed = doubled.clamp(SLOWED_MIN, SLOWED_MAX);
            state.untested = true;
        }
        let pause = if is_notice { NOTICE_PAUSE } else { CODE_PAUSE };
        state.gates.notice.pause(pause);
        if turn.priority == Priority::Login {
            state.gates.activation.pause(pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;
    use crate::mail::{DeliveryStep, reply};

    /// Sends notices for `duration` to a relay that accepts 14 in any second. Returns the numbers
    /// of accepted and refused ones.
    async fn drain(pacer: &SendPacer, refusal: (u16, &str), duration: Duration) -> (usize, usize) {
        let (began, mut accepted, mut refused) = (Instant::now(), Vec::<Instant>::new(), 0);
        while began.elapsed() < duration {
            let turn = pacer.next_turn(Priority::Notice).await;
            let recent = accepted
                .iter()
                .rev()
                .take_while(|at| at.elapsed().as_secs() == 0);
            if recent.count() < 14 {
                accepted.push(Instant::now());
                pacer.record(turn, "ida", &Ok(()));
            } else {
                refused += 1;
                let cause = reply::failure_cause(refusal.0, refusal.1);
                pacer.record(
                    turn,
                    &format!("user{refused}"),
                    &Err(DeliveryStep::Content.failed(cause)),
                );
            }
        }
        (accepted.len(), refused)
    }

    async fn seconds_until_turn(pacer: &SendPacer, priority: Priority) -> u64 {
        let began = Instant::now();
        pacer.next_turn(priority).await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn notices_adapt_to_an_unknown_rate_limit_whatever_its_wording() {
        for refusal in [(454, "no"), (450, "4.7.1 too much mail"), (451, "later")] {
            let pacer = SendPacer::new(RateLimit::default());
            let (accepted, refused) = drain(&pacer, refusal, Duration::from_secs(240)).await;
            assert!(accepted >= 1_500, "{accepted} with {refusal:?}");
            assert!(refused * 10 < accepted, "{refused} with {refusal:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn notices_leave_the_reserved_part_of_the_configured_rate_unused() {
        let pacer = SendPacer::new(RateLimit::new(600, 50));
        assert_eq!(pacer.notice_capacity(), 10);
        let (accepted, refused) = drain(&pacer, (454, "no"), Duration::from_secs(60)).await;
        assert!((295..=301).contains(&accepted), "{accepted}");
        assert_eq!(refused, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn codes_overtake_waiting_notices_and_all_mail_keeps_to_the_configured_rate() {
        use Priority::{Activation, Login, Notice};
        let pacer = SendPacer::new(RateLimit::new(60, 0));
        let turns = [Notice, Notice, Activation, Login, Login]
            .map(|priority| seconds_until_turn(&pacer, priority));
        assert_eq!(join_all(turns).await, [0, 4, 3, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_login_code_pauses_all_other_mail_until_after_its_retry() {
        let pacer = SendPacer::new(RateLimit::default());
        let notice = pacer.next_turn(Priority::Notice).await;
        let code = pacer.next_turn(Priority::Login).await;
        let error = DeliveryStep::RcptTo.failed(reply::failure_cause(454, "no"));
        pacer.record(code, "ida", &Err(error));
        assert!(pacer.has_lapsed(notice) && !pacer.has_lapsed(code));
        let priorities = [Priority::Login, Priority::Activation, Priority::Notice];
        let turns = priorities.map(|priority| seconds_until_turn(&pacer, priority));
        assert_eq!(join_all(turns).await, [0, 5, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn unexplained_deferrals_pause_other_mail_only_from_the_third_recipient() {
        let pacer = SendPacer::new(RateLimit::default());
        let deferred = Err(DeliveryStep::RcptTo.failed(reply::failure_cause(451, "later")));
        for (to, pause) in [("ida", 0), ("ida", 0), ("ida", 0), ("jo", 0), ("kim", 5)] {
            pacer.record(pacer.next_turn(Priority::Login).await, to, &deferred);
            let others = [Priority::Activation, Priority::Notice];
            let turns = others.map(|priority| seconds_until_turn(&pacer, priority));
            assert_eq!(join_all(turns).await, [pause; 2], "{to}");
        }
    }
}
