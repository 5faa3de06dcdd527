//! Simulated operators promote the secondary by the runbook, with the production failover code.
//!
//! This module only decides when to assess, approve, retry or call off a promotion, and records the
//! reported data loss for the checks. It never declares nodes dead. Only with a witness can two
//! orders for one epoch arise, because nodes then promote and unfreeze by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::Node;
use consensus::cluster::failover::witness::secondary;
use consensus::simulated::dice;
use domain::topology::promotion::{Loss, Terms};
use domain::{Digest, NodeId, OperatorId, Rejection};
use server::convert::status::Refusal;
use server::edge::Edge;
use server::failover::{Assessment, Decision, Fencing, automatic};
use server::simulated::coordinator;

use super::witness::can_never_start;
use super::{
    ActionResult, OPERATORS, OperatorMode, approval, refused, stopped_for_abandoned_promotion,
};
use crate::client::Mark;
use crate::world::{Shared, all};

/// The maximum time that operators take to review a promotion's data loss: in a hurry, and
/// normally.
const REVIEW_MS_MAX: [u64; 2] = [500, 4_000];
/// Once faults have ended, operators restart a promotion after this many `NOT_FENCED` refusals.
const NOT_FENCED_MAX: u32 = 8;
/// When operators accept a random number of lost log entries, that number is below this limit.
const SIGNED_ENTRIES_MAX: u64 = 100;

/// The operators' record of promotions.
#[derive(Default)]
pub(crate) struct Promotions {
    /// Whether operators believe that the primary has failed.
    pub(crate) alarmed: bool,
    /// The machine numbers of the nodes that may be frozen for a promotion.
    frozen: BTreeSet<u64>,
    /// Whether the last promotion attempt is over, so the nodes that it froze must be unfrozen
    /// before the next attempt.
    must_release: bool,
    attempt: Option<Attempt>,
    /// Whether the next promotion attempt accepts any data loss. This is set when an attempt that
    /// limited the loss is refused.
    accept_any_loss: bool,
    /// Each promotion's reported data loss and fencing, by the digest that identifies its new main
    /// line.
    pub(crate) claims: BTreeMap<Digest, Claim>,
    /// Nodes that confirmed that they are fenced, each with the epoch that the promotion starts.
    pub(crate) stopped: BTreeMap<NodeId, u64>,
    /// Epochs whose main line must not acknowledge any new request.
    pub(crate) stopped_epochs: BTreeSet<u64>,
    /// The test writes that reinstatement listed as lost, by the epoch of the old primary that had
    /// them.
    pub(crate) dropped: BTreeMap<u64, BTreeSet<Mark>>,
}

impl Promotions {
    /// Whether a promotion is in progress, or has left nodes frozen.
    pub(crate) fn is_under_way(&self) -> bool {
        self.attempt.is_some() || !self.frozen.is_empty()
    }
}

/// A promotion that operators retry unchanged until the new main line starts.
struct Attempt {
    terms: Terms,
    /// The reported data loss, set when the promotion is first approved in full. From then on,
    /// nodes may have accepted the promotion.
    claim: Option<Claim>,
    not_fenced: u32,
}

/// The data loss and fencing that the failover code reported for a promotion. The checks verify
/// both.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    /// The data loss that operators accepted, or the loss that the promotion reported if it is
    /// smaller.
    pub(crate) loss: Loss,
    /// Whether a majority of the old primary confirmed that it has stopped.
    pub(crate) acknowledged: bool,
    /// Whether the witness's grant and the end of the read lease have fenced the old primary.
    pub(crate) witnessed: bool,
    /// The time at which the promotion was decided, on the linearizability check's logical clock.
    pub(crate) moment: u64,
}

impl Claim {
    fn from_decision(shared: &Shared, decision: &Decision) -> Self {
        let terms = &decision.order.terms;
        let signed = terms.accepted_loss;
        shared.note(&format!(
            "epoch {} from {}: signed loss {signed}, reported {}: {}; fencing: {:?}",
            terms.epoch, terms.boundary, decision.loss, decision.loss_reason, decision.fencing
        ));
        Self {
            loss: match signed.covers(decision.loss) {
                true => decision.loss,
                false => signed,
            },
            acknowledged: decision.fencing == Fencing::Acknowledged,
            witnessed: decision.fencing == Fencing::Witness,
            moment: shared.record().history.moment(),
        }
    }

