//! The portal's connection to the cluster.

mod rpc;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use client::{Error, Pool, RequestIds, Timeouts};
use proto::account::v1::Portal;
use proto::auth::v1::{ListLandingOptionsRequest, ListLandingOptionsResponse};
use proto::token::v1::{IntrospectTokenRequest, Introspection};
use tokio::time::Instant;

pub(crate) use rpc::Rpc;

/// Long enough to ride out an election or a switchover, short enough for a person to wait.
const CALL_TIMEOUTS: Timeouts = Timeouts {
    call: Duration::from_secs(10),
    attempt: Duration::from_secs(5),
    pause: Duration::from_millis(500),
};
/// A call that is not repeated after a timeout gains nothing by giving up on a slow node early.
const SINGLE_ATTEMPT_TIMEOUTS: Timeouts = Timeouts {
    attempt: CALL_TIMEOUTS.call,
    ..CALL_TIMEOUTS
};
/// For the banner and the footer, which a page can do without.
const INFO_TIMEOUTS: Timeouts = Timeouts {
    call: Duration::from_secs(2),
    attempt: Duration::from_secs(1),
    pause: Duration::from_millis(200),
};
const INFO_TTL: Duration = Duration::from_secs(1);

/// Options, session hours, password rules, the support contact and the institution's settings.
pub(crate) type ServiceInfo = Arc<ListLandingOptionsResponse>;

/// Connections to the front-end and back-end listeners of all nodes.
#[derive(Debug)]
pub struct Cluster {
    front: Pool,
    back: Pool,
    ids: RequestIds,
    info: Mutex<CachedInfo>,
}

#[derive(Debug, Default)]
struct CachedInfo {
    value: Option<ServiceInfo>,
    refresh_at: Option<Instant>,
}

impl Cluster {
    /// Wraps two pools. The back-end pool only checks tokens and reports activity.
    #[must_use]
    pub fn new(front: &Pool, back: &Pool) -> Self {
        Self {
            front: front.with_timeouts(CALL_TIMEOUTS),
            back: back.with_timeouts(CALL_TIMEOUTS),
            ids: RequestIds::default(),
            info: Mutex::default(),
        }
    }

    /// Returns the source of request ids. Clone it and set its time to follow a simulated clock.
    #[must_use]
    pub fn request_ids(&self) -> &RequestIds {
        &self.ids
    }

    /// Calls the front-end listener under a new request id.
    ///
    /// The id never comes from the browser: a form that was sent twice would repeat it, and a
    /// repeated id revokes the token that the first call issued.
    pub(crate) async fn call<M: Rpc>(
        &self,
        mut message: M,
        token: Option<&str>,
        client_address: &str,
    ) -> Result<M::Response, Error> {
        message.stamp(&self.ids, client_address);
        let mut pool = token.map_or_else(|| self.front.clone(), |t| self.front.with_token(t));
        if M::AT_MOST_ONCE {
            pool = pool.at_most_once().with_timeouts(SINGLE_ATTEMPT_TIMEOUTS);
        }
        Box::pin(pool.send(message, M::send)).await
    }

    /// Checks a token and restarts its idle timeout. Returns `None` if it is not active.
    pub(crate) async fn introspect(
        &self,
        token: &str,
        portal: Portal,
        scope: &str,
    ) -> Result<Option<Introspection>, Error> {
        let message = IntrospectTokenRequest {
            access_token: token.to_owned(),
            portal: portal.into(),
            scope: scope.to_owned(),
            activity: true,
            ..Default::default()
        };
        match Box::pin(self.back.send(message, IntrospectTokenRequest::send)).await {
            Ok(response) => Ok(response.introspection.filter(|token| token.active)),
            Err(error) if is_closed(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the last known service information, and fetches it only if there is none.
    pub(crate) async fn cached_info(&self) -> Option<ServiceInfo> {
        let cached = self.info.lock().ok().and_then(|info| info.value.clone());
        match cached {
            Some(info) => Some(info),
            None => self.info().await,
        }
    }

    /// Returns the service information, refreshed at most once a second. While the cluster is
    /// unreachable it returns the last known value.
    pub(crate) async fn info(&self) -> Option<ServiceInfo> {
        let cache = || self.info.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let mut cached = cache();
            let fresh = cached.refresh_at.is_some_and(|at| Instant::now() < at);
            if fresh && cached.value.is_some() {
                return cached.value.clone();
            }
            // Other requests use the old value while this one refreshes it.
            cached.refresh_at = Some(Instant::now() + INFO_TTL);
        }
        let pool = self.front.with_timeouts(INFO_TIMEOUTS);
        let message = ListLandingOptionsRequest::default();
        let fetched = Box::pin(pool.send(message, ListLandingOptionsRequest::send)).await;
        let mut cached = cache();
        cached.refresh_at = Some(Instant::now() + INFO_TTL);
        if let Ok(info) = fetched {
            cached.value = Some(Arc::new(info));
        }
        cached.value.clone()
    }
}

/// Whether the error means that no session is open.
pub(crate) fn is_closed(error: &Error) -> bool {
    matches!(error.reason(), Some("SESSION_CLOSED" | "BRANCH_OPEN"))
}
