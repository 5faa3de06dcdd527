//! The right to administer a firm, which an administrator loses by becoming help-desk staff.
//!
//! Removals and holds name it like a role, `tidemark/administrator`. No account stores that role.

use super::{APPLICATION, ROLE_NAME, role_of};
use crate::audit::access::{AccessFact, AccessRecord, Entitlement};
use crate::audit::{Event, RepeatReason};
use crate::directory::account::{Account, Class};
use crate::removal::{AccessTarget, Removal, RemovedAccess, hold};
use crate::sso::role::Role;
use crate::state::State;

const NAME: &str = "administrator";

fn role(name: &str) -> Option<Role> {
    format!("{APPLICATION}/{name}").parse().ok()
}

/// Whether a removal of this role is one of the right to administer.
pub(crate) fn is_right(state: &State, role: &Role) -> bool {
    role.application.as_str() == APPLICATION
        && role.name.as_str() == NAME
        && state.rules().declares_by_effect()
        && state.sso.application(&role.application).is_none()
}

/// Whether the account has the right, even if it is on hold.
pub(crate) fn has(state: &State, account: &Account) -> bool {
    account.class == Class::DelegatedAdmin && role_of(state, account).is_none()
}

/// Whether the account has the right, and no hold blocks it.
#[must_use]
pub fn may_administer(state: &State, account: &Account) -> bool {
    has(state, account)
        && !hold::on(state, &AccessTarget::Account(account.id.clone()))
            .any(|(_, held)| matches!(held, Removal::Role(role) if is_right(state, role)))
}

/// Takes the right from an account by giving it the help-desk role.
pub(crate) fn withdraw(account: &mut Account) {
    account.roles.extend(role(ROLE_NAME));
}

/// Returns the removal of the right, if this change made an existing account help-desk staff. It
/// reads the effect, so it covers a request, an import, and the records of release 0.4.0.
pub(crate) fn removal(access: Option<&AccessRecord>) -> Option<(RepeatReason, RemovedAccess)> {
    let AccessRecord::Changed(change) = access? else {
        return None;
    };
    let granted = AccessFact::Has(Entitlement::Role(role(ROLE_NAME)?));
    if !change.added.contains(&granted) || change.added.contains(&AccessFact::Exists) {
        return None;
    }
    let removed = RemovedAccess {
        of: change.of.clone(),
        removals: vec![Removal::Role(role(NAME)?)],
        at: None,
    };
    Some((RepeatReason::RoleRemoval, removed))
}

/// Declares that removal in each event that caused it.
pub(crate) fn declare(state: &State, events: &mut [Event]) {
    for event in events {
        if let Some((reason, removed)) = removal(event.access.as_ref())
            && event.removed.is_none()
            && role(NAME).is_some_and(|role| is_right(state, &role))
        {
            (event.repeat, event.removed) = (Some(reason), Some(removed));
        }
    }
}
