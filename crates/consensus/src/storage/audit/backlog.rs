//! The closed segments of a trail that still have to be verified or indexed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// A set of segments, each named by its first sequence number. Adding one wakes the upkeep task.
#[derive(Debug)]
pub(super) struct Backlog {
    segments: Mutex<BTreeSet<u64>>,
    wake: Arc<Notify>,
}

impl Backlog {
    pub(super) fn new(segments: BTreeSet<u64>, wake: &Arc<Notify>) -> Self {
        Self {
            segments: Mutex::new(segments),
            wake: Arc::clone(wake),
        }
    }

    fn segments(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, first: u64) {
        self.segments().insert(first);
        self.wake.notify_one();
    }

    pub(super) fn remove(&self, first: u64) {
        self.segments().remove(&first);
    }

    pub(super) fn contains(&self, first: u64) -> bool {
        self.segments().contains(&first)
    }

    /// The segments, oldest first.
    pub(super) fn list(&self) -> Vec<u64> {
        self.segments().iter().copied().collect()
    }
}
