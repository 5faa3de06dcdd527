//! Authorization codes, and the access and refresh tokens that come from them.
//!
//! A code or token is its authorization's id followed by a secret. The state holds only hashes.

use serde::{Deserialize, Serialize};

use super::access;
use super::application::Application;
use super::client::{Client, SHADOW_ISSUER_PATH, URL_BYTES_MAX, is_registered_uri};
use super::client_login::{CLIENT_LOGINS_MAX, ClientLogin, Sid};
use super::subject::SubjectId;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::{Context, Effect};
use crate::audit::help_desk::{Reference, diagnose};
use crate::audit::{Event, Facts, Kind};
use crate::auth::login::front_end;
use crate::auth::token::{self, ACTIVITY_MS_MIN, Token, TokenId};
use crate::directory::account::Account;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::ApplicationId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::schedule::session::shadow;
use crate::state::State;

/// The lifetime of a code.
pub const CODE_LIFE_MS: u64 = 60_000;
/// The lifetime of an access token, and of an ID token.
pub const ACCESS_LIFE_MS: u64 = 5 * 60_000;
/// How long a public client's replaced refresh token still works, for concurrent requests.
pub const ROTATION_GRACE_MS: u64 = 30_000;
/// Maximum length of a `nonce`, in bytes.
pub const NONCE_BYTES_MAX: usize = 512;
/// Maximum number of unredeemed codes, and of redeemed ones, of one login at one client. One more
/// ends the oldest of its kind.
pub const PER_CLIENT_LOGIN_MAX: usize = 16;
/// How many of its latest access tokens, and refresh tokens, one authorization remembers. From rules
/// version 6, it also keeps as many of its oldest refresh tokens.
pub const TOKENS_KEPT: usize = 16;

/// The random id of an authorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuthorizationId(#[serde(with = "serde_bytes")] pub [u8; 16]);

/// The optional scopes that a client was granted, beside `openid`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scopes {
    /// The `profile` scope.
    pub profile: bool,
    /// The `email` scope.
    pub email: bool,
}

/// The parts of an authentication request that the token endpoint needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The client.
    pub client: ApplicationId,
    /// The URI that receives the code.
    pub redirect_uri: String,
    /// The granted scopes.
    pub scopes: Scopes,
    /// The `nonce` for the first ID token.
    pub nonce: Option<String>,
    /// The PKCE challenge: the SHA-256 of the verifier.
    pub challenge: Option<Digest>,
    /// Whether it has `prompt=none`. It needs rules version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_silent: bool,
    /// Whether the `acr` claim is `phr`, as the client requested. It needs rules version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_phr: bool,
}

/// The arguments of `Command::Authorize`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAuthorization {
    /// The authorization's id.
    pub id: AuthorizationId,
    /// The hash of the code.
    pub code: Digest,
    /// The person's login.
    pub login: TokenId,
    /// A fresh `sid`, used if the login is new to this client.
    pub sid: Sid,
    /// The issuer at which the request arrived.
    pub issuer: String,
    /// The request.
    pub request: Request,
    /// Whether the client needs the person's confirmation, and has it. It needs rules version 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confirmed: bool,
}

/// The arguments of `Command::Redeem`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redemption {
    /// The authorization that the code names.
    pub id: AuthorizationId,
    /// The authenticated client.
    pub client: ApplicationId,
    /// The hash of the presented code.
    pub code: Digest,
    /// The presented redirect URI.
    pub redirect_uri: String,
    /// The SHA-256 of the presented PKCE verifier.
    pub verifier: Option<Digest>,
    /// The hash of the new access token.
    pub access: Digest,
    /// The hash of the new refresh token.
    pub refresh: Digest,
}

/// A code, and the tokens that came from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorization {
    /// The authorization's id.
    pub id: AuthorizationId,
    /// The login that it belongs to.
    pub login: TokenId,
    /// The request.
    pub request: Request,
    /// When the person had logged in, at the time of the request.
    pub auth_time: UnixMs,
    /// How the person had proved themselves.
    pub factor: crate::auth::factor::Factor,
    /// The hash of the code.
    pub code: Digest,
    /// When the code expires.
    pub code_ends: UnixMs,
    /// The hashes of the access tokens with their expiry, oldest first.
    pub access: Vec<(Digest, UnixMs)>,
    /// The hashes of the refresh tokens with their expiry, oldest first. Empty until the code is
    /// redeemed. Expired ones stay, so that their reuse is detected.
    pub refresh: Vec<(Digest, UnixMs)>,
}

