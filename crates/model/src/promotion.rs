//! Models a promotion (replication.md, "Promotion"). Nodes are frozen and report their logs.
//! Operators assess the data loss, sign, and fence the old primary. The new main line then starts.
//! Also models the list of lost changes that reinstatement produces.
//!
//! The real code in `failover_rules` and `domain` chooses the log, and computes the reported loss.

use std::collections::BTreeSet;

use domain::topology::promotion::{self, FreezeId, LossEvidence};
use domain::topology::protection::Mode;
use domain::{Digest, LogId, NodeId, UnixMs};
use failover_rules::membership::Voters;
use failover_rules::report::{self, FreezeReport};
use failover_rules::standing::Freeze;

use crate::state::{
    Centre, Entry, EntryKind, Fence, Loss, Node, OldPrimaryReport, PromotionOrder, SigningFacts,
    State, Terms, last,
};
use crate::{Fault, Protocol};

/// The log and replication status that a node reports once it is frozen for a promotion.
#[derive(Clone, Copy)]
struct Report<'a> {
    log: &'a [Entry],
    applied: usize,
    mode: Mode,
    degraded: bool,
    degraded_count: u64,
    switching: bool,
}

const MODES: [Mode; 3] = [Mode::Async, Mode::Sync, Mode::Strict];

