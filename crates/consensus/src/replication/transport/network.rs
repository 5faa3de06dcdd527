//! openraft's network layer: sends Raft messages over the peer service, each tagged with its line.
//!
//! Appends use one bidirectional stream, so that many can be in flight. Every wait has a timeout. A
//! node that cannot be reached is reported as `Unreachable`, and openraft then backs off.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use domain::{CentreName, NodeId};
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use proto::peer::v1 as peer;
use tokio::sync::oneshot;
use tonic::{Code, Status};

use crate::replication::transport::heartbeat::{HeartbeatStream, Pacing};
use crate::replication::transport::messages::{self, RaftMessage};
use crate::replication::transport::peers::{self, Client, Peers};
use crate::replication::transport::piggyback::{LastForwards, piggyback};
use crate::replication::transport::transfer;
use crate::storage::raft::{self, Snapshot, TypeConfig, Vote};
use crate::storage::snapshot;
use crate::storage::store::Log;

/// The timeout for opening an append stream.
const STREAM_SETUP_MAX: Duration = Duration::from_secs(2);
/// The timeout for a heartbeat. It allows for a round trip between the centres. openraft sends no
/// other heartbeat meanwhile, so it is well below the time after which a follower starts an election.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(390);
/// The pause after a failed heartbeat. Otherwise each batch of reads would dial a dead peer.
const HEARTBEAT_RETRY_AFTER: Duration = Duration::from_millis(100);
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
    pub(crate) peers: Peers,
    pub(crate) line: peer::LineRef,
    pub(crate) log: Log,
    pub(crate) pacing: Pacing,
    pub(crate) last_forwards: LastForwards,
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
            is_for_heartbeats: false,
            heartbeats: None,
            pacing: self.pacing.clone(),
            last_forwards: self.last_forwards.clone(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &raft::Peer) -> Link {
        let mut link = self.new_client(target, node).await;
        link.is_for_heartbeats = true;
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
    is_for_heartbeats: bool,
    /// The stream that the last heartbeat left open.
    heartbeats: Option<HeartbeatStream>,
    pacing: Pacing,
    last_forwards: LastForwards,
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
    async fn await_rpc<T: RaftMessage>(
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

fn decoded<T: RaftMessage>(bytes: &[u8]) -> RpcResult<T> {
    messages::decode(bytes).map_err(|error| NetworkError::from_string(error).into())
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = snapshot::File;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let no_response = self.unreachable("the stream ended without a response");
        let mut responses = self
            .stream_append(Box::pin(stream::once(async { request })), option)
            .await?;
        responses.next().await.unwrap_or(Err(no_response))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let mut input = until_disk_hangs(input, self.log.clone());
            if self.is_for_heartbeats {
                let Some(request) = input.next().await else {
                    return Ok(stream::empty().boxed());
                };
                let response = tokio::time::timeout(HEARTBEAT_TIMEOUT, self.heartbeat(&request))
                    .await
                    .map_err(|_| self.timeout(RPCTypes::AppendEntries, HEARTBEAT_TIMEOUT))?;
                return Ok(stream::iter([response]).boxed());
            }
            let mut client = self.client()?;
            let input = piggyback(input, self.target, self.last_forwards.clone());
            let sent = Arc::new(AtomicU64::new(0));
            let counted = Arc::clone(&sent);
            let line = self.line.clone();
            // End the request stream when the responses are dropped. Otherwise the transport keeps
            // waiting for a request, and holds on to openraft's log reader.
            let (request_guard, dropped) = oneshot::channel::<()>();
            let requests = input.take_until(dropped).map(move |request| {
                counted.fetch_add(1, Ordering::SeqCst);
                peer::AppendRequest {
                    line: Some(line.clone()),
                    request: messages::encode(&request),
                }
            });
            let begun = tokio::time::timeout(STREAM_SETUP_MAX, client.append(requests))
                .await
                .map_err(|_| self.timeout(RPCTypes::AppendEntries, STREAM_SETUP_MAX))?;
            let inbound = begun
                .map_err(|status| failed(self.target, &status))?
                .into_inner();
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
            vote: messages::encode(&vote),
            meta: messages::encode(&snapshot.meta),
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
            request: messages::encode(&request),
        };
        self.await_rpc(RPCTypes::TransferLeader, option.hard_ttl(), async move {
            let response = client.transfer_leader(message).await?;
            Ok(response.into_inner().response.into())
        })
        .await
    }
}

