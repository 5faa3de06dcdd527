//! Assesses whether the witness would grant a promotion, and whether the secondary would promote
//! itself. The status and the metrics both report this assessment.

use domain::State;
use domain::topology::witness::{self, Blocker, Grant, Record, Tenure, WitnessMode};

use super::views::NodeView;
use crate::edge::Edge;

/// A reason why the secondary would not promote itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("there is no valid standing order, for example because a signer was retired")]
    NoStandingOrder,
    #[error("{0}")]
    Blocked(Blocker),
    #[error("too few of the secondary's nodes are reachable and can use the witness")]
    TooFewNodes,
    #[error("unknown: this node has no current record of the witness")]
    Unknown,
    #[error("the witness has not recorded that the secondary is in sync")]
    NotInSync,
    #[error(
        "too few of the secondary's nodes support it, for example because they cannot reach \
         the primary, or restarted without it"
    )]
    Unsupported,
}

impl Obstacle {
    /// Whether it is part of a drill or a switchover.
    pub(crate) fn is_planned(self) -> bool {
        matches!(self, Self::Blocked(Blocker::Drill | Blocker::Switchover))
    }
}

/// Whether the standing order started this main line, and the old primary is not reinstated yet.
pub(crate) fn awaits_reinstatement(main: &State) -> bool {
    let order = main.promotion_order();
    order.is_some_and(|order| order.standing_order().is_some())
        && witness::blocker(main) == Some(Blocker::NotReinstated)
}

/// The witness, as this node sees it.
pub(crate) struct WitnessView<'a> {
    pub(crate) mode: WitnessMode,
    pub(crate) tenure: Tenure,
    /// The witness's record, from this node's last call or else from a peer's.
    pub(crate) record: Option<Record>,
    pub(crate) blocker: Option<Blocker>,
    pub(crate) has_standing_order: bool,
    /// Whether the primary's leader reaches this node, although this node cannot call it.
    pub(crate) hears_primary: bool,
    pub(crate) nodes: &'a [NodeView],
}

impl<'a> WitnessView<'a> {
    /// `None` if the cluster has no witness.
    pub(crate) fn new(edge: &Edge, main: &State, nodes: &'a [NodeView]) -> Option<Self> {
        let last = edge.node().witness().contact().and_then(Result::ok);
        let reachable = nodes.iter().filter(|node| node.is_reachable());
        let of_peers = reachable.filter_map(|node| node.witness_record.as_ref());
        let of_peers = || of_peers.max_by_key(|record| record.sequence).cloned();
        Some(Self {
            mode: main.witness()?.settings().mode,
            tenure: witness::tenure(main)?,
            record: last.map(|signed| signed.record).or_else(of_peers),
            hears_primary: super::service::hears_unreachable_leader(edge, nodes),
            blocker: witness::blocker_at(main, edge.now(main)),
            has_standing_order: witness::standing_order(main).is_some(),
            nodes,
        })
    }

    /// The witness's record, if it is about this node's primary.
    pub(crate) fn current_record(&self) -> Option<&Record> {
        let record = self.record.as_ref();
        record.filter(|record| record.tenure.as_ref() == Some(&self.tenure))
    }

    /// Whether the secondary holds the grant to promote.
    pub(crate) fn is_claimed(&self) -> bool {
        let record = self.current_record();
        record.is_some_and(|record| record.grant == Some(Grant::Promote))
    }

    /// Whether two operators would get the grant to promote now.
    pub(crate) fn would_grant(&self) -> bool {
        matches!(self.blocker, None | Some(Blocker::Drill)) && self.claim_obstacle().is_none()
    }

