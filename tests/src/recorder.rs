//! Background clients that call the service continuously, and record every attempt and its outcome.
//!
//! Like a front end, a client retries a request with the same id at another node. The checks on the
//! resulting history are in `record`.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use client::{Endpoint, request, request_as};
use drill::scenario::{Clock, read_challenge};
use proto::account::v1::ChangeReason;
use proto::admin::v1::participant_service_client::ParticipantServiceClient;
use proto::admin::v1::{CreateParticipantRequest, Participant};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, CardProof, ChangePasswordRequest, VerifyFactorRequest};
use proto::header::PROTECTION;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::calls::reason_of;
use crate::cast::{Authenticators, CARD, Person};
use crate::cluster::{Cluster, until_ok};
use crate::record::{AttemptOutcome, ClientAttempt, ClientHistory, ClientOperation, Durability};
use crate::token::ADDRESS;

/// The delay after a failed attempt.
const PAUSE: Duration = Duration::from_millis(10);
/// The client-side timeout of an attempt. A request's own deadline does not help if a machine
/// accepts connections but never responds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum number of attempts per request. After that, its outcome is unknown.
const TRIES_MAX: usize = 200;
/// The number of recent attempts to print when a wait times out.
const SHOWN: usize = 30;
/// The maximum number of attempts in a history.
const HISTORY_MAX: usize = 1_000_000;

static RECORDERS: AtomicU64 = AtomicU64::new(1);

/// A set of background clients with a shared history.
pub struct Recorder {
    round: u64,
    attempts: Arc<Mutex<Vec<ClientAttempt>>>,
    stop: Arc<AtomicBool>,
    clock: Arc<Clock>,
    authenticators: Arc<Authenticators>,
    pause: Duration,
    tasks: Vec<JoinHandle<()>>,
}

impl Recorder {
    /// Creates a recorder without clients.
    ///
    /// # Panics
    /// If no node reports the time.
    pub async fn start(cluster: &Cluster) -> Self {
        Self::with_clock_of(cluster, cluster.operators(1).to_vec()).await
    }

    /// As `start`, but reads the time from these operator endpoints. A faulty node may have missed
    /// a jump of the simulated clock, and request ids with its time would be too old.
    ///
    /// # Panics
    /// If none of them reports the time.
    pub async fn with_clock_of(cluster: &Cluster, endpoints: Vec<Endpoint>) -> Self {
        let clock = Clock::new(endpoints);
        let authenticators =
            Authenticators::with_cards(cluster.profile(), clock.now().await.unwrap());
        Self {
            round: RECORDERS.fetch_add(1, Ordering::Relaxed),
            attempts: Arc::default(),
            stop: Arc::default(),
            clock: Arc::new(clock),
            authenticators: Arc::new(authenticators),
            pause: Duration::ZERO,
            tasks: Vec::new(),
        }
    }

    /// Sets the delay before each operation, for clients that are added later.
    #[must_use]
    pub const fn pausing(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }

    /// Adds a client that logs in repeatedly, with the card and its initial password.
    pub fn logs_in(&mut self, person: &'static Person, endpoints: Vec<Endpoint>) {
        let mut client = self.client(endpoints);
        self.tasks.push(tokio::spawn(async move {
            while client.should_continue().await {
                if client.log_in(person, CARD).await.is_err() {
                    client.next().await;
                }
            }
        }));
    }

    /// Adds a client that repeatedly logs in by card and changes the password.
    pub fn changes_password(&mut self, person: &'static Person, endpoints: Vec<Endpoint>) {
        let mut client = self.client(endpoints);
        self.tasks.push(tokio::spawn(async move {
            let mut passwords = PasswordState {
                person,
                password: CARD.to_owned(),
                others: Vec::new(),
            };
            for number in 1_u64.. {
                if !client.should_continue().await {
                    break;
                }
                client.change_password(&mut passwords, number).await;
            }
        }));
    }

    /// Adds an operator client that keeps creating firms. Their ids start with `letter`, and are
    /// unique to this recorder.
    pub fn creates_firms(&mut self, letter: char, endpoints: Vec<Endpoint>) {
        let mut client = self.client(endpoints);
        let round = self.round;
        self.tasks.push(tokio::spawn(async move {
            for number in 0_u64.. {
                if !client.should_continue().await {
                    break;
                }
                client
                    .create_firm(format!("{letter}{round}X{number:05}"))
                    .await;
            }
        }));
    }

