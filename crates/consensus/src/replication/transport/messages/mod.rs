//! The wire format of Raft messages: MessagePack of our own types.
//!
//! openraft's structs change between its releases, and nodes of two tidemark releases share a
//! cluster. So openraft is built without serde, and each message is converted here. The field names
//! must not change. A new field must be optional; a node of the previous release ignores it.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use domain::Envelope;
use domain::primitives::encoding;
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::codegen::Bytes;

use crate::storage::raft::{
    Entry, Members, Proposed, RaftLogId, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};

/// A value that is sent to a peer.
pub(crate) trait RaftMessage: Sized {
    /// The form that is serialised.
    type Wire: Serialize + DeserializeOwned;

    fn to_wire(&self) -> Self::Wire;

    /// Fails if a membership in the message is invalid.
    fn from_wire(wire: Self::Wire) -> Result<Self, String>;
}

pub(crate) fn encode(message: &impl RaftMessage) -> Bytes {
    encoding::encode_compact(&message.to_wire()).into()
}

pub(crate) fn decode<T: RaftMessage>(bytes: &[u8]) -> Result<T, String> {
    T::from_wire(encoding::decode(bytes).map_err(|error| error.to_string())?)
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct WireLeader {
    term: u64,
    node_id: u64,
}

impl From<LeaderId<u64, u64>> for WireLeader {
    fn from(LeaderId { term, node_id }: LeaderId<u64, u64>) -> Self {
        Self { term, node_id }
    }
}

impl From<WireLeader> for LeaderId<u64, u64> {
    fn from(WireLeader { term, node_id }: WireLeader) -> Self {
        Self { term, node_id }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct WireLogId {
    leader_id: WireLeader,
    index: u64,
}

impl From<RaftLogId> for WireLogId {
    fn from(RaftLogId { leader_id, index }: RaftLogId) -> Self {
        let leader_id = leader_id.into();
        Self { leader_id, index }
    }
}

impl From<WireLogId> for RaftLogId {
    fn from(WireLogId { leader_id, index }: WireLogId) -> Self {
        let leader_id = leader_id.into();
        Self { leader_id, index }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct WireVote {
    leader_id: WireLeader,
    committed: bool,
}

impl From<Vote> for WireVote {
    fn from(vote: Vote) -> Self {
        Self {
            leader_id: vote.leader_id.into(),
            committed: vote.committed,
        }
    }
}

impl From<WireVote> for Vote {
    fn from(wire: WireVote) -> Self {
        Self {
            leader_id: wire.leader_id.into(),
            committed: wire.committed,
        }
    }
}

impl RaftMessage for Vote {
    type Wire = WireVote;

    fn to_wire(&self) -> WireVote {
        (*self).into()
    }

    fn from_wire(wire: WireVote) -> Result<Self, String> {
        Ok(wire.into())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireEntry {
    log_id: WireLogId,
    payload: WirePayload,
}

#[derive(Serialize, Deserialize)]
enum WirePayload {
    Blank,
    Normal(Arc<Envelope>),
    Membership(Members),
}

impl RaftMessage for Entry {
    type Wire = WireEntry;

    fn to_wire(&self) -> WireEntry {
        let payload = match &self.payload {
            EntryPayload::Blank => WirePayload::Blank,
            EntryPayload::Normal(Proposed(envelope)) => WirePayload::Normal(Arc::clone(envelope)),
            EntryPayload::Membership(membership) => WirePayload::Membership(membership.into()),
        };
        let log_id = self.log_id.into();
        WireEntry { log_id, payload }
    }

    fn from_wire(wire: WireEntry) -> Result<Self, String> {
        let payload = match wire.payload {
            WirePayload::Blank => EntryPayload::Blank,
            WirePayload::Normal(envelope) => EntryPayload::Normal(Proposed(envelope)),
            WirePayload::Membership(members) => EntryPayload::Membership(members.try_into()?),
        };
        let log_id = wire.log_id.into();
        Ok(Self { log_id, payload })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireAppend {
    vote: WireVote,
    prev_log_id: Option<WireLogId>,
    entries: Vec<WireEntry>,
    leader_commit: Option<WireLogId>,
}

impl RaftMessage for AppendEntriesRequest<TypeConfig> {
    type Wire = WireAppend;

    fn to_wire(&self) -> WireAppend {
        WireAppend {
            vote: self.vote.into(),
            prev_log_id: self.prev_log_id.map(Into::into),
            entries: self.entries.iter().map(Entry::to_wire).collect(),
            leader_commit: self.leader_commit.map(Into::into),
        }
    }

    fn from_wire(wire: WireAppend) -> Result<Self, String> {
        let entries = wire.entries.into_iter().map(Entry::from_wire);
        Ok(Self {
            vote: wire.vote.into(),
            prev_log_id: wire.prev_log_id.map(Into::into),
            entries: entries.collect::<Result<_, _>>()?,
            leader_commit: wire.leader_commit.map(Into::into),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum WireAppendError {
    Conflict(WireConflict),
    HigherVote(WireVote),
}

/// The log id that the follower lacks.
#[derive(Serialize, Deserialize)]
pub(crate) struct WireConflict {
    leader_id: WireLeader,
    index: u64,
    /// Samples of the follower's log. They save the leader a search by halving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hint: Option<Vec<WireLogId>>,
}

impl RaftMessage for AppendResult<TypeConfig> {
    type Wire = Result<Option<WireLogId>, WireAppendError>;

    fn to_wire(&self) -> Self::Wire {
        let samples = |hint: &ConflictHint<TypeConfig>| {
            hint.log_ids.iter().copied().map(Into::into).collect()
        };
        match self {
            Ok(matching) => Ok(matching.map(Into::into)),
            Err(AppendError::HigherVote(vote)) => Err(WireAppendError::HigherVote((*vote).into())),
            Err(AppendError::Conflict { log_id, hint }) => {
                Err(WireAppendError::Conflict(WireConflict {
                    leader_id: log_id.leader_id.into(),
                    index: log_id.index,
                    hint: hint.as_ref().map(samples),
                }))
            }
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, String> {
        let hint =
            |ids: Vec<WireLogId>| ConflictHint::new(ids.into_iter().map(Into::into).collect());
        Ok(match wire {
            Ok(matching) => Ok(matching.map(Into::into)),
            Err(WireAppendError::HigherVote(vote)) => Err(AppendError::HigherVote(vote.into())),
            Err(WireAppendError::Conflict(conflict)) => Err(AppendError::Conflict {
                log_id: RaftLogId::new(conflict.leader_id.into(), conflict.index),
                hint: conflict.hint.map(hint),
            }),
        })
    }
}

/// A request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct WireVoteRequest {
    vote: WireVote,
    last_log_id: Option<WireLogId>,
    /// The leader that has handed over to the candidate, so that its lease need not run out first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leadership_transfer_from: Option<WireVote>,
}

impl RaftMessage for VoteRequest<TypeConfig> {
    type Wire = WireVoteRequest;

    fn to_wire(&self) -> WireVoteRequest {
        WireVoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last_log_id.map(Into::into),
            leadership_transfer_from: self.leadership_transfer_from.map(Into::into),
        }
    }

    fn from_wire(wire: WireVoteRequest) -> Result<Self, String> {
        Ok(Self {
            vote: wire.vote.into(),
            last_log_id: wire.last_log_id.map(Into::into),
            leadership_transfer_from: wire.leadership_transfer_from.map(Into::into),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireVoteResponse {
    vote: WireVote,
    vote_granted: bool,
    last_log_id: Option<WireLogId>,
}

impl RaftMessage for VoteResponse<TypeConfig> {
    type Wire = WireVoteResponse;

    fn to_wire(&self) -> WireVoteResponse {
        WireVoteResponse {
            vote: self.vote.into(),
            vote_granted: self.vote_granted,
            last_log_id: self.last_log_id.map(Into::into),
        }
    }

    fn from_wire(wire: WireVoteResponse) -> Result<Self, String> {
        Ok(Self {
            vote: wire.vote.into(),
            vote_granted: wire.vote_granted,
            last_log_id: wire.last_log_id.map(Into::into),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireSnapshotMeta {
    last_log_id: Option<WireLogId>,
    last_membership: WireMembership,
}

#[derive(Serialize, Deserialize)]
struct WireMembership {
    log_id: Option<WireLogId>,
    membership: Members,
}

impl RaftMessage for SnapshotMeta {
    type Wire = WireSnapshotMeta;

    fn to_wire(&self) -> WireSnapshotMeta {
        WireSnapshotMeta {
            last_log_id: self.last_log_id.map(Into::into),
            last_membership: WireMembership {
                log_id: self.last_membership.log_id().map(Into::into),
                membership: self.last_membership.membership().into(),
            },
        }
    }

    fn from_wire(wire: WireSnapshotMeta) -> Result<Self, String> {
        let WireMembership { log_id, membership } = wire.last_membership;
        Ok(Self {
            last_log_id: wire.last_log_id.map(Into::into),
            last_membership: StoredMembership::new(log_id.map(Into::into), membership.try_into()?),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireSnapshotResponse {
    vote: WireVote,
}

impl RaftMessage for SnapshotResponse<TypeConfig> {
    type Wire = WireSnapshotResponse;

    fn to_wire(&self) -> WireSnapshotResponse {
        let vote = self.vote.into();
        WireSnapshotResponse { vote }
    }

    fn from_wire(wire: WireSnapshotResponse) -> Result<Self, String> {
        Ok(Self::new(wire.vote.into()))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireTransfer {
    from_leader: WireVote,
    to_node_id: u64,
    last_log_id: Option<WireLogId>,
}

impl RaftMessage for TransferLeaderRequest<TypeConfig> {
    type Wire = WireTransfer;

    fn to_wire(&self) -> WireTransfer {
        WireTransfer {
            from_leader: (*self.from_leader()).into(),
            to_node_id: *self.to_node_id(),
            last_log_id: self.last_log_id().copied().map(Into::into),
        }
    }

    fn from_wire(wire: WireTransfer) -> Result<Self, String> {
        let last = wire.last_log_id.map(Into::into);
        Ok(Self::new(wire.from_leader.into(), wire.to_node_id, last))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum WireTransferError {
    VoteChanged {
        expected: WireVote,
        actual: WireVote,
    },
    LogNotFlushed {
        expected: Option<WireLogId>,
        actual: Option<WireLogId>,
    },
}

impl RaftMessage for TransferLeaderResponse<TypeConfig> {
    type Wire = Result<(), WireTransferError>;

    fn to_wire(&self) -> Self::Wire {
        self.clone().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                let (expected, actual) = (expected.into(), actual.into());
                WireTransferError::VoteChanged { expected, actual }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                WireTransferError::LogNotFlushed { expected, actual }
            }
        })
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, String> {
        Ok(wire.map_err(|error| match error {
            WireTransferError::VoteChanged { expected, actual } => {
                let (expected, actual) = (expected.into(), actual.into());
                TransferLeaderError::VoteChanged { expected, actual }
            }
            WireTransferError::LogNotFlushed { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                TransferLeaderError::LogNotFlushed { expected, actual }
            }
        }))
    }
}
