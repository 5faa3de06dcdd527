//! Login commands, from the password check to the token.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub mod barrier;
mod command;
mod mail_limit;
mod passwordless;
mod rehash;
mod verify;

pub use command::{Command, Proof};
pub use mail_limit::{MAILS_PER_HOUR_MAX, MailCounter, STEP_UP_MAILS_PER_HOUR_MAX};
pub(crate) use mail_limit::{count_look_up, may_mail, may_mail_step_up, refund_step_up};
pub use passwordless::PasskeyLogin;
pub(crate) use passwordless::check_challenge;
use rehash::rehash;
use verify::{own_login, verify};

use crate::access::canary;
use crate::access::registration::CallerId;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{self, Context, Effect};
use crate::audit::help_desk::diagnose;
use crate::audit::{Event, Kind};
use crate::auth::attempts::{Attempts, FORGOTTEN_AFTER_MS};
use crate::auth::factor::{Channel, ChannelKind, Ciphertext, Method, Verdict};
use crate::auth::portal::{LandingOption, Portal};
use crate::directory::account::login_name::Identifier;
use crate::directory::account::{Account, Class, leaving};
use crate::directory::notice::next_step;
use crate::directory::participant;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, FrontEndId, LoginId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::removal::{AccessTarget, Removal};
use crate::state::State;

/// Maximum number of logins in progress on a line.
pub const LOGINS_MAX: usize = 200_000;
/// The number of wrong one-time passwords that ends a login.
pub const TRIES_MAX: u8 = 5;
/// Maximum number of codes sent for one login, including the first.
pub const CODES_MAX: u8 = 3;
/// Maximum number of non-existent user ids with their own failure counter. At the limit, the oldest
/// counter is evicted, unless its id failed in the last hour. Without that exception, an attacker
/// could end an id's throttling by trying many other ids, and so learn that it has no account
/// (S23).
pub const UNKNOWN_MAX: usize = 50_000;
/// Maximum number of IP addresses in one report of attempts that were rejected without being
/// checked (`Command::Unheard`).
pub const UNCHECKED_ADDRESSES_MAX: usize = 64;
const HOUR_MS: u64 = 3_600_000;

/// The user id that a person claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// An account that exists.
    Known(AccountId),
    /// The keyed hash of a user id that matches no account. The id itself is not stored, because it
    /// may be a password typed in the wrong field.
    Unknown(Digest),
    /// An account whose login name was typed. Names exist from rules version 6 on.
    Named(AccountId),
    /// An account whose second login name was typed. Such names exist from rules version 7 on.
    SecondNamed(AccountId),
}

impl Subject {
    /// Returns the kind of identifier that was typed.
    #[must_use]
    pub fn identifier(&self) -> Identifier {
        match self {
            Self::Known(_) | Self::Unknown(_) => Identifier::UserId,
            Self::Named(_) => Identifier::FirstName,
            Self::SecondNamed(_) => Identifier::SecondName,
        }
    }

    /// Returns the account's id, if the account exists.
    #[must_use]
    pub fn account(&self) -> Option<&AccountId> {
        match self {
            Self::Known(id) | Self::Named(id) | Self::SecondNamed(id) => Some(id),
            Self::Unknown(_) => None,
        }
    }
}

/// A login in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The login's id.
    pub id: LoginId,
    /// The claimed user id.
    pub subject: Subject,
    /// The option that the person chose on the login page.
    pub option: LandingOption,
    /// The front end that started the login. No other may continue it.
    pub front_end: FrontEndId,
    /// The person's IP address, as reported by the front end.
    pub address: Option<IpAddr>,
    /// The password's version if the entered password was right, or else `None`. The caller does
    /// not learn which until the second factor is checked.
    pub password_right: Option<u64>,
    /// The last encrypted code that was sent, if the channel is e-mail.
    pub code: Option<Ciphertext>,
    /// When the e-mailed code expires.
    pub code_ends: UnixMs,
    /// The number of codes requested. It rises even if none was sent, so it does not reveal whether
    /// the password was right.
    pub codes: u8,
    /// The number of wrong codes so far.
    pub tries: u8,
    /// The single-use challenge for a card to sign.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 16],
    /// When the login expires.
    pub ends_at: UnixMs,
}

impl Record for Login {
    type Key = LoginId;
    const TABLE: &'static str = "login";
    fn key(&self) -> LoginId {
        self.id
    }
}

impl Expires for Login {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// The hash of a user id that matches no account, and the login method that was tried.
pub type UnknownId = (Digest, Method);

/// The failed logins of a user id that matches no account. They are counted so that the id is
/// throttled like a real one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unknown {
    /// The keyed digest of the id.
    pub id: Digest,
    /// The login method that was tried.
    pub method: Method,
    /// The failure counters.
    pub attempts: Attempts,
    /// When the record expires.
    pub ends_at: UnixMs,
}

