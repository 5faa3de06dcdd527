//! Canary accounts: a fixed pool of accounts with which an authorised script tests logins.
//!
//! Canary ids are not valid as ordinary user ids, so ordinary calls cannot name them. Canaries have
//! no e-mail address, so they get no mail. Their logins and tokens belong to a reserved front end
//! id that cannot be registered, so production front ends and back ends never accept them. A front
//! end that is registered for drills may log them in during a shadow drill, in which a branch runs
//! while the primary keeps serving.

use std::borrow::Cow;
use std::sync::LazyLock;

use crate::access::script::{self, Grant, ScriptOperation};
use crate::apply::envelope::{Actor, Command};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::auth::factor::{Ciphertext, Method};
use crate::auth::initiation::Activation;
use crate::auth::token::{Token, TokenId};
use crate::auth::{change, initiation, login, migration};
use crate::directory::account::{Class, Imported};
use crate::directory::participant::{self, Participant};
use crate::line::LineId;
use crate::primitives::id::{AccountId, FrontEndId, ParticipantId, ScriptId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Initiation, Purpose, Session};
use crate::schedule::session::shadow;
use crate::state::State;

/// The number of canary accounts. Each can log in once per 30-second TOTP step, so 33 allow one
/// login per second, with one account set aside for the drill's own checks.
pub const ACCOUNTS: u8 = 33;

/// The reserved front end id that owns all canary logins, initiations and tokens.
pub(crate) static FRONT_END: LazyLock<FrontEndId> = LazyLock::new(FrontEndId::canary);

/// Returns the ids of all canary accounts: the pool, which each drill resets, and one more for
/// restore drills. A backup must contain that one's credentials, so no other drill resets it.
pub fn account_ids() -> impl Iterator<Item = AccountId> {
    let pool = (0..ACCOUNTS).map(AccountId::canary);
    pool.chain([AccountId::restore_canary()])
}

/// The operation that two operators approve to enable canaries.
#[must_use]
pub fn enabling() -> participant::Act {
    participant::Act {
        participant: ParticipantId::canary(),
        wanted: participant::ParticipantChange::Resume,
        seen: None,
    }
}

/// Whether canaries are enabled.
#[must_use]
pub fn is_enabled(state: &State) -> bool {
    let participant = state.participant(&ParticipantId::canary());
    participant.is_some_and(Participant::active)
}

/// Returns the grant (the operators' authorisation) that lets the script use canaries now.
///
/// # Errors
/// The reason why the script has no valid grant.
pub fn grant<'a>(state: &'a State, now: UnixMs, script: &ScriptId) -> Result<&'a Grant, Rejection> {
    script::granted(state, now, script, None, ScriptOperation::Canary)
}

/// Returns the token with this hash, if it is live and belongs to a canary.
#[must_use]
pub fn token<'a>(state: &'a State, id: &TokenId, now: UnixMs) -> Option<&'a Token> {
    let token = state.tokens().get(id, now);
    token.filter(|token| token.account.is_canary())
}

/// Whether a script may send the command on behalf of a canary. A password change and the second
/// step of a login or initiation name no account. They are still safe, because they can reach only
/// records that belong to [`FRONT_END`].
pub(crate) fn covers(command: &Command) -> bool {
    if let Command::Login(login::Command::Begin { subject, .. })
    | Command::Initiation(initiation::Command::Begin { subject, .. }) = command
    {
        return subject.account().is_some_and(AccountId::is_canary);
    }
    if let Command::Script(script::Command::ResetCanary { account, .. }) = command {
        return account_ids().any(|id| id == *account);
    }
    matches!(
        command,
        Command::Login(login::Command::Verify { .. })
            | Command::Initiation(initiation::Command::Confirm { .. })
            | Command::Change(change::Command::Password { .. })
    )
}

/// Checks that canaries are enabled and that operators have authorised the script to use them.
pub(crate) fn authorise(state: &State, script: &ScriptId) -> Result<(), Rejection> {
    if !is_enabled(state) {
        return Err(Rejection::ScriptMayNot);
    }
    grant(state, state.header.clock, script).map(drop)
}

