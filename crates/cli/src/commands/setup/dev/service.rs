//! Executes the controls of `dev`, one at a time.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use domain::auth::institution::Institution;
use domain::{State, UnixMs};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::cluster::DevCluster;
use super::codes::{self, Inboxes, MailFilter};
use super::controls::{Control, ControlError};
use super::events::Events;
use super::http::QueuedControl;
use super::registered::Registered;
use super::samples::Samples;
use crate::bootstrap::certificates::{CERTIFICATE_DAYS, utc};
use crate::commands::setup::demo::operators::Operators;
use crate::commands::setup::init;
use crate::exit::Failure;
use crate::poll::Poller;
use crate::profile::Profile;

/// How long one control may take.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest gap between two sessions of the always-open timetable.
const SESSION_CHANGE: Duration = Duration::from_secs(5);
const DAY_MS: u64 = 86_400_000;
/// How far the clock may be ahead of the machine's. The certificates last twice as long.
const AHEAD_DAYS_MAX: u16 = CERTIFICATE_DAYS / 2;

/// The running service.
pub(super) struct DevService {
    cluster: DevCluster,
    profile: Profile,
    operators: Operators,
    samples: Samples,
    inboxes: Inboxes,
    registered: Registered,
    /// False after a failed reset, whose cluster lacks some of `registered`.
    is_filled: bool,
}

impl DevService {
    pub(super) fn new(
        cluster: DevCluster,
        profile: Profile,
        samples: Samples,
    ) -> Result<Self, Failure> {
        Ok(Self {
            cluster,
            operators: Operators::connect(&profile)?,
            profile,
            samples,
            inboxes: Inboxes::default(),
            registered: Registered::default(),
            is_filled: false,
        })
    }

    /// Brings a stopped service to its first state, with what the team had registered. Returns a
    /// warning for each registration that is lost.
    pub(super) async fn start(&mut self) -> Result<Vec<String>, Failure> {
        let signing_key = self.samples.prepare_signing_key(&self.profile)?;
        Box::pin(self.cluster.start_empty()).await?;
        self.cluster.wait_until_serving().await?;
        let leader = self.cluster.wait_for_leader().await?;
        let (operators, profile) = (&self.operators, &self.profile);
        let install =
            self.samples
                .install(operators, profile, leader, signing_key, &self.registered);
        let warnings = Box::pin(install).await?;
        // A node answers some calls from its own state.
        let index = self.cluster.main_state().header().applied.index;
        let has_applied = async |cluster: &DevCluster| {
            let mut nodes = cluster.running();
            nodes.all(|(_, node)| node.main().state().header().applied.index >= index)
        };
        let awaited = "every node has the people";
        self.cluster.wait_until(awaited, has_applied).await?;
        self.is_filled = true;
        self.cluster.start_portal().await?;
        Ok(warnings)
    }

    async fn reset(&mut self) -> Result<Vec<String>, Failure> {
        if std::mem::take(&mut self.is_filled) {
            self.registered = Registered::from_state(&self.cluster.main_state());
        }
        Box::pin(self.stop()).await;
        self.operators = Operators::connect(&self.profile)?;
        self.inboxes = Inboxes::default();
        Box::pin(self.start()).await
    }

    /// Passes the samples and the cluster's institution to `describe`.
    pub(super) fn describe<T>(&self, describe: impl Fn(&Samples, &Institution) -> T) -> T {
        describe(
            &self.samples,
            self.cluster.main_state().policy().institution(),
        )
    }

    pub(super) async fn stop(&mut self) {
        self.cluster.stop().await;
    }

    /// Executes the controls, and between them supervises the nodes. A reset calls `describe`,
    /// because the institution may have changed.
    pub(super) async fn run(
        &mut self,
        mut queue: mpsc::Receiver<QueuedControl>,
        describe: impl Fn(&Samples, &Institution) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        loop {
            let queued = tokio::select! {
                queued = queue.recv() => queued,
                (node, fault) = self.cluster.fault() => {
                    Box::pin(self.cluster.recover(node, &fault)).await?;
                    continue;
                }
            };
            let Some(QueuedControl { control, reply }) = queued else {
                return Err(Failure::internal("the controls' listener has stopped"));
            };
            let is_reset = control == Control::Reset;
            let result = tokio::time::timeout(CONTROL_TIMEOUT, Box::pin(self.execute(control)));
            let result = result.await.unwrap_or_else(|_| {
                let seconds = CONTROL_TIMEOUT.as_secs();
                let text = format!("the control took over {seconds} s; POST /reset starts again");
                Err(ControlError::new(StatusCode::GATEWAY_TIMEOUT, text))
            });
            if is_reset && result.is_ok() {
                self.describe(&describe)?;
            }
            let _client_gone = reply.send(result);
        }
    }

