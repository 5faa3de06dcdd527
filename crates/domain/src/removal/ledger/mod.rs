//! Stores each dropped history with its gap and its must-repeat items, and places their holds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub(super) mod exposure;
mod extend;
mod logins;
mod settings;

pub(super) use self::extend::extend_hold;
pub(super) use self::logins::end_set_ups;
use self::logins::{end_logins, end_tokens};
pub use self::settings::Baseline;
pub(super) use self::settings::replace_settings;
use self::settings::{current_settings, refresh_settings};
use super::lost::LostChanges;
use super::{Removal, RemovedAccess, bind, lasting, legacy};
use crate::audit::{Event, Head, Kind};
use crate::auth::migration::Switch;
use crate::line::LineId;
use crate::primitives::id::{AccountId, ClusterId, ParticipantId, SessionId};
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, Hold, MustRepeat, Reply};
use crate::schedule::calendar::Zone;
use crate::state::State;
use crate::topology::backup::Backup;

/// Maximum number of stored items.
pub const ITEMS_MAX: usize = 2_000_000;
/// A history with nothing left to answer or block is kept at least this long.
pub const KEPT_MS: u64 = 400 * 24 * 3_600_000;
/// Added to an item's number if a record of another fork of the same trail already has it.
const FORK_OFFSET: u64 = 1_000_000_000_000;

/// The reason why records were dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// They were a branch's.
    Branch,
    /// A promotion left them at the old primary.
    Promotion {
        /// The epoch that it ended.
        epoch: u64,
    },
    /// They were written after the backup that was restored.
    Restore,
    /// The main line wrote them after this branch's boundary. Only a branch has such a history.
    MainLine,
}

/// A period in which access may have been removed without this line having the record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The time of the last known record; zero if that is unknown.
    pub from: UnixMs,
    /// When the history was dropped; `None` if the other side may have gone on serving.
    pub until: Option<UnixMs>,
}

impl Gap {
    /// Describes the period in local time.
    #[must_use]
    pub fn describe(&self, zone: &Zone) -> String {
        match (self.from, self.until) {
            (UnixMs(0), _) => "from the last replicated change on".to_owned(),
            (from, Some(until)) => format!("from {} to {}", zone.format(from), zone.format(until)),
            (from, None) => format!("from {} on", zone.format(from)),
        }
    }
}

/// How much of a dropped history has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Coverage {
    /// Every record up to this time.
    Until(UnixMs),
    /// Every record. Only a node can establish this, never a file.
    Complete,
}

/// The records that one rollover, promotion or restore dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedHistory {
    /// The branch's session, `promotion-N` or `restore-N`. N is the number of its audit record.
    pub id: SessionId,
    /// The reason why they were dropped.
    pub cause: Cause,
    /// The cluster that wrote them.
    pub cluster: Option<ClusterId>,
    /// The end of this line's audit chain when the gap opened, if it is known.
    pub head: Option<Head>,
    /// When they were dropped.
    pub at: UnixMs,
    /// The period whose records have not been read.
    pub gap: Option<Gap>,
    /// Whether two operators accepted the gap.
    pub is_gap_accepted: bool,
    /// How much has been read, if anything.
    pub coverage: Option<Coverage>,
    /// The number of items without an answer.
    pub unanswered: u64,
    /// Whether `lost` has every change of the audit files that were supplied for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_changes: bool,
}

impl Record for DroppedHistory {
    type Key = SessionId;
    const TABLE: &'static str = "dropped history";
    fn key(&self) -> SessionId {
        self.id.clone()
    }
}

impl DroppedHistory {
    /// Returns the gap, unless it was accepted.
    #[must_use]
    pub fn open_gap(&self) -> Option<Gap> {
        self.gap.filter(|_| !self.is_gap_accepted)
    }

