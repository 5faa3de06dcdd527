//! Delivers one line's logouts to one client.

use std::sync::Arc;
use std::time::Duration;

use consensus::Line;
use domain::ApplicationId;
use domain::sso::client_login::Sid;
use domain::sso::logout::{self, Logout};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::request::{DeliveryError, LogoutClient};
use super::schedule::Schedule;
use super::{BUSY_INTERVAL, IDLE_INTERVAL, commit, is_sender};
use crate::edge::Edge;

/// The maximum number of concurrent requests to one client.
const IN_FLIGHT_MAX: usize = 8;
/// How long one confirmation of this node's leadership allows it to start requests.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// The task that serves one client's queue on one line.
pub(super) struct ClientWorker {
    edge: Edge,
    line: Line,
    client: ApplicationId,
    http: Arc<LogoutClient>,
}

impl ClientWorker {
    pub(super) fn new(
        edge: &Edge,
        line: &Line,
        client: ApplicationId,
        http: Arc<LogoutClient>,
    ) -> Self {
        Self {
            edge: edge.clone(),
            line: line.clone(),
            client,
            http,
        }
    }

    /// Runs until the queue is empty or another node leads; on a closed branch, until the line
    /// stops. Returns the client's id.
    pub(super) async fn run(self) -> ApplicationId {
        let mut schedule = Schedule::default();
        while self.line.running().is_ok() {
            let (state, now) = (self.line.state(), Instant::now());
            let is_closed = state.header().ended;
            let is_empty = logout::queued_for(&state, &self.client).next().is_none();
            if is_empty || !is_sender(&self.edge, &self.line) {
                if !is_closed {
                    break;
                }
                sleep(IDLE_INTERVAL).await;
                continue;
            }
            let due = schedule.due(logout::queued_for(&state, &self.client), now);
            drop(state);
            if due.is_empty() && is_closed && !schedule.is_waiting(now) {
                // Stay, so that no other worker sends the queue again.
                self.line.clone().stopped().await;
                break;
            }
            // The read confirms that this node still leads, and that a promotion without loss
            // would keep the entries that ended these logins.
            if !due.is_empty() && (is_closed || self.line.read_index().await.is_ok()) {
                self.send_round(&mut schedule, due).await;
            } else {
                sleep(BUSY_INTERVAL).await;
            }
            if !is_closed {
                self.report(&mut schedule).await;
            }
        }
        self.client
    }

    async fn send_round(&self, schedule: &mut Schedule, due: Vec<Logout>) {
        let ends = Instant::now() + ROUND_MAX;
        let (mut due, mut in_flight) = (due.into_iter(), FuturesUnordered::new());
        let stats = self.edge.logout_stats();
        let (mut confirmed, mut given_up) = (0, 0);
        loop {
            let now = Instant::now();
            while in_flight.len() < IN_FLIGHT_MAX && now < ends && !schedule.is_paused(now) {
                let Some(logout) = due.next() else { break };
                in_flight.push(self.attempt(logout));
            }
            let Some((logout, result)) = in_flight.next().await else {
                break;
            };
            match result {
                Ok(()) => {
                    schedule.record_confirmed(logout.sid);
                    confirmed += 1;
                }
                Err(DeliveryError::Deposed) => {}
                Err(error) => {
                    if stats.begin_failing(&self.client) {
                        let client = &self.client;
                        tracing::warn!(%client, "cannot deliver a back-channel logout: {error}");
                    }
                    let clock = self.edge.now(&self.line.state());
                    let time = (Instant::now(), clock);
                    given_up += u64::from(schedule.record_failure(&logout, &error, time));
                }
            }
        }
        let state = self.line.state();
        let queue = logout::queued_for(&state, &self.client);
        given_up += schedule.give_up_overdue(queue, self.edge.now(&state));
        stats.count(&self.client, confirmed, given_up);
        if confirmed > 0 && given_up == 0 && !schedule.is_waiting(Instant::now()) {
            stats.end_failing(&self.client);
        }
    }

    async fn attempt(&self, logout: Logout) -> (Logout, Result<(), DeliveryError>) {
        let result = match self.http.sign(&self.edge, self.line.state(), &logout).await {
            Ok(_) if !is_sender(&self.edge, &self.line) => Err(DeliveryError::Deposed),
            Ok((url, token)) => self.http.post(&url, &token).await,
            Err(error) => Err(error),
        };
        (logout, result)
    }

    /// Commits the results so far. Those that cannot be committed stay for the next call.
    async fn report(&self, schedule: &mut Schedule) {
        loop {
            let (confirmed, failed) = schedule.results(logout::REPORTED_MAX);
            let reported: Vec<Sid> = [confirmed.as_slice(), failed.as_slice()].concat();
            if reported.is_empty() {
                return;
            }
            let report = domain::sso::Command::Report {
                client: self.client.clone(),
                confirmed,
                failed,
            };
            if !commit(&self.edge, &self.line, report).await {
                return;
            }
            schedule.forget(&reported);
        }
    }
}