impl Link {
    /// Sends one heartbeat. The caller limits the wait.
    async fn heartbeat(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let message = peer::AppendRequest {
            line: Some(self.line.clone()),
            request: messages::encode(request),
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
                tokio::time::sleep(HEARTBEAT_RETRY_AFTER).await;
                return Err(failed(self.target, &status));
            }
        };
        let result: AppendResult<TypeConfig> = decoded(&response.result)?;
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
            request: messages::encode(request),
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

/// Ends the request stream when this node's disk hangs, so that its followers elect another leader.
fn until_disk_hangs<S>(mut requests: S, log: Log) -> impl Stream<Item = S::Item> + Unpin
where
    S: Stream + Unpin,
{
    stream::poll_fn(move |context| {
        if log.is_hung() {
            return Poll::Ready(None);
        }
        requests.poll_next_unpin(context)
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
        RpcResult<AppendResult<TypeConfig>>,
        Option<AppendResponses<'s>>,
    )> {
        loop {
            // The timeout applies only while a request is outstanding.
            let waiting = self.sent.load(Ordering::SeqCst) > self.received;
            match tokio::time::timeout(APPEND_TIMEOUT, self.inbound.message()).await {
                Ok(Ok(Some(response))) => {
                    self.received = self.received.saturating_add(1);
                    let result = decoded::<AppendResult<TypeConfig>>(&response.result);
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

    #[test]
    fn append_entries_request_with_non_consecutive_log_indexes_is_detected() {
        assert!(is_contiguous(&request(3, &[], 3)));
        assert!(is_contiguous(&request(3, &[4, 5], 3)));
        assert!(!is_contiguous(&request(3, &[5, 6], 3)));
        assert!(!is_contiguous(&request(3, &[4, 6], 3)));
    }

    fn link_to_unknown_node(log: Log, pacing: Pacing) -> Link {
        let (cluster, me) = (sample::main_line().cluster, NodeId(1));
        let peers = Peers::new(cluster, me, Dialer::plaintext(), &Versions::default(), []);
        Link {
            peers: peers.unwrap(),
            line: peer::LineRef::default(),
            target: NodeId(1_003),
            log,
            is_for_heartbeats: false,
            heartbeats: None,
            pacing,
            last_forwards: LastForwards::default(),
        }
    }

    fn unpaced() -> Pacing {
        Pacing::new(Arc::new(crate::runtime::clock::WallClock), |_| false)
    }

    #[tokio::test]
    async fn node_with_an_unknown_address_is_unreachable_so_that_openraft_backs_off() {
        let (_folder, log) = empty_log();
        let mut link = link_to_unknown_node(log, unpaced());
        let option = RPCOption::new(STREAM_SETUP_MAX);
        let result = link.stream_append(stream::empty(), option).await;
        assert!(matches!(result, Err(RPCError::Unreachable(_))));
    }

    /// openraft waits for a heartbeat for ever, and sends no other meanwhile.
    #[tokio::test(start_paused = true)]
    async fn heartbeat_without_a_response_times_out() {
        let (_folder, log) = empty_log();
        let mut link = link_to_unknown_node(log, unpaced().withholding(|_| true));
        link.is_for_heartbeats = true;
        let (began, option) = (Instant::now(), RPCOption::new(STREAM_SETUP_MAX));
        let result = link.append_entries(request(3, &[], 3), option).await;
        assert!(matches!(result, Err(RPCError::Timeout(_))));
        assert_eq!(began.elapsed(), HEARTBEAT_TIMEOUT);
    }
}
