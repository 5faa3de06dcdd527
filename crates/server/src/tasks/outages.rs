//! Checks twice a second whether people can log in, and has the leader record each outage once it is
//! over.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::Proposal;
use domain::apply::outcome;
use domain::apply::rules;
use domain::audit::outage::{Outage, OutageReason};
use domain::auth::used_steps;
use domain::{Actor, Command, LineId, State, UnixMs};
use evidence::Periods;
use tokio::time::{Instant, MissedTickBehavior};

use crate::edge::Edge;
use crate::edge::availability::due;
use crate::edge::monitor::service::{OutageCause, Service, hears_unreachable_leader};
use crate::edge::monitor::views;

/// The file in the data folder that keeps the periods of service across a restart.
const FILE: &str = "served.json";
/// The file is padded to this size, so that it can be overwritten in place.
const FILE_BYTES: usize = 2_048;
const CHECK_EVERY: Duration = Duration::from_millis(500);
const STORE_EVERY: Duration = Duration::from_secs(1);
/// How long a check waits for its read, besides the round trips between the centres.
const READ_WAIT: Duration = Duration::from_secs(1);
/// A failed check speaks for the time since the previous one, unless the process was suspended.
const CHECK_GAP_MS_MAX: u64 = 5_000;
/// The time in which a node notices that a peer is unreachable, and checks again.
const NOTICED_WITHIN_MS: u64 = 7_000;
/// A rejected entry leaves an audit record, so it is not repeated at once.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Runs until the node stops.
pub(crate) async fn run(edge: Edge) {
    let path = edge.node().data().join(FILE);
    let stored = tokio::task::spawn_blocking({
        let path = path.clone();
        move || read(&path)
    });
    // Releases below the floor kept no such file. Their service is known to have lasted until their
    // last entry, which bounds the outage of the upgrade.
    let stored = stored.await.ok().flatten().unwrap_or_else(|| {
        let until = edge.node().last_old_entry();
        Periods::from_iter(until.map(|until| (UnixMs::default(), until)))
    });
    tokio::select! {
        () = Box::pin(watch(&edge, stored)) => {}
        () = Box::pin(record(&edge)) => {}
        () = Box::pin(record_lockouts(&edge)) => {}
        () = store(&edge, path) => {}
        () = edge.stopped() => {}
    }
}

fn is_initialised(edge: &Edge) -> bool {
    edge.node().main().state().founding().is_some()
}

async fn watch(edge: &Edge, mut stored: Periods) {
    let mut clock = tokio::time::interval(CHECK_EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut previous: Option<(UnixMs, Instant, bool)> = None;
    loop {
        clock.tick().await;
        // A wrong clock would misplace this node's periods, and drop those that seem to lie ahead.
        if !is_initialised(edge) || !edge.node().clock_verdict().is_good() {
            continue;
        }
        let found = check(edge).await;
        let (main, monitor) = (edge.node().main().state(), edge.node().monitor());
        let (checked, now) = (Instant::now(), edge.now(&main));
        let mut served = Vec::from_iter(std::mem::take(&mut stored).iter());
        served.extend(monitor.served_at_peers());
        if let Some((at, instant, true)) = previous
            && edge.node().founding().simulated_clock
        {
            // Nobody waited during the time that a simulated clock has skipped.
            let elapsed_ms = u64::try_from(instant.elapsed().as_millis()).unwrap_or(u64::MAX);
            served.push((at, now.minus(elapsed_ms)));
        }
        let is_served = matches!(found, Check::Served | Check::LeaderHeard);
        match found {
            Check::Served => served.push((now.minus(1), now)),
            Check::LeaderHeard => served.push((now.minus(NOTICED_WITHIN_MS), now)),
            Check::Failed(cause) => {
                let last = previous.map(|(at, ..)| at);
                let from = last.filter(|at| now.since(*at) <= CHECK_GAP_MS_MAX);
                (edge.availability()).add_failure(from.unwrap_or(now), now, cause);
            }
            Check::Unknown => {}
        }
        previous = Some((now, checked, is_served));
        let known = edge
            .availability()
            .add_served(&Periods::from_iter(served), now);
        monitor.set_served(known.iter().collect());
    }
}

/// The result of one check.
#[derive(Debug, PartialEq, Eq)]
enum Check {
    /// People can log in, or no session is due.
    Served,
    /// This node cannot call the primary, whose leader's messages still arrive.
    LeaderHeard,
    /// A session is due, and this node cannot confirm that it is served.
    Failed(OutageReason),
    /// This node cannot tell.
    Unknown,
}

/// Reads the serving line as a login does. The peers' reports would show a fault seconds too late.
async fn check(edge: &Edge) -> Check {
    let (node, line) = (edge.node(), edge.router().serving_line());
    let limit = READ_WAIT + node.monitor().longest_round_trip() * 4;
    let read = tokio::time::timeout(limit, line.read_state()).await;
    // A node whose disk hangs refuses every call, even if it can still read.
    let confirmed = read
        .ok()
        .and_then(Result::ok)
        .filter(|state| !node.is_disk_hung() && !rules::is_below_floor(state));
    if let Some(state) = &confirmed
        && let now = edge.now(state)
        && state.open_session(now).is_ok()
    {
        return match used_steps::paused_until(state, now) {
            Some(_) => Check::Failed(OutageReason::CodesPaused),
            None => Check::Served,
        };
    }
    let main = node.main().state();
    let now = edge.now(&main);
    let views = views::nodes(edge);
    if hears_unreachable_leader(edge, &views)
        && Service::assess(edge, &views).served().is_some()
        && used_steps::paused_until(&main, now).is_none()
    {
        Check::LeaderHeard
    } else if due(&main, now, now.plus(1)).iter().next().is_some() {
        Check::Failed(cause(edge, &main, now))
    } else if confirmed.is_some() && line.reference().line == LineId::Main {
        Check::Served
    } else {
        Check::Unknown
    }
}

fn cause(edge: &Edge, main: &State, now: UnixMs) -> OutageReason {
    match Service::current(edge) {
        Service::Down(_, cause) => match cause {
            OutageCause::NoLeader | OutageCause::OldRules => OutageReason::NoLeader,
            OutageCause::NoLease => OutageReason::NoLease,
            OutageCause::Unopened | OutageCause::NotStarted => OutageReason::Unopened,
            OutageCause::AwaitsRollover(_) => OutageReason::Rollover,
            OutageCause::Withdrawn => OutageReason::Withdrawn,
            OutageCause::Switchover => OutageReason::Switchover,
            OutageCause::NoSecondary => OutageReason::NoSecondary,
            OutageCause::Halted(_) => OutageReason::Halted,
        },
        Service::Closed(_) if is_closed_early(main, now) => OutageReason::Closed,
        Service::Closed(_) | Service::Served(_) | Service::Changing(_) => OutageReason::Unconfirmed,
    }
}

/// Whether a session at the primary was closed before its time.
fn is_closed_early(main: &State, now: UnixMs) -> bool {
    main.plans().any(|plan| {
        plan.closed_at.is_some() && plan.final_record.is_none() && plan.session.holds(now)
    })
}

/// Proposes a record of each settled outage, while this node leads the main line.
async fn record(edge: &Edge) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let line = edge.node().main();
        if !line.is_leader()
            || !is_initialised(edge)
            || !edge.availability().has_gaps(edge, &line.state())
        {
            continue;
        }
        let Ok(main) = line.read_state().await else {
            continue;
        };
        let mut found = edge.availability().unrecorded(edge, &main).into_iter();
        let Some(first) = found.next() else {
            (edge.availability()).excuse_closed_hours(&main, edge.now(&main));
            continue;
        };
        if !first.is_settled {
            continue;
        }
        propose(edge, first.outage).await;
    }
}

