//! Fences the old primary during a promotion.
//!
//! The old primary's nodes are first frozen (stopped reversibly), and their logs are read to bound
//! the data loss. If the operators have accepted that loss, the nodes then receive the promotion
//! order: the operators' signed decision. It stops them permanently.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use consensus::Node;
use consensus::cluster::failover::promotion::{self, FreezeReport};
use consensus::cluster::monitor::clock_check::STATUS_AGE_MAX;
use consensus::cluster::node::Error;
use credential::Entropy;
use domain::apply::planted::{self, Fault};
use domain::topology::promotion::{FreezeId, LossEvidence, PromotionOrder};
use domain::{CentreName, NodeId, State};
use failover_rules::fence::FenceTarget;
use futures::future::join_all;
use supervisor::Program;
use tokio::time::Duration;

use super::{freeze, join_ids, not_promoted};
use crate::convert::status::Refusal;

const HOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// How the old primary was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fencing {
    /// A majority of its nodes confirmed that they have stopped.
    Acknowledged,
    /// The configured fencing program (`fence_hook`) reported success.
    Hook,
    /// The witness granted the promotion, and the old primary's read lease has ended.
    Witness,
    /// The old primary was not fenced and may still be running. The operators accepted the risk of
    /// split brain.
    None,
}

pub(super) struct FenceOutcome {
    pub(super) fencing: Fencing,
    /// The nodes that confirmed that they have stopped.
    pub(super) fenced: Vec<NodeId>,
    /// The facts from which the data loss is assessed. `None` if the call only retries a promotion
    /// that this node has already accepted.
    pub(super) loss_evidence: Option<LossEvidence>,
}

/// Runs the configured fencing program (`hook`) to stop `centre`. After an error, the centre may
/// still be running.
pub(crate) async fn run_fence_hook(hook: &Path, centre: &CentreName) -> Result<(), String> {
    // After a failure, a descendant must not stop the centre later, when operators rely on it again.
    // After a success, one may be what keeps the centre stopped.
    let mut program = Program::leaving_descendants_on_success(hook);
    program.command().arg(centre.as_str()).process_group(0);
    let mut running = program.start().map_err(|error| error.to_string())?;
    let ended = tokio::time::timeout(HOOK_TIMEOUT, running.wait()).await;
    running.stop().await;
    match ended {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(running.start_failure().unwrap_or(status.to_string())),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("timed out after {} s", HOOK_TIMEOUT.as_secs())),
    }
}

/// Detects that two conflicting promotions each started a main line in this node's epoch. If so,
/// returns the signed order of the other promotion.
pub(super) fn rival_order(node: &Node) -> Option<PromotionOrder> {
    let standing = node.failover().standing();
    let is_current = standing.is_contested(node.main().reference().epoch);
    standing.conflicting.filter(|_| is_current)
}

