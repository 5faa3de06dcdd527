//! Hands the leader's proposals to the Raft engine in batches.
//!
//! The engine wakes for each single write, and starts an fsync and an append for it before the
//! other callers have run. A batch shares that work. A write that arrives alone skips the queue.

use std::sync::Arc;

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::{WriteOption, WriteResult};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::proposal::Attempt;
use super::{Line, PROPOSALS_MAX};
use crate::replication::machine::Raft;
use crate::storage::raft::{self, Proposed, TypeConfig};

/// A log entry's payload that waits for its batch.
pub(super) struct QueuedEntry {
    payload: Proposed,
    deadline: Instant,
    reply: oneshot::Sender<Attempt>,
}

/// Queues entries for the task that hands them to the engine.
pub(super) struct Submitter {
    queue: mpsc::Sender<QueuedEntry>,
    /// Each caller holds a clone, so the count stays right when a call is cancelled.
    callers: Arc<()>,
}

/// Appends an entry, and waits for its outcome until `deadline`.
pub(super) async fn submit(line: &Line, payload: Proposed, deadline: Instant) -> Attempt {
    let submitter = &line.inner.submitter;
    let is_alone = Arc::strong_count(&submitter.callers) == 1;
    let _caller = Arc::clone(&submitter.callers);
    let written = async {
        if is_alone {
            let written = line.unless_stopped(write_one(&line.inner.raft, payload));
            Box::pin(written).await.flatten()
        } else {
            submitter.enqueue(payload, deadline).await
        }
    };
    // If the line stops or the deadline passes, the entry may already be in the log.
    let written = tokio::time::timeout_at(deadline, written).await;
    written.ok().flatten().unwrap_or(Attempt::Unclear)
}

impl Submitter {
    pub(super) fn new(queue: mpsc::Sender<QueuedEntry>) -> Self {
        Self {
            queue,
            callers: Arc::default(),
        }
    }

    async fn enqueue(&self, payload: Proposed, deadline: Instant) -> Option<Attempt> {
        let (reply, outcome) = oneshot::channel();
        let entry = QueuedEntry {
            payload,
            deadline,
            reply,
        };
        self.queue.send(entry).await.ok()?;
        outcome.await.ok()
    }
}

async fn write_one(raft: &Raft, payload: Proposed) -> Option<Attempt> {
    let mut results = raft
        .client_write_many([payload], WriteOption::default())
        .await
        .ok()?;
    results.next().await?.ok().map(attempt)
}

/// Submits the queued entries, for as long as the line runs. No batch waits for an earlier one.
pub(super) async fn run(raft: Raft, mut queue: mpsc::Receiver<QueuedEntry>) {
    let (mut batch, mut in_flight) = (Vec::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            biased;
            Some(_) = in_flight.next() => continue,
            count = queue.recv_many(&mut batch, PROPOSALS_MAX) => if count == 0 { return },
        }
        // Yield once, so that concurrent callers can join this batch.
        tokio::task::yield_now().await;
        batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(PROPOSALS_MAX));
        batch.retain(|entry| !entry.reply.is_closed());
        let Some(deadline) = batch.iter().map(|entry| entry.deadline).max() else {
            continue;
        };
        let (payloads, replies): (Vec<_>, Vec<_>) = batch
            .drain(..)
            .map(|entry| (entry.payload, entry.reply))
            .unzip();
        if let Ok(results) = raft
            .client_write_many(payloads, WriteOption::default())
            .await
        {
            in_flight.push(tokio::time::timeout_at(deadline, respond(results, replies)));
        }
    }
}

/// Sends each caller its result. The engine returns them in the order of the entries.
async fn respond(
    mut results: impl Stream<Item = Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>> + Unpin,
    replies: Vec<oneshot::Sender<Attempt>>,
) {
    for reply in replies {
        let Some(Ok(result)) = results.next().await else {
            return;
        };
        let _gone = reply.send(attempt(result));
    }
}

fn attempt(result: WriteResult<TypeConfig>) -> Attempt {
    match result {
        Ok(written) => match written.response.0 {
            Some(outcome) => Attempt::Done(raft::log_id(&written.log_id), outcome),
            None => Attempt::Unclear,
        },
        Err(ClientWriteError::ForwardToLeader(_)) => Attempt::Retry,
        Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ) => Attempt::Unclear,
    }
}
