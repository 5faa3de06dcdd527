//! Models the main line: the state that its log implies, elections, and acknowledgements.
//!
//! The real `domain::topology::protection` code decides when a change may be acknowledged.

use domain::UnixMs;
use domain::topology::protection::{self, Mode, Protection};

use crate::promotion::changes;
use crate::session::ON_BRANCH;
use crate::state::{Answered, Centre, Entry, Kind, Node, State, Voters};
use crate::{Fault, Protocol};

/// The phase of the session's plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No session has been opened.
    None,
    /// The session is open, and the main line is paused.
    Open,
    /// The session is closed, and the main line is still paused.
    Closed,
    /// The session is rolled over, and its evidence is finalised.
    RolledOver,
    /// The session was abandoned.
    Abandoned {
        /// Whether its evidence has been finalised since.
        sealed: bool,
    },
}

/// The main line's state after applying a prefix of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Said {
    pub(crate) mode: Mode,
    pub(crate) protection: Protection,
    pub(crate) primary: Centre,
    pub(crate) switching: bool,
    pub(crate) voters: Voters,
    pub(crate) phase: Phase,
    pub(crate) begun: bool,
}

impl Said {
    /// Whether the main line is paused for a session's branch.
    pub(crate) fn is_fenced(&self) -> bool {
        match self.phase {
            Phase::Open | Phase::Closed => true,
            Phase::None | Phase::RolledOver | Phase::Abandoned { .. } => false,
        }
    }

    fn change_mode(&mut self, to: Mode, index: u64) {
        let from = std::mem::replace(&mut self.mode, to);
        // Mirrors `Protection::note_mode` and `protection::policy_changes`.
        if from == Mode::Strict && to < from {
            self.protection.strict_until = index;
        }
        if from > Mode::Async && to == Mode::Async {
            self.protection.sync_until = index;
        }
        if to == Mode::Strict {
            self.protection.degraded_since = None;
        }
    }

    fn apply(&mut self, kind: Kind, index: u64) {
        match kind {
            Kind::Change(_) => {}
            Kind::Async => self.change_mode(Mode::Async, index),
            Kind::Sync => self.change_mode(Mode::Sync, index),
            Kind::Strict => self.change_mode(Mode::Strict, index),
            Kind::Degrade => {
                if self.mode != Mode::Strict && self.protection.degraded_since.is_none() {
                    self.protection.degraded_since = Some(UnixMs(1));
                    self.protection.degraded_count += 1;
                }
            }
            Kind::Recover => self.protection.degraded_since = None,
            Kind::Open => self.phase = Phase::Open,
            Kind::Close => {
                if self.phase == Phase::Open {
                    self.phase = Phase::Closed;
                }
            }
            Kind::RollOver(_) => {
                self.phase = match self.phase {
                    Phase::Abandoned { .. } => Phase::Abandoned { sealed: true },
                    Phase::None | Phase::Open | Phase::Closed | Phase::RolledOver => {
                        Phase::RolledOver
                    }
                }
            }
            Kind::Abandon => self.phase = Phase::Abandoned { sealed: false },
            Kind::SwitchStart => self.switching = true,
            Kind::SwitchGivenUp => self.switching = false,
            Kind::SwitchDone => {
                if self.switching {
                    self.switching = false;
                    self.primary = self.primary.other();
                }
            }
            Kind::Members(voters) => self.voters = voters,
            Kind::Begin(centre) => {
                self.begun = true;
                self.primary = centre;
                self.switching = false;
                self.voters = Voters::Of(centre);
                self.protection = Protection {
                    degraded_since: Some(UnixMs(1)),
                    degraded_count: self.protection.degraded_count + 1,
                    ..Protection::default()
                };
                if self.is_fenced() {
                    self.phase = Phase::Abandoned { sealed: false };
                }
            }
        }
    }
}

impl Protocol {
    /// Returns the state after applying these entries.
    pub(crate) fn said(&self, log: &[Entry]) -> Said {
        let mut said = Said {
            mode: self.mode,
            protection: Protection::default(),
            primary: Centre::East,
            switching: false,
            voters: Voters::Of(Centre::East),
            phase: Phase::None,
            begun: false,
        };
        for (entry, index) in log.iter().zip(1..) {
            said.apply(entry.kind, index);
        }
        said
    }