    /// Whether the promotion guarantees that no acknowledged write was lost.
    pub(crate) fn is_zero(&self) -> bool {
        self.loss == Loss::None
    }
}

/// Runs a node's shipped task that promotes its centre, and records each decision for the checks.
pub(crate) async fn promote_automatically(edge: Edge, shared: Arc<Shared>) {
    let record = |decision: &Decision| {
        let id = edge.node().id();
        shared.note(&format!("node {id} promotes under the standing order"));
        let claim = Claim::from_decision(&shared, decision);
        let claims = &mut shared.operators().promotions.claims;
        claims.entry(decision.order.terms.line()).or_insert(claim);
    };
    Box::pin(automatic::run(coordinator(&edge), record)).await;
}

/// Starts, continues or calls off a promotion. Returns `None` if there is nothing to do.
pub(super) async fn turn(edge: &Edge, shared: &Shared, mode: OperatorMode) -> Option<ActionResult> {
    track_frozen(shared);
    if shared.witness_plan().is_some() {
        notice_automatic_steps(shared);
    }
    let (terms, is_frozen, must_release, alarmed) = {
        let promotions = &mut shared.operators().promotions;
        let is_frozen = !promotions.frozen.is_empty();
        promotions.alarmed &= mode == OperatorMode::Busy;
        promotions.must_release &= is_frozen;
        let terms = promotions
            .attempt
            .as_ref()
            .map(|attempt| attempt.terms.clone());
        (
            terms,
            is_frozen,
            promotions.must_release,
            promotions.alarmed,
        )
    };
    let is_ending = mode == OperatorMode::Ending;
    Some(if let Some(terms) = terms {
        promote(edge, shared, &terms).await
    } else if is_frozen && (must_release || is_ending || dice::once_in(3)) {
        release(edge).await
    } else if is_frozen
        || alarmed
        || is_ending && primary_stopped_for_abandoned_promotion(edge.node(), shared)
    {
        assess(edge, shared).await
    } else {
        return None;
    })
}

/// Updates the set of nodes that are frozen for a promotion. A frozen node that goes down stays in
/// the set, unless its disk is lost. Operators ignore a freeze under a claim that they did not make,
/// because the nodes must end that by themselves.
fn track_frozen(shared: &Shared) {
    let nodes = shared.nodes();
    let mut operators = shared.operators();
    let frozen = all().filter(|slot| match nodes.get(slot) {
        Some(node) => {
            let is_ours = operators.promotions.frozen.contains(slot)
                || secondary::unused_claim(node).is_none();
            is_ours && node.failover().standing().releasable().is_some()
        }
        None => operators.promotions.frozen.contains(slot) && !operators.lost.contains_key(slot),
    });
    operators.promotions.frozen = frozen.collect();
}

/// Drops an attempt or an alarm that an automatic promotion or a returned claim has made pointless.
fn notice_automatic_steps(shared: &Shared) {
    let terms = {
        let operators = shared.operators();
        let attempt = operators.promotions.attempt.as_ref();
        attempt.map(|attempt| attempt.terms.clone())
    };
    let is_futile = terms.is_some_and(|terms| can_never_start(shared, &terms));
    let has_secondary = shared
        .latest()
        .is_none_or(|state| state.secondary_nodes().count() > 0);
    let promotions = &mut shared.operators().promotions;
    promotions.alarmed &= has_secondary;
    if is_futile {
        promotions.attempt = None;
        promotions.must_release = true;
    }
}

