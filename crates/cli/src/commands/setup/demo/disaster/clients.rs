//! The clients of the disaster demo. They use only the gRPC API, and keep their own record.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use client::{Pool, rpc};
use credential::pki::software_card::SoftwareCard;
use drill::scenario::{self, Clock, Connections, Drill, StepError};
use evidence::Proof;
use proto::ErrorReason;
use proto::admin::v1::{self as admin, participant_service_client::ParticipantServiceClient};
use proto::auth::v1::{self as auth, auth_service_client::AuthServiceClient};
use proto::token::v1::{IntrospectTokenRequest, token_service_client::TokenServiceClient};
use tokio::time::{Instant, sleep};

use crate::bootstrap::Plan;
use crate::commands::setup::demo::cluster::{PRIMARY, SECONDARY};
use crate::commands::setup::demo::operators::{self, check_ready};
use crate::commands::setup::demo::people::{self, CARDS_FOLDER, SamplePerson};
use crate::exit::Failure;
use crate::profile::Profile;

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two calls of one client.
const PAUSE: Duration = Duration::from_millis(100);
const ADDRESS: &str = "192.0.2.10";

/// A participant's resource name, and when its creation was acknowledged.
type AcknowledgedWrite = (String, Instant);

pub(super) struct Clients {
    profile: Profile,
    clock: Clock,
    front: Pool,
    back: Pool,
    operator: Pool,
    /// The check of each token that the primary issued.
    tokens: Vec<IntrospectTokenRequest>,
    /// The person who logs in only after the disaster.
    latecomer: SamplePerson,
}

impl Clients {
    /// Imports the sample people, and logs all users but one in at the primary.
    pub(super) async fn log_in(
        plan: &Plan,
        folder: &Path,
        drill: &Drill,
        file: &Path,
    ) -> Result<Self, Failure> {
        let profile = Profile::read(&folder.join("profile.toml"))?;
        let (all, rows) = (
            Connections::from_profile(&profile)?,
            people::accounts(drill, file)?,
        );
        let mut users = people::issue_cards(drill, &rows, &profile)?;
        users.retain(|person| !person.administrator);
        let centres = plan.secondary.iter().chain([&plan.primary]);
        let mut clients = Self {
            profile,
            clock: Clock::new(all.operator(None)?.to_vec()),
            front: Pool::new(centres.flat_map(|centre| all.front(centre))),
            back: Pool::new(all.back().to_vec()),
            operator: Pool::new(all.operator(None)?.to_vec()),
            tokens: Vec::new(),
            latecomer: users.pop().ok_or(Failure::internal("no sample user"))?,
        };
        clients.wait_until_ready(SECONDARY).await?;
        Box::pin(scenario::import_rows(&all, &clients.clock, None, rows)).await?;
        for user in &users {
            let token = retry("a login", || clients.card_login(user, PRIMARY)).await?;
            clients.tokens.push(token);
        }
        Ok(clients)
    }

    /// Waits until every node of the centre would support an automatic promotion.
    pub(super) async fn wait_until_ready(&self, centre: &str) -> Result<(), Failure> {
        let secondary = self.operator.in_centre(centre);
        for node in secondary.endpoints() {
            retry("the cluster and its witness", || check_ready(node)).await?;
        }
        Ok(())
    }

    pub(super) async fn log_in_at(&self, centre: &str) -> Result<(), Failure> {
        let attempt = || self.card_login(&self.latecomer, centre);
        retry("a login at the secondary", attempt).await.map(drop)
    }

