//! An OpenID Connect client at every node. It requests codes for the people's logins, and presents
//! codes and refresh tokens again, also at other nodes and on other lines.
//!
//! It proposes the provider's commands itself, because the provider's handlers need an RSA key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::simulated::dice;
use consensus::{Line, Node, Proposal};
use domain::apply::outcome;
use domain::auth::portal::Portal;
use domain::schedule::session::shadow;
use domain::sso::Command;
use domain::sso::application::Settings;
use domain::sso::authorization::{AuthorizationId, NewAuthorization, Redemption, Request, Scopes};
use domain::sso::client::{Algorithm, Authentication, Client, SHADOW_ISSUER_PATH};
use domain::sso::client_login::Sid;
use domain::{AccountId, Actor, ApplicationId, Digest, FrontEndId, LineId, LineRef};

use super::{ALL, AcceptedValue, ServingLine};
use crate::chaos::one_of;
use crate::world::Shared;

const ISSUER: &str = "https://login.invalid";
const REDIRECT_URI: &str = "https://app.invalid/callback";
/// The range of a node's pause between two requests.
const PAUSE_MS: (u64, u64) = (200, 3_000);

/// A code that was issued.
#[derive(Clone)]
pub(super) struct IssuedCode {
    id: AuthorizationId,
    hash: Digest,
    on: LineRef,
    /// The hash of the refresh token, once a redemption has been acknowledged.
    refresh: Option<Digest>,
}

impl IssuedCode {
    /// Whether this line issued the code. The epoch does not matter: a promotion may keep logins.
    fn is_from(&self, line: &LineRef) -> bool {
        self.on.cluster == line.cluster && self.on.line == line.line
    }
}

fn client_id() -> Option<ApplicationId> {
    ApplicationId::parse("app").ok()
}

fn random_hash() -> Digest {
    Digest::of("secret", &[&dice::draw().to_le_bytes()])
}

fn random_id() -> [u8; 16] {
    u128::from(dice::draw()).to_le_bytes()
}

/// Returns the command with which each operator approves the client.
pub(crate) fn registration() -> Option<domain::Command> {
    let client = Client {
        issuer: ISSUER.to_owned(),
        authentication: Authentication::Secret,
        redirect_uris: vec![REDIRECT_URI.to_owned()],
        post_logout_uris: Vec::new(),
        // Nothing is delivered, but snapshots and rollovers then carry the queued logouts.
        backchannel_logout_uri: Some("https://app.invalid/logout".to_owned()),
        url: None,
        waive_pkce: true,
        algorithm: Algorithm::Rs256,
        allow_drills: true,
        options: domain::sso::options::ClientOptions::default(),
    };
    let settings = Settings {
        id: client_id()?,
        label: "Application".to_owned(),
        portal: Portal::Ccms,
        roles: BTreeSet::new(),
        require_role: false,
        participants: BTreeSet::new(),
        single_sign_on: false,
        method: None,
        phishing_resistant: false,
        max_login_age_s: None,
        client: Some(client),
    };
    Some(domain::Command::Sso(Command::Register {
        settings: Box::new(settings),
        new_secret: false,
        overlap_s: None,
        secret: Digest::ZERO,
        reason: "people".to_owned(),
    }))
}

/// Sends the client's requests through a node, for as long as the node runs.
pub(crate) async fn run(node: Node, shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(Duration::from_millis(dice::between(PAUSE_MS.0, PAUSE_MS.1))).await;
        if shared.quiet_at(node.id().slot().0) {
            continue;
        }
        let branch = node.branch().filter(|branch| {
            let state = branch.state();
            state.header().line != LineId::Main && !state.header().ended && !dice::once_in(3)
        });
        let line = branch.unwrap_or_else(|| node.main());
        match dice::below(5) {
            0 | 1 => authorize(&line, &shared).await,
            2 | 3 => redeem(&line, &shared).await,
            _ => refresh(&line, &shared).await,
        };
    }
}

/// Proposes the command as the front end that the line serves. Returns `Some` if it succeeded.
async fn propose(line: &Line, command: Command) -> Option<()> {
    let front_end = match shadow::is_branch(&line.state()) {
        true => "drill-web",
        false => "web",
    };
    let proposal = Proposal {
        actor: Actor::FrontEnd(FrontEndId::parse(front_end).ok()?),
        request: None,
        command: domain::Command::Sso(command),
        address: None,
    };
    let response = line.propose(proposal).await.ok()?;
    matches!(response.result, outcome::Result::Done(_)).then_some(())
}

