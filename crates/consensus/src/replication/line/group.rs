//! Forms a line's Raft group, changes its members and transfers its leadership.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use domain::{LineId, LogId, NodeId};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::{ChangeMembers, Instant as _, ServerState};
use tokio::sync::{RwLock, RwLockReadGuard};

use crate::replication::line::{Error, Line};
use crate::replication::machine::Raft;
use crate::replication::transport::peers::Peers;
use crate::storage::raft::{self, TypeConfig};

/// How long a leader that is about to stop waits for its writes in flight. It covers one round trip
/// between the centres.
const DRAIN_MAX: Duration = Duration::from_millis(400);
/// How long a stopping leader waits for one voter to take over, before it tries the next.
const TRANSFER_MAX: Duration = Duration::from_millis(300);
/// A voter that has acknowledged no heartbeat for this long is the last choice as the next leader.
const SILENT_AFTER: Duration = Duration::from_millis(250);

/// The members of a line's group, as this node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The voting members. A majority of them commits an entry.
    pub voters: BTreeSet<NodeId>,
    /// The members that receive the log without voting.
    pub learners: BTreeSet<NodeId>,
    /// Whether a joint-consensus change is in progress.
    pub joint: bool,
}

/// The membership and leadership of one line's Raft group.
pub struct Group {
    raft: Raft,
    peers: Peers,
    line: LineId,
    /// Each write in flight at this leader holds a read lock. `leave` takes the write lock.
    writes: RwLock<()>,
}

impl Group {
    pub(super) fn new(raft: Raft, peers: Peers, line: LineId) -> Self {
        Self {
            raft,
            peers,
            line,
            writes: RwLock::new(()),
        }
    }

    /// Registers a write in flight; `None` while this node hands its leadership over.
    pub(super) fn begin_write(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.writes.try_read().ok()
    }

