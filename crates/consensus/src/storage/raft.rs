//! The openraft type configuration, and conversion between its log ids and ours.
//!
//! Other crates never see openraft types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use domain::{Envelope, LogId, Outcome};
use openraft::impls::leader_id_adv::LeaderId;
use serde::{Deserialize, Serialize};

#[cfg(not(feature = "simulation"))]
type Runtime = openraft_rt_tokio::TokioRuntime;
#[cfg(feature = "simulation")]
type Runtime = crate::simulated::Runtime;

openraft::declare_raft_types!(
    /// The openraft type configuration.
    pub TypeConfig:
        D = Proposed,
        R = ApplyResult,
        NodeId = u64,
        Node = Peer,
        AsyncRuntime = Runtime,
);

/// An instant of openraft's clock.
pub(crate) type Instant = openraft::alias::InstantOf<TypeConfig>;

/// The current time of openraft's clock.
pub(crate) fn now() -> Instant {
    <TypeConfig as openraft::type_config::TypeConfigExt>::now()
}

/// A log entry's payload: a command with its time and actor. The `Arc` makes entries cheap to copy.
#[derive(Debug, Clone, PartialEq)]
pub struct Proposed(pub Arc<Envelope>);

impl From<Envelope> for Proposed {
    fn from(envelope: Envelope) -> Self {
        Self(Arc::new(envelope))
    }
}

impl fmt::Display for Proposed {
    /// Omits the content on purpose: openraft logs this text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "envelope at {}", self.0.at.0)
    }
}

/// The result of applying an entry: its command's outcome, or `None` for openraft's blank and
/// membership entries.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApplyResult(pub Option<Outcome>);

/// A member of a line's Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The `host:port` address of its peer service.
    pub address: String,
    /// The centre that it belongs to.
    pub centre: String,
}

/// A log entry of openraft.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// A log id of openraft.
pub type RaftLogId = openraft::alias::LogIdOf<TypeConfig>;
/// A vote of openraft.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// The membership of a Raft group.
pub type Membership = openraft::Membership<u64, Peer>;
/// A membership with the id of the log entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// openraft's snapshot metadata.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// openraft's snapshot metadata, together with the snapshot file.
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, crate::storage::snapshot::File>;

/// Converts an openraft log id to a tidemark log id.
#[must_use]
pub fn log_id(id: &RaftLogId) -> LogId {
    LogId {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

/// Converts a tidemark log id to an openraft log id.
#[must_use]
pub fn raft_log_id(id: LogId) -> RaftLogId {
    RaftLogId {
        leader_id: LeaderId {
            term: id.term,
            node_id: id.node,
        },
        index: id.index,
    }
}

/// A membership as it is stored and sent. A separate type keeps both formats independent of openraft.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The voters; two sets while a change is under way.
    pub configs: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    pub nodes: BTreeMap<u64, Peer>,
}

impl From<&Membership> for Members {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership
                .nodes()
                .map(|(id, peer)| (*id, peer.clone()))
                .collect(),
        }
    }
}

impl TryFrom<Members> for Membership {
    type Error = String;

    fn try_from(members: Members) -> Result<Self, String> {
        // openraft's initial, empty membership has no voter set, and its constructor rejects that.
        if members.configs.is_empty() && members.nodes.is_empty() {
            return Ok(Self::default());
        }
        Self::new(members.configs, members.nodes).map_err(|error| error.to_string())
    }
}
