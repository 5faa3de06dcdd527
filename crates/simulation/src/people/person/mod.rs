//! One simulated person's behaviour at a front end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::simulated::dice;
use credential::otp::totp;
use credential::secret::Seed;
use domain::UnixMs;
use domain::auth::login::MAILS_PER_HOUR_MAX;
use domain::schedule::session::{Phase, shadow};
use futures::future::join;
use proto::ErrorReason;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginLoginRequest, ListLandingOptionsRequest, SessionWindow, VerifyFactorRequest,
};
use proto::line::v1::CarryForward;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::expect::has_served_throughout;
use super::record::{AcceptedValue, Event, Secrets, ServingLine};
use super::rpc::{CallResult, better_of, call_with_retry, next};
use super::{PAUSE_MS, Persona, SUSPENDED, slots};
use crate::chaos::one_of;
use crate::client::requests;
use crate::edge::{DRILL_FRONT, FRONT};
use crate::operator::OperatorMode;
use crate::world::Shared;

mod administer;
mod replay;
mod set_up;
mod tokens;

use replay::{AcceptedCode, Venue};

/// The timeout for a mail to arrive, and the polling interval.
const MAIL_TIMEOUT: Duration = Duration::from_secs(2);
const MAIL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The odds (one in N) of sending a code to two nodes at once, and of using invalid credentials.
const TWICE_ONCE_IN: u64 = 4;
const WRONG_ONCE_IN: u64 = 8;
/// The maximum number of mailed codes that a person requests per hour while faults are injected.
/// The rest of the rate limit is kept for the logins after the faults. A person then requests a
/// code on only one in `FINAL_MAILS_ONCE_IN` attempts.
const MAILS_PER_HOUR: usize = MAILS_PER_HOUR_MAX as usize / 2;
const FINAL_MAILS_ONCE_IN: u64 = 3;
const HOUR_MS: u64 = 3_600_000;
/// The number of tokens that a person remembers, including ended ones.
const TOKENS_MAX: usize = 6;
/// A login that finishes within this time had no timed-out attempt that could still reach a node.
const PROMPT_MS: u64 = 1_000;

struct Token {
    text: String,
    on: ServingLine,
    has_ended: bool,
    /// The time at which the login began, and so a lower bound on the token's issue time.
    requested_at: UnixMs,
    /// Whether it is certain that the person's own calls, such as a logout, have not ended the
    /// token.
    is_untouched: bool,
}

struct LoginAttempt {
    secrets: Secrets,
    /// Whether the attempt must fail.
    is_wrong: bool,
}

pub(super) struct Person {
    who: &'static Persona,
    /// The client IP address that the front end reports.
    address: String,
    shared: Arc<Shared>,
    /// The node that the front end calls first.
    node: u64,
    /// The port to call. It identifies the caller as the production front end or the drill one.
    front: u16,
    /// The latest epoch seen in a response.
    epoch: u64,
    /// The last TOTP time step whose code may have been accepted.
    used: u64,
    /// The last TOTP time step whose code was sent. Even a refused drill login may use up its code.
    tried: u64,
    /// The last TOTP time step in which the person was told to wait for the next code.
    paused: u64,
    accepted_code: Option<AcceptedCode>,
    /// After this time, no delayed call of this person can still change the password or end a
    /// token.
    settled_at_ms: u64,
    /// The number of consecutive rejections of logins that should have worked.
    refused: usize,
    faults_had_ended: bool,
    /// The times at which codes were mailed in the last hour.
    mails: Vec<UnixMs>,
    tokens: Vec<Token>,
}

fn app_code(key: &str, step: u64) -> Option<String> {
    let seed = Seed::parse(key).ok()?;
    let code = totp::code(&seed, totp::Parameters::default(), step).ok()?;
    Some(code.text().to_owned())
}

impl Person {
    pub(super) fn new(who: &'static Persona, number: u8, shared: Arc<Shared>) -> Self {
        Self {
            who,
            address: format!("192.0.2.{number}"),
            shared,
            node: 1,
            front: FRONT,
            epoch: 0,
            used: 0,
            tried: 0,
            paused: 0,
            accepted_code: None,
            settled_at_ms: 0,
            refused: 0,
            faults_had_ended: false,
            mails: Vec::new(),
            tokens: Vec::new(),
        }
    }

