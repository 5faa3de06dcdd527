//! Applications and OpenID Connect: the fixtures, which submit the same commands as the provider.

mod admission;
mod codes;
pub(crate) mod confirmation;
mod endings;
mod histories;
mod older_clients;
mod options;
mod overlap;
mod real_days;
mod refresh_tokens;
mod registration;
mod signing_keys;
mod subjects;

use std::collections::BTreeSet;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::portal::Portal;
use domain::auth::token::TokenId;
use domain::primitives::encoding;
use domain::sso::application::Settings;
use domain::sso::authorization::{
    self, AuthorizationId, NewAuthorization, Redemption, Request, Scopes,
};
use domain::sso::client::{Algorithm, Authentication, Client};
use domain::sso::client_login::{self, Sid};
use domain::sso::{Command as Sso, logout};
use domain::{Answer, ApplicationId, Command, Digest, Rejection, Row, State};

const ISSUER: &str = "https://login.example.com";
const REDIRECT_URI: &str = "https://app.example.com/callback";
pub(crate) const WIKI: &str = "wiki";
const DESK: &str = "desk";

const DONE: ApplyResult = ApplyResult::Done(Answer::Nothing);
const INVALID_GRANT: ApplyResult = ApplyResult::Rejected(Rejection::InvalidGrant);
const REUSED: ApplyResult = ApplyResult::FailedAttempt(Answer::CredentialsRejected);

fn app(name: &str) -> ApplicationId {
    name.parse().unwrap()
}

fn hash(text: &str) -> Digest {
    Digest::of("secret", &[text.as_bytes()])
}

fn fresh(world: &mut World) -> Digest {
    Digest::of("secret", &[&world.next_id()])
}

/// An application for all users, whose confidential client takes part in drills.
pub(crate) fn settings(name: &str) -> Settings {
    Settings {
        id: app(name),
        label: name.to_owned(),
        portal: Portal::Ccms,
        roles: BTreeSet::new(),
        require_role: false,
        participants: BTreeSet::new(),
        single_sign_on: false,
        method: None,
        phishing_resistant: false,
        max_login_age_s: None,
        client: Some(Client {
            issuer: ISSUER.to_owned(),
            authentication: Authentication::Secret,
            redirect_uris: vec![REDIRECT_URI.to_owned()],
            post_logout_uris: Vec::new(),
            backchannel_logout_uri: Some("https://app.example.com/logout".to_owned()),
            url: None,
            waive_pkce: false,
            algorithm: Algorithm::Rs256,
            allow_drills: true,
            options: domain::sso::options::ClientOptions::default(),
        }),
    }
}

fn with_client(name: &str, change: impl FnOnce(&mut Client)) -> Settings {
    let mut changed = settings(name);
    change(changed.client.as_mut().unwrap());
    changed
}

fn approval(settings: &Settings, new_secret: bool, secret: &str) -> Command {
    Command::Sso(Sso::Register {
        settings: Box::new(settings.clone()),
        new_secret,
        overlap_s: None,
        secret: hash(secret),
        reason: "test".to_owned(),
    })
}

pub(crate) fn register(world: &mut World, settings: &Settings) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), approval(settings, false, "first"));
    }
}

fn retirement(name: &str) -> Command {
    Command::Sso(Sso::Retire {
        application: app(name),
        reason: "test".to_owned(),
    })
}

/// Session 1, with the clients `WIKI` and `DESK`.
fn with_clients() -> World {
    let mut world = World::in_session_1();
    register(&mut world, &settings(WIKI));
    register(&mut world, &settings(DESK));
    world
}

/// Closes session 1, and returns the serving branch of session 2.
pub(crate) fn open_branch(main: &mut World) -> World {
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    main.branch()
}

/// Returns the cluster that is restored from a backup of this one, a minute later.
pub(crate) fn restore(world: &mut World) -> World {
    let now = world.now.plus(MINUTE);
    let (state, _) = crate::failover::backup::restored(world, now);
    let mut restored = world.clone();
    (restored.state, restored.now) = (state, now);
    restored
}

fn submit(world: &mut World, command: Sso) -> ApplyResult {
    world.submit(&front(), Command::Sso(command)).result
}

