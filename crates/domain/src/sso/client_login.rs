//! A login's use of one client, from the first code until the back-channel logout.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::authorization::AuthorizationId;
use super::logout;
use super::subject::SubjectId;
use crate::access::registration::CallerId;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::disruption::tokens_removable_until;
use crate::audit::{Event, Kind};
use crate::auth::token::{self, Ending, TokenId};
use crate::line::LineId;
use crate::primitives::id::{AccountId, ApplicationId, ClusterId, SessionId};
use crate::primitives::table::{Expires as _, Record};
use crate::primitives::time::UnixMs;
use crate::schedule::session::shadow;
use crate::state::State;

/// Maximum number of client logins on a line. One entry may have to end them all.
pub const CLIENT_LOGINS_MAX: usize = 200_000;
const SWEPT_MAX: usize = 1_000;

/// The `sid` claim. Each client gets its own for a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sid(#[serde(with = "serde_bytes")] pub [u8; 16]);

impl fmt::Display for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&ClusterId(self.0), f)
    }
}

/// A login's use of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientLogin {
    /// The login's token.
    pub login: TokenId,
    /// The client.
    pub client: ApplicationId,
    /// The id by which the client knows this login.
    pub sid: Sid,
    /// The account that logged in.
    pub account: AccountId,
    /// The id by which the client knows the person.
    pub subject: SubjectId,
    /// The issuer of its tokens.
    pub issuer: String,
    /// The session, if the login is on a branch.
    pub branch: Option<SessionId>,
    /// Whether the client has redeemed a code, and so must be notified of the logout.
    pub is_known: bool,
    /// Its authorizations, oldest first.
    pub authorizations: Vec<AuthorizationId>,
}

impl Record for ClientLogin {
    type Key = (TokenId, ApplicationId);
    const TABLE: &'static str = "client login";
    fn key(&self) -> Self::Key {
        (self.login, self.client.clone())
    }
}

/// Iterates over the clients that a login has reached.
pub fn of_login<'a>(
    state: &'a State,
    login: &TokenId,
) -> impl Iterator<Item = &'a ClientLogin> + use<'a> {
    let login = *login;
    let from = state.sso.logins.iter_from(&(login, ApplicationId::first()));
    from.take_while(move |found| found.login == login)
}

/// Removes the client login with its codes and tokens, and queues the client's logout.
fn end(state: &mut State, login: &ClientLogin) {
    state.sso.logins.remove(&login.key());
    for id in &login.authorizations {
        state.sso.authorizations.remove(id);
    }
    if login.is_known {
        logout::queue(state, login);
    }
}

fn end_all(state: &mut State, logins: &[ClientLogin]) -> u32 {
    for login in logins {
        end(state, login);
    }
    u32::try_from(logins.len()).unwrap_or(u32::MAX)
}

/// Ends all client logins that match, and returns their number.
pub(crate) fn end_where(state: &mut State, matches: impl Fn(&State, &ClientLogin) -> bool) -> u32 {
    let logins = state.sso.logins.iter();
    let logins: Vec<_> = logins.filter(|one| matches(state, one)).cloned().collect();
    end_all(state, &logins)
}

/// Logs the account out of one client. Call it when a role is removed: the client keeps the claims
/// of its ID token until then.
pub(crate) fn end_for_account(state: &mut State, account: &AccountId, client: &ApplicationId) {
    let tokens = state.tokens().for_account(account, UnixMs(0));
    let logins = tokens.filter_map(|token| state.sso.logins.get(&(token.id, client.clone())));
    let logins: Vec<_> = logins.cloned().collect();
    end_all(state, &logins);
}

/// Applies a client's shortened idle timeout to the logins that it has already extended.
pub(super) fn limit_idle_time(state: &mut State, client: &ApplicationId) {
    if !state.rules().shortens_idle_logins() {
        return;
    }
    let now = state.header.clock;
    let logins = state.sso.logins.iter().filter(|one| one.client == *client);
    for id in logins.map(|one| one.login).collect::<Vec<_>>() {
        let clients =
            of_login(state, &id).filter_map(|one| state.sso.application(&one.client)?.client());
        let longest = clients.map(|one| one.options.idle_ms(state)).max();
        let limit = now.plus(longest.unwrap_or(state.policy.token_idle_ms));
        if state
            .tokens()
            .get(&id, now)
            .is_some_and(|token| token.idle_until > limit)
        {
            state.short_lived.tokens.touch(&id, limit);
        }
    }
}

/// The position in the stream of ended tokens before a log entry. Following that stream covers
/// every way in which a login can end.
pub(crate) struct EndingsCursor {
    generation: u64,
    ended: u64,
}

impl EndingsCursor {
    pub(crate) fn new(state: &State) -> Self {
        Self {
            generation: state.header.generation,
            ended: state.tokens().ended(),
        }
    }

