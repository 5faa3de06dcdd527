//! Applies the commands with which people change their own password or OTP channel, or step up.

use super::{
    Act, Command, Kind, PROCEDURES_MAX, Procedure, Reason, StepUpProof, TRIES_MAX, compromise,
};
use crate::access::canary;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, RepeatReason};
use crate::auth::authenticator::{Authenticator, AuthenticatorId, passkey};
use crate::auth::card;
use crate::auth::factor::{Ciphertext, CodeProof, Factor, Method, NewChannel, Verdict};
use crate::auth::login;
use crate::auth::token::{self, Token, TokenId};
use crate::auth::used_steps;
use crate::directory::account::Account;
use crate::directory::change_request::approves_removal;
use crate::primitives::id::{FrontEndId, ProcedureId};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// Returns the 2FA set-up, step-up or channel replacement with this id, if it is in progress and
/// this front end started it.
pub(crate) fn own_procedure<'a>(
    state: &'a State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    id: &ProcedureId,
) -> Option<&'a Procedure> {
    state
        .procedure(id, context.now)
        .filter(|procedure| procedure.front_end == *front_end)
}

/// Counts a wrong code in a 2FA set-up, step-up or channel replacement. `TRIES_MAX` wrong codes end
/// the operation.
pub(crate) fn count_failure(state: &mut State, mut procedure: Procedure) {
    procedure.tries = procedure.tries.saturating_add(1);
    if procedure.tries >= TRIES_MAX {
        state.short_lived.procedures.remove(&procedure.id);
    } else {
        state.short_lived.procedures.set(procedure);
    }
}

/// The person making a change: the presented token, its account, and the audit event.
pub(super) struct Person {
    pub(super) token: Token,
    pub(super) account: Account,
    pub(super) event: Event,
}

