//! Login. Every user id gets a challenge, and every rejection comes at the second factor.

use std::net::IpAddr;

use credential::keys::associated::Associated;
use credential::otp::code::Code;
use credential::pki::card::Challenge;
use credential::secret::Token;
use domain::apply::outcome::Issued;
use domain::apply::request::Key;
use domain::auth::factor::{Channel, CodeProof, Method, Verdict};
use domain::auth::login::{Command, Login, Proof, wait_until};
use domain::auth::migration;
use domain::auth::portal::{LandingOption, OptionId};
use domain::primitives::id::{FrontEndId, LoginId};
use domain::{Answer, Rejection, Sealed, State, UnixMs};
use proto::auth::v1 as auth;
use proto::auth::v1::verify_factor_request::Factor;

use super::canary;
use super::rehash::{self, VerifiedPassword};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::card::{self, CardEvidence, CardVerdict};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge};
use crate::identity::Caller;
use crate::mail::Letter;

type Begin = RpcCall<auth::BeginLoginRequest>;
type Verify = RpcCall<auth::VerifyFactorRequest>;
type Resend = RpcCall<auth::ResendCodeRequest>;

/// Starts a login. The response does not reveal whether the user id or password is correct.
pub(super) async fn begin(edge: &Edge, ask: Begin) -> Result<auth::BeginLoginResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let unknown = || Refusal::malformed(Field::Option, "an option returned by ListLandingOptions");
    let option = OptionId::try_from(body.option.clone()).map_err(|_| unknown())?;
    let address = ask.client_address(&body.client_address)?;
    let password = factor::parse_password(&body.password, Field::Password)?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let now = edge.now(&state);
    let offer = state.policy().institution().offer(option.as_str());
    let is_canary = matches!(ask.caller, Caller::Script(_));
    let option = match is_canary {
        true => LandingOption::OtpOnline,
        false => offer.ok_or_else(unknown)?.option(),
    };
    let claimed = canary::claimed_user(edge, &ask, &state, &body.user_id)?;
    let method = option.method();
    // A service-wide method switch is reported before any account check. The attempt is still
    // proposed, so that the state machine rejects it too and audits it.
    if let Err(rejection) = migration::admit(&state, method, now)
        && !is_canary
    {
        if edge.throttle().refused.recorded_singly(address) {
            note_refused(edge, &ask, &line, option, &claimed, (key, address)).await?;
        }
        return Err(Refusal::Rejected {
            rejection,
            clock: now,
        });
    }
    edge.throttle().charge(&ask, address)?;
    // Check the delay before hashing, so that a delayed attempt costs no hashing.
    if let Some(until) = wait_until(&state, &claimed.subject, method, address, now) {
        edge.throttle().refused.count(address);
        return Err(Refusal::Rejected {
            rejection: Rejection::RateLimited { until },
            clock: now,
        });
    }
    let lane = ask.lane(address, &claimed.user_id);
    let (verdict, anew) =
        factor::verify_and_rehash(edge, &lane, password, claimed.account.as_ref(), method).await?;
    let login = LoginId(edge.derived("login id", &key));
    let nonce = edge.derived("login nonce", &key);
    // Generated and encrypted for every user id, but stored only if a code is to be mailed.
    let code = Code::random(edge.entropy());
    let associated = Associated::login_code(&claimed.row(), login);
    let sealed = factor::encrypt(edge, code.as_bytes(), &associated)?;
    let command = Command::Begin {
        login,
        subject: claimed.subject.clone(),
        option,
        address,
        verdict,
        code: Some(sealed.clone()),
        nonce,
    };
    let settled = edge
        .propose(&ask, &line, Some(key), domain::Command::Login(command))
        .await?;
    let Answer::LoginOpened { ends_at, send_code } = settled.answer else {
        return Err(edge::unexpected(&settled.answer));
    };
    if let Some(account) = &claimed.account {
        let judged = VerifiedPassword {
            account: account.id.clone(),
            method,
            verdict,
        };
        rehash::later(edge, &line, ask.caller.actor(), judged, anew);
    }
    let after = line.state();
    if send_code {
        post_code(edge, &after, login, &sealed, code, settled.at);
    }
    // The nonce derives from the request key, so a retry gets the same challenge.
    let challenge = Challenge {
        line: line.reference(),
        portal: option.portal(),
        option: option.id().to_owned(),
        user_id: claimed.user_id,
        nonce,
        expires_at: ends_at,
    };
    Ok(auth::BeginLoginResponse {
        login_id: login.to_string(),
        expire_time: Some(convert::time(ends_at)),
        card_challenge: Some(card::offer(edge, &ask.caller, &challenge)),
    })
}

