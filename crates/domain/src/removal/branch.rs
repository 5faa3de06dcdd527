//! Applies the answers that one operator gives for a branch's items, at rollover or afterwards.
//!
//! Each waiver here is one person's, so it goes on the review list. Waivers by two are in `answer`.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::{self, Cause, HoldRelease, Item};
use super::{AccessTarget, MustRepeat, Removal, Reply, answer, bind};
use crate::access::registration::CallerId;
use crate::apply::envelope::Actor;
use crate::apply::outcome::Rejection;
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::directory::account::{By, review};
use crate::primitives::id::SessionId;
use crate::schedule::session::Evidence;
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

/// Returns the stored item for a change in a branch's evidence.
///
/// One operator can supply a record with any number. Its answer must not count for the branch's own
/// record of that number, so the whole change has to match.
fn stored_item<'a>(state: &'a State, id: &SessionId, change: &MustRepeat) -> Option<&'a Item> {
    if state.rules().reviews_waivers() {
        ledger::find(state, id, change)
    } else {
        ledger::item(state, id, change.sequence)
    }
}

/// Checks a rollover's answers, and stores its items. It holds those without an answer, and those
/// that one operator may not waive.
pub(crate) fn roll_over(
    state: &mut State,
    context: &Context<'_>,
    evidence: &Evidence,
    replies: &BTreeMap<u64, Reply>,
) -> Result<Vec<Event>, Rejection> {
    let id = &evidence.session;
    let all = evidence.must_repeat.iter();
    // An item that the branch sent early may have its answer already, and keeps it.
    let open: Vec<_> = all
        .map(|item| with_lists(state, item, evidence))
        .filter(|item| stored_item(state, id, item).is_none_or(|stored| stored.reply.is_none()))
        .collect();
    check(state, context, &open, replies)?;
    // The evidence only counts the items beyond its limit. At least that many must be stored
    // already, or closing the gap would let their removals lapse (I13).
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
    // Nothing below can reject. The evidence covers the whole branch, so no gap remains.
    if !open.is_empty() {
        ledger::open_branch(state, id, None);
    }
    ledger::close_gap(state, id);
    let (mut held, mut events) = (Vec::new(), Vec::new());
    let mut release = HoldRelease::default();
    for mut change in open {
        let stored = stored_item(state, id, &change).cloned();
        // Another record has this number. Holding the item gives it a number of its own.
        let is_displaced = stored.is_none() && ledger::item(state, id, change.sequence).is_some();
        // A waiver that takes two operators does not fail the rollover. Its item is held instead.
        let reply = replies.get(&change.sequence).filter(|reply| match reply {
            Reply::Repeated => true,
            Reply::Waived { .. } => !answer::waiver_takes_two(state, &change),
            Reply::Held => false,
        });
        let Some(reply) = reply.filter(|_| !is_displaced) else {
            held.push(change);
            continue;
        };
        change
            .removals
            .retain(|one| !matches!(one, Removal::Certificates { .. }));
        let item = stored.unwrap_or_else(|| Item {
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
    // A caller whose key the branch removed must not roll over, and so waive that removal itself.
    let own = CallerId::from_actor(context.actor).map(AccessTarget::Caller);
    if open
        .iter()
        .any(|item| Some(&item.of) == own.as_ref() && !bind::is_gone(state, item))
    {
        return Err(Rejection::CallerRetired);
    }
    // An operator must answer each item, if only to hold it. A node's automatic rollover holds all.
    let numbers = open.iter().map(|item| item.sequence);
    let unanswered: Vec<u64> = numbers.filter(|item| !replies.contains_key(item)).collect();
    if !unanswered.is_empty() && !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::Unanswered(unanswered));
    }
    // Repeats have their own, earlier entries. This entry only verifies their effect.
    let mut repeated = open
        .iter()
        .filter(|item| replies.get(&item.sequence) == Some(&Reply::Repeated));
    match repeated.find(|item| !is_repeated(state, item)) {
        Some(item) => Err(Rejection::NotRepeated {
            item: item.sequence,
        }),
        None => Ok(()),
    }
}

/// Whether this line lacks all that the item removed. Otherwise `Repeated` would be a waiver.
fn is_repeated(state: &State, item: &MustRepeat) -> bool {
    if !answer::waiver_takes_two(state, item) {
        return bind::is_gone(state, item);
    }
    // If the evidence is late, the thief may have replaced the stolen credentials meanwhile.
    let covered = super::covered(state, item);
    !covered
        .iter()
        .any(|one| bind::is_present(state, &item.of, one))
}

/// Answers held items. A repeat must already be in effect. Only a branch's items can be waived, and
/// only if the policy lets one operator do that.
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
    // Check every answer before the first is stored, so that a rejection changes nothing (I9).
    for (reply, item) in &answered {
        let is_present = |one| bind::is_present(state, &item.change.of, one);
        match reply {
            Reply::Repeated if item.held.iter().any(is_present) => {
                return Err(Rejection::NotRepeated {
                    item: item.change.sequence,
                });
            }
            Reply::Waived { .. } if !is_branch || answer::waiver_takes_two(state, &item.change) => {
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
    let event = match reply {
        Reply::Waived { reason } => Some(
            Event::new(Kind::HoldsAnswered)
                .facts(Facts::for_session(id))
                .detail(format!("{id}: waived {number} ({of}): {reason}"))
                .reason(reason),
        ),
        Reply::Repeated | Reply::Held => None,
    };
    release.answer(state, item, reply.clone(), Vec::new());
    event
}

/// Puts each waiver of a session command on the review list. `effect` has the command's own event,
/// and then those of `roll_over` or `answer_holds`.
pub(crate) fn add_waivers_for_review(
    state: &mut State,
    context: &Context<'_>,
    effect: &mut Effect,
) {
    let Actor::Operator(operator) = context.actor else {
        return;
    };
    if !state.rules().reviews_waivers() {
        return;
    }
    let by = By::Operator(operator.clone());
    let further = effect.events.iter().enumerate().skip(1);
    let waivers: Vec<usize> = further
        .filter_map(|(index, event)| (event.kind == Kind::HoldsAnswered).then_some(index))
        .collect();
    for index in waivers {
        review::add_event_for_review(state, context, &by, &mut effect.events, index);
    }
}

/// Copies the answers into the session's final record, from which reports are made.
pub(crate) fn update_record(state: &mut State, id: &SessionId) {
    let Some(mut plan) = state.plan(id).cloned() else {
        return;
    };
    let Some(record) = &mut plan.final_record else {
        return;
    };
    let listed = record.evidence.iter().flat_map(|all| &all.must_repeat);
    for change in listed {
        let Some(item) = stored_item(state, id, change) else {
            continue;
        };
        let number = change.sequence;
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
