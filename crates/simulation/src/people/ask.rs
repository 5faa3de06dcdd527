//! What a front end or a back end asks of nodes, by gRPC: under the same request id again, at the
//! next node, as long as nobody says what came of it.

use std::time::Duration;

use consensus::simulated::dice;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_types::StatusExt as _;

use crate::world::net;
use crate::world::{Shared, host};

/// How long an answer is waited for.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// How often a question is asked, and the pauses in between.
const TRIES_MAX: u32 = 4;
const PAUSE_MS: (u64, u64) = (100, 600);
/// Refusals after which the question may have been carried out, or will be by another node.
const UNSETTLED: [&str; 8] = [
    "CENTRE_CHANGING",
    "CLOCK_OFF",
    "INTERNAL",
    "LINE_CHANGED",
    "LOG_DAMAGED",
    "NO_LEADER",
    "OUTCOME_UNKNOWN",
    "SECONDARY_UNREACHABLE",
];

/// What came of a question.
pub(super) enum Answer<T> {
    /// The answer, and the node that gave it.
    Told(u64, T),
    /// That nothing was done, and the reason.
    Refused(String),
    /// Nobody knows.
    Unknown,
}

/// The next node of the same centre.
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

/// Asks a node at a port, on behalf of whoever has the token.
pub(super) async fn ask<M, T, F, Fut>(
    shared: &Shared,
    (mut node, port): (u64, u16),
    (message, token): (&M, Option<&str>),
    call: F,
) -> Answer<T>
where
    M: Clone,
    F: Fn(Channel, Request<M>) -> Fut,
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let mut is_settled = true;
    for _ in 0..TRIES_MAX {
        let endpoint = Endpoint::from_shared(format!("http://{}:{port}", host(node)));
        let Ok(endpoint) = endpoint else { break };
        if shared.quiet() {
            break;
        }
        // A connection of its own: one to a node that has crashed since would be of no use.
        let channel = net::connect(&endpoint);
        let asked = call(channel, request(message.clone(), token));
        match tokio::time::timeout(ANSWER_MAX, asked).await {
            Ok(Ok(answer)) => return Answer::Told(node, answer.into_inner()),
            Ok(Err(status)) => {
                let info = status.get_details_error_info();
                let reason = info.map(|info| info.reason);
                let refused = reason.filter(|reason| !UNSETTLED.contains(&reason.as_str()));
                match refused {
                    Some(reason) if is_settled => return Answer::Refused(reason),
                    Some(_) => return Answer::Unknown,
                    None => is_settled = false,
                }
            }
            Err(_) => is_settled = false,
        }
        let (least, most) = PAUSE_MS;
        tokio::time::sleep(Duration::from_millis(dice::between(least, most))).await;
        node = next(node);
    }
    Answer::Unknown
}
