//! A bounded fair queue for the hashing threads.
//!
//! Jobs are grouped into lanes by caller, then by client address, then by user. The lanes at each
//! level take turns. When the queue is full, the longest lane loses its newest job, so a flood
//! delays only its own source.
//!
//! The queue is also full when a new job would wait too long. Otherwise, on a slow or busy machine,
//! every hash would be finished just as its caller gives up, and nobody would get in.

use std::collections::VecDeque;
#[cfg(not(feature = "simulation"))]
use std::sync::Condvar;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[cfg(feature = "simulation")]
use tokio::sync::Notify as Condvar;

/// How long a job should wait at most. Front ends wait 10 s for a call, which also includes a write.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// This many jobs may wait however slow hashing is, so that fair eviction still has a choice.
const CAPACITY_MIN: usize = 32;

/// The source of a hashing job. Jobs from the same source share one sub-queue (lane), and the lanes
/// take turns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lane {
    /// The calling front end or operator.
    pub caller: String,
    /// The client's IP address, as used for rate limits; empty if the caller gave none.
    pub address: String,
    /// The requested account, whether or not it exists.
    pub person: String,
}

impl Lane {
    fn path(&self) -> [&str; 3] {
        [&self.caller, &self.address, &self.person]
    }
}

/// The reason that a job was not queued.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PushError {
    /// The queue is full, and no other source has enough jobs queued to justify evicting one.
    Full,
    /// The queue is closed.
    Closed,
}

/// A tree of sub-queues (lanes). A leaf holds one user's jobs. An inner node holds lanes that take
/// turns.
struct Queue<J> {
    name: String,
    lanes: VecDeque<Queue<J>>,
    jobs: VecDeque<J>,
    count: usize,
}

struct QueueState<J> {
    queue: Queue<J>,
    open: bool,
    /// The moving average of the time per job, with all threads at work.
    job_time: Duration,
}

/// A bounded job queue in which the sources of jobs take turns.
pub(super) struct FairQueue<J> {
    state: Mutex<QueueState<J>>,
    arrived: Condvar,
    capacity: usize,
}

