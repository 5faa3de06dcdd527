//! Builds the terms of a promotion, and validates those that a client submits.
//!
//! An operator's signature shows that the terms were approved, not that they are correct. Fencing
//! cannot be undone, so the terms are first compared with the logs of the frozen nodes.

use std::collections::BTreeSet;

use domain::topology::promotion::{Loss, Terms};
use domain::{CentreName, Digest, NodeId};

use crate::freeze::FreezeReports;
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
        epoch: best.seal.epoch,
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
#[must_use]
pub fn is_majority(terms: &Terms) -> bool {
    terms.voters.len() > terms.left_out.len()
}

/// Whether the operator has declared the right nodes `dead`. If only a minority of the centre is
/// promoted, all its other nodes must be declared dead. Otherwise they could still be running, and
/// be promoted separately.
#[must_use]
pub fn declares_dead_nodes(terms: &Terms, dead: &BTreeSet<NodeId>) -> bool {
    *dead == terms.left_out || (dead.is_empty() && is_majority(terms))
}
