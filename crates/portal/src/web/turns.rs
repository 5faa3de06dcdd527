//! The queue in which calls wait for their turn at the nodes' password hashing.
//!
//! Only a few calls run at once, so that each ends long before its timeout. The others wait in one
//! lane per client address, and the lanes take turns. When all places are taken, the longest lane
//! loses its newest call, so a flood delays only its own address.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// The calls that run at once. With 60 ms for each, that is about 1,000 logins a second.
const SLOTS: usize = 64;
/// This many consecutive slots use the same node. Outside a rush, all calls therefore go to the
/// node that is known to respond.
const SLOTS_PER_NODE: usize = 8;
const PLACES_MAX: usize = 10_000;
/// A larger request takes several places, which bounds the queue's memory.
const PLACE_BYTES: usize = 4096;

/// A call that wants a turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    pub(super) address: IpAddr,
    /// The size of the request that stays in memory meanwhile.
    pub(super) bytes: usize,
    /// Whether a node has already refused the call. It then goes first, because it may carry a
    /// one-time code that would expire.
    pub(super) was_refused: bool,
}

/// The result of joining the queue.
pub(super) enum Admission {
    Now(Turn),
    /// The sender is dropped if the call gets no place, or loses it to another address.
    Later(oneshot::Receiver<Turn>),
}

/// The right to run one call. Dropping it passes the turn on.
#[derive(Debug)]
pub(super) struct Turn {
    slot: usize,
    /// `None` if the slot has already been passed on.
    turns: Option<Turns>,
}

impl Turn {
    /// The position, among the serving centre's nodes, of the node to call first.
    pub(super) fn node(&self) -> usize {
        self.slot / SLOTS_PER_NODE
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(turns) = self.turns.take() {
            turns.pass_on(self.slot);
        }
    }
}

/// A handle to one queue.
#[derive(Debug, Clone)]
pub(super) struct Turns(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    free_slots: BTreeSet<usize>,
    /// The keys of `lanes`, in the order of their next turns.
    order: VecDeque<IpAddr>,
    lanes: BTreeMap<IpAddr, Lane>,
    places: usize,
}

#[derive(Debug, Default)]
struct Lane {
    waiters: VecDeque<Waiter>,
    places: usize,
}

#[derive(Debug)]
struct Waiter {
    places: usize,
    sender: oneshot::Sender<Turn>,
}

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Queue {
            free_slots: (0..SLOTS).collect(),
            ..Queue::default()
        })))
    }
}

impl Turns {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn turn(&self, slot: usize) -> Turn {
        let turns = Some(self.clone());
        Turn { slot, turns }
    }

    pub(super) fn join(&self, arrival: Arrival) -> Admission {
        let mut queue = self.queue();
        if let Some(slot) = queue.free_slots.pop_first() {
            return Admission::Now(self.turn(slot));
        }
        let (sender, receiver) = oneshot::channel();
        let key = lane_key(arrival.address);
        let places = arrival.bytes.div_ceil(PLACE_BYTES).max(1);
        if queue.make_room(key, places) {
            queue.add(key, Waiter { places, sender }, arrival.was_refused);
        }
        Admission::Later(receiver)
    }

    /// The number of places that are taken.
    pub(super) fn places(&self) -> usize {
        self.queue().places
    }

    fn pass_on(&self, slot: usize) {
        loop {
            let mut queue = self.queue();
            let Some(waiter) = queue.pop() else {
                queue.free_slots.insert(slot);
                return;
            };
            // Sending can drop the turn, which takes the lock again.
            drop(queue);
            match waiter.sender.send(self.turn(slot)) {
                Ok(()) => return,
                Err(mut unwanted) => unwanted.turns = None,
            }
        }
    }
}

impl Queue {
    /// Evicts from lanes that are longer than this one would be. Returns whether there is room.
    fn make_room(&mut self, key: IpAddr, places: usize) -> bool {
        let own = self.lanes.get(&key).map_or(0, |lane| lane.places) + places;
        while self.places + places > PLACES_MAX {
            let longest = self.lanes.iter_mut().max_by_key(|(_, lane)| lane.places);
            let Some((&address, lane)) = longest.filter(|(_, lane)| lane.places > own) else {
                return false;
            };
            let freed = lane.waiters.pop_back().map_or(0, |waiter| waiter.places);
            lane.places -= freed;
            self.places -= freed;
            if lane.waiters.is_empty() {
                self.lanes.remove(&address);
                self.order.retain(|other| *other != address);
            }
        }
        true
    }

