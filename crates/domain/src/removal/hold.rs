//! Decides whether a hold blocks a credential or a right. Every use of one is checked here.

use super::ledger::{self, Item};
use super::{AccessTarget, Removal, bind};
use crate::access::registration::CallerId;
use crate::apply::outcome::Rejection;
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::{ChannelKind, Method};
use crate::auth::migration::Migration;
use crate::auth::revocation::List;
use crate::directory::account::{Account, By};
use crate::directory::change_request::ChangeRequest;
use crate::primitives::digest::Digest;
use crate::sso::role::Role;
use crate::state::State;

/// Something that a person presents, or that a code is sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// A login method's password. For a smartcard, the card too.
    Password(Method),
    /// One authenticator.
    Authenticator(AuthenticatorId),
    /// One passkey, used without the password.
    PasskeyAlone(AuthenticatorId),
    /// The recovery codes.
    RecoveryCodes,
    /// The e-mail address.
    Address,
    /// One key of a machine.
    MachineKey(Digest),
}

/// Iterates over the target's blocked access, with the item that blocks each.
pub fn on<'a>(
    state: &'a State,
    of: &AccessTarget,
) -> impl Iterator<Item = (&'a Item, &'a Removal)> + use<'a> {
    items(state, of).flat_map(|item| item.blocked(state).map(move |removal| (item, removal)))
}

/// Iterates over all that the target's hold covers, even if the target lacks it at the moment.
pub(crate) fn stored<'a>(
    state: &'a State,
    of: &AccessTarget,
) -> impl Iterator<Item = &'a Removal> + use<'a> {
    items(state, of).flat_map(|item| &item.held)
}

fn items<'a>(state: &'a State, of: &AccessTarget) -> impl Iterator<Item = &'a Item> + use<'a> {
    let keys = state.holds.get(of).into_iter().flat_map(|hold| &hold.items);
    keys.filter_map(|(history, number)| ledger::item(state, history, *number))
}

/// Like `on`, for an account and its participant.
pub fn on_account<'a>(
    state: &'a State,
    account: &Account,
) -> impl Iterator<Item = (&'a Item, &'a Removal)> + use<'a> {
    let own = on(state, &AccessTarget::Account(account.id.clone()));
    own.chain(on(
        state,
        &AccessTarget::Participant(account.participant.clone()),
    ))
}

/// Whether a hold blocks exactly this access of the target.
#[must_use]
pub fn blocks(state: &State, of: &AccessTarget, removal: &Removal) -> bool {
    on(state, of).any(|(_, held)| held == removal)
}

/// Whether a hold blocks every login of an account or a participant. Before rules version 6, any
/// hold does.
#[must_use]
pub fn blocks_all(state: &State, of: &AccessTarget) -> bool {
    match state.rules().holds_removals() {
        true => on(state, of).any(|(_, held)| blocks_every_login(state, held)),
        false => state.holds.get(of).is_some(),
    }
}

pub(super) fn blocks_every_login(state: &State, held: &Removal) -> bool {
    matches!(held, Removal::Suspension | Removal::Deletion)
        || matches!(held, Removal::Leaving(date) if date.ends_at <= state.header.clock)
}

/// Whether the caller's registration is on hold.
#[must_use]
pub fn blocks_caller(state: &State, id: &CallerId) -> bool {
    on(state, &AccessTarget::Caller(id.clone())).any(|(_, held)| matches!(held, Removal::Caller(_)))
}

/// Whether the account's role is on hold.
#[must_use]
pub fn blocks_role(state: &State, account: &Account, role: &Role) -> bool {
    let everybody = on(state, &AccessTarget::Application(role.application.clone()));
    let mut all = on_account(state, account).chain(everybody);
    all.any(|(_, held)| matches!(held, Removal::Role(held) if held == role))
}

/// Returns the refusal for a credential that is on hold. Reveal it only to somebody who has proved
/// a factor (S23).
#[must_use]
pub fn refusal(state: &State, account: &Account, used: Credential) -> Option<Rejection> {
    use Credential::{Address, Authenticator, PasskeyAlone, Password, RecoveryCodes};
    let mut all = on_account(state, account);
    let (item, _) = all.find(|(_, held)| match (held, used) {
        (
            Removal::TwoFactor(_) | Removal::Password(Method::Otp, _),
            Password(Method::Otp) | Authenticator(_) | PasskeyAlone(_) | RecoveryCodes,
        )
        | (
            Removal::Card(_) | Removal::Password(Method::Smartcard, _),
            Password(Method::Smartcard),
        )
        | (Removal::RecoveryCodes(_), RecoveryCodes)
        | (Removal::Address(_), Address) => true,
        (Removal::Authenticator(id, _), Authenticator(used) | PasskeyAlone(used))
        | (Removal::PasskeyAlone(id), PasskeyAlone(used)) => *id == used,
        (Removal::MachineKey(id), Credential::MachineKey(used)) => *id == Some(used),
        (Removal::Address(_), Authenticator(used)) => {
            let found = account.otp.as_ref().and_then(|otp| otp.authenticator(used));
            found.is_some_and(|(_, channel)| channel.kind() == ChannelKind::Email)
        }
        _ => false,
    })?;
    Some(Rejection::OnHold(item.change.kind))
}

/// Returns the refusal for a login with this method, whatever the second factor.
pub(crate) fn login_refusal(state: &State, account: &Account, method: Method) -> Option<Rejection> {
    let (now, zone) = (state.header.clock, &state.calendar.zone);
    let service = on(state, &AccessTarget::Service).filter(|_| !account.id.is_canary());
    let mut all = on_account(state, account).chain(service);
    let found = all.find(|(_, held)| match (held, method) {
        (Removal::Suspension | Removal::Deletion, _) => true,
        (Removal::Leaving(date), _) => date.ends_at <= now,
        (Removal::Method(held, switch), _) => *held == method && switch.off(method, now).is_some(),
        (Removal::GoLive(go_live), Method::Smartcard) => {
            let go_live = Some(go_live.clone());
            let migration = Migration {
                go_live,
                ..Migration::default()
            };
            migration.off(method, now, zone).is_some()
        }
        _ => false,
    });
    let found = found.map(|(item, _)| Rejection::OnHold(item.change.kind));
    found.or_else(|| refusal(state, account, Credential::Password(method)))
}

/// Whether a change request is on hold: its maker has lost their access, or it is older than a
/// removal that would have outdated it.
pub(crate) fn blocks_request(state: &State, request: &ChangeRequest) -> bool {
    let maker = match &request.maker {
        By::Account(id) => Some(id),
        By::Operator(_) | By::Policy => None,
    };
    let accounts = maker.into_iter().chain([&request.account]);
    let mut all = accounts.flat_map(|id| on(state, &AccessTarget::Account(id.clone())));
    all.any(|(item, held)| {
        let is_whole = matches!(
            held,
            Removal::Suspension | Removal::Deletion | Removal::WaitingRequests(_)
        );
        let of_maker =
            bind::account(state, &item.change.of).is_some_and(|one| Some(&one.id) == maker);
        is_whole
            && (of_maker && !matches!(held, Removal::WaitingRequests(_))
                || request.made_at <= item.change.at)
    })
}

/// Iterates over the held revocation lists, and whether each blocks all its authority's cards.
pub(crate) fn lists(state: &State) -> impl Iterator<Item = (&List, bool)> {
    on(state, &AccessTarget::Cards).filter_map(|(_, held)| {
        let Removal::Certificates { list, is_truncated } = held else {
            return None;
        };
        Some((&**list, *is_truncated))
    })
}
