//! Compares this node's clock with its peers' (replication.md, Time): a node that is more than two
//! seconds from them does not lead, propose or serve.
//!
//! The clocks that are compared are the machines' own, before the offset of a simulated clock:
//! that one is part of the state, and nodes apply its jumps one after the other. The comparison
//! itself runs on the monotonic clock. Between two comparisons, a clock that steps is found out by
//! the monotonic clock too.

use std::collections::{BTreeMap, VecDeque};
use std::iter::repeat_n;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use domain::NodeId;
use futures::future::join_all;
use proto::peer::v1::{self as peer, GetNodeStatusRequest, GetNodeStatusResponse};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Status};

use crate::cluster::failover::standing::Standing;
use crate::replication::Peers;
use crate::runtime::clock::{Clock, ClockVerdict, LastGood, Reading, signed};

const POLL_EVERY: Duration = Duration::from_secs(1);
/// While nothing is known yet, so that a start is quick.
const POLL_EVERY_AT_FIRST: Duration = Duration::from_millis(100);
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How many calls to each peer the reported round trip is taken from.
const ROUND_TRIPS_KEPT: usize = 5;

/// How old a node's last word may be to be acted on.
pub const WORD_AGE_MAX: Duration = Duration::from_secs(5);

/// The latest word of each other node, with the time it came.
#[derive(Debug, Clone, Default)]
pub struct PeerStatuses {
    latest: Arc<RwLock<BTreeMap<NodeId, (Instant, GetNodeStatusResponse)>>>,
    refusals: Arc<RwLock<BTreeMap<NodeId, String>>>,
    round_trips: Arc<RwLock<BTreeMap<NodeId, VecDeque<Duration>>>>,
    count: Arc<watch::Sender<u64>>,
}

impl PeerStatuses {
    /// The latest status of a node, and how long ago it came; none if it was never heard.
    #[must_use]
    pub fn from(&self, node: NodeId) -> Option<(Duration, GetNodeStatusResponse)> {
        self.latest
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&node)
            .map(|(at, status)| (at.elapsed(), status.clone()))
    }

    /// The round trip to a node: the shortest of the recent status calls, because a call can also
    /// include connecting or waiting for a busy core.
    #[must_use]
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        let all = self.round_trips.read();
        let all = all.unwrap_or_else(PoisonError::into_inner);
        all.get(&node)?.iter().min().copied()
    }

    fn note_round_trip(&self, node: NodeId, took: Duration) {
        let all = self.round_trips.write();
        let mut all = all.unwrap_or_else(PoisonError::into_inner);
        let recent = all.entry(node).or_default();
        recent.push_front(took);
        recent.truncate(ROUND_TRIPS_KEPT);
    }

    /// Why a node that can be reached does not talk to this one, as it said last.
    #[must_use]
    pub fn refusal(&self, node: NodeId) -> Option<String> {
        self.refusals
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&node)
            .cloned()
    }

    fn note_refusal(&self, node: NodeId, refused: &Status) {
        let mut refusals = self
            .refusals
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if refused.code() != Code::FailedPrecondition {
            // It cannot be reached, or is about to start or end.
            refusals.remove(&node);
            return;
        }
        let said = refused.message();
        let former = refusals.insert(node, said.to_owned());
        if former.as_deref() != Some(said) {
            tracing::error!(%node, reason = %said, "a peer rejects this node's requests");
        }
    }

    fn note(&self, node: NodeId, status: GetNodeStatusResponse) {
        self.refusals
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&node);
        self.latest
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(node, (Instant::now(), status));
        self.count
            .send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Moves with every word that comes.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }
}

