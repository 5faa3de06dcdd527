//! The commands that record, repeat and waive must-repeat items.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::ledger::{self, Coverage, Gap, HoldRelease, ITEMS_MAX, Item};
use super::lost::LostChanges;
use super::{
    AccessTarget, MustRepeat, Removal, Reply, branch, early, legacy, mirror, node, repeat,
};
use crate::access::approval::{self, Act};
use crate::access::registration::{CallerId, OPERATORS_MIN, validate_reason};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::schedule::session;
use crate::state::State;

/// Maximum number of items that one command lists.
pub const BATCH_MAX: usize = 1_000;

/// A command about the items of one dropped history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores items from verified records, and places their holds. It never lifts one.
    Record {
        /// The dropped history.
        history: SessionId,
        /// The items. Those that are already stored are skipped.
        items: Vec<MustRepeat>,
        /// How much of the history is read once these are stored.
        coverage: Option<Coverage>,
        /// The changes to keep for the help desk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        changes: Option<Box<LostChanges>>,
    },
    /// Removes on the main line what these items hold.
    Repeat {
        /// The dropped history.
        history: SessionId,
        /// The items' numbers. Those that have an answer are skipped.
        items: BTreeSet<u64>,
    },
    /// Records one operator's approval of a waiver. The last one executes it.
    Waive {
        /// The terms that the operators sign.
        waiver: Box<Waiver>,
        /// The operator's reason.
        reason: String,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            // It copies its removals from the must-repeat items.
            Self::Record { .. } => {
                declare("RecordRemovals", Kind::DroppedRecordsRead, Nothing).plain()
            }
            // It copies its removals from the must-repeat items.
            Self::Repeat { .. } => declare("RepeatRemovals", Kind::HoldsAnswered, Nothing).plain(),
            Self::Waive { .. } => declare("WaiveRemovals", Kind::ActApproved, Nothing).plain(),
        }
    }
}

/// Chooses among a history's items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// These items, if they are unanswered or still block something after their repeat.
    Items(BTreeSet<u64>),
    /// The unanswered items that meet every given condition.
    Matching {
        /// Who made the change.
        actor: Option<String>,
        /// The change was made at this time or later.
        from: Option<UnixMs>,
        /// The change was made before this time.
        until: Option<UnixMs>,
    },
}

impl Selection {
    /// Whether the item is chosen.
    #[must_use]
    pub fn includes(&self, state: &State, item: &Item) -> bool {
        let change = &item.change;
        // Audit records write an operator with a slash or with a space.
        let plain = |actor: &str| actor.replace(' ', "/").to_lowercase();
        match self {
            Self::Items(numbers) => {
                numbers.contains(&change.sequence)
                    && (item.reply.is_none() || item.blocked(state).next().is_some())
            }
            Self::Matching { actor, from, until } => {
                item.reply.is_none()
                    && actor
                        .as_ref()
                        .is_none_or(|actor| plain(actor) == plain(&change.by))
                    && from.is_none_or(|from| from <= change.at)
                    && until.is_none_or(|until| change.at < until)
            }
        }
    }
}

/// The exact items, and the gap, that two operators give up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiver {
    /// The dropped history.
    pub history: SessionId,
    /// Finds the items. `count` and `list` must match the result.
    pub selection: Selection,
    /// The number of items.
    pub count: u64,
    /// The digest of their numbers and targets.
    pub list: Digest,
    /// The gap, if it is accepted.
    pub gap: Option<Gap>,
}

impl Waiver {
    /// Builds the terms for these items, given in order by their numbers and targets.
    #[must_use]
    pub fn new(
        history: SessionId,
        selection: Selection,
        items: &[(u64, String)],
        gap: Option<Gap>,
    ) -> Self {
        Self {
            history,
            selection,
            count: items.len() as u64,
            list: Digest::of("tidemark waived items", &[&encoding::encode(&items)]),
            gap,
        }
    }