impl Record for Unknown {
    type Key = UnknownId;
    const TABLE: &'static str = "unknown";
    fn key(&self) -> UnknownId {
        (self.id, self.method)
    }
}

impl Expires for Unknown {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::Begin {
            login,
            subject,
            option,
            address,
            verdict,
            code,
            nonce,
        } => {
            let opened = Login {
                id: *login,
                subject: subject.clone(),
                option: *option,
                front_end: match front_end(context) {
                    Ok(front_end) => front_end.clone(),
                    Err(rejection) => {
                        return Effect::rejected(rejection, Event::new(Kind::LoginBegun));
                    }
                },
                address: *address,
                password_right: None,
                code: None,
                code_ends: context.now.plus(state.policy.code_life_ms),
                codes: 1,
                tries: 0,
                nonce: *nonce,
                ends_at: context.now.plus(state.policy.login_life_ms),
            };
            begin(state, context, opened, *verdict, code.as_ref())
        }
        Command::Resend { login, code } => resend(state, context, login, code.as_ref()),
        Command::Verify {
            login,
            proof,
            codes,
            token,
            browser,
        } => verify(
            state,
            context,
            (login, *codes),
            proof,
            (token, browser.as_deref()),
        ),
        Command::Passkey(login) => passwordless::log_in(state, context, login),
        Command::Report(report) => report.apply(state, context),
        Command::LookUp(look_up) => look_up.apply(state, context),
        Command::Unheard { counts } => record_unchecked_attempts(context, counts),
        Command::Rehash {
            account,
            method,
            verdict,
            verifier,
        } => rehash(state, context, (account, *method), *verdict, verifier),
    }
}

/// Writes one audit record per IP address. The count without an address is the total for all
/// addresses not listed.
fn record_unchecked_attempts(context: &Context<'_>, counts: &[(Option<IpAddr>, u32)]) -> Effect {
    let event = Event::new(Kind::AttemptsUnheard);
    match context.actor {
        Actor::Node(_) if counts.len() <= UNCHECKED_ADDRESSES_MAX && !counts.is_empty() => {}
        Actor::Node(_)
        | Actor::FrontEnd(_)
        | Actor::BackEnd(_)
        | Actor::Operator(_)
        | Actor::Script(_) => return Effect::rejected(Rejection::NotAllowed, event),
    }
    let events = counts.iter().map(|(address, count)| {
        let from = address.map_or_else(|| "other addresses".to_owned(), |at| at.to_string());
        Event::new(Kind::AttemptsUnheard).detail(format!("{count} from {from}"))
    });
    Effect {
        events: events.collect(),
        ..Effect::done(Answer::Nothing, event)
    }
}

/// Returns the calling front end's id. A script gets the front end id that is reserved for
/// canaries.
pub(crate) fn front_end<'a>(context: &Context<'a>) -> Result<&'a FrontEndId, Rejection> {
    match context.actor {
        Actor::FrontEnd(id) => Ok(id),
        Actor::Script(_) => Ok(&canary::FRONT_END),
        Actor::BackEnd(_) | Actor::Operator(_) | Actor::Node(_) => Err(Rejection::NotAllowed),
    }
}

/// Creates an audit event attributed to the claimed user id.
pub(crate) fn event_about(state: &State, kind: Kind, subject: &Subject) -> Event {
    match subject {
        Subject::Known(id) | Subject::Named(id) | Subject::SecondNamed(id) => {
            match state.account(id) {
                Some(account) => Event::for_account(kind, account).by(id),
                None => Event::new(kind).by(id),
            }
        }
        Subject::Unknown(id) => Event::new(kind).by(apply::unknown_id_label(id)),
    }
}

/// Whether the front end is registered to serve this class of account (user or administrator).
pub(crate) fn serves_class(state: &State, front_end: &FrontEndId, class: Class) -> bool {
    [Portal::Ccms, Portal::Dms]
        .into_iter()
        .any(|portal| portal.class() == class && serves(state, front_end, portal))
}

fn serves(state: &State, front_end: &FrontEndId, portal: Portal) -> bool {
    if front_end.is_canary() {
        return true;
    }
    let id = CallerId::FrontEnd(front_end.clone());
    state
        .registered(&id)
        .is_some_and(|known| known.portals.contains(&portal))
        && !hold::blocks(state, &AccessTarget::Caller(id), &Removal::Portal(portal))
}

