//! Where a load is offered, and the people who are made for it: a firm of their own, whose users
//! set up an app each. They stay when the run is over, as everything does that is committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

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
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};
use proto::operator::v1::GetStatusRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

use crate::drill::{Clock, Door, Mailbox, Stage, at, call, request};
use crate::exit::{Exit, Failure};
use crate::import::{ROWS_MAX, Rows};
use crate::profile::Profile;
use crate::render::Output;
use crate::render::refusal;

/// The password of everybody's card, with which an app is set up.
const CARD: &str = "buoys along the fairway";
/// Everybody's password beside the app.
pub(super) const PASSWORD: &str = "lanterns on the breakwater";
/// How many set up their apps at once.
const AT_ONCE: usize = 16;
/// How long a mail may take.
const MAIL_DEADLINE: Duration = Duration::from_secs(10);
/// How often the mailbox is looked into meanwhile.
const MAIL_LOOK: Duration = Duration::from_millis(20);
/// How long a code of an app lasts.
const STEP_MS: u64 = 30_000;

/// A stable word for why a call failed.
pub(super) fn why(status: &Status) -> String {
    refusal::reason(status).unwrap_or_else(|| format!("{:?}", status.code()))
}

/// The address that a client's people have: of the network that is set apart for measuring (RFC
/// 2544).
pub(super) fn address(number: usize) -> String {
    format!("198.18.{}.{}", number / 250 % 250, number % 250 + 1)
}

/// Somebody with an app.
pub(super) struct Person {
    pub(super) user_id: String,
    seed: Seed,
    /// The step of the last code that was shown to the service.
    used: u64,
}

impl Person {
    /// The code that the app shows now.
    pub(super) fn code(&self) -> Result<String, String> {
        let parameters = credential::otp::totp::Parameters::default();
        let code = credential::otp::totp::code(&self.seed, parameters, self.used);
        let code = code.map_err(|_| "NO_CODE".to_owned())?;
        Ok(code.text().to_owned())
    }
}

/// The mail of all people, which comes to a few folders.
struct Post {
    mailbox: Mailbox,
    codes: BTreeMap<(String, String), String>,
}

/// A cluster that serves, with every identity of its profile, and a firm that is made for the run.
pub struct Crowd {
    pub(super) clock: Clock,
    stage: Stage,
    centre: CentreName,
    nodes: Vec<u64>,
    front: Vec<Door>,
    firm: String,
    post: Mutex<Post>,
    people: Mutex<VecDeque<Person>>,
    entered: AtomicUsize,
}

impl Crowd {
    /// Looks at the cluster, and names the firm; nobody is there yet. Of the centre that serves these
    /// nodes are asked, or all where none is named.
    ///
    /// # Errors
    /// If the profile lacks an identity, no node answers, no centre serves, or none of these nodes.
    pub async fn of(profile: &Profile, nodes: &[u64]) -> Result<Self, Failure> {
        let stage = Stage::dial(profile)?;
        let operators = stage.operator(None)?;
        let clock = Clock::new(operators.to_vec());
        let now = clock.now().await?;
        let status = call(operators, |channel| async move {
            ClusterServiceClient::new(channel)
                .get_status(request(GetStatusRequest {}))
                .await
        });
        let status = status
            .await
            .map_err(|status| refusal::failure(&status, refusal::Asked::Read))?;
        let serving = status.centres.iter().find(|centre| centre.serving);
        let centre = serving.and_then(|centre| CentreName::parse(&centre.centre).ok());
        let centre = centre.ok_or_else(|| {
            Failure::new(Exit::Refused, "no session is open: nobody could log in")
                .next("tidemark calendar show")
        })?;
        let front = among(stage.front(&centre), nodes);
        if front.is_empty() {
            return Err(
                Failure::usage("none of these nodes is of the centre that serves")
                    .next("tidemark status --nodes"),
            );
        }
        Ok(Self {
            front,
            nodes: nodes.to_vec(),
            clock,
            stage,
            centre,
            // Another one each second.
            firm: format!("B{:08}", now.0 / 1_000 % 100_000_000),
            post: Mutex::new(Post {
                mailbox: Mailbox::open(profile),
                codes: BTreeMap::new(),
            }),
            people: Mutex::default(),
            entered: AtomicUsize::new(0),
        })
    }

    /// The firm's id.
    #[must_use]
    pub fn firm(&self) -> &str {
        &self.firm
    }

    /// The connection of a client as the front end.
    pub(super) fn front(&self, client: usize) -> Result<Channel, String> {
        nth(&self.front, client)
    }

    /// The connections as the back end, at the centre that serves.
    pub(super) fn back(&self) -> Vec<Door> {
        among(at(self.stage.back(), &self.centre), &self.nodes)
    }

    /// The same as the first operator.
    pub(super) fn operators(&self) -> Result<Vec<Door>, Failure> {
        let doors = at(self.stage.operator(None)?, &self.centre);
        Ok(among(doors, &self.nodes))
    }

