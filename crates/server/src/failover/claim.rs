//! Promotes under the witness's grant. The grant and the read lease together fence the old primary.

use consensus::cluster::failover::promotion::{FreezeReport, WitnessReport};
use consensus::cluster::failover::witness::secondary::{self, ClaimOptions};
use domain::apply::planted::{self, Fault};
use domain::topology::cluster::Centre;
use domain::topology::promotion::{Loss, PromotionOrder, Terms};
use domain::topology::witness::{self, Claim, SignedRecord};
use failover_rules::terms::check_reports;
use tokio::time::Instant;

use super::promotion::{START_TIMEOUT, member_ids};
use super::{Coordinator, Decision, Fencing, FreezeReports, freeze, not_promoted};
use crate::convert::status::Refusal;

/// The reason in the terms of an automatic promotion.
const AUTOMATIC_REASON: &str = "the primary is lost; promoted under the standing order";

impl Coordinator<'_> {
    /// Claims the witness for two operators, or only checks that it would grant the claim. `best`
    /// is the most up-to-date frozen log. `None` if the cluster has no witness.
    pub(super) async fn claim_manually(
        &self,
        terms: &Terms,
        best: &FreezeReport,
        dry_run: bool,
    ) -> Option<Result<SignedRecord, String>> {
        let Some(WitnessReport {
            settings, tenure, ..
        }) = best.witness.as_deref()
        else {
            self.node.main().state().witness()?;
            return Some(Err(match best.degraded {
                true => "replication was degraded".to_owned(),
                false => "a switchover or a change of the witness was in progress".to_owned(),
            }));
        };
        // The witness's record shows that the secondary had every write, not that these disks still
        // do. So check the log before claiming: it may come from a disk snapshot.
        if let Err(why) = secondary::check_log(self.node, settings, tenure, best.last).await
            && !planted::is(Fault::RefusedClaimUsed)
        {
            return Some(Err(why));
        }
        // A majority includes a node with each protected write, and overlaps the majority that
        // renews the old primary's read lease.
        if terms.voters.len() <= terms.left_out.len() || tenure.primary == terms.centre {
            let why = "the witness supports only a majority of the secondary's nodes";
            return Some(Err(why.to_owned()));
        }
        if best.may_miss_override {
            let why = "these nodes have restarted since they last followed the primary, which may \
                       have fenced them and overridden the witness";
            return Some(Err(why.to_owned()));
        }
        let options = ClaimOptions {
            automatic: false,
            dry_run,
        };
        let claimed = secondary::claim(self.node, settings, tenure, options).await;
        match planted::is(Fault::RefusedClaimUsed) {
            true => Some(claimed.or(self.node.witness().contact()?)),
            false => Some(claimed),
        }
    }

    /// Completes the operators' order with the grant, once its voters are frozen under it.
    pub(super) async fn decide_manually(
        &self,
        mut order: PromotionOrder,
        centre: &Centre,
        grant: SignedRecord,
    ) -> Result<Decision, Refusal> {
        if planted::is(Fault::RefusedClaimUsed) {
            return Ok(decision(order, "planted"));
        }
        let checked = async {
            // The nodes were frozen before the grant existed. Freezing them again binds them to it,
            // and they respond only once the read lease has ended.
            let (reports, _, why) = self.freeze_under(centre, &grant).await?;
            check_reports(&order.terms, &reports)?;
            // Every voter must have outlasted the old primary's lease.
            let frozen = reports.ids();
            match order
                .terms
                .voters
                .keys()
                .find(|id| !frozen.contains_key(id))
            {
                Some(node) => Err(not_promoted(format!(
                    "node {node} did not accept the witness's grant: assess again"
                ))),
                None => Ok(why),
            }
        };
        let why = self.give_back_if_failed(&grant, checked.await).await?;
        order.claim = Some(Box::new(Claim {
            grant,
            standing_order: None,
            served_until: secondary::served_until(self.node),
        }));
        Ok(decision(order, why))
    }

    /// Claims the witness under the standing order, freezes this centre, and writes the promotion
    /// order. The caller has checked `secondary::should_coordinate`.
    ///
    /// # Errors
    /// `NOT_PROMOTED`. The claim has then been given up, and the nodes follow the primary again.
    pub async fn decide_automatically(&self) -> Result<Decision, Refusal> {
        let (centre, state) = (self.own_centre()?, self.node.main().state());
        let (Some(order), Some(tenure)) = (
            witness::standing_order(&state),
            witness::tenure_to_claim(&state, &centre.name),
        ) else {
            return Err(not_promoted("there is no valid standing order"));
        };
        let options = ClaimOptions {
            automatic: true,
            dry_run: false,
        };
        // Claim before freezing. If the primary is alive, the witness refuses, and replication goes
        // on undisturbed. Once the claim is granted, the primary cannot degrade (I12).
        let grant = secondary::claim(self.node, &order.settings, &tenure, options).await;
        let grant = grant.map_err(not_promoted)?;
        tracing::warn!(primary = %tenure.primary, "the primary is lost; promoting this centre under the standing order");
        let decided = async {
            let (reports, best, why) = self.freeze_under(&centre, &grant).await?;
            // The most up-to-date log decides: this node may have missed the order's withdrawal.
            let order = best.witness.as_ref();
            let order = order.and_then(|witness| witness.standing_order.clone());
            let order = order.ok_or_else(|| not_promoted("the standing order does not apply"))?;
            let order = PromotionOrder {
                terms: Terms {
                    reason: AUTOMATIC_REASON.to_owned(),
                    ..self.terms(&centre, &reports, &best, Loss::None)
                },
                by: order.by,
                claim: Some(Box::new(Claim {
                    grant: grant.clone(),
                    standing_order: Some(order.settings),
                    served_until: secondary::served_until(self.node),
                })),
            };
            Ok(decision(order, why))
        };
        self.give_back_if_failed(&grant, decided.await).await
    }

    /// Freezes the centre under the grant, and checks that its logs prove that nothing is lost.
    /// Returns the reports, the best of them, and the explanation.
    async fn freeze_under(
        &self,
        centre: &Centre,
        grant: &SignedRecord,
    ) -> Result<(FreezeReports, FreezeReport, &'static str), Refusal> {
        let members = member_ids(centre);
        let reports = freeze::collect(self.node, self.entropy, members, Some(grant)).await;
        let (mut evidence, best) = self.summarise(&reports)?;
        // The grant was requested from this node's state, which may lag. It proves nothing unless
        // the best log has the same witness and tenure.
        evidence.claimed = best.is_covered_by(grant);
        let (loss, why) = evidence.claim();
        if !reports.has_majority() {
            let why = "too few of this centre's nodes accepted the witness's grant: assess again";
            return Err(not_promoted(why));
        }
        if !evidence.claimed || loss != Loss::None {
            return Err(not_promoted(format!(
                "the witness's grant does not cover this centre's log ({why}): assess again"
            )));
        }
        // The logs are final now. The best must reach the last protected entry that the witness
        // knows.
        if let Some(known) = best.witness.as_deref() {
            let checked =
                secondary::check_log(self.node, &known.settings, &known.tenure, best.last);
            checked.await.map_err(not_promoted)?;
        }
        Ok((reports, best, why))
    }

    async fn give_back_if_failed<T>(
        &self,
        grant: &SignedRecord,
        result: Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        // No order exists yet. A claim that stayed would keep a live primary from degrading.
        if result.is_err() {
            secondary::give_back(self.node, grant).await;
        }
        result
    }
}

/// The decision for an order that has the witness's grant.
pub(super) fn decision(order: PromotionOrder, loss_reason: &'static str) -> Decision {
    Decision {
        order,
        deadline: Instant::now() + START_TIMEOUT,
        fencing: Fencing::Witness,
        fenced: Vec::new(),
        loss: Loss::None,
        loss_reason,
    }
}

/// Whether `claim_manually` found that the centre lacks protected writes.
pub(super) fn is_behind(claimed: Option<&Result<SignedRecord, String>>) -> bool {
    matches!(claimed, Some(Err(why)) if *why == witness::Refusal::Behind.to_string())
}
