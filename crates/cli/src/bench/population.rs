//! The benchmark's test participant and its users. They remain in the cluster after the run.
//!
//! Measured calls are never retried: a failure is counted instead.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{Endpoint, request, rpc};
use credential::SystemEntropy;
use credential::password::phc::Params;
use credential::password::{Memory, hash};
use credential::secret::{Password, Seed};
use domain::auth::totp;
use domain::{CentreName, UnixMs};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use proto::account::v1::{AccountClass, Channel as OtpKind, Portal};
use proto::admin::v1::{AccountRow, ParticipantRow};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{
    BeginInitiationRequest, BeginInitiationResponse, ConfirmInitiationRequest,
    RequestActivationRequest,
};
use proto::operator::v1::GetStatusRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use tokio::sync::Mutex;
use tonic::Status;
use tonic::transport::Channel;

use crate::exit::{Exit, Failure};
use crate::operator::mailbox::Mailbox;
use crate::poll::Poller;
use crate::profile::Profile;
use crate::render::Output;
use crate::render::refusal;
use drill::scenario::{Clock, Connections, at, import_rows, pool};
use import_files::{ROWS_MAX, Rows};

/// Every user's card password, which authorises the 2FA set-up.
const CARD: &str = "buoys along the fairway";
/// Every user's OTP password.
pub(super) const PASSWORD: &str = "lanterns on the breakwater";
/// How many users set up 2FA at the same time.
const SETUP_CONCURRENCY: usize = 16;
/// How long a mail may take.
const MAIL_DEADLINE: Duration = Duration::from_secs(10);
/// The pause between two reads of the mailbox.
const MAIL_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The TOTP time step.
const STEP_MS: u64 = 30_000;

/// Returns the key under which a failed call is counted.
pub(super) fn failure_key(status: Status) -> String {
    let error = client::Error::from(status);
    error
        .reason()
        .map_or_else(|| format!("{:?}", error.code()), str::to_owned)
}

/// Returns a client's address, from the range reserved for benchmarks (RFC 2544).
pub(super) fn address(number: usize) -> String {
    format!("198.18.{}.{}", number / 250 % 250, number % 250 + 1)
}

/// A user with an authenticator app.
pub(super) struct Person {
    pub(super) user_id: String,
    seed: Seed,
    /// The time step of the last code used.
    used: u64,
}

impl Person {
    /// Moves on to the code that the app shows at `now`.
    pub(super) fn read_app(&mut self, now: UnixMs) {
        self.used = totp::step(now);
    }

    /// The code that the app shows now.
    pub(super) fn code(&self) -> Result<String, String> {
        let parameters = credential::otp::totp::Parameters::default();
        let code = credential::otp::totp::code(&self.seed, parameters, self.used);
        let code = code.map_err(|_| "NO_CODE".to_owned())?;
        Ok(code.text().to_owned())
    }
}

/// Mailed codes that no user has collected yet.
struct CodeInbox {
    mailbox: Mailbox,
    codes: BTreeMap<(String, String), String>,
}

/// The connections to the serving centre, and the users created for a run.
pub struct Population {
    pub(super) clock: Clock,
    connections: Connections,
    centre: CentreName,
    nodes: Vec<u64>,
    front: Vec<Endpoint>,
    firm: String,
    inbox: Mutex<CodeInbox>,
    people: Mutex<VecDeque<Person>>,
    imported: AtomicUsize,
}

