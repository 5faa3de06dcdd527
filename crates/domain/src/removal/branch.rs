//! Applies the answers that one operator gives for a branch's items, at rollover or afterwards.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::{self, Cause, HoldRelease, Item};
use super::{Removal, answer, bind};
use crate::access::registration::CallerId;
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::Rejection;
use crate::audit::{Event, Kind};
use crate::primitives::id::SessionId;
use crate::schedule::session::{AccessTarget, Evidence, MustRepeat, Reply};
use crate::state::State;

/// Completes an item for revocation lists with the lists that the evidence carries.
pub(crate) fn with_lists(state: &State, item: &MustRepeat, evidence: &Evidence) -> MustRepeat {
    let mut item = item.clone();
    if item.of == AccessTarget::Cards {
        let lists = evidence.revocations.iter();
        item.removals = lists
            .map(|list| Removal::certificates(list, list.counterpart(state)))
            .collect();
    }
    item
}

/// Checks a rollover's answers, stores its items, and holds those without an answer.
pub(crate) fn roll_over(
    state: &mut State,
    context: &Context<'_>,
    evidence: &Evidence,
    replies: &BTreeMap<u64, Reply>,
) -> Result<Vec<Event>, Rejection> {
    let id = &evidence.session;
    let is_open = |item: &&MustRepeat| {
        ledger::item(state, id, item.sequence).is_none_or(|stored| stored.reply.is_none())
    };
    let open = evidence.must_repeat.iter().filter(is_open);
    let open: Vec<_> = open.map(|item| with_lists(state, item, evidence)).collect();
    check(state, context, &open, replies)?;
    let listed: BTreeSet<u64> = evidence
        .must_repeat
        .iter()
        .map(|item| item.sequence)
        .collect();
    let stored = ledger::items(state, id, evidence.audit_from);
    if (stored
        .filter(|item| !listed.contains(&item.change.sequence))
        .count() as u64)
        < evidence.unlisted
    {
        return Err(Rejection::EvidenceDiffers);
    }
    if !open.is_empty() {
        ledger::open_branch(state, id, None);
    }
    ledger::close_gap(state, id);
    let (mut held, mut events) = (Vec::new(), Vec::new());
    let mut release = HoldRelease::default();
    for mut change in open {
        let Some(reply) = replies
            .get(&change.sequence)
            .filter(|one| **one != Reply::Held)
        else {
            held.push(change);
            continue;
        };
        change
            .removals
            .retain(|one| !matches!(one, Removal::Certificates { .. }));
        let item = ledger::item(state, id, change.sequence)
            .cloned()
            .unwrap_or_else(|| Item {
                history: id.clone(),
                change,
                held: Vec::new(),
                later_login: None,
                // It was never counted as unanswered.
                reply: Some(reply.clone()),
            });
        events.extend(store_reply(state, &mut release, item, reply));
    }
    release.finish(state);
    events.extend(ledger::record(state, id, &held));
    Ok(events)
}

fn check(
    state: &State,
    context: &Context<'_>,
    open: &[MustRepeat],
    replies: &BTreeMap<u64, Reply>,
) -> Result<(), Rejection> {
    let own = CallerId::from_actor(context.actor).map(AccessTarget::Caller);
    if open
        .iter()
        .any(|item| Some(&item.of) == own.as_ref() && !bind::is_gone(state, item))
    {
        return Err(Rejection::CallerRetired);
    }
    let numbers = open.iter().map(|item| item.sequence);
    let unanswered: Vec<u64> = numbers.filter(|item| !replies.contains_key(item)).collect();
    if !unanswered.is_empty() && !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::Unanswered(unanswered));
    }
    let mut repeated = open
        .iter()
        .filter(|item| replies.get(&item.sequence) == Some(&Reply::Repeated));
    match repeated.find(|item| !bind::is_gone(state, item)) {
        Some(item) => Err(Rejection::NotRepeated {
            item: item.sequence,
        }),
        None => Ok(()),
    }
}

/// Answers held items. A repeat must already be in effect, and only a branch's items can be waived.
pub(crate) fn answer_holds(
    state: &mut State,
    id: &SessionId,
    replies: &BTreeMap<u64, Reply>,
) -> Result<Vec<Event>, Rejection> {
    let is_branch = ledger::history(state, id).is_some_and(|one| one.cause == Cause::Branch);
    let items = answer::unanswered(state, id, replies.keys())?;
    let answered = items
        .into_iter()
        .filter_map(|item| Some((replies.get(&item.change.sequence)?, item)));
    let answered: Vec<_> = answered
        .filter(|(reply, _)| **reply != Reply::Held)
        .collect();
    for (reply, item) in &answered {
        let is_present = |one| bind::is_present(state, &item.change.of, one);
        match reply {
            Reply::Repeated if item.held.iter().any(is_present) => {
                return Err(Rejection::NotRepeated {
                    item: item.change.sequence,
                });
            }
            Reply::Waived { .. } if !is_branch => {
                return Err(Rejection::NotApproved {
                    have: 0,
                    need: state.policy.approvals,
                });
            }
            Reply::Repeated | Reply::Waived { .. } | Reply::Held => {}
        }
    }
    let mut release = HoldRelease::default();
    let events = answered
        .into_iter()
        .filter_map(|(reply, item)| store_reply(state, &mut release, item, reply));
    let events = events.collect();
    release.finish(state);
    update_record(state, id);
    Ok(events)
}

/// Returns an audit event for a waiver, which must outlive the session's record.
fn store_reply(
    state: &mut State,
    release: &mut HoldRelease,
    item: Item,
    reply: &Reply,
) -> Option<Event> {
    let (id, number, of) = (&item.history, item.change.sequence, &item.change.of);
    let detail = match reply {
        Reply::Waived { reason } => Some(format!("{id}: waived {number} ({of}): {reason}")),
        Reply::Repeated | Reply::Held => None,
    };
    release.answer(state, item, reply.clone(), Vec::new());
    detail.map(|detail| Event::new(Kind::HoldsAnswered).detail(detail))
}

/// Copies the answers into the session's final record, from which reports are made.
pub(crate) fn update_record(state: &mut State, id: &SessionId) {
    let Some(mut plan) = state.plan(id).cloned() else {
        return;
    };
    let Some(record) = &mut plan.sealed else {
        return;
    };
    let listed = record.evidence.iter().flat_map(|all| &all.must_repeat);
    for item in listed.filter_map(|one| ledger::item(state, id, one.sequence)) {
        let number = item.change.sequence;
        if let Some(reply) = &item.reply {
            record.held.remove(&number);
            record.replies.insert(number, reply.clone());
        } else {
            record.held.insert(number);
            record.replies.remove(&number);
        }
    }
    state.plans.set(plan);
}
