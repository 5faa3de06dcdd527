//! Models a session at the secondary, from its opening to its rollover (replication.md, "The plan
//! of a session").

use crate::line::{LineState, Phase};
use crate::state::{Branch, BranchEntry, BranchStatus, Centre, Entry, EntryKind, State};
use crate::{Fault, Protocol};

/// The ids of changes on the branch are above this value, and those on the main line are below it.
pub(crate) const ON_BRANCH: u8 = 100;

impl State {
    /// Counts the nodes that run the branch and have at least `upto` of its entries.
    fn holding(&self, upto: usize) -> usize {
        let holds = |part: BranchStatus| match part {
            BranchStatus::Runs(have) => usize::from(have) >= upto,
            BranchStatus::None | BranchStatus::Refused | BranchStatus::Dropped => false,
        };
        self.nodes_of(Centre::West)
            .iter()
            .filter(|node| holds(node.branch))
            .count()
    }

    /// Whether a majority of the branch's nodes has at least `upto` of its entries.
    pub(crate) fn majority_has(&self, upto: usize) -> bool {
        self.holding(upto) > self.nodes_of(Centre::West).len() / 2
    }

    /// Whether a majority of the secondary's nodes has promised never to start the branch.
    pub(crate) fn majority_refused(&self) -> bool {
        let nodes = self.nodes_of(Centre::West);
        let refused = nodes
            .iter()
            .filter(|node| node.branch == BranchStatus::Refused);
        refused.count() > nodes.len() / 2
    }
}

impl Branch {
    /// Counts the clients' changes on the branch.
    pub(crate) fn changes(&self) -> u8 {
        let is_change = |entry: &&BranchEntry| **entry != BranchEntry::Close;
        u8::try_from(self.log.iter().filter(is_change).count()).unwrap_or(u8::MAX)
    }

    /// Whether the branch's log ends with the closing entry.
    pub(crate) fn is_closed(&self) -> bool {
        self.log.last() == Some(&BranchEntry::Close)
    }
}

/// Returns the log up to and including the boundary, the entry that opened the session.
pub(crate) fn boundary(log: &[Entry]) -> Option<&[Entry]> {
    let at = log.iter().position(|entry| entry.kind == EntryKind::Open)?;
    log.get(..=at)
}

impl Protocol {
    /// Starts the branch on this node, once the node has applied the boundary.
    pub(crate) fn start_branch(&self, state: &mut State, number: usize) -> bool {
        let node = &state.nodes[number];
        let applied = &node.log[..node.applied];
        let genesis = match self.fault {
            Some(Fault::WrongBoundary) if boundary(&node.log).is_some() => Some(applied),
            Some(_) | None => boundary(applied).filter(|_| self.line_state(applied).is_paused()),
        };
        let (Some(genesis), BranchStatus::None) = (genesis, node.branch) else {
            return false;
        };
        let genesis = genesis.to_vec();
        let branch = state.branch.get_or_insert_with(|| Branch {
            genesis: genesis.clone(),
            log: Vec::new(),
            acknowledged: 0,
        });
        // A node with a different genesis would form another Raft group, so it cannot join this
        // one.
        if branch.genesis != genesis {
            return false;
        }
        state.nodes[number].branch = BranchStatus::Runs(0);
        true
    }

    /// Appends an entry to the branch through this node. The node must have the branch's whole log,
    /// because only such a node can be its leader.
    pub(crate) fn write_on_branch(
        &self,
        state: &mut State,
        number: usize,
        entry: BranchEntry,
    ) -> bool {
        let has_majority = state.majority_has(0);
        let Some(branch) = state
            .branch
            .as_mut()
            .filter(|branch| has_majority && !branch.is_closed())
        else {
            return false;
        };
        let length = u8::try_from(branch.log.len()).unwrap_or(u8::MAX);
        if state.nodes[number].branch != BranchStatus::Runs(length) {
            return false;
        }
        branch.log.push(entry);
        state.nodes[number].branch = BranchStatus::Runs(length + 1);
        true
    }

    /// Replicates the branch's log to a node.
    pub(crate) fn append_on_branch(&self, state: &mut State, to: usize) -> bool {
        let length = state.branch.as_ref().map_or(0, |branch| branch.log.len());
        let length = u8::try_from(length).unwrap_or(u8::MAX);
        match state.nodes[to].branch {
            BranchStatus::Runs(have) if have < length => {
                state.nodes[to].branch = BranchStatus::Runs(length)
            }
            BranchStatus::Runs(_)
            | BranchStatus::None
            | BranchStatus::Refused
            | BranchStatus::Dropped => return false,
        }
        true
    }

