//! Builds the terms of a promotion, and validates those that a client submits.
//!
//! An operator's signature shows that the terms were approved, not that they are correct. Fencing
//! cannot be undone, so the terms are first compared with the logs of the frozen nodes.

use std::collections::BTreeSet;

use domain::topology::promotion::{Loss, Terms};
use domain::{CentreName, Digest, LogId, NodeId};

use crate::freeze::{FreezeReports, NoneFrozen};
use crate::report::FreezeReport;

/// Returns the terms that continue from the `best` log, without a reason. The frozen nodes become
/// the voters. `old` identifies the old main line.
#[must_use]
pub fn propose(
    centre: &CentreName,
    reports: &FreezeReports,
    best: &FreezeReport,
    accepted_loss: Loss,
    old: Option<Digest>,
) -> Terms {
    let left_out = reports.0.iter().filter(|(_, reply)| reply.is_err());
    Terms {
        centre: centre.clone(),
        epoch: best.freeze.epoch,
        boundary: best.last,
        genesis: best.digest,
        voters: reports.ids(),
        left_out: left_out.map(|(node, _)| *node).collect(),
        accepted_loss,
        accepts_split_brain: false,
        old,
        reason: String::new(),
    }
}

/// Whether the voters are a majority of their centre.
fn is_majority(terms: &Terms) -> bool {
    terms.voters.len() > terms.left_out.len()
}

/// Whether the operator has declared the right nodes `dead`. If only a minority of the centre is
/// promoted, all its other nodes must be declared dead. Otherwise they could still be running, and
/// be promoted separately.
#[must_use]
pub fn declares_dead_nodes(terms: &Terms, dead: &BTreeSet<NodeId>) -> bool {
    *dead == terms.left_out || (dead.is_empty() && is_majority(terms))
}

/// The reason why signed terms no longer match the frozen nodes.
#[derive(Debug, thiserror::Error)]
pub enum StaleTerms {
    /// No node reported its log.
    #[error(transparent)]
    NoneFrozen(#[from] NoneFrozen),
    /// A voter is frozen under another id.
    #[error("node {0} was released after the terms were signed: assess again")]
    Released(NodeId),
    /// A node's log has passed the boundary.
    #[error("node {0} has entries after {1}: assess again")]
    PastBoundary(NodeId, LogId),
    /// A minority is promoted, although another node can be frozen.
    #[error("node {0} is running, so it cannot be declared dead: assess again")]
    NotDead(NodeId),
    /// No voter has the state at this boundary.
    #[error("no frozen node ends at {0} with the signed digest: assess again")]
    NoGenesis(LogId),
}

/// Checks that the signed promotion still matches the frozen nodes.
///
/// # Errors
/// The difference.
pub fn check_reports(terms: &Terms, reports: &FreezeReports) -> Result<(), StaleTerms> {
    // Check only the nodes that sent a report. The others may have accepted the promotion already,
    // and check their own freeze when they receive the order.
    for (node, id) in reports.ids() {
        if terms.voters.get(&node).is_some_and(|signed| *signed != id) {
            return Err(StaleTerms::Released(node));
        }
    }
    // A node that was down when the operators signed may hold newer acknowledged writes, which this
    // promotion would drop.
    let best = reports.best()?;
    if best.last > terms.boundary {
        return Err(StaleTerms::PastBoundary(best.node, terms.boundary));
    }
    let frozen = reports.frozen().into_iter();
    let (voters, others): (Vec<&FreezeReport>, Vec<&FreezeReport>) =
        frozen.partition(|report| terms.voters.contains_key(&report.node));
    if let Some(alive) = others.first().filter(|_| !is_majority(terms)) {
        return Err(StaleTerms::NotDead(alive.node));
    }
    // The new main line starts from the signed state, so at least one of its voters must have that
    // state.
    let has_genesis =
        |report: &&FreezeReport| report.last == terms.boundary && report.digest == terms.genesis;
    if voters.len() == terms.voters.len() && !voters.iter().any(has_genesis) {
        return Err(StaleTerms::NoGenesis(terms.boundary));
    }
    Ok(())
}
