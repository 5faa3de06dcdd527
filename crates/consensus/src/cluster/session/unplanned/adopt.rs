//! After a session is opened without the primary, tells the nodes that missed it, and the main
//! line.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use domain::primitives::encoding;
use domain::schedule::session::Command;
use domain::schedule::session::unplanned::{BoundaryOutcome, Order};
use domain::{LogId, NodeId, SessionId, State};

use crate::cluster::session::reconcile;
use crate::cluster::session::unplanned::UnplannedOpen;
use crate::cluster::{Error, Node, blocking};
use crate::replication::{Line, Shared, machine};
use crate::storage::raft;

/// The number of entries that are read at once.
const PAGE: u64 = 256;

/// Each agreed order to open a session without the primary, with the nodes that report it.
fn reported_orders(unplanned: &UnplannedOpen) -> Vec<(Order, BTreeSet<NodeId>)> {
    let mut found: BTreeMap<SessionId, Vec<(Order, BTreeSet<NodeId>)>> = BTreeMap::new();
    let own = unplanned.orders.orders().into_iter();
    let own = own.map(|order| (unplanned.local.id(), order));
    let others = unplanned.local.peers().other_ids().flat_map(|peer| {
        let report = unplanned.monitor.report(peer);
        let orders = report.into_iter().flat_map(|status| status.unplanned);
        orders.filter_map(move |order| Some((peer, encoding::decode::<Order>(&order).ok()?)))
    });
    for (from, order) in own.chain(others) {
        let same = found.entry(order.session.id.clone()).or_default();
        match same.iter_mut().find(|(known, _)| *known == order) {
            Some((_, nodes)) => {
                nodes.insert(from);
            }
            None => same.push((order, BTreeSet::from([from]))),
        }
    }
    found.into_values().flatten().collect()
}

impl UnplannedOpen {
    /// Whether any node reports that the session was opened without the primary.
    #[must_use]
    pub fn is_ordered(&self, session: &SessionId) -> bool {
        reported_orders(self)
            .iter()
            .any(|(order, _)| order.session.id == *session)
    }
}

/// Learns from the peers that a session was opened without the primary, if this node missed that.
pub(crate) async fn learn(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    for (order, _) in reported_orders(node.unplanned()) {
        let session = &order.session.id;
        let is_voter = state
            .nodes_of(&order.session.centre)
            .any(|voter| voter == node.id());
        // If the primary also opened the session, the main line decides which opening wins.
        let is_valid = state.plan(session).is_none_or(|plan| {
            let unplanned = plan.unplanned.as_ref();
            plan.is_unplanned_and_unfinished()
                && unplanned.is_some_and(|unplanned| unplanned.order == order)
        });
        if is_voter
            && is_valid
            && order.epoch == main.reference().epoch
            && node.order_store().order(session).is_none()
        {
            node.unplanned().decide_unplanned(order).await?;
        }
    }
    Ok(())
}

/// Records on the main line a session that was opened without the primary, and returns whether it
/// did. Runs on the leader.
pub(crate) async fn adopt(node: &Node, main: &Line, state: &State) -> Result<bool, Error> {
    for (order, nodes) in reported_orders(node.unplanned()) {
        let wanted = match state.plan(&order.session.id) {
            None => true,
            // The primary resumed service without ever opening this session, so no other genesis
            // competes.
            Some(plan) if plan.was_never_opened() => true,
            // The primary also began to open this session. If a majority follows the secondary's
            // order, no majority can have the primary's genesis.
            Some(plan) if plan.is_replaceable_by_order() => {
                let voters: Vec<NodeId> = state.nodes_of(&order.session.centre).collect();
                let follow = voters.iter().filter(|voter| nodes.contains(voter));
                follow.count() > voters.len() / 2
            }
            // A new primary may start a session before it learns that the session ran on a branch.
            Some(plan) => plan.boundary.is_none(),
        };
        if !wanted {
            continue;
        }
        // Wait until this leader has committed an entry. Earlier leaders' entries then cannot
        // change.
        main.read_index().await?;
        let found = check_boundary(main, &order).await?;
        tracing::warn!(session = %order.session.id, on_main_line = matches!(found, BoundaryOutcome::OnMainLine), "adopting a session that was opened without the primary");
        let order = Box::new(order);
        reconcile::step(node, main, Command::Adopt { order, found }).await?;
        return Ok(true);
    }
    Ok(false)
}

