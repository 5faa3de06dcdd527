//! The closed segments of a trail that still have to be verified or indexed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::runtime::locks::lock;

/// A set of segments, each named by its first sequence number. Adding one wakes the background task
/// that verifies and indexes them.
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

    pub(super) fn add(&self, first: u64) {
        lock(&self.segments).insert(first);
        self.wake.notify_one();
    }

    pub(super) fn remove(&self, first: u64) {
        lock(&self.segments).remove(&first);
    }

    pub(super) fn contains(&self, first: u64) -> bool {
        lock(&self.segments).contains(&first)
    }

    /// The segments, oldest first.
    pub(super) fn list(&self) -> Vec<u64> {
        lock(&self.segments).iter().copied().collect()
    }
}