impl Population {
    /// Finds the serving centre and picks a participant id. Load goes to `nodes`, or to all of the
    /// centre's nodes if the list is empty.
    ///
    /// # Errors
    /// If the profile lacks an identity, no node responds, or none of the nodes is serving.
    pub async fn connect(profile: &Profile, nodes: &[u64]) -> Result<Self, Failure> {
        let connections = Connections::from_profile(profile)?;
        let operators = connections.operator(None)?;
        let clock = Clock::new(operators.to_vec());
        let now = clock.now().await?;
        let status = pool(operators)
            .send(
                GetStatusRequest::default(),
                rpc!(ClusterServiceClient::get_status),
            )
            .await
            .map_err(|error| refusal::failure(error.status(), refusal::RequestKind::Read))?;
        let serving = status.centres.iter().find(|centre| centre.serving);
        let centre = serving.and_then(|centre| CentreName::parse(&centre.centre).ok());
        let centre = centre.ok_or_else(|| {
            Failure::new(Exit::Refused, "no session is open, so logins would fail")
                .next("tidemark calendar show")
        })?;
        let front = among(connections.front(&centre), nodes);
        if front.is_empty() {
            return Err(
                Failure::usage("none of these nodes is in the serving centre")
                    .next("tidemark status --nodes"),
            );
        }
        Ok(Self {
            front,
            nodes: nodes.to_vec(),
            clock,
            connections,
            centre,
            // Unique per second, so that runs do not collide.
            firm: format!("B{:08}", now.0 / 1_000 % 100_000_000),
            inbox: Mutex::new(CodeInbox {
                mailbox: Mailbox::open(profile),
                codes: BTreeMap::new(),
            }),
            people: Mutex::default(),
            imported: AtomicUsize::new(0),
        })
    }

    /// Returns the test participant's id.
    #[must_use]
    pub fn firm(&self) -> &str {
        &self.firm
    }

    /// Returns a client's front-end channel.
    pub(super) fn front(&self, client: usize) -> Result<Channel, String> {
        nth(&self.front, client)
    }

    /// Returns the back-end endpoints of the target nodes.
    pub(super) fn back(&self) -> Vec<Endpoint> {
        among(at(self.connections.back(), &self.centre), &self.nodes)
    }

    /// Returns the first operator's endpoints of the target nodes.
    pub(super) fn operators(&self) -> Result<Vec<Endpoint>, Failure> {
        let endpoints = at(self.connections.operator(None)?, &self.centre);
        Ok(among(endpoints, &self.nodes))
    }

    /// Imports `count` accounts and returns their ids.
    pub(super) async fn import_accounts(
        &self,
        class: AccountClass,
        count: usize,
    ) -> Result<Vec<String>, Failure> {
        self.import_with(class, count, AccountRow::default()).await
    }

    /// Imports `count` users who already have an app and a password. That takes no hashing at the
    /// nodes, so it is much faster than `add_users`.
    ///
    /// # Errors
    /// If the import fails.
    pub async fn import_users(&self, count: usize) -> Result<(), Failure> {
        let secret = Seed::random(&SystemEntropy::default()).text().to_string();
        let credentials = AccountRow {
            password_hash: verifier(PASSWORD, Params::STANDARD)?,
            totp_secret: secret.clone(),
            ..AccountRow::default()
        };
        let imported = self.import_with(AccountClass::User, count, credentials);
        for user_id in imported.await? {
            let seed = Seed::parse(&secret).map_err(|why| Failure::internal(why.to_string()))?;
            self.release(Person {
                user_id,
                seed,
                used: totp::step(self.clock.estimate()),
            })
            .await;
        }
        Ok(())
    }

