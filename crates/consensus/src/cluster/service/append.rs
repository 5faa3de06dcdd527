//! Connects a peer's stream of append requests to the Raft engine.

use std::sync::{Arc, Mutex};

use futures::stream::{self, StreamExt};
use proto::peer::v1 as peer;
use tonic::{Status, Streaming};

use super::convert::{check_disk, raft_message, stopped};
use crate::replication::Line;
use crate::replication::transport::messages;
use crate::replication::transport::network::is_contiguous;
use crate::runtime::locks::lock;

/// Feeds a stream of append requests to Raft, and returns its responses in order.
pub(super) fn append(
    line: &Line,
    first: peer::AppendRequest,
    inbound: Streaming<peer::AppendRequest>,
) -> stream::BoxStream<'static, Result<peer::AppendResponse, Status>> {
    let expected = first.line.clone();
    let refused: Arc<Mutex<Option<Status>>> = Arc::default();
    let refusal = Arc::clone(&refused);
    let receiver = line.clone();
    let requests = stream::once(async { Ok(first) })
        .chain(inbound)
        // This stream holds the line, and so its data folder. End it when the line stops.
        .take_until(line.clone().stopped())
        .map(move |message| {
            let message = message?;
            check_disk(receiver.inner.shared.log().is_hung())?;
            if message.line != expected {
                let why = "the line changed within a stream";
                return Err(Status::failed_precondition(why));
            }
            let request = raft_message(&message.request)?;
            if !is_contiguous(&request) {
                return Err(Status::data_loss(
                    "the append request has a gap in its entries",
                ));
            }
            receiver.note_leader_contact();
            if let Some(committed) = &request.leader_commit {
                receiver.inner.contact.note_commit(committed.index);
            }
            Ok(request)
        })
        // The first invalid message ends the stream, and its error is the last response.
        .scan((), move |(), request| {
            let request = request
                .inspect_err(|status| {
                    *lock(&refused) = Some(status.clone());
                })
                .ok();
            async { request }
        });
    let responses = line
        .inner
        .raft
        .stream_append(requests)
        .map(|response| match response {
            Ok(result) => Ok(peer::AppendResponse {
                result: messages::encode(&result),
            }),
            Err(fatal) => Err(stopped(fatal)),
        });
    let final_error = stream::once(async move { lock(&refusal).take() })
        .filter_map(|status| async { status.map(Err) });
    let line = line.clone();
    responses
        .take_until(line.stopped())
        .chain(final_error)
        .boxed()
}
