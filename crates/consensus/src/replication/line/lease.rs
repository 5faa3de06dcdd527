//! The read lease of a primary that has a witness.
//!
//! The leader confirms a read only if a majority of the secondary has acknowledged a message that
//! it sent at most `READ_LEASE` before. A node of the secondary supports a witnessed promotion only
//! `LEASE_WAIT` after the last message that it accepted. The two majorities overlap, so the old
//! primary has stopped confirming reads before the new one serves.
//!
//! This assumes that one of each primary node's two clocks, monotonic and wall, runs at least 86% as
//! fast as the secondary's. Writes do not depend on it.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use domain::State;
use domain::apply::planted::{self, Fault};
use tokio::time::Instant;

use crate::replication::line::Line;
use crate::runtime::clock::Stamp;
use crate::runtime::locks::lock;

const READ_LEASE: Duration = Duration::from_secs(2);
/// The longest time for which a node may reuse a confirmed read.
pub const CACHED_READ_MAX: Duration = Duration::from_secs(1);
/// The margin for the clocks' rates.
const MARGIN: Duration = Duration::from_millis(500);
pub(crate) const LEASE_WAIT: Duration = READ_LEASE
    .saturating_add(CACHED_READ_MAX)
    .saturating_add(MARGIN);

/// Reads the clocks by which leases and cached reads expire.
pub(super) fn now(line: &Line) -> Stamp {
    Stamp::now(&*line.inner.last_good.base)
}

/// Returns how old the secondary's acknowledgement may be at the start of a read, or `None` if
/// reads need none. `strict` mode has its own, stronger rule.
pub(super) fn length(state: &State) -> Option<Duration> {
    let protection = &state.header().protection;
    // A dismissed witness counts until the secondary knows of that, because it could still be
    // claimed. A degraded line needs no lease: the grant to degrade excludes a claim, or operators
    // overrode it.
    let is_witnessed = state.witness().is_some() || protection.witnessed_until > 0;
    if !is_witnessed || protection.degraded_since.is_some() || planted::is(Fault::ReadWithoutLease)
    {
        None
    } else if planted::is(Fault::SlowLeaseClock) {
        Some(READ_LEASE * 10)
    } else {
        Some(READ_LEASE)
    }
}

/// The last time at which a line on this node accepted a message that could renew a leader's lease.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    /// An earlier process may have accepted one just before this.
    started: Instant,
    last: Mutex<Option<Instant>>,
    /// The first commit index that a leader has sent since the line started.
    first_commit: OnceLock<u64>,
}

impl LeaderContact {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            last: Mutex::new(None),
            first_commit: OnceLock::new(),
        }
    }

    pub(super) fn note(&self) {
        *lock(&self.last) = Some(Instant::now());
    }

    pub(crate) fn note_commit(&self, index: u64) {
        self.first_commit.get_or_init(|| index);
    }

    /// Whether the entries up to `applied` include everything that was committed while the line was
    /// not running on this node.
    pub(crate) fn has_caught_up(&self, applied: u64) -> bool {
        self.first_commit.get().is_some_and(|at| *at <= applied)
    }

    /// The time since the last contact, if there was one.
    pub(crate) fn age(&self) -> Option<Duration> {
        lock(&self.last).map(|at| at.elapsed())
    }

    /// The time since the line started.
    pub(super) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The time since the last contact, or since the line started.
    pub(crate) fn silence(&self) -> Duration {
        lock(&self.last).unwrap_or(self.started).elapsed()
    }

    /// Waits until no lease can rest on this node. The line must have stopped.
    pub(crate) async fn outlast_lease(&self) {
        // The silence counts from the line's start if there was no contact, which covers a message
        // that an earlier process accepted.
        if !planted::is(Fault::SkipLeaseWait) {
            tokio::time::sleep(LEASE_WAIT.saturating_sub(self.silence())).await;
        }
    }
}
