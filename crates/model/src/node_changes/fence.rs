//! Fences the east as a coordinating node does, and checks the fence and the reported loss.

use std::collections::BTreeMap;

use domain::NodeId;
use domain::topology::promotion::{Loss, LossEvidence};
use failover_rules::fence::{FenceTarget, may_have_quorum};

use super::machines::Log;
use super::promotion::{Delivery, can_call, freeze};
use super::{Case, Fault, Findings, Invariant, history};
use crate::state::Centre;

/// Checks the fence twice: with the nodes frozen as they are now, and with an earlier reading.
pub(super) fn check(case: &Case<'_>, findings: &mut Findings) {
    let responds = |id: NodeId| case.east.logs.get(&id.slot()).copied();
    check_reading(case, responds, findings);
    // The nodes with the shortest log have been frozen since it ended there. So were the silent
    // ones, until an operator released them. The others missed the freeze.
    let Some(end) = case.east.logs.values().map(|log| log.end).min() else {
        return;
    };
    let responded = |id: NodeId| match responds(id) {
        Some(log) => (log.end == end).then_some(log),
        None => Some(Log { id, end }),
    };
    check_reading(case, responded, findings);
}

/// `reading` returns the log that a node had when it was frozen.
fn check_reading(
    case: &Case<'_>,
    reading: impl Fn(NodeId) -> Option<Log>,
    findings: &mut Findings,
) {
    let (history, promotion) = (case.history, case.promotion);
    let known = &history.0[promotion.coordinator.end];
    let target = FenceTarget::find(known.centres(), &history::name(Centre::West), None);
    let mut target = target.expect("the cluster has two centres");
    let call = |id: NodeId| reading(id).filter(|_| can_call(known, id));
    let reports = freeze(history, target.members.clone(), case.fault, call);
    let stopped = target.read_logs(&reports, &promotion.best);
    let frozen = stopped.map_or_else(BTreeMap::new, |_| reports.ids());

    let replies = target.members.iter().filter_map(|&id| {
        let log = *case
            .east
            .logs
            .get(&id.slot())
            .filter(|_| can_call(known, id))?;
        let delivery = if frozen.contains_key(&id) {
            Delivery::Frozen
        } else {
            Delivery::Unread
        };
        promotion.deliver(log, delivery)?.then_some((id, log))
    });
    let (fenced, logs): (Vec<NodeId>, Vec<Log>) = replies.unzip();
    let needs_last_members = match case.fault {
        Some(Fault::NoLastMembers) => false,
        Some(Fault::ResumedReading) => frozen.is_empty(),
        Some(_) | None => target.needs_last_members(&frozen, &fenced),
    };
    let may_run = || {
        let last = fenced.iter().zip(&logs);
        let last = last.map(|(&node, &log)| case.last_members(node, log));
        may_have_quorum(&target.members, &last.collect::<Vec<_>>())
    };
    let describe = || {
        format!(
            "{}\nread: {:?}; fenced: {fenced:?}",
            case.describe(),
            frozen.keys()
        )
    };
    if target.is_majority(fenced.len()) && !(needs_last_members && may_run()) {
        let is_stopped = !case.east.can_commit(history, &fenced);
        findings.check(Invariant::FenceStopsOldLine, is_stopped, describe);
    }

    let evidence = LossEvidence {
        stopped: stopped.filter(|_| target.is_reading_valid(&frozen, &fenced)),
        ..promotion.evidence.clone()
    };
    let is_acknowledged =
        |index: &usize| history.0[*index].is_degraded() || *index <= promotion.west.protected;
    let lost = (promotion.boundary + 1..=case.east.committed).filter(is_acknowledged);
    let lost = match lost.count() {
        0 => Loss::None,
        entries => Loss::AtMost(entries as u64),
    };
    let (claimed, _) = evidence.claim();
    if claimed != Loss::Unknown {
        findings.check(Invariant::LossIsBounded, claimed.covers(lost), describe);
    }
}
