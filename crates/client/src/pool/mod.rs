//! A pool of connections that retries calls and follows the serving centre.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::ErrorReason;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::connect::Endpoint;
use crate::error::Error;
use crate::request::{ATTEMPT_TIMEOUT, bearer};
use crate::retry::{Decision, decide};

/// The pause between two rounds over the nodes, if no node asked for a longer one.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// After an attempt that took this long to fail, the node's whole centre may be lost.
const SLOW_FAILURE: Duration = Duration::from_secs(2);

/// Endpoints in the order in which a call tries them.
type Order = VecDeque<Arc<Endpoint>>;

/// Names a method of a generated client for [`Pool::send`]: `rpc!(AuthServiceClient::logout)`.
#[macro_export]
macro_rules! rpc {
    ($client:ident :: $method:ident) => {
        |channel, request| $client::new(channel).$method(request)
    };
}

/// The time limits of a pool's calls.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// The limit for a whole call, including its retries. Default: 20 s.
    pub call: Duration,
    /// The limit for one attempt at one node. Default: 8 s.
    pub attempt: Duration,
    /// The longest pause between rounds, whatever delay the nodes ask for. Default: 1 s.
    pub pause: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            call: Duration::from_secs(20),
            attempt: ATTEMPT_TIMEOUT,
            pause: Duration::from_secs(1),
        }
    }
}

/// Connections to the same listener of several nodes, usually all nodes of both centres.
///
/// A call starts at the node that responded last. It moves past dead nodes, and follows the serving
/// centre through drills, switchovers and promotions. After a node that hangs it tries the other
/// centre, which either serves or redirects at once, so that a lost centre does not cost a timeout
/// for each of its nodes. Clones are cheap and share the connections.
#[derive(Debug, Clone)]
pub struct Pool {
    endpoints: Arc<[Endpoint]>,
    /// The order for the next call.
    order: Arc<Mutex<Order>>,
    timeouts: Timeouts,
    bearer: Option<AsciiMetadataValue>,
    at_most_once: bool,
    follow_redirects: bool,
}

impl Pool {
    /// Creates a pool with the default time limits. Nothing is sent yet.
    pub fn new(endpoints: impl IntoIterator<Item = Endpoint>) -> Self {
        let endpoints: Arc<[Endpoint]> = endpoints.into_iter().collect();
        let order: Order = endpoints.iter().cloned().map(Arc::new).collect();
        Self {
            order: Arc::new(Mutex::new(order)),
            endpoints,
            timeouts: Timeouts::default(),
            bearer: None,
            at_most_once: false,
            follow_redirects: true,
        }
    }

    /// Returns a handle with other time limits.
    #[must_use]
    pub fn with_timeouts(&self, timeouts: Timeouts) -> Self {
        Self {
            timeouts,
            ..self.clone()
        }
    }

    /// Returns a handle whose [`Pool::send`] and [`Pool::request`] attach this bearer token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self {
            bearer: bearer(token),
            ..self.clone()
        }
    }

    /// Returns a handle that does not retry after an unknown outcome. Use it for `VerifyFactor` and
    /// the other calls that spend a one-time code.
    #[must_use]
    pub fn at_most_once(&self) -> Self {
        Self {
            at_most_once: true,
            ..self.clone()
        }
    }

    /// Returns a handle that reports `CENTRE_NOT_SERVING` instead of following it.
    #[must_use]
    pub fn without_redirects(&self) -> Self {
        Self {
            follow_redirects: false,
            ..self.clone()
        }
    }

    /// Returns a pool of one centre's nodes. It returns `CENTRE_NOT_SERVING` instead of following it.
    #[must_use]
    pub fn in_centre(&self, centre: &str) -> Self {
        let endpoints = self.endpoints.iter().filter(|at| at.centre == centre);
        let centre = Self::new(endpoints.cloned());
        Self {
            endpoints: centre.endpoints,
            order: centre.order,
            ..self.clone()
        }
    }

    /// Returns a handle whose calls start at the node with this position in the preferred centre,
    /// counted round and round. It spreads work that each node does alone. Unless that node is the
    /// preferred one, the handle's calls do not change the order of other calls.
    #[must_use]
    pub fn starting_at(&self, position: usize) -> Self {
        let mut order = self.round();
        let centre = order.front().map(|first| first.centre.clone());
        let is_elsewhere = |at: &Arc<Endpoint>| Some(&at.centre) != centre.as_ref();
        let nodes = order.iter().filter(|at| !is_elsewhere(at)).count();
        let Some(skipped) = position.checked_rem(nodes).filter(|skipped| *skipped > 0) else {
            return self.clone();
        };
        let sorted = order.make_contiguous();
        sorted.sort_by_key(is_elsewhere);
        sorted.split_at_mut(nodes).0.rotate_left(skipped);
        Self {
            order: Arc::new(Mutex::new(order)),
            ..self.clone()
        }
    }

    /// Returns the endpoints, in the order in which they were given.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Wraps a message in a request with this handle's attempt timeout and token.
    pub fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeouts.attempt);
        if let Some(bearer) = &self.bearer {
            request
                .metadata_mut()
                .insert("authorization", bearer.clone());
        }
        request
    }

    /// Sends a message with `rpc`. Every attempt gets a copy of it, and so the same request id.
    ///
    /// # Errors
    /// As [`Pool::call`].
    pub async fn send<M, T, F, Fut>(&self, message: M, rpc: F) -> Result<T, Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(move |channel| rpc(channel, self.request(message.clone())))
            .await
    }

    /// Runs `attempt` at one node after another until it succeeds. Mint the request id outside
    /// `attempt`, or a retry could apply the change twice.
    ///
    /// # Errors
    /// The first error that a retry cannot fix, or the last rejection when the call's time is up.
    pub async fn call<T, F, Fut>(&self, attempt: F) -> Result<T, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut retries = Retries::new(self);
        loop {
            let (endpoint, limit) = retries.next_attempt()?;
            // A hung node does not enforce the request's timeout, so enforce it here too.
            let status = match timeout_at(limit, attempt(endpoint.channel.clone())).await {
                Ok(Ok(response)) => {
                    self.prefer(&endpoint);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => Some(status),
                Err(_) => None,
            };
            retries.failed(&endpoint, status).await?;
        }
    }

    /// Lets later calls start in another centre than this one, which has responded but may be cut off.
    pub fn prefer_other_than(&self, centre: &str) {
        put_other_centre_first(&mut self.order(), centre);
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns every endpoint, starting at the preferred one.
    fn round(&self) -> Order {
        self.order().clone()
    }

    /// Lets later calls start at this endpoint, and continue in its centre.
    fn prefer(&self, endpoint: &Arc<Endpoint>) {
        self.order()
            .make_contiguous()
            .sort_by_key(|at| (!Arc::ptr_eq(at, endpoint), at.centre != endpoint.centre));
    }

    /// Lets later calls try this endpoint last. A failure that is reported late thus does not lead
    /// them away from a node that another call has found meanwhile.
    fn avoid(&self, endpoint: &Arc<Endpoint>, leave_centre: bool) {
        let mut order = self.order();
        order
            .make_contiguous()
            .sort_by_key(|at| Arc::ptr_eq(at, endpoint));
        if leave_centre {
            put_other_centre_first(&mut order, &endpoint.centre);
        }
    }
}

