//! Repeats a removal on the main line. A repeat only removes: it copies no secret or address.

use super::ledger::{self, Baseline, Cause, HoldRelease, Item};
use super::{AccessTarget, REPEATED, Removal, Reply, bind, lasting};
use crate::access::registration::Retired;
use crate::apply::planted::{self, Fault};
use crate::audit::help_desk::right;
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::auth::factor::{Channel, Method};
use crate::auth::migration::{Migration, ParticipantTerms};
use crate::auth::refused_passwords;
use crate::directory::account::lost::{self, Resettable};
use crate::directory::account::suspension::{self, Suspension, SuspensionCause};
use crate::directory::account::{Account, By, Status};
use crate::directory::change_request::{self, ChangeRequest, Decision};
use crate::directory::notice::forgotten;
use crate::primitives::id::{AccountId, OperatorId};
use crate::primitives::time::UnixMs;
use crate::sso::application;
use crate::state::{Digested, State};

/// Removes what the item blocks, and answers it. Returns one audit event for each removal.
///
/// The hold has already ended the logins. It stays on whatever takes two people, or a new
/// revocation list, to remove.
pub(super) fn repeat(
    state: &mut State,
    release: &mut HoldRelease,
    by: &OperatorId,
    item: Item,
) -> Vec<Event> {
    let of = &item.change.of;
    if planted::is(Fault::RepeatSkipsSuspended)
        && bind::account(state, of).is_some_and(|account| !account.active())
    {
        release.answer(state, item, Reply::Repeated, Vec::new());
        return Vec::new();
    }
    let source = match ledger::history(state, &item.history).map(|one| one.cause) {
        Some(Cause::Promotion { .. }) => "promotion",
        Some(Cause::Restore) => "restore",
        Some(Cause::Branch | Cause::MainLine) | None => "branch",
    };
    let reason = format!("{REPEATED} {source}: {}", item.change.describe());
    let retired = Retired {
        at: state.header.clock,
        by: by.clone(),
        reason,
    };
    let mut events = Vec::new();
    for held in &item.held {
        // Only a staff role takes this right away, and granting that takes two operators.
        if matches!(held, Removal::Role(role) if right::is_right(state, role)) {
            continue;
        }
        let removal = substitute(state, &item, held);
        // Skip what is gone already. A substitute must not hit a credential that was set up after
        // the held one was removed.
        if !bind::is_present(state, of, held) || !bind::is_present(state, of, &removal) {
            continue;
        }
        let kind = match (&removal, bind::account(state, of).cloned()) {
            (Removal::WaitingRequests(until), _) => {
                Some(reject_waiting(state, of, *until, &retired))
            }
            (_, Some(account)) => from_account(state, account, &removal, &retired),
            (_, None) => from_other(state, of, &removal, &retired),
        };
        let Some(kind) = kind else { continue };
        if let (Kind::OtpRevoked, AccessTarget::Account(id)) = (kind, of) {
            forgotten::explain_revocation(state, id, &item.history);
        }
        let mut event = item
            .event(state, kind, vec![removal.clone()])
            .because(&retired.reason);
        match (removal, of) {
            (Removal::Role(role), _) => event.facts = Some(Facts::Role(role)),
            (Removal::Leaving(date), _) => event.facts = Some(Facts::LeavingDate(Some(date))),
            (Removal::Authenticator(id, kind), _) => {
                event.facts = Some(Facts::Authenticator {
                    id,
                    kind,
                    refusal: None,
                })
            }
            // Verifiers before release 0.6.0 read a retired caller's name from the start of the text.
            (_, AccessTarget::Caller(id)) => {
                event = event.detail(format!("{id}: {}", retired.reason));
                let holder = id.to_string();
                event.facts =
                    (kind == Kind::CallerRetired).then_some(Facts::CallerRetirement { holder });
            }
            (Removal::MachineKey(Some(id)), _) => event.facts = Some(Facts::MachineKey { id }),
            (Removal::TwoFactor(_), _) => event.facts = Some(Facts::Revocation { is_repeat: true }),
            _ => {}
        }
        events.push(event.by(By::Operator(by.clone())));
    }
    record_suspension(state, &item, &retired, &events);
    // Whatever the steps above could not remove stays blocked after the answer (I13). Rules are
    // left out, because they are part of the settings now.
    let lasting = item
        .blocked(state)
        .filter(|one| !one.is_rule())
        .cloned()
        .collect();
    release.answer(state, item, Reply::Repeated, lasting);
    events
}

