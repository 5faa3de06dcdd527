//! The error type of the cluster layer.

use std::time::Duration;

use domain::NodeId;
use domain::primitives::encoding;
use failover_rules::promise::PromiseError;
use serde::de::DeserializeOwned;
use tonic::Status;

use crate::cluster::membership::rollback::RolledBack;
use crate::replication::transport::peers::BadAddress;
use crate::replication::{line, machine};
use crate::storage::{identity, image, store};

/// The reason why a node failed to start, or an operation on it failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configured node number is out of range: it must be above 0 and below `NODE_SLOTS`.
    #[error("{0} is not a valid node number: check the node's configuration")]
    InvalidSlot(NodeId),
    /// The cluster's initial configuration (its bootstrap record) is invalid.
    #[error("the cluster's bootstrap record is invalid: {0}")]
    Founding(String),
    /// The data folder belongs to another node or cluster.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The data folder was replaced by an older copy, so it lacks writes that the peers have seen.
    #[error(transparent)]
    RolledBack(#[from] RolledBack),
    /// The store is damaged, or another process uses it.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A snapshot or genesis is damaged, or is not the expected one.
    #[error(transparent)]
    Image(#[from] image::Error),
    /// A line's state, snapshots or audit trail are damaged.
    #[error(transparent)]
    Machine(#[from] machine::Error),
    /// A peer's address is invalid.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// An operation on a line failed.
    #[error(transparent)]
    Line(#[from] line::Error),
    /// A step of a promotion failed, such as freezing a node or accepting the operators' signed
    /// order.
    #[error("{0}")]
    Promotion(String),
    /// A node has already accepted a different promotion order for the same epoch.
    #[error("node {node} has accepted another promotion order for epoch {epoch}")]
    ConflictingOrder {
        /// The node that accepted the other order.
        node: NodeId,
        /// The epoch of both orders.
        epoch: u64,
    },
    /// An audit trail is damaged, or could not be read, written or copied.
    #[error("{0}")]
    AuditTrail(String),
    /// This node lacks audit records, or so does every reachable peer.
    #[error("{0}")]
    RecordsMissing(String),
    /// A line's log could not be written to an export file.
    #[error("{0}")]
    LogExport(String),
    /// A session's evidence cannot be built yet.
    #[error("{0}")]
    EvidenceUnavailable(String),
    /// The operation conflicts with a branch that this node runs, has refused or has voted for.
    #[error("{0}")]
    BranchConflict(String),
    /// A session could not be opened without the primary.
    #[error("{0}")]
    OpeningRefused(String),
    /// A branch's lease could not be renewed or ended.
    #[error("{0}")]
    LeaseRefused(String),
    /// A peer was unreachable, refused a request, or sent an unusable response.
    #[error("{0}")]
    PeerRequest(String),
    /// Too few nodes are reachable, or have confirmed a step of a session.
    #[error("{0}")]
    TooFewNodes(String),
    /// An automatic step of a session was rejected, or not granted.
    #[error("{0}")]
    StepRejected(String),
    /// A file system operation failed.
    #[error(transparent)]
    File(#[from] std::io::Error),
}

impl From<PromiseError> for Error {
    fn from(error: PromiseError) -> Self {
        Self::Promotion(error.to_string())
    }
}

/// Runs blocking work outside the async worker threads.
pub(crate) async fn blocking<T, F>(work: F) -> Result<T, Error>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, Error> + Send + 'static,
{
    crate::runtime::blocking::run(work).await?
}

/// Decodes a field of a peer's response. On failure, `to_error` turns the message into an `Error`.
pub(crate) fn decode_response<T: DeserializeOwned>(
    node: NodeId,
    bytes: &[u8],
    to_error: fn(String) -> Error,
) -> Result<T, Error> {
    let why = |error| format!("cannot decode the response of node {node}: {error}");
    encoding::decode(bytes).map_err(|error| to_error(why(error)))
}

/// Awaits a peer's response for at most `limit`. On failure or timeout, `to_error` turns the
/// message into an `Error`.
pub(crate) async fn await_response<T>(
    node: NodeId,
    limit: Duration,
    response: impl Future<Output = Result<tonic::Response<T>, Status>>,
    to_error: fn(String) -> Error,
) -> Result<T, Error> {
    match tokio::time::timeout(limit, response).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(to_error(format!("node {node}: {}", status.message()))),
        Err(_) => Err(to_error(format!("node {node} took too long to respond"))),
    }
}
