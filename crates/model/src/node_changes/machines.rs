//! Generates the states of a centre's machines, and works out what the old line could commit and
//! protect with them. None of this uses the rules under test.
//!
//! A machine that does not respond is assumed to hold the whole log, and to keep running. That is
//! the worst case for every invariant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use domain::NodeId;

use super::history::{Entry, History};
use super::{Bounds, Fault, Nodes};
use crate::state::Centre;

/// The log of a machine that responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Log {
    /// The id under which the machine runs. If it is a replacement's, the machine was wiped.
    pub(super) id: NodeId,
    /// The position of its last entry.
    pub(super) end: usize,
}

/// One state of a centre's machines.
#[derive(Debug, Clone, Default)]
pub(super) struct Machines {
    /// The machines that respond, by slot.
    pub(super) logs: BTreeMap<NodeId, Log>,
    /// The position of the last entry that gave one of them its id.
    pub(super) registered: usize,
    /// In the east, the position of the last committed entry.
    pub(super) committed: usize,
    /// In the west, the position of the last protected entry.
    pub(super) protected: usize,
}

fn is_majority(nodes: &Nodes, counts: impl Fn(NodeId) -> bool) -> bool {
    nodes.iter().filter(|id| counts(**id)).count() > nodes.len() / 2
}

impl Machines {
    /// Returns every state of the centre's machines in which the leader can have written the log.
    pub(super) fn all(history: &History, centre: Centre, bounds: &Bounds) -> Vec<Self> {
        let (ids, mut all) = (history.ids(centre), vec![Self::default()]);
        let mut twin = None;
        for slot in history.slots(centre) {
            let is_named = history.names(slot);
            let ids = ids.iter().filter(|id| id.slot() == slot);
            let logs: Vec<Log> = ids
                .flat_map(|&id| (0..=history.end()).map(move |end| Log { id, end }))
                .collect();
            let mut longer = Vec::new();
            for machines in all {
                // Machines that no change names are interchangeable, so keep them sorted.
                let least = twin
                    .filter(|_| !is_named)
                    .and_then(|twin| machines.logs.get(&twin));
                let least = least.map(|log| log.end);
                for log in logs.iter().filter(|log| Some(log.end) >= least) {
                    let mut more = machines.clone();
                    more.logs.insert(slot, *log);
                    more.registered = more.registered.max(history.registered_at(log.id));
                    let ends: BTreeSet<usize> = more.logs.values().map(|log| log.end).collect();
                    longer.extend((ends.len() <= bounds.lengths).then_some(more));
                }
                longer.extend(least.is_none().then_some(machines));
            }
            all = longer;
            twin = if is_named { twin } else { Some(slot) };
        }
        all.retain_mut(|machines| match centre {
            Centre::East => machines.commit(history),
            Centre::West => machines.protect(history, bounds.fault),
        });
        all
    }

    /// Sets `committed`. Returns whether the leader can have written the log.
    fn commit(&mut self, history: &History) -> bool {
        let is_committed = |index: &usize| {
            let mut sets = history.0[*index].voters.0.iter();
            sets.all(|set| is_majority(set, |id| self.has_stored(history, id, *index)))
        };
        self.committed = (1..=history.end()).take_while(is_committed).count();
        // A replacement becomes a voter only after its machine was wiped.
        let mut voters = history
            .0
            .iter()
            .flat_map(|one| one.voters.0.iter().flatten());
        let has_joined = voters.all(|id| self.logs.get(&id.slot()).is_none_or(|log| log.id >= *id));
        // Each step waits until the one before it is committed. The final write does not.
        has_joined && self.committed + 2 >= history.end() && self.committed >= self.registered
    }

    /// Sets `protected`. Returns whether the leader can have written the log.
    fn protect(&mut self, history: &History, fault: Option<Fault>) -> bool {
        let is_protected = |at: usize, index: usize| {
            Self::protects(history, at, fault, |id| self.has_stored(history, id, index))
        };
        // A change settles once the old and the new members have it.
        let is_possible = (1..=history.end()).all(|index| {
            let is_change = |at: &usize| history.0[*at].entry.changes(Centre::West);
            history.0[index].entry != Entry::Settled
                || (0..index)
                    .rfind(is_change)
                    .is_some_and(|change| is_protected(change, change))
        });
        let protected = (0..=history.end()).rfind(|index| is_protected(*index, *index));
        self.protected = protected.unwrap_or_default();
        is_possible
    }

    /// Whether the west's nodes that `count` protect a write, by the state at position `at`.
    pub(super) fn protects(
        history: &History,
        at: usize,
        fault: Option<Fault>,
        count: impl Fn(NodeId) -> bool,
    ) -> bool {
        let position = &history.0[at];
        let former = position.centres().former.as_ref();
        let former = former.filter(|_| fault != Some(Fault::NoFormerMembers));
        is_majority(&position.members(Centre::West), &count)
            && former.is_none_or(|former| is_majority(&former.nodes, &count))
    }

    /// Whether the node can have acknowledged the entry, before a wipe or after it.
    fn has_stored(&self, history: &History, id: NodeId, index: usize) -> bool {
        let log = self.logs.get(&id.slot());
        !is_wiped(history, id, index)
            && log.is_none_or(|log| log.id > id || (log.id == id && log.end >= index))
    }

    /// Whether the node can still acknowledge entries once the machines in `stopped` have stopped.
    pub(super) fn can_run(&self, history: &History, id: NodeId, stopped: &[NodeId]) -> bool {
        !is_wiped(history, id, history.end())
            && self.logs.get(&id.slot()).is_none_or(|log| log.id <= id)
            && stopped.iter().all(|other| other.slot() != id.slot())
    }

    /// Whether the east's machines can commit another entry without those in `stopped`.
    pub(super) fn can_commit(&self, history: &History, stopped: &[NodeId]) -> bool {
        // Committed joint consensus can be left with the new voters alone. Any later entry needs
        // those voters too, unless it was committed itself.
        let mut sets = history.0[self.committed].voters.0.iter();
        sets.next_back()
            .is_some_and(|set| is_majority(set, |id| self.can_run(history, id, stopped)))
    }
}

/// Whether the node's replacement is a voter by this position, so that the node no longer exists.
fn is_wiped(history: &History, id: NodeId, index: usize) -> bool {
    let mut voters = history.0[index].voters.0.iter().flatten();
    voters.any(|voter| voter.slot() == id.slot() && *voter > id)
}

impl fmt::Display for Machines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for log in self.logs.values() {
            write!(f, "node {} has entries to {}; ", log.id, log.end)?;
        }
        f.write_str("any other is silent")
    }
}
