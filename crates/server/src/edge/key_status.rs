//! Holds the problems found with this node's secret keys, for health checks and the status.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use credential::keys::keyring::Error;
use domain::State;
use domain::access::keys::{Purpose, Stage};
use proto::operator::v1::KeyWrapping;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a caller waits for a test of unwrapping: a little longer than one call to a key source.
const TEST_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a count of no values to re-encrypt is believed. Only a recovery can add more.
const REENCRYPTED_TTL: Duration = Duration::from_secs(60);

/// The state of this node's keys.
#[derive(Debug, Default)]
pub(crate) struct KeyStatus {
    problem: Mutex<Option<String>>,
    fault: Mutex<Option<Error>>,
    file_problem: Mutex<Option<String>>,
    /// A failure to unwrap is kept apart from `problem`, which blocks a switchover to this node.
    wrapping: watch::Sender<Option<KeyWrapping>>,
    test_request: Notify,
    /// The key that encrypted every value at the last count, and the time of that count.
    reencrypted: Mutex<Option<(u32, Instant)>>,
}

impl KeyStatus {
    /// The current problem with the key file or with a value that fails to decrypt, if any.
    pub(crate) fn problem(&self) -> Option<String> {
        let problem = self.problem.lock();
        problem.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The fatal error, if the cluster uses a key that this node does not hold.
    pub(crate) fn fault(&self) -> Option<Error> {
        let fault = self.fault.lock();
        fault.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the key file's problem. The next `set_problem` reports it.
    pub(crate) fn set_file_problem(&self, problem: Option<String>) {
        let current = self.file_problem.lock();
        *current.unwrap_or_else(PoisonError::into_inner) = problem;
    }

    /// Reports the key file's problem, or else `other`.
    pub(crate) fn set_problem(&self, other: Option<String>) {
        let file = self.file_problem.lock();
        let file = file.unwrap_or_else(PoisonError::into_inner).clone();
        let problem = file.or(other);
        let mut current = self.problem.lock().unwrap_or_else(PoisonError::into_inner);
        if *current != problem {
            match &problem {
                Some(what) => tracing::warn!(what, "key problem; run tidemark key list"),
                None => tracing::info!("the key problem is resolved"),
            }
            *current = problem;
        }
    }

    pub(crate) fn set_fault(&self, fault: Error) {
        *self.fault.lock().unwrap_or_else(PoisonError::into_inner) = Some(fault);
    }

    /// Counts the values that an old key still encrypts. That scans every account, so it is skipped
    /// without an old key, and rare once none is left.
    pub(crate) fn values_to_reencrypt(&self, state: &State) -> usize {
        let has_old_key =
            (state.keys()).any(|key| key.purpose == Purpose::Seal && key.stage == Stage::Old);
        let Some(key) = state.key_in_use(Purpose::Seal).filter(|_| has_old_key) else {
            return 0;
        };
        let last = || (self.reencrypted.lock()).unwrap_or_else(PoisonError::into_inner);
        if last().is_some_and(|(id, at)| id == key.id && at.elapsed() < REENCRYPTED_TTL) {
            return 0;
        }
        let count = state.to_reencrypt(key.id).count();
        *last() = (count == 0).then(|| (key.id, Instant::now()));
        count
    }

    /// The result of the last attempt to unwrap the key file. `None` if the file is plain.
    pub(crate) fn wrapping(&self) -> Option<KeyWrapping> {
        self.wrapping.borrow().clone()
    }

    /// Returns a receiver that is notified after each attempt.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<KeyWrapping>> {
        self.wrapping.subscribe()
    }

    pub(crate) fn set_wrapping(&self, wrapping: Option<KeyWrapping>) {
        let problem = |of: Option<KeyWrapping>| of.map(|it| it.problem).filter(|it| !it.is_empty());
        let before = self.wrapping.send_replace(wrapping.clone());
        match (problem(before), problem(wrapping)) {
            (None, Some(error)) => tracing::warn!(
                error,
                "cannot unwrap the key file; logins continue, but this node cannot restart"
            ),
            (Some(_), None) => tracing::info!("the key file opens again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    /// Requests a test of unwrapping, or joins the one that is running, and returns its result.
    pub(crate) async fn test_unwrap(&self) -> Option<KeyWrapping> {
        let (mut last, mut attempts) = (self.wrapping()?, self.subscribe());
        self.test_request.notify_one();
        let attempt = tokio::time::timeout(TEST_TIMEOUT, attempts.changed());
        if attempt.await.is_ok() {
            return self.wrapping();
        }
        last.problem = format!("no result within {} s", TEST_TIMEOUT.as_secs());
        Some(last)
    }

    /// Resolves once a test is requested.
    pub(crate) async fn test_requested(&self) {
        self.test_request.notified().await;
    }
}
