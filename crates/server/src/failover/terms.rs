//! Validates the terms that a client submits for a promotion.
//!
//! A signature proves that an operator approved the terms, not that they came from an assessment.
//! Fencing cannot be undone, so the coordinator compares them with the frozen nodes first.

use std::collections::BTreeSet;

use consensus::cluster::failover::promotion::FreezeReport;
use domain::NodeId;
use domain::topology::promotion::Terms;

use super::{FreezeReports, join_ids, not_promoted};
use crate::convert::status::Refusal;

fn is_majority(terms: &Terms) -> bool {
    terms.voters.len() > terms.left_out.len()
}

/// Whether `dead` is a valid declaration for these terms. A minority must declare all other nodes
/// of its centre dead, because those could be running and be promoted separately.
#[must_use]
pub fn declares_dead_nodes(terms: &Terms, dead: &BTreeSet<NodeId>) -> bool {
    *dead == terms.left_out || (dead.is_empty() && is_majority(terms))
}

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

/// Refuses terms that do not describe the frozen nodes as they are now.
pub(super) fn check_reports(terms: &Terms, reports: &FreezeReports) -> Result<(), Refusal> {
    let stale = |why: String| Err(not_promoted(format!("{why}: assess again")));
    // A node without a report may have accepted the order already; `Coordinator::start` finds out.
    for (node, id) in reports.ids() {
        if terms.voters.get(&node).is_some_and(|signed| *signed != id) {
            return stale(format!(
                "node {node} was released after the terms were signed"
            ));
        }
    }
    // A node that came back may hold acknowledged writes beyond the boundary.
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
    // The new line could not start without this state.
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
