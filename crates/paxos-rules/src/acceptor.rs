//! The acceptor: one node's durable votes for one session.

use serde::{Deserialize, Serialize};

use crate::Ballot;

/// An acceptor's state. Each transition returns the next state, which the caller must make durable
/// before it replies.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acceptor<V> {
    promised: Ballot,
    accepted: Option<(Ballot, V)>,
    decided: bool,
}

/// The reason why an acceptor rejects a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal<V> {
    /// The acceptor has already promised this ballot or a later one.
    StaleBallot,
    /// This value has been chosen.
    Decided(V),
}

impl<V> Default for Acceptor<V> {
    fn default() -> Self {
        Self {
            promised: Ballot::default(),
            accepted: None,
            decided: false,
        }
    }
}

impl<V: Clone> Acceptor<V> {
    /// Returns the latest promised ballot.
    #[must_use]
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// Returns the last accepted value, with its ballot.
    #[must_use]
    pub fn accepted(&self) -> Option<&(Ballot, V)> {
        self.accepted.as_ref()
    }

    /// Returns the chosen value, if the acceptor has learnt it.
    #[must_use]
    pub fn decided(&self) -> Option<&V> {
        let (_, value) = self.accepted.as_ref()?;
        self.decided.then_some(value)
    }

    /// Promises to reject earlier ballots.
    ///
    /// # Errors
    /// If a value was chosen, or this or a later ballot was promised. Two operators at one node can
    /// get the same ballot, and at most one of them may win a majority.
    pub fn prepare(&self, ballot: Ballot) -> Result<Self, Refusal<V>> {
        self.admit(ballot > self.promised)?;
        Ok(Self {
            promised: ballot,
            ..self.clone()
        })
    }

    /// Accepts a value.
    ///
    /// # Errors
    /// If a later ballot was promised, or a value was chosen.
    pub fn accept(&self, ballot: Ballot, value: V) -> Result<Self, Refusal<V>> {
        self.admit(ballot >= self.promised)?;
        Ok(Self {
            promised: ballot,
            accepted: Some((ballot, value)),
            decided: false,
        })
    }

    /// Learns the chosen value.
    #[must_use]
    pub fn decide(&self, value: V) -> Self {
        let ballot = self.accepted().map_or(self.promised, |(ballot, _)| *ballot);
        Self {
            promised: self.promised,
            accepted: Some((ballot, value)),
            decided: true,
        }
    }

    /// Marks the value as no longer chosen, because the primary opened the session first. The
    /// value stays accepted.
    #[must_use]
    pub fn retract(&self) -> Self {
        Self {
            decided: false,
            ..self.clone()
        }
    }

    fn admit(&self, is_current: bool) -> Result<(), Refusal<V>> {
        match self.decided() {
            Some(value) => Err(Refusal::Decided(value.clone())),
            None if is_current => Ok(()),
            None => Err(Refusal::StaleBallot),
        }
    }
}
