//! Converts a promotion's parameters (`Terms`) and assessment to and from protobuf messages.

use std::collections::BTreeSet;

use consensus::cluster::failover::promotion::FreezeReport;
use domain::NodeId;
use domain::schedule::session::unplanned::UncommittedChange;
use domain::topology::promotion::{FreezeId, Loss, Terms};
use proto::operator::v1 as operator;

use super::read_centre;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::check_display_text;

/// Describes an uncommitted entry, without its secrets.
pub(super) fn entry(change: &UncommittedChange) -> operator::UncommittedEntry {
    operator::UncommittedEntry {
        log_id: Some(convert::log_id(change.at)),
        what: format!("{:?}", change.kind),
        account: convert::text_or_empty(change.account.as_ref()),
        participant: convert::text_or_empty(change.participant.as_ref()),
        time: Some(convert::time(change.time)),
        by: change.by.clone(),
    }
}

pub(super) fn frozen_node(
    (id, report): (&NodeId, &Result<FreezeReport, String>),
) -> operator::SealedNode {
    match report {
        Ok(report) => operator::SealedNode {
            node_id: id.0,
            problem: String::new(),
            seal: report.freeze.id.to_string(),
            last_log_id: Some(convert::log_id(report.last)),
            applied_log_id: Some(convert::log_id(report.applied)),
            digest: report.digest.to_string(),
            clock_time: Some(convert::time(report.clock)),
        },
        Err(problem) => operator::SealedNode {
            node_id: id.0,
            problem: problem.clone(),
            ..operator::SealedNode::default()
        },
    }
}

pub(super) fn terms(terms: &Terms) -> operator::PromotionTerms {
    operator::PromotionTerms {
        centre: terms.centre.to_string(),
        epoch: terms.epoch,
        boundary: Some(convert::log_id(terms.boundary)),
        genesis: terms.genesis.to_string(),
        voters: terms
            .voters
            .iter()
            .map(|(node, freeze)| (node.0, freeze.to_string()))
            .collect(),
        left_out_node_ids: terms.left_out.iter().map(|node| node.0).collect(),
        accepted_loss: loss(terms.accepted_loss).into(),
        accepted_loss_entries: loss_entries(terms.accepted_loss),
        accept_split_brain: terms.accepts_split_brain,
        old_line: terms.old.map(|old| old.to_string()).unwrap_or_default(),
        reason: terms.reason.clone(),
        dead_nodes: None,
    }
}

/// Returns the nodes that the operator declares dead.
pub(super) fn read_dead_nodes(terms: &operator::PromotionTerms) -> BTreeSet<NodeId> {
    let ids = terms.dead_nodes.iter().flat_map(|dead| &dead.node_ids);
    ids.copied().map(NodeId).collect()
}

pub(super) fn loss(loss: Loss) -> operator::Loss {
    match loss {
        Loss::None => operator::Loss::None,
        Loss::AtMost(_) => operator::Loss::AtMost,
        Loss::Unknown => operator::Loss::Unknown,
    }
}

/// The upper bound on lost entries, or 0 if the loss is none or unknown.
pub(super) fn loss_entries(loss: Loss) -> u64 {
    match loss {
        Loss::AtMost(entries) => entries,
        Loss::None | Loss::Unknown => 0,
    }
}

pub(super) fn read_terms(terms: &operator::PromotionTerms) -> Result<Terms, Refusal> {
    let malformed = |field, should_be: &str| Refusal::malformed(Field::Other(field), should_be);
    let accepted_loss = match terms.accepted_loss() {
        operator::Loss::None => Loss::None,
        operator::Loss::AtMost => Loss::AtMost(terms.accepted_loss_entries),
        operator::Loss::Unknown => Loss::Unknown,
        operator::Loss::Unspecified => {
            return Err(malformed(
                "accepted_loss",
                "LOSS_NONE, LOSS_AT_MOST or LOSS_UNKNOWN",
            ));
        }
    };
    let voters = terms.voters.iter().map(|(node, freeze)| {
        let freeze: FreezeId = freeze
            .parse()
            .map_err(|_| malformed("voters", "a freeze id of 32 hexadecimal digits per node"))?;
        Ok((NodeId(*node), freeze))
    });
    check_display_text("reason", &terms.reason)?;
    Ok(Terms {
        centre: read_centre(&terms.centre)?,
        epoch: terms.epoch,
        boundary: terms
            .boundary
            .map(convert::read_log_id)
            .ok_or_else(|| malformed("boundary", "a log id"))?,
        genesis: convert::read_digest(&terms.genesis, "genesis")?,
        voters: voters.collect::<Result<_, Refusal>>()?,
        left_out: terms
            .left_out_node_ids
            .iter()
            .copied()
            .map(NodeId)
            .collect(),
        accepted_loss,
        accepts_split_brain: terms.accept_split_brain,
        old: match terms.old_line.as_str() {
            "" => None,
            old => Some(convert::read_digest(old, "old_line")?),
        },
        reason: terms.reason.clone(),
    })
}
