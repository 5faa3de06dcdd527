//! Calls with retries over a list of endpoints, returning the raw status for tests to inspect.

use std::time::Duration;

use client::{Endpoint, Timeouts};
use drill::scenario::pool;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// An attempt is limited by its request's own timeout, which a test may raise.
const TIMEOUTS: Timeouts = Timeouts {
    call: Duration::from_secs(30),
    attempt: Duration::from_secs(30),
    pause: Duration::from_millis(100),
};

/// Runs `attempt` at one endpoint after another. Does not follow the serving centre.
///
/// # Errors
/// The first error that a retry cannot fix, or the last one at the deadline.
pub async fn call<T, Fut>(
    endpoints: &[Endpoint],
    attempt: impl Fn(Channel) -> Fut,
) -> Result<T, Status>
where
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    Ok(pool(endpoints)
        .with_timeouts(TIMEOUTS)
        .call(attempt)
        .await?)
}

/// Names the current rules version, without which a node refuses an update that replaces a record.
fn with_rules<M>(mut request: Request<M>) -> Request<M> {
    let version = domain::state::RULES_VERSION.into();
    request.metadata_mut().insert(proto::header::RULES, version);
    request
}

/// Wraps an update for a call without retries, with the current rules version.
pub fn update<M>(message: M) -> Request<M> {
    with_rules(Request::new(message))
}

/// Like [`call`], for one message without a token. It names the current rules version.
///
/// # Errors
/// As [`call`].
pub async fn send<M: Clone, T, Fut>(
    endpoints: &[Endpoint],
    message: &M,
    rpc: impl Fn(Channel, Request<M>) -> Fut,
) -> Result<T, Status>
where
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let rpc = move |channel, request: Request<M>| rpc(channel, with_rules(request));
    Ok(pool(endpoints).send(message.clone(), rpc).await?)
}

/// Like [`send`], with a person's token.
///
/// # Errors
/// As [`call`].
pub async fn send_as<M: Clone, T, Fut>(
    endpoints: &[Endpoint],
    token: &str,
    message: &M,
    rpc: impl Fn(Channel, Request<M>) -> Fut,
) -> Result<T, Status>
where
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let pool = pool(endpoints).with_token(token);
    Ok(pool.send(message.clone(), rpc).await?)
}

/// Returns the error reason of a status, if it has one.
#[must_use]
pub fn reason_of(status: &Status) -> Option<String> {
    client::Error::from(status).reason().map(str::to_owned)
}