    fn id(&self) -> String {
        requests::id(self.shared.time()).to_string()
    }

    fn step(&self) -> u64 {
        domain::auth::totp::step(self.shared.time())
    }

    fn trace(&self, what: &str) {
        self.shared.note(&format!("{} {what}", self.who.id));
    }

    /// Records an invalid response, which fails the run.
    fn report_violation(&self, what: &str) {
        let wrong = format!("{}: {what}", self.who.id);
        self.shared.report_violation(wrong);
    }

    async fn send<M, T, F, Fut>(&self, message: &M, call: F) -> CallResult<T>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        call_with_retry(&self.shared, (self.node, self.front), (message, None), call).await
    }

    async fn send_with_token<M, T, F, Fut>(
        &self,
        token: &str,
        message: &M,
        call: F,
    ) -> CallResult<T>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let payload = (message, Some(token));
        call_with_retry(&self.shared, (self.node, self.front), payload, call).await
    }

    /// Sends a request that consumes single-use values, and records each success. Sometimes sends
    /// it to two nodes at once, under different request ids, and then returns a success if either
    /// has one.
    async fn send_single_use<M, T, F, Fut>(
        &self,
        (what, on): (&[String], &ServingLine),
        message: impl Fn(String) -> M,
        call: F,
    ) -> CallResult<T>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let note = |request: &str| {
            let accepted = what.iter().map(|what| AcceptedValue {
                what: what.clone(),
                request: request.to_owned(),
                on: on.clone(),
                at: self.shared.time(),
            });
            self.shared.people().accepted.extend(accepted);
        };
        let first = self.id();
        let first_message = message(first.clone());
        let first_call = call_with_retry(
            &self.shared,
            (self.node, self.front),
            (&first_message, None),
            &call,
        );
        if !dice::once_in(TWICE_ONCE_IN) {
            let response = first_call.await;
            if let CallResult::Responded(..) = &response {
                note(&first);
            }
            return response;
        }
        let second = self.id();
        let second_message = message(second.clone());
        let other = (next(self.node), self.front);
        let second_call = call_with_retry(&self.shared, other, (&second_message, None), &call);
        let results = join(first_call, second_call).await;
        if let CallResult::Responded(..) = &results.0 {
            note(&first);
        }
        if let CallResult::Responded(..) = &results.1 {
            note(&second);
        }
        better_of(results)
    }

    /// Waits for a mail of this kind, and returns its code.
    async fn mailed(&self, kind: &str) -> Option<String> {
        let to = self.who.email();
        let poll = async {
            loop {
                if let Some(code) = self.shared.people().read(&to, kind) {
                    return code;
                }
                tokio::time::sleep(MAIL_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(MAIL_TIMEOUT, poll).await.ok()
    }

    /// Performs random actions until the run ends.
    pub(super) async fn run(mut self) {
        loop {
            let (least, most) = PAUSE_MS;
            tokio::time::sleep(Duration::from_millis(dice::between(least, most))).await;
            if !self.shared.quiet() {
                // Boxed, because the future holds large messages across awaits.
                Box::pin(self.act()).await;
            }
        }
    }

    async fn act(&mut self) {
        if self.shared.people().unaware_of_restore.remove(self.who.id) {
            (self.epoch, self.refused) = (0, 0);
            self.tokens
                .iter_mut()
                .for_each(|token| token.has_ended = true);
            if let Some(code) = &mut self.accepted_code {
                code.forget_venues();
            }
        }
        self.front = FRONT;
        let is_scenario = self.shared.scenario().is_some();
        if is_scenario {
            // Pick any running node of either centre, so that people reach every line that is
            // serving.
            let running: Vec<u64> = self.shared.nodes().into_keys().collect();
            self.node = one_of(&running).unwrap_or(self.node);
        }
        if dice::once_in(3) {
            self.introspect_random_token().await;
        }
        let Some(window) = self.window().await.filter(|window| window.open) else {
            return;
        };
        let centre_slots = slots(&window.centre);
        // Once faults have ended, every node must serve a login. Pick the node that has gone
        // longest without one, because random choice would take too long to cover all.
        let served_at = |slot: &u64| self.shared.people().served_at.get(slot).copied();
        let node = match self.faults_ended() {
            true => centre_slots.into_iter().min_by_key(served_at),
            false => one_of(&centre_slots),
        };
        self.node = node.unwrap_or(self.node);
        let drill = self.shadow_drill();
        if is_scenario {
            // Skip a node that is down. The person's last code would expire during the timeouts,
            // before it could be resent to another line.
            if !self.shared.nodes().contains_key(&self.node) {
                return;
            }
            let drill_node = drill.as_ref().map(|(_, node)| *node);
            self.introspect_latest_tokens(drill_node).await;
        }
        let carried = CarryForward::CarriedForward;
        let branch = (window.carry_forward() != carried).then_some(window.session.as_str());
        let Some(chosen) = self.choose(branch) else {
            return self.set_up().await;
        };
        let (session, is_main) = match drill.filter(|_| dice::once_in(2)) {
            Some((session, node)) => {
                (self.node, self.front) = (node, DRILL_FRONT);
                (session, false)
            }
            None => (window.session.clone(), branch.is_none()),
        };
        let venue = Venue {
            session,
            is_main,
            epoch: self.shared.latest().map_or(0, |main| main.header().epoch),
        };
        self.log_in(&chosen, venue).await;
    }

    /// If a shadow drill is open (a drill during which the main line keeps serving), returns its id
    /// and one of its nodes.
    fn shadow_drill(&self) -> Option<(String, u64)> {
        let main = self.shared.latest()?;
        let plan = shadow::plan(&main).filter(|plan| plan.phase == Phase::Open)?;
        let node = one_of(&slots(plan.session.centre.as_str()))?;
        Some((plan.session.id.to_string(), node))
    }

    /// Fetches the current session from a node. On failure, picks another node for next time.
    async fn window(&mut self) -> Option<SessionWindow> {
        let message = ListLandingOptionsRequest {
            portal: self.who.portal().into(),
            for_client: false,
        };
        let result = self.send(&message, |channel, request| async move {
            AuthServiceClient::new(channel)
                .list_landing_options(request)
                .await
        });
        match result.await {
            CallResult::Responded(_, it) if it.session.iter().all(|s| !s.interrupted) => it.session,
            CallResult::Responded(..) | CallResult::Refused(_) | CallResult::Unknown => {
                self.node = dice::between(1, 6);
                None
            }
        }
    }

    fn faults_ended(&self) -> bool {
        self.shared.operators().mode == OperatorMode::Ending
    }

    /// Chooses the credentials for a login: the latest, or older ones after rejections, because a
    /// promotion may have lost a change. Returns `None` if the person must set up 2FA.
    fn choose(&mut self, branch: Option<&str>) -> Option<LoginAttempt> {
        let faults_ended = self.faults_ended();
        if faults_ended && !self.faults_had_ended {
            self.refused = 0;
        }
        self.faults_had_ended = faults_ended;
        let (latest, branch_secrets) = {
            let people = self.shared.people();
            let branch_secrets = people.last_on_branch(self.who.id);
            let latest = people.latest(self.who.id, branch, self.epoch);
            (latest, branch_secrets)
        };
        if !faults_ended && dice::once_in(WRONG_ONCE_IN) {
            let branch_secrets = branch_secrets.filter(|_| branch.is_none());
            let wrong = latest.first().map(|secrets| Secrets {
                password: "a wrong password".to_owned(),
                app: secrets.app.clone(),
            });
            let secrets = branch_secrets.or(wrong)?;
            return Some(LoginAttempt {
                secrets,
                is_wrong: true,
            });
        }
        let Some(secrets) = latest.get(self.refused) else {
            self.refused = 0;
            return None;
        };
        Some(LoginAttempt {
            secrets: secrets.clone(),
            is_wrong: false,
        })
    }

    async fn log_in(&mut self, chosen: &LoginAttempt, venue: Venue) {
        let LoginAttempt { secrets, is_wrong } = chosen;
        // Resend the last accepted code once to each other line, and sometimes to the line that
        // accepted it. Every such login must fail.
        let accepted = self
            .accepted_code
            .as_ref()
            .filter(|_| !is_wrong && !self.faults_ended());
        let replayed = accepted.and_then(|code| code.step_to_replay(secrets, &venue, self.step()));
        let step = replayed.unwrap_or_else(|| self.step());
        let is_used = secrets.app.is_some() && step <= self.used;
        // A pause hides that a password is wrong, so retries during it would end in a long delay.
        let waits = is_used || (self.faults_ended() && step <= self.paused);
        if waits && replayed.is_none() && (self.faults_ended() || !dice::once_in(WRONG_ONCE_IN)) {
            return;
        }
        let (began_at, began_ms) = (self.shared.time(), self.shared.now_ms());
        let suspensions = self.shared.people().suspensions_of(self.who.id);
        if secrets.app.is_none() {
            let now = self.shared.time();
            self.mails.retain(|mailed| now.since(*mailed) < HOUR_MS);
            let skips_turn = match self.faults_ended() {
                true => !dice::once_in(FINAL_MAILS_ONCE_IN),
                false => self.mails.len() >= MAILS_PER_HOUR,
            };
            if skips_turn {
                return;
            }
            self.mails.push(now);
        }
        self.shared.people().forget(&self.who.email());
        let message = BeginLoginRequest {
            request_id: self.id(),
            user_id: self.who.id.to_owned(),
            option: self.who.choice().0.id().to_owned(),
            password: secrets.password.clone(),
            client_address: self.address.clone(),
        };
        let begun = self.send(&message, |channel, request| async move {
            AuthServiceClient::new(channel).begin_login(request).await
        });
        let begun = match begun.await {
            CallResult::Responded(_, begun) => begun,
            CallResult::Refused(reason) => return self.trace(&format!("may not log in: {reason}")),
            CallResult::Unknown => return self.trace("got no response to the password"),
        };
        let line = begun.card_challenge.and_then(|challenge| challenge.line);
        let Some(on) = line.as_ref().map(ServingLine::from) else {
            return;
        };
        self.epoch = self.epoch.max(on.epoch);
        if on.is_shadow() != (self.front == DRILL_FRONT) {
            return self
                .report_violation(&format!("I2: the wrong kind of front end reached {on:?}"));
        }
        if on.is_main() != venue.is_main {
            return;
        }
        let mut single_use = vec![format!("login {}", begun.login_id)];
        let code = match &secrets.app {
            Some(key) => {
                single_use.push(format!("the code of step {step} by {key}"));
                app_code(key, step)
            }
            None => self.mailed("login-code").await,
        };
        // No mail means that the password was wrong.
        let code = code.unwrap_or_else(|| "00000000".to_owned());
        let message = |request_id| VerifyFactorRequest {
            request_id,
            login_id: begun.login_id.clone(),
            factor: Some(Factor::Code(code.clone())),
            client_address: self.address.clone(),
            user_agent: String::new(),
        };
        let before = self
            .generation_at(self.node, &on)
            .zip(Some(self.shared.time()));
        // A duplicate request to a dead node can end seconds after the successful one.
        let (responded_ms, shared) = (&AtomicU64::new(0), &self.shared);
        let result = self.send_single_use(
            (single_use.as_slice(), &on),
            message,
            |channel, request| async move {
                let response = AuthServiceClient::new(channel).verify_factor(request).await;
                response.inspect(|_| responded_ms.store(shared.now_ms(), Ordering::Relaxed))
            },
        );
        let result = result.await;
        if !matches!(result, CallResult::Refused(_)) {
            self.used = self.used.max(step);
        }
        let is_clean =
            self.settled_at_ms <= began_ms && self.shared.now_ms() < began_ms + PROMPT_MS;
        let is_fresh = secrets.app.is_some() && self.tried < step;
        self.tried = self.tried.max(step);
        match result {
            CallResult::Responded(node, response) => {
                self.trace(&format!("is logged in by node {node} on {on:?}"));
                if on.is_shadow() && suspensions.iter().any(|line| line.governs(&on)) {
                    self.report_violation(&format!(
                        "logged in on {on:?} although the account had ended"
                    ));
                }
                self.logged_in(node, &on, secrets, responded_ms.load(Ordering::Relaxed));
                self.accepted_code = AcceptedCode::new(secrets, step, venue);
                let is_drill = on.is_shadow();
                self.tokens.push(Token {
                    text: response.access_token,
                    on,
                    has_ended: false,
                    requested_at: began_at,
                    is_untouched: is_clean && node == self.node,
                });
                let surplus = self.tokens.len().saturating_sub(TOKENS_MAX);
                self.tokens.drain(..surplus);
                if !is_drill {
                    self.refused = 0;
                    self.check_new_token(before).await;
                    self.use_token(secrets).await;
                } else if dice::once_in(4) {
                    self.log_out().await;
                }
            }
            CallResult::Refused(ErrorReason::CodesPaused) => {
                self.trace(&format!("must wait for the next code on {on:?}"));
                self.shared.count("people:codes-paused");
                self.paused = step;
                let call = began_at..self.shared.time();
                self.shared.people().pauses.push(call);
            }
            CallResult::Refused(reason) => {
                // Do not count a shadow drill's refusals. Its branch refuses even the current
                // credentials, if they changed on the main line after the drill opened.
                self.refused += usize::from(!is_wrong && !is_used && !on.is_shadow());
                self.trace(&format!("is not logged in on {on:?}: {reason}"));
                if reason != ErrorReason::CredentialsRejected {
                    return;
                }
                if let Some(code) = self.accepted_code.as_mut().filter(|_| replayed.is_some()) {
                    code.refused_at(venue);
                    self.shared.count("people:codes-refused-on-another-line");
                }
                if is_fresh && is_clean && self.must_log_in(&on, secrets, (step, began_at)) {
                    self.report_violation(&format!("{on:?} refused a fresh code for no reason"));
                }
            }
            CallResult::Unknown => {}
        }
    }

    /// Whether a login had to succeed. It began at `began_at`, with an unused code of TOTP step
    /// `step`.
    fn must_log_in(
        &self,
        on: &ServingLine,
        secrets: &Secrets,
        (step, began_at): (u64, UnixMs),
    ) -> bool {
        let Some(main) = self.shared.latest() else {
            return false;
        };
        // Require nothing once faults have ended: the clocks are reset then, so one that is right
        // now may have been wrong during the login.
        let code_is_valid = !self.faults_ended()
            && self.shared.clocks_are_right()
            && self.step() <= step + 1
            && main.header().totp_floor < step;
        code_is_valid
            && on.is_main()
            && on.epoch == main.header().epoch
            && self.who.id != SUSPENDED
            && has_served_throughout(&main, began_at, self.shared.time())
            && self.shared.people().are_current(self.who.id, on, secrets)
    }

    fn logged_in(&self, node: u64, on: &ServingLine, secrets: &Secrets, responded_ms: u64) {
        let at_ms = self.shared.now_ms();
        let mut people = self.shared.people();
        self.shared.count(match on.is_shadow() {
            true => "people:drill-logins",
            false => "people:logins",
        });
        if !on.is_shadow() {
            let latest = people.served_at.entry(node).or_default();
            *latest = responded_ms.max(*latest);
        }
        let event = Event::LoggedIn {
            on: on.clone(),
            secrets: secrets.clone(),
            at_ms,
        };
        people.note(self.who.id, event);
    }

    /// Fails the run if a response is wrong about whether a change survives rollover.
    fn check_carry_forward(&self, on: &ServingLine, carry: CarryForward) {
        if (carry == CarryForward::CarriedForward) != on.is_main() {
            self.report_violation(&format!("a change on {on:?} was reported as {carry:?}"));
        }
    }

    /// Records that the person set these credentials. `carry` is `None` if the outcome is unknown.
    fn set(&self, on: &ServingLine, secrets: Secrets, carry: Option<CarryForward>) {
        if let Some(carry) = carry {
            self.check_carry_forward(on, carry);
        }
        let at_ms = self.shared.now_ms();
        let event = Event::Set {
            on: on.clone(),
            secrets,
            is_known: carry.is_some(),
            at_ms,
        };
        self.shared.people().note(self.who.id, event);
    }
}
