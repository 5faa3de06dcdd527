//! Synchronous replication to the secondary centre.
//!
//! A main line response waits until the secondary has persisted the entries it depends on, or until
//! the log records a degrade to asynchronous replication. Only the leader knows the replication
//! progress, so forwarded proposals and reads wait there too.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use domain::apply::planted::{self, Fault};
use domain::topology::protection::{self, Mode};
use domain::{Command, LineId, LogId, NodeId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use proto::peer::v1 as peer;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use crate::replication::line::propose::{Attempt, Proposal};
use crate::replication::line::{DEFAULT_TIMEOUT, Error, Line};
use crate::replication::machine::Shared;
use crate::replication::transport::heartbeat::{self, Pacing};
use crate::storage::raft;

/// How often the leader checks the secondary's progress.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How many consecutive checks must find the secondary caught up before synchronous replication
/// resumes. This keeps a flapping link from degrading the line repeatedly.
const STEADY_CHECKS: u32 = 10;
/// The secondary counts as caught up if it has the log as it was this many checks ago. Under load it
/// always trails by one round trip.
const LAG_CHECKS: usize = 5;
/// How long a `strict` read waits for openraft's heartbeats before it sends its own.
const PROBE_AFTER: Duration = Duration::from_millis(10);

/// How far the secondary has persisted the log, as the leader of a term knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Persisted {
    /// The leader's term. Progress from an earlier term says nothing about this term's log.
    pub(crate) term: u64,
    /// The last index that a majority of the secondary has persisted.
    pub(crate) index: u64,
}

/// Waits on the leader of `term` until a response that depends on the entry `at` may be sent.
/// Returns the log id that a node must apply before it responds. On a degraded line that is the
/// last applied entry, so that the node sees the degradation.
///
/// # Errors
/// `SecondaryUnreachable` when the deadline passed before the secondary confirmed. `OutcomeUnknown`
/// when this node lost its leadership first.
pub(crate) async fn protect(
    line: &Line,
    at: LogId,
    term: u64,
    deadline: Instant,
) -> Result<LogId, Error> {
    if line.inner.reference.line != LineId::Main {
        return Ok(at);
    }
    let mut persisted = line.inner.persisted.subscribe();
    let mut applied = line.applied();
    let started = Instant::now();
    loop {
        let known = *persisted.borrow_and_update();
        let last = *applied.borrow_and_update();
        let state = line.state();
        let promise = state.header().protection;
        let needed = promise.needed(state.policy().protection, at.index);
        let confirmed = known.term == term && known.index >= needed;
        if needed == 0 || confirmed {
            let is_degraded = promise.degraded_since.is_some();
            return Ok(last.filter(|_| is_degraded).unwrap_or(at).max(at));
        }
        let moved = async {
            tokio::select! {
                changed = persisted.changed() => changed.is_ok(),
                changed = applied.changed() => changed.is_ok(),
                () = line.changed() => true,
            }
        };
        let early = planted::is(Fault::LateDegrade) && state.policy().protection == Mode::Sync;
        let until = match early {
            true => deadline.min(started + CHECK_EVERY),
            false => deadline,
        };
        match tokio::time::timeout_at(until, moved).await {
            Err(_) if early && line.is_leader() && line.term() == term => return Ok(at),
            Ok(true) if line.is_leader() && line.term() == term => {}
            Err(_) if line.is_leader() && line.term() == term => {
                return Err(Error::SecondaryUnreachable);
            }
            Ok(_) | Err(_) => return Err(Error::OutcomeUnknown),
        }
    }
}

/// Under `strict`, waits on the leader of `term` until a majority of the secondary acknowledges a
/// message sent after `since`. Even old data needs this, because the secondary may have been
/// promoted and changed it.
///
/// # Errors
/// As `protect`.
pub(crate) async fn followed_since(
    line: &Line,
    since: raft::Instant,
    term: u64,
    deadline: Instant,
) -> Result<(), Error> {
    if line.inner.reference.line != LineId::Main {
        return Ok(());
    }
    tokio::select! {
        biased;
        confirmed = heartbeats_since(line, since, term, deadline) => confirmed,
        Some(()) = probe_secondary(line, term) => Ok(()),
    }
}

