//! The gRPC client of the simulated front end and back end. While the outcome is unknown, it
//! retries at the next node with the same request id.

use std::time::Duration;

use consensus::simulated::dice;
use proto::ErrorReason;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_types::StatusExt as _;

use crate::edge::BACK;
use crate::world::net;
use crate::world::{Shared, host};

/// The timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of attempts, and the range of the pause between them.
const TRIES_MAX: u32 = 4;
const PAUSE_MS: (u64, u64) = (100, 600);
/// The error reasons that cause a retry: the request may have executed, or may succeed at another
/// node.
const RETRYABLE_REASONS: [ErrorReason; 9] = [
    ErrorReason::CentreChanging,
    ErrorReason::ClockOff,
    ErrorReason::Internal,
    ErrorReason::LineChanged,
    ErrorReason::LogDamaged,
    ErrorReason::NodeStopping,
    ErrorReason::NoLeader,
    ErrorReason::OutcomeUnknown,
    ErrorReason::SecondaryUnreachable,
];

/// The result of a call, after retries.
pub(super) enum CallResult<T> {
    /// The responding node and its response.
    Responded(u64, T),
    /// The request was rejected without effect, for this reason.
    Refused(ErrorReason),
    /// The outcome is unknown.
    Unknown,
}

/// Returns the next node of the same centre.
pub(super) fn next(node: u64) -> u64 {
    if node.is_multiple_of(3) {
        node - 2
    } else {
        node + 1
    }
}

fn request<M>(message: M, token: Option<&str>) -> Request<M> {
    let mut request = Request::new(message);
    if let Some(token) = token
        && let Ok(bearer) = format!("Bearer {token}").parse()
    {
        request.metadata_mut().insert("authorization", bearer);
    }
    request
}

/// Calls a node, with the bearer token if there is one, and retries at the centre's other nodes.
pub(super) async fn call_with_retry<M, T, F, Fut>(
    shared: &Shared,
    (mut node, port): (u64, u16),
    (message, token): (&M, Option<&str>),
    call: F,
) -> CallResult<T>
where
    M: Clone,
    F: Fn(Channel, Request<M>) -> Fut,
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let mut surely_not_executed = true;
    for _ in 0..TRIES_MAX {
        let endpoint = Endpoint::from_shared(format!("http://{}:{port}", host(node)));
        let Ok(endpoint) = endpoint else { break };
        // A back end only reads.
        if shared.quiet() || port != BACK && shared.quiet_at(node) {
            break;
        }
        // Open a new connection for each attempt, because an old one is useless once its node has
        // crashed.
        let channel = net::connect(None, &endpoint);
        let pending = call(channel, request(message.clone(), token));
        match tokio::time::timeout(ATTEMPT_TIMEOUT, pending).await {
            Ok(Ok(response)) => return CallResult::Responded(node, response.into_inner()),
            Ok(Err(status)) => {
                let info = status.get_details_error_info();
                let reason = info.and_then(|info| ErrorReason::parse(&info.reason));
                let refused = reason.filter(|reason| !RETRYABLE_REASONS.contains(reason));
                match refused {
                    Some(reason) if surely_not_executed => return CallResult::Refused(reason),
                    Some(_) => return CallResult::Unknown,
                    None => surely_not_executed = false,
                }
            }
            Err(_) => surely_not_executed = false,
        }
        let (least, most) = PAUSE_MS;
        tokio::time::sleep(Duration::from_millis(dice::between(least, most))).await;
        node = next(node);
    }
    CallResult::Unknown
}

/// Combines the results of two requests that raced for one single-use value.
pub(super) fn better_of<T>(results: (CallResult<T>, CallResult<T>)) -> CallResult<T> {
    match results {
        (result @ CallResult::Responded(..), _) | (_, result @ CallResult::Responded(..)) => result,
        (CallResult::Unknown, _) | (_, CallResult::Unknown) => CallResult::Unknown,
        // This request may have been rejected only because the other one used up the value. So
        // return the other request's refusal, which gives the real reason.
        (CallResult::Refused(ErrorReason::CredentialsRejected), other) => other,
        (refused @ CallResult::Refused(_), CallResult::Refused(_)) => refused,
    }
}
