//! Cluster membership: joining, replacing and removing nodes, and switchover.

pub(crate) mod join;
pub mod rollback;
pub(crate) mod seen;
pub(crate) mod switchover;
pub(crate) mod upgrade;

use std::collections::BTreeSet;
use std::sync::Arc;

use domain::NodeId;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::Change;
use domain::topology::witness::KeyReader;
use failover_rules::membership;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::join::needs_id;
use self::seen::SeenNodes;
use crate::cluster::{Failover, LocalNode, Node, PeerMonitor};
use crate::replication::line::Error;
use crate::replication::{DEFAULT_TIMEOUT, Line};

/// Tracks which nodes belong to the cluster, and handles join requests.
pub struct Membership {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    failover: Failover,
    seen: SeenNodes,
    key_reader: KeyReader,
    /// This node's new id. It is set once the node has been replaced and its data is marked for
    /// wiping.
    pub(super) replacement_id: watch::Sender<Option<NodeId>>,
}

impl Membership {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        failover: &Failover,
        seen: SeenNodes,
        key_reader: KeyReader,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            failover: failover.clone(),
            seen,
            key_reader,
            replacement_id: watch::Sender::new(None),
        }
    }

    /// Whether the main line keeps its quorum during a membership change.
    #[must_use]
    pub fn keeps_quorum_during(&self, change: &Change) -> bool {
        let main = self.local.main();
        let state = main.state();
        let Some(centres) = state.centres() else {
            return true;
        };
        let voters = main.group().membership().voters;
        membership::keeps_quorum_during(centres, &voters, change, |node| {
            self.monitor.is_reachable(node)
        })
    }

    /// Whether a caller in this slot must be admitted, although this node's state has it as removed
    /// or replaced: it has yet to leave a Raft group, or that state is out of date.
    #[must_use]
    pub fn may_still_belong(&self, slot: NodeId) -> bool {
        let (main, branch) = (self.local.main(), self.local.branch());
        let state = main.state();
        let reported = |by: NodeId| {
            let report = self.monitor.recent_report(by).filter(|_| by.slot() != slot);
            report
                .into_iter()
                .flat_map(|status| status.registered)
                .map(NodeId)
        };
        let Some(centres) = state.centres() else {
            // A node that has just joined knows only the members that its peers have named.
            let known = self.local.peers().other_ids();
            return known
                .flat_map(|id| reported(id).chain([id]))
                .any(|id| id.slot() == slot);
        };
        let standing = self.failover.standing();
        // A stopped line learns of no more changes, so signed promotion orders name its peers.
        let orders = standing.accepted.iter().chain(&standing.conflicting);
        let orders = orders.filter(|order| {
            order.terms.epoch > state.header().epoch || standing.is_contested(order.terms.epoch)
        });
        let promoted: Vec<NodeId> = orders
            .flat_map(|order| order.terms.voters.keys().copied())
            .collect();
        let running = branch
            .iter()
            .chain([&main])
            .filter(|line| line.running().is_ok());
        let groups = running.map(|line| line.group().membership());
        let members = groups.flat_map(|all| all.voters.into_iter().chain(all.learners));
        let current = centres
            .all()
            .flat_map(|centre| &centre.nodes)
            .map(|node| node.id);
        let added = current.chain(promoted.iter().copied()).flat_map(reported);
        let added = added.filter(|id| !centres.retired.contains_key(id));
        let mut vouched_for = members.chain(promoted.iter().copied()).chain(added);
        vouched_for.any(|id| id.slot() == slot && centres.of_node(id).is_none())
    }

    /// Resolves with the new id once this node was replaced and its data is marked for wiping. The
    /// caller must then reopen the node.
    #[crate::boxed]
    pub async fn replacement_id(&self) -> NodeId {
        let mut new_id = self.replacement_id.subscribe();
        loop {
            if let Some(id) = *new_id.borrow_and_update() {
                return id;
            }
            // Cannot fail, because `self` owns the sender.
            let _closed = new_id.changed().await;
        }
    }
}

/// Completes a membership change; the leader calls this repeatedly. It proposes `NodesSettled` once
/// the change is stored by a majority of the secondary's old nodes and a majority of its new ones.
/// It then removes the learners that belong to no centre.
pub(crate) async fn complete_change(node: &Node, main: &Line) -> Result<(), Error> {
    let state = main.state();
    let Some(centres) = state.centres() else {
        return Ok(());
    };
    if let Some(former) = &centres.former {
        if main.persisted_by_secondary() < Some(former.until) {
            return Ok(());
        }
        let until = former.until;
        let settled = Command::NodesSettled { until };
        return switchover::propose(node, main, settled).await;
    }
    let members = main.group().membership();
    // A removed leader hands over first. Once it has left the group, its peers refuse its calls,
    // including the handover and the writes in flight.
    if members.joint || !members.voters.contains(&node.id()) {
        return Ok(());
    }
    let unregistered = members.learners.iter().copied();
    let unregistered = unregistered.filter(|learner| centres.of_node(*learner).is_none());
    let unregistered: BTreeSet<NodeId> = unregistered.collect();
    if unregistered.is_empty() {
        return Ok(());
    }
    // The applied state may be stale, so confirm leadership and catch up before removing any node.
    main.lead_and_apply(Instant::now() + DEFAULT_TIMEOUT)
        .await?;
    if main.state().centres() != Some(centres) {
        return Ok(());
    }
    let nodes: Vec<String> = unregistered.iter().map(ToString::to_string).collect();
    tracing::info!(nodes = %nodes.join(","), "removing learners that no longer belong to a centre");
    main.group().remove(&unregistered).await
}