    /// Enters so many accounts of a class into the firm; their ids.
    pub(super) async fn enter(
        &self,
        class: AccountClass,
        count: usize,
    ) -> Result<Vec<String>, Failure> {
        let verifier = verifier()?;
        let first = self.entered.fetch_add(count, Ordering::Relaxed);
        let ids: Vec<String> = (first..first + count)
            .map(|number| format!("{}U{number:06}", self.firm))
            .collect();
        let firm = ParticipantRow {
            line: 1,
            participant_id: self.firm.clone(),
            title: "Made by tidemark bench".to_owned(),
        };
        // The firm takes a place in each part.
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
            };
            let rows = Rows {
                participants: vec![firm.clone()],
                accounts: (1..).zip(part).map(row).collect(),
            };
            let imported = self.stage.import(&self.clock, None, rows).await;
            let imported = imported.map_err(Failure::from)?;
            if let Some(problem) = imported.problems.first() {
                return Err(Failure::internal(format!(
                    "the firm cannot be entered: {}",
                    problem.text
                )));
            }
        }
        Ok(ids)
    }

    /// Has so many people enter and set up their apps.
    ///
    /// # Errors
    /// The first refusal.
    pub async fn gather(&self, count: usize, output: Output) -> Result<(), Failure> {
        let ids = self.enter(AccountClass::User, count).await?;
        let mut coming = stream::iter(ids.into_iter().enumerate())
            .map(|(number, id)| self.initiate(number, id))
            .buffer_unordered(AT_ONCE);
        let failed = |why: String| Failure::pre_check(format!("an app cannot be set up: {why}"));
        let mut there = 0;
        while let Some(person) = coming.try_next().await.map_err(failed)? {
            self.people.lock().await.push_back(person);
            there += 1;
            if there % 100 == 0 || there == count {
                output.talk(&format!("{there} of {count} people have set up an app"));
            }
        }
        Ok(())
    }

    /// Sets up an app and a password, with the mailed code and the card's password.
    pub(super) async fn initiate(&self, number: usize, user_id: String) -> Result<Person, String> {
        let mut node = AuthServiceClient::new(self.front(number)?);
        let asked = RequestActivationRequest {
            request_id: self.clock.request_id(),
            user_id: user_id.clone(),
            portal: Portal::Ccms.into(),
            client_address: address(number),
        };
        let asked = node.request_activation(request(asked)).await;
        asked.map_err(|status| why(&status))?;
        let code = self.mailed(&user_id, "activation-code").await?;
        let begin = BeginInitiationRequest {
            request_id: self.clock.request_id(),
            user_id: user_id.clone(),
            portal: Portal::Ccms.into(),
            activation_code: code,
            proof: Some(Proof::CardPassword(CARD.to_owned())),
            channel: OtpKind::Authenticator.into(),
            client_address: address(number),
        };
        let begun = node.begin_initiation(request(begin)).await;
        let begun = begun.map_err(|status| why(&status))?.into_inner();
        let secret = begun.authenticator.map(|app| app.secret_base32);
        let seed = Seed::parse(&secret.unwrap_or_default()).map_err(|_| "NO_SEED".to_owned())?;
        let person = Person {
            user_id,
            seed,
            used: totp::step(self.clock.here()),
        };
        let confirm = ConfirmInitiationRequest {
            request_id: self.clock.request_id(),
            initiation_id: begun.initiation_id,
            code: person.code()?,
            new_password: PASSWORD.to_owned(),
            client_address: address(number),
        };
        let confirmed = node.confirm_initiation(request(confirm)).await;
        confirmed.map_err(|status| why(&status))?;
        Ok(person)
    }

    async fn mailed(&self, user_id: &str, kind: &str) -> Result<String, String> {
        let deadline = Instant::now() + MAIL_DEADLINE;
        let wanted = (email(user_id), kind.to_owned());
        while Instant::now() < deadline {
            {
                let mut post = self.post.lock().await;
                let came = post.mailbox.codes();
                post.codes.extend(came);
                if let Some(code) = post.codes.remove(&wanted) {
                    return Ok(code);
                }
            }
            tokio::time::sleep(MAIL_LOOK).await;
        }
        Err("NO_MAIL".to_owned())
    }

    /// Whoever has waited longest, with a code that was not used yet. Where everybody's was, the
    /// next one is waited for; a simulated clock is moved there.
    pub(super) async fn next(&self) -> Result<Person, String> {
        let mut people = self.people.lock().await;
        let mut person = people.pop_front().ok_or("NOBODY_FREE")?;
        let fresh = UnixMs((person.used + 1).saturating_mul(STEP_MS));
        if self.clock.here() < fresh {
            let waited = self.clock.until(fresh).await;
            waited.map_err(|_| "NO_CLOCK".to_owned())?;
        }
        person.used = totp::step(self.clock.here());
        Ok(person)
    }

    /// Somebody is free again.
    pub(super) async fn back_to_the_queue(&self, person: Person) {
        self.people.lock().await.push_back(person);
    }
}

/// The doors of these nodes, or all where none is named.
fn among(mut doors: Vec<Door>, nodes: &[u64]) -> Vec<Door> {
    let is_named = |door: &Door| {
        nodes
            .iter()
            .any(|id| crate::operator::slot(*id) == door.node)
    };
    doors.retain(|door| nodes.is_empty() || is_named(door));
    doors
}

/// The channel of a client among some doors.
pub(super) fn nth(doors: &[Door], client: usize) -> Result<Channel, String> {
    let at = client.checked_rem(doors.len()).unwrap_or(0);
    let door = doors.get(at).ok_or("NO_NODE")?;
    Ok(door.channel.clone())
}

fn email(user_id: &str) -> String {
    format!("{}@bench.example", user_id.to_lowercase())
}

/// A verifier of the card's password that costs next to nothing to make; checking it costs what
/// every check does.
fn verifier() -> Result<String, Failure> {
    let broken = |why: String| Failure::internal(format!("no verifier can be made: {why}"));
    let params = Params::new(8, 1, 1).map_err(|error| broken(error.to_string()))?;
    let mut memory = Memory::new(params).map_err(|error| broken(error.to_string()))?;
    let password = Password::parse(CARD).map_err(|error| broken(error.to_string()))?;
    let made = hash(&password, params, &SystemEntropy::default(), &mut memory);
    let made = made.map_err(|error| broken(error.to_string()))?;
    String::from_utf8(made.as_bytes().to_vec()).map_err(|error| broken(error.to_string()))
}