/// Returns when the method's password may be tried again, or `None` if it may be tried now.
///
/// Non-existent user ids are throttled like real ones, so that throttling does not reveal which
/// accounts exist (S23).
#[must_use]
pub fn wait_until(
    state: &State,
    subject: &Subject,
    method: Method,
    address: Option<IpAddr>,
    now: UnixMs,
) -> Option<UnixMs> {
    match subject {
        Subject::Known(id) | Subject::Named(id) | Subject::SecondNamed(id) => {
            let attempts = state.account(id)?.attempts.get(&method)?;
            let counters = attempts.for_identifier(subject.identifier())?;
            counters.wait_until(address, now)
        }
        Subject::Unknown(id) => [*id, shared_counter_id(id)]
            .into_iter()
            .filter_map(|id| state.unknown(&(id, method), now))
            .filter_map(|unknown| unknown.attempts.wait_until(address, now))
            .max(),
    }
}

/// Checks that the front end may start a login with this option now.
fn check_option(
    state: &State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    option: LandingOption,
) -> Result<(), Rejection> {
    if !serves(state, front_end, option.portal()) {
        return Err(Rejection::PortalNotRegistered);
    }
    canary::admitting_session(state, context)?;
    canary::admit_method(state, context, option.method())?;
    // Canaries always use the same login option, even if the institution does not offer it.
    match front_end.is_canary() {
        true => Ok(()),
        false => crate::auth::institution::check_offered(state, option),
    }
}

fn begin(
    state: &mut State,
    context: &Context<'_>,
    mut login: Login,
    verdict: Verdict,
    code: Option<&Ciphertext>,
) -> Effect {
    let (portal, method) = (login.option.portal(), login.option.method());
    let event = event_about(state, Kind::LoginBegun, &login.subject).at(portal, method);
    if let Err(rejection) = check_option(state, context, &login.front_end, login.option) {
        return Effect::rejected(rejection, event);
    }
    if state.short_lived.logins.len() >= LOGINS_MAX {
        return Effect::rejected(Rejection::TooMany, event);
    }
    if let Some(until) = wait_until(state, &login.subject, method, login.address, context.now) {
        return Effect::rejected(Rejection::RateLimited { until }, event);
    }
    let attempt = (&login.subject, method, login.address);
    login.password_right = check_password(state, context.now, attempt, verdict);
    let send_code = code.is_some() && sends_code(state, &login, context.now);
    if send_code {
        login.code = code.cloned();
    } else if code.is_some() {
        next_step::after_password(state, &login, context.now);
    }
    let answer = Answer::LoginOpened {
        ends_at: login.ends_at,
        send_code,
    };
    let mut event = event
        .in_login(&login.nonce)
        .cause(diagnose::first_step(state, &login));
    event.attempt.mail = diagnose::mail(state, &login, send_code, context.now);
    // A firm reads this record, which must not tell it whether a locked account's password was right.
    let lock = event
        .attempt
        .cause
        .filter(|cause| cause.is_lock() && state.rules().records_attempts());
    if let Some(lock) = lock {
        event = event.refused(lock.name());
    }
    let right = login.password_right.is_some() && lock.is_none();
    state.short_lived.logins.set(login);
    if right {
        Effect::done(answer, event)
    } else {
        Effect::failed(answer, event)
    }
}

/// Returns the password's version if it is right. Otherwise counts a failure.
pub(crate) fn check_password(
    state: &mut State,
    now: UnixMs,
    (subject, method, address): (&Subject, Method, Option<IpAddr>),
    verdict: Verdict,
) -> Option<u64> {
    match subject {
        Subject::Known(id) | Subject::Named(id) | Subject::SecondNamed(id) => {
            let mut account = state.account(id)?.clone();
            let right = account
                .password(method)
                .filter(|password| verdict.matches(password) && !account.locked(method))
                .map(|password| password.version);
            if right.is_none() {
                account
                    .attempts_mut(method)
                    .record(subject.identifier(), |counters| {
                        counters.fail(&state.policy, address, now)
                    });
                state.put_account(account);
            }
            right
        }
        Subject::Unknown(id) => {
            count_unknown(state, now, (*id, method), address);
            None
        }
    }
}

/// Maps a non-existent user id to one of 65,536 shared failure counters, by the first two bytes of
/// its hash. The shared counter is used when there is no room for the id to have its own.
fn shared_counter_id(id: &Digest) -> Digest {
    let [first, second, ..] = id.0;
    let mut shared = [0; 32];
    for (byte, kept) in shared.iter_mut().zip([first, second]) {
        *byte = kept;
    }
    Digest(shared)
}

