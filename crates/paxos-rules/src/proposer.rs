//! The proposer: one attempt to have a value chosen, in one ballot.
//!
//! Each phase sends requests and waits for all their replies; a timeout counts as a reply. Waiting
//! for all, and not only for a majority, finds the most up-to-date log. Nothing here is durable:
//! after a crash, a new attempt learns from the acceptors how far the last one got.

use crate::{NodeId, Promise, Value, choose, is_majority};

/// A request to an acceptor. The caller adds the ballot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request<V> {
    /// Promise the ballot, and report the accepted value or offer one.
    Prepare,
    /// Make the value and its genesis durable.
    Accept {
        /// The proposed value.
        value: V,
        /// A node to fetch the genesis from.
        source: NodeId,
    },
    /// Learn that the value was chosen.
    Decide(V),
}

/// An acceptor's reply, with a log position `P` and the caller's error type `E`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Reply<V, P, E> {
    /// The reply to `Prepare`.
    Promise(Promise<V, P>),
    /// The reply to `Accept` or `Decide`.
    Done,
    /// A refusal or a timeout. The request may still have been executed.
    Failed(E),
}

/// The replies of one phase, each with its node.
pub type Replies<V, E> = Vec<(NodeId, Reply<V, <V as Value>::Position, E>)>;

/// Why an attempt ended without a value. It can be repeated with a greater ballot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure<E> {
    /// Fewer than a majority promised.
    TooFewPromises {
        /// The number of nodes that promised.
        count: usize,
        /// The errors from the other nodes.
        errors: Vec<E>,
    },
    /// The promises allow no value, for this reason.
    NoValue(String),
    /// The node that has the genesis did not accept.
    SourceFailed(Vec<E>),
    /// Fewer than a majority accepted.
    TooFewAccepts {
        /// The number of nodes that accepted.
        count: usize,
        /// The errors from the other nodes.
        errors: Vec<E>,
    },
    /// The value is chosen, but no node has learnt it.
    NotLearnt,
}

/// The caller's next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step<V, E> {
    /// Send the request to each of these nodes, and pass all replies to [`Proposer::on_replies`].
    Send(Vec<NodeId>, Request<V>),
    /// The attempt is over.
    Finish(Result<V, Failure<E>>),
}

/// A proposer's state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Proposer<V> {
    nodes: Vec<NodeId>,
    phase: Phase<V>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase<V> {
    Prepare,
    /// The source accepts first, because the others may fetch the genesis from it.
    AcceptAtSource {
        value: V,
        source: NodeId,
    },
    AcceptAtOthers {
        value: V,
    },
    Decide {
        value: V,
        was_learnt: bool,
    },
}

impl<V: Value> Proposer<V> {
    /// Starts an attempt among a centre's nodes.
    #[must_use]
    pub fn start<E>(nodes: Vec<NodeId>) -> (Self, Step<V, E>) {
        let step = Step::Send(nodes.clone(), Request::Prepare);
        let phase = Phase::Prepare;
        (Self { nodes, phase }, step)
    }

    /// Takes the replies to the last [`Step::Send`], one for each of its nodes.
    pub fn on_replies<E>(&mut self, replies: Replies<V, E>) -> Step<V, E> {
        let (mut promises, mut done, mut errors) = (Vec::new(), 0, Vec::new());
        for (node, reply) in replies {
            match reply {
                Reply::Promise(promise) => promises.push((node, promise)),
                Reply::Done => done += 1,
                Reply::Failed(error) => errors.push(error),
            }
        }
        let failure = match self.phase.clone() {
            Phase::Prepare => return self.on_promises(promises, errors),
            Phase::AcceptAtSource { value, source } if done > 0 => {
                let others = self.nodes.iter().copied().filter(|node| *node != source);
                self.phase = Phase::AcceptAtOthers {
                    value: value.clone(),
                };
                return Step::Send(others.collect(), Request::Accept { value, source });
            }
            Phase::AcceptAtSource { .. } => Failure::SourceFailed(errors),
            // The source accepted in the previous phase. With a majority, the value is chosen.
            Phase::AcceptAtOthers { value } if is_majority(done + 1, self.nodes.len()) => {
                return self.decide(value, false);
            }
            Phase::AcceptAtOthers { .. } => Failure::TooFewAccepts {
                count: done + 1,
                errors,
            },
            // Nodes that missed the decision learn it from their peers' status.
            Phase::Decide { value, was_learnt } if was_learnt || done > 0 => {
                return Step::Finish(Ok(value));
            }
            Phase::Decide { .. } => Failure::NotLearnt,
        };
        Step::Finish(Err(failure))
    }

    fn on_promises<E>(
        &mut self,
        promises: Vec<(NodeId, Promise<V, V::Position>)>,
        errors: Vec<E>,
    ) -> Step<V, E> {
        // One node that has learnt the value is proof enough, so this needs no majority.
        for (_, promise) in &promises {
            if let Promise::Decided(value) = promise {
                return self.decide(V::clone(value), true);
            }
        }
        // A majority includes an acceptor of any value that was chosen earlier.
        let count = promises.len();
        if !is_majority(count, self.nodes.len()) {
            return Step::Finish(Err(Failure::TooFewPromises { count, errors }));
        }
        match choose(promises, self.nodes.len()) {
            Ok((source, value)) => {
                self.phase = Phase::AcceptAtSource {
                    value: value.clone(),
                    source,
                };
                Step::Send(vec![source], Request::Accept { value, source })
            }
            Err(reason) => Step::Finish(Err(Failure::NoValue(reason))),
        }
    }

    fn decide<E>(&mut self, value: V, was_learnt: bool) -> Step<V, E> {
        self.phase = Phase::Decide {
            value: value.clone(),
            was_learnt,
        };
        Step::Send(self.nodes.clone(), Request::Decide(value))
    }
}
