//! Finds the credentials and rights on this line that a dropped removal covers.
//!
//! A removal covers the credential that it names, and that credential's predecessors: a thief may
//! have changed the stolen password before it was reset, and that change was dropped too.

use super::{AccessTarget, MustRepeat, Removal, application_rule, legacy};
use crate::audit::RepeatReason;
use crate::audit::help_desk::{self, right};
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::authenticator::recovery::RecoveryCodes;
use crate::auth::factor::{ChannelKind, Method};
use crate::auth::migration::Switch;
use crate::directory::account::Account;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::time::UnixMs;
use crate::sso::application::Application;
use crate::state::State;

/// Whether this line has nothing left of the access that the item removed.
#[must_use]
pub(super) fn is_gone(state: &State, item: &MustRepeat) -> bool {
    let bound = bind(state, item);
    !bound.iter().any(|one| is_present(state, &item.of, one))
}

/// Restates the item's removals in terms of this line's own credentials.
pub(super) fn bind(state: &State, item: &MustRepeat) -> Vec<Removal> {
    let mut bound = Vec::new();
    if item.has_namesake(state) {
        return bound;
    }
    // From rules version 6, these changes void the recovery codes. The record names none if a
    // routine reset in the same dropped history had already deleted them.
    let voids_codes = !item.removals.is_empty()
        && matches!(
            item.kind,
            RepeatReason::PasswordCompromised
                | RepeatReason::PasswordReset
                | RepeatReason::ChannelReset
        );
    let codes = voids_codes.then_some(Removal::RecoveryCodes(item.at));
    for removal in legacy::removals(item).into_iter().chain(codes) {
        for own in counterparts(state, item, removal).unwrap_or_default() {
            // These stay bound although they have no effect now: a resume, or the waiver of another
            // item, must not lift them.
            let stays = own.is_rule() || matches!(own, Removal::Suspension | Removal::Leaving(_));
            if (stays || is_present(state, &item.of, &own)) && !bound.contains(&own) {
                bound.push(own);
            }
        }
    }
    if state.rules().keeps_lasting_removals() {
        let mut imported = super::lasting::import::brought_back(state, item);
        imported.retain(|one| !bound.contains(one));
        bound.extend(imported);
    }
    bound
}

/// If the item removed one authenticator together with those that it had replaced, returns its id.
fn successor(item: &MustRepeat) -> Option<AuthenticatorId> {
    let [
        Removal::Authenticator(id, _),
        Removal::AuthenticatorsExcept(_),
    ] = item.removals[..]
    else {
        return None;
    };
    (item.kind == RepeatReason::AuthenticatorRemoval).then_some(id)
}

/// Returns what the item removed on its own line, without an authenticator's predecessors.
pub(crate) fn named(item: &MustRepeat) -> Vec<Removal> {
    let mut all = legacy::removals(item);
    if successor(item).is_some() {
        all.pop();
    }
    all
}

/// Whether a credential that was set at this time existed when the item's change was made.
pub(super) fn is_older(state: &State, item: &MustRepeat, set_at: UnixMs) -> bool {
    // A time ahead of the clock dates from before a clock repair.
    set_at <= item.at || set_at > state.header.clock
}

