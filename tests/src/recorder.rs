//! Background clients that call the service continuously, and record every attempt and its outcome.
//!
//! Like a front end, a client retries a request with the same id at another node. The checks on the
//! resulting history are in `record`.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use client::{Endpoint, request, request_as};
use proto::account::v1::ChangeReason;
use proto::admin::v1::participant_service_client::ParticipantServiceClient;
use proto::admin::v1::{CreateParticipantRequest, Participant};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, CardProof, ChangePasswordRequest, VerifyFactorRequest};
use server::transport::gate::PROTECTION;
use tidemark::drill::{Clock, read_challenge};
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::calls::reason_of;
use crate::cast::{CARD, Person, Pockets};
use crate::cluster::{Cluster, until_said};
use crate::record::{Answer, Asked, Came, Kept, Record};
use crate::token::ADDRESS;

/// The delay after a failed attempt.
const PAUSE: Duration = Duration::from_millis(10);
/// The client-side timeout of an attempt. A request's own deadline does not help if a machine
/// accepts connections but never responds.
const ANSWER_MAX: Duration = Duration::from_secs(8);
/// The maximum number of attempts per request. After that, its outcome is unknown.
const TRIES_MAX: usize = 200;
/// The number of recent attempts to print when a wait times out.
const SHOWN: usize = 30;
/// The maximum number of attempts in a history.
const ANSWERS_MAX: usize = 1_000_000;

static RECORDERS: AtomicU64 = AtomicU64::new(1);

/// A set of background clients with a shared history.
pub struct Recorder {
    round: u64,
    answers: Arc<Mutex<Vec<Answer>>>,
    stop: Arc<AtomicBool>,
    clock: Arc<Clock>,
    pockets: Arc<Pockets>,
    pause: Duration,
    tasks: Vec<JoinHandle<()>>,
}

