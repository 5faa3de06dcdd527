//! A model of the session and promotion protocols. stateright explores every order of their steps,
//! within bounds (docs/develop/testing.md, "Model checking").
//!
//! Each step is atomic and may be delayed for ever, which covers stopped nodes, cut links and late
//! messages. The real code in `domain` decides when a write must wait for the secondary, and
//! estimates a promotion's data loss.
//!
//! The modules `unplanned`, `missed`, `skipped`, `leased`, `shadow`, `logins` and `witness` are
//! separate, smaller models. `node_changes` enumerates membership changes around a promotion.
//!
//! Not modelled: time (any timeout may fire at any moment), the main line recording a session that
//! was opened without the primary, and two signed promotions for one epoch.
#![allow(
    clippy::indexing_slicing,
    reason = "the model assigns the node numbers, so an invalid one is a bug and must panic"
)]

use domain::topology::protection::Mode;
use stateright::{Model, Property};

mod fixtures;
pub mod leased;
mod line;
pub mod logins;
pub mod missed;
pub mod node_changes;
mod promotion;
mod properties;
mod session;
pub mod shadow;
pub mod skipped;
pub mod state;
pub mod timetables;
pub mod unplanned;
pub mod witness;

pub use properties::{NOT_VACUOUS, SAFE};
use session::ON_BRANCH;
use state::{BranchEntry, BranchStatus, Centre, EntryKind, Fence, Node, State, Voters};

/// A deliberate protocol bug, which the checker must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// In a promotion, a node reports its last log id before it is frozen, so its log can still
    /// grow.
    ReadBeforeFreeze,
    /// A promotion continues from the longest log instead of the one with the greatest last log id.
    LongestLog,
    /// A promotion starts the new main line although too few of the old primary's nodes have
    /// stopped.
    SkippedFence,
    /// A node starts the branch from its last applied entry instead of the boundary.
    WrongBoundary,
    /// The leader stops waiting for the secondary before it has logged that replication is
    /// degraded.
    LateDegrade,
    /// A promotion drops the log entries that follow the last one known to be committed.
    NoTail,
    /// The rollover runs before the branch has closed and both centres have its audit records.
    NoEvidence,
    /// A change requested on the branch is applied to the main line.
    LeakFromBranch,
    /// A promotion's loss estimate trusts a replication mode that an uncommitted entry set,
    /// although that entry may be overwritten.
    ModeFromTail,
    /// A node records only in memory that it has stopped for a promotion, so it resumes after a
    /// crash.
    PromiseInMemory,
    /// `strict` mode is expected to prevent a split brain even if the promotion froze too few
    /// nodes.
    TooFewFrozenInStrict,
    /// A promotion's data loss is assessed from a node that was frozen late. That node has entries
    /// that the new main line will lack.
    AssessedFromLateNode,
    /// A node accepts a promotion although it was unfrozen after it reported its log, so the report
    /// may be stale.
    StaleReading,
    /// A node drops the branch as soon as it applies the rollover, without waiting until the entry
    /// is replicated as the mode requires.
    DropUnprotected,
}

/// The number of times that each kind of event may still happen. This bounds the search.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    /// The number of changes that clients may still make on the main line.
    pub changes: u8,
    /// The number of changes that clients may still make on the branch.
    pub branch_changes: u8,
    /// The number of times that the replication mode may still change.
    pub policies: u8,
    /// The number of times that replication may still degrade to asynchronous.
    pub degrades: u8,
    /// The number of times that replication may still become synchronous again.
    pub recovers: u8,
    /// The number of leader elections that may still happen in the first epoch.
    pub elections: u8,
    /// The number of node crashes that may still happen.
    pub crashes: u8,
    /// The number of sessions that may still open at the secondary.
    pub sessions: u8,
    /// The number of switchovers that may still start.
    pub switches: u8,
    /// The number of times that operators may still assess a promotion's data loss.
    pub assessments: u8,
    /// The number of times that a centre's nodes may still be unfrozen, which calls off a
    /// promotion.
    pub releases: u8,
}