/// Like `check_boundary`, for a session that was opened before a promotion. The new main line has
/// the old line's entries only up to the one that the promotion order names.
fn check_boundary_after_promotion(state: &State, order: &Order) -> BoundaryOutcome {
    let promoted = state.promotion_order();
    let next = promoted.filter(|promotion| promotion.terms.epoch == order.epoch.saturating_add(1));
    let end = next.map_or(LogId::default(), |promotion| promotion.terms.boundary);
    // An entry is known to have survived the promotion only if it was committed, or if its leader
    // also wrote the last entry that the promotion kept.
    let is_present = |at: &LogId| {
        let is_of_one_leader = (at.term, at.node) == (end.term, end.node);
        *at <= end && (*at <= order.committed || is_of_one_leader)
    };
    if is_present(&order.boundary) {
        return BoundaryOutcome::OnMainLine;
    }
    let listed = order.used.iter().map(|used| &used.at);
    let first = listed.filter(|at| !is_present(at)).map(|at| at.index).min();
    BoundaryOutcome::NotOnMainLine {
        from: first.unwrap_or(order.boundary.index),
    }
}

/// Checks whether the main line has every entry that went into the session's genesis. Some may have
/// been uncommitted when the session was opened without the primary.
async fn check_boundary(main: &Line, order: &Order) -> Result<BoundaryOutcome, Error> {
    if order.epoch < main.reference().epoch {
        return Ok(check_boundary_after_promotion(&main.state(), order));
    }
    let digests = main.digests_at(order.boundary);
    if digests.is_some_and(|digests| digests.full == order.genesis) {
        return Ok(BoundaryOutcome::OnMainLine);
    }
    let shared = Arc::clone(&main.inner.shared);
    let order = order.clone();
    shared.log().barrier().await?;
    blocking(move || {
        let entries = entries_after(&shared, order.committed.index, order.boundary.index)?;
        // If the log has one entry from a leader, it also has that leader's earlier entries.
        let is_present = |at: &LogId| {
            let next = entries.range(at..).next();
            *at <= order.committed
                || next.is_some_and(|next| (next.term, next.node) == (at.term, at.node))
        };
        if is_present(&order.boundary) {
            // Recompute the digest, because the boundary may be older than the cached digests.
            let same = shared
                .rebuild(order.boundary)
                .map_or(true, |state| state.digests().full == order.genesis);
            if same {
                return Ok(BoundaryOutcome::OnMainLine);
            }
        }
        let listed = order.used.iter().map(|used| &used.at);
        let first = listed.filter(|at| !is_present(at)).map(|at| at.index).min();
        Ok(BoundaryOutcome::NotOnMainLine {
            from: first.unwrap_or(order.boundary.index),
        })
    })
    .await
}

/// The log ids in the index range `(after, upto]`, and possibly more. The ids of purged entries
/// come from the audit trail, so a purged entry without an audit record is missed. Blocks.
fn entries_after(shared: &Shared, after: u64, upto: u64) -> Result<BTreeSet<LogId>, Error> {
    let mut found = BTreeSet::new();
    let mut next = after.saturating_add(1);
    while next <= upto {
        let end = next.saturating_add(PAGE).min(upto);
        let entries = shared.log().entries(next, end)?;
        found.extend(entries.iter().map(|entry| raft::log_id(&entry.log_id)));
        next = end.saturating_add(1);
    }
    let (purged, _) = shared.log().bounds();
    let Some(purged) = purged.filter(|purged| after < purged.index.min(upto)) else {
        return Ok(found);
    };
    found.insert(purged);
    let (first, trail) = (shared.base().header().audit.sequence, shared.audit());
    let mut end = trail.head().sequence;
    while first < end {
        let from = end.saturating_sub(PAGE).max(first);
        let rows = trail
            .rows(from..end, usize::MAX)
            .map_err(machine::Error::from)?;
        if (rows.len() as u64) < end - from {
            return Err(Error::RecordsMissing(
                "audit records are missing here, and will be fetched".to_owned(),
            ));
        }
        found.extend(rows.iter().map(|row| row.log));
        // Of the entries from `upto` on, only the first is needed.
        while found.iter().nth_back(1).is_some_and(|at| at.index >= upto) {
            found.pop_last();
        }
        if rows.first().is_some_and(|row| row.log.index <= after) {
            break;
        }
        end = from;
    }
    Ok(found)
}
