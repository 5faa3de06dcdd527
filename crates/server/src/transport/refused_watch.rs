//! Lets a refused front end or back end watch the health name that steers its channel.
//!
//! A gRPC channel uses no connection whose health watch fails (gRFC A17). It would hold the caller's
//! real calls until their deadline, and so hide the reason for the refusal. The watch reports the
//! node's true status, which `/serving` shows to anybody. The channel therefore needs no new watch
//! once the caller is registered, and a node that lacks the registration attracts no extra calls.

use std::sync::Arc;

use http::Request;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::identity::Listener;

const WATCH_PATH: &str = "/grpc.health.v1.Health/Watch";
/// Per listener. A further watch is refused like any other call.
const WATCHES_MAX: usize = 1024;

/// Marks a health watch whose caller was refused. It is a request extension.
#[derive(Debug, Clone)]
pub(crate) struct RefusedWatch {
    /// The response to a watch of any other name.
    pub(crate) refusal: Status,
    _place: Arc<OwnedSemaphorePermit>,
}

/// Limits the open watches of refused callers. Clones share the limit.
#[derive(Debug, Clone)]
pub(super) struct RefusedWatches(Arc<Semaphore>);

impl Default for RefusedWatches {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(WATCHES_MAX)))
    }
}

impl RefusedWatches {
    /// Marks the request if it may reach the health service, and otherwise returns the refusal.
    pub(super) fn admit<B>(
        &self,
        listener: Listener,
        request: &mut Request<B>,
        refusal: Status,
    ) -> Result<(), Status> {
        if !matches!(listener, Listener::Front | Listener::Back)
            || request.uri().path() != WATCH_PATH
        {
            return Err(refusal);
        }
        let Ok(place) = Arc::clone(&self.0).try_acquire_owned() else {
            return Err(refusal);
        };
        request.extensions_mut().insert(RefusedWatch {
            refusal,
            _place: Arc::new(place),
        });
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn only_a_limited_number_of_health_watches_pass_and_only_at_the_callers_listeners() {
        let watches = RefusedWatches::default();
        let admit = |listener, path: &str| {
            let mut request = Request::post(path).body(()).unwrap();
            let refusal = Status::permission_denied("not registered");
            let admitted = watches.admit(listener, &mut request, refusal);
            admitted.ok().map(|()| request)
        };
        assert!(admit(Listener::Peer, WATCH_PATH).is_none());
        assert!(admit(Listener::Operator, WATCH_PATH).is_none());
        assert!(admit(Listener::Front, "/grpc.health.v1.Health/Check").is_none());
        let open = (0..=WATCHES_MAX).filter_map(|_| admit(Listener::Back, WATCH_PATH));
        assert_eq!(Vec::from_iter(open).len(), WATCHES_MAX);
        assert!(admit(Listener::Back, WATCH_PATH).is_some());
    }
}
