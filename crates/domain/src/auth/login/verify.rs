//! Completes a login: checks the second factor and issues the token.

use std::net::IpAddr;

use super::{Login, Proof, TRIES_MAX, event_about, front_end, may_authenticate};
use crate::access::canary;
use crate::apply::outcome::{Answer, BusinessFunctions, IssuedToken, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::{Context, Effect};
use crate::audit::help_desk::diagnose;
use crate::audit::{Event, Kind};
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::authenticator::{self, allow_list, passkey};
use crate::auth::card;
use crate::auth::factor::{ChannelKind, CodeProof, Factor, Method};
use crate::auth::migration;
use crate::auth::portal::{LandingOption, Portal};
use crate::auth::revocation;
use crate::auth::token::{TOKENS_MAX, Token, TokenId};
use crate::auth::used_steps;
use crate::directory::account::{Account, leaving};
use crate::directory::participant;
use crate::line::LineId;
use crate::primitives::id::{FrontEndId, LoginId};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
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
    (token, browser): (&TokenId, Option<&str>),
) -> Effect {
    let mut login = match own_login(state, context, id) {
        Ok(login) => login,
        Err(rejection) => return Effect::rejected(rejection, Event::new(Kind::LoginVerified)),
    };
    let (portal, method) = (login.option.portal(), login.option.method());
    let event = event_about(state, Kind::LoginVerified, &login.subject).at(portal, method);
    let event = event.in_login(&login.nonce);
    let is_code = method == Method::Otp && !matches!(proof, Proof::Passkey(_));
    let session = match admit(state, context, (method, is_code), token) {
        Ok(session) => session,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let account = login
        .subject
        .account()
        .and_then(|id| state.account(id))
        .filter(|account| password_still_valid(account, &login))
        .cloned();
    let right = account.as_ref().and_then(|account| {
        let current = login.codes == codes;
        use_factor(state, account, &login, proof, (context.now, current))
    });
    let is_right = right.is_some();
    let Some((mut account, channel)) =
        right.filter(|(account, _)| may_authenticate(state, account))
    else {
        let event = with_card_reason(state, event, &login, proof);
        let event = event.cause(diagnose::second_step(state, &login, proof, context.now));
        // A passkey's signature cannot be guessed, so a failure does not count towards the lock.
        let is_excused = matches!(proof, Proof::Passkey(_))
            || matches!(proof, Proof::Code(code) if used_steps::is_under_floor(state, *code));
        match account.filter(|_| !is_right && !is_excused) {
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
    account
        .attempts_mut(method)
        .record(login.subject.identifier(), |counters| {
            counters.succeed(login.address, context.now)
        });
    let mailed_at = login.code_ends.minus(state.policy.code_life_ms);
    let is_current = account
        .email
        .as_ref()
        .is_some_and(|email| email.since < mailed_at);
    if is_current && matches!(proof, Proof::Code(CodeProof::Mailed { .. })) {
        crate::auth::change::mark_confirmed(state, &mut account);
    }
    let (factor, event) = match proof {
        Proof::Passkey(Some(used)) => {
            let (id, kind) = (used.authenticator, ChannelKind::Passkey);
            (Factor::Passkey, authenticator::with_facts(event, id, kind))
        }
        Proof::Card(_) => (Factor::Card, event),
        Proof::Code(_)
        | Proof::ExpiredCode { .. }
        | Proof::Passkey(None)
        | Proof::RejectedCard(_)
        | Proof::None => (Factor::Code, event),
    };
    let person = Authenticated {
        account,
        option: login.option,
        front_end: &login.front_end,
        address: login.address,
        browser,
        factor,
        channel,
        overdue: overdue(state, proof, context.now),
    };
    finish(state, context, person, (&session, token), event)
}

/// Checks that a login can be completed now, whoever the person is. Returns its session.
pub(super) fn admit(
    state: &State,
    context: &Context<'_>,
    (method, is_code): (Method, bool),
    token: &TokenId,
) -> Result<Session, Rejection> {
    let session = canary::admitting_session(state, context)?.into_owned();
    // Check again: the method may have been disabled since the login started.
    canary::admit_method(state, context, method)?;
    if is_code {
        used_steps::check_not_paused(state, context.now)?;
    }
    let live = state.short_lived.tokens.live();
    if live.len() >= TOKENS_MAX {
        return Err(Rejection::TooMany);
    }
    // Reject a token that already exists. A faulty random source could produce one, and it would
    // log one person in as another.
    match live.get(token, UnixMs(0)) {
        Some(_) => Err(Rejection::AlreadyDone),
        None => Ok(session),
    }
}

/// A person whose credentials were right.
pub(super) struct Authenticated<'a> {
    /// The account, with the factor marked as used. It is not stored yet.
    pub(super) account: Account,
    pub(super) option: LandingOption,
    pub(super) front_end: &'a FrontEndId,
    pub(super) address: Option<IpAddr>,
    pub(super) browser: Option<&'a str>,
    pub(super) factor: Factor,
    pub(super) channel: Option<(AuthenticatorId, ChannelKind)>,
    /// The refusal of a card whose revocation lists are overdue.
    pub(super) overdue: Option<Rejection>,
}

/// Stores the account, and issues the token unless the person is refused. The person is
/// authenticated, so reasons that depend on the account may be revealed. The factor is used up even
/// if the login is refused.
pub(super) fn finish(
    state: &mut State,
    context: &Context<'_>,
    mut person: Authenticated<'_>,
    (session, token): (&Session, &TokenId),
    event: Event,
) -> Effect {
    let (account, option, now) = (&mut person.account, person.option, context.now);
    let refusal = if account.class != option.portal().class() {
        Some(Rejection::WrongPortal)
    } else {
        let is_weak = passkey::is_too_weak(&state.policy, account.class, person.factor);
        let used = person
            .channel
            .map(|(id, _)| match person.factor == Factor::PasskeyAlone {
                true => Credential::PasskeyAlone(id),
                false => Credential::Authenticator(id),
            });
        participant::refusal(state, account)
            .or_else(|| hold::login_refusal(state, account, option.method()))
            .or_else(|| hold::refusal(state, account, used?))
            .or_else(|| migration::refusal(state, account, option.method(), session, now))
            .or_else(|| person.overdue.take())
            .or_else(|| is_weak.then_some(Rejection::PhishingResistantRequired))
            .or_else(|| crate::sso::access::login_refusal(state, account, option, person.factor))
    };
    if refusal.is_none() || !state.rules().dates_only_admitted_logins() {
        let is_faulty =
            planted::is(Fault::UnloggedAccountChange) || planted::take(Fault::DivergentAccount);
        account.last_login = Some(now.plus(u64::from(is_faulty)));
    }
    state.put_account(account.clone());
    match refusal {
        Some(refusal) => {
            let event = with_cause(state, event, &person, &refusal);
            let event = event.refused(refusal.code());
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
        None => issue(state, now, &person, session, token, event),
    }
}

/// Adds the cause of an authenticated person's refusal, and the application whose rule it was.
fn with_cause(
    state: &State,
    mut event: Event,
    person: &Authenticated<'_>,
    why: &Rejection,
) -> Event {
    let is_rule = matches!(
        why,
        Rejection::ApplicationDenied | Rejection::PhishingResistantRequired
    );
    if is_rule
        && let Some(settings) = crate::sso::access::settings_for_option(state, person.option)
        && let Some(cause) = diagnose::application(state, settings, &person.account, person.factor)
    {
        event.attempt.application = Some(settings.id.clone());
        return event.cause(cause);
    }
    event.cause(diagnose::account_refusal(
        state,
        &person.account,
        why,
        state.header.clock,
    ))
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
        (Proof::Card(_), None)
        | (Proof::Code(_) | Proof::ExpiredCode { .. } | Proof::Passkey(_) | Proof::None, _) => {
            return event;
        }
    };
    if reason.is_none() && state.rules().records_card_rejections() {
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

/// If `proof` is a valid second factor for the login's method, returns the account with that factor
/// marked as used, and the kind of authenticator.
fn use_factor(
    state: &State,
    account: &Account,
    login: &Login,
    proof: &Proof,
    (now, current): (UnixMs, bool),
) -> Option<(Account, Option<(AuthenticatorId, ChannelKind)>)> {
    let mut used = account.clone();
    let kind = match (login.option.method(), proof) {
        (Method::Smartcard, Proof::Card(card_proof)) => {
            card::check_holder(state, account, card_proof.as_ref()).ok()?;
            None
        }
        (Method::Otp, Proof::Code(code)) => {
            let otp = used.otp.as_mut()?;
            let mailed = current && login.code.is_some() && now < login.code_ends;
            let steps = used_steps::window_of(state, &account.id, now);
            let id = otp.check_code(*code, steps, mailed)?;
            otp.use_code(state, id, (*code, now));
            Some((id, otp.authenticator(id)?.1.kind()))
        }
        (Method::Otp, Proof::Passkey(Some(assertion))) => {
            let otp = used.otp.as_mut()?;
            otp.check_passkey(*assertion)
                .filter(|passkey| !allow_list::refuses(&state.policy, passkey))?;
            otp.use_passkey(*assertion, true, now);
            Some((assertion.authenticator, ChannelKind::Passkey))
        }
        (Method::Smartcard | Method::Otp, _) => return None,
    };
    Some((used, kind))
}

/// Rejects a verified card whose revocation lists are overdue. This cannot be checked earlier in
/// the login, when the card's issuer is still unknown.
fn overdue(state: &State, proof: &Proof, now: UnixMs) -> Option<Rejection> {
    match proof {
        Proof::Card(card_proof) => revocation::overdue(state, card_proof.as_ref(), now),
        Proof::Code(_)
        | Proof::ExpiredCode { .. }
        | Proof::Passkey(_)
        | Proof::RejectedCard(_)
        | Proof::None => None,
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

fn issue(
    state: &mut State,
    now: UnixMs,
    login: &Authenticated<'_>,
    session: &Session,
    id: &TokenId,
    event: Event,
) -> Effect {
    let (portal, method) = (login.option.portal(), login.option.method());
    let (account, channel) = (&login.account, login.channel.map(|(_, kind)| kind));
    let ends_at = session.closes.min(now.plus(state.policy.token_life_ms));
    let ends_at = leaving::limit(state, account, ends_at);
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
        passwordless: login.factor == Factor::PasskeyAlone,
        front_end: login.front_end.clone(),
        session: session.id.clone(),
        address: login.address,
        browser: login.browser.map(str::to_owned),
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
            initiation_required: !account.is_initiated(),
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