/// Compares for as long as anybody looks at the verdict.
pub(crate) async fn watch(
    peers: Peers,
    last_good: LastGood,
    heard: PeerStatuses,
    promised: watch::Receiver<Standing>,
    verdict: watch::Sender<ClockVerdict>,
) {
    let course = LastGood::none_yet(Arc::clone(&last_good.base));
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
        // From before the answers: a step that they may not have seen is not taken for good.
        let reading = last_good.read();
        let ahead = poll(&peers, last_good.base.as_ref(), &heard).await;
        let enough = enough(&peers, &founders(&promised.borrow()), &ahead);
        let found = if enough {
            let nodes = peers.all().len();
            judge(&ahead, nodes, reading, &last_good, &course, &heard)
        } else {
            // Peers that have gone do not move this clock; only its own jump does.
            let own = last_good.ahead_ms().map(ClockVerdict::of);
            own.unwrap_or(*verdict.borrow())
        };
        // Peers ahead of the held time: this machine was paused, or they have accepted the step.
        if matches!(found, ClockVerdict::Off { ahead_ms } if ahead_ms < 0) {
            last_good.base.accept_step();
        }
        let before = verdict.send_replace(found);
        if before.is_good() != found.is_good() {
            tracing::info!(good = found.is_good(), "clock check result changed");
        }
    }
}

