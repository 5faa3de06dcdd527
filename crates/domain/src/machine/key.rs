//! A machine's public keys: their addition by two people, their removal by one, and the bar on adding
//! a removed key again.

use serde::{Deserialize, Serialize};

use super::{check_main_line, expiry, refusal};
use crate::apply::Effect;
use crate::apply::outcome::{Answer, Rejection};
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::directory::account::{Account, By, Class, leaving};
use crate::primitives::digest::Digest;
use crate::primitives::id::ParticipantId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, MustRepeat, Removal};
use crate::schedule::calendar::Day;
use crate::sso::client::PublicKey;
use crate::state::State;

/// Maximum number of a machine's keys that have not expired.
pub const KEYS_MAX: usize = 4;
/// The life of a key whose request names no last day.
pub const LIFE_DAYS_DEFAULT: u64 = 365;
/// The longest life of a key.
pub const LIFE_DAYS_MAX: u64 = 731;
pub(super) const DAY_MS: u64 = 24 * 3_600_000;

/// A key that a change request would add. The node has checked its type and size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey {
    /// The SHA-256 of `public`.
    pub id: Digest,
    /// The key, in canonical form.
    pub public: PublicKey,
    /// The last day on which it works.
    pub last_day: Day,
}

/// A machine's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineKey {
    /// The SHA-256 of `public`.
    pub id: Digest,
    /// The key, in canonical form.
    pub public: PublicKey,
    /// When its request was approved.
    pub added_at: UnixMs,
    /// The last day on which it works.
    pub last_day: Day,
    /// The end of that day, in the cluster's time zone at the time of the approval.
    pub expires_at: UnixMs,
    /// When the firm is next warned of the expiry, if at all.
    pub warn_at: Option<UnixMs>,
}

/// A key that a participant can never add again. It outlasts the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BarredKey {
    participant: ParticipantId,
    key: Digest,
}

impl Record for BarredKey {
    type Key = (ParticipantId, Digest);
    const TABLE: &'static str = "barred key";
    fn key(&self) -> Self::Key {
        (self.participant.clone(), self.key)
    }
}

impl NewKey {
    /// Returns the last day of a key whose request names none.
    #[must_use]
    pub fn default_last_day(state: &State, now: UnixMs) -> Option<Day> {
        let zone = &state.calendar.zone;
        zone.day_of(now.plus(LIFE_DAYS_DEFAULT * DAY_MS))
    }

    pub(super) fn validate(&self, state: &State, firm: &ParticipantId) -> Result<(), Rejection> {
        if is_barred(state, firm, self.id) {
            return Err(refusal(
                "this key was removed before, and can never be added again; generate a new one",
            ));
        }
        // A removal would otherwise leave the same key working for the other machine.
        if state.machines.has_key(firm, self.id) {
            return Err(refusal(
                "one of the participant's machines already has this key; generate a new one",
            ));
        }
        let now = state.header.clock;
        let latest = now.plus((LIFE_DAYS_MAX + 1) * DAY_MS);
        if !leaving::end_of(state, self.last_day).is_some_and(|end| now < end && end <= latest) {
            return Err(refusal(format!(
                "the key's last day {} must be from today to two years ahead",
                self.last_day
            )));
        }
        Ok(())
    }
}

/// Checks that the machine can get this key.
pub(crate) fn validate_addition(
    state: &State,
    machine: &Account,
    key: &NewKey,
) -> Result<(), Rejection> {
    check_main_line(state)?;
    key.validate(state, &machine.participant)?;
    let keys = machine.machine_keys().iter();
    let live = keys.filter(|one| state.header.clock < one.expires_at);
    if live.count() >= KEYS_MAX {
        return Err(refusal(format!(
            "a machine has at most {KEYS_MAX} keys; remove one first"
        )));
    }
    Ok(())
}

