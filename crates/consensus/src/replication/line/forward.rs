//! Forwards proposals to the leader in batches. Each proposal gets its response as soon as its
//! outcome is known, without waiting for the rest of its batch.

use std::error::Error as _;
use std::mem;
use std::sync::Arc;

use domain::primitives::encoding::{self, Undecodable};
use domain::{Actor, NodeId};
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use proto::peer::v1 as peer;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::replication::line::proposal::{Attempt, Proposal};
use crate::replication::line::{DEFAULT_TIMEOUT, Error, Line, PROPOSALS_MAX};
use crate::replication::transport::peers::Client;
use crate::replication::transport::wire;

/// Once a message reaches this size, no more proposals are added. Even if its last proposal has the
/// largest allowed size, the message fits into `peers::MESSAGE_BYTES_MAX`.
const MESSAGE_BYTES: usize = 1 << 20;

/// A proposal that waits for the leader's response.
pub(crate) struct QueuedProposal {
    leader: NodeId,
    proposal: peer::Proposal,
    reply: oneshot::Sender<Attempt>,
}

/// Queues proposals for the task that sends them to the leader.
pub(super) struct Forwarder {
    queue: mpsc::Sender<QueuedProposal>,
    /// Each caller holds a clone, so the count stays right when a call is cancelled.
    callers: Arc<()>,
}

impl Forwarder {
    pub(super) fn new(queue: mpsc::Sender<QueuedProposal>) -> Self {
        Self {
            queue,
            callers: Arc::default(),
        }
    }

    /// Sends a proposal to the leader, and waits for the result until `deadline`. A proposal that
    /// arrives alone skips the queue.
    pub(crate) async fn forward(
        &self,
        line: &Line,
        leader: NodeId,
        proposal: peer::Proposal,
        deadline: Instant,
    ) -> Attempt {
        let is_alone = Arc::strong_count(&self.callers) == 1;
        let _caller = Arc::clone(&self.callers);
        let (reply, receiver) = oneshot::channel();
        let waiting = QueuedProposal {
            leader,
            proposal,
            reply,
        };
        if is_alone {
            let sent = send(
                line.inner.peers.client(leader),
                line.wire_ref(),
                vec![waiting],
            );
            let _elapsed = tokio::time::timeout_at(deadline, Box::pin(sent)).await;
        } else if self.queue.send(waiting).await.is_err() {
            return Attempt::Retry;
        }
        match tokio::time::timeout_at(deadline, receiver).await {
            Ok(Ok(attempt)) => attempt,
            // The proposal may have been sent, but the response is lost or late.
            Ok(Err(_)) | Err(_) => Attempt::Unclear,
        }
    }
}

/// Sends the queued proposals, for as long as the line runs.
pub(crate) async fn run(line: Line, mut queue: mpsc::Receiver<QueuedProposal>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, PROPOSALS_MAX).await > 0 {
        // Yield once, so that concurrent callers can join this batch.
        tokio::task::yield_now().await;
        while let Ok(next) = queue.try_recv() {
            waiting.push(next);
        }
        for (leader, batch) in messages(mem::take(&mut waiting)) {
            let client = line.inner.peers.client(leader);
            // Give the task no handle to the line, which may be stopped and reopened before the
            // response arrives.
            tokio::spawn(send(client, line.wire_ref(), batch));
        }
    }
}

/// Groups proposals into messages by leader and size. Drops those whose caller no longer waits.
fn messages(waiting: Vec<QueuedProposal>) -> Vec<(NodeId, Vec<QueuedProposal>)> {
    let mut messages: Vec<(NodeId, Vec<QueuedProposal>)> = Vec::new();
    let mut bytes = 0;
    for next in waiting.into_iter().filter(|next| !next.reply.is_closed()) {
        let size = next.proposal.command.len();
        match messages.last_mut() {
            Some((leader, batch)) if *leader == next.leader && bytes < MESSAGE_BYTES => {
                batch.push(next);
                bytes += size;
            }
            Some(_) | None => {
                messages.push((next.leader, vec![next]));
                bytes = size;
            }
        }
    }
    messages
}

async fn send(client: Option<Client>, line: peer::LineRef, batch: Vec<QueuedProposal>) {
    let (proposals, mut waiting): (Vec<_>, Vec<_>) = batch
        .into_iter()
        .map(|queued| (queued.proposal, Some(queued.reply)))
        .unzip();
    let not_sent = |waiting: Vec<Option<oneshot::Sender<Attempt>>>| {
        for sender in waiting.into_iter().flatten() {
            let _gone = sender.send(Attempt::Retry);
        }
    };
    let Some(mut client) = client else {
        return not_sent(waiting);
    };
    let message = peer::ProposeRequest {
        line: Some(line),
        proposals,
    };
    let mut responses = match tokio::time::timeout(DEFAULT_TIMEOUT, client.propose(message)).await {
        Ok(Ok(responses)) => responses.into_inner(),
        Ok(Err(status)) if was_not_sent(&status) => return not_sent(waiting),
        // The leader may have received the batch. Dropping the senders gives each caller `Unclear`.
        Ok(Err(_)) | Err(_) => return,
    };
    while let Ok(Ok(Some(reply))) = tokio::time::timeout(DEFAULT_TIMEOUT, responses.message()).await
    {
        let place = usize::try_from(reply.place).unwrap_or(usize::MAX);
        if let Some(sender) = waiting.get_mut(place).and_then(Option::take) {
            let _gone = sender.send(decode_response(reply));
        }
    }
}

