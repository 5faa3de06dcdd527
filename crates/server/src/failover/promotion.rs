//! Coordinates a promotion. It freezes this centre's logs, assesses the data loss, collects the
//! operators' approvals, fences the old primary and starts the new main line.
//!
//! No step needs a working main line, because a promotion runs when that line is lost.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use consensus::Node;
use consensus::cluster::failover::dropped::removals;
use consensus::cluster::failover::promotion::FreezeReport;
use consensus::cluster::failover::witness::secondary;
use credential::Entropy;
use domain::access::approval::{Act, Approval, ApprovalMap};
use domain::topology::cluster::Centre;
use domain::topology::promotion::{FencedPrimaryReport, Loss, LossEvidence, PromotionOrder, Terms};
use domain::{CentreName, NodeId, OperatorId, Rejection, State};
use failover_rules::terms;
use futures::future::join_all;
use tokio::time::{Duration, Instant};

use super::fence::{FenceOutcome, OldPrimary, check_loss, rival_order};
use super::terms::check_dead_nodes;
use super::{Fencing, FreezeReports, claim, freeze, not_promoted, rejected};
use crate::convert::status::Refusal;

/// How long a call waits for the new main line to start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(15);
/// How long it then waits for the holds on a fenced primary's dropped removals.
const HOLDS_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A proposed promotion and the approvals that this node has collected for it so far. Both are kept
/// only in memory.
#[derive(Debug, Default)]
pub struct PendingPromotion(Mutex<Option<(Terms, ApprovalMap)>>);

impl PendingPromotion {
    pub(crate) fn read(&self) -> Option<(Terms, ApprovalMap)> {
        let pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pending.clone()
    }

    fn set(&self, pending: Option<(Terms, ApprovalMap)>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = pending;
    }
}

/// The expected result of promoting a centre, based on the logs of its frozen nodes.
#[derive(Debug)]
pub struct Assessment {
    /// The proposed promotion for operators to sign, with the data loss as currently known. Its
    /// `reason` is still empty.
    pub terms: Terms,
    /// The state of each node of the centre.
    pub reports: FreezeReports,
    /// The report of the node with the most up-to-date log. The new main line would continue from
    /// that log.
    pub best: FreezeReport,
    /// The explanation for the data loss that `terms` states.
    pub loss_reason: &'static str,
    /// The data loss in the best case: a reachable old primary is fenced, and turns out never to
    /// have degraded to asynchronous replication.
    pub best_loss: Loss,
    /// The centre to fence.
    pub old_primary: Option<CentreName>,
    /// The old primary's reachable nodes.
    pub reachable: Vec<NodeId>,
    /// Whether this node was already frozen for a promotion when the assessment began.
    pub was_frozen: bool,
    /// Whether a conflicting promotion started a second main line in this epoch.
    pub is_contested: bool,
    /// Whether the witness would grant the promotion, or else why not. `None` without a witness.
    pub witness: Option<Result<(), String>>,
}

/// The state of a promotion after an approval.
#[derive(Debug)]
pub struct Progress {
    /// Approvals so far.
    pub approvals: u32,
    /// Approvals that the policy requires.
    pub needed: u32,
    /// Set once the approvals are complete and the fencing step has finished.
    pub decision: Option<Decision>,
}

/// An approved promotion that is ready for [`Coordinator::start`].
#[derive(Debug)]
pub struct Decision {
    /// The promotion order.
    pub order: PromotionOrder,
    pub(super) deadline: Instant,
    /// How the old primary was stopped.
    pub fencing: Fencing,
    /// The old primary's nodes that confirmed that they have stopped.
    pub fenced: Vec<NodeId>,
    /// The data loss.
    pub loss: Loss,
    /// Explains `loss`.
    pub loss_reason: &'static str,
}

/// Promotes the centre to which this node belongs.
#[derive(Clone, Copy)]
pub struct Coordinator<'a> {
    pub(crate) node: &'a Node,
    pub(crate) entropy: &'a dyn Entropy,
    pub(crate) fence_hook: Option<&'a Path>,
    pub(crate) pending: &'a PendingPromotion,
}

