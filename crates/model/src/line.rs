//! Models the main line: the state that its log implies, elections, and acknowledgements.
//!
//! The real `domain::topology::protection` code decides when a change may be acknowledged.

use domain::UnixMs;
use domain::topology::protection::{self, Mode, Protection};

use crate::promotion::changes;
use crate::session::ON_BRANCH;
use crate::state::{AcknowledgedChange, Centre, Entry, EntryKind, Node, State, Voters};
use crate::{Fault, Protocol};

/// The phase of the session at the secondary, as recorded on the main line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No session has been opened.
    None,
    /// The session is open, and the main line is paused.
    Open,
    /// The session is closed, and the main line is still paused.
    Closed,
    /// The session is rolled over, and the main line has recorded the evidence about its branch.
    RolledOver,
    /// The session was abandoned.
    Abandoned {
        /// Whether the main line has recorded the evidence about the abandoned branch.
        finalised: bool,
    },
}

/// The main line's state after applying a prefix of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LineState {
    pub(crate) mode: Mode,
    pub(crate) protection: Protection,
    pub(crate) primary: Centre,
    pub(crate) switching: bool,
    pub(crate) voters: Voters,
    pub(crate) phase: Phase,
    pub(crate) begun: bool,
}

impl LineState {
    /// Whether the main line is paused because a session runs on a branch or awaits its rollover.
    pub(crate) fn is_paused(&self) -> bool {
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

    fn apply(&mut self, kind: EntryKind, index: u64) {
        match kind {
            EntryKind::Change(_) => {}
            EntryKind::Async => self.change_mode(Mode::Async, index),
            EntryKind::Sync => self.change_mode(Mode::Sync, index),
            EntryKind::Strict => self.change_mode(Mode::Strict, index),
            EntryKind::Degrade => {
                if self.mode != Mode::Strict && self.protection.degraded_since.is_none() {
                    self.protection.degraded_since = Some(UnixMs(1));
                    self.protection.degraded_count += 1;
                }
            }
            EntryKind::Recover => self.protection.degraded_since = None,
            EntryKind::Open => self.phase = Phase::Open,
            EntryKind::Close => {
                if self.phase == Phase::Open {
                    self.phase = Phase::Closed;
                }
            }
            EntryKind::RollOver(_) => {
                self.phase = match self.phase {
                    Phase::Abandoned { .. } => Phase::Abandoned { finalised: true },
                    Phase::None | Phase::Open | Phase::Closed | Phase::RolledOver => {
                        Phase::RolledOver
                    }
                }
            }
            EntryKind::Abandon => self.phase = Phase::Abandoned { finalised: false },
            EntryKind::SwitchStart => self.switching = true,
            EntryKind::SwitchAborted => self.switching = false,
            EntryKind::SwitchDone => {
                if self.switching {
                    self.switching = false;
                    self.primary = self.primary.other();
                }
            }
            EntryKind::Members(voters) => self.voters = voters,
            EntryKind::Begin(centre) => {
                self.begun = true;
                self.primary = centre;
                self.switching = false;
                self.voters = Voters::Of(centre);
                self.protection = Protection {
                    degraded_since: Some(UnixMs(1)),
                    degraded_count: self.protection.degraded_count + 1,
                    ..Protection::default()
                };
                if self.is_paused() {
                    self.phase = Phase::Abandoned { finalised: false };
                }
            }
        }
    }
}

impl Protocol {
    /// Returns the state after applying these entries.
    pub(crate) fn line_state(&self, log: &[Entry]) -> LineState {
        let mut line_state = LineState {
            mode: self.mode,
            protection: Protection::default(),
            primary: Centre::East,
            switching: false,
            voters: Voters::Of(Centre::East),
            phase: Phase::None,
            begun: false,
        };
        for (entry, index) in log.iter().zip(1..) {
            line_state.apply(entry.kind, index);
        }
        line_state
    }