impl Person {
    fn may_use(&self, id: &TokenId) -> bool {
        self.token.id == *id
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let person = match person(state, context, command) {
        Ok(person) => person,
        Err(rejection) => {
            return Effect::rejected(rejection, Event::new(command.descriptor().kind));
        }
    };
    match command {
        Command::Password {
            verdict,
            password,
            reason,
            kept,
            is_refused,
            ..
        } => {
            let cause = (*reason, kept.as_deref());
            let password = (password, *is_refused);
            set_password(state, context.now, person, *verdict, password, cause)
        }
        Command::BeginStepUp {
            procedure,
            token,
            act,
            code,
            nonce,
        } => {
            let kind = Kind::StepUp {
                token: *token,
                act: act.clone(),
                code: code.clone(),
                nonce: *nonce,
                verified: false,
                factor: Factor::default(),
            };
            let ends_at = context.now.plus(state.policy.step_up_life_ms);
            if code.is_some()
                && let Some(until) = email_hold_until(&person.account, context.now)
            {
                let rejection = Rejection::EmailJustChanged { until };
                return Effect::rejected(rejection, person.event);
            }
            let removes = approves_removal(state, &person.account, act);
            if code.is_some()
                && !login::may_mail_step_up(state, &person.account.id, context.now, removes)
            {
                return Effect::rejected(Rejection::TooMany, person.event);
            }
            open_procedure(state, &person, *procedure, kind, ends_at)
        }
        Command::VerifyStepUp {
            procedure, proof, ..
        } => verify_step_up(state, context, person, procedure, proof),
        Command::BeginReplacement {
            procedure,
            token,
            step_up,
            verdict,
            channel,
            reason,
        } => {
            if *channel == NewChannel::Passkey {
                return Effect::rejected(Rejection::NotAllowed, person.event);
            }
            if let (NewChannel::Email { .. }, Some(until)) =
                (channel, email_hold_until(&person.account, context.now))
            {
                let rejection = Rejection::EmailJustChanged { until };
                return Effect::rejected(rejection, person.event);
            }
            let kind = Kind::Replacement {
                token: *token,
                channel: channel.clone(),
                reason: *reason,
                is_addition: false,
            };
            begin_replacement(
                state,
                context,
                person,
                (*procedure, kind),
                step_up,
                *verdict,
            )
        }
        Command::ConfirmReplacement {
            procedure, proof, ..
        } => confirm_replacement(state, context, person, procedure, *proof),
        Command::Authenticators { operation, .. } => {
            let applied = super::authenticators::apply(state, context, person, operation);
            applied.unwrap_or_else(|effect| *effect)
        }
    }
}

/// If the account's e-mail address changed too recently to receive codes, returns when it can
/// receive them.
pub(super) fn email_hold_until(account: &Account, now: UnixMs) -> Option<UnixMs> {
    let email = account.email.as_ref()?;
    (!email.gets_codes(now)).then_some(email.codes_from)
}

fn person(state: &State, context: &Context<'_>, command: &Command) -> Result<Person, Rejection> {
    canary::admitting_session(state, context)?;
    let token = if matches!(context.actor, Actor::Script(_)) {
        canary::token(state, command.token(), context.now).ok_or(Rejection::TokenEnded)?
    } else {
        token::presented(state, context, command.token())?
    };
    let account = state.account(&token.account).ok_or(Rejection::TokenEnded)?;
    Ok(Person {
        event: Event::for_account(command.descriptor().kind, account)
            .at(token.portal(), token.method())
            .by(&account.id),
        account: account.clone(),
        token: token.clone(),
    })
}

/// Returns `repeat` if the old credential was lost or compromised. A routine change is no removal.
fn repeat(reason: Reason, repeat: RepeatReason) -> Option<RepeatReason> {
    (reason == Reason::LostOrCompromised).then_some(repeat)
}

fn set_password(
    state: &mut State,
    now: UnixMs,
    mut person: Person,
    verdict: Verdict,
    (password, is_refused): (&Ciphertext, bool),
    (reason, kept): (Reason, Option<&[AuthenticatorId]>),
) -> Effect {
    let method = person.token.method();
    if let Err(effect) = check_password(state, &mut person, method, verdict, now) {
        return *effect;
    }
    let mut removals = Vec::new();
    if reason == Reason::LostOrCompromised {
        compromise::mark(state, &mut person.account);
        match compromise::confirm(
            state,
            &mut person.account,
            (kept, None),
            method == Method::Smartcard,
        ) {
            Ok(events) => removals = events,
            Err(rejection) => return Effect::rejected(rejection, person.event),
        }
    }
    // This check is the last, so that a guess at a former password cannot be tested without a change.
    if is_refused {
        return Effect::rejected(Rejection::PasswordRefused, person.event);
    }
    let fresh = person.account.next_password(password.clone(), now);
    match method {
        Method::Smartcard => {
            if let Some(card) = &mut person.account.card {
                card.password = fresh;
            }
        }
        Method::Otp => {
            if let Some(otp) = &mut person.account.otp {
                otp.password = fresh;
                otp.changed_at = now;
            }
        }
    }
    let repeat = repeat(reason, RepeatReason::PasswordCompromised);
    let mut effect = commit_change(state, person, repeat);
    effect.events.extend(removals);
    effect
}

/// Checks the method's current password. Counts a wrong password, but not a throttled attempt.
pub(super) fn check_password(
    state: &mut State,
    person: &mut Person,
    method: Method,
    verdict: Verdict,
    now: UnixMs,
) -> Result<(), Box<Effect>> {
    let (account, event) = (&mut person.account, &person.event);
    let address = person.token.address;
    if let Some(rejection) = hold::refusal(state, account, Credential::Password(method)) {
        return Err(Box::new(Effect::rejected(rejection, event.clone())));
    }
    if let Some(until) = account.wait_until(method, address, now) {
        let rejection = Rejection::RateLimited { until };
        return Err(Box::new(Effect::rejected(rejection, event.clone())));
    }
    let right = account
        .password(method)
        .is_some_and(|password| verdict.matches(password));
    if right && !account.locked(method) {
        return Ok(());
    }
    if !right {
        account
            .attempts_mut(method)
            .fail(&state.policy, address, now);
        state.put_account(account.clone());
    }
    let failed = Effect::failed(Answer::CredentialsRejected, event.clone());
    Err(Box::new(failed))
}

/// Stores the changed account and ends its other tokens.
pub(super) fn commit_change(
    state: &mut State,
    person: Person,
    repeat: Option<RepeatReason>,
) -> Effect {
    let others: Vec<TokenId> = state
        .short_lived
        .tokens
        .for_account(&person.account.id, UnixMs(0))
        .map(|token| token.id)
        .filter(|id| !person.may_use(id))
        .collect();
    for id in &others {
        state.short_lived.tokens.end(id);
    }
    state.put_account(person.account);
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, person.event.repeat(repeat))
}

