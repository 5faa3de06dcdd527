//! The rules of the witness: a small third party that lets either the primary degrade or the
//! secondary promote, never both (decision 21).
//!
//! The crate does no I/O, and `model` checks it in every interleaving. [`Witness`] is the third
//! party, [`Ledger`] belongs in the main line's state, and each node of the secondary stores a
//! [`Voter`]. The caller authenticates requests and signs records. `C` is the name of a centre.
//!
//! The witness holds one [`Record`]. Every change is a compare-and-set on its sequence number, so a
//! late or repeated request changes nothing. A side gives a grant back only after it has made that
//! grant unusable for itself.

mod arbiter;
mod lease;
mod primary;
mod secondary;

use serde::{Deserialize, Serialize};

pub use arbiter::{LEADER_SILENCE_MS, Refusal, Witness};
pub use lease::{BRANCH_LEASE_MS, BRANCH_SILENCE_MS, BRANCH_WAIT_MS, Opening};
pub use primary::{Entry, Ledger, Replication, Step};
pub use secondary::{Voter, release_request};

/// A period in which one centre is the primary. Grants end with it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tenure<C> {
    /// The main line's epoch.
    pub epoch: u64,
    /// Rises within an epoch, for example at a switchover. Only committed changes count.
    pub generation: u64,
    /// The primary centre.
    pub primary: C,
}

impl<C> Tenure<C> {
    fn is_before(&self, other: &Self) -> bool {
        (self.epoch, self.generation) < (other.epoch, other.generation)
    }
}

impl<C: PartialEq> Tenure<C> {
    /// Whether a switchover from this tenure begins `next`.
    #[must_use]
    pub fn switches_to(&self, next: &Self) -> bool {
        (self.epoch, self.generation.saturating_add(1)) == (next.epoch, next.generation)
            && self.primary != next.primary
    }
}

/// An entry of a main line. Later leaders' entries come later, whatever their index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The line's epoch.
    pub epoch: u64,
    /// The term and the id of the leader that wrote the entry.
    pub leader: (u64, u64),
    /// The entry's index.
    pub index: u64,
}

/// A permission that only one side can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Grant {
    /// The primary may acknowledge writes that the secondary lacks.
    Degrade,
    /// The secondary may promote itself. This grant is also called a claim.
    Promote,
}

/// The witness's decision. It is part of every response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record<C> {
    /// Rises with every change, across all tenures.
    pub sequence: u64,
    /// The tenure; `None` until a primary has contacted a new witness.
    pub tenure: Option<Tenure<C>>,
    /// The grant in force, if any.
    pub grant: Option<Grant>,
}

impl<C: PartialEq> Record<C> {
    /// Whether the record gives this grant in this tenure.
    #[must_use]
    pub fn grants(&self, grant: Grant, tenure: &Tenure<C>) -> bool {
        self.grant == Some(grant) && self.tenure.as_ref() == Some(tenure)
    }

    /// Whether no grant is in force, in this tenure or in the one that switches over to it. A
    /// switchover leaves every acknowledged write at both centres.
    #[must_use]
    pub fn is_in_sync(&self, tenure: &Tenure<C>) -> bool {
        let covers = |known: &Tenure<C>| known == tenure || known.switches_to(tenure);
        self.grant.is_none() && self.tenure.as_ref().is_some_and(covers)
    }

    /// Checks that the record is `known` itself or a later one.
    ///
    /// # Errors
    /// `Outdated`.
    pub fn check_follows(&self, known: Option<&Self>) -> Result<(), Error> {
        match known.is_none_or(|known| self == known || self.sequence > known.sequence) {
            true => Ok(()),
            false => Err(Error::Outdated),
        }
    }
}

/// An operation at the witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// Reads the record.
    Read,
    /// Reads the record, and defers automatic claims. Only a leader that has a quorum sends it.
    Heartbeat,
    /// The primary requests a new `Grant::Degrade`. This also begins a tenure.
    Degrade,
    /// The primary gives that grant back, or begins its tenure in sync after a switchover.
    Clear,
    /// The secondary requests `Grant::Promote`. A switchover's source may do so before the target
    /// has begun its tenure.
    Claim {
        /// Whether the standing order is the authority, and not two operators.
        automatic: bool,
    },
    /// The secondary gives that grant back.
    Release,
    /// Requests the session with this number for the sender's centre: the primary may then skip it,
    /// or the secondary open it alone. The first request decides for good.
    Reserve(u64),
    /// The secondary renews the lease of the branch that this entry opened.
    Renew(Opening),
    /// The primary ends that branch's renewals for good, if it has gone silent.
    EndLease(Opening),
}

/// A request to the witness.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request<C> {
    /// The sender's tenure.
    pub tenure: Tenure<C>,
    /// The highest sequence number that the sender has seen.
    pub seen: u64,
    /// The operation.
    pub operation: Operation,
}

/// The reason why a node does not use a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The node knows a later record, or another one with this number. If the node knew that before
    /// it sent its request, the witness runs on an old copy of its data.
    #[error("the witness's record is older than one that this node has seen")]
    Outdated,
    /// The record belongs to a later tenure, or names another primary.
    #[error("the witness knows of a promotion or switchover that this node lacks")]
    Superseded,
    /// The record does not give the grant in this tenure.
    #[error("the witness has not given this grant")]
    NotGranted,
    /// The grant has been made unusable, in order to give it back.
    #[error("the grant has been given up")]
    Spent,
    /// The node has accepted a promotion order under this claim.
    #[error("a promotion order already uses this claim")]
    InUse,
}
