//! Compares this node's clock with its peers' (replication.md, Time). A node that differs by more
//! than two seconds does not lead, propose or serve.
//!
//! The machines' clocks are compared without the simulated offset, because nodes apply changes to
//! that offset at different times. The monotonic clock times the comparison, and detects clock
//! steps between two comparisons.

use std::collections::{BTreeMap, VecDeque};
use std::iter::repeat_n;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use domain::NodeId;
use futures::future::join_all;
use proto::peer::v1::{self as peer, GetNodeStatusRequest, GetNodeStatusResponse};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Status};

use crate::cluster::failover::standing::EpochStanding;
use crate::replication::Peers;
use crate::runtime::clock::{Clock, ClockVerdict, LastGoodReading, Reading, signed};
use crate::runtime::locks::{read_lock, write_lock};

const POLL_EVERY: Duration = Duration::from_secs(1);
/// The poll interval until the first result, short for a quick start.
const POLL_EVERY_AT_FIRST: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of recent calls from which a peer's round trip is taken.
const ROUND_TRIPS_KEPT: usize = 5;

/// The maximum age of a peer's status report that still counts as current.
pub const STATUS_AGE_MAX: Duration = Duration::from_secs(5);

/// The latest status report from each peer, with its arrival time.
#[derive(Debug, Clone, Default)]
pub struct PeerStatuses {
    latest: Arc<RwLock<BTreeMap<NodeId, (Instant, GetNodeStatusResponse)>>>,
    refusals: Arc<RwLock<BTreeMap<NodeId, String>>>,
    round_trips: Arc<RwLock<BTreeMap<NodeId, VecDeque<Duration>>>>,
    count: Arc<watch::Sender<u64>>,
}

impl PeerStatuses {
    /// A node's latest status and its age. `None` if the node has never responded.
    #[must_use]
    pub fn latest(&self, node: NodeId) -> Option<(Duration, GetNodeStatusResponse)> {
        let latest = read_lock(&self.latest);
        let (at, status) = latest.get(&node)?;
        Some((at.elapsed(), status.clone()))
    }

    /// The round trip to a node: the shortest of the recent status calls, because a call can also
    /// include connecting or waiting for a busy core.
    #[must_use]
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        let all = read_lock(&self.round_trips);
        all.get(&node)?.iter().min().copied()
    }

    fn record_round_trip(&self, node: NodeId, took: Duration) {
        let mut all = write_lock(&self.round_trips);
        let recent = all.entry(node).or_default();
        recent.push_front(took);
        recent.truncate(ROUND_TRIPS_KEPT);
    }

    /// The latest reason that a reachable node gave for rejecting this node's requests.
    #[must_use]
    pub fn refusal(&self, node: NodeId) -> Option<String> {
        read_lock(&self.refusals).get(&node).cloned()
    }

    fn record_refusal(&self, node: NodeId, refused: &Status) {
        let mut refusals = write_lock(&self.refusals);
        if refused.code() != Code::FailedPrecondition {
            // The peer is unreachable, starting or stopping.
            refusals.remove(&node);
            return;
        }
        let reason = refused.message();
        let former = refusals.insert(node, reason.to_owned());
        if former.as_deref() != Some(reason) {
            tracing::error!(%node, %reason, "a peer rejects this node's requests");
        }
    }

    fn record(&self, node: NodeId, status: GetNodeStatusResponse) {
        write_lock(&self.refusals).remove(&node);
        write_lock(&self.latest).insert(node, (Instant::now(), status));
        self.count
            .send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Returns a receiver that changes whenever a status arrives.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }
}

