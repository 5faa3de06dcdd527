//! Limits the connections to the mail server without letting a stuck message delay others.
//!
//! A slot is a permit to use one connection. Messages normally take turns on a few shared slots. If
//! the queue stops moving, the messages in those slots are presumed stuck, and waiting messages may
//! open a limited number of extra connections.

use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::lock;
use crate::mail::{DeliveryError, DeliveryStep, FailureCause, Priority};

/// How long a queue may stand still before extra connections are opened.
const STALLED_AFTER: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of extra connections that each class of mail may open while its queue is
/// stuck.
const EXTRA_MAX: usize = 16;
/// How long one delivery attempt waits for a free connection.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// A permit for one connection.
pub(super) struct SlotPermit<'a> {
    _slot: SemaphorePermit<'a>,
    _background: Option<SemaphorePermit<'a>>,
}

/// The permits (slots) that limit this node's connections to the mail server.
pub(super) struct ConnectionSlots {
    shared: Semaphore,
    /// Mail other than login codes must first take one of these permits. There is one fewer than in
    /// `shared`, unless that would leave none, so one connection stays free for login codes.
    background: Semaphore,
    login: WaitQueue,
    activation: WaitQueue,
    notice: WaitQueue,
}

/// The waiting messages of one priority.
struct WaitQueue {
    extra: Semaphore,
    /// When a message in this queue last got one of the shared connections.
    moved_at: Mutex<Instant>,
    /// When each waiting message was first queued.
    waiting: Mutex<Vec<Instant>>,
}

/// A message's entry in a [`WaitQueue`], removed on drop.
struct QueueEntry<'a> {
    queue: &'a WaitQueue,
    queued_at: Instant,
}

impl ConnectionSlots {
    pub(super) fn new(connections: usize) -> Self {
        let queue = || WaitQueue {
            extra: Semaphore::new(EXTRA_MAX),
            moved_at: Mutex::new(Instant::now()),
            waiting: Mutex::default(),
        };
        Self {
            shared: Semaphore::new(connections),
            background: Semaphore::new(connections.saturating_sub(1).max(1)),
            login: queue(),
            activation: queue(),
            notice: queue(),
        }
    }

    /// Waits for a permit to use a connection. `queued_at` is when the message's first attempt
    /// began.
    pub(super) async fn acquire(
        &self,
        priority: Priority,
        queued_at: Instant,
    ) -> Result<SlotPermit<'_>, DeliveryError> {
        let queue = match priority {
            Priority::Login => &self.login,
            Priority::Activation => &self.activation,
            Priority::Notice => &self.notice,
        };
        let entry = QueueEntry::new(queue, queued_at);
        let began = Instant::now();
        let mut shared = pin!(self.acquire_shared(priority));
        while began.elapsed() < WAIT_MAX {
            if let Ok(Some(permit)) = tokio::time::timeout(POLL_INTERVAL, &mut shared).await {
                *lock(&queue.moved_at) = Instant::now();
                return Ok(permit);
            }
            let stalled = began.max(*lock(&queue.moved_at)).elapsed() >= STALLED_AFTER;
            if stalled && let Some(permit) = entry.try_acquire_extra() {
                return Ok(permit);
            }
        }
        Err(DeliveryStep::Queue.failed(FailureCause::Timeout))
    }

    /// Waits for a permit to use one of the shared connections. Never returns `None`, because the
    /// semaphores are never closed.
    async fn acquire_shared(&self, priority: Priority) -> Option<SlotPermit<'_>> {
        let background = match priority {
            Priority::Login => None,
            Priority::Activation | Priority::Notice => Some(self.background.acquire().await.ok()?),
        };
        Some(SlotPermit {
            _slot: self.shared.acquire().await.ok()?,
            _background: background,
        })
    }
}

impl<'a> QueueEntry<'a> {
    fn new(queue: &'a WaitQueue, queued_at: Instant) -> Self {
        lock(&queue.waiting).push(queued_at);
        Self { queue, queued_at }
    }

    /// Tries to take a permit for an extra connection. Newer messages have priority, because older
    /// ones are more likely to get stuck again.
    fn try_acquire_extra(&self) -> Option<SlotPermit<'a>> {
        let waiting = lock(&self.queue.waiting);
        let newer = waiting.iter().filter(|at| **at > self.queued_at).count();
        if newer >= self.queue.extra.available_permits() {
            return None;
        }
        Some(SlotPermit {
            _slot: self.queue.extra.try_acquire().ok()?,
            _background: None,
        })
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let mut waiting = lock(&self.queue.waiting);
        if let Some(index) = waiting.iter().position(|at| *at == self.queued_at) {
            waiting.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn fill(slots: &ConnectionSlots, priority: Priority) -> Vec<SlotPermit<'_>> {
        let mut permits = Vec::new();
        while let Ok(permit) = slots.acquire(priority, Instant::now()).await {
            permits.push(permit);
        }
        permits
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_low_priority_mail_cannot_take_the_smtp_connection_reserved_for_login_codes() {
        let slots = ConnectionSlots::new(3);
        let activations = fill(&slots, Priority::Activation).await;
        let notices = fill(&slots, Priority::Notice).await;
        assert_eq!(activations.len(), 2 + EXTRA_MAX);
        assert_eq!(notices.len(), EXTRA_MAX);
        let began = Instant::now();
        assert!(slots.acquire(Priority::Login, began).await.is_ok());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn newest_waiting_message_gets_the_next_free_overflow_smtp_connection() {
        let slots = ConnectionSlots::new(3);
        let earlier = Instant::now();
        let mut permits = fill(&slots, Priority::Login).await;
        permits.pop();
        let (old, new) = tokio::join!(
            slots.acquire(Priority::Login, earlier),
            slots.acquire(Priority::Login, Instant::now()),
        );
        assert!(old.is_err() && new.is_ok());
    }
}
