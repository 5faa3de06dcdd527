//! The login handlers. Every user id gets a challenge, and wrong credentials are rejected only at
//! the second factor, so a caller cannot tell which part was wrong.
//!
//! A shadow drill runs on a branch while the primary keeps serving. In such a drill, the main line
//! decides each step of a person's login. The step is then repeated on the branch, which issues the
//! token. Both lines get the same request id, so a retry completes a step that reached only the
//! main line.

use std::net::IpAddr;
use std::sync::Arc;

use consensus::Line;
use credential::keys::associated::AssociatedData;
use credential::otp::code::Code;
use credential::pki::card::Challenge;
use credential::secret::Token;
use domain::apply::outcome::IssuedToken;
use domain::apply::request::Key;
use domain::audit::help_desk::LoginTag;
use domain::auth::factor::{CodeProof, Method, Verdict};
use domain::auth::institution::Offer;
use domain::auth::login::{Command, Login, Proof, wait_until};
use domain::auth::migration;
use domain::auth::portal::{LandingOption, OptionId, SINGLE_SIGN_ON_OPTIONS};
use domain::primitives::id::{FrontEndId, LoginId};
use domain::schedule::session::shadow;
use domain::sso::access;
use domain::{AccountId, Answer, Ciphertext, LogId, Rejection, State, UnixMs};
use proto::auth::v1 as auth;
use proto::auth::v1::verify_factor_request::Factor;

use super::canary;
use super::rehash::{self, VerifiedPassword};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::card::{self, CardEvidence, CardVerdict};
use crate::edge::factor::{self, ClaimedUser};
use crate::edge::monitor::login_report::LoginReporter;
use crate::edge::passkey::{self, PasskeyResponse, Purpose};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::veto::MainLineVeto;
use crate::edge::{self, AppliedCommand, Edge};
use crate::identity::Caller;
use crate::mail::Letter;

type Begin = RpcCall<auth::BeginLoginRequest>;
type Verify = RpcCall<auth::VerifyFactorRequest>;
type Resend = RpcCall<auth::ResendCodeRequest>;

/// The lines that handle a request to start a login or to resend its code.
pub(super) struct LoginLines {
    /// The line that checks the credentials and counts failures.
    pub(super) deciding: Line,
    /// The state of the `deciding` line, from a linearizable read.
    pub(super) state: Arc<State>,
    /// In a shadow drill, the branch on which each login step is repeated after the main line.
    branch: Option<Line>,
}

impl LoginLines {
    /// Normally the call's own line decides the login. If `needs_main_line`, the main line decides,
    /// and the call's line repeats each step.
    pub(super) async fn read(
        edge: &Edge,
        (line, state): (Line, Arc<State>),
        needs_main_line: bool,
    ) -> Result<Self, Refusal> {
        if !needs_main_line {
            return Ok(Self {
                deciding: line,
                state,
                branch: None,
            });
        }
        let terms = shadow::plan(&state).and_then(|plan| plan.shadow.as_ref());
        if terms.is_none_or(|terms| terms.participants.is_empty()) {
            let why = "the running shadow drill admits only canaries";
            return Err(Refusal::ShadowClosed { why });
        }
        let (deciding, state) = edge.router().read_main().await?;
        Ok(Self {
            deciding,
            state,
            branch: Some(line),
        })
    }

    /// The line that will issue the token.
    fn issuing(&self) -> &Line {
        self.branch.as_ref().unwrap_or(&self.deciding)
    }

