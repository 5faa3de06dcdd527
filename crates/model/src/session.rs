//! Models a session at the secondary: open, branch, close, evidence and rollover (replication.md,
//! "The plan of a session").

use crate::line::{Phase, Said};
use crate::state::{Branch, Centre, Deed, Entry, Kind, Part, State};
use crate::{Fault, Protocol};

/// The offset of branch change ids, which distinguishes them from main-line changes.
pub(crate) const ON_BRANCH: u8 = 100;

impl State {
    /// Counts the nodes that run the branch and have at least `upto` of its entries.
    fn holding(&self, upto: usize) -> usize {
        let holds = |part: Part| match part {
            Part::Runs(have) => usize::from(have) >= upto,
            Part::None | Part::Refused | Part::Dropped => false,
        };
        self.of(Centre::West)
            .iter()
            .filter(|node| holds(node.branch))
            .count()
    }

    /// Whether a majority of the branch's nodes has at least `upto` of its entries.
    pub(crate) fn most_hold(&self, upto: usize) -> bool {
        self.holding(upto) > self.of(Centre::West).len() / 2
    }

    /// Whether a majority has promised never to start the branch.
    pub(crate) fn most_refused(&self) -> bool {
        let nodes = self.of(Centre::West);
        let refused = nodes.iter().filter(|node| node.branch == Part::Refused);
        refused.count() > nodes.len() / 2
    }
}

impl Branch {
    /// Counts the clients' changes on the branch.
    pub(crate) fn changes(&self) -> u8 {
        let is_change = |deed: &&Deed| **deed != Deed::Close;
        u8::try_from(self.log.iter().filter(is_change).count()).unwrap_or(u8::MAX)
    }

    /// Whether the branch's log ends with the closing entry.
    pub(crate) fn is_closed(&self) -> bool {
        self.log.last() == Some(&Deed::Close)
    }
}

/// Returns the log up to and including the boundary, the entry that opened the session.
pub(crate) fn boundary(log: &[Entry]) -> Option<&[Entry]> {
    let at = log.iter().position(|entry| entry.kind == Kind::Open)?;
    log.get(..=at)
}

impl Protocol {
    /// Starts the branch on this node, once the node has applied the boundary.
    pub(crate) fn start_branch(&self, state: &mut State, number: usize) -> bool {
        let node = &state.nodes[number];
        let applied = &node.log[..node.applied];
        let genesis = match self.fault {
            Some(Fault::WrongBoundary) if boundary(&node.log).is_some() => Some(applied),
            Some(_) | None => boundary(applied).filter(|_| self.said(applied).is_fenced()),
        };
        let (Some(genesis), Part::None) = (genesis, node.branch) else {
            return false;
        };
        let genesis = genesis.to_vec();
        let branch = state.branch.get_or_insert_with(|| Branch {
            genesis: genesis.clone(),
            log: Vec::new(),
            answered: 0,
        });
        // A different genesis would be a different Raft group.
        if branch.genesis != genesis {
            return false;
        }
        state.nodes[number].branch = Part::Runs(0);
        true
    }

    /// Appends an entry to the branch on a node that has its whole log, and so can be its leader.
    pub(crate) fn write_on_branch(&self, state: &mut State, number: usize, deed: Deed) -> bool {
        let can = state.most_hold(0);
        let Some(branch) = state
            .branch
            .as_mut()
            .filter(|branch| can && !branch.is_closed())
        else {
            return false;
        };
        let length = u8::try_from(branch.log.len()).unwrap_or(u8::MAX);
        if state.nodes[number].branch != Part::Runs(length) {
            return false;
        }
        branch.log.push(deed);
        state.nodes[number].branch = Part::Runs(length + 1);
        true
    }

    /// Replicates the branch's log to a node.
    pub(crate) fn append_on_branch(&self, state: &mut State, to: usize) -> bool {
        let length = state.branch.as_ref().map_or(0, |branch| branch.log.len());
        let length = u8::try_from(length).unwrap_or(u8::MAX);
        match state.nodes[to].branch {
            Part::Runs(have) if have < length => state.nodes[to].branch = Part::Runs(length),
            Part::Runs(_) | Part::None | Part::Refused | Part::Dropped => return false,
        }
        true
    }

