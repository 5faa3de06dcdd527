//! Runs a form's handler once, and keeps its response for a second click or a waiting browser.
//!
//! A browser discards the first response when the button is clicked again. By then the code is
//! spent, so only that response can log the person in. This is a cache, not state: without it, the
//! person is asked to start again.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::keys::random_id;

const KEEP_FOR_CLICK: Duration = Duration::from_secs(5);
/// Browsers reload a page in a background tab only about once a minute.
const KEEP_FOR_RELOAD: Duration = Duration::from_secs(120);
/// A waiting submission has two entries.
const ENTRIES_MAX: usize = 65_536;
const BODY_MAX: usize = 1 << 20;

#[derive(Clone)]
enum Progress {
    Running,
    Waiting(String),
    Done(StatusCode, HeaderMap, Bytes),
}

impl Progress {
    fn outcome(&self) -> Option<Outcome> {
        match self.clone() {
            Self::Running => None,
            Self::Waiting(id) => Some(Outcome::Waiting(id)),
            Self::Done(status, headers, body) => Some(Outcome::Done(
                (status, headers, Body::from(body)).into_response(),
            )),
        }
    }
}

/// How far a submission has come.
pub(super) enum Outcome {
    Done(Response),
    /// Its handler waits. [`Submissions::find`] takes this random id.
    Waiting(String),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// The fingerprint of the request. It depends on the password, so it never leaves the process.
    Request(String),
    Waiting(String),
}

/// The submissions that are in progress or have just finished. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Submissions(Arc<Mutex<BTreeMap<Key, watch::Receiver<Progress>>>>);

impl Submissions {
    /// Runs `handler` unless a request with this fingerprint was just made. It runs in its own task,
    /// so that it finishes even if the browser drops the connection. Returns early if `waits`
    /// completes first.
    pub(super) async fn run_once(
        &self,
        fingerprint: String,
        handler: impl Future<Output = Response> + Send + 'static,
        waits: impl Future<Output = ()> + Send + 'static,
    ) -> Outcome {
        let (sender, receiver) = watch::channel(Progress::Running);
        let key = Key::Request(fingerprint);
        let mut receiver = match self.insert(key, &receiver) {
            Err(earlier) => earlier,
            Ok(entry) => {
                tokio::spawn(self.clone().run(handler, waits, sender, entry));
                receiver
            }
        };
        let progress = receiver.wait_for(|progress| !matches!(progress, Progress::Running));
        let outcome = progress.await.ok().and_then(|progress| progress.outcome());
        outcome.unwrap_or_else(|| Outcome::Done(StatusCode::INTERNAL_SERVER_ERROR.into_response()))
    }

    /// Returns the outcome of a submission that has waited at this portal.
    pub(super) fn find(&self, id: &str) -> Option<Outcome> {
        let receiver = self.entries().get(&Key::Waiting(id.to_owned()))?.clone();
        receiver.borrow().outcome()
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Key, watch::Receiver<Progress>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an entry if there is room. Fails with the entry that already has this key.
    fn insert(
        &self,
        key: Key,
        receiver: &watch::Receiver<Progress>,
    ) -> Result<Option<EntryGuard>, watch::Receiver<Progress>> {
        let mut entries = self.entries();
        if let Some(earlier) = entries.get(&key) {
            return Err(earlier.clone());
        }
        Ok((entries.len() < ENTRIES_MAX).then(|| {
            entries.insert(key.clone(), receiver.clone());
            EntryGuard(self.clone(), key)
        }))
    }

    async fn run(
        self,
        handler: impl Future<Output = Response>,
        waits: impl Future<Output = ()>,
        progress: watch::Sender<Progress>,
        for_click: Option<EntryGuard>,
    ) {
        let mut for_reload = None;
        let response = {
            let mut handler = pin!(handler);
            tokio::select! {
                response = &mut handler => response,
                () = waits => {
                    // Without an entry, the browser waits on its connection instead.
                    for_reload = random_id().and_then(|id| {
                        let entry = self.insert(Key::Waiting(id.clone()), &progress.subscribe());
                        let entry = entry.ok()??;
                        progress.send_replace(Progress::Waiting(id));
                        Some(entry)
                    });
                    handler.await
                }
            }
        };
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, BODY_MAX).await.unwrap_or_default();
        progress.send_replace(Progress::Done(parts.status, parts.headers, body));
        for (entry, keep_for) in [(for_click, KEEP_FOR_CLICK), (for_reload, KEEP_FOR_RELOAD)] {
            if let Some(_entry) = entry {
                sleep(keep_for).await;
            }
        }
    }
}

/// The responses hold cookies, so they are not printed.
impl std::fmt::Debug for Submissions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Submissions").finish_non_exhaustive()
    }
}

/// Removes an entry when its task ends, also after a panic.
struct EntryGuard(Submissions, Key);

impl Drop for EntryGuard {
    fn drop(&mut self) {
        self.0.entries().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn respond(status: StatusCode) -> Response {
        sleep(Duration::from_secs(3)).await;
        status.into_response()
    }

    fn status(outcome: Outcome) -> Option<StatusCode> {
        match outcome {
            Outcome::Done(response) => Some(response.status()),
            Outcome::Waiting(_) => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_duplicate_gets_the_first_response_even_if_the_first_request_was_dropped() {
        let all = Submissions::default();
        let submit = |key: &str, code| all.run_once(key.to_owned(), respond(code), pending());
        let first = tokio::time::timeout(Duration::ZERO, submit("a", StatusCode::SEE_OTHER));
        assert!(first.await.is_err());
        let duplicate = submit("a", StatusCode::GONE).await;
        assert_eq!(status(duplicate), Some(StatusCode::SEE_OTHER));
        let other = submit("b", StatusCode::GONE).await;
        assert_eq!(status(other), Some(StatusCode::GONE));
    }

    #[tokio::test(start_paused = true)]
    async fn response_to_a_waiting_submission_is_kept_under_one_random_id_for_a_limited_time() {
        let all = Submissions::default();
        let submit = async || {
            let handler = respond(StatusCode::SEE_OTHER);
            match all.run_once("a".to_owned(), handler, ready(())).await {
                Outcome::Waiting(id) => id,
                Outcome::Done(_) => panic!("the handler has not finished"),
            }
        };
        let id = submit().await;
        assert_eq!(submit().await, id);
        assert!(all.find("a").is_none());
        assert_eq!(all.find(&id).map(status), Some(None));
        sleep(KEEP_FOR_RELOAD).await;
        assert_eq!(all.find(&id).and_then(status), Some(StatusCode::SEE_OTHER));
        sleep(2 * KEEP_FOR_CLICK).await;
        assert!(all.entries().is_empty());
    }
}
