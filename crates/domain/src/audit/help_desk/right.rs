//! The right to administer a firm, which an administrator loses by getting a staff role.
//!
//! Removals and holds name the lost right like a role: `tidemark/administrator` for the help desk,
//! and `tidemark/write-access` for an auditor, who still reads. No account stores those roles.

use super::{APPLICATION, StaffRole, role_of};
use crate::audit::access::{AccessFact, AccessRecord, Entitlement};
use crate::audit::{Event, RepeatReason};
use crate::directory::account::{Account, Class};
use crate::removal::{AccessTarget, Removal, RemovedAccess, hold};
use crate::sso::role::Role;
use crate::state::State;

/// The name of the right that a grant of this role removes. Each role has its own, so that a replayed
/// removal never makes an auditor hotline staff, who see every firm.
fn lost_right(staff: StaffRole) -> &'static str {
    match staff {
        StaffRole::HelpDesk => "administrator",
        StaffRole::Auditor => "write-access",
    }
}

fn role(name: &str) -> Option<Role> {
    format!("{APPLICATION}/{name}").parse().ok()
}

/// Returns the staff role whose grant removes this right.
fn removed_by(state: &State, right: &Role) -> Option<StaffRole> {
    let is_own = right.application.as_str() == APPLICATION && state.rules().declares_by_effect();
    let mut all = StaffRole::ALL.into_iter();
    all.find(|staff| is_own && right.name.as_str() == lost_right(*staff) && staff.exists(state))
}

/// Whether a removal of this role is one of the right to administer.
#[must_use]
pub fn is_right(state: &State, role: &Role) -> bool {
    removed_by(state, role).is_some()
}

/// Whether the account has the right, even if it is on hold.
pub(crate) fn has(state: &State, account: &Account) -> bool {
    account.class == Class::DelegatedAdmin && role_of(state, account).is_none()
}

/// Iterates over the staff roles whose dropped grants block the account's right.
fn dropped_grants(state: &State, account: &Account) -> impl Iterator<Item = StaffRole> {
    hold::on(state, &AccessTarget::Account(account.id.clone())).filter_map(|(_, held)| {
        let Removal::Role(role) = held else {
            return None;
        };
        removed_by(state, role)
    })
}

/// Whether the account has the right, and no hold blocks it.
#[must_use]
pub fn may_administer(state: &State, account: &Account) -> bool {
    has(state, account) && dropped_grants(state, account).next().is_none()
}

/// Whether the account may read what its firm's administrators read, and change nothing. That is an
/// auditor, also while the grant of that role is dropped and held.
#[must_use]
pub fn only_reads(state: &State, account: &Account) -> bool {
    if let Some((staff, role)) = role_of(state, account) {
        return staff == StaffRole::Auditor && !hold::blocks_role(state, account, role);
    }
    let mut dropped = dropped_grants(state, account).peekable();
    dropped.peek().is_some() && dropped.all(|staff| staff == StaffRole::Auditor)
}

/// Takes a right from an account by giving it the staff role that removed it.
pub(crate) fn withdraw(state: &State, account: &mut Account, right: &Role) {
    if role_of(state, account).is_none() {
        let staff = removed_by(state, right);
        account.roles.extend(staff.and_then(|one| role(one.name())));
    }
}

/// Returns the removal of the right, if this change gave an existing account a staff role. It reads
/// the effect, so it covers a request, an import, and the records of release 0.4.0.
pub(crate) fn removal(access: Option<&AccessRecord>) -> Option<(RepeatReason, RemovedAccess)> {
    let AccessRecord::Changed(change) = access? else {
        return None;
    };
    let is_granted = |staff: &StaffRole| {
        let granted = role(staff.name()).map(|role| AccessFact::Has(Entitlement::Role(role)));
        granted.is_some_and(|fact| change.added.contains(&fact))
    };
    let staff = StaffRole::ALL.into_iter().find(is_granted)?;
    if change.added.contains(&AccessFact::Exists) {
        return None;
    }
    let removed = RemovedAccess {
        of: change.of.clone(),
        removals: vec![Removal::Role(role(lost_right(staff))?)],
        at: None,
    };
    Some((RepeatReason::RoleRemoval, removed))
}

/// Declares that removal in each event that caused it.
pub(crate) fn declare(state: &State, events: &mut [Event]) {
    for event in events {
        if let Some((reason, removed)) = removal(event.access.as_ref())
            && event.removed.is_none()
            && matches!(removed.removals.as_slice(), [Removal::Role(role)] if is_right(state, role))
        {
            (event.repeat, event.removed) = (Some(reason), Some(removed));
        }
    }
}
