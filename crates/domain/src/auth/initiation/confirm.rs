//! Completes a 2FA set-up atomically, once the person has entered a valid code from the OTP
//! channel.

use super::{SetUpTarget, sets_up_missing_factor};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::change;
use crate::auth::factor::{CodeProof, Method, Otp, Sealed};
use crate::auth::login;
use crate::auth::used_steps;
use crate::directory::account::SetUp;
use crate::primitives::id::{FrontEndId, ProcedureId};
use crate::state::State;

/// Verifies the channel's code, then stores the new factors atomically.
pub(super) fn confirm(
    state: &mut State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    id: &ProcedureId,
    proof: CodeProof,
    password: Option<&Sealed>,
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
    let account = state
        .account(&procedure.account)
        .filter(|account| {
            login::may_set_up(state, account) && sets_up_missing_factor(account, &procedure.kind)
        })
        .filter(|account| account.passwords_set == *passwords_set)
        .cloned();
    let Some(mut account) = account else {
        return Effect::rejected(Rejection::ProcedureEnded, event);
    };
    let now = context.now;
    let steps = used_steps::window_of_new_seed(state, now);
    let kind = match account.set_up() {
        Some(SetUp::Password) => Kind::PasswordChanged,
        Some(SetUp::Channel) => Kind::ChannelReplaced,
        Some(SetUp::Both) | None => Kind::Initiated,
    };
    let event = Event::for_account(kind, &account).by(&account.id);
    let set = match (setting, password, account.otp.clone()) {
        (SetUpTarget::Channel(channel), Some(password), None) => {
            let channel = channel.confirmed(proof, steps);
            channel.map(|channel| Otp {
                password: account.next_password(password.clone(), now),
                channel,
                failures: 0,
                initiated_at: now,
                changed_at: now,
                reset: None,
                spent_steps: None,
            })
        }
        (SetUpTarget::Channel(channel), None, Some(otp)) => {
            let channel = channel.confirmed(proof, steps);
            channel.map(|channel| Otp {
                channel,
                failures: 0,
                changed_at: now,
                reset: None,
                ..*otp
            })
        }
        (SetUpTarget::Password { code }, Some(password), Some(mut otp)) => {
            if let Err(rejection) = used_steps::check_not_paused(state, now) {
                return Effect::rejected(rejection, event);
            }
            let steps = used_steps::window_of(state, &account.id, now);
            let right = !otp.locked() && login::code_proved(&otp, proof, steps, code.is_some());
            if right {
                login::use_step(&mut otp.channel, proof);
                Some(Otp {
                    password: account.next_password(password.clone(), now),
                    failures: 0,
                    changed_at: now,
                    reset: None,
                    ..*otp
                })
            } else {
                if !used_steps::is_under_floor(state, proof) {
                    otp.failures = otp.failures.saturating_add(1);
                }
                account.otp = Some(otp);
                state.put_account(account.clone());
                None
            }
        }
        (SetUpTarget::Channel(_) | SetUpTarget::Password { .. }, _, _) => {
            let problem = "a new password belongs to an initiation and to a password's reset";
            let rejection = Rejection::BadValues(vec![problem.to_owned()]);
            return Effect::rejected(rejection, event);
        }
    };
    let Some(otp) = set else {
        change::count_failure(state, procedure);
        return Effect::failed(Answer::CredentialsRejected, event);
    };
    state.short_lived.procedures.remove(id);
    let event = event.detail(format!("{:?}", otp.channel.kind()));
    account.attempts.remove(&Method::Otp);
    account.otp = Some(Box::new(otp));
    // The set-up needed a mailed code, which proves that the account's owner has the mailbox.
    if let Some(email) = &mut account.email {
        email.unproved = false;
    }
    change::mark_confirmed(state, &mut account);
    state.put_account(account);
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, event)
}