/// The protocol model, with the bounds of the search.
#[derive(Debug, Clone)]
pub struct Protocol {
    /// The number of nodes in the east and in the west.
    pub nodes: [usize; 2],
    /// The initial replication mode.
    pub mode: Mode,
    /// The initial budget for each kind of event.
    pub budget: Budget,
    /// The deliberate protocol bug that the checker must find, if any.
    pub fault: Option<Fault>,
    /// A fixed sequence of steps that leads to the initial state.
    pub prefix: Vec<Action>,
}

/// A step of the protocol. A `usize` argument is a node's number, unless stated otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// A node becomes leader, with the votes of the nodes in the bit mask.
    Elect(usize, u8),
    /// A leader appends an entry to its log.
    Propose(usize, EntryKind),
    /// The leader (first field) replicates its log to another node (second field).
    Append(usize, usize),
    /// The leader (first field) acknowledges a client's change, given by log position (second
    /// field).
    Acknowledge(usize, usize),
    /// A node crashes and loses its in-memory state.
    Crash(usize),
    /// A deliberate bug: a node reports its log for a promotion before it is frozen.
    ReadBeforeFreeze(usize),
    /// A node is frozen for a promotion: it promises to take no further part in the old main line.
    Freeze(usize),
    /// A centre's nodes that were frozen for a promotion resume their part in the old main line.
    Unfreeze(Centre),
    /// Operators assess how much data would be lost if this centre were promoted.
    AssessPromotion(Centre),
    /// Operators sign the promotion order, which names the new primary and the log that it starts
    /// from.
    Promote,
    /// A node learns of the signed promotion. It stops for good, or joins the new main line.
    DeliverOrder(usize),
    /// The old primary is fenced by the given method. `Fence::None` leaves it running.
    Fence(Fence),
    /// A node starts the branch.
    StartBranch(usize),
    /// A node writes a change or the closing entry to the branch.
    WriteOnBranch(usize, BranchEntry),
    /// The branch's log is replicated to a node.
    AppendOnBranch(usize),
    /// The branch's next change is acknowledged to the client.
    AcknowledgeOnBranch,
    /// A node of the primary copies the branch's audit records.
    CopyAudit(usize),
    /// A node promises never to start the branch.
    RefuseBranch(usize),
    /// A node drops the branch.
    DropBranch(usize),
}

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = Node {
            epoch: 1,
            base: 0,
            term: 0,
            log: Vec::new(),
            applied: 0,
            leads: false,
            frozen: false,
            read_early: None,
            is_new_voter: false,
            read: false,
            accepted: false,
            branch: BranchStatus::None,
            copied: false,
        };
        let [east, west] = self.nodes;
        let mut nodes = vec![node; east + west];
        for one in &mut nodes[..east] {
            one.term = 1;
        }
        nodes[0].leads = true;
        let mut state = State {
            nodes,
            east,
            acknowledged: Vec::new(),
            waiting: None,
            order: None,
            gone: false,
            branch: None,
            decided: None,
            budget: self.budget,
        };
        state.sort();
        let mut prefix = self.prefix.iter();
        let initial = prefix.try_fold(state, |state, step| self.next_state(&state, *step));
        initial.into_iter().collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for number in 0..state.nodes.len() {
            if state.runs(number) {
                self.add_node_actions(state, number, actions);
            }
            self.add_branch_actions(state, number, actions);
            self.add_promotion_actions(state, number, actions);
        }
        if state.budget.assessments > 0 && state.order.is_none() {
            actions.extend([Centre::East, Centre::West].map(Action::AssessPromotion));
        }
        if state.budget.releases > 0 {
            actions.extend([Centre::East, Centre::West].map(Action::Unfreeze));
        }
        match &state.order {
            None => actions.push(Action::Promote),
            Some(order) if order.fenced.is_none() => {
                let fences = [Fence::Acknowledged, Fence::Hook, Fence::None];
                actions.extend(fences.map(Action::Fence));
            }
            Some(_) => {}
        }
        if state.branch.is_some() {
            actions.push(Action::AcknowledgeOnBranch);
        }
    }

    fn next_state(&self, from: &State, action: Action) -> Option<State> {
        let mut next = from.clone();
        let state = &mut next;
        let done = match action {
            Action::Elect(node, votes) => {
                if state.nodes[node].epoch == 1 {
                    state.budget.elections -= 1;
                }
                self.elect(state, node, votes);
                true
            }
            Action::Propose(node, kind) => self.propose(state, node, kind),
            Action::Append(from, to) => self.append(state, from, to),
            Action::Acknowledge(node, position) => self.acknowledge(state, node, position),
            Action::Crash(node) => {
                state.budget.crashes -= 1;
                let node = &mut state.nodes[node];
                let loses_state = node.leads || node.applied > node.base;
                node.leads = false;
                node.applied = node.base;
                let loses_promise = self.fault == Some(Fault::PromiseInMemory) && node.is_stopped();
                if loses_promise {
                    (node.frozen, node.accepted) = (false, false);
                }
                loses_state || loses_promise
            }
            Action::ReadBeforeFreeze(node) => self.read_before_freeze(state, node),
            Action::Freeze(node) => self.freeze(state, node),
            Action::Unfreeze(centre) => {
                state.budget.releases -= 1;
                self.unfreeze(state, centre)
            }
            Action::AssessPromotion(centre) => {
                state.budget.assessments -= 1;
                self.assess(state, centre)
            }
            Action::Promote => self.promote(state),
            Action::DeliverOrder(node) => self.deliver_order(state, node),
            Action::Fence(fence) => self.fence(state, fence),
            Action::StartBranch(node) => self.start_branch(state, node),
            Action::WriteOnBranch(node, entry) => {
                if entry != BranchEntry::Close {
                    state.budget.branch_changes -= 1;
                }
                self.write_on_branch(state, node, entry)
            }
            Action::AppendOnBranch(to) => self.append_on_branch(state, to),
            Action::AcknowledgeOnBranch => self.acknowledge_on_branch(state),
            Action::CopyAudit(node) => self.copy_audit(state, node),
            Action::RefuseBranch(node) => self.refuse_branch(state, node),
            Action::DropBranch(node) => self.drop_branch(state, node),
        };
        if state.decided.is_none() && self.has_begun(state) {
            state.decided = Some(self.committed_changes(state));
        }
        next.sort();
        (done && next != *from).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}