    /// Proposes a login step with a new one-time code, and mails the code if the login stored it.
    /// Returns the login's expiry time.
    async fn propose_with_code(
        &self,
        edge: &Edge,
        (call, key): (&CallHead, Key),
        (id, binding_id): (LoginId, &AccountId),
        step: impl Fn(Ciphertext) -> Command,
    ) -> Result<UnixMs, Refusal> {
        // A code is generated and encrypted for every user id, but stored only if it is to be
        // mailed.
        let code = Code::random(edge.entropy());
        let associated = AssociatedData::login_code(binding_id, id);
        let encrypted = factor::encrypt(edge, code.as_bytes(), &associated)?;
        let command = domain::Command::Login(step(encrypted.clone()));
        let applied = edge
            .propose(call, &self.deciding, Some(key), command)
            .await?;
        let Answer::LoginOpened { ends_at, send_code } = applied.answer else {
            return Err(edge::unexpected(&applied.answer));
        };
        let after = self.deciding.state();
        let login = after.login(&id, edge.now(&after));
        // On a retry, the login holds the first call's code, which was already sent.
        let held = login.and_then(|login| login.code.clone());
        if let Some(login) = login.filter(|_| send_code && held.as_ref() == Some(&encrypted)) {
            self.mail_code(edge, &after, login, code, applied.at);
        }
        let Some(branch) = &self.branch else {
            return Ok(ends_at);
        };
        let command = domain::Command::Login(step(held.unwrap_or(encrypted)));
        let applied = edge.propose(call, branch, Some(key), command).await?;
        let Answer::LoginOpened { ends_at, .. } = applied.answer else {
            return Err(edge::unexpected(&applied.answer));
        };
        Ok(ends_at)
    }

    fn mail_code(&self, edge: &Edge, state: &State, login: &Login, code: Code, entry: LogId) {
        let account = login.subject.account().and_then(|id| state.account(id));
        if let Some(account) = account
            && let Some(email) = &account.email
        {
            // A code is useless once its login has expired.
            let letter = Letter::LoginCode(code, login.code_ends.min(login.ends_at));
            let reporter = LoginReporter {
                node: edge.node().id(),
                line: self.deciding.clone(),
                account: account.id.clone(),
                login: Some(LoginTag::from_nonce(&login.nonce)),
            };
            // The issuing line decides whether the mail is marked as part of a drill.
            edge.mail_and_report(
                email,
                letter,
                (&self.issuing().state(), entry),
                Some(reporter),
            );
        }
    }
}

/// Whether the main line must decide this login. That is so in a shadow drill for every user id
/// except a canary's, even an unknown one.
fn needs_main_line(call: &CallHead, login: &Login) -> bool {
    call.is_shadow && !login.subject.account().is_some_and(AccountId::is_canary)
}

fn client_option(id: &str) -> Option<LandingOption> {
    SINGLE_SIGN_ON_OPTIONS
        .into_iter()
        .find(|option| option.id() == id)
}

/// Returns the landing option with this id, if the institution offers it.
pub(super) fn offered_option(state: &State, id: &str) -> Option<LandingOption> {
    let institution = state.policy().institution();
    match client_option(id) {
        Some(option) => (!institution.scopes(option).is_empty()).then_some(option),
        None => institution.offer(id).map(Offer::option),
    }
}

