//! Promotes the west as a coordinating node does, and checks the claims that need no fence.

use std::cell::RefCell;
use std::collections::BTreeMap;

use domain::access::approval::Act;
use domain::topology::promotion::{Begin, FreezeId, Loss, LossEvidence, PromotionOrder, Terms};
use domain::{Actor, Command, LogId, NodeId, State};
use failover_rules::freeze::{FreezeReports, ROUNDS_MAX, exclude_unusable_report};
use failover_rules::membership::Voters;
use failover_rules::order::{self, OrderContext};
use failover_rules::promise::{self, FreezeRequest, NodeFacts};
use failover_rules::report::FreezeReport;
use failover_rules::standing::EpochStanding;
use failover_rules::terms;

use super::history::{self, History, NOW, Position};
use super::machines::{Log, Machines};
use super::{Fault, Findings, Invariant, Nodes};
use crate::promotion::plain_report;
use crate::state::Centre;

/// The id of every freeze.
const FREEZE: FreezeId = FreezeId([1; 16]);

/// The way in which a node gets the promotion order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delivery {
    /// From the coordinator, which has frozen and read the node.
    Frozen,
    /// From the coordinator, which has not.
    Unread,
    /// After the new main line has begun.
    Late,
}

/// A promotion of the west that operators have signed.
pub(super) struct Promotion<'a> {
    history: &'a History,
    pub(super) west: &'a Machines,
    fault: Option<Fault>,
    /// The coordinating node's log.
    pub(super) coordinator: Log,
    pub(super) evidence: LossEvidence,
    pub(super) best: FreezeReport,
    /// The position from which the new line continues.
    pub(super) boundary: usize,
    order: PromotionOrder,
    /// The new line's state after its first entry.
    pub(super) promoted: State,
    /// Caches `deliver`, which hashes the order.
    replies: RefCell<BTreeMap<(NodeId, usize, Delivery), Option<bool>>>,
}

/// The report of a frozen node.
pub(super) fn report(history: &History, log: Log, fault: Option<Fault>) -> FreezeReport {
    let position = &history.0[log.end];
    let last = LogId {
        term: 1,
        node: 1,
        index: log.end as u64,
    };
    let members = position.centres().of_node(log.id).into_iter();
    let voters = match fault {
        Some(Fault::VotersUnknown) => Voters::default(),
        Some(_) | None => position
            .voters
            .clone()
            .at_centre_of(log.id, position.centres()),
    };
    FreezeReport {
        nodes: members
            .flat_map(|centre| &centre.nodes)
            .map(|node| node.id)
            .collect(),
        voters,
        digest: position.digest,
        degraded: position.is_degraded(),
        degraded_count: position.state.header().protection.degraded_count,
        ..plain_report(log.id, last)
    }
}

/// Whether a node at this position has the address of `id` in its directory.
pub(super) fn can_call(position: &Position, id: NodeId) -> bool {
    let centres = position.centres();
    let is_gone = centres.retired.contains_key(&id) && centres.node_in_slot(id).is_none();
    is_gone || centres.of_node(id).is_some()
}

/// Freezes a centre in rounds, starting with the `members` that the coordinator knows. `call`
/// returns the log of the machine that responds for an id.
pub(super) fn freeze(
    history: &History,
    mut members: Nodes,
    fault: Option<Fault>,
    call: impl Fn(NodeId) -> Option<Log>,
) -> FreezeReports {
    let mut reports = FreezeReports::default();
    for _ in 0..ROUNDS_MAX {
        let reply = |id: NodeId| {
            let mut log = call(id).ok_or_else(String::new)?;
            if fault == Some(Fault::WipedReportCounts) {
                log.id = id;
            }
            Ok(report(history, log, fault))
        };
        let mut replies: Vec<_> = members.iter().map(|id| (*id, reply(*id))).collect();
        while exclude_unusable_report(&mut replies, |why| why).is_some() {}
        reports.0 = replies.into_iter().collect();
        match reports.other_members() {
            Some(listed) if fault != Some(Fault::OneFreezeRound) => members = listed,
            Some(_) | None => break,
        }
    }
    reports
}

impl<'a> Promotion<'a> {
    /// Returns the promotions that the west's responding nodes can coordinate.
    pub(super) fn all(
        history: &'a History,
        west: &'a Machines,
        fault: Option<Fault>,
        findings: &mut Findings,
    ) -> Vec<Self> {
        let is_member = |log: &&Log| history.0[log.end].centres().of_node(log.id).is_some();
        // Coordinators with the same log know the same nodes.
        let members = west.logs.values().filter(is_member);
        let coordinators: BTreeMap<usize, Log> = members.map(|log| (log.end, *log)).collect();
        let promote = |coordinator| Self::new(history, west, coordinator, fault, findings);
        coordinators.into_values().filter_map(promote).collect()
    }

