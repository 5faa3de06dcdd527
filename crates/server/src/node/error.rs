//! Errors that prevent a node from starting, and faults that stop a running one.

use std::path::PathBuf;

use consensus::replication::line;
use consensus::runtime::tasks::TaskFailure;
use domain::{LineId, NodeId};

use crate::admission::hashing;
use crate::mail;
use crate::transport::{listener, method_table};

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A setting cannot be used on this machine.
    #[error("{key}: {problem}")]
    Setting {
        /// Its key in `node.toml`.
        key: String,
        /// Why.
        problem: String,
    },
    /// The founding file is none.
    #[error(
        "{path} is not a valid founding file: {source}; use the founding.json that tidemark init wrote"
    )]
    Founding {
        /// Which file.
        path: PathBuf,
        /// The cause.
        source: serde_json::Error,
    },
    /// The key file is none.
    #[error("{path}: {source}")]
    KeyFile {
        /// Which file.
        path: PathBuf,
        /// The cause.
        source: credential::keys::key_file::Malformed,
    },
    /// The founding record is another than the cluster was founded from.
    #[error(
        "{path} is not the founding file of this cluster; use the file that tidemark init wrote"
    )]
    OtherFounding {
        /// Which file.
        path: PathBuf,
    },
    /// The image that the cluster was restored from is missing, or is another one.
    #[error("{0}: restore into a new folder, or copy it from another node of this cluster")]
    Base(#[source] consensus::storage::image::Error),
    /// The image that the cluster was restored from was written by a newer version.
    #[error(transparent)]
    LaterBase(consensus::storage::image::Error),
    /// The key file is not the cluster's, or not the one that the node was first started with.
    #[error(
        "{path}: {source} (compared with the keys recorded in {known}); copy the key file from another node"
    )]
    Keys {
        /// Which file.
        path: PathBuf,
        /// The file that it was compared with, which may be the damaged one.
        known: PathBuf,
        /// The cause.
        source: credential::keys::keyring::Error,
    },
    /// The cards' anchors cannot be used.
    #[error("{path}: {source}")]
    Cards {
        /// Which file.
        path: PathBuf,
        /// The cause.
        source: credential::pki::card::Error,
    },
    /// A listener.
    #[error(transparent)]
    Listener(#[from] listener::Error),
    /// The data folder or a line in it.
    #[error(transparent)]
    Node(#[from] consensus::cluster::node::Error),
    /// The trail of what is read here.
    #[error(transparent)]
    Reads(#[from] consensus::storage::audit::Error),
    /// The hashing threads.
    #[error(transparent)]
    Hashing(#[from] hashing::Error),
    /// The outbox.
    #[error(transparent)]
    Mail(#[from] mail::Error),
    /// The list of stolen passwords.
    #[error(transparent)]
    Breached(#[from] credential::password::breached::Error),
    /// A fault in the protos.
    #[error(transparent)]
    Table(#[from] method_table::Error),
    /// A fault in the protos.
    #[error("cannot start gRPC reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

impl Error {
    /// Whether another node, or what is left of one, still holds the data folder.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(
            self,
            Self::Node(consensus::cluster::node::Error::Store(
                consensus::storage::store::Error::InUse { .. }
            ))
        )
    }
}

/// Why a node that runs can do no more what it is there for. Only a new start helps.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// A line's engine has ended.
    #[error("{line} has stopped: {source}; fix the cause and restart the node")]
    Line {
        /// Which line.
        line: LineId,
        /// Why.
        source: line::Error,
    },
    /// The node joined a cluster whose founding record differs from its own.
    #[error(
        "this node's founding file differs from the cluster's; copy founding.json from another node and restart"
    )]
    Founding,
    /// The main line has another id for this node's place: what was on its disk is given up, and it
    /// comes back under that one when it is started again.
    #[error(
        "this node was replaced and is now node {0}; when restarted, it discards its data and rejoins"
    )]
    AnotherLife(NodeId),
    /// The data folder is an older copy.
    #[error(transparent)]
    RolledBack(consensus::cluster::membership::rollback::RolledBack),
    /// The cluster uses a key that the node does not hold: its key file is not that of the others.
    #[error(transparent)]
    Keys(credential::keys::keyring::Error),
    /// The background verification found damage in an audit trail that the node writes to.
    #[error(transparent)]
    Audit(consensus::storage::audit::Error),
    /// A background task or a listener has died.
    #[error(transparent)]
    Task(TaskFailure),
}
