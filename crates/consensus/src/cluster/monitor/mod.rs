//! Peer monitoring: status reports, clock comparison and replication lag.

pub mod clock_check;
pub mod contacts;
pub mod facts;
pub(crate) mod lag;
pub mod machine_refusals;
mod retirements;
pub(crate) mod status;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use domain::schedule::calendar::Session;
use domain::topology::witness::LEADER_SILENCE_MS;
use domain::{CentreName, ClusterId, Digest, LineId, NodeId, UnixMs};
use failover_rules::membership;
use proto::peer::v1 as peer;
use tokio::time::Instant;

use self::clock_check::{PeerStatuses, STATUS_AGE_MAX};
use self::contacts::{CallerContacts, NodeCalls, SIGN_OF_LIFE_MAX};
use self::facts::HostFacts;
use self::lag::MemberLags;
use self::machine_refusals::MachineRefusals;
use crate::cluster::LocalNode;
use crate::replication::wire;
use crate::runtime::locks::{read_lock, write_lock};

/// A main line from a peer's recent status report.
pub(crate) struct MainLineStatus {
    pub(crate) epoch: u64,
    pub(crate) runs: bool,
    pub(crate) beginning: Option<Digest>,
}

/// Tracks the other nodes' status reports, and the facts that this node reports about its own host.
pub struct PeerMonitor {
    local: Arc<LocalNode>,
    statuses: PeerStatuses,
    facts: RwLock<HostFacts>,
    served: RwLock<Vec<(UnixMs, UnixMs)>>,
    lags: Mutex<MemberLags>,
    old_primary_back: RwLock<Option<UnixMs>>,
    started: Instant,
    callers: CallerContacts,
    machines: MachineRefusals,
    node_calls: NodeCalls,
}

impl PeerMonitor {
    pub(crate) fn new(local: &Arc<LocalNode>) -> Self {
        Self {
            local: Arc::clone(local),
            statuses: PeerStatuses::default(),
            facts: RwLock::default(),
            served: RwLock::default(),
            lags: Mutex::default(),
            old_primary_back: RwLock::default(),
            started: Instant::now(),
            callers: CallerContacts::default(),
            machines: MachineRefusals::default(),
            node_calls: NodeCalls::default(),
        }
    }

    /// Polls every peer's status at once, and returns the peers that responded.
    #[crate::boxed]
    pub async fn poll_peers(&self) -> BTreeSet<NodeId> {
        let base = self.local.clock.base().as_ref();
        let responders = clock_check::poll(self.local.peers(), base, self.statuses()).await;
        responders.into_keys().collect()
    }

    /// Calls the centre's nodes now. Returns true as soon as most of them have responded.
    #[crate::boxed]
    pub async fn probe_centre(&self, centre: &CentreName) -> bool {
        clock_check::probe(self.local.peers(), centre).await
    }

    /// The latest status report from each peer.
    #[must_use]
    pub fn statuses(&self) -> &PeerStatuses {
        &self.statuses
    }

    /// The front ends, back ends and scripts that have called this node.
    #[must_use]
    pub fn callers(&self) -> &CallerContacts {
        &self.callers
    }

    /// The peers that have called this node.
    #[must_use]
    pub fn node_calls(&self) -> &NodeCalls {
        &self.node_calls
    }

    /// The machines that this node has refused.
    #[must_use]
    pub fn machines(&self) -> &MachineRefusals {
        &self.machines
    }

    /// The machines that this node and its peers have refused, by the peers' latest reports.
    #[must_use]
    pub fn all_machine_refusals(&self) -> Vec<peer::MachineRefusal> {
        let contacts = self
            .reports()
            .into_iter()
            .filter_map(|one| one.facts?.contacts);
        let at_peers = contacts.flat_map(|one| one.machines);
        at_peers.chain(self.machines.report()).collect()
    }

    /// This node's latest contacts with its peers and callers.
    #[must_use]
    pub fn contacts(&self) -> peer::Contacts {
        let mut contacts = peer::Contacts {
            callers: self.callers.report(),
            machines: self.machines.report(),
            ..peer::Contacts::default()
        };
        for peer in self.local.peers().other_ids() {
            let age = self.statuses.age(peer);
            if age.is_some_and(|age| age <= SIGN_OF_LIFE_MAX) {
                contacts.reached_nodes.push(peer.0);
            } else if age.unwrap_or_else(|| self.started.elapsed()) > STATUS_AGE_MAX {
                contacts.unreached_nodes.push(peer.0);
            }
        }
        contacts
    }

