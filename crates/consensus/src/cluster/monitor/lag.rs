//! Measures how long each node lags behind the leader.
//!
//! Lag in entries means nothing on an idle line. So the leader periodically notes the time and its
//! applied index. This marker has arrived at a node once the node has persisted that index and
//! acknowledged a later message. One marker per node is in flight, and no log entries are written
//! for it. The peer protocol calls a marker a canary; it is unrelated to canary accounts.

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
struct LagMarker {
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

/// Tracks one member's lag markers: the latest that it has reached, and the next.
#[derive(Debug, Clone, Copy, Default)]
struct LagTracker {
    /// The time of the latest lag marker that the member has reached.
    arrived: Option<Instant>,
    in_flight: Option<LagMarker>,
}

impl LagTracker {
    fn advance(self, ack: Option<MemberAck>, next: LagMarker) -> Self {
        let arrived = self.in_flight.filter(|marker| {
            ack.is_some_and(|ack| marker.left <= ack.sent && marker.index <= ack.upto)
        });
        match arrived {
            Some(marker) => Self {
                arrived: Some(marker.at),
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
pub(super) struct MemberLags {
    /// The epoch and term of this node's leadership. `None` if it is not the leader.
    since: Option<(u64, u64)>,
    trackers: BTreeMap<NodeId, LagTracker>,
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
    /// Records which members have reached their lag marker, and sets the next marker for
    /// those. Only the leader does this.
    pub(crate) fn update_lags(&self) {
        let main = self.local.main();
        if !main.is_leader() {
            *lock(&self.lags) = MemberLags::default();
            return;
        }
        let since = Some((main.reference().epoch, main.term()));
        if lock(&self.lags).since != since {
            // Start from the previous leader's measurements, so that an absent node's lag is not
            // reset.
            let trackers = self.lags_from_peers().into_iter().map(|(node, age)| {
                let tracker = LagTracker {
                    arrived: Instant::now().checked_sub(age),
                    in_flight: None,
                };
                (node, tracker)
            });
            let trackers = trackers.collect();
            *lock(&self.lags) = MemberLags { since, trackers };
        }
        // Read the time first, so that the index covers every write acknowledged before that time.
        let (at, left) = (Instant::now(), raft::now());
        let applied: Option<LogId> = *main.applied().borrow();
        let next = LagMarker {
            left,
            at,
            index: applied.map_or(0, |at| at.index),
        };
        let acknowledged = acknowledged(&main);
        let mut lags = lock(&self.lags);
        let trackers = acknowledged.into_iter().map(|(node, acknowledged)| {
            let tracker = lags.trackers.get(&node).copied().unwrap_or_default();
            (node, tracker.advance(acknowledged, next))
        });
        let trackers = trackers.collect();
        lags.trackers = trackers;
    }

    /// Each node's replication lag, as measured by the most recent known leader: the age of the
    /// last marker that the node reached. A node that has reached none is omitted.
    #[must_use]
    pub fn lags(&self) -> BTreeMap<NodeId, Duration> {
        let own = self.own_lags();
        if own.is_empty() {
            self.lags_from_peers()
        } else {
            own
        }
    }

    /// Each node's replication lag, for this node's status report. Empty unless this node is the
    /// leader.
    pub(crate) fn lag_report(&self) -> Vec<peer::CanaryAge> {
        let ages = self.own_lags().into_iter();
        ages.map(|(node, age)| peer::CanaryAge {
            node: node.0,
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        })
        .collect()
    }

    fn own_lags(&self) -> BTreeMap<NodeId, Duration> {
        let lags = lock(&self.lags);
        if lags.since.is_none() {
            return BTreeMap::new();
        }
        let others = lags
            .trackers
            .iter()
            .filter(|(node, _)| **node != self.local.id());
        let others = others.filter_map(|(node, tracker)| Some((*node, tracker.arrived?.elapsed())));
        // The leader has no lag by definition.
        others.chain([(self.local.id(), Duration::ZERO)]).collect()
    }

    fn lags_from_peers(&self) -> BTreeMap<NodeId, Duration> {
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
        let marker = |ms, index| LagMarker {
            left: left(ms),
            at: at(ms),
            index,
        };
        let acknowledged = |ms, upto| {
            let sent = left(ms);
            Some(MemberAck { sent, upto })
        };
        let away = LagTracker::default().advance(None, marker(0, 7));
        assert_eq!(away.arrived, None);
        // A member that has every entry, but has stopped responding.
        let silent = away.advance(acknowledged(0, 7), marker(1, 7));
        let silent = silent.advance(acknowledged(0, 7), marker(9_000, 7));
        assert_eq!(silent.arrived, Some(at(0)));
        // A member that responds, but lacks an entry.
        let behind = away.advance(acknowledged(500, 6), marker(600, 9));
        assert_eq!(behind.arrived, None);
        let there = behind.advance(acknowledged(700, 7), marker(800, 9));
        assert_eq!(there.arrived, Some(at(0)), "the marker that was sent first");
    }
}