fn counterparts(state: &State, item: &MustRepeat, removal: Removal) -> Option<Vec<Removal>> {
    let is_older = |own| is_older(state, item, own);
    let covered = |own, named| (is_older(own) || Some(own) == named).then_some(own);
    let account = account(state, &item.of);
    let otp = account.and_then(|account| account.otp.as_deref());
    let authenticators = |is_covered: &dyn Fn(_, _, bool) -> bool| {
        let all = otp?.authenticators().filter_map(|(label, channel)| {
            is_covered(label.id, channel.kind(), is_older(label.created_at))
                .then_some(Removal::Authenticator(label.id, channel.kind()))
        });
        Some(all.collect())
    };
    let client = |id, named: Option<Digest>| {
        let known = state.sso.application(id)?;
        let own = client_digest(known);
        (is_older(known.since) || named.is_none_or(|named| named == own)).then_some(Some(own))
    };
    Some(vec![match (removal, &item.of) {
        (Removal::TwoFactor(at), _) => Removal::TwoFactor(Some(covered(otp?.initiated_at, at)?)),
        // This line has only the routine reset, after which nobody confirms the passkeys.
        (Removal::Password(Method::Otp, _), _)
            if state.rules().declares_by_effect() && account?.password(Method::Otp).is_none() =>
        {
            let older = otp?.authenticators();
            let older = older.filter(|(label, _)| is_older(label.created_at));
            return Some(
                older
                    .map(|(label, _)| Removal::PasskeyAlone(label.id))
                    .collect(),
            );
        }
        (Removal::Password(method, at), _) => Removal::Password(
            method,
            Some(covered(account?.password(method)?.set_at, at)?),
        ),
        (Removal::Address(at), _) => {
            Removal::Address(Some(covered(account?.email.as_ref()?.since, at)?))
        }
        (Removal::RecoveryCodes(at), _) => {
            Removal::RecoveryCodes(covered(codes(state, account?)?.created_at, Some(at))?)
        }
        (Removal::AuthenticatorsExcept(kept), _) => {
            // Ids rise with time.
            let last = successor(item).filter(|_| state.rules().declares_by_effect());
            // On a line that has the authenticator itself, it replaced none of the others.
            if last.is_some_and(|id| otp.is_some_and(|otp| otp.authenticator(id).is_some())) {
                return None;
            }
            return authenticators(&|id, _, is_older| {
                is_older && !kept.contains(&id) && last.is_none_or(|last| id < last)
            });
        }
        // The mailbox is the same under any id.
        (Removal::Authenticator(named, ChannelKind::Email), _) => {
            return authenticators(&|id, kind, is_older| {
                id == named || (is_older && kind == ChannelKind::Email)
            });
        }
        // It took effect at once, on a line whose clock was ahead.
        (Removal::Method(method, Switch::OffFrom(at)), _)
            if state.rules().judges_switches_by_effect() && at <= item.at =>
        {
            Removal::Method(method, Switch::OffFrom(at.min(state.header.clock)))
        }
        (Removal::MachineKey(None), _) => {
            let older = account?
                .machine_keys()
                .iter()
                .filter(|key| is_older(key.added_at));
            return Some(older.map(|key| Removal::MachineKey(Some(key.id))).collect());
        }
        (Removal::Card(named), _) => {
            let card = account?.card.as_ref()?;
            let is_same = named.is_none_or(|number| number == card.number);
            (is_same || is_older(card.password.set_at))
                .then(|| Removal::Card(Some(card.number.clone())))?
        }
        (Removal::Caller(named), AccessTarget::Caller(id)) => {
            let known = state.registrations.get(id)?;
            // A restore registers the backup's callers again, with new keys and without approvals.
            let is_limited = state.rules().restores_restrictions()
                && crate::access::registration::restore::lacks_drill_limit(state, item);
            let is_retired = (item.kind == RepeatReason::CallerRetirement || is_limited)
                && (is_older(known.since) || known.approvals.is_empty());
            (is_retired || named == Some(known.key)).then_some(Removal::Caller(Some(known.key)))?
        }
        (Removal::CallerExcept(kept), AccessTarget::Caller(id)) => {
            let known = state.registrations.get(id)?;
            (known.key != kept && is_older(known.since))
                .then_some(Removal::Caller(Some(known.key)))?
        }
        // This line has replaced the secret since, but may have kept it for an overlap.
        (Removal::Client(named) | Removal::ClientSecret(named), AccessTarget::Application(id))
            if client(id, named).is_none() =>
        {
            let old = state.sso.application(id)?.old_secret?;
            let own = secret_digest(Some(old.hash));
            (is_older(old.since) || named == Some(own)).then_some(Removal::SecretOverlap(own))?
        }
        (Removal::Client(named), AccessTarget::Application(id)) => {
            Removal::Client(client(id, named)?)
        }
        (Removal::ClientSecret(named), AccessTarget::Application(id)) => {
            Removal::ClientSecret(client(id, named)?)
        }
        (same, _) => same,
    }])
}

/// Whether this line still has exactly this credential or right. `removal` comes from `bind`.
pub(super) fn is_present(state: &State, of: &AccessTarget, removal: &Removal) -> bool {
    find(state, of, removal).unwrap_or(false)
}