/// Confirms in one round trip that the secondary follows the leader of `term`; `None` if it does not.
/// openraft keeps only one heartbeat per member in flight and abandons a late one, so on a slow link
/// its heartbeats take up to two round trips, or never succeed.
async fn probe_secondary(line: &Line, term: u64) -> Option<()> {
    tokio::time::sleep(PROBE_AFTER).await;
    let vote = {
        let metrics = line.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader && metrics.current_term == term;
        leads.then_some(metrics.vote)?
    };
    let targets: BTreeSet<NodeId> = {
        let state = line.state();
        let former = state.centres().and_then(|centres| centres.former.as_ref());
        let former = former.into_iter().flat_map(|former| &former.nodes);
        state.secondary_nodes().chain(former.copied()).collect()
    };
    let mut probes: FuturesUnordered<_> = targets
        .into_iter()
        .map(|node| async move {
            let named = peer::LineRef {
                node: node.0,
                ..line.wire_ref()
            };
            let accepted = heartbeat::probe(line.inner.peers.client(node)?, named, vote).await;
            accepted.then_some((node.0, 1))
        })
        .collect();
    let mut accepted = Vec::new();
    while confirmed(line, &accepted) == 0 {
        accepted.extend(probes.next().await?);
    }
    Some(())
}

/// Like `followed_since`, but uses only the responses to openraft's own heartbeats.
async fn heartbeats_since(
    line: &Line,
    since: raft::Instant,
    term: u64,
    deadline: Instant,
) -> Result<(), Error> {
    let mut metrics = line.inner.raft.metrics();
    loop {
        let acknowledged: Vec<(u64, u64)> = {
            let metrics = metrics.borrow_and_update();
            let sent = metrics.heartbeat.iter().flatten();
            let sent = sent.filter_map(|(node, sent)| Some((*node, **sent.as_ref()?)));
            sent.map(|(node, sent)| (node, u64::from(sent >= since)))
                .collect()
        };
        let is_strict = line.state().policy().protection == Mode::Strict;
        if !is_strict || confirmed(line, &acknowledged) > 0 {
            return Ok(());
        }
        let moved = tokio::time::timeout_at(deadline, metrics.changed()).await;
        match (moved, line.is_leader() && line.term() == term) {
            (Ok(Ok(())), true) => {}
            (Err(_), true) => return Err(Error::SecondaryUnreachable),
            (Ok(_) | Err(_), _) => return Err(Error::OutcomeUnknown),
        }
    }
}

/// Spaces out the heartbeats that no read waits for: those of the main line to the secondary centre,
/// unless the policy is `strict` (see `followed_since`).
pub(crate) fn heartbeat_pacing(line: &LineId, shared: Arc<Shared>) -> Pacing {
    let is_main = *line == LineId::Main;
    Pacing::new(move |target| {
        let state = shared.state();
        is_main
            && state.policy().protection != Mode::Strict
            && state.secondary_nodes().any(|node| node == target)
    })
}