    async fn import_with(
        &self,
        class: AccountClass,
        count: usize,
        credentials: AccountRow,
    ) -> Result<Vec<String>, Failure> {
        // Nodes spend the standard time on a cheaper hash too.
        let cheap = Params::new(8, 1, 1).map_err(|why| Failure::internal(why.to_string()))?;
        let verifier = verifier(CARD, cheap)?;
        let first = self.imported.fetch_add(count, Ordering::Relaxed);
        let ids: Vec<String> = (first..first + count)
            .map(|number| format!("{}U{number:06}", self.firm))
            .collect();
        let firm = ParticipantRow {
            line: 1,
            participant_id: self.firm.clone(),
            title: "Made by tidemark bench".to_owned(),
        };
        // Each part also holds the participant's row.
        for part in ids.chunks(ROWS_MAX - 1) {
            let row = |(line, id): (u32, &String)| AccountRow {
                line,
                user_id: id.clone(),
                participant_id: self.firm.clone(),
                account_class: class.into(),
                title: "Somebody".to_owned(),
                email: email(id),
                card_number: format!("K{id}"),
                card_verifier: verifier.clone(),
                ..credentials.clone()
            };
            let rows = Rows {
                participants: vec![firm.clone()],
                accounts: (1..).zip(part).map(row).collect(),
            };
            let imported = import_rows(&self.connections, &self.clock, None, rows).await;
            let imported = imported.map_err(Failure::from)?;
            if let Some(problem) = imported.problems.first() {
                return Err(Failure::internal(format!(
                    "cannot import the benchmark accounts: {}",
                    problem.text
                )));
            }
        }
        Ok(ids)
    }

    /// Imports `count` users and sets up 2FA for each.
    ///
    /// # Errors
    /// The first failed call.
    pub async fn add_users(&self, count: usize, output: Output) -> Result<(), Failure> {
        let initiate = |number, id| self.initiate(number, id);
        let people = self.set_up_users(count, output, initiate).await?;
        self.people.lock().await.extend(people);
        Ok(())
    }

    /// Imports `count` users, and runs `set_up` with each one's number and id.
    pub(super) async fn set_up_users<T, Fut>(
        &self,
        count: usize,
        output: Output,
        set_up: impl Fn(usize, String) -> Fut,
    ) -> Result<Vec<T>, Failure>
    where
        Fut: Future<Output = Result<T, String>>,
    {
        let ids = self.import_accounts(AccountClass::User, count).await?;
        let mut set_ups = stream::iter(ids.into_iter().enumerate())
            .map(|(number, id)| set_up(number, id))
            .buffer_unordered(SETUP_CONCURRENCY);
        let failed =
            |why: String| Failure::pre_check(format!("cannot set up a benchmark user: {why}"));
        let mut people = Vec::new();
        while let Some(person) = set_ups.try_next().await.map_err(failed)? {
            people.push(person);
            let ready = people.len();
            if ready % 100 == 0 || ready == count {
                output.note(&format!("set up {ready} of {count} users"));
            }
        }
        Ok(people)
    }

    /// Starts a 2FA set-up, with the mailed code and the card's password.
    pub(super) async fn begin_set_up(
        &self,
        number: usize,
        user_id: &str,
        kind: OtpKind,
    ) -> Result<BeginInitiationResponse, String> {
        let mut node = AuthServiceClient::new(self.front(number)?);
        let activation = RequestActivationRequest {
            request_id: self.clock.request_id(),
            user_id: user_id.to_owned(),
            portal: Portal::Ccms.into(),
            client_address: address(number),
        };
        let requested = node.request_activation(request(activation)).await;
        requested.map_err(failure_key)?;
        let code = self.mailed(user_id, "activation-code").await?;
        let begin = BeginInitiationRequest {
            request_id: self.clock.request_id(),
            user_id: user_id.to_owned(),
            portal: Portal::Ccms.into(),
            activation_code: code,
            proof: Some(Proof::CardPassword(CARD.to_owned())),
            channel: kind.into(),
            client_address: address(number),
            ..BeginInitiationRequest::default()
        };
        let begun = node.begin_initiation(request(begin)).await;
        Ok(begun.map_err(failure_key)?.into_inner())
    }

    /// Completes a set-up with the password. `proof` has its id, and the code or the new passkey.
    pub(super) async fn confirm_set_up(
        &self,
        number: usize,
        proof: ConfirmInitiationRequest,
    ) -> Result<(), String> {
        let confirm = ConfirmInitiationRequest {
            request_id: self.clock.request_id(),
            new_password: PASSWORD.to_owned(),
            client_address: address(number),
            ..proof
        };
        let mut node = AuthServiceClient::new(self.front(number)?);
        let confirmed = node.confirm_initiation(request(confirm)).await;
        confirmed.map(drop).map_err(failure_key)
    }

