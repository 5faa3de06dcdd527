//! Login. Every user id gets a challenge, and every rejection comes at the second factor.

use std::net::IpAddr;

use credential::keys::associated::AssociatedData;
use credential::otp::code::Code;
use credential::pki::card::Challenge;
use credential::secret::Token;
use domain::apply::outcome::IssuedToken;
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
pub(super) async fn begin(edge: &Edge, call: Begin) -> Result<auth::BeginLoginResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let should_be = "an option returned by ListLandingOptions";
    let unknown = || Refusal::malformed(Field::Other("option"), should_be);
    let option = OptionId::try_from(body.option.clone()).map_err(|_| unknown())?;
    let address = call.client_address(&body.client_address)?;
    let password = factor::parse_password(&body.password, Field::Other("password"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let offer = state.policy().institution().offer(option.as_str());
    let is_canary = matches!(call.caller, Caller::Script(_));
    let option = match is_canary {
        true => LandingOption::OtpOnline,
        false => offer.ok_or_else(unknown)?.option(),
    };
    let claimed = canary::claimed_user(edge, &call, &state, &body.user_id)?;
    let method = option.method();
    // A service-wide method switch is reported before any account check. The attempt is still
    // proposed, so that the state machine rejects it too and audits it.
    if let Err(rejection) = migration::admit(&state, method, now)
        && !is_canary
    {
        if edge.throttle().refused.record_individually(address) {
            audit_refused_login(edge, &call, &line, option, &claimed, (key, address)).await?;
        }
        return Err(Refusal::rejected(rejection, now));
    }
    edge.throttle().charge(&call, address)?;
    // Check the delay before hashing, so that a delayed attempt costs no hashing.
    if let Some(until) = wait_until(&state, &claimed.subject, method, address, now) {
        edge.throttle().refused.count(address);
        return Err(Refusal::rejected(Rejection::RateLimited { until }, now));
    }
    let lane = call.lane(address, &claimed.user_id);
    let (verdict, rehashed) =
        factor::verify_and_rehash(edge, &lane, password, claimed.account.as_ref(), method).await?;
    let login = LoginId(edge.derive_bytes("login id", &key));
    let nonce = edge.derive_bytes("login nonce", &key);
    // Generated and encrypted for every user id, but stored only if a code is to be mailed.
    let code = Code::random(edge.entropy());
    let associated = AssociatedData::login_code(&claimed.binding_id(), login);
    let encrypted = factor::encrypt(edge, code.as_bytes(), &associated)?;
    let command = Command::Begin {
        login,
        subject: claimed.subject.clone(),
        option,
        address,
        verdict,
        code: Some(encrypted.clone()),
        nonce,
    };
    let command = domain::Command::Login(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::LoginOpened { ends_at, send_code } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    if let Some(account) = &claimed.account {
        let verified = VerifiedPassword {
            account: account.id.clone(),
            method,
            verdict,
        };
        rehash::spawn(edge, &line, call.caller.actor(), verified, rehashed);
    }
    let after = line.state();
    if send_code {
        mail_code(edge, &after, login, &encrypted, code, applied.at);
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
        card_challenge: Some(card::offer(edge, &call.caller, &challenge)),
    })
}

/// Proposes a login that the state machine will reject whatever the password, only to create its
/// audit record. No password is hashed.
async fn audit_refused_login(
    edge: &Edge,
    call: &Begin,
    line: &consensus::Line,
    option: LandingOption,
    claimed: &ClaimedUser,
    (key, address): (Key, Option<IpAddr>),
) -> Result<(), Refusal> {
    let command = Command::Begin {
        login: LoginId(edge.derive_bytes("login id", &key)),
        subject: claimed.subject.clone(),
        option,
        address,
        verdict: Verdict::Wrong,
        code: None,
        nonce: edge.derive_bytes("login nonce", &key),
    };
    let command = domain::Command::Login(command);
    match edge.propose(call, line, Some(key), command).await {
        // `Ok` means that the method was just enabled again, and a wrong password is counted. The
        // person still gets the method error, and retries.
        Ok(_) | Err(Refusal::Rejected { .. }) => Ok(()),
        Err(refusal) => Err(refusal),
    }
}

/// Mails the code only if the login holds it. On a retry, the login holds the first call's code,
/// which was already sent.
fn mail_code(
    edge: &Edge,
    state: &State,
    id: LoginId,
    encrypted: &Sealed,
    code: Code,
    entry: domain::LogId,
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
    if let (Some(email), true) = (email, login.code.as_ref() == Some(encrypted)) {
        let letter = Letter::LoginCode(code, login.code_ends);
        edge.mail(email, letter, state, entry);
    }
}

/// Mails a new code if the login uses e-mail. The response is the same if it does not.
pub(super) async fn resend(edge: &Edge, call: Resend) -> Result<auth::ResendCodeResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let address = call.client_address(&call.body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let parsed_id = read_login_id(&call.body.login_id);
    let found = login_in_progress(
        &state,
        parsed_id.as_ref().ok(),
        &call.caller,
        edge.now(&state),
    );
    edge.throttle()
        .charge_step(&call, address, found.map(|login| login.id.0))?;
    let login = parsed_id?;
    let binding_id = found
        .and_then(|login| login.subject.account().cloned())
        .unwrap_or_else(|| factor::binding_id(None));
    let code = Code::random(edge.entropy());
    let associated = AssociatedData::login_code(&binding_id, login);
    let encrypted = factor::encrypt(edge, code.as_bytes(), &associated)?;
    let command = Command::Resend {
        login,
        code: Some(encrypted.clone()),
    };
    let command = domain::Command::Login(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::LoginOpened { ends_at, send_code } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    if send_code {
        mail_code(edge, &line.state(), login, &encrypted, code, applied.at);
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
    call: Verify,
) -> Result<auth::VerifyFactorResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let address = call.client_address(&call.body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let parsed_id = read_login_id(&call.body.login_id);
    let login = login_in_progress(&state, parsed_id.as_ref().ok(), &call.caller, now);
    edge.throttle()
        .charge_step(&call, address, login.map(|login| login.id.0))?;
    let id = parsed_id?;
    // Propose even if the login is not found, so that a retry gets the first call's result.
    let proof = match login {
        Some(login) => prove(edge, &state, login, call.body.factor.as_ref(), &line, now)?,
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
    let applied = edge
        .propose(&call, &line, Some(key), domain::Command::Login(command))
        .await
        .map_err(hide_unknown_login)?;
    let Answer::TokenIssued(issued) = applied.answer else {
        return Err(edge::rejected_or_unexpected(&applied.answer));
    };
    edge.throttle().refund(&call, address, &issued.account);
    // Take the scopes from the login, because the token may already have ended with the session.
    let scopes = login.map_or_else(Vec::new, |login| {
        state.policy().institution().scopes(login.option).to_vec()
    });
    Ok(issued_token(edge, &line.state(), &token, &issued, scopes))
}

/// Returns the login if it is in progress and the caller started it. The attempt limit that ends a
/// login is the same for all user ids.
fn login_in_progress<'a>(
    state: &'a State,
    id: Option<&LoginId>,
    caller: &Caller,
    now: UnixMs,
) -> Option<&'a Login> {
    id.and_then(|id| state.login(id, now))
        .filter(|login| belongs_to_caller(&login.front_end, caller))
}

/// Whether the caller owns a login or procedure that was started through `front_end`.
pub(super) fn belongs_to_caller(front_end: &FrontEndId, caller: &Caller) -> bool {
    match caller {
        Caller::FrontEnd(id, _) => front_end == id,
        Caller::Script(_) => front_end.is_canary(),
        Caller::BackEnd(_) | Caller::Operator(_) | Caller::Node(_) => false,
    }
}

/// Maps an unknown login to `CredentialsRejected`, so that it looks like any other failure.
fn hide_unknown_login(refusal: Refusal) -> Refusal {
    if refusal.is(&Rejection::ProcedureEnded) {
        return Refusal::CredentialsRejected;
    }
    refusal
}

fn prove(
    edge: &Edge,
    state: &State,
    login: &Login,
    submitted: Option<&Factor>,
    line: &consensus::Line,
    now: UnixMs,
) -> Result<Proof, Refusal> {
    let card = match submitted {
        Some(Factor::Card(signed)) => Some(CardEvidence::Signature(signed)),
        Some(Factor::BrowserCardProof(proof)) => Some(CardEvidence::Handshake(proof)),
        Some(Factor::Code(_)) | None => None,
    };
    match (login.option.method(), card, submitted) {
        (Method::Smartcard, Some(proof), _) => {
            let account = login.subject.account();
            let challenge = Challenge {
                line: line.reference(),
                portal: login.option.portal(),
                option: login.option.id().to_owned(),
                user_id: account
                    .map_or_else(|| factor::binding_id(None).to_string(), ToString::to_string),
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
            let associated = AssociatedData::login_code(&account.id, login.id);
            let mailed = login
                .code
                .as_ref()
                .map(|encrypted| (encrypted, &associated));
            factor::own_code_proof(edge, account, mailed, typed, now)
        }
        (Some(account), Some(Channel::Authenticator { .. })) => {
            factor::own_code_proof(edge, account, None, typed, now)
        }
        (Some(_) | None, None) | (None, Some(_)) => {
            // Do the same work as for an account with a channel, so that the timing is the same.
            let decoy =
                credential::otp::totp::decoy(edge.entropy(), now).map_err(Refusal::internal)?;
            let _never = Code::parse(typed).is_ok_and(|typed| typed.matches(&decoy));
            Ok(CodeProof::Step(None))
        }
    }
}

fn issued_token(
    edge: &Edge,
    state: &State,
    token: &Token,
    issued: &IssuedToken,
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
