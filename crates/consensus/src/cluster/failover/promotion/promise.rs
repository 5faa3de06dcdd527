//! Freezes this node for a promotion or unfreezes it, and validates and accepts promotion orders.
//!
//! Each operation runs to completion even if its caller is cancelled. Stopping half-way could leave
//! the main line stopped, or let two writes of the `standing` file overlap.

use std::sync::Arc;

use domain::Digest;
use domain::apply::planted::{self, Fault};
use domain::state::State;
use domain::topology::promotion::{FreezeId, PromotionOrder, Terms};
use domain::topology::witness::{self, SignedRecord};
use failover_rules::order::{self, OrderContext, OrderStep};
use failover_rules::promise::{self, FreezeRequest, FreezeStep, NodeFacts};

use super::{FreezeReport, OrderAcceptance, OrderResponse, POLL_EVERY, refused, report};
use crate::cluster::failover::standing::{self, EpochStanding};
use crate::cluster::{Error, Failover, blocking};
use crate::replication::Line;
use crate::runtime::blocking::run_to_completion;

impl Failover {
    /// Freezes this node: durably promises to reject epochs below `epoch`, stops the main line, and
    /// reports its log. A node that is already frozen reports again under its existing freeze id.
    /// `line` is the digest that identifies the caller's main line; the first epoch has none.
    /// With the witness's grant (`claim`), returns only once the primary's read lease has ended.
    ///
    /// # Errors
    /// `Promotion` when `epoch` is not the next epoch, this node's main line is not the caller's or
    /// has not begun, or a promotion order was already accepted. Also disk errors.
    #[crate::boxed]
    pub async fn freeze(
        &self,
        epoch: u64,
        id: FreezeId,
        line: Option<Digest>,
        claim: Option<SignedRecord>,
    ) -> Result<FreezeReport, Error> {
        let (this, is_claimed) = (self.clone(), claim.is_some());
        let request = FreezeRequest {
            epoch,
            id,
            line,
            claim,
        };
        let frozen = async move { this.store_freeze(request).await };
        let mut report = run_to_completion(frozen).await?;
        // A restart looks the same as being fenced for an override, after which the witness's
        // record would wrongly show this centre in sync. Only catching up with a leader rules that
        // out.
        report.may_miss_override = self.standing().can_be_fenced && !self.local.has_followed();
        if is_claimed {
            // If the line restarts meanwhile, the report's freeze id is void.
            self.local.main().inner.contact.outlast_lease().await;
        }
        Ok(report)
    }

    /// Does the I/O of the step that [`promise::freeze`] decides, and reports this node's log.
    async fn store_freeze(&self, request: FreezeRequest) -> Result<FreezeReport, Error> {
        // The lock is held until the log has been read, so no release can restart the line in
        // between.
        let _one_at_a_time = self.change().await?;
        let (main, mut standing) = (self.local.main(), self.standing());
        let tenure = witness::tenure(&main.state());
        let (freeze, step) =
            promise::freeze(&self.facts(), &mut standing, tenure.as_ref(), &request)?;
        match step {
            FreezeStep::Report => {}
            FreezeStep::StoreClaim => self.promise(standing).await?,
            FreezeStep::StoreFreeze => {
                // Do not freeze a node whose line has not begun: it has no state to continue from.
                self.validation_state(&main).await?;
                if planted::is(Fault::ReadBeforeFreeze) {
                    self.tail(&main).await?;
                    tokio::time::sleep(POLL_EVERY).await;
                }
                // The freeze is fsynced before any report. Otherwise a restart would forget it, and
                // the node could acknowledge entries beyond the log that it reported (I11).
                self.promise(standing).await?;
                tracing::warn!(epoch = freeze.epoch, seal = %freeze.id, "frozen for a promotion: stopping the main line on this node");
            }
        }
        // After the stop, the log no longer grows and nothing more is acknowledged.
        main.stop().await;
        let tail = self.tail(&main).await?;
        Ok(report::from_log(self.local.id(), freeze, &main, &tail))
    }

    /// Unfreezes this node and restarts its main line, unless it has accepted the promotion order.
    ///
    /// # Errors
    /// `Promotion` when the freeze has another id, or the promotion order was accepted. Also disk
    /// errors.
    #[crate::boxed]
    pub async fn release(&self, id: FreezeId) -> Result<(), Error> {
        if self.release_if_frozen(Some(id)).await? {
            return Ok(());
        }
        let node = self.local.id();
        Err(refused(format!(
            "node {node} has no freeze {id} that can be released"
        )))
    }

    /// Unfreezes this node if its freeze has this id; `None` matches any. Returns whether it did.
    pub(crate) async fn release_if_frozen(&self, id: Option<FreezeId>) -> Result<bool, Error> {
        let this = self.clone();
        run_to_completion(async move { this.release_inner(id).await }).await
    }

