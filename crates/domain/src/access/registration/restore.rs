//! Keeps the callers' restrictions across a restore.
//!
//! A restore registers its callers again, from a bootstrap record that has only their ids, new keys
//! and portals. A restriction from before the backup is copied to the new registration. A later one
//! is a removal, so it is held.

use super::{CallerId, Registration, RegistrationTerms, Restriction};
use crate::access::approval::Act;
use crate::audit::{Facts, Kind, RepeatReason, Row};
use crate::auth::portal::Portal;
use crate::primitives::table::Table;
use crate::removal::{AccessTarget, MustRepeat, Removal};
use crate::state::State;

/// In a caller's replacement, this means its production calls with any key.
const ANY_KEY: Removal = Removal::Caller(None);

/// Narrows the new registrations to what the backup's allowed, and keeps the retired ones.
pub(crate) fn keep_restrictions(state: &mut State, backup: &Table<Registration>) {
    for old in backup.iter() {
        let Registration {
            holder,
            portals,
            drill,
            limited,
            // If the restore names a retired caller, `retirement` puts it on hold.
            retired,
            // These belong to the old certificate.
            key: _,
            since: _,
            approvals: _,
            // `retain_only_deleted` keeps these, and no bootstrap record can name one.
            deleted: _,
        } = old;
        let is_named = state.registrations.change(holder, |new| {
            new.portals.retain(|portal| portals.contains(portal));
            new.drill |= *drill;
            new.limited |= *limited;
        });
        // The record reserves a retired caller's key, and binds an operator's id to it. A script
        // is left out, so that its next registration can be approved together with its grants.
        if !is_named && retired.is_some() && !matches!(holder, CallerId::Script(_)) {
            state.registrations.set(old.clone());
        }
    }
}

/// Returns an item that holds the caller's new key, if the backup has the caller as retired.
#[must_use]
pub fn retirement(backup: &State, id: &CallerId) -> Option<MustRepeat> {
    let retired = backup.registrations.get(id)?.retired.as_ref()?;
    Some(MustRepeat {
        // The number of the retirement's own record is not stored, so use the backup's last.
        sequence: backup.header.audit.sequence.saturating_sub(1),
        of: AccessTarget::Caller(id.clone()),
        kind: RepeatReason::CallerRetirement,
        method: None,
        role: None,
        authenticator: None,
        at: retired.at,
        by: CallerId::Operator(retired.by.clone()).to_string(),
        stands_for: None,
        removals: vec![ANY_KEY],
        firm: None,
    })
}

/// Extends the record's item to every key, if the record limits a caller to drills. Otherwise the
/// item would name only the old key, and a restore would give the caller a new one for production.
pub(crate) fn mark_drill_limit(row: &Row, item: &mut MustRepeat) {
    let ends_key = |one: &Removal| matches!(one, Removal::Caller(_) | Removal::CallerExcept(_));
    if item.removals.iter().any(ends_key) && is_drill_registration(row) == Some(true) {
        item.removals.push(ANY_KEY);
    }
}

/// Whether the item limited a caller to drills, and this state's registration lacks that limit.
#[must_use]
pub fn lacks_drill_limit(state: &State, item: &MustRepeat) -> bool {
    let AccessTarget::Caller(id) = &item.of else {
        return false;
    };
    item.kind == RepeatReason::CallerReplacement
        && item.removals.contains(&ANY_KEY)
        && state.registrations.get(id).is_none_or(|known| !known.drill)
}

/// The record has only the digest of the signed terms. Their portals are unknown, so try each set.
fn is_drill_registration(row: &Row) -> Option<bool> {
    use Portal::{Ccms, Dms};
    let (Kind::CallerRegistered, Some(Facts::Registration { holder, key })) =
        (row.kind, row.facts.as_deref())
    else {
        return None;
    };
    let (holder, key) = (holder.parse::<CallerId>().ok()?, (*key)?);
    let signed = row.approved.as_ref()?.act;
    let sets = [vec![], vec![Ccms], vec![Dms], vec![Ccms, Dms]];
    let added = (vec![Ccms, Dms], Some(Restriction::Portals));
    let mut tried = sets.into_iter().map(|set| (set, None)).chain([added]);
    Some(tried.any(|(portals, lifted)| {
        let terms = RegistrationTerms {
            holder: holder.clone(),
            key,
            portals,
            drill: true,
            limited: false,
            lifts: lifted.into_iter().collect(),
        };
        Act::Register(terms).digest() == signed
    }))
}