/// The progress of one call. It has no type parameter, so it is not compiled for each RPC.
struct Retries<'a> {
    pool: &'a Pool,
    deadline: Instant,
    /// The start of the current attempt.
    began: Instant,
    round: Order,
    pause: Duration,
    maybe_applied: bool,
    last_rejection: Option<Error>,
}

impl<'a> Retries<'a> {
    fn new(pool: &'a Pool) -> Self {
        let began = Instant::now();
        Self {
            pool,
            deadline: began + pool.timeouts.call,
            began,
            round: pool.round(),
            pause: ROUND_PAUSE,
            maybe_applied: false,
            last_rejection: None,
        }
    }

    fn limit(&self) -> Instant {
        self.deadline.min(self.began + self.pool.timeouts.attempt)
    }

    /// Returns the next node, and the time limit of the attempt there.
    fn next_attempt(&mut self) -> Result<(Arc<Endpoint>, Instant), Error> {
        let none = || Status::failed_precondition("no node address is configured for this call");
        self.began = Instant::now();
        Ok((self.round.pop_front().ok_or_else(none)?, self.limit()))
    }

    /// Waits for the next attempt, or returns the call's error. `status` is `None` after a timeout.
    async fn failed(
        &mut self,
        endpoint: &Arc<Endpoint>,
        status: Option<Status>,
    ) -> Result<(), Error> {
        let (pool, began, limit) = (self.pool, self.began, self.limit());
        let error = Error::from(status.unwrap_or_else(|| {
            Status::deadline_exceeded(format!("node {} did not respond in time", endpoint.node))
        }));
        let retry = match decide(&error, pool.at_most_once) {
            Decision::Stop => false,
            Decision::NextNode => true,
            Decision::Redirect(centre) => {
                self.round
                    .make_contiguous()
                    .sort_by_key(|at| at.centre != centre);
                pool.follow_redirects && pool.endpoints.iter().any(|at| at.centre == centre)
            }
        };
        if error.is_transient() {
            // An election is slow too, but it ends in the same centre.
            let is_slow = Instant::now() >= limit.min(began + SLOW_FAILURE);
            let leave_centre = is_slow && pool.follow_redirects && !error.is(ErrorReason::NoLeader);
            // Later calls skip a node that failed, even if this call ends here.
            pool.avoid(endpoint, leave_centre);
            if leave_centre {
                put_other_centre_first(&mut self.round, &endpoint.centre);
            }
        } else {
            pool.prefer(endpoint);
        }

        self.pause = self.pause.max(error.retry_delay().unwrap_or_default());
        let wait = if self.round.is_empty() {
            self.pause.min(pool.timeouts.pause)
        } else {
            Duration::ZERO
        };
        self.maybe_applied |= error.outcome_unknown();
        if !retry || Instant::now() + wait >= self.deadline {
            // A node's reason, such as NO_LEADER, explains more than a timeout does.
            let explained = self
                .last_rejection
                .take()
                .filter(|_| retry && error.reason().is_none());
            let error = explained.unwrap_or(error);
            return Err(if self.maybe_applied {
                error.after_unknown_outcome()
            } else {
                error
            });
        }
        if error.reason().is_some() {
            self.last_rejection = Some(error);
        }
        if self.round.is_empty() {
            sleep(wait).await;
            (self.round, self.pause) = (pool.round(), ROUND_PAUSE);
        }
        Ok(())
    }
}

/// Moves one endpoint to the front: the first that is not in this centre.
fn put_other_centre_first(order: &mut Order, centre: &str) {
    let position = order.iter().position(|at| at.centre != centre);
    if let Some(endpoint) = position.and_then(|position| order.remove(position)) {
        order.push_front(endpoint);
    }
}

#[cfg(test)]
mod tests;