/// Follows the refused callers on every node, so that whichever leads at the end records the outage.
async fn record_lockouts(edge: &Edge) {
    let mut started = UnixMs::NEVER;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if !is_initialised(edge) {
            continue;
        }
        started = started.min(edge.node().time());
        for outage in edge.availability().lockouts.update(edge, started) {
            if edge.node().main().is_leader() {
                propose(edge, outage).await;
            }
        }
    }
}

async fn propose(edge: &Edge, outage: Outage) {
    let line = edge.node().main();
    let proposed = line.propose(Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command: Command::RecordOutage(Box::new(outage)),
        address: None,
    });
    match proposed.await.map(|outcome| outcome.result) {
        Ok(outcome::Result::Rejected(rejection)) => {
            tracing::warn!(reason = rejection.code(), "cannot record an outage");
            tokio::time::sleep(RETRY_AFTER).await;
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(%error, "cannot record an outage"),
    }
}

/// Keeps the file up to date. Without it, an outage of all nodes would have no known start.
async fn store(edge: &Edge, path: PathBuf) {
    let (mut stored, mut has_warned) = (Vec::new(), false);
    loop {
        tokio::time::sleep(STORE_EVERY).await;
        let served = edge.node().monitor().served();
        if served == stored {
            continue;
        }
        let (path, periods) = (path.clone(), served.clone());
        match tokio::task::spawn_blocking(move || write(&path, &periods)).await {
            Ok(Err(error)) if !has_warned => {
                tracing::warn!(%error, "cannot write {FILE}; the history may overstate or miss an outage of all nodes");
                has_warned = true;
            }
            Ok(Ok(())) => (stored, has_warned) = (served, false),
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

fn read(path: &Path) -> Option<Periods> {
    let mut bytes = Vec::new();
    let mut file = File::open(path).ok()?.take(FILE_BYTES as u64);
    file.read_to_end(&mut bytes).ok()?;
    let periods: Vec<(UnixMs, UnixMs)> = serde_json::from_slice(&bytes).ok()?;
    Some(periods.into_iter().collect())
}

/// Overwrites the file without an fsync, which would compete with the log's. After a power cut it may
/// be older, and the outage's upper bound is then longer.
fn write(path: &Path, periods: &[(UnixMs, UnixMs)]) -> io::Result<()> {
    let mut bytes = serde_json::to_vec(periods)?;
    bytes.resize(FILE_BYTES, b' ');
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    options.open(path)?.write_all(&bytes)
}
