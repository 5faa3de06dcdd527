//! The `identity` file, which records the cluster and node that own a data folder. It is written at
//! first use, and checked at every start before anything else in the folder is read.

use std::io::{self, BufReader, BufWriter};
use std::path::{Path, PathBuf};

use domain::primitives::encoding;
use domain::{ClusterId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::storage::files::File;
use crate::storage::frame::{self, NewerVersion, Next, Unreadable};
use crate::storage::layout;

const FILE: &str = "identity";
const CONTEXT: &[u8] = b"identity";

/// The remedy for a damaged data folder.
pub(super) const REPLACE_NODE: &str = "restore this node from its peers: move its data folder \
    away, start it, and run tidemark node replace. If the primary has no quorum without it, promote \
    the other centre or restore a backup first";

/// Why this node cannot use the data folder.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The folder belongs to another node or cluster.
    #[error(
        "data folder {folder} belongs to node {found_node} of cluster {found_cluster}, not to node {node} of cluster {cluster}: choose another folder"
    )]
    WrongOwner {
        /// The data folder.
        folder: PathBuf,
        /// The cluster that owns the folder.
        found_cluster: ClusterId,
        /// The node that owns the folder.
        found_node: NodeId,
        /// The cluster of the starting node.
        cluster: ClusterId,
        /// The id of the starting node.
        node: NodeId,
    },
    /// The file is corrupt.
    #[error("{file} is damaged: {why}; {REPLACE_NODE}")]
    Damaged {
        /// The file's path.
        file: PathBuf,
        /// A description of the damage.
        why: String,
    },
    /// A newer tidemark version wrote the file.
    #[error("{file}: {source}")]
    NewerVersion {
        /// The file's path.
        file: PathBuf,
        /// The part that this version cannot read.
        source: NewerVersion,
    },
    /// A file system operation failed.
    #[error("{file}: {source}")]
    File {
        /// The file's path.
        file: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    cluster: ClusterId,
    /// Stored under the name `owner`, on purpose. Releases up to 0.2.0 require the name `node`, so
    /// they reject the folder. They cannot read its log format, and would otherwise start with an
    /// empty log.
    #[serde(rename = "owner", alias = "node")]
    node: NodeId,
}

/// Rewrites the identity in the current format, which earlier releases refuse. Blocks.
#[cfg(not(feature = "simulation"))]
pub(crate) fn upgrade(data: &Path) -> Result<(), Error> {
    let file = data.join(FILE);
    let found = read_record::<Identity>(&file, CONTEXT)?;
    found.map_or(Ok(()), |identity| write_record(&file, CONTEXT, &identity))
}

/// Returns the node that owns the data folder, or `None` if it is unclaimed. Blocks.
///
/// # Errors
/// `Damaged`, or a file system error.
pub fn owner(data: &Path) -> Result<Option<NodeId>, Error> {
    let found = read_record::<Identity>(&data.join(FILE), CONTEXT)?;
    Ok(found.map(|identity| identity.node))
}

/// Claims an unclaimed data folder for this node, or checks that this node already owns it.
///
/// # Errors
/// `WrongOwner` if another node or cluster owns it; otherwise a read or write error.
pub fn claim(data: &Path, cluster: ClusterId, node: NodeId) -> Result<(), Error> {
    let file = data.join(FILE);
    let mine = Identity { cluster, node };
    match read_record::<Identity>(&file, CONTEXT)? {
        Some(found) if found == mine => Ok(()),
        Some(found) => Err(Error::WrongOwner {
            folder: data.to_owned(),
            found_cluster: found.cluster,
            found_node: found.node,
            cluster,
            node,
        }),
        None => write_record(&file, CONTEXT, &mine),
    }
}

/// Reads a small file that holds one record. Returns `None` if the file does not exist. Blocks.
pub(crate) fn read_record<T: DeserializeOwned>(
    file: &Path,
    context: &[u8],
) -> Result<Option<T>, Error> {
    let at = |source| Error::File {
        file: file.to_owned(),
        source,
    };
    let unreadable = |why: Unreadable| {
        let file = file.to_owned();
        match why {
            Unreadable::Damaged(why) => Error::Damaged { file, why },
            Unreadable::NewerVersion(source) => Error::NewerVersion { file, source },
        }
    };
    let open = match File::open(file) {
        Ok(open) => open,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(at(error)),
    };
    match frame::read(&mut BufReader::new(open), context).map_err(at)? {
        Next::Payload(payload) => frame::decode(&payload).map(Some).map_err(unreadable),
        Next::End | Next::Torn => {
            let why = "it is cut short".to_owned();
            Err(unreadable(Unreadable::Damaged(why)))
        }
        Next::Unreadable(why) => Err(unreadable(why)),
    }
}

/// Atomically and durably writes or replaces a small file that holds one record. Blocks.
pub(crate) fn write_record<T: Serialize>(
    file: &Path,
    context: &[u8],
    record: &T,
) -> Result<(), Error> {
    let write = || {
        file.parent().map_or(Ok(()), layout::create_folder)?;
        let new = file.with_extension("new");
        let mut out = BufWriter::new(File::create(&new)?);
        frame::write(&mut out, context, &encoding::encode(record))?;
        out.into_inner()
            .map_err(io::IntoInnerError::into_error)?
            .sync_all()?;
        layout::rename(&new, file)
    };
    write().map_err(|source| Error::File {
        file: file.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sample;

    #[test]
    fn data_folder_of_another_cluster_or_node_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let cluster = ClusterId([7; 16]);
        claim(folder.path(), cluster, NodeId(1)).unwrap();
        claim(folder.path(), cluster, NodeId(1)).unwrap();
        for (cluster, node) in [(ClusterId([8; 16]), 1), (cluster, 2)] {
            assert!(matches!(
                claim(folder.path(), cluster, NodeId(node)),
                Err(Error::WrongOwner { .. })
            ));
        }
    }

    #[test]
    fn damaged_identity_file_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        claim(folder.path(), ClusterId([7; 16]), NodeId(1)).unwrap();
        let file = folder.path().join("identity");
        let mut bytes = std::fs::read(&file).unwrap();
        if let Some(last) = bytes.last_mut() {
            *last ^= 1;
        }
        std::fs::write(&file, bytes).unwrap();
        assert!(matches!(
            claim(folder.path(), ClusterId([7; 16]), NodeId(1)),
            Err(Error::Damaged { .. })
        ));
    }

    #[test]
    fn node_identity_file_from_a_newer_version_is_reported_as_newer_and_not_as_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let mine = Identity {
            cluster: ClusterId([7; 16]),
            node: NodeId(1),
        };
        let mine = encoding::encode(&mine);
        let mut other = Vec::new();
        frame::write(&mut other, CONTEXT, &sample::with_unknown(&mine, "owner")).unwrap();
        for later in [sample::newer_version_frame(CONTEXT, &mine), other] {
            std::fs::write(folder.path().join(FILE), later).unwrap();
            let error = owner(folder.path()).unwrap_err();
            assert!(matches!(error, Error::NewerVersion { .. }), "{error}");
            assert!(sample::reports_newer_version(&error.to_string()));
        }
    }
}
