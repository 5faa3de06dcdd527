//! The protocol of sessions and promotion as a model: every order of its steps, within bounds, is
//! tried by stateright (docs/testing.md, "Model checking").
//!
//! A step is atomic, and may never come: so a node that is down, a cut link and a late message need
//! no rules of their own. What is in flight is what is not done yet. What an answer waits for and
//! what may be claimed of a loss are `domain`'s own arithmetic. Deliberately absent: time, so that
//! everything that a clock allows may happen at any moment; sessions without the primary, changes of
//! nodes, two certificates for one epoch.
#![allow(
    clippy::indexing_slicing,
    reason = "the model numbers its nodes itself: a wrong number must fail loudly"
)]

use domain::topology::protection::Mode;
use stateright::{Model, Property};

mod line;
mod promotion;
mod properties;
mod session;
pub mod state;
pub mod unplanned;

pub use properties::{NOT_VACUOUS, SAFE};
use session::ON_BRANCH;
use state::{Centre, Deed, Fence, Kind, Node, Part, State, Voters};

/// A fault of ours, which must be seen. Each is a rule that is not kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A node reports its last log id, and is sealed after.
    ReadBeforeSeal,
    /// The new line goes on from the longest log, not from the greatest last log id.
    LongestLog,
    /// The new line begins though too few of the old primary's nodes have stopped.
    SkippedFence,
    /// A node starts the branch from what it has applied, not from the boundary.
    WrongBoundary,
    /// Answers go out alone before the log says that the secondary is given up.
    LateDegrade,
    /// The new line goes on from what was known to be committed, without the tail.
    NoTail,
    /// The branch is sealed before it has closed and its rows are in both centres.
    NoEvidence,
    /// What is asked on the branch is applied to the main line.
    LeakFromBranch,
    /// The protection that is claimed is that at the end of a tail which may be overwritten.
    ModeOfTheTail,
    /// A promise is kept in memory alone.
    PromiseInMemory,
    /// In `strict`, too few sealed nodes count as enough.
    StrictAlone,
    /// The terms are judged by a node that was sealed after them and has more.
    JudgedByALateNode,
    /// A node that was let go since it was read accepts the certificate.
    StaleReading,
    /// A node drops the branch as soon as it has applied the rollover itself.
    DropUnprotected,
}

/// How often each thing may still happen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Left {
    /// Changes that clients ask for on the main line.
    pub changes: u8,
    /// Changes that clients ask for on the branch.
    pub branch_changes: u8,
    /// Changes of the policy's protection.
    pub policies: u8,
    /// Times that the secondary is given up.
    pub degrades: u8,
    /// Times that it is relied on again.
    pub recovers: u8,
    /// Elections.
    pub elections: u8,
    /// Crashes of nodes.
    pub crashes: u8,
    /// Sessions.
    pub sessions: u8,
    /// Switchovers.
    pub switches: u8,
    /// Times that operators look at what a promotion would lose.
    pub assessments: u8,
    /// Times that seals are released.
    pub releases: u8,
}

/// The protocol with the bounds within which it is tried.
#[derive(Debug, Clone)]
pub struct Protocol {
    /// How many nodes the east and the west have.
    pub nodes: [usize; 2],
    /// The protection at first.
    pub mode: Mode,
    /// How often each thing may happen.
    pub left: Left,
    /// The fault that is planted.
    pub fault: Option<Fault>,
    /// What has happened before the first state.
    pub before: Vec<Action>,
}