impl<J> FairQueue<J> {
    /// Creates a queue for at most `capacity` jobs.
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            state: Mutex::new(QueueState {
                queue: Queue::new(String::new()),
                open: true,
                job_time: Duration::ZERO,
            }),
            arrived: Condvar::new(),
            capacity,
        }
    }

    fn state(&self) -> MutexGuard<'_, QueueState<J>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records how long a job took, divided by the number of threads.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn record(&self, job_time: Duration) {
        let mut state = self.state();
        state.job_time = (state.job_time * 15 + job_time) / 16;
    }

    fn is_full(&self, state: &QueueState<J>) -> bool {
        let count = state.queue.count;
        let wait = state.job_time * u32::try_from(count).unwrap_or(u32::MAX);
        count >= self.capacity || (count >= CAPACITY_MIN && wait >= WAIT_MAX)
    }

    /// Whether `push` would accept a job in this lane now.
    pub(super) fn has_room(&self, lane: &Lane) -> bool {
        let state = self.state();
        !self.is_full(&state) || state.queue.can_evict_for(&lane.path())
    }

    /// Enqueues a job, and returns the job that it evicted, if any.
    pub(super) fn push(&self, lane: &Lane, job: J) -> Result<Option<J>, (J, PushError)> {
        let mut state = self.state();
        if !state.open {
            return Err((job, PushError::Closed));
        }
        let path = lane.path();
        let mut evicted = None;
        if self.is_full(&state) {
            evicted = state.queue.evict_for(&path);
            if evicted.is_none() {
                return Err((job, PushError::Full));
            }
        }
        state.queue.add(&path, job);
        drop(state);
        self.arrived.notify_one();
        Ok(evicted)
    }

    /// Blocks until a job is available. Returns `None` once the queue is closed and empty.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn pop(&self) -> Option<J> {
        let mut state = self.state();
        loop {
            if let Some(job) = state.queue.take() {
                return Some(job);
            }
            if !state.open {
                return None;
            }
            state = self
                .arrived
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Like `pop`, but also returns `None` after `limit`.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn pop_within(&self, limit: Duration) -> Option<J> {
        let is_idle = |state: &mut QueueState<J>| state.open && state.queue.count == 0;
        let woken = self
            .arrived
            .wait_timeout_while(self.state(), limit, is_idle);
        let (mut state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        state.queue.take()
    }

    /// The async form of `pop`, for the single worker task of a simulation.
    #[cfg(feature = "simulation")]
    pub(super) async fn next(&self) -> Option<J> {
        loop {
            {
                let mut state = self.state();
                if let Some(job) = state.queue.take() {
                    return Some(job);
                }
                if !state.open {
                    return None;
                }
            }
            self.arrived.notified().await;
        }
    }

    /// Closes the queue and wakes the waiting workers.
    pub(super) fn close(&self) {
        self.state().open = false;
        #[cfg(not(feature = "simulation"))]
        self.arrived.notify_all();
        #[cfg(feature = "simulation")]
        self.arrived.notify_one();
    }
}

impl<J> Queue<J> {
    fn new(name: String) -> Self {
        Self {
            name,
            lanes: VecDeque::new(),
            jobs: VecDeque::new(),
            count: 0,
        }
    }

    fn lane(&mut self, name: &str) -> Option<&mut Self> {
        self.lanes.iter_mut().find(|lane| lane.name == name)
    }

    fn longest(&mut self) -> Option<&mut Self> {
        self.lanes.iter_mut().max_by_key(|lane| lane.count)
    }

    fn add(&mut self, path: &[&str], job: J) {
        self.count += 1;
        let Some((name, rest)) = path.split_first() else {
            self.jobs.push_back(job);
            return;
        };
        if let Some(lane) = self.lane(name) {
            lane.add(rest, job);
            return;
        }
        let mut lane = Self::new((*name).to_owned());
        lane.add(rest, job);
        self.lanes.push_back(lane);
    }

    /// Dequeues the next job: round-robin over lanes at each level, oldest first within a lane.
    fn take(&mut self) -> Option<J> {
        let job = match self.lanes.pop_front() {
            None => self.jobs.pop_front(),
            Some(mut lane) => {
                let job = lane.take();
                if lane.count > 0 {
                    self.lanes.push_back(lane);
                }
                job
            }
        }?;
        self.count = self.count.saturating_sub(1);
        Some(job)
    }

    /// Evicts a job to make room for a new one in the lane at `path`. The evicted job's lane must
    /// hold at least two more jobs than that lane. Tries another caller's lane first, then another
    /// address's, then another user's.
    fn evict_for(&mut self, path: &[&str]) -> Option<J> {
        let (name, rest) = path.split_first()?;
        let own = self.lane(name).map_or(0, |lane| lane.count);
        let longest = self.longest()?;
        let evicted = if longest.count > own + 1 {
            longest.evict_newest()
        } else {
            self.lane(name)?.evict_for(rest)
        };
        self.finish_eviction(evicted)
    }

    /// Whether `evict_for` would find a job.
    fn can_evict_for(&self, path: &[&str]) -> bool {
        let Some((name, rest)) = path.split_first() else {
            return false;
        };
        let own = self.lanes.iter().find(|lane| lane.name == *name);
        let count = own.map_or(0, |lane| lane.count);
        self.lanes.iter().any(|lane| lane.count > count + 1)
            || own.is_some_and(|lane| lane.can_evict_for(rest))
    }

    /// Evicts the newest job of the longest lane.
    fn evict_newest(&mut self) -> Option<J> {
        let evicted = match self.longest() {
            None => self.jobs.pop_back(),
            Some(longest) => longest.evict_newest(),
        };
        self.finish_eviction(evicted)
    }

    fn finish_eviction(&mut self, evicted: Option<J>) -> Option<J> {
        let evicted = evicted?;
        self.count = self.count.saturating_sub(1);
        // Remove lanes that the eviction emptied.
        self.lanes.retain(|lane| lane.count > 0);
        Some(evicted)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn lane(caller: &str, person: &str) -> Lane {
        at(caller, "192.0.2.1", person)
    }

    fn at(caller: &str, address: &str, person: &str) -> Lane {
        Lane {
            caller: caller.to_owned(),
            address: address.to_owned(),
            person: person.to_owned(),
        }
    }

    fn drained(waiting: &FairQueue<&'static str>) -> Vec<&'static str> {
        waiting.close();
        std::iter::from_fn(|| waiting.pop()).collect()
    }

    #[cfg(not(feature = "simulation"))]
    #[test]
    fn hashing_queue_admits_only_the_jobs_that_it_can_start_in_time() {
        for (job_ms, expected) in [(1, 256), (63, 64), (1_000, CAPACITY_MIN)] {
            let waiting = FairQueue::new(256);
            (0..200).for_each(|_| waiting.record(Duration::from_millis(job_ms)));
            let push = |person: &usize| waiting.push(&lane("a", &person.to_string()), ()).is_ok();
            assert_eq!((0..300).filter(push).count(), expected, "{job_ms} ms");
        }
    }

    #[test]
    fn has_room_predicts_whether_a_job_is_accepted() {
        let (waiting, mut seen) = (FairQueue::new(12), [0, 0]);
        for number in 0..400_usize {
            let name = |choices: usize| (number * number / 7 % choices).to_string();
            let lane = at(&name(2), &name(3), &name(5));
            let has_room = waiting.has_room(&lane);
            assert_eq!(has_room, waiting.push(&lane, ()).is_ok(), "job {number}");
            seen[usize::from(has_room)] += 1;
        }
        assert!(seen[0] > 0 && seen[1] > 12, "{seen:?}");
    }

    #[test]
    fn hashing_queue_serves_callers_and_their_users_round_robin() {
        let waiting = FairQueue::new(16);
        for (caller, person, job) in [
            ("a", "x", "ax1"),
            ("a", "x", "ax2"),
            ("a", "x", "ax3"),
            ("a", "y", "ay1"),
            ("b", "z", "bz1"),
        ] {
            assert_eq!(waiting.push(&lane(caller, person), job), Ok(None));
        }
        assert_eq!(drained(&waiting), ["ax1", "bz1", "ay1", "ax2", "ax3"]);
    }

    #[test]
    fn full_hashing_queue_evicts_the_newest_job_of_the_user_with_the_most_jobs() {
        let waiting = FairQueue::new(3);
        for job in ["a1", "a2", "a3"] {
            waiting.push(&lane("a", "x"), job).unwrap();
        }
        // The caller that filled the queue cannot add more. Another caller's job is accepted, and
        // evicts one of the queued jobs.
        let own = waiting.push(&lane("a", "x"), "a4");
        assert_eq!(own, Err(("a4", PushError::Full)));
        assert_eq!(waiting.push(&lane("b", "y"), "b1"), Ok(Some("a3")));
        // Another user of the same caller also evicts one job, but not a second.
        assert_eq!(waiting.push(&lane("a", "z"), "z1"), Ok(Some("a2")));
        let flood = waiting.push(&lane("a", "z"), "z2");
        assert_eq!(flood, Err(("z2", PushError::Full)));
        assert_eq!(drained(&waiting), ["a1", "b1", "z1"]);
    }

    #[test]
    fn hashing_jobs_that_flood_one_account_do_not_block_other_accounts() {
        let waiting = FairQueue::new(4);
        for job in ["x1", "x2", "x3", "x4"] {
            waiting.push(&lane("a", "x"), job).unwrap();
        }
        assert_eq!(waiting.push(&lane("a", "y"), "y1"), Ok(Some("x4")));
        assert_eq!(drained(&waiting), ["x1", "y1", "x2", "x3"]);
    }

    #[test]
    fn ip_address_that_tries_many_user_ids_does_not_block_hashing_for_other_addresses() {
        let waiting = FairQueue::new(4);
        for (id, job) in [("u1", "f1"), ("u2", "f2"), ("u3", "f3"), ("u4", "f4")] {
            waiting.push(&at("a", "flood", id), job).unwrap();
        }
        // The flood uses many user ids, each with few jobs. It is still rejected, because its
        // address has the most jobs.
        let own = waiting.push(&at("a", "flood", "u5"), "f5");
        assert_eq!(own, Err(("f5", PushError::Full)));
        let desk = waiting.push(&at("a", "desk", "u6"), "d1");
        assert!(desk.unwrap().is_some());
        let jobs = drained(&waiting);
        assert_eq!(jobs.len(), 4);
        assert_eq!(jobs.get(1), Some(&"d1"), "addresses take turns");
    }

    #[test]
    fn closed_hashing_queue_rejects_jobs_without_blocking() {
        let waiting = FairQueue::new(4);
        waiting.close();
        let refused = waiting.push(&lane("a", "x"), "x1");
        assert_eq!(refused, Err(("x1", PushError::Closed)));
        assert_eq!(waiting.pop(), None);
    }
}
