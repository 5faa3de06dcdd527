//! The portal's connection to the cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::{Error, Pool, RequestIds, Timeouts};
use proto::ErrorReason;
use proto::Rpc;
use proto::account::v1::Portal;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{AccessReportSummary, ExportAccessReportRequest};
use proto::auth::v1::{ListLandingOptionsRequest, ListLandingOptionsResponse};
use proto::call::{Connection, Pending};
use proto::header::{PROTECTION, SECONDARY_ONLY, UNPLANNED};
use proto::token::v1::{
    BatchIntrospectTokensRequest, Denial, IntrospectTokenRequest, Introspection,
};
use tokio::time::{Instant, sleep};

/// The most that a node sends. A large firm's results of a session come near it.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// An access report of about 100,000 accounts.
const REPORT_BYTES_MAX: usize = 64 << 20;
const REPORT_TIMEOUTS: Timeouts = Timeouts {
    call: Duration::from_secs(40),
    attempt: Duration::from_secs(25),
    ..CALL_TIMEOUTS
};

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
/// Outlasts an election, and still reports an outage within 3 s. The proxies' limits in
/// `deploy/portal` are just above it.
const PAGE_TIMEOUT: Duration = Duration::from_millis(2700);
/// For the banner and the footer, which a page can do without.
const INFO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a read waits for one node before it also tries the next.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
const READ_PAUSE: Duration = Duration::from_millis(100);
const INFO_TTL: Duration = Duration::from_secs(1);
/// A node that has responded this recently is taken to be alive. A takeover needs longer.
const LIVE_FOR: Duration = Duration::from_secs(1);

/// Options, session hours, password rules, the support contact and the institution's settings.
pub(crate) type ServiceInfo = Arc<ListLandingOptionsResponse>;

/// When the reads that precede a response must end. They share it, so their waits do not add up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline(Instant);

impl Deadline {
    pub(crate) fn after(limit: Duration) -> Self {
        Self(Instant::now() + limit)
    }

    /// For a request that the person can simply repeat.
    pub(crate) fn for_page() -> Self {
        Self::after(PAGE_TIMEOUT)
    }

    /// For a request that carries the person's input.
    pub(crate) fn for_write() -> Self {
        Self::after(CALL_TIMEOUTS.call)
    }

    fn remaining(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }
}

/// Where a call starts, and how long it stays there.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Route {
    /// The position of the first node to try, as in [`Pool::starting_at`].
    pub(crate) node: usize,
    /// Whether many calls are hashing, so that a slow node is probably just busy.
    pub(crate) is_rush: bool,
}

/// Connections to the front-end and back-end listeners of all nodes.
#[derive(Debug)]
pub struct Cluster {
    front: Pool,
    back: Pool,
    ids: RequestIds,
    info: Mutex<CachedInfo>,
    /// When a front-end listener last responded to a read.
    last_read: Mutex<Option<Instant>>,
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
            back: back.clone(),
            ids: RequestIds::default(),
            info: Mutex::default(),
            last_read: Mutex::default(),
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
    ///
    /// Sets `secondary_only` if the call removed access, and the primary has not recorded that.
    pub(crate) async fn call<M: Rpc>(
        &self,
        mut message: M,
        token: Option<&str>,
        client_address: &str,
        route: Route,
        secondary_only: &AtomicBool,
    ) -> Result<M::Response, Error> {
        let deadline = Deadline::for_write();
        self.find_live_node(deadline).await;
        if let Some(id) = message.request_id_mut() {
            *id = self.ids.mint().to_string();
            if let Some(address) = message.client_address_mut() {
                client_address.clone_into(address);
            }
        }
        let mut pool = self.front.starting_at(route.node);
        if let Some(token) = token {
            pool = pool.with_token(token);
        }
        if M::METHOD.at_most_once {
            pool = pool.at_most_once();
        }
        // Leaving a node that is only busy would waste the hash that it is working on.
        let mut timeouts = if M::METHOD.at_most_once || route.is_rush {
            SINGLE_ATTEMPT_TIMEOUTS
        } else {
            CALL_TIMEOUTS
        };
        timeouts.call = deadline.remaining();
        let pool = pool.with_timeouts(timeouts);
        let attempt = |channel, request| async move {
            let response = send::<M>(channel, request).await;
            let headers = response
                .as_ref()
                .map_or_else(|status| status.metadata(), |it| it.metadata());
            let value = headers.get(PROTECTION);
            if value.is_some_and(|value| value == SECONDARY_ONLY || value == UNPLANNED) {
                secondary_only.store(true, Ordering::Relaxed);
            }
            response
        };
        Box::pin(pool.send(message, attempt)).await
    }

