//! Request ids, and the metadata of requests and responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response};
use uuid::{NoContext, Timestamp, Uuid};

/// The default time limit of one attempt at one node.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);

/// A source of UUIDv7 request ids that carry the cluster's time.
///
/// The cluster rejects an id that is more than ten minutes old or five seconds ahead. The default
/// source uses this machine's clock. For a cluster on a simulated clock, call
/// [`RequestIds::set_cluster_time`] whenever that clock moves. Clones share the offset.
#[derive(Debug, Clone, Default)]
pub struct RequestIds {
    offset_ms: Arc<AtomicI64>,
}

impl RequestIds {
    /// Returns a new id. Use one id per intended change, and the same id for its retries.
    #[must_use]
    pub fn mint(&self) -> Uuid {
        let now = Duration::from_millis(self.now_ms());
        Uuid::new_v7(Timestamp::from_unix(
            NoContext,
            now.as_secs(),
            now.subsec_nanos(),
        ))
    }

    /// Returns the estimated cluster time, in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        local_ms().saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    /// Sets how far the cluster's clock is ahead of this machine's; negative if it is behind.
    pub fn set_offset_ms(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
    }

    /// Sets the offset from a time, in Unix milliseconds, that a node has just reported.
    pub fn set_cluster_time(&self, unix_ms: u64) {
        self.set_offset_ms(offset_to(unix_ms));
    }

    /// Like [`RequestIds::set_cluster_time`], but never moves back: a node may lag behind.
    pub fn advance_to(&self, unix_ms: u64) {
        self.offset_ms
            .fetch_max(offset_to(unix_ms), Ordering::Relaxed);
    }
}

fn local_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(elapsed.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

fn offset_to(unix_ms: u64) -> i64 {
    unix_ms.checked_signed_diff(local_ms()).unwrap_or(i64::MAX)
}

/// Wraps a message in a request with the default time limit.
pub fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(ATTEMPT_TIMEOUT);
    request
}

/// Like [`request`], with a bearer token.
pub fn request_as<T>(message: T, token: &str) -> Request<T> {
    let mut request = request(message);
    if let Some(bearer) = bearer(token) {
        request.metadata_mut().insert("authorization", bearer);
    }
    request
}

/// Returns the `authorization` value for a token. Returns `None` if the token is not valid in a
/// header: the request is then sent without it, and the node rejects the request.
pub(crate) fn bearer(token: &str) -> Option<AsciiMetadataValue> {
    let mut value: AsciiMetadataValue = format!("Bearer {token}").parse().ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Whether the response was sent while replication to the secondary centre was asynchronous. Such a
/// change is lost if the primary fails before the secondary catches up.
#[must_use]
pub fn is_degraded<T>(response: &Response<T>) -> bool {
    let protection = response.metadata().get("tidemark-protection");
    protection.is_some_and(|value| value == "degraded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_id_carries_the_cluster_time() {
        let ids = RequestIds::default();
        ids.clone().set_cluster_time(1_686_390_900_000);
        ids.advance_to(1_000);
        let id = ids.mint();
        let (seconds, _) = id.get_timestamp().unwrap().to_unix();
        assert_eq!(id.get_version_num(), 7);
        assert!(seconds.abs_diff(1_686_390_900) < 5, "{seconds}");
    }

    #[test]
    fn token_is_sent_but_not_printed() {
        let request = request_as((), "s3cret");
        assert_eq!(
            request.metadata().get("authorization").unwrap(),
            "Bearer s3cret"
        );
        assert!(!format!("{request:?}").contains("s3cret"));
    }
}
