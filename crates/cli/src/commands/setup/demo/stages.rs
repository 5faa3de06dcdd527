//! Moves the demo cluster through its sessions, with the calls that operators would make.
//!
//! Authenticator apps use the real time, so the clock cannot jump. Each step instead closes the open
//! session, and sets a timetable in which the next one starts now.

use std::time::Duration;

use client::{Pool, Timeouts, rpc};
use domain::access::approval::Act;
use domain::schedule::session;
use domain::sso::application::Settings;
use jiff::tz::{Offset, TimeZone};
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    Answer, ApprovePlanRequest, CloseSessionRequest, MustRepeatAnswer, OpenSessionRequest, PlanAct,
    PlanStage, PreviewRolloverRequest, RegisterApplicationRequest, RollOverRequest, Session,
    SessionEntry, SetTimetableRequest,
};
use server::convert::application::to_message;
use tokio::sync::{mpsc, oneshot};

use super::cluster::{PRIMARY, SECONDARY};
use super::recorder::Recorder;
use crate::exit::Failure;
use crate::import::Rows;
use crate::poll::Poller;
use crate::profile::Profile;
use drill::scenario::{self, Clock, Connections, StepError};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The demo's stages, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Primary,
    Secondary,
    NextDay,
}

/// The sessions that have been opened so far, oldest first.
pub(super) struct Progress(Vec<Session>);

impl Progress {
    pub(super) fn stage(&self) -> Stage {
        if self.branch().is_some() {
            Stage::Secondary
        } else if self.rounds() > 0 {
            Stage::NextDay
        } else {
            Stage::Primary
        }
    }

    /// Identifies this position, so that a button in a stale tab does not skip a step.
    pub(super) fn position(&self) -> String {
        format!("{:?}-{}", self.stage(), self.rounds())
    }

    /// The id of the latest session at the secondary, once its branch has started.
    pub(super) fn latest_branch(&self) -> Option<&str> {
        let id = format!("secondary-{}", self.rounds());
        let latest = self.0.iter().find(|session| session.session == id)?;
        (latest.stage() != PlanStage::Opening).then_some(latest.session.as_str())
    }

    fn rounds(&self) -> usize {
        self.0
            .iter()
            .filter(|session| session.centre == SECONDARY)
            .count()
    }

    fn branch(&self) -> Option<&Session> {
        self.0.iter().find(|session| {
            session.centre == SECONDARY
                && !matches!(
                    session.stage(),
                    PlanStage::RolledOver | PlanStage::Abandoned
                )
        })
    }
}

/// A press of the button that ends a stage.
pub(super) struct AdvanceRequest {
    /// The position that the page showed.
    pub(super) position: String,
    pub(super) reply: oneshot::Sender<Result<(), Failure>>,
}

/// Acts as both operators of the demo cluster.
pub(super) struct DemoOperators {
    connections: Connections,
    nodes: Pool,
    clock: Clock,
}

impl DemoOperators {
    pub(super) fn connect(profile: &Profile) -> Result<Self, Failure> {
        let connections = Connections::from_profile(profile)?;
        let endpoints = connections.operator(None)?.to_vec();
        Ok(Self {
            nodes: scenario::pool(&endpoints),
            clock: Clock::new(endpoints),
            connections,
        })
    }

    /// Imports the sample people, registers the application, and opens the first session. Returns
    /// the client's secret.
    pub(super) async fn begin(
        &self,
        people: Rows,
        application: &Settings,
    ) -> Result<String, Failure> {
        self.schedule("primary-1", PRIMARY, "connectivity-test")
            .await?;
        let open = async {
            Box::pin(scenario::import_rows(
                &self.connections,
                &self.clock,
                None,
                people,
            ))
            .await?;
            self.wait_until_serving("primary-1", PRIMARY).await
        };
        // Concurrently, because the first client waits for a new RSA key.
        let ((), secret) = tokio::try_join!(open, Box::pin(self.register(application)))?;
        Ok(secret)
    }

    async fn register(&self, settings: &Settings) -> Result<String, Failure> {
        let act = Act::Application(Box::new(settings.clone()), false);
        // A retry would generate the key again, or lose the secret.
        let timeouts = Timeouts {
            call: 2 * SETTLE_TIMEOUT,
            attempt: 2 * SETTLE_TIMEOUT,
            pause: POLL_INTERVAL,
        };
        let mut secret = String::new();
        for number in 1..=2 {
            let message = RegisterApplicationRequest {
                approval: Some(self.connections.sign(number, &act).await?),
                request_id: self.clock.request_id(),
                settings: Some(to_message(settings)),
                reason: "demo".to_owned(),
                ..RegisterApplicationRequest::default()
            };
            let nodes =
                scenario::pool(self.connections.operator_number(number)?).with_timeouts(timeouts);
            let response = settled(|| {
                nodes.send(
                    message.clone(),
                    rpc!(ApplicationServiceClient::register_application),
                )
            });
            secret = response.await?.client_secret;
        }
        Ok(secret)
    }

    pub(super) async fn progress(&self) -> Result<Progress, Failure> {
        let entries = self.sessions(PRIMARY).await?.into_iter();
        let sessions = entries.filter_map(|entry| entry.session);
        Ok(Progress(
            sessions
                .filter(|session| session.stage() != PlanStage::Unspecified)
                .collect(),
        ))
    }

    pub(super) fn nodes(&self) -> &Pool {
        &self.nodes
    }