    /// Builds the terms for the items that the selection finds now.
    #[must_use]
    pub fn from_state(
        state: &State,
        history: &SessionId,
        selection: Selection,
        accepts_gap: bool,
    ) -> Self {
        let items = ledger::items(state, history, 0).filter(|item| selection.includes(state, item));
        let items: Vec<_> = items
            .map(|item| (item.change.sequence, item.change.of.to_string()))
            .collect();
        let gap = ledger::history(state, history).and_then(|history| history.open_gap());
        Self::new(
            history.clone(),
            selection,
            &items,
            gap.filter(|_| accepts_gap),
        )
    }

    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        let gap = self.gap.map_or_else(String::new, |gap| match gap.until {
            Some(until) => format!("{} to {}", gap.from.0, until.0),
            None => format!("from {}", gap.from.0),
        });
        vec![
            ("history", self.history.to_string()),
            ("items", self.count.to_string()),
            ("list", self.list.to_string()),
            ("gap", gap),
        ]
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let (is_branch, is_node) = (
        state.header.line != LineId::Main,
        matches!(context.actor, Actor::Node(_)),
    );
    // A branch only takes copies of the main line's holds from a node. Nobody can answer them
    // there.
    let result = match command {
        Command::Record {
            history,
            items,
            coverage,
            changes: None,
        } if is_branch && is_node && items.len() <= BATCH_MAX => {
            Ok(mirror::record(state, history, items, *coverage))
        }
        _ if is_branch => Err(Rejection::MainLineOnly),
        Command::Record {
            changes: Some(changes),
            ..
        } if changes.rows.len() > BATCH_MAX => Err(Rejection::TooMany),
        Command::Record {
            history,
            items,
            coverage,
            changes,
        } => record(state, context, history, items, *coverage).inspect(|_| {
            if let Some(changes) = changes {
                changes.store(state, history);
            }
        }),
        Command::Repeat { history, items } => repeat_all(state, context, history, items),
        Command::Waive { waiver, reason } => waive(state, context, waiver, reason),
    };
    result.unwrap_or_else(|rejection| {
        Effect::rejected(rejection, Event::new(command.descriptor().kind))
    })
}

fn record(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    items: &[MustRepeat],
    coverage: Option<Coverage>,
) -> Result<Effect, Rejection> {
    // An operator's file cannot prove that no later record exists, so it never closes a gap.
    match (context.actor, coverage) {
        (Actor::Node(_), _) | (Actor::Operator(_), None | Some(Coverage::Until(_))) => {}
        _ => return Err(Rejection::NotAllowed),
    }
    let is_full = state.items.len() + items.len() > ITEMS_MAX || super::lasting::is_full(state);
    if items.len() > BATCH_MAX || is_full {
        return Err(Rejection::TooMany);
    }
    if matches!(context.actor, Actor::Operator(_)) {
        check_operators_remain(state, items)?;
    }
    if state
        .plan(id)
        .is_some_and(|plan| plan.boundary.is_some() && plan.shadow.is_none())
    {
        // A pausing branch sends its items before any rollover has created its history (I13).
        ledger::open_branch(state, id, None);
    }
    let before = ledger::history(state, id)
        .ok_or(Rejection::NoSuchSession)?
        .unanswered;
    let events = if matches!(context.actor, Actor::Node(_)) {
        early::record(state, id, items)
    } else {
        ledger::record(state, id, items)
    };
    let (mut count, mut gap) = (0, None);
    state.dropped.change(id, |history| {
        // The gap narrows in the entry that places these holds, never before them.
        coverage.into_iter().for_each(|read| history.cover(read));
        (count, gap) = (history.unanswered.saturating_sub(before), history.gap);
    });
    let facts = Facts::DroppedRecords {
        history: id.clone(),
        has_gap: gap.is_some(),
    };
    let gap = gap.map(|gap| format!("; gap {}", gap.describe(&state.calendar.zone)));
    let detail = format!("{id}: {count} new items{}", gap.unwrap_or_default());
    let mut effect = Effect::done(
        Answer::Nothing,
        Event::new(Kind::DroppedRecordsRead)
            .facts(facts)
            .detail(detail),
    );
    effect.events.extend(events);
    Ok(effect)
}

