//! Builds a frozen node's report from its replayed log.

use std::collections::BTreeSet;

use domain::NodeId;
use domain::state::State;
use domain::topology::witness;
use failover_rules::report::{FreezeReport, WitnessReport};

use super::ReplayedLog;
use crate::cluster::failover::standing::Freeze;
use crate::replication::Line;

/// Builds the report from a frozen node's replayed log.
pub(super) fn from_log(
    node: NodeId,
    freeze: Freeze,
    main: &Line,
    tail: &ReplayedLog,
) -> FreezeReport {
    FreezeReport {
        node,
        freeze,
        last: tail.last,
        applied: tail.applied,
        nodes: centre_members(&tail.state, node),
        voters: tail.voters(node, main),
        digest: tail.digest,
        clock: tail.state.header().clock,
        mode: tail.mode,
        degraded: tail.state.header().protection.degraded_since.is_some(),
        degraded_count: tail.state.header().protection.degraded_count,
        switching: tail.state.centres().is_some_and(|one| one.switch.is_some()),
        uncommitted: tail.uncommitted_changes(),
        uncommitted_count: tail.rows.len() as u64,
        witness: witness_report(node, tail).map(Box::new),
        may_miss_override: false,
    }
}

fn witness_report(node: NodeId, tail: &ReplayedLog) -> Option<WitnessReport> {
    let state = &tail.state;
    let centre = &state.centres()?.of_node(node)?.name;
    let is_in_sync = state.header().protection.degraded_since.is_none();
    (tail.may_claim.contains(centre) && is_in_sync).then_some(WitnessReport {
        settings: state.witness()?.settings().clone(),
        tenure: witness::tenure_to_claim(state, centre)?,
        standing_order: witness::standing_order(state)
            .filter(|_| witness::blocker(state).is_none()),
    })
}

/// The members of the centre that node `id` belongs to.
fn centre_members(state: &State, id: NodeId) -> BTreeSet<NodeId> {
    let centre = state.centres().and_then(|centres| centres.of_node(id));
    let nodes = centre.into_iter().flat_map(|centre| &centre.nodes);
    nodes.map(|node| node.id).collect()
}

/// The result of accepting a promotion order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrderAcceptance {
    /// Whether the node is fenced, instead of continuing with the new main line.
    pub fenced: bool,
    /// Whether a fenced node's log ends with replication degraded, or cannot be replayed.
    pub degraded: bool,
}
