//! Acts as both operators of a throwaway cluster, for `demo --serve` and `dev`.

use std::time::Duration;

use client::{Endpoint, Pool, rpc};
use domain::access::approval::Act;
use domain::schedule::session;
use proto::ErrorReason;
use proto::admin::v1::ImportAccountsResponse;
use proto::approval::v1::Approval;
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    Answer, ApprovePlanRequest, CloseSessionRequest, GetStatusRequest, MustRepeatAnswer,
    OpenSessionRequest, PlanAct, PlanStage, PreviewRolloverRequest, RollOverRequest, Session,
    SessionEntry, SetTimetableRequest, WitnessGrant,
};

use super::cluster::PRIMARY;
use crate::exit::Failure;
use crate::poll::Poller;
use crate::profile::Profile;
use drill::scenario::{self, Clock, Connections, StepError};
use import_files::Rows;

pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The connections and keys of both operators.
pub(crate) struct Operators {
    pub(crate) connections: Connections,
    /// The first operator's connections to all nodes.
    pub(crate) nodes: Pool,
    pub(crate) clock: Clock,
    /// The centre that takes the calls for the main line.
    pub(crate) primary: String,
}

impl Operators {
    pub(crate) fn connect(profile: &Profile) -> Result<Self, Failure> {
        let connections = Connections::from_profile(profile)?;
        let endpoints = connections.operator(None)?.to_vec();
        Ok(Self {
            nodes: scenario::pool(&endpoints),
            clock: Clock::new(endpoints),
            connections,
            primary: PRIMARY.to_owned(),
        })
    }

    /// Returns the connections of an operator, counted from 1, to the primary.
    pub(crate) fn at_primary(&self, number: usize) -> Result<Pool, Failure> {
        let all = scenario::pool(self.connections.operator_number(number)?);
        Ok(all.in_centre(&self.primary))
    }

    /// Signs at the primary's position. A former primary would report an old epoch.
    pub(crate) async fn sign(&self, number: usize, act: &Act) -> Result<Approval, StepError> {
        let position = scenario::seen(self.at_primary(number)?.endpoints()).await?;
        Ok(self.connections.pen(number)?.sign(act, &position)?)
    }

    /// Approves and imports rows that fit into one log entry.
    pub(crate) async fn import(&self, rows: Rows) -> Result<ImportAccountsResponse, Failure> {
        let import = scenario::import_rows(&self.connections, &self.clock, None, rows);
        Ok(Box::pin(import).await?)
    }

    pub(crate) async fn set_timetable(&self, timetable_toml: String) -> Result<(), Failure> {
        let message = SetTimetableRequest {
            request_id: self.clock.request_id(),
            timetable_toml,
            ..SetTimetableRequest::default()
        };
        let nodes = self.nodes.in_centre(&self.primary);
        settled(|| nodes.send(message.clone(), rpc!(CalendarServiceClient::set_timetable))).await?;
        Ok(())
    }

    pub(crate) async fn open_branch(&self, id: &str) -> Result<(), Failure> {
        let entry = self.entry(id, &self.primary).await?.unwrap_or_default();
        let (Ok(session), Ok(digest)) = (id.parse(), entry.plan_digest.parse()) else {
            return Err(Failure::internal(format!(
                "the cluster has no plan for {id}"
            )));
        };
        let act = Act::Session(session::Act::Open(session), digest);
        let approved = entry.approvers.len();
        for number in approved + 1..=2 {
            let message = ApprovePlanRequest {
                approval: Some(self.sign(number, &act).await?),
                request_id: self.clock.request_id(),
                session: id.to_owned(),
                act: PlanAct::Open.into(),
                plan_digest: entry.plan_digest.clone(),
                validate_only: false,
            };
            let nodes = self.at_primary(number)?;
            settled(|| nodes.send(message.clone(), rpc!(SessionServiceClient::approve_plan)))
                .await?;
        }
        let nodes = self.nodes.in_centre(&self.primary);
        settled(|| {
            let message = OpenSessionRequest {
                request_id: self.clock.request_id(),
                session: id.to_owned(),
                validate_only: false,
            };
            nodes.send(message, rpc!(SessionServiceClient::open_session))
        })
        .await?;
        Ok(())
    }