impl Recorder {
    /// Creates a recorder without clients.
    ///
    /// # Panics
    /// If no node reports the time.
    pub async fn start(cluster: &Cluster) -> Self {
        let clock = Clock::new(cluster.operators(1).to_vec());
        let pockets = Pockets::with_cards(cluster.profile(), clock.now().await.unwrap());
        Self {
            round: RECORDERS.fetch_add(1, Ordering::Relaxed),
            answers: Arc::default(),
            stop: Arc::default(),
            clock: Arc::new(clock),
            pockets: Arc::new(pockets),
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
    pub fn logs_in(&mut self, person: &'static Person, doors: Vec<Endpoint>) {
        let mut client = self.client(doors);
        self.tasks.push(tokio::spawn(async move {
            while client.goes_on().await {
                if client.log_in(person, CARD).await.is_err() {
                    client.next().await;
                }
            }
        }));
    }

    /// Adds a client that repeatedly logs in by card and changes the password.
    pub fn changes_password(&mut self, person: &'static Person, doors: Vec<Endpoint>) {
        let mut client = self.client(doors);
        self.tasks.push(tokio::spawn(async move {
            let mut held = Held {
                person,
                password: CARD.to_owned(),
                others: Vec::new(),
            };
            for number in 1_u64.. {
                if !client.goes_on().await {
                    break;
                }
                client.change_password(&mut held, number).await;
            }
        }));
    }

    /// Adds an operator client that keeps creating firms. Their ids start with `letter`, and are
    /// unique to this recorder.
    pub fn enters_firms(&mut self, letter: char, doors: Vec<Endpoint>) {
        let mut client = self.client(doors);
        let round = self.round;
        self.tasks.push(tokio::spawn(async move {
            for number in 0_u64.. {
                if !client.goes_on().await {
                    break;
                }
                client
                    .enter_firm(format!("{letter}{round}X{number:05}"))
                    .await;
            }
        }));
    }

    fn client(&self, doors: Vec<Endpoint>) -> Client {
        Client {
            answers: Arc::clone(&self.answers),
            stop: Arc::clone(&self.stop),
            clock: Arc::clone(&self.clock),
            pockets: Arc::clone(&self.pockets),
            pause: self.pause,
            doors,
            at: 0,
        }
    }

    /// Waits until `count` attempts that match `kind`, and began after this call, are acknowledged.
    ///
    /// # Panics
    /// At the deadline.
    pub async fn acknowledged(&self, what: &str, count: usize, kind: impl Fn(&Answer) -> bool) {
        let now = Instant::now();
        until_said(what, async || {
            let answers = self.answers.lock().unwrap();
            let new = answers.iter().rev().take_while(|one| one.ended >= now);
            let new = new.filter(|one| one.began >= now && one.kept().is_some() && kind(one));
            let last = || answers.iter().rev().take(SHOWN).map(Answer::to_string);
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
    pub fn so_far(&self) -> Record {
        Record(self.answers.lock().unwrap().clone())
    }

    /// Stops the clients after their current operations, and returns the history.
    ///
    /// # Panics
    /// If a client has panicked.
    pub async fn end(self) -> Record {
        self.stop.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }
        Record(std::mem::take(&mut *self.answers.lock().unwrap()))
    }
}

/// A user's presumed password, and others that changes with an unknown outcome may have set.
struct Held {
    person: &'static Person,
    password: String,
    others: Vec<String>,
}

/// One client. It keeps using a node until an attempt there fails.
struct Client {
    answers: Arc<Mutex<Vec<Answer>>>,
    stop: Arc<AtomicBool>,
    clock: Arc<Clock>,
    pockets: Arc<Pockets>,
    pause: Duration,
    doors: Vec<Endpoint>,
    at: usize,
}

impl Client {
    /// Pauses, and then returns whether the client should continue.
    async fn goes_on(&self) -> bool {
        tokio::time::sleep(self.pause).await;
        !self.stop.load(Ordering::SeqCst)
    }

    async fn next(&mut self) {
        self.at = (self.at + 1) % self.doors.len();
        tokio::time::sleep(PAUSE).await;
    }

    fn note(&self, asked: Asked, door: &Endpoint, began: Instant, came: Came) {
        let mut answers = self.answers.lock().unwrap();
        assert!(answers.len() < ANSWERS_MAX, "the record is full");
        answers.push(Answer {
            asked,
            node: door.node,
            centre: door.centre.parse().unwrap(),
            began,
            ended: Instant::now(),
            came,
        });
    }

    /// Makes one attempt at the current endpoint, and records its outcome.
    async fn ask<T, Fut>(
        &self,
        asked: &Asked,
        call: impl FnOnce(Channel) -> Fut,
    ) -> Result<T, Status>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let door = &self.doors[self.at];
        let began = Instant::now();
        let answer = tokio::time::timeout(ANSWER_MAX, call(door.channel.clone())).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")));
        let came = match &answer {
            Ok(answer) => Came::Acknowledged(kept(answer)),
            Err(status) => read(status),
        };
        self.note(asked.clone(), door, began, came);
        answer.map(Response::into_inner)
    }

    /// Retries the same request until it is acknowledged or permanently rejected. Returns whether
    /// it was acknowledged, or `None` if the outcome is unknown.
    async fn change<T, Fut>(&mut self, asked: Asked, call: impl Fn(Channel) -> Fut) -> Option<bool>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut unknown = false;
        for _ in 0..TRIES_MAX {
            match self.ask(&asked, &call).await {
                Ok(_) => return Some(true),
                Err(status) => match read(&status) {
                    Came::Unknown(_) => unknown = true,
                    Came::Refused(_) if passes(&status) => {}
                    Came::Refused(_) if unknown => return None,
                    Came::Refused(_) => return Some(false),
                    Came::Acknowledged(_) => return Some(true),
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
        let asked = Asked::Login(person.id);
        let verified = self.ask(&asked, |channel| async move {
            let mut node = AuthServiceClient::new(channel);
            let begun = node.begin_login(request(begin)).await?.into_inner();
            let challenge = begun.card_challenge.as_ref();
            let challenge = challenge.ok_or_else(|| Status::data_loss("no challenge"))?;
            let challenge = read_challenge(challenge).unwrap();
            let card = self.pockets.card(person);
            let proof = CardProof {
                certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
                signature: card.sign(&challenge).unwrap(),
            };
            let verify = VerifyFactorRequest {
                request_id: self.clock.request_id(),
                login_id: begun.login_id,
                factor: Some(Factor::Card(proof)),
                client_address: ADDRESS.to_owned(),
            };
            node.verify_factor(request(verify)).await
        });
        Ok(verified.await?.access_token)
    }

    /// Logs in and changes the password. If the login fails, tries the other possible passwords.
    async fn change_password(&mut self, held: &mut Held, number: u64) {
        let Ok(token) = self.log_in(held.person, &held.password).await else {
            let others = held.others.clone();
            for other in others {
                if self.log_in(held.person, &other).await.is_ok() {
                    held.others
                        .push(std::mem::replace(&mut held.password, other));
                    return;
                }
            }
            return self.next().await;
        };
        // The password must not contain the user's own details (S18).
        let new = format!("ferry at low water {number}");
        let message = ChangePasswordRequest {
            request_id: self.clock.request_id(),
            current_password: held.password.clone(),
            new_password: new.clone(),
            reason: ChangeReason::Routine.into(),
            client_address: ADDRESS.to_owned(),
        };
        let asked = Asked::Password(held.person.id, new.clone());
        let changed = self.change(asked, |channel| {
            let message = request_as(message.clone(), &token);
            async move {
                AuthServiceClient::new(channel)
                    .change_password(message)
                    .await
            }
        });
        match changed.await {
            Some(true) => {
                held.password = new;
                held.others.clear();
            }
            Some(false) => {}
            None => held.others.push(new),
        }
    }

    async fn enter_firm(&mut self, id: String) {
        let message = CreateParticipantRequest {
            request_id: self.clock.request_id(),
            participant: Some(Participant {
                name: format!("participants/{id}"),
                title: format!("Firm {id}"),
                ..Participant::default()
            }),
            ..CreateParticipantRequest::default()
        };
        let entered = self.change(Asked::Firm(id), |channel| {
            let message = request(message.clone());
            async move {
                let mut node = ParticipantServiceClient::new(channel);
                node.create_participant(message).await
            }
        });
        entered.await;
        // Send the next request to another node.
        self.at = (self.at + 1) % self.doors.len();
    }
}

/// Reads from the response's metadata whether the secondary has the write.
fn kept<T>(answer: &Response<T>) -> Kept {
    match answer.metadata().get(PROTECTION) {
        None => Kept::Protected,
        Some(_) => Kept::Alone,
    }
}

/// Classifies an error: already applied, certainly not applied by this attempt, or unknown.
fn read(status: &Status) -> Came {
    match reason_of(status) {
        // The original response is lost, so assume the weaker durability.
        Some(reason) if reason == "ALREADY_DONE" => Came::Acknowledged(Kept::Alone),
        Some(reason) if reason == "OUTCOME_UNKNOWN" => Came::Unknown(reason),
        Some(reason) => Came::Refused(reason),
        None => Came::Unknown(format!("{:?}: {}", status.code(), status.message())),
    }
}

/// Whether a retry, at another node or later, may succeed.
fn passes(status: &Status) -> bool {
    let elsewhere = ["CENTRE_NOT_SERVING", "SESSION_CLOSED", "BRANCH_OPEN"];
    let reason = reason_of(status).unwrap_or_default();
    status.code() == tonic::Code::Unavailable || elsewhere.contains(&reason.as_str())
}