/// A step. Names are the code's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// A node leads with these votes.
    Elect(usize, u8),
    /// A leader puts something into its log.
    Propose(usize, Kind),
    /// A leader's log reaches a node's disk.
    Append(usize, usize),
    /// A leader tells the client of the change at a place that it is done.
    Answer(usize, usize),
    /// A node loses what is in its memory.
    Crash(usize),
    /// A fault: a node reports before it is sealed.
    ReadBeforeSeal(usize),
    /// A node promises to take part in no older line.
    Seal(usize),
    /// The seals of a centre are taken back.
    ReleaseSeals(Centre),
    /// Operators look at what a centre would lose.
    AssessPromotion(Centre),
    /// They sign.
    Promote,
    /// A node is shown the certificate: it stops for good, or goes on as the new main line.
    ShowCertificate(usize),
    /// The old primary is stopped, or is not.
    Fence(Fence),
    /// A node starts the branch.
    StartBranch(usize),
    /// A change, or the close, is written on the branch.
    WriteOnBranch(usize, Deed),
    /// It reaches another node.
    AppendOnBranch(usize),
    /// The client of the branch's next change is told that it is done.
    AnswerOnBranch,
    /// A node of the primary has the branch's audit rows.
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
            sealed: false,
            read_early: None,
            named: false,
            read: false,
            accepted: false,
            branch: Part::None,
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
            answered: Vec::new(),
            waiting: None,
            certificate: None,
            gone: false,
            branch: None,
            decided: None,
            left: self.left,
        };
        state.sort();
        let mut before = self.before.iter();
        let begins = before.try_fold(state, |state, step| self.next_state(&state, *step));
        begins.into_iter().collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for number in 0..state.nodes.len() {
            if state.runs(number) {
                self.of_a_node(state, number, actions);
            }
            self.of_the_branch(state, number, actions);
            self.of_a_promise(state, number, actions);
        }
        if state.left.assessments > 0 && state.certificate.is_none() {
            actions.extend([Centre::East, Centre::West].map(Action::AssessPromotion));
        }
        if state.left.releases > 0 {
            actions.extend([Centre::East, Centre::West].map(Action::ReleaseSeals));
        }
        match &state.certificate {
            None => actions.push(Action::Promote),
            Some(certificate) if certificate.fenced.is_none() => {
                let fences = [Fence::Acknowledged, Fence::Hook, Fence::None];
                actions.extend(fences.map(Action::Fence));
            }
            Some(_) => {}
        }
        if state.branch.is_some() {
            actions.push(Action::AnswerOnBranch);
        }
    }

    fn next_state(&self, from: &State, action: Action) -> Option<State> {
        let mut next = from.clone();
        let state = &mut next;
        let done = match action {
            Action::Elect(node, votes) => {
                if state.nodes[node].epoch == 1 {
                    state.left.elections -= 1;
                }
                self.elect(state, node, votes);
                true
            }
            Action::Propose(node, kind) => self.propose(state, node, kind),
            Action::Append(from, to) => self.append(state, from, to),
            Action::Answer(node, place) => self.answer(state, node, place),
            Action::Crash(node) => {
                state.left.crashes -= 1;
                let node = &mut state.nodes[node];
                let knew = node.leads || node.applied > node.base;
                node.leads = false;
                node.applied = node.base;
                let forgets = self.fault == Some(Fault::PromiseInMemory) && node.stops();
                if forgets {
                    (node.sealed, node.accepted) = (false, false);
                }
                knew || forgets
            }
            Action::ReadBeforeSeal(node) => self.read_before_seal(state, node),
            Action::Seal(node) => self.seal(state, node),
            Action::ReleaseSeals(centre) => {
                state.left.releases -= 1;
                self.release_seals(state, centre)
            }
            Action::AssessPromotion(centre) => {
                state.left.assessments -= 1;
                self.assess(state, centre)
            }
            Action::Promote => self.promote(state),
            Action::ShowCertificate(node) => self.show_certificate(state, node),
            Action::Fence(fence) => self.fence(state, fence),
            Action::StartBranch(node) => self.start_branch(state, node),
            Action::WriteOnBranch(node, deed) => {
                if deed != Deed::Close {
                    state.left.branch_changes -= 1;
                }
                self.write_on_branch(state, node, deed)
            }
            Action::AppendOnBranch(to) => self.append_on_branch(state, to),
            Action::AnswerOnBranch => self.answer_on_branch(state),
            Action::CopyAudit(node) => self.copy_audit(state, node),
            Action::RefuseBranch(node) => self.refuse_branch(state, node),
            Action::DropBranch(node) => self.drop_branch(state, node),
        };
        if state.decided.is_none() && self.has_begun(state) {
            state.decided = Some(self.decided(state));
        }
        next.sort();
        (done && next != *from).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}

