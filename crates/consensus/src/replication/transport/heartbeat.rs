//! Sends the heartbeats for one follower over a stream that stays open.
//!
//! openraft starts a new exchange for every heartbeat, and every round of linearizable reads causes
//! one. Opening a gRPC stream each time would cost several times as much as the message.

use proto::peer::v1 as peer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::replication::transport::peers::Client;

/// An `Append` stream with no request outstanding. Each method consumes it, so an exchange that is
/// cancelled closes the stream, and a late response cannot be taken for the next request's.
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
