//! Access tokens. The state holds only their hashes (S30).

use std::net::IpAddr;

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::factor::{ChannelKind, Factor, Method};
use crate::auth::portal::{LandingOption, Portal};
use crate::directory::account::Class;
use crate::machine::token::MachineTokens;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, FrontEndId, ParticipantId, ProcedureId, SessionId};
use crate::primitives::table::{Expires, Expiring, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of live tokens per account. One more login ends the oldest token.
pub const TOKENS_PER_ACCOUNT_MAX: usize = 16;
/// Maximum number of live tokens on a line.
pub const TOKENS_MAX: usize = 1_000_000;
/// The number of recent "token ended" events that the state keeps for callers that stream them.
pub const ENDINGS_KEPT: usize = 10_000;
/// The minimum interval between two extensions of a token's idle timeout.
pub const ACTIVITY_MS_MIN: u64 = 60_000;

/// The hash of a token.
pub type TokenId = Digest;

/// A live token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The token's hash.
    pub id: TokenId,
    /// The account that logged in.
    pub account: AccountId,
    /// The account's participant.
    pub participant: ParticipantId,
    /// Whether the account is a user or a delegated administrator.
    pub class: Class,
    /// The option that the person chose on the login page.
    pub option: LandingOption,
    /// The kind of authenticator that was used; `None` for a card (S40).
    pub channel: Option<ChannelKind>,
    /// Whether a passkey took the place of the password too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passwordless: bool,
    /// The front end that obtained the token. No other front end may use it.
    pub front_end: FrontEndId,
    /// The session in which the token was issued.
    pub session: SessionId,
    /// The person's IP address at login, as reported by the front end.
    pub address: Option<IpAddr>,
    /// The person's browser and operating system. It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub browser: Option<String>,
    /// The step-up or channel replacement that is in progress for this token. There is at most one.
    pub procedure: Option<ProcedureId>,
    /// A copy of `Participant::endings` from when the token was issued. The token is valid only
    /// while they are equal, so raising that counter ends all of the participant's tokens.
    #[serde(default)]
    pub endings: u64,
    /// When the token was issued.
    pub issued_at: UnixMs,
    /// When the token expires, even if it stays active.
    pub ends_at: UnixMs,
    /// When the token expires unless there is more activity.
    pub idle_until: UnixMs,
}

impl Record for Token {
    type Key = TokenId;
    const TABLE: &'static str = "token";
    fn key(&self) -> TokenId {
        self.id
    }
}

impl Expires for Token {
    fn expires(&self) -> UnixMs {
        self.ends_at.min(self.idle_until)
    }
}

impl Token {
    /// Returns the portal for which the token is valid.
    #[must_use]
    pub fn portal(&self) -> Portal {
        self.option.portal()
    }
    /// Returns the login method that was used.
    #[must_use]
    pub fn method(&self) -> Method {
        self.option.method()
    }
    /// Returns how the person proved themselves.
    #[must_use]
    pub fn factor(&self) -> Factor {
        match (self.method(), self.channel, self.passwordless) {
            (Method::Smartcard, ..) => Factor::Card,
            (Method::Otp, Some(ChannelKind::Passkey), true) => Factor::PasskeyAlone,
            (Method::Otp, Some(ChannelKind::Passkey), false) => Factor::Passkey,
            (Method::Otp, ..) => Factor::Code,
        }
    }
    /// Returns when the token expires, even if it stays active. The timetable may have changed
    /// since the login, so the current session may close earlier or even have another id.
    #[must_use]
    pub fn expiry(&self, state: &State) -> UnixMs {
        let current = state.header.current.as_ref();
        let plan = state.plan(current.unwrap_or(&self.session));
        plan.map_or(self.ends_at, |plan| self.ends_at.min(plan.session.closes))
    }
    /// Returns the scopes of the token's option. `state` must be the state that holds the token.
    /// To decide on access, use `sso::access`, which also applies the applications' rules.
    #[must_use]
    pub fn scopes<'a>(&self, state: &'a State) -> &'a [String] {
        if self.account.is_canary() {
            return &[];
        }
        state.policy.institution().scopes(self.option)
    }
}

/// An event that ended one or more tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// One token ended.
    Token(TokenId),
    /// All of a participant's existing tokens ended.
    Participant(ParticipantId),
}

/// The recent "token ended" events, as stored in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endings {
    /// The total number of "token ended" events on this line.
    pub ended: u64,
    /// The running hash of all "token ended" events.
    pub hash: Digest,
    /// The most recent "token ended" events, oldest first.
    pub latest: Vec<Ending>,
}

