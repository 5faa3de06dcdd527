//! Measures how long each node lags behind the leader.
//!
//! Lag in entries means nothing on an idle line. So the leader periodically notes the time and its
//! applied index. This module calls that note a canary; it is unrelated to canary accounts. A
//! canary has arrived at a node once the node has persisted that index and acknowledged a later
//! message. One canary per node is in flight, and no log entries are written for it.

use std::collections::BTreeMap;
use std::time::Duration;

use domain::{LogId, NodeId};
use openraft::async_runtime::watch::WatchReceiver as _;
use proto::peer::v1 as peer;
use tokio::time::Instant;

use crate::cluster::PeerMonitor;
use crate::replication::Line;
use crate::runtime::locks::lock;
use crate::storage::raft;

/// A marker for measuring replication lag: a point in time, and the leader's applied index then.
#[derive(Debug, Clone, Copy)]
struct Canary {
    /// The marker's time by openraft's clock, so that it can be compared with message send times.
    left: raft::Instant,
    /// The same moment by tokio's clock.
    at: Instant,
    index: u64,
}

/// The latest acknowledgement from a member.
#[derive(Debug, Clone, Copy)]
struct MemberAck {
    /// The send time of the latest message that the member acknowledged.
    sent: raft::Instant,
    /// The last index that the member has persisted.
    upto: u64,
}

/// Tracks one member's lag markers (`Canary`): the latest that it has reached, and the next.
#[derive(Debug, Clone, Copy, Default)]
struct CanaryTracker {
    /// The time of the latest lag marker that the member has reached.
    arrived: Option<Instant>,
    in_flight: Option<Canary>,
}

impl CanaryTracker {
    fn advance(self, ack: Option<MemberAck>, next: Canary) -> Self {
        let arrived = self.in_flight.filter(|canary| {
            ack.is_some_and(|ack| canary.left <= ack.sent && canary.index <= ack.upto)
        });
        match arrived {
            Some(canary) => Self {
                arrived: Some(canary.at),
                in_flight: Some(next),
            },
            None => Self {
                arrived: self.arrived,
                in_flight: self.in_flight.or(Some(next)),
            },
        }
    }
}

/// The leader's lag measurements for each member of the main line.
#[derive(Debug, Default)]
pub(super) struct LeaderCanaries {
    /// The epoch and term of this node's leadership. `None` if it is not the leader.
    since: Option<(u64, u64)>,
    trackers: BTreeMap<NodeId, CanaryTracker>,
}

/// Each member's latest acknowledgement. Empty unless this node is the leader.
fn acknowledged(line: &Line) -> BTreeMap<NodeId, Option<MemberAck>> {
    let metrics = line.inner.raft.data_metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.replication.iter().flatten();
    members
        .map(|(node, upto)| {
            let sent = metrics.heartbeat.as_ref().and_then(|sent| sent.get(node));
            let sent = sent.and_then(Option::as_ref);
            let acknowledged = sent.zip(upto.as_ref()).map(|(sent, upto)| MemberAck {
                sent: **sent,
                upto: raft::log_id(upto).index,
            });
            (NodeId(*node), acknowledged)
        })
        .collect()
}

impl PeerMonitor {
    /// Records which members have reached their lag marker (`Canary`), and sets the next marker for
    /// those. Only the leader does this.
    pub(crate) fn update_canaries(&self) {
        let main = self.local.main();
        if !main.is_leader() {
            *lock(&self.canaries) = LeaderCanaries::default();
            return;
        }
        let since = Some((main.reference().epoch, main.term()));
        if lock(&self.canaries).since != since {
            // Start from the previous leader's measurements, so that an absent node's lag is not
            // reset.
            let trackers = self.canaries_from_peers().into_iter().map(|(node, age)| {
                let tracker = CanaryTracker {
                    arrived: Instant::now().checked_sub(age),
                    in_flight: None,
                };
                (node, tracker)
            });
            let trackers = trackers.collect();
            *lock(&self.canaries) = LeaderCanaries { since, trackers };
        }
        // Read the time first, so that the index covers every write acknowledged before that time.
        let (at, left) = (Instant::now(), raft::now());
        let applied: Option<LogId> = *main.applied().borrow();
        let next = Canary {
            left,
            at,
            index: applied.map_or(0, |at| at.index),
        };
        let acknowledged = acknowledged(&main);
        let mut canaries = lock(&self.canaries);
        let trackers = acknowledged.into_iter().map(|(node, acknowledged)| {
            let tracker = canaries.trackers.get(&node).copied().unwrap_or_default();
            (node, tracker.advance(acknowledged, next))
        });
        let trackers = trackers.collect();
        canaries.trackers = trackers;
    }

