//! Converts promotion terms from the API to the form that operators sign.

use std::collections::{BTreeMap, BTreeSet};

use domain::NodeId;
use domain::topology::promotion::{self, Terms};
use proto::operator::v1::{Loss, PromotionTerms};

use crate::exit::Failure;
use crate::render::refusal::malformed;

/// Converts a node's terms to the form that operators sign.
///
/// # Errors
/// If the terms are malformed.
pub fn read(terms: &PromotionTerms) -> Result<Terms, Failure> {
    let invalid = || malformed("promotion terms");
    let boundary = terms.boundary.ok_or_else(invalid)?;
    let voters = terms.voters.iter().map(|(node, freeze)| {
        let freeze = freeze.parse().map_err(|_| invalid())?;
        Ok((NodeId(*node), freeze))
    });
    Ok(Terms {
        centre: terms.centre.parse().map_err(|_| invalid())?,
        epoch: terms.epoch,
        boundary: server::convert::read_log_id(boundary),
        genesis: terms.genesis.parse().map_err(|_| invalid())?,
        voters: voters.collect::<Result<BTreeMap<_, _>, Failure>>()?,
        left_out: terms
            .left_out_node_ids
            .iter()
            .copied()
            .map(NodeId)
            .collect::<BTreeSet<_>>(),
        accepted_loss: match terms.accepted_loss() {
            Loss::None => promotion::Loss::None,
            Loss::AtMost => promotion::Loss::AtMost(terms.accepted_loss_entries),
            Loss::Unknown => promotion::Loss::Unknown,
            Loss::Unspecified => return Err(invalid()),
        },
        accepts_split_brain: terms.accept_split_brain,
        old: match terms.old_line.as_str() {
            "" => None,
            old => Some(old.parse().map_err(|_| invalid())?),
        },
        reason: terms.reason.clone(),
    })
}