fn find(state: &State, of: &AccessTarget, removal: &Removal) -> Option<bool> {
    let now = state.header.clock;
    let account = account(state, of);
    let otp = account.and_then(|account| account.otp.as_deref());
    let caller = |id| {
        state
            .registrations
            .get(id)
            .filter(|known| known.retired.is_none())
    };
    let client = |id| {
        state
            .sso
            .application(id)
            .filter(|known| known.retired.is_none())
    };
    Some(match (removal, of) {
        (Removal::Suspension, AccessTarget::Participant(id)) => state.firm(id)?.active(),
        (Removal::Deletion, AccessTarget::Participant(id)) => state.firm(id).is_some(),
        (Removal::Suspension, _) => account?.active(),
        (Removal::Leaving(date), _) => date.is_stricter_for(account?),
        (Removal::Deletion, _) => account.is_some(),
        (Removal::TwoFactor(at), _) => Some(otp?.initiated_at) == *at,
        (Removal::Password(method, at), _) => Some(account?.password(*method)?.set_at) == *at,
        (Removal::Authenticator(id, _), _) => otp?.authenticator(*id).is_some(),
        (Removal::PasskeyAlone(id), _) => otp?.authenticator(*id)?.1.passkey()?.verifies_user,
        (Removal::RecoveryCodes(at), _) => codes(state, account?)?.created_at == *at,
        (Removal::Card(number), _) => Some(&account?.card.as_ref()?.number) == number.as_ref(),
        (Removal::MachineKey(id), _) => account?.machine_key((*id)?).is_some(),
        (Removal::Address(at), _) => Some(account?.email.as_ref()?.since) == *at,
        (Removal::WaitingRequests(at), _) => {
            super::repeat::waiting(state, of, *at).next().is_some()
        }
        (Removal::Role(role), AccessTarget::Application(id)) => state
            .sso
            .application(id)?
            .settings
            .roles
            .contains(&role.name),
        (Removal::Role(role), _) if right::is_right(state, role) => right::has(state, account?),
        // Taking this role away would make its holder an administrator.
        (Removal::Role(role), _)
            if state.rules().declares_by_effect() && help_desk::is_role(state, role) =>
        {
            false
        }
        (Removal::Role(role), _) => account?.roles.contains(role),
        (Removal::Method(method, removed), _) => {
            let own = switch(state, of, *method)?;
            stricter(own, *removed, now) != own
        }
        (Removal::GoLive(removed), _) => {
            let own = state.migration.go_live.as_ref();
            own.is_none_or(|own| own.approval.is_none() || own.date > removed.date)
        }
        (Removal::Certificates { list, .. }, _) => list
            .counterpart(state)
            .is_none_or(|own| list.is_newer_than(own)),
        (Removal::Caller(key), AccessTarget::Caller(id)) => Some(caller(id)?.key) == *key,
        (Removal::Portal(portal), AccessTarget::Caller(id)) => caller(id)?.portals.contains(portal),
        (Removal::Client(digest), AccessTarget::Application(id)) => {
            client(id)?.settings.client.is_some() && Some(client_digest(client(id)?)) == *digest
        }
        (Removal::ClientSecret(digest), AccessTarget::Application(id)) => {
            client(id)?.secret.is_some() && Some(client_digest(client(id)?)) == *digest
        }
        (Removal::SecretOverlap(digest), AccessTarget::Application(id)) => {
            secret_digest(Some(client(id)?.overlap(now)?.hash)) == *digest
        }
        (Removal::Grant, AccessTarget::Grant(id)) => state.grants.get(id, now)?.withdrawn.is_none(),
        (Removal::Policy(_), _)
        | (Removal::Unknown(_), AccessTarget::Service | AccessTarget::Cards) => true,
        (Removal::Application(_) | Removal::Unknown(_), AccessTarget::Application(id)) => {
            application_rule::settings(state, id).is_some()
        }
        (Removal::Unknown(_), AccessTarget::Caller(id)) => caller(id).is_some(),
        (Removal::Unknown(_), AccessTarget::Participant(id)) => state.firm(id).is_some(),
        (Removal::Unknown(_), _) => account.is_some(),
        (Removal::Key(id), _) => super::key::is_present(state, of, *id),
        // A hold never blocks a node.
        (Removal::Node(_), _) => false,
        // `bind` replaces the first two, and the others do not fit their target.
        (
            Removal::AuthenticatorsExcept(_)
            | Removal::CallerExcept(_)
            | Removal::Caller(_)
            | Removal::Portal(_)
            | Removal::Client(_)
            | Removal::ClientSecret(_)
            | Removal::SecretOverlap(_)
            | Removal::Grant
            | Removal::Application(_),
            _,
        ) => false,
    })
}

/// Returns the target's account, unless it is deleted.
pub(super) fn account<'a>(state: &'a State, of: &AccessTarget) -> Option<&'a Account> {
    let AccessTarget::Account(id) = of else {
        return None;
    };
    state.account(id).filter(|one| !state.is_deleted(one))
}

pub(super) fn codes<'a>(state: &State, account: &'a Account) -> Option<&'a RecoveryCodes> {
    let codes = account.otp.as_ref()?.inventory.recovery.as_ref();
    codes.filter(|codes| !codes.is_void(state))
}

/// Identifies a client by its secret. Without one, the digest never changes.
pub(super) fn client_digest(known: &Application) -> Digest {
    secret_digest(known.secret)
}

pub(super) fn secret_digest(hash: Option<Digest>) -> Digest {
    Digest::of("tidemark removed client", &[&encoding::encode(&hash)])
}

fn switch(state: &State, of: &AccessTarget, method: Method) -> Option<Switch> {
    if let AccessTarget::Participant(id) = of {
        state.firm(id)?;
        return Some(
            state
                .terms(id)
                .map_or(Switch::On, |terms| terms.methods.get(method)),
        );
    }
    match *of == AccessTarget::Service {
        true => Some(state.migration.otp),
        false => Some(account(state, of)?.methods.get(method)),
    }
}

/// Returns a switch that is off, from `now` on, whenever either of the two is.
pub(crate) fn stricter(own: Switch, removed: Switch, now: UnixMs) -> Switch {
    let is_on = |switch: Switch| switch.already_equals(Switch::On, now);
    match (own, removed) {
        _ if is_on(removed) || own.already_equals(Switch::Off, now) => own,
        _ if is_on(own) => removed,
        (Switch::OffFrom(one), Switch::OffFrom(other)) => Switch::OffFrom(one.min(other)),
        (Switch::OnFrom(one), Switch::OnFrom(other)) => Switch::OnFrom(one.max(other)),
        _ => Switch::OffFrom(now),
    }
}
