//! A model of a race over a scheduled session that nobody opened on time. The primary tries to
//! resume service, while the secondary tries to open the session late.
//!
//! `UnplannedOpenModel` models the late opening, with the production `paxos-rules` code. Meanwhile the
//! primary asks the secondary's nodes to promise not to open the session. Unless a majority
//! promises, the primary waits for the session's end.

use std::collections::BTreeSet;

use paxos_rules::{NodeId, Request};
use stateright::{Model, Property};

use crate::unplanned::{NODES, OpenAction, OpenState, UnplannedOpenModel};

/// The primary and the branch never serve at the same time.
pub const ONE_CENTRE_SERVES: &str = "R18: at most one centre serves";
/// The primary does not accept a one-time code that the branch has accepted.
pub const CODE_IS_SINGLE_USE: &str = "I6: a code is accepted once";

/// Deliberate bugs, which the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissedFault {
    /// The primary resumes although only a minority of the secondary has promised not to open.
    TooFewPromises,
    /// A node promises not to open the session although it has accepted a proposal to open it.
    PromiseAfterAccept,
    /// A node accepts a proposal to open the session although it has promised not to open it.
    AcceptAfterPromise,
    /// A crash makes a node forget that it promised not to open the session.
    PromiseInMemory,
    /// The primary resumes at the session's end, and accepts TOTP codes that the branch may have
    /// used.
    NoFloorAtTheEnd,
}

/// The model of a session that nobody opened on time, with an optional deliberate bug.
#[derive(Debug, Clone)]
pub struct MissedSessionModel {
    opening: UnplannedOpenModel,
    fault: Option<MissedFault>,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct MissedState {
    opening: OpenState,
    /// The nodes that have promised not to open the session, and still remember that promise.
    promised: BTreeSet<NodeId>,
    /// The nodes whose promise not to open the session has reached the primary.
    reported: BTreeSet<NodeId>,
    is_missed: bool,
    /// Whether the session's closing time has passed.
    is_over: bool,
    /// Whether the primary refuses the one-time code. The model has only one code.
    primary_refuses_code: bool,
    branch_refuses_code: bool,
    code_uses: u8,
}

/// A step of the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MissedAction {
    /// A step of the secondary's attempt to open the session without the primary.
    Open(OpenAction),
    /// A node promises not to open the session.
    Promise(NodeId),
    /// The primary receives a node's promise not to open the session.
    Report(NodeId),
    /// A node crashes and restarts.
    Crash(NodeId),
    /// The primary records the session as missed, and resumes.
    Miss,
    /// The session's closing time passes, at both centres.
    End,
    /// The person logs in at the primary with the model's only one-time code.
    LogInAtPrimary,
    /// The person logs in on the branch with the model's only one-time code.
    LogInOnBranch,
}

impl MissedSessionModel {
    /// Returns the model with one attempt to open the session.
    #[must_use]
    pub fn new(fault: Option<MissedFault>) -> Self {
        let opening = UnplannedOpenModel {
            rounds: vec![1],
            fault: None,
        };
        Self { opening, fault }
    }

    fn has(&self, fault: MissedFault) -> bool {
        self.fault == Some(fault)
    }

    /// Whether a node refuses this Paxos request because it has promised not to open the session.
    /// The proposer sees the refusal as a timeout.
    fn is_refused(&self, state: &MissedState, action: &OpenAction) -> bool {
        let OpenAction::Deliver((_, node, request), _) = action else {
            return false;
        };
        state.promised.contains(node)
            && !matches!(request, Request::Decide(_))
            && !self.has(MissedFault::AcceptAfterPromise)
    }
}

impl MissedState {
    fn primary_serves(&self) -> bool {
        self.is_missed || self.is_over
    }

    fn branch_serves(&self) -> bool {
        self.opening.is_opened() && !self.is_over
    }
}

impl Model for MissedSessionModel {
    type State = MissedState;
    type Action = MissedAction;

    fn init_states(&self) -> Vec<MissedState> {
        let openings = self.opening.init_states().into_iter();
        let states = openings.map(|opening| MissedState {
            opening,
            ..MissedState::default()
        });
        states.collect()
    }

    fn actions(&self, state: &MissedState, actions: &mut Vec<MissedAction>) {
        if state.primary_serves() && !state.primary_refuses_code {
            actions.push(MissedAction::LogInAtPrimary);
        }
        if state.branch_serves() && !state.branch_refuses_code {
            actions.push(MissedAction::LogInOnBranch);
        }
        if state.is_over {
            return;
        }
        actions.push(MissedAction::End);
        let mut opening = Vec::new();
        self.opening.actions(&state.opening, &mut opening);
        opening.retain(|action| !self.is_refused(state, action));
        actions.extend(opening.into_iter().map(MissedAction::Open));
        for node in NODES {
            if state.promised.contains(&node) {
                actions.extend([MissedAction::Report(node), MissedAction::Crash(node)]);
            } else if !state.opening.has_accepted(node) || self.has(MissedFault::PromiseAfterAccept)
            {
                actions.push(MissedAction::Promise(node));
            }
        }
        let needed = match self.has(MissedFault::TooFewPromises) {
            true => NODES.len() / 2,
            false => NODES.len() / 2 + 1,
        };
        if state.reported.len() >= needed {
            actions.push(MissedAction::Miss);
        }
    }

    fn next_state(&self, state: &MissedState, action: MissedAction) -> Option<MissedState> {
        let mut next = state.clone();
        match action {
            MissedAction::Open(action) => {
                next.opening = self.opening.next_state(&state.opening, action)?;
            }
            MissedAction::Promise(node) => {
                next.promised.insert(node);
            }
            MissedAction::Report(node) => {
                next.reported.insert(node);
            }
            MissedAction::Crash(node) => {
                if self.has(MissedFault::PromiseInMemory) {
                    next.promised.remove(&node);
                }
            }
            MissedAction::Miss => next.is_missed = true,
            MissedAction::End => {
                next.is_over = true;
                next.primary_refuses_code |=
                    !state.is_missed && !self.has(MissedFault::NoFloorAtTheEnd);
            }
            MissedAction::LogInAtPrimary => {
                next.primary_refuses_code = true;
                next.code_uses += 1;
            }
            MissedAction::LogInOnBranch => {
                next.branch_refuses_code = true;
                next.code_uses += 1;
            }
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_CENTRE_SERVES, |_, state: &MissedState| {
                !(state.primary_serves() && state.branch_serves())
            }),
            Property::always(CODE_IS_SINGLE_USE, |_, state: &MissedState| {
                state.code_uses <= 1
            }),
            Property::sometimes(
                "the primary resumes although a node has accepted an order",
                |_, state: &MissedState| {
                    state.is_missed && NODES.iter().any(|node| state.opening.has_accepted(*node))
                },
            ),
            Property::sometimes(
                "the branch serves although a node has promised",
                |_, state: &MissedState| state.branch_serves() && !state.reported.is_empty(),
            ),
        ]
    }
}