    fn is_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    /// How far each other member has persisted the log; empty unless this node leads.
    #[must_use]
    pub fn replication(&self) -> BTreeMap<NodeId, Option<LogId>> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .replication
            .iter()
            .flatten()
            .map(|(node, log_id)| (NodeId(*node), log_id.as_ref().map(raft::log_id)))
            .collect()
    }

    /// The members of the group, as this node knows them.
    #[must_use]
    pub fn membership(&self) -> Members {
        let metrics = self.raft.server_metrics();
        let stored = Arc::clone(&metrics.borrow_watched().membership_config);
        let membership = stored.membership();
        Members {
            voters: membership.voter_ids().map(NodeId).collect(),
            learners: membership.non_write_voter_ids().map(NodeId).collect(),
            joint: membership.get_joint_config().len() > 1,
        }
    }

    /// The voters: one set, or two during a joint-consensus change.
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.raft.server_metrics();
        let stored = Arc::clone(&metrics.borrow_watched().membership_config);
        let sets = stored.membership().get_joint_config().iter();
        sets.map(|set| set.iter().copied().map(NodeId).collect())
            .collect()
    }

    /// Whether the group has voters, and none of them is in `nodes`. During a joint-consensus
    /// change, both the old and the new voters count.
    #[must_use]
    pub fn has_no_voter_among(&self, mut nodes: impl Iterator<Item = NodeId>) -> bool {
        let metrics = self.raft.server_metrics();
        let stored = Arc::clone(&metrics.borrow_watched().membership_config);
        // Avoid `voter_ids`, which builds a set: every request runs this check.
        let configs = stored.membership().get_joint_config();
        let votes = |id: NodeId| configs.iter().any(|voters| voters.contains(&id.0));
        configs.iter().any(|voters| !voters.is_empty()) && nodes.all(|node| !votes(node))
    }

    /// Initialises the group with these voters, unless it is already initialised. Several nodes may
    /// call this with the identical set.
    ///
    /// # Errors
    /// `Stopped` and `Storage`.
    #[crate::boxed]
    pub async fn initialize(&self, voters: &BTreeSet<NodeId>) -> Result<(), Error> {
        let members: BTreeMap<u64, raft::Peer> = voters
            .iter()
            .map(|node| (node.0, self.member(*node)))
            .collect();
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(
                error @ (InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_)),
            )) => Err(Error::WrongLine {
                detail: error.to_string(),
            }),
            Err(RaftError::Fatal(fatal)) => Err(fatal.into()),
        }
    }

    /// Adds a learner, without waiting for it to catch up. Only the leader may call this.
    ///
    /// # Errors
    /// `NoLeader` when this node is not the leader, or another change is in progress.
    #[crate::boxed]
    pub async fn add_learner(&self, node: NodeId) -> Result<(), Error> {
        let added = self
            .raft
            .add_learner(node.0, self.member(node), false)
            .await;
        added.map(drop).map_err(membership_error)
    }

    /// Changes the voters by joint consensus, and keeps the former voters as learners. Only the
    /// leader may call this; if it is no longer a voter, it must hand over afterwards. A new leader
    /// can repeat the call to resume the change.
    ///
    /// # Errors
    /// `NoLeader` when this node is not the leader, or another change is not committed yet.
    #[crate::boxed]
    pub async fn change_voters(&self, voters: &BTreeSet<NodeId>) -> Result<(), Error> {
        let voters: BTreeSet<u64> = voters.iter().map(|node| node.0).collect();
        self.change_membership(voters, true).await
    }

    /// Removes learners from the group. Only the leader may call this.
    ///
    /// # Errors
    /// As `change_voters`.
    pub(crate) async fn remove(&self, nodes: &BTreeSet<NodeId>) -> Result<(), Error> {
        let nodes = nodes.iter().map(|node| node.0).collect();
        let change = ChangeMembers::RemoveNodes(nodes);
        self.change_membership(change, false).await
    }

    async fn change_membership(
        &self,
        change: impl Into<ChangeMembers<u64, raft::Peer>>,
        retain: bool,
    ) -> Result<(), Error> {
        let changed = self.raft.change_membership(change, retain).await;
        changed.map(drop).map_err(membership_error)
    }

    fn member(&self, node: NodeId) -> raft::Peer {
        let known = self.peers.get(node);
        known.map_or_else(raft::Peer::default, |peer| raft::Peer {
            address: peer.address,
            centre: peer.centre.as_str().to_owned(),
        })
    }

    /// Prepares a planned stop: disables elections on this node, and transfers its leadership so that
    /// the others need not wait for an election timeout.
    #[crate::boxed]
    pub async fn leave(&self) {
        let mut changes = self.raft.server_metrics();
        self.raft.runtime_config().elect(false);
        if !self.is_leader() {
            return;
        }
        // Let the writes in flight finish first. The transfer would leave their outcomes unknown.
        let _paused = tokio::time::timeout(DRAIN_MAX, self.writes.write()).await;
        // Try each voter in turn. One that has just restarted refuses to lead until its clock has
        // been checked.
        for successor in self.successors() {
            self.transfer_to(successor).await;
            let deposed = async { while self.is_leader() && changes.changed().await.is_ok() {} };
            if tokio::time::timeout(TRANSFER_MAX, deposed).await.is_ok() {
                return;
            }
        }
        tracing::warn!(line = %self.line, "no node took over leadership");
    }

    /// Transfers leadership to the most suitable other voter, if there is one.
    #[crate::boxed]
    pub async fn hand_over(&self) {
        if let Some(successor) = self.successors().into_iter().next() {
            self.transfer_to(successor).await;
        }
    }

    /// The other voters, ranked as candidates for leadership: first by whether they respond to
    /// heartbeats, then by how much of the log they have.
    fn successors(&self) -> Vec<NodeId> {
        let (voters, replication) = (self.membership().voters, self.replication());
        let metrics = self.raft.data_metrics();
        let heartbeats = metrics.borrow_watched().heartbeat.clone();
        let heartbeats = heartbeats.unwrap_or_default();
        let responds = |node: NodeId| {
            let sent = heartbeats.get(&node.0).and_then(Option::as_ref);
            sent.is_some_and(|sent| sent.elapsed() < SILENT_AFTER)
        };
        let mut ranked: Vec<_> = replication
            .into_iter()
            .filter(|(node, _)| voters.contains(node) && *node != self.peers.me())
            .map(|(node, last)| (responds(node), last, node))
            .collect();
        ranked.sort_by_key(|rank| Reverse(*rank));
        ranked.into_iter().map(|(_, _, node)| node).collect()
    }

    async fn transfer_to(&self, node: NodeId) {
        tracing::info!(line = %self.line, to = %node, "transferring leadership");
        if let Err(error) = self.raft.trigger().transfer_leader(node.0).await {
            tracing::warn!(%error, "cannot transfer leadership");
        }
    }
}

fn membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    match error {
        RaftError::Fatal(fatal) => fatal.into(),
        RaftError::APIError(_) => Error::NoLeader,
    }
}

/// Wakes the callers of `Line::changed`, and logs each new leader once per term. openraft's server
/// metrics include the time of the leader's last message, so watching them directly would wake a
/// follower's tasks for every write.
pub(super) async fn watch_changes(line: Line) {
    let mut metrics = line.inner.raft.server_metrics();
    let (mut known, mut logged) = (None, None);
    loop {
        let mut now = metrics.borrow_and_update().clone();
        now.last_leader_contact = None;
        let term = now.vote.leader_id.term;
        let elected = now.current_leader.map(|leader| (leader, term));
        if known.as_ref() != Some(&now) {
            known = Some(now);
            line.inner.changes.send_replace(());
        }
        if let Some((leader, term)) = elected.filter(|_| elected != logged) {
            let reference = &line.inner.reference;
            tracing::info!(line = %reference.line, epoch = reference.epoch, term, leader, "leader elected");
            logged = elected;
        }
        if metrics.changed().await.is_err() {
            // Stopping the line cancels this task. Returning would be reported as a task failure.
            std::future::pending::<()>().await;
        }
    }
}