    pub(super) fn cover(&mut self, coverage: Coverage) {
        match (coverage, &mut self.gap) {
            (Coverage::Complete, gap) => *gap = None,
            (Coverage::Until(at), Some(gap)) if at > gap.from => {
                // A branch serves nobody after its closing time.
                let closes = gap.until.filter(|_| self.cause == Cause::Branch);
                gap.from = closes.map_or(at, |closes| closes.min(at));
                gap.until.take_if(|until| *until < gap.from);
            }
            (Coverage::Until(_), _) => return,
        }
        self.coverage = Some(coverage);
    }
}

/// A must-repeat item on the main line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The dropped history that it comes from.
    pub history: SessionId,
    /// The dropped change.
    pub change: MustRepeat,
    /// This line's access that the change covers. After a repeat, the part that one operator
    /// cannot remove.
    pub(super) held: Vec<Removal>,
    /// The account's last login between the removal and the hold, if any.
    pub later_login: Option<UnixMs>,
    /// The operators' answer, if any.
    pub reply: Option<Reply>,
}

impl Record for Item {
    type Key = (SessionId, u64);
    const TABLE: &'static str = "must-repeat item";
    fn key(&self) -> Self::Key {
        (self.history.clone(), self.change.sequence)
    }
}

impl Item {
    /// Whether operators gave the access back.
    pub(crate) fn is_waived(&self) -> bool {
        matches!(self.reply, Some(Reply::Waived { .. }))
    }

    /// Iterates over the access that the item blocks now.
    pub fn blocked<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Removal> {
        let known = self
            .held
            .iter()
            .filter(|one| !matches!(one, Removal::Unknown(_)));
        known.filter(|one| bind::is_present(state, &self.change.of, one))
    }

    /// Builds an audit event about the item's target that names these removals.
    pub(super) fn event(&self, state: &State, kind: Kind, removals: Vec<Removal>) -> Event {
        let of = self.change.of.clone();
        let account = bind::account(state, &of).filter(|_| !self.change.has_namesake(state));
        let mut event =
            account.map_or_else(|| Event::new(kind), |one| Event::for_account(kind, one));
        if let AccessTarget::Participant(id) = &of {
            event.participant = Some(id.clone());
        } else if account.is_none() {
            event.participant.clone_from(&self.change.firm);
        }
        event.method = self.change.method;
        let removals = removals.into_iter().map(Removal::for_audit).collect();
        let at = (kind == Kind::RemovalListed).then_some(self.change.at);
        event.removed = Some(RemovedAccess { of, removals, at });
        event.repeat(self.change.kind)
    }
}

/// Iterates over the dropped histories.
pub fn histories(state: &State) -> impl Iterator<Item = &DroppedHistory> {
    state.dropped.iter()
}

/// Returns one dropped history.
#[must_use]
pub fn history<'a>(state: &'a State, id: &SessionId) -> Option<&'a DroppedHistory> {
    state.dropped.get(id)
}

/// Iterates over a history's items, starting at the number `from`.
pub fn items<'a>(state: &'a State, id: &'a SessionId, from: u64) -> impl Iterator<Item = &'a Item> {
    let all = state.items.iter_from(&(id.clone(), from));
    all.take_while(move |item| item.history == *id)
}

/// Returns one item.
#[must_use]
pub fn item<'a>(state: &'a State, id: &SessionId, number: u64) -> Option<&'a Item> {
    state.items.get(&(id.clone(), number))
}

pub(crate) fn new_history(
    state: &State,
    id: SessionId,
    cause: Cause,
    gap: Option<Gap>,
) -> DroppedHistory {
    DroppedHistory {
        id,
        cause,
        cluster: state.cluster(),
        head: None,
        at: state.header.clock,
        gap,
        is_gap_accepted: false,
        coverage: None,
        unanswered: 0,
        has_changes: false,
    }
}