/// Records why the item's account is suspended. A theft counts even if it was suspended already.
fn record_suspension(state: &mut State, item: &Item, repeat: &Retired, events: &[Event]) {
    let by = By::Operator(repeat.by.clone());
    let has_suspended = events.iter().any(|one| one.kind == Kind::AccountSuspended);
    let repeated = || Suspension::new(SuspensionCause::Repeat, repeat.at, &by, "");
    let why = Suspension::from_theft(&item.change, &by).or_else(|| has_suspended.then(repeated));
    let account = bind::account(state, &item.change.of)
        .filter(|one| !one.deleted() && !item.change.has_namesake(state))
        .filter(|_| state.rules().keeps_suspension_reasons());
    if let Some((why, mut account)) = why.zip(account.cloned()) {
        suspension::record(state, &mut account, why);
        state.put_account(account);
    }
}

/// Returns the removal that one operator makes in place of a change that took two people, or that
/// set a new credential.
fn substitute(state: &State, item: &Item, held: &Removal) -> Removal {
    match (held, item.change.kind) {
        (Removal::Deletion | Removal::Address(_) | Removal::Password(Method::Smartcard, _), _) => {
            Removal::Suspension
        }
        (Removal::Password(Method::Otp, _), _)
        | (
            Removal::Authenticator(..),
            RepeatReason::ChannelCompromised | RepeatReason::ChannelReset,
        ) => {
            let otp = bind::account(state, &item.change.of).and_then(|one| one.otp.as_ref());
            Removal::TwoFactor(otp.map(|otp| otp.initiated_at))
        }
        _ => held.clone(),
    }
}

/// Iterates over the open requests by or about the account that were made up to `at`.
pub(super) fn waiting<'a>(
    state: &'a State,
    of: &'a AccessTarget,
    at: UnixMs,
) -> impl Iterator<Item = &'a ChangeRequest> {
    let (now, requests) = (state.header.clock, &state.change_requests);
    let account = bind::account(state, of);
    let own = account.map(|one| requests.of_participant(&one.participant, now));
    // The request to create the account may wait at any participant.
    let any = account.is_none().then(|| requests.iter());
    let is_target = move |id: &AccountId| matches!(of, AccessTarget::Account(own) if own == id);
    let all = own.into_iter().flatten().chain(any.into_iter().flatten());
    all.filter(move |one| {
        let is_maker = matches!(&one.maker, By::Account(id) if is_target(id));
        one.open(now) && one.made_at <= at && (is_maker || is_target(&one.account))
    })
}

pub(crate) fn reject_waiting(
    state: &mut State,
    of: &AccessTarget,
    until: UnixMs,
    repeat: &Retired,
) -> Kind {
    for mut request in waiting(state, of, until).cloned().collect::<Vec<_>>() {
        let (reason, by) = (repeat.reason.clone(), By::Operator(repeat.by.clone()));
        request.decided = Some((Decision::Rejected { reason }, by, repeat.at));
        state.change_requests.set(request);
    }
    Kind::RemovalRepeated
}

/// Takes one credential or right from an account. Returns the kind of that change.
pub(crate) fn remove_from(
    account: &mut Account,
    removal: &Removal,
    at: UnixMs,
    by: By,
) -> Option<Kind> {
    Some(match (removal, &mut account.otp) {
        (Removal::Suspension, _) => {
            account.status = Status::Suspended { at, by };
            Kind::AccountSuspended
        }
        (Removal::Leaving(date), _) => {
            if date.is_stricter_for(account) {
                account.leaving = Some(date.clone());
            }
            Kind::LeavingDateSet
        }
        (Removal::TwoFactor(_), _) => {
            account.revoke_otp();
            Kind::OtpRevoked
        }
        (Removal::Authenticator(id, _), Some(otp)) => {
            otp.edit(|all| all.retain(|one| one.label.id != *id));
            Kind::AuthenticatorRemoved
        }
        (Removal::RecoveryCodes(_), Some(otp)) => {
            otp.inventory.recovery = None;
            Kind::RemovalRepeated
        }
        (Removal::MachineKey(Some(id)), _) => {
            crate::machine::key::take(account, *id);
            Kind::MachineKeyRemoved
        }
        (Removal::MachineKey(None), _) => {
            account.keys = None;
            Kind::MachineKeyRemoved
        }
        (Removal::Card(_), _) => {
            account.card = None;
            account.attempts.remove(&Method::Smartcard);
            Kind::CardRevoked
        }
        (Removal::Method(method, switch), _) => {
            let stricter = bind::stricter(account.methods.get(*method), *switch, at);
            account.methods.set(*method, stricter);
            Kind::MethodsSet
        }
        (Removal::Role(role), _) => {
            account.roles.remove(role);
            Kind::RoleRemoved
        }
        (Removal::PasskeyAlone(id), Some(otp)) => {
            otp.edit(|all| {
                for one in all.iter_mut().filter(|one| one.label.id == *id) {
                    if let Channel::Passkey(passkey) = &mut one.channel {
                        passkey.verifies_user = false;
                    }
                }
            });
            Kind::RemovalRepeated
        }
        _ => return None,
    })
}