    fn new(
        history: &'a History,
        west: &'a Machines,
        coordinator: Log,
        fault: Option<Fault>,
        findings: &mut Findings,
    ) -> Option<Self> {
        let known = &history.0[coordinator.end];
        let call = |id: NodeId| {
            west.logs
                .get(&id.slot())
                .copied()
                .filter(|_| can_call(known, id))
        };
        let reports = freeze(history, known.members(Centre::West), fault, call);
        let (evidence, best) = reports.summarise(false).ok()?;
        let terms = Terms {
            reason: "model".to_owned(),
            accepts_split_brain: true,
            ..terms::propose(
                &history::name(Centre::West),
                &reports,
                &best,
                Loss::Unknown,
                None,
            )
        };
        terms::check_reports(&terms, &reports).expect("the terms match their own reports");
        let boundary = usize::try_from(best.last.index).ok()?;
        let mut promoted = history.0[boundary].state.clone();
        let by = history::approvals(&promoted, &Act::Promotion(Box::new(terms.clone())));
        let order = PromotionOrder {
            terms,
            by,
            claim: None,
        };
        let begin = Command::Promote(Box::new(Begin {
            certificate: order.clone(),
        }));
        let begins = history::submit(&mut promoted, Actor::Node(best.node), begin).is_some();
        let promotion = Self {
            history,
            west,
            fault,
            coordinator,
            evidence,
            best,
            boundary,
            order,
            promoted,
            replies: RefCell::default(),
        };
        findings.check(Invariant::NewLineBegins, begins, || promotion.describe());
        begins.then_some(promotion)
    }

    /// Delivers the order to a node. Returns whether that fences it, or `None` if it refuses.
    pub(super) fn deliver(&self, log: Log, delivery: Delivery) -> Option<bool> {
        let mut replies = self.replies.borrow_mut();
        let reply = replies.entry((log.id, log.end, delivery));
        *reply.or_insert_with(|| self.receive(log, delivery))
    }

    fn receive(&self, log: Log, delivery: Delivery) -> Option<bool> {
        let (position, order) = (&self.history.0[log.end], &self.order);
        let node = NodeFacts {
            id: log.id,
            centre: position
                .centres()
                .of_node(log.id)
                .map(|centre| centre.name.clone()),
            epoch: 1,
            line: None,
        };
        let mut standing = EpochStanding::default();
        let assessed = (delivery == Delivery::Frozen).then_some(FREEZE);
        if let Some(id) = assessed {
            let request = FreezeRequest {
                epoch: 2,
                id,
                line: None,
                claim: None,
            };
            promise::freeze(&node, &mut standing, None, &request).ok()?;
        }
        let has_begun = delivery == Delivery::Late;
        let context = OrderContext {
            now: NOW,
            member_runs_line: has_begun,
            peer_runs_epoch: has_begun,
            signatures: &|_, _| Ok(()),
        };
        let step = order::compare(&node, &standing, &order.terms).ok()?;
        order::validate(
            &node,
            &mut standing,
            &position.state,
            order,
            has_begun,
            &context,
        )
        .ok()?;
        order::accept(&node, &mut standing, order, &step, assessed).ok()?;
        Some(node.is_fenced(&standing))
    }

    /// Checks a promotion that claims no loss from the west's logs alone, as under `strict` or with
    /// a witness. In both, the primary cannot degrade unnoticed.
    pub(super) fn check_without_fence(&self, findings: &mut Findings) {
        let (history, west) = (self.history, self.west);
        let evidence = LossEvidence {
            claimed: true,
            ..self.evidence.clone()
        };
        if evidence.claim().0 != Loss::None || history.0[history.end()].is_degraded() {
            return;
        }
        let is_kept = west.protected <= self.boundary;
        findings.check(Invariant::LossIsBounded, is_kept, || self.describe());
        // Any of the voters may be released instead of accepting the order.
        let terms = Terms {
            accepted_loss: Loss::None,
            ..self.order.terms.clone()
        };
        let accepts =
            |id: &NodeId| self.deliver(west.logs[&id.slot()], Delivery::Frozen) == Some(false);
        let voters: Vec<NodeId> = terms.voters.keys().copied().filter(accepts).collect();
        for mask in 0..1_u32 << voters.len() {
            let chosen = voters
                .iter()
                .enumerate()
                .filter(|(bit, _)| mask >> bit & 1 == 1);
            let accepted: Vec<NodeId> = chosen.map(|(_, id)| *id).collect();
            let overlaps = order::overlaps_every_quorum(&terms, |id| accepted.contains(&id));
            if accepted.len() > terms.voters.len() / 2
                && (overlaps || self.fault == Some(Fault::NoOverlap))
            {
                let runs = |id| west.can_run(history, id, &accepted);
                let protects = Machines::protects(history, history.end(), self.fault, runs);
                let describe = || format!("{}\naccepted: {accepted:?}", self.describe());
                findings.check(Invariant::OrderStopsProtection, !protects, describe);
            }
        }
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "{}west: {}\nnode {} promotes from entry {}",
            self.history, self.west, self.coordinator.id, self.boundary
        )
    }
}
