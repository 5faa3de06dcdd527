//! Measures each node's replication lag in time.
//!
//! Lag in entries means nothing on an idle line. So the leader periodically records the time and
//! its applied index: a canary. It has arrived once a node acknowledges a later message and has
//! persisted that index. One canary per node is in flight, and no log entries are written for it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use domain::{LogId, NodeId};
use openraft::async_runtime::watch::WatchReceiver as _;
use proto::peer::v1 as peer;
use tokio::time::Instant;

use crate::cluster::PeerMonitor;
use crate::replication::Line;
use crate::storage::raft;

/// A send time, with the leader's applied index at that time.
#[derive(Debug, Clone, Copy)]
struct Canary {
    /// The send time on Raft's clock, which also timestamps its messages.
    left: raft::Instant,
    /// The same time on the runtime's clock.
    at: Instant,
    index: u64,
}

/// The latest acknowledgement from a member.
#[derive(Debug, Clone, Copy)]
struct Answered {
    /// The send time of the latest message that the member acknowledged.
    sent: raft::Instant,
    /// The last index that the member has persisted.
    upto: u64,
}

/// The canary state of one member.
#[derive(Debug, Clone, Copy, Default)]
struct Flight {
    /// The send time of the latest canary that has arrived.
    arrived: Option<Instant>,
    under_way: Option<Canary>,
}

impl Flight {
    fn look(self, answered: Option<Answered>, next: Canary) -> Self {
        let arrived = self.under_way.filter(|canary| {
            answered.is_some_and(|answered| {
                canary.left <= answered.sent && canary.index <= answered.upto
            })
        });
        match arrived {
            Some(canary) => Self {
                arrived: Some(canary.at),
                under_way: Some(next),
            },
            None => Self {
                arrived: self.arrived,
                under_way: self.under_way.or(Some(next)),
            },
        }
    }
}

/// The main line's canaries, tracked by its leader.
#[derive(Debug, Default)]
pub(crate) struct Canaries(Mutex<LeaderCanaries>);

#[derive(Debug, Default)]
struct LeaderCanaries {
    /// The epoch and term of this node's leadership. `None` if it is not the leader.
    since: Option<(u64, u64)>,
    flights: BTreeMap<NodeId, Flight>,
}

impl Canaries {
    fn led(&self) -> MutexGuard<'_, LeaderCanaries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each member's latest acknowledgement. Empty unless this node is the leader.
fn answered(line: &Line) -> BTreeMap<NodeId, Option<Answered>> {
    let metrics = line.inner.raft.data_metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.replication.iter().flatten();
    members
        .map(|(node, upto)| {
            let sent = metrics.heartbeat.as_ref().and_then(|sent| sent.get(node));
            let sent = sent.and_then(Option::as_ref);
            let answered = sent.zip(upto.as_ref()).map(|(sent, upto)| Answered {
                sent: **sent,
                upto: raft::log_id(upto).index,
            });
            (NodeId(*node), answered)
        })
        .collect()
}

impl PeerMonitor {
    /// Records the canaries that have arrived, and sends the next ones. Only the leader does this.
    pub(crate) fn look_for_canaries(&self) {
        let main = self.local.main();
        if !main.is_leader() {
            *self.canaries.led() = LeaderCanaries::default();
            return;
        }
        let since = Some((main.reference().epoch, main.term()));
        if self.canaries.led().since != since {
            // Inherit the previous leader's ages, so that an absent node's lag is not reset.
            let flights = self.canaries_heard().into_iter().map(|(node, age)| {
                let flight = Flight {
                    arrived: Instant::now().checked_sub(age),
                    under_way: None,
                };
                (node, flight)
            });
            let flights = flights.collect();
            *self.canaries.led() = LeaderCanaries { since, flights };
        }
        // Read the time first, so that the index covers every write acknowledged before that time.
        let (at, left) = (Instant::now(), raft::now());
        let applied: Option<LogId> = *main.applied().borrow();
        let next = Canary {
            left,
            at,
            index: applied.map_or(0, |at| at.index),
        };
        let answered = answered(&main);
        let mut led = self.canaries.led();
        let flights = answered.into_iter().map(|(node, answered)| {
            let flight = led.flights.get(&node).copied().unwrap_or_default();
            (node, flight.look(answered, next))
        });
        let flights = flights.collect();
        led.flights = flights;
    }

    /// The age of each node's latest arrived canary, as measured by the most recently known leader.
    /// A node at which none has arrived is omitted.
    #[must_use]
    pub fn canaries(&self) -> BTreeMap<NodeId, Duration> {
        let own = self.canaries_sent();
        if own.is_empty() {
            self.canaries_heard()
        } else {
            own
        }
    }

    /// The canary ages for this node's status report. Empty unless it is the leader.
    pub(crate) fn canaries_told(&self) -> Vec<peer::CanaryAge> {
        let told = self.canaries_sent().into_iter();
        told.map(|(node, age)| peer::CanaryAge {
            node: node.0,
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        })
        .collect()
    }

    fn canaries_sent(&self) -> BTreeMap<NodeId, Duration> {
        let led = self.canaries.led();
        if led.since.is_none() {
            return BTreeMap::new();
        }
        let others = led
            .flights
            .iter()
            .filter(|(node, _)| **node != self.local.id());
        let others = others.filter_map(|(node, flight)| Some((*node, flight.arrived?.elapsed())));
        // The leader has no lag by definition.
        others.chain([(self.local.id(), Duration::ZERO)]).collect()
    }

    fn canaries_heard(&self) -> BTreeMap<NodeId, Duration> {
        let others = self.local.peers().others().into_iter();
        let words = others.filter_map(|peer| self.heard().from(peer.node));
        let leaders = words.filter(|(_, said)| !said.canaries.is_empty());
        // An isolated node may still consider itself the leader, so take the latest epoch and term.
        let latest = leaders.max_by_key(|(_, said)| {
            let main = said.lines.first();
            main.map(|main| {
                let epoch = main.line.as_ref().map_or(0, |line| line.epoch);
                (epoch, main.term)
            })
        });
        let told = latest.into_iter().flat_map(|(ago, said)| {
            let ages = said.canaries.into_iter();
            ages.map(move |told| {
                let age = ago.saturating_add(Duration::from_millis(told.age_ms));
                (NodeId(told.node), age)
            })
        });
        told.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canary_arrives_once_a_later_message_and_its_index_are_acknowledged() {
        let (start, began) = (Instant::now(), raft::now());
        let at = |ms| start + Duration::from_millis(ms);
        let left = |ms| began + Duration::from_millis(ms);
        let canary = |ms, index| Canary {
            left: left(ms),
            at: at(ms),
            index,
        };
        let answered = |ms, upto| {
            let sent = left(ms);
            Some(Answered { sent, upto })
        };
        let away = Flight::default().look(None, canary(0, 7));
        assert_eq!(away.arrived, None);
        // A member that has every entry, but has stopped responding.
        let silent = away.look(answered(0, 7), canary(1, 7));
        let silent = silent.look(answered(0, 7), canary(9_000, 7));
        assert_eq!(silent.arrived, Some(at(0)));
        // A member that responds, but lacks an entry.
        let behind = away.look(answered(500, 6), canary(600, 9));
        assert_eq!(behind.arrived, None);
        let there = behind.look(answered(700, 7), canary(800, 9));
        assert_eq!(there.arrived, Some(at(0)), "the one that left first");
    }
}