    #[crate::boxed]
    async fn release_inner(&self, id: Option<FreezeId>) -> Result<bool, Error> {
        let _one_at_a_time = self.change().await?;
        let standing = self.standing();
        let freeze = standing.releasable();
        match freeze.filter(|freeze| id.is_none_or(|id| id == freeze.id)) {
            Some(freeze) => self.unfreeze(standing, freeze.id).await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Stores a record of the witness. A later one ends a freeze under a claim, unless it shows that
    /// the promotion has happened.
    pub(crate) async fn observe_record(&self, signed: SignedRecord) -> Result<(), Error> {
        let this = self.clone();
        run_to_completion(Box::pin(async move {
            let _one_at_a_time = this.change().await?;
            let mut standing = this.standing();
            match promise::observe_record(&this.facts(), &mut standing, &signed) {
                Some(ends_freeze) => this.store_claim(standing, ends_freeze).await,
                None => Ok(()),
            }
        }))
        .await
    }

    /// Promises to accept no order that uses the claim, and ends a freeze under it.
    pub(crate) async fn spend(&self, claim: SignedRecord) -> Result<(), Error> {
        let this = self.clone();
        run_to_completion(Box::pin(async move {
            let _one_at_a_time = this.change().await?;
            let mut standing = this.standing();
            let was_frozen = promise::spend(&this.facts(), &mut standing, &claim)?;
            this.store_claim(standing, was_frozen).await
        }))
        .await
    }

    /// Sets `EpochStanding::can_be_fenced`.
    pub(crate) async fn note_fence_hook(&self) -> Result<(), Error> {
        let this = self.clone();
        run_to_completion(async move {
            let _one_at_a_time = this.change().await?;
            let mut standing = this.standing();
            standing.can_be_fenced = true;
            this.promise(standing).await
        })
        .await
    }

    async fn store_claim(&self, standing: EpochStanding, ends_freeze: bool) -> Result<(), Error> {
        match standing.releasable().filter(|_| ends_freeze) {
            Some(freeze) => Box::pin(self.unfreeze(standing, freeze.id)).await,
            None => self.promise(standing).await,
        }
    }

    #[crate::boxed]
    async fn unfreeze(&self, mut standing: EpochStanding, id: FreezeId) -> Result<(), Error> {
        // The freeze id is void on disk before the line runs again. Otherwise a crash could bring
        // it back, and an order that names it would be accepted for a log that has grown.
        standing.freeze = None;
        self.write_standing(&standing).await?;
        *self.cached_tail() = None;
        let main = self.local.main();
        let reference = main.reference();
        // An accepted order or a conflict can still forbid this epoch, whatever became of the
        // freeze.
        if standing.stops(reference.epoch) {
            tracing::warn!(seal = %id, "freeze released; the main line remains stopped");
        } else {
            let base = main.inner.shared.base().clone();
            drop(main);
            tracing::warn!(seal = %id, "freeze released; restarting the main line");
            Box::pin(self.local.replace_main(reference, base, || self.standing())).await?;
        }
        // Update the copy in memory last, so that a failed restart of the line can be retried.
        self.standing.send_replace(standing);
        Ok(())
    }

    /// Durably accepts a promotion order. A node of the promoted centre continues with the new main
    /// line, and every other node is fenced. Idempotent.
    ///
    /// # Errors
    /// `Promotion` when the order is invalid. `ConflictingOrder` when another order was accepted
    /// for the same epoch. Also disk errors.
    #[crate::boxed]
    pub async fn accept(&self, order: PromotionOrder) -> Result<OrderAcceptance, Error> {
        let epoch = order.terms.epoch;
        self.receive_order(order, false, None)
            .await?
            .accepted(self.local.id(), epoch)
    }

    /// Like `accept`, but if a different order was already accepted for the epoch, returns that
    /// order instead of an error. `has_begun` is true if the new main line has started. If
    /// `assessed_freeze` is set, this node must still be frozen under that id.
    pub(crate) async fn receive_order(
        &self,
        order: PromotionOrder,
        has_begun: bool,
        assessed_freeze: Option<FreezeId>,
    ) -> Result<OrderResponse, Error> {
        let this = self.clone();
        run_to_completion(async move {
            this.receive_order_inner(order, has_begun, assessed_freeze)
                .await
        })
        .await
    }

    async fn receive_order_inner(
        &self,
        order: PromotionOrder,
        has_begun: bool,
        assessed_freeze: Option<FreezeId>,
    ) -> Result<OrderResponse, Error> {
        let _one_at_a_time = self.change().await?;
        let main = self.local.main();
        let terms = &order.terms;
        let (epoch, is_voter) = (terms.epoch, terms.voters.contains_key(&self.local.id()));
        if planted::is(Fault::SkipFence) && !is_voter {
            return Ok(OrderResponse::Accepted(OrderAcceptance {
                fenced: true,
                degraded: false,
            }));
        }
        let mut standing = self.standing();
        let step = order::compare(&self.facts(), &standing, terms)?;
        match &step {
            OrderStep::Repeat => {}
            OrderStep::Conflict(known) => {
                // The node never accepts a second order here. It returns its own, so that the
                // sender learns of the conflict too.
                self.handle_conflict(known, order, has_begun).await?;
                return Ok(OrderResponse::Conflict(known.clone()));
            }
            OrderStep::First | OrderStep::Replace => {
                if has_begun && self.is_late_and_empty(&main, epoch).await? {
                    standing.joined = epoch;
                } else {
                    let state = self.validation_state(&main).await?;
                    let context = self.order_context(&state, terms);
                    order::validate(
                        &self.facts(),
                        &mut standing,
                        &state,
                        &order,
                        has_begun,
                        &context,
                    )?;
                }
                order::accept(&self.facts(), &mut standing, &order, &step, assessed_freeze)?;
                // This fsync is the point of no return: the old line never runs here again, even
                // after a crash. Any error above discards the changed copy of the standing.
                self.promise(standing.clone()).await?;
            }
        }
        // Stop the old line before responding, because the coordinator counts the response as a
        // fence (I12). A repeated order must not stop the new line.
        if main.reference().epoch < epoch {
            main.stop().await;
        }
        let fenced = self.facts().is_fenced_by(terms, &standing);
        Ok(OrderResponse::Accepted(OrderAcceptance {
            fenced,
            degraded: fenced && self.had_degraded(&main).await,
        }))
    }

    /// Whether this node belongs to the new main line, but never received any entry of the old one.
    /// It then cannot validate the promotion order, and trusts its peers, as a joining node does.
    async fn is_late_and_empty(&self, main: &Line, epoch: u64) -> Result<bool, Error> {
        let is_among = self
            .monitor
            .reported_slot_ids(epoch)
            .contains(&self.local.id());
        Ok(is_among && !self.local.is_empty_bootstrap_node() && self.is_blank(main).await?)
    }

    /// Whether the stopped line's whole log, applied or not, ends with replication degraded. If so,
    /// some acknowledged writes may exist only in this centre. Returns true if the log cannot be
    /// replayed.
    async fn had_degraded(&self, main: &Line) -> bool {
        match self.tail(main).await {
            Ok(tail) => tail.state.header().protection.degraded_since.is_some(),
            Err(error) => {
                tracing::error!(%error, "cannot determine whether replication had degraded; assuming that it had");
                true
            }
        }
    }

    /// Collects the facts about this node that the rules need.
    pub(crate) fn facts(&self) -> NodeFacts {
        let main = self.local.main();
        NodeFacts {
            id: self.local.id(),
            centre: self.local.centre().map(|centre| centre.name),
            epoch: main.reference().epoch,
            line: main.inner.beginning,
        }
    }

    /// Whether a promotion has fenced this node. A fenced node starts no later main line until it
    /// has been given a new node id.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        let standing = self.standing();
        standing.accepted.is_some() && self.facts().is_fenced(&standing)
    }

    /// Collects what the clock and the peers' reports show about the order.
    fn order_context(&self, state: &State, terms: &Terms) -> OrderContext<'_> {
        let members = state.nodes_of(&terms.centre);
        let mut lines = members.flat_map(|member| self.monitor.main_lines(member));
        OrderContext {
            now: self.local.time(),
            member_runs_line: lines.any(|line| line.runs && line.beginning == Some(terms.line())),
            peer_runs_epoch: self.monitor.peer_runs_epoch(terms.epoch),
            signatures: &*self.verifier,
        }
    }

