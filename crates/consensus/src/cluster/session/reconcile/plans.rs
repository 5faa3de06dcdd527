//! Shared queries about plans. A plan is the main line's record of a session that has been opened.

use std::collections::BTreeSet;

use domain::schedule::session::{Phase, Plan};
use domain::{Digest, LineId, NodeId, SessionId, State};

use crate::cluster::{LocalNode, Node};
use crate::replication::wire;

/// The session whose branch this node should run. In order of preference: one opened without the
/// primary that the main line has not recorded yet, the state's `active_branch`, a shadow drill
/// (which leaves the primary serving), or the result of `awaiting_evidence`.
pub(super) fn current_plan(node: &Node, state: &State) -> Option<Plan> {
    let epoch = node.main().reference().epoch;
    let ordered = node.order_store().orders().into_iter().find(|order| {
        let plan = state.plan(&order.session.id);
        order.epoch == epoch
            && plan.is_none_or(|plan| {
                plan.was_never_opened()
                    || (plan.is_replaceable_by_order() && plan.phase != Phase::Abandoned)
            })
    });
    if let Some(order) = ordered {
        return Some(order.plan());
    }
    match state.active_branch().or(state.header().shadow.as_ref()) {
        Some(session) => state.plan(session).cloned(),
        None => awaiting_evidence(state),
    }
}

/// The latest session that paused the main line, if it ended without its branch's evidence being
/// recorded (replication.md, Abandon).
pub(super) fn awaiting_evidence(state: &State) -> Option<Plan> {
    let plans = state
        .plans()
        .filter(|plan| plan.boundary.is_some() && plan.shadow.is_none());
    let last = plans.max_by_key(|plan| plan.opened_at)?;
    // If one promotion ended two sessions, take the earlier. Its branch served requests, while the
    // later branch never started.
    let end = |plan: &Plan| {
        plan.final_record
            .as_ref()
            .map(|record| (record.log, record.at))
    };
    let ended = state
        .plans()
        .filter(|plan| end(plan) == end(last) && plan.awaits_evidence(state));
    ended.min_by_key(|plan| plan.opened_at).cloned()
}

/// Whether the main line has rolled over or abandoned the session.
pub(crate) fn has_ended(state: &State, session: &SessionId) -> bool {
    state.plan(session).is_some_and(Plan::branch_is_over)
}

/// The nodes that vote on the session's branch.
pub(super) fn voters(local: &LocalNode, plan: &Plan) -> BTreeSet<NodeId> {
    let state = local.main().state();
    state.nodes_of(&plan.session.centre).collect()
}

/// The genesis digest that node `by` reports for the session's boundary, if it has verified one.
pub(super) fn verified_by(node: &Node, plan: &Plan, by: NodeId) -> Option<Digest> {
    let (session, boundary) = (&plan.session.id, plan.boundary?.at);
    if by == node.id() {
        return node.branches().verified_at(session, boundary);
    }
    let status = node.monitor().report(by)?;
    let genesis = status.geneses.into_iter().find(|genesis| {
        let named = genesis.boundary.map(wire::read_log_id);
        genesis.session == session.as_str() && named == Some(boundary)
    })?;
    genesis.digest.as_ref().try_into().ok().map(Digest)
}

/// Whether a voter reports that the session's branch is below the floor. The main line's state does not
/// show that, because its own rules may have been raised since the boundary.
pub(super) fn is_below_floor(node: &Node, plan: &Plan) -> bool {
    let Some(genesis) = plan.boundary.and_then(|boundary| boundary.digest) else {
        return false;
    };
    let session = plan.session.id.clone();
    let branch = LineId::Branch { session, genesis };
    let voters = voters(node, plan).into_iter();
    voters
        .filter_map(|voter| node.monitor().report(voter))
        .flat_map(|status| status.lines)
        .filter(|line| line.is_below_floor)
        .filter_map(|line| wire::read_line_ref(line.line).ok())
        .any(|reference| reference.line == branch)
}
