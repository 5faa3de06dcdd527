//! Stops a node whose data folder was replaced by an older copy, such as a restored VM snapshot.
//!
//! Such a node has forgotten votes, acknowledged entries and its part in any promotion. As a voter
//! it could vote twice in a term, or elect a leader that lacks committed entries. As a learner it
//! would be counted as holding data that it lacks, so writes would wrongly seem protected. It
//! therefore never catches up under its old id: it stops, and operators replace it like a node with
//! a lost disk.
//!
//! Nothing in the folder shows that it is old, so the evidence comes from peers' status reports:
//!
//! - Every node remembers the highest count of durable write batches that each peer has reported.
//! - A leader reports the last entry that each member acknowledged. This covers the last second,
//!   which the counts miss.
//!
//! After the node starts, it holds back incoming Raft messages until it has compared these reports
//! with its folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use domain::NodeId;
use proto::peer::v1 as peer;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use crate::cluster::{Error, Node, blocking};
use crate::replication::{Line, Peers, wire};
use crate::runtime::locks::lock;
use crate::storage::identity;
use crate::storage::raft::Vote;
use crate::storage::store::Disk;

/// The file that keeps a node from starting again once its data folder is known to be an older
/// copy.
pub(crate) const MARKER: &str = "rolled-back";
const PROGRESS: &str = "peer-progress";
/// How often the peers' counts of durable writes are saved to disk, while they change.
const SAVE_EVERY: Duration = Duration::from_secs(2);
/// How long a peer's Raft messages are held back until its status report arrives. The wait is
/// limited, because the link may work in one direction only.
const ADMIT_WITHIN: Duration = Duration::from_secs(2);

/// A node's data folder is older than the state that its peers have seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the data folder of node {node} is an older copy, such as a restored snapshot: node {witness} \
     has seen writes that it lacks. It may have lost votes and acknowledged entries, so it cannot \
     rejoin under this id. Run tidemark node replace {node}, then start it again"
)]
pub struct RolledBack {
    /// The node with the older copy.
    pub node: NodeId,
    /// The peer whose status report revealed that the folder is an older copy.
    pub witness: NodeId,
}

impl RolledBack {
    /// Reads the file in which an earlier run recorded that this folder is an older copy. Blocks.
    pub(crate) fn read(data: &Path) -> Result<Option<Self>, identity::Error> {
        identity::read_record(&data.join(MARKER), MARKER.as_bytes())
    }
}

/// Remembers how many writes each peer has stored, and whether this node's own data folder was
/// found to be an older copy.
#[derive(Debug)]
pub(crate) struct RollbackGuard {
    /// The highest count of durable write batches that each peer has reported.
    progress: Mutex<BTreeMap<NodeId, u64>>,
    check: watch::Sender<RollbackCheck>,
    /// When each peer first sent a Raft message.
    first_contact: Mutex<BTreeMap<NodeId, Instant>>,
}

#[derive(Debug, Default)]
struct RollbackCheck {
    /// The peers whose status reports have been compared with this data folder since the node
    /// started.
    compared: BTreeSet<NodeId>,
    found: Option<RolledBack>,
}

impl RollbackGuard {
    /// Reads the saved count of each peer's durable write batches. Blocks.
    pub(crate) fn open(disk: &Disk) -> Result<Self, Error> {
        let saved = identity::read_record(&disk.data().join(PROGRESS), PROGRESS.as_bytes())?;
        Ok(Self {
            progress: Mutex::new(saved.unwrap_or_default()),
            check: watch::Sender::default(),
            first_contact: Mutex::default(),
        })
    }

    pub(crate) fn found(&self) -> Option<RolledBack> {
        self.check.borrow().found
    }

    /// The highest count of write batches seen from each current member, for this node's status
    /// report.
    pub(crate) fn peer_progress(&self, peers: &Peers) -> Vec<peer::StoreProgress> {
        let members = peers.all();
        let progress = lock(&self.progress);
        let progress_of = |node: NodeId| {
            Some(peer::StoreProgress {
                node: node.0,
                batches: *progress.get(&node)?,
            })
        };
        members
            .iter()
            .filter_map(|at| progress_of(at.node))
            .collect()
    }

    /// Records a peer's count of durable write batches, and returns whether it rose.
    fn record(&self, report: &peer::GetNodeStatusResponse) -> bool {
        // Skip a node that has applied nothing, because it may still rejoin with an empty disk.
        if report.lines.iter().all(|line| line.applied.is_none()) {
            return false;
        }
        let mut progress = lock(&self.progress);
        let highest = progress.entry(NodeId(report.node)).or_default();
        let rose = report.store_batches > *highest;
        *highest = report.store_batches.max(*highest);
        rose
    }
}

/// The last entry that each member has acknowledged, if this node leads the line.
pub(crate) fn acknowledged(line: &Line) -> Vec<peer::AcknowledgedEntry> {
    let members = line.group().replication().into_iter();
    members
        .map(|(node, entry)| peer::AcknowledgedEntry {
            node: node.0,
            entry: entry.map(wire::log_id),
        })
        .collect()
}