    /// Ends the client logins of every login that has ended since `new`.
    pub(crate) fn end_client_logins(self, state: &mut State) {
        // Most entries end no login, and `endings_from` walks through the whole stream.
        let is_unchanged =
            (self.generation, self.ended) == (state.header.generation, state.tokens().ended());
        if is_unchanged || state.sso.logins.is_empty() {
            return;
        }
        let endings = state.tokens().endings_from(self.ended);
        let endings = endings.filter(|_| state.header.generation == self.generation);
        let tokens: Option<Vec<TokenId>> = endings.and_then(|(endings, _)| {
            let tokens = endings.iter().map(|ending| match ending {
                Ending::Token(id) => Some(*id),
                Ending::Participant(_) => None,
            });
            tokens.collect()
        });
        match tokens {
            Some(tokens) => {
                let logins = tokens.iter().flat_map(|id| of_login(state, id));
                let logins: Vec<_> = logins.cloned().collect();
                end_all(state, &logins)
            }
            None => end_where(state, |state, login| {
                state.tokens().get(&login.login, UnixMs(0)).is_none()
            }),
        };
    }
}

/// Whether the leader should propose `Command::Sweep`. Other entries remove expired logins too, but
/// an idle line has none.
#[must_use]
pub fn needs_sweep(state: &State, now: UnixMs) -> bool {
    let first = state.tokens().live().first();
    let until = tokens_removable_until(state, now);
    !state.sso.logins.is_empty() && first.is_some_and(|token| token.expires() <= until)
}

pub(super) fn sweep(state: &mut State, context: &Context<'_>) -> Result<Effect, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    let until = tokens_removable_until(state, context.now);
    state.short_lived.tokens.remove_ended(until, SWEPT_MAX);
    Ok(Effect::done(
        Answer::Nothing,
        Event::new(Kind::LoginsExpired),
    ))
}

/// Returns the client login with this `sid`, by a scan.
#[must_use]
pub fn with_sid<'a>(state: &'a State, sid: &str) -> Option<&'a ClientLogin> {
    let sid = Sid(sid.parse::<ClusterId>().ok()?.0);
    state.sso.logins.iter().find(|login| login.sid == sid)
}

/// Returns some of a branch's client logins that the main line has refused since the boundary: it
/// retired their client or front end or, in a shadow drill, restricted the person or application.
#[must_use]
pub fn refused_by_main(branch: &State, main: &State, now: UnixMs) -> Vec<(TokenId, ApplicationId)> {
    // After a restart, a node's main line can still be older than the branch.
    let knows_drill = shadow::is_branch(branch) && main.header.shadow == branch.header.shadow;
    let is_refused = |login: &ClientLogin| {
        let token = branch.tokens().get(&login.login, now)?;
        let (own, latest) = (
            branch.sso.application(&login.client)?,
            main.sso.application(&login.client)?,
        );
        let front_end = main
            .registrations
            .get(&CallerId::FrontEnd(token.front_end.clone()))?;
        let admitted =
            latest
                .settings
                .admit(branch, branch.account(&login.account)?, token.factor());
        let is_admitted = admitted.is_ok()
            && latest
                .client()
                .is_some_and(|one| super::access::serves_client(branch, &login.client, one));
        let person = (&login.account, token.method());
        Some(
            (latest.since >= own.since && !is_admitted)
                || front_end
                    .retired
                    .as_ref()
                    .is_some_and(|retired| retired.at >= token.issued_at)
                || (knows_drill && !shadow::main_line_allows(main, branch, person, now)),
        )
    };
    let logins = branch.sso.logins.iter();
    let refused = logins.filter(|login| is_refused(login) == Some(true));
    refused.take(SWEPT_MAX).map(Record::key).collect()
}

pub(super) fn end_refused(
    state: &mut State,
    context: &Context<'_>,
    keys: &[(TokenId, ApplicationId)],
) -> Result<Effect, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) || state.header.line == LineId::Main {
        return Err(Rejection::NotAllowed);
    }
    let mut count = 0_u32;
    for key in keys.iter().take(SWEPT_MAX) {
        if let Some(login) = state.sso.logins.get(key).cloned() {
            end(state, &login);
            count += 1;
        }
    }
    let event = Event::new(Kind::LoginsExpired).detail(format!("{count} refused by the main line"));
    Ok(Effect::done(Answer::TokensEnded { count }, event))
}

/// Keeps a person logged in to their clients when they log in again in the same browser. Clients
/// that would refuse the new login, and all clients of another person, are logged out.
pub(super) fn continue_login(
    state: &mut State,
    context: &Context<'_>,
    from: &TokenId,
    to: &TokenId,
) -> Result<Effect, Rejection> {
    let old = token::presented(state, context, from)?.clone();
    let new = token::presented(state, context, to)?.clone();
    if from == to {
        return Err(Rejection::AlreadySo);
    }
    let logins = of_login(state, from).filter(|_| old.account == new.account);
    for login in logins.cloned().collect::<Vec<_>>() {
        let moved = ClientLogin {
            login: *to,
            ..login.clone()
        };
        let is_free = state.sso.logins.get(&moved.key()).is_none();
        if is_free && super::access::still_admits(state, &moved) {
            state.sso.logins.remove(&login.key());
            for id in &moved.authorizations {
                state.sso.authorizations.change(id, |one| one.login = *to);
            }
            state.sso.logins.set(moved);
        }
    }
    state.short_lived.tokens.end(from);
    let event = super::authorization::event(Kind::LoginContinued, &old);
    Ok(Effect::done(Answer::TokensEnded { count: 1 }, event))
}
