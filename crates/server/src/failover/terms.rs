//! Explains to an operator which nodes a promotion must declare dead.

use std::collections::BTreeSet;

use domain::NodeId;
use domain::topology::promotion::Terms;
use failover_rules::terms::declares_dead_nodes;

use super::{join_ids, not_promoted};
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
