//! Operators promote the secondary with the shipped coordinator, following the runbook.
//!
//! This module only decides when to assess, approve, repeat or release, and records the claimed
//! loss for the checks. It never signs two orders for one epoch, and never declares nodes dead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::Node;
use consensus::simulated::dice;
use domain::topology::promotion::{Loss, Terms};
use domain::{Digest, NodeId, OperatorId, Rejection};
use server::convert::status::Refusal;
use server::edge::Edge;
use server::failover::{Assessment, Decision, Fencing};
use server::simulated::coordinator;

use super::{
    ActionResult, OPERATORS, OperatorMode, approval, refused, stopped_for_abandoned_promotion,
};
use crate::client::Mark;
use crate::world::{Shared, all};

/// The maximum time that operators spend reviewing an assessment: in a hurry, and normally.
const REVIEW_MS_MAX: [u64; 2] = [500, 4_000];
/// The number of retries after `NOT_FENCED` on a healthy network before operators start over.
const NOT_FENCED_MAX: u32 = 8;
/// The largest bound on lost entries that operators sign.
const SIGNED_ENTRIES_MAX: u64 = 100;

/// The operators' record of promotions.
#[derive(Default)]
pub(crate) struct Promotions {
    /// Whether operators believe that the primary has failed.
    pub(crate) alarmed: bool,
    /// The slots of the nodes that may be frozen.
    frozen: BTreeSet<u64>,
    /// The last attempt is over, and its frozen nodes must be released before the next.
    must_release: bool,
    attempt: Option<Attempt>,
    /// The last attempt limited the loss and was refused, so the next one accepts any loss.
    accept_any_loss: bool,
    /// The claim of each promotion, by the digest that identifies its new main line.
    pub(crate) claims: BTreeMap<Digest, Claim>,
    /// Nodes that confirmed that they have stopped for good, and for which epoch.
    pub(crate) stopped: BTreeMap<NodeId, u64>,
    /// Epochs whose main line must not acknowledge any new request.
    pub(crate) stopped_epochs: BTreeSet<u64>,
    /// The marks in each old primary's dropped tail, by its epoch.
    pub(crate) dropped: BTreeMap<u64, BTreeSet<Mark>>,
}

impl Promotions {
    /// Whether a promotion has started and is neither finished nor released.
    pub(crate) fn is_under_way(&self) -> bool {
        self.attempt.is_some() || !self.frozen.is_empty()
    }
}

/// A promotion that operators retry with the same terms until the new main line starts.
struct Attempt {
    terms: Terms,
    /// Set by the first decision. Nodes may have accepted the order from then on.
    claim: Option<Claim>,
    not_fenced: u32,
}

/// The coordinator's report of a promotion's data loss and fencing. The checks verify it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    /// The smaller of the signed loss and the reported one.
    pub(crate) loss: Loss,
    /// Whether a majority of the old primary confirmed that it has stopped.
    pub(crate) acknowledged: bool,
    /// The time of the decision in the registers' history.
    pub(crate) moment: u64,
}

impl Claim {
    /// Whether nothing may be lost.
    pub(crate) fn is_zero(&self) -> bool {
        self.loss == Loss::None
    }
}

