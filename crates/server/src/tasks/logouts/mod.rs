//! Delivers back-channel logouts (OpenID Connect Back-Channel Logout 1.0).
//!
//! Each line queues its logouts in its state. Its leader sends them, with one task for each client,
//! and then commits the results. Only that commit removes a logout, so delivery is at least once.
//! A closed branch cannot commit: its results stay in memory, and the main line delivers its queue
//! again after the rollover.

mod dropped;
mod request;
mod schedule;
mod worker;

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use consensus::{Line, Proposal};
use domain::apply::outcome;
use domain::sso::{self, client_login, logout};
use domain::{Actor, ApplicationId, Command, LineId, Rejection};
use outbound::proxy::Proxy;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::request::LogoutClient;
use self::worker::ClientWorker;
use crate::config::BackchannelLogout;
use crate::edge::Edge;
use crate::transport::listener;

/// How often a line is checked if it applies no entry.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two checks of a line, or of a client's queue.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Delivers the logouts of the lines that this node runs.
pub(crate) struct LogoutSender {
    http: Arc<LogoutClient>,
}

impl LogoutSender {
    /// Reads the file that the settings name.
    pub(crate) fn from_config(
        config: &BackchannelLogout,
        proxy: Option<&Proxy>,
    ) -> Result<Self, listener::Error> {
        let anchors = config.anchors.as_deref();
        let client = super::trust::http_client("backchannel_logout.anchors", anchors, proxy)?;
        let http = Arc::new(LogoutClient::new(client));
        Ok(Self { http })
    }

    /// Runs until the node stops. Requests in flight are then aborted, and the next leader repeats
    /// them.
    pub(crate) async fn run(self, edge: Edge) {
        tokio::select! {
            () = self.follow(&edge, |node| Some(node.main())) => {}
            () = self.follow(&edge, |node| node.branch()) => {}
            () = self.follow_drops(&edge) => {}
            () = edge.stopped() => {}
        }
    }

    /// Remembers the branch's latest state, and notifies its clients if it is dropped.
    async fn follow_drops(&self, edge: &Edge) {
        let mut deliveries = JoinSet::new();
        let mut last = None;
        let mut notified = None;
        loop {
            sleep(IDLE_INTERVAL).await;
            while deliveries.try_join_next().is_some() {}
            // The branch is held until the next check, so that its very last entries are seen.
            let previous = std::mem::replace(&mut last, edge.node().branch());
            let Some(state) = previous.map(|line: Line| line.state()) else {
                continue;
            };
            let line = Some(state.header().line.clone());
            if notified != line && dropped::is_dropped(&edge.node().main().state(), &state) {
                notified = line;
                deliveries.spawn(dropped::notify(edge.clone(), Arc::clone(&self.http), state));
            }
        }
    }

    /// Keeps a worker running for each client that has a queue on the line that `select` returns.
    async fn follow(&self, edge: &Edge, select: fn(&consensus::Node) -> Option<Line>) {
        let mut workers = JoinSet::<ApplicationId>::new();
        let mut busy = BTreeSet::<ApplicationId>::new();
        let mut next_sweep = Instant::now();
        loop {
            while let Some(joined) = workers.try_join_next() {
                match joined {
                    Ok(client) => drop(busy.take(&client)),
                    Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                    // The runtime is shutting down.
                    Err(_) => return,
                }
            }
            let Some(line) = select(edge.node()) else {
                sleep(IDLE_INTERVAL).await;
                continue;
            };
            let mut applied = line.applied();
            applied.mark_unchanged();
            for client in clients_to_notify(edge, &line) {
                if busy.insert(client.clone()) {
                    let http = Arc::clone(&self.http);
                    workers.spawn(ClientWorker::new(edge, &line, client, http).run());
                }
            }
            if next_sweep <= Instant::now() {
                if let Some(command) = sweep(edge, &line) {
                    commit(edge, &line, command).await;
                }
                next_sweep = Instant::now() + IDLE_INTERVAL;
            }
            // Do not keep a dropped branch's files open while waiting.
            drop(line);
            sleep(BUSY_INTERVAL).await;
            let _idle = timeout(IDLE_INTERVAL, applied.changed()).await;
        }
    }
}

/// Whether this node delivers the line's logouts now. Without a leader, every node of a closed
/// branch does: its queue is final, and a repeated logout is harmless.
fn is_sender(edge: &Edge, line: &Line) -> bool {
    let state = line.state();
    // Until a branch applies its first entry, its state is a copy of the main line's.
    let has_started = state.header().line == line.reference().line;
    has_started
        && line.running().is_ok()
        && (line.is_leader() || (state.header().ended && !edge.router().has_leader(line)))
}

fn clients_to_notify(edge: &Edge, line: &Line) -> Vec<ApplicationId> {
    let state = line.state();
    if logout::queued_count(&state) == 0 || !is_sender(edge, line) {
        return Vec::new();
    }
    let clients = state.sso().applications().map(|one| &one.settings.id);
    let waiting = clients.filter(|client| logout::queued_for(&state, client).next().is_some());
    waiting.cloned().collect()
}

/// Returns a command that ends logins which no other entry would end, if there are any.
fn sweep(edge: &Edge, line: &Line) -> Option<sso::Command> {
    let state = line.state();
    if state.header().ended || !is_sender(edge, line) {
        return None;
    }
    let now = edge.now(&state);
    if state.header().line != LineId::Main {
        let refused = client_login::refused_by_main(&state, &edge.node().main().state(), now);
        if !refused.is_empty() {
            return Some(sso::Command::EndRefused(refused));
        }
    }
    client_login::needs_sweep(&state, now).then_some(sso::Command::Sweep)
}

/// Proposes a command as this node. Returns false if it must be proposed again.
async fn commit(edge: &Edge, line: &Line, command: sso::Command) -> bool {
    let proposal = Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command: Command::Sso(command),
        address: None,
    };
    let cause = match line.propose(proposal).await.map(|outcome| outcome.result) {
        Ok(
            outcome::Result::Done(_)
            | outcome::Result::FailedAttempt(_)
            | outcome::Result::Rejected(Rejection::AlreadySo),
        ) => return true,
        Ok(outcome::Result::Rejected(rejection)) => rejection.code(),
        Err(error) => error.to_string(),
    };
    let line = line.reference().line;
    tracing::debug!(%line, %cause, "an entry for back-channel logouts was not committed");
    false
}
