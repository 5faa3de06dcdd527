//! Errors that prevent a node from starting, and faults that stop a running one.

use std::path::{Path, PathBuf};

use consensus::replication::line;
use consensus::runtime::tasks::TaskFailure;
use domain::{LineId, NodeId};

use crate::admission::hashing;
use crate::mail;
use crate::transport::listener;

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A setting cannot be used on this machine.
    #[error("{key}: {problem}")]
    Setting {
        /// The setting's key in `node.toml`.
        key: String,
        /// A description of the problem.
        problem: String,
    },
    /// The bootstrap file (`founding.json`) is malformed.
    #[error(
        "{path} is not a valid founding file: {source}; use the founding.json that tidemark init wrote"
    )]
    Founding {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        source: serde_json::Error,
    },
    /// The key file is malformed.
    #[error("{path}: {source}")]
    KeyFile {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        source: Box<custody::Error>,
    },
    /// The key file is wrapped, and `unwrap_with` is not set or does not open it.
    #[error("cannot unwrap {path} (see unwrap_with in node.toml): {source}")]
    Unwrap {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        source: Box<custody::Error>,
    },
    /// The bootstrap file differs from the one that the cluster was initialised with.
    #[error(
        "{path} is not the founding file of this cluster; use the file that tidemark init wrote"
    )]
    OtherFounding {
        /// The file's path.
        path: PathBuf,
    },
    /// The cluster was restored from a backup, and the file with its initial state is missing or
    /// does not match.
    #[error("{0}: restore into a new folder, or copy it from another node of this cluster")]
    Base(#[source] consensus::storage::image::Error),
    /// The cluster was restored from a backup, and a newer version of tidemark wrote the file with
    /// its initial state.
    #[error(transparent)]
    NewerBase(consensus::storage::image::Error),
    /// The key file does not match the cluster's keys, or the key fingerprints that this node saved
    /// earlier.
    #[error(
        "{path}: {source} (compared with the keys recorded in {known}); copy the key file from another node"
    )]
    Keys {
        /// The key file's path.
        path: PathBuf,
        /// The folder that holds the expected key fingerprints. The fault may lie there rather than
        /// in the key file.
        known: PathBuf,
        /// The cause.
        source: credential::keys::keyring::Error,
    },
    /// The card trust anchors cannot be used.
    #[error("{path}: {source}")]
    Cards {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        source: credential::pki::card::Error,
    },
    /// A listener cannot start.
    #[error(transparent)]
    Listener(#[from] listener::Error),
    /// The data folder or one of its lines cannot be opened.
    #[error(transparent)]
    Node(#[from] consensus::cluster::node::Error),
    /// The node's audit trail of reads cannot be opened.
    #[error(transparent)]
    Reads(#[from] consensus::storage::audit::Error),
    /// The hashing threads cannot start.
    #[error(transparent)]
    Hashing(#[from] hashing::Error),
    /// The mail configuration is invalid.
    #[error(transparent)]
    Mail(#[from] mail::Error),
    /// A catalogue of texts cannot be used.
    #[error("texts: {0}")]
    Texts(#[from] texts::CatalogueError),
    /// The list of breached passwords cannot be used.
    #[error(transparent)]
    Breached(#[from] credential::password::breached::Error),
}

impl Error {
    pub(super) fn read(path: impl AsRef<Path>, source: std::io::Error) -> Self {
        let path = path.as_ref().to_owned();
        Self::Read { path, source }
    }

    /// Whether a token rejected the PIN. Starting again with the same PIN could lock the token.
    #[must_use]
    pub fn is_pin_rejected(&self) -> bool {
        matches!(self, Self::Unwrap { source, .. } if source.is_pin_rejected())
    }

    /// Whether another node, possibly one that is still stopping, holds the data folder.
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

/// A fatal fault in a running node. The node must be restarted.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// A line's Raft engine has stopped.
    #[error("{line} has stopped: {source}; fix the cause and restart the node")]
    Line {
        /// The stopped line.
        line: LineId,
        /// The cause.
        source: line::Error,
    },
    /// The cluster that this node joined was initialised from a different bootstrap file
    /// (`founding.json`).
    #[error(
        "this node's founding file differs from the cluster's; copy founding.json from another node and restart"
    )]
    Founding,
    /// This node has been replaced, and the main line has given its node number a new id. On
    /// restart, the node discards its data and rejoins under that id.
    #[error(
        "this node was replaced and is now node {0}; when restarted, it discards its data and rejoins"
    )]
    Replaced(NodeId),
    /// The data folder has been replaced by an older copy of itself.
    #[error(transparent)]
    RolledBack(consensus::cluster::membership::rollback::RolledBack),
    /// The cluster uses a key that is missing from this node's key file, or differs there.
    #[error(transparent)]
    Keys(credential::keys::keyring::Error),
    /// The background verification found damage in an audit trail that the node writes to.
    #[error(transparent)]
    Audit(consensus::storage::audit::Error),
    /// A background task or a listener has died.
    #[error(transparent)]
    Task(TaskFailure),
}
