//! Keeps recent state digests by log id, because nodes can compare digests only at the same entry
//! (replication.md, "Digests").

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use domain::LogId;
use domain::state::{DigestInputs, Digests, State};

/// The number of recent entries whose digests are kept.
pub(crate) const LATEST: usize = 1024;

/// The state's digests after each recent entry. Those of entries passed to `keep` are never
/// evicted.
#[derive(Debug, Default)]
pub(crate) struct DigestRing {
    latest: VecDeque<(LogId, DigestInputs)>,
    wanted: BTreeSet<LogId>,
    kept: BTreeMap<LogId, Digests>,
}

impl DigestRing {
    /// Records the digest inputs for the newest entry. The digests are computed on demand.
    pub(crate) fn record(&mut self, at: LogId, state: &State) {
        let state = state.digest_inputs(self.latest.back().map(|(_, previous)| previous));
        if self.wanted.remove(&at) {
            self.kept.insert(at, state.digests());
        }
        if self.latest.len() >= LATEST {
            self.latest.pop_front();
        }
        self.latest.push_back((at, state));
    }

    /// Remembers the state's digests as of this entry, and never evicts them. The entry may be
    /// recent, or not applied yet.
    pub(crate) fn keep(&mut self, at: LogId) {
        match self.find(at) {
            Some(digests) => drop(self.kept.insert(at, digests)),
            None => drop(self.wanted.insert(at)),
        }
    }

    /// The digests after this entry, if they are still known.
    pub(crate) fn find(&self, at: LogId) -> Option<Digests> {
        let found = self.latest.binary_search_by_key(&at, |(id, _)| *id);
        found
            .ok()
            .and_then(|position| self.latest.get(position))
            .map(|(_, state)| state.digests())
            .or_else(|| self.kept.get(&at).copied())
    }
}
