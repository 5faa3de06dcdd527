//! A model of opening a session without the primary. It runs the production `paxos-rules` code.
//!
//! Three Paxos acceptors handle several concurrent attempts to open the session. Any request can be
//! lost, an `Accept` request can arrive after its timeout, and a proposer can stop at any point. In
//! every attempt after the first, an acceptor's log may have grown, or the primary may be reachable
//! again.

use std::collections::{BTreeMap, BTreeSet};

use paxos_rules::{Acceptor, Ballot, NodeId, Promise, Proposer, Refusal, Reply, Request, Step};
use stateright::{Model, Property};

pub(crate) const NODES: [NodeId; 3] = [0, 1, 2];

/// The model's bounds, and an optional fault.
#[derive(Debug, Clone)]
pub struct UnplannedOpenModel {
    /// The Paxos ballot round of each attempt. Rounds may repeat, because two operators who use the
    /// same node can get the same round.
    pub rounds: Vec<u64>,
    /// A fault that the checker must find.
    pub fault: Option<PaxosFault>,
}

/// Deliberate bugs in an acceptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PaxosFault {
    /// The acceptor replies without making its promise durable.
    PromiseNotStored,
    /// The acceptor replies without making the accepted value durable.
    AcceptNotStored,
    /// The acceptor offers a new value instead of reporting the one that it has already accepted.
    AcceptedValueNotReported,
}

/// The value that Paxos agrees on: a proposal to open the session. It is identified by its boundary
/// and by the attempt in which an acceptor offered it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModelOrder {
    attempt: usize,
    boundary: u8,
}

impl paxos_rules::Value for ModelOrder {
    type Position = u8;

    fn boundary(&self) -> u8 {
        self.boundary
    }

    fn committed(&self) -> u8 {
        0
    }

    fn set_committed(&mut self, _: u8) {}
}

/// The circumstances that decide an acceptor's reply to `Prepare`, if it has accepted no value yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Situation {
    /// The acceptor's log ends at this position.
    LogEndsAt(u8),
    /// The acceptor can reach the primary.
    PrimaryReachable,
}

/// A request in flight: the attempt's index, the destination node, and the request.
type Message = (usize, NodeId, Request<ModelOrder>);
type ModelReply = Reply<ModelOrder, u8, ()>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Attempt {
    proposer: Proposer<ModelOrder>,
    /// The current request, and the replies so far.
    request: Request<ModelOrder>,
    replies: BTreeMap<NodeId, Option<ModelReply>>,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct OpenState {
    acceptors: BTreeMap<NodeId, Acceptor<ModelOrder>>,
    /// The attempts that have not finished.
    attempts: BTreeMap<usize, Attempt>,
    network: BTreeSet<Message>,
    /// Every acceptance that an acceptor has acknowledged: the ballot round, the proposal and the
    /// node.
    votes: BTreeSet<(u64, ModelOrder, NodeId)>,
    /// Every proposal to open the session that a node or an operator was told had been chosen.
    opened: BTreeSet<ModelOrder>,
}

/// A step of the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpenAction {
    /// A node handles a request. Its reply counts if the proposer still waits for it.
    Deliver(Message, Situation),
    /// An attempt stops waiting for replies. Its `Accept` requests may still arrive later, or
    /// never.
    Timeout(usize),
    /// A node drops the chosen proposal, because the primary opened the session first.
    Retract(NodeId),
}

impl UnplannedOpenModel {
    fn handle(&self, state: &mut OpenState, message: &Message, situation: Situation) -> ModelReply {
        let (attempt, node, request) = message;
        let round = self.rounds.get(*attempt).copied().unwrap_or_default();
        let ballot = Ballot { round, node: 0 };
        let acceptor = state.acceptors.entry(*node).or_default();
        let has = |fault| self.fault == Some(fault);
        let (next, reply) = match *request {
            Request::Prepare => match acceptor.prepare(ballot) {
                Err(Refusal::Decided(order)) => {
                    return Reply::Promise(Promise::Decided(Box::new(order)));
                }
                Err(Refusal::StaleBallot) => return Reply::Failed(()),
                Ok(next) => {
                    let reported = next
                        .accepted()
                        .filter(|_| !has(PaxosFault::AcceptedValueNotReported));
                    let promise = match (reported, situation) {
                        (Some((ballot, order)), _) => Promise::Accepted(*ballot, Box::new(*order)),
                        (None, Situation::PrimaryReachable) => Promise::PrimaryHeard(String::new()),
                        (None, Situation::LogEndsAt(boundary)) => {
                            let attempt = *attempt;
                            Promise::Free(Box::new(ModelOrder { attempt, boundary }))
                        }
                    };
                    let stored = (!has(PaxosFault::PromiseNotStored)).then_some(next);
                    (stored, Reply::Promise(promise))
                }
            },
            Request::Accept { value, .. } => match acceptor.accept(ballot, value) {
                Err(Refusal::Decided(order)) if order == value => return Reply::Done,
                Err(Refusal::Decided(_) | Refusal::StaleBallot) => return Reply::Failed(()),
                Ok(next) => {
                    state.votes.insert((round, value, *node));
                    (
                        (!has(PaxosFault::AcceptNotStored)).then_some(next),
                        Reply::Done,
                    )
                }
            },
            Request::Decide(order) => {
                state.opened.insert(order);
                (Some(acceptor.decide(order)), Reply::Done)
            }
        };
        if let Some(next) = next {
            *acceptor = next;
        }
        reply
    }
}

