//! openraft's network layer: sends Raft messages over the peer service, each tagged with its line.
//!
//! Appends use one bidirectional stream, so that many can be in flight. Every wait has a timeout. A
//! node that cannot be reached is reported as `Unreachable`, and openraft then backs off.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use domain::primitives::encoding;
use domain::{CentreName, NodeId};
use futures::stream::{self, BoxStream, StreamExt};
use futures::{
    Stream,
    future::{self, BoxFuture},
};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use proto::peer::v1 as peer;
use serde::de::DeserializeOwned;
use tokio::sync::{oneshot, watch};
use tonic::{Code, Status};

use crate::replication::transport::heartbeat::{HeartbeatStream, Pacing};
use crate::replication::transport::peers::{self, Client, Peers};
use crate::replication::transport::transfer;
use crate::storage::raft::{self, Snapshot, TypeConfig, Vote};
use crate::storage::snapshot;
use crate::storage::store::Log;

/// The timeout for opening an append stream.
const STREAM_SETUP_MAX: Duration = Duration::from_secs(2);
/// The pause after a peer rejects a stream. It prevents a busy loop.
const STREAM_RETRY_AFTER: Duration = Duration::from_millis(100);
/// After this many consecutive empty requests to a lagging follower, `until_purged` ends the
/// stream.
const EMPTY_MAX: u32 = 3;
/// The timeout for an append's response. It is long because the follower must fsync first, and
/// disks stall under load.
const APPEND_TIMEOUT: Duration = Duration::from_secs(4);
/// A snapshot transfer may take this long, plus `SNAPSHOT_PER_MIB` for each mebibyte.
const SNAPSHOT_BASE: Duration = Duration::from_secs(60);
const SNAPSHOT_PER_MIB: Duration = Duration::from_secs(2);

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// Creates the links from this node to the other members of one line.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    peers: Peers,
    line: peer::LineRef,
    log: Log,
    stopped: watch::Receiver<bool>,
    pacing: Pacing,
}