/// The position in the stream of "token ended" events at a promotion that kept all tokens valid. It
/// lets callers resume that stream in the new epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTokens {
    /// The epoch that the promotion ended.
    pub epoch: u64,
    /// `Header::generation` at the promotion. That counter rises whenever all tokens are ended.
    pub generation: u64,
    /// The total number of "token ended" events at the time of the promotion.
    pub ended: u64,
}

/// The live tokens, and the most recent "token ended" events.
#[derive(Debug, Clone)]
pub struct Tokens {
    live: Expiring<Token>,
    by_account: OrdSet<(AccountId, UnixMs, TokenId)>,
    /// For each participant, the number of times that all its tokens were ended at once. Derived
    /// from the participant table.
    endings_of: OrdMap<ParticipantId, u64>,
    endings: Vector<Ending>,
    ended: u64,
    hash: Digest,
    /// They have no "token ended" events, because no caller caches them.
    pub(crate) machines: MachineTokens,
}

impl Default for Tokens {
    fn default() -> Self {
        Self {
            live: Expiring::default(),
            by_account: OrdSet::new(),
            endings_of: OrdMap::new(),
            endings: Vector::new(),
            ended: 0,
            hash: Digest::ZERO,
            machines: MachineTokens::default(),
        }
    }
}

impl FromIterator<Token> for Tokens {
    fn from_iter<I: IntoIterator<Item = Token>>(tokens: I) -> Self {
        let mut all = Self::default();
        for token in tokens {
            all.issue(token);
        }
        all
    }
}

impl Tokens {
    /// Returns the token with this hash, if it is live.
    #[must_use]
    pub fn get(&self, id: &TokenId, now: UnixMs) -> Option<&Token> {
        self.live
            .get(id, now)
            .filter(|token| self.is_current(token))
    }

    /// Whether the token is newer than the last operation that ended all of its participant's
    /// tokens.
    fn is_current(&self, token: &Token) -> bool {
        let endings = self.endings_of.get(&token.participant);
        token.endings == endings.copied().unwrap_or_default()
    }