    /// Acknowledges the branch's next change, once a majority has it.
    pub(crate) fn acknowledge_on_branch(&self, state: &mut State) -> bool {
        let next = state
            .branch
            .as_ref()
            .map_or(0, |branch| branch.acknowledged)
            + 1;
        let has = state.majority_has(next);
        match state.branch.as_mut() {
            Some(branch) if has && branch.log.get(next - 1) != Some(&BranchEntry::Close) => {
                branch.acknowledged = next;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Copies the closed branch's audit records to a node of the primary.
    pub(crate) fn copy_audit(&self, state: &mut State, number: usize) -> bool {
        let closed = state.branch.as_ref().filter(|branch| branch.is_closed());
        let is_available = closed.is_some_and(|branch| state.majority_has(branch.log.len()));
        let node = &mut state.nodes[number];
        if node.copied || !is_available {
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
        line_state: &LineState,
        changes: u8,
    ) -> bool {
        let Some(branch) = &state.branch else {
            return false;
        };
        if self.fault == Some(Fault::NoEvidence) {
            return line_state.is_paused() && changes == branch.changes();
        }
        let east = state.nodes_of(Centre::East);
        let copied = east.iter().filter(|node| node.copied).count() > east.len() / 2;
        let is_due = match line_state.phase {
            Phase::Closed => copied,
            Phase::Abandoned { finalised } => !finalised && state.nodes[leader].epoch > 1,
            Phase::None | Phase::Open | Phase::RolledOver => false,
        };
        let is_complete = branch.is_closed() && state.majority_has(branch.log.len());
        is_due && is_complete && changes == branch.changes()
    }

    /// Makes the node promise never to start the branch.
    pub(crate) fn refuse_branch(&self, state: &mut State, number: usize) -> bool {
        let node = &mut state.nodes[number];
        if node.branch != BranchStatus::None {
            return false;
        }
        node.branch = BranchStatus::Refused;
        true
    }

    /// Whether a main-line read could see the rollover. A leader that still has a quorum must have
    /// committed the entry, and replicated it as far as the replication mode requires.
    fn rollover_is_protected(&self, state: &State, number: usize) -> bool {
        let rollover_index = |log: &[Entry]| {
            let is_rollover = |entry: &Entry| matches!(entry.kind, EntryKind::RollOver(_));
            log.iter().position(is_rollover).map(|at| at + 1)
        };
        let can_read_rollover = |leader: usize| {
            let node = &state.nodes[leader];
            let follows = |other: usize| {
                let voter = &state.nodes[other];
                voter.epoch == node.epoch && voter.term == node.term && state.runs(other)
            };
            let committed = self.committed(state, leader);
            let line_state = self.line_state(&node.log[..committed]);
            let needed = line_state
                .protection
                .needed(line_state.mode, committed as u64);
            node.leads
                && state.runs(leader)
                && node.epoch == state.nodes[number].epoch
                && self.has_quorum(state, leader, follows)
                && rollover_index(&node.log[..committed]).is_some()
                && self.persisted(state, leader, &line_state) as u64 >= needed
        };
        (0..state.nodes.len()).any(can_read_rollover)
    }

    /// Drops the branch on this node, once the node has applied the rollover entry and that entry
    /// is replicated as far as the replication mode requires.
    pub(crate) fn drop_branch(&self, state: &mut State, number: usize) -> bool {
        let node = &state.nodes[number];
        let early = self.fault == Some(Fault::DropUnprotected);
        let is_over = match self.line_state(&node.log[..node.applied]).phase {
            Phase::RolledOver | Phase::Abandoned { finalised: true } => true,
            Phase::None | Phase::Open | Phase::Closed | Phase::Abandoned { finalised: false } => {
                false
            }
        };
        match node.branch {
            BranchStatus::Runs(_)
                if is_over && (early || self.rollover_is_protected(state, number)) =>
            {
                state.nodes[number].branch = BranchStatus::Dropped;
            }
            BranchStatus::Runs(_)
            | BranchStatus::None
            | BranchStatus::Refused
            | BranchStatus::Dropped => return false,
        }
        true
    }
}
