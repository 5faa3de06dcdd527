//! Decides whether a node accepts a promotion order, and when enough nodes have accepted it.

use domain::access::registration::{CallerId, OPERATORS_MIN};
use domain::topology::promotion::{self, PromotionOrder, Terms};
use domain::{State, UnixMs};

use crate::promise::{NodeFacts, PromiseError};
use crate::standing::EpochStanding;

/// The epoch of a cluster that has had no promotion.
const FIRST_EPOCH: u64 = 1;

/// Whether the promotion continues a different main line from this node's. If the node took
/// part, it would silently drop writes that it has acknowledged.
#[must_use]
pub fn has_another_line(node: &NodeFacts, standing: &EpochStanding, terms: &Terms) -> bool {
    let epoch = node.epoch;
    let is_next = epoch.saturating_add(1) == terms.epoch && epoch > FIRST_EPOCH;
    let differs = terms.old.is_some() && terms.old != node.line;
    // An order names only the line before it. A node that is further behind may have a rival
    // line if it is fenced, or if a minority of a centre started its own.
    let by_minority = standing
        .accepted
        .as_ref()
        .is_some_and(|own| own.terms.voters.len() <= own.terms.left_out.len());
    let skips = terms.names(node.id) && epoch.saturating_add(1) < terms.epoch;
    is_next && differs
        || skips && (by_minority || node.is_fenced(standing))
        || standing.is_contested(epoch)
}

/// Verifies the signatures on a promotion order, using the keys in the given state.
pub type SignatureVerifier = dyn Fn(&State, &PromotionOrder) -> Result<(), String> + Send + Sync;

/// Checks that the order is for the epoch after that of `state`, and that enough operators signed it.
///
/// # Errors
/// `InvalidOrder` and `Signature`.
pub fn verify(
    state: &State,
    order: &PromotionOrder,
    signatures: &SignatureVerifier,
) -> Result<(), PromiseError> {
    promotion::check_order(state, order).map_err(PromiseError::InvalidOrder)?;
    signatures(state, order).map_err(PromiseError::Signature)
}

/// What a node needs besides its state to validate a promotion order.
pub struct OrderContext<'a> {
    /// The node's time.
    pub now: UnixMs,
    /// Whether a member of the promoted centre reports that it runs the order's line.
    pub member_runs_line: bool,
    /// Whether a peer reports that it runs a line of the order's epoch, or of a later one.
    pub peer_runs_epoch: bool,
    /// Verifies the signatures.
    pub signatures: &'a SignatureVerifier,
}

/// Whether present or former operators signed the order, and a member runs the line that it
/// starts. That member validated it against the state from which the line continues.
#[must_use]
pub fn has_started_at_member(
    state: &State,
    order: &PromotionOrder,
    context: &OrderContext<'_>,
) -> bool {
    let act = order.act().digest();
    let signers = order.by.iter().filter(|(id, approval)| {
        let holder = CallerId::Operator((*id).clone());
        approval.statement.arguments == act
            && state.registrations().any(|known| known.holder == holder)
    });
    signers.count() >= OPERATORS_MIN as usize && context.member_runs_line
}
