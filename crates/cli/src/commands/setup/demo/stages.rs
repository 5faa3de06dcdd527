//! Moves the demo cluster through its sessions, with the calls that operators would make.
//!
//! Authenticator apps use the real time, so the clock cannot jump. Each step instead closes the open
//! session, and sets a timetable in which the next one starts now.

use std::time::Duration;

use client::{Pool, Timeouts};
use domain::access::approval::Act;
use domain::sso::application::Settings;
use jiff::tz::{Offset, TimeZone};
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::{PlanStage, RegisterApplicationRequest, Session};
use server::convert::application::to_message;
use tokio::sync::{mpsc, oneshot};

use super::cluster::{PRIMARY, SECONDARY};
use super::operators::{Operators, POLL_INTERVAL, SETTLE_TIMEOUT, settled};
use super::recorder::Recorder;
use crate::exit::Failure;
use crate::poll::Poller;
use crate::profile::Profile;
use import_files::Rows;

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

/// Takes the demo from one stage to the next.
pub(super) struct DemoOperators(Operators);

impl DemoOperators {
    pub(super) fn connect(profile: &Profile) -> Result<Self, Failure> {
        Operators::connect(profile).map(Self)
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
            self.0.import(people).await?;
            self.0.wait_until_serving("primary-1", PRIMARY).await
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
                approval: Some(self.0.sign(number, &act).await?),
                request_id: self.0.clock.request_id(),
                settings: Some(to_message(settings)),
                reason: "demo".to_owned(),
                ..RegisterApplicationRequest::default()
            };
            let nodes = self.0.at_primary(number)?.with_timeouts(timeouts);
            let response = settled(|| {
                nodes.send(message.clone(), |channel, mut request| {
                    let rules = domain::state::RULES_VERSION.into();
                    request.metadata_mut().insert(proto::header::RULES, rules);
                    ApplicationServiceClient::new(channel).register_application(request)
                })
            });
            secret = response.await?.client_secret;
        }
        Ok(secret)
    }

    pub(super) async fn progress(&self) -> Result<Progress, Failure> {
        let entries = self.0.sessions(PRIMARY).await?.into_iter();
        let sessions = entries.filter_map(|entry| entry.session);
        Ok(Progress(
            sessions
                .filter(|session| session.stage() != PlanStage::Unspecified)
                .collect(),
        ))
    }

    pub(super) fn nodes(&self) -> &Pool {
        &self.0.nodes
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
                self.0.close(session).await?;
            }
        }
        if let Some(branch) = progress.branch() {
            self.0.wait_until_closed(&branch.session).await?;
            recorder.after_closing(&branch.session).await;
            self.0.roll_over(&branch.session).await?;
            // The report describes the timetable, so it comes before the next one is set.
            recorder.after_rollover(&branch.session).await;
            let id = format!("business-{}", progress.rounds());
            self.schedule(&id, PRIMARY, "business").await?;
            self.0.wait_until_serving(&id, PRIMARY).await
        } else {
            let id = format!("secondary-{}", progress.rounds() + 1);
            recorder.begin()?;
            self.schedule(&id, SECONDARY, "connectivity-test").await?;
            self.0.open_branch(&id).await?;
            recorder.after_opening(&id).await;
            self.0.wait_until_serving(&id, SECONDARY).await
        }
    }

    async fn schedule(&self, id: &str, centre: &str, purpose: &str) -> Result<(), Failure> {
        let local = || {
            jiff::Timestamp::now()
                .to_zoned_datetime(hong_kong())
                .datetime()
        };
        // No session can include a day's last minute, and opening one takes a moment.
        let mut poller = Poller::new(Duration::from_secs(90), POLL_INTERVAL);
        while poller.tick().await && local().time() >= jiff::civil::time(23, 58, 45, 0) {}
        let timetable = timetable(local(), id, centre, purpose);
        self.0.set_timetable(timetable).await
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