impl Protocol {
    fn report<'a>(&self, node: &'a Node) -> Report<'a> {
        let log = node.read_early.as_deref().unwrap_or(&node.log);
        let log = match self.fault {
            Some(Fault::NoTail) => &log[..node.applied.min(log.len())],
            Some(_) | None => log,
        };
        let line_state = self.line_state(log);
        // Uncommitted entries may change the replication mode, and may later be overwritten. So
        // report the weakest mode since the last entry known to be committed.
        let known = node.applied.min(log.len());
        let weakest = (known..=log.len())
            .map(|upto| self.line_state(&log[..upto]).mode)
            .min();
        let mode = match self.fault {
            Some(Fault::ModeFromTail) => line_state.mode,
            Some(_) | None => weakest.unwrap_or(line_state.mode),
        };
        Report {
            log,
            applied: known,
            mode,
            degraded: line_state.protection.degraded_since.is_some(),
            degraded_count: line_state.protection.degraded_count,
            switching: line_state.switching,
        }
    }

    /// Returns the report whose log the new main line continues: the one with the greatest last log
    /// id.
    fn best<'a>(&self, reports: impl Iterator<Item = Report<'a>>) -> Option<Report<'a>> {
        if self.fault == Some(Fault::LongestLog) {
            return reports.max_by_key(|one| (one.log.len(), last(one.log)));
        }
        let (mut reports, sent): (Vec<_>, Vec<_>) = reports.map(|one| (one, one.message())).unzip();
        let best = report::best(&sent)?.last;
        reports.retain(|one| last(one.log) == best);
        reports.pop()
    }

    fn frozen_reports<'a>(
        &self,
        state: &'a State,
        centre: Centre,
    ) -> impl Iterator<Item = Report<'a>> {
        let frozen = state.nodes_of(centre).iter().filter(|node| node.frozen);
        frozen.map(|node| self.report(node))
    }

    /// Prepares a promotion for operators to sign. The centre's nodes that are frozen now become
    /// its voters, and supply the log that it starts from.
    pub(crate) fn assess(&self, state: &mut State, centre: Centre) -> bool {
        let Some(best) = self.best(self.frozen_reports(state, centre)) else {
            return false;
        };
        let line_state = self.line_state(best.log);
        if line_state.primary == centre && !line_state.switching {
            return false;
        }
        let genesis = best.log.to_vec();
        state.waiting = Some(Terms { centre, genesis });
        for number in 0..state.nodes.len() {
            let is_here = state.centre(number) == centre;
            let node = &mut state.nodes[number];
            node.is_new_voter = is_here && node.frozen;
        }
        true
    }

    /// Models the second operator signing the promotion: reads the logs of both centres' frozen
    /// nodes, and creates the `PromotionOrder`.
    pub(crate) fn promote(&self, state: &mut State) -> bool {
        let Some(terms) = state.waiting.clone() else {
            return false;
        };
        let centre = terms.centre;
        let Some(best) = self.best(self.frozen_reports(state, centre)) else {
            return false;
        };
        let is_late = last(best.log) != last(&terms.genesis);
        if is_late && self.fault != Some(Fault::AssessedFromLateNode) {
            return false;
        }
        let old: Vec<Report<'_>> = self.frozen_reports(state, centre.other()).collect();
        let half = state.nodes_of(centre.other()).len() / 2;
        let stopped = self.best(old.iter().copied()).filter(|_| old.len() > half);
        let stopped = stopped.map(|theirs| {
            let sent: Vec<FreezeReport> = old.iter().map(Report::message).collect();
            let found = report::stopped(&Vec::from_iter(&sent), &theirs.message(), &best.message());
            OldPrimaryReport {
                was_degraded: found.had_degraded,
                extra_entries: found.extra_entries,
            }
        });
        let found = SigningFacts {
            frozen: self.frozen_reports(state, centre).count(),
            mode: best.mode.name(),
            degraded: best.degraded,
            stopped,
        };
        let is_read = stopped.is_some();
        for number in state.numbers(centre.other()) {
            let node = &mut state.nodes[number];
            node.read = is_read && node.frozen;
        }
        state.waiting = None;
        state.order = Some(PromotionOrder {
            terms,
            found,
            fenced: None,
        });
        true
    }

    /// Fences the old primary by the given method, and computes the reported loss.
    pub(crate) fn fence(&self, state: &mut State, fence: Fence) -> bool {
        let Some(order) = &state.order else {
            return false;
        };
        let old = state.nodes_of(order.terms.centre.other());
        let accepted = || old.iter().filter(|node| node.accepted);
        let was_degraded = accepted().any(|node| self.report(node).degraded);
        // The old primary's nodes reported their logs when operators signed. Trust those reports
        // only if a majority of the nodes both reported and then accepted the promotion.
        let reports_valid = accepted().filter(|node| node.read).count() > old.len() / 2;
        let mut found = order.found;
        found.stopped = match fence {
            Fence::Acknowledged => {
                let skipped = self.fault == Some(Fault::SkippedFence);
                if accepted().count() <= old.len() / 2 && !skipped {
                    return false;
                }
                let stopped = found.stopped.filter(|_| reports_valid);
                stopped.map(|stopped| OldPrimaryReport {
                    was_degraded: stopped.was_degraded || was_degraded,
                    ..stopped
                })
            }
            Fence::Hook | Fence::None => None,
        };
        let claim = claim(&found, state.nodes_of(order.terms.centre).len());
        let order = PromotionOrder {
            fenced: Some((fence, claim)),
            ..order.clone()
        };
        state.order = Some(order);
        state.gone = fence == Fence::Hook;
        true
    }

    /// Delivers the signed promotion to a node. A node of the old primary stops for good, and a new
    /// voter joins the new main line. A crash between accepting and joining needs no step of its
    /// own, because it has the same effect as a later delivery.
    pub(crate) fn deliver_order(&self, state: &mut State, number: usize) -> bool {
        let Some(order) = &state.order else {
            return false;
        };
        let genesis = &order.terms.genesis;
        let is_old = state.centre(number) != order.terms.centre;
        let is_fenced = order.fenced.is_some();
        let node = &mut state.nodes[number];
        let has_resumed = node.read && !node.frozen && self.fault != Some(Fault::StaleReading);
        let may = (is_old && !has_resumed) || (is_fenced && (node.frozen || !node.is_new_voter));
        if node.accepted || !may || (is_old && state.gone) {
            return false;
        }
        node.accepted = true;
        node.leads = false;
        if node.is_new_voter && is_fenced {
            self.join_new_line(node, genesis);
        }
        true
    }

    fn join_new_line(&self, node: &mut Node, genesis: &[Entry]) {
        node.epoch = 2;
        node.term = 0;
        node.base = genesis.len();
        node.applied = genesis.len();
        node.log = genesis.to_vec();
        node.frozen = false;
        node.read_early = None;
    }

    /// Unfreezes a centre's nodes, so that they resume the old main line. Once the promotion is
    /// signed, this affects only nodes of the old primary that have not accepted it.
    pub(crate) fn unfreeze(&self, state: &mut State, centre: Centre) -> bool {
        let numbers = state.numbers(centre);
        if let Some(order) = &state.order {
            let is_old = order.terms.centre != centre;
            let nodes = state.nodes[numbers].iter_mut();
            let mut any_unfrozen = false;
            for node in nodes.filter(|node| is_old && node.frozen && !node.accepted) {
                node.frozen = false;
                any_unfrozen = true;
            }
            return any_unfrozen;
        }
        let any_frozen = state.nodes[numbers.clone()].iter().any(|node| node.frozen);
        if !any_frozen {
            return false;
        }
        state.waiting = None;
        for node in &mut state.nodes[numbers] {
            (node.frozen, node.read_early) = (false, None);
        }
        state
            .nodes
            .iter_mut()
            .for_each(|node| node.is_new_voter = false);
        true
    }

    /// Freezes the node for a promotion: it stops the old main line, so its log no longer changes.
    pub(crate) fn freeze(&self, state: &mut State, number: usize) -> bool {
        let may_read = self.fault != Some(Fault::ReadBeforeFreeze);
        let node = &mut state.nodes[number];
        if node.is_stopped() || node.epoch > 1 || !(may_read || node.read_early.is_some()) {
            return false;
        }
        node.frozen = true;
        node.leads = false;
        true
    }

    /// Models the fault in which a node reports its last log id before it is frozen.
    pub(crate) fn read_before_freeze(&self, state: &mut State, number: usize) -> bool {
        let node = &mut state.nodes[number];
        if node.is_stopped() || node.epoch > 1 || node.read_early.is_some() {
            return false;
        }
        node.read_early = Some(node.log.clone());
        true
    }

    /// Returns the changes that reinstatement lists as lost: those that only the old primary's
    /// fenced nodes have. Returns `None` until a majority of those nodes has accepted the
    /// promotion.
    pub(crate) fn find_tail(&self, state: &State) -> Option<Vec<u8>> {
        let terms = &state.order.as_ref()?.terms;
        let old = state.nodes_of(terms.centre.other());
        let accepted = old.iter().filter(|node| node.accepted);
        let enough = accepted.clone().count() > old.len() / 2;
        let best = accepted
            .max_by_key(|node| last(&node.log))
            .filter(|_| enough)?;
        let genesis = changes(&terms.genesis);
        let only_there = changes(&best.log).into_iter();
        Some(only_there.filter(|one| !genesis.contains(one)).collect())
    }
}