impl Network {
    /// Creates a line's network. `stopped` turns true before the line's engine is shut down.
    #[must_use]
    pub(crate) fn new(
        peers: Peers,
        line: peer::LineRef,
        log: Log,
        stopped: watch::Receiver<bool>,
        pacing: Pacing,
    ) -> Self {
        Self {
            peers,
            line,
            log,
            stopped,
            pacing,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &raft::Peer) -> Link {
        let target = NodeId(target);
        // Prefer the address in the peer directory. Use Raft's address only for a node that the
        // directory does not know yet.
        if self.peers.get(target).is_none()
            && let Ok(centre) = CentreName::parse(&node.centre)
            && let Err(error) = self.peers.register(peers::Peer {
                node: target,
                centre,
                address: node.address.clone(),
            })
        {
            tracing::warn!(node = %target, %error, "a member cannot be reached");
        }
        Link {
            peers: self.peers.clone(),
            // Put the target's id in each message, because another node may have taken over its
            // address.
            line: peer::LineRef {
                node: target.0,
                ..self.line.clone()
            },
            target,
            log: self.log.clone(),
            heartbeats_until: None,
            heartbeats: None,
            pacing: self.pacing.clone(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &raft::Peer) -> Link {
        let mut link = self.new_client(target, node).await;
        link.heartbeats_until = Some(self.stopped.clone());
        link
    }
}

/// The connection from this node to one other member of one line.
#[derive(Debug)]
pub(crate) struct Link {
    peers: Peers,
    line: peer::LineRef,
    target: NodeId,
    log: Log,
    /// `Some` only on a heartbeat link. The value becomes true when this node stops the line, and
    /// heartbeats then fail.
    heartbeats_until: Option<watch::Receiver<bool>>,
    /// The stream that the last heartbeat left open.
    heartbeats: Option<HeartbeatStream>,
    pacing: Pacing,
}

impl Link {
    fn client(&self) -> RpcResult<Client> {
        if self.log.is_hung() {
            return Err(self.unreachable("the sender's disk hangs"));
        }
        self.peers
            .client(self.target)
            .ok_or_else(|| self.unreachable("the node's address is unknown"))
    }

    fn unreachable(&self, why: &str) -> RPCError<TypeConfig> {
        Unreachable::from_string(format!("node {}: {why}", self.target)).into()
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> RPCError<TypeConfig> {
        Timeout {
            action,
            id: self.peers.me().0,
            target: self.target.0,
            timeout,
        }
        .into()
    }

    /// Awaits one RPC for at most `limit`, and decodes its response.
    async fn await_rpc<T: DeserializeOwned>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<Vec<u8>, Status>>,
    ) -> RpcResult<T> {
        let bytes = tokio::time::timeout(limit, call)
            .await
            .map_err(|_| self.timeout(action, limit))?
            .map_err(|status| failed(self.target, &status))?;
        decoded(&bytes)
    }
}

/// Maps a rejection or a broken connection to `Unreachable`, so that openraft backs off.
fn failed(target: NodeId, status: &Status) -> RPCError<TypeConfig> {
    if status.code() == Code::FailedPrecondition {
        tracing::debug!(node = %target, reason = status.message(), "a peer refused a message");
    }
    Unreachable::from_string(format!(
        "node {target}: {:?}: {}",
        status.code(),
        status.message()
    ))
    .into()
}

fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> RpcResult<T> {
    encoding::decode(bytes).map_err(|error| NetworkError::from_string(error).into())
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = snapshot::File;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<TypeConfig>> {
        let no_response = self.unreachable("the stream ended without a response");
        let mut responses = self
            .stream_append(Box::pin(stream::once(async { request })), option)
            .await?;
        let result = responses.next().await.unwrap_or(Err(no_response))?;
        Ok(result.into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<StreamAppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let mut input = until_deposed(input, self.log.clone(), self.peers.me());
            if let Some(stopped) = self.heartbeats_until.clone() {
                let Some(request) = input.next().await else {
                    return Ok(stream::empty().boxed());
                };
                let response = self.heartbeat(&request).await;
                // openraft's heartbeat worker outlives the engine, and logs an error if it gets a
                // response after the shutdown. So return a failure instead.
                if *stopped.borrow() {
                    return Err(self.unreachable("the line is stopped on this node"));
                }
                return Ok(stream::iter([response]).boxed());
            }
            let mut client = match self.client() {
                Ok(client) => client,
                Err(error) => {
                    // The member is not in the directory yet, or was removed from it.
                    tokio::time::sleep(STREAM_RETRY_AFTER).await;
                    return Err(error);
                }
            };
            let sent = Arc::new(AtomicU64::new(0));
            let counted = Arc::clone(&sent);
            let line = self.line.clone();
            // End the request stream when the responses are dropped. Otherwise the transport keeps
            // waiting for a request, and holds on to openraft's log reader.
            let (request_guard, dropped) = oneshot::channel::<()>();
            let requests = until_purged(input).take_until(dropped).map(move |request| {
                counted.fetch_add(1, Ordering::SeqCst);
                peer::AppendRequest {
                    line: Some(line.clone()),
                    request: encoding::encode_compact(&request).into(),
                }
            });
            let begun = tokio::time::timeout(STREAM_SETUP_MAX, client.append(requests))
                .await
                .map_err(|_| self.timeout(RPCTypes::AppendEntries, STREAM_SETUP_MAX))?;
            let inbound = match begun {
                Ok(response) => response.into_inner(),
                Err(status) => {
                    // openraft backs off only when its request stream is read, which did not
                    // happen. So pause here instead.
                    tokio::time::sleep(STREAM_RETRY_AFTER).await;
                    return Err(failed(self.target, &status));
                }
            };
            let link: &'s Self = self;
            let responses = AppendResponses {
                link,
                inbound,
                sent,
                received: 0,
                _request_guard: request_guard,
            };
            let responses = stream::unfold(Some(responses), |responses| async move {
                responses?.next().await
            });
            Ok(responses.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(&request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(&request, true, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let file = snapshot.snapshot;
        let length = file.bytes();
        let mut client = self
            .peers
            .file_client(self.target)
            .ok_or_else(|| self.unreachable("the node's address is unknown"))?;
        let header = peer::SnapshotHeader {
            line: Some(self.line.clone()),
            vote: encoding::encode(&vote).into(),
            meta: encoding::encode(&snapshot.meta).into(),
            length,
        };
        let parts =
            stream::once(async move { peer::install_snapshot_request::Part::Header(header) })
                .chain(
                    transfer::chunks(move |offset, buffer| file.read_at(offset, buffer), length)
                        // A read error ends the stream early, so the receiver rejects the snapshot.
                        .filter_map(|chunk| async { chunk.ok() })
                        .map(|chunk| peer::install_snapshot_request::Part::Chunk(chunk.into())),
                )
                .map(|part| peer::InstallSnapshotRequest { part: Some(part) });
        let limit = snapshot_limit(length);
        let sent = tokio::select! {
            closed = cancel => return Err(closed.into()),
            sent = tokio::time::timeout(limit, client.install_snapshot(Box::pin(parts))) => sent,
        };
        let response = sent
            .map_err(|_| self.timeout(RPCTypes::InstallSnapshot, limit))?
            .map_err(|status| failed(self.target, &status))?
            .into_inner();
        Ok(decoded(&response.response)?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let mut client = self.client()?;
        let message = peer::TransferLeaderRequest {
            line: Some(self.line.clone()),
            request: encoding::encode(&request).into(),
        };
        self.await_rpc(RPCTypes::TransferLeader, option.hard_ttl(), async move {
            let response = client.transfer_leader(message).await?;
            Ok(response.into_inner().response.into())
        })
        .await
    }
}

impl Link {
    /// Sends one heartbeat. openraft limits the wait.
    async fn heartbeat(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> RpcResult<StreamAppendResult<TypeConfig>> {
        let message = peer::AppendRequest {
            line: Some(self.line.clone()),
            request: encoding::encode(request).into(),
        };
        self.pacing.wait(self.target).await;
        let reused = match self.heartbeats.take() {
            Some(open) => open.exchange(message.clone()).await.ok(),
            None => None,
        };
        // The follower may have ended the old stream, for example by a restart.
        let exchanged = match reused {
            Some(exchanged) => Ok(exchanged),
            None => HeartbeatStream::open(self.client()?, message).await,
        };
        let (open, response) = match exchanged {
            Ok(exchanged) => exchanged,
            Err(status) => {
                tokio::time::sleep(STREAM_RETRY_AFTER).await;
                return Err(failed(self.target, &status));
            }
        };
        let result: StreamAppendResult<TypeConfig> = decoded(&response.result)?;
        self.pacing.note_response(self.target);
        // The follower ends the stream after a rejection.
        self.heartbeats = result.is_ok().then_some(open);
        Ok(result)
    }

    async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: &RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let mut client = self.client()?;
        let message = peer::VoteRequest {
            line: Some(self.line.clone()),
            request: encoding::encode(request).into(),
            pre_vote,
        };
        self.await_rpc(RPCTypes::Vote, option.hard_ttl(), async move {
            let response = client.vote(message).await?;
            Ok(response.into_inner().response.into())
        })
        .await
    }
}

/// The timeout for transferring a snapshot of this length.
pub(crate) fn snapshot_limit(length: u64) -> Duration {
    let mebibytes = u32::try_from(length >> 20).unwrap_or(u32::MAX);
    SNAPSHOT_BASE.saturating_add(SNAPSHOT_PER_MIB.saturating_mul(mebibytes))
}

/// Ends the request stream once this node follows another leader. That leader may truncate the log,
/// and a later poll could then panic: openraft asserts the log's length before it checks that it
/// still leads.
fn until_deposed<S>(mut requests: S, log: Log, me: NodeId) -> impl Stream<Item = S::Item> + Unpin
where
    S: Stream + Unpin,
{
    stream::poll_fn(
        move |context| match log.follows_another(me) || log.is_hung() {
            true => Poll::Ready(None),
            false => requests.poll_next_unpin(context),
        },
    )
}

/// Ends the request stream when the follower's next entry was purged. openraft would otherwise send
/// empty requests forever, because it switches to a snapshot only after the stream ends.
fn until_purged<S>(requests: S) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>>,
{
    let mut empty = 0;
    requests.take_while(move |request| {
        // An empty request is normal only if the follower has every committed entry.
        let lacks = request.entries.is_empty() && request.leader_commit > request.prev_log_id;
        empty = if lacks { empty + 1 } else { 0 };
        future::ready(empty < EMPTY_MAX)
    })
}

/// Whether the request's entries are consecutive, starting right after `prev_log_id`. openraft
/// checks this only in debug builds, and would otherwise accept a gap.
pub(crate) fn is_contiguous(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let before = request.prev_log_id.as_ref();
    let first = before.map_or(0, |prev| raft::log_id(prev).index.saturating_add(1));
    let mut entries = (first..).zip(&request.entries);
    entries.all(|(index, entry)| entry.log_id.index == index)
}

/// The response side of an append stream.
struct AppendResponses<'s> {
    link: &'s Link,
    inbound: tonic::Streaming<peer::AppendResponse>,
    sent: Arc<AtomicU64>,
    received: u64,
    /// Dropping this ends the request stream.
    _request_guard: oneshot::Sender<()>,
}

impl<'s> AppendResponses<'s> {
    /// Returns the next response. The stream ends after an error or a rejection.
    async fn next(
        mut self,
    ) -> Option<(
        RpcResult<StreamAppendResult<TypeConfig>>,
        Option<AppendResponses<'s>>,
    )> {
        loop {
            // The timeout applies only while a request is outstanding.
            let waiting = self.sent.load(Ordering::SeqCst) > self.received;
            match tokio::time::timeout(APPEND_TIMEOUT, self.inbound.message()).await {
                Ok(Ok(Some(response))) => {
                    self.received = self.received.saturating_add(1);
                    let result = decoded::<StreamAppendResult<TypeConfig>>(&response.result);
                    let continues = matches!(result, Ok(Ok(_)));
                    return Some((result, continues.then_some(self)));
                }
                Ok(Ok(None)) => return None,
                Ok(Err(status)) => return Some((Err(failed(self.link.target, &status)), None)),
                Err(_) if waiting => {
                    let error = self.link.timeout(RPCTypes::AppendEntries, APPEND_TIMEOUT);
                    return Some((Err(error), None));
                }
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorage;
    use tempfile::TempDir;
    use tokio::time::Instant;

    use super::*;
    use crate::replication::transport::peers::Dialer;
    use crate::replication::transport::versions::Versions;
    use crate::storage::sample;
    use crate::storage::store::Disk;

    fn request(prev: u64, indexes: &[u64], commit: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(raft::raft_log_id(sample::at(prev))),
            entries: indexes.iter().map(|index| sample::blank(*index)).collect(),
            leader_commit: Some(raft::raft_log_id(sample::at(commit))),
        }
    }

    fn empty_log() -> (TempDir, Log) {
        let folder = tempfile::tempdir().unwrap();
        let log = Disk::open(folder.path()).unwrap().log(&sample::main_line());
        (folder, log.unwrap())
    }

    #[tokio::test]
    async fn replication_stream_ends_when_the_node_loses_leadership() {
        let (_folder, mut log) = empty_log();
        log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
        let mut all = stream::iter(1..);
        let mut sent = until_deposed(&mut all, log.clone(), NodeId(1));
        assert_eq!(sent.next().await, Some(1));
        log.save_vote(&Vote::new_committed(2, 4)).await.unwrap();
        assert_eq!(sent.next().await, None);
        drop(sent);
        assert_eq!(all.next().await, Some(2), "the request was not sent");
    }

    #[test]
    fn append_entries_request_with_non_consecutive_log_indexes_is_detected() {
        assert!(is_contiguous(&request(3, &[], 3)));
        assert!(is_contiguous(&request(3, &[4, 5], 3)));
        assert!(!is_contiguous(&request(3, &[5, 6], 3)));
        assert!(!is_contiguous(&request(3, &[4, 6], 3)));
    }

    #[tokio::test]
    async fn replication_stream_ends_when_log_compaction_removed_the_next_entry_to_send() {
        let whole = [
            request(3, &[], 9),
            request(3, &[4, 5], 9),
            request(5, &[], 5),
        ];
        let lacking = std::iter::repeat_with(|| request(5, &[], 9)).take(100);
        let all = stream::iter(whole.into_iter().chain(lacking));
        assert_eq!(until_purged(all).count().await, 3 + 2);
        let idle = std::iter::repeat_with(|| request(9, &[], 9)).take(100);
        assert_eq!(until_purged(stream::iter(idle)).count().await, 100);
    }

    #[tokio::test]
    async fn replication_to_a_node_with_an_unknown_address_fails_only_after_a_back_off_delay() {
        let (cluster, me) = (sample::main_line().cluster, NodeId(1));
        let peers = Peers::new(cluster, me, Dialer::plaintext(), &Versions::default(), []);
        let (_folder, log) = empty_log();
        let mut link = Link {
            peers: peers.unwrap(),
            line: peer::LineRef::default(),
            target: NodeId(1_003),
            log,
            heartbeats_until: None,
            heartbeats: None,
            pacing: Pacing::new(
                std::sync::Arc::new(crate::runtime::clock::WallClock),
                |_| false,
            ),
        };
        let began = Instant::now();
        let option = RPCOption::new(STREAM_SETUP_MAX);
        assert!(link.stream_append(stream::empty(), option).await.is_err());
        assert!(began.elapsed() >= STREAM_RETRY_AFTER);
    }
}