    /// Acknowledges the branch's next change, once a majority has it.
    pub(crate) fn answer_on_branch(&self, state: &mut State) -> bool {
        let next = state.branch.as_ref().map_or(0, |branch| branch.answered) + 1;
        let has = state.most_hold(next);
        match state.branch.as_mut() {
            Some(branch) if has && branch.log.get(next - 1) != Some(&Deed::Close) => {
                branch.answered = next;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Copies the closed branch's audit records to a node of the primary.
    pub(crate) fn copy_audit(&self, state: &mut State, number: usize) -> bool {
        let closed = state.branch.as_ref().filter(|branch| branch.is_closed());
        let is_there = closed.is_some_and(|branch| state.most_hold(branch.log.len()));
        let node = &mut state.nodes[number];
        if node.copied || !is_there {
            return false;
        }
        node.copied = true;
        true
    }

    /// Whether the leader may roll over with evidence that reports this number of changes.
    pub(crate) fn may_roll_over(
        &self,
        state: &State,
        leader: usize,
        said: &Said,
        changes: u8,
    ) -> bool {
        let Some(branch) = &state.branch else {
            return false;
        };
        if self.fault == Some(Fault::NoEvidence) {
            return said.is_fenced() && changes == branch.changes();
        }
        let east = state.of(Centre::East);
        let copied = east.iter().filter(|node| node.copied).count() > east.len() / 2;
        let is_due = match said.phase {
            Phase::Closed => copied,
            Phase::Abandoned { sealed } => !sealed && state.nodes[leader].epoch > 1,
            Phase::None | Phase::Open | Phase::RolledOver => false,
        };
        let is_whole = branch.is_closed() && state.most_hold(branch.log.len());
        is_due && is_whole && changes == branch.changes()
    }

    /// Makes the node promise never to start the branch.
    pub(crate) fn refuse_branch(&self, state: &mut State, number: usize) -> bool {
        let node = &mut state.nodes[number];
        if node.branch != Part::None {
            return false;
        }
        node.branch = Part::Refused;
        true
    }

    /// Whether a main-line read could return the rollover. That needs a leader that still has a
    /// quorum, and the replication that the mode requires.
    fn sealed_is_protected(&self, state: &State, of: usize) -> bool {
        let place = |log: &[Entry]| {
            let sealed = |entry: &Entry| matches!(entry.kind, Kind::RollOver(_));
            log.iter().position(sealed).map(|at| at + 1)
        };
        let shows = |leader: usize| {
            let node = &state.nodes[leader];
            let stands = |other: usize| {
                let voter = &state.nodes[other];
                voter.epoch == node.epoch && voter.term == node.term && state.runs(other)
            };
            let committed = self.committed(state, leader);
            let said = self.said(&node.log[..committed]);
            let needed = said.protection.needed(said.mode, committed as u64);
            node.leads
                && state.runs(leader)
                && node.epoch == state.nodes[of].epoch
                && self.supported(state, leader, stands)
                && place(&node.log[..committed]).is_some()
                && self.persisted(state, leader, &said) as u64 >= needed
        };
        (0..state.nodes.len()).any(shows)
    }

    /// Drops the branch on this node, once the node has applied the rollover and it is protected.
    pub(crate) fn drop_branch(&self, state: &mut State, number: usize) -> bool {
        let node = &state.nodes[number];
        let early = self.fault == Some(Fault::DropUnprotected);
        let is_over = match self.said(&node.log[..node.applied]).phase {
            Phase::RolledOver | Phase::Abandoned { sealed: true } => true,
            Phase::None | Phase::Open | Phase::Closed | Phase::Abandoned { sealed: false } => false,
        };
        match node.branch {
            Part::Runs(_) if is_over && (early || self.sealed_is_protected(state, number)) => {
                state.nodes[number].branch = Part::Dropped;
            }
            Part::Runs(_) | Part::None | Part::Refused | Part::Dropped => return false,
        }
        true
    }
}