fn request(world: &mut World, login: TokenId, client: &str) -> NewAuthorization {
    NewAuthorization {
        id: AuthorizationId(world.next_id()),
        code: fresh(world),
        login,
        sid: Sid(world.next_id()),
        issuer: ISSUER.to_owned(),
        request: Request {
            client: app(client),
            redirect_uri: REDIRECT_URI.to_owned(),
            scopes: Scopes::default(),
            nonce: None,
            challenge: Some(hash("verifier")),
            is_silent: false,
            reports_phr: false,
        },
        is_confirmed: false,
    }
}

fn authorize(world: &mut World, new: &NewAuthorization) -> ApplyResult {
    submit(world, Sso::Authorize(Box::new(new.clone())))
}

/// Issues a code.
fn code(world: &mut World, login: TokenId, client: &str) -> NewAuthorization {
    let new = request(world, login, client);
    assert_eq!(authorize(world, &new), DONE);
    new
}

/// A valid token request for the code, with new tokens.
fn redemption(world: &mut World, code: &NewAuthorization) -> Redemption {
    Redemption {
        id: code.id,
        client: code.request.client.clone(),
        code: code.code,
        redirect_uri: code.request.redirect_uri.clone(),
        verifier: code.request.challenge,
        access: fresh(world),
        refresh: fresh(world),
    }
}

fn redeem(world: &mut World, given: &Redemption) -> ApplyResult {
    submit(world, Sso::Redeem(Box::new(given.clone())))
}

fn redeem_code(world: &mut World, code: &NewAuthorization) -> ApplyResult {
    let given = redemption(world, code);
    redeem(world, &given)
}

/// Runs a whole code flow, and returns its tokens.
fn connect(world: &mut World, login: TokenId, client: &str) -> Redemption {
    let issued = code(world, login, client);
    let given = redemption(world, &issued);
    assert_eq!(redeem(world, &given), DONE);
    given
}

/// Runs a code flow at `WIKI`, if the login is live and admitted.
pub(crate) fn try_connect(world: &mut World, login: TokenId) {
    let new = request(world, login, WIKI);
    if authorize(world, &new) == DONE {
        assert_eq!(redeem_code(world, &new), DONE);
    }
}

/// Presents a refresh token. Returns the result, and the refresh token that may replace it.
fn refresh(world: &mut World, tokens: &Redemption, presented: Digest) -> (ApplyResult, Digest) {
    let next = fresh(world);
    let command = Sso::Refresh {
        id: tokens.id,
        client: tokens.client.clone(),
        presented,
        access: fresh(world),
        next,
    };
    (submit(world, command), next)
}

/// Whether the tokens' authorization is still valid.
fn is_active(world: &World, tokens: &Redemption) -> bool {
    authorization::active(&world.state, &tokens.id, world.now).is_some()
}

fn sid(world: &World, tokens: &Redemption) -> Sid {
    let found = authorization::active(&world.state, &tokens.id, world.now);
    found.unwrap().client_login.sid
}

/// The client's queued logouts.
fn queued(world: &World, client: &str) -> Vec<Sid> {
    let client = app(client);
    let logouts = logout::queued_for(&world.state, &client);
    logouts.map(|one| one.sid).collect()
}

fn clients_of(world: &World, login: TokenId) -> usize {
    client_login::of_login(&world.state, &login).count()
}

/// The records of single sign-on, to show that a refusal changed none.
fn records(world: &World) -> Vec<domain::sso::Row> {
    let rows = world.state.rows().filter_map(|row| match row {
        Row::Sso(row) => Some(*row),
        _ => None,
    });
    rows.collect()
}

/// The state after it was stored in a snapshot and loaded again.
pub(crate) fn reloaded(state: &State) -> State {
    let rows = state.rows().map(|row| encoding::encode(&row));
    State::from_rows(rows.map(|bytes| encoding::decode::<Row>(&bytes).unwrap())).unwrap()
}

/// Gives the account a role directly, without a maker and a checker.
fn set_role(world: &mut World, who: &str, role: &str) {
    let mut rows: Vec<Row> = world.state.rows().collect();
    for row in &mut rows {
        if let Row::Account(account) = row
            && account.id == id(who)
        {
            account.roles.insert(role.parse().unwrap());
        }
    }
    world.state = State::from_rows(rows).unwrap();
}