    /// The account's live tokens, oldest first.
    pub fn for_account<'a>(
        &'a self,
        account: &'a AccountId,
        now: UnixMs,
    ) -> impl Iterator<Item = &'a Token> + 'a {
        self.by_account
            .range((account.clone(), UnixMs(0), Digest::ZERO)..)
            .take_while(move |(owner, _, _)| owner == account)
            .filter_map(move |(_, _, id)| self.get(id, now))
    }

    /// Returns the "token ended" events from position `from` on, and the position at which to
    /// continue. Returns `None` if the event at `from` is no longer kept.
    #[must_use]
    pub fn endings_from(&self, from: u64) -> Option<(Vec<Ending>, u64)> {
        let remembered = self.endings.len() as u64;
        let skip = from.checked_sub(self.ended.saturating_sub(remembered))?;
        let skip = usize::try_from(skip).ok()?;
        Some((
            self.endings.iter().skip(skip).cloned().collect(),
            self.ended,
        ))
    }

    /// Returns the total number of "token ended" events on this line.
    #[must_use]
    pub fn ended(&self) -> u64 {
        self.ended
    }

    pub(crate) fn live(&self) -> &Expiring<Token> {
        &self.live
    }

    pub(crate) fn endings_hash(&self) -> Digest {
        self.hash
    }

    pub(crate) fn endings(&self) -> Endings {
        let Self {
            live: _,       // Has its own rows and hash.
            by_account: _, // An index of `live`.
            machines: _,   // Has its own rows and hash.
            endings_of: _, // Derived from the participants.
            endings,
            ended,
            hash,
        } = self;
        Endings {
            ended: *ended,
            hash: *hash,
            latest: endings.iter().cloned().collect(),
        }
    }

    pub(crate) fn set_endings(&mut self, endings: Endings) {
        self.ended = endings.ended;
        self.hash = endings.hash;
        self.endings = endings.latest.into();
    }

    /// Ends all tokens, without recording an event for each. Callers that stream those events see
    /// `Header::generation` change instead.
    pub(crate) fn end_all(&mut self) {
        *self = Self {
            ended: self.ended.saturating_add(self.live.len() as u64),
            hash: self.hash,
            endings_of: self.endings_of.clone(),
            live: Expiring::default(),
            by_account: OrdSet::new(),
            endings: Vector::new(),
            machines: MachineTokens::default(),
        };
    }

    /// Returns the ids of the account's stored tokens, oldest first, even those no longer valid.
    fn stored_ids(&self, account: &AccountId) -> Vec<TokenId> {
        self.by_account
            .range((account.clone(), UnixMs(0), Digest::ZERO)..)
            .take_while(|(owner, _, _)| owner == account)
            .map(|(_, _, id)| *id)
            .collect()
    }

    pub(crate) fn issue(&mut self, token: Token) {
        let owned = self.stored_ids(&token.account);
        let surplus = (owned.len() + 1).saturating_sub(TOKENS_PER_ACCOUNT_MAX);
        for id in owned.iter().take(surplus) {
            self.end(id);
        }
        self.by_account
            .insert((token.account.clone(), token.issued_at, token.id));
        self.live.set(token);
    }

    /// Records the token's step-up or channel replacement in progress, and returns the id of the
    /// one that it replaces.
    pub(crate) fn set_procedure(
        &mut self,
        id: &TokenId,
        procedure: ProcedureId,
    ) -> Option<ProcedureId> {
        let mut former = None;
        self.live
            .change(id, |token| former = token.procedure.replace(procedure));
        former
    }

    pub(crate) fn touch(&mut self, id: &TokenId, idle_until: UnixMs) {
        self.live.change(id, |token| token.idle_until = idle_until);
    }

    /// Gives the tokens that the session's close at `from` had cut short the rest of their life.
    pub(crate) fn extend(&mut self, from: UnixMs, closes: UnixMs, life_ms: u64) {
        let cut = self.live.iter().filter(|token| token.ends_at == from);
        for id in cut.map(|token| token.id).collect::<Vec<_>>() {
            self.live.change(&id, |token| {
                token.ends_at = closes.min(token.issued_at.plus(life_ms))
            });
        }
    }

    /// Makes the account's tokens expire by `latest`.
    pub(crate) fn shorten(&mut self, account: &AccountId, latest: UnixMs) {
        for id in &self.stored_ids(account) {
            self.live
                .change(id, |token| token.ends_at = token.ends_at.min(latest));
        }
    }

    /// Ends one token. Returns whether it existed.
    pub(crate) fn end(&mut self, id: &TokenId) -> bool {
        let Some(token) = self.live.remove(id) else {
            return false;
        };
        self.note_end(&token);
        true
    }

    /// Ends all of the account's tokens, and returns their number.
    pub(crate) fn end_for_account(&mut self, account: &AccountId) -> u32 {
        let live =
            self.for_account(account, UnixMs(0)).count() + self.machines.end_for_account(account);
        for id in &self.stored_ids(account) {
            self.end(id);
        }
        u32::try_from(live).unwrap_or(u32::MAX)
    }

    /// Ends the account's tokens that this login method obtained.
    pub(crate) fn end_for_method(&mut self, account: &AccountId, method: Method) {
        let own = self.for_account(account, UnixMs(0));
        let own = own.filter(|token| token.method() == method);
        for id in own.map(|token| token.id).collect::<Vec<_>>() {
            self.end(&id);
        }
    }

    /// Ends all tokens that the front end obtained, and returns their number.
    pub(crate) fn end_for_front_end(&mut self, front_end: &FrontEndId) -> u32 {
        self.machines.end_for_front_end(front_end);
        self.end_where(|token| token.front_end == *front_end)
    }

    /// Ends all tokens that match, and returns their number.
    pub(crate) fn end_where(&mut self, matches: impl Fn(&Token) -> bool) -> u32 {
        let own = self.live.iter().filter(|token| matches(token));
        let own: Vec<TokenId> = own.map(|token| token.id).collect();
        for id in &own {
            self.end(id);
        }
        u32::try_from(own.len()).unwrap_or(u32::MAX)
    }

    /// Ends all of a participant's tokens at once, by setting the counter that they must match to
    /// `endings`. The token records stay until they expire.
    pub(crate) fn end_participant(&mut self, participant: &ParticipantId, endings: u64) {
        self.set_endings_of(participant, endings);
        let id = participant.as_str().as_bytes();
        self.hash = Digest::of("tidemark endings of a participant", &[&self.hash.0, id]);
        self.note(Ending::Participant(participant.clone()));
    }

    /// Sets the value that `Token::endings` must have for this participant's tokens to be valid.
    pub(crate) fn set_endings_of(&mut self, participant: &ParticipantId, endings: u64) {
        self.endings_of.insert(participant.clone(), endings);
    }

    pub(crate) fn remove_ended(&mut self, now: UnixMs, limit: usize) {
        self.machines.remove_ended(now, limit);
        for token in self.live.remove_ended(now, limit) {
            self.note_end(&token);
        }
    }

    fn note_end(&mut self, token: &Token) {
        self.by_account
            .remove(&(token.account.clone(), token.issued_at, token.id));
        self.hash = Digest::of("tidemark endings", &[&self.hash.0, &token.id.0]);
        self.note(Ending::Token(token.id));
    }

    fn note(&mut self, ending: Ending) {
        self.endings.push_back(ending);
        self.ended = self.ended.saturating_add(1);
        if self.endings.len() > ENDINGS_KEPT {
            self.endings.pop_front();
        }
    }
}