/// Refuses the promotion if it may lose more data than the operators accepted in their signed
/// order.
pub(super) fn check_loss(
    order: &PromotionOrder,
    loss_evidence: Option<&LossEvidence>,
) -> Result<(), Refusal> {
    if planted::is(Fault::SkipLossCheck) {
        return Ok(());
    }
    let accepted = order.terms.accepted_loss;
    match loss_evidence.map(LossEvidence::claim) {
        Some((loss, why)) if !accepted.covers(loss) => Err(not_promoted(format!(
            "a loss of {accepted} cannot be claimed; it is {loss}: {why}"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Freezes and stops the nodes that could still run the old main line.
pub(super) struct OldPrimary<'a> {
    node: &'a Node,
    pub(super) target: FenceTarget,
}

impl<'a> OldPrimary<'a> {
    /// Finds the nodes to fence. `state` must cover the whole log, because unapplied entries may
    /// change the membership.
    pub(super) fn find(node: &'a Node, state: &State, promoted: &CentreName) -> Option<Self> {
        let centres = state.centres().cloned().unwrap_or_else(|| node.centres());
        let target = FenceTarget::find(&centres, promoted, rival_order(node))?;
        Some(Self { node, target })
    }

    /// Returns the old primary's nodes from which a heartbeat has arrived recently.
    pub(super) fn reachable(&self) -> Vec<NodeId> {
        let is_recent = |member: &NodeId| {
            let contact = self.node.monitor().statuses().latest(*member);
            contact.is_some_and(|(age, _)| age <= STATUS_AGE_MAX)
        };
        self.target
            .members
            .iter()
            .copied()
            .filter(is_recent)
            .collect()
    }

    /// Whether a majority of the old primary's nodes is reachable.
    pub(super) fn is_reachable(&self) -> bool {
        self.target.is_majority(self.reachable().len())
    }

    /// Stops the old main line, unless more data would be lost than the operators accepted in
    /// `order`. `new` describes the new primary's nodes and their most up-to-date log.
    pub(super) async fn fence(
        mut self,
        entropy: &dyn Entropy,
        hook: Option<&Path>,
        order: &PromotionOrder,
        new: Option<(LossEvidence, FreezeReport)>,
    ) -> Result<FenceOutcome, Refusal> {
        // The promotion order stops each node that accepts it for good, so send it only if fencing
        // as a whole can succeed. The nodes of a conflicting promotion have already stopped.
        let has_fallback = hook.is_some() || order.terms.accepts_split_brain;
        if !has_fallback && !self.target.is_rival && !self.is_reachable() {
            return Err(self.not_fenced(&OrderReplies::default()));
        }
        let mut frozen = BTreeMap::new();
        let mut loss_evidence = None;
        if let Some((mut new, best)) = new {
            if self.is_reachable() && !self.target.is_rival {
                // Freeze and read first, because that can be undone. The order is sent only if the
                // loss that the logs show is within the signed terms.
                let members = self.target.members.clone();
                let reports = freeze::collect(self.node, entropy, members, None).await;
                new.stopped = self.target.read_logs(&reports, &best);
                // A reading that bounds nothing is no reason to keep those nodes frozen.
                match new.stopped {
                    Some(_) => frozen = reports.ids(),
                    None => self.release(&reports.ids()).await,
                }
                // The unread nodes could go on committing, so the order would only stop the others
                // in vain.
                if !has_fallback && reports.leaves_voting_quorum() {
                    return Err(self.not_fenced(&OrderReplies::default()));
                }
            }
            loss_evidence = Some(new);
        }
        let outcome = match self.check_reading(order, loss_evidence.as_ref(), &frozen) {
            Ok(()) => self.stop(hook, order, loss_evidence, &frozen).await,
            Err(refusal) => Err(refusal),
        };
        if outcome.is_err() {
            // Fencing failed, so let the frozen nodes resume. Those that have accepted the
            // promotion order stay stopped.
            self.release(&frozen).await;
        }
        outcome
    }

    /// Like `check_loss`. If the old primary could be read, it still works, and keeps writing while
    /// the new primary is frozen. Repeating the promotion cannot help then, so the refusal
    /// advises a switchover.
    fn check_reading(
        &self,
        order: &PromotionOrder,
        loss_evidence: Option<&LossEvidence>,
        frozen: &BTreeMap<NodeId, FreezeId>,
    ) -> Result<(), Refusal> {
        check_loss(order, loss_evidence).map_err(|refusal| match frozen.is_empty() {
            true => refusal,
            false => refusal.explained(
                None,
                format!(
                    "{0} goes on serving, without protection while {1} is frozen: run tidemark \
                     centre release --centre {1}, then tidemark centre switchover --to {1}",
                    self.target.name, order.terms.centre
                ),
            ),
        })
    }

    async fn stop(
        &self,
        hook: Option<&Path>,
        order: &PromotionOrder,
        mut loss_evidence: Option<LossEvidence>,
        frozen: &BTreeMap<NodeId, FreezeId>,
    ) -> Result<FenceOutcome, Refusal> {
        let is_silent = loss_evidence
            .as_ref()
            .is_some_and(|loss_evidence| loss_evidence.stopped.is_none());
        let timeout = match is_silent && !self.target.is_rival {
            true => promotion::SILENT_PROBE_TIMEOUT,
            false => promotion::PROMOTION_RPC_TIMEOUT,
        };
        // The point of no return: each node that accepts the order has stopped for good.
        let replies = self.send_order(order, frozen, timeout).await;
        let mut is_acknowledged = self.target.is_majority(replies.fenced.len());
        // A majority of the known members is no fence if the old primary has changed its nodes
        // unnoticed. The fenced nodes' logs show whether a quorum may remain (I12).
        if is_acknowledged && self.target.needs_last_members(frozen, &replies.fenced) {
            let tails = self.node.dropped_tails();
            is_acknowledged = !tails
                .leaves_quorum(
                    &self.target.name,
                    &self.target.members,
                    &replies.fenced,
                    order.terms.epoch,
                )
                .await;
        }
        let accepts_split_brain = order.terms.accepts_split_brain;
        if !is_acknowledged && hook.is_none() && !accepts_split_brain {
            return Err(self.not_fenced(&replies));
        }
        // If too few nodes stayed frozen until they were fenced, the logs may have grown since they
        // were read. Drop that evidence, and check the loss again without it.
        let is_reading_valid = self.target.is_reading_valid(frozen, &replies.fenced);
        if let Some(loss_evidence) = &mut loss_evidence {
            loss_evidence.stopped = loss_evidence.stopped.filter(|_| is_reading_valid);
        }
        check_loss(order, loss_evidence.as_ref())?;
        if let Some(stopped) = loss_evidence
            .as_mut()
            .and_then(|loss_evidence| loss_evidence.stopped.as_mut())
        {
            stopped.had_degraded |= replies.degraded;
        }
        // The hook runs only if the nodes did not acknowledge, and only after the loss was checked.
        let fencing = match hook {
            _ if is_acknowledged => Fencing::Acknowledged,
            Some(hook) if self.run_hook(hook).await => Fencing::Hook,
            _ if accepts_split_brain => Fencing::None,
            _ => return Err(self.not_fenced(&replies)),
        };
        Ok(FenceOutcome {
            fencing,
            fenced: replies.fenced,
            loss_evidence,
        })
    }

    /// Sends the promotion order to each node of the old primary. A node listed in `frozen` accepts
    /// it only if it has stayed frozen.
    async fn send_order(
        &self,
        order: &PromotionOrder,
        frozen: &BTreeMap<NodeId, FreezeId>,
        timeout: Duration,
    ) -> OrderReplies {
        let calls = self.target.members.iter().map(|member| async move {
            let freeze = frozen.get(member).copied();
            let call = self
                .node
                .failover_client()
                .send_order_if_frozen(*member, order, freeze);
            (*member, tokio::time::timeout(timeout, call).await)
        });
        let mut replies = OrderReplies::default();
        for (node, reply) in join_all(calls).await {
            match reply {
                Ok(Ok(accepted)) => {
                    replies.fenced.extend(accepted.fenced.then_some(node));
                    replies.degraded |= accepted.degraded;
                }
                Ok(Err(error)) => {
                    tracing::warn!(%node, %error, "old primary did not accept the promotion order");
                    if let Error::ConflictingOrder { node, .. } = error {
                        replies.on_other_order.push(node);
                    }
                }
                Err(_) => tracing::warn!(%node, "promotion order to the old primary timed out"),
            }
        }
        replies
    }

    async fn run_hook(&self, hook: &Path) -> bool {
        let result = run_fence_hook(hook, &self.target.name).await;
        if let Err(error) = &result {
            tracing::error!(%error, "the fence hook did not stop the old primary");
        }
        result.is_ok()
    }

    async fn release(&self, frozen: &BTreeMap<NodeId, FreezeId>) {
        let calls = frozen.iter().map(|(node, freeze)| async move {
            if let Err(error) = self
                .node
                .failover_client()
                .request_release(*node, *freeze)
                .await
            {
                tracing::error!(%node, %error, "cannot release a frozen node");
            }
        });
        join_all(calls).await;
    }

    fn not_fenced(&self, replies: &OrderReplies) -> Refusal {
        if replies.on_other_order.is_empty() {
            return Refusal::NotFenced {
                centre: self.target.name.clone(),
                stopped: u32::try_from(replies.fenced.len()).unwrap_or(u32::MAX),
            };
        }
        // An earlier promotion attempt fenced these nodes. The node that coordinated it then
        // failed, and the operators' signatures were lost with it.
        not_promoted(format!(
            "node {} of {} has stopped for other terms, signed earlier; cancel them with tidemark \
             centre release at this centre, then promote again",
            join_ids(&replies.on_other_order, ", "),
            self.target.name
        ))
    }
}

/// The old primary's replies to a promotion order.
#[derive(Default)]
struct OrderReplies {
    /// The nodes that have stopped permanently.
    fenced: Vec<NodeId>,
    /// Whether any node that replied had degraded to asynchronous replication.
    degraded: bool,
    /// The nodes that a different promotion to the same epoch has already stopped.
    on_other_order: Vec<NodeId>,
}