/// Holds a Raft message back until its sender's status report has been compared with this node's
/// data folder. Fails if the folder is an older copy.
pub(crate) async fn admit(node: &Node, vote: &Vote) -> Result<(), Status> {
    let guard = &node.rollback();
    let sender = NodeId(vote.leader_id.node_id);
    if !node.disk.opened_empty() {
        let first = *lock(&guard.first_contact)
            .entry(sender.slot())
            .or_insert_with(Instant::now);
        let mut check = guard.check.subscribe();
        let compared =
            check.wait_for(|check| check.found.is_some() || check.compared.contains(&sender));
        let _in_time = tokio::time::timeout_at(first + ADMIT_WITHIN, compared)
            .await
            .is_ok();
    }
    match guard.found() {
        Some(found) => Err(Status::failed_precondition(found.to_string())),
        None => Ok(()),
    }
}

/// Checks whether the peers' latest status reports show this node's data folder to be an older
/// copy.
pub(crate) fn detect(node: &Node) -> Option<RolledBack> {
    let found = node.rollback().found();
    found.or_else(|| compare(node, &node.monitor().reports()))
}

fn compare(node: &Node, reports: &[peer::GetNodeStatusResponse]) -> Option<RolledBack> {
    let (_, last) = node.main().inner.shared.log().bounds();
    if last.is_none() && node.is_empty_bootstrap_node() {
        // If the node that bootstraps the cluster has an empty log, it refuses Raft messages
        // anyway, and waits to be replaced (`join`).
        return None;
    }
    let witness = reports.iter().find(|report| {
        let mut lines = node.running_lines();
        let own = report
            .peer_progress
            .iter()
            .find(|entry| entry.node == node.id().0);
        own.is_some_and(|own| own.batches > node.disk.batches())
            || lines.any(|line| lacks_acknowledged_entry(&line, node.id(), report))
    })?;
    Some(RolledBack {
        node: node.id(),
        witness: NodeId(witness.node),
    })
}

fn lacks_acknowledged_entry(line: &Line, me: NodeId, report: &peer::GetNodeStatusResponse) -> bool {
    let named = Some(line.wire_ref());
    let statuses = report.lines.iter().filter(|status| status.line == named);
    let mut acknowledged = statuses.flat_map(|status| &status.acknowledged);
    let own = acknowledged.find(|member| member.node == me.0);
    let Some(entry) = own.and_then(|own| own.entry).map(wire::read_log_id) else {
        return false;
    };
    let log = line.inner.shared.log();
    let (purged, last) = log.bounds();
    let last = last.max(purged).max(*line.applied().borrow());
    // A missing entry proves nothing if a later leader truncated it. This node stores its vote for
    // that leader before truncating, so read the vote after the log. A branch that was just deleted
    // has no log either, so the line must be running.
    last < Some(entry)
        && log.voted_for() <= Some((entry.term, entry.node))
        && line.running().is_ok()
}

/// Checks every status report for signs that this data folder is an older copy, and records the
/// peers' write counts. Runs for as long as the node does.
pub(crate) async fn watch(node: Node) {
    let guard = &node.rollback();
    let mut status_changes = node.monitor().statuses().watch();
    if !node.disk.opened_empty() {
        // The first peer to send a Raft message may not know that this folder is old, so poll all
        // peers before accepting one.
        node.monitor().poll_peers().await;
    }
    let (mut unsaved, mut save_at) = (false, Instant::now());
    let found = loop {
        status_changes.mark_unchanged();
        let reports = node.monitor().reports();
        if let Some(found) = compare(&node, &reports) {
            break found;
        }
        for report in &reports {
            unsaved |= guard.record(report);
            let peer = NodeId(report.node);
            guard
                .check
                .send_if_modified(|check| check.compared.insert(peer));
        }
        if unsaved && Instant::now() >= save_at {
            let progress = lock(&guard.progress).clone();
            unsaved = !save(&node, PROGRESS, progress).await;
            save_at = Instant::now() + SAVE_EVERY;
        }
        let _elapsed = tokio::time::timeout(SAVE_EVERY, status_changes.changed()).await;
    };
    tracing::error!("{found}");
    // Save the finding, because the peers that revealed it may be down at the next start.
    save(&node, MARKER, found).await;
    guard.check.send_modify(|check| check.found = Some(found));
    for line in node.running_lines() {
        line.stop().await;
    }
    // The caller that opened the node sees `Node::rolled_back` and stops it, which ends this task.
    std::future::pending::<()>().await;
}

/// Writes a record to the data folder durably, and returns whether that worked.
async fn save(node: &Node, name: &'static str, record: impl Serialize + Send + 'static) -> bool {
    let file = node.data().join(name);
    let saved = blocking(move || Ok(identity::write_record(&file, name.as_bytes(), &record)?));
    saved
        .await
        .inspect_err(|error| tracing::warn!(%error, "cannot write to the data folder"))
        .is_ok()
}