    fn add(&mut self, key: IpAddr, waiter: Waiter, goes_first: bool) {
        let lane = self.lanes.entry(key).or_default();
        let is_new = lane.waiters.is_empty();
        self.places += waiter.places;
        lane.places += waiter.places;
        if goes_first {
            lane.waiters.push_front(waiter);
        } else {
            lane.waiters.push_back(waiter);
        }
        // A lane that is already waiting keeps its position, or one address could always be first.
        if is_new && goes_first {
            self.order.push_front(key);
        } else if is_new {
            self.order.push_back(key);
        }
    }

    fn pop(&mut self) -> Option<Waiter> {
        let key = self.order.pop_front()?;
        let lane = self.lanes.get_mut(&key)?;
        let waiter = lane.waiters.pop_front()?;
        lane.places -= waiter.places;
        self.places -= waiter.places;
        if lane.waiters.is_empty() {
            self.lanes.remove(&key);
        } else {
            self.order.push_back(key);
        }
        Some(waiter)
    }
}

/// One client usually controls a whole IPv6 /64.
fn lane_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn arrival(address: &str) -> Arrival {
        Arrival {
            address: address.parse().unwrap(),
            bytes: 1000,
            was_refused: false,
        }
    }

    fn busy() -> (Turns, Vec<Turn>) {
        let turns = Turns::default();
        let running = (0..SLOTS).map(|_| match turns.join(arrival("192.0.2.1")) {
            Admission::Now(turn) => turn,
            Admission::Later(_) => panic!("a slot is free"),
        });
        let running = running.collect();
        (turns, running)
    }

    fn wait(turns: &Turns, arrival: Arrival) -> oneshot::Receiver<Turn> {
        match turns.join(arrival) {
            Admission::Now(_) => panic!("no slot is free"),
            Admission::Later(receiver) => receiver,
        }
    }

    fn has_place(receiver: &mut oneshot::Receiver<Turn>) -> bool {
        matches!(receiver.try_recv(), Err(TryRecvError::Empty))
    }

    #[test]
    fn addresses_take_turns_and_a_refused_call_goes_first() {
        let (turns, mut running) = busy();
        let refused = Arrival {
            was_refused: true,
            ..arrival("192.0.2.9")
        };
        let arrivals = ["2001:db8::1", "2001:db8::2", "192.0.2.2"].map(arrival);
        let mut waiting = Vec::from_iter(arrivals.map(|one| wait(&turns, one)));
        waiting.push(wait(&turns, refused));
        drop(running.pop());
        for next in [3, 0, 2, 1] {
            // The turn passes on when it is dropped here.
            assert_eq!(waiting[next].try_recv().unwrap().slot, SLOTS - 1);
        }
        assert_eq!(turns.places(), 0);
    }

    #[test]
    fn flood_from_one_address_gives_up_places_until_the_shares_are_equal() {
        let (turns, _running) = busy();
        let flood =
            |address| Vec::from_iter((0..=PLACES_MAX).map(|_| wait(&turns, arrival(address))));
        let kept = |all: &mut Vec<_>| all.iter_mut().map(has_place).filter(|has| *has).count();
        let mut first = flood("192.0.2.2");
        assert_eq!(kept(&mut first), PLACES_MAX);
        let mut second = flood("192.0.2.3");
        assert_eq!([kept(&mut first), kept(&mut second)], [PLACES_MAX / 2; 2]);
        assert!(has_place(&mut first[0]));
        assert!(has_place(&mut wait(&turns, arrival("192.0.2.4"))));
        assert_eq!(turns.places(), PLACES_MAX);
    }

    #[test]
    fn large_request_takes_several_places() {
        let (turns, _running) = busy();
        let large = Arrival {
            bytes: 10 * PLACE_BYTES,
            ..arrival("192.0.2.2")
        };
        let _waiting = wait(&turns, large);
        assert_eq!(turns.places(), 10);
    }

    #[test]
    fn calls_that_gave_up_lose_no_slot_and_a_quiet_portal_uses_the_first_node() {
        let (turns, running) = busy();
        assert_eq!(running.last().unwrap().node(), SLOTS / SLOTS_PER_NODE - 1);
        for _ in 0..PLACES_MAX {
            drop(wait(&turns, arrival("192.0.2.2")));
        }
        drop(running);
        assert_eq!(turns.queue().free_slots.len(), SLOTS);
        assert!(
            matches!(turns.join(arrival("192.0.2.2")), Admission::Now(turn) if turn.node() == 0)
        );
    }
}