impl Protocol {
    fn add_node_actions(&self, state: &State, number: usize, actions: &mut Vec<Action>) {
        let node = &state.nodes[number];
        if !node.leads {
            // Electing the first leader of a new epoch uses no budget.
            if node.epoch == 1 && state.budget.elections > 0 || node.epoch > 1 && node.term == 0 {
                let votes = self.elections(state, number);
                actions.extend(votes.into_iter().map(|votes| Action::Elect(number, votes)));
            }
            return;
        }
        let budget = &state.budget;
        let mut kinds = vec![
            EntryKind::Close,
            EntryKind::SwitchAborted,
            EntryKind::SwitchDone,
            EntryKind::Members(Voters::Joint),
            EntryKind::Members(Voters::Of(Centre::East)),
            EntryKind::Members(Voters::Of(Centre::West)),
            EntryKind::Begin(state.centre(number)),
        ];
        let mut allow =
            |budget: u8, more: &[EntryKind]| kinds.extend(more.iter().filter(|_| budget > 0));
        allow(budget.changes, &[EntryKind::Change(budget.changes)]);
        if self.fault == Some(Fault::LeakFromBranch) {
            allow(
                budget.branch_changes,
                &[EntryKind::Change(ON_BRANCH + budget.branch_changes)],
            );
        }
        allow(
            budget.policies,
            &[EntryKind::Async, EntryKind::Sync, EntryKind::Strict],
        );
        allow(budget.degrades, &[EntryKind::Degrade]);
        allow(budget.recovers, &[EntryKind::Recover]);
        allow(budget.sessions, &[EntryKind::Open]);
        allow(budget.switches, &[EntryKind::SwitchStart]);
        if let Some(branch) = &state.branch {
            kinds.push(EntryKind::RollOver(branch.changes()));
        }
        if state.majority_refused() {
            kinds.push(EntryKind::Abandon);
        }
        let kinds = kinds.into_iter();
        let kinds = kinds.filter(|kind| self.may_propose(state, number, *kind));
        actions.extend(kinds.map(|kind| Action::Propose(number, kind)));
        let others = (0..state.nodes.len()).filter(|to| *to != number && state.runs(*to));
        actions.extend(others.map(|to| Action::Append(number, to)));
        let positions = node.base..node.log.len();
        actions.extend(positions.map(|position| Action::Acknowledge(number, position)));
    }