    /// Whether a quorum of the voters in `node`'s configuration satisfies the predicate.
    pub(crate) fn supported(
        &self,
        state: &State,
        node: usize,
        holds: impl Fn(usize) -> bool,
    ) -> bool {
        let most = |mut numbers: Box<dyn Iterator<Item = usize> + '_>, all: usize| {
            let mut have = 0;
            numbers.any(|one| {
                have += usize::from(holds(one));
                have > all / 2
            })
        };
        let of = &state.nodes[node];
        if of.epoch > 1 {
            let voters = |one: &usize| state.nodes[*one].named;
            let all = state.nodes.iter().filter(|one| one.named).count();
            return most(Box::new((0..state.nodes.len()).filter(voters)), all);
        }
        let centre = |centre| {
            let numbers = state.numbers(centre);
            let all = numbers.len();
            most(Box::new(numbers), all)
        };
        match self.said(&of.log).voters {
            Voters::Of(one) => centre(one),
            Voters::Joint => centre(Centre::East) && centre(Centre::West),
        }
    }

    /// Returns how many entries of the leader's log are committed.
    pub(crate) fn committed(&self, state: &State, leader: usize) -> usize {
        let node = &state.nodes[leader];
        let own = |upto: &usize| node.log[upto - 1].term == node.term;
        let after = node.applied + 1..=node.log.len();
        let reached = after.rev().filter(own).find(|upto| {
            self.supported(state, leader, |other| state.nodes[other].has(node, *upto))
        });
        reached.unwrap_or(node.applied)
    }

    /// Returns how many of the leader's entries a quorum of the other centre has stored. Mirrors
    /// `protection::confirmed`.
    pub(crate) fn persisted(&self, state: &State, leader: usize, said: &Said) -> usize {
        let node = &state.nodes[leader];
        if node.epoch > 1 {
            return usize::MAX;
        }
        let others = state.of(said.primary.other());
        let needed = protection::quorum(others.len());
        let reached =
            |upto: &usize| others.iter().filter(|other| other.has(node, *upto)).count() >= needed;
        (0..=node.log.len()).rev().find(reached).unwrap_or(0)
    }

    /// Whether the leader's committed state lets it serve clients at its centre.
    pub(crate) fn serves(&self, state: &State, leader: usize) -> bool {
        let said = self.said(&state.nodes[leader].log[..self.committed(state, leader)]);
        self.serves_by(state, leader, &said)
    }

    fn serves_by(&self, state: &State, leader: usize, said: &Said) -> bool {
        let node = &state.nodes[leader];
        let here = state.centre(leader);
        said.primary == here
            && said.voters == Voters::Of(here)
            && !said.switching
            && !said.is_fenced()
            && said.begun == (node.epoch > 1)
    }

    /// Returns the minimal sets of votes that would elect this node, as bit masks that include it.
    pub(crate) fn elections(&self, state: &State, node: usize) -> Vec<u8> {
        let candidate = &state.nodes[node];
        let grants = |voter: usize| {
            let voter_log = &state.nodes[voter].log;
            let newest = |log: &[Entry]| (log.last().map_or(0, |one| one.term), log.len());
            state.runs(voter)
                && state.nodes[voter].epoch == candidate.epoch
                && newest(voter_log) <= newest(&candidate.log)
        };
        let is_voter = match self.said(&candidate.log).voters {
            Voters::Of(centre) if candidate.epoch == 1 => centre == state.centre(node),
            Voters::Of(_) => candidate.named,
            Voters::Joint => true,
        };
        let enough = |votes: u8| {
            is_voter
                && votes & (1 << node) != 0
                && self.supported(state, node, |one| votes & (1 << one) != 0)
        };
        let mut found = Vec::new();
        for votes in 0..1u8 << state.nodes.len() {
            let mut bits = (0..state.nodes.len()).filter(|one| votes & (1 << one) != 0);
            let minimal = bits
                .clone()
                .all(|one| one == node || !enough(votes & !(1 << one)));
            if enough(votes) && minimal && bits.all(grants) {
                found.push(votes);
            }
        }
        found
    }

    /// Makes the node the leader of the next term, with these votes.
    pub(crate) fn elect(&self, state: &mut State, node: usize, votes: u8) {
        let voters = || (0..state.nodes.len()).filter(move |one| votes & (1 << one) != 0);
        let term = voters().map(|one| state.nodes[one].term).max().unwrap_or(0) + 1;
        for one in voters().collect::<Vec<_>>() {
            state.nodes[one].term = term;
            state.nodes[one].leads = one == node;
        }
    }

    /// Whether the leader may append an entry of this kind.
    pub(crate) fn may_propose(&self, state: &State, leader: usize, kind: Kind) -> bool {
        let node = &state.nodes[leader];
        let committed = self.committed(state, leader);
        let said = self.said(&node.log[..committed]);
        let in_log = self.said(&node.log);
        let (here, whole) = (state.centre(leader), committed == node.log.len());
        let persisted = self.persisted(state, leader, &said);
        let begun = said.begun == (node.epoch > 1);
        match kind {
            Kind::Change(change) if change > ON_BRANCH => state.branch.is_some(),
            // Changes in the second epoch are not modelled: no step could lose them.
            Kind::Change(_) => node.epoch == 1 && self.serves_by(state, leader, &said),
            Kind::Async => begun && node.epoch == 1 && in_log.mode != Mode::Async,
            Kind::Sync => begun && node.epoch == 1 && in_log.mode != Mode::Sync,
            Kind::Strict => begun && node.epoch == 1 && in_log.mode != Mode::Strict,
            Kind::Degrade => {
                let held_up = match said.mode {
                    Mode::Sync => true,
                    Mode::Async => (persisted as u64) < said.protection.sync_until,
                    Mode::Strict => false,
                };
                begun && held_up && said.protection.may_degrade(said.mode, persisted as u64)
            }
            // The secondary had caught up at the last check. One entry may have come since.
            Kind::Recover => {
                node.epoch == 1
                    && said.protection.degraded_since.is_some()
                    && persisted + 1 >= node.log.len()
            }
            Kind::Open => {
                self.serves_by(state, leader, &said) && in_log.phase == Phase::None && whole
            }
            Kind::Close => said.phase == Phase::Open && in_log.phase == Phase::Open,
            Kind::RollOver(changes) => {
                in_log.phase == said.phase && self.may_roll_over(state, leader, &said, changes)
            }
            Kind::Abandon => said.is_fenced() && in_log.is_fenced() && state.most_refused(),
            Kind::SwitchStart => {
                self.serves_by(state, leader, &said)
                    && !in_log.switching
                    && !in_log.is_fenced()
                    && said.protection.degraded_since.is_none()
            }
            Kind::SwitchGivenUp => {
                said.switching && in_log.switching && in_log.voters == Voters::Of(said.primary)
            }
            Kind::Members(Voters::Joint) => {
                said.switching && in_log.voters == Voters::Of(said.primary)
            }
            Kind::Members(Voters::Of(to)) => {
                said.voters == Voters::Joint
                    && in_log.voters == Voters::Joint
                    && to == said.primary.other()
            }
            Kind::SwitchDone => {
                let to = said.primary.other();
                said.switching && in_log.switching && said.voters == Voters::Of(to) && whole
            }
            Kind::Begin(centre) => node.epoch > 1 && node.log.len() == node.base && centre == here,
        }
    }

    /// Replaces the follower's log with the leader's, which overwrites any conflicting entries.
    pub(crate) fn append(&self, state: &mut State, leader: usize, to: usize) -> bool {
        let applied = self.committed(state, leader);
        let from: Node = state.nodes[leader].clone();
        state.nodes[leader].applied = applied;
        let node = &mut state.nodes[to];
        let takes = node.epoch == from.epoch && node.term <= from.term;
        if !takes || (node.log == from.log && node.applied >= applied && node.term == from.term) {
            return false;
        }
        node.term = from.term;
        node.leads = false;
        node.log = from.log;
        node.applied = node.applied.max(applied);
        true
    }

    /// Acknowledges the change at this log position, if the replication mode allows it.
    pub(crate) fn answer(&self, state: &mut State, leader: usize, place: usize) -> bool {
        let node = &state.nodes[leader];
        let Kind::Change(change) = node.log[place].kind else {
            return false;
        };
        let committed = self.committed(state, leader);
        let said = self.said(&node.log[..committed]);
        // A change that follows the boundary was rejected when it was applied.
        let is_done = !self.said(&node.log[..place]).is_fenced();
        let needed = said.protection.needed(said.mode, place as u64 + 1);
        let persisted = self.persisted(state, leader, &said) as u64;
        let too_early = self.fault == Some(Fault::LateDegrade) && said.mode == Mode::Sync;
        if committed <= place || !is_done || (persisted < needed && !too_early) {
            return false;
        }
        let answered = Answered {
            change,
            epoch: node.epoch,
            beside: node.epoch == 1
                && (state.decided.as_ref()).is_some_and(|decided| !decided.contains(&change)),
            strict: said.mode == Mode::Strict,
        };
        if state.answered.iter().any(|one| one.change == change) {
            return false;
        }
        state.nodes[leader].applied = committed;
        state.answered.push(answered);
        true
    }

    /// Whether the first entry of the second epoch's main line is committed.
    pub(crate) fn has_begun(&self, state: &State) -> bool {
        (0..state.nodes.len()).any(|one| {
            let node = &state.nodes[one];
            node.epoch > 1
                && node.log.len() > node.base
                && self.supported(state, one, |other| {
                    state.nodes[other].has(node, node.base + 1)
                })
        })
    }

    /// Returns the changes that the old main line has committed.
    pub(crate) fn decided(&self, state: &State) -> Vec<u8> {
        let old = (0..state.nodes.len()).filter(|one| state.nodes[*one].epoch == 1);
        let committed = old.flat_map(|one| {
            let node = &state.nodes[one];
            let holds = |upto: usize| move |other: usize| state.nodes[other].has(node, upto);
            let upto = (1..=node.log.len()).rev();
            let upto = upto
                .into_iter()
                .find(|upto| self.supported(state, one, holds(*upto)));
            changes(&node.log[..upto.unwrap_or(0).max(node.applied)])
        });
        let mut decided: Vec<u8> = committed.collect();
        decided.sort_unstable();
        decided.dedup();
        decided
    }
}