    pub(crate) async fn close(&self, session: &Session) -> Result<(), Failure> {
        let message = CloseSessionRequest {
            request_id: self.clock.request_id(),
            session: session.session.clone(),
            validate_only: false,
        };
        let nodes = self.nodes.in_centre(&session.centre);
        match Box::pin(nodes.send(message, rpc!(SessionServiceClient::close_session))).await {
            Err(error) if !error.is(ErrorReason::AlreadySo) => Err(StepError::from(error).into()),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Repeats every must-repeat item, which is the safe answer.
    pub(crate) async fn roll_over(&self, id: &str) -> Result<(), Failure> {
        let nodes = self.nodes.in_centre(&self.primary);
        let message = PreviewRolloverRequest {
            session: id.to_owned(),
            ..PreviewRolloverRequest::default()
        };
        let preview = settled(|| {
            nodes.send(
                message.clone(),
                rpc!(SessionServiceClient::preview_rollover),
            )
        })
        .await?;
        let answers = preview
            .must_repeat
            .into_iter()
            .map(|item| MustRepeatAnswer {
                item: item.item,
                answer: Answer::Repeat.into(),
                reason: String::new(),
            });
        let answers: Vec<_> = answers.collect();
        settled(|| {
            let message = RollOverRequest {
                request_id: self.clock.request_id(),
                session: id.to_owned(),
                answers: answers.clone(),
                ..RollOverRequest::default()
            };
            nodes.send(message, rpc!(SessionServiceClient::roll_over))
        })
        .await?;
        Ok(())
    }

    /// Polls a session until it meets the condition. Returns false after the time limit.
    async fn wait_for(
        &self,
        id: &str,
        centre: &str,
        condition: fn(Session) -> bool,
    ) -> Result<bool, Failure> {
        let mut poller = Poller::new(SETTLE_TIMEOUT, POLL_INTERVAL);
        while poller.tick().await {
            let entry = self.entry(id, centre).await?;
            if entry.and_then(|entry| entry.session).is_some_and(condition) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until the main line knows that the session has closed.
    pub(crate) async fn wait_until_closed(&self, id: &str) -> Result<(), Failure> {
        let is_closed = |session: Session| session.stage() == PlanStage::Closed;
        self.wait_for(id, &self.primary, is_closed).await.map(drop)
    }

    pub(crate) async fn wait_until_serving(&self, id: &str, centre: &str) -> Result<(), Failure> {
        if self.wait_for(id, centre, |session| session.serving).await? {
            return Ok(());
        }
        let seconds = SETTLE_TIMEOUT.as_secs();
        Err(Failure::internal(format!(
            "session {id} did not open within {seconds} s"
        )))
    }

    async fn entry(&self, id: &str, centre: &str) -> Result<Option<SessionEntry>, Failure> {
        Ok(scenario::find_session(self.sessions(centre).await?, id))
    }

    pub(crate) async fn sessions(&self, centre: &str) -> Result<Vec<SessionEntry>, Failure> {
        let nodes = self.nodes.in_centre(centre);
        settled(|| scenario::sessions(&nodes)).await
    }
}

/// Repeats a call while it is rejected only because a node has not caught up yet.
pub(crate) async fn settled<T, E, F>(call: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, E>>,
    E: Into<StepError>,
{
    let mut poller = Poller::new(SETTLE_TIMEOUT, POLL_INTERVAL);
    loop {
        let error: StepError = match Box::pin(call()).await {
            Ok(response) => return Ok(response),
            Err(error) => error.into(),
        };
        if !error.is_settling() || !poller.tick().await {
            return Err(error.into());
        }
    }
}

/// Checks that a node of the secondary would support an automatic promotion.
pub(crate) async fn check_ready(node: &Endpoint) -> Result<(), StepError> {
    let node = scenario::pool(std::slice::from_ref(node));
    let get = rpc!(ClusterServiceClient::get_status);
    let status = node.send(GetStatusRequest::default(), get).await?;
    let witness = status.witness.unwrap_or_default();
    if witness.grant() == WitnessGrant::None
        && status.promoted_centre.is_empty()
        && witness.automatic_blocker.is_empty()
    {
        return Ok(());
    }
    Err(Failure::internal(status.summary).into())
}

/// Repeats `attempt` until it succeeds or its time is up.
pub(crate) async fn retry<T, E, F>(awaited: &str, attempt: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, E>>,
    E: Into<Failure>,
{
    let (mut poller, mut cause) = (Poller::new(SETTLE_TIMEOUT, POLL_INTERVAL), String::new());
    while poller.tick().await {
        match Box::pin(attempt()).await {
            Ok(value) => return Ok(value),
            Err(error) => cause = Into::<Failure>::into(error).what,
        }
    }
    let problem = format!("timed out waiting for {awaited}: {cause}");
    Err(Failure::internal(problem))
}