pub(super) fn open_procedure(
    state: &mut State,
    person: &Person,
    id: ProcedureId,
    kind: Kind,
    ends_at: UnixMs,
) -> Effect {
    let event = person.event.clone();
    // The exemption is bounded, because each login has only one step-up at a time.
    let is_exempt = || matches!(&kind, Kind::StepUp { act, .. } if approves_removal(state, &person.account, act));
    if state.short_lived.procedures.len() >= PROCEDURES_MAX && !is_exempt() {
        return Effect::rejected(Rejection::TooMany, event);
    }
    let has_second_factor = person.account.otp.is_some()
        || match &kind {
            // An administrator who has not set up 2FA can step up with a card.
            Kind::StepUp {
                act:
                    Act::ApproveChange(_)
                    | Act::ApproveChanges(_)
                    | Act::IssueActivation(_)
                    | Act::IssueActivations(_),
                ..
            } => person.account.card.is_some(),
            Kind::StepUp {
                act: Act::ConfirmEmail(_),
                ..
            } => true,
            Kind::StepUp {
                act: Act::ReplaceChannel | Act::ManageAuthenticators,
                ..
            }
            | Kind::Replacement { .. }
            | Kind::SetUp { .. } => false,
        };
    if !has_second_factor {
        return Effect::rejected(Rejection::InitiationRequired, event);
    }
    // A token can have only one step-up or channel replacement in progress, so end the previous
    // one.
    if let Some(former) = state.short_lived.tokens.set_procedure(&person.token.id, id) {
        state.short_lived.procedures.remove(&former);
    }
    state.short_lived.procedures.set(Procedure {
        id,
        account: person.account.id.clone(),
        front_end: person.token.front_end.clone(),
        tries: 0,
        ends_at,
        kind,
    });
    Effect::done(Answer::ProcedureOpened { ends_at }, event)
}

fn verify_step_up(
    state: &mut State,
    context: &Context<'_>,
    mut person: Person,
    id: &ProcedureId,
    proof: &StepUpProof,
) -> Effect {
    let found = own_procedure(state, context, &person.token.front_end, id).cloned();
    let Some(mut procedure) = found else {
        return Effect::rejected(Rejection::ProcedureEnded, person.event);
    };
    let Kind::StepUp {
        token,
        act,
        code,
        verified,
        factor,
        ..
    } = &mut procedure.kind
    else {
        return Effect::rejected(Rejection::ProcedureEnded, person.event);
    };
    if !person.may_use(token) || *verified {
        return Effect::rejected(Rejection::ProcedureEnded, person.event);
    }
    if matches!(act, Act::ConfirmEmail(_)) {
        return super::confirm_email::verify(
            state,
            (person.account, person.event),
            procedure,
            proof,
        );
    }
    if matches!(proof, StepUpProof::Code(_)) {
        if passkey::is_too_weak(&state.policy, person.account.class, Factor::Code) {
            return Effect::rejected(Rejection::PhishingResistantRequired, person.event);
        }
        if let Err(rejection) = used_steps::check_not_paused(state, context.now) {
            return Effect::rejected(rejection, person.event);
        }
    }
    let steps = used_steps::window_of(state, &person.account.id, context.now);
    let presented = match proof {
        StepUpProof::Code(proof) => person
            .account
            .otp
            .as_ref()
            .and_then(|otp| otp.check_code(*proof, steps, code.is_some())),
        StepUpProof::Passkey(assertion) => assertion.map(|one| one.authenticator),
        StepUpProof::Card(_) | StepUpProof::RejectedCard(_) => None,
    };
    let held = |id| hold::refusal(state, &person.account, Credential::Authenticator(id));
    if let Some(rejection) = presented.and_then(held) {
        return Effect::rejected(rejection, person.event);
    }
    let account = &mut person.account;
    let card_rejection = match proof {
        StepUpProof::Card(shown) => card::check(state, account, shown.as_ref(), context.now).err(),
        StepUpProof::RejectedCard(reason) => Some(*reason),
        StepUpProof::Code(_) | StepUpProof::Passkey(_) => None,
    };
    let proved = match (proof, &mut account.otp) {
        (StepUpProof::Card(_) | StepUpProof::RejectedCard(_), _) => {
            card_rejection.is_none().then_some(Factor::Card)
        }
        (StepUpProof::Code(proof), Some(otp)) => {
            let right = otp.check_code(*proof, steps, code.is_some());
            if let Some(id) = right {
                otp.use_code(state, id, (*proof, context.now));
            } else if !used_steps::is_under_floor(state, *proof) {
                otp.failures = otp.failures.saturating_add(1);
            }
            right.map(|_| Factor::Code)
        }
        (StepUpProof::Passkey(Some(assertion)), Some(otp)) => {
            let passkey = otp.check_passkey(*assertion);
            let suffices = passkey.map(|passkey| assertion.suffices(passkey));
            suffices.map(|suffices| {
                otp.use_passkey(*assertion, false, context.now);
                match suffices {
                    true => Factor::PasskeyAlone,
                    false => Factor::Passkey,
                }
            })
        }
        (StepUpProof::Code(_) | StepUpProof::Passkey(_), _) => None,
    };
    let right = proved.is_some();
    *verified = right;
    if *act == Act::ManageAuthenticators {
        *factor = proved.unwrap_or_default();
    }
    let ends_at = procedure.ends_at;
    state.put_account(person.account);
    if right {
        state.short_lived.procedures.set(procedure);
        return Effect::done(Answer::ProcedureOpened { ends_at }, person.event);
    }
    match proof {
        StepUpProof::Code(_) | StepUpProof::Passkey(_) => count_failure(state, procedure),
        // A card's nonce can be used only once (S36).
        StepUpProof::Card(_) | StepUpProof::RejectedCard(_) => {
            drop(state.short_lived.procedures.remove(id))
        }
    }
    let event = card::with_reason(state, person.event, card_rejection);
    Effect::failed(Answer::CredentialsRejected, event)
}