    /// A peer's latest status report, of any age.
    pub(crate) fn report(&self, node: NodeId) -> Option<peer::GetNodeStatusResponse> {
        self.statuses.latest(node).map(|(_, status)| status)
    }

    /// A peer's latest status report, unless it is older than `STATUS_AGE_MAX`.
    #[must_use]
    pub fn recent_report(&self, node: NodeId) -> Option<peer::GetNodeStatusResponse> {
        let (ago, status) = self.statuses.latest(node)?;
        (ago <= STATUS_AGE_MAX).then_some(status)
    }

    /// The latest status report of every peer that has sent one.
    pub(crate) fn reports(&self) -> Vec<peer::GetNodeStatusResponse> {
        let peers = self.local.peers().other_ids();
        peers.filter_map(|peer| self.report(peer)).collect()
    }

    /// Whether `node` is this node, or has recently reported its status.
    #[must_use]
    pub fn is_reachable(&self, node: NodeId) -> bool {
        node == self.local.id() || self.recent_report(node).is_some()
    }

    /// The longest round trip to a reachable peer. Calls that may cross to the other centre add a
    /// multiple of it to their timeouts.
    #[must_use]
    pub fn longest_round_trip(&self) -> Duration {
        let others = self.local.peers().others().into_iter();
        let reachable = others.filter(|peer| self.is_reachable(peer.node));
        let round_trips = reachable.filter_map(|peer| self.statuses().round_trip(peer.node));
        round_trips.max().unwrap_or_default()
    }

    /// Sets the periods without an outage that this node reports.
    pub fn set_served(&self, periods: Vec<(UnixMs, UnixMs)>) {
        *write_lock(&self.served) = periods;
    }

    /// The periods without an outage that this node reports.
    #[must_use]
    pub fn served(&self) -> Vec<(UnixMs, UnixMs)> {
        read_lock(&self.served).clone()
    }

    /// The periods without an outage in the peers' reports.
    #[must_use]
    pub fn served_at_peers(&self) -> Vec<(UnixMs, UnixMs)> {
        let periods = self.reports().into_iter().flat_map(|report| report.served);
        periods
            .map(|period| (UnixMs(period.from_ms), UnixMs(period.until_ms)))
            .collect()
    }

    /// Sets the host facts that this node reports.
    pub fn set_facts(&self, facts: HostFacts) {
        *write_lock(&self.facts) = facts;
    }

    /// The host facts that this node reports. Empty until `set_facts` is called.
    #[must_use]
    pub fn facts(&self) -> HostFacts {
        read_lock(&self.facts).clone()
    }

    /// The ids that peers have registered for this node's configured number (its slot). Only peers
    /// that run a main line of `epoch` or later count.
    pub(crate) fn reported_slot_ids(&self, epoch: u64) -> BTreeSet<NodeId> {
        let peers = self.local.peers().other_ids();
        peers
            .filter_map(|peer| self.recent_report(peer))
            .filter(|status| reports_epoch(status, self.local.cluster(), epoch))
            .flat_map(|status| status.registered)
            .map(NodeId)
            .filter(|node| node.slot() == self.local.id().slot())
            .collect()
    }

    /// Whether the peer's log may lack entries that its machine acknowledged before it was wiped.
    /// Such a log must not count towards a majority.
    #[must_use]
    pub fn is_behind_predecessor(&self, peer: NodeId) -> bool {
        self.report(peer).as_ref().is_some_and(reports_predecessor)
    }

    /// The primary's reachable nodes, and whether they are a majority of that centre.
    #[must_use]
    pub fn reachable_primary_nodes(&self) -> (Vec<NodeId>, bool) {
        let primary = self.local.centres().primary;
        let mut reachable: Vec<NodeId> = primary.nodes.iter().map(|node| node.id).collect();
        reachable.retain(|node| self.recent_report(*node).is_some());
        let is_majority = reachable.len() > primary.nodes.len() / 2;
        (reachable, is_majority)
    }

    /// Whether the main line's leader has sent this node a message lately.
    #[must_use]
    pub fn hears_leader(&self) -> bool {
        let age = self.local.main().inner.contact.age();
        age.is_some_and(|age| age < Duration::from_millis(LEADER_SILENCE_MS))
    }

    /// Records whether most nodes of a replaced primary are back and fenced.
    pub fn note_old_primary(&self, is_back: bool) {
        let mut since = write_lock(&self.old_primary_back);
        *since = is_back.then(|| since.unwrap_or_else(|| self.local.time()));
    }