/// Starts the history of a branch, unless it exists. A gap replaces the earlier one.
pub(crate) fn open_branch(state: &mut State, id: &SessionId, gap: Option<Gap>) {
    if !state.rules().holds_removals() {
        return;
    }
    if state.dropped.get(id).is_none() {
        evict(state);
        let history = new_history(state, id.clone(), Cause::Branch, gap);
        state.dropped.set(history);
    }
    if gap.is_some() {
        let head = Some(state.header.audit);
        state
            .dropped
            .change(id, |history| (history.gap, history.head) = (gap, head));
    }
}

/// Records that no removal of this history is missing.
pub(crate) fn close_gap(state: &mut State, id: &SessionId) {
    state
        .dropped
        .change(id, |history| history.cover(Coverage::Complete));
}

/// Starts the history of the promotion or the restore that is being applied, unless it exists.
pub(crate) fn open(
    state: &mut State,
    cause: Cause,
    head: Option<Head>,
    gap: Option<Gap>,
) -> Option<SessionId> {
    let prefix = if cause == Cause::Restore {
        "restore"
    } else {
        "promotion"
    };
    let id = SessionId::parse(&format!("{prefix}-{}", state.header.audit.sequence)).ok()?;
    if state.dropped.get(&id).is_none() {
        evict(state);
        let history = new_history(state, id.clone(), cause, gap);
        state.dropped.set(DroppedHistory { head, ..history });
    }
    Some(id)
}

fn open_restore(state: &mut State, backup: &Backup) -> Option<SessionId> {
    let gap = Gap {
        from: backup.clock,
        until: None,
    };
    open(state, Cause::Restore, Some(backup.audit), Some(gap))
}

/// Adds the items of the trail after a backup to the state that a restored cluster starts from. Its
/// first entry places their holds. `signed_until` is the time of the trail's last signed record.
pub fn preload(base: &mut State, backup: &Backup, items: Vec<MustRepeat>, signed_until: UnixMs) {
    let Some(id) = open_restore(base, backup) else {
        return;
    };
    base.dropped
        .change(&id, |history| history.cover(Coverage::Until(signed_until)));
    for change in items {
        if let Some(item) = numbered(base, &id, change) {
            base.items.set(item);
        }
    }
}

/// Adds the changes of the trail after a backup to the state that a restored cluster starts from.
pub fn preload_changes(base: &mut State, backup: &Backup, changes: &LostChanges) {
    if let Some(id) = open_restore(base, backup) {
        changes.store(base, &id);
    }
}

/// Starts a restore's history, and places the holds of the items that `preload` added.
pub(crate) fn begin_restore(state: &mut State, backup: &Backup) -> Vec<Event> {
    crate::audit::retention::hold_after_loss(state, "a restore");
    let (Some(id), now) = (open_restore(state, backup), state.header.clock) else {
        return Vec::new();
    };
    state.dropped.change(&id, |history| {
        (history.cluster, history.at) = (Some(backup.cluster), now);
        history.gap.iter_mut().for_each(|gap| gap.until = Some(now));
    });
    // Preloaded items have no holds. Take them out, or `record` would skip them as already stored.
    let changes: Vec<_> = items(state, &id, 0)
        .map(|item| item.change.clone())
        .collect();
    for change in &changes {
        state.items.remove(&(id.clone(), change.sequence));
    }
    let detail = format!("{id}: {} items", changes.len());
    let read = (!changes.is_empty()).then(|| Event::new(Kind::DroppedRecordsRead).detail(detail));
    // Restoring this backup again, or an older one, drops this entry too.
    read.into_iter()
        .chain(record(state, &id, &changes))
        .collect()
}

fn evict(state: &mut State) {
    // `mirror` would copy an evicted history to a branch again.
    if state.header.line != LineId::Main {
        return;
    }
    // Evicting a history lifts its holds and hides its gap, so age alone is not enough (I13).
    let is_settled = |history: &&DroppedHistory| {
        state.header.clock.since(history.at) > KEPT_MS
            && history.unanswered == 0
            && history.open_gap().is_none()
            && items(state, &history.id, 0).all(|item| item.blocked(state).next().is_none())
    };
    let settled: Vec<_> = histories(state)
        .filter(is_settled)
        .map(Record::key)
        .collect();
    for id in settled {
        let mut release = HoldRelease::default();
        for item in items(state, &id, 0).cloned().collect::<Vec<_>>() {
            state.items.remove(&item.key());
            release.keys(&item).push(item.key());
        }
        release.finish(state);
        state.dropped.remove(&id);
    }
}