impl Record for Authorization {
    type Key = AuthorizationId;
    const TABLE: &'static str = "authorization";
    fn key(&self) -> AuthorizationId {
        self.id
    }
}

fn expiry_of(tokens: &[(Digest, UnixMs)], hash: Digest) -> Option<UnixMs> {
    let found = tokens.iter().find(|(known, _)| *known == hash);
    found.map(|(_, ends)| *ends)
}

fn keep(tokens: &mut Vec<(Digest, UnixMs)>, hash: Digest, ends: UnixMs) {
    tokens.drain(..(tokens.len() + 1).saturating_sub(TOKENS_KEPT));
    tokens.push((hash, ends));
}

impl Authorization {
    /// Whether the code has been redeemed.
    #[must_use]
    pub fn is_redeemed(&self) -> bool {
        !self.refresh.is_empty()
    }

    /// Returns the expiry of the access token with this hash, even if it has passed.
    #[must_use]
    pub fn access_expiry(&self, hash: Digest) -> Option<UnixMs> {
        expiry_of(&self.access, hash)
    }

    /// Returns the expiry of the refresh token with this hash, even if it has passed.
    #[must_use]
    pub fn refresh_expiry(&self, hash: Digest) -> Option<UnixMs> {
        expiry_of(&self.refresh, hash)
    }
}

/// An authorization whose login is live and still admitted, with its related records.
#[derive(Debug, Clone, Copy)]
pub struct Active<'a> {
    /// The authorization.
    pub authorization: &'a Authorization,
    /// Its client login.
    pub client_login: &'a ClientLogin,
    /// The person's login.
    pub token: &'a Token,
    /// The person's account.
    pub account: &'a Account,
    /// The client's application.
    pub application: &'a Application,
    /// The client.
    pub client: &'a Client,
}

/// Returns the authorization, if its code and tokens can be valid at `now`. The caller must still
/// compare the presented secret's hash.
#[must_use]
pub fn active<'a>(state: &'a State, id: &AuthorizationId, now: UnixMs) -> Option<Active<'a>> {
    let authorization = state.sso.authorizations.get(id)?;
    let token = state.tokens().get(&authorization.login, now)?;
    let key = (token.id, authorization.request.client.clone());
    let client_login = state.sso.logins.get(&key)?;
    let application = state.sso.application(&client_login.client)?;
    let is_valid = now < token.expiry(state) && access::still_admits(state, client_login);
    is_valid.then_some(Active {
        authorization,
        client_login,
        token,
        account: state.account(&token.account)?,
        application,
        client: application.client()?,
    })
}

pub(super) fn event(kind: Kind, token: &Token) -> Event {
    let event = Event::new(kind).at(token.portal(), token.method());
    Event {
        account: Some(token.account.clone()),
        participant: Some(token.participant.clone()),
        class: Some(token.class),
        ..event.by(&token.account)
    }
}

/// Extends the login's idle timeout: a person who works in a client is not idle.
fn touch(
    state: &mut State,
    token: &Token,
    (client, is_background): (&ApplicationId, bool),
    now: UnixMs,
) {
    let client = state.sso.application(client).and_then(Application::client);
    let Some(client) = client.filter(|one| !(is_background && one.options.is_passive)) else {
        return;
    };
    let idle_until = now.plus(client.options.idle_ms(state));
    if idle_until.since(token.idle_until) >= ACTIVITY_MS_MIN {
        state.short_lived.tokens.touch(&token.id, idle_until);
    }
}

fn is_valid_request(state: &State, client: &Client, new: &NewAuthorization) -> bool {
    let Request {
        redirect_uri,
        nonce,
        challenge,
        ..
    } = &new.request;
    let is_issuer = match shadow::is_branch(state) {
        true => new.issuer.ends_with(SHADOW_ISSUER_PATH) && new.issuer.len() <= URL_BYTES_MAX,
        false => new.issuer == client.issuer,
    };
    is_issuer
        && is_registered_uri(state, &client.redirect_uris, redirect_uri)
        && (new.is_confirmed || !client.needs_confirmation(redirect_uri))
        && (challenge.is_some() || client.waive_pkce)
        && nonce.as_ref().map_or(0, String::len) <= NONCE_BYTES_MAX
}

