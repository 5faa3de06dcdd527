//! Finds the access that a thief could gain because a removal was missing from this line.

use crate::auth::factor::{Method, Otp};
use crate::directory::account::Account;
use crate::directory::change_request::Act;
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, MustRepeat, Removal, bind, legacy, repeat};
use crate::state::State;

/// Returns the access on this line that the item covers, and that a thief could have gained with it.
pub(crate) fn covered(state: &State, item: &MustRepeat) -> Vec<Removal> {
    let mut held = bind::bind(state, item);
    widen(state, item, &mut held);
    held
}

/// Adds that access to `held`, the access that the item itself covers.
fn widen(state: &State, item: &MustRepeat, held: &mut Vec<Removal>) {
    let AccessTarget::Account(id) = &item.of else {
        return;
    };
    if item.has_namesake(state) {
        return;
    }
    let removals = if state.rules().declares_by_effect() {
        bind::named(item)
    } else {
        legacy::removals(item)
    };
    let account = bind::account(state, &item.of);
    let mut found = account.map_or_else(Vec::new, |one| successors(one, item.at, &removals, held));
    // Such a request waits again if its approval was dropped too.
    let is_reversible = repeat::waiting(state, &item.of, item.at)
        .any(|one| one.account == *id && removals.iter().any(|gone| grants(&one.act, gone)));
    found.extend(is_reversible.then_some(Removal::WaitingRequests(item.at)));
    found.retain(|one| !held.contains(one) && bind::is_present(state, &item.of, one));
    held.extend(found);
}

/// Whether approving `act` could bring back what was removed.
fn grants(act: &Act, removal: &Removal) -> bool {
    match (act, removal) {
        (_, Removal::Unknown(_)) => false,
        (Act::GrantRole(role), Removal::Role(removed)) => role == removed,
        (Act::AllowMethod(method), Removal::Method(removed, _)) => method == removed,
        (Act::Create(_), _)
        | (Act::Resume, Removal::Suspension)
        | (Act::SetEmail(_), Removal::Address(_))
        | (Act::RegisterCard { .. }, Removal::Card(_) | Removal::Password(Method::Smartcard, _)) => {
            true
        }
        _ => false,
    }
}

/// Returns the credentials that may have been set with a removed one, after its removal at `since`.
/// The state does not show whether the owner or a thief set them.
fn successors(
    account: &Account,
    since: UnixMs,
    removals: &[Removal],
    held: &[Removal],
) -> Vec<Removal> {
    let is_card_password = |one: &Removal| matches!(one, Removal::Password(Method::Smartcard, _));
    let changed = account.password(Method::Smartcard).filter(|own| {
        own.set_at > since
            && account.last_login > Some(since)
            && removals.iter().any(is_card_password)
    });
    let mut found =
        Vec::from_iter(changed.map(|own| Removal::Password(Method::Smartcard, Some(own.set_at))));
    let Some(otp) = account.otp.as_deref() else {
        return found;
    };
    // Only a card or the mailbox helps to set 2FA up from nothing. If an administrator has replaced
    // those since, the removal was made again in the usual way.
    let proves_set_up = |one: &Removal| {
        is_card_password(one) || matches!(one, Removal::Card(_) | Removal::Address(_))
    };
    let could_set_up = held.iter().chain(&found).any(proves_set_up);
    if otp.initiated_at > since {
        found.extend(could_set_up.then_some(Removal::TwoFactor(Some(otp.initiated_at))));
    } else if could_set_up
        || removals
            .iter()
            .any(|one| may_have_been_used(otp, one, since))
    {
        let set_at = otp.password.set_at;
        found.extend((set_at > since).then_some(Removal::Password(Method::Otp, Some(set_at))));
        let added = otp
            .authenticators()
            .filter(|(label, _)| label.created_at > since);
        found
            .extend(added.map(|(label, channel)| Removal::Authenticator(label.id, channel.kind())));
        let codes = otp.inventory.recovery.iter().map(|codes| codes.created_at);
        found.extend(codes.filter(|at| *at > since).map(Removal::RecoveryCodes));
    }
    found
}

/// Whether this is a 2FA credential, unless it provably lay unused.
fn may_have_been_used(otp: &Otp, removal: &Removal, since: UnixMs) -> bool {
    if let Removal::Authenticator(id, _) | Removal::PasskeyAlone(id) = removal {
        let found = otp.authenticator(*id);
        return found.is_none_or(|(label, _)| label.last_used > Some(since));
    }
    matches!(
        removal,
        Removal::TwoFactor(_)
            | Removal::Password(Method::Otp, _)
            | Removal::AuthenticatorsExcept(_)
            | Removal::RecoveryCodes(_)
    )
}