    /// Since when most nodes of a replaced primary have been back and fenced, without a break.
    #[must_use]
    pub fn old_primary_back_since(&self) -> Option<UnixMs> {
        *read_lock(&self.old_primary_back)
    }

    /// Since when replication is degraded. A secondary that the primary cannot call lacks that entry,
    /// so a peer that has applied more is believed too.
    #[must_use]
    pub fn degraded_since(&self) -> Option<UnixMs> {
        let known = self.local.main().state().header().protection.degraded_since;
        known.or_else(|| self.report_ahead()?.degraded_since_ms.map(UnixMs))
    }

    /// The session that a degraded main line serves, according to a peer that has applied more.
    #[must_use]
    pub fn session_ahead(&self) -> Option<Session> {
        domain::primitives::encoding::decode(&self.report_ahead()?.open_session).ok()
    }

    /// Whether this node was removed while it was down. It never receives that entry, so it still
    /// lists itself as a member, but a peer that has applied more does not.
    #[must_use]
    pub fn has_missed_own_removal(&self) -> bool {
        let id = self.local.id().0;
        let omits_node = |report: &peer::GetNodeStatusResponse| {
            !report.registered.is_empty() && !report.registered.contains(&id)
        };
        // The first test copies no report.
        self.statuses.any(omits_node)
            && self.local.centre().is_some()
            && self.report_ahead().as_ref().is_some_and(omits_node)
    }

    fn report_ahead(&self) -> Option<peer::GetNodeStatusResponse> {
        let main = self.local.main();
        let (own, applied) = (Some(main.wire_ref()), *main.applied().borrow());
        let reported = self.local.peers().other_ids().filter_map(|peer| {
            let report = self.recent_report(peer)?;
            let line = report.lines.iter().find(|line| line.line == own)?;
            Some((line.applied.map(wire::read_log_id), report))
        });
        let (theirs, report) = reported.max_by_key(|(theirs, _)| *theirs)?;
        (theirs > applied).then_some(report)
    }

    /// Whether a peer runs a main line of this epoch or later.
    pub(crate) fn peer_runs_epoch(&self, epoch: u64) -> bool {
        let peers = self.local.peers().other_ids();
        let mut lines = peers.flat_map(|peer| self.main_lines(peer));
        lines.any(|status| status.runs && status.epoch >= epoch)
    }

    pub(crate) fn main_lines(&self, peer: NodeId) -> impl Iterator<Item = MainLineStatus> + use<> {
        let report = self.recent_report(peer);
        let lines = report.into_iter().flat_map(|status| status.lines);
        lines.filter_map(|line| {
            let named = line.line?;
            let beginning = wire::beginning(&named);
            let reference = wire::read_line_ref(Some(named)).ok()?;
            (reference.line == LineId::Main).then_some(MainLineStatus {
                epoch: reference.epoch,
                runs: line.running,
                beginning,
            })
        })
    }
}

fn reports_predecessor(status: &peer::GetNodeStatusResponse) -> bool {
    let ids = |all: &[u64]| all.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let voters: Vec<_> = status.lines.iter().map(|line| ids(&line.voters)).collect();
    membership::is_behind_predecessor(NodeId(status.node), &ids(&status.registered), &voters)
}

/// Whether the peer reports a running main line of this epoch or later.
fn reports_epoch(status: &peer::GetNodeStatusResponse, cluster: ClusterId, epoch: u64) -> bool {
    status.lines.iter().any(|line| {
        line.running
            && wire::read_line_ref(line.line.clone()).is_ok_and(|reference| {
                reference.line == LineId::Main
                    && reference.cluster == cluster
                    && reference.epoch >= epoch
            })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_is_behind_until_it_votes_or_its_predecessor_has_stopped_voting() {
        let is_behind = |node, registered, voters: &[u64]| {
            reports_predecessor(&peer::GetNodeStatusResponse {
                node,
                registered: vec![1, 2, registered],
                lines: vec![peer::LineStatus {
                    voters: voters.to_vec(),
                    ..Default::default()
                }],
                ..Default::default()
            })
        };
        assert!(is_behind(1_003, 3, &[]));
        assert!(is_behind(1_003, 1_003, &[1, 2, 3]));
        assert!(!is_behind(1_003, 1_003, &[1, 2]));
        assert!(!is_behind(1_003, 1_003, &[1, 2, 3, 1_003]));
        assert!(!is_behind(3, 1_003, &[1, 2, 3]), "it is not wiped yet");
    }
}
