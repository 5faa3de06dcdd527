//! Peer monitoring: status reports, clock comparison and replication lag.

pub(crate) mod canary;
pub mod clock_check;
pub mod facts;
pub(crate) mod status;

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use domain::{ClusterId, Digest, LineId, NodeId};
use proto::peer::v1 as peer;

use self::canary::Canaries;
use self::clock_check::{PeerStatuses, WORD_AGE_MAX};
use self::facts::Facts;
use crate::cluster::LocalNode;
use crate::replication::wire;

/// A node of the primary is reachable if its status is at most this old. Polls run every second.
const HEARD_MAX: Duration = Duration::from_secs(5);

/// A main line from a peer's recent status report.
pub(crate) struct MainLineStatus {
    pub(crate) epoch: u64,
    pub(crate) runs: bool,
    pub(crate) beginning: Option<Digest>,
}

/// Tracks the status reports of the other nodes, and the facts that this node reports.
pub struct PeerMonitor {
    local: Arc<LocalNode>,
    heard: PeerStatuses,
    facts: RwLock<Facts>,
    canaries: Canaries,
}

impl PeerMonitor {
    pub(crate) fn new(local: &Arc<LocalNode>) -> Self {
        Self {
            local: Arc::clone(local),
            heard: PeerStatuses::default(),
            facts: RwLock::default(),
            canaries: Canaries::default(),
        }
    }

    /// Polls every peer's status at once, and returns the peers that responded.
    #[crate::boxed]
    pub async fn hear(&self) -> BTreeSet<NodeId> {
        let base = self.local.clock.base().as_ref();
        let answered = clock_check::poll(self.local.peers(), base, self.heard()).await;
        answered.into_keys().collect()
    }

    /// The latest status report from each peer.
    #[must_use]
    pub fn heard(&self) -> &PeerStatuses {
        &self.heard
    }

    /// Whether `node` is this node, or has recently reported its status.
    #[must_use]
    pub fn hears(&self, node: NodeId) -> bool {
        let heard = self.heard().from(node);
        node == self.local.id() || heard.is_some_and(|(ago, _)| ago <= WORD_AGE_MAX)
    }

    /// The longest round trip to a reachable peer. Timeouts of calls that may cross to the other
    /// centre are extended by multiples of it.
    #[must_use]
    pub fn longest_round_trip(&self) -> Duration {
        let others = self.local.peers().others().into_iter();
        let reachable = others.filter(|peer| self.hears(peer.node));
        let round_trips = reachable.filter_map(|peer| self.heard().round_trip(peer.node));
        round_trips.max().unwrap_or_default()
    }

    /// Sets the host facts that this node reports.
    pub fn note_facts(&self, facts: Facts) {
        let noted = self.facts.write();
        *noted.unwrap_or_else(PoisonError::into_inner) = facts;
    }

    /// The host facts that this node reports. Empty until `set_facts` is called.
    #[must_use]
    pub fn facts(&self) -> Facts {
        let noted = self.facts.read();
        noted.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The ids in this node's slot, as reported by peers that run a main line of `epoch` or later.
    pub(crate) fn lives_heard(&self, epoch: u64) -> BTreeSet<NodeId> {
        let others = self.local.peers().others().into_iter();
        let words = others.filter_map(|peer| self.heard().from(peer.node));
        words
            .filter(|(ago, _)| *ago <= WORD_AGE_MAX)
            .filter(|(_, said)| leads_to(said, self.local.cluster(), epoch))
            .flat_map(|(_, said)| said.registered)
            .map(NodeId)
            .filter(|node| node.place() == self.local.id().place())
            .collect()
    }

    /// The primary's reachable nodes, and whether they are a majority of that centre.
    #[must_use]
    pub fn primary_heard(&self) -> (Vec<NodeId>, bool) {
        let primary = self.local.centres().primary;
        let heard: Vec<NodeId> = primary
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|node| {
                let heard = self.heard().from(*node);
                heard.is_some_and(|(ago, _)| ago <= HEARD_MAX)
            })
            .collect();
        let answers = heard.len() > primary.nodes.len() / 2;
        (heard, answers)
    }

    /// Whether a peer runs a main line of this epoch or later.
    pub(crate) fn hears_of(&self, epoch: u64) -> bool {
        let others = self.local.peers().others();
        let mut lines = others
            .iter()
            .flat_map(|peer| self.main_lines(peer.node))
            .filter(|said| said.runs);
        lines.any(|said| said.epoch >= epoch)
    }

    pub(crate) fn main_lines(&self, peer: NodeId) -> impl Iterator<Item = MainLineStatus> + use<> {
        let heard = self.heard().from(peer);
        let said = heard.filter(|(ago, _)| *ago <= WORD_AGE_MAX);
        let lines = said.into_iter().flat_map(|(_, said)| said.lines);
        lines.filter_map(|line| {
            let named = line.line?;
            let beginning = wire::beginning(&named);
            let of = wire::read_line_ref(Some(named)).ok()?;
            (of.line == LineId::Main).then_some(MainLineStatus {
                epoch: of.epoch,
                runs: line.running,
                beginning,
            })
        })
    }
}

/// Whether the peer reports a running main line of this epoch or later.
fn leads_to(said: &peer::GetNodeStatusResponse, cluster: ClusterId, epoch: u64) -> bool {
    said.lines.iter().any(|line| {
        let of = line.line.clone();
        let of = of.and_then(|of| wire::read_line_ref(Some(of)).ok());
        line.running
            && of.is_some_and(|of| {
                of.line == LineId::Main && of.cluster == cluster && of.epoch >= epoch
            })
    })
}