/// Starts a login. The response does not reveal whether the user id or password is correct.
pub(super) async fn begin(edge: &Edge, call: Begin) -> Result<auth::BeginLoginResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let should_be = "an option returned by ListLandingOptions";
    let unknown = || Refusal::malformed(Field::Other("option"), should_be);
    if client_option(&body.option).is_none() && OptionId::try_from(body.option.clone()).is_err() {
        return Err(unknown());
    }
    let address = call.client_address(&body.client_address)?;
    let password = factor::parse_password(&body.password, Field::Other("password"))?;
    // In a rush most calls are refused, so that must cost no linearizable read.
    factor::check_room(edge, &call.lane(address, ""), address)?;
    let own_line = edge.router().read_latest(&call).await?;
    let is_script = matches!(call.caller, Caller::Script(_));
    let is_person = call.is_shadow
        && !is_script
        && canary::on_shadow_branch(edge, &call, &body.user_id).is_none();
    let lines = LoginLines::read(edge, own_line, is_person).await?;
    let (line, state) = (lines.deciding.clone(), Arc::clone(&lines.state));
    let now = edge.now(&state);
    let option = match is_script {
        true => LandingOption::OtpOnline,
        false => offered_option(&state, &body.option).ok_or_else(unknown)?,
    };
    let claimed = canary::claimed_user(edge, &call, &state, &body.user_id)?;
    let method = option.method();
    // If the login method is off for the whole service, say so before checking the account. An
    // address's first few attempts are still proposed, so that the state machine audits them.
    if let Err(rejection) = migration::admit(&state, method, now)
        && !is_script
    {
        if edge.throttle().refused.record_individually(address) {
            audit_refused_login(edge, &call, &line, option, &claimed, (key, address)).await?;
        }
        return Err(Refusal::rejected(rejection, now));
    }
    // A free refusal must not time the decryption of a stored hash (S23).
    let lane = call.lane(address, &claimed.user_id);
    factor::check_room(edge, &lane, address)?;
    edge.throttle().charge(&call, address)?;
    // Earlier failures may impose a wait. Check it before hashing, so that an early attempt is
    // cheap.
    if let Some(until) = wait_until(&state, &claimed.subject, method, address, now) {
        edge.throttle().refused.count(address);
        return Err(Refusal::rejected(Rejection::RateLimited { until }, now));
    }
    let account = claimed.account.as_ref();
    // A login in a shadow drill does not upgrade the stored password hash.
    let verified = if call.is_shadow {
        let verdict = factor::verify_password(edge, &lane, password, account, method).await;
        verdict.map(|verdict| (verdict, None))
    } else {
        let verified = factor::verify_and_rehash(edge, &lane, password, account, method).await;
        verified.map(|(verdict, rehashed)| (verdict, Some(rehashed)))
    };
    let (verdict, rehashed) =
        verified.inspect_err(|why| edge.throttle().refund_if_busy(&call, address, why))?;
    let login = LoginId(edge.derive_bytes("login id", &key));
    let nonce = edge.derive_bytes("login nonce", &key);
    let step = |code: Ciphertext| Command::Begin {
        login,
        subject: claimed.subject.clone(),
        option,
        address,
        verdict,
        code: Some(code),
        nonce,
    };
    let binding_id = claimed.binding_id();
    let ends_at = lines
        .propose_with_code(edge, (&call, key), (login, &binding_id), step)
        .await?;
    if let (Some(account), Some(rehashed)) = (account, rehashed) {
        let verified = VerifiedPassword {
            account: account.id.clone(),
            method,
            verdict,
        };
        rehash::spawn(edge, &line, call.caller.actor(), verified, rehashed);
    }
    // The nonce is derived from the idempotency key, so a retry gets the same challenge.
    let challenge = Challenge {
        line: lines.issuing().reference(),
        portal: option.portal(),
        option: option.id().to_owned(),
        user_id: claimed.user_id,
        nonce,
        expires_at: ends_at,
    };
    let for_passkey = Purpose::Login(login, nonce).challenge(&challenge.line);
    let passkeys = state.policy().passkeys.as_deref();
    Ok(auth::BeginLoginResponse {
        login_id: login.to_string(),
        expire_time: Some(convert::time(ends_at)),
        card_challenge: Some(card::offer(edge, &call.caller, &challenge)),
        passkey_challenge: passkeys.filter(|_| method == Method::Otp).map(|settings| {
            auth::PasskeyChallenge {
                imported_credential_ids: passkey::disguised_ids(edge, &state, &challenge.user_id),
                ..passkey::offer(settings, &for_passkey.0)
            }
        }),
    })
}

