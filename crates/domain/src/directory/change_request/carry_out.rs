//! Validates a requested change, and applies it after approval.

use super::{Act, ChangeRequest, confirm};
use crate::apply::outcome::Rejection;
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::auth::attempts::Attempts;
use crate::auth::change::{Reason, compromise};
use crate::auth::factor::{Card, Method, Reset};
use crate::auth::migration::Switch;
use crate::directory::account::lost::{self, Resettable};
use crate::directory::account::{Account, By, Email, leaving, roles, suspension};
use crate::directory::notice;
use crate::machine;
use crate::primitives::id::{AccountId, CardNumber, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::removal::{lasting, ledger};
use crate::schedule::calendar::Day;
use crate::state::State;

/// Checks that the change is possible and that `by` may request or approve it. This runs when the
/// request is made. It runs again on approval, for both maker and checker, because the account may
/// have changed.
pub(super) fn validate(
    state: &State,
    now: UnixMs,
    request: &ChangeRequest,
    by: &By,
) -> Result<(), Rejection> {
    if request.act.brings_card() && matches!(by, By::Account(_)) {
        return Err(Rejection::NotAllowed);
    }
    machine::check_fits(&request.act, request.class)?;
    if let Some(account) = request.act.new_account() {
        return validate_new_account(state, account);
    }
    let account = state
        .account(&request.account)
        .filter(|account| !state.is_deleted(account))
        .ok_or(Rejection::NoSuchAccount)?;
    let reject_if_unchanged = |unchanged: bool| match unchanged {
        true => Err(Rejection::AlreadySo),
        false => Ok(()),
    };
    match &request.act {
        _ if only_reports_loss(state, request, account) => {}
        Act::Create(_) | Act::Delete => {}
        Act::ConfirmAccess(_) => confirm::check_main_line(state)?,
        Act::AddKey(key) => machine::key::validate_addition(state, account, key)?,
        Act::Resume => reject_if_unchanged(account.active() && !leaving::has_left(state, account))?,
        Act::SetLeavingDate(day) => {
            reject_if_unchanged(account.leaving.as_ref().map(|date| date.day) == *day)?;
            check_leaving_date(state, *day, UnixMs(0))?;
        }
        // `AlreadySo` would show an administrator that a guessed password was right.
        Act::Unlock(_)
            if matches!(request.maker, By::Account(_))
                && state.rules().hides_failed_passwords() => {}
        Act::Unlock(method) => {
            let failures = account.attempts.get(method);
            reject_if_unchanged(failures.is_none_or(Attempts::is_clear))?;
        }
        Act::SetEmail(address) => {
            reject_if_unchanged(
                account
                    .email
                    .as_ref()
                    .is_some_and(|email| email.address == *address),
            )?;
        }
        Act::RegisterCard { number, .. } => {
            check_card_unused(state, number, Some(account))?;
            check_card_not_barred(state, (&account.id, &account.participant), number)?;
        }
        Act::ResetPassword => may_reset(account, Reset::Password)?,
        Act::ResetChannel => may_reset(account, Reset::Channel)?,
        Act::AllowMethod(method) => {
            let current = account.methods.get(*method);
            reject_if_unchanged(current.already_equals(Switch::On, now))?;
        }
        Act::GrantRole(role) => {
            reject_if_unchanged(account.roles.contains(role))?;
            if let Some(problem) = roles::grant_problem(state, account, role) {
                return Err(Rejection::RoleRefused(problem));
            }
        }
        Act::ResetBoth => {
            account.otp.as_ref().ok_or(Rejection::InitiationRequired)?;
        }
    }
    match &account.email {
        Some(email) if request.act.resets() && email.restricts(by, now) => {
            Err(Rejection::EmailJustChanged {
                until: email.codes_from,
            })
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the credentials that the request replaces, and whether it calls them lost.
fn replaced(request: &ChangeRequest) -> (&'static [Resettable], bool) {
    let is_lost = request.change_reason == Reason::LostOrCompromised;
    match request.act {
        Act::ResetPassword => (&[Resettable::Password], is_lost),
        Act::ResetChannel => (&[Resettable::Channel], is_lost),
        Act::ResetBoth => (&Resettable::TWO_FACTOR, true),
        Act::SetEmail(_) => (&[Resettable::Address], is_lost),
        Act::Create(_)
        | Act::Resume
        | Act::Unlock(_)
        | Act::RegisterCard { .. }
        | Act::Delete
        | Act::AllowMethod(_)
        | Act::SetLeavingDate(_)
        | Act::AddKey(_)
        | Act::ConfirmAccess(_)
        | Act::GrantRole(_) => (&[], false),
    }
}

/// Whether a routine change has already done what the request asks, so that only its reason is new.
fn only_reports_loss(state: &State, request: &ChangeRequest, account: &Account) -> bool {
    let (credentials, is_lost) = replaced(request);
    let is_made = if let Act::SetEmail(address) = &request.act {
        account.email.as_ref().map(|email| &email.address) == Some(address)
    } else {
        request.act != Act::ResetBoth || account.otp.is_none()
    };
    is_lost && is_made && lost::is_unreported(state, account, credentials)
}

fn validate_new_account(
    state: &State,
    account: &crate::directory::account::Imported,
) -> Result<(), Rejection> {
    if account.transfer.is_some() {
        return Err(Rejection::NotAllowed);
    }
    match crate::directory::account::login_name::find(state, account.id.as_str()) {
        Some(existing) if existing.deleted() => return Err(Rejection::IdUsedBefore),
        Some(_) => return Err(Rejection::AccountExists),
        None => {}
    }
    if state.firm(&account.participant).is_none() {
        return Err(Rejection::OtherParticipant);
    }
    if let Some(problem) = roles::new_account_problem(state, account) {
        return Err(Rejection::RoleRefused(problem));
    }
    machine::validate_new(state, account)?;
    check_leaving_date(state, account.leaves_on, state.header.clock)?;
    match &account.card {
        Some((number, _)) => {
            check_card_unused(state, number, None)?;
            check_card_not_barred(state, (&account.id, &account.participant), number)
        }
        None => Ok(()),
    }
}

fn check_leaving_date(state: &State, day: Option<Day>, after: UnixMs) -> Result<(), Rejection> {
    match day.filter(|day| leaving::end_of(state, *day) <= Some(after)) {
        Some(day) => Err(Rejection::BadValues(vec![format!(
            "the leaving date {day} is over, or out of range"
        )])),
        None => Ok(()),
    }
}

fn check_card_unused(
    state: &State,
    number: &CardNumber,
    account: Option<&Account>,
) -> Result<(), Rejection> {
    match state.account_of_card(number) {
        Some(owner) if account.is_none_or(|account| account.id != owner.id) => {
            Err(Rejection::CardInUse)
        }
        Some(_) | None => Ok(()),
    }
}

fn check_card_not_barred(
    state: &State,
    person: (&AccountId, &ParticipantId),
    number: &CardNumber,
) -> Result<(), Rejection> {
    if lasting::bars_card(state, person, number) {
        return Err(Rejection::BadValues(vec![format!(
            "the card {number} was reported stolen, or revoked in a dropped history; register a new card"
        )]));
    }
    Ok(())
}

/// Checks that one factor (the password or the OTP channel) can be reset. The other factor will
/// authenticate the person, who also needs an e-mail address to receive the activation code.
fn may_reset(account: &Account, factor: Reset) -> Result<(), Rejection> {
    let otp = account.otp.as_ref().ok_or(Rejection::InitiationRequired)?;
    if account.email.is_none() {
        return Err(Rejection::NoEmail);
    }
    match otp.reset {
        Some(reset) if reset == factor => Err(Rejection::AlreadySo),
        Some(_) | None => Ok(()),
    }
}

/// Returns the state as the request's approval would leave it, to show its effect to a checker.
#[must_use]
pub fn preview(state: &State, now: UnixMs, request: &ChangeRequest) -> State {
    let mut after = state.clone();
    // A joiner's id may since have gone to another account, which an approval would not replace.
    if request.act.new_account().is_none() || state.account(&request.account).is_none() {
        carry_out(&mut after, now, request, &request.maker);
    }
    after
}

/// Applies a change that `validate` has accepted.
pub(super) fn carry_out(
    state: &mut State,
    now: UnixMs,
    request: &ChangeRequest,
    checker: &By,
) -> Event {
    let maker_and_checker = vec![request.maker.clone(), checker.clone()];
    let account = match request.act.new_account() {
        Some(account) => Some(account.clone().into_account(now, maker_and_checker.clone())),
        None => state.account(&request.account).cloned(),
    };
    let event = Event::new(request.act.kind());
    let Some(mut account) = account else {
        return event;
    };
    let repeat = repeat(request, &account);
    let mut event = Event::for_account(request.act.kind(), &account)
        .repeat(repeat)
        .because(request.reason.clone());
    if event.kind == Kind::OtpRevoked {
        event = event.facts(Facts::Revocation { is_repeat: false });
    }
    match &request.act {
        _ if only_reports_loss(state, request, &account) => {
            account.invalidate_procedures();
            if request.act == Act::ResetPassword {
                compromise::mark(state, &mut account);
            }
        }
        Act::Create(_) if state.rules().welcomes_new_accounts() => {
            state.outbox.note(&account, notice::Kind::Welcome);
        }
        Act::Create(_) => {}
        Act::Resume => {
            suspension::resume(&mut account);
            account.usage.note_resume(state);
            account.leaving.take_if(|date| date.ends_at <= now);
        }
        Act::SetLeavingDate(day) => {
            let detail = format!("{}: {}", leaving::describe(*day), request.reason);
            event = leaving::set(state, &mut account, *day, checker).because(detail);
        }
        Act::Unlock(method) => account.attempts_mut(*method).unlock(now),
        Act::SetEmail(address) => {
            let first = Email::first(address.clone(), now, maker_and_checker);
            account.email = Some(match &account.email {
                None => first,
                Some(former) => Email {
                    codes_from: now.plus(state.policy.email_hold_ms),
                    unproved: former.unproved,
                    ..first
                },
            });
            // Invalidate any unfinished 2FA set-up, because its code was mailed to the old address.
            account.invalidate_procedures();
            state.short_lived.activations.remove(&account.id);
        }
        Act::RegisterCard { number, password } => {
            account.attempts.remove(&Method::Smartcard);
            account.card = Some(Box::new(Card {
                number: number.clone(),
                password: account.next_password(password.clone(), now),
            }));
        }
        Act::ResetPassword => {
            // A password on hold is compromised, and its hold on the authenticators ends here.
            let is_held =
                hold::refusal(state, &account, Credential::Password(Method::Otp)).is_some();
            account.reset(Reset::Password);
            if is_held || request.change_reason == Reason::LostOrCompromised {
                compromise::mark(state, &mut account);
            }
        }
        Act::ResetChannel => account.reset(Reset::Channel),
        Act::AddKey(key) => {
            machine::key::add(state, &mut account, key);
            event = machine::key::event(event.kind, &account, key.id, &request.reason);
        }
        Act::ConfirmAccess(access) => {
            access.mark(&mut account, now, &request.maker, checker);
            event = event.detail(format!("{}: {}", access.describe(), request.reason));
        }
        Act::ResetBoth => account.revoke_otp(),
        Act::Delete => account.delete(state, now, checker.clone()),
        Act::AllowMethod(method) => account.methods.set(*method, Switch::On),
        Act::GrantRole(role) => {
            account.roles.insert(role.clone());
            event = roles::event(event.kind, &account, role, &request.reason);
        }
    }
    let (credentials, is_lost) = replaced(request);
    lost::note(state, &mut account, credentials, is_lost);
    if let Some(new) = request.act.new_account() {
        leaving::set(state, &mut account, new.leaves_on, checker);
        if let Some(key) = &new.key {
            machine::key::add(state, &mut account, key);
        }
        // Two people have created a new person, who has none of an earlier one's credentials.
        ledger::release_name(state, &account.id, |_| true);
    }
    if request.act.resets() || account.deleted() || matches!(request.act, Act::RegisterCard { .. })
    {
        state.short_lived.tokens.end_for_account(&account.id);
        state.short_lived.activations.remove(&account.id);
    }
    match request.act.new_account() {
        Some(_) => crate::sso::subject::put_new_account(state, account),
        None => state.put_account(account),
    }
    event
}

/// Returns the reason, if the change removes access or replaces something that may be compromised.
fn repeat(request: &ChangeRequest, account: &Account) -> Option<RepeatReason> {
    let was_lost = request.change_reason == Reason::LostOrCompromised;
    match &request.act {
        Act::Delete => Some(RepeatReason::Deletion),
        Act::ResetBoth => Some(RepeatReason::OtpRevocation),
        Act::ResetPassword => was_lost.then_some(RepeatReason::PasswordReset),
        Act::ResetChannel => was_lost.then_some(RepeatReason::ChannelReset),
        // If the account had no address before, no compromised address is being replaced.
        Act::SetEmail(_) => {
            (was_lost && account.email.is_some()).then_some(RepeatReason::EmailCompromised)
        }
        Act::Create(_)
        | Act::Resume
        | Act::Unlock(_)
        | Act::RegisterCard { .. }
        | Act::AllowMethod(_)
        | Act::SetLeavingDate(_)
        | Act::AddKey(_)
        | Act::ConfirmAccess(_)
        | Act::GrantRole(_) => None,
    }
}