/// Whether the history already has an item for this change, or the line's rules can have none.
#[must_use]
pub fn is_stored(state: &State, id: &SessionId, change: &MustRepeat) -> bool {
    (super::key::is_retirement(change) && !state.rules().holds_retired_keys())
        || numbered(state, id, change.clone()).is_none()
}

/// Returns the item for this change. Its number differs if another record had taken the change's own.
pub(super) fn find<'a>(state: &'a State, id: &SessionId, change: &MustRepeat) -> Option<&'a Item> {
    std::iter::successors(Some(change.sequence), |one| one.checked_add(FORK_OFFSET))
        .map_while(|number| item(state, id, number))
        .find(|known| is_same_change(&known.change, change))
}

/// Compares the removals too, so that a forged record cannot displace the genuine one.
fn is_same_change(known: &MustRepeat, change: &MustRepeat) -> bool {
    (&known.of, known.kind, known.at, &known.by) == (&change.of, change.kind, change.at, &change.by)
        && (change.of == AccessTarget::Cards || legacy::removals(known) == legacy::removals(change))
}

/// Returns the change as a new item with a free number, or `None` if it is already stored.
fn numbered(state: &State, id: &SessionId, mut change: MustRepeat) -> Option<Item> {
    if !state.rules().declares_by_effect() {
        change.firm = None;
    }
    while let Some(known) = item(state, id, change.sequence).map(|item| &item.change) {
        if is_same_change(known, &change) {
            return None;
        }
        change.sequence = change.sequence.checked_add(FORK_OFFSET)?;
    }
    Some(Item {
        history: id.clone(),
        change,
        held: Vec::new(),
        later_login: None,
        reply: None,
    })
}

/// Stores the new items among these, and places their holds. The audit events name each removal
/// again, in case this entry is dropped in turn.
pub(crate) fn record(state: &mut State, id: &SessionId, changes: &[MustRepeat]) -> Vec<Event> {
    let (mut events, mut targets, mut count) = (Vec::new(), BTreeSet::new(), 0);
    // Storing a hold hashes all its keys, so each is stored once.
    let mut holds = BTreeMap::new();
    for change in changes {
        // Recording is idempotent: a retry neither duplicates an item nor undoes its answer.
        let Some(mut item) = numbered(state, id, change.clone()) else {
            continue;
        };
        let (of, removals) = (&change.of, legacy::removals(change));
        // The dropped record names another line's credentials. Hold their counterparts here.
        item.held = exposure::covered(state, change);
        let account = bind::account(state, of).filter(|_| !change.has_namesake(state));
        let last_login = account.and_then(|account| account.last_login);
        item.later_login = last_login.filter(|at| *at > change.at);
        let mut per_event = usize::MAX;
        if *of == AccessTarget::Cards {
            // Lists are large, so each has its own record and is stored once.
            (per_event, item.change.removals) = (1, Vec::new());
        }
        for removals in removals.chunks(per_event) {
            let event = item.event(state, Kind::RemovalListed, removals.to_vec());
            let detail = format!("{id} item {}", item.change.sequence);
            events.push(event.by(&change.by).detail(detail));
        }
        let empty = || Hold {
            of: of.clone(),
            items: BTreeSet::new(),
            baseline: None,
        };
        let stored = || state.holds.get(of).cloned().unwrap_or_else(empty);
        let hold = holds.entry(of).or_insert_with(stored);
        hold.items.insert(item.key());
        // Keep the settings from before the first held rule, so that a waiver can return to them.
        if hold.baseline.is_none() && item.held.iter().any(Removal::is_rule) {
            hold.baseline = current_settings(state, of);
        }
        if end_logins(state, &item) {
            targets.insert(of.clone());
        }
        lasting::record_item(state, &item);
        state.items.set(item);
        count += 1;
    }
    for (of, hold) in holds {
        state.holds.set(hold);
        refresh_settings(state, of);
    }
    state
        .dropped
        .change(id, |history| history.unanswered += count);
    // A held operator may leave fewer than a held number of approvals needs.
    refresh_settings(state, &AccessTarget::Service);
    // A hold stops new logins, but a thief may already have a token (I13).
    end_tokens(state, &targets);
    events
}