    /// Downloads a whole access report. Returns `None` if it is too large.
    pub(crate) async fn access_report(
        &self,
        message: ExportAccessReportRequest,
        token: &str,
    ) -> Result<Option<(Vec<u8>, AccessReportSummary)>, Error> {
        let pool = self.front.with_token(token).with_timeouts(REPORT_TIMEOUTS);
        let download = |channel, request| async move {
            let response = AuditServiceClient::new(channel)
                .export_access_report(request)
                .await?;
            let (mut parts, mut file) = (response.into_inner(), Vec::new());
            while let Some(part) = parts.message().await? {
                file.extend(part.chunk);
                if part.summary.is_some() || file.len() > REPORT_BYTES_MAX {
                    return Ok(tonic::Response::new(
                        part.summary.map(|summary| (file, summary)),
                    ));
                }
            }
            Err(tonic::Status::unavailable(
                "the report ends before its signature",
            ))
        };
        Box::pin(pool.send(message, download)).await
    }

    /// Checks a token and restarts its idle timeout. An inactive token yields the denial of the
    /// scope's application, which is unspecified if the login has ended or lacks the scope.
    pub(crate) async fn introspect(
        &self,
        token: &str,
        portal: Portal,
        scope: &str,
        deadline: Deadline,
    ) -> Result<Result<Introspection, Denial>, Error> {
        let message = IntrospectTokenRequest {
            access_token: token.to_owned(),
            portal: portal.into(),
            scope: scope.to_owned(),
            activity: true,
            ..Default::default()
        };
        match read(&self.back, message, deadline).await {
            Ok(response) => {
                let denial = response.denial();
                Ok(response
                    .introspection
                    .filter(|token| token.active)
                    .ok_or(denial))
            }
            Err(error) if is_closed(&error) => Ok(Err(Denial::Unspecified)),
            Err(error) => Err(error),
        }
    }

    /// Checks that the nodes serve both of the portal's identities. A closed session is no fault.
    /// The error names only the reason's code, because anybody may read it.
    pub(crate) async fn check_access(&self) -> Result<(), String> {
        let deadline = Deadline::after(INFO_TIMEOUT);
        let (front, back) = tokio::join!(
            Box::pin(self.read(ListLandingOptionsRequest::default(), deadline)),
            Box::pin(self.check_back_end(deadline)),
        );
        for (identity, error) in [("front end", front.err()), ("back end", back.err())] {
            if let Some(error) = error.filter(|error| !is_closed(error)) {
                let cause = error.reason().unwrap_or("no connection");
                return Err(format!(
                    "no node serves this portal's {identity} ({cause}); run tidemark status"
                ));
            }
        }
        Ok(())
    }

    /// Checks an empty batch of tokens. That changes nothing, but needs the serving line's leader.
    pub(crate) async fn check_back_end(&self, deadline: Deadline) -> Result<(), Error> {
        let no_tokens = BatchIntrospectTokensRequest::default();
        read(&self.back, no_tokens, deadline).await.map(drop)
    }

    /// Calls the front-end listener with a message that two nodes may serve at the same time.
    pub(crate) async fn read<M: Rpc>(
        &self,
        message: M,
        deadline: Deadline,
    ) -> Result<M::Response, Error> {
        let response = read(&self.front, message, deadline).await?;
        *self.last_read() = Some(Instant::now());
        Ok(response)
    }

    fn last_read(&self) -> MutexGuard<'_, Option<Instant>> {
        self.last_read
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Leads the pool away from a node that was silently lost while the portal was idle. A read can
    /// leave such a node within a second, whereas a call that must not run twice would wait there
    /// until its deadline.
    async fn find_live_node(&self, deadline: Deadline) {
        if self.last_read().is_some_and(|at| at.elapsed() < LIVE_FOR) {
            return;
        }
        let deadline = deadline.min(Deadline::after(INFO_TIMEOUT));
        let read = self.read(ListLandingOptionsRequest::default(), deadline);
        // If no node responds, the call that follows reports that.
        let _unreachable = Box::pin(read).await;
    }

    /// Like `read`, but tries the next node only after an attempt has failed. A second attempt
    /// beside a slow one would count as the reuse of a code or a client assertion.
    pub(crate) async fn call_without_hedging<M: Rpc>(
        &self,
        message: M,
        deadline: Deadline,
    ) -> Result<M::Response, Error> {
        self.find_live_node(deadline).await;
        let pool = self.front.with_timeouts(Timeouts {
            call: deadline.remaining(),
            attempt: deadline.remaining(),
            pause: READ_PAUSE,
        });
        Box::pin(pool.send(message, send::<M>)).await
    }