/// Whether most of the primary's nodes have stopped for a promotion that was then abandoned. Only a
/// new promotion can restore service.
fn primary_stopped_for_abandoned_promotion(node: &Node, shared: &Shared) -> bool {
    let (epoch, centres) = (node.main().reference().epoch, node.centres());
    let primary: Vec<NodeId> = centres.primary.nodes.iter().map(|one| one.id).collect();
    let nodes = shared.nodes();
    let is_latest = nodes.values().all(|one| shared.epoch_of(one) <= epoch);
    let stopped = nodes
        .values()
        .filter(|one| primary.contains(&one.id()) && stopped_for_abandoned_promotion(one, epoch));
    is_latest && stopped.count() > primary.len() / 2
}

/// If this node is at the secondary, assesses the data loss from promoting it and starts a
/// promotion.
async fn assess(edge: &Edge, shared: &Shared) -> ActionResult {
    if edge.node().is_at(&edge.node().centres().primary.name) {
        return Ok(None);
    }
    let coordinator = coordinator(edge);
    let centre = coordinator.promotable_centre().await.map_err(refused)?;
    shared.operators().promotions.alarmed = false;
    shared.operators().promotions.frozen.extend(all());
    let assessment = coordinator.assess(&centre).await.map_err(refused)?;
    // If the witness would grant the promotion, operators usually accept no risk.
    let (accepted_loss, accepts_split_brain) =
        match matches!(assessment.witness, Some(Ok(()))) && !dice::once_in(4) {
            true => (assessment.terms.accepted_loss, false),
            false => (loss_to_sign(shared, &assessment), dice::once_in(2)),
        };
    let terms = Terms {
        accepted_loss,
        accepts_split_brain,
        reason: "chance".to_owned(),
        ..assessment.terms
    };
    if !assessment.reports.has_majority() {
        // Only a minority of the centre's nodes responded. Sign anyway, to check that the failover
        // code refuses the promotion.
        approve(edge, &terms).await.map_err(refused)?;
        shared.report_violation("I12: a minority of a centre was promoted".to_owned());
        return Ok(None);
    }
    let [hurried, calm] = REVIEW_MS_MAX;
    let is_hurried = shared.operators().witness.is_hurried || dice::once_in(2);
    let review_ms = dice::below(if is_hurried { hurried } else { calm });
    tokio::time::sleep(Duration::from_millis(review_ms)).await;
    shared.operators().promotions.attempt = Some(Attempt {
        terms: terms.clone(),
        claim: None,
        not_fenced: 0,
    });
    promote(edge, shared, &terms).await
}

/// Picks the data loss that operators accept: the assessed loss, the assessment's best case, a
/// random number of entries, or any loss.
fn loss_to_sign(shared: &Shared, assessment: &Assessment) -> Loss {
    let mut operators = shared.operators();
    if std::mem::take(&mut operators.promotions.accept_any_loss)
        || operators.mode == OperatorMode::Ending
    {
        return Loss::Unknown;
    }
    match dice::below(5) {
        0 => assessment.terms.accepted_loss,
        1 | 2 => assessment.best_loss,
        3 => Loss::AtMost(dice::below(SIGNED_ENTRIES_MAX)),
        _ => Loss::Unknown,
    }
}

/// Runs the same steps as the `Promote` handler. It records the reported data loss for the checks
/// before the new main line can start.
async fn promote(edge: &Edge, shared: &Shared, terms: &Terms) -> ActionResult {
    if !terms.voters.contains_key(&edge.node().id()) {
        return Ok(None);
    }
    shared.operators().promotions.frozen.extend(all());
    match approve(edge, terms).await {
        Ok(decision) => {
            record(shared, terms, &decision);
            coordinator(edge).start(&decision).await.map_err(refused)?;
        }
        Err(refusal) if refusal.rejection() == Some(&Rejection::AlreadySo) => {}
        Err(refusal) => {
            abandon_if_futile(shared, &refusal);
            return Err(refused(refusal));
        }
    }
    let promotions = &mut shared.operators().promotions;
    promotions.frozen.clear();
    promotions.must_release = true;
    let claim = promotions.attempt.take().and_then(|attempt| attempt.claim);
    Ok(claim.map(|claim| match (claim.acknowledged, claim.loss) {
        _ if claim.witnessed => "promoted with a grant, nothing lost",
        (true, Loss::None) => "promoted after fencing, nothing lost",
        (true, Loss::AtMost(_)) => "promoted after fencing, loss bounded",
        (true, Loss::Unknown) => "promoted after fencing, loss unknown",
        (false, Loss::None) => "promoted without fencing, nothing lost",
        (false, Loss::AtMost(_)) => "promoted without fencing, loss bounded",
        (false, Loss::Unknown) => "promoted without fencing, loss unknown",
    }))
}