    fn client(&self, endpoints: Vec<Endpoint>) -> Client {
        Client {
            attempts: Arc::clone(&self.attempts),
            stop: Arc::clone(&self.stop),
            clock: Arc::clone(&self.clock),
            authenticators: Arc::clone(&self.authenticators),
            pause: self.pause,
            endpoints,
            at: 0,
        }
    }

    /// Waits until `count` attempts that match `kind`, and began after this call, are acknowledged.
    ///
    /// # Panics
    /// At the deadline.
    pub async fn acknowledged(
        &self,
        what: &str,
        count: usize,
        kind: impl Fn(&ClientAttempt) -> bool,
    ) {
        let now = Instant::now();
        until_ok(what, async || {
            let attempts = self.attempts.lock().unwrap();
            let new = attempts.iter().rev().take_while(|one| one.ended >= now);
            let new = new.filter(|one| one.began >= now && one.durability().is_some() && kind(one));
            let last = || {
                attempts
                    .iter()
                    .rev()
                    .take(SHOWN)
                    .map(ClientAttempt::to_string)
            };
            let has_come = (new.count() >= count).then_some(());
            has_come.ok_or_else(|| last().collect::<Vec<_>>().join("\n"))
        })
        .await;
    }

    /// Returns the history so far, without stopping the clients.
    ///
    /// # Panics
    /// If a client has panicked.
    #[must_use]
    pub fn so_far(&self) -> ClientHistory {
        ClientHistory(self.attempts.lock().unwrap().clone())
    }

    /// Stops the clients after their current operations, and returns the history.
    ///
    /// # Panics
    /// If a client has panicked.
    pub async fn end(self) -> ClientHistory {
        self.stop.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }
        ClientHistory(std::mem::take(&mut *self.attempts.lock().unwrap()))
    }
}

/// A user's presumed password, and others that changes with an unknown outcome may have set.
struct PasswordState {
    person: &'static Person,
    password: String,
    others: Vec<String>,
}

/// One client. It keeps using a node until an attempt there fails.
struct Client {
    attempts: Arc<Mutex<Vec<ClientAttempt>>>,
    stop: Arc<AtomicBool>,
    clock: Arc<Clock>,
    authenticators: Arc<Authenticators>,
    pause: Duration,
    endpoints: Vec<Endpoint>,
    at: usize,
}

impl Client {
    /// Pauses, and then returns whether the client should continue.
    async fn should_continue(&self) -> bool {
        tokio::time::sleep(self.pause).await;
        !self.stop.load(Ordering::SeqCst)
    }

    async fn next(&mut self) {
        self.at = (self.at + 1) % self.endpoints.len();
        tokio::time::sleep(PAUSE).await;
    }

    fn note(
        &self,
        operation: ClientOperation,
        endpoint: &Endpoint,
        began: Instant,
        outcome: AttemptOutcome,
    ) {
        let mut attempts = self.attempts.lock().unwrap();
        assert!(attempts.len() < HISTORY_MAX, "the record is full");
        attempts.push(ClientAttempt {
            operation,
            node: endpoint.node,
            centre: endpoint.centre.parse().unwrap(),
            began,
            ended: Instant::now(),
            outcome,
        });
    }