impl Report<'_> {
    /// Converts the report to the form in which a real node sends it.
    fn message(&self) -> FreezeReport {
        FreezeReport {
            applied: last(&self.log[..self.applied]),
            mode: self.mode,
            degraded: self.degraded,
            degraded_count: self.degraded_count,
            switching: self.switching,
            ..plain_report(NodeId(0), last(self.log))
        }
    }
}

/// The report of a node whose whole log is committed, and has never degraded.
pub(crate) fn plain_report(node: NodeId, last: LogId) -> FreezeReport {
    FreezeReport {
        node,
        freeze: Freeze {
            epoch: 2,
            id: FreezeId([1; 16]),
        },
        last,
        applied: last,
        nodes: BTreeSet::new(),
        voters: Voters::default(),
        digest: Digest::ZERO,
        clock: UnixMs(0),
        mode: Mode::Sync,
        degraded: false,
        degraded_count: 0,
        switching: false,
        uncommitted: Vec::new(),
        uncommitted_count: 0,
        witness: None,
        may_miss_override: false,
    }
}

fn claim(found: &SigningFacts, nodes: usize) -> Loss {
    let mode = MODES.into_iter().find(|mode| mode.name() == found.mode);
    let inputs = LossEvidence {
        nodes,
        frozen: found.frozen,
        mode: mode.unwrap_or_default(),
        degraded: found.degraded,
        stopped: found.stopped.map(|stopped| promotion::FencedPrimaryReport {
            had_degraded: stopped.was_degraded,
            extra_entries: stopped.extra_entries,
        }),
        contested: false,
        claimed: false,
        behind: false,
    };
    match inputs.claim().0 {
        promotion::Loss::None => Loss::None,
        promotion::Loss::AtMost(entries) => Loss::AtMost(entries),
        promotion::Loss::Unknown => Loss::Unknown,
    }
}

/// Returns the ids of the clients' changes in a log.
pub(crate) fn changes(log: &[Entry]) -> Vec<u8> {
    let changes = log.iter().filter_map(|entry| {
        if let EntryKind::Change(change) = entry.kind {
            Some(change)
        } else {
            None
        }
    });
    changes.collect()
}