    /// Handles the requests one at a time. A step finishes even if its browser disconnects.
    pub(super) async fn advance_on_request(
        &self,
        mut requests: mpsc::Receiver<AdvanceRequest>,
        mut recorder: Recorder,
    ) {
        while let Some(request) = requests.recv().await {
            let result = Box::pin(self.advance(&request.position, &mut recorder)).await;
            let _browser_gone = request.reply.send(result);
        }
    }

    /// Takes the next step, unless the demo has already left `position`.
    async fn advance(&self, position: &str, recorder: &mut Recorder) -> Result<(), Failure> {
        let progress = self.progress().await?;
        if progress.position() != position {
            return Ok(());
        }
        for session in &progress.0 {
            if matches!(session.stage(), PlanStage::Open | PlanStage::Opening) {
                self.close(session).await?;
            }
        }
        if let Some(branch) = progress.branch() {
            let is_closed = |session: Session| session.stage() == PlanStage::Closed;
            self.wait_for(&branch.session, PRIMARY, is_closed).await?;
            recorder.after_closing(&branch.session).await;
            self.roll_over(&branch.session).await?;
            // The report describes the timetable, so it comes before the next one is set.
            recorder.after_rollover(&branch.session).await;
            let id = format!("business-{}", progress.rounds());
            self.schedule(&id, PRIMARY, "business").await?;
            self.wait_until_serving(&id, PRIMARY).await
        } else {
            let id = format!("secondary-{}", progress.rounds() + 1);
            recorder.begin()?;
            self.schedule(&id, SECONDARY, "connectivity-test").await?;
            self.open_branch(&id).await?;
            recorder.after_opening(&id).await;
            self.wait_until_serving(&id, SECONDARY).await
        }
    }

    async fn schedule(&self, id: &str, centre: &str, purpose: &str) -> Result<(), Failure> {
        let local = || jiff::Timestamp::now().to_zoned(hong_kong()).datetime();
        // No session can include a day's last minute, and opening one takes a moment.
        let mut poller = Poller::new(Duration::from_secs(90), POLL_INTERVAL);
        while poller.tick().await && local().time() >= jiff::civil::time(23, 58, 45, 0) {}
        let message = SetTimetableRequest {
            request_id: self.clock.request_id(),
            timetable_toml: timetable(local(), id, centre, purpose),
            ..SetTimetableRequest::default()
        };
        let nodes = self.nodes.in_centre(PRIMARY);
        settled(|| nodes.send(message.clone(), rpc!(CalendarServiceClient::set_timetable))).await?;
        Ok(())
    }

    async fn open_branch(&self, id: &str) -> Result<(), Failure> {
        let entry = self.entry(id, PRIMARY).await?.unwrap_or_default();
        let (Ok(session), Ok(digest)) = (id.parse(), entry.plan_digest.parse()) else {
            return Err(Failure::internal(format!(
                "the cluster has no plan for {id}"
            )));
        };
        let act = Act::Session(session::Act::Open(session), digest);
        let approved = entry.approvers.len();
        for number in approved + 1..=2 {
            let message = ApprovePlanRequest {
                approval: Some(self.connections.sign(number, &act).await?),
                request_id: self.clock.request_id(),
                session: id.to_owned(),
                act: PlanAct::Open.into(),
                plan_digest: entry.plan_digest.clone(),
                validate_only: false,
            };
            let nodes = scenario::pool(self.connections.operator_number(number)?);
            settled(|| nodes.send(message.clone(), rpc!(SessionServiceClient::approve_plan)))
                .await?;
        }
        let nodes = self.nodes.in_centre(PRIMARY);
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

    async fn close(&self, session: &Session) -> Result<(), Failure> {
        let message = CloseSessionRequest {
            request_id: self.clock.request_id(),
            session: session.session.clone(),
            validate_only: false,
        };
        let nodes = self.nodes.in_centre(&session.centre);
        match Box::pin(nodes.send(message, rpc!(SessionServiceClient::close_session))).await {
            Err(error)
                if !error
                    .reason()
                    .is_some_and(|reason| reason.starts_with("ALREADY_")) =>
            {
                Err(StepError::from(error).into())
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Repeats every must-repeat item, which is the safe answer.
    async fn roll_over(&self, id: &str) -> Result<(), Failure> {
        let nodes = self.nodes.in_centre(PRIMARY);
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

    async fn wait_until_serving(&self, id: &str, centre: &str) -> Result<(), Failure> {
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

    async fn sessions(&self, centre: &str) -> Result<Vec<SessionEntry>, Failure> {
        let nodes = self.nodes.in_centre(centre);
        settled(|| scenario::sessions(&nodes)).await
    }
}

/// Repeats a call while it is rejected only because a node has not caught up yet.
async fn settled<T, E, F>(call: impl Fn() -> F) -> Result<T, Failure>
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

/// The zone of the demo's timetable.
pub(super) fn hong_kong() -> TimeZone {
    TimeZone::fixed(Offset::constant(8))
}

/// One session for the rest of today. In a connectivity test, a user's login ends at "Function not
/// available". The weekly rule keeps a demo usable after midnight.
fn timetable(now: jiff::civil::DateTime, id: &str, centre: &str, purpose: &str) -> String {
    format!(
        r#"[[weekly]]
id = "day"
weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]
opens = "00:00"
closes = "23:59"

[[day]]
date = {date}
title = "Demo"
business = false

[[day.session]]
id = "{id}"
centre = "{centre}"
opens = "{opens}"
closes = "23:59"
purpose = "{purpose}"
"#,
        date = now.date(),
        opens = now.strftime("%H:%M"),
    )
}
