//! Drives openraft's timers: triggers a leader's heartbeats, and suspends a follower's ticks.
//!
//! openraft has one setting for both the heartbeat interval and the heartbeat timeout. The timeout
//! must be longer, so the setting is used for that, and this module triggers the heartbeats.
//!
//! openraft's timer ticks five times per heartbeat timeout, and each tick wakes an idle node. A
//! follower needs the ticks only to notice its election timeout. So they stay off until the leader
//! has been silent for the shortest election timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::oneshot;

use crate::replication::line::{ELECTION_MIN_MS, HEARTBEAT_MS, Line};

const SHORTEST_TIMEOUT: Duration = Duration::from_millis(ELECTION_MIN_MS);
/// A leader lacks a quorum once none has responded for this long. It outlasts an election timeout.
const QUORUM_SILENCE: Duration = Duration::from_secs(1);

/// Sends the regular heartbeats while this node leads, for as long as the line runs. Also keeps
/// `lacks_quorum` up to date.
pub(super) async fn send_heartbeats(line: Line, lacks_quorum: Arc<AtomicBool>) {
    let trigger = line.inner.raft.trigger();
    loop {
        line.until_leader().await;
        lacks_quorum.store(
            has_lost_quorum(&line) || line.steps_aside(),
            Ordering::SeqCst,
        );
        // A failed engine is reported by `Line::failed`.
        let _failed = line.unless_stopped(trigger.heartbeat()).await;
        tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
    }
}

fn has_lost_quorum(line: &Line) -> bool {
    let metrics = line.inner.raft.metrics();
    let acknowledged = metrics.borrow_watched().last_quorum_acked;
    // A sole voter's time advances only when a learner responds.
    acknowledged.is_some_and(|sent| sent.elapsed() >= QUORUM_SILENCE)
        && line.group().membership().voters.len() > 1
}

/// Turns openraft's timer off while this node hears from a leader, and on otherwise. Runs for as
/// long as the line does.
pub(super) async fn suspend_while_following(line: Line) {
    let raft = &line.inner.raft;
    let me = line.inner.peers.me().0;
    let mut metrics = raft.server_metrics();
    loop {
        let leader = metrics.borrow_and_update().current_leader;
        let follows = leader.is_some_and(|leader| leader != me);
        let rest = match follows {
            true => time_to_timeout(&line).await,
            false => None,
        };
        raft.runtime_config().tick(rest.is_none());
        tokio::select! {
            () = tokio::time::sleep(rest.unwrap_or(SHORTEST_TIMEOUT)), if follows => {}
            changed = metrics.changed() => if changed.is_err() {
                // Stopping the line cancels this task. Returning would be reported as a failure.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The time until the earliest possible election timeout. `None` if it may already have passed.
async fn time_to_timeout(line: &Line) -> Option<Duration> {
    let (sender, receiver) = oneshot::channel();
    // `with_raft_state` would log an error if this task were cancelled meanwhile.
    let request = line.inner.raft.external_request(|state| {
        let _cancelled = sender.send(state.vote_last_modified());
    });
    line.unless_stopped(request).await?.ok()?;
    let last_contact = receiver.await.ok()??;
    SHORTEST_TIMEOUT
        .checked_sub(last_contact.elapsed())
        .filter(|rest| !rest.is_zero())
}