/// Compares the clocks periodically, until `verdict` has no receivers.
pub(crate) async fn watch(
    peers: Peers,
    last_good: LastGoodReading,
    statuses: PeerStatuses,
    standing: watch::Receiver<EpochStanding>,
    verdict: watch::Sender<ClockVerdict>,
) {
    let baseline = LastGoodReading::none_yet(Arc::clone(&last_good.base));
    let mut quick = tokio::time::interval(POLL_EVERY_AT_FIRST);
    let mut steady = tokio::time::interval(POLL_EVERY);
    quick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    steady.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !verdict.is_closed() {
        if *verdict.borrow() == ClockVerdict::Unknown {
            quick.tick().await;
        } else {
            steady.tick().await;
        }
        // Read before polling, so that a step during the poll is not recorded as good.
        let reading = last_good.read();
        let ahead = poll(&peers, last_good.base.as_ref(), &statuses).await;
        let enough = enough(&peers, &promotion_voters(&standing.borrow()), &ahead);
        let found = if enough {
            let nodes = peers.all().len();
            derive_verdict(&ahead, nodes, reading, &last_good, &baseline, &statuses)
        } else {
            // Too few peers responded, so only a step of the local clock can change the verdict.
            let own = last_good.ahead_ms().map(ClockVerdict::from_offset);
            own.unwrap_or(*verdict.borrow())
        };
        // The peers are ahead of this clock, so stop ignoring a forward step: this machine was
        // paused, or they have accepted the step.
        if matches!(found, ClockVerdict::Off { ahead_ms } if ahead_ms < 0) {
            last_good.base.accept_step();
        }
        let before = verdict.send_replace(found);
        if before.is_good() != found.is_good() {
            tracing::info!(good = found.is_good(), "clock check result changed");
        }
    }
}