    async fn execute(&mut self, control: Control) -> Result<Value, ControlError> {
        if matches!(
            control,
            Control::BeginDrill | Control::Switchover | Control::Lose(..) | Control::RestartLeader
        ) {
            self.require_session().await?;
        }
        let mut warnings = Vec::new();
        match control {
            Control::State => {}
            Control::Mail(id) => {
                let state = self.serving_state().await?;
                let person = codes::person(&state, &id)?;
                let mail = self.inboxes.last(&self.profile, person, MailFilter::Any);
                return Ok(json!(mail.await?));
            }
            Control::Code(id) => return Box::pin(self.code(&id)).await,
            Control::SpokenCode(id) => {
                let state = self.serving_state().await?;
                let person = codes::person(&state, &id)?;
                let centre = self.cluster.due_centre().map(|name| name.to_string());
                let centre = centre.unwrap_or_default();
                let issue = codes::issue_spoken_code(&self.operators, &centre, person);
                return Ok(json!({ "code": Box::pin(issue).await? }));
            }
            Control::Advance { seconds } => {
                let to = self.cluster.time().plus(seconds.saturating_mul(1_000));
                Box::pin(self.advance(to)).await?;
            }
            Control::BeginDrill => Box::pin(self.events().begin_drill()).await?,
            Control::EndDrill => Box::pin(self.events().end_drill()).await?,
            Control::Switchover => Box::pin(self.events().switch_over()).await?,
            Control::Lose(centre, loss) => Box::pin(self.events().lose(centre, loss)).await?,
            Control::Return(centre) => Box::pin(self.events().bring_back(centre)).await?,
            Control::RestartLeader => Box::pin(self.events().restart_leader()).await?,
            Control::DropNext(method) => self.cluster.hooks.drop_next_response(method),
            Control::Reset => warnings = Box::pin(self.reset()).await?,
        }
        let state = self.cluster.main_state();
        let mut response = json!({
            "time": utc(self.cluster.time()),
            "primary": state.primary().map(|centre| &centre.name),
            "serving": self.cluster.serving_centre().await,
            "drill": state.header().paused_for.is_some(),
            "lost": self.cluster.lost(),
        });
        if let Some(fields) = response.as_object_mut().filter(|_| !warnings.is_empty()) {
            fields.insert("warnings".to_owned(), json!(warnings));
        }
        Ok(response)
    }

    fn events(&mut self) -> Events<'_> {
        Events::new(&mut self.cluster, &mut self.operators)
    }

    /// The serving line's state, with every write that has been acknowledged.
    async fn serving_state(&mut self) -> Result<Arc<State>, Failure> {
        let (_, line) = self.cluster.wait_for_leader().await?;
        let state = line.read_state().await;
        state.map_err(|error| Failure::internal(format!("cannot read the accounts: {error}")))
    }

    async fn code(&mut self, id: &str) -> Result<Value, ControlError> {
        let (state, now) = (self.serving_state().await?, self.cluster.time());
        let person = codes::person(&state, id)?;
        let Some(app) = codes::next_app_code(&self.profile, &state, person, now)? else {
            let mail = self
                .inboxes
                .last(&self.profile, person, MailFilter::WithCode);
            return Ok(json!({ "code": mail.await?.code, "advanced_seconds": 0 }));
        };
        if app.valid_from > now {
            self.advance(app.valid_from).await?;
        }
        let seconds = app.valid_from.since(now).div_ceil(1_000);
        Ok(json!({ "code": app.code, "advanced_seconds": seconds }))
    }

    async fn advance(&mut self, to: UnixMs) -> Result<(), ControlError> {
        if to > init::now()?.plus(u64::from(AHEAD_DAYS_MAX) * DAY_MS) {
            return Err(ControlError::invalid(format!(
                "the clock may be at most {AHEAD_DAYS_MAX} days ahead of the machine's; POST /reset \
                 sets it back"
            )));
        }
        self.require_session().await?;
        Ok(Box::pin(self.events().advance(to)).await?)
    }

    /// An event ends when people can log in again, so it cannot begin while they cannot.
    async fn require_session(&self) -> Result<(), ControlError> {
        let mut poller = Poller::new(SESSION_CHANGE, Duration::from_millis(100));
        while poller.tick().await {
            if self.cluster.serving_centre().await.is_some() {
                return Ok(());
            }
        }
        let text = "no session is open, as after tidemark session close; POST /reset opens one";
        Err(ControlError::conflict(text))
    }
}