/// One operator may hold no more operators than they could retire. Only a node may hold them all.
fn check_operators_remain(state: &State, items: &[MustRepeat]) -> Result<(), Rejection> {
    let remaining = state.operators().filter(|known| {
        let of = AccessTarget::Caller(known.holder.clone());
        let bound = items.iter().filter(|item| item.of == of);
        !bound
            .flat_map(|item| super::bind::bind(state, item))
            .any(|one| matches!(one, Removal::Caller(_)))
    });
    let need = state.policy.approvals.max(OPERATORS_MIN);
    match remaining.count() < state.operators().count().min(need as usize) {
        true => Err(Rejection::LastOperators { need }),
        false => Ok(()),
    }
}

/// Whether the policy's `two_operator_waivers` covers the item: it reports a theft, or retires a key
/// or a secret. The items of a promotion or a restore take two operators anyway.
#[must_use]
pub fn waiver_takes_two(state: &State, item: &MustRepeat) -> bool {
    // A new registration retires the old key or secret too, so look at what was removed.
    let is_key_or_secret = |removal: &Removal| {
        matches!(
            removal,
            Removal::Caller(_)
                | Removal::CallerExcept(_)
                | Removal::Client(_)
                | Removal::ClientSecret(_)
                | Removal::SecretOverlap(_)
                | Removal::Key(_)
        )
    };
    state.policy.two_operator_waivers
        && (item.kind == RepeatReason::Theft || legacy::removals(item).iter().any(is_key_or_secret))
}

/// Returns the reason why the item cannot be repeated, if there is one.
#[must_use]
pub fn repeat_refusal(state: &State, item: &Item) -> Option<Rejection> {
    if item
        .held
        .iter()
        .any(|one| matches!(one, Removal::Unknown(_)))
    {
        return Some(Rejection::BadValues(vec![format!(
            "the record of item {} is unsigned or from an earlier release, so it cannot be repeated; \
             make the change again if it is needed, and then waive the item",
            item.change.sequence
        )]));
    }
    if let Some(member) = node::remaining(state, &item.change) {
        return Some(Rejection::BadValues(vec![format!(
            "node {member} is still a member: remove it with tidemark node remove {member}, and \
             then repeat item {}",
            item.change.sequence
        )]));
    }
    for held in &item.held {
        if let Removal::Policy(super::PolicyRule::Approvals(need)) = *held
            && state.operators().count() < need as usize
        {
            return Some(Rejection::LastOperators { need });
        }
    }
    let need = state.policy.approvals.max(OPERATORS_MIN);
    let is_last = matches!(item.change.of, AccessTarget::Caller(CallerId::Operator(_)))
        && item.blocked(state).next().is_some()
        && state.operators().count() < need as usize;
    is_last.then_some(Rejection::LastOperators { need })
}

/// Returns those of the numbered items that have no answer.
pub(super) fn unanswered<'a>(
    state: &State,
    id: &SessionId,
    numbers: impl Iterator<Item = &'a u64>,
) -> Result<Vec<Item>, Rejection> {
    let mut found = Vec::new();
    for number in numbers {
        let missing = || Rejection::BadValues(vec![format!("there is no item {number} to answer")]);
        let item = ledger::item(state, id, *number).ok_or_else(missing)?;
        found.extend(item.reply.is_none().then(|| item.clone()));
    }
    if found.is_empty() {
        return Err(Rejection::AlreadySo);
    }
    Ok(found)
}

pub(super) fn numbers<'a>(items: impl IntoIterator<Item = &'a Item>) -> String {
    let numbers: Vec<_> = items
        .into_iter()
        .map(|item| item.change.sequence.to_string())
        .collect();
    numbers.join(" ")
}

