//! Completes a login: checks the second factor and issues the token.

use super::{Login, Proof, TRIES_MAX, event_about, front_end, may_log_in};
use crate::access::canary;
use crate::apply::outcome::{Answer, BusinessFunctions, IssuedToken, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::rules;
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::card;
use crate::auth::factor::{Channel, CodeProof, Method, Otp, TotpWindow};
use crate::auth::migration;
use crate::auth::portal::Portal;
use crate::auth::revocation;
use crate::auth::token::{TOKENS_MAX, Token, TokenId};
use crate::auth::used_steps;
use crate::directory::account::Account;
use crate::directory::participant;
use crate::line::LineId;
use crate::primitives::id::LoginId;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Purpose, Session};
use crate::schedule::session::shadow;
use crate::state::State;

pub(super) fn own_login(
    state: &State,
    context: &Context<'_>,
    id: &LoginId,
) -> Result<Login, Rejection> {
    let front_end = front_end(context)?;
    state
        .login(id, context.now)
        .filter(|login| login.front_end == *front_end)
        .cloned()
        .ok_or(Rejection::ProcedureEnded)
}

pub(super) fn verify(
    state: &mut State,
    context: &Context<'_>,
    (id, codes): (&LoginId, u8),
    proof: &Proof,
    token: &TokenId,
) -> Effect {
    let mut login = match own_login(state, context, id) {
        Ok(login) => login,
        Err(rejection) => return Effect::rejected(rejection, Event::new(Kind::LoginVerified)),
    };
    let (portal, method) = (login.option.portal(), login.option.method());
    let event = event_about(state, Kind::LoginVerified, &login.subject).at(portal, method);
    let session = match canary::admitting_session(state, context) {
        Ok(session) => session.into_owned(),
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    // Check again: the method may have been disabled since the login started.
    if let Err(rejection) = canary::admit_method(state, context, method) {
        return Effect::rejected(rejection, event);
    }
    if method == Method::Otp
        && let Err(rejection) = used_steps::check_not_paused(state, context.now)
    {
        return Effect::rejected(rejection, event);
    }
    if state.short_lived.tokens.live().len() >= TOKENS_MAX {
        return Effect::rejected(Rejection::TooMany, event);
    }
    // Reject a token that already exists. A faulty random source could produce one, and it would
    // log one person in as another.
    if state
        .short_lived
        .tokens
        .live()
        .get(token, UnixMs(0))
        .is_some()
    {
        return Effect::rejected(Rejection::AlreadyDone, event);
    }
    let account = login
        .subject
        .account()
        .and_then(|id| state.account(id))
        .filter(|account| password_still_valid(account, &login))
        .cloned();
    let code_right = account.as_ref().is_some_and(|account| {
        let current = login.codes == codes;
        factor_proved(state, account, &login, proof, (context.now, current))
    });
    let proved = account
        .as_ref()
        .filter(|account| code_right && may_log_in(state, account));
    let Some(account) = proved else {
        let event = with_card_reason(state, event, &login, proof);
        let is_excused =
            matches!(proof, Proof::Code(code) if used_steps::is_under_floor(state, *code));
        match account.filter(|_| !code_right && !is_excused) {
            Some(account) => count_code_failure(state, account, method),
            None => equalise_timing(state, &login),
        }
        login.tries = login.tries.saturating_add(1);
        // A card's nonce can be used only once, whatever the result (S36).
        if login.tries >= TRIES_MAX || method == Method::Smartcard {
            state.short_lived.logins.remove(id);
        } else {
            state.short_lived.logins.set(login);
        }
        return Effect::failed(Answer::CredentialsRejected, event);
    };
    state.short_lived.logins.remove(id);
    // The person is now authenticated, so reasons for refusal that depend on the account may be
    // revealed. The code is used up even if the login is refused.
    let refusal = if account.class != portal.class() {
        Some(Rejection::WrongPortal)
    } else {
        participant::refusal(state, account)
            .or_else(|| migration::refusal(state, account, method, &session, context.now))
            .or_else(|| overdue(state, proof, context.now))
            .or_else(|| crate::sso::access::login_refusal(state, account, login.option))
    };
    let last_login = account.last_login;
    let mut account = record_success(account.clone(), &login, proof, context.now);
    if refusal.is_some() && state.has_rules(rules::V5) {
        account.last_login = last_login;
    }
    let mailed_at = login.code_ends.minus(state.policy.code_life_ms);
    let is_current = account
        .email
        .as_ref()
        .is_some_and(|email| email.since < mailed_at);
    if is_current && matches!(proof, Proof::Code(CodeProof::Mailed { .. })) {
        crate::auth::change::mark_confirmed(state, &mut account);
    }
    state.put_account(account.clone());
    match refusal {
        Some(refusal) => {
            let event = event.detail(format!("refused: {}", refusal.code()));
            Effect::failed(Answer::Refused(Box::new(refusal)), event)
        }
        // In a shadow drill, both lines check the login, but only the branch issues a token. The
        // main line just marks the code as used.
        None if state.header.line == LineId::Main
            && shadow::is_drill_caller(state, context.actor) =>
        {
            let detail = format!("for {}; no token on the main line", session.id);
            Effect::done(Answer::Nothing, event.detail(detail))
        }
        None => issue(state, context.now, &account, &login, &session, token, event),
    }
}

/// Adds the reason why a card login failed to the audit event. The reason for rejecting a card does
/// not depend on the password, so a reader of the audit trail cannot test passwords without the
/// card.
fn with_card_reason(state: &State, event: Event, login: &Login, proof: &Proof) -> Event {
    let account = login.subject.account().and_then(|id| state.account(id));
    let reason = match (proof, account) {
        (Proof::RejectedCard(reason), _) => Some(*reason),
        (Proof::Card(card_proof), Some(account)) => {
            card::check_holder(state, account, card_proof.as_ref()).err()
        }
        (Proof::Card(_), None) | (Proof::Code(_) | Proof::None, _) => return event,
    };
    if reason.is_none() && state.has_rules(rules::V2) {
        return event.detail("card accepted; wrong password, or the account may not log in");
    }
    card::with_reason(state, event, reason)
}

/// Whether the password was right when the login began, and is still unchanged and not locked.
fn password_still_valid(account: &Account, login: &Login) -> bool {
    let method = login.option.method();
    let version = account.password(method).map(|password| password.version);
    login.password_right.is_some() && login.password_right == version && !account.locked(method)
}

/// Whether `proof` is a valid second factor for the login's method.
fn factor_proved(
    state: &State,
    account: &Account,
    login: &Login,
    proof: &Proof,
    (now, current): (UnixMs, bool),
) -> bool {
    match login.option.method() {
        Method::Smartcard => match proof {
            Proof::Card(card_proof) => {
                card::check_holder(state, account, card_proof.as_ref()).is_ok()
            }
            Proof::Code(_) | Proof::RejectedCard(_) | Proof::None => false,
        },
        Method::Otp => account.otp.as_ref().is_some_and(|otp| {
            !otp.locked()
                && match proof {
                    Proof::Code(proof) => {
                        let mailed = current && login.code.is_some() && now < login.code_ends;
                        let steps = used_steps::window_of(state, &account.id, now);
                        code_proved(otp, *proof, steps, mailed)
                    }
                    Proof::Card(_) | Proof::RejectedCard(_) | Proof::None => false,
                }
        }),
    }
}

/// Rejects a verified card whose revocation lists are overdue. This cannot be checked earlier in
/// the login, when the card's issuer is still unknown.
fn overdue(state: &State, proof: &Proof, now: UnixMs) -> Option<Rejection> {
    match proof {
        Proof::Card(card_proof) => revocation::overdue(state, card_proof.as_ref(), now),
        Proof::Code(_) | Proof::RejectedCard(_) | Proof::None => None,
    }
}

/// Whether the one-time password is valid for the channel and has not been used before (S5).
pub(crate) fn code_proved(otp: &Otp, proof: CodeProof, steps: TotpWindow, mailed: bool) -> bool {
    match (&otp.channel, proof) {
        (Channel::Authenticator { last_step, .. }, CodeProof::Step(Some(step))) => {
            let spent = otp.spent_steps.as_ref();
            steps.admit(step, *last_step) && !spent.is_some_and(|spent| spent.contains(&step))
        }
        (Channel::Email, CodeProof::Mailed { matched }) => matched && mailed,
        (Channel::Authenticator { .. }, CodeProof::Step(None) | CodeProof::Mailed { .. })
        | (Channel::Email, CodeProof::Step(_)) => false,
    }
}

/// Marks the TOTP step as used.
pub(crate) fn use_step(channel: &mut Channel, proof: CodeProof) {
    if let (Channel::Authenticator { last_step, .. }, CodeProof::Step(Some(step))) =
        (channel, proof)
    {
        *last_step = step.max(*last_step);
    }
}

/// Counts a wrong one-time password. Call it only if the login's password was right (S12).
fn count_code_failure(state: &mut State, mut account: Account, method: Method) {
    if method == Method::Otp
        && let Some(otp) = &mut account.otp
    {
        otp.failures = otp.failures.saturating_add(1);
        state.put_account(account);
    }
}

/// Writes an account back unchanged, which takes as long as counting a wrong code. Wrong codes are
/// counted only after a right password, so the response time would otherwise reveal whether the
/// password was right (S23).
fn equalise_timing(state: &mut State, login: &Login) {
    let own = login.subject.account().and_then(|id| state.account(id));
    let account = own.or_else(|| state.accounts().next()).cloned();
    if let (Method::Otp, Some(account)) = (login.option.method(), account) {
        state.put_account(account);
    }
}

fn record_success(mut account: Account, login: &Login, proof: &Proof, now: UnixMs) -> Account {
    let attempts = account.attempts_mut(login.option.method());
    attempts.succeed(login.address, now);
    if let (Some(otp), Proof::Code(proof)) = (&mut account.otp, proof) {
        use_step(&mut otp.channel, *proof);
        otp.failures = 0;
    }
    account.last_login = Some(now);
    if planted::is(Fault::UnloggedAccountChange) || planted::take(Fault::DivergentAccount) {
        account.last_login = Some(now.plus(1));
    }
    account
}

fn issue(
    state: &mut State,
    now: UnixMs,
    account: &Account,
    login: &Login,
    session: &Session,
    id: &TokenId,
    event: Event,
) -> Effect {
    let (portal, method) = (login.option.portal(), login.option.method());
    let channel = match method {
        Method::Otp => account.otp.as_ref().map(|otp| otp.channel.kind()),
        Method::Smartcard => None,
    };
    let ends_at = session.closes.min(now.plus(state.policy.token_life_ms));
    let functions = match (session.business_functions_open, portal) {
        (true, _) => BusinessFunctions::Open,
        (false, Portal::Ccms) => BusinessFunctions::NotAvailable,
        (false, Portal::Dms) => BusinessFunctions::Completed,
    };
    let is_test_session = match session.purpose {
        Purpose::Business => false,
        Purpose::ConnectivityTest | Purpose::Drill => !account.id.is_canary(),
    };
    state.short_lived.tokens.issue(Token {
        id: *id,
        account: account.id.clone(),
        participant: account.participant.clone(),
        class: account.class,
        option: login.option,
        channel,
        front_end: login.front_end.clone(),
        session: session.id.clone(),
        address: login.address,
        procedure: None,
        endings: state
            .participant(&account.participant)
            .map_or(0, |firm| firm.endings),
        issued_at: now,
        ends_at,
        idle_until: now.plus(state.policy.token_idle_ms),
    });
    if planted::take(Fault::DivergentToken) {
        state.short_lived.tokens.touch(id, ends_at);
    }
    let event = crate::auth::institution::with_option(event, login.option);
    let mut effect = Effect::done(
        Answer::TokenIssued(Box::new(IssuedToken {
            account: account.id.clone(),
            participant: account.participant.clone(),
            class: account.class,
            portal,
            method,
            channel,
            functions,
            carry: state.header.line.carry(),
            initiation_required: account.otp.is_none(),
            ends_at,
            session: session.id.clone(),
        })),
        event,
    )
    .with_secret();
    if is_test_session && !planted::is(Fault::MissingCompletionRecord) {
        let completed = Event::for_account(Kind::ConnectivityCompleted, account)
            .by(&account.id)
            .at(portal, method);
        effect.events.push(completed);
    }
    effect.token = Some(*id);
    effect
}
