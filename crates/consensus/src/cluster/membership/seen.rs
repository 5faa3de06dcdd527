//! Records which nodes have held log entries.
//!
//! Such a node must not rejoin under its id with an empty disk, because its votes are lost. The list
//! is stored on disk so that it survives a restart of this node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use domain::NodeId;

use crate::cluster::membership::Membership;
use crate::cluster::{Error, blocking};
use crate::runtime::locks::lock;
use crate::storage::identity;

const FILE: &str = "seen";
const CONTEXT: &[u8] = b"seen";

/// The ids of the nodes that have held log entries. Ids are never reused, so none is removed. The
/// set grows only through membership changes, which need two operators.
#[derive(Debug)]
pub(crate) struct SeenNodes {
    file: PathBuf,
    nodes: Mutex<BTreeSet<NodeId>>,
}

impl SeenNodes {
    /// Reads the set from disk. Blocks.
    ///
    /// # Errors
    /// Disk errors, and `Damaged`.
    pub(crate) fn read(data: &Path) -> Result<Self, Error> {
        let file = data.join(FILE);
        let nodes = identity::read_record(&file, CONTEXT)?.unwrap_or_default();
        Ok(Self {
            file,
            nodes: Mutex::new(nodes),
        })
    }
}

impl Membership {
    /// Whether `node` is known to have held log entries: it is in the stored set, or has
    /// acknowledged entries to this node.
    #[must_use]
    pub fn has_seen(&self, node: NodeId) -> bool {
        lock(&self.seen.nodes).contains(&node) || self.replicated_nodes().any(|peer| peer == node)
    }

    /// The nodes that have acknowledged main-line entries to this node as the leader.
    fn replicated_nodes(&self) -> impl Iterator<Item = NodeId> {
        let replication = self.local.main().group().replication().into_iter();
        replication.filter_map(|(node, upto)| upto.map(|_| node))
    }

    /// Stores the ids of the nodes that have reported or acknowledged entries.
    ///
    /// # Errors
    /// Disk errors. The set is then unchanged.
    pub(crate) async fn record_seen(&self) -> Result<(), Error> {
        let mut nodes = lock(&self.seen.nodes).clone();
        let known = nodes.len();
        nodes.extend(self.local.peers().other_ids().filter(|node| {
            self.monitor.report(*node).is_some_and(|status| {
                let mut lines = status.lines.iter();
                status.node == node.0 && lines.any(|line| line.applied.is_some())
            })
        }));
        nodes.extend(self.replicated_nodes());
        if nodes.len() == known {
            return Ok(());
        }
        let (file, kept) = (self.seen.file.clone(), nodes.clone());
        blocking(move || Ok(identity::write_record(&file, CONTEXT, &kept)?)).await?;
        *lock(&self.seen.nodes) = nodes;
        Ok(())
    }
}
