//! Decides what a node promises for a promotion: when it freezes, and when it is fenced.
//!
//! A function that changes the node's `EpochStanding` gets a copy. The caller stores the copy
//! before it responds, and discards it after an error.

use domain::topology::promotion::{FreezeId, Terms};
use domain::topology::witness::{RecordError, SignedRecord, Tenure, Voter};
use domain::{CentreName, Digest, NodeId, Rejection};

use crate::standing::{EpochStanding, Freeze};

/// The node that decides, and its main line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFacts {
    /// The node's id.
    pub id: NodeId,
    /// Its centre, according to the entries that it has applied.
    pub centre: Option<CentreName>,
    /// The epoch of its main line.
    pub epoch: u64,
    /// The digest that identifies that line. The first epoch has none.
    pub line: Option<Digest>,
}

impl NodeFacts {
    /// Whether a promotion with these signed terms fences this node.
    #[must_use]
    pub fn is_fenced_by(&self, terms: &Terms, standing: &EpochStanding) -> bool {
        // Check the promotion's node list too: a lagging node's own state may not list it yet.
        let is_elsewhere = !terms.names(self.id) && self.centre.as_ref() != Some(&terms.centre);
        standing.joined < terms.epoch && (is_elsewhere || standing.diverged_epoch >= terms.epoch)
    }

    /// Whether the accepted promotion to `epoch` has fenced this node, whose main line is older.
    #[must_use]
    pub fn is_fenced_for_epoch(&self, epoch: u64, standing: &EpochStanding) -> bool {
        let accepted = standing.accepted.as_ref();
        let stopped = accepted.is_some_and(|accepted| {
            accepted.terms.epoch == epoch && self.is_fenced_by(&accepted.terms, standing)
        });
        stopped && self.epoch < epoch && !standing.is_contested(epoch)
    }

    /// Whether the promotion order that the node accepted last has fenced it.
    #[must_use]
    pub fn is_fenced(&self, standing: &EpochStanding) -> bool {
        let accepted = standing.accepted.as_ref();
        accepted.is_some_and(|order| self.is_fenced_for_epoch(order.terms.epoch, standing))
    }
}

/// The reason why a node refuses a step of a promotion.
#[derive(Debug, thiserror::Error)]
pub enum PromiseError {
    /// The caller has a different main line of the node's epoch.
    #[error("node {0} has another main line of epoch {1}")]
    OtherLine(NodeId, u64),
    /// The requested epoch (last) does not follow the node's.
    #[error("node {0} is in epoch {1}, and cannot be frozen for epoch {2}")]
    NotNextEpoch(NodeId, u64, u64),
    /// The node has accepted an order for this epoch.
    #[error("node {0} has already accepted a promotion order for epoch {1}")]
    AlreadyAccepted(NodeId, u64),
    /// The node cannot use the witness's record.
    #[error("node {0}: {1}")]
    Claim(NodeId, RecordError),
    /// The order does not fit the node's state, or lacks approvals.
    #[error("the promotion order is invalid: {0:?}")]
    InvalidOrder(Rejection),
    /// A signature on the order is invalid.
    #[error("{0}")]
    Signature(String),
    /// An approval of the order has expired.
    #[error("the promotion order has expired: sign it again")]
    Expired,
    /// The order names the node as a voter, under a freeze that it does not have.
    #[error("node {0} is not frozen as the promotion order states")]
    NotFrozen(NodeId),
    /// The node's main line is in the order's epoch, or in a later one.
    #[error("node {0} is already in epoch {1}")]
    AlreadyInEpoch(NodeId, u64),
    /// The node's log may have grown since the data loss was assessed.
    #[error("node {0} has resumed since it was assessed: its freeze was released")]
    Resumed(NodeId),
}

/// A request to freeze a node.
#[derive(Debug, Clone)]
pub struct FreezeRequest {
    /// The epoch that the promotion will start.
    pub epoch: u64,
    /// The id of the freeze, unless the node is frozen already.
    pub id: FreezeId,
    /// The digest that identifies the caller's main line. The first epoch has none.
    pub line: Option<Digest>,
    /// The witness's grant, if the promotion has one.
    pub claim: Option<SignedRecord>,
}