/// Returns the session in which the sender may log in or change credentials: normally the open one.
///
/// A script is exempt from the session's restrictions on people. While its authorisation lasts, it
/// may also use the main line between sessions. A paused line and a closed branch reject everyone.
pub(crate) fn admitting_session<'a>(
    state: &'a State,
    context: &Context<'_>,
) -> Result<Cow<'a, Session>, Rejection> {
    if state.header.line == LineId::Main && shadow::is_drill_caller(state, context.actor) {
        return shadow::session_for_people(state, context.now).map(Cow::Borrowed);
    }
    let open = state.open_session(context.now).map(|plan| &plan.session);
    let Actor::Script(script) = context.actor else {
        return open.map(Cow::Borrowed);
    };
    let session = match open {
        Err(Rejection::SessionClosed { .. }) if state.header.line == LineId::Main => {
            let terms = &grant(state, context.now, script)?.terms;
            let granted = match terms.is_standing() {
                true => {
                    let primary = state.primary().ok_or(Rejection::NotFounded)?.name.clone();
                    let (id, window) = (terms.session.clone(), context.now..terms.until);
                    Session::shadow(id, primary, &state.calendar.zone, window)?
                }
                false => script::planned(state, &terms.session)?,
            };
            Session {
                closes: terms.until,
                ..granted
            }
        }
        // Let the canary's token outlive the session. Otherwise it would simply expire, and the
        // drill could not prove that rollover ends it.
        Ok(open) if state.header.line != LineId::Main && state.rules().extends_canary_tokens() => {
            Session {
                closes: open.closes.plus(state.policy.token_life_ms),
                ..open.clone()
            }
        }
        other => other?.clone(),
    };
    Ok(Cow::Owned(Session {
        // With this purpose, a canary's login is not audited as a completed connectivity test.
        purpose: Purpose::Business,
        business_functions_open: false,
        enrolled_only: false,
        initiation: Initiation::Allow,
        role: None,
        ..session
    }))
}

/// Checks that the login method is enabled. Scripts are exempt, so canaries can test a method
/// before it is enabled.
pub(crate) fn admit_method(
    state: &State,
    context: &Context<'_>,
    method: Method,
) -> Result<(), Rejection> {
    if matches!(context.actor, Actor::Script(_)) {
        return Ok(());
    }
    migration::admit(state, method, context.now)
}

/// Creates the canary account, or removes its credentials and tokens. Then stores the two-part
/// activation code with which the script can initiate it.
pub(crate) fn reset(
    state: &mut State,
    context: &Context<'_>,
    id: &AccountId,
    (mailed, issued): (&Ciphertext, &Ciphertext),
) -> Effect {
    let admitted = match context.actor {
        Actor::Script(_) => admitting_session(state, context).map(drop),
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            Err(Rejection::NotAllowed)
        }
    };
    if let Err(rejection) = admitted {
        return Effect::rejected(rejection, Event::new(Kind::OtpRevoked));
    }
    let (kind, mut account) = match state.account(id) {
        Some(account) => (Kind::OtpRevoked, account.clone()),
        None => {
            let new = Imported {
                id: id.clone(),
                participant: ParticipantId::canary(),
                class: Class::User,
                title: "Canary".to_owned(),
                email: None,
                card: None,
                roles: Default::default(),
                leaves_on: None,
                transfer: None,
                key: None,
            };
            let account = new.into_account(context.now, Vec::new());
            (Kind::AccountCreated, account)
        }
    };
    account.revoke_otp();
    let mut event = Event::for_account(kind, &account).because("canary reset");
    event.facts = (kind == Kind::OtpRevoked).then_some(Facts::Revocation { is_repeat: false });
    state.short_lived.tokens.end_for_account(id);
    state.put_account(account);
    let ends_at = context.now.plus(state.policy.activation_life_ms);
    state.short_lived.activations.set(Activation {
        mailed: Some(mailed.clone()),
        mailed_ends: ends_at,
        issued: Some(issued.clone()),
        issued_ends: ends_at,
        ..Activation::new(id.clone(), context.now)
    });
    let carry = state.header.line.carry();
    Effect::done(Answer::HalfIssued { ends_at, carry }, event).with_secret()
}