/// Asks every other node for its time; gives how far this clock is ahead of each that answered.
pub(crate) async fn poll(
    peers: &Peers,
    base: &dyn Clock,
    heard: &PeerStatuses,
) -> BTreeMap<NodeId, i64> {
    let asked = peers.others().into_iter().map(|peer| async move {
        let mut client = peers.client(peer.node)?;
        let request = GetNodeStatusRequest {
            cluster: peers.cluster().0.to_vec().into(),
        };
        let before = Instant::now();
        let said = tokio::time::timeout(ANSWER_MAX, client.get_node_status(request)).await;
        let status = match said.ok()? {
            Ok(status) => status.into_inner(),
            Err(refused) => {
                heard.note_refusal(peer.node, &refused);
                return None;
            }
        };
        heard.note_round_trip(peer.node, before.elapsed());
        // The answer was written about half a round trip ago.
        let age_ms = u64::try_from(before.elapsed().as_millis() / 2).unwrap_or(u64::MAX);
        let theirs = signed(status.clock_base_ms.saturating_add(age_ms));
        let ahead = signed(base.now().0).saturating_sub(theirs);
        heard.note(peer.node, status);
        Some((peer.node, ahead))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The nodes that are to go on with the next main line, and know of no other yet. Two operators have
/// said of the others that they are lost.
fn founders(promised: &Standing) -> Vec<NodeId> {
    let terms = promised.accepted.iter().map(|accepted| &accepted.terms);
    terms
        .flat_map(|terms| terms.voters.keys().copied())
        .collect()
}

/// Whether those who answered, and this node, are a majority of the cluster, of this node's centre
/// or of the founders that it is one of: a centre that is cut off must be able to go on.
fn enough(peers: &Peers, founders: &[NodeId], answered: &BTreeMap<NodeId, i64>) -> bool {
    let majority = |nodes: &[NodeId]| {
        let present = nodes
            .iter()
            .filter(|node| **node == peers.me() || answered.contains_key(node))
            .count();
        present > nodes.len() / 2
    };
    let all: Vec<NodeId> = peers.all().into_iter().map(|peer| peer.node).collect();
    let centre = peers.get(peers.me()).map(|me| peers.of_centre(&me.centre));
    let founds = founders.contains(&peers.me()) && majority(founders);
    majority(&all) || founds || centre.is_some_and(|centre| majority(&centre))
}

/// The verdict by the differences to those who answered, which are enough, of so many nodes. Where
/// they agree, the reading is noted as the last good one; and as that of the clock's course, which
/// tells the half that has stepped from the one that has not. A clock that has stepped is good once
/// most of all nodes are near it, or nobody is heard that is not.
fn judge(
    ahead: &BTreeMap<NodeId, i64>,
    nodes: usize,
    reading: Reading,
    last_good: &LastGood,
    course: &LastGood,
    heard: &PeerStatuses,
) -> ClockVerdict {
    let mut told: Vec<i64> = ahead.values().copied().collect();
    if course.ahead_ms().is_some() && !course.holds() {
        // Who is silent may stand with those that this clock has left, if any are heard.
        let farthest = ahead.values().max_by_key(|ahead| ahead.unsigned_abs());
        let silent = nodes.saturating_sub(ahead.len() + 1);
        told.extend(repeat_n(farthest.copied().unwrap_or(0), silent));
    }
    // Who has just started cannot know which half has stepped, and takes the others' word.
    let is_vouched_for = course.ahead_ms().is_none() && vouched_for(ahead, heard);
    let found = compared(told.iter().copied(), course.holds() || is_vouched_for);
    if is_vouched_for && found.is_good() {
        last_good.note(reading);
        course.note(reading);
    }
    // Of a half that nobody confirms, what it went on from stays what it is.
    if !compared(told.iter().copied(), false).is_good() {
        return found;
    }
    last_good.note(reading);
    let near = ahead.values().map(|ahead| ClockVerdict::of(*ahead));
    let near = near.filter(|near| near.is_good()).count();
    // Clocks that stepped together agree as well, as soon as one of the others is silent: so those
    // near this one must be most of all nodes, unless it went on. To begin with, none may differ.
    let are_most = near >= nodes / 2;
    let begins = course.ahead_ms().is_none() && near == ahead.len();
    if are_most || begins || course.holds() {
        course.note(reading);
    }
    found
}

/// Whether there are nodes that say that their clocks are good, and all of them are near this one.
fn vouched_for(ahead: &BTreeMap<NodeId, i64>, heard: &PeerStatuses) -> bool {
    let says_good = |node: NodeId| {
        let said = heard.from(node);
        said.is_some_and(|(_, said)| said.clock_verdict() == peer::ClockVerdict::Good)
    };
    let good = ahead.iter().filter(|(node, _)| says_good(**node));
    let good: Vec<ClockVerdict> = good.map(|(_, ahead)| ClockVerdict::of(*ahead)).collect();
    !good.is_empty() && good.iter().all(|near| near.is_good())
}

/// What the differences say of this clock, its own (none) among them: whether it is near their
/// middle. Where the clocks are two halves that differ, as when the time of a whole centre is wrong,
/// there are two middles: then the half is off whose clocks have not gone on as time does.
fn compared(ahead: impl Iterator<Item = i64>, has_gone_on: bool) -> ClockVerdict {
    let [near, far] = middles(ahead).map(ClockVerdict::of);
    if near.is_good() && has_gone_on {
        near
    } else {
        far
    }
}

/// The two in the middle, or the one twice; the smaller difference first.
fn middles(ahead: impl Iterator<Item = i64>) -> [i64; 2] {
    let mut all: Vec<i64> = ahead.chain([0]).collect();
    all.sort_unstable();
    let at = |place: usize| all.get(place).copied().unwrap_or(0);
    let mut middles = [at(all.len().saturating_sub(1) / 2), at(all.len() / 2)];
    middles.sort_by_key(|ahead| ahead.unsigned_abs());
    middles
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::{AHEAD_MS_MAX, OffsetClock};

    const YEAR: i64 = 31_536_000_000;

    fn is_good(ahead: &[i64], has_gone_on: bool) -> bool {
        compared(ahead.iter().copied(), has_gone_on).is_good()
    }

    #[test]
    fn one_clock_a_year_ahead_is_off_and_the_others_are_good() {
        // Ahead of its two peers by a year.
        assert!(!is_good(&[YEAR, YEAR], true));
        // One of the others: behind the bad one, level with the good one.
        assert!(is_good(&[-YEAR, 3], false));
    }

    #[test]
    fn of_two_clocks_that_differ_neither_is_good_unless_it_has_gone_on() {
        for ahead in [YEAR, -YEAR] {
            assert!(!is_good(&[ahead], false));
            assert!(is_good(&[ahead], true));
        }
        assert!(is_good(&[-40], false));
    }

    #[test]
    fn a_centre_whose_clocks_step_does_not_stop_the_other_one() {
        // Three stepped ahead, as one of the others sees it, and as one of them does.
        assert!(is_good(&[1, -2, -30_000, -30_001, -30_002], true));
        assert!(!is_good(&[30_001, 30_002, 30_000, 1, -2], false));
    }

    #[test]
    fn a_half_that_stepped_stays_off_though_some_of_the_other_one_are_silent() {
        let clock = OffsetClock::default();
        let last_good = LastGood::none_yet(Arc::new(clock.clone()));
        let course = LastGood::none_yet(Arc::new(clock.clone()));
        // Of six nodes, these others answer.
        let found_good = |others: &[i64]| {
            let others = others.iter().copied();
            let ahead: BTreeMap<NodeId, i64> = (2..).map(NodeId).zip(others).collect();
            let heard = PeerStatuses::default();
            judge(&ahead, 6, last_good.read(), &last_good, &course, &heard).is_good()
        };
        assert!(found_good(&[1, -2, 0, 2, -1]));
        // Two others step with it, and three do not.
        clock.set_offset_ms(30_000);
        let halves = [1, -2, 30_000, 30_001, 30_002];
        assert!(!found_good(&halves));
        assert!(!found_good(&[1, -2, 30_000, 30_001]), "one is silent");
        assert!(!found_good(&[1, -2, 30_000]), "two are");
        assert!(found_good(&[1, -2]), "a centre that is cut off goes on");
        assert!(!found_good(&halves));
        // Its time is put right; then the others step.
        clock.set_offset_ms(0);
        assert!(found_good(&[1, -2, 0, 2, -1]));
        assert!(found_good(&[1, -2, -30_000, -30_001, -30_002]));
    }

    #[test]
    fn who_starts_while_halves_differ_is_of_those_that_say_that_they_are_good() {
        let clock = OffsetClock::default();
        // Of six nodes, two others are near this one and three are not.
        let ahead = (2..).map(NodeId).zip([1, -2, 30_000, 30_001, 30_002]);
        let ahead: BTreeMap<NodeId, i64> = ahead.collect();
        let found_good = |good: &[u64]| {
            let heard = PeerStatuses::default();
            for node in ahead.keys() {
                let verdict = match good.contains(&node.0) {
                    true => peer::ClockVerdict::Good,
                    false => peer::ClockVerdict::Off,
                };
                let said = GetNodeStatusResponse {
                    clock_verdict: verdict.into(),
                    ..GetNodeStatusResponse::default()
                };
                heard.note(*node, said);
            }
            let [last_good, course] = [(); 2].map(|()| LastGood::none_yet(Arc::new(clock.clone())));
            let judged = || {
                let reading = last_good.read();
                judge(&ahead, 6, reading, &last_good, &course, &heard).is_good()
            };
            let is_good = judged();
            assert_eq!(judged(), is_good, "and stays so");
            assert_eq!(last_good.holds(), is_good);
            is_good
        };
        assert!(found_good(&[2, 3]));
        assert!(!found_good(&[4, 5, 6]), "it is of those that stepped");
        assert!(!found_good(&[]), "nobody knows");
        assert!(!found_good(&[2, 3, 4]), "both say so");
    }

    #[test]
    fn a_clock_alone_is_good() {
        assert!(is_good(&[], false));
    }

    #[test]
    fn a_clock_that_steps_no_longer_goes_on_from_its_last_good_reading() {
        let clock = OffsetClock::default();
        let last_good = LastGood::none_yet(Arc::new(clock.clone()));
        assert!(!last_good.holds());
        last_good.note(last_good.read());
        assert!(last_good.holds());
        for step in [YEAR, -YEAR, 10_000, -10_000] {
            clock.set_offset_ms(step);
            assert!(!last_good.holds(), "{step}");
        }
        // Its peers stepped with it.
        last_good.note(last_good.read());
        assert!(last_good.holds());
    }

    #[test]
    fn two_seconds_are_the_limit() {
        let limit = signed(AHEAD_MS_MAX);
        assert!(ClockVerdict::of(limit).is_good());
        assert!(!ClockVerdict::of(limit + 1).is_good());
        assert!(!ClockVerdict::of(-limit - 1).is_good());
    }
}