/// Commands for existing tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Logs out, or ends other tokens of the same account (R29).
    End {
        /// The caller's token.
        token: TokenId,
        /// The tokens to end.
        which: LogoutScope,
    },
    /// Records activity, which extends the token's idle timeout (S31).
    Touch {
        /// The active token.
        token: TokenId,
    },
}

/// The tokens that a logout ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogoutScope {
    /// The caller's token.
    This,
    /// All tokens of the account.
    All,
    /// One specific token of the account.
    One(TokenId),
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            // It ends only tokens or single-use codes, none of which survives dropped history.
            Self::End { .. } => declare("EndToken", Kind::LoggedOut, Nothing).plain(),
            Self::Touch { .. } => declare("TouchToken", Kind::TokenTouched, Nothing).plain(),
        }
    }
}

/// Returns the live token, if the sender is the front end that obtained it.
///
/// # Errors
/// `TokenEnded`, even if the token is live but belongs to another front end.
pub(crate) fn presented<'a>(
    state: &'a State,
    context: &Context<'_>,
    id: &TokenId,
) -> Result<&'a Token, Rejection> {
    state
        .short_lived
        .tokens
        .get(id, context.now)
        .filter(|token| match context.actor {
            Actor::FrontEnd(front_end) => token.front_end == *front_end,
            Actor::BackEnd(_) | Actor::Operator(_) | Actor::Node(_) | Actor::Script(_) => false,
        })
        .ok_or(Rejection::TokenEnded)
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::End { token, which } => end(state, context, token, which),
        Command::Touch { token } => touch(state, context, token),
    }
}

fn end(state: &mut State, context: &Context<'_>, id: &TokenId, which: &LogoutScope) -> Effect {
    let token = match presented(state, context, id) {
        Ok(token) => token.clone(),
        Err(rejection) => return Effect::rejected(rejection, Event::new(Kind::LoggedOut)),
    };
    let tokens = &mut state.short_lived.tokens;
    let count = match which {
        LogoutScope::This => u32::from(tokens.end(&token.id)),
        LogoutScope::All => tokens.end_for_account(&token.account),
        LogoutScope::One(other) => {
            let own = tokens
                .get(other, context.now)
                .is_some_and(|other| other.account == token.account);
            u32::from(own && tokens.end(other))
        }
    };
    let mut event = Event::new(Kind::LoggedOut)
        .at(token.portal(), token.method())
        .by(&token.account);
    event.account = Some(token.account);
    event.participant = Some(token.participant);
    event.class = Some(token.class);
    Effect::done(Answer::TokensEnded { count }, event)
}

fn touch(state: &mut State, context: &Context<'_>, id: &TokenId) -> Effect {
    let event = Event::new(Kind::TokenTouched);
    let live = state.tokens().get(id, context.now);
    let has_clients = || {
        crate::sso::client_login::of_login(state, id)
            .next()
            .is_some()
    };
    let found = match context.actor {
        Actor::BackEnd(_) => live.ok_or(Rejection::TokenEnded),
        // A client's request may reach any front end of its issuer.
        Actor::FrontEnd(_) if has_clients() => live.ok_or(Rejection::TokenEnded),
        Actor::FrontEnd(_) => presented(state, context, id),
        Actor::Operator(_) | Actor::Node(_) | Actor::Script(_) => Err(Rejection::NotAllowed),
    };
    let token = match found {
        Ok(token) => token,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let idle_ms = state.policy.token_idle_ms;
    let noted_at = token.idle_until.minus(idle_ms);
    let account = token.account.clone();
    if context.now.since(noted_at) < ACTIVITY_MS_MIN {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    state
        .short_lived
        .tokens
        .touch(id, context.now.plus(idle_ms));
    let mut event = event.by(&account);
    event.account = Some(account);
    Effect::done(Answer::Nothing, event)
}