/// Executes a forwarded batch on this node. Fails unless `authorise` accepts every actor.
pub(crate) async fn execute_batch(
    line: &Line,
    proposals: Vec<peer::Proposal>,
    authorise: impl Fn(&Actor) -> Result<(), Status>,
) -> Result<BoxStream<'static, Result<peer::ProposeResponse, Status>>, Status> {
    let mut pending = FuturesUnordered::new();
    for (place, message) in (0..).zip(proposals) {
        let deadline = wire::deadline(message.deadline_ms);
        let proposal = read(&message).map(Box::new);
        if let Ok(proposal) = &proposal {
            authorise(&proposal.actor)?;
        }
        let line = line.clone();
        pending.push(async move {
            let attempt = match proposal {
                Ok(proposal) => line.write(proposal, deadline).await,
                // This node cannot decode the proposal. Let the sender retry, because a later
                // leader may run a version that can.
                Err(_) => Attempt::Retry,
            };
            Ok(encode_response(place, attempt, line.leader()))
        });
    }
    // With a response ready, the transport sends the stream's headers in the same packet.
    let first = pending.next().await;
    Ok(stream::iter(first).chain(pending).boxed())
}

fn read(message: &peer::Proposal) -> Result<Proposal, Undecodable> {
    let request = message.request.as_deref();
    Ok(Proposal {
        actor: encoding::decode(&message.actor)?,
        request: request.map(encoding::decode).transpose()?,
        command: encoding::decode(&message.command)?,
        address: message
            .address
            .as_deref()
            .map(encoding::decode)
            .transpose()?,
    })
}

/// Whether the request certainly did not reach the leader, or was rejected before execution.
fn was_not_sent(status: &Status) -> bool {
    if matches!(
        status.code(),
        Code::FailedPrecondition | Code::InvalidArgument
    ) {
        return true;
    }
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// Decodes the leader's response to a forwarded proposal.
fn decode_response(response: peer::ProposeResponse) -> Attempt {
    match response.result {
        Some(peer::propose_response::Result::Done(done)) => {
            match (done.log_id, encoding::decode(&done.outcome)) {
                (Some(log_id), Ok(outcome)) => Attempt::Done(wire::read_log_id(log_id), outcome),
                (Some(_) | None, Ok(_) | Err(_)) => Attempt::Unclear,
            }
        }
        Some(peer::propose_response::Result::Refusal(refusal)) => {
            use peer::refusal::Reason;
            match refusal.reason() {
                // Retry, because another leader will follow: one with a bad clock hands over, and
                // one with a failed disk has stopped.
                Reason::NotLeader | Reason::ClockOff | Reason::Stopped | Reason::Storage => {
                    Attempt::Retry
                }
                Reason::OutcomeUnknown | Reason::SecondaryUnreachable | Reason::Unspecified => {
                    Attempt::Unclear
                }
                Reason::TooLarge => Attempt::Refused(Error::TooLarge {
                    bytes: refusal.detail.parse().unwrap_or_default(),
                }),
            }
        }
        None => Attempt::Unclear,
    }
}

/// Encodes the result of an attempt for the node that forwarded the proposal.
fn encode_response(place: u32, attempt: Attempt, leader: Option<NodeId>) -> peer::ProposeResponse {
    use peer::refusal::Reason;
    let refusal = |reason: Reason, detail: String| {
        peer::propose_response::Result::Refusal(peer::Refusal {
            reason: reason.into(),
            leader: leader.map_or(0, |node| node.0),
            detail,
        })
    };
    let result = match attempt {
        Attempt::Done(log_id, outcome) => {
            peer::propose_response::Result::Done(peer::propose_response::Done {
                log_id: Some(wire::log_id(log_id)),
                outcome: encoding::encode_compact(&outcome).into(),
            })
        }
        Attempt::Retry => refusal(Reason::NotLeader, String::new()),
        Attempt::Unclear => refusal(Reason::OutcomeUnknown, String::new()),
        Attempt::Refused(error) => match error {
            Error::NoLeader | Error::WrongLine { .. } => {
                refusal(Reason::NotLeader, error.to_string())
            }
            Error::OutcomeUnknown | Error::SecondaryUnreachable => {
                refusal(Reason::OutcomeUnknown, String::new())
            }
            Error::ClockOff => refusal(Reason::ClockOff, String::new()),
            Error::Stopped => refusal(Reason::Stopped, String::new()),
            Error::Storage(detail) => refusal(Reason::Storage, detail),
            Error::TooLarge { bytes } => refusal(Reason::TooLarge, bytes.to_string()),
        },
    };
    peer::ProposeResponse {
        place,
        result: Some(result),
    }
}