/// Adds the key in place of the expired ones. The caller stores the account.
pub(crate) fn add(state: &mut State, machine: &mut Account, key: &NewKey) {
    let now = state.header.clock;
    let (mut kept, expired): (Vec<_>, Vec<_>) =
        (machine.machine_keys().iter().cloned()).partition(|one| now < one.expires_at);
    for one in expired {
        bar(state, &machine.participant, one.id);
    }
    let expires_at = leaving::end_of(state, key.last_day).unwrap_or(now);
    kept.push(MachineKey {
        id: key.id,
        public: key.public.clone(),
        added_at: now,
        last_day: key.last_day,
        expires_at,
        warn_at: Some(expiry::first_warning(expires_at)),
    });
    machine.keys = Some(kept.into());
}

/// Takes the key from the account's record. Returns whether it had that key.
pub(crate) fn take(machine: &mut Account, id: Digest) -> bool {
    let all = machine.machine_keys();
    let kept: Box<[_]> = all.iter().filter(|one| one.id != id).cloned().collect();
    let had_key = kept.len() < all.len();
    machine.keys = (!kept.is_empty()).then_some(kept);
    had_key
}

/// Builds the audit event about one key.
pub(crate) fn event(kind: Kind, machine: &Account, id: Digest, reason: &str) -> Event {
    Event::for_account(kind, machine)
        .facts(Facts::MachineKey { id })
        .detail(format!("key {id}: {reason}"))
        .reason(reason)
}

/// Removes the key at once, even on a paused main line. The other keys' tokens stay valid, and so
/// does a waiting request for the key's successor.
pub(crate) fn remove(
    state: &mut State,
    mut machine: Account,
    by: &By,
    id: Digest,
    reason: &str,
) -> Effect {
    let event = event(Kind::MachineKeyRemoved, &machine, id, reason).by(by);
    if !take(&mut machine, id) {
        // A mistyped id must not look like a removal that has been made.
        let rejection = if machine.class != Class::Machine {
            refusal(format!(
                "{} is a person, and only machines have keys",
                machine.id
            ))
        } else if is_barred(state, &machine.participant, id) {
            Rejection::AlreadySo
        } else {
            refusal(format!("{} has no key {id}", machine.id))
        };
        return Effect::rejected(rejection, event);
    }
    let tokens = &mut state.short_lived.tokens.machines;
    tokens.end_for_key(&machine.id, id);
    state.put_account(machine);
    let carry = state.header.line.carry();
    Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::MachineKeyRemoval),
    )
}

/// Whether the participant can never add this key again.
#[must_use]
pub fn is_barred(state: &State, firm: &ParticipantId, key: Digest) -> bool {
    state.sso.barred_keys.get(&(firm.clone(), key)).is_some()
}

/// Whether the key is barred, or one of the participant's machines has it.
pub(crate) fn is_taken(state: &State, firm: &ParticipantId, key: Digest) -> bool {
    is_barred(state, firm, key) || state.machines.has_key(firm, key)
}

fn bar(state: &mut State, firm: &ParticipantId, key: Digest) {
    let participant = firm.clone();
    state.sso.barred_keys.set(BarredKey { participant, key });
}

/// Bars the keys that these removals name.
pub(crate) fn bar_removed(state: &mut State, firm: &ParticipantId, removals: &[Removal]) {
    for removal in removals {
        if let Removal::MachineKey(Some(id)) = removal {
            bar(state, firm, *id);
        }
    }
}

/// Bars the keys of a dropped removal, even if this line never had them or their machine. A waiver
/// gives the machine its key back, but no other machine can get it.
pub(crate) fn bar_item(state: &mut State, change: &MustRepeat, held: &[Removal]) {
    let AccessTarget::Account(id) = &change.of else {
        return;
    };
    let own = || Some(state.account(id)?.participant.clone());
    if let Some(firm) = change.firm.clone().or_else(own) {
        bar_removed(state, &firm, &change.removals);
        bar_removed(state, &firm, held);
    }
}
