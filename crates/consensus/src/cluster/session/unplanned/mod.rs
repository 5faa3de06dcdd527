//! Opens a session at the secondary while the primary is unreachable (replication.md, "Opening,
//! unplanned"; R41).
//!
//! The centre's nodes use single-decree Paxos (the `paxos-rules` crate) to agree on one order, which
//! names the session and its genesis. This module is the acceptor's I/O: it makes each vote
//! durable, and stores the genesis before it accepts an order. `proposer` is the proposer's I/O,
//! and `reconcile` runs the branch once it is open.
//!
//! The main line is only read. It keeps running, and its later entries are not part of the branch.
//! If the primary also opened the session, the main line later decides which of the two openings
//! counts.

use std::sync::{Arc, Mutex};

use domain::schedule::session::unplanned::Order;
use domain::schedule::session::{unattended, withdrawn};
use domain::topology::witness;
use domain::{Actor, LineId, LogId, NodeId, SessionId, UnixMs};
use paxos_rules::Refusal;
use serde::{Deserialize, Serialize};

use crate::cluster::failover::promotion::{self, ReplayedLog};
use crate::cluster::failover::witness::WitnessClient;
use crate::cluster::session::branches::BoundaryState;
use crate::cluster::session::reconcile;
use crate::cluster::{Branches, Error, Failover, LocalNode, OrderStore, PeerMonitor, blocking};
use crate::runtime::blocking::run_to_completion;
use crate::runtime::locks::lock;
use crate::storage::{genesis, layout, raft};

mod adopt;
pub(crate) mod proposer;

pub(crate) use adopt::{adopt, learn};

/// An operator's request to open a session without the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRequest {
    /// The session to open.
    pub session: SessionId,
    /// The requesting operator.
    pub by: Actor,
    /// The operator's reason.
    pub reason: String,
    /// The time of the request.
    pub at: UnixMs,
}

/// A node's reply to a Paxos prepare request.
pub(crate) type Promise = paxos_rules::Promise<Order, LogId>;

pub(crate) use paxos_rules::Ballot;

fn refused(why: impl Into<String>) -> Error {
    Error::OpeningRefused(why.into())
}

/// Opens a session at the secondary centre by Paxos, while the primary is unreachable.
#[derive(Clone)]
pub struct UnplannedOpen {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    orders: Arc<OrderStore>,
    branches: Branches,
    failover: Failover,
    witness: Arc<WitnessClient>,
    /// The state at the end of the main line's log, as last replayed. It may become the genesis.
    tail: Arc<Mutex<Option<BoundaryState>>>,
}