    /// Sets up an app and a password.
    pub(super) async fn initiate(&self, number: usize, user_id: String) -> Result<Person, String> {
        let begun = self
            .begin_set_up(number, &user_id, OtpKind::Authenticator)
            .await?;
        let secret = begun.authenticator.map(|app| app.secret_base32);
        let seed = Seed::parse(&secret.unwrap_or_default()).map_err(|_| "NO_SEED".to_owned())?;
        let person = Person {
            user_id,
            seed,
            used: totp::step(self.clock.estimate()),
        };
        let proof = ConfirmInitiationRequest {
            initiation_id: begun.initiation_id,
            code: person.code()?,
            ..ConfirmInitiationRequest::default()
        };
        self.confirm_set_up(number, proof).await?;
        Ok(person)
    }

    async fn mailed(&self, user_id: &str, kind: &str) -> Result<String, String> {
        let wanted = (email(user_id), kind.to_owned());
        let mut poller = Poller::new(MAIL_DEADLINE, MAIL_POLL_INTERVAL);
        while poller.tick().await {
            {
                let mut inbox = self.inbox.lock().await;
                let received = inbox.mailbox.codes();
                inbox.codes.extend(received);
                if let Some(code) = inbox.codes.remove(&wanted) {
                    return Ok(code);
                }
            }
        }
        Err("NO_MAIL".to_owned())
    }

    /// Takes the longest-idle user. If that user's current code is spent, waits for the next one,
    /// or advances a simulated clock to it.
    pub(super) async fn next(&self) -> Result<Person, String> {
        let mut people = self.people.lock().await;
        let person = people.pop_front().ok_or("NOBODY_FREE")?;
        let fresh = UnixMs((person.used + 1).saturating_mul(STEP_MS));
        if self.clock.estimate() < fresh {
            let waited = self.clock.until(fresh).await;
            waited.map_err(|_| "NO_CLOCK".to_owned())?;
        }
        Ok(person)
    }

    /// Returns a user to the idle queue.
    pub(super) async fn release(&self, person: Person) {
        self.people.lock().await.push_back(person);
    }
}

/// Keeps the endpoints of these nodes, or all if the list is empty.
fn among(mut endpoints: Vec<Endpoint>, nodes: &[u64]) -> Vec<Endpoint> {
    let is_named = |endpoint: &Endpoint| {
        nodes
            .iter()
            .any(|id| crate::operator::slot(*id) == endpoint.node)
    };
    endpoints.retain(|endpoint| nodes.is_empty() || is_named(endpoint));
    endpoints
}

/// Assigns clients to endpoints round-robin.
pub(super) fn nth(endpoints: &[Endpoint], client: usize) -> Result<Channel, String> {
    let at = client.checked_rem(endpoints.len()).unwrap_or(0);
    let endpoint = endpoints.get(at).ok_or("NO_NODE")?;
    Ok(endpoint.channel.clone())
}

fn email(user_id: &str) -> String {
    format!("{}@bench.example", user_id.to_lowercase())
}

/// Hashes a password for an import.
pub(crate) fn verifier(password: &str, params: Params) -> Result<String, Failure> {
    let broken = |why: String| Failure::internal(format!("cannot hash a password: {why}"));
    let mut memory = Memory::new(params).map_err(|error| broken(error.to_string()))?;
    let password = Password::parse(password).map_err(|error| broken(error.to_string()))?;
    let made = hash(&password, params, &SystemEntropy::default(), &mut memory);
    let made = made.map_err(|error| broken(error.to_string()))?;
    String::from_utf8(made.as_bytes().to_vec()).map_err(|error| broken(error.to_string()))
}