/// Whether there is room for one more non-existent user id's failure counter. Evicts an old counter
/// if necessary.
fn has_room(state: &mut State, now: UnixMs) -> bool {
    if state.unknown.len() < UNKNOWN_MAX {
        return true;
    }
    let recent = now.plus(FORGOTTEN_AFTER_MS - HOUR_MS);
    let is_evictable = |first: &Unknown| first.ends_at <= recent;
    state.unknown.first().is_some_and(is_evictable) && state.unknown.remove_first().is_some()
}

fn count_unknown(state: &mut State, now: UnixMs, id: UnknownId, address: Option<IpAddr>) {
    let has_own_counter = state.unknown(&id, now).is_some() || has_room(state, now);
    let id = if has_own_counter {
        id
    } else {
        (shared_counter_id(&id.0), id.1)
    };
    let mut unknown = state.unknown(&id, now).cloned().unwrap_or_else(|| Unknown {
        id: id.0,
        method: id.1,
        attempts: Attempts::default(),
        ends_at: now,
    });
    unknown.attempts.fail(&state.policy, address, now);
    unknown.ends_at = now.plus(FORGOTTEN_AFTER_MS);
    state.unknown.set(unknown);
}

/// Whether the login's code should be mailed. If so, counts it against the rate limit.
fn sends_code(state: &mut State, login: &Login, now: UnixMs) -> bool {
    let Some(account) = login.subject.account() else {
        return false;
    };
    login.password_right.is_some()
        && mails_codes(state, login, now)
        && may_mail(state, account, now)
}

/// Whether this account receives one-time passwords by e-mail, and can receive one now. If the
/// mailbox is not its first authenticator, a code is mailed only on request.
fn mails_codes(state: &State, login: &Login, now: UnixMs) -> bool {
    let method = login.option.method();
    let account = login.subject.account().and_then(|id| state.account(id));
    account.is_some_and(|account| {
        let mailed = account.otp.as_ref().is_some_and(|otp| {
            let is_requested = login.codes > 1 && otp.has(ChannelKind::Email);
            (otp.channel == Channel::Email || is_requested) && !otp.locked()
        });
        let reached = account
            .email
            .as_ref()
            .is_some_and(|email| email.gets_codes(now));
        method == Method::Otp
            && mailed
            && reached
            && may_authenticate(state, account)
            && hold::refusal(state, account, Credential::Address).is_none()
    })
}

/// Whether the account is not suspended, on hold or deleted. Its participant's suspension is
/// checked separately, because that must be reported only after authentication.
#[must_use]
pub fn may_log_in(state: &State, account: &Account) -> bool {
    let hold = AccessTarget::Account(account.id.clone());
    is_in_use(state, account) && !hold::blocks_all(state, &hold)
}

fn is_in_use(state: &State, account: &Account) -> bool {
    account.active() && !state.is_deleted(account) && !leaving::has_left(state, account)
}

/// Whether the account's factors are checked. From rules version 6, they are for an account on hold
/// too, so that the person can then be given the reason.
fn may_authenticate(state: &State, account: &Account) -> bool {
    match state.rules().authenticates_held_accounts() {
        true => is_in_use(state, account),
        false => may_log_in(state, account),
    }
}

/// Whether the account may set up 2FA: it passes `may_log_in`, and its participant allows logins.
pub(crate) fn may_set_up(state: &State, account: &Account) -> bool {
    may_log_in(state, account) && participant::allows_login(state, account)
}

fn resend(
    state: &mut State,
    context: &Context<'_>,
    id: &LoginId,
    code: Option<&Ciphertext>,
) -> Effect {
    let mut login = match own_login(state, context, id) {
        Ok(login) => login,
        Err(rejection) => return Effect::rejected(rejection, Event::new(Kind::CodeResent)),
    };
    let event = event_about(state, Kind::CodeResent, &login.subject);
    if login.codes >= CODES_MAX {
        let until = login.ends_at;
        return Effect::rejected(Rejection::RateLimited { until }, event);
    }
    // Count the resend even if no mail goes out, so that the limit does not reveal whether the
    // password was right. A resend does not reset the count of wrong codes (S11).
    login.codes = login.codes.saturating_add(1);
    let send_code = code.is_some() && sends_code(state, &login, context.now);
    if send_code {
        login.code = code.cloned();
        login.code_ends = context.now.plus(state.policy.code_life_ms);
    } else if code.is_some() {
        next_step::after_password(state, &login, context.now);
    }
    let answer = Answer::LoginOpened {
        ends_at: login.ends_at,
        send_code,
    };
    let mut event = event.in_login(&login.nonce);
    event.attempt.mail = diagnose::mail(state, &login, send_code, context.now);
    state.short_lived.logins.set(login);
    Effect::done(answer, event)
}
