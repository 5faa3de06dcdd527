//! Decides whether a node accepts a promotion order, and when enough nodes have accepted it.

use domain::access::registration::{CallerId, OPERATORS_MIN};
use domain::topology::promotion::{self, FreezeId, PromotionOrder, Terms};
use domain::topology::witness::Voter;
use domain::{NodeId, State, UnixMs};

use crate::promise::{NodeFacts, PromiseError};
use crate::standing::EpochStanding;

/// The epoch of a cluster that has had no promotion.
const FIRST_EPOCH: u64 = 1;

/// Whether the promotion continues a different main line from this node's. If the node took
/// part, it would silently drop writes that it has acknowledged.
fn has_another_line(node: &NodeFacts, standing: &EpochStanding, terms: &Terms) -> bool {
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

/// The facts that a node needs besides its state to validate a promotion order.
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
fn has_started_at_member(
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

/// Checks the order as far as this node's state allows.
fn validate_terms(
    node: &NodeFacts,
    standing: &EpochStanding,
    state: &State,
    order: &PromotionOrder,
    has_begun: bool,
    context: &OrderContext<'_>,
) -> Result<(), PromiseError> {
    let terms = &order.terms;
    let is_fenced = node.is_fenced_by(terms, standing);
    let check_signatures = || (context.signatures)(state, order).map_err(PromiseError::Signature);
    if has_begun && is_fenced && has_started_at_member(state, order, context) {
        // The dropped records may have retired a signer, or raised the number of approvals. To
        // refuse now would keep two primaries serving, and that retirement from being held.
        return check_signatures();
    }
    let is_later = terms.epoch > state.header().epoch.saturating_add(1);
    let joins_late = has_begun && terms.left_out.contains(&node.id);
    if is_later && (joins_late || is_fenced) {
        // This node missed some epochs, so it cannot check the order's node list. It only has
        // to stop, or to fetch the initial state that the order names.
        promotion::check_order_from_later_epoch(state, order)
            .map_err(PromiseError::InvalidOrder)?;
        return check_signatures();
    }
    verify(state, order, context.signatures)?;
    let has_diverged = standing.diverged_epoch >= terms.epoch;
    if is_fenced && !has_diverged && !has_begun {
        // The old primary knows which nodes hold its protected writes, so it checks the order's
        // node list. It skips this once the new line has begun, because that line may lack the
        // old primary's latest membership changes.
        promotion::may_promote(state, terms).map_err(PromiseError::InvalidOrder)?;
    }
    // Reject an expired order, unless a peer already runs the new epoch and this node is just
    // late.
    let has_expired = promotion::ends_at(order) <= context.now;
    if terms.voters.contains_key(&node.id) && has_expired && !context.peer_runs_epoch {
        return Err(PromiseError::Expired);
    }
    Ok(())
}

/// Validates a new promotion order against the node's state. If the order names the node as a
/// voter, it also checks the id under which the node is frozen. `has_begun` is true if the new main
/// line has started.
///
/// # Errors
/// The reason why the node refuses the order.
pub fn validate(
    node: &NodeFacts,
    standing: &mut EpochStanding,
    state: &State,
    order: &PromotionOrder,
    has_begun: bool,
    context: &OrderContext<'_>,
) -> Result<(), PromiseError> {
    let terms = &order.terms;
    let named = terms.voters.get(&node.id);
    // Record the divergence before the terms are validated, because it makes the order fence this
    // node even in the promoted centre.
    if named.is_none() && has_another_line(node, standing, terms) {
        standing.diverged_epoch = terms.epoch;
    }
    validate_terms(node, standing, state, order, has_begun, context)?;
    // A new voter must be frozen as the order states, unless the new main line has already
    // started.
    let Some(named) = named.filter(|_| !has_begun) else {
        return Ok(());
    };
    // The same id proves that the node has not run since its log was read. After a release, it may
    // have acknowledged entries beyond the signed boundary (I11).
    if standing.freeze.map(|freeze| freeze.id) != Some(*named) {
        return Err(PromiseError::NotFrozen(node.id));
    }
    if let Some(claim) = &order.claim {
        // Accepting and spending a claim exclude each other at each node, so a claim that has been
        // given back can start no line (I12).
        let accepted = standing.use_record(&claim.grant, Voter::accept);
        accepted.map_err(|error| PromiseError::Claim(node.id, error))?;
    }
    Ok(())
}

/// How a promotion order relates to the one that a node has accepted for the same epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderStep {
    /// The node has accepted none. It calls `validate` and `accept`.
    First,
    /// As `First`: the accepted order can never start a main line. The node stays fenced.
    Replace,
    /// The node has accepted this order.
    Repeat,
    /// The node has accepted this other order.
    Conflict(Box<PromotionOrder>),
}

/// Compares an order with the node's promises. A node accepts at most one order per epoch.
///
/// # Errors
/// If the node has gone past the order's epoch.
pub fn compare(
    node: &NodeFacts,
    standing: &EpochStanding,
    terms: &Terms,
) -> Result<OrderStep, PromiseError> {
    let (epoch, known) = (terms.epoch, standing.accepted.as_ref());
    // Only a fenced node may exchange its order: it stays stopped under both, so it cannot help to
    // start two lines.
    let stays_fenced =
        node.is_fenced_for_epoch(epoch, standing) && node.is_fenced_by(terms, standing);
    let step = match known.filter(|known| known.terms.epoch == epoch) {
        Some(known) if known.terms == *terms => return Ok(OrderStep::Repeat),
        Some(known) if stays_fenced && terms.replaces(&known.terms) => OrderStep::Replace,
        Some(known) => return Ok(OrderStep::Conflict(Box::new(known.clone()))),
        None => OrderStep::First,
    };
    // Reject an order older than the accepted one, even if this node's main line is still in an
    // earlier epoch (I12).
    let later = standing.accepted_epoch();
    if later > epoch {
        return Err(PromiseError::AlreadyAccepted(node.id, later));
    }
    if node.epoch >= epoch {
        return Err(PromiseError::AlreadyInEpoch(node.id, node.epoch));
    }
    Ok(step)
}

/// Notes a valid order in the node's standing. `assessed_freeze` is the freeze under which the
/// coordinator read the node's log, if it did.
///
/// # Errors
/// `Resumed`.
pub fn accept(
    node: &NodeFacts,
    standing: &mut EpochStanding,
    order: &PromotionOrder,
    step: &OrderStep,
    assessed_freeze: Option<FreezeId>,
) -> Result<(), PromiseError> {
    // The data loss was assessed from this node's log. That result holds only if the node has
    // stayed frozen ever since.
    let freeze_id = standing.freeze.map(|freeze| freeze.id);
    if *step != OrderStep::Replace && assessed_freeze.is_some() && assessed_freeze != freeze_id {
        return Err(PromiseError::Resumed(node.id));
    }
    standing.accepted = Some(order.clone());
    // `compare` allows only a later epoch, or a replacement. Either settles an earlier conflict.
    standing.conflicting = None;
    Ok(())
}

/// Whether a node that accepted `own` must stop, because a valid `rival` order for the same epoch
/// may have started a main line too.
#[must_use]
pub fn stops_for_rival(
    own: &Terms,
    own_has_begun: bool,
    rival: &Terms,
    rival_has_begun: bool,
) -> bool {
    if own_has_begun {
        // This line may have acknowledged writes. It goes on only if its voters leave the rival no
        // majority (I12).
        !own.excludes(rival)
    } else {
        // This node's new line has acknowledged nothing yet, so stop only if the rival line has
        // begun.
        rival_has_begun
    }
}

/// Whether enough of the promoted centre has accepted the order for its Raft group to start. After
/// a promotion without loss, the other nodes must be unable to protect a write of the old line.
#[must_use]
pub fn overlaps_every_quorum(terms: &Terms, has_accepted: impl Fn(NodeId) -> bool) -> bool {
    let members = terms.voters.keys().chain(&terms.left_out);
    let accepted = members.filter(|id| has_accepted(**id));
    terms
        .lossless_quorum()
        .is_none_or(|needed| accepted.count() >= needed)
}
