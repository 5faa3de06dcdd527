//! Delays deleting an ended branch until it has sent its e-mails to users, for at most
//! `KEPT_FOR_MS_MAX`.
//!
//! A closed branch cannot record in its log that an e-mail was sent, so the nodes tell each other
//! in their status reports. The server crate does the sending.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use domain::schedule::session::Plan;
use domain::{NodeId, SessionId, UnixMs};
use tokio::time::Instant;

use crate::cluster::{LocalNode, PeerMonitor};
use crate::runtime::locks::lock;

/// How long an ended branch is kept so that it can send its e-mails, by the main line's clock. It
/// matches a mail server's retry period (RFC 5321 §4.5.4.1).
pub const KEPT_FOR_MS_MAX: u64 = 5 * 24 * 3_600_000;
/// A node stops waiting for a branch's e-mails once at least half of the voters have reported no
/// genesis for this long, in real time. The wait allows a restarted voter to read its files.
pub const ALONE_MAX: Duration = Duration::from_secs(10);
/// The maximum number of sessions that are remembered as mailed. Beyond it, the first in name order
/// is forgotten, because its branch was deleted long ago.
const SESSIONS_MAX: usize = 16;

#[derive(Debug, Default)]
struct MailState {
    /// Whether this node e-mails notices to users.
    mails_notices: bool,
    /// The sessions whose branches have sent all their e-mails.
    mailed: BTreeSet<SessionId>,
    /// For each branch that too few nodes still hold to elect a leader, the time when that was
    /// first seen.
    alone: BTreeMap<SessionId, Instant>,
}

/// Records which branches have sent all their e-mails, as far as this node knows.
#[derive(Debug)]
struct MailProgress(Mutex<MailState>);

impl MailProgress {
    pub(crate) fn new(mails_notices: bool) -> Self {
        Self(Mutex::new(MailState {
            mails_notices,
            ..MailState::default()
        }))
    }

    fn known(&self) -> MutexGuard<'_, MailState> {
        lock(&self.0)
    }

    /// Records `is_alone`, and returns whether it has been true for at least `ALONE_MAX`.
    fn was_alone(&self, session: &SessionId, is_alone: bool, now: Instant) -> bool {
        let mut known = self.known();
        if !is_alone {
            known.alone.remove(session);
            return false;
        }
        let since = *known.alone.entry(session.clone()).or_insert(now);
        now.saturating_duration_since(since) >= ALONE_MAX
    }
}

/// Whether the session's branch ended at least `KEPT_FOR_MS_MAX` ago.
fn retention_expired(plan: &Plan, now: UnixMs) -> bool {
    let ended = plan.final_record.as_ref().map(|record| record.at);
    ended.is_some_and(|ended| now.since(ended) >= KEPT_FOR_MS_MAX)
}

/// Tracks which ended branches still have e-mails to send to users.
pub struct BranchMail {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    mailed: MailProgress,
}

impl BranchMail {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        mails_notices: bool,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            mailed: MailProgress::new(mails_notices),
        }
    }

    /// Records that the branch has no more e-mails to send.
    pub fn mark_mailed(&self, session: &SessionId) {
        let mut known = self.mailed.known();
        known.alone.remove(session);
        known.mailed.insert(session.clone());
        while known.mailed.len() > SESSIONS_MAX {
            known.mailed.pop_first();
        }
    }

    /// The sessions whose branches are known to have sent all their e-mails.
    pub(crate) fn mailed(&self) -> Vec<SessionId> {
        self.mailed.known().mailed.iter().cloned().collect()
    }

    /// Whether the session's ended branch can be deleted now, instead of being kept to send
    /// e-mails.
    pub(crate) fn needs_no_mail(&self, plan: &Plan, voters: &BTreeSet<NodeId>) -> bool {
        let session = &plan.session.id;
        if !self.mailed.known().mails_notices || self.mailed().contains(session) {
            return true;
        }
        let reports_mailed = |node: &NodeId| {
            let report = self.monitor.report(*node);
            let mut mailed = report.into_iter().flat_map(|status| status.mailed);
            mailed.any(|entry| entry == session.as_str())
        };
        if voters.iter().any(reports_mailed) {
            // A voter reports that all e-mails were sent. Report that here too, because other nodes
            // may not be able to reach that voter.
            self.mark_mailed(session);
            return true;
        }
        let is_alone = self.is_alone(session, voters);
        if self.mailed.was_alone(session, is_alone, Instant::now()) {
            tracing::info!(%session, "most nodes have dropped the branch, so it can mail no more notices");
            return true;
        }
        let retention_expired = retention_expired(plan, self.local.time());
        if retention_expired {
            tracing::error!(%session, "dropping the branch although some of its notices were not mailed");
        }
        retention_expired
    }

    /// Whether so many other voters lack the session's branch that it cannot elect a leader.
    fn is_alone(&self, session: &SessionId, voters: &BTreeSet<NodeId>) -> bool {
        let has_none = |node: &&NodeId| {
            self.monitor.recent_report(**node).is_some_and(|status| {
                let mut geneses = status.geneses.iter();
                !geneses.any(|entry| entry.session == session.as_str())
            })
        };
        let others = voters.iter().filter(|node| **node != self.local.id());
        2 * others.filter(has_none).count() >= voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_branch_stops_waiting_to_send_its_mail_after_ten_seconds_without_quorum() {
        let mailed = MailProgress::new(true);
        let session = SessionId::parse("S2").unwrap();
        let began = Instant::now();
        assert!(!mailed.was_alone(&session, true, began));
        let almost = ALONE_MAX.checked_sub(Duration::from_secs(1)).unwrap();
        assert!(!mailed.was_alone(&session, true, began + almost));
        assert!(mailed.was_alone(&session, true, began + ALONE_MAX));
        // A node that was only starting reports the branch again, which resets the timer.
        assert!(!mailed.was_alone(&session, false, began + ALONE_MAX));
        assert!(!mailed.was_alone(&session, true, began + ALONE_MAX));
    }
}
