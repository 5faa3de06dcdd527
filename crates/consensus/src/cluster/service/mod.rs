//! The peer gRPC service, which handles requests from other nodes.
//!
//! Every message names its line. The service checks that name first, because different lines can
//! have entries with the same Raft log id. The server crate authenticates the caller.

mod append;
mod convert;

use std::pin::Pin;

use domain::primitives::encoding;
use domain::{Actor, LineId, NodeId, SessionId};
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use proto::peer::v1 as peer;
use proto::peer::v1::peer_service_server::{PeerService, PeerServiceServer};
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use self::append::append;
use self::convert::{check_disk, decoded, freeze_id, precondition_failed, raft_message, stopped};
use crate::cluster::failover::dropped::added;
use crate::cluster::failover::promotion::OrderResponse;
use crate::cluster::membership::{join, rollback};
use crate::cluster::monitor::status;
use crate::cluster::{Node, audit};
use crate::replication::line::{Error, forward};
use crate::replication::transport::messages;
use crate::replication::transport::peers::MESSAGE_BYTES_MAX;
use crate::replication::transport::transfer;
use crate::replication::transport::versions::ProtocolCheck;
use crate::replication::{Line, wire};
use crate::storage::files::FileExt as _;
use crate::storage::raft::TypeConfig;

/// The calling node's configured number, taken from its certificate. The server puts it in the
/// request's extensions. If it is absent, the caller is trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller(pub NodeId);

/// The peer service of a node.
#[derive(Debug, Clone)]
pub struct Service {
    node: Node,
}

/// The peer service, wrapped in the protocol version check.
pub type Server = InterceptedService<PeerServiceServer<Service>, ProtocolCheck>;

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send + 'static>>;

impl Service {
    /// Creates the node's peer service, ready for a listener.
    #[must_use]
    pub fn server(node: Node) -> Server {
        let version_check = ProtocolCheck(node.versions().clone());
        let service = PeerServiceServer::new(Self { node })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        InterceptedService::new(service, version_check)
    }

    fn check_cluster(&self, named: &[u8]) -> Result<(), Status> {
        check_disk(self.node.is_disk_hung())?;
        let cluster = wire::read_cluster(named)?;
        if cluster == self.node.cluster() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this node belongs to cluster {}, not to {cluster}",
            self.node.cluster()
        )))
    }

    /// Returns the line that a message is for. Fails if the message names another node or epoch, or
    /// a main line that a different promotion started.
    fn line(&self, named: Option<peer::LineRef>) -> Result<Line, Status> {
        check_disk(self.node.is_disk_hung())?;
        let meant = named.as_ref().map_or(0, |named| named.node);
        if meant != 0 && NodeId(meant) != self.node.id() {
            return Err(Status::failed_precondition(format!(
                "the message is for node {meant}, but this is node {}",
                self.node.id()
            )));
        }
        let beginning = named.as_ref().and_then(wire::beginning);
        let named = wire::read_line_ref(named)?;
        let line = self.node.line(&named).map_err(precondition_failed)?;
        if named.line == LineId::Main && self.node.is_empty_bootstrap_node() {
            return Err(Status::failed_precondition(join::lost_disk_message(
                self.node.id(),
            )));
        }
        if beginning.is_some() && line.inner.beginning != beginning {
            return Err(Status::failed_precondition(format!(
                "the message is for another main line of epoch {} than the one on node {}: \
             two promotions conflict, and an operator must resolve this",
                named.epoch,
                self.node.id()
            )));
        }
        Ok(line)
    }
}

/// Rejects a proposal that one node makes in another's name, such as a claim that the other node
/// holds an encryption key.
fn check_actor(caller: Option<Caller>, actor: &Actor) -> Result<(), Status> {
    match (caller, actor) {
        (Some(Caller(caller)), Actor::Node(named)) if caller.slot() != named.slot() => {
            Err(Status::permission_denied(format!(
                "node {caller} may not propose on behalf of node {named}"
            )))
        }
        (Some(_) | None, _) => Ok(()),
    }
}

