//! Synchronous replication to the secondary centre.
//!
//! A response from the main line waits until the secondary has persisted the entries it depends on,
//! or until the log records that replication has degraded. Only the leader knows the secondary's
//! progress, so forwarded proposals and reads also wait at the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use domain::apply::planted::{self, Fault};
use domain::topology::protection::{self, Mode};
use domain::topology::witness;
use domain::{LineId, LogId, NodeId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use proto::peer::v1 as peer;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replication::line::{Error, Line, lease};
use crate::replication::machine::Shared;
use crate::replication::transport::heartbeat::{self, Pacing};
use crate::runtime::clock::{Clock, Stamp};
use crate::storage::raft;

/// How often the leader checks the secondary's progress.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(100);
/// In the `strict` replication mode, a read waits this long for openraft's heartbeats to the
/// secondary before it sends its own.
const PROBE_AFTER: Duration = Duration::from_millis(10);

/// How far the secondary has persisted the log, as the leader of a term knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Persisted {
    /// The leader's term. Progress from an earlier term does not apply to this term's log.
    pub(crate) term: u64,
    /// The last index that a majority of the secondary has persisted.
    pub(crate) index: u64,
}

/// Runs on the leader of `term`, and waits until a response that depends on the entry `at` may be
/// sent. Returns the log id that a node must apply before it responds. If replication has degraded,
/// that is the last applied entry, so that the responding node knows of the degradation.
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

/// In the `strict` replication mode, waits until a majority of the secondary acknowledges a message
/// sent after `since`. Runs on the leader of `term`. Even a read of old data must wait, because the
/// secondary may have been promoted and changed that data. With a witness, an earlier message is
/// enough (see `lease`).
///
/// # Errors
/// As `protect`.
pub(crate) async fn followed_since(
    line: &Line,
    since: Instant,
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

/// Confirms in one round trip that the secondary follows the leader of `term`; `None` if it does
/// not. openraft's own heartbeats are too slow for this: one per member is in flight, and a late
/// one is abandoned. On a slow link they take up to two round trips, or never succeed.
async fn probe_secondary(line: &Line, term: u64) -> Option<()> {
    tokio::time::sleep(PROBE_AFTER).await;
    // A probe counts as a heartbeat, so it would keep the secondary from taking over.
    if line.inner.shared.log().is_hung() {
        return None;
    }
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
        // Just after a switchover, the leader is in the secondary. openraft panics on its own append.
        let all = state.secondary_nodes().chain(former.copied());
        all.filter(|node| *node != line.inner.peers.me()).collect()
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
    since: Instant,
    term: u64,
    deadline: Instant,
) -> Result<(), Error> {
    let mut metrics = line.inner.raft.metrics();
    loop {
        drop(metrics.borrow_and_update());
        let state = line.state();
        let is_confirmed = match state.policy().protection {
            Mode::Strict => {
                let responded = line.inner.pacing.responded().into_iter();
                let later =
                    responded.map(|(node, sent)| (node.0, u64::from(sent.monotonic > since)));
                confirmed(line, &later.collect::<Vec<_>>()) > 0
            }
            Mode::Sync | Mode::Async => {
                lease::length(&state).is_none_or(|lease| secondary_silence(line) <= lease)
            }
        };
        drop(state);
        if is_confirmed {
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

/// The age of the last heartbeat that a majority of the secondary has responded to.
pub(super) fn secondary_silence(line: &Line) -> Duration {
    let now = lease::now(line);
    let recency = |(node, sent): (NodeId, Stamp)| {
        let age_ms = u64::try_from(now.since(sent).as_millis()).unwrap_or(u64::MAX);
        (node.0, u64::MAX - age_ms)
    };
    let responded = line.inner.pacing.responded().into_iter();
    let recencies: Vec<(u64, u64)> = responded.map(recency).collect();
    Duration::from_millis(u64::MAX - confirmed(line, &recencies))
}

/// Limits the rate of the main line's heartbeats to the secondary centre, because no read waits for
/// them. The `strict` replication mode has no limit, as its reads do wait (see `followed_since`).
///
/// With a witness, a leader that `lacks_quorum` sends the secondary none. openraft's leader never
/// steps down by itself, so its heartbeats would prevent an automatic promotion for ever. A leader
/// whose disk hangs sends none to anybody.
pub(crate) fn heartbeat_pacing(
    line: &LineId,
    shared: Arc<Shared>,
    lacks_quorum: Arc<AtomicBool>,
    clock: Arc<dyn Clock>,
) -> Pacing {
    let is_main = *line == LineId::Main;
    let watched = Arc::clone(&shared);
    let is_withheld = move |target: NodeId| {
        if watched.log().is_hung() {
            return true;
        }
        if !is_main || !lacks_quorum.load(Ordering::SeqCst) {
            return false;
        }
        let state = watched.state();
        // The secondary votes during a switchover.
        state.witness().is_some()
            && state.centres().is_some_and(|all| all.switch.is_none())
            && state.secondary_nodes().any(|node| node == target)
    };
    Pacing::new(clock, move |target| {
        let state = shared.state();
        is_main
            && state.policy().protection != Mode::Strict
            && state.secondary_nodes().any(|node| node == target)
    })
    .withholding(is_withheld)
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
        // The metrics change several times for each write, and a follower needs none of them.
        if !line.is_leader() {
            line.until_leader().await;
        } else if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// The highest value, usually a log index, that a majority of the secondary has reached. `u64::MAX`
/// if there is no secondary. While the secondary's membership is changing, a majority of its former
/// nodes must reach the value too. So must a majority of the source of a reversible switchover.
fn confirmed(line: &Line, replicated: &[(u64, u64)]) -> u64 {
    let state = line.state();
    let mut now = reached(state.secondary_nodes(), replicated);
    if let Some(source) = witness::reversible_switchover(&state).and(state.primary()) {
        // A leader reports its own log, but sends itself no heartbeat.
        let all = [replicated, &[(line.inner.peers.me().0, u64::MAX)]].concat();
        now = now.min(reached(source.nodes.iter().map(|node| node.id), &all));
    }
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