/// Keeps `Line::persisted` up to date for as long as the line runs.
pub(crate) async fn watch_secondary(line: Line, persisted: watch::Sender<Persisted>) {
    let mut metrics = line.inner.raft.metrics();
    loop {
        let known = {
            let metrics = metrics.borrow_and_update();
            let leads = metrics.state == ServerState::Leader;
            let reached = leads.then(|| {
                let replicated = metrics.replication.iter().flatten();
                let replicated: Vec<(u64, u64)> = replicated
                    .filter_map(|(node, log_id)| {
                        Some((*node, raft::log_id(log_id.as_ref()?).index))
                    })
                    .collect();
                confirmed(&line, &replicated)
            });
            Persisted {
                term: metrics.current_term,
                index: reached.unwrap_or(0),
            }
        };
        persisted.send_if_modified(|held| {
            let moved = *held != known;
            *held = known;
            moved
        });
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// The highest value, usually a log index, that a majority of the secondary has reached. `u64::MAX`
/// if there is no secondary. During a membership change, the former majority must reach it too.
fn confirmed(line: &Line, replicated: &[(u64, u64)]) -> u64 {
    let state = line.state();
    let now = reached(state.secondary_nodes(), replicated);
    let former = state.centres().and_then(|centres| centres.former.as_ref());
    former.map_or(now, |former| {
        now.min(reached(former.nodes.iter().copied(), replicated))
    })
}

/// The highest value that a majority of `nodes` has reached.
fn reached(nodes: impl Iterator<Item = NodeId>, replicated: &[(u64, u64)]) -> u64 {
    let mut reached: Vec<u64> = nodes
        .map(|node| {
            let found = replicated.iter().find(|(other, _)| *other == node.0);
            found.map_or(0, |(_, index)| *index)
        })
        .collect();
    reached.sort_unstable_by(|a, b| b.cmp(a));
    let needed = protection::quorum(reached.len());
    match needed.checked_sub(1) {
        Some(last) => reached.get(last).copied().unwrap_or(0),
        None => u64::MAX,
    }
}

/// Background task of the leader. Degrades to asynchronous replication when the secondary
/// acknowledges nothing for too long, and recovers once it has caught up.
pub(crate) async fn guard(line: Line) {
    let mut clock = tokio::time::interval(CHECK_EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut progress = SecondaryProgress::now(&line);
    loop {
        if !line.is_leader() {
            line.until_leader().await;
            progress = SecondaryProgress::now(&line);
        }
        clock.tick().await;
        progress.update(&line);
        let Some(command) = progress.due(&line) else {
            continue;
        };
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        let proposal = Proposal::by_node(line.inner.peers.me(), Command::Protection(command));
        let committed = matches!(line.write(proposal, deadline).await, Attempt::Done(..));
        match command {
            protection::Command::Degrade => tracing::warn!(
                committed,
                "the secondary is not acknowledging writes; degrading to asynchronous replication"
            ),
            protection::Command::Recover => {
                tracing::info!(
                    committed,
                    "the secondary has caught up; resuming synchronous replication"
                );
            }
        }
        progress = SecondaryProgress::now(&line);
    }
}

/// The leader's view of the secondary's recent progress.
struct SecondaryProgress {
    term: u64,
    persisted: u64,
    /// The leader's last log index at each recent check, oldest first.
    last_logs: VecDeque<u64>,
    /// The last time that the secondary made progress, or had nothing left to acknowledge.
    silent_since: Instant,
    caught_up: u32,
}

impl SecondaryProgress {
    fn now(line: &Line) -> Self {
        Self {
            term: line.term(),
            persisted: line.persisted_by_secondary().unwrap_or(0),
            last_logs: vec![line.last_log_index().unwrap_or(0); LAG_CHECKS].into(),
            silent_since: Instant::now(),
            caught_up: 0,
        }
    }

    fn update(&mut self, line: &Line) {
        let Some(persisted) = line.persisted_by_secondary() else {
            *self = Self::now(line);
            return;
        };
        let last_log = line.last_log_index().unwrap_or(0);
        let term = line.term();
        let moved = persisted > self.persisted || term != self.term;
        if moved || persisted >= last_log {
            self.silent_since = Instant::now();
        }
        self.last_logs.push_back(last_log);
        self.caught_up = if Some(persisted) >= self.last_logs.pop_front() {
            self.caught_up.saturating_add(1)
        } else {
            0
        };
        (self.term, self.persisted) = (term, persisted);
    }

    fn due(&self, line: &Line) -> Option<protection::Command> {
        line.persisted_by_secondary()?;
        let state = line.state();
        state.founding()?;
        let mode = state.policy().protection;
        let promise = state.header().protection;
        if promise.degraded_since.is_some() {
            // Right after a promotion there is no secondary, so the line cannot recover.
            state.secondary_nodes().next()?;
            return (self.caught_up >= STEADY_CHECKS).then_some(protection::Command::Recover);
        }
        let limit = Duration::from_millis(state.policy().degrade_after_ms);
        let held_up = match mode {
            Mode::Sync => true,
            // Under `async`, only entries written under `sync` still wait for the secondary.
            Mode::Async => self.persisted < promise.sync_until,
            Mode::Strict => false,
        };
        let due = held_up
            && self.silent_since.elapsed() >= limit
            && promise.may_degrade(mode, self.persisted);
        due.then_some(protection::Command::Degrade)
    }
}
