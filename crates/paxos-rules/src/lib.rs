//! Single-decree Paxos, by which the secondary's nodes agree on how a session opens without the
//! primary (decision 16).
//!
//! The crate does no I/O. A [`Proposer`] takes replies and returns requests, and an [`Acceptor`]
//! takes a request and returns the state to make durable. `consensus` runs them over gRPC and
//! files, and `model` checks the same code in every interleaving.
//!
//! It differs from textbook Paxos in two ways. First, each acceptor offers the end of its own log
//! as the value, and the proposer picks the best. Second, if a majority has accepted nothing, a
//! value accepted by a minority is abandoned when there is a longer log or a reachable primary.
//!
//! The field and variant names of serialised types are stored, and sent between releases.

mod acceptor;
mod choice;
mod proposer;

use serde::{Deserialize, Serialize};

pub use acceptor::{Acceptor, Refusal};
pub use choice::choose;
pub use proposer::{Failure, Proposer, Replies, Reply, Request, Step};

/// A node's id.
pub type NodeId = u64;

/// Identifies one attempt to reach agreement. A later attempt has a greater ballot.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// The round number, which is compared first.
    pub round: u64,
    /// The proposer's node.
    pub node: NodeId,
}

/// The value to agree on: an order to open a session from a position in the main line's log.
pub trait Value: Clone + Eq {
    /// A position in the main line's log. A greater position is more up to date.
    type Position: Copy + Ord + Default;

    /// The position that the branch starts from.
    fn boundary(&self) -> Self::Position;

    /// The last position that the offering node knows to be committed.
    fn committed(&self) -> Self::Position;

    /// Records that some node knows the log to be committed up to `position`.
    fn set_committed(&mut self, position: Self::Position);
}

/// An acceptor's reply to a prepare request, with a value `V` and a log position `P`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Promise<V, P> {
    /// The acceptor has accepted nothing, and offers this value.
    Free(Box<V>),
    /// The acceptor has accepted nothing, and cannot open from this position, for this reason.
    Unable(P, String),
    /// The acceptor has accepted nothing, and can reach the primary.
    PrimaryHeard(String),
    /// The acceptor has accepted this value in this ballot.
    Accepted(Ballot, Box<V>),
    /// The acceptor knows that this value was chosen.
    Decided(Box<V>),
}

impl<V, P> Promise<V, P> {
    /// Converts the value, if the promise has one.
    pub fn map<W>(self, convert: impl FnOnce(V) -> W) -> Promise<W, P> {
        match self {
            Self::Free(value) => Promise::Free(Box::new(convert(*value))),
            Self::Unable(position, reason) => Promise::Unable(position, reason),
            Self::PrimaryHeard(reason) => Promise::PrimaryHeard(reason),
            Self::Accepted(ballot, value) => Promise::Accepted(ballot, Box::new(convert(*value))),
            Self::Decided(value) => Promise::Decided(Box::new(convert(*value))),
        }
    }
}

fn is_majority(count: usize, nodes: usize) -> bool {
    count > nodes / 2
}