    /// Returns why the secondary would not promote itself if the primary were lost now. In observe
    /// mode, returns why it would not record that. `None` in manual mode.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        match self.mode {
            WitnessMode::Manual => return None,
            WitnessMode::Automatic if !self.has_standing_order => {
                return Some(Obstacle::NoStandingOrder);
            }
            WitnessMode::Automatic | WitnessMode::Observe => {}
        }
        // Nodes support a promotion only once the primary is lost.
        let is_unsupported = !self.hears_primary
            && !self.has_majority(true, |_| true)
            && !self.has_majority(false, |node| node.is_ready_to_promote)
            && !self.is_claimed();
        (self.blocker.map(Obstacle::Blocked))
            .or_else(|| self.claim_obstacle())
            .or(is_unsupported.then_some(Obstacle::Unsupported))
    }

    fn claim_obstacle(&self) -> Option<Obstacle> {
        let can_claim = |node: &NodeView| node.witness_problem.as_deref() == Some("");
        if !self.has_majority(false, |node| can_claim(node) && !node.clock_is_off) {
            return Some(Obstacle::TooFewNodes);
        }
        let record = self.record.as_ref();
        let record = record.filter(|record| record.tenure.as_ref() <= Some(&self.tenure));
        match (record, self.current_record()) {
            (None, _) => Some(Obstacle::Unknown),
            (_, Some(current)) if current.grant != Some(Grant::Degrade) => None,
            (Some(_), _) => Some(Obstacle::NotInSync),
        }
    }

    /// Whether a majority of the primary, or else of the secondary, is reachable and passes `test`.
    fn has_majority(&self, of_primary: bool, test: impl Fn(&NodeView) -> bool) -> bool {
        let members = self.nodes.iter();
        let members = members.filter(|node| (node.centre == self.tenure.primary) == of_primary);
        let passing = (members.clone()).filter(|node| node.is_reachable() && test(node));
        passing.count() > members.count() / 2
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
impl<'a> WitnessView<'a> {
    /// Nodes 1 to 3 of `east` and 4 to 6 of `west`, which all reach the witness.
    pub(crate) fn example_nodes() -> Vec<NodeView> {
        let node = |id: u64| NodeView {
            centre: domain::CentreName::parse(if id <= 3 { "east" } else { "west" }).unwrap(),
            witness_problem: Some(String::new()),
            ..NodeView::example(id, 9)
        };
        (1..=6).map(node).collect()
    }

    /// A witness in automatic mode, with this grant.
    pub(crate) fn example(nodes: &'a [NodeView], grant: Option<Grant>) -> Self {
        let tenure = Tenure {
            epoch: 1,
            generation: 1,
            primary: domain::CentreName::parse("east").unwrap(),
        };
        Self {
            mode: WitnessMode::Automatic,
            record: Some(Record {
                sequence: 2,
                tenure: Some(tenure.clone()),
                grant,
            }),
            tenure,
            blocker: None,
            has_standing_order: true,
            hears_primary: false,
            nodes,
        }
    }
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn assess(nodes: &[NodeView], change: fn(&mut WitnessView<'_>)) -> (bool, Option<Obstacle>) {
        let mut view = WitnessView::example(nodes, None);
        change(&mut view);
        (view.would_grant(), view.obstacle())
    }

    #[test]
    fn promotion_is_promised_only_under_a_current_record_without_a_degrade() {
        let nodes = WitnessView::example_nodes();
        assert_eq!(assess(&nodes, |_| {}), (true, None));
        let degraded = WitnessView::example(&nodes, Some(Grant::Degrade));
        assert!(!degraded.would_grant());
        assert_eq!(degraded.obstacle(), Some(Obstacle::NotInSync));
        let switched = assess(&nodes, |view| view.tenure.generation = 2);
        assert_eq!(switched, (false, Some(Obstacle::NotInSync)));
        let unknown = (false, Some(Obstacle::Unknown));
        assert_eq!(assess(&nodes, |view| view.tenure.generation = 0), unknown);
        assert_eq!(assess(&nodes, |view| view.record = None), unknown);
    }

    #[test]
    fn drill_and_missing_order_stop_only_automatic_promotion() {
        let nodes = WitnessView::example_nodes();
        let drill = assess(&nodes, |view| view.blocker = Some(Blocker::Drill));
        assert_eq!(drill, (true, Some(Obstacle::Blocked(Blocker::Drill))));
        let unsigned = assess(&nodes, |view| view.has_standing_order = false);
        assert_eq!(unsigned, (true, Some(Obstacle::NoStandingOrder)));
        assert!(!assess(&nodes, |view| view.blocker = Some(Blocker::Overridden)).0);
    }

    #[test]
    fn majority_of_the_secondary_must_reach_the_witness() {
        let mut nodes = WitnessView::example_nodes();
        nodes[3].last_contact_ms = None;
        assert_eq!(assess(&nodes, |_| {}), (true, None));
        nodes[4].witness_problem = Some("timed out".to_owned());
        assert_eq!(assess(&nodes, |_| {}), (false, Some(Obstacle::TooFewNodes)));
    }

    #[test]
    fn secondary_that_restarted_without_the_primary_waits_for_operators() {
        let mut nodes = WitnessView::example_nodes();
        (nodes[0].last_contact_ms, nodes[1].last_contact_ms) = (None, None);
        nodes[3].is_ready_to_promote = true;
        assert_eq!(assess(&nodes, |_| {}), (true, Some(Obstacle::Unsupported)));
        assert_eq!(
            assess(&nodes, |view| view.hears_primary = true),
            (true, None)
        );
        nodes[4].is_ready_to_promote = true;
        assert_eq!(assess(&nodes, |_| {}), (true, None));
    }
}