/// Submits each operator's approval in turn, until there are enough to decide the promotion.
async fn approve(edge: &Edge, terms: &Terms) -> Result<Decision, Refusal> {
    let (coordinator, dead) = (coordinator(edge), BTreeSet::new());
    for (name, _) in OPERATORS {
        let progress = coordinator.approve(terms.clone(), &dead, |state, act| {
            let operator = OperatorId::parse(name);
            let operator = operator.map_err(|error| Refusal::Internal(error.to_string()))?;
            let approval = approval(state, edge.node().time(), 0, &operator, act);
            Ok((operator, approval.map_err(Refusal::Internal)?))
        });
        if let Some(decision) = progress.await?.decision {
            return Ok(decision);
        }
    }
    Err(Refusal::Internal("too few approvals".to_owned()))
}

/// Records a decided promotion for the checks. If it is retried, they use the data loss that was
/// reported first.
fn record(shared: &Shared, terms: &Terms, decision: &Decision) {
    let claim = Claim::from_decision(shared, decision);
    let promotions = &mut shared.operators().promotions;
    let fenced = decision.fenced.iter().map(|node| (*node, terms.epoch));
    promotions.stopped.extend(fenced);
    if let Some(attempt) = promotions
        .attempt
        .as_mut()
        .filter(|one| one.claim.is_none())
    {
        attempt.claim = Some(claim);
        promotions.claims.insert(terms.line(), claim);
        // With a witness, the secondary may still unfreeze by itself. `checks::witness` then adds
        // the epoch once the new line has begun.
        if claim.acknowledged || claim.is_zero() && shared.witness_plan().is_none() {
            promotions.stopped_epochs.insert(terms.epoch - 1);
        }
    }
}

/// Abandons the promotion attempt if a retry cannot overcome this refusal.
fn abandon_if_futile(shared: &Shared, refusal: &Refusal) {
    let nodes = shared.nodes();
    let mut operators = shared.operators();
    let faults_ended = operators.mode == OperatorMode::Ending;
    let promotions = &mut operators.promotions;
    let Some(attempt) = &mut promotions.attempt else {
        return;
    };
    let epoch = attempt.terms.epoch;
    let retry_cannot_help = if matches!(refusal, Refusal::NotFenced { .. }) {
        // Retrying may never help: if the old primary has changed the secondary's membership, it
        // rejects this promotion every time.
        attempt.not_fenced += u32::from(faults_ended);
        attempt.claim.is_none() && attempt.not_fenced >= NOT_FENCED_MAX
    } else {
        // Once the promotion is decided, operators may abandon it only if no node has accepted it.
        let is_only_frozen = |voter: &NodeId| {
            let node = nodes.get(&voter.slot().0);
            node.is_some_and(|node| node.failover().standing().releasable().is_some())
        };
        attempt.claim.is_none() || faults_ended && attempt.terms.voters.keys().all(is_only_frozen)
    };
    if retry_cannot_help {
        if attempt.claim.is_some_and(|claim| !claim.acknowledged) {
            promotions.stopped_epochs.remove(&(epoch - 1));
        }
        promotions.accept_any_loss = attempt.terms.accepted_loss != Loss::Unknown;
        promotions.alarmed |= promotions.accept_any_loss;
        promotions.attempt = None;
        promotions.must_release = true;
    }
}

/// Unfreezes the nodes of this node's centre that were frozen for a promotion.
async fn release(edge: &Edge) -> ActionResult {
    let coordinator = coordinator(edge);
    let centre = coordinator.releasable_centre().map_err(refused)?;
    let released = coordinator.release(&centre).await;
    Ok((!released.is_empty()).then_some("released frozen nodes"))
}