/// Proposes a login that the state machine will reject whatever the password, only to create its
/// audit record. No password is hashed.
async fn audit_refused_login(
    edge: &Edge,
    call: &Begin,
    line: &Line,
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
        // `Ok` means that the login method has just been switched on again, so the attempt counted
        // as a wrong password. The person is still told that the method is off, and can retry.
        Ok(_) | Err(Refusal::Rejected { .. }) => Ok(()),
        Err(refusal) => Err(refusal),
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
    let is_person = found.is_some_and(|login| needs_main_line(&call, login));
    let lines = LoginLines::read(edge, (line, state), is_person).await?;
    let step = |code: Ciphertext| Command::Resend {
        login,
        code: Some(code),
    };
    let ends_at = lines
        .propose_with_code(edge, (&call, key), (login, &binding_id), step)
        .await?;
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
    let throttle = edge.throttle();
    let is_passkey = matches!(call.body.factor, Some(Factor::Passkey(_)));
    match login.filter(|login| login.option.method() == Method::Otp && !is_passkey) {
        Some(login) => throttle.charge_code(&call, address, login.id.0, &state)?,
        None => throttle.charge_step(&call, address, login.map(|login| login.id.0))?,
    }
    let id = parsed_id?;
    // Propose even if the login is not found. An earlier attempt may have completed it, and a retry
    // must get that attempt's result.
    let proof = match login {
        Some(login) if needs_main_line(&call, login) => {
            Box::pin(verify_on_main_line(edge, &call, key, &line, &state, login)).await?
        }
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
        browser: super::browser::name(&call.body.user_agent),
    };
    let applied = edge
        .propose(&call, &line, Some(key), domain::Command::Login(command))
        .await
        .map_err(hide_unknown_login)?;
    let option = login.map(|login| login.option);
    complete(edge, (&call, address), (&line, applied), &token, option)
}

/// Converts the result of a login's last step to the response. A successful login does not count
/// against the address's rate limit.
pub(super) fn complete(
    edge: &Edge,
    (call, address): (&CallHead, Option<IpAddr>),
    (line, applied): (&Line, AppliedCommand),
    token: &Token,
    option: Option<LandingOption>,
) -> Result<auth::VerifyFactorResponse, Refusal> {
    let Answer::TokenIssued(issued) = applied.answer else {
        return Err(edge::rejected_or_unexpected(&applied.answer));
    };
    edge.throttle().refund(call, address, &issued.account);
    let after = line.state();
    let stored = after.tokens().get(&token.digest(), applied.clock);
    let scopes = match stored.filter(|stored| !stored.account.is_canary()) {
        Some(stored) => access::scopes(&after, stored, applied.clock),
        // The token may already have ended with the session, and a canary's has no scopes.
        None => option.map_or_else(Vec::new, |option| {
            after.policy().institution().scopes(option).to_vec()
        }),
    };
    Ok(issued_token(edge, &after, token, &issued, scopes))
}

/// Verifies the second factor of a shadow drill's login on the main line, which marks the code as
/// used or counts the failure. Returns the result to propose on the branch. It is a success only if
/// the main line accepted the factor and allows the login.
async fn verify_on_main_line(
    edge: &Edge,
    call: &Verify,
    key: Key,
    branch: &Line,
    branch_state: &State,
    on_branch: &Login,
) -> Result<Proof, Refusal> {
    let submitted = call.body.factor.as_ref();
    let (main, state) = edge.router().read_main().await?;
    let now = edge.now(&state);
    let login = login_in_progress(&state, Some(&on_branch.id), &call.caller, now);
    // A card or a passkey signs the branch's challenge. A card's has the branch's expiry time.
    let login = login.map(|login| Login {
        ends_at: on_branch.ends_at,
        ..login.clone()
    });
    let proof = match &login {
        Some(login) => prove(edge, &state, login, submitted, branch, now)?,
        None => Proof::None,
    };
    let command = domain::Command::Login(Command::Verify {
        login: on_branch.id,
        proof: proof.clone(),
        codes: login.as_ref().map_or(0, |login| login.codes),
        // The command requires a token, but the main line issues none in a drill. Pass a random
        // one.
        token: Token::random(edge.entropy()).digest(),
        browser: None,
    });
    let applied = edge.propose(call, &main, Some(key), command).await;
    let accepted = applied.map_err(hide_unknown_login)?.answer == Answer::Nothing;
    let Some(account) = on_branch.subject.account().filter(|_| accepted) else {
        return Ok(Proof::None);
    };
    let veto = MainLineVeto::read(edge, call).await?;
    if !veto.allows(branch_state, (account, on_branch.option.method()), now) {
        return Ok(Proof::None);
    }
    match login {
        Some(_) => Ok(proof),
        // This is a retry, and the first attempt completed the main line's login.
        None => prove(edge, branch_state, on_branch, submitted, branch, now),
    }
}