/// Proposes a login that the state machine will reject whatever the password, only to create its
/// audit record. No password is hashed.
async fn note_refused(
    edge: &Edge,
    ask: &Begin,
    line: &consensus::Line,
    option: LandingOption,
    claimed: &ClaimedUser,
    (key, address): (Key, Option<IpAddr>),
) -> Result<(), Refusal> {
    let command = Command::Begin {
        login: LoginId(edge.derived("login id", &key)),
        subject: claimed.subject.clone(),
        option,
        address,
        verdict: Verdict::Wrong,
        code: None,
        nonce: edge.derived("login nonce", &key),
    };
    let command = domain::Command::Login(command);
    match edge.propose(ask, line, Some(key), command).await {
        // `Ok` means that the method was just enabled again, and a wrong password is counted. The
        // person still gets the method error, and retries.
        Ok(_) | Err(Refusal::Rejected { .. }) => Ok(()),
        Err(refusal) => Err(refusal),
    }
}

/// Mails the code only if the login holds it. On a retry, the login holds the first call's code,
/// which was already sent.
fn post_code(
    edge: &Edge,
    state: &State,
    id: LoginId,
    sealed: &Sealed,
    code: Code,
    about: domain::LogId,
) {
    let now = edge.now(state);
    let Some(login) = state.login(&id, now) else {
        return;
    };
    let email = login
        .subject
        .account()
        .and_then(|id| state.account(id))
        .and_then(|account| account.email.as_ref());
    if let (Some(email), true) = (email, login.code.as_ref() == Some(sealed)) {
        let letter = Letter::LoginCode(code, login.code_ends);
        edge.mail(email, letter, state, about);
    }
}

/// Mails a new code if the login uses e-mail. The response is the same if it does not.
pub(super) async fn resend(edge: &Edge, ask: Resend) -> Result<auth::ResendCodeResponse, Refusal> {
    let key = ask.key(&ask.body.request_id, edge.keyring())?;
    let address = ask.client_address(&ask.body.client_address)?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let read = read_login_id(&ask.body.login_id);
    let found = under_way(&state, read.as_ref().ok(), &ask.caller, edge.now(&state));
    edge.throttle()
        .charge_step(&ask, address, found.map(|login| login.id.0))?;
    let login = read?;
    let row = found
        .and_then(|login| login.subject.account().cloned())
        .unwrap_or_else(|| factor::row(None));
    let code = Code::random(edge.entropy());
    let associated = Associated::login_code(&row, login);
    let sealed = factor::encrypt(edge, code.as_bytes(), &associated)?;
    let command = Command::Resend {
        login,
        code: Some(sealed.clone()),
    };
    let settled = edge
        .propose(&ask, &line, Some(key), domain::Command::Login(command))
        .await?;
    let Answer::LoginOpened { ends_at, send_code } = settled.answer else {
        return Err(edge::unexpected(&settled.answer));
    };
    if send_code {
        post_code(edge, &line.state(), login, &sealed, code, settled.at);
    }
    Ok(auth::ResendCodeResponse {
        expire_time: Some(convert::time(ends_at)),
    })
}

/// Parses a login id. A malformed id gets the same error as an expired login.
fn read_login_id(text: &str) -> Result<LoginId, Refusal> {
    text.parse().map_err(|_| Refusal::CredentialsRejected)
}

/// Verifies the second factor. Returns a token, or the same rejection for any wrong credential.
pub(super) async fn verify(
    edge: &Edge,
    ask: Verify,
) -> Result<auth::VerifyFactorResponse, Refusal> {
    let key = ask.key(&ask.body.request_id, edge.keyring())?;
    let address = ask.client_address(&ask.body.client_address)?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let now = edge.now(&state);
    let read = read_login_id(&ask.body.login_id);
    let login = under_way(&state, read.as_ref().ok(), &ask.caller, now);
    edge.throttle()
        .charge_step(&ask, address, login.map(|login| login.id.0))?;
    let id = read?;
    // Propose even if the login is not found, so that a retry gets the first call's result.
    let proof = match login {
        Some(login) => prove(edge, &state, login, ask.body.factor.as_ref(), &line, now)?,
        None => Proof::None,
    };
    let token = Token::random(edge.entropy());
    let codes = login.map_or(0, |login| login.codes);
    let command = Command::Verify {
        login: id,
        proof,
        codes,
        token: token.digest(),
    };
    let settled = edge
        .propose(&ask, &line, Some(key), domain::Command::Login(command))
        .await
        .map_err(rejected_alike)?;
    let Answer::TokenIssued(issued) = settled.answer else {
        return Err(edge::rejected_or_unexpected(&settled.answer));
    };
    edge.throttle().refund(&ask, address, &issued.account);
    // Take the scopes from the login, because the token may already have ended with the session.
    let scopes = login.map_or_else(Vec::new, |login| {
        state.policy().institution().scopes(login.option).to_vec()
    });
    Ok(issued_token(edge, &line.state(), &token, &issued, scopes))
}