/// Builds a request for a code, if a user is logged in on the line.
fn new_authorization(line: &Line, shared: &Shared) -> Option<NewAuthorization> {
    let state = line.state();
    let mut logins = Vec::new();
    for who in ALL.iter().filter(|who| who.class == Portal::Ccms.class()) {
        let account = AccountId::parse(who.id).ok()?;
        let tokens = state.tokens().for_account(&account, shared.time());
        logins.extend(tokens.last().map(|token| token.id));
    }
    let issuer = match shadow::is_branch(&state) {
        true => format!("{ISSUER}{SHADOW_ISSUER_PATH}"),
        false => ISSUER.to_owned(),
    };
    Some(NewAuthorization {
        login: one_of(&logins)?,
        id: AuthorizationId(random_id()),
        code: random_hash(),
        sid: Sid(random_id()),
        issuer,
        request: Request {
            client: client_id()?,
            redirect_uri: REDIRECT_URI.to_owned(),
            scopes: Scopes::default(),
            nonce: None,
            challenge: None,
            is_silent: false,
            reports_phr: false,
        },
        is_confirmed: false,
    })
}

async fn authorize(line: &Line, shared: &Shared) -> Option<()> {
    let new = new_authorization(line, shared)?;
    let code = IssuedCode {
        id: new.id,
        hash: new.code,
        on: line.reference(),
        refresh: None,
    };
    propose(line, Command::Authorize(Box::new(new))).await?;
    shared.count("openid:codes");
    shared.people().client_codes.push(code);
    Some(())
}

/// Picks the latest suitable code of this line or, half of the time, of any other line.
fn pick(line: &Line, shared: &Shared, is_suitable: fn(&IssuedCode) -> bool) -> Option<IssuedCode> {
    let (reference, people) = (line.reference(), shared.people());
    let latest = |is_own: bool| {
        let mut codes = people.client_codes.iter();
        codes.rfind(|code| is_suitable(code) && code.is_from(&reference) == is_own)
    };
    let foreign = latest(false).filter(|_| dice::once_in(2));
    if foreign.is_some() {
        shared.count("openid:tries-on-another-line");
    }
    foreign.or_else(|| latest(true)).cloned()
}

/// Fails the run if the code, or a token that came from it, worked on another line.
fn check_line(line: &Line, shared: &Shared, code: &IssuedCode, secret: &str) {
    let reference = line.reference();
    if !code.is_from(&reference) {
        let (from, on) = (&code.on.line, &reference.line);
        shared.report_violation(format!(
            "I2: a client's {secret} from another line ({from}) works on {on}"
        ));
    }
}

/// Redeems a code, which may have been redeemed before. `checks::people` detects a second success.
async fn redeem(line: &Line, shared: &Shared) -> Option<()> {
    let code = pick(line, shared, |_| true)?;
    let token = random_hash();
    let redemption = Redemption {
        id: code.id,
        client: client_id()?,
        code: code.hash,
        redirect_uri: REDIRECT_URI.to_owned(),
        verifier: None,
        access: random_hash(),
        refresh: token,
    };
    propose(line, Command::Redeem(Box::new(redemption))).await?;
    shared.count("openid:redemptions");
    check_line(line, shared, &code, "code");
    let accepted = AcceptedValue {
        what: format!("authorization code {}", code.hash.short()),
        request: token.to_string(),
        on: ServingLine::from(&server::convert::line_reference(&line.reference())),
        at: shared.time(),
    };
    let mut people = shared.people();
    people.accepted.push(accepted);
    let mut codes = people.client_codes.iter_mut();
    codes.rfind(|known| known.id == code.id)?.refresh = Some(token);
    Some(())
}

async fn refresh(line: &Line, shared: &Shared) -> Option<()> {
    let code = pick(line, shared, |code| code.refresh.is_some())?;
    let command = Command::Refresh {
        id: code.id,
        client: client_id()?,
        presented: code.refresh?,
        access: random_hash(),
        next: random_hash(),
    };
    propose(line, command).await?;
    shared.count("openid:refreshes");
    check_line(line, shared, &code, "refresh token");
    Some(())
}