    /// Returns the last known service information, and fetches it only if there is none.
    pub(crate) async fn cached_info(&self, deadline: Deadline) -> Option<ServiceInfo> {
        let cached = self.info.lock().ok().and_then(|info| info.value.clone());
        match cached {
            Some(info) => Some(info),
            None => self.info(deadline).await,
        }
    }

    /// Returns the service information, refreshed at most once a second. While the cluster is
    /// unreachable it returns the last known value.
    pub(crate) async fn info(&self, deadline: Deadline) -> Option<ServiceInfo> {
        let cache = || self.info.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let mut cached = cache();
            let fresh = cached.refresh_at.is_some_and(|at| Instant::now() < at);
            if (fresh && cached.value.is_some()) || deadline.remaining().is_zero() {
                return cached.value.clone();
            }
            // Other requests use the old value while this one refreshes it.
            cached.refresh_at = Some(Instant::now() + INFO_TTL);
        }
        let deadline = deadline.min(Deadline::after(INFO_TIMEOUT));
        let message = ListLandingOptionsRequest::default();
        let fetched = self.read(message, deadline).await;
        let mut cached = cache();
        cached.refresh_at = Some(Instant::now() + INFO_TTL);
        if let Ok(info) = fetched {
            cached.value = Some(Arc::new(info));
        }
        cached.value.clone()
    }
}

fn send<M: Rpc>(
    channel: tonic::transport::Channel,
    request: tonic::Request<M>,
) -> Pending<M::Response> {
    M::send(
        Connection::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX),
        request,
    )
}

async fn read<M: Rpc>(pool: &Pool, message: M, deadline: Deadline) -> Result<M::Response, Error> {
    hedged(pool, deadline, move |pool: Pool| {
        let message = message.clone();
        async move { pool.send(message, send::<M>).await }
    })
    .await
}

/// Runs a call that is safe to repeat. The deadline is too short to distinguish a slow node from a
/// hung one, so one call waits for its node, while a second starts later and moves on quickly.
async fn hedged<T, Fut>(
    pool: &Pool,
    deadline: Deadline,
    call: impl Fn(Pool) -> Fut,
) -> Result<T, Error>
where
    Fut: Future<Output = Result<T, Error>>,
{
    let limited = |attempt| {
        pool.with_timeouts(Timeouts {
            call: deadline.remaining(),
            attempt,
            pause: READ_PAUSE,
        })
    };
    let first = Box::pin(call(limited(deadline.remaining())));
    let second = Box::pin(async {
        sleep(HEDGE_DELAY).await;
        call(limited(HEDGE_DELAY)).await
    });
    tokio::select! {
        result = first => result,
        Ok(response) = second => Ok(response),
    }
}

/// Whether the error means that no session is open.
pub(crate) fn is_closed(error: &Error) -> bool {
    matches!(
        error.known_reason(),
        Some(ErrorReason::SessionClosed | ErrorReason::BranchOpen)
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use client::Endpoint;
    use tonic::transport::Channel;

    use super::*;

    /// Runs a hedged read whose `n`th attempt takes `delay(n)`. The channels are never used.
    async fn read_with(deadline: Deadline, delay: fn(usize) -> Duration) -> Result<usize, Error> {
        let pool = Pool::new((1..=3).map(|node| Endpoint {
            node,
            centre: "east".to_owned(),
            channel: Channel::from_static("http://127.0.0.1:0").connect_lazy(),
        }));
        let attempts = &AtomicUsize::new(0);
        let call = move |pool: Pool| async move {
            let attempt = move |_: Channel| async move {
                let number = attempts.fetch_add(1, Ordering::Relaxed);
                sleep(delay(number)).await;
                Ok::<_, tonic::Status>(tonic::Response::new(number))
            };
            pool.call(attempt).await
        };
        hedged(&pool, deadline, call).await
    }

    const HUNG: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_read_waits_for_a_slow_node() {
        let slow = |number: usize| if number == 0 { 2 * HEDGE_DELAY } else { HUNG };
        assert_eq!(read_with(Deadline::for_write(), slow).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_read_moves_past_a_hung_node() {
        let first_hangs = |number: usize| if number < 2 { HUNG } else { Duration::ZERO };
        let answered = read_with(Deadline::for_write(), first_hangs).await;
        assert!(answered.unwrap() >= 2);
    }

    #[tokio::test]
    async fn a_read_of_a_hung_cluster_ends_at_its_deadline() {
        let began = Instant::now();
        let error = read_with(Deadline::after(2 * HEDGE_DELAY), |_| HUNG).await;
        assert!(error.unwrap_err().is_transient());
        assert!(began.elapsed() < CALL_TIMEOUTS.attempt);
    }
}
