//! Compares this node's clock with its peers' (replication.md, Time). A node that differs by more
//! than two seconds does not lead, propose or serve.
//!
//! The comparison ignores a test cluster's clock offset, because nodes apply a change of that
//! offset at different times. The monotonic clock measures each round trip, and reveals a sudden
//! jump (a step) of the machine's clock between two comparisons.

use std::collections::{BTreeMap, VecDeque};
use std::iter::repeat_n;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use domain::{CentreName, NodeId};
use futures::StreamExt as _;
use futures::future::{join_all, ready};
use futures::stream::FuturesUnordered;
use proto::peer::v1::{self as peer, GetNodeStatusRequest, GetNodeStatusResponse};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Status};

use crate::cluster::failover::standing::EpochStanding;
use crate::replication::Peers;
use crate::runtime::clock::{Clock, ClockVerdict, LastGoodReading, Reading, signed};
use crate::runtime::locks::{read_lock, write_lock};

const POLL_EVERY: Duration = Duration::from_secs(1);
/// The poll interval until the first comparison succeeds. It is short, so that a node starts
/// quickly.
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
    unresolved: Arc<RwLock<BTreeMap<NodeId, String>>>,
    lost_disks: Arc<RwLock<BTreeMap<NodeId, Instant>>>,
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

    /// The age of a node's latest status.
    pub(super) fn age(&self, node: NodeId) -> Option<Duration> {
        Some(read_lock(&self.latest).get(&node)?.0.elapsed())
    }

    /// Whether the latest status of some node satisfies the predicate.
    pub(super) fn any(&self, predicate: impl Fn(&GetNodeStatusResponse) -> bool) -> bool {
        let latest = read_lock(&self.latest);
        latest.values().any(|(_, status)| predicate(status))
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

    /// The node's host name, if it did not resolve at the latest attempt to connect.
    #[must_use]
    pub fn unresolved_name(&self, node: NodeId) -> Option<String> {
        read_lock(&self.unresolved).get(&node).cloned()
    }

    fn record_unresolved(&self, node: NodeId, name: Option<String>) {
        let mut all = write_lock(&self.unresolved);
        let Some(name) = name else {
            all.remove(&node);
            return;
        };
        if all.insert(node, name.clone()).is_none() {
            tracing::warn!(%node, %name, "a peer's name does not resolve");
        }
    }

    /// Whether the node has lately asked to join with an empty disk, although it once had a log.
    #[must_use]
    pub fn has_lost_disk(&self, node: NodeId) -> bool {
        let asked = read_lock(&self.lost_disks).get(&node).copied();
        asked.is_some_and(|at| at.elapsed() <= STATUS_AGE_MAX)
    }

    pub(crate) fn record_lost_disk(&self, node: NodeId) {
        let mut all = write_lock(&self.lost_disks);
        all.retain(|_, at| at.elapsed() <= STATUS_AGE_MAX);
        all.insert(node, Instant::now());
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
        self.record_unresolved(node, None);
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
        // Read the clock before polling, so that a jump during the poll is not recorded as a good
        // reading.
        let reading = last_good.read();
        let mut ahead = poll(&peers, last_good.base.as_ref(), &statuses).await;
        ahead.retain(|node, _| peers.is_trusted(*node));
        let enough = enough(&peers, &promotion_voters(&standing.borrow()), &ahead);
        let found = if enough {
            let nodes = peers.all().len();
            derive_verdict(&ahead, nodes, reading, &last_good, &baseline, &statuses)
        } else {
            // Too few peers responded, so only a jump of this node's own clock can change the
            // verdict.
            let own = last_good.ahead_ms().map(ClockVerdict::from_offset);
            own.unwrap_or(*verdict.borrow())
        };
        // If the peers' clocks are ahead, stop ignoring any forward jump of this machine's clock.
        // The jump was real: this machine was paused, or the peers have accepted the same jump.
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
        let Ok(response) = response else {
            // The name may resolve by now, to an address that drops packets.
            statuses.record_unresolved(peer.node, None);
            return None;
        };
        let status = match response {
            Ok(status) => status.into_inner(),
            Err(refused) => {
                statuses.record_refusal(peer.node, &refused);
                statuses.record_unresolved(peer.node, peers.unresolved_name(&peer, &refused));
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

/// Whether most nodes of the centre respond to a status call. It does not wait for the rest.
pub(crate) async fn probe(peers: &Peers, centre: &CentreName) -> bool {
    let nodes = peers.of_centre(centre);
    let majority = nodes.len() / 2 + 1;
    let calls = nodes.into_iter().map(|node| async move {
        let request = GetNodeStatusRequest {
            cluster: peers.cluster().0.to_vec().into(),
        };
        let mut client = peers.client(node)?;
        let response = tokio::time::timeout(STATUS_TIMEOUT, client.get_node_status(request)).await;
        response.ok()?.ok().map(drop)
    });
    let responses = calls.collect::<FuturesUnordered<_>>().filter_map(ready);
    responses.take(majority).count().await == majority
}

/// The voters named in the accepted promotion order. They may be the only nodes left in their
/// centre, if two operators declared the others dead.
fn promotion_voters(standing: &EpochStanding) -> Vec<NodeId> {
    let terms = standing.accepted.iter().map(|accepted| &accepted.terms);
    terms
        .flat_map(|terms| terms.voters.keys().copied())
        .collect()
}

/// Whether enough peers responded to judge this clock. Together with this node, they must be a
/// majority of the cluster, of its centre, or of a promotion's voters that include it. The smaller
/// groups count so that an isolated centre can continue.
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

/// Judges this node's clock from its differences to the peers that responded. `nodes` is the
/// cluster's size.
///
/// If the clocks agree, this updates `last_good`. `baseline` is a similar reading that needs wider
/// agreement. When two halves of the cluster disagree, it shows whether this clock is one that
/// jumped. A clock that has jumped is good again once most of the cluster agrees with it, or no
/// responder disagrees.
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
        // This clock has jumped, so assume the worst: silent nodes side with the peer that differs
        // most.
        let farthest = ahead.values().max_by_key(|ahead| ahead.unsigned_abs());
        let silent = nodes.saturating_sub(ahead.len() + 1);
        offsets.extend(repeat_n(farthest.copied().unwrap_or(0), silent));
    }
    // A node that has just started cannot know whose clocks jumped, so it relies on the peers that
    // report a good clock.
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
    // Clocks that jumped together look like a majority when one other node is silent. So update
    // `baseline` only if most of the cluster agrees, or this clock has not jumped. To set it for
    // the first time, it is also enough that all responders agree.
    let most_agree = near >= nodes / 2;
    let begins = baseline.ahead_ms().is_none() && near == ahead.len();
    if most_agree || begins || baseline.is_steady() {
        baseline.record(reading);
    }
    found
}

/// Whether at least one peer reports its own clock as good, and all such peers agree with this
/// clock.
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

/// Compares this clock with the median of all clocks, including its own. If two equal halves
/// disagree, such as two centres, there are two medians. The half whose clocks jumped is then
/// wrong.
fn compare_with_median(ahead: impl Iterator<Item = i64>, is_steady: bool) -> ClockVerdict {
    let [near, far] = middles(ahead).map(ClockVerdict::from_offset);
    if near.is_good() && is_steady {
        near
    } else {
        far
    }
}

/// The two medians of the clock differences, the one nearer to zero first. They are equal for an
/// odd number of clocks.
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
    fn only_the_node_whose_clock_is_a_year_ahead_of_its_peers_is_judged_to_have_a_wrong_clock() {
        // This node's clock is a year ahead of both peers' clocks.
        assert!(!is_good(&[YEAR, YEAR], true));
        // The view from a good node: a year behind the bad clock, and level with the other.
        assert!(is_good(&[-YEAR, 3], false));
    }

    #[test]
    fn of_two_nodes_whose_clocks_disagree_only_the_one_whose_clock_did_not_jump_is_trusted() {
        for ahead in [YEAR, -YEAR] {
            assert!(!is_good(&[ahead], false));
            assert!(is_good(&[ahead], true));
        }
        assert!(is_good(&[-40], false));
    }

    #[test]
    fn clock_jump_on_all_nodes_of_one_centre_leaves_the_clocks_of_the_other_centre_trusted() {
        // Three clocks jumped ahead. Check first from a node whose clock did not, then from one
        // whose did.
        assert!(is_good(&[1, -2, -30_000, -30_001, -30_002], true));
        assert!(!is_good(&[30_001, 30_002, 30_000, 1, -2], false));
    }

    #[test]
    fn clocks_that_jumped_together_stay_distrusted_when_some_correct_peers_stop_responding() {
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
        // This node's clock jumps together with two peers' clocks. The other three do not.
        clock.set_offset_ms(30_000);
        let halves = [1, -2, 30_000, 30_001, 30_002];
        assert!(!found_good(&halves));
        assert!(!found_good(&[1, -2, 30_000, 30_001]), "one node is silent");
        assert!(!found_good(&[1, -2, 30_000]), "two nodes are silent");
        assert!(found_good(&[1, -2]), "an isolated centre continues");
        assert!(!found_good(&halves));
        // This node's clock is corrected, and then the three clocks that were right jump ahead.
        clock.set_offset_ms(0);
        assert!(found_good(&[1, -2, 0, 2, -1]));
        assert!(found_good(&[1, -2, -30_000, -30_001, -30_002]));
    }

    #[test]
    fn when_clocks_split_evenly_a_starting_node_trusts_the_half_that_reports_itself_correct() {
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
    fn clock_of_a_node_without_peers_is_trusted() {
        assert!(is_good(&[], false));
    }

    #[test]
    fn clock_that_jumps_after_a_successful_check_is_no_longer_considered_steady() {
        let clock = OffsetClock::default();
        let last_good = LastGoodReading::none_yet(Arc::new(clock.clone()));
        assert!(!last_good.is_steady());
        last_good.record(last_good.read());
        assert!(last_good.is_steady());
        for step in [YEAR, -YEAR, 10_000, -10_000] {
            clock.set_offset_ms(step);
            assert!(!last_good.is_steady(), "{step}");
        }
        // The peers' clocks jumped too, so the new reading is recorded as good.
        last_good.record(last_good.read());
        assert!(last_good.is_steady());
    }

    #[test]
    fn clock_more_than_two_seconds_away_from_its_peers_is_judged_wrong() {
        let limit = signed(AHEAD_MS_MAX);
        assert!(ClockVerdict::from_offset(limit).is_good());
        assert!(!ClockVerdict::from_offset(limit + 1).is_good());
        assert!(!ClockVerdict::from_offset(-limit - 1).is_good());
    }
}