    /// Makes one attempt at the current endpoint, and records its outcome.
    async fn attempt<T, Fut>(
        &self,
        operation: &ClientOperation,
        call: impl FnOnce(Channel) -> Fut,
    ) -> Result<T, Status>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let endpoint = &self.endpoints[self.at];
        let began = Instant::now();
        let response = tokio::time::timeout(ATTEMPT_TIMEOUT, call(endpoint.channel.clone())).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")));
        let outcome = match &response {
            Ok(response) => AttemptOutcome::Acknowledged(durability(response)),
            Err(status) => classify_error(status),
        };
        self.note(operation.clone(), endpoint, began, outcome);
        response.map(Response::into_inner)
    }

    /// Retries the same request until it is acknowledged or permanently rejected. Returns whether
    /// it was acknowledged, or `None` if the outcome is unknown.
    async fn change<T, Fut>(
        &mut self,
        operation: ClientOperation,
        call: impl Fn(Channel) -> Fut,
    ) -> Option<bool>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut unknown = false;
        for _ in 0..TRIES_MAX {
            match self.attempt(&operation, &call).await {
                Ok(_) => return Some(true),
                Err(status) => match classify_error(&status) {
                    AttemptOutcome::Unknown(_) => unknown = true,
                    AttemptOutcome::Refused(_) if is_retryable(&status) => {}
                    AttemptOutcome::Refused(_) if unknown => return None,
                    AttemptOutcome::Refused(_) => return Some(false),
                    AttemptOutcome::Acknowledged(_) => return Some(true),
                },
            }
            self.next().await;
        }
        None
    }

    async fn log_in(&self, person: &'static Person, password: &str) -> Result<String, Status> {
        let begin = BeginLoginRequest {
            request_id: self.clock.request_id(),
            user_id: person.id.to_owned(),
            option: person.card_option().to_owned(),
            password: password.to_owned(),
            client_address: ADDRESS.to_owned(),
        };
        let operation = ClientOperation::Login(person.id);
        let verified = self.attempt(&operation, |channel| async move {
            let mut node = AuthServiceClient::new(channel);
            let begun = node.begin_login(request(begin)).await?.into_inner();
            let challenge = begun.card_challenge.as_ref();
            let challenge = challenge.ok_or_else(|| Status::data_loss("no challenge"))?;
            let challenge = read_challenge(challenge).unwrap();
            let card = self.authenticators.card(person);
            let proof = CardProof {
                certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
                signature: card.sign(&challenge).unwrap(),
            };
            let verify = VerifyFactorRequest {
                request_id: self.clock.request_id(),
                login_id: begun.login_id,
                factor: Some(Factor::Card(proof)),
                client_address: ADDRESS.to_owned(),
                user_agent: String::new(),
            };
            node.verify_factor(request(verify)).await
        });
        Ok(verified.await?.access_token)
    }

    /// Logs in and changes the password. If the login fails, tries the other possible passwords.
    async fn change_password(&mut self, passwords: &mut PasswordState, number: u64) {
        let Ok(token) = self.log_in(passwords.person, &passwords.password).await else {
            let others = passwords.others.clone();
            for other in others {
                if self.log_in(passwords.person, &other).await.is_ok() {
                    passwords
                        .others
                        .push(std::mem::replace(&mut passwords.password, other));
                    return;
                }
            }
            return self.next().await;
        };
        // The password must not contain the user's own details (S18).
        let new = format!("ferry at low water {number}");
        let message = ChangePasswordRequest {
            request_id: self.clock.request_id(),
            current_password: passwords.password.clone(),
            new_password: new.clone(),
            reason: ChangeReason::Routine.into(),
            client_address: ADDRESS.to_owned(),
            ..ChangePasswordRequest::default()
        };
        let operation = ClientOperation::Password(passwords.person.id, new.clone());
        let changed = self.change(operation, |channel| {
            let message = request_as(message.clone(), &token);
            async move {
                AuthServiceClient::new(channel)
                    .change_password(message)
                    .await
            }
        });
        match changed.await {
            Some(true) => {
                passwords.password = new;
                passwords.others.clear();
            }
            Some(false) => {}
            None => passwords.others.push(new),
        }
    }

    async fn create_firm(&mut self, id: String) {
        let message = CreateParticipantRequest {
            request_id: self.clock.request_id(),
            participant: Some(Participant {
                name: format!("participants/{id}"),
                title: format!("Firm {id}"),
                ..Participant::default()
            }),
            ..CreateParticipantRequest::default()
        };
        let created = self.change(ClientOperation::Firm(id), |channel| {
            let message = request(message.clone());
            async move {
                let mut node = ParticipantServiceClient::new(channel);
                node.create_participant(message).await
            }
        });
        created.await;
        // Send the next request to another node.
        self.at = (self.at + 1) % self.endpoints.len();
    }
}

/// Reads from the response's metadata whether the secondary has the write.
fn durability<T>(response: &Response<T>) -> Durability {
    match response.metadata().get(PROTECTION) {
        None => Durability::Protected,
        Some(_) => Durability::PrimaryOnly,
    }
}

/// Classifies an error: already applied, certainly not applied by this attempt, or unknown.
fn classify_error(status: &Status) -> AttemptOutcome {
    match reason_of(status) {
        // The original response is lost, so assume the weaker durability.
        Some(reason) if reason == "ALREADY_DONE" => {
            AttemptOutcome::Acknowledged(Durability::PrimaryOnly)
        }
        Some(reason) if reason == "OUTCOME_UNKNOWN" => AttemptOutcome::Unknown(reason),
        Some(reason) => AttemptOutcome::Refused(reason),
        None => AttemptOutcome::Unknown(format!("{:?}: {}", status.code(), status.message())),
    }
}

/// Whether a retry, at another node or later, may succeed.
fn is_retryable(status: &Status) -> bool {
    let elsewhere = ["CENTRE_NOT_SERVING", "SESSION_CLOSED", "BRANCH_OPEN"];
    let reason = reason_of(status).unwrap_or_default();
    status.code() == tonic::Code::Unavailable || elsewhere.contains(&reason.as_str())
}
