//! A shared value that a reload replaces while the node runs.

use std::sync::Arc;

use tokio::sync::watch;

/// A replaceable value. Clones share it.
#[derive(Debug)]
pub struct Reloadable<T>(watch::Sender<Arc<T>>);

impl<T> Reloadable<T> {
    /// Starts with this value.
    #[must_use]
    pub fn new(value: T) -> Self {
        Self(watch::Sender::new(Arc::new(value)))
    }

    /// The current value. A later reload does not change the returned one.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.borrow())
    }

    pub(crate) fn set(&self, value: T) {
        self.0.send_replace(Arc::new(value));
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<T>> {
        self.0.subscribe()
    }
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}
