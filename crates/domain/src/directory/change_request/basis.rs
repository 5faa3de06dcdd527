//! Detects whether an account changed in a way that makes a pending request outdated.
//!
//! Only the fields that the request would change are compared, because logins and other requests
//! keep changing the rest of the account.

use super::{Act, ChangeRequest, confirm};
use crate::directory::account::Account;
use crate::primitives::digest::Digest;
use crate::primitives::encoding::encode;
use crate::primitives::id::AccountId;
use crate::primitives::time::UnixMs;
use crate::removal::hold;
use crate::sso::role::Role;
use crate::state::State;

/// Hashes the current value of the fields that `act` changes. `None` for a new account.
pub(super) fn current_digest(state: &State, account: &AccountId, act: &Act) -> Option<Digest> {
    let account = state.account(account)?;
    let part = match act {
        Act::Create(_) => return None,
        Act::Resume => encode(&account.status),
        Act::Unlock(method) => {
            let attempts = account.attempts.get(method);
            encode(&attempts.and_then(|attempts| attempts.unlocked_at))
        }
        Act::SetEmail(_) => {
            let email = account.email.as_ref();
            encode(&email.map(|email| (&email.address, email.since)))
        }
        Act::RegisterCard { .. } => encode(&account.card.as_ref().map(|card| &card.number)),
        Act::ResetPassword | Act::ResetChannel | Act::ResetBoth => {
            let otp = account.otp.as_ref();
            encode(&otp.map(|otp| (otp.initiated_at, otp.changed_at)))
        }
        Act::Delete => encode(&account.title),
        Act::AllowMethod(method) => encode(&account.methods.get(*method)),
        Act::SetLeavingDate(_) => encode(&account.leaving),
        Act::GrantRole(role) => encode(&account.roles.contains(role)),
        Act::AddKey(key) => encode(&account.machine_key(key.id).is_some()),
        Act::ConfirmAccess(_) => encode(&confirm::access_etag(state, account)),
    };
    Some(Digest::of("tidemark change request basis", &[&part]))
}

/// Whether the request is outdated: after it was made, the fields that it would change were
/// modified, or access was removed from the account. The maker could not have known of either.
pub(super) fn outdated(state: &State, request: &ChangeRequest) -> bool {
    let account = state.account(&request.account);
    let taken_at = account.and_then(|account| account.taken_at);
    // A leaving date removes access even from an account that is suspended already.
    let date = account.and_then(|account| account.leaving.as_ref());
    let taken_at = taken_at.max(
        date.map(|date| date.ends_at)
            .filter(|at| *at <= state.header.clock),
    );
    let taken = match request.act {
        Act::Create(_) | Act::Delete => false,
        // A first or an earlier date grants nothing.
        Act::SetLeavingDate(Some(day)) if date.is_none_or(|date| day < date.day) => false,
        Act::Resume
        | Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::RegisterCard { .. }
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::AllowMethod(_)
        | Act::SetLeavingDate(_)
        | Act::AddKey(_)
        | Act::ConfirmAccess(_)
        | Act::GrantRole(_) => taken_at.is_some_and(|at| request.made_at < at),
    };
    // Older versions stored no hash of the fields (`basis`), so their requests skip the comparison.
    let current = current_digest(state, &request.account, &request.act);
    taken
        || hold::blocks_request(state, request)
        || (request.basis.is_some() && request.basis != current)
}

/// Outdates the open requests for a role that is being removed, and the account's confirmations. The
/// account can return to the state that their makers saw, so their basis would match again.
pub(crate) fn outdate_grants(state: &mut State, now: UnixMs, account: &Account, role: &Role) {
    let act = Act::GrantRole(role.clone());
    let ids: Vec<_> = state
        .change_requests
        .of_participant(&account.participant, now)
        .filter(|it| it.account == account.id && it.open(now))
        .filter(|it| it.act == act || it.is_confirmation())
        .map(|it| it.id)
        .collect();
    for id in &ids {
        let requests = &mut state.change_requests;
        requests.change(id, |request| request.basis = Some(Digest::ZERO));
    }
}
