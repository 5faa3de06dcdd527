//! Reports pending work for the status: queued mail, approvals, reviews and holds.

use domain::access::approval::Act;
use domain::directory::account::By;
use domain::{State, UnixMs};
use proto::operator::v1 as operator;

use crate::convert;
use crate::edge::Edge;

/// Summarises the notices queued for mailing on this node's lines.
pub(super) fn mail(edge: &Edge) -> operator::MailStatus {
    let node = edge.node();
    let mut status = operator::MailStatus::default();
    let mut oldest: Option<UnixMs> = None;
    for line in std::iter::once(node.main()).chain(edge.router().pausing_branch()) {
        let (state, name) = (line.state(), line.reference().line);
        // Until its first entry, a branch's state still holds the main line's outbox.
        if state.header().line != name {
            continue;
        }
        let outbox = state.outbox();
        status.waiting_count = status.waiting_count.saturating_add(outbox.len() as u64);
        status.dropped_count = status.dropped_count.saturating_add(outbox.counts().dropped);
        let first = outbox.iter().next().map(|notice| notice.at);
        oldest = oldest.into_iter().chain(first).min();
    }
    status.oldest_time = oldest.map(convert::time);
    status
}

/// Lists the operations that need more approvals. A pending promotion is listed only by the node at
/// which it was signed.
pub(super) fn pending_acts(edge: &Edge, state: &State, now: UnixMs) -> Vec<operator::PendingAct> {
    let count = |approvals: usize| u32::try_from(approvals).unwrap_or(u32::MAX);
    // An approved import or recovery stays pending only so that its parts can be checked against it.
    let acts = state.pending(now).filter(|pending| {
        !matches!(pending.act, Act::Import(_) | Act::Recovery(_))
            || count(pending.by.len()) < state.policy().approvals
    });
    let acts = acts.map(|pending| operator::PendingAct {
        about: pending.about.clone(),
        approval_count: count(pending.by.len()),
        expire_time: Some(convert::time(pending.ends_at)),
    });
    let proposals = state.proposals(now).map(|proposal| operator::PendingAct {
        about: "login methods and go-live".to_owned(),
        approval_count: count(proposal.by.len()),
        expire_time: Some(convert::time(proposal.ends_at)),
    });
    // The promotion may have been finished or released through another node.
    let is_frozen = edge.node().failover().standing().releasable().is_some();
    let signed = edge.pending_promotion().read().filter(|_| is_frozen);
    let promotion = signed.and_then(|(terms, by)| {
        let ends_at = by
            .values()
            .map(|approval| approval.statement.expires_at)
            .max();
        let ends_at = ends_at.filter(|ends_at| now < *ends_at)?;
        Some(operator::PendingAct {
            about: format!("promotion of {}", terms.centre),
            approval_count: count(by.len()),
            expire_time: Some(convert::time(ends_at)),
        })
    });
    acts.chain(proposals).chain(promotion).collect()
}

/// Describes each recovery that is approved and unfinished.
pub(super) fn recoveries(state: &State, now: UnixMs) -> impl Iterator<Item = String> {
    state.pending(now).filter_map(|pending| {
        let Act::Recovery(terms) = &pending.act else { return None };
        (pending.by.len() >= state.policy().approvals as usize).then(|| format!(
            "the recovery of {} is unfinished; if its command has ended, repeat tidemark backup recover", terms.scope))
    })
}

/// Describes a change of the witness that awaits another approval, if there is one.
pub(super) fn witness_change(state: &State, now: UnixMs) -> Option<String> {
    state.pending(now).find_map(|pending| {
        let Act::Witness(change) = &pending.act else {
            return None;
        };
        let current = state.witness().map(|witness| witness.settings());
        let by: Vec<String> = pending.by.keys().map(ToString::to_string).collect();
        Some(format!(
            "{} approved a change of the witness; another operator runs: {}",
            by.join(" and "),
            convert::witness::command(change, current)
        ))
    })
}

/// Describes the removals of access that await review by a second person, if there are any. Those
/// that a firm's administrators made are that firm's work.
pub(super) fn reviews(state: &State, now: UnixMs) -> Option<String> {
    let unreviewed = state
        .reviews(now)
        .filter(|act| act.reviewed.is_none() && matches!(act.by, By::Operator(_)));
    let acts = match unreviewed.count() {
        0 => return None,
        1 => "1 removal of access awaits".to_owned(),
        acts => format!("{acts} removals of access await"),
    };
    Some(format!(
        "{acts} review by a second person: tidemark account reviews"
    ))
}

/// The number of holds that wait for an operator to repeat or waive their items.
pub(super) fn held_count(state: &State) -> u32 {
    u32::try_from(state.holds().count()).unwrap_or(u32::MAX)
}