fn repeat_all(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    chosen: &BTreeSet<u64>,
) -> Result<Effect, Rejection> {
    let by = session::operator(context)?;
    if chosen.len() > BATCH_MAX {
        return Err(Rejection::TooMany);
    }
    // Check every item before the first repeat, so that a rejected command changes nothing (I9).
    let items = unanswered(state, id, chosen.iter())?;
    if let Some(rejection) = items.iter().find_map(|item| repeat_refusal(state, item)) {
        return Err(rejection);
    }
    let detail = format!("{id}: repeated {}", numbers(&items));
    let facts = Facts::Repeats {
        history: id.clone(),
        items: items.iter().map(|item| item.change.sequence).collect(),
    };
    let mut effect = Effect::done(
        Answer::Nothing,
        Event::new(Kind::HoldsAnswered).facts(facts).detail(detail),
    );
    let mut release = HoldRelease::default();
    for item in items {
        effect
            .events
            .extend(repeat::repeat(state, &mut release, by, item));
    }
    release.finish(state);
    branch::update_record(state, id);
    Ok(effect)
}

fn waive(
    state: &mut State,
    context: &Context<'_>,
    waiver: &Waiver,
    reason: &str,
) -> Result<Effect, Rejection> {
    session::operator(context)?;
    validate_reason(reason)?;
    let (id, selection) = (&waiver.history, &waiver.selection);
    ledger::history(state, id).ok_or(Rejection::NoSuchSession)?;
    if matches!(selection, Selection::Items(numbers) if numbers.len() > BATCH_MAX) {
        return Err(Rejection::TooMany);
    }
    // The approval covers an exact list and gap. An item that has arrived since must not be waived
    // unseen.
    if *waiver != Waiver::from_state(state, id, selection.clone(), waiver.gap.is_some()) {
        return Err(Rejection::ChangedSince);
    }
    if waiver.count == 0 && waiver.gap.is_none() {
        return Err(Rejection::AlreadySo);
    }
    // The operators sign the list, so their approvals match however each of them selected it.
    let signed = Waiver {
        selection: Selection::Items(BTreeSet::new()),
        ..waiver.clone()
    };
    let act = Act::Waiver(Box::new(signed));
    let about = format!("waive {}", act.digest());
    let counted = approval::Target::Named(about, act).record(state, context)?;
    let gap = waiver
        .gap
        .map(|gap| format!(" and the gap {}", gap.describe(&state.calendar.zone)));
    let (count, list) = (waiver.count, waiver.list);
    let detail = format!(
        "{id}: waive {count} items (list {list}){}: {reason}",
        gap.unwrap_or_default()
    );
    let (have, need) = (counted.have, counted.need);
    let event = Event::new(Kind::ActApproved).detail(&detail).reason(reason);
    let mut effect = Effect::done(Answer::Approved { have, need }, event);
    // A waiver gives access back, so nothing is lifted before the last approval (I15).
    if have < need {
        return Ok(effect);
    }
    effect.events.push(
        Event::new(Kind::RemovalsWaived)
            .detail(detail)
            .reason(reason)
            .approved(counted.act),
    );
    let items = ledger::items(state, id, 0).filter(|item| selection.includes(state, item));
    let items: Vec<Item> = items.cloned().collect();
    for batch in items.chunks(BATCH_MAX) {
        let detail = format!("{id}: waived {}", numbers(batch));
        let event = Event::new(Kind::HoldsAnswered).facts(Facts::for_session(id));
        effect.events.push(event.detail(detail));
    }
    let mut release = HoldRelease::default();
    for item in items {
        let reason = reason.to_owned();
        release.answer(state, item, Reply::Waived { reason }, Vec::new());
    }
    release.finish(state);
    state.dropped.change(id, |history| {
        history.is_gap_accepted |= waiver.gap.is_some()
    });
    branch::update_record(state, id);
    Ok(effect)
}
