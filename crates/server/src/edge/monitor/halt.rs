//! Detects that a witnessed primary has stopped, because it may not continue without the secondary.

use domain::topology::protection::{Mode, Protection};
use domain::topology::witness::{self, Grant};
use domain::{CentreName, LineId, NodeId, State};

use super::views::{self, NodeView};
use crate::edge::Edge;

/// A report of this age shows that the read lease has ended: it lasts 2 s, and peers are polled
/// every second.
const LEASE_ENDED_MS: u64 = 3_000;
/// The time beyond `degrade_after_ms` for a poll, the witness's grant and its log entry.
const DEGRADE_MARGIN_MS: u64 = 2_500;

/// The reason why a primary that lacks its secondary has not degraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halt {
    /// Replication is strict.
    Strict,
    /// The secondary holds the grant to promote.
    Claimed,
    /// The secondary may not know that a witness was removed or replaced.
    Unconfirmed,
    /// The leader gets no grant to degrade.
    NoGrant,
}

/// Returns the promoted centre, if the witness has reported a later epoch than this node's.
pub(crate) fn replaced_by(edge: &Edge) -> Option<CentreName> {
    let (main, standing) = (edge.node().main(), edge.node().failover().standing());
    main.state().witness()?;
    let tenure = standing.witness.as_ref()?.last.record.tenure.as_ref()?;
    (tenure.epoch > main.reference().epoch).then(|| tenure.primary.clone())
}

fn is_witnessed(state: &State) -> bool {
    state.witness().is_some() || state.header().protection.witnessed_until > 0
}

impl Halt {
    /// Like `assess`, from the peers' latest reports.
    pub(crate) fn current(edge: &Edge) -> Option<Self> {
        is_witnessed(&edge.node().main().state())
            .then(|| Self::assess(edge, &views::nodes(edge)))
            .flatten()
    }

    /// Returns why the main line responds to no call, although it has a leader.
    pub(crate) fn assess(edge: &Edge, views: &[NodeView]) -> Option<Self> {
        let (node, main) = (edge.node(), edge.node().main());
        let state = main.state();
        if !is_witnessed(&state) || !edge.router().has_leader(&main) {
            return None;
        }
        let tenure = witness::tenure(&state)?;
        let record = node.witness().contact().and_then(Result::ok);
        let facts = HaltFacts {
            own: node.id(),
            leader: main.leader()?,
            mode: state.policy().protection,
            degrade_after_ms: state.policy().degrade_after_ms,
            protection: state.header().protection,
            is_claimed: record.is_some_and(|last| last.record.grants(Grant::Promote, &tenure)),
            secondary: state.secondary_nodes().collect(),
        };
        facts.halt(views)
    }
}

struct HaltFacts {
    own: NodeId,
    leader: NodeId,
    mode: Mode,
    degrade_after_ms: u64,
    protection: Protection,
    is_claimed: bool,
    secondary: Vec<NodeId>,
}

impl HaltFacts {
    fn halt(&self, views: &[NodeView]) -> Option<Halt> {
        let has_quorum = |works: &dyn Fn(&NodeView) -> bool| {
            let members = views
                .iter()
                .filter(|node| self.secondary.contains(&node.id));
            members.filter(|node| works(node)).count() > self.secondary.len() / 2
        };
        let heard_within =
            |node: &NodeView, ms: u64| node.last_contact_ms.is_some_and(|ago| ago <= ms);
        let follows = |node: &NodeView| {
            let mut lines = node.lines.iter();
            heard_within(node, LEASE_ENDED_MS)
                && lines.all(|line| line.running || line.reference.line != LineId::Main)
        };
        if self.secondary.is_empty() || has_quorum(&follows) {
            return None;
        }
        if self.mode == Mode::Strict || self.protection.strict_until > 0 {
            return Some(Halt::Strict);
        }
        if self.protection.witnessed_until > 0 {
            return Some(Halt::Unconfirmed);
        }
        if self.protection.degraded_since.is_some() {
            return None;
        }
        if self.is_claimed {
            return Some(Halt::Claimed);
        }
        let leader = views.iter().find(|node| node.id == self.leader)?;
        // Only the leader times the degrade. A follower may merely have lost its own links.
        let limit_ms = self.degrade_after_ms + DEGRADE_MARGIN_MS;
        let is_overdue =
            self.own == self.leader && !has_quorum(&|node| heard_within(node, limit_ms));
        (leader.lacks_witness() || is_overdue).then_some(Halt::NoGrant)
    }
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use domain::UnixMs;

    use super::*;

    /// The facts at node `own`. Node 1 leads, and nodes 4 to 6 are the secondary.
    fn facts(own: u64) -> HaltFacts {
        HaltFacts {
            own: NodeId(own),
            leader: NodeId(1),
            mode: Mode::Sync,
            degrade_after_ms: 3_000,
            protection: Protection::default(),
            is_claimed: false,
            secondary: (4..=6).map(NodeId).collect(),
        }
    }

    /// Nodes 5 and 6 have been silent for this long, and node `cut_off` lacks the witness.
    fn nodes(silence_ms: u64, cut_off: u64) -> Vec<NodeView> {
        let node = |id: u64| NodeView {
            last_contact_ms: Some(if id >= 5 { silence_ms } else { 0 }),
            witness_problem: Some(if id == cut_off { "timed out" } else { "" }.to_owned()),
            ..NodeView::example(id, 9)
        };
        (1..=6).map(node).collect()
    }

    #[test]
    fn ordinary_degrade_is_no_halt() {
        for own in [1, 2] {
            assert_eq!(facts(own).halt(&nodes(5_500, 2)), None);
        }
        let mut degraded = facts(1);
        degraded.protection.degraded_since = Some(UnixMs(1));
        assert_eq!(degraded.halt(&nodes(60_000, 1)), None);
    }

    #[test]
    fn primary_halts_once_its_leader_lacks_the_witness_and_the_lease_has_ended() {
        for own in [1, 2] {
            assert_eq!(facts(own).halt(&nodes(3_000, 1)), None);
            assert_eq!(facts(own).halt(&nodes(3_001, 1)), Some(Halt::NoGrant));
        }
    }

    #[test]
    fn only_the_leader_reports_an_overdue_degrade() {
        assert_eq!(facts(1).halt(&nodes(5_501, 0)), Some(Halt::NoGrant));
        assert_eq!(facts(2).halt(&nodes(60_000, 0)), None);
    }

    #[test]
    fn claim_halts_the_primary_only_while_the_secondary_does_not_follow() {
        let mut claimed = facts(2);
        claimed.is_claimed = true;
        let mut views = nodes(0, 0);
        views[3].lines[0].running = false;
        assert_eq!(claimed.halt(&views), None);
        views[4].lines[0].running = false;
        assert_eq!(claimed.halt(&views), Some(Halt::Claimed));
        assert_eq!(
            facts(1).halt(&views),
            None,
            "a freeze alone allows a degrade"
        );
    }

    #[test]
    fn strict_mode_and_an_unconfirmed_removal_halt_whatever_the_witness_grants() {
        let (mut strict, mut removed) = (facts(2), facts(2));
        strict.mode = Mode::Strict;
        removed.protection.witnessed_until = 7;
        assert_eq!(strict.halt(&nodes(3_001, 0)), Some(Halt::Strict));
        assert_eq!(removed.halt(&nodes(3_001, 0)), Some(Halt::Unconfirmed));
        assert_eq!(removed.halt(&nodes(0, 0)), None);
    }
}