    /// Each node's replication lag, as measured by the most recent known leader: the age of the
    /// last marker (`Canary`) that the node reached. A node that has reached none is omitted.
    #[must_use]
    pub fn canaries(&self) -> BTreeMap<NodeId, Duration> {
        let own = self.own_canaries();
        if own.is_empty() {
            self.canaries_from_peers()
        } else {
            own
        }
    }

    /// Each node's replication lag, for this node's status report. Empty unless this node is the
    /// leader.
    pub(crate) fn canary_report(&self) -> Vec<peer::CanaryAge> {
        let ages = self.own_canaries().into_iter();
        ages.map(|(node, age)| peer::CanaryAge {
            node: node.0,
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        })
        .collect()
    }

    fn own_canaries(&self) -> BTreeMap<NodeId, Duration> {
        let canaries = lock(&self.canaries);
        if canaries.since.is_none() {
            return BTreeMap::new();
        }
        let others = canaries
            .trackers
            .iter()
            .filter(|(node, _)| **node != self.local.id());
        let others = others.filter_map(|(node, tracker)| Some((*node, tracker.arrived?.elapsed())));
        // The leader has no lag by definition.
        others.chain([(self.local.id(), Duration::ZERO)]).collect()
    }

    fn canaries_from_peers(&self) -> BTreeMap<NodeId, Duration> {
        let others = self.local.peers().other_ids();
        let statuses = others.filter_map(|peer| self.statuses().latest(peer));
        let leaders = statuses.filter(|(_, status)| !status.canaries.is_empty());
        // An isolated node may still consider itself the leader, so take the latest epoch and term.
        let latest = leaders.max_by_key(|(_, status)| {
            let main = status.lines.first();
            main.map(|main| {
                let epoch = main.line.as_ref().map_or(0, |line| line.epoch);
                (epoch, main.term)
            })
        });
        let reported = latest.into_iter().flat_map(|(ago, status)| {
            let ages = status.canaries.into_iter();
            ages.map(move |reported| {
                let age = ago.saturating_add(Duration::from_millis(reported.age_ms));
                (NodeId(reported.node), age)
            })
        });
        reported.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_probe_arrives_once_the_peer_acknowledges_a_later_message_and_the_log_index() {
        let (start, began) = (Instant::now(), raft::now());
        let at = |ms| start + Duration::from_millis(ms);
        let left = |ms| began + Duration::from_millis(ms);
        let canary = |ms, index| Canary {
            left: left(ms),
            at: at(ms),
            index,
        };
        let acknowledged = |ms, upto| {
            let sent = left(ms);
            Some(MemberAck { sent, upto })
        };
        let away = CanaryTracker::default().advance(None, canary(0, 7));
        assert_eq!(away.arrived, None);
        // A member that has every entry, but has stopped responding.
        let silent = away.advance(acknowledged(0, 7), canary(1, 7));
        let silent = silent.advance(acknowledged(0, 7), canary(9_000, 7));
        assert_eq!(silent.arrived, Some(at(0)));
        // A member that responds, but lacks an entry.
        let behind = away.advance(acknowledged(500, 6), canary(600, 9));
        assert_eq!(behind.arrived, None);
        let there = behind.advance(acknowledged(700, 7), canary(800, 9));
        assert_eq!(there.arrived, Some(at(0)), "the canary that was sent first");
    }
}