#[crate::boxed]
impl PeerService for Service {
    type AppendStream = Replies<peer::AppendResponse>;
    type ProposeStream = Replies<peer::ProposeResponse>;
    type FetchGenesisStream = Replies<peer::FetchGenesisResponse>;
    type FetchTailLogStream = Replies<peer::FetchTailLogResponse>;
    type FetchAuditStream = Replies<peer::FetchAuditResponse>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let service = self.clone();
        // Return the response stream before reading any request, because the sender waits for that
        // stream.
        let responses = stream::once(async move {
            let mut inbound = request.into_inner();
            // A sender may open a stream long before it sends the first request.
            let first = tokio::select! {
                biased;
                first = inbound.message() => first?,
                () = all_lines_stopped(&service.node) => None,
            };
            let Some(first) = first else {
                return Ok(stream::empty().boxed());
            };
            let line = service.line(first.line.clone())?;
            let sender = raft_message::<AppendEntriesRequest<TypeConfig>>(&first.request)?.vote;
            rollback::admit(&service.node, &sender).await?;
            Ok::<_, Status>(append(&line, first, inbound))
        })
        .try_flatten();
        Ok(Response::new(Box::pin(responses)))
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteResponse>, Status> {
        let request = request.into_inner();
        let line = self.line(request.line)?;
        let raft = &line.inner.raft;
        let vote = raft_message::<VoteRequest<TypeConfig>>(&request.request)?;
        rollback::admit(&self.node, &vote.vote).await?;
        let response = if request.pre_vote {
            line.unless_stopped(raft.pre_vote(vote)).await
        } else {
            line.note_leader_contact();
            line.unless_stopped(raft.vote(vote)).await
        };
        let response = response.ok_or_else(|| stopped(Fatal::Stopped))?;
        let response = response.map_err(|error| stopped(error.unwrap_fatal()))?;
        Ok(Response::new(peer::VoteResponse {
            response: messages::encode(&response),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::InstallSnapshotRequest>>,
    ) -> Result<Response<peer::InstallSnapshotResponse>, Status> {
        let mut inbound = request.into_inner();
        let first = inbound.message().await?.and_then(|message| message.part);
        let Some(peer::install_snapshot_request::Part::Header(header)) = first else {
            return Err(Status::invalid_argument(
                "a snapshot must begin with its header",
            ));
        };
        let line = self.line(header.line.clone())?;
        rollback::admit(&self.node, &raft_message(&header.vote)?).await?;
        let chunks =
            inbound
                .take_until(line.clone().stopped())
                .map(|message| match message?.part {
                    Some(peer::install_snapshot_request::Part::Chunk(chunk)) => Ok(chunk),
                    Some(peer::install_snapshot_request::Part::Header(_)) | None => {
                        Err(Status::invalid_argument("a snapshot chunk has no data"))
                    }
                });
        let snapshot = transfer::receive_snapshot(
            &line,
            raft_message(&header.meta)?,
            header.length,
            Box::pin(chunks),
        )
        .await?;
        line.note_leader_contact();
        let response = line
            .inner
            .raft
            .install_full_snapshot(raft_message(&header.vote)?, snapshot)
            .await
            .map_err(stopped)?;
        Ok(Response::new(peer::InstallSnapshotResponse {
            response: messages::encode(&response),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderResponse>, Status> {
        let request = request.into_inner();
        let line = self.line(request.line)?;
        if !line.clock_is_ok() {
            return Err(Status::failed_precondition(Error::ClockOff.to_string()));
        }
        let response = line
            .inner
            .raft
            .handle_transfer_leader(raft_message(&request.request)?)
            .await
            .map_err(stopped)?;
        Ok(Response::new(peer::TransferLeaderResponse {
            response: messages::encode(&response),
        }))
    }

    async fn propose(
        &self,
        request: Request<peer::ProposeRequest>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let request = request.into_inner();
        let line = self.line(request.line)?;
        let authorise = |actor: &Actor| check_actor(caller, actor);
        if let Some(Caller(node)) = caller {
            line.inner.last_forwards.note_write(node);
        }
        let responses = forward::execute_batch(&line, request.proposals, authorise).await?;
        Ok(Response::new(responses))
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexResponse>, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let request = request.into_inner();
        let line = self.line(request.line)?;
        if let Some(Caller(node)) = caller {
            line.inner.last_forwards.note_read(node);
        }
        let deadline = wire::deadline(request.deadline_ms);
        let confirmed = line.confirm_leading(request.callers, deadline).await;
        let result = match confirmed {
            Ok(log_id) => peer::read_index_response::Result::LogId(wire::log_id(log_id)),
            Err(error) => {
                let reason = if error == Error::SecondaryUnreachable {
                    peer::refusal::Reason::SecondaryUnreachable
                } else {
                    peer::refusal::Reason::NotLeader
                };
                peer::read_index_response::Result::Refusal(peer::Refusal {
                    reason: reason.into(),
                    leader: line.leader().map_or(0, |NodeId(node)| node),
                    detail: String::new(),
                })
            }
        };
        Ok(Response::new(peer::ReadIndexResponse {
            result: Some(result),
        }))
    }

    async fn fetch_genesis(
        &self,
        request: Request<peer::FetchGenesisRequest>,
    ) -> Result<Response<Self::FetchGenesisStream>, Status> {
        let branch = wire::read_line_ref(request.into_inner().line)?;
        let (file, length) = self.node.branches().open_genesis(&branch).await?;
        let parts = transfer::chunks(
            move |offset, buffer: &mut [u8]| file.read_at(buffer, offset),
            length,
        )
        .map(move |chunk| match chunk {
            Ok(chunk) => Ok(peer::FetchGenesisResponse {
                chunk: chunk.into(),
                length,
            }),
            Err(error) => Err(Status::internal(error.to_string())),
        });
        Ok(Response::new(Box::pin(parts)))
    }

    async fn fetch_audit(
        &self,
        request: Request<peer::FetchAuditRequest>,
    ) -> Result<Response<Self::FetchAuditStream>, Status> {
        let parts = audit::transfer::serve(self.node.audit(), request.into_inner()).await?;
        Ok(Response::new(stream::iter(parts).map(Ok).boxed()))
    }

    async fn list_finished_trails(
        &self,
        request: Request<peer::ListFinishedTrailsRequest>,
    ) -> Result<Response<peer::ListFinishedTrailsResponse>, Status> {
        self.check_cluster(&request.into_inner().cluster)?;
        Ok(Response::new(
            audit::transfer::list(self.node.audit()).await?,
        ))
    }

    async fn get_node_status(
        &self,
        request: Request<peer::GetNodeStatusRequest>,
    ) -> Result<Response<peer::GetNodeStatusResponse>, Status> {
        self.check_cluster(&request.into_inner().cluster)?;
        Ok(Response::new(status::build(&self.node)))
    }

    async fn get_branch_evidence(
        &self,
        request: Request<peer::GetBranchEvidenceRequest>,
    ) -> Result<Response<peer::GetBranchEvidenceResponse>, Status> {
        let line = self.line(request.into_inner().line)?;
        let evidence = self.node.audit().branch_evidence(&line).await;
        let evidence = evidence.map_err(precondition_failed)?;
        Ok(Response::new(peer::GetBranchEvidenceResponse {
            log_id: Some(wire::log_id(evidence.closed)),
            evidence: encoding::encode(&evidence).into(),
        }))
    }

    async fn refuse_branch(
        &self,
        request: Request<peer::RefuseBranchRequest>,
    ) -> Result<Response<peer::RefuseBranchResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let session = SessionId::parse(&request.session)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let refused = self
            .node
            .branches()
            .refuse_window(&session, request.revision)
            .await;
        refused.map_err(precondition_failed)?;
        Ok(Response::new(peer::RefuseBranchResponse {}))
    }

    async fn seal(
        &self,
        request: Request<peer::SealRequest>,
    ) -> Result<Response<peer::SealResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let line = wire::read_digest(&request.beginning).ok();
        let id = freeze_id(&request.seal)?;
        let claim = match request.claim.is_empty() {
            true => None,
            false => Some(decoded(&request.claim)?),
        };
        let report = self.node.failover().freeze(request.epoch, id, line, claim);
        let report = report.await;
        let report = report.map_err(precondition_failed)?;
        Ok(Response::new(peer::SealResponse {
            report: encoding::encode(&report).into(),
        }))
    }

    async fn release_seal(
        &self,
        request: Request<peer::ReleaseSealRequest>,
    ) -> Result<Response<peer::ReleaseSealResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let released = match request.seal.is_empty() {
            true if !request.claim.is_empty() => {
                let spent = self.node.failover().spend(decoded(&request.claim)?).await;
                spent.map(|()| true)
            }
            true => self.node.failover().release_if_frozen(None).await,
            false => {
                let released = self
                    .node
                    .failover()
                    .release(freeze_id(&request.seal)?)
                    .await;
                released.map(|()| true)
            }
        };
        let released = released.map_err(precondition_failed)?;
        Ok(Response::new(peer::ReleaseSealResponse { released }))
    }

    async fn show_certificate(
        &self,
        request: Request<peer::ShowCertificateRequest>,
    ) -> Result<Response<peer::ShowCertificateResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let order = decoded(&request.certificate)?;
        let assessed_freeze = match request.read_seal.is_empty() {
            true => None,
            false => Some(freeze_id(&request.read_seal)?),
        };
        let failover = self.node.failover();
        let response = failover
            .receive_order(order, request.has_begun, assessed_freeze)
            .await;
        let response = match response.map_err(precondition_failed)? {
            OrderResponse::Accepted(accepted) => peer::ShowCertificateResponse {
                fenced: accepted.fenced,
                degraded: accepted.degraded,
                another: Vec::new().into(),
            },
            OrderResponse::Conflict(other) => peer::ShowCertificateResponse {
                another: encoding::encode(&*other).into(),
                ..peer::ShowCertificateResponse::default()
            },
        };
        Ok(Response::new(response))
    }

    async fn join(
        &self,
        request: Request<peer::JoinRequest>,
    ) -> Result<Response<peer::JoinResponse>, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let slot = NodeId(request.place).slot();
        if caller.is_some_and(|Caller(caller)| caller.slot() != slot) {
            return Err(Status::permission_denied(
                "a node may only join in its own slot",
            ));
        }
        if let Some(fenced) = request.fenced {
            added::note_introduction(&self.node, slot, fenced);
        }
        let response = self.node.membership().join_response(slot)?;
        if request.is_empty && response.had_log {
            let statuses = self.node.monitor().statuses();
            statuses.record_lost_disk(NodeId(response.node));
        }
        Ok(Response::new(response))
    }

    async fn get_tail(
        &self,
        request: Request<peer::GetTailRequest>,
    ) -> Result<Response<peer::GetTailResponse>, Status> {
        self.check_cluster(&request.into_inner().cluster)?;
        let tail = self.node.dropped_tails().own_tail().await;
        let tail = tail.map_err(precondition_failed)?;
        Ok(Response::new(tail))
    }

    async fn fetch_tail_log(
        &self,
        request: Request<peer::FetchTailLogRequest>,
    ) -> Result<Response<Self::FetchTailLogStream>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let tails = self.node.dropped_tails();
        let log = tails.tail_log(request.epoch, request.from_index);
        let log = log.map_err(precondition_failed)?;
        let parts = log.map_err(|error| Status::internal(error.to_string()));
        Ok(Response::new(Box::pin(parts)))
    }

    async fn keep_tail(
        &self,
        request: Request<peer::KeepTailRequest>,
    ) -> Result<Response<peer::KeepTailResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let tail = decoded(&request.tail)?;
        let kept = self.node.dropped_tails().keep_tail(&tail).await;
        kept.map_err(precondition_failed)?;
        Ok(Response::new(peer::KeepTailResponse {}))
    }

