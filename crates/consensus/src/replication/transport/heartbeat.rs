//! Sends the heartbeats for one follower over a stream that stays open.
//!
//! openraft makes a separate call for every heartbeat, and every batch of linearizable reads causes
//! a heartbeat. Opening a gRPC stream each time would cost several times as much as the message.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::NodeId;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use proto::peer::v1 as peer;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::replication::transport::messages;
use crate::replication::transport::peers::Client;
use crate::runtime::clock::{Clock, Stamp};
use crate::runtime::locks::lock;
use crate::storage::raft::{TypeConfig, Vote};

/// The shortest time between two heartbeats to a rate-limited member. It is well below the regular
/// interval, so it only merges the extra heartbeats that reads cause.
const PACED_INTERVAL: Duration = Duration::from_millis(20);

/// Limits the rate of heartbeats to a member, if no read waits for that member's responses. Each
/// `Link` has its own clone.
#[derive(Clone)]
pub(crate) struct Pacing {
    applies_to: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
    withheld_from: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
    clock: Arc<dyn Clock>,
    last_sent: Option<Stamp>,
    /// Shared by all clones: when the last heartbeat that each member responded to was sent.
    responded: Arc<Mutex<BTreeMap<NodeId, Stamp>>>,
}

impl Pacing {
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        applies_to: impl Fn(NodeId) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            applies_to: Arc::new(applies_to),
            withheld_from: Arc::new(|_| false),
            clock,
            last_sent: None,
            responded: Arc::default(),
        }
    }

    /// Sends no heartbeat at all to a member for as long as `from` returns true for it.
    pub(crate) fn withholding(self, from: impl Fn(NodeId) -> bool + Send + Sync + 'static) -> Self {
        Self {
            withheld_from: Arc::new(from),
            ..self
        }
    }

    /// Records that `target` has responded to this link's last heartbeat.
    pub(super) fn note_response(&self, target: NodeId) {
        lock(&self.responded).extend(self.last_sent.map(|sent| (target, sent)));
    }

    /// Returns the sending time of the last heartbeat that each member responded to. openraft's own
    /// times lack the wall clock, which a read lease needs.
    pub(crate) fn responded(&self) -> BTreeMap<NodeId, Stamp> {
        lock(&self.responded).clone()
    }

    /// Waits until the next heartbeat to `target` may be sent. If more heartbeats become due during
    /// the wait, openraft keeps only the newest.
    pub(super) async fn wait(&mut self, target: NodeId) {
        // The heartbeat's timeout ends this loop.
        while (self.withheld_from)(target) {
            tokio::time::sleep(PACED_INTERVAL).await;
        }
        if let Some(due) = self.last_sent.map(|sent| sent.monotonic + PACED_INTERVAL)
            && Instant::now() < due
            && (self.applies_to)(target)
        {
            tokio::time::sleep_until(due).await;
        }
        self.last_sent = Some(Stamp::now(&*self.clock));
    }
}

impl fmt::Debug for Pacing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pacing").finish_non_exhaustive()
    }
}

/// An `Append` stream with no request outstanding. Each method consumes it, so a cancelled call
/// closes the stream. A late response therefore cannot be mistaken for the response to the next
/// request.
#[derive(Debug)]
pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<peer::AppendRequest>,
    responses: Streaming<peer::AppendResponse>,
}

type Exchange = Result<(HeartbeatStream, peer::AppendResponse), Status>;

fn ended() -> Status {
    Status::unavailable("the stream ended without a response")
}

impl HeartbeatStream {
    /// Opens a stream with its first heartbeat.
    pub(super) async fn open(mut client: Client, request: peer::AppendRequest) -> Exchange {
        let (requests, queued) = mpsc::channel(1);
        requests.try_send(request).map_err(|_| ended())?;
        let responses = client
            .append(ReceiverStream::new(queued))
            .await?
            .into_inner();
        Self {
            requests,
            responses,
        }
        .receive()
        .await
    }

    /// Sends another heartbeat.
    pub(super) async fn exchange(self, request: peer::AppendRequest) -> Exchange {
        self.requests.try_send(request).map_err(|_| ended())?;
        self.receive().await
    }

    async fn receive(mut self) -> Exchange {
        let response = self.responses.message().await?.ok_or_else(ended)?;
        Ok((self, response))
    }
}

/// Sends one heartbeat outside openraft, and returns whether the member accepts the leader in
/// `vote`. The caller must set a timeout. The heartbeat names no log position, so a member cannot
/// reject it for a log mismatch.
pub(crate) async fn probe(client: Client, line: peer::LineRef, vote: Vote) -> bool {
    let request = AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let message = peer::AppendRequest {
        line: Some(line),
        request: messages::encode(&request),
    };
    let exchanged = HeartbeatStream::open(client, message).await;
    exchanged.is_ok_and(|(_, response)| {
        let result = messages::decode::<AppendResult<TypeConfig>>(&response.result);
        matches!(result, Ok(Ok(_)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn time_of_three(target: NodeId, round_trip: Duration) -> Duration {
        let mut pacing = Pacing::new(Arc::new(crate::runtime::clock::WallClock), |node| {
            node == NodeId(4)
        });
        let began = Instant::now();
        for _ in 0..3 {
            pacing.wait(target).await;
            tokio::time::sleep(round_trip).await;
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_to_a_throttled_peer_are_delayed_only_if_they_would_be_sent_too_often() {
        let (near, far) = (Duration::from_millis(1), Duration::from_millis(30));
        assert_eq!(time_of_three(NodeId(2), near).await, near * 3);
        assert_eq!(time_of_three(NodeId(4), far).await, far * 3);
        let paced = time_of_three(NodeId(4), near).await;
        assert_eq!(paced, PACED_INTERVAL * 2 + near);
    }
}
