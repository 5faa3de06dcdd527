//! Completes a 2FA set-up or a recovery atomically, once the person has proved the authenticator.

use super::{SetUpTarget, sets_up_missing_factor};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::help_desk::{Cause, set_up};
use crate::audit::{Event, Kind};
use crate::auth::authenticator::{
    self, Additions, Authenticator, AuthenticatorId, FactorProof, Inventory, recovery,
};
use crate::auth::change::{self, compromise};
use crate::auth::factor::{Channel, ChannelKind, Ciphertext, Method, NewChannel, Otp};
use crate::auth::login::{self, Subject};
use crate::auth::used_steps;
use crate::directory::account::{Account, SetUp};
use crate::primitives::id::{AccountId, FrontEndId, ProcedureId};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// The person's input to the last step.
pub(super) struct Confirmation<'a> {
    pub(super) proof: &'a FactorProof,
    pub(super) password: Option<&'a Ciphertext>,
    pub(super) additions: &'a Additions,
    /// Whether the new password is one of the account's refused ones.
    pub(super) is_refused: bool,
}

/// The new credentials and the authenticator that was proved; `None` for a wrong proof.
type Attempt = Result<Option<(Otp, AuthenticatorId, ChannelKind)>, Rejection>;

/// Verifies the authenticator, then stores the new factors atomically.
pub(super) fn confirm(
    state: &mut State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    id: &ProcedureId,
    input: &Confirmation<'_>,
) -> Effect {
    let event = Event::new(Kind::Initiated);
    let found = change::own_procedure(state, context, front_end, id).cloned();
    let Some(procedure) = found else {
        return Effect::rejected(Rejection::ProcedureEnded, event);
    };
    let change::Kind::SetUp {
        setting,
        passwords_set,
    } = &procedure.kind
    else {
        return Effect::rejected(Rejection::ProcedureEnded, event);
    };
    let is_recovery = matches!(setting, SetUpTarget::Recovery(_));
    let account = state
        .account(&procedure.account)
        .filter(|account| login::may_set_up(state, account))
        .filter(|account| is_recovery || sets_up_missing_factor(account, &procedure.kind))
        .filter(|account| account.passwords_set == *passwords_set)
        .cloned();
    let Some(mut account) = account else {
        let event = outdated(state, &procedure.account);
        return Effect::rejected(Rejection::ProcedureEnded, event);
    };
    let now = context.now;
    let kind = audit_kind(&account, is_recovery);
    let event = Event::for_account(kind, &account).by(&account.id);
    let cause = set_up::last_proof(&account, setting, input.proof);
    let attempt = match (setting, input.password, account.otp.is_some()) {
        (SetUpTarget::Channel(channel), Some(_), false)
        | (SetUpTarget::Channel(channel) | SetUpTarget::Recovery(channel), None, true) => {
            with_new_channel(state, now, &mut account, channel, input)
        }
        (SetUpTarget::Password { code }, Some(password), true) => with_new_password(
            state,
            now,
            &mut account,
            (password, code.is_some()),
            input.proof,
        ),
        (
            SetUpTarget::Channel(_)
            | SetUpTarget::Password { .. }
            | SetUpTarget::Recovery(_)
            | SetUpTarget::ForgottenPassword(_),
            ..,
        ) => {
            let problem = "a new password belongs to an initiation and to a password's reset";
            Err(Rejection::BadValues(vec![problem.to_owned()]))
        }
    };
    let (mut otp, proved_id, proved) = match attempt {
        Ok(Some(set)) => set,
        Ok(None) => {
            change::count_failure(state, procedure);
            let event = set_up::with_cause(state, event, cause);
            return Effect::failed(Answer::CredentialsRejected, event);
        }
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let codes = &input.additions.recovery_codes;
    if !codes.is_empty()
        && let Err(rejection) = recovery::set(state, &mut otp, codes, now)
    {
        return Effect::rejected(rejection, event);
    }
    otp.changed_at = now;
    account.attempts.remove(&Method::Otp);
    account.otp = Some(Box::new(otp));
    if let Some(record) = &mut account.transfer {
        record.lacks_factor = false;
    }
    let kept = input.additions.kept.as_slice();
    let kept = input.additions.is_confirmed.then_some(kept);
    let removals = match compromise::confirm(state, &mut account, (kept, Some(proved_id)), false) {
        Ok(events) => events,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    // This check is the last, so that a guess at a former password cannot be tested without a change.
    // Nothing is stored, so the same code can confirm another password.
    if input.is_refused {
        return Effect::rejected(Rejection::PasswordRefused, event);
    }
    state.short_lived.procedures.remove(id);
    if is_recovery {
        // Whoever has the lost device may be logged in, or be recovering too.
        state.short_lived.tokens.end_for_account(&account.id);
        account.invalidate_procedures();
    } else {
        // The set-up needed a mailed code, which proves that the account's owner has the mailbox.
        if let Some(email) = &mut account.email {
            email.unproved = false;
        }
        change::mark_confirmed(state, &mut account);
    }
    state.put_account(account);
    let carry = state.header.line.carry();
    let mut effect = Effect::done(
        Answer::Changed { carry },
        event.detail(format!("{proved:?}")),
    );
    effect.events.extend(removals);
    effect.holds_secret = !codes.is_empty();
    effect
}

fn audit_kind(account: &Account, is_recovery: bool) -> Kind {
    match account.set_up() {
        _ if is_recovery => Kind::ChannelReplaced,
        _ if !account.is_initiated() => Kind::Initiated,
        Some(SetUp::Password) => Kind::PasswordChanged,
        Some(SetUp::Channel) => Kind::ChannelReplaced,
        Some(SetUp::Both) | None => Kind::Initiated,
    }
}

/// The event of a set-up that a later change to its account has ended.
fn outdated(state: &State, id: &AccountId) -> Event {
    let event = set_up::event(state, Kind::Initiated, Some(&Subject::Known(id.clone())));
    let blocked = state
        .account(id)
        .and_then(|one| set_up::blocked(state, one));
    set_up::with_cause(state, event, blocked.unwrap_or(Cause::SetUpOutdated))
}

fn with_new_channel(
    state: &State,
    now: UnixMs,
    account: &mut Account,
    new: &NewChannel,
    input: &Confirmation<'_>,
) -> Attempt {
    let Some(channel) = authenticator::confirm_new(state, now, new, input.proof)? else {
        return Ok(None);
    };
    let (mut otp, kept) = match (account.otp.clone(), input.password) {
        (Some(otp), _) if otp.reset.is_none() => (*otp, input.additions.kept.as_slice()),
        (Some(otp), _) => (
            Otp {
                reset: None,
                ..*otp
            },
            &[][..],
        ),
        (None, Some(password)) => {
            let otp = Otp {
                password: account.next_password(password.clone(), now),
                // `add` replaces it.
                channel: Channel::Email,
                failures: 0,
                initiated_at: now,
                changed_at: now,
                reset: None,
                spent_steps: None,
                inventory: Inventory::default(),
            };
            (otp, &[][..])
        }
        (None, None) => return Err(Rejection::ProcedureEnded),
    };
    let is_kept = |one: &Authenticator| kept.contains(&one.label.id);
    let id = otp.add((state, now), (channel, &input.additions.name), is_kept)?;
    Ok(Some((otp, id, new.kind())))
}

/// Sets the password, if the person proves one of the existing authenticators (S26).
fn with_new_password(
    state: &mut State,
    now: UnixMs,
    account: &mut Account,
    (password, is_mailed): (&Ciphertext, bool),
    proof: &FactorProof,
) -> Attempt {
    let mut otp = *account.otp.clone().ok_or(Rejection::ProcedureEnded)?;
    let id = match *proof {
        FactorProof::Code(code) => {
            used_steps::check_not_paused(state, now)?;
            let steps = used_steps::window_of(state, &account.id, now);
            let Some(id) = otp.check_code(code, steps, is_mailed) else {
                if !used_steps::is_under_floor(state, code) {
                    otp.failures = otp.failures.saturating_add(1);
                }
                account.otp = Some(Box::new(otp));
                state.put_account(account.clone());
                return Ok(None);
            };
            otp.use_code(state, id, (code, now));
            id
        }
        FactorProof::Passkey(Some(assertion)) if otp.check_passkey(assertion).is_some() => {
            otp.use_passkey(assertion, false, now);
            assertion.authenticator
        }
        FactorProof::Passkey(_) | FactorProof::NewPasskey(_) => return Ok(None),
    };
    if let Some(rejection) = hold::refusal(state, account, Credential::Authenticator(id)) {
        return Err(rejection);
    }
    otp.password = account.next_password(password.clone(), now);
    otp.reset = None;
    let proved = otp.authenticator(id).map(|(_, channel)| channel.kind());
    Ok(proved.map(|kind| (otp, id, kind)))
}