impl UnplannedOpen {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        orders: &Arc<OrderStore>,
        branches: &Branches,
        failover: &Failover,
        witness: &Arc<WitnessClient>,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            orders: Arc::clone(orders),
            branches: branches.clone(),
            failover: failover.clone(),
            witness: Arc::clone(witness),
            tail: Arc::default(),
        }
    }

    fn stale_ballot(&self, session: &SessionId) -> Error {
        let id = self.local.id();
        refused(format!(
            "node {id} is taking part in another attempt to open {session}: try again"
        ))
    }

    /// Fails if this node must not take part in opening this revision of the session without the primary.
    fn may_take_part(&self, session: &SessionId, revision: u64) -> Result<(), Error> {
        let (main, id) = (self.local.main(), self.local.id());
        if self.failover.standing().stops(main.reference().epoch) {
            return Err(refused(format!("node {id} is frozen for a promotion")));
        }
        // A replacement node answers at the old node's address, but lacks its promise not to open
        // the session. Once its state lists it, that state also has every entry which relied on
        // the promise.
        if self.local.centre().is_none() {
            return Err(refused(format!(
                "node {id} was removed, or has not caught up with the main line since it joined"
            )));
        }
        main.running()?;
        if self.branches.has_refused_window(session, revision) {
            return Err(refused(format!(
                "node {id} refused to start the branch of {session}"
            )));
        }
        if main.state().plan(session).is_some() {
            return Err(refused(format!(
                "node {id}: the main line has opened {session}"
            )));
        }
        // Another running branch prevents the opening, unless it has ended and is only sending
        // e-mails, or is a shadow drill (which leaves the primary serving).
        if let Some(LineId::Branch { session, genesis }) =
            self.local.branch().map(|branch| branch.reference().line)
            && !reconcile::has_ended(&main.state(), &session)
            && main.state().header().shadow.as_ref() != Some(&session)
        {
            let line = LineId::Branch { session, genesis };
            return Err(refused(format!("node {id} is still running {line}")));
        }
        Ok(())
    }

    /// Paxos prepare: durably promises to reject earlier ballots. Returns the order to open the
    /// session that this node has already accepted, or else the one that it would propose.
    ///
    /// # Errors
    /// `Branch` with the reason when this node does not take part. Also disk errors.
    pub(crate) async fn promise_unplanned(
        &self,
        request: &OpenRequest,
        ballot: Ballot,
    ) -> Result<Promise, Error> {
        let (this, request) = (self.clone(), request.clone());
        run_to_completion(async move { this.handle_prepare(&request, ballot).await }).await
    }

    async fn handle_prepare(
        &self,
        request: &OpenRequest,
        ballot: Ballot,
    ) -> Result<Promise, Error> {
        let _one_at_a_time = self.orders.change.lock().await;
        let session = &request.session;
        let revision = withdrawn::revision(&self.local.main().state(), session);
        self.void_withdrawn_vote(session, revision).await?;
        let record = match self.orders.acceptor(session).prepare(ballot) {
            Err(Refusal::Decided(order)) => return Ok(Promise::Decided(Box::new(order))),
            promised => {
                self.may_take_part(session, revision)?;
                promised.map_err(|_| self.stale_ballot(session))?
            }
        };
        if let Some((accepted_ballot, order)) = record.accepted().cloned() {
            self.orders.store_record(session, record).await?;
            return Ok(Promise::Accepted(accepted_ballot, Box::new(order)));
        }
        let (reachable, is_majority) = self.monitor.reachable_primary_nodes();
        if is_majority {
            let reachable: Vec<String> = reachable.iter().map(ToString::to_string).collect();
            self.orders.store_record(session, record).await?;
            return Ok(Promise::PrimaryHeard(format!(
                "node {} can still reach node {} of the primary",
                self.local.id(),
                reachable.join(", "),
            )));
        }
        let tail = self.running_tail().await?;
        let order = self.candidate(&tail, request);
        self.orders.store_record(session, record).await?;
        let order = match order {
            Ok(order) => order,
            Err(error) => return Ok(Promise::Unable(tail.last, error.to_string())),
        };
        Box::pin(self.reserve(&tail, &order)).await?;
        *lock(&self.tail) = Some(BoundaryState {
            at: tail.last,
            state: tail.state,
            digest: tail.digest,
        });
        Ok(Promise::Free(Box::new(order)))
    }

    /// Turns an undecided vote for an earlier revision into a promise. Paxos would otherwise propose
    /// that withdrawn window again, and the session could never open at its new time.
    async fn void_withdrawn_vote(&self, session: &SessionId, revision: u64) -> Result<(), Error> {
        let voted = self.orders.voted_revision(session);
        let Some(voted) = voted.filter(|voted| *voted < revision) else {
            return Ok(());
        };
        if self.orders.order(session).is_none() {
            self.branches.write_refusal(session, voted).await?;
            self.orders.forget_order(session).await?;
        }
        Ok(())
    }

    /// Gets the witness's grant, if the primary may skip the session. An uncommitted entry can add
    /// that need, but cannot remove it.
    async fn reserve(&self, tail: &ReplayedLog, order: &Order) -> Result<(), Error> {
        let (committed, id) = (self.local.main().state(), &order.session.id);
        if unattended::is_announced(&committed, &order.session) {
            return Ok(());
        }
        for state in [&*committed, &tail.state] {
            if witness::is_unattended(state)
                && let Err(why) = self.witness.reserve_window(state, id, order.revision).await
            {
                return Err(refused(format!(
                    "{id} was not approved with --primary-off, so it needs the witness's grant: {why}"
                )));
            }
        }
        Ok(())
    }

    /// Replays the main line's log while the line is running. Only a leader of a later term can
    /// overwrite entries. So the result is consistent if, after the replay, the term is unchanged
    /// and the last replayed entry is still in the log.
    async fn running_tail(&self) -> Result<ReplayedLog, Error> {
        let main = self.local.main();
        let epoch = main.reference().epoch;
        let shared = Arc::clone(&main.inner.shared);
        let term = main.term();
        shared.log().barrier().await?;
        let (tail, is_present) = blocking(move || {
            let tail = promotion::replay(&shared, epoch)?;
            let (at, is_present) = (tail.last, tail.last == tail.applied);
            let last = shared.log().entries(at.index, at.index)?;
            let is_present =
                is_present || last.iter().any(|entry| raft::log_id(&entry.log_id) == at);
            Ok((tail, is_present))
        })
        .await?;
        if !is_present || main.term() != term {
            return Err(refused(format!(
                "node {}: the main line changed while it was being read: try again",
                self.local.id()
            )));
        }
        Ok(tail)
    }

    fn candidate(&self, tail: &ReplayedLog, request: &OpenRequest) -> Result<Order, Error> {
        let header = tail.state.header();
        let now = request.at.max(header.clock);
        let (session, approved_by) = domain::schedule::session::may_open_unplanned(
            &tail.state,
            now,
            &request.by,
            &request.session,
        )
        .map_err(|rejection| refused(format!("node {}: {rejection:?}", self.local.id())))?;
        let centres = tail.state.centres();
        let here = centres.and_then(|centres| centres.of_node(self.local.id()));
        if here.is_none_or(|here| here.name != session.centre) {
            return Err(refused(format!(
                "node {} does not belong to {}",
                self.local.id(),
                session.centre
            )));
        }
        Ok(Order {
            revision: withdrawn::revision(&tail.state, &session.id),
            session,
            boundary: tail.last,
            epoch: header.epoch,
            genesis: tail.digest,
            clock: header.clock,
            committed: tail.applied,
            used: tail.uncommitted_changes(),
            used_count: tail.rows.len() as u64,
            degraded_since: header.protection.degraded_since,
            approved_by,
            by: request.by.clone(),
            reason: request.reason.clone(),
            at: now,
        })
    }

    /// Paxos accept: durably stores the genesis, and then the order to open the session. If this
    /// node lacks the genesis, it fetches it from `source`.
    ///
    /// # Errors
    /// `Branch` when a later ballot was promised, or this node does not take part. Also disk
    /// errors.
    pub(crate) async fn accept_unplanned(
        &self,
        order: Order,
        ballot: Ballot,
        source: NodeId,
    ) -> Result<(), Error> {
        let this = self.clone();
        run_to_completion(async move { this.handle_accept(order, ballot, source).await }).await
    }

    async fn handle_accept(
        &self,
        order: Order,
        ballot: Ballot,
        source: NodeId,
    ) -> Result<(), Error> {
        let _one_at_a_time = self.orders.change.lock().await;
        let session = order.session.id.clone();
        let record = match self.orders.acceptor(&session).accept(ballot, order.clone()) {
            Err(Refusal::Decided(decided)) if decided == order => return Ok(()),
            Err(Refusal::Decided(_)) => return Err(refused(format!("{session} is open already"))),
            accepted => {
                self.may_take_part(&session, order.revision)?;
                accepted.map_err(|_| self.stale_ballot(&session))?
            }
        };
        let kept = lock(&self.tail).clone();
        let kept = kept.filter(|tail| tail.at == order.boundary && tail.digest == order.genesis);
        match kept {
            Some(BoundaryState { at, state, .. }) => {
                self.branches.fork(&session, at, &state).await?;
            }
            None if self.has_genesis(&order).await? => {}
            None => {
                self.branches
                    .fetch_genesis(&session, order.boundary, order.genesis, source)
                    .await?;
            }
        }
        self.orders.store_record(&session, record).await
    }

    async fn has_genesis(&self, order: &Order) -> Result<bool, Error> {
        let path = layout::genesis(self.local.data(), &order.session.id);
        let (boundary, digest) = (order.boundary, order.genesis);
        let is_here =
            blocking(move || Ok(genesis::verify(&path, boundary, &digest).is_ok())).await?;
        if is_here {
            self.branches
                .record_genesis(&order.session.id, boundary, digest);
        }
        Ok(is_here)
    }

    /// Records that a majority has accepted the order to open the session, so that this node starts
    /// the branch.
    ///
    /// # Errors
    /// `Branch` when the main line opened the session first. Also disk errors.
    pub(crate) async fn decide_unplanned(&self, order: Order) -> Result<(), Error> {
        let this = self.clone();
        run_to_completion(async move { this.handle_decide(order).await }).await
    }

    async fn handle_decide(&self, order: Order) -> Result<(), Error> {
        let _one_at_a_time = self.orders.change.lock().await;
        let session = order.session.id.clone();
        if self.orders.order(&session).as_ref() == Some(&order) {
            return Ok(());
        }
        let record = self.orders.acceptor(&session).decide(order.clone());
        self.orders.store_record(&session, record.clone()).await?;
        // The main line may be opening this session at the same time. This code stores the order
        // and then reads the state; the genesis writer reads the order after the state has changed.
        // So at least one of them sees the conflict.
        let state = self.local.main().state();
        let plan = state.plan(&session);
        let is_order_valid = plan.is_none_or(|plan| {
            let unplanned = plan.unplanned.as_ref();
            unplanned.is_some_and(|unplanned| unplanned.order == order)
        });
        if !is_order_valid {
            self.orders.store_record(&session, record.retract()).await?;
            return Err(refused(format!(
                "node {}: the main line has opened {session}",
                self.local.id()
            )));
        }
        *lock(&self.tail) = None;
        tracing::warn!(%session, boundary = %order.boundary, "session opened without the primary");
        Ok(())
    }
}
