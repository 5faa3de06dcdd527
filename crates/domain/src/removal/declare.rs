//! Records exactly what a command removed, within the part of the state that it declares.

use super::{
    AccessTarget, ApplicationRule, PolicyRule, Removal, RemovedAccess, application_rule, bind,
    ledger, legacy,
};
use crate::access::registration::CallerId;
use crate::apply::rules::Rules;
use crate::apply::{Effect, outcome};
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::auth::factor::{ChannelKind, Method};
use crate::auth::migration::{Change, Subject, Switch};
use crate::auth::revocation::List;
use crate::directory::account::{Account, Class};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::ApplicationId;
use crate::sso::role::Role;
use crate::state::State;

/// The part of the state from which a command can remove access.
#[derive(Clone, Copy)]
pub(crate) enum Removes<'a> {
    Nothing,
    /// The accounts that its events name. The handler gives the reason; without one, the change is
    /// routine.
    Accounts,
    /// Like `Accounts`, but a recovery or new recovery codes remove the earlier ones without a reason.
    Authenticators,
    Participant,
    Methods(&'a Change),
    Cards(&'a List),
    Caller(&'a CallerId),
    Grant(Digest),
    Application(&'a ApplicationId),
    Policy,
}

/// Runs a command's handler, and adds what it removed to its audit events.
pub(crate) fn recording(
    state: &mut State,
    removes: Removes<'_>,
    handler: impl FnOnce(&mut State) -> Effect,
) -> Effect {
    let scope = Some(removes)
        .filter(|scope| !matches!(scope, Removes::Nothing) && state.rules().holds_removals());
    // Removals come from comparing the states before and after the handler. They go into the audit
    // record, because that is all that survives if this entry is dropped (I13).
    let before = scope.map(|scope| (scope, Box::new(state.clone())));
    let mut effect = handler(state);
    let is_done = matches!(effect.result, outcome::Result::Done(_));
    for event in &mut effect.events {
        if !state.rules().holds_removals() {
            // Earlier rules give a reason only on a branch.
            event.repeat.take_if(|_| state.header.line == LineId::Main);
        } else if let Some((scope, before)) = before.as_ref().filter(|_| is_done)
            && let Some((of, reason, removals)) = compare(*scope, event, before, state)
        {
            if matches!(event.kind, Kind::PolicySet | Kind::ApplicationRegistered) {
                ledger::replace_settings(state, &of);
            }
            event.repeat = (!removals.is_empty()).then_some(reason);
            // An empty list tells this record from an older one of the same kind.
            if event.repeat.is_some() || legacy::reason(event.kind).is_some() {
                // The address that is lost is not the current one, but an earlier one.
                let is_earlier = removals == [Removal::Address(None)];
                let email = bind::account(state, &of).and_then(|one| one.email.as_ref());
                let at = email.filter(|_| is_earlier).map(|one| one.since.minus(1));
                event.removed = Some(RemovedAccess { of, removals, at });
            }
        }
    }
    if let Some((Removes::Accounts | Removes::Authenticators, before)) = &before {
        for event in effect.events.iter().filter(|_| is_done) {
            super::lasting::record_event(state, before, event);
        }
    }
    if before.is_some() && state.rules().declares_by_effect() {
        let removed = effect.events.iter().filter_map(|one| one.removed.as_ref());
        let suspended = removed.filter(|one| one.removals.contains(&Removal::Suspension));
        ledger::end_set_ups(state, &suspended.map(|one| one.of.clone()).collect());
    }
    effect
}

/// Returns who lost access in this event, why, and what.
fn compare(
    scope: Removes<'_>,
    event: &Event,
    before: &State,
    after: &State,
) -> Option<(AccessTarget, RepeatReason, Vec<Removal>)> {
    use RepeatReason as Reason;
    Some(match (scope, event.kind) {
        (Removes::Accounts | Removes::Authenticators, kind) if kind != Kind::ActUnreviewed => {
            let id = event.account.as_ref()?;
            let accounts = (before.account(id)?, after.account(id)?);
            let (reason, removals) = from_account(after.rules(), scope, event, accounts);
            (AccessTarget::Account(id.clone()), reason, removals)
        }
        (Removes::Participant, Kind::ParticipantSuspended) => {
            let of = AccessTarget::Participant(event.participant.clone()?);
            (of, Reason::ParticipantSuspension, vec![Removal::Suspension])
        }
        (Removes::Participant, Kind::ParticipantDeleted) => {
            let of = AccessTarget::Participant(event.participant.clone()?);
            (of, Reason::ParticipantDeletion, vec![Removal::Deletion])
        }
        (Removes::Methods(Change::Switch { of, method, switch }), Kind::MethodsSet) => {
            let of = match of {
                Subject::Service => AccessTarget::Service,
                Subject::Participant(id) => AccessTarget::Participant(id.clone()),
            };
            let removal = Removal::Method(*method, switch.to_stored(after.header.clock));
            let removal = (*switch != Switch::On).then_some(removal);
            (of, Reason::MethodDisabled, Vec::from_iter(removal))
        }
        (Removes::Methods(_), Kind::GoLiveSet) => {
            let approved = after
                .migration
                .go_live
                .clone()
                .filter(|one| one.approval.is_some());
            let removals = Vec::from_iter(approved.map(Removal::GoLive));
            (AccessTarget::Service, Reason::MethodDisabled, removals)
        }
        (Removes::Cards(list), Kind::RevocationListSet) => {
            let added = Removal::certificates(list, list.counterpart(before));
            // A branch's list is always an item, so that its later expiry can be repeated too.
            let is_renewal = after.header.line == LineId::Main
                && matches!(&added, Removal::Certificates { list, .. } if list.serials.is_empty());
            let removals = Vec::from_iter((!is_renewal).then(|| added.for_audit()));
            (AccessTarget::Cards, Reason::RevocationList, removals)
        }
        (Removes::Caller(id), Kind::CallerRetired | Kind::CallerRegistered) => {
            let new = after.registrations.get(id)?;
            let old = before
                .registrations
                .get(id)
                .filter(|old| old.retired.is_none());
            let old = old.unwrap_or(new);
            let is_ended = new.retired.is_some() || new.key != old.key || (new.drill && !old.drill);
            let is_ended =
                is_ended || (after.rules().limits_scripts() && new.limited && !old.limited);
            let portals = super::dropped(&old.portals, &new.portals).map(Removal::Portal);
            let key = is_ended.then_some(Removal::Caller(Some(old.key)));
            let reason = match new.retired {
                Some(_) => Reason::CallerRetirement,
                None => Reason::CallerReplacement,
            };
            (
                AccessTarget::Caller(id.clone()),
                reason,
                portals.chain(key).collect(),
            )
        }
        (Removes::Grant(id), Kind::ScriptGrantWithdrawn) => (
            AccessTarget::Grant(id),
            Reason::GrantWithdrawal,
            vec![Removal::Grant],
        ),
        (Removes::Application(id), Kind::ClientRetired) => {
            let client = Removal::Client(before.sso.application(id).map(bind::client_digest));
            (
                AccessTarget::Application(id.clone()),
                Reason::ClientRetirement,
                vec![client],
            )
        }
        (Removes::Application(id), Kind::SecretOverlapEnded) => {
            let old = before.sso.application(id)?.old_secret?;
            (
                AccessTarget::Application(id.clone()),
                Reason::ApplicationRestriction,
                vec![Removal::SecretOverlap(bind::secret_digest(Some(old.hash)))],
            )
        }
        (Removes::Application(id), Kind::ApplicationRegistered) => {
            let removals = from_application(id, before, after).unwrap_or_default();
            (
                AccessTarget::Application(id.clone()),
                Reason::ApplicationRestriction,
                removals,
            )
        }
        (Removes::Policy, Kind::PolicySet) => {
            let rules = PolicyRule::between(&before.policy, &after.policy);
            let removals = rules.into_iter().map(Removal::Policy).collect();
            (AccessTarget::Service, Reason::PolicyRestriction, removals)
        }
        // The command's other events record approvals and reviews.
        _ => return None,
    })
}

fn from_application(id: &ApplicationId, before: &State, after: &State) -> Option<Vec<Removal>> {
    let (old, new) = (
        application_rule::settings(before, id)?,
        after.sso.application(id)?,
    );
    let rules = ApplicationRule::between(&old, &new.settings);
    let mut removals: Vec<_> = rules.into_iter().map(Removal::Application).collect();
    removals.extend(old.roles.difference(&new.settings.roles).map(|name| {
        Removal::Role(Role {
            application: id.clone(),
            name: name.clone(),
        })
    }));
    let replaced = before.sso.application(id);
    let replaced = replaced.filter(|old| old.secret.is_some() && old.secret != new.secret);
    removals.extend(replaced.map(|old| Removal::ClientSecret(Some(bind::client_digest(old)))));
    Some(removals)
}

fn from_account(
    rules: Rules,
    scope: Removes<'_>,
    event: &Event,
    (before, after): (&Account, &Account),
) -> (RepeatReason, Vec<Removal>) {
    use RepeatReason as Reason;
    let authenticators = |account: &Account| -> Vec<_> {
        let all = account.otp.iter().flat_map(|otp| otp.authenticators());
        all.map(|(label, channel)| (label.id, channel.kind()))
            .collect()
    };
    let codes = |account: &Account| account.otp.as_ref()?.inventory.recovery.clone();
    let number = |account: &Account| account.card.as_ref().map(|card| card.number.clone());
    let password =
        |method| Removal::Password(method, before.password(method).map(|one| one.set_at));
    let (had, kept) = (authenticators(before), authenticators(after));
    let lost: Vec<_> = super::dropped(&had, &kept)
        .map(|(id, kind)| Removal::Authenticator(id, kind))
        .collect();
    let voided = codes(before).filter(|old| Some(old) != codes(after).as_ref());
    let voided = voided.map(|old| Removal::RecoveryCodes(old.created_at));
    let is_own = matches!(scope, Removes::Authenticators);
    let reason = match event.repeat {
        Some(reason) => reason,
        None if event.kind == Kind::CardRegistered && before.card.is_some() => {
            Reason::CardReplacement
        }
        // A recovery replaces the lost authenticators.
        None if is_own && event.kind == Kind::ChannelReplaced && !lost.is_empty() => {
            Reason::AuthenticatorRemoval
        }
        None => {
            return (
                Reason::RecoveryCodesVoided,
                Vec::from_iter(voided.filter(|_| is_own)),
            );
        }
    };
    let method = event.method.unwrap_or(Method::Otp);
    let two_factor = Removal::TwoFactor(before.otp.as_ref().map(|otp| otp.initiated_at));
    // A routine replacement in the same dropped history may have hidden a stolen authenticator.
    let earlier = Removal::AuthenticatorsExcept(kept.iter().map(|(id, _)| *id).collect());
    let keys = before.machine_keys().iter();
    let keys = keys.map(|key| Removal::MachineKey(Some(key.id)));
    let removals = match (reason, &event.facts) {
        (Reason::MachineKeyRemoval, Some(Facts::MachineKey { id })) => {
            vec![Removal::MachineKey(Some(*id))]
        }
        // Another line may have keys that this one lacks.
        (Reason::Theft, _) if before.class == Class::Machine => {
            [Removal::Suspension, Removal::MachineKey(None)]
                .into_iter()
                .chain(keys)
                .chain(after.taken_at.map(Removal::WaitingRequests))
                .collect()
        }
        (Reason::Suspension, _) => vec![Removal::Suspension],
        (Reason::RoleRemoval, Some(Facts::Role(role))) => vec![Removal::Role(role.clone())],
        (Reason::MethodDisabled, _) => vec![Removal::Method(method, after.methods.get(method))],
        (Reason::LeavingDate, _) => Vec::from_iter(after.leaving.clone().map(Removal::Leaving)),
        (Reason::Deletion, _) => [Removal::Deletion].into_iter().chain(keys).collect(),
        (Reason::OtpRevocation, _) => vec![two_factor],
        (Reason::EmailCompromised, _) => {
            let replaced = before.email.as_ref();
            let is_kept = rules.declares_by_effect() && replaced == after.email.as_ref();
            let since = replaced.filter(|_| !is_kept).map(|email| email.since);
            vec![Removal::Address(since)]
        }
        (Reason::CardReplacement, _) if number(before) == number(after) => {
            vec![password(Method::Smartcard)]
        }
        (Reason::CardRevocation | Reason::CardReplacement, _) => {
            vec![Removal::Card(number(before))]
        }
        (Reason::PasswordCompromised | Reason::PasswordReset, _) => {
            // A hold on the 2FA password blocks the passkeys too; one on the card's does not.
            let otp = after.otp.iter().filter(|_| method == Method::Smartcard);
            let unconfirmed = otp
                .flat_map(|otp| otp.passkeys())
                .filter(|(_, passkey)| !passkey.verifies_user);
            let alone = unconfirmed.map(|(id, _)| Removal::PasskeyAlone(id));
            [password(method)]
                .into_iter()
                .chain(voided)
                .chain(alone)
                .collect()
        }
        (Reason::AuthenticatorRemoval, Some(Facts::Authenticator { id, kind, .. })) => {
            // A set-up replaces every authenticator, and a replacement all but the passkeys. So only
            // the oldest of those can have predecessors, which another line may still have.
            let is_rival = |other| *kind == ChannelKind::Passkey || other != ChannelKind::Passkey;
            let is_oldest = !kept
                .iter()
                .any(|(other, kind)| other < id && is_rival(*kind));
            let chain = (is_oldest && rules.declares_by_effect()).then_some(earlier);
            [Removal::Authenticator(*id, *kind)]
                .into_iter()
                .chain(chain)
                .collect()
        }
        (Reason::AuthenticatorRemoval | Reason::ChannelCompromised | Reason::ChannelReset, _) => {
            lost.into_iter().chain([earlier]).chain(voided).collect()
        }
        (Reason::Theft, _) => {
            let card = number(before).map(|number| Removal::Card(Some(number)));
            let requests = after.taken_at.map(Removal::WaitingRequests);
            [Removal::Suspension, two_factor]
                .into_iter()
                .chain(card)
                .chain(requests)
                .collect()
        }
        _ => vec![Removal::Unknown(event.kind)],
    };

    (reason, removals)
}