    /// Whether a quorum of the voters in `node`'s configuration satisfies the predicate.
    pub(crate) fn has_quorum(
        &self,
        state: &State,
        node: usize,
        holds: impl Fn(usize) -> bool,
    ) -> bool {
        let is_majority = |mut numbers: Box<dyn Iterator<Item = usize> + '_>, all: usize| {
            let mut have = 0;
            numbers.any(|one| {
                have += usize::from(holds(one));
                have > all / 2
            })
        };
        let this_node = &state.nodes[node];
        if this_node.epoch > 1 {
            let voters = |one: &usize| state.nodes[*one].is_new_voter;
            let all = state.nodes.iter().filter(|one| one.is_new_voter).count();
            return is_majority(Box::new((0..state.nodes.len()).filter(voters)), all);
        }
        let centre = |centre| {
            let numbers = state.numbers(centre);
            let all = numbers.len();
            is_majority(Box::new(numbers), all)
        };
        match self.line_state(&this_node.log).voters {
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
            self.has_quorum(state, leader, |other| state.nodes[other].has(node, *upto))
        });
        reached.unwrap_or(node.applied)
    }

    /// Returns how many of the leader's entries a quorum of the other centre has stored. Mirrors
    /// `protection::confirmed`.
    pub(crate) fn persisted(&self, state: &State, leader: usize, line_state: &LineState) -> usize {
        let node = &state.nodes[leader];
        if node.epoch > 1 {
            return usize::MAX;
        }
        let others = state.nodes_of(line_state.primary.other());
        let needed = protection::quorum(others.len());
        let reached =
            |upto: &usize| others.iter().filter(|other| other.has(node, *upto)).count() >= needed;
        (0..=node.log.len()).rev().find(reached).unwrap_or(0)
    }

    /// Whether the leader's committed state lets it serve clients at its centre.
    pub(crate) fn serves(&self, state: &State, leader: usize) -> bool {
        let line_state = self.line_state(&state.nodes[leader].log[..self.committed(state, leader)]);
        self.serves_in(state, leader, &line_state)
    }

    fn serves_in(&self, state: &State, leader: usize, line_state: &LineState) -> bool {
        let node = &state.nodes[leader];
        let here = state.centre(leader);
        line_state.primary == here
            && line_state.voters == Voters::Of(here)
            && !line_state.switching
            && !line_state.is_paused()
            && line_state.begun == (node.epoch > 1)
    }

    /// Returns each minimal set of voters that would elect this node. A set is a bit mask of node
    /// numbers, and includes the node itself.
    pub(crate) fn elections(&self, state: &State, node: usize) -> Vec<u8> {
        let candidate = &state.nodes[node];
        let grants = |voter: usize| {
            let voter_log = &state.nodes[voter].log;
            let newest = |log: &[Entry]| (log.last().map_or(0, |one| one.term), log.len());
            state.runs(voter)
                && state.nodes[voter].epoch == candidate.epoch
                && newest(voter_log) <= newest(&candidate.log)
        };
        let is_voter = match self.line_state(&candidate.log).voters {
            Voters::Of(centre) if candidate.epoch == 1 => centre == state.centre(node),
            Voters::Of(_) => candidate.is_new_voter,
            Voters::Joint => true,
        };
        let enough = |votes: u8| {
            is_voter
                && votes & (1 << node) != 0
                && self.has_quorum(state, node, |one| votes & (1 << one) != 0)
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
    pub(crate) fn may_propose(&self, state: &State, leader: usize, kind: EntryKind) -> bool {
        let node = &state.nodes[leader];
        let committed = self.committed(state, leader);
        let line_state = self.line_state(&node.log[..committed]);
        let in_log = self.line_state(&node.log);
        let (here, all_committed) = (state.centre(leader), committed == node.log.len());
        let persisted = self.persisted(state, leader, &line_state);
        let begun = line_state.begun == (node.epoch > 1);
        match kind {
            EntryKind::Change(change) if change > ON_BRANCH => state.branch.is_some(),
            // Changes in the second epoch are not modelled: no step could lose them.
            EntryKind::Change(_) => node.epoch == 1 && self.serves_in(state, leader, &line_state),
            EntryKind::Async => begun && node.epoch == 1 && in_log.mode != Mode::Async,
            EntryKind::Sync => begun && node.epoch == 1 && in_log.mode != Mode::Sync,
            EntryKind::Strict => begun && node.epoch == 1 && in_log.mode != Mode::Strict,
            EntryKind::Degrade => {
                let is_blocked = match line_state.mode {
                    Mode::Sync => true,
                    Mode::Async => (persisted as u64) < line_state.protection.sync_until,
                    Mode::Strict => false,
                };
                begun
                    && is_blocked
                    && line_state
                        .protection
                        .may_degrade(line_state.mode, persisted as u64)
            }
            // The leader checked earlier that the secondary had caught up. It may have appended one
            // more entry after that check.
            EntryKind::Recover => {
                node.epoch == 1
                    && line_state.protection.degraded_since.is_some()
                    && persisted + 1 >= node.log.len()
            }
            EntryKind::Open => {
                self.serves_in(state, leader, &line_state)
                    && in_log.phase == Phase::None
                    && all_committed
            }
            EntryKind::Close => line_state.phase == Phase::Open && in_log.phase == Phase::Open,
            EntryKind::RollOver(changes) => {
                in_log.phase == line_state.phase
                    && self.may_roll_over(state, leader, &line_state, changes)
            }
            EntryKind::Abandon => {
                line_state.is_paused() && in_log.is_paused() && state.majority_refused()
            }
            EntryKind::SwitchStart => {
                self.serves_in(state, leader, &line_state)
                    && !in_log.switching
                    && !in_log.is_paused()
                    && line_state.protection.degraded_since.is_none()
            }
            EntryKind::SwitchAborted => {
                line_state.switching
                    && in_log.switching
                    && in_log.voters == Voters::Of(line_state.primary)
            }
            EntryKind::Members(Voters::Joint) => {
                line_state.switching && in_log.voters == Voters::Of(line_state.primary)
            }
            EntryKind::Members(Voters::Of(to)) => {
                line_state.voters == Voters::Joint
                    && in_log.voters == Voters::Joint
                    && to == line_state.primary.other()
            }
            EntryKind::SwitchDone => {
                let to = line_state.primary.other();
                line_state.switching
                    && in_log.switching
                    && line_state.voters == Voters::Of(to)
                    && all_committed
            }
            EntryKind::Begin(centre) => {
                node.epoch > 1 && node.log.len() == node.base && centre == here
            }
        }
    }

    /// Replaces the follower's log with the leader's, which overwrites any conflicting entries.
    pub(crate) fn append(&self, state: &mut State, leader: usize, to: usize) -> bool {
        let applied = self.committed(state, leader);
        let from: Node = state.nodes[leader].clone();
        state.nodes[leader].applied = applied;
        let node = &mut state.nodes[to];
        let accepts = node.epoch == from.epoch && node.term <= from.term;
        if !accepts || (node.log == from.log && node.applied >= applied && node.term == from.term) {
            return false;
        }
        node.term = from.term;
        node.leads = false;
        node.log = from.log;
        node.applied = node.applied.max(applied);
        true
    }

    /// Acknowledges the change at this log position, if the replication mode allows it.
    pub(crate) fn acknowledge(&self, state: &mut State, leader: usize, position: usize) -> bool {
        let node = &state.nodes[leader];
        let EntryKind::Change(change) = node.log[position].kind else {
            return false;
        };
        let committed = self.committed(state, leader);
        let line_state = self.line_state(&node.log[..committed]);
        // A paused main line rejects changes when it applies them, so those are never acknowledged.
        let is_done = !self.line_state(&node.log[..position]).is_paused();
        let needed = line_state
            .protection
            .needed(line_state.mode, position as u64 + 1);
        let persisted = self.persisted(state, leader, &line_state) as u64;
        let too_early = self.fault == Some(Fault::LateDegrade) && line_state.mode == Mode::Sync;
        if committed <= position || !is_done || (persisted < needed && !too_early) {
            return false;
        }
        let acknowledged = AcknowledgedChange {
            change,
            epoch: node.epoch,
            split_brain: node.epoch == 1
                && (state.decided.as_ref())
                    .is_some_and(|committed_changes| !committed_changes.contains(&change)),
            strict: line_state.mode == Mode::Strict,
        };
        if state.acknowledged.iter().any(|one| one.change == change) {
            return false;
        }
        state.nodes[leader].applied = committed;
        state.acknowledged.push(acknowledged);
        true
    }

    /// Whether the first entry of the second epoch's main line is committed.
    pub(crate) fn has_begun(&self, state: &State) -> bool {
        (0..state.nodes.len()).any(|one| {
            let node = &state.nodes[one];
            node.epoch > 1
                && node.log.len() > node.base
                && self.has_quorum(state, one, |other| {
                    state.nodes[other].has(node, node.base + 1)
                })
        })
    }

    /// Returns the changes that the old main line has committed.
    pub(crate) fn committed_changes(&self, state: &State) -> Vec<u8> {
        let old = (0..state.nodes.len()).filter(|one| state.nodes[*one].epoch == 1);
        let committed = old.flat_map(|one| {
            let node = &state.nodes[one];
            let holds = |upto: usize| move |other: usize| state.nodes[other].has(node, upto);
            let upto = (1..=node.log.len()).rev();
            let upto = upto
                .into_iter()
                .find(|upto| self.has_quorum(state, one, holds(*upto)));
            changes(&node.log[..upto.unwrap_or(0).max(node.applied)])
        });
        let mut committed_changes: Vec<u8> = committed.collect();
        committed_changes.sort_unstable();
        committed_changes.dedup();
        committed_changes
    }
}