    /// Writes this node's promotion state to disk, and only then updates the copy in memory.
    pub(super) async fn promise(&self, standing: EpochStanding) -> Result<(), Error> {
        self.write_standing(&standing).await?;
        self.standing.send_replace(standing);
        Ok(())
    }

    async fn write_standing(&self, standing: &EpochStanding) -> Result<(), Error> {
        let (data, written) = (self.local.data().to_owned(), standing.clone());
        blocking(move || Ok(standing::write(&data, &written)?)).await
    }

    /// Handles a second promotion order for an epoch that already has an accepted one. Stops this
    /// node's main line if each order may have started a line.
    async fn handle_conflict(
        &self,
        known: &PromotionOrder,
        other: PromotionOrder,
        has_begun: bool,
    ) -> Result<(), Error> {
        let mut standing = self.standing();
        let epoch = other.terms.epoch;
        if standing.is_contested(epoch) {
            return Ok(());
        }
        let main = self.local.main();
        let is_in_epoch = main.reference().epoch >= epoch;
        // Validate the second order against the state that the first was validated against.
        let state = match is_in_epoch {
            true => Arc::new(main.inner.shared.base().clone()),
            false => self.validation_state(&main).await?,
        };
        order::verify(&state, &other, &*self.verifier)?;
        let own_has_begun = is_in_epoch && main.state().header().epoch == epoch;
        let stops = order::stops_for_rival(&known.terms, own_has_begun, &other.terms, has_begun);
        if !stops {
            tracing::error!(
                epoch,
                "a conflicting promotion order exists for this epoch, but no main line has \
             started from it"
            );
            return Ok(());
        }
        // Store the conflict before stopping, so that a restart does not resume this line (I12).
        standing.conflicting = Some(other);
        self.promise(standing).await?;
        main.stop().await;
        tracing::error!(
            epoch,
            "two promotion orders exist for one epoch: this node has stopped and needs an \
             operator"
        );
        Ok(())
    }
}