/// If `step_up` is a verified step-up for this token and operation, returns its recorded factor.
pub(super) fn stepped_up(
    state: &State,
    context: &Context<'_>,
    by: &Token,
    step_up: &ProcedureId,
    wanted: &Act,
) -> Option<Factor> {
    match &own_procedure(state, context, &by.front_end, step_up)?.kind {
        Kind::StepUp {
            token,
            act,
            verified,
            factor,
            ..
        } => (*token == by.id && act == wanted && *verified).then_some(*factor),
        Kind::SetUp { .. } | Kind::Replacement { .. } => None,
    }
}

/// Consumes the token's step-up for the operation.
///
/// # Errors
/// `StepUpRequired` if the token has no verified step-up for it.
pub(crate) fn use_step_up(
    state: &mut State,
    context: &Context<'_>,
    token: &TokenId,
    act: &Act,
) -> Result<(), Rejection> {
    let token = token::presented(state, context, token)?;
    let step_up = token.procedure.ok_or(Rejection::StepUpRequired)?;
    if stepped_up(state, context, token, &step_up, act).is_none() {
        return Err(Rejection::StepUpRequired);
    }
    state.short_lived.procedures.remove(&step_up);
    Ok(())
}

fn begin_replacement(
    state: &mut State,
    context: &Context<'_>,
    mut person: Person,
    (id, kind): (ProcedureId, Kind),
    step_up: &ProcedureId,
    verdict: Verdict,
) -> Effect {
    if stepped_up(state, context, &person.token, step_up, &Act::ReplaceChannel).is_none() {
        return Effect::rejected(Rejection::StepUpRequired, person.event);
    }
    if let Err(effect) = check_password(state, &mut person, Method::Otp, verdict, context.now) {
        return *effect;
    }
    let ends_at = context.now.plus(state.policy.code_life_ms);
    // Starting the channel replacement removes the token's step-up, so the step-up cannot be used
    // twice.
    open_procedure(state, &person, id, kind, ends_at).with_secret()
}

fn confirm_replacement(
    state: &mut State,
    context: &Context<'_>,
    mut person: Person,
    id: &ProcedureId,
    proof: CodeProof,
) -> Effect {
    let found = own_procedure(state, context, &person.token.front_end, id).cloned();
    let Some(procedure) = found else {
        return Effect::rejected(Rejection::ProcedureEnded, person.event);
    };
    let Kind::Replacement {
        token,
        channel,
        reason,
        is_addition: false,
    } = &procedure.kind
    else {
        return Effect::rejected(Rejection::ProcedureEnded, person.event);
    };
    let Some(otp) = person
        .account
        .otp
        .as_mut()
        .filter(|_| person.token.id == *token)
    else {
        return Effect::rejected(Rejection::ProcedureEnded, person.event);
    };
    let Some(channel) =
        channel.confirmed(proof, used_steps::window_of_new_seed(state, context.now))
    else {
        count_failure(state, procedure);
        return Effect::failed(Answer::CredentialsRejected, person.event);
    };
    let is_kept = |one: &Authenticator| one.channel.passkey().is_some();
    if let Err(rejection) = otp.add((state, context.now), (channel, ""), is_kept) {
        return Effect::rejected(rejection, person.event);
    }
    otp.changed_at = context.now;
    let repeat = repeat(*reason, RepeatReason::ChannelCompromised);
    state.short_lived.procedures.remove(id);
    commit_change(state, person, repeat)
}
