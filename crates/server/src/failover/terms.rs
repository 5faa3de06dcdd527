//! Validates the terms of a promotion that a client submits: the new voters, the last kept entry
//! and the state's digest.
//!
//! An operator's signature shows that the terms were approved, not that they are correct. Fencing
//! cannot be undone, so the terms are first compared with the logs of the frozen nodes.

use std::collections::BTreeSet;

use consensus::cluster::failover::promotion::FreezeReport;
use domain::NodeId;
use domain::topology::promotion::Terms;
use failover_rules::terms::{declares_dead_nodes, is_majority};

use super::{FreezeReports, join_ids, not_promoted};
use crate::convert::status::Refusal;

pub(super) fn check_dead_nodes(terms: &Terms, dead: &BTreeSet<NodeId>) -> Result<(), Refusal> {
    if declares_dead_nodes(terms, dead) {
        return Ok(());
    }
    if let Some(node) = dead.difference(&terms.left_out).next() {
        return Err(not_promoted(format!(
            "node {node} is not left out of this promotion, so it cannot be declared dead"
        )));
    }
    Err(not_promoted(format!(
        "only {} of {} nodes of {} are frozen: start node {3}, or declare dead node {3}",
        terms.voters.len(),
        terms.voters.len() + terms.left_out.len(),
        terms.centre,
        join_ids(&terms.left_out, ", "),
    )))
}

/// Fails if the signed promotion (`terms`) no longer matches the current state of the frozen nodes.
pub(super) fn check_reports(terms: &Terms, reports: &FreezeReports) -> Result<(), Refusal> {
    let stale = |why: String| Err(not_promoted(format!("{why}: assess again")));
    // Check only the nodes that sent a report. The others may have accepted the promotion already,
    // and `Coordinator::start` checks that.
    for (node, id) in reports.ids() {
        if terms.voters.get(&node).is_some_and(|signed| *signed != id) {
            return stale(format!(
                "node {node} was released after the terms were signed"
            ));
        }
    }
    // A node that was down when the operators signed may hold newer acknowledged writes, which this
    // promotion would drop.
    let best = reports.best()?;
    if best.last > terms.boundary {
        let (node, boundary) = (best.node, terms.boundary);
        return stale(format!("node {node} has entries after {boundary}"));
    }
    let frozen = reports.frozen().into_iter();
    let (voters, others): (Vec<&FreezeReport>, Vec<&FreezeReport>) =
        frozen.partition(|report| terms.voters.contains_key(&report.node));
    if let Some(alive) = others.first().filter(|_| !is_majority(terms)) {
        let node = alive.node;
        return stale(format!(
            "node {node} is running, so it cannot be declared dead"
        ));
    }
    // The new main line starts from the signed state, so at least one of its voters must have that
    // state.
    let has_genesis =
        |report: &&FreezeReport| report.last == terms.boundary && report.digest == terms.genesis;
    if voters.len() == terms.voters.len() && !voters.iter().any(has_genesis) {
        let boundary = terms.boundary;
        return stale(format!(
            "no frozen node ends at {boundary} with the signed digest"
        ));
    }
    Ok(())
}