impl Protocol {
    fn of_a_node(&self, state: &State, number: usize, actions: &mut Vec<Action>) {
        let node = &state.nodes[number];
        if !node.leads {
            // The first leader of a new line costs nothing.
            if node.epoch == 1 && state.left.elections > 0 || node.epoch > 1 && node.term == 0 {
                let votes = self.elections(state, number);
                actions.extend(votes.into_iter().map(|votes| Action::Elect(number, votes)));
            }
            return;
        }
        let left = &state.left;
        let mut kinds = vec![
            Kind::Close,
            Kind::SwitchGivenUp,
            Kind::SwitchDone,
            Kind::Members(Voters::Joint),
            Kind::Members(Voters::Of(Centre::East)),
            Kind::Members(Voters::Of(Centre::West)),
            Kind::Begin(state.centre(number)),
        ];
        let mut may = |left: u8, more: &[Kind]| kinds.extend(more.iter().filter(|_| left > 0));
        may(left.changes, &[Kind::Change(left.changes)]);
        if self.fault == Some(Fault::LeakFromBranch) {
            may(
                left.branch_changes,
                &[Kind::Change(ON_BRANCH + left.branch_changes)],
            );
        }
        may(left.policies, &[Kind::Async, Kind::Sync, Kind::Strict]);
        may(left.degrades, &[Kind::Degrade]);
        may(left.recovers, &[Kind::Recover]);
        may(left.sessions, &[Kind::Open]);
        may(left.switches, &[Kind::SwitchStart]);
        if let Some(branch) = &state.branch {
            kinds.push(Kind::RollOver(branch.changes()));
        }
        if state.most_refused() {
            kinds.push(Kind::Abandon);
        }
        let kinds = kinds.into_iter();
        let kinds = kinds.filter(|kind| self.may_propose(state, number, *kind));
        actions.extend(kinds.map(|kind| Action::Propose(number, kind)));
        let others = (0..state.nodes.len()).filter(|to| *to != number && state.runs(*to));
        actions.extend(others.map(|to| Action::Append(number, to)));
        let places = node.base..node.log.len();
        actions.extend(places.map(|place| Action::Answer(number, place)));
    }

    fn of_the_branch(&self, state: &State, number: usize, actions: &mut Vec<Action>) {
        if state.left.sessions == self.left.sessions {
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
        actions.push(Action::WriteOnBranch(number, Deed::Close));
        if state.left.branch_changes > 0 {
            let change = ON_BRANCH + state.left.branch_changes;
            actions.push(Action::WriteOnBranch(number, Deed::Change(change)));
        }
    }

    fn of_a_promise(&self, state: &State, number: usize, actions: &mut Vec<Action>) {
        let left = &state.left;
        if left.crashes > 0 {
            actions.push(Action::Crash(number));
        }
        match &state.certificate {
            None if self.may_ask_for_a_seal(state, number) => {
                actions.push(Action::Seal(number));
                if self.fault == Some(Fault::ReadBeforeSeal) {
                    actions.push(Action::ReadBeforeSeal(number));
                }
            }
            None => {}
            Some(_) => {
                actions.push(Action::ShowCertificate(number));
            }
        }
    }

    /// The secondary's nodes are asked when operators look, the old primary's once there are terms.
    fn may_ask_for_a_seal(&self, state: &State, number: usize) -> bool {
        let centre = state.centre(number);
        if state.waiting.is_some() {
            return true;
        }
        let said = self.said(&state.nodes[number].log);
        state.left.assessments > 0 && (said.primary != centre || said.switching)
    }

    fn propose(&self, state: &mut State, number: usize, kind: Kind) -> bool {
        let left = &mut state.left;
        match kind {
            Kind::Change(change) if change > ON_BRANCH => left.branch_changes -= 1,
            Kind::Change(_) => left.changes -= 1,
            Kind::Async | Kind::Sync | Kind::Strict => left.policies -= 1,
            Kind::Degrade => left.degrades -= 1,
            Kind::Recover => left.recovers -= 1,
            Kind::Open => left.sessions -= 1,
            Kind::SwitchStart => left.switches -= 1,
            Kind::Close
            | Kind::RollOver(_)
            | Kind::Abandon
            | Kind::SwitchGivenUp
            | Kind::SwitchDone
            | Kind::Members(_)
            | Kind::Begin(_) => {}
        }
        // What the former voters committed stays so when the voters change.
        let committed = self.committed(state, number);
        let node = &mut state.nodes[number];
        node.applied = committed;
        let term = node.term;
        node.log.push(state::Entry { term, kind });
        true
    }
}