impl OpenState {
    fn take_step(
        &mut self,
        index: usize,
        proposer: Proposer<ModelOrder>,
        step: Step<ModelOrder, ()>,
    ) {
        match step {
            Step::Finish(result) => self.opened.extend(result.ok()),
            Step::Send(nodes, request) => {
                let messages = nodes.iter().map(|node| (index, *node, request.clone()));
                self.network.extend(messages);
                let replies = nodes.into_iter().map(|node| (node, None)).collect();
                let attempt = Attempt {
                    proposer,
                    request,
                    replies,
                };
                self.attempts.insert(index, attempt);
            }
        }
    }

    /// Ends an attempt's current Paxos phase. A missing reply counts as a timeout.
    fn end_phase(&mut self, index: usize) -> Option<()> {
        let mut attempt = self.attempts.remove(&index)?;
        // Drop this attempt's undelivered requests, except for `Accept`. A late `Prepare` would add
        // no new behaviour: it has the same effect as losing some other request.
        self.network.retain(|(sender, _, request)| {
            *sender != index || matches!(request, Request::Accept { .. })
        });
        let replies = attempt.replies.into_iter();
        let replies = replies.map(|(node, reply)| (node, reply.unwrap_or(Reply::Failed(()))));
        let step = attempt.proposer.on_replies(replies.collect());
        self.take_step(index, attempt.proposer, step);
        Some(())
    }

    /// The proposals that Paxos has chosen: those that a majority has accepted in one ballot.
    fn chosen(&self) -> BTreeSet<ModelOrder> {
        let voters = |round, order| {
            let votes = self.votes.iter();
            votes
                .filter(|vote| (vote.0, vote.1) == (round, order))
                .count()
        };
        let votes = self.votes.iter();
        let chosen = votes.filter(|(round, order, _)| voters(*round, *order) > NODES.len() / 2);
        chosen.map(|(_, order, _)| *order).collect()
    }

    /// Whether a node or an operator has learnt that a proposal to open the session was chosen.
    pub(crate) fn is_opened(&self) -> bool {
        !self.opened.is_empty()
    }

    /// Whether the node has accepted a proposal to open the session, or learnt that one was chosen.
    pub(crate) fn has_accepted(&self, node: NodeId) -> bool {
        let acceptor = self.acceptors.get(&node);
        acceptor.is_some_and(|acceptor| acceptor.accepted().is_some())
    }

    fn awaits(&self, (index, _, request): &Message) -> bool {
        let attempt = self.attempts.get(index);
        attempt.is_some_and(|attempt| attempt.request == *request)
    }
}

impl Model for UnplannedOpenModel {
    type State = OpenState;
    type Action = OpenAction;

    fn init_states(&self) -> Vec<OpenState> {
        let mut state = OpenState {
            acceptors: NODES.map(|node| (node, Acceptor::default())).into(),
            ..OpenState::default()
        };
        for index in 0..self.rounds.len() {
            let (proposer, step) = Proposer::start(NODES.to_vec());
            state.take_step(index, proposer, step);
        }
        vec![state]
    }

    fn actions(&self, state: &OpenState, actions: &mut Vec<OpenAction>) {
        for message in &state.network {
            let mut deliver =
                |situation| actions.push(OpenAction::Deliver(message.clone(), situation));
            deliver(Situation::LogEndsAt(1));
            if message.2 == Request::Prepare && message.0 > 0 {
                deliver(Situation::LogEndsAt(2));
                deliver(Situation::PrimaryReachable);
            }
        }
        actions.extend(state.attempts.keys().copied().map(OpenAction::Timeout));
        let decided = state
            .acceptors
            .iter()
            .filter(|(_, acceptor)| acceptor.decided().is_some());
        actions.extend(decided.map(|(node, _)| OpenAction::Retract(*node)));
    }

    fn next_state(&self, state: &OpenState, action: OpenAction) -> Option<OpenState> {
        let mut state = state.clone();
        match action {
            OpenAction::Deliver(message, situation) => {
                state.network.remove(&message);
                let reply = self.handle(&mut state, &message, situation);
                if state.awaits(&message) {
                    let (index, node, _) = message;
                    let replies = &mut state.attempts.get_mut(&index)?.replies;
                    // Ignore a late reply from a node that the attempt's current request was not
                    // sent to.
                    if let Some(slot) = replies.get_mut(&node) {
                        *slot = Some(reply);
                    }
                    if replies.values().all(Option::is_some) {
                        state.end_phase(index)?;
                    }
                }
            }
            OpenAction::Timeout(index) => state.end_phase(index)?,
            OpenAction::Retract(node) => {
                let acceptor = state.acceptors.get_mut(&node)?;
                *acceptor = acceptor.retract();
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("at most one order is chosen", |_, state: &OpenState| {
                state.chosen().len() <= 1
            }),
            Property::always("only a chosen order is followed", |_, state: &OpenState| {
                state.opened.is_subset(&state.chosen())
            }),
            Property::sometimes("the session opens", |_, state: &OpenState| {
                state.is_opened()
            }),
        ]
    }
}