/// Returns the login if it is in progress and the caller started it. This does not reveal whether
/// the account exists, because every user id's login ends after the same number of attempts.
fn login_in_progress<'a>(
    state: &'a State,
    id: Option<&LoginId>,
    caller: &Caller,
    now: UnixMs,
) -> Option<&'a Login> {
    id.and_then(|id| state.login(id, now))
        .filter(|login| belongs_to_caller(&login.front_end, caller))
}

/// Whether the caller may continue a login or initiation that was started through `front_end`.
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
    line: &Line,
    now: UnixMs,
) -> Result<Proof, Refusal> {
    let card = match submitted {
        Some(Factor::Card(signed)) => Some(CardEvidence::Signature(signed)),
        Some(Factor::BrowserCardProof(proof)) => Some(CardEvidence::Handshake(proof)),
        Some(Factor::Code(_) | Factor::Passkey(_)) | None => None,
    };
    match (login.option.method(), card, submitted) {
        (Method::Smartcard, Some(proof), _) => {
            let account = login.subject.account();
            let holder = account.and_then(|id| state.account(id));
            let name = holder.and_then(|one| login.subject.identifier().text(one));
            let challenge = Challenge {
                line: line.reference(),
                portal: login.option.portal(),
                option: login.option.id().to_owned(),
                user_id: name
                    .map_or_else(|| factor::binding_id(holder).to_string(), str::to_uppercase),
                nonce: login.nonce,
                expires_at: login.ends_at,
            };
            // Verify for unknown user ids too, for equal timing (S23), but discard the result.
            let verdict = CardVerdict::verify(edge, state, proof, Some(&challenge), now);
            Ok(match account {
                Some(_) => verdict.into_proof(Proof::Card, Proof::RejectedCard),
                None => Proof::Card(None),
            })
        }
        (Method::Otp, _, Some(Factor::Code(code))) => code_proof(edge, state, login, code, now),
        (Method::Otp, _, Some(Factor::Passkey(message))) => {
            let response = PasskeyResponse::read(state, message, now)?;
            let challenge = Purpose::Login(login.id, login.nonce).challenge(&line.reference());
            let account = login.subject.account().and_then(|id| state.account(id));
            // `apply` checks the allow-list, and records it as the cause.
            Ok(Proof::Passkey(
                response.verify_signature(account, &challenge.0),
            ))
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
) -> Result<Proof, Refusal> {
    let account = login.subject.account().and_then(|id| state.account(id));
    let associated = AssociatedData::login_code(&factor::binding_id(account), login.id);
    let mailed = login.code.as_ref().filter(|_| account.is_some());
    let mailed = mailed.map(|encrypted| (encrypted, &associated));
    let proof = factor::own_code_proof(edge, account, mailed, typed, now)?;
    // Search for a right code too, so that the timing is the same (S23).
    let expired = factor::expired_step(edge, account, typed, now)?;
    let expired = expired.filter(|_| proof == CodeProof::Step(None));
    Ok(expired.map_or(Proof::Code(proof), |step| Proof::ExpiredCode { step }))
}

fn issued_token(
    edge: &Edge,
    state: &State,
    token: &Token,
    issued: &IssuedToken,
    scopes: Vec<String>,
) -> auth::VerifyFactorResponse {
    let account = state.account(&issued.account);
    let firm = state.participant(&issued.participant);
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
        account_title: account.map(|one| one.title.clone()).unwrap_or_default(),
        user_name: account
            .map(|one| one.known_name().to_owned())
            .unwrap_or_default(),
        participant_title: firm.map(|one| one.title.clone()).unwrap_or_default(),
    }
}