/// Returns the login if it is in progress and the caller started it. The attempt limit that ends a
/// login is the same for all user ids.
fn under_way<'a>(
    state: &'a State,
    id: Option<&LoginId>,
    caller: &Caller,
    now: UnixMs,
) -> Option<&'a Login> {
    id.and_then(|id| state.login(id, now))
        .filter(|login| is_callers(&login.front_end, caller))
}

/// Whether the caller owns a login or procedure that was started through `front_end`.
pub(super) fn is_callers(front_end: &FrontEndId, caller: &Caller) -> bool {
    match caller {
        Caller::FrontEnd(id, _) => front_end == id,
        Caller::Script(_) => front_end.is_canary(),
        Caller::BackEnd(_) | Caller::Operator(_) | Caller::Node(_) => false,
    }
}

/// Maps an unknown login to `CredentialsRejected`, so that it looks like any other failure.
fn rejected_alike(refusal: Refusal) -> Refusal {
    if refusal.rejection() == Some(&Rejection::ProcedureEnded) {
        return Refusal::CredentialsRejected;
    }
    refusal
}

fn prove(
    edge: &Edge,
    state: &State,
    login: &Login,
    given: Option<&Factor>,
    line: &consensus::Line,
    now: UnixMs,
) -> Result<Proof, Refusal> {
    let card = match given {
        Some(Factor::Card(signed)) => Some(CardEvidence::Signature(signed)),
        Some(Factor::BrowserCardProof(proof)) => Some(CardEvidence::Handshake(proof)),
        Some(Factor::Code(_)) | None => None,
    };
    match (login.option.method(), card, given) {
        (Method::Smartcard, Some(proof), _) => {
            let account = login.subject.account();
            let challenge = Challenge {
                line: line.reference(),
                portal: login.option.portal(),
                option: login.option.id().to_owned(),
                user_id: account.map_or_else(|| factor::row(None).to_string(), ToString::to_string),
                nonce: login.nonce,
                expires_at: login.ends_at,
            };
            // Verify for unknown user ids too, for equal timing (S23), but discard the result.
            let holder = account.and_then(|id| state.account(id));
            let verdict = CardVerdict::verify(edge, state, holder, proof, Some(&challenge), now);
            Ok(match account {
                Some(_) => verdict.into_proof(Proof::Card, Proof::RejectedCard),
                None => Proof::Card(None),
            })
        }
        (Method::Otp, _, Some(Factor::Code(code))) => {
            Ok(Proof::Code(code_proof(edge, state, login, code, now)?))
        }
        (Method::Smartcard | Method::Otp, ..) => Ok(Proof::None),
    }
}

fn code_proof(
    edge: &Edge,
    state: &State,
    login: &Login,
    typed: &str,
    now: UnixMs,
) -> Result<CodeProof, Refusal> {
    let account = login.subject.account().and_then(|id| state.account(id));
    let channel = account
        .and_then(|account| account.otp.as_ref())
        .map(|otp| &otp.channel);
    match (account, channel) {
        (Some(account), Some(Channel::Email)) => {
            let associated = Associated::login_code(&account.id, login.id);
            let mailed = login.code.as_ref().map(|sealed| (sealed, &associated));
            factor::own_code_proof(edge, account, mailed, typed, now)
        }
        (Some(account), Some(Channel::Authenticator { .. })) => {
            factor::own_code_proof(edge, account, None, typed, now)
        }
        (Some(_) | None, None) | (None, Some(_)) => {
            // Do the same work as for an account with a channel, so that the timing is the same.
            let decoy = credential::otp::totp::decoy(edge.entropy(), now)
                .map_err(|fault| Refusal::Internal(fault.to_string()))?;
            let _never = Code::parse(typed).is_ok_and(|typed| typed.matches(&decoy));
            Ok(CodeProof::Step(None))
        }
    }
}

fn issued_token(
    edge: &Edge,
    state: &State,
    token: &Token,
    issued: &Issued,
    scopes: Vec<String>,
) -> auth::VerifyFactorResponse {
    auth::VerifyFactorResponse {
        access_token: factor::plain(&token.text()),
        expire_time: Some(convert::time(issued.ends_at)),
        idle_timeout: Some(convert::duration(state.policy().token_idle_ms)),
        account: convert::account_name(&issued.participant, issued.class, &issued.account),
        scopes,
        function_status: convert::function_status(issued.functions),
        carry_forward: convert::carry(issued.carry).into(),
        notice: edge.notice_text(issued.carry),
        initiation_required: issued.initiation_required,
    }
}
