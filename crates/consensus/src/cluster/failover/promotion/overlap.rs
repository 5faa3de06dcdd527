//! Delays a promotion without loss until the nodes that accepted it overlap every quorum of their
//! centre (I11).
//!
//! Raft alone would start the new line with a majority of the order's voters, such as two of three
//! in a centre of five. If the third voter was released, it and the two left-out nodes may have
//! acknowledged writes after the boundary.

use domain::primitives::encoding;
use domain::topology::promotion::{FreezeId, PromotionOrder, Terms};
use domain::topology::protection::quorum;
use domain::{Digest, NodeId};
use failover_rules::order;
use futures::future::join_all;

use super::refused;
use crate::cluster::{Error, Node};
use crate::replication::line::lease::LEASE_WAIT;

fn members(terms: &Terms) -> impl Iterator<Item = NodeId> {
    terms.voters.keys().chain(&terms.left_out).copied()
}

/// Whether the member is known to have accepted the order, as this node has.
fn has_accepted(node: &Node, member: NodeId, terms: &Terms) -> bool {
    let mut lines = node.monitor().main_lines(member);
    member == node.id() || lines.any(|line| line.beginning == Some(terms.line()))
}

/// Whether the new line's Raft group may be initialised.
pub(super) fn is_complete(node: &Node, terms: &Terms) -> bool {
    order::overlaps_every_quorum(terms, |id| has_accepted(node, id, terms))
}

/// Adds released and left-out nodes while too few nodes have accepted the order.
pub(super) async fn complete(node: &Node, order: &PromotionOrder) {
    let terms = &order.terms;
    let has_begun = node.main().state().header().epoch >= terms.epoch;
    if has_begun || !terms.voters.contains_key(&node.id()) || is_complete(node, terms) {
        return;
    }
    // Until a majority of its voters has accepted, a release can still cancel the order.
    let accepted = terms
        .voters
        .keys()
        .filter(|id| has_accepted(node, **id, terms));
    if accepted.count() < quorum(terms.voters.len()) {
        return;
    }
    let others = members(terms)
        .filter(|id| !has_accepted(node, *id, terms) && node.monitor().is_reachable(*id));
    join_all(others.map(|member| async move {
        if let Err(error) = add(node, member, order).await {
            tracing::warn!(node = %member, %error, "the promotion needs another node; retrying");
        }
    }))
    .await;
}

/// Freezes the member, and delivers the order unless its log has passed the boundary. In that case
/// it stays frozen, for the promotion that must keep its entries.
async fn add(node: &Node, member: NodeId, order: &PromotionOrder) -> Result<(), Error> {
    let (terms, client) = (&order.terms, node.failover_client());
    // A freeze id must never repeat, but need not be secret.
    let unique = Digest::of(
        "freeze",
        &[&encoding::encode(&(
            terms.line(),
            node.id(),
            node.base_time(),
        ))],
    );
    let id = FreezeId(unique.0.first_chunk().copied().unwrap_or_default());
    // Freeze before comparing with the boundary: a running member could still protect another
    // write.
    let report = client
        .request_freeze(member, terms.epoch, id, terms.old, None)
        .await?;
    if report.node != member {
        return Err(refused(format!(
            "its host is running as node {}",
            report.node
        )));
    }
    if report.last > terms.boundary {
        return Err(refused(format!(
            "it has entries after {}: see docs/runbooks/release.md",
            terms.boundary
        )));
    }
    if order.claim.is_some() {
        // The member may have renewed the old primary's read lease.
        tokio::time::sleep(LEASE_WAIT).await;
    }
    // The order may not name this member's current freeze, so it is sent as already begun. Passing
    // the freeze id makes the member refuse if it has been released since its log was read.
    let response = client
        .deliver_order(member, order, true, Some(report.freeze.id))
        .await?;
    response.accepted(member, terms.epoch).map(drop)
}
