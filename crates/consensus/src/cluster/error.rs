//! The error type of the cluster layer.

use std::time::Duration;

use domain::NodeId;
use tonic::Status;

use crate::cluster::membership::rollback::RolledBack;
use crate::replication::transport::peers::BadAddress;
use crate::replication::{line, machine};
use crate::storage::{identity, image, store};

/// Why a node cannot start, or cannot do what was asked of it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// What is no place for a node.
    #[error("{0} is not a valid node number: check the node's configuration")]
    NoPlace(NodeId),
    /// No cluster can be founded from the founding record.
    #[error("the cluster's bootstrap record is invalid: {0}")]
    Founding(String),
    /// The data folder is another node's or cluster's.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The data folder is an older copy.
    #[error(transparent)]
    RolledBack(#[from] RolledBack),
    /// The store is damaged, or in use.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A snapshot or genesis is damaged, or another one.
    #[error(transparent)]
    Image(#[from] image::Error),
    /// A line's state, snapshots or audit trail are damaged.
    #[error(transparent)]
    Machine(#[from] machine::Error),
    /// A peer's address is none.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// A line.
    #[error(transparent)]
    Line(#[from] line::Error),
    /// A promise or a certificate cannot be taken.
    #[error("{0}")]
    Promotion(String),
    /// A node has accepted another certificate for the same epoch before.
    #[error("node {node} has accepted another promotion order for epoch {epoch}")]
    OtherCertificate {
        /// The node.
        node: NodeId,
        /// The epoch.
        epoch: u64,
    },
    /// A branch cannot be started, fetched or summed up.
    #[error("{0}")]
    Branch(String),
    /// The file system.
    #[error(transparent)]
    File(#[from] std::io::Error),
}

/// Runs something that blocks, off the threads that must not.
pub(crate) async fn blocking<T, F>(work: F) -> Result<T, Error>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, Error> + Send + 'static,
{
    crate::runtime::blocking::run(work).await?
}

/// What a node's answer comes to within this time.
pub(crate) async fn answered<T>(
    node: NodeId,
    limit: Duration,
    answer: impl Future<Output = Result<tonic::Response<T>, Status>>,
    refused: fn(String) -> Error,
) -> Result<T, Error> {
    match tokio::time::timeout(limit, answer).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(refused(format!("node {node}: {}", status.message()))),
        Err(_) => Err(refused(format!("node {node} took too long to respond"))),
    }
}