/// Continues, releases or starts a promotion; `None` if there is nothing to do.
pub(super) async fn turn(edge: &Edge, shared: &Shared, mode: OperatorMode) -> Option<ActionResult> {
    track_frozen(shared);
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

/// Updates the set of frozen nodes. A node that is down stays in it, unless its disk is lost.
fn track_frozen(shared: &Shared) {
    let nodes = shared.nodes();
    let mut operators = shared.operators();
    let frozen = all().filter(|slot| match nodes.get(slot) {
        Some(node) => node.failover().standing().releasable().is_some(),
        None => operators.promotions.frozen.contains(slot) && !operators.lost.contains_key(slot),
    });
    operators.promotions.frozen = frozen.collect();
}

/// Whether most of the primary has stopped for an abandoned promotion. Only a new promotion helps.
fn primary_stopped_for_abandoned_promotion(node: &Node, shared: &Shared) -> bool {
    let (epoch, centres) = (node.main().reference().epoch, node.centres());
    let primary: Vec<NodeId> = centres.primary.nodes.iter().map(|one| one.id).collect();
    let nodes = shared.nodes();
    let is_latest = nodes
        .values()
        .all(|one| one.main().reference().epoch <= epoch);
    let stopped = nodes
        .values()
        .filter(|one| primary.contains(&one.id()) && stopped_for_abandoned_promotion(one, epoch));
    is_latest && stopped.count() > primary.len() / 2
}

/// Assesses the secondary, if this node belongs to it, and starts an attempt.
async fn assess(edge: &Edge, shared: &Shared) -> ActionResult {
    if edge.node().is_at(&edge.node().centres().primary.name) {
        return Ok(None);
    }
    let coordinator = coordinator(edge);
    let centre = coordinator.promotable_centre().await.map_err(refused)?;
    shared.operators().promotions.alarmed = false;
    shared.operators().promotions.frozen.extend(all());
    let assessment = coordinator.assess(&centre).await.map_err(refused)?;
    let terms = Terms {
        accepted_loss: loss_to_sign(shared, &assessment),
        accepts_split_brain: dice::once_in(2),
        reason: "chance".to_owned(),
        ..assessment.terms
    };
    if !assessment.reports.has_majority() {
        // Operators sign anyway. The coordinator must refuse.
        approve(edge, &terms).await.map_err(refused)?;
        shared.report_violation("I12: a minority of a centre was promoted".to_owned());
        return Ok(None);
    }
    let [hurried, calm] = REVIEW_MS_MAX;
    let review_ms = dice::below(if dice::once_in(2) { hurried } else { calm });
    tokio::time::sleep(Duration::from_millis(review_ms)).await;
    shared.operators().promotions.attempt = Some(Attempt {
        terms: terms.clone(),
        claim: None,
        not_fenced: 0,
    });
    promote(edge, shared, &terms).await
}

/// Picks the loss to accept: the assessed one, its best case, a random bound, or any loss.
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

/// Runs the `Promote` handler's steps, and records the claim before any node can act on it.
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
        (true, Loss::None) => "promoted after fencing, nothing lost",
        (true, Loss::AtMost(_)) => "promoted after fencing, loss bounded",
        (true, Loss::Unknown) => "promoted after fencing, loss unknown",
        (false, Loss::None) => "promoted without fencing, nothing lost",
        (false, Loss::AtMost(_)) => "promoted without fencing, loss bounded",
        (false, Loss::Unknown) => "promoted without fencing, loss unknown",
    }))
}

/// Operators approve in turn until the coordinator decides.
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

/// Records a decision. The checks use the claim of an attempt's first decision.
fn record(shared: &Shared, terms: &Terms, decision: &Decision) {
    let signed = terms.accepted_loss;
    shared.note(&format!(
        "epoch {} from {}: signed loss {signed}, reported {}: {}; fencing: {:?}",
        terms.epoch, terms.boundary, decision.loss, decision.loss_reason, decision.fencing
    ));
    let claim = Claim {
        loss: match signed.covers(decision.loss) {
            true => decision.loss,
            false => signed,
        },
        acknowledged: decision.fencing == Fencing::Acknowledged,
        moment: shared.record().history.moment(),
    };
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
        if claim.acknowledged || claim.is_zero() {
            promotions.stopped_epochs.insert(terms.epoch - 1);
        }
    }
}

/// Abandons the attempt if a retry cannot help.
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
        // An old primary that has changed this centre's membership rejects the order every time.
        attempt.not_fenced += u32::from(faults_ended);
        attempt.claim.is_none() && attempt.not_fenced >= NOT_FENCED_MAX
    } else {
        // After a decision, the terms can be dropped only if no node has accepted them.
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

/// Releases the frozen nodes of this node's centre.
async fn release(edge: &Edge) -> ActionResult {
    let coordinator = coordinator(edge);
    let centre = coordinator.releasable_centre().map_err(refused)?;
    let released = coordinator.release(&centre).await;
    Ok((!released.is_empty()).then_some("released frozen nodes"))
}