    fn add_branch_actions(&self, state: &State, number: usize, actions: &mut Vec<Action>) {
        if state.budget.sessions == self.budget.sessions {
            return;
        }
        if state.centre(number) == Centre::East {
            actions.extend(state.runs(number).then_some(Action::CopyAudit(number)));
            return;
        }
        if state.runs(number) {
            actions.push(Action::StartBranch(number));
            actions.push(Action::DropBranch(number));
        }
        actions.push(Action::RefuseBranch(number));
        actions.push(Action::AppendOnBranch(number));
        actions.push(Action::WriteOnBranch(number, BranchEntry::Close));
        if state.budget.branch_changes > 0 {
            let change = ON_BRANCH + state.budget.branch_changes;
            actions.push(Action::WriteOnBranch(number, BranchEntry::Change(change)));
        }
    }

    fn add_promotion_actions(&self, state: &State, number: usize, actions: &mut Vec<Action>) {
        let budget = &state.budget;
        if budget.crashes > 0 {
            actions.push(Action::Crash(number));
        }
        match &state.order {
            None if self.may_freeze(state, number) => {
                actions.push(Action::Freeze(number));
                if self.fault == Some(Fault::ReadBeforeFreeze) {
                    actions.push(Action::ReadBeforeFreeze(number));
                }
            }
            None => {}
            Some(_) => {
                actions.push(Action::DeliverOrder(number));
            }
        }
    }

    /// Whether the node may be frozen for a promotion. The secondary's nodes are frozen first, to
    /// assess the data loss. The old primary's nodes may be frozen after that assessment.
    fn may_freeze(&self, state: &State, number: usize) -> bool {
        let centre = state.centre(number);
        if state.waiting.is_some() {
            return true;
        }
        let line_state = self.line_state(&state.nodes[number].log);
        state.budget.assessments > 0 && (line_state.primary != centre || line_state.switching)
    }

    fn propose(&self, state: &mut State, number: usize, kind: EntryKind) -> bool {
        let budget = &mut state.budget;
        match kind {
            EntryKind::Change(change) if change > ON_BRANCH => budget.branch_changes -= 1,
            EntryKind::Change(_) => budget.changes -= 1,
            EntryKind::Async | EntryKind::Sync | EntryKind::Strict => budget.policies -= 1,
            EntryKind::Degrade => budget.degrades -= 1,
            EntryKind::Recover => budget.recovers -= 1,
            EntryKind::Open => budget.sessions -= 1,
            EntryKind::SwitchStart => budget.switches -= 1,
            EntryKind::Close
            | EntryKind::RollOver(_)
            | EntryKind::Abandon
            | EntryKind::SwitchAborted
            | EntryKind::SwitchDone
            | EntryKind::Members(_)
            | EntryKind::Begin(_) => {}
        }
        // Save the commit index first: committed entries stay committed when the voters change.
        let committed = self.committed(state, number);
        let node = &mut state.nodes[number];
        node.applied = committed;
        let term = node.term;
        node.log.push(state::Entry { term, kind });
        true
    }
}
