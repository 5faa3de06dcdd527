//! A primary whose nodes all have a wrong clock or an expired certificate serves nobody, but its
//! heartbeats would prevent a takeover. Its leader therefore falls silent (I14).

use domain::topology::witness;
use domain::{NodeId, UnixMs};
use proto::peer::v1::{ClockVerdict, GetNodeStatusResponse};

use crate::cluster::Node;
use crate::cluster::monitor::status;

/// Certificates that were issued together expire together, and a takeover would then gain nothing.
const VALID_FOR_MS: u64 = 3_600_000;

fn has_expired(report: &GetNodeStatusResponse, at: UnixMs) -> bool {
    let mut all = report.facts.iter().flat_map(|facts| &facts.certificates);
    all.any(|one| one.name == "node" && one.not_after_ms < at.0)
}

/// Whether this node leads such a primary, and the secondary could take over and serve.
pub(super) fn should_step_aside(node: &Node) -> bool {
    let (main, now) = (node.main(), node.base_time());
    let state = main.state();
    let Some(primary) = state
        .primary()
        .filter(|_| main.is_leader() && witness::is_unattended(&state))
    else {
        return false;
    };
    let report = |id: NodeId| match id == node.id() {
        true => Some(status::build(node)),
        false => node.monitor().recent_report(id),
    };
    let is_unfit = |one: GetNodeStatusResponse| {
        one.clock_verdict() == ClockVerdict::Off || has_expired(&one, now)
    };
    let is_ready = |one: &GetNodeStatusResponse| {
        one.clock_verdict() == ClockVerdict::Good
            && !has_expired(one, UnixMs(one.clock_base_ms).plus(VALID_FOR_MS))
            && one
                .witness
                .as_ref()
                .is_some_and(|contact| contact.problem.is_empty())
    };
    let ready = state.secondary_nodes().filter_map(report).filter(is_ready);
    node.is_at(&primary.name)
        && primary
            .nodes
            .iter()
            .filter_map(|one| report(one.id))
            .all(is_unfit)
        && ready.count() > state.secondary_nodes().count() / 2
        && witness::unattended_order(&state).is_some()
        && witness::blocker(&state).is_none()
}