pub(super) fn authorize(
    state: &mut State,
    context: &Context<'_>,
    new: &NewAuthorization,
) -> Result<Effect, Rejection> {
    let (now, id) = (context.now, &new.request.client);
    state.open_session(now)?;
    let token = token::presented(state, context, &new.login)?.clone();
    let application = state.sso.application(id);
    let application = application.ok_or(Rejection::NoSuchApplication)?;
    let client = application.client().ok_or(Rejection::NoSuchApplication)?;
    let event = client_event(Kind::ClientAuthorized, &token, id);
    let is_admitted = application.settings.admit_login(state, &token, now).is_ok();
    let account = state.account(&token.account);
    let Some(account) = account.filter(|_| is_admitted && access::serves_client(state, id, client))
    else {
        let cause = |one| diagnose::application(state, &application.settings, one, token.factor());
        let mut event = event.cause(account.and_then(cause));
        event.attempt.application = Some(id.clone());
        event.attempt.reference = Some(Reference::new(now, &new.code.0));
        return Ok(Effect::rejected(Rejection::ApplicationDenied, event));
    };
    if !is_valid_request(state, client, new) {
        return Err(Rejection::NotAllowed);
    }
    if let Some(known) = state.sso.authorizations.get(&new.id) {
        // The same entry, proposed again after a change of leader.
        let is_repeat = known.code == new.code && known.login == new.login;
        let done = Effect::done(Answer::Nothing, event);
        return is_repeat.then_some(done).ok_or(Rejection::AlreadyDone);
    }
    let mut login = match state.sso.logins.get(&(token.id, id.clone())) {
        Some(login) if login.issuer == new.issuer => login.clone(),
        Some(_) => return Err(Rejection::NotAllowed),
        None if state.sso.logins.len() >= CLIENT_LOGINS_MAX => return Err(Rejection::TooMany),
        None => ClientLogin {
            login: token.id,
            client: id.clone(),
            sid: new.sid,
            account: token.account.clone(),
            subject: SubjectId::from_account(state, account),
            issuer: new.issuer.clone(),
            branch: match &state.header.line {
                LineId::Main => None,
                LineId::Branch { session, .. } => Some(session.clone()),
            },
            is_known: false,
            authorizations: Vec::new(),
        },
    };
    make_room(state, &login.authorizations, false);
    let stored = &state.sso.authorizations;
    login.authorizations.retain(|id| stored.get(id).is_some());
    login.authorizations.push(new.id);
    state.sso.logins.set(login);
    state.sso.authorizations.set(Authorization {
        id: new.id,
        login: token.id,
        request: new.request.clone(),
        auth_time: token.issued_at,
        factor: token.factor(),
        code: new.code,
        code_ends: now.plus(CODE_LIFE_MS),
        access: Vec::new(),
        refresh: Vec::new(),
    });
    touch(state, &token, (id, new.request.is_silent), now);
    Ok(Effect::done(Answer::Nothing, event))
}

/// Makes room for one more redeemed, or unredeemed, authorization among `ids`. The two kinds have
/// separate limits: any web page can make a browser request codes, which must not end the tokens in
/// use, and old tokens must not displace the codes of concurrent requests.
fn make_room(state: &mut State, ids: &[AuthorizationId], is_redeemed: bool) {
    let stored = &mut state.sso.authorizations;
    let found = ids.iter().filter_map(|id| stored.get(id));
    let same = found.filter(|one| one.is_redeemed() == is_redeemed);
    let same: Vec<AuthorizationId> = same.map(|one| one.id).collect();
    if let Some(oldest) = same.first().filter(|_| same.len() >= PER_CLIENT_LOGIN_MAX) {
        stored.remove(oldest);
    }
}

/// Returns the client's own authorization, its login, and whether the client is public.
fn own(
    state: &State,
    context: &Context<'_>,
    (id, client): (&AuthorizationId, &ApplicationId),
) -> Result<(Authorization, Token, bool), Rejection> {
    front_end(context)?;
    let found = active(state, id, context.now).filter(|one| one.client_login.client == *client);
    let found = found.ok_or(Rejection::InvalidGrant)?;
    let is_public = found.client.is_public();
    Ok((found.authorization.clone(), found.token.clone(), is_public))
}

fn client_event(kind: Kind, token: &Token, client: &ApplicationId) -> Event {
    let facts = Facts::Client { id: client.clone() };
    event(kind, token).facts(facts).detail(client.as_str())
}

/// Ends an authorization whose code or refresh token was used twice, and so may have been stolen.
fn end_reused(state: &mut State, reused: &Authorization, token: &Token, secret: &str) -> Effect {
    state.sso.authorizations.remove(&reused.id);
    let detail = format!("{}: {secret} used again", reused.request.client);
    let event =
        client_event(Kind::ClientTokenRevoked, token, &reused.request.client).detail(detail);
    Effect::failed(Answer::CredentialsRejected, event)
}