/// Polls every peer's status. Returns how many ms this clock is ahead of each that responded.
pub(crate) async fn poll(
    peers: &Peers,
    base: &dyn Clock,
    statuses: &PeerStatuses,
) -> BTreeMap<NodeId, i64> {
    let requests = peers.others().into_iter().map(|peer| async move {
        let mut client = peers.client(peer.node)?;
        let request = GetNodeStatusRequest {
            cluster: peers.cluster().0.to_vec().into(),
        };
        let before = Instant::now();
        let response = tokio::time::timeout(STATUS_TIMEOUT, client.get_node_status(request)).await;
        let status = match response.ok()? {
            Ok(status) => status.into_inner(),
            Err(refused) => {
                statuses.record_refusal(peer.node, &refused);
                return None;
            }
        };
        statuses.record_round_trip(peer.node, before.elapsed());
        // The response was written about half a round trip ago.
        let age_ms = u64::try_from(before.elapsed().as_millis() / 2).unwrap_or(u64::MAX);
        let theirs = signed(status.clock_base_ms.saturating_add(age_ms));
        let ahead = signed(base.now().0).saturating_sub(theirs);
        statuses.record(peer.node, status);
        Some((peer.node, ahead))
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// The voters in the accepted promotion order. They may be all that is left of their centre, if two
/// operators declared the other nodes dead.
fn promotion_voters(standing: &EpochStanding) -> Vec<NodeId> {
    let terms = standing.accepted.iter().map(|accepted| &accepted.terms);
    terms
        .flat_map(|terms| terms.voters.keys().copied())
        .collect()
}

/// Whether this node and the responders are a majority of the cluster, of this node's centre, or of
/// the promotion's voters including this node. An isolated centre must be able to continue.
fn enough(peers: &Peers, promotion_voters: &[NodeId], responders: &BTreeMap<NodeId, i64>) -> bool {
    let majority = |nodes: &[NodeId]| {
        let present = nodes
            .iter()
            .filter(|node| **node == peers.me() || responders.contains_key(node))
            .count();
        present > nodes.len() / 2
    };
    let all: Vec<NodeId> = peers.all().into_iter().map(|peer| peer.node).collect();
    let centre = peers.get(peers.me()).map(|me| peers.of_centre(&me.centre));
    let has_voter_majority = promotion_voters.contains(&peers.me()) && majority(promotion_voters);
    majority(&all) || has_voter_majority || centre.is_some_and(|centre| majority(&centre))
}

/// Derives the verdict from the clock differences to a quorum. `nodes` is the cluster's size.
///
/// If the clocks agree, updates `last_good`. `baseline` is a more strictly confirmed reading, which
/// shows which of two disagreeing halves has stepped. A clock that has stepped is good again once
/// most of the cluster agrees with it, or no responder disagrees.
fn derive_verdict(
    ahead: &BTreeMap<NodeId, i64>,
    nodes: usize,
    reading: Reading,
    last_good: &LastGoodReading,
    baseline: &LastGoodReading,
    statuses: &PeerStatuses,
) -> ClockVerdict {
    let mut offsets: Vec<i64> = ahead.values().copied().collect();
    if baseline.ahead_ms().is_some() && !baseline.is_steady() {
        // Assume that silent nodes agree with the responder that differs most.
        let farthest = ahead.values().max_by_key(|ahead| ahead.unsigned_abs());
        let silent = nodes.saturating_sub(ahead.len() + 1);
        offsets.extend(repeat_n(farthest.copied().unwrap_or(0), silent));
    }
    // A node that has just started cannot know which half stepped, so it uses its peers' verdicts.
    let is_vouched_for = baseline.ahead_ms().is_none() && vouched_for(ahead, statuses);
    let found = compare_with_median(
        offsets.iter().copied(),
        baseline.is_steady() || is_vouched_for,
    );
    if is_vouched_for && found.is_good() {
        last_good.record(reading);
        baseline.record(reading);
    }
    // Keep the old readings unless a majority agrees with this clock.
    if !compare_with_median(offsets.iter().copied(), false).is_good() {
        return found;
    }
    last_good.record(reading);
    let near = ahead
        .values()
        .map(|ahead| ClockVerdict::from_offset(*ahead));
    let near = near.filter(|near| near.is_good()).count();
    // Clocks that stepped together look like a majority when one other node is silent. So move the
    // baseline only if most of the cluster agrees, or this clock has not stepped. For a first
    // baseline, it is also enough that all responders agree.
    let most_agree = near >= nodes / 2;
    let begins = baseline.ahead_ms().is_none() && near == ahead.len();
    if most_agree || begins || baseline.is_steady() {
        baseline.record(reading);
    }
    found
}

/// Whether some peers report a good clock, and all of those agree with this clock.
fn vouched_for(ahead: &BTreeMap<NodeId, i64>, statuses: &PeerStatuses) -> bool {
    let reports_good = |node: NodeId| {
        let status = statuses.latest(node);
        status.is_some_and(|(_, status)| status.clock_verdict() == peer::ClockVerdict::Good)
    };
    let good = ahead.iter().filter(|(node, _)| reports_good(**node));
    let good: Vec<ClockVerdict> = good
        .map(|(_, ahead)| ClockVerdict::from_offset(*ahead))
        .collect();
    !good.is_empty() && good.iter().all(|near| near.is_good())
}

/// Compares this clock with the median of all clocks, including its own. Two equal halves that
/// disagree, such as two centres, give two medians. The half whose clocks stepped is then wrong.
fn compare_with_median(ahead: impl Iterator<Item = i64>, is_steady: bool) -> ClockVerdict {
    let [near, far] = middles(ahead).map(ClockVerdict::from_offset);
    if near.is_good() && is_steady {
        near
    } else {
        far
    }
}

/// The two middle values (equal for an odd count), with the smaller difference first.
fn middles(ahead: impl Iterator<Item = i64>) -> [i64; 2] {
    let mut all: Vec<i64> = ahead.chain([0]).collect();
    all.sort_unstable();
    let at = |index: usize| all.get(index).copied().unwrap_or(0);
    let mut middles = [at(all.len().saturating_sub(1) / 2), at(all.len() / 2)];
    middles.sort_by_key(|ahead| ahead.unsigned_abs());
    middles
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::{AHEAD_MS_MAX, OffsetClock};

    const YEAR: i64 = 31_536_000_000;

    fn is_good(ahead: &[i64], is_steady: bool) -> bool {
        compare_with_median(ahead.iter().copied(), is_steady).is_good()
    }

    #[test]
    fn one_clock_a_year_ahead_is_off_and_the_others_are_good() {
        // This clock is a year ahead of both peers.
        assert!(!is_good(&[YEAR, YEAR], true));
        // The view from a good node: a year behind the bad clock, and level with the other.
        assert!(is_good(&[-YEAR, 3], false));
    }

    #[test]
    fn when_two_clocks_differ_only_a_clock_that_has_not_stepped_is_good() {
        for ahead in [YEAR, -YEAR] {
            assert!(!is_good(&[ahead], false));
            assert!(is_good(&[ahead], true));
        }
        assert!(is_good(&[-40], false));
    }

    #[test]
    fn clock_step_in_one_centre_does_not_stop_the_other_centre() {
        // Three clocks stepped ahead. First the view from a steady node, then from a stepped one.
        assert!(is_good(&[1, -2, -30_000, -30_001, -30_002], true));
        assert!(!is_good(&[30_001, 30_002, 30_000, 1, -2], false));
    }

    #[test]
    fn stepped_half_stays_off_when_nodes_of_the_other_half_are_silent() {
        let clock = OffsetClock::default();
        let last_good = LastGoodReading::none_yet(Arc::new(clock.clone()));
        let baseline = LastGoodReading::none_yet(Arc::new(clock.clone()));
        // `others` has the differences to the responding peers, in a cluster of six.
        let found_good = |others: &[i64]| {
            let others = others.iter().copied();
            let ahead: BTreeMap<NodeId, i64> = (2..).map(NodeId).zip(others).collect();
            let statuses = PeerStatuses::default();
            derive_verdict(
                &ahead,
                6,
                last_good.read(),
                &last_good,
                &baseline,
                &statuses,
            )
            .is_good()
        };
        assert!(found_good(&[1, -2, 0, 2, -1]));
        // This clock steps together with two peers. The other three do not.
        clock.set_offset_ms(30_000);
        let halves = [1, -2, 30_000, 30_001, 30_002];
        assert!(!found_good(&halves));
        assert!(!found_good(&[1, -2, 30_000, 30_001]), "one node is silent");
        assert!(!found_good(&[1, -2, 30_000]), "two nodes are silent");
        assert!(found_good(&[1, -2]), "an isolated centre continues");
        assert!(!found_good(&halves));
        // This clock is corrected, and then the other three step.
        clock.set_offset_ms(0);
        assert!(found_good(&[1, -2, 0, 2, -1]));
        assert!(found_good(&[1, -2, -30_000, -30_001, -30_002]));
    }

    #[test]
    fn starting_node_trusts_the_half_that_reports_good_clocks() {
        let clock = OffsetClock::default();
        // In a cluster of six, two peers agree with this clock and three do not.
        let ahead = (2..).map(NodeId).zip([1, -2, 30_000, 30_001, 30_002]);
        let ahead: BTreeMap<NodeId, i64> = ahead.collect();
        let found_good = |good: &[u64]| {
            let statuses = PeerStatuses::default();
            for node in ahead.keys() {
                let verdict = match good.contains(&node.0) {
                    true => peer::ClockVerdict::Good,
                    false => peer::ClockVerdict::Off,
                };
                let status = GetNodeStatusResponse {
                    clock_verdict: verdict.into(),
                    ..GetNodeStatusResponse::default()
                };
                statuses.record(*node, status);
            }
            let [last_good, baseline] =
                [(); 2].map(|()| LastGoodReading::none_yet(Arc::new(clock.clone())));
            let check = || {
                let reading = last_good.read();
                derive_verdict(&ahead, 6, reading, &last_good, &baseline, &statuses).is_good()
            };
            let is_good = check();
            assert_eq!(check(), is_good, "the verdict is stable");
            assert_eq!(last_good.is_steady(), is_good);
            is_good
        };
        assert!(found_good(&[2, 3]));
        assert!(
            !found_good(&[4, 5, 6]),
            "this clock is in the half that stepped"
        );
        assert!(!found_good(&[]), "no peer reports a good clock");
        assert!(!found_good(&[2, 3, 4]), "both halves report good clocks");
    }

    #[test]
    fn clock_without_peers_is_good() {
        assert!(is_good(&[], false));
    }

    #[test]
    fn clock_step_invalidates_the_last_good_reading() {
        let clock = OffsetClock::default();
        let last_good = LastGoodReading::none_yet(Arc::new(clock.clone()));
        assert!(!last_good.is_steady());
        last_good.record(last_good.read());
        assert!(last_good.is_steady());
        for step in [YEAR, -YEAR, 10_000, -10_000] {
            clock.set_offset_ms(step);
            assert!(!last_good.is_steady(), "{step}");
        }
        // The peers stepped too, so the new reading is recorded as good.
        last_good.record(last_good.read());
        assert!(last_good.is_steady());
    }

    #[test]
    fn difference_above_two_seconds_is_off() {
        let limit = signed(AHEAD_MS_MAX);
        assert!(ClockVerdict::from_offset(limit).is_good());
        assert!(!ClockVerdict::from_offset(limit + 1).is_good());
        assert!(!ClockVerdict::from_offset(-limit - 1).is_good());
    }
}
