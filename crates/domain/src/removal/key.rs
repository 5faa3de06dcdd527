//! Dropped retirements of keys. Such a key may have leaked.
//!
//! A hold cannot block a key that is in use, because the nodes have no other. So a restore replaces
//! the key before its first entry, and a running cluster warns until operators have rotated it. From
//! then on the key only reads old data: it cannot be activated, and its signing keys are not
//! published.

use std::collections::BTreeSet;

use super::{AccessTarget, MustRepeat, Removal, RemovedAccess, Reply, hold};
use crate::access::keys::{self, DIGEST_LEAD_MS, Key, Purpose, Stage};
use crate::audit::{Event, Facts, Kind, RepeatReason, Row};
use crate::state::State;
use crate::topology::backup::Backup;
use crate::topology::cluster::KeyProof;

/// Reads a retirement from its record.
pub(super) fn classify(row: &Row) -> Option<(RepeatReason, RemovedAccess)> {
    let Facts::KeyRetirement { id } = row.read_facts()? else {
        return None;
    };
    let removed = RemovedAccess {
        of: AccessTarget::Service,
        removals: vec![Removal::Key(id)],
        at: None,
    };
    Some((RepeatReason::KeyRetirement, removed))
}

/// Iterates over the keys that the item retired.
pub fn ids(item: &MustRepeat) -> impl Iterator<Item = u32> {
    item.removals.iter().filter_map(|one| {
        let Removal::Key(id) = one else {
            return None;
        };
        Some(*id)
    })
}

/// Whether the item retires a key, which rules before version 7 do not hold.
pub(super) fn is_retirement(item: &MustRepeat) -> bool {
    item.kind == RepeatReason::KeyRetirement || ids(item).next().is_some()
}

/// Returns the keys that a dropped history retired, unless operators waived that. It includes keys
/// that this line never knew. This reads every item.
#[must_use]
pub fn retired(state: &State) -> BTreeSet<u32> {
    let items = state.items.iter().filter(|item| {
        item.change.of == AccessTarget::Service && !matches!(item.reply, Some(Reply::Waived { .. }))
    });
    items.flat_map(|item| ids(&item.change)).collect()
}

/// Whether this line has the key, and has not retired it.
pub(super) fn is_present(state: &State, of: &AccessTarget, id: u32) -> bool {
    *of == AccessTarget::Service && state.key(id).is_some_and(|key| key.stage != Stage::Retired)
}

/// Whether the key is on hold and not in use, so that it may only read old data.
#[must_use]
pub fn is_withdrawn(state: &State, id: u32) -> bool {
    state.key(id).is_some_and(|key| key.stage != Stage::InUse)
        && hold::blocks(state, &AccessTarget::Service, &Removal::Key(id))
}

/// Retires the key if `key retire` could. Otherwise the hold lasts until that command does.
pub(super) fn repeat(state: &mut State, id: u32) -> Option<Kind> {
    keys::may_retire_key(state, id, state.header.clock).ok()?;
    keys::put_retired(state, id);
    Some(Kind::KeyRetired)
}

/// Returns the keys that are in use although they were retired. A restore needs a new key for each.
#[must_use]
pub fn to_replace(state: &State) -> Vec<&Key> {
    let retired = retired(state);
    let is_retired = |key: &&Key| key.stage == Stage::InUse && retired.contains(&key.id);
    state.keys().filter(is_retired).collect()
}

/// Moves the state that a restored cluster starts from to the `new` keys, and retires what it can.
/// Call it after `ledger::preload`. `file` has the keys of the old key file.
///
/// The first entry could not do this, because a node activates its keys when it starts.
pub fn preload(base: &mut State, file: &[KeyProof], new: &[KeyProof]) {
    let (retired, clock) = (retired(base), base.header.clock);
    for proof in new {
        keys::activate(base, keys::announced(proof, clock), clock);
    }
    // A key that came and went after the backup is recorded too, so its signatures are distrusted.
    for proof in file.iter().filter(|proof| retired.contains(&proof.id)) {
        if base.key(proof.id).is_none() {
            base.keys.set(keys::announced(proof, clock));
        }
    }
    // A digest key need not wait a day here: the old cluster did, so its digests have expired.
    let is_unused = |key: &&Key| {
        matches!(key.stage, Stage::Announced | Stage::Old)
            && retired.contains(&key.id)
            && (key.purpose == Purpose::Digest || base.values_encrypted_by(key.id) == 0)
    };
    let unused: Vec<u32> = base.keys().filter(is_unused).map(|key| key.id).collect();
    if unused.is_empty() {
        return;
    }
    for id in unused {
        keys::put_retired(base, id);
    }
    // While no digest key is due, a node uses its file's oldest. So make each one due, also for a
    // node whose clock is a little behind the backup's.
    let due = clock.minus(DIGEST_LEAD_MS);
    let digests = base.keys().filter(|key| key.purpose == Purpose::Digest);
    let digests: Vec<u32> = digests
        .filter(|key| key.needed())
        .map(|key| key.id)
        .collect();
    for id in digests {
        base.keys
            .change(&id, |key| key.used_from = key.used_from.min(Some(due)));
    }
}

/// Dates what `preload` did to the backup's keys, and returns its audit events.
pub(crate) fn begin_restore(state: &mut State, backup: &Backup) -> Vec<Event> {
    let (retired, now) = (retired(state), state.header.clock);
    let event = |kind, id: u32| Event::new(kind).detail(format!("key {id}"));
    let is_new = |key: &&Key| key.stage == Stage::InUse && !backup.keys.contains(&key.id);
    let new: Vec<u32> = state.keys().filter(is_new).map(|key| key.id).collect();
    let mut events = Vec::new();
    for id in new {
        state.keys.change(&id, |key| {
            (key.announced_at, key.used_from) = (now, Some(now));
        });
        events.push(event(Kind::KeyUsed, id));
    }
    for id in backup.keys.iter().filter(|id| retired.contains(*id)) {
        if !is_present(state, &AccessTarget::Service, *id) {
            events.push(event(Kind::KeyRetired, *id).facts(Facts::KeyRetirement { id: *id }));
        }
    }
    events
}
