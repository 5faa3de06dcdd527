//! Gives the second submission of a double click the response of the first.
//!
//! A browser discards the first response when the button is clicked again. By then the code is
//! spent, so only that response can log the person in. This is a cache, not state: without it, the
//! person is asked to start again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use tokio::sync::watch;

const KEEP_FOR: Duration = Duration::from_secs(5);
const ENTRIES_MAX: usize = 16_384;
const BODY_MAX: usize = 1 << 20;

type StoredResponse = (StatusCode, HeaderMap, Bytes);
type Entries = BTreeMap<String, watch::Receiver<Option<StoredResponse>>>;

/// The responses to submissions that are in progress or have just finished.
#[derive(Default)]
pub(super) struct DuplicateFilter(Arc<Mutex<Entries>>);

impl DuplicateFilter {
    /// Runs `handler` unless a submission with this key was just made. It runs in its own task, so
    /// that it finishes even if the browser drops the connection.
    pub(super) async fn run_once(
        &self,
        key: String,
        handler: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let mut receiver = self.join_or_start(key, handler);
        let stored = receiver.wait_for(Option::is_some).await.ok();
        match stored.and_then(|stored| stored.clone()) {
            Some((status, headers, body)) => (status, headers, Body::from(body)).into_response(),
            None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }

    fn join_or_start(
        &self,
        key: String,
        handler: impl Future<Output = Response> + Send + 'static,
    ) -> watch::Receiver<Option<StoredResponse>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(receiver) = entries.get(&key) {
            return receiver.clone();
        }
        let (sender, receiver) = watch::channel(None);
        let entry = (entries.len() < ENTRIES_MAX).then(|| {
            entries.insert(key.clone(), receiver.clone());
            EntryGuard(Arc::clone(&self.0), key)
        });
        drop(entries);
        tokio::spawn(async move {
            let (parts, body) = handler.await.into_parts();
            let body = to_bytes(body, BODY_MAX).await.unwrap_or_default();
            sender.send_replace(Some((parts.status, parts.headers, body)));
            if let Some(_entry) = entry {
                tokio::time::sleep(KEEP_FOR).await;
            }
        });
        receiver
    }
}

/// The responses hold cookies, so they are not printed.
impl std::fmt::Debug for DuplicateFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DuplicateFilter").finish_non_exhaustive()
    }
}

/// Removes an entry when its task ends, also after a panic.
struct EntryGuard(Arc<Mutex<Entries>>, String);

impl Drop for EntryGuard {
    fn drop(&mut self) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_duplicate_gets_the_first_response_even_if_the_first_request_was_dropped() {
        let filter = DuplicateFilter::default();
        let respond = |status: StatusCode| async move { status.into_response() };
        drop(filter.join_or_start("a".to_owned(), respond(StatusCode::SEE_OTHER)));
        let duplicate = filter.run_once("a".to_owned(), respond(StatusCode::GONE));
        assert_eq!(duplicate.await.status(), StatusCode::SEE_OTHER);
        let other = filter.run_once("b".to_owned(), respond(StatusCode::GONE));
        assert_eq!(other.await.status(), StatusCode::GONE);
    }
}