/// Changes the time from which each hold switches a login method off, for a clock repair.
pub(crate) fn change_held_switches(state: &mut State, change: impl Fn(Switch) -> Switch) {
    let keys = state.holds.iter().flat_map(|hold| hold.items.clone());
    for key in keys.collect::<Vec<_>>() {
        state.items.change(&key, |item| {
            for removal in &mut item.held {
                if let Removal::Method(_, switch) = removal {
                    *switch = change(*switch);
                }
            }
        });
    }
}

/// Lifts the holds on a user id that a new account takes, for the items that are about somebody
/// else. `is_other` gets an item's firm, if that is known.
pub(crate) fn release_name(
    state: &mut State,
    id: &AccountId,
    is_other: impl Fn(Option<&ParticipantId>) -> bool,
) {
    let hold = state.holds.get(&AccessTarget::Account(id.clone()));
    let hold = hold.filter(|_| state.rules().declares_by_effect());
    for key in hold.map(|hold| hold.items.clone()).unwrap_or_default() {
        state.items.change(&key, |item| {
            if is_other(item.change.firm.as_ref()) {
                item.held.clear();
            }
        });
    }
}

/// The keys that one command takes out of each target's hold. Storing a hold hashes all its keys, so
/// doing that for each item would take quadratic time.
#[derive(Default)]
pub(super) struct HoldRelease(BTreeMap<AccessTarget, Vec<(SessionId, u64)>>);

impl HoldRelease {
    fn keys(&mut self, item: &Item) -> &mut Vec<(SessionId, u64)> {
        self.0.entry(item.change.of.clone()).or_default()
    }

    /// Stores an answer. The item goes on blocking only `lasting`. Call `finish` after the last one.
    pub(super) fn answer(
        &mut self,
        state: &mut State,
        mut item: Item,
        reply: Reply,
        lasting: Vec<Removal>,
    ) {
        if item.reply.replace(reply).is_none() {
            let count = |history: &mut DroppedHistory| {
                history.unanswered = history.unanswered.saturating_sub(1)
            };
            state.dropped.change(&item.history, count);
        }
        self.keys(&item)
            .extend(lasting.is_empty().then(|| item.key()));
        if (item.held.iter()).any(|held| super::hold::blocks_every_login(state, held)) {
            crate::directory::account::unused::void_warnings_of(state, &item.change.of);
        }
        item.held = lasting;
        super::lasting::record_answer(state, &item);
        state.items.set(item);
    }

    /// Deletes an unanswered item that a later one replaces.
    pub(super) fn remove(&mut self, state: &mut State, item: &Item) {
        state.items.remove(&item.key());
        lasting::remove_item(state, item);
        state.dropped.change(&item.history, |history| {
            history.unanswered = history.unanswered.saturating_sub(1);
        });
        self.keys(item).push(item.key());
    }

    /// Updates the holds, and the settings that they tighten.
    pub(super) fn finish(self, state: &mut State) {
        for (of, keys) in self.0 {
            // Restore the settings first: the baseline goes when the hold's last item does.
            refresh_settings(state, &of);
            let Some(hold) = state.holds.remove(&of) else {
                continue;
            };
            let mut hold = std::sync::Arc::unwrap_or_clone(hold);
            for key in &keys {
                hold.items.remove(key);
            }
            if !hold.items.is_empty() {
                state.holds.set(hold);
            }
        }
    }
}