pub(super) fn redeem(
    state: &mut State,
    context: &Context<'_>,
    given: &Redemption,
) -> Result<Effect, Rejection> {
    let (mut found, token, _) = own(state, context, (&given.id, &given.client))?;
    if found.code != given.code {
        return Err(Rejection::InvalidGrant);
    }
    let event = client_event(Kind::ClientTokenIssued, &token, &given.client);
    let done = Effect::done(Answer::Nothing, event);
    // The same entry, proposed again after a change of leader, is no reuse.
    if found.refresh_expiry(given.refresh).is_some() {
        return Ok(done);
    }
    if found.is_redeemed() && !planted::is(Fault::CodeWorksTwice) {
        return Ok(end_reused(state, &found, &token, "code"));
    }
    let request = &found.request;
    if context.now >= found.code_ends
        || request.redirect_uri != given.redirect_uri
        || request.challenge != given.verifier
    {
        return Err(Rejection::InvalidGrant);
    }
    keep(
        &mut found.access,
        given.access,
        context.now.plus(ACCESS_LIFE_MS),
    );
    keep(&mut found.refresh, given.refresh, UnixMs::NEVER);
    let key = (token.id, given.client.clone());
    let login = state.sso.logins.get(&key);
    let ids = login.map(|one| one.authorizations.clone());
    make_room(state, &ids.unwrap_or_default(), true);
    state.sso.authorizations.set(found);
    if state.sso.logins.get(&key).is_some_and(|one| !one.is_known) {
        state.sso.logins.change(&key, |one| one.is_known = true);
    }
    Ok(done)
}

pub(super) fn refresh(
    state: &mut State,
    context: &Context<'_>,
    (id, client): (&AuthorizationId, &ApplicationId),
    presented: Digest,
    (access, next): (Digest, Digest),
) -> Result<Effect, Rejection> {
    if planted::is(Fault::MainLineAcceptsForeignTokens)
        && state.header.line == LineId::Main
        && state.sso.authorizations.get(id).is_none()
    {
        let event = Event::new(Kind::ClientTokenIssued);
        return Ok(Effect::done(Answer::Nothing, event));
    }
    let now = context.now;
    let (mut found, token, is_public) = own(state, context, (id, client))?;
    let expiry = found.refresh_expiry(presented);
    let expiry = expiry.ok_or(Rejection::InvalidGrant)?;
    let event = client_event(Kind::ClientTokenIssued, &token, client)
        .detail(format!("{client}: refreshed"));
    let done = Effect::done(Answer::Nothing, event);
    if found.access_expiry(access).is_some() {
        return Ok(done);
    }
    if now >= expiry {
        return Ok(end_reused(state, &found, &token, "refresh token"));
    }
    if is_public {
        // Using a current token replaces all of them. Within the grace period, a replaced token
        // only gets another successor.
        if expiry == UnixMs::NEVER {
            for (_, ends) in &mut found.refresh {
                *ends = (*ends).min(now.plus(ROTATION_GRACE_MS));
            }
        }
        // Every later token starts with one of the oldest, by which its reuse is detected. That is
        // the first, or any token that was stored before the upgrade.
        let oldest = match state.rules().detects_any_refresh_reuse() {
            true => found.refresh.len().min(TOKENS_KEPT),
            false => 0,
        };
        let mut latest = found.refresh.split_off(oldest);
        keep(&mut latest, next, UnixMs::NEVER);
        found.refresh.append(&mut latest);
    }
    found.access.retain(|(_, ends)| now < *ends);
    keep(&mut found.access, access, now.plus(ACCESS_LIFE_MS));
    state.sso.authorizations.set(found);
    touch(state, &token, (client, true), now);
    Ok(done)
}

pub(super) fn revoke(
    state: &mut State,
    context: &Context<'_>,
    (id, client): (&AuthorizationId, &ApplicationId),
    presented: Digest,
) -> Result<Effect, Rejection> {
    let (mut found, token, _) = own(state, context, (id, client))?;
    if found.refresh_expiry(presented).is_some() {
        state.sso.authorizations.remove(id);
    } else {
        found
            .access_expiry(presented)
            .ok_or(Rejection::InvalidGrant)?;
        found.access.retain(|(hash, _)| *hash != presented);
        state.sso.authorizations.set(found);
    }
    let event = client_event(Kind::ClientTokenRevoked, &token, client);
    Ok(Effect::done(Answer::Nothing, event))
}