/// The record that a node must store before it stops its main line and reports its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FreezeStep {
    /// Nothing: it is frozen or fenced already.
    Report,
    /// Its standing, because its existing freeze now rests on the witness's grant.
    StoreClaim,
    /// Its standing, with the new freeze. The caller first checks that the main line has begun.
    StoreFreeze,
}

/// Decides whether the node freezes, and returns the freeze to report. `tenure` is the primary's
/// tenure at the witness, according to the node's state.
///
/// # Errors
/// If the request is for another line or epoch, an order was accepted, or the grant is outdated.
pub fn freeze(
    node: &NodeFacts,
    standing: &mut EpochStanding,
    tenure: Option<&Tenure>,
    request: &FreezeRequest,
) -> Result<(Freeze, FreezeStep), PromiseError> {
    let (epoch, id) = (request.epoch, request.id);
    // Log ids are comparable only within one line, and rival promotions can share an epoch.
    if request.line.is_some() && node.line != request.line {
        return Err(PromiseError::OtherLine(node.id, node.epoch));
    }
    if epoch != node.epoch.saturating_add(1) {
        return Err(PromiseError::NotNextEpoch(node.id, node.epoch, epoch));
    }
    if let Some(claim) = &request.claim {
        // A lagging node may support a claim, but not one from before its own last switchover.
        let is_current = |claimed: &Tenure| claimed.epoch == node.epoch && tenure <= Some(claimed);
        let used = if claim.record.tenure.as_ref().is_some_and(is_current) {
            standing.use_record(claim, Voter::freeze)
        } else {
            Err(RecordError::Outdated)
        };
        used.map_err(|error| PromiseError::Claim(node.id, error))?;
    }
    let new = Freeze { epoch, id };
    if node.is_fenced_for_epoch(epoch, standing) {
        // The node is already fenced, so only report its log. This happens when a promotion
        // fenced this node, was called off at the other centre, and is now being tried again.
        return Ok((new, FreezeStep::Report));
    }
    // An accepted order is final. A report now could get this node named in a second order.
    if standing.accepted_epoch() >= epoch {
        return Err(PromiseError::AlreadyAccepted(node.id, epoch));
    }
    // An existing freeze keeps its id, so that a repeated assessment does not void signed terms.
    match standing.freeze.filter(|freeze| freeze.epoch == epoch) {
        Some(freeze) if request.claim.is_some() => Ok((freeze, FreezeStep::StoreClaim)),
        Some(freeze) => Ok((freeze, FreezeStep::Report)),
        None => {
            standing.freeze = Some(new);
            Ok((new, FreezeStep::StoreFreeze))
        }
    }
}

/// Notes a record of the witness. Returns whether it ends a freeze under a claim, or `None` if it
/// changes nothing. A record which shows that the promotion has happened ends no freeze.
pub fn observe_record(
    node: &NodeFacts,
    standing: &mut EpochStanding,
    signed: &SignedRecord,
) -> Option<bool> {
    let (was_frozen, before) = (standing.is_frozen_under_claim(), standing.witness.clone());
    let observed = standing.use_record(signed, |voter, _, record| voter.observe(record));
    if observed.is_err() || standing.witness == before {
        return None;
    }
    let epoch = signed.record.tenure.as_ref().map(|tenure| tenure.epoch);
    Some(was_frozen && epoch == Some(node.epoch))
}

/// Promises to accept no order that uses the claim. Returns whether that ends a freeze.
///
/// # Errors
/// If the node has accepted such an order, or cannot use the record.
pub fn spend(
    node: &NodeFacts,
    standing: &mut EpochStanding,
    claim: &SignedRecord,
) -> Result<bool, PromiseError> {
    let was_frozen = standing.is_frozen_under_claim();
    let epoch = claim.record.tenure.as_ref().map(|tenure| tenure.epoch);
    // A node that has accepted an order for a later epoch cannot follow the old primary again, so
    // it must not count towards giving the claim back.
    let spent = if Some(standing.accepted_epoch()) > epoch {
        Err(RecordError::InUse)
    } else {
        standing.use_record(claim, Voter::spend)
    };
    spent.map_err(|error| PromiseError::Claim(node.id, error))?;
    Ok(was_frozen)
}