    /// Logs in, and returns the request that checks the new token.
    async fn card_login(
        &self,
        person: &SamplePerson,
        centre: &str,
    ) -> Result<IntrospectTokenRequest, StepError> {
        let front = scenario::pool(self.front.in_centre(centre).endpoints());
        let message = auth::BeginLoginRequest {
            request_id: self.clock.request_id(),
            user_id: person.user_id.clone(),
            option: "ccms-smartcard-online-and-reports".to_owned(),
            password: person.card_password.clone(),
            client_address: ADDRESS.to_owned(),
        };
        let begin = rpc!(AuthServiceClient::begin_login);
        let begun = front.send(message, begin).await?;
        let challenge = scenario::read_challenge(&begun.card_challenge.unwrap_or_default())?;
        let path = Path::new(CARDS_FOLDER).join(format!("{}.pem", person.user_id));
        let unusable = |error| Failure::internal(format!("cannot use the sample card: {error}"));
        let card = SoftwareCard::from_pem(&self.profile.text(&path)?).map_err(unusable)?;
        let message = auth::VerifyFactorRequest {
            request_id: self.clock.request_id(),
            login_id: begun.login_id,
            factor: Some(auth::verify_factor_request::Factor::Card(auth::CardProof {
                certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
                signature: card.sign(&challenge).map_err(unusable)?,
            })),
            client_address: ADDRESS.to_owned(),
            user_agent: String::new(),
        };
        let verify = rpc!(AuthServiceClient::verify_factor);
        let login = front.send(message, verify).await?;
        Ok(IntrospectTokenRequest {
            access_token: login.access_token,
            portal: proto::account::v1::Portal::Ccms.into(),
            scope: login.scopes.into_iter().next().unwrap_or_default(),
            ..IntrospectTokenRequest::default()
        })
    }

    /// Creates one participant after another, at whichever centre is the primary.
    pub(super) async fn keep_writing(&self, writes: &mut Vec<AcknowledgedWrite>) -> Infallible {
        let mut number = 0_u32;
        loop {
            number += 1;
            let name = format!("participants/W{number:05}");
            let message = admin::CreateParticipantRequest {
                request_id: self.clock.request_id(),
                participant: Some(admin::Participant {
                    name: name.clone(),
                    title: format!("Firm {number}"),
                    ..admin::Participant::default()
                }),
                validate_only: false,
            };
            let create = rpc!(ParticipantServiceClient::create_participant);
            if self.operator.send(message, create).await.is_ok() {
                writes.push((name, Instant::now()));
            }
            sleep(PAUSE).await;
        }
    }

    /// Checks the tokens in turn, and records for each response whether the token was active.
    pub(super) async fn keep_checking(&self, checks: &mut Vec<bool>) -> Infallible {
        loop {
            for token in &self.tokens {
                checks.extend(is_active(&self.back, token).await.ok());
            }
            sleep(PAUSE).await;
        }
    }

    /// Reads every acknowledged write, after both takeovers.
    pub(super) async fn verify_writes(
        &self,
        writes: &[AcknowledgedWrite],
        killed: Instant,
    ) -> Result<Proof, StepError> {
        let (nodes, mut lost) = (self.operator.in_centre(PRIMARY), 0_usize);
        for (name, _) in writes {
            let message = admin::GetParticipantRequest { name: name.clone() };
            let get = rpc!(ParticipantServiceClient::get_participant);
            match nodes.send(message, get).await {
                Err(error) if error.is(ErrorReason::OtherParticipant) => lost += 1,
                found => drop(found?),
            }
        }
        let (all, before) = (writes.len(), writes.partition_point(|(_, at)| *at < killed));
        let text = format!("{lost} of {all} acknowledged writes lost; {before} predate the kill");
        let holds = before > 0 && lost == 0;
        Ok(Proof::from_check("writes", &text, holds))
    }

    /// Checks every token, after both takeovers.
    pub(super) async fn verify_tokens(&self, checks: &[bool]) -> Result<Proof, StepError> {
        let (nodes, mut ended) = (self.back.in_centre(PRIMARY), 0_usize);
        for token in &self.tokens {
            ended += usize::from(!is_active(&nodes, token).await?);
        }
        let (all, count) = (self.tokens.len(), checks.len());
        let inactive = checks.iter().filter(|is_active| !**is_active).count();
        let text =
            format!("{ended} of {all} tokens ended; inactive in {inactive} of {count} checks");
        let holds = all > 0 && ended + inactive == 0;
        Ok(Proof::from_check("tokens", &text, holds))
    }
}

async fn is_active(nodes: &Pool, token: &IntrospectTokenRequest) -> Result<bool, StepError> {
    let check = nodes.send(token.clone(), rpc!(TokenServiceClient::introspect_token));
    Ok(check.await?.introspection.is_some_and(|found| found.active))
}

/// Like [`operators::retry`], with the way to the logs of the demo's child processes.
pub(super) async fn retry<T, E, F>(awaited: &str, attempt: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, E>>,
    E: Into<Failure>,
{
    let result = operators::retry(awaited, attempt).await;
    result.map_err(|failure| failure.next("to keep the servers' logs, add --data-dir DIR"))
}