    async fn promise_unplanned(
        &self,
        request: Request<peer::PromiseUnplannedRequest>,
    ) -> Result<Response<peer::PromiseUnplannedResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let (wanted, ballot) = (decoded(&request.wanted)?, decoded(&request.ballot)?);
        let promised = self.node.unplanned().promise_unplanned(&wanted, ballot);
        let promise = promised.await.map_err(precondition_failed)?;
        Ok(Response::new(peer::PromiseUnplannedResponse {
            promise: encoding::encode(&promise).into(),
        }))
    }

    async fn accept_unplanned(
        &self,
        request: Request<peer::AcceptUnplannedRequest>,
    ) -> Result<Response<peer::AcceptUnplannedResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let (order, ballot) = (decoded(&request.order)?, decoded(&request.ballot)?);
        let source = NodeId(request.source);
        let accepted = self
            .node
            .unplanned()
            .accept_unplanned(order, ballot, source);
        accepted.await.map_err(precondition_failed)?;
        Ok(Response::new(peer::AcceptUnplannedResponse {}))
    }

    async fn decide_unplanned(
        &self,
        request: Request<peer::DecideUnplannedRequest>,
    ) -> Result<Response<peer::DecideUnplannedResponse>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let order = decoded(&request.order)?;
        let decided = self.node.unplanned().decide_unplanned(order);
        decided.await.map_err(precondition_failed)?;
        Ok(Response::new(peer::DecideUnplannedResponse {}))
    }
}

/// Resolves once both the main line and any branch have stopped. A branch keeps running while the
/// main line is frozen for a promotion.
async fn all_lines_stopped(node: &Node) {
    node.main().stopped().await;
    if let Some(branch) = node.branch() {
        branch.stopped().await;
    }
}