fn from_account(
    state: &mut State,
    mut account: Account,
    removal: &Removal,
    repeat: &Retired,
) -> Option<Kind> {
    let (at, by) = (repeat.at, By::Operator(repeat.by.clone()));
    let (former, reported) = (
        account.clone(),
        lasting::reported_passwords(state, &account),
    );
    let kind = remove_from(&mut account, removal, at, by)?;
    refused_passwords::keep_ended(&former, &mut account, &reported);
    if let Removal::Role(role) = removal {
        change_request::outdate_grants(state, at, &account, role);
    } else if kind != Kind::MachineKeyRemoved {
        account.taken_at = Some(at);
    }
    if kind == Kind::OtpRevoked {
        lost::note(state, &mut account, &Resettable::TWO_FACTOR, true);
    }
    // A substitute removes more than the hold blocked.
    if matches!(kind, Kind::AccountSuspended | Kind::OtpRevoked) {
        state.short_lived.tokens.end_for_account(&account.id);
    }
    state.put_account(account);
    Some(kind)
}

fn from_other(
    state: &mut State,
    of: &AccessTarget,
    removal: &Removal,
    repeat: &Retired,
) -> Option<Kind> {
    let (at, mut migration) = (repeat.at, Migration::clone(&state.migration));
    match (removal, of) {
        (Removal::Suspension, AccessTarget::Participant(id)) => {
            let mut firm = state.firm(id)?.clone();
            let by = By::Operator(repeat.by.clone());
            firm.status = Status::Suspended { at, by };
            firm.endings = firm.endings.saturating_add(1);
            state.put_participant(firm);
            return Some(Kind::ParticipantSuspended);
        }
        (Removal::Method(method, switch), AccessTarget::Participant(id)) => {
            let terms = state.terms(id).cloned();
            let mut terms = terms.unwrap_or_else(|| ParticipantTerms::new(id.clone()));
            let stricter = bind::stricter(terms.methods.get(*method), *switch, at);
            terms.methods.set(*method, stricter);
            state.terms.set(terms);
        }
        (Removal::Method(_, switch), AccessTarget::Service) => {
            migration.otp = bind::stricter(migration.otp, *switch, at);
        }
        (Removal::GoLive(go_live), _) => migration.go_live = Some(go_live.clone()),
        (Removal::Caller(_), AccessTarget::Caller(id)) => {
            crate::access::registration::set_retired(state, id, repeat.clone());
            return Some(Kind::CallerRetired);
        }
        (Removal::Portal(portal), AccessTarget::Caller(id)) => {
            state
                .registrations
                .change(id, |known| known.portals.retain(|one| one != portal));
        }
        (Removal::Key(id), _) => return super::key::repeat(state, *id),
        (Removal::Grant, AccessTarget::Grant(id)) => {
            state
                .grants
                .change(id, |grant| grant.withdrawn = Some((repeat.by.clone(), at)));
            return Some(Kind::ScriptGrantWithdrawn);
        }
        (Removal::Client(_), AccessTarget::Application(id)) => {
            application::put_retired(state, id, repeat.clone());
            return Some(Kind::ClientRetired);
        }
        (Removal::ClientSecret(_), AccessTarget::Application(id)) => {
            application::restrict(state, id, |known| known.secret = None);
        }
        (Removal::SecretOverlap(_), AccessTarget::Application(id)) => {
            application::restrict(state, id, |known| known.old_secret = None);
        }
        (Removal::Role(role), AccessTarget::Application(id)) => {
            let mut settings = state.sso.application(id)?.settings.clone();
            settings.roles.remove(&role.name);
            application::put_settings(state, settings);
            state.holds.change(of, |hold| {
                if let Some(Baseline::Application(settings)) = &mut hold.baseline {
                    settings.roles.remove(&role.name);
                }
            });
        }
        (Removal::Policy(_) | Removal::Application(_), _) => {
            state.holds.change(of, |hold| {
                hold.baseline
                    .iter_mut()
                    .for_each(|all| all.tighten(removal))
            });
        }
        _ => return None,
    }
    state.migration = Digested::new(migration);
    Some(Kind::RemovalRepeated)
}