impl Coordinator<'_> {
    /// Returns this node's centre if it can be promoted.
    ///
    /// # Errors
    /// `ALREADY_SO` at the primary; `NOT_PROMOTED` at a removed or fenced node.
    pub async fn promotable_centre(&self) -> Result<Centre, Refusal> {
        let centre = self.own_centre()?;
        self.refuse_if_fenced(&centre)?;
        let standing = self.node.failover().standing();
        if let Some(PromotionOrder { terms, .. }) = &standing.accepted {
            let (main, is_own) = (self.node.main(), terms.centre == centre.name);
            let is_contested =
                standing.conflicting.is_some() || standing.diverged_epoch >= terms.epoch;
            if is_own && !is_contested && main.state().header().epoch < terms.epoch {
                // This centre's promotion has already been accepted, so wait for the new main line.
                // It starts unless too many nodes have failed in the meantime.
                drop(
                    self.wait_until_started(terms, Instant::now() + START_TIMEOUT)
                        .await,
                );
            }
        }
        self.refuse_at_primary(&centre)?;
        Ok(centre)
    }

    /// Freezes the centre's nodes, so that their logs cannot change. Then works out the promotion
    /// for operators to sign, including its data loss.
    ///
    /// # Errors
    /// `NOT_PROMOTED` if no node can be frozen or read.
    pub async fn assess(&self, centre: &Centre) -> Result<Assessment, Refusal> {
        let was_frozen = self.node.failover().standing().freeze.is_some();
        // Freeze before choosing a log. A running node could still acknowledge an entry beyond the
        // boundary, and the promotion would lose that write (I11).
        let reports = self.freeze(centre).await;
        let (mut loss_evidence, best) = self.summarise(&reports)?;
        let mut terms = self.terms(centre, &reports, &best, Loss::Unknown);
        // Only a dry run: nobody has signed yet, and a claim would keep the primary from degrading.
        let witness = self.claim_manually(&terms, &best, true).await;
        loss_evidence.claimed = matches!(witness, Some(Ok(_)));
        loss_evidence.behind = claim::is_behind(witness.as_ref());
        let (loss, loss_reason) = loss_evidence.claim();
        terms.accepted_loss = loss;
        let state = self.final_state().await?;
        let old = OldPrimary::find(self.node, &state, &centre.name);
        let is_reachable = old.as_ref().is_some_and(OldPrimary::is_reachable);
        let stopped = is_reachable.then_some(FencedPrimaryReport {
            had_degraded: false,
            extra_entries: None,
        });
        Ok(Assessment {
            terms,
            reports,
            best,
            loss_reason,
            best_loss: LossEvidence {
                stopped,
                ..loss_evidence
            }
            .claim()
            .0,
            reachable: old.as_ref().map(OldPrimary::reachable).unwrap_or_default(),
            old_primary: old.map(|old| old.target.name),
            was_frozen,
            is_contested: rival_order(self.node).is_some(),
            witness: witness.map(|claimed| claimed.map(drop)),
        })
    }

    /// Returns the terms that continue from the `best` log, without a reason.
    pub(super) fn terms(
        &self,
        centre: &Centre,
        reports: &FreezeReports,
        best: &FreezeReport,
        accepted_loss: Loss,
    ) -> Terms {
        terms::propose(
            &centre.name,
            reports,
            best,
            accepted_loss,
            self.node.main_line_digest(),
        )
    }

    /// Records one operator's approval of the promotion in `terms`. Once there are enough
    /// approvals, also claims the witness, or else fences the old primary. `dead` lists the nodes that the operator declares
    /// dead, and `verify` returns the operator's verified approval. Both are ignored if this node
    /// has already accepted the promotion.
    ///
    /// # Errors
    /// `ALREADY_SO` once the new main line has started. `NOT_FENCED` if the old primary may still
    /// run. `NOT_PROMOTED` if `terms` is out of date, understates the data loss, or promotes a
    /// minority of the centre without declaring the other nodes dead. Any error of `verify`.
    pub async fn approve(
        &self,
        terms: Terms,
        dead: &BTreeSet<NodeId>,
        verify: impl FnOnce(&State, &Act) -> Result<(OperatorId, Approval), Refusal>,
    ) -> Result<Progress, Refusal> {
        let deadline = Instant::now() + START_TIMEOUT;
        let centre = self.own_centre()?;
        let state = self.final_state().await?;
        if state.promotion_order().map(|order| &order.terms) == Some(&terms) {
            return Err(rejected(self.node, &state, Rejection::AlreadySo));
        }
        // A retry continues with the stored order. It is final, so it needs no new signatures, and
        // the logs are not assessed again.
        let accepted = self.node.failover().standing().accepted;
        let accepted = accepted.filter(|order| order.terms == terms);
        let is_repeat = accepted.is_some();
        let order = match accepted {
            Some(order) => order,
            None => self.add_approval(&state, terms, dead, verify)?,
        };
        let mut progress = Progress {
            approvals: u32::try_from(order.by.len()).unwrap_or(u32::MAX),
            needed: state.policy().approvals,
            decision: None,
        };
        // Nothing is claimed or fenced before the last approval. Nodes may have been released or
        // have returned since the assessment, so the signed terms are then compared with the logs
        // again.
        let mut new = match is_repeat {
            true => None,
            false if progress.approvals < progress.needed => return Ok(progress),
            false => Some(self.reassess(&order.terms, &centre).await?),
        };
        // Try the witness first, because its grant needs no contact with the old primary. It proves
        // nothing about a rival line of this epoch, which must be fenced.
        let claimed = match &new {
            Some((evidence, best)) if !evidence.contested => {
                self.claim_manually(&order.terms, best, false).await
            }
            Some(_) | None => None,
        };
        if let Some((evidence, _)) = &mut new {
            evidence.behind = claim::is_behind(claimed.as_ref());
        }
        let not_granted = match claimed {
            Some(Ok(grant)) => {
                progress.decision = Some(self.decide_manually(order, &centre, grant).await?);
                return Ok(progress);
            }
            None if order.claim.is_some() => {
                progress.decision = Some(claim::decision(order, "as the witness confirmed"));
                return Ok(progress);
            }
            Some(Err(why)) => Some(why),
            None => None,
        };
        // Without a grant, fence before any voter gets the order. Otherwise both main lines could
        // acknowledge writes (I12).
        let outcome = self.fence(&state, &order, new).await;
        let outcome = outcome.map_err(|refusal| match (not_granted, &refusal) {
            (Some(why), Refusal::NotFenced { .. } | Refusal::NotPromoted { .. }) => {
                let next = format!("the witness gave no grant ({why}); assess again");
                refusal.explained(None, next)
            }
            (Some(_) | None, _) => refusal,
        })?;
        let as_signed = (order.terms.accepted_loss, "as accepted by the operators");
        let (loss, loss_reason) = outcome
            .loss_evidence
            .map_or(as_signed, |loss_evidence| loss_evidence.claim());
        progress.decision = Some(Decision {
            order,
            deadline,
            fencing: outcome.fencing,
            fenced: outcome.fenced,
            loss,
            loss_reason,
        });
        Ok(progress)
    }

    /// Sends the signed promotion order to the new primary's nodes, and waits for the new main line
    /// to start.
    ///
    /// # Errors
    /// `NOT_PROMOTED` if a node does not accept the order, `OUTCOME_UNKNOWN` on timeout. In both
    /// cases, repeat the command.
    pub async fn start(&self, decision: &Decision) -> Result<(), Refusal> {
        let order = &decision.order;
        // Each voter checks its own freeze and stores the order. From then on it needs no
        // coordinator, so an error here does not mean that the promotion is off.
        let voters = order.terms.voters.keys();
        let calls = voters.map(|voter| self.node.failover_client().send_order(*voter, order));
        if let Some(error) = join_all(calls).await.into_iter().find_map(Result::err) {
            tracing::error!(%error, "new primary did not accept the promotion order");
            return Err(not_promoted(format!(
                "{error}; repeat the command: the nodes that accepted the order will continue"
            )));
        }
        self.wait_until_started(&order.terms, decision.deadline)
            .await?;
        self.pending.set(None);
        // The promotion is complete. If fenced nodes can be read, wait briefly for their dropped
        // removals to be held (I13). After a timeout, the gap is still reported.
        let deadline = Instant::now() + HOLDS_TIMEOUT;
        let is_unread = || {
            let state = self.node.main().state();
            removals::unread(&state)
                .any(|(history, epoch)| history.gap.is_some() && epoch + 1 == order.terms.epoch)
        };
        while !decision.fenced.is_empty() && is_unread() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns this node's centre if an unfinished promotion may have left its nodes frozen. That
    /// can be true of the primary too, if the coordinating node failed while fencing it.
    ///
    /// # Errors
    /// `ALREADY_SO` at a primary that runs normally.
    pub fn releasable_centre(&self) -> Result<Centre, Refusal> {
        let centre = self.own_centre()?;
        let members = centre.nodes.iter();
        let mut peers =
            members.filter_map(|member| self.node.monitor().statuses().latest(member.id));
        let may_be_frozen = self.node.failover().standing().releasable().is_some()
            || peers.any(|(_, status)| status.lines.iter().any(|line| !line.running));
        if !may_be_frozen {
            self.refuse_at_primary(&centre)?;
        }
        Ok(centre)
    }

    /// Lets the nodes that an unfinished promotion froze at this centre run again. Returns the
    /// nodes that were frozen.
    pub async fn release(&self, centre: &Centre) -> Vec<NodeId> {
        let calls = member_ids(centre).into_iter().map(|node| async move {
            match self.node.failover_client().request_release_any(node).await {
                Ok(was_frozen) => was_frozen.then_some(node),
                Err(error) => {
                    tracing::error!(%node, %error, "cannot release a frozen node");
                    None
                }
            }
        });
        let released = join_all(calls).await;
        // The collected approvals name freezes that the release has voided.
        self.pending.set(None);
        // A claim outlasts the freezes, and would keep the primary from degrading.
        if let Some(claim) = secondary::unused_claim(self.node) {
            secondary::give_back(self.node, &claim).await;
        }
        released.into_iter().flatten().collect()
    }

    pub(super) fn own_centre(&self) -> Result<Centre, Refusal> {
        let id = self.node.id();
        let centre = self.node.centres().of_node(id).cloned();
        centre.ok_or_else(|| not_promoted(format!("node {id} is not a member of a centre")))
    }

    /// Whether `centre` is the undisputed primary: no switchover is in progress, and no conflicting
    /// promotion has started a second main line.
    fn is_settled_primary(&self, centre: &Centre) -> bool {
        let centres = self.node.centres();
        let is_settled = centres.switch.is_none() && rival_order(self.node).is_none();
        centres.primary.name == centre.name && is_settled
    }

    fn refuse_at_primary(&self, centre: &Centre) -> Result<(), Refusal> {
        if self.is_settled_primary(centre) {
            let state = self.node.main().state();
            return Err(rejected(self.node, &state, Rejection::AlreadySo));
        }
        Ok(())
    }

    /// Fails if this node has been fenced. Its state is then stale, and may still name its own
    /// centre as the primary.
    fn refuse_if_fenced(&self, centre: &Centre) -> Result<(), Refusal> {
        let epoch = self.node.main().reference().epoch;
        match self.node.failover().standing().accepted {
            Some(PromotionOrder { terms, .. })
                if terms.centre != centre.name && epoch < terms.epoch =>
            {
                Err(not_promoted(format!(
                    "{0} was promoted and {1} has stopped; bring it back with tidemark centre \
                     reinstate --centre {1}",
                    terms.centre, centre.name
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that this node can coordinate the promotion in `terms`. It must be in the promoted
    /// centre and on the same old main line, because the data loss is computed from its own
    /// centre's logs.
    fn check_can_coordinate(&self, terms: &Terms) -> Result<(), Refusal> {
        let (centre, id) = (self.own_centre()?, self.node.id());
        self.refuse_if_fenced(&centre)?;
        let why = if terms.centre != centre.name {
            format!("node {id} is not in {0}: use a node of {0}", terms.centre)
        } else if self.is_settled_primary(&centre) {
            format!("{} is already the primary", centre.name)
        } else if terms.old != self.node.main_line_digest() {
            format!("the terms continue another main line than node {id} has: assess again")
        } else {
            return Ok(());
        };
        Err(not_promoted(why))
    }

    /// Returns the state after every entry in this node's log. A promotion and its approvals are
    /// validated against that state.
    async fn final_state(&self) -> Result<Arc<State>, Refusal> {
        let state = self.node.failover().promotion_state().await;
        state.map_err(|error| not_promoted(error.to_string()))
    }

    async fn freeze(&self, centre: &Centre) -> FreezeReports {
        freeze::collect(self.node, self.entropy, member_ids(centre), None).await
    }

    /// Summarises the new primary's frozen nodes: the facts that determine the data loss, and the
    /// report with the most up-to-date log.
    pub(super) fn summarise(
        &self,
        reports: &FreezeReports,
    ) -> Result<(LossEvidence, FreezeReport), Refusal> {
        Ok(reports.summarise(rival_order(self.node).is_some())?)
    }

    /// Adds the caller's approval to those collected for the same promotion, and drops expired
    /// ones.
    fn add_approval(
        &self,
        state: &State,
        terms: Terms,
        dead: &BTreeSet<NodeId>,
        verify: impl FnOnce(&State, &Act) -> Result<(OperatorId, Approval), Refusal>,
    ) -> Result<PromotionOrder, Refusal> {
        let old = OldPrimary::find(self.node, state, &terms.centre);
        // Only the old primary's logs can prove a bound.
        if matches!(terms.accepted_loss, Loss::AtMost(_))
            && old.is_some_and(|old| !old.is_reachable())
        {
            return Err(not_promoted(
                "a bounded loss cannot be claimed while the old primary is unreachable",
            ));
        }
        let (operator, approval) = verify(state, &Act::Promotion(Box::new(terms.clone())))?;
        let valid = domain::topology::promotion::may_promote(state, &terms);
        valid.map_err(|rejection| rejected(self.node, state, rejection))?;
        self.check_can_coordinate(&terms)?;
        check_dead_nodes(&terms, dead)?;
        let now = self.node.time().max(state.header().clock);
        // Approvals add up only for identical terms, and one operator counts once (I15).
        let pending = self.pending.read().filter(|(other, _)| *other == terms);
        let mut by = pending.map(|(_, by)| by).unwrap_or_default();
        by.retain(|_, approval| now < approval.statement.expires_at);
        by.insert(operator, approval);
        self.pending.set(Some((terms.clone(), by.clone())));
        Ok(PromotionOrder {
            terms,
            by,
            claim: None,
        })
    }

    /// Reads the frozen nodes again, and fails if they no longer match the promotion that the
    /// operators signed.
    async fn reassess(
        &self,
        terms: &Terms,
        centre: &Centre,
    ) -> Result<(LossEvidence, FreezeReport), Refusal> {
        let reports = self.freeze(centre).await;
        terms::check_reports(terms, &reports)?;
        self.summarise(&reports)
    }

    async fn fence(
        &self,
        state: &State,
        order: &PromotionOrder,
        new: Option<(LossEvidence, FreezeReport)>,
    ) -> Result<FenceOutcome, Refusal> {
        if let Some(old) = OldPrimary::find(self.node, state, &order.terms.centre) {
            return old.fence(self.entropy, self.fence_hook, order, new).await;
        }
        let loss_evidence = new.map(|(loss_evidence, _)| loss_evidence);
        check_loss(order, loss_evidence.as_ref())?;
        Ok(FenceOutcome {
            fencing: Fencing::Acknowledged,
            fenced: Vec::new(),
            loss_evidence,
        })
    }

    /// Waits until the new main line has started on this node.
    async fn wait_until_started(&self, terms: &Terms, deadline: Instant) -> Result<(), Refusal> {
        while Instant::now() < deadline {
            if self.node.main().state().header().epoch == terms.epoch {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Refusal::OutcomeUnknown {
            request_id: String::new(),
        })
    }
}

pub(super) fn member_ids(centre: &Centre) -> BTreeSet<NodeId> {
    centre.nodes.iter().map(|node| node.id).collect()
}
